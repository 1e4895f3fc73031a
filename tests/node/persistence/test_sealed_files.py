"""Encrypted files look like plain ones to who uses them, and open with whatever key made them."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.sealing import PLAIN, Keyring
from node.persistence.file_keys import HEAD_BYTES, FileKeys, SealError
from node.persistence.sealed_files import SealedFiles
from node.snapshots.disk import Files, FreshFile

OLD, NEW = b"o" * 32, b"n" * 16


def files(*keys: bytes | None) -> SealedFiles:
    return SealedFiles(FileKeys(Keyring(keys) if keys else PLAIN))


def write(where: Files, path: Path, pieces: list[bytes]) -> None:
    file = FreshFile(where, path)
    for piece in pieces:
        file.write([piece[:3], piece[3:]])
    file.finish()


def read(where: Files, path: Path, at: int = 0, count_bytes: int = 1000) -> bytes:
    fd = where.open(path)
    try:
        where.seek(fd, at)
        return b"".join(iter(lambda: where.read(fd, count_bytes), b""))
    finally:
        where.close(fd)


@given(
    sizes=st.lists(st.integers(1, 3000), min_size=1, max_size=6),
    part=st.floats(0, 1),
    count_bytes=st.integers(1, 5000),
)
@settings(max_examples=60)
def test_places_are_those_of_the_content(
    tmp_path_factory: pytest.TempPathFactory, sizes: list[int], part: float, count_bytes: int
) -> None:
    directory = tmp_path_factory.mktemp("files")
    pieces = [random.Random(number).randbytes(size) for number, size in enumerate(sizes)]
    content = b"".join(pieces)
    at = int(part * len(content))
    for where in (files(OLD), files()):
        path = directory / "file"
        write(where, path, pieces)
        assert where.size(path) == len(content)
        assert read(where, path, at, count_bytes) == content[at:]
        assert where.content(path, 5, part=True) == content[:5]
        where.truncate(path, at)
        assert read(where, path) == content[:at]
        assert where.size(path) == at


def test_a_truncated_file_keeps_its_mode(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write(files(OLD), path, [b"whole, and torn"])
    path.chmod(0o640)

    files(OLD).truncate(path, 5)
    assert (read(files(OLD), path), path.stat().st_mode & 0o777) == (b"whole", 0o640)


def test_keys_come_change_and_go(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write(files(), path, [b"plain text"])
    assert read(files(OLD), path) == b"plain text"
    write(files(OLD), path, [b"plain text"])
    assert b"plain" not in path.read_bytes()
    assert read(files(NEW, OLD), path) == b"plain text"
    write(files(NEW, OLD), path, [b"plain text"])
    assert read(files(NEW), path) == b"plain text"
    with pytest.raises(SealError, match="encryption-key-file lacks that one"):
        read(files(OLD), path)
    with pytest.raises(SealError, match="encryption-key-file is not set") as caught:
        read(files(), path)
    assert caught.value.filename == str(path)
    write(files(None, NEW), path, [b"plain text"])
    assert path.read_bytes() == b"plain text"


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


def test_damage_is_told_with_its_place(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write(files(OLD), path, [b"a" * 100, b"b" * 100, b"c" * 100])
    good = path.read_bytes()
    record_bytes = 144
    for bad in (good[:-1], good[: HEAD_BYTES + 150], flipped(good, 250)):
        path.write_bytes(bad)
        with pytest.raises(SealError, match="truncated or changed at byte") as caught:
            read(files(OLD), path)
        assert caught.value.filename == str(path)
        assert path.read_bytes() == bad
    for at in (HEAD_BYTES + record_bytes + 1, HEAD_BYTES + record_bytes + 60):
        path.write_bytes(flipped(good, at))
        where = files(OLD)
        fd = where.open(path)
        where.allow_holes(fd)
        found = b"".join(iter(lambda: where.read(fd, 1000), b""))  # noqa: B023  (called at once)
        where.close(fd)
        assert found == b"a" * 100 + b"\xff" * 100 + b"c" * 100
    path.write_bytes(good[:20])
    with pytest.raises(SealError, match="at byte 0"):
        read(files(OLD), path)


def test_small_files_are_sealed_as_a_whole() -> None:
    keys = FileKeys(Keyring((OLD,)))
    content = b"x" * 600_000
    made = keys.seal(content)
    assert b"x" * 16 not in made
    assert keys.open(made) == content
    assert keys.open(content) == content
    with pytest.raises(SealError, match="truncated"):
        keys.open(made[:-1])
    newer = bytearray(made)
    newer[8] = 2
    with pytest.raises(SealError, match="format 2, and this program reads 1"):
        keys.open(bytes(newer))
    assert keys.seal(b"") != b""
    assert keys.open(keys.seal(b"")) == b""
