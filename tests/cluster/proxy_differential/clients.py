"""Sends each batch of requests to the proxy and then to the peer, and compares replies and data.

A client has its own keys, so only its own order counts. If the proxy reports an outcome as unknown, the
client looks for a choice of `once` and `not at all` that explains the replies and the data.
"""

from __future__ import annotations

import socket
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import product

from node.engine.proxy.pipeline import NOT_EXECUTED
from tests.cluster.proxy_differential.dialects import Binary, Key, Resp, Text, Unit
from tests.support.protocol import Incomplete
from tests.support.waiting import wait_until

DEADLINE_S = 90
UNITS_MAX = 9
NOT_RUN = (b"CLUSTERDOWN", b"NOREPLICAS", b"TRYAGAIN not answered", NOT_EXECUTED[1:])

Dialect = Resp | Text | Binary
Replies = list[list[bytes] | None]  # of each unit; None if the connection ended first


class Link:
    """A connection that reads replies by unit."""

    def __init__(self, port: int, dialect: Dialect) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._dialect, self.has_ended = dialect, False

    def close(self) -> None:
        self.socket.close()

    def send(self, units: list[Unit]) -> None:
        with suppress(ConnectionError):
            self.socket.sendall(b"".join(unit.request for unit in units))

    def receive(self, units: list[Unit]) -> Replies:
        data, at, found = b"", 0, []
        for unit in units:
            replies = []
            while len(replies) < len(unit.names) and not self.has_ended:
                try:
                    replies.append(data[at : (at := self._dialect.reply_end(data, at, ""))])
                except Incomplete:
                    piece = b""
                    with suppress(ConnectionError):
                        piece = self.socket.recv(1 << 16)
                    data, self.has_ended = data + piece, not piece
            found.append(None if len(replies) < len(unit.names) else replies)
        assert self.has_ended or at == len(data), f"a reply too many: {data[at:]!r} after {units}"
        return found

    def ask(self, units: list[Unit]) -> Replies:
        self.send(units)
        return self.receive(units)


