"""Snapshots beside clients. What replicas get is in test_nodes.py, its pace in
tests/node/snapshots/test_throttle.py."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from node.engine.requests import basics
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.engine.sockets.pump import Pump
from node.replication.feeder import ROOM_POLL_MS, Feeder
from node.replication.history import Full, History
from node.replication.settings import ReplicationSettings
from node.replication.source import SyncStage
from tests.node.replication.parts import clients, running
from tests.support.pumps import make

SETTINGS = ReplicationSettings(step_us=100, step_share=0.25, pending_bytes=200_000)
BUSY_POLL_US = 20  # from one look at the clock to the next: a slice


class Syncing:
    """A primary with a replica that takes a snapshot; a byte of which costs 1 ns, in a time of its own."""

    def __init__(self) -> None:
        self.engine = Engine(hash_key=bytes(16), clock_ms=1)
        basics.install(self.engine.registry)
        self.engine.add_command(make("ping", -1, None))
        for number in range(4_000):
            self.engine.keyspace.set(0, b"%d" % number, b"v" * 1_000)
        self.pump = Pump(self.engine)
        ours, self.theirs = socket.socketpair()
        ours.setblocking(False)
        self.session = Session(self.engine, address="127.0.0.1:1")
        self.pump.adopt(ours.detach(), self.session)
        self.client = Session(self.engine)
        self.now_ms = 1_000
        self.wakes = 0
        self._work_us = self.worked_us = 0
        self.feeder = Feeder(
            self.engine,
            self.pump,
            lambda: SETTINGS,
            lambda: History("h" * 40),
            lambda: self.now_ms,
            self._wake,
            lambda: "m" * 40,
            self._work,
            lambda: 0,
        )
        self.feeder.greet(self.session).capabilities = frozenset({"eof"})
        self.feeder.ask_full(self.session, Full("a test"))
        assert self.feeder.advance() == 0

    def _wake(self) -> None:
        self.wakes += 1

    def _work(self) -> int:
        self._work_us += BUSY_POLL_US
        return self._work_us

    def calm_down(self) -> None:
        """A light load: one command after a long pause. Without any, a few steps would write everything."""
        self.now_ms += 100
        self.client.feed(b"*1\r\n$4\r\nPING\r\n")

    def step(self, *, busy: bool) -> tuple[int | None, int]:
        """Lets the feeder go on; when it wants to be called again, and how many bytes it wrote."""
        if busy:
            self.client.feed(b"*1\r\n$4\r\nPING\r\n")
        before, began_us = self.session.output_pending_bytes, self._work_us
        rest_ms = self.feeder.advance()
        self.worked_us += max(0, self._work_us - began_us - BUSY_POLL_US)  # the first look is the beginning
        return rest_ms, self.session.output_pending_bytes - before

    def drain(self) -> None:
        """The replica takes what was written."""
        while self.session.output_pending_bytes:
            self.pump.run(1_000, 0)
            self.theirs.recv(1 << 20)


@pytest.fixture
def syncing() -> Iterator[Syncing]:
    found = Syncing()
    yield found
    found.feeder.close()
    found.pump.close_all()
    found.theirs.close()


def test_beside_busy_clients_it_rests(syncing: Syncing) -> None:
    steps, began_ms = 0, syncing.now_ms
    while True:
        rest_ms, written = syncing.step(busy=True)
        if rest_ms is None:
            break  # all of it was written
        syncing.now_ms += rest_ms
        if written:
            steps += 1
            syncing.drain()
    assert steps > 10
    passed_us = (syncing.now_ms - began_ms) * 1_000
    assert steps * SETTINGS.step_us <= syncing.worked_us <= steps * (SETTINGS.step_us + 2 * BUSY_POLL_US)
    # A ms's share, and what two steps may take.
    assert abs(syncing.worked_us - passed_us * SETTINGS.step_share) <= 500


def test_with_nobody_busy_it_goes_on_at_once(syncing: Syncing) -> None:
    syncing.calm_down()
    for _ in range(8):
        assert syncing.step(busy=False)[0] == 0
        syncing.drain()


def test_a_replica_without_room_gets_no_more_until_it_has_some(syncing: Syncing) -> None:
    syncing.calm_down()
    while True:
        rest_ms, written = syncing.step(busy=False)
        if not written:
            break
    assert rest_ms == ROOM_POLL_MS
    assert 200_000 <= syncing.session.output_pending_bytes < 500_000
    assert syncing.wakes == 1  # when it asked
    syncing.drain()
    assert syncing.wakes == 2  # now there is room
    rest_ms, written = syncing.step(busy=False)
    assert rest_ms == 0
    assert written > 0
    syncing.drain()
    assert syncing.wakes == 2  # nobody waited for that


def test_a_replica_that_takes_bytes_is_not_silent_however_slow_it_is(syncing: Syncing) -> None:
    replica = syncing.feeder.source.replicas[syncing.session.id]
    began_ms = syncing.now_ms
    while replica.stage is SyncStage.SENDING:
        while syncing.step(busy=False)[1]:
            pass
        syncing.now_ms += 1_000
        syncing.pump.run(1_000, 0)
        syncing.theirs.recv(32 << 10)
        syncing.feeder.tick(syncing.now_ms)
        assert syncing.session.fd >= 0, syncing.session.close_reason
    assert syncing.now_ms - began_ms > SETTINGS.timeout_ms
    syncing.drain()
    for _ in range(100):  # a real server sends such lines while it loads what it got
        syncing.now_ms += 1_000
        syncing.theirs.send(b"\n")
        syncing.pump.run(1_000, 0)
        syncing.feeder.tick(syncing.now_ms)
        assert syncing.session.fd >= 0, syncing.session.close_reason
    syncing.now_ms += SETTINGS.timeout_ms + 1
    syncing.feeder.tick(syncing.now_ms)
    assert "silent" in syncing.session.close_reason


def test_who_waits_for_the_next_snapshot_is_not_left_in_silence(syncing: Syncing) -> None:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.setblocking(False)
    with theirs:
        waiting = Session(syncing.engine, address="127.0.0.1:2")
        syncing.pump.adopt(ours.detach(), waiting)
        syncing.feeder.greet(waiting).capabilities = frozenset({"eof"})
        syncing.feeder.ask_full(waiting, Full("a test"))
        for _ in range(3):
            syncing.now_ms += SETTINGS.ping_period_ms
            syncing.feeder.tick(syncing.now_ms)
            syncing.pump.run(1_000, 0)
        assert theirs.recv(100) == b"\n" * 3


async def test_each_gets_a_snapshot_that_it_can_read() -> None:
    async with running(1) as (primary,), clients(*[primary] * 4) as (client, *replicas):
        await client(b"HSET", b"h", b"f", b"v")
        await client(b"HEXPIRE", b"h", b"1000", b"FIELDS", b"1", b"f")
        said = ([b"version", b"9.1.2"], [b"capa", b"rdb-channel-repl"], [b"version", b"8.1.0"])
        for replica, words in zip(replicas, said, strict=True):
            assert await replica(b"REPLCONF", b"listening-port", b"1", b"capa", b"eof", *words) == b"OK"
            await replica.send(b"PSYNC", b"?", b"-1")
        heads = []
        for replica in replicas[:2]:
            assert (await replica.line()).startswith(b"+FULLRESYNC")
            assert (await replica.line()).startswith(b"$EOF:")
            heads.append(await replica.exactly(9))
        assert heads == [b"VALKEY080", b"REDIS0012"]
        assert "which Valkey 8.1.0 is not known to understand" in str(await replicas[2].reply())
        # All of them can read the same one when nothing expires.
        await client(b"HPERSIST", b"h", b"FIELDS", b"1", b"f")
        await replicas[2].send(b"PSYNC", b"?", b"-1")
        assert (await replicas[2].line()).startswith(b"+FULLRESYNC")
        await replicas[2].line()
        assert await replicas[2].exactly(9) == b"REDIS0009"
