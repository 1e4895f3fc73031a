"""A cursor that meets another copy of its data: each engine here has its own hash order."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator
from itertools import chain, cycle, islice, repeat

import pytest

from tests.support.oracle import Ours

NAMES = sorted(b"n%d" % number for number in range(1_000))
SCANS = (b"SCAN %b MATCH n*", b"HSCAN hash %b NOVALUES", b"SSCAN set %b", b"ZSCAN sorted %b NOSCORES")
CALLS_MAX = 20_000


def filled(number: int) -> Ours:
    copy = Ours(hash_key=b"%16d" % number)
    pairs = [word for name in NAMES for word in (name, b"1")]
    copy.call(b"MSET", *pairs)
    copy.call(b"HSET", b"hash", *pairs)
    copy.call(b"SADD", b"set", *NAMES)
    copy.call(b"ZADD", b"sorted", *reversed(pairs))
    return copy


@pytest.fixture(scope="module")
def copies() -> list[Ours]:
    return [filled(number) for number in range(3)]


def scanned(line: bytes, servers: Iterable[Ours]) -> list[bytes]:
    """All names of a scan that sends each call to the next of `servers`."""
    cursor, found = b"0", []
    for server in islice(servers, CALLS_MAX):
        cursor, names = server.value(*(line % cursor).split())
        assert int(cursor) < 1 << 53
        found += names
        if cursor == b"0":
            return sorted(found)
    raise AssertionError("the scan does not end")


@pytest.mark.parametrize("line", SCANS)
def test_successors_skip_nothing(copies: list[Ours], line: bytes) -> None:
    chance = random.Random(1)
    for _ in range(10):
        first, second, third = chance.sample(copies, 3)
        servers = chain([first] * chance.randint(1, 70), [second] * chance.randint(1, 130), repeat(third))
        assert sorted(set(scanned(line, servers))) == NAMES


@pytest.mark.parametrize("line", SCANS)
def test_a_client_that_alternates_between_copies_gets_each_name_once(copies: list[Ours], line: bytes) -> None:
    assert scanned(line, cycle(copies)) == NAMES
    assert scanned(line, random.Random(1).choices(copies, k=CALLS_MAX)) == NAMES


def test_the_scan_of_a_collection_that_is_replaced_all_the_time_ends(copies: list[Ours]) -> None:
    def replacing() -> Iterator[Ours]:
        while True:
            copies[0].call(b"SUNIONSTORE", b"union", b"set")
            yield from [copies[0]] * 5

    assert sorted(set(scanned(b"SSCAN union %b", replacing()))) == NAMES


@pytest.mark.parametrize("count", [1, 100])
def test_calls_that_end_inside_a_bucket_repeat_nothing(count: int) -> None:
    server, names = Ours(), sorted(b"m%d" % number for number in range(30_000))
    server.call(b"SADD", b"large", *names)
    assert scanned(b"SSCAN large %%b COUNT %d" % count, repeat(server)) == names
