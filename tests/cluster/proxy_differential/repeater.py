"""A client that sends pipelines as redis-py does, and counts each of its writes.

It writes a pipeline in pieces, and only then reads. After a close, it sends the whole pipeline again.
"""

from __future__ import annotations

import select
import time
from collections import Counter
from contextlib import closing
from random import Random

from tests.cluster.proxy_differential.clients import DEADLINE_S, Link
from tests.cluster.proxy_differential.dialects import TAGS, Resp, Unit, command
from tests.support.protocol import parse_reply
from tests.support.waiting import wait_until

PIECE_BYTES = 6_000
GAP_S = 0.005  # the proxy can answer a piece meanwhile
GAP_S_MAX = 0.25  # after a longer one, the proxy may take the next piece for a new pipeline
PUSH = "return(redis.call('RPUSH',KEYS[1],ARGV[1]))"


class Repeater:
    """Each write appends its own number to a list, so the lists show how often it has run."""

    def __init__(self, name: str, port: int, chance: Random) -> None:
        self.counts: Counter[str] = Counter()
        self._port, self._chance, self._dialect = port, chance, Resp(chance)
        self._keys = [f"{tag}{name}:log" for tag in TAGS]
        self._link = Link(port, self._dialect)
        self._at_least: Counter[int] = Counter()
        self._at_most: Counter[int] = Counter()

    def close(self) -> None:
        self._link.close()

    def step(self) -> None:
        """One pipeline, until it is answered whole."""
        first = len(self._at_most)
        numbers = range(first, first + self._chance.choice((1, 2, 5, 300)))
        units = [self._write(number) for number in numbers]

        while True:
            was_steady = self._send(units)
            replies = self._link.receive(units)
            answered = [number for number, got in zip(numbers, replies, strict=True) if _has_run(got)]
            self._at_most.update(numbers)
            self._at_least.update(answered)
            if None not in replies:
                break

            assert not (answered and was_steady), f"a close repeats the answered writes {answered}"
            self.counts["repeated pipelines"] += 1
            self._link.close()
            self._link = Link(self._port, self._dialect)

        self.counts["counted writes"] += len(answered)
        self.counts["errors in pipelines"] += len(numbers) - len(answered)

    def _write(self, number: int) -> Unit:
        key = self._chance.choice(self._keys)
        push = f"RPUSH {key} {number}"
        lines = self._chance.choice(
            (*[[push]] * 8, ["MULTI", push, "EXEC"], [f"EVAL {PUSH} 1 {key} {number}"])
        )
        return Unit(b"".join(map(command, lines)), [line.split()[0].lower() for line in lines])

    def _send(self, units: list[Unit]) -> bool:
        """Returns whether the pieces have followed each other soon enough."""
        pieces: list[list[Unit]] = [[]]
        for unit in units:
            if sum(len(each.request) for each in pieces[-1]) > PIECE_BYTES:
                pieces.append([])
            pieces[-1].append(unit)

        began_s = time.monotonic()
        for piece in pieces:
            self._link.send(piece)
            select.select([self._link.socket], [], [], GAP_S)
        return time.monotonic() - began_s < GAP_S_MAX

    def compare_data(self) -> None:
        reader = Unit(b"".join(command(f"LRANGE {key} 0 -1") for key in self._keys), ["lrange"] * len(TAGS))

        def read() -> list[bytes] | None:
            with closing(Link(self._port, self._dialect)) as link:
                [replies] = link.ask([reader])
            return replies if replies and not any(each.startswith(b"-") for each in replies) else None

        lists = wait_until(read, "the lists", within_s=DEADLINE_S)
        runs = Counter(int(number) for each in lists for number in parse_reply(each)[0])
        assert not runs - self._at_most, "these writes have run more often than they were sent"
        assert not self._at_least - runs, "these writes were answered, and have not run"


def _has_run(replies: list[bytes] | None) -> bool:
    return replies is not None and not replies[-1].startswith(b"-")
