"""A drop-in replaces some values in a primary's reply to CONFIG GET, and shows the path of its file."""

from functools import partial
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from node.config.config import Config
from node.config.siblings import CONF_RECORD, LAUNCHER_LOCK, OWN_CONF_RECORD
from node.engine.proxy.reply_values import with_values
from node.engine.reports.kept import Kept
from node.engine.requests.reply import Constant
from router.conf_record import ConfRecord, write_conf_record
from router.proxy.server_config import followed_conf_path

NAMES = frozenset({b"dir", b"hz"})
VALUES = st.lists(st.sampled_from([b"\r\n", b"\r", b"\n", b"$3", b"dir"])).map(b"".join)


@given(st.dictionaries(st.sampled_from([b"dir", b"DIR", b"save", b"hz"]), VALUES), st.sampled_from([2, 3]))
def test_only_the_named_values_change_whatever_the_others_contain(values, resp):
    wanted = {name: b"/a\r\nb" if name.lower() == b"dir" else value for name, value in values.items()}
    reply = Constant(lambda: values).encoded(resp)
    assert with_values(reply, NAMES, lambda: {"dir": "/a\r\nb"}) == Constant(lambda: wanted).encoded(resp)


def test_an_error_stays():
    assert with_values(b"-NOPERM no\r\n", NAMES, dict) == b"-NOPERM no\r\n"


def test_the_kept_path_follows_the_record(tmp_path: Path):
    (tmp_path / "router").mkdir()
    (tmp_path / LAUNCHER_LOCK).touch()
    kept = Kept(partial(followed_conf_path, Config.load(None, [f"dir={tmp_path / 'router'}"])))
    assert kept.get() is None
    for name, path in ((OWN_CONF_RECORD, "/own"), (CONF_RECORD, "/one"), (CONF_RECORD, "/two")):
        write_conf_record(tmp_path, ConfRecord(path, [], {}), name)
        assert [kept.get() for _ in range(2)] == [path, path]

    write_conf_record(tmp_path, None, CONF_RECORD)
    assert kept.get() == "/own"
    (tmp_path / LAUNCHER_LOCK).unlink()
    assert kept.get() is None
