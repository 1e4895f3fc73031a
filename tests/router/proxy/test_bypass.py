"""Reads pass the writes that are throttled. The router and the node are real; the test holds the writes."""

from __future__ import annotations

import pytest
import trio

from client.ports import free_port
from node.engine.requests.routers import send_throttle_notices
from node.replication.write_throttle import Lag
from router.server import build_parser, make_router
from tests.node.replication.parts import Client
from tests.support.in_process import start_node
from tests.support.views import topology_of
from tests.support.waiting import until

BINARY_GET = b"\x80\x00\x00\x01" + bytes(7) + b"\x01" + bytes(12) + b"k"
NO_TIMEOUT_MS = 1 << 40


class Shard:
    """A node that owns all slots, behind a proxy with a memcached port."""

    async def start(self, nursery, directory):
        self.node, address = await start_node(nursery, directory)
        self.port, self.memcached_port, self.clients = free_port(), free_port(), []
        settings = ["router-mode=proxy", "router-timeout-ms=600000", f"memcached-port={self.memcached_port}"]
        alone = [f"--port={self.port}", f"--join=127.0.0.1:{self.port}", f"--dir={directory}"]
        self.router = make_router(build_parser().parse_args(alone + [f"--set={each}" for each in settings]))
        await nursery.start(self.router.run)
        self.router.engine.set_owners([str(address).encode()])
        self.router.engine.set_slot_range(0, 16_383, 0)
        member = {"host": address.host, "port": address.port}
        self.router.proxy.apply_topology(topology_of({"s": "a"}, [(0, 16_383, "s")], voters="a", a=member))

    async def connect(self, port=0):
        self.clients.append(Client(await trio.open_tcp_stream("127.0.0.1", port or self.port)))
        return self.clients[-1]

    @property
    def links(self):
        [links] = self.router.proxy.states.all_links()
        return links

    async def hold_writes(self):
        """A slot move lags enough for the notices. The pause is the test's, so that no clock ends it."""
        throttling = self.node.replication.throttling
        lag = Lag("a move", self.node.replication.settings.window_bytes // 4, 0)
        throttling.moves[self] = lambda: lag
        throttling.review()
        await until(lambda: all(each.pool.bypass(0) for each in self.router.proxy.states.all_links()))
        self.node.engine.throttle(True)

    async def send_write(self, client, request):
        await client.stream.send_all(request)
        await until(lambda: any(each.stalled for each in self.node.pump.sessions.values()))

    def release_writes(self):
        self.node.engine.throttle(False)
        self.node.pump.resume_stalled()


@pytest.fixture
async def shard(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    monkeypatch.setattr("router.proxy.node_connections.THROTTLED_MS", NO_TIMEOUT_MS)
    made = Shard()
    await made.start(nursery, tmp_path)
    yield made
    for client in made.clients:
        await client.stream.aclose()
    made.router.pump.close_all()


@pytest.mark.parametrize(
    "write", [b"SET k new", b"PFCOUNT h", b"PUBLISH c m", b"EVAL return 0", b"MSET k new b 1", b"FLUSHALL"]
)
async def test_reads_pass_the_write_of_another_client(shard, write):
    writer, reader = await shard.connect(), await shard.connect()
    assert await reader(b"SET", b"k", b"old") == b"OK"
    digest = await reader(b"SCRIPT", b"LOAD", b"return redis.call('get', KEYS[1])")
    await shard.hold_writes()
    await shard.send_write(writer, write + b"\r\nGET k\r\n")
    assert await reader(b"GET", b"k") == await reader(b"EVALSHA_RO", digest, b"1", b"k") == b"old"
    assert await reader(b"MGET", b"k", b"b") == [b"old", None]
    assert await reader(b"KEYS", b"*") == [b"k"]
    await reader.stream.send_all(b"MULTI\r\nGET k\r\nEXEC\r\n")
    assert [await reader.reply() for _ in range(3)] == [b"OK", b"QUEUED", [b"old"]]
    shard.release_writes()
    assert not isinstance(await writer.reply(), RuntimeError)
    assert await writer.reply() == (b"new" if b"new" in write else None if write == b"FLUSHALL" else b"old")


@pytest.mark.parametrize("write", [b"set k 0 0 3\r\nnew\r\n", b"mg k v T100\r\n", b"gat 100 k b\r\n"])
async def test_memcached_reads_pass_too(shard, write):
    writer, reader, binary = [await shard.connect(shard.memcached_port) for _ in range(3)]
    await reader.stream.send_all(b"set k 0 0 3\r\nold\r\n")
    assert await reader.line() == b"STORED"
    await shard.hold_writes()
    await shard.send_write(writer, write)
    await reader.stream.send_all(b" get k\r\nbget k\r\nget k b\r\nmg k v\r\n")
    expected = b"VALUE k 0 3\r\nold\r\nEND\r\n" * 3 + b"VA 3\r\nold\r\n"
    assert await reader.exactly(len(expected)) == expected
    await binary.stream.send_all(BINARY_GET)
    assert (await binary.exactly(31)).endswith(b"old")
    shard.release_writes()
    assert await writer.line() in (b"STORED", b"VA 3", b"VALUE k 0 3")


async def test_the_bypass_closes_when_the_notices_have_ended(shard):
    client = await shard.connect()
    assert await client(b"SET", b"k", b"v") == b"OK"
    await shard.hold_writes()
    shard.release_writes()
    del shard.node.replication.throttling.moves[shard]
    bypass = shard.links.pool.bypass(0)
    await until(lambda: not bypass.owed)  # it would stay open for the reply to its first request
    assert not bypass.closing
    shard.links.tick(shard.router.engine.monotonic_now_ms + 2 * NO_TIMEOUT_MS, 3 * NO_TIMEOUT_MS)
    assert (shard.links.pool.bypass(0), bypass.closing) == (None, True)
    assert await client(b"GET", b"k") == b"v"


async def test_a_refused_bypass_closes_no_client(shard):
    """The client outlives its password, and a node in no cluster lets no router act for a user."""
    client, all_users = await shard.connect(), (shard.node.users, shard.router.users)
    for users in all_users:
        users.set_user("app", ["on", ">old", "~*", "+@all"])
    assert await client(b"AUTH", b"app", b"old") == await client(b"SET", b"k", b"v") == b"OK"
    for users in all_users:
        users.set_user("app", ["<old", ">new"])
    shard.router.proxy.states.review_logins()
    send_throttle_notices(list(shard.node.pump.sessions.values()))
    act_as = shard.node.engine.registry.get("grapevine")
    await until(lambda: act_as.calls >= 2, "the proxy has been refused, and tries again")
    assert await client(b"GET", b"k") == b"v"
