"""A copy of a directory that changes is one of its states."""

import itertools
from pathlib import Path

import pytest

from tests.support.live_files import copy_files


@pytest.mark.parametrize(("done", "then"), list(itertools.combinations(range(6), 2)))
@pytest.mark.parametrize("at_read", [0, 1])
def test_any_steps_of_a_rewrite_may_happen_during_the_copy(tmp_path, monkeypatch, done, then, at_read):
    def state_of(directory):
        return {each.name: each.read_text() for each in directory.iterdir()}

    (live := tmp_path / "live").mkdir()
    (live / "base-1").write_text("old")
    (live / "manifest").write_text("base-1")
    steps = [
        lambda: (live / "base-2").write_text("new"),
        lambda: (live / "manifest.new").write_text("base-2"),
        lambda: (live / "manifest.new").replace(live / "manifest"),
        (live / "base-1").unlink,
        lambda: (live / "base-2").write_text("new, and longer"),
    ]
    for step in steps[:done]:
        step()
    reads, read_bytes = itertools.count(), Path.read_bytes

    def read_late(path):
        if next(reads) == at_read:
            for step in steps[done:then]:
                step()
        return read_bytes(path)

    monkeypatch.setattr(Path, "read_bytes", read_late)
    assert state_of(copy_files(live, tmp_path / "copy")) == state_of(live)
