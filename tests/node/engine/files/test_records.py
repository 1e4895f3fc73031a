"""Records of encrypted files: what opens is what was sealed, from the beginning on."""

from __future__ import annotations

import os

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.engine.files.records import RecordOpener, RecordSealer, find_record, skip_records
from node.lifecycle.system_calls import memfd_create

KEY = bytes(range(32))
EXTRA_BYTES = 44
LARGEST_BYTES = 256 << 10


def sealed(pieces: list[bytes]) -> bytes:
    sealer = RecordSealer(KEY)
    return b"".join(sealer.seal(piece) for piece in pieces)


@given(
    pieces=st.lists(st.binary(min_size=1, max_size=200), min_size=1, max_size=8),
    at=st.integers(0, 1 << 30),
    bit=st.integers(0, 7),
    cuts=st.booleans(),
)
@settings(max_examples=300)
def test_what_is_cut_or_changed_opens_up_to_there(pieces: list[bytes], at: int, bit: int, cuts: bool) -> None:
    data = bytearray(sealed(pieces))
    at %= len(data)
    if cuts:
        del data[at:]
    else:
        data[at] ^= 1 << bit
    content, used_bytes = RecordOpener(KEY).open(bytes(data), 0)
    whole, end = [], 0
    for piece in pieces:
        end += len(piece) + EXTRA_BYTES
        if end > at:
            break
        whole.append(piece)
    assert content == b"".join(whole)
    assert used_bytes == len(content) + EXTRA_BYTES * len(whole)


def test_records_keep_their_places() -> None:
    first, second = (sealed([b"a" * 10, b"b" * 10])[at : at + 54] for at in (0, 54))
    opener = RecordOpener(KEY)
    assert opener.open(first + second, 0) == (b"a" * 10 + b"b" * 10, 108)
    assert opener.open(first + first, 0) == (b"a" * 10, 54)
    assert opener.open(second, 0) == (b"", 0)
    assert opener.open(second, 10) == (b"b" * 10, 54)
    assert RecordOpener(bytes(32)).open(first, 0) == (b"", 0)
    assert find_record(b"\xa5GV" + first + second) == (3, 0)
    assert find_record(first[1:] + second) == (53, 10)
    assert find_record(first[1:]) is None


def test_long_content_becomes_several_records(tmp_path: object) -> None:
    content = os.urandom(2 * LARGEST_BYTES + 1)
    data = sealed([content])
    assert len(data) == len(content) + 3 * EXTRA_BYTES
    assert RecordOpener(KEY).open(data, 0) == (content, len(data))
    fd = memfd_create("records")
    try:
        os.write(fd, bytes(32) + data)
        size_bytes = 32 + len(data)
        assert skip_records(fd, size_bytes, 1 << 62) == (size_bytes, len(content))
        assert skip_records(fd, size_bytes, LARGEST_BYTES) == (32 + LARGEST_BYTES + 44, LARGEST_BYTES)
        assert skip_records(fd, size_bytes - 1, 1 << 62)[1] == 2 * LARGEST_BYTES
    finally:
        os.close(fd)


def test_a_key_has_32_bytes() -> None:
    with pytest.raises(ValueError, match="32 bytes, not 16"):
        RecordSealer(bytes(16))
