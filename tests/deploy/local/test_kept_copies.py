"""Copies that are set aside stay few, and nothing else is ever deleted."""

import os

from deploy.local.disk import bytes_in
from deploy.local.kept_copies import describe_kept, kept_copies, prune
from node.persistence.redis_files import next_name


def test_the_first_and_the_latest_two_stay(tmp_path):
    kind = "former-node-7000"
    others = [
        "node-7000",
        "dump.rdb",
        "dump.rdb.before-grapevine",
        f"{kind}.mine",
        "former-node-7001-a_b1c2d3",
    ]
    for name in others:
        (tmp_path / name).write_text("other")

    for number in range(12):
        (new := next_name(tmp_path / kind)).write_text(str(number))
        assert len(prune(new)) == (number > 2)

    assert sorted(each.read_text() for each in tmp_path.iterdir()) == ["0", "10", "11", *["other"] * 5]
    named = describe_kept(tmp_path).split(", ")
    assert len(named) == 4
    assert f"{new} (2 B)" in named


def test_the_number_decides_which_folders_go_and_a_link_loses_only_itself(tmp_path):
    (backup := tmp_path / "backup").mkdir()
    (backup / "dump.rdb").write_text("mine")
    copies = [tmp_path / f"former-node-7000{each}" for each in ("", "-2", "-3", "-4", "-5", "-6")]
    copies[2].symlink_to(backup)
    for age_s, path in enumerate(copies):
        if not path.exists():
            path.mkdir()
            (path / "dump.rdb").write_text("old")
        os.utime(path, (1000 - age_s,) * 2, follow_symlinks=False)
    assert (bytes_in(copies[0]), bytes_in(tmp_path / "gone")) == (3, 0)
    assert bytes_in(copies[2]) == backup.stat().st_size

    assert len(prune(copies[3])) == 2
    assert kept_copies(tmp_path) == [[copies[0], *copies[3:]]]
    assert (backup / "dump.rdb").read_text() == "mine"
