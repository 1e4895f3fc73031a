"""The way in and the way out: a real redis-server as our replica and as our primary."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
import trio

from node.replication.actions import Cause
from node.replication.source import SyncStage
from tests.node.replication.parts import Client, Heard, PartsNode, clients, running
from tests.node.replication.real_redis import DISKLESS, eventually, info, redis_server
from tests.support.peers import SYSTEM, needs, peers
from tests.support.waiting import until

pytestmark = [
    pytest.mark.oracle,
    pytest.mark.slow,
    needs(SYSTEM),
]

LIBRARY = b"#!lua name=%b\nredis.register_function('of_%b', function() return 1 end)"


async def contents(client: Client) -> dict[bytes, tuple[object, bool]]:
    keys = await client(b"KEYS", b"*")
    assert isinstance(keys, list)
    return {key: (await client(b"GET", key), await client(b"PTTL", key) != -1) for key in sorted(keys)}


async def write_some(client: Client, first: int, count: int) -> None:
    for number in range(first, first + count):
        await client(b"SET", b"key:%d" % number, b"value %d" % number)
    await client(b"SET", b"mortal", b"x", b"EX", b"1000")
    await client(b"APPEND", b"key:%d" % first, b" and more")
    await client(b"INCRBY", b"counter", b"%d" % count)
    await client(b"DEL", b"key:%d" % (first + 1))
    await client(b"EXPIRE", b"key:%d" % (first + 2), b"500")


async def test_a_real_server_follows_us(tmp_path: Path) -> None:
    async with running(1) as (primary,), redis_server(tmp_path) as port:  # noqa: SIM117
        async with clients(primary, port) as (to_us, to_redis):
            await write_some(to_us, 0, 200)
            assert await to_redis(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port) == b"OK"
            await eventually(to_redis, "master_link_status", "up")
            await write_some(to_us, 1000, 50)
            assert await to_us(b"WAIT", b"1", b"10000") == 1
            assert await contents(to_redis) == await contents(to_us)
            await to_us(b"SELECT", b"7")
            await to_us(b"SET", b"elsewhere", b"1")
            await to_us(b"MULTI")
            await to_us(b"SET", b"a", b"1")
            await to_us(b"INCR", b"a")
            assert await to_us(b"EXEC") == [b"OK", 2]
            assert await to_us(b"WAIT", b"1", b"10000") == 1
            await to_redis(b"SELECT", b"7")
            assert await contents(to_redis) == await contents(to_us)
            await eventually(to_redis, "slave_repl_offset", str(primary.replication.offset))
            theirs = await info(to_redis)
            ours = await info(to_us)
            assert theirs["master_replid"] == primary.replication.history.id
            assert ours["slave0"].startswith(f"ip=127.0.0.1,port={port},state=online,offset=")
            # a short break: Redis asks to go on, and may
            full_syncs = primary.replication.feeder.full_sync_count
            for session in primary.pump.feeds:
                primary.pump.close(session, "cut by the test")
            await to_us(b"SET", b"missed", b"1")
            await until(lambda: primary.replication.feeder.partial_sync_count == 1)
            assert await to_us(b"WAIT", b"1", b"10000") == 1
            assert await to_redis(b"GET", b"missed") == b"1"
            assert primary.replication.feeder.full_sync_count == full_syncs


async def test_we_follow_a_real_server(tmp_path: Path) -> None:
    async with running(1) as (replica,), redis_server(tmp_path, *DISKLESS) as port:
        await follow_and_compare(replica, port)


async def test_we_follow_a_real_server_that_sends_a_file(tmp_path: Path) -> None:
    async with running(1) as (replica,), redis_server(tmp_path, "--repl-diskless-sync", "no") as port:
        await follow_and_compare(replica, port)


async def follow_and_compare(replica: PartsNode, port: int) -> None:
    async with clients(replica, port) as (to_us, to_redis):
        await write_some(to_redis, 0, 300)
        await to_redis(b"SET", b"packed", b"again and again " * 1000)
        await replica.replicate(port)
        await write_some(to_redis, 1000, 50)
        await to_redis(b"MULTI")
        await to_redis(b"SET", b"a", b"1")
        await to_redis(b"INCR", b"a")
        await to_redis(b"EXEC")
        await to_redis(b"SET", b"gone", b"1", b"PX", b"1")

        async def gone() -> bool:
            return not (await to_redis(b"EXISTS", b"gone") or await to_us(b"EXISTS", b"gone"))

        await until(gone)
        assert await to_redis(b"WAIT", b"1", b"10000") == 1
        await eventually(to_redis, "master_repl_offset", str(replica.replication.offset))
        assert await contents(to_us) == await contents(to_redis)
        # a short break: we ask to go on
        replica.cut_link()
        await to_redis(b"SET", b"missed", b"1")
        await until(lambda: replica.replication.link_up)
        assert await to_redis(b"WAIT", b"1", b"10000") == 1
        assert await to_us(b"GET", b"missed") == b"1"
        stats = await info(to_redis, b"stats")
        assert (stats["sync_full"], stats["sync_partial_ok"]) == ("1", "1")
        # the way in ends here: the data is ours now
        assert await to_us(b"REPLICAOF", b"NO", b"ONE") == b"OK"
        assert await to_us(b"SET", b"ours", b"1") == b"OK"


@pytest.mark.parametrize("peer", peers(SYSTEM, "redis-8", "valkey-9"))
@pytest.mark.extended
async def test_failover_to_a_real_server_and_back(tmp_path: Path, peer: str) -> None:
    async with running(1) as (node,), redis_server(tmp_path, peer=peer) as port:  # noqa: SIM117
        async with clients(node, port) as (to_us, to_redis):
            await write_some(to_us, 0, 20)
            await to_redis(b"REPLICAOF", b"127.0.0.1", b"%d" % node.port)
            await until(lambda: len(node.pump.feeds) == 1)
            assert await to_us(b"FAILOVER", b"TO", b"127.0.0.1", b"%d" % port) == b"OK"
            await until(lambda: node.is_replica and node.replication.link_up)
            assert await to_redis(b"SET", b"turn", b"theirs") == b"OK"
            assert await to_redis(b"WAIT", b"1", b"10000") == 1
            assert await to_us(b"GET", b"turn") == b"theirs"
            assert await to_redis(b"FAILOVER", b"TO", b"127.0.0.1", b"%d" % node.port) == b"OK"
            await eventually(to_redis, "role", "slave")
            await eventually(to_redis, "master_link_status", "up")
            assert await to_us(b"SET", b"turn", b"ours") == b"OK"
            assert await to_us(b"WAIT", b"1", b"10000") == 1
            assert await to_redis(b"GET", b"turn") == b"ours"
            stats = await info(to_redis, b"stats")
            assert (stats["sync_full"], node.replication.feeder.full_sync_count) == ("0", 1)


async def test_functions_come_with_the_data(tmp_path: Path) -> None:
    async with running(1) as (replica,), redis_server(tmp_path, *DISKLESS) as port:  # noqa: SIM117
        async with clients(port, replica) as (to_redis, to_us):
            await to_redis(b"FUNCTION", b"LOAD", LIBRARY % (b"events", b"events"))
            await to_redis(b"SET", b"k", b"v")
            await replica.replicate(port)
            assert await to_us(b"GET", b"k") == b"v"
            assert await to_us(b"FUNCTION", b"LIST") == await to_redis(b"FUNCTION", b"LIST")
            await to_redis(b"FUNCTION", b"LOAD", LIBRARY % (b"later", b"later"))
            assert await to_redis(b"WAIT", b"1", b"10000") == 1
            assert len(await to_us(b"FUNCTION", b"LIST")) == 2


async def test_what_we_cannot_load_is_named_and_our_data_stays(tmp_path: Path) -> None:
    more = (*DISKLESS, "--databases", "32")
    async with running(1) as (replica,), redis_server(tmp_path, *more) as port:  # noqa: SIM117
        async with clients(port, replica) as (to_redis, to_us):
            await to_redis(b"SELECT", b"20")
            await to_redis(b"SET", b"theirs", b"1")
            await to_us(b"SET", b"ours", b"1")
            heard = Heard(replica.replication)
            replica.replication.replicate("127.0.0.1", port)
            await until(lambda: len(heard.reports) == 2)
            assert heard.causes[0] is Cause.DAMAGED
            assert "database 20 does not exist here" in heard.reports[0].text
            assert replica.replication.copy.is_whole
            assert await to_us(b"KEYS", b"*") == [b"ours"]
            assert int((await info(to_redis, b"stats"))["sync_full"]) <= 3


@needs("redis-7.0")
async def test_a_server_that_does_not_know_fields_that_expire_is_refused_while_there_are_any(
    tmp_path: Path,
) -> None:
    async with running(1) as (primary,), redis_server(tmp_path, peer="redis-7.0") as port:  # noqa: SIM117
        async with clients(primary, port) as (to_us, to_redis):
            await to_us(b"HSET", b"h", b"f", b"1", b"g", b"2")
            await to_us(b"XADD", b"s", b"1-1", b"f", b"v")
            await to_redis(b"REPLICAOF", b"127.0.0.1", b"%d" % primary.port)
            await until(lambda: len(primary.pump.feeds) == 1)
            await to_us(b"HEXPIRE", b"h", b"1000", b"FIELDS", b"1", b"f")
            assert not primary.pump.feeds  # before it heard of it
            await until(lambda: bool(primary.replication.feeder._refusals_noted))  # it asked again
            await eventually(to_redis, "master_link_status", "down")
            assert await to_redis(b"HGETALL", b"h") == [b"f", b"1", b"g", b"2"]
            errors = (await info(to_redis, b"stats"))["total_error_replies"]
            await to_us(b"HPERSIST", b"h", b"FIELDS", b"1", b"f")
            await eventually(to_redis, "master_link_status", "up")
            await to_us(b"HSET", b"h", b"g", b"3")
            assert await to_us(b"WAIT", b"1", b"10000") == 1
            assert await to_redis(b"HGET", b"h", b"g") == b"3"
            assert (await info(to_redis, b"stats"))["total_error_replies"] == errors


async def test_redis_cli_takes_a_dump_of_us(tmp_path: Path) -> None:
    async with running(1) as (primary,), clients(primary) as (client,):
        await write_some(client, 0, 500)
        file = tmp_path / "taken.rdb"
        with trio.fail_after(20):
            done = await trio.run_process(
                ["redis-cli", "-p", str(primary.port), "--rdb", str(file)],
                capture_stdout=True,
                capture_stderr=True,
                stdin=subprocess.DEVNULL,
                check=False,
            )
        assert done.returncode == 0, done.stderr
        await until(lambda: not list(primary.replication.feeder.source.attached()))
        (tmp_path / "dump.rdb").write_bytes(file.read_bytes())
        async with redis_server(tmp_path) as port, clients(port) as (to_redis,):
            assert await contents(to_redis) == await contents(client)


async def test_a_chain_from_redis_through_us_to_redis(tmp_path: Path) -> None:
    (tmp_path / "first").mkdir()
    (tmp_path / "last").mkdir()
    async with running(1) as (middle,), redis_server(tmp_path / "first", *DISKLESS) as first:  # noqa: SIM117
        async with redis_server(tmp_path / "last") as last, clients(first, last) as (to_first, to_last):
            await write_some(to_first, 0, 20)
            await middle.replicate(first)
            await to_last(b"REPLICAOF", b"127.0.0.1", b"%d" % middle.port)
            await eventually(to_last, "master_link_status", "up")
            await until(
                lambda: [r.stage for r in middle.replication.feeder.source.attached()] == [SyncStage.ONLINE]
            )
            await write_some(to_first, 100, 20)
            offset = (await info(to_first))["master_repl_offset"]
            await eventually(to_last, "slave_repl_offset", offset)
            assert await contents(to_last) == await contents(to_first)


async def test_a_command_that_we_lack_takes_the_link_down_and_info_names_it(tmp_path: Path) -> None:
    renamed = ("--rename-command", "APPEND", "NEWER")
    async with (
        redis_server(tmp_path, *DISKLESS, *renamed) as port,
        running(1) as (node,),
        clients(port, node.port) as (to_redis, to_us),
    ):
        await node.replicate(port)
        await to_redis(b"NEWER", b"k", b"1")
        await until(lambda: node.engine.keyspace.get(0, b"k") == b"1", "a full sync mends it once")
        await to_redis(b"NEWER", b"k", b"2")
        await until(lambda: not node.replication.copy.is_whole)
        fields = await info(to_us, b"replication")
        assert fields["master_link_status"] == "down"
        assert "refuses the command 'newer'" in fields["grapevine_link_trouble"]
