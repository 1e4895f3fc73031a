"""What a node does before it ends: the shard goes to a copy, and nothing acknowledged is lost."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from node.lifecycle.graceful_shutdown import Departure
from tests.node.cluster.parts import Member, Members, members
from tests.node.replication.parts import Client, clients, running
from tests.support.waiting import until


async def leave(member: Member) -> None:
    """As node/server.py does at SIGTERM."""
    assert member.node is not None
    with trio.fail_after(5):
        await Departure(member.node.engine, member.node.replication, member.cluster.shard_role).run()
    await member.kill()


async def write(cluster: Members, at: Member, written: list[str], stop: trio.Event) -> None:
    """One key after another; goes where MOVED says, and looks for another node when its own closes."""
    while not stop.is_set():
        try:
            async with await trio.open_tcp_stream("127.0.0.1", at.port) as stream:
                client = Client(stream)
                while not stop.is_set():
                    reply = await client(b"SET", f"k{len(written)}".encode(), b"v")
                    if isinstance(reply, RuntimeError):
                        assert str(reply).startswith("MOVED "), reply
                        port = int(str(reply).rpartition(":")[2])
                        at = next(member for member in cluster.all if member.port == port)
                        break
                    written.append(f"k{len(written)}")
        except OSError, trio.BrokenResourceError:
            at = cluster.leader() or at


@pytest.mark.slow
async def test_a_primary_gives_its_shard_away_before_it_ends(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        first, *_ = await cluster.shard(2)
        written: list[str] = []
        stop = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write, cluster, first, written, stop)
            await until(lambda: len(written) > 100)
            await leave(first)
            leaders = [member for member in cluster.all if member is not first and member.leads]
            assert len(leaders) == 1, "somebody else leads before this one ends"
            count = len(written)
            await until(lambda: len(written) > count + 100)
            stop.set()
        (second,) = leaders
        assert second.node is not None
        assert second.node.engine.keyspace.size(0) == len(written)
        assert [record.reason for record in second.cluster.election.failover_records] == [
            "its predecessor handed over"
        ]


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [1, 2])
async def test_with_quorum_nobody_waits_for_one_who_left_if_others_are_enough(
    tmp_path: Path, replicas: int
) -> None:
    async with members(tmp_path, "write-durability=quorum") as cluster:
        first, *others = await cluster.shard(replicas)
        await until(lambda: first.cluster.election.shard.quorum)
        await until(lambda: len(first.cluster.election.shard.in_sync) == 1 + replicas)
        await until(lambda: first.node.engine.write_refusal is None)
        assert await first.call("SET", "k", "v") == b"OK"
        await leave(first)
        (second,) = (other for other in others if other.leads)
        in_sync = set(second.cluster.election.shard.in_sync)
        assert in_sync == {other.id for other in others} | ({first.id} if replicas == 1 else set())
        if replicas == 2:
            assert await second.call("SET", "k", "w") == b"OK"


@pytest.mark.extended
async def test_when_all_are_told_to_end_nobody_hands_over(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        all_three = await cluster.shard(2)
        epochs = [member.cluster.election.shard.epoch for member in all_three]
        async with trio.open_nursery() as nursery:
            for member in reversed(all_three):
                nursery.start_soon(leave, member)
        assert [member.cluster.election.shard.epoch for member in all_three] == epochs


@pytest.mark.alone
async def test_a_primary_without_a_copy_goes_at_once(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        (alone,) = await cluster.shard(0)
        assert await alone.call("SET", "k", "v") == b"OK"
        with trio.fail_after(0.2):
            assert alone.node is not None
            await Departure(alone.node.engine, alone.node.replication, alone.cluster.shard_role).run()
        assert alone.leads


async def test_writes_are_held_while_replicas_get_the_last_ones() -> None:
    async with running(2) as (primary, replica), clients(primary, primary) as (client, other):
        await replica.replicate(primary)
        await until(lambda: len(primary.pump.feeds) == 1)
        for number in range(100):
            assert await client(b"SET", b"%d" % number, b"v") == b"OK"
        with trio.fail_after(5):
            await Departure(primary.engine, primary.replication, None).run()
        assert replica.replication.offset == primary.replication.offset
        await client.send(b"SET", b"late", b"v")
        await until(lambda: any(session.stalled for session in primary.pump.sessions.values()))
        assert await other(b"GET", b"late") is None, "nothing is acknowledged that no replica will get"


@pytest.mark.alone
async def test_a_replica_that_has_no_copy_yet_is_not_waited_for() -> None:
    async with running(1) as (primary,), clients(primary, primary) as (client, syncing):
        assert await client(b"SET", b"k", b"v") == b"OK"
        await syncing(b"REPLCONF", b"capa", b"eof")
        await syncing.send(b"PSYNC", b"?", b"-1")
        await until(lambda: bool(list(primary.replication.feeder.source.attached())))
        with trio.fail_after(1):
            await Departure(primary.engine, primary.replication, None).run()


async def test_whoever_lacks_the_last_writes_at_the_deadline_is_named(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running(1) as (primary,), clients(primary, primary) as (client, silent):
        await silent(b"REPLCONF", b"listening-port", b"7", b"capa", b"eof", b"capa", b"psync2")
        primary.engine.effects.activate()
        history = primary.replication.history.id.encode()
        await silent.send(b"PSYNC", history, b"1")
        await until(lambda: len(primary.pump.feeds) == 1)
        assert await client(b"SET", b"k", b"v") == b"OK"
        with trio.move_on_after(0.05) as patience:
            await Departure(primary.engine, primary.replication, None).run()
        assert patience.cancelled_caught, "it is in sync and has confirmed nothing"
        assert "replica 127.0.0.1:7 has not confirmed the last" in caplog.text
