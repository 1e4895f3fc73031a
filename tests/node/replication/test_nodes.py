"""Nodes that follow each other over real sockets."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
import trio

from client.resp import encode_command
from node.command_table import command
from node.engine.data.audit import audit
from node.engine.requests.reply import Reply, Status
from node.engine.requests.session import Session
from node.engine.sockets.pump import boottime_ms
from node.replication.actions import Cause
from node.replication.link import LinkState
from node.replication.local_copy import Freshness
from node.replication.report import sync_fields
from node.replication.source import SyncStage
from tests.node.replication.parts import Client, Heard, PartsNode, caught_up, clients, running
from tests.support.waiting import until


async def fill(client: Client, count: int, value: bytes = b"v" * 100, prefix: bytes = b"key") -> None:
    for number in range(count):
        assert await client(b"SET", b"%s:%d" % (prefix, number), value) == b"OK"


async def test_a_replica_copies_and_then_follows() -> None:
    async with running(2) as (primary, replica), clients(primary, replica) as (to_primary, to_replica):
        await fill(to_primary, 300)
        await to_primary(b"SET", b"mortal", b"1", b"PX", b"1000000")
        await to_primary(b"SELECT", b"3")
        await to_primary(b"SET", b"elsewhere", b"2")
        assert await to_replica(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port) == b"OK"
        await until(lambda: replica.replication.link_up)
        await caught_up(primary, replica)
        await to_primary(b"DEL", b"elsewhere")
        await to_primary(b"SELECT", b"0")
        await to_primary(b"INCR", b"counter")
        await caught_up(primary, replica)
        assert await to_replica(b"GET", b"counter") == b"1"
        refused = await to_replica(b"SET", b"x", b"y")
        assert str(refused) == "READONLY You can't write against a read only replica."
        assert (await to_replica(b"ROLE"))[:4] == [b"slave", b"127.0.0.1", primary.port, b"connected"]  # type: ignore[index]
        again = await to_replica(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port)
        assert again == b"OK Already connected to specified master"


@pytest.mark.slow
async def test_two_replicas_at_once_and_writes_during_the_sync() -> None:
    async with running(3) as (primary, first, second), clients(primary) as (client,):
        await fill(client, 2000, b"x" * 1000)
        for replica in (first, second):
            replica.replication.replicate("127.0.0.1", primary.port)
        number = 0
        while not (first.replication.link_up and second.replication.link_up):
            await client(b"SET", b"key:%d" % (number % 2500), b"during %d" % number)
            await client(b"DEL", b"key:%d" % ((number * 7) % 2500))
            number += 1
        await caught_up(primary, first, second)
        await until(
            lambda: all(r.stage is SyncStage.ONLINE for r in primary.replication.feeder.source.attached())
        )
        await until(lambda: primary.engine.effects.capacity_bytes == 1 << 20)
        assert number > 0


def feeds_reach(primary: PartsNode, count: int) -> bool:
    return len(primary.pump.feeds) == count


async def test_the_first_acknowledgement_starts_the_stream() -> None:
    async with running(6) as (primary, *replicas):
        for number, replica in enumerate(replicas, start=1):
            settings = replace(replica.replication.settings, ack_period_ms=3_600_000)
            replica.replication.replicator.link.settings = settings
            await replica.replicate(primary)
            await until(partial(feeds_reach, primary, number))


async def test_a_short_break_costs_only_what_was_missed() -> None:
    async with running(2) as (primary, replica), clients(primary) as (client,):
        await fill(client, 50)
        await replica.replicate(primary)
        await client(b"SELECT", b"5")
        await client(b"SET", b"in", b"five")
        await caught_up(primary, replica)
        for round_number in range(3):
            replica.cut_link()
            await client(b"SET", b"missed", b"%d" % round_number)
            await until(lambda: replica.replication.link_up)
            await caught_up(primary, replica)
        feeder = primary.replication.feeder
        assert (feeder.full_sync_count, feeder.partial_sync_count) == (1, 3)
        assert replica.engine.keyspace.get(5, b"missed") == b"2"


@pytest.mark.slow
async def test_a_break_longer_than_the_backlog_costs_a_full_sync() -> None:
    async with running(2, "repl-backlog-size=16kb") as (primary, replica), clients(primary) as (client,):
        await replica.replicate(primary)
        await until(lambda: len(primary.pump.feeds) == 1)
        replica.replication.stop_replicating()
        await fill(client, 40, bytes(1000))
        assert replica.engine.keyspace.size(0) == 0
        await replica.replicate(primary)
        await caught_up(primary, replica)
        feeder = primary.replication.feeder
        assert (feeder.full_sync_count, feeder.partial_sync_count) == (2, 0)
        assert feeder.refused_partial_count == 1
        assert list(sync_fields(primary.replication)) == [
            ("sync_full", 2), ("sync_partial_ok", 0), ("sync_partial_err", 1)
        ]  # fmt: skip


async def test_a_command_that_fails_after_a_change_costs_a_full_sync() -> None:
    def breaks(session: Session, args: list[bytes]) -> Reply:
        session.engine.keyspace.set(0, args[1], b"half")
        raise MemoryError("not enough")

    async with running(2) as (primary, replica), clients(primary) as (client,):
        primary.engine.add_command(
            command("breaks", 2, "write", group="test", summary="-", since="1.0.0", handler=breaks)
        )
        await replica.replicate(primary)
        assert "OOM" in str(await client(b"BREAKS", b"k"))
        primary.broken.clear()
        await until(lambda: primary.replication.feeder.full_sync_count == 2 and replica.replication.link_up)
        await client(b"SET", b"after", b"1")
        await caught_up(primary, replica)
        assert replica.engine.keyspace.get(0, b"k") == b"half"


async def test_a_command_that_fails_on_a_replica_costs_it_a_full_sync() -> None:
    def breaks(session: Session, args: list[bytes]) -> Reply:
        session.engine.keyspace.set(0, args[1], b"half")
        if session.engine is replica.engine:
            raise MemoryError("not enough")
        session.mark_changed()
        return Status(b"OK")

    async with running(2) as (primary, replica), clients(primary) as (client,):
        for node in (primary, replica):
            node.engine.add_command(
                command("breaks", 2, "write", group="test", summary="-", since="1.0.0", handler=breaks)
            )
        await replica.replicate(primary)
        heard = Heard(replica.replication)
        assert await client(b"BREAKS", b"k") == b"OK"
        await until(lambda: primary.replication.feeder.full_sync_count == 2 and replica.replication.link_up)
        await client(b"SET", b"after", b"1")
        await caught_up(primary, replica)
        assert [str(error) for error in replica.broken] == ["not enough"]
        replica.broken.clear()
        assert heard.states == [Freshness.EMPTY]
        (report,) = heard.reports
        assert report.cause is Cause.DAMAGED
        assert "broke 'breaks', so this replica needs a new full copy: not enough" in report.text


async def test_a_promoted_replica_continues_the_history() -> None:
    async with (
        running(3) as (primary, successor, other),
        clients(primary, successor) as (to_primary, to_successor),
    ):
        await fill(to_primary, 100)
        await successor.replicate(primary)
        await other.replicate(primary)
        await caught_up(primary, successor, other)
        heard = Heard(other.replication)
        primary.kill()
        await until(lambda: Cause.REFUSED in heard.causes)
        assert heard.causes[0] is Cause.RESET
        successor.replication.become_primary()
        await other.replicate(successor)
        assert await to_successor(b"SET", b"new", b"reign") == b"OK"
        await caught_up(successor, other)
        feeder = successor.replication.feeder
        assert (feeder.full_sync_count, feeder.partial_sync_count) == (0, 1)
        assert other.replication.history.id == successor.replication.history.id
        assert other.replication.history.second_id == successor.replication.history.second_id != ""


async def test_the_tail_of_an_old_primary_is_discarded() -> None:
    async with running(2) as (old, new), clients(old, new) as (to_old, to_new):
        await fill(to_old, 20)
        await new.replicate(old)
        await caught_up(old, new)
        new.replication.become_primary()
        await to_old(b"SET", b"tail", b"never acknowledged elsewhere")
        await to_new(b"SET", b"truth", b"1")
        await old.replicate(new)
        await caught_up(new, old)
        assert await to_old(b"GET", b"tail") is None
        assert new.replication.feeder.full_sync_count == 1


async def test_an_old_primary_without_a_tail_goes_on_without_a_full_sync() -> None:
    async with running(2) as (old, new), clients(old, new) as (to_old, to_new):
        await fill(to_old, 20)
        await new.replicate(old)
        await caught_up(old, new)
        new.replication.become_primary()
        await until(lambda: not list(old.replication.feeder.source.attached()))
        await to_new(b"SET", b"truth", b"1")
        await old.replicate(new)
        await caught_up(new, old)
        assert new.replication.feeder.full_sync_count == 0


async def test_a_transaction_that_makes_a_replica_leaves_no_half_of_it_behind() -> None:
    async with running(2) as (old, new), clients(old, new) as (client, other):
        await new.replicate(old)
        for words in ((b"MULTI",), (b"SET", b"a", b"1"), (b"REPLICAOF", b"127.0.0.1", b"%d" % new.port)):
            await client(*words)
        assert await client(b"EXEC") == [b"OK", b"OK"]
        await until(lambda: new.replication.offset == old.replication.offset)
        assert await other(b"REPLICAOF", b"NO", b"ONE") == b"OK"
        assert await other(b"SET", b"b", b"2") == b"OK"
        await until(lambda: old.replication.link_up)
        await caught_up(new, old)
        assert new.replication.feeder.full_sync_count == 0, "they share all that was written"
        assert await client(b"MGET", b"a", b"b") == [b"1", b"2"]


async def test_limits_for_clients_are_not_for_the_stream() -> None:
    """A command that is too long for a client here would come again after each break of the link."""
    async with running(2) as (primary, replica), clients(primary) as (client,):
        replica.pump.query_buffer_limit_bytes = 1 << 20
        await replica.replicate(primary)
        assert await client(b"SET", b"a", b"v" * (4 << 20)) == b"OK"
        await caught_up(primary, replica)
        assert primary.replication.feeder.full_sync_count == 1


async def test_replicas_of_replicas() -> None:
    async with running(3) as (top, middle, leaf), clients(top) as (client,):
        await fill(client, 50)
        await middle.replicate(top)
        await leaf.replicate(middle)
        await client(b"SET", b"a", b"1")
        await caught_up(top, middle, leaf)
        middle.cut_link()
        await client(b"SET", b"a", b"2")
        await until(lambda: middle.replication.link_up)
        await caught_up(top, middle, leaf)
        assert leaf.replication.history == top.replication.history
        assert middle.replication.feeder.full_sync_count == 1


async def test_a_replica_of_a_replica_knows_the_database_that_the_stream_is_in() -> None:
    async with running(3) as (top, middle, leaf), clients(top) as (client,):
        await middle.replicate(top)
        assert await client(b"SELECT", b"3") == b"OK"
        assert await client(b"SET", b"a", b"1") == b"OK"
        await caught_up(top, middle)
        await leaf.replicate(middle)
        assert await client(b"SET", b"a", b"2") == b"OK", "with no SELECT before it in the stream"
        await caught_up(top, middle, leaf)
        assert leaf.engine.keyspace.get(3, b"a") == b"2"
        assert not leaf.engine.keyspace.exists(0, b"a")


async def test_a_replica_without_a_link_gives_no_data_away() -> None:
    async with running(2) as (node, asker), clients(node) as (client,):
        await fill(client, 1)
        node.replication.replicate("127.0.0.1", 1)  # nobody listens there
        await client(b"REPLCONF", b"capa", b"eof")
        refused = await client(b"PSYNC", b"?", b"-1")
        assert str(refused).startswith("NOMASTERLINK")
        heard = Heard(asker.replication)
        asker.replication.replicate("127.0.0.1", node.port)
        await until(lambda: bool(heard.reports))
        assert heard.causes[0] is Cause.NOT_READY


async def test_wait_counts_replicas_that_have_it() -> None:
    async with running(3) as (primary, first, second), clients(primary) as (client,):
        assert await client(b"WAIT", b"0", b"0") == 0
        await first.replicate(primary)
        await second.replicate(primary)
        await until(lambda: len(primary.pump.feeds) == 2)
        await client(b"SET", b"a", b"1")
        with trio.fail_after(5):  # asked at once, not at the next second
            assert await client(b"WAIT", b"2", b"0") == 2
        await client(b"SET", b"a", b"2")
        source = primary.replication.feeder.source
        await until(lambda: source.count_at(primary.engine.effects.offset) == 2)  # it may take over 50 ms
        assert await client(b"WAIT", b"3", b"50") == 2
        async with clients(first) as (to_replica,):
            assert "WAIT cannot be used with replica" in str(await to_replica(b"WAIT", b"1", b"1"))


async def test_each_wait_has_a_tick_by_its_deadline_and_few_wake_the_task(monkeypatch) -> None:
    async with running(1) as (primary,), clients(primary, primary, primary, primary) as waiting:
        feeder, wakes = primary.replication.feeder, []
        now_ms = feeder._clock_ms()
        monkeypatch.setattr(feeder, "_clock_ms", lambda: now_ms)
        monkeypatch.setattr(feeder, "_wake", lambda: wakes.append(len(feeder._waiters)))
        monkeypatch.setattr(primary.replication, "tick", lambda at_ms: at_ms + 1000)
        for number, timeout_ms in enumerate((b"200", b"300", b"100", b"0")):
            await waiting[number].send(b"WAIT", b"1", timeout_ms)
            await until(lambda number=number: len(feeder._waiters) > number)

        assert wakes == [1, 3]
        assert [feeder.tick(now_ms + each) - now_ms for each in (0, 100, 200)] == [100, 200, 300]
        assert [await waiting[number].reply() for number in (2, 0)] == [0, 0]


async def test_a_client_that_leaves_while_it_waits_is_forgotten() -> None:
    async with running(1) as (primary,):
        async with clients(primary) as (client,):
            await client.send(b"WAIT", b"1", b"0")
            await until(lambda: any(session.blocked for session in primary.pump.sessions.values()))
        await until(lambda: not primary.pump.sessions)
        assert primary.replication.feeder._waiters == []


@pytest.mark.slow
async def test_a_burst_larger_than_the_backlog_is_kept_for_a_slow_replica() -> None:
    async with running(2, "repl-backlog-size=16kb") as (primary, replica), clients(primary) as (client,):
        await replica.replicate(primary)
        await until(lambda: len(primary.pump.feeds) == 1)
        pipeline = b"".join(
            b"*3\r\n$3\r\nSET\r\n$8\r\nkey:%04d\r\n$5000\r\n%s\r\n" % (number, bytes(5000))
            for number in range(3000)
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.stream.send_all, pipeline)
            for _ in range(3000):
                assert await client.reply() == b"OK"
        await caught_up(primary, replica)
        feeder = primary.replication.feeder
        assert (feeder.full_sync_count, feeder.partial_sync_count) == (1, 0)
        await until(lambda: primary.engine.effects.capacity_bytes == 16 << 10)


@pytest.mark.slow
async def test_a_stalled_replica_is_dropped_and_costs_the_window_at_most() -> None:
    settings = ("repl-backlog-size=16kb", "client-output-buffer-limit=replica 200kb 0 0")
    async with running(1, *settings) as (primary,), clients(primary, primary) as (client, stalled):
        await fill(client, 300, bytes(10_000))
        await stalled(b"REPLCONF", b"capa", b"eof")
        await stalled.send(b"PSYNC", b"?", b"-1")
        assert (await stalled.line()).startswith(b"+FULLRESYNC")
        source = primary.replication.feeder.source
        assert [replica.stage for replica in source.attached()] == [SyncStage.SENDING]
        await fill(client, 300, bytes(10_000), b"more")  # nobody reads: the ring moves on
        await until(lambda: not list(source.attached()))
        assert primary.engine.effects.capacity_bytes <= 200 << 10
        await until(lambda: primary.engine.effects.capacity_bytes == 16 << 10)


@asynccontextmanager
async def half_a_sync(replica: PartsNode) -> AsyncIterator[None]:
    """A primary that sends the beginning of a snapshot, and is gone at the end of the block."""
    listener = (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0]
    async with listener:
        replica.replication.replicate("127.0.0.1", listener.socket.getsockname()[1])
        stream = await listener.accept()
        async with stream:
            await stream.receive_some()
            await stream.send_all(b"+PONG\r\n+OK\r\n+OK\r\n+OK\r\n+GRAPEVINE - - -1\r\n")
            await stream.receive_some()
            await stream.send_all(b"+FULLRESYNC " + b"a" * 40 + b" 100\r\n$EOF:" + b"m" * 40 + b"\r\n")
            await stream.send_all(b"REDIS0009\xfe\x00\x00\x01k\x01v\x00\x05half")
            await until(lambda: replica.engine.keyspace.exists(0, b"k"))
            yield
        await until(lambda: replica.replication.link.state is not LinkState.LOADING)


@pytest.mark.parametrize("is_valkey", [False, True], ids=["redis", "valkey"])
async def test_a_replica_applies_no_json_write_whose_meaning_it_would_change(is_valkey: bool) -> None:
    unknown = b"-ERR Unrecognized REPLCONF option\r\n"
    snapshot = b"REDIS0009\xff" + bytes(8)
    listener = (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0]
    async with listener, running(1) as (replica,):
        replica.replication.replicate("127.0.0.1", listener.socket.getsockname()[1])
        async with await listener.accept() as stream:
            await stream.receive_some()
            await stream.send_all(
                b"+PONG\r\n+OK\r\n+OK\r\n" + (b"+OK\r\n" if is_valkey else unknown) + unknown
            )
            await stream.receive_some()
            await stream.send_all(b"+FULLRESYNC %b 100\r\n$%d\r\n%b" % (b"a" * 40, len(snapshot), snapshot))
            await until(lambda: replica.replication.link.state is LinkState.ONLINE)

            await stream.send_all(encode_command("JSON.SET", "k", "$", "{}"))
            if is_valkey:
                await until(lambda: replica.engine.keyspace.exists(0, b"k"))
            else:
                async with clients(replica) as (client,):
                    await until(lambda: replica.replication.link.state is not LinkState.ONLINE)
                    assert b"use grapevine follow" in await client(b"INFO", b"replication")
                assert not replica.engine.keyspace.exists(0, b"k")


async def test_a_full_sync_that_is_cut_off_leaves_nothing_electable() -> None:
    async with running(1, "repl-diskless-load=flushdb") as (replica,), clients(replica) as (client,):
        await client(b"SET", b"old", b"data")
        heard = Heard(replica.replication)
        async with half_a_sync(replica):
            assert str(await client(b"GET", b"k")).startswith("LOADING")
        assert set(heard.states) == {Freshness.EMPTY}
        assert not replica.replication.copy.is_whole
        assert not replica.replication.in_sync
        assert str(await client(b"GET", b"k")).startswith("MASTERDOWN")
        assert replica.engine.keyspace.size(0) == 0
        replica.replication.become_primary()
        assert await client(b"GET", b"k") is None


async def test_a_full_sync_that_is_cut_off_leaves_the_old_data_where_that_was_kept() -> None:
    async with (
        running(3) as (primary, replica, sibling),
        clients(primary, replica) as (to_primary, to_replica),
    ):
        await to_primary(b"SET", b"old", b"data")
        await replica.replicate(primary)
        await caught_up(primary, replica)
        manager = replica.replication
        before = (manager.history, manager.offset)
        heard = Heard(manager)
        assert await to_replica(b"CONFIG", b"SET", b"repl-diskless-load", b"swapdb") == b"OK"
        async with half_a_sync(replica):
            assert str(await to_replica(b"GET", b"old")).startswith("LOADING")
            assert b"grapevine_old_data_kept:1" in bytes(await to_replica(b"INFO", b"replication"))
            assert manager.copy.is_whole
            assert not manager.in_sync
        assert set(heard.states) == {Freshness.CURRENT}
        assert (manager.history, manager.offset) == before
        assert await to_replica(b"GET", b"old") == b"data"
        assert await to_replica(b"GET", b"k") is None
        # It goes on with its primary from where it stood, and is one itself if asked.
        await to_primary(b"SET", b"more", b"1")
        full_syncs = primary.replication.feeder.full_sync_count
        await replica.replicate(primary)
        await caught_up(primary, replica)
        assert await to_replica(b"GET", b"more") == b"1"
        assert primary.replication.feeder.full_sync_count == full_syncs
        async with half_a_sync(replica):
            manager.become_primary()
        assert await to_replica(b"MGET", b"old", b"more", b"k") == [b"data", b"1", None]
        await sibling.replicate(replica)
        await caught_up(replica, sibling)
        assert sibling.engine.keyspace.size(0) == 2


async def test_the_new_data_takes_the_place_of_what_was_kept() -> None:
    async with running(2) as (primary, replica), clients(primary, replica) as (to_primary, to_replica):
        await fill(to_primary, 300, bytes(1_000))
        await fill(to_replica, 200, bytes(1_000))
        await to_replica(b"SET", b"mine", b"1")
        replica.engine.effects.activate()
        assert await to_replica(b"CONFIG", b"SET", b"repl-diskless-load", b"swapdb") == b"OK"
        await replica.replicate(primary)
        await caught_up(primary, replica)
        assert await to_replica(b"DBSIZE") == 300
        assert replica.replication.copy.is_whole
        await until(lambda: not replica.engine.keyspace.free_some(1_000))
        assert audit(replica.engine.keyspace) == []


async def test_promotion_in_the_middle_of_a_full_sync_leaves_an_empty_primary_that_works() -> None:
    async with running(2) as (primary, replica), clients(primary, replica) as (to_primary, to_replica):
        await fill(to_primary, 500, bytes(20_000))
        replica.replication.replicate("127.0.0.1", primary.port)
        await until(lambda: replica.replication.link.state is LinkState.LOADING)
        replica.replication.become_primary()
        assert await to_replica(b"SET", b"mine", b"1") == b"OK"
        await until(lambda: not list(primary.replication.feeder.source.attached()))
        assert await to_replica(b"DBSIZE") == 1
        assert replica.replication.copy.is_whole


async def test_limits_for_clients_are_not_for_a_full_sync() -> None:
    async with running(2) as (primary, replica), clients(primary) as (client,):
        primary.pump.output_hard_limit_bytes = 1024
        await fill(client, 300, bytes(20_000))
        primary.pump.idle_timeout_s = 0.05
        await replica.replicate(primary)
        await trio.sleep(0.2)  # several beats, each of which would close an idle client
        await caught_up(primary, replica)
        assert primary.replication.feeder.full_sync_count == 1


def in_shard(node: PartsNode, member: str, epoch: int) -> None:
    node.replication.identify(member_id=member * 40, shard_id="5" * 40, epoch=epoch)


async def test_epochs_are_checked_by_both_sides() -> None:
    async with running(2) as (primary, replica):
        in_shard(primary, "a", 4)
        in_shard(replica, "b", 5)
        heard = Heard(replica.replication)
        replica.replication.replicate(
            "127.0.0.1", primary.port, epoch=5, member_id="a" * 40, shard_id="5" * 40
        )
        await until(lambda: bool(heard.reports))
        assert heard.causes[0] is Cause.OUTDATED
        assert "it must not take data from here" in heard.reports[0].text
        in_shard(primary, "a", 5)
        await until(lambda: replica.replication.link_up)


async def test_a_primary_that_restarted_empty_does_not_empty_its_replica() -> None:
    async with running(3) as (primary, replica, reborn), clients(primary) as (client,):
        for node in (primary, reborn):
            in_shard(node, "a", 5)
        in_shard(replica, "b", 5)
        await fill(client, 10)
        wanted = {"epoch": 5, "member_id": "a" * 40, "shard_id": "5" * 40}
        replica.replication.replicate("127.0.0.1", primary.port, **wanted)  # type: ignore[arg-type]
        await until(lambda: replica.replication.link_up)
        await caught_up(primary, replica)
        heard = Heard(replica.replication)
        primary.kill()
        replica.replication.replicate("127.0.0.1", reborn.port, **wanted)  # type: ignore[arg-type]
        await until(lambda: Cause.HISTORY_LOST in heard.causes)
        assert replica.engine.keyspace.size(0) == 10
        assert replica.replication.copy.is_whole


async def test_a_replica_without_its_primarys_data_says_so_instead_of_no_such_key() -> None:
    async with running(2) as (primary, replica), clients(primary, replica) as (to_primary, to_replica):
        await fill(to_primary, 10)
        replica.replication.replicate("127.0.0.1", 1)  # nobody listens there
        for question in (b"GET", b"TTL", b"TYPE"):
            assert str(await to_replica(question, b"key:1")).startswith("MASTERDOWN ")
        assert str(await to_replica(b"DBSIZE")).startswith("MASTERDOWN ")
        assert await to_replica(b"PING") == b"PONG", "it is alive"
        await replica.replicate(primary)
        assert await to_replica(b"GET", b"key:1") == b"v" * 100
        replica.replication.replicate("127.0.0.1", 1)
        assert await to_replica(b"GET", b"key:1") == b"v" * 100, (
            "old data of the same shard is shown, as in Redis"
        )
        replica.replication.replicate("127.0.0.1", 1, shard_id="another")
        assert str(await to_replica(b"GET", b"key:1")).startswith("MASTERDOWN ")
        replica.replication.become_primary()
        assert await to_replica(b"GET", b"key:1") == b"v" * 100


async def test_a_primary_that_steps_down_goes_on_showing_what_it_has() -> None:
    async with running(1) as (node,), clients(node) as (client,):
        await fill(client, 1)
        node.replication.replicate("127.0.0.1", 1)
        assert await client(b"GET", b"key:0") == b"v" * 100


async def test_a_client_sees_no_gap_between_a_start_and_the_primarys_data() -> None:
    async with running(2) as (primary, replica), clients(primary, replica) as (to_primary, to_replica):
        await fill(to_primary, 200, b"v" * 10_000)
        replica.replication.replicate("127.0.0.1", primary.port)
        answers = []
        while b"v" * 10_000 not in answers[-1:]:
            answers.append(await to_replica(b"GET", b"key:1"))
        codes = [str(answer).split(" ")[0] for answer in answers[:-1]]
        assert codes
        assert set(codes) <= {"MASTERDOWN", "LOADING"}


@pytest.mark.parametrize(
    "stage", [pytest.param(SyncStage.SENDING, marks=pytest.mark.slow), SyncStage.SETTLING, SyncStage.ONLINE]
)
async def test_a_replica_that_falls_silent_is_dropped_wherever_it_is(stage: SyncStage) -> None:
    """It holds on to the backlog, and a stop would wait for it."""
    async with running(1) as (primary,), clients(primary, primary) as (client, silent):
        await fill(client, 1 if stage is not SyncStage.SENDING else 2000, bytes(10_000))
        feeder = primary.replication.feeder
        await silent(b"REPLCONF", b"capa", b"eof", b"capa", b"psync2")
        await silent.send(b"PSYNC", b"?", b"-1")
        if stage is SyncStage.ONLINE:
            await until(
                lambda: [replica.stage for replica in feeder.source.attached()] == [SyncStage.SETTLING]
            )
            await silent.send(b"REPLCONF", b"ACK", b"0")
        await until(lambda: [replica.stage for replica in feeder.source.attached()] == [stage])
        began_ms = boottime_ms()
        feeder.tick(began_ms)  # notes what moved so far
        feeder.tick(began_ms + 59_000)
        assert len(list(feeder.source.attached())) == 1
        feeder.tick(began_ms + 120_000)
        assert list(feeder.source.attached()) == []
        assert len(primary.pump.sessions) == 1, "its connection is closed"


async def test_a_node_that_a_full_sync_has_emptied_does_not_continue_its_old_stream() -> None:
    async with running(2, "repl-diskless-load=flushdb") as (node, replica), clients(node) as (client,):
        await client(b"SET", b"old", b"data")
        await replica.replicate(node)
        await caught_up(node, replica)
        async with half_a_sync(node):
            node.replication.become_primary()
        assert await client(b"RPUSH", b"new", b"1") == 1
        await caught_up(node, replica)


async def test_a_node_that_a_full_sync_has_emptied_does_not_take_over() -> None:
    async with running(1) as (node,), clients(node) as (client,):
        async with half_a_sync(node):
            history_id = node.replication.history.id
        assert not node.replication.promoted_by(history_id)
        assert (await client(b"ROLE"))[0] == b"slave"


@pytest.mark.parametrize("version", ["8.0.0", "\N{SUPERSCRIPT TWO}", "9" * 5_000], ids=["old", "odd", "long"])
async def test_a_replica_that_changes_its_version_while_it_waits_is_dropped(version: str) -> None:
    async with running(1) as (node,), clients(node, node) as (client, replica):
        await client(b"HSETEX", b"hash", b"EX", b"1000", b"FIELDS", b"1", b"field", b"value")
        await replica(b"REPLCONF", b"capa", b"eof", b"version", b"9.0.0")
        commands = node.engine.statistics()["commands"]
        with pytest.MonkeyPatch.context() as patch:  # a turn may end between the two commands
            patch.setattr(node.replication.feeder, "advance", lambda: 1)
            await replica.stream.send_all(f"PSYNC ? -1\r\nREPLCONF version {version}\r\n".encode())
            await until(lambda: node.engine.statistics()["commands"] >= commands + 2)
        await until(lambda: not node.replication.feeder.source.replicas)
        assert await client(b"HLEN", b"hash") == 1
