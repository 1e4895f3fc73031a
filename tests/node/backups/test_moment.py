"""One instant for all shards, whatever the network does to the orders, and whoever gives them dies.

Real engines and sessions under a clock of their own. A client writes 1, 2, 3, ... to one shard after the
other, each number when the one before was acknowledged. So a backup is of one instant when it has 1 to some
number, and no gap.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable

import pytest
import trio

from client.resp import encode_command
from node.backups.backup_commands import BackupCommands
from node.backups.manager import Backups
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from node.engine.requests.session import Session
from node.network.background_jobs import BackgroundJobs
from node.replication.manager import ReplicationManager
from node.snapshots.disk import Files
from tests.support.oracle import Ours
from tests.support.protocol import parse_reply
from tests.support.seeds import seeds

SHARDS = 4
HOLD_MS = 30
START_MS = 1_000


class World:
    """Time, and what happens when."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.now_ms = START_MS
        self._order = itertools.count()
        self._events: list[tuple[int, int, Callable[[], None]]] = []

    def later(self, delay_ms: int, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now_ms + delay_ms, next(self._order), event))

    def run(self, until_ms: int) -> None:
        while self._events and self._events[0][0] <= until_ms:
            self.now_ms, _, event = heapq.heappop(self._events)
            event()
        self.now_ms = until_ms


class Shard:
    def __init__(self, world: World) -> None:
        self.world = world
        self.node = Ours()
        engine, config = self.node.engine, self.node.config
        replication = ReplicationManager(
            engine, self.node.pump, None, None, config, world.rng, clock_ms=lambda: world.now_ms
        )
        self.node.replication = replication
        self.backups = self.node.backups = Backups(
            engine,
            self,
            replication,
            config,
            lambda: None,
            BackupCommands(config, BackgroundJobs(), Files(), trio.to_thread.run_sync),
            clock_ms=lambda: world.now_ms,
            work_us=lambda: 0,
        )
        self.sessions: dict[int, Session] = {}
        self.stalled: list[tuple[Session, Callable[[bytes], None]]] = []
        self._tick()

    def _tick(self) -> None:
        self.node.engine.set_clock_ms(1_700_000_000_000 + self.world.now_ms, self.world.now_ms)
        self.backups._advance()
        if not self.node.engine.paused:
            self.resume_stalled()
        self.world.later(1, self._tick)

    def resume_stalled(self) -> None:
        stalled, self.stalled = self.stalled, []
        for session, answer in stalled:
            session.resume()
            self._reported(session, session.feed(b""), answer)

    def ask(self, session: Session, words: list[bytes], answer: Callable[[bytes], None]) -> None:
        command = encode_command(*words)
        self._reported(session, session.feed(command), answer)

    def _reported(self, session: Session, reply: bytes, answer: Callable[[bytes], None]) -> None:
        if session.stalled:
            self.stalled.append((session, answer))
        else:
            answer(reply)


class Writer:
    """Writes the next number when the one before was acknowledged."""

    def __init__(self, world: World, shards: list[Shard]) -> None:
        self.world, self.shards = world, shards
        self.sessions = [shard.node.connect() for shard in shards]
        self.written = 0
        self.longest_ms = 0
        self._write()

    def _write(self) -> None:
        sent_ms = self.world.now_ms
        place = self.world.rng.randrange(SHARDS)

        def answered(reply: bytes) -> None:
            assert reply == b"+OK\r\n"
            self.written += 1
            self.longest_ms = max(self.longest_ms, self.world.now_ms - sent_ms)
            self.world.later(self.world.rng.randrange(2), self._write)

        self.shards[place].ask(self.sessions[place], [b"SET", b"%d" % (self.written + 1), b"x"], answered)


