"""Who asks with a plain SYNC is told the length of the snapshot first, and then follows."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from tests.node.cluster.parts import members
from tests.node.replication.parts import Client
from tests.support.in_process import call, start_node
from tests.support.waiting import until


@pytest.mark.extended
async def test_a_plain_sync_begins_with_a_length_and_goes_on_with_the_stream(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        (node,) = await cluster.shard(0)
        for number in range(300):
            assert await node.call("SET", f"k{number}", "v" * 1_000) == b"OK"
        async with await trio.open_tcp_stream("127.0.0.1", node.port) as stream:
            tool = Client(stream)
            with trio.fail_after(20):
                await tool.send(b"SYNC")
                line = b""
                while not line:  # signs of life
                    line = (await _line(tool)).strip()
                assert line.startswith(b"$")
                data = await tool.exactly(int(line[1:]))
                decoder = Decoder(Keyspace(clock_ms=0), keep_expired=True)
                assert decoder.feed(data) == b""
                assert decoder.done
                assert decoder.key_count == 300
                assert await node.call("SET", "later", "1") == b"OK"
                while (words := await tool.reply()) != [b"SET", b"later", b"1"]:
                    assert isinstance(words, list)
        assert list(node.directory.glob("sync-*")) == []


async def test_who_hangs_up_on_the_way_leaves_nothing(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        (node,) = await cluster.shard(0)
        assert await node.call("SET", "k", "v" * 50_000_000) == b"OK"
        async with await trio.open_tcp_stream("127.0.0.1", node.port) as stream:
            await Client(stream).send(b"SYNC")
            await until(lambda: node.node is not None and any(node.node.replication.feeder.source.syncing()))
        assert node.node is not None
        source = node.node.replication.feeder.source
        await until(lambda: not source.replicas and not list(node.directory.glob("sync-*")))
        assert node.node.engine.keyspace.snapshot_ready()


async def test_wait_counts_a_replica_only_after_its_own_acknowledgement(nursery, tmp_path: Path) -> None:
    node, address = await start_node(nursery, tmp_path, "appendonly=yes")
    await call(address, "SET k v")
    async with await trio.open_tcp_stream(*address) as stream:
        replica = Client(stream)
        await replica.send(b"PSYNC", b"?", b"-1")
        await until(lambda: node.replication.feeder.source.count_at(0))
        assert await call(address, "WAIT 1 1") == 0
        offset = node.replication.offset
        await replica.send(b"REPLCONF", b"ACK", b"%d" % offset)
        await until(lambda: node.replication.feeder.source.count_at(offset))


async def test_a_start_deletes_the_file_of_a_killed_sync(nursery, tmp_path: Path) -> None:
    for name in ("sync-7.rdb.new", "sync-mine.rdb.new"):
        (tmp_path / name).write_bytes(b"REDIS")
    await start_node(nursery, tmp_path, f"dir={tmp_path}")
    assert [path.name for path in await trio.Path(tmp_path).glob("sync-*")] == ["sync-mine.rdb.new"]


async def _line(tool: Client) -> bytes:
    """Ends with LF alone where it is a sign of life."""
    data = b""
    while not data.endswith(b"\n"):
        data += await tool.exactly(1)
    return data
