"""write-durability quorum, with whole nodes: what is acknowledged is on every copy that counts."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from node.engine.requests.reply import NO_REPLY
from tests.node.cluster.parts import accepting, error, fields, members, stop_applying
from tests.node.replication.parts import Client
from tests.support.waiting import until

pytestmark = pytest.mark.slow

PATIENT_QUORUM = "write-durability=quorum"
QUORUM = (PATIENT_QUORUM, "write-quorum-timeout-ms=300")  # a busy machine can make any replica overdue


async def test_only_the_cluster_can_promise_it(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        node = await cluster.add()
        assert await node.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383") == b"OK"
        assert await node.call("SET", "k", "v") == b"OK"
        assert await node.call("CONFIG", "SET", "write-durability", "quorum") == b"OK"
        await until(lambda: node.cluster.election.shard.quorum)
        refused = error(await node.call("SET", "k", "w"))
        assert refused.startswith("NOREPLICAS not applied: shard ")
        assert "1 of 2 copies" in refused
        assert await node.call("GET", "k") == b"v"
        assert await node.call("CONFIG", "SET", "write-quorum", "1") == b"OK"
        assert await node.call("SET", "k", "w") == b"OK"
        with trio.fail_after(5):  # 20 s or more if each write waits for a timer
            for number in range(1, 201):
                assert await node.call("INCR", "n") == number
        assert await node.call("CONFIG", "SET", "write-durability", "async", "write-quorum", "2") == b"OK"
        await until(lambda: not node.cluster.election.shard.quorum)
        assert await node.call("SET", "k", "x") == b"OK"


@pytest.mark.extended
async def test_an_acknowledged_write_is_on_every_member(tmp_path: Path) -> None:
    async with members(tmp_path, PATIENT_QUORUM) as cluster:
        primary, first, second = await cluster.shard(2)
        await accepting(primary)
        for number in range(30):
            assert await primary.call("SET", f"k{number}", "v") == b"OK"
            for replica in (first, second):
                assert replica.node is not None
                assert replica.node.engine.keyspace.get(0, f"k{number}".encode()) == b"v"
        info = fields((await primary.call("INFO", "cluster")).partition(b"\r\n")[2])  # type: ignore[attr-defined]
        assert info["grapevine_write_durability"] == "quorum"
        assert int(info["grapevine_committed_offset"]) > 1000


@pytest.mark.extended
async def test_with_fsync_it_is_on_every_disk(tmp_path: Path) -> None:
    settings = ("write-durability=fsync", "appendonly=yes", "write-quorum-timeout-ms=2000")
    async with members(tmp_path, *settings) as cluster:
        shard = await cluster.shard(1)
        primary = shard[0]
        await until(lambda: dict(primary.cluster.info_fields())["grapevine_write_durability"] == "fsync")
        await until(lambda: primary.node is not None and primary.node.engine.write_refusal is None)
        for number in range(20):
            assert await primary.call("SET", f"k{number}", "v") == b"OK"
            assert primary.node is not None
            written = primary.node.engine.gate.written
            for member in shard:
                assert member.node is not None
                assert member.node.persistence.log.synced >= written
        refused = error(await primary.call("CONFIG", "SET", "appendonly", "no"))
        assert "write-durability fsync needs appendonly yes" in refused


@pytest.mark.failure_detection
@pytest.mark.alone
async def test_a_slow_replica_is_left_out_and_its_return_is_noticed(tmp_path: Path) -> None:
    async with members(tmp_path, *QUORUM) as cluster:
        primary, slow, other = await cluster.shard(2)
        await accepting(primary)
        stop_applying(slow)
        async with await trio.open_tcp_stream("127.0.0.1", primary.port) as stream:
            client = Client(stream)
            began = trio.current_time()
            assert await client(b"SET", b"k", b"v") == b"OK"
            held_s = trio.current_time() - began
        assert 0.2 < held_s < 2
        await until(lambda: set(primary.cluster.election.shard.in_sync) == {primary.id, other.id})
        assert slow.node is not None
        slow.node.replication.replicator.session.unblock(NO_REPLY)  # type: ignore[union-attr]
        await until(lambda: len(primary.cluster.election.shard.in_sync) == 3)
        assert slow.node.engine.keyspace.get(0, b"k") == b"v"


@pytest.mark.extended
async def test_without_a_quorum_held_replies_end_and_writes_are_refused(tmp_path: Path) -> None:
    async with members(tmp_path, *QUORUM) as cluster:
        primary, replica = await cluster.add(), await cluster.add()
        await cluster.acquainted()
        assert await primary.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383") == b"OK"
        await until(lambda: replica.cluster.topology.slots_assigned() == 16384)
        assert await replica.call("CLUSTER", "REPLICATE", primary.id) == b"OK"
        await accepting(primary)
        assert await primary.call("SET", "k", "v") == b"OK"
        stop_applying(replica)
        async with await trio.open_tcp_stream("127.0.0.1", primary.port) as stream:
            client = Client(stream)
            for words in ((b"SET", b"k", b"w"), (b"PING",), (b"GET", b"k"), (b"PING",)):
                await client.send(*words)
            unknown = error(await client.reply())
            assert unknown.startswith("UNKNOWN applied here, and whether it stays is unknown: ")
            assert replica.id[:8] in unknown
            assert await client.reply() == b"PONG"
            assert error(await client.reply()).startswith(
                "TRYAGAIN not answered: what was read is not confirmed"
            )
            assert await client.reply() == b"PONG"
            assert error(await client(b"SET", b"k", b"x")).startswith("NOREPLICAS not applied: ")
            assert set(primary.cluster.election.shard.in_sync) == {primary.id, replica.id}
            assert replica.node is not None
            replica.node.replication.replicator.session.unblock(NO_REPLY)  # type: ignore[union-attr]
            await until(lambda: primary.node is not None and primary.node.engine.write_refusal is None)
            assert await client(b"GET", b"k") == b"w"
            assert await client(b"SET", b"k", b"y") == b"OK"


@pytest.mark.extended
async def test_what_was_not_acknowledged_was_never_read(tmp_path: Path) -> None:
    """A write that no replica has: nobody reads it, its client is told nothing good, and it is gone."""
    async with members(tmp_path, PATIENT_QUORUM) as cluster:
        primary, first, second = await cluster.shard(2)
        await accepting(primary)
        assert await primary.call("SET", "k", "old") == b"OK"
        for replica in (first, second):
            stop_applying(replica)
        async with (
            await trio.open_tcp_stream("127.0.0.1", primary.port) as one,
            await trio.open_tcp_stream("127.0.0.1", primary.port) as two,
        ):
            writer, reader = Client(one), Client(two)
            await writer.send(b"SET", b"k", b"new")
            assert primary.node is not None
            engine = primary.node.engine
            await until(lambda: engine.keyspace.get(0, b"k") == b"new")
            await reader.send(b"GET", b"k")
            await until(lambda: engine.gate.waiting_count == 2)
            await primary.kill()
            for client in (writer, reader):
                with suppress(trio.BrokenResourceError):  # else the primary had given up just before
                    assert error(await client.reply()).startswith(("UNKNOWN ", "TRYAGAIN "))
        await until(lambda: cluster.leader() in (first, second))
        new = cluster.leader()
        assert new is not None
        assert await new.call("GET", "k") == b"old"
        await accepting(new)
        assert await new.call("SET", "k", "newer") == b"OK"


@pytest.mark.extended
async def test_a_member_that_is_not_in_the_set_is_never_elected(tmp_path: Path) -> None:
    async with members(tmp_path, *QUORUM) as cluster:
        primary, slow, other = await cluster.shard(2)
        await accepting(primary)
        stop_applying(slow)
        assert await primary.call("SET", "k", "v") == b"OK"
        await until(lambda: slow.id not in slow.cluster.election.shard.in_sync)
        await other.kill()
        await until(lambda: not primary.cluster.topology.members[other.id].usable)
        refused = error(await slow.call("CLUSTER", "FAILOVER", "FORCE"))
        assert "is not in the in-sync set" in refused
        assert "TAKEOVER" in refused
        assert primary.leads
        assert await primary.call("GET", "k") == b"v"


async def test_a_planned_failover_keeps_the_whole_set(tmp_path: Path) -> None:
    async with members(tmp_path, PATIENT_QUORUM) as cluster:
        old, successor, other = await cluster.shard(2)
        await accepting(old)
        assert await old.call("SET", "k", "v") == b"OK"
        assert await successor.call("CLUSTER", "FAILOVER") == b"OK"
        await until(lambda: cluster.leader() is successor)
        assert set(successor.cluster.election.shard.in_sync) == {old.id, successor.id, other.id}
        await accepting(successor)
        assert await successor.call("GET", "k") == b"v"
        assert await successor.call("SET", "k", "w") == b"OK"


@pytest.mark.extended
async def test_a_shard_without_any_copy_serves_again_when_a_person_takes_over(tmp_path: Path) -> None:
    """Its replica is gone for good, its primary comes back empty and cannot know that nobody has anything."""
    async with members(tmp_path, *QUORUM) as cluster:
        primary, replica = await cluster.shard(1)
        new, *_ = [await cluster.add() for _ in range(3)]
        await cluster.acquainted()
        await until(lambda: len(primary.cluster.topology.voter_set.voters) == 5)
        await accepting(primary)
        assert await primary.call("SET", "k", "v") == b"OK"
        await replica.kill()
        await until(lambda: not primary.cluster.topology.members[replica.id].usable)
        await primary.kill()
        await cluster.start(primary)
        await until(lambda: primary.cluster.election.state == "returning")
        await until(lambda: "may have it" in primary.cluster.election.why_not)
        assert await new.call("CLUSTER", "REPLICATE", primary.id) == b"OK"
        await until(lambda: new.cluster.election.state == "following")
        assert "complete copy" in error(await new.call("CLUSTER", "FAILOVER", "FORCE"))
        assert await new.call("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        await until(lambda: new.leads)
        assert await new.call("GET", "k") is None
        await until(lambda: set(new.cluster.election.shard.in_sync) == {new.id, primary.id})
        await accepting(new)
        assert await new.call("SET", "k", "new") == b"OK"


async def test_nobody_takes_over_with_nothing_while_another_has_the_data(tmp_path: Path) -> None:
    async with members(tmp_path, *QUORUM) as cluster:
        primary, replica = await cluster.shard(1)
        await accepting(primary)
        replica.cluster.replication.replicator.differs("the test says so")
        refused = error(await replica.call("CLUSTER", "FAILOVER", "TAKEOVER"))
        assert refused == f"ERR this node holds no complete copy of its shard's data; {primary.id} does"
        assert primary.leads


async def test_a_replica_reports_the_durability_of_its_shard(tmp_path: Path) -> None:
    async with members(tmp_path, *QUORUM) as cluster:
        _, replica = await cluster.shard(1)
        await until(lambda: replica.cluster.election.shard.quorum)
        assert dict(replica.cluster.shard_role.info_fields())["grapevine_write_durability"] == "quorum"


@pytest.mark.extended
async def test_takeover_at_a_waiting_empty_primary_begins_a_new_epoch(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        primary, replica = await cluster.shard(1)
        await until(lambda: replica.id in primary.cluster.election.shard.in_sync)
        if primary.cluster.topology.voter_set.voters != (primary.id,):
            await primary.cluster.service.change_voters(
                (primary.id,), primary.cluster.topology.voter_set.version
            )
        epoch = primary.cluster.election.shard.epoch
        await replica.kill()
        await until(lambda: primary.cluster.election.shard.in_sync == (primary.id,))
        await primary.kill()
        await cluster.start(primary)
        await until(lambda: replica.id in primary.cluster.election.why_not)
        assert await primary.call("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        await until(lambda: primary.leads)
        assert primary.cluster.election.shard.epoch > epoch


@pytest.mark.extended
@pytest.mark.parametrize("lagging", [1, 2])
async def test_with_fsync_a_reply_waits_for_the_slowest_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lagging: int
) -> None:
    """A replica applies a write before it flushes it. The test delays only its report of the flush."""
    settings = ("write-durability=fsync", "appendonly=yes", "write-quorum-timeout-ms=60000")
    async with members(tmp_path, *settings) as cluster:
        shard = await cluster.shard(2)
        primary = shard[0]
        assert primary.node is not None
        engine, source = primary.node.engine, primary.node.replication.feeder.source
        await until(lambda: primary.cluster.election.shard.synced and engine.write_refusal is None)
        await until(lambda: len(primary.cluster.election.shard.in_sync) == len(shard))
        assert await primary.call("SET", "k", "old") == b"OK"
        flushed, report, reports = engine.effects.offset, source.acknowledged, {}

        def delayed(_source: object, session_id: int, offset: int, now_ms: int, synced_offset: int) -> object:
            reports[session_id] = synced_offset
            slow = source.replicas[session_id].member_id == shard[lagging].id
            return report(session_id, offset, now_ms, min(synced_offset, flushed) if slow else synced_offset)

        monkeypatch.setattr(type(source), "acknowledged", delayed)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(primary.call, "SET", "k", "new")
            await until(lambda: engine.gate.written > flushed)
            written = engine.gate.written
            await until(lambda: sum(each >= written for each in reports.values()) == 2)
            assert engine.gate.copied < written
            monkeypatch.undo()
        assert engine.gate.committed >= written
