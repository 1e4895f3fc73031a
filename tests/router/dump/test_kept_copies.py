"""Copies that are set aside stay few, and nothing else is ever deleted."""

import pytest

from router.dump.kept_copies import describe_kept, next_name, prune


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
