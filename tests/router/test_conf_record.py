"""The path that a drop-in's INFO shows follows each change of the record."""

from pathlib import Path

from node.config.siblings import CONF_RECORD, OWN_CONF_RECORD
from router.conf_record import ConfRecord, drop_in_conf_path, write_conf_record


def test_the_kept_path_follows_the_record(tmp_path: Path) -> None:
    assert drop_in_conf_path(tmp_path) is None
    for name, path in ((OWN_CONF_RECORD, "/own"), (CONF_RECORD, "/one"), (CONF_RECORD, "/two")):
        write_conf_record(tmp_path, ConfRecord(path, [], {}), name)
        assert [drop_in_conf_path(tmp_path) for _ in range(2)] == [path, path]

    write_conf_record(tmp_path, None, CONF_RECORD)
    assert drop_in_conf_path(tmp_path) == "/own"
