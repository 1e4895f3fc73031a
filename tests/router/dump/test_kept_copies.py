"""Copies that are set aside stay few, and nothing else is ever deleted."""

import os

import pytest

from router.dump.kept_copies import bytes_in, describe_kept, kept_copies, next_name, prune


@pytest.mark.parametrize("kind", ["dump.rdb.copied-in", "dump.rdb.before-grapevine", "former-node-7000"])
def test_the_first_and_the_latest_two_stay(tmp_path, kind):
    dumps = (tmp_path / "dump.rdb",)
    others = ["dump.rdb", "dump.rdb.bak", "other.rdb.copied-in", f"{kind}.mine", "former-node-7001-a_b1c2d3"]
    for name in others:
        (tmp_path / name).write_text("other")

    for number in range(12):
        (new := next_name(tmp_path / kind)).write_text(str(number))
        assert len(prune(tmp_path, new, dumps)) == (number > 2)

    assert sorted(each.read_text() for each in tmp_path.iterdir()) == ["0", "10", "11", *["other"] * 5]
    named = describe_kept(tmp_path, dumps).split(", ")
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

    assert len(prune(tmp_path, copies[3])) == 2
    assert kept_copies(tmp_path) == [[copies[0], *copies[3:]]]
    assert (backup / "dump.rdb").read_text() == "mine"


def test_only_the_kind_of_the_new_copy_is_pruned(tmp_path):
    for number in range(5):
        next_name(tmp_path / "dump.rdb.copied-in").touch()
        assert (tmp_path / f"dump.rdb.copied-in-{number + 1}").exists() == (number > 0)
    (new := tmp_path / "former-node-7000").mkdir()
    assert prune(tmp_path, new, [tmp_path / "dump.rdb", tmp_path / "gone" / "dump.rdb"]) == []
