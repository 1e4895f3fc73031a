"""Files are flushed in the order that a power cut cannot harm."""

import errno
import os

import pytest

from node.snapshots.disk import Files, FreshFile
from tests.node.persistence.recorded_files import RecordedFiles


@pytest.fixture
def path(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/dump").write_bytes(b"old")
    return tmp_path / "data/dump"


def test_a_new_file_is_flushed_then_renamed_then_its_directory_is_flushed(path):
    path.with_name("dump.new").write_bytes(b"left by a crash")
    with RecordedFiles() as disk:
        file = FreshFile(Files(), path)
        file.write([b"n", b"ew"])
        assert path.read_bytes() == b"old"
        file.finish()
        other = Files().open(path)  # gets the same descriptor, which `discard` must leave alone
        file.discard()
        os.close(other)
    assert disk.calls == ["fsync dump.new", "rename dump", "fsync data"]
    assert (path.read_bytes(), file.written_bytes) == (b"new", 3)


def test_a_discarded_file_leaves_the_old_one(path):
    with RecordedFiles():
        file = FreshFile(Files(), path)
        file.write([b"half"])
        file.discard()
    assert (os.listdir(path.parent), path.read_bytes()) == (["dump"], b"old")


@pytest.mark.parametrize(("options", "flushes"), [({}, [0, 1, 1, 2]), ({"sync_often": False}, [0] * 4)])
def test_a_large_file_is_flushed_on_the_way(path, monkeypatch, options, flushes):
    monkeypatch.setattr("node.snapshots.disk.SYNC_BYTES", 2)
    with RecordedFiles() as disk:
        file = FreshFile(Files(), path, **options)
        for count in flushes:
            file.write([b"x"])
            assert len(disk.calls) == count
        file.discard()


def test_every_other_lasting_change_is_flushed(path):
    files, end = Files(), path.with_name("end")
    with RecordedFiles() as disk:
        files.make_directory(path.parent / "a/b")
        files.copy_end(path, 1, end)
        files.truncate(path, 1)
        files.keep(end)
        assert (files.content(path, 1), files.content(end, 2)) == (b"o", b"ld")
    assert disk.calls == ["fsync data", "fsync a", "fsync end", "fsync dump", "fsync end"]


def test_short_writes_lose_nothing(path, monkeypatch):
    monkeypatch.setattr(os, "writev", lambda fd, pieces: os.write(fd, pieces[0]))
    file, pieces = FreshFile(Files(), path), [b"%d" % number for number in range(1200)]
    file.write(pieces)
    file.finish()
    assert path.read_bytes() == b"".join(pieces)


def test_a_file_that_is_too_long_is_not_cut_silently(path):
    assert Files().content(path, 2, part=True) == b"ol"
    with pytest.raises(OSError, match="too large"):
        Files().content(path, 2)


def test_a_link_replaces_its_target(path):
    for _ in range(2):
        Files().link(path, path.with_name("other"))
    assert path.samefile(path.with_name("other"))


def test_a_link_to_a_symbolic_link_has_the_content(path, tmp_path):
    path.with_name("latest").symlink_to("dump")
    Files().link(path.with_name("latest"), tmp_path / "base")
    path.unlink()
    assert (tmp_path / "base").read_bytes() == b"old"


@pytest.mark.parametrize("number", [errno.EXDEV, errno.EPERM, errno.EOPNOTSUPP])
def test_a_file_that_cannot_be_linked_is_copied(path, tmp_path, monkeypatch, number):
    def refuse(*_paths):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "link", refuse)
    Files().link(path, tmp_path / "base")
    assert (tmp_path / "base").read_bytes() == b"old"