class Client:
    """
    Args:
        rough: node connections break and primaries fail, so that outcomes may be unknown.
        moving: slots move, so that a transaction with WATCH may abort, and the refused requests of a client
            that has left are dropped.
    """

    def __init__(
        self, name: str, dialect: Dialect, ports: tuple[int, int], *, rough: bool, moving: bool
    ) -> None:
        self.name, self.dialect, self.rough, self.moving = name, dialect, rough, moving
        self.has_crashes = False
        self.counts: Counter[str] = Counter()
        self._port, peer_port = ports
        self._ours, self._our_data = Link(self._port, dialect), Link(self._port, dialect)
        self._theirs, self._their_data = Link(peer_port, dialect), Link(peer_port, dialect)
        self._keys: set[Key] = set()
        self._generation = 0
        self._history: list[object] = []
        self._take_new_keys()

    def close(self) -> None:
        for link in (self._ours, self._our_data, self._theirs, self._their_data):
            link.close()

    def _take_new_keys(self) -> None:
        """A request with an unknown outcome may still be on its way, so its keys are not used again."""
        if keys := sorted(self._keys):
            empty = [0, None, 0] * len(keys) if isinstance(self.dialect, Resp) else [None] * len(keys)
            self._their_data.ask([self.dialect.restorer(keys, empty)])
            self._ask_data(self.dialect.restorer(keys, empty))
        self._generation += 1
        self.dialect.prefix, self._keys = f"{self.name}.{self._generation}", set()

    def _ask_data(self, unit: Unit) -> list[bytes] | None:
        if self._our_data.has_ended:
            self._our_data.close()
            self._our_data = Link(self._port, self.dialect)
        [replies] = self._our_data.ask([unit])
        return None if replies is None or any(map(self.dialect.error_of, replies)) else replies

    def _our(self, keys: list[Key]) -> list[object]:
        reader = self.dialect.reader(keys)
        [replies] = wait_until(
            lambda: (found := self._ask_data(reader)) is not None and [found], "data", within_s=DEADLINE_S
        )
        return self.dialect.data(reader, replies)

    def _their(self, keys: list[Key]) -> list[object]:
        reader = self.dialect.reader(keys)
        return self.dialect.data(reader, self._their_data.ask([reader])[0])

    def compare_data(self) -> None:
        keys = sorted(self._keys)
        ours, theirs = self._our(keys), self._their(keys)
        assert ours == theirs, f"{self.name}: {keys}\n{ours}\n{theirs}\nafter {self._history[-3:]}"

    def step(self) -> None:
        """One batch."""
        dialect, chance = self.dialect, self.dialect.chance
        prelude = dialect.prelude()
        way = chance.choices(("stays", "half-closes", "closes", "hands over"), (85, 7, 4, 4))[0]
        if way == "hands over" and isinstance(dialect, Resp) and not self.rough:
            return self._hand_over(prelude, *dialect.handover())
        leaves = way in ("half-closes", "closes")
        units = [dialect.unit(may_wait=not leaves) for _ in range(chance.randint(1, UNITS_MAX))]
        if isinstance(dialect, Text) and not units[-1].names:
            units.append(dialect.reader(units[-1].keys))  # something must show that the batch has ended
        self.counts["requests"] += sum(max(len(unit.names), 1) for unit in units)
        self.counts[f"client {way}" if leaves else "batches"] += 1
        self._ours.send(units)
        if way == "half-closes":
            with suppress(OSError):
                self._ours.socket.shutdown(socket.SHUT_WR)
        replies: Replies = [None] * len(units) if way == "closes" else self._ours.receive(units)
        if leaves or self._ours.has_ended:
            self._ours.close()
            self._ours = Link(self._port, dialect)
            dialect.reset()
        self._history = [
            *self._history[-3:],
            list(zip([unit.request for unit in units], replies, strict=True)),
        ]
        self._keys.update(key for unit in units for key in unit.keys)
        may_drop = self.rough or (self.moving and leaves)
        self._judge(prelude, units, replies, was_read=way != "closes", may_drop=may_drop)
        if chance.random() < 0.05:
            self.compare_data()
        return None

    def _hand_over(self, prelude: Unit, push: Unit, pop: Unit) -> None:
        self._ours.send([pop])
        with closing(Link(self._port, self.dialect)) as other:
            ours = [other.ask([prelude, push])[1], *self._ours.receive([pop])]
        assert ours == self._theirs.ask([prelude, push, pop])[1:]
        self._keys.update(push.keys)
        self.counts["requests"] += 2

    def _ways(
        self, unit: Unit, replies: list[bytes] | None, *, was_read: bool, may_drop: bool
    ) -> list[list[Unit]]:
        """What may have run of this unit. The unit itself stands for a run with known replies."""
        unseen = Unit(unit.request, unit.names)
        errors = [error for error in map(self.dialect.error_of, replies or ()) if error]
        is_unknown = any(b"unknown" in error and b"ERR unknown" not in error for error in errors)
        is_refused = any(error.startswith(NOT_RUN) for error in errors)
        is_refused |= self.rough and len(errors) == 1 and errors[0].startswith(b"EXECABORT")
        if (
            unit.may_abort
            and (self.rough or self.moving)
            and replies
            and replies[-1] in (b"*-1\r\n", b"_\r\n")
        ):
            return [[]]
        if replies is None and (unit.sets_state or not (was_read or may_drop)):
            return [[unseen]]
        if replies is not None and not (is_unknown or is_refused or (may_drop and not unit.names)):
            # A plain pop that was waiting at a primary when that died is sent again.
            repeats = self.rough and unit.names[:1] in (["blpop"], ["bzpopmin"])
            return [[unit], [unseen, unit]] if repeats and self.has_crashes else [[unit]]
        assert may_drop, f"{self.name}: no outcome, although nothing broke: {self._history[-1]}"
        if was_read and unit.names:
            self.counts["refused" if is_refused and not is_unknown else "unknown outcomes"] += 1
        if unit.parts:
            first, second = (Unit(part, unit.names) for part in unit.parts)
            return [[first, second], [], [first], [second]]
        return [[]] if is_refused and not is_unknown and not unit.may_abort else [[unseen], []]

    def _judge(
        self, prelude: Unit, units: list[Unit], replies: Replies, *, was_read: bool, may_drop: bool
    ) -> None:
        ways = [
            self._ways(unit, got, was_read=was_read, may_drop=may_drop)
            for unit, got in zip(units, replies, strict=True)
        ]
        ours = {id(unit): got for unit, got in zip(units, replies, strict=True)}

        def differences(choice: tuple[list[Unit], ...]) -> Iterator[object]:
            run = [unit for each in choice for unit in each]
            for unit, got in zip(run, self._theirs.ask([prelude, *run])[1:], strict=True):
                if id(unit) in ours:
                    pair = [self.dialect.comparable(unit, each) for each in (ours[id(unit)], got)]
                    if pair[0] != pair[1]:
                        yield unit.request, *pair

        keys = sorted({key for unit in units for key in unit.keys})
        if all(len(each) == 1 for each in ways):
            wrong = list(differences(tuple(each[0] for each in ways)))
            assert not wrong, f"{self.name}: {wrong}\nin {self._history[-1]}\nafter {self._history[:-1]}"
            if not was_read or not all(unit.names for unit in units):
                self._await_data(keys)
            if not was_read:  # the same data does not show that its last request has run
                self._take_new_keys()
            return
        before = self._their(keys)

        def finds_a_way() -> bool:
            data = self._our(keys)
            for choice in product(*ways):
                self._their_data.ask([self.dialect.restorer(keys, before)] * bool(keys))
                if not list(differences(choice)) and self._their(keys) == data:
                    return True
            self._history.append(("before", before, "now", data))
            return False

        # A second look, because a request may have arrived between the reads of two keys.
        assert any(finds_a_way() for _ in range(4)), f"{self.name}: {keys} {self._history[-5:]}"
        self._take_new_keys()

    def _await_data(self, keys: list[Key]) -> None:
        """No reply says when these requests have run."""
        theirs = self._their(keys)
        wait_until(
            lambda: self._our(keys) == theirs,
            f"{self.name}: all of {self._history[-1]}",
            within_s=DEADLINE_S / 4,
            describe=lambda: (keys, self._our(keys), theirs),
        )
