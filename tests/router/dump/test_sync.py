"""What `redis-cli --rdb` gets from a proxy."""

import errno
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.call import call_ok
from client.errors import Failed, NotYet
from client.ports import free_port
from client.topology import Address
from node.config.config import Config
from node.engine.requests.reply import CommandError
from router.dump import sync
from router.server import build_parser, make_router
from tests.node.follow.clusters import LIBRARY, run, start_ours
from tests.support import timings
from tests.support.in_process import pipeline
from tests.support.views import topology_of
from tests.support.waiting import until


async def run_router(router, task_status):
    async def run_shielded(task_status):
        with running:
            await router.run(task_status=task_status)

    running = trio.CancelScope(shield=True)  # closing a connection may start a task
    async with trio.open_nursery() as nursery:
        try:
            await nursery.start(run_shielded)
            task_status.started()
            await trio.sleep_forever()
        finally:
            running.cancel()
            router.pump.close_all()


@pytest.fixture
async def drop_in(nursery, tmp_path):
    ours = await start_ours(nursery, tmp_path, 1)
    await run(ours.addresses[0], "SET a <monday>", "SET b <monday>")

    port = free_port()
    words = [f"--port={port}", f"--join={ours.addresses[0]}", f"--dir={tmp_path}/router"]
    settings = (*timings.settings(), "router-mode=proxy", "router-hide-cluster=yes")
    router = make_router(build_parser().parse_args([*words, *(f"--set={each}" for each in settings)]))
    await nursery.start(run_router, router)
    await until(lambda: router.service.topology.slots_assigned() == 16384)
    return SimpleNamespace(address=Address("127.0.0.1", port), addresses=ours.addresses)


async def exchange(drop_in, *commands):
    """All that the router sends until it closes the connection."""
    async with await trio.open_tcp_stream(*drop_in.address) as stream:
        await stream.send_all("".join(f"{each}\r\n" for each in commands).encode())
        return b"".join([bytes(piece) async for piece in stream])


async def fetch(drop_in, *commands):
    """Returns the file, and whether its end mark has come."""
    received = await exchange(drop_in, *commands, "SYNC")
    mark, _, content = received.partition(b"$EOF:")[2].partition(b"\r\n")
    return content.removesuffix(mark), len(mark) == 40 and content.endswith(mark)


async def test_sync_sends_a_whole_file_with_the_keys_or_only_the_functions(drop_in):
    await call_ok(drop_in.addresses[0], "FUNCTION", "LOAD", LIBRARY)
    for options, has_keys in (("capa eof", True), ("rdb-filter-only FUNCTIONS", False)):
        content, is_marked = await fetch(drop_in, f"REPLCONF {options} RDB-ONLY 1")
        assert (content[:5], is_marked, b"lib" in content) == (b"REDIS", True, True)
        assert content.count(b"<monday>") == 2 * has_keys


async def test_a_file_that_breaks_off_gets_no_end_mark(drop_in, monkeypatch):
    async def merge(_shards, write, **_):
        await write(b"REDIS")
        raise OSError(errno.EIO, "broken")

    with monkeypatch.context() as patch:
        patch.setattr(sync, "merge", merge)
        assert not (await fetch(drop_in, "REPLCONF rdb-only 1"))[1]
    monkeypatch.setattr(sync, "_drain", AsyncMock(side_effect=Failed("the client has stopped reading")))
    assert not (await fetch(drop_in, "REPLCONF rdb-only 1"))[1]


async def test_a_client_that_stops_reading_is_given_up(autojump_clock, monkeypatch):
    monkeypatch.setattr(sync, "process_of", lambda _: Mock(config=Config.load(None, ["repl-timeout=7"])))
    with pytest.raises(Failed, match="stopped reading"):
        await sync._drain(client := SimpleNamespace())
    assert (autojump_clock.current_time(), client.on_drained) == (7, None)


async def test_no_file_begins_while_a_slot_is_divided_and_the_client_is_kept_waiting(drop_in, monkeypatch):
    """This user may not send REPLCONF."""
    monkeypatch.setattr(sync, "check_undivided", Mock(side_effect=[NotYet("a slot is moving"), None]))
    monkeypatch.setattr("node.backups.attempts.RETRY_INTERVAL_S", 0)
    await call_ok(drop_in.address, "ACL", "SETUSER", "job", "on", ">pw", "+sync")
    assert (await exchange(drop_in, "AUTH job pw", "SYNC")).startswith(b"+OK\r\n\n$EOF:")


async def test_a_client_needs_no_replconf_where_that_is_renamed_away(monkeypatch):
    monkeypatch.setattr(sync, "process_of", Mock())
    monkeypatch.setattr(sync, "with_snapshots", AsyncMock(side_effect=Failed("it has asked the nodes")))
    with pytest.raises(CommandError, match="it has asked the nodes"):
        await sync.reply((Mock(notes=None, engine=Mock(registry={})), None, "sync", [b"SYNC"]))


def test_a_shard_without_a_primary_has_no_address():
    topology = topology_of({"s": "a", "t": "b"}, [(0, 99, "t"), (100, 16383, "s")])
    router = Mock(cluster=Mock(topology=topology))
    assert [each.host for each in sync.primary_addresses(router)] == ["b", "a"]
    router.cluster.topology = Mock(wraps=topology, shards=topology.shards, primary_of=lambda _: None)
    assert sync.primary_addresses(router) == []


async def test_a_replica_is_refused_because_no_stream_would_follow(drop_in):
    for commands, text in (
        (["SYNC"], "no replication stream"),
        (["REPLCONF rdb-only 1", "REPLCONF rdb-only 0", "SYNC"], "no replication stream"),
        (["REPLCONF listening-port 1"], "no replication stream"),
        (["REPLCONF capa eof other functions"], "no replication stream"),
        (["REPLCONF rdb-only"], "syntax"),
        (["REPLCONF rdb-only 2"], "range"),
        (["REPLCONF rdb-filter-only keys"], "Unsupported"),
    ):
        *accepted, refused = await pipeline(drop_in.address, *commands)
        assert (accepted, text in refused.text) == ([b"OK"] * len(accepted), True), commands
