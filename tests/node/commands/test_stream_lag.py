"""Consumers and lag of stream groups, where the oracle (redis-server 7.0) has outdated rules."""

from __future__ import annotations

import random
from typing import Any

import pytest

from node.engine.data.digest import digest
from tests.support.engines import Clocked, answers
from tests.support.oracle import Ours
from tests.support.seeds import seeds

FOUR = "XADD s 1 a b|XADD s 2 a b|XADD s 3 a b|XADD s 4 a b"
READ = "XREADGROUP GROUP g c COUNT 1 STREAMS s >"


def group(ours: Ours) -> dict[bytes, Any]:
    groups: Any = ours.value(b"XINFO", b"GROUPS", b"s")
    return dict(zip(groups[0][::2], groups[0][1::2], strict=True))


@pytest.mark.parametrize(
    ("line", "consumers", "read", "lag"),
    [  # as Redis 8 answers
        ("XGROUP CREATE s g 0 ENTRIESREAD 7", 0, 4, 4),
        ("XGROUP CREATE s g 0|XGROUP SETID s g $ ENTRIESREAD 7", 0, 4, 0),
        (f"XGROUP CREATE s g 0|{READ}|XTRIM s MAXLEN 1", 1, 1, 1),
        (f"XGROUP CREATE s g 0|{READ}|XTRIM s MAXLEN 1|{READ}", 1, 4, 0),
        (f"XGROUP CREATE s g $|{READ}", 1, None, 0),
        ("XGROUP CREATE s g $|XCLAIM s g c 0 9", 1, None, 0),
        ("XGROUP CREATE s g $|XAUTOCLAIM s g c 0 0", 1, None, 0),
        ("XGROUP CREATE s g $|XCLAIM s g c 0 9 WRONG", 0, None, 0),
    ],
)
def test_primary_and_replica_report_a_group(line: str, consumers: int, read: int | None, lag: int) -> None:
    primary, replica = Clocked(), Clocked()
    primary.engine.effects.activate()
    answers(primary, f"{FOUR}|{line}")
    link = replica.connect()
    link.start_applying(0)
    link.feed(primary.engine.effects.read(0, 1 << 20) or b"")
    for found in (group(primary), group(replica)):
        assert (found[b"consumers"], found[b"entries-read"], found[b"lag"]) == (consumers, read, lag)
    assert digest(primary.engine.keyspace) == digest(replica.engine.keyspace)


def test_a_consumer_exists_while_it_waits(ours: Ours) -> None:
    answers(ours, "XGROUP CREATE s g $ MKSTREAM")
    waiting = ours.connect()
    assert waiting.feed(b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >\r\n") == b""
    assert (group(ours)[b"consumers"], waiting.blocked) == (1, True)
    answers(ours, "XADD s 1 a b")
    assert group(ours)[b"pending"] == 1


@pytest.mark.parametrize("deleting", [False, True])
@pytest.mark.extended
def test_the_lag_is_the_number_of_entries_left_to_read(ours: Ours, deleting: bool) -> None:
    for seed in seeds(100):
        rng, history = random.Random(seed), []
        answers(ours, "DEL s|XGROUP CREATE s g 0 MKSTREAM")
        for step in range(1, 40):
            choices = [f"XADD s {step} a b"] * 4 + [READ] * 2 + [f"XTRIM s MAXLEN {rng.randrange(6)}"]
            history.append(rng.choice(choices + [f"XDEL s {max(1, step - rng.randrange(6))}"] * deleting))
            answers(ours, history[-1])
            found = group(ours)
            left: Any = ours.value(b"XRANGE", b"s", b"(" + found[b"last-delivered-id"], b"+")
            assert found[b"lag"] == len(left) or (deleting and found[b"lag"] is None), history
