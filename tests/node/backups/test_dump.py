"""A backup of one node: what it holds, when it lets go, and whose moment it is."""

from __future__ import annotations

import pytest

from node.backups.dump import AHEAD_BYTES, PIECE_BYTES, DumpStage, ShardDump
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from node.snapshots.paced_snapshot import PacedSnapshot
from tests.support.oracle import Ours

SILENCE_MS = 1_000


class Backup:
    """A node with some data, its backup and a clock."""

    def __init__(self, keys: int = 1_000, value: bytes = b"old", limit_bytes: int = 1 << 26) -> None:
        self.node = Ours()
        self.now_ms = 100
        for number in range(keys):
            self.node.call(b"SET", b"%d" % number, value)
        self.read_into = Keyspace(clock_ms=0)
        self.outgoing = ShardDump(lambda: self._picture(limit_bytes), self.now_ms, SILENCE_MS)

    def _picture(self, limit_bytes: int) -> PacedSnapshot:
        return PacedSnapshot(
            self.node.engine, {}, limit_bytes=limit_bytes, step_us=100, step_share=0.2,
            clock_ms=lambda: self.now_ms, work_us=lambda: self.now_ms * 1_000,
        )  # fmt: skip

    def begin(self) -> None:
        self.outgoing.hold(self.now_ms, 50)
        assert self.outgoing.begin(self.now_ms) is not None

    def read(self) -> Decoder:
        """All of it, into `read_into`."""
        decoder = Decoder(self.read_into, keep_expired=True)
        while True:
            piece = self.outgoing.take(self.now_ms)
            if piece == b"":
                break
            if piece is None:
                wait_ms = self.outgoing.advance(self.now_ms)
                assert wait_ms is not None, self.outgoing.trouble
                self.now_ms += wait_ms
            else:
                decoder.feed(piece)
        assert self.outgoing.stage is DumpStage.DONE
        assert decoder.done
        return decoder


def test_it_is_of_the_moment_at_which_it_began() -> None:
    backup = Backup()
    backup.begin()
    for number in range(0, 2_000, 2):
        backup.node.call(b"SET", b"%d" % number, b"new")
    backup.node.call(b"DEL", b"1")
    decoder = backup.read()
    assert decoder.key_count == 1_000
    assert all(backup.read_into.get(0, b"%d" % number) == b"old" for number in range(1_000))


def test_a_hold_ends_by_itself_and_then_nothing_begins() -> None:
    backup = Backup()
    assert backup.outgoing.hold(backup.now_ms, 50) == 150
    assert backup.outgoing.advance(120) == 30
    assert backup.outgoing.begin(150) is None, "others may have changed by now"
    assert backup.outgoing.stage is DumpStage.PREPARED
    backup.outgoing.hold(160, 50)
    assert backup.outgoing.advance(210) is not None
    assert backup.outgoing.stage is DumpStage.PREPARED
    backup.now_ms = 220
    backup.begin()
    assert backup.read().key_count == 1_000


def test_a_reader_that_asks_for_nothing_is_given_up() -> None:
    backup = Backup(keys=20_000, value=bytes(1_000))
    backup.begin()
    while (wait_ms := backup.outgoing.advance(backup.now_ms)) == 0 or backup.now_ms < SILENCE_MS:
        assert wait_ms is not None
        backup.now_ms += wait_ms
    assert backup.outgoing.advance(backup.now_ms + SILENCE_MS) is None
    assert backup.outgoing.stage is DumpStage.FAILED
    assert "the client read nothing" in backup.outgoing.trouble
    assert backup.node.engine.keyspace.snapshot_ready()


def test_a_slow_reader_costs_memory_up_to_a_limit() -> None:
    backup = Backup(keys=20_000, value=bytes(1_000), limit_bytes=1 << 20)
    backup.begin()
    assert backup.outgoing.take(backup.now_ms) is None
    while backup.outgoing.advance(backup.now_ms) == 0:
        pass
    assert backup.outgoing._waiting_bytes < AHEAD_BYTES + PIECE_BYTES
    for number in range(20_000):
        backup.node.call(b"SET", b"%d" % number, b"new")
    assert backup.outgoing.take(backup.now_ms)
    while backup.outgoing.stage is DumpStage.SENDING:
        backup.outgoing.take(backup.now_ms)
        backup.now_ms += backup.outgoing.advance(backup.now_ms) or 0
    assert "the limit is 1048576" in backup.outgoing.trouble
    assert backup.node.call(b"GET", b"7") == b"$3\r\nnew\r\n"


@pytest.mark.parametrize("keys", [0, 1])
def test_little_or_nothing_is_a_backup_too(keys: int) -> None:
    backup = Backup(keys)
    backup.begin()
    assert backup.read().key_count == keys


def test_who_takes_the_snapshot_over_has_all_of_it() -> None:
    backup = Backup()
    assert backup.outgoing.hand_over() is None
    backup.begin()
    backup.outgoing.advance(backup.now_ms)
    snapshot = backup.outgoing.hand_over()
    assert snapshot is not None
    decoder = Decoder(backup.read_into, keep_expired=True)
    while snapshot.step(decoder.feed):
        pass
    assert decoder.done
    assert decoder.key_count == 1_000
    read = Backup()
    read.begin()
    read.outgoing.take(read.now_ms)
    assert read.outgoing.hand_over() is None
