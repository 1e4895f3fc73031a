"""Logs that were cut anywhere, or changed anywhere: what of them is right is found, and nothing else is
believed.
"""

from __future__ import annotations

import random
from itertools import pairwise

import pytest

from node.engine.files.log_scan import LogScan, find_mark
from node.engine.files.marks import Framer
from tests.support.protocol import request

MARK_BYTES = 81
HISTORY, NEXT = b"a" * 40, b"b" * 40


def written(
    *, always: bool = False, seed: int = 1, begins_at: int = 1000
) -> tuple[bytes, list[int], list[int]]:
    """A log, where its marks end, and where its commands and transactions do."""
    rng = random.Random(seed)
    framer = Framer(HISTORY)
    log = framer.add(request([b"SELECT", b"3"]))
    offset = begins_at
    log += framer.mark(offset)
    marks, ends = [len(log)], [len(log)]

    def add(*commands: list[bytes]) -> None:
        nonlocal log, offset
        data = b"".join(map(request, commands))
        log += framer.add(data)
        offset += len(data)
        ends.append(len(log))

    def mark() -> None:
        nonlocal log
        log += framer.mark(offset)
        marks.append(len(log))
        ends.append(len(log))

    for number in range(12):
        add([b"SET", b"k%d" % number, rng.randbytes(rng.choice((0, 1, 30, 200)))])
        if number % 4 == 1:
            add([b"multi"], [b"INCR", b"n"], [b"LPUSH", b"l", b"#gv1 no mark\r\n"], [b"EXEC"])
        if number == 6:
            log += framer.add(b"#TS:1700000000\r\n")
            ends.append(len(log))
        if number == 7:
            mark()
            framer.rename(NEXT)
            log += framer.add(b"#gv1-of shard 7\r\n")
            ends.append(len(log))
            mark()
        if always or number in (3, 9):
            mark()
    return log, marks, ends


def scanned(log: bytes, cuts: int = 0) -> LogScan:
    scan = LogScan()
    rng = random.Random(cuts)
    at = 0
    while at < len(log):
        count = rng.choice((1, 2, 7, 50, 1000)) if cuts else len(log)
        if not scan.feed(log[at : at + count]):
            break
        at += count
    return scan


@pytest.mark.parametrize("cuts", range(20))
def test_a_whole_log(cuts: int) -> None:
    log, marks, _ = written()
    scan = scanned(log, cuts)
    assert (scan.trouble, scan.whole_bytes, scan.read_bytes) == ("", len(log), len(log))
    assert (scan.mark_count, scan.marked_bytes) == (5, marks[-1])
    assert (scan.database, scan.begins_at) == (3, 1000)
    history, offset = scan.stream_position
    assert history == NEXT
    assert 1000 < scan.marked_position[1] < offset
    assert scan.data_of == b"shard 7"


def test_torn_at_every_byte() -> None:
    log, marks, ends = written()
    for length in range(len(log)):
        scan = scanned(log[:length], length % 3)
        assert scan.trouble == ""
        assert scan.whole_bytes == max((end for end in ends if end <= length), default=scan.whole_bytes)
        assert scan.marked_bytes == max((mark for mark in marks if mark <= length), default=scan.marked_bytes)


@pytest.mark.parametrize("always", [False, True])
def test_a_flipped_bit_is_seen_by_the_next_mark_at_the_latest(always: bool) -> None:
    log, marks, _ = written(always=always)
    for at in range(marks[-1] - MARK_BYTES):
        bad = bytearray(log)
        bad[at] ^= 1 << (at % 8)
        scan = scanned(bytes(bad))
        before = max((mark for mark in marks if mark <= at), default=0)
        assert scan.marked_bytes <= before, at
        assert scan.trouble or scan.whole_bytes < len(log), at
        # That tells a damaged file from one that was cut off.
        assert find_mark(bytes(bad)[scan.whole_bytes :]), at


def test_a_piece_that_is_missing_or_comes_twice_is_seen() -> None:
    log, marks, _ = written(always=True)
    for first, after in pairwise(marks[2:-1]):
        assert scanned(log[:first] + log[after:]).trouble
        assert scanned(log[:after] + log[first:]).trouble


def test_a_log_without_marks() -> None:
    log = request([b"SELECT", b"0"]) + request([b"SET", b"a", b"1"]) + b"#TS:17\r\n" + request([b"DEL", b"a"])
    scan = scanned(log)
    assert (scan.whole_bytes, scan.mark_count, scan.stream_position, scan.command_count) == (
        len(log),
        0,
        None,
        3,
    )
    for bad, trouble in (
        (b"*x\r\n", "no command begins there"),
        (b"PING\r\n", "no command begins there"),
        (b"*1\r\n:4\r\n", "a length makes no sense there"),
        (b"*1\r\n$-1\r\n", "a length makes no sense there"),
        (b"*1\r\n$4\r\nPINGS\r\n", "an argument is longer or shorter than it says"),
    ):
        scan = scanned(log + bad)
        assert (scan.trouble, scan.trouble_at, scan.whole_bytes) == (trouble, len(log), len(log))
    scan = scanned(log + bytes(500))
    assert (scan.trouble, scan.holes, scan.whole_bytes) == ("", [(len(log), len(log) + 500)], len(log))
