"""Every write to a hash, at the moment when fields have expired and are not removed yet: all copies agree."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from pathlib import Path

import pytest

from node.commands import all_commands
from node.engine.data.digest import digest
from node.engine.data.field_expiry import expire_fields
from tests.node.persistence.parts import Lasting
from tests.support.engines import Clocked
from tests.support.live_files import copy_files
from tests.support.waiting import wait_until

BOTH = "FIELDS 2 x y"
WRITES = (
    "HSET @ x 5", "HSET @ y 5 x 5", "HMSET @ x 5 y 5", "HSETNX @ x 5", "HINCRBY @ x 5",
    "HINCRBYFLOAT @ x 0.5", "HDEL @ x", "HDEL @ x y", f"HPERSIST @ {BOTH}", f"HGETDEL @ {BOTH}",
    f"HEXPIRE @ 9000 {BOTH}", f"HEXPIREAT @ 9000000000 {BOTH}", f"HPEXPIREAT @ 1 {BOTH}",
    *(f"HPEXPIRE @ 9000000 {condition} {BOTH}" for condition in ("NX", "XX", "GT", "LT")),
    *(f"HGETEX @ {option} {BOTH}" for option in ("PERSIST", "EX 9000", "PXAT 1")),
    *(f"HSETEX @ {option} FIELDS 2 x 5 y 5" for option in ("FNX", "FXX", "KEEPTTL", "EX 9000", "PXAT 1")),
    "COPY @ @-copy", "RENAME @ @-renamed", "MOVE @ 1",
)  # fmt: skip
STATES = {
    "missing": (),
    "lasting": ("HSET @ {} 1",),
    "expiring": ("HSETEX @ EX 5000 FIELDS 1 {} 1",),
    "expired": ("HSETEX @ PX 1 FIELDS 1 {} 1",),
}


def cases(write: str) -> Iterator[tuple[list[list[bytes]], list[bytes]]]:
    """For each state of the fields x and y: the commands that prepare a key of its own, and the write."""
    for x, y in product(STATES, repeat=2):
        lines = [line.format(field) for field, state in (("x", x), ("y", y)) for line in STATES[state]]
        key = f"{WRITES.index(write)}-{x}-{y}"
        *before, last = (line.replace("@", key).encode().split() for line in (*lines, "EXPIRE @ 7000", write))
        yield before, last


def test_every_write_to_a_hash_is_tried() -> None:
    names = {spec.name for spec in all_commands() if spec.group == "hash" and "write" in spec.flags}
    assert names
    assert names <= {write.split()[0].lower() for write in WRITES}


@pytest.mark.parametrize("write", WRITES)
def test_a_promoted_replica_has_the_same_fields(write: str) -> None:
    primary, replica = Clocked(), Clocked()
    primary.engine.effects.activate()
    for before, last in cases(write):
        primary.pipeline(before)
        primary.advance(2)
        assert not primary.call(*last).startswith(b"-") or b"missing-missing" in last[1]
    link = replica.connect()
    link.start_applying(0)
    replica.engine.keyspace.replica_mode = True
    replica.advance(primary.now_ms - replica.now_ms)
    link.feed(primary.engine.effects.read(0, 1 << 20) or b"")
    assert replica.value(b"DBSIZE") == primary.value(b"DBSIZE")
    replica.engine.keyspace.replica_mode = False
    for node in (primary, replica):
        assert not expire_fields(node.engine.keyspace, 1000)
    assert digest(replica.engine.keyspace) == digest(primary.engine.keyspace)


@pytest.mark.extended
def test_replica_and_log_agree_with_a_killed_primary(tmp_path: Path) -> None:
    every = [case for write in WRITES for case in cases(write)]
    with (
        Lasting(tmp_path / "primary", "appendonly=yes").start() as primary,
        Lasting(tmp_path / "replica").start() as replica,
        Lasting(tmp_path / "killed", "appendonly=yes") as restarted,
    ):
        replica.call(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port)
        wait_until(lambda: replica.info("master_link_status") == "up")
        with primary.wire() as wire:
            wire.call(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0")
            wire.pipeline([words for before, _ in every for words in before])
            wait_until(lambda: wire.call(b"HLEN", every[-1][1][1]) == b":0\r\n")
            wire.pipeline([last for _, last in every])
            assert wire.call(b"WAIT", b"1", b"20000") == b":1\r\n"
        # Neither gets the HDELs with which the primary removes the expired fields later.
        replica.call(b"REPLICAOF", b"NO", b"ONE")
        copy_files(primary.directory / "appendonlydir", restarted.directory / "appendonlydir")
        restarted.start()
        primary.call(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"1")
        wait_until(
            lambda: len({node.call(b"DEBUG", b"DIGEST") for node in (primary, replica, restarted)}) == 1
        )