class Coordinator:
    """Gives the orders of deploy/backups/backup.py, over a network that takes its time; it may die on the
    way."""

    def __init__(self, world: World, shards: list[Shard], dies_ms: int | None) -> None:
        self.world, self.shards = world, shards
        self.sessions = [shard.node.connect() for shard in shards]
        self.begun = False
        self.refused = False
        self.dead = False
        if dies_ms is not None:
            world.later(dies_ms, self._die)
        self._step([[b"PREPARE"], [b"HOLD", b"%d" % HOLD_MS], [b"BEGIN"]])

    def _die(self) -> None:
        self.dead = True

    def _step(self, orders: list[list[bytes]]) -> None:
        if not orders:
            self.begun = True
            return
        missing = set(range(SHARDS))

        def send(place: int) -> None:
            def answered(reply: bytes) -> None:
                self.world.later(self._delay_ms(), lambda: heard(place, reply))

            self.shards[place].ask(self.sessions[place], [b"BACKUP", *orders[0]], answered)

        def heard(place: int, reply: bytes) -> None:
            if self.dead or self.refused:
                return
            self.refused = reply.startswith(b"-")
            missing.discard(place)
            if not missing and not self.refused:
                self._step(orders[1:])

        for place in range(SHARDS):
            self.world.later(self._delay_ms(), lambda place=place: send(place))

    def _delay_ms(self) -> int:
        rng = self.world.rng
        return rng.randrange(HOLD_MS) if rng.random() < 0.1 else rng.randrange(4)


def saved(shard: Shard, session: Session) -> set[int]:
    """The keys of a shard's backup."""
    keyspace = Keyspace(clock_ms=0)
    decoder = Decoder(keyspace, keep_expired=True)
    while not decoder.done:
        reply = session.feed(b"BACKUP READ\r\n")
        while not reply:
            shard.backups._advance()
            reply = session.take_output()
        piece = parse_reply(reply)[0]
        assert isinstance(piece, bytes), piece
        decoder.feed(piece)
    return {int(name) for name in keyspace.scan(0, 0, 1_000_000)[1]}


@pytest.mark.parametrize("seed", seeds(30))
def test_a_backup_is_of_one_instant_or_none(seed: int) -> None:
    world = World(seed)
    shards = [Shard(world) for _ in range(SHARDS)]
    writer = Writer(world, shards)
    world.run(START_MS + 50)
    dies_ms = world.rng.randrange(60) if seed % 3 == 0 else None
    coordinator = Coordinator(world, shards, dies_ms)
    world.run(START_MS + 400)
    assert writer.longest_ms <= 3 * HOLD_MS, "each hold ends by itself"
    before = writer.written
    world.run(START_MS + 500)
    assert writer.written > before + 30
    if coordinator.begun:
        parts = [saved(*pair) for pair in zip(shards, coordinator.sessions, strict=True)]
        numbers = set().union(*parts)
        assert numbers == set(range(1, len(numbers) + 1))
        assert 20 < len(numbers) < writer.written
    else:
        assert coordinator.refused or coordinator.dead


def test_most_of_these_begin() -> None:
    """Else the test above would show nothing."""
    begun = 0
    for seed in range(20):
        world = World(seed)
        coordinator = Coordinator(world, [Shard(world) for _ in range(SHARDS)], None)
        world.run(START_MS + 300)
        begun += coordinator.begun
    assert begun >= 8


def test_a_backup_that_was_aborted_for_silence_does_not_block_the_next() -> None:
    shard = Shard(world := World(0))
    first, second = shard.node.connect(), shard.node.connect()
    first.feed(b"BACKUP PREPARE\r\nBACKUP HOLD 10\r\nBACKUP BEGIN\r\n")
    assert b"another backup" in second.feed(b"BACKUP PREPARE\r\n")
    world.now_ms += shard.node.replication.settings.timeout_ms
    shard.backups._advance()
    assert b"repl-timeout" in first.feed(b"BACKUP READ\r\n")
    assert second.feed(b"BACKUP PREPARE\r\n").startswith(b"*")


def test_a_backup_ends_that_of_a_connection_which_is_closing() -> None:
    shard = Shard(World(0))
    shard.node.connect().feed(b"BACKUP PREPARE\r\nBACKUP HOLD 1000\r\nQUIT\r\n")
    assert shard.node.connect().feed(b"BACKUP PREPARE\r\n").startswith(b"*")
    assert not shard.node.engine.paused
