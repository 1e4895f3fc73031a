"""FAILOVER: each event in each phase, then nodes and a real redis-server changing places."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from itertools import product

import pytest

from node.replication.link import LinkState
from node.replication.source import Replica, SyncStage
from node.replication.standalone_failover import FailoverEvent, FailoverStep, Phase, StandaloneFailover
from tests.node.replication.parts import Heard, caught_up, clients, running
from tests.support.waiting import until

# What has to happen, in words and apart from the table of the product.
WANTED = """
            idle                  waiting               offering
START       waiting PAUSE_WRITES   COMPLAIN              COMPLAIN
ABORT       COMPLAIN              idle RELEASE          idle TAKE_BACK
CAUGHT_UP   -                     offering OFFER        -
TIME_IS_UP  -                     idle RELEASE          -
ACCEPTED    -                     -                     idle FOLLOW
REFUSED     -                     -                     idle TAKE_BACK
"""


def wanted() -> Iterator[tuple[Phase, FailoverEvent, str]]:
    head, *rows = WANTED.strip("\n").splitlines()
    columns = [(head.index(phase.name.lower()), phase) for phase in Phase]
    for row in rows:
        for at, phase in columns:
            yield phase, FailoverEvent[row.split(" ")[0]], row[at : at + 22].strip()


@pytest.mark.parametrize(("phase", "event", "words"), list(wanted()))
def test_every_event_in_every_phase(phase: Phase, event: FailoverEvent, words: str) -> None:
    handover = StandaloneFailover(phase)
    step = handover.happened(event)
    becomes = [] if handover.phase is phase else [handover.phase.name.lower()]
    reported = [] if step is FailoverStep.NOTHING else [step.name]
    assert " ".join([*becomes, *reported] or ["-"]) == words


def test_the_words_name_every_event() -> None:
    assert {(phase, event) for phase, event, _ in wanted()} == set(product(Phase, FailoverEvent))


def replica(port: int, ack_offset: int, stage: SyncStage = SyncStage.ONLINE) -> Replica:
    return Replica(port, "10.0.0.1", 0, stage=stage, port=port, ack_offset=ack_offset)


def test_the_first_replica_with_everything_is_the_heir() -> None:
    handover = StandaloneFailover(Phase.WAITING)
    behind = [replica(1, 99), replica(2, 100, SyncStage.SETTLING), replica(0, 100)]
    assert handover.tick(behind, 100, 0) is FailoverStep.NOTHING
    assert handover.tick([*behind, replica(4, 100)], 100, 0) is FailoverStep.OFFER
    assert handover.successor == ("10.0.0.1", 4)


def test_only_the_wanted_heir_counts_and_time_ends_the_wait() -> None:
    for force, step in ((False, FailoverStep.RELEASE), (True, FailoverStep.OFFER)):
        handover = StandaloneFailover(Phase.WAITING, ("10.0.0.1", 1), 50, force)
        others = [replica(1, 99), replica(2, 100)]
        assert handover.tick(others, 100, 49) is FailoverStep.NOTHING
        assert handover.tick(others, 100, 50) is step


async def test_two_nodes_change_places_without_a_full_sync() -> None:
    async with running(3) as (old, new, third), clients(old, new) as (to_old, to_new):
        await to_old(b"SET", b"a", b"1")
        assert "requires connected replicas" in str(await to_old(b"FAILOVER"))
        assert "No failover in progress" in str(await to_old(b"FAILOVER", b"ABORT"))
        await new.replicate(old)
        await third.replicate(old)
        await until(lambda: len(old.pump.feeds) == 2)
        assert "not a replica" in str(await to_old(b"FAILOVER", b"TO", b"127.0.0.1", b"1"))
        assert "requires both a timeout" in str(await to_old(b"FAILOVER", b"FORCE"))
        assert "not valid when server is a replica" in str(await to_new(b"FAILOVER"))
        assert await to_old(b"FAILOVER", b"TO", b"127.0.0.1", b"%d" % new.port) == b"OK"
        await until(lambda: old.is_replica and old.replication.link_up and not new.is_replica)
        assert str(await to_old(b"SET", b"a", b"2")).startswith("READONLY")
        assert await to_new(b"SET", b"a", b"2") == b"OK"
        await caught_up(new, old)
        assert new.replication.feeder.full_sync_count == 0
        # the other replica follows the one that is a replica itself now, and gets everything through it
        await until(lambda: third.replication.link_up)
        await caught_up(new, third)


async def test_a_lease_does_not_outlive_a_time_as_replica() -> None:
    async with running(2) as (first, second), clients(first, second) as (to_first, to_second):
        await second.replicate(first)
        await until(lambda: len(first.pump.feeds) == 1)
        *_, lease = await to_first(b"GET", b"k", b"LEASE", b"600000")
        assert await to_first(b"FAILOVER") == b"OK"
        await until(lambda: first.is_replica and first.replication.link_up and not second.is_replica)
        assert await to_second(b"DEL", b"k") == 0
        assert await to_first(b"REPLICAOF", b"NO", b"ONE") == b"OK"
        assert await to_first(b"SET", b"k", b"outdated", b"LEASE", lease) is None


async def test_a_handover_that_nobody_takes_ends_in_time_and_writes_go_on() -> None:
    async with running(1) as (node,), clients(node, node, node) as (client, stuck, other):
        await stuck(b"REPLCONF", b"listening-port", b"1", b"capa", b"eof")
        await stuck.send(b"PSYNC", b"?", b"-1")
        await until(lambda: bool(list(node.replication.feeder.source.attached())))
        assert await client(b"FAILOVER", b"TIMEOUT", b"100") == b"OK"
        assert await other(b"SET", b"held", b"until it ends") == b"OK"
        assert not node.is_replica
        assert await client(b"FAILOVER") == b"OK"
        assert "already in progress" in str(await client(b"FAILOVER"))
        assert await client(b"FAILOVER", b"ABORT") == b"OK"
        assert await other(b"SET", b"free", b"again") == b"OK"


async def test_only_our_primary_can_hand_over_to_us() -> None:
    async with running(2) as (primary, successor), clients(successor) as (client,):
        await successor.replicate(primary)
        refused = await client(b"PSYNC", b"f" * 40, b"1", b"FAILOVER")
        assert "replid must match" in str(refused)
        assert str(await client(b"PSYNC", b"f" * 40, b"1", b"PLEASE")) == "ERR syntax error"
        assert successor.is_replica


async def test_a_handover_ends_its_own_pause_and_nobody_elses() -> None:
    async with running(1) as (node,), clients(node, node, node) as (client, stuck, other):
        await stuck(b"REPLCONF", b"listening-port", b"1", b"capa", b"eof")
        await stuck.send(b"PSYNC", b"?", b"-1")
        await until(lambda: bool(list(node.replication.feeder.source.attached())))
        assert await client(b"CLIENT", b"PAUSE", b"100000", b"WRITE") == b"OK"
        assert await client(b"FAILOVER") == b"OK"
        assert await client(b"FAILOVER", b"ABORT") == b"OK"
        await other.send(b"SET", b"held", b"by the client's pause")
        await until(lambda: any(session.stalled for session in node.pump.sessions.values()))
        assert await client(b"FAILOVER") == b"OK"
        assert await client(b"CLIENT", b"UNPAUSE") == b"OK"
        assert await client(b"GET", b"held") is None, "the handover holds it still"
        assert await client(b"FAILOVER", b"ABORT") == b"OK"
        assert await other.reply() == b"OK"


async def test_the_timeout_of_a_past_handover_sets_no_timer() -> None:
    async with running(1) as (node,):
        manager = node.replication
        assert manager.failover.start(None, timeout_ms=1, force=False)
        later_ms = manager.failover._core.deadline_ms + 10
        assert manager.tick(later_ms) > later_ms + 100


async def test_replicaof_ends_a_handover() -> None:
    async with running(2) as (node, other), clients(node) as (client,):
        manager = node.replication
        with socket.create_server(("127.0.0.1", 0)) as silent:
            assert manager.failover.start(silent.getsockname(), timeout_ms=1, force=True)
            manager.tick(manager.failover._core.deadline_ms)
            assert manager.failover.phase is Phase.OFFERING
            assert await client(b"REPLICAOF", b"NO", b"ONE") == b"OK"
        assert manager.failover.phase is Phase.IDLE
        assert await client(b"SET", b"k", b"v") == b"OK"
        assert manager.failover.start(None, timeout_ms=0, force=False)
        await node.replicate(other)
        assert str(await client(b"SET", b"k", b"v")).startswith("READONLY")


@pytest.mark.parametrize("snapshot", [b"", b"$100\r\nREDIS"])
@pytest.mark.parametrize("aborted", [False, True])
async def test_a_handover_is_final_once_a_full_sync_is_offered(snapshot: bytes, aborted: bool) -> None:
    async with running(1) as (node,):
        manager, heard = node.replication, Heard(node.replication)
        node.engine.effects.activate()
        with socket.create_server(("127.0.0.1", 0)) as successor:
            assert manager.failover.start(successor.getsockname(), timeout_ms=1, force=True)
            manager.tick(manager.failover._core.deadline_ms)
            await until(lambda: manager.link.state is LinkState.GREETING)
            with successor.accept()[0] as link:
                greeting = b"+OK\r\n" * 4 + b"+GRAPEVINE - - -1\r\n"
                link.sendall(greeting + b"+FULLRESYNC %s 7\r\n" % (b"a" * 40) + snapshot)
                await until(lambda: manager.link.state.label == "sync")
                assert not (aborted and manager.abort_handover())
            await until(lambda: bool(heard.reports) or not manager.is_replica)
            assert manager.is_replica
            assert manager.failover.phase is Phase.IDLE
            assert not manager.replicator.link.target.promote


async def test_a_handover_sets_its_timer_without_an_acknowledgement() -> None:
    async with running(1) as (node,):
        woken: list[bool] = []
        node.replication.wake = lambda: woken.append(True)
        assert node.replication.failover.start(None, timeout_ms=10, force=False)
        assert woken
