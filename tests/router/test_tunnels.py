"""A client in a tunnel sees what a client of the node sees. The node and the endpoint are real."""

from __future__ import annotations

import os
import random
import socket
import ssl
import struct
from contextlib import AsyncExitStack, contextmanager, suppress

import pytest
import trio
import trio.testing

from client.ports import free_port
from client.resp import encode_command
from node.engine.proxy.pump import ProxyPump
from node.engine.sockets.channels import is_channel_fd
from node.event_loop import drive_pump
from node.network import client_ports
from node.network.tcp_health import LOST_RETRANSMISSIONS, socket_retransmissions, tcp_retransmissions
from router import endpoints, tunnels
from tests.node.follow.clusters import start_ours
from tests.node.replication.parts import Client
from tests.router.scripted_cluster import ScriptedCluster
from tests.support.certificates import Authority
from tests.support.in_process import TIMEOUT_MS, call, start_node
from tests.support.oracle import Ours
from tests.support.waiting import until

IP_MINTTL = 21  # Python has no name for it


class NodeBehindRouter(AsyncExitStack):
    """A node with a plain port and a TLS port, and a router's primary endpoint."""

    async def start(self, nursery, directory):
        authority, self.tls_port, self.port = Authority(directory, "ca"), free_port(), free_port()
        certificate, key = authority.vouch("node")
        settings = [f"tls-port={self.tls_port}", f"tls-cert-file={certificate}", f"tls-key-file={key}"]
        settings.append("lease-ms=60000")  # a lease that ends in a pause of this process closes all clients
        ours = await start_ours(nursery, directory, 1, *settings, "tls-auth-clients=no", group=True)
        self.node, self.address = ours.nodes[0], ours.address
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.check_hostname, self.context.verify_mode = False, ssl.CERT_NONE
        self.cluster = await ScriptedCluster().start(nursery)
        self.cluster.change(
            self.node.cluster.service.cluster_id, a={"port": self.address.port, "tls_port": self.tls_port}
        )
        self.router = Ours(f"router-primary-port={self.port}")
        self.pump = ProxyPump(self.router.engine)
        self.endpoints = endpoints.Endpoints(self.cluster, self.router.config, self.pump, self.router.users)
        self.callback(self.pump.close_all)
        await nursery.start(self.endpoints.run)
        await nursery.start(drive_pump, self.pump)
        await until(lambda: self.endpoints.watch.serves)

    async def stream(self, *, secure=False, direct=False):
        port = (self.tls_port if secure else self.address.port) if direct else self.port
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        self.callback(stream.socket.close)
        if not secure:
            return stream
        stream = trio.SSLStream(stream, self.context, https_compatible=True)
        await stream.do_handshake()
        return stream

    async def client(self, *, secure=False, tunnelled=True):
        """A client of the endpoint, with its `session` at the node."""
        client = Client(await self.stream(secure=secure))
        client.session = self.node.pump.sessions[await client(b"CLIENT", b"ID")]
        assert (is_channel_fd(client.session.fd), client.session.secure) == (tunnelled, secure)
        return client


@pytest.fixture
async def group(nursery, tmp_path, monkeypatch):
    for name in ("CHECK_S", "DIAL_S", "TUNNEL_S", "REFUSED_S"):
        monkeypatch.setattr(tunnels, name, TIMEOUT_MS / 1000)
    monkeypatch.setattr(endpoints, "HOLD_S", 2 * TIMEOUT_MS / 1000)
    async with NodeBehindRouter() as group:
        await group.start(nursery, tmp_path)
        yield group


async def rest_of(stream) -> bytes:
    received = bytearray()
    with trio.fail_after(3 * TIMEOUT_MS / 1000), suppress(trio.BrokenResourceError):
        async for piece in stream:
            received += piece
    return bytes(received)


def conversation(seed: int) -> bytes:
    """Random commands whose replies do not depend on other clients. It ends with QUIT."""
    rng, commands = random.Random(seed), []
    for _ in range(150):
        key, queue = f"{seed}:{rng.randrange(3)}", f"{seed}:list"
        value = rng.randbytes(rng.choices([0, 30, 5_000, 70_000, 700_000], [5, 40, 5, 3, 1])[0])
        commands += rng.choice([
            [("SET", key, value)], [("GET", key)], [("MGET", key, key)], [("INCR", key)], [("ECHO", value)],
            [("RPUSH", queue, value), ("BLPOP", queue, 0)], [("BLPOP", queue, "0.001")], [("WAIT", 0, 0)],
            [("WATCH", key), ("MULTI",), ("APPEND", key, value), ("STRLEN", key), ("EXEC",)],
            [("SELECT", rng.randrange(3))], [("CLIENT", "REPLY", "SKIP"), ("DEL", key)], [("NONSENSE",)],
            [("SUBSCRIBE", key), ("PING",), ("UNSUBSCRIBE",)], [("EVAL", "return ARGV[1]", 0, value)],
            [("CLIENT", "SETNAME", key), ("CLIENT", "GETNAME")], [("RESET",)],
        ])  # fmt: skip
    return b"".join(encode_command(*words) for words in [*commands, ("QUIT",)])


async def test_random_conversations_get_the_same_bytes_as_at_the_node(group):
    async def talk(seed, direct):
        stream = await group.stream(secure=seed % 2 == 1, direct=direct)
        rng, unsent = random.Random(seed), conversation(seed)
        while unsent:  # it reads nothing before it has sent everything
            size = rng.choice([1, 50, 3_000, 400_000])
            await stream.send_all(unsent[:size])
            unsent = unsent[size:]
        replies[direct, seed] = await rest_of(stream)
        await trio.aclose_forcefully(stream)

    replies = {}
    await group.client()
    for direct in (True, False):
        await call(group.address, "FLUSHALL")
        async with trio.open_nursery() as nursery:
            for seed in range(6):
                nursery.start_soon(talk, seed, direct)
    assert [replies[True, seed] == replies[False, seed] for seed in range(6)] == [True] * 6
    assert all(reply.endswith(b"+OK\r\n") for reply in replies.values())
    await until(lambda: dict(group.endpoints.info_fields())["grapevine_tunnel_channels"] == 1)


@pytest.mark.parametrize("secure", [False, True])
async def test_each_client_has_its_own_address_login_and_end(group, secure):
    admin, first, second, waiter = [await group.client(secure=secure) for _ in range(4)]
    lines = (await admin(b"CLIENT", b"LIST")).decode().splitlines()
    assert len({line.split()[1] for line in lines}) == len(lines) == 4, "the tunnel is not a client"
    assert first.session.local_address == f"127.0.0.1:{group.tls_port if secure else group.address.port}"
    await admin(b"ACL", b"SETUSER", b"reader", b"on", b">secret", b"+get", b"~*")
    await first(b"AUTH", b"reader", b"secret")
    assert "NOPERM" in str(await first(b"SET", b"key", b"1"))
    assert await admin(b"CLIENT", b"KILL", b"ADDR", second.session.address.encode()) == 1
    assert (await rest_of(second.stream), await first(b"GET", b"key")) == (b"", None)

    await waiter.send(b"BLPOP", b"list", b"0")
    await until(lambda: waiter.session.blocked)
    await trio.aclose_forcefully(waiter.stream)
    await until(lambda: waiter.session.fd < 0)
    assert (await admin(b"RPUSH", b"list", b"kept"), await admin(b"LLEN", b"list")) == (1, 1)

    await admin(b"CONFIG", b"SET", b"requirepass", b"secret")
    assert "NOAUTH" in str(await Client(await group.stream(secure=secure))(b"GET", b"key"))


async def test_messages_invalidations_monitor_and_replication_reach_their_clients(group):
    writer, subscriber, tracker, monitor, replica = [await group.client() for _ in range(5)]
    await subscriber(b"SUBSCRIBE", b"news", b"")
    await subscriber.reply()
    await tracker(b"CLIENT", b"TRACKING", b"on", b"REDIRECT", b"%d" % monitor.session.id)
    await monitor(b"SUBSCRIBE", b"__redis__:invalidate")
    await tracker(b"GET", b"key")
    await writer(b"PUBLISH", b"news", b"hello")
    await writer(b"SET", b"key", b"1")
    assert ((await subscriber.reply())[2], (await monitor.reply())[2]) == (b"hello", [b"key"])

    await monitor(b"RESET")
    await monitor(b"MONITOR")
    await replica.send(b"PSYNC", b"?", b"-1")
    assert (await replica.line()).startswith(b"+FULLRESYNC")
    await until(lambda: replica.session.is_feed)
    await writer(b"SET", b"key", value := b"replicated" * 100_000)
    with trio.fail_after(TIMEOUT_MS / 1000):
        while b'%b] "SET"' % writer.session.address.encode() not in await monitor.line():
            pass
    received = b""
    with trio.fail_after(TIMEOUT_MS / 1000):
        while value not in received:
            received += await replica.stream.receive_some(1 << 20)
    assert tcp_retransmissions(replica.session) == 0


async def test_a_client_that_does_not_read_is_closed_at_its_limit_and_others_go_on(group):
    fast, slow = await group.client(), await group.client()
    slow.stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    await fast(b"CONFIG", b"SET", b"client-output-buffer-limit", b"pubsub 1mb 0 0")
    await slow(b"SUBSCRIBE", b"news")
    for _ in range(200):
        if await fast(b"PUBLISH", b"news", bytes(100_000)) == 0:
            break
    assert "client-output-buffer-limit" in slow.session.close_reason
    assert await fast(b"PING") == b"PONG"


@pytest.mark.parametrize("direct", [False, True])
async def test_a_request_that_waits_in_openssl_during_a_halt_is_answered(group, direct):
    stream = await group.stream(secure=True, direct=direct)
    assert await Client(stream)(b"CONFIG", b"SET", b"busy-reply-threshold", b"1") == b"OK"  # turns go on
    slow = encode_command("EVAL", "for i = 1, 2e7 do end return 1", 0)
    transport, records = stream.transport_stream, trio.testing.MemorySendStream()
    stream.transport_stream = records
    for requests in (b"PING\r\n" * 1_100 + slow, b"QUIT\r\n"):  # the script runs in a later turn
        await stream.send_all(requests)
    stream.transport_stream = transport
    await transport.send_all(records.get_data_nowait())  # the node reads both records at once
    assert await rest_of(stream) == b"+PONG\r\n" * 1_100 + b":1\r\n+OK\r\n"


async def test_a_client_that_has_said_its_last_word_gets_its_replies(group):
    client = await group.client()
    await client(b"SET", b"key", value := bytes(2_000_000))
    await client.send(b"GET", b"key")
    await client.stream.send_eof()
    assert await rest_of(client.stream) == b"$2000000\r\n%b\r\n" % value


async def test_the_nodes_refusals_reach_the_client_and_count_once(group):
    client = await group.client()
    await client(b"CONFIG", b"SET", b"maxclients", b"1")
    await (refused := await group.stream()).send_all(b"\r\n")
    assert await rest_of(refused) in (b"-ERR max number of clients reached\r\n", b"")  # or a reset
    assert group.node.engine.statistics()["rejected_connections"] == 1
    await client(b"CONFIG", b"SET", b"maxclients", b"2")
    await group.client()


async def test_when_the_tunnel_breaks_its_clients_are_closed_and_new_ones_get_a_new_one(group):
    client = await group.client()
    group.node.pump.tunnels.close_all("the test breaks it")
    assert await rest_of(client.stream) == b""
    await until(lambda: client.session.fd < 0)
    await group.client()


async def test_a_failover_closes_the_tunnel_to_a_node_that_nobody_needs(group):
    client = await group.client()
    group.cluster.change(shards={"s": "bc"})
    assert await rest_of(client.stream) == b""
    await until(lambda: group.pump.tunnels.count == group.node.pump.tunnels.count == 0)
    assert await Client(await group.stream())(b"WHO") == b"b"


async def test_closing_all_relayed_clients_ends_their_tunnel_and_the_next_client_opens_one(group):
    client = await group.client()
    group.endpoints.close_relayed()
    assert await rest_of(client.stream) == b""
    await until(lambda: group.pump.tunnels.count == group.node.pump.tunnels.count == 0)
    assert await (await group.client())(b"PING") == b"PONG"


@pytest.mark.parametrize("obstacle", ["parameter", "version", "limit", "permission"])
async def test_without_a_tunnel_each_client_has_a_connection(group, monkeypatch, obstacle):
    if obstacle == "parameter":
        group.router.config.set_many([("router-tunnels", "no")])
    elif obstacle == "version":
        monkeypatch.setattr(tunnels, "TUNNEL_VERSIONS", ("3",))
    elif obstacle == "limit":
        monkeypatch.setattr(client_ports, "TUNNELS_MAX", 0)
    else:
        await call(group.address, "ACL SETUSER default -grapevine")
    await group.client(tunnelled=False)
    connections = group.node.engine.statistics()["connections"]
    await group.client(tunnelled=False)
    assert group.node.engine.statistics()["connections"] == connections + 1, "the router does not ask again"


async def test_requests_of_one_turn_do_not_pass_the_limit_of_tunnels(group, monkeypatch):
    monkeypatch.setattr(client_ports, "TUNNELS_MAX", 2)
    clients = [Client(await group.stream(direct=True)) for _ in range(4)]
    assert [await client(b"PING") for client in clients] == [b"PONG"] * 4
    for client in clients:  # without a checkpoint, so that the node reads them in one turn
        os.write(client.stream.socket.fileno(), b"GRAPEVINE TUNNEL 1\r\n")
    for client in clients:
        await client.line()
    assert group.node.pump.tunnels.count == 2


@contextmanager
def dropping_packets(fd):
    """Makes the socket demand a higher TTL than its packets have. Unlike a filter, that needs no root."""
    with socket.socket(fileno=os.dup(fd)) as sock:
        sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255)
        yield
        sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 0)


@pytest.mark.parametrize("older", [tunnels, client_ports], ids=["router", "node"])
async def test_a_member_that_knows_only_version_1_gets_a_tunnel(group, monkeypatch, older):
    monkeypatch.setattr(older, "TUNNEL_VERSIONS", ("1",))
    assert await (await group.client())(b"PING") == b"PONG"


@pytest.mark.parametrize("has_room", [True, False])
async def test_a_tunnel_that_loses_its_packets_is_avoided_until_it_speaks_again(group, monkeypatch, has_room):
    monkeypatch.setattr(tunnels, "CHECK_S", 0.05)
    monkeypatch.setattr(tunnels, "TUNNELS_PER_NODE", 1 + has_room)
    await client_in_tunnel(group)
    (tunnel,) = group.endpoints._tunnels._open
    with dropping_packets(tunnel.fd):
        others = [
            await (client_in_tunnel(group) if has_room else group.client(tunnelled=False)) for _ in "12"
        ]
        assert group.pump.tunnels.count == 1 + has_room

    for client in others:
        await client.stream.aclose()
    await until(lambda: group.endpoints._tunnels.channel_count == group.pump.tunnels.count == 1)
    await group.client()
    assert tunnel.tunnel.channel_count == 2


async def client_in_tunnel(group):
    """With a short CHECK_S, a slow machine passes for a halted node while a tunnel opens."""
    client = Client(await group.stream())
    while not is_channel_fd(group.node.pump.sessions[await client(b"CLIENT", b"ID")].fd):
        await client.stream.aclose()
        client = Client(await group.stream())
    return client


def other_end_of(fd):
    """The descriptor of this process that is connected to this one."""
    with socket.socket(fileno=os.dup(fd)) as sock:
        ends = sock.getpeername(), sock.getsockname()
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            if os.readlink(f"/proc/self/fd/{name}").startswith("socket:"):
                with socket.socket(fileno=os.dup(int(name))) as sock:
                    if (sock.getsockname(), sock.getpeername()) == ends:
                        return int(name)
    raise AssertionError("it has no other end")


def writes_of(key, shape):
    """Requests that raise the counter `key` by one."""
    count = encode_command("INCR", key)
    return {
        "single": count,
        "transaction": b"MULTI\r\n" + count + b"EXEC\r\n",
        "large": encode_command("EVAL", "redis.call('INCR', KEYS[1])", 1, key, bytes(300_000)),
    }[shape]


async def leave(client, *, resets):
    stream = getattr(client.stream, "transport_stream", client.stream)
    if resets:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    await stream.aclose()


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.extended) for n in range(2, 6))])
async def test_after_a_cut_each_write_has_run_once_whatever_its_client_did(group, monkeypatch, seed):
    """A client waits, or repeats its write on a new connection, or has asked for no reply and leaves."""
    monkeypatch.setattr(tunnels, "CHECK_S", 0.05)
    rng = random.Random(seed)
    admin = await client_in_tunnel(group)
    habits = ["waits", "closes", "resets", "closes-late", "is-quiet", "turns-quiet"]
    plans = [(habit, secure) for habit in habits for secure in (False, True) for _ in range(2)]
    rng.shuffle(plans)
    clients = {
        f"{habit}:{secure}:{at}": await group.client(secure=secure)
        for at, (habit, secure) in enumerate(plans)
    }

    def those(*wanted):
        return [(key, client) for key, client in clients.items() if key.partition(":")[0] in wanted]

    for _, client in those("is-quiet"):
        await client.send(b"CLIENT", b"REPLY", b"OFF")
        await until(lambda client=client: client.session.command_count == 2)

    (tunnel,) = group.endpoints._tunnels._open
    large_key, _ = rng.choice(those("waits", "closes", "resets", "closes-late", "is-quiet"))
    with dropping_packets(other_end_of(tunnel.fd)):
        for key, client in clients.items():
            shape = "large" if key == large_key else rng.choice(["single", "transaction"])
            preface = b"CLIENT REPLY OFF\r\n" * key.startswith("turns-quiet")
            await client.stream.send_all(preface + writes_of(key, shape) + b"ECHO done\r\n")
        for key, client in those("closes", "resets", "is-quiet", "turns-quiet"):
            await leave(client, resets=key.startswith("resets"))

        await until(lambda: socket_retransmissions(tunnel.fd) >= LOST_RETRANSMISSIONS, "lost packets")
        retry = await client_in_tunnel(group)
        for _, client in those("closes-late"):
            await leave(client, resets=False)

    for key, _ in those("closes", "resets", "closes-late"):
        await retry(b"INCR", key.encode())

    for key, client in clients.items():
        if key.startswith("waits"):
            while await client.reply() != b"done":
                pass
        else:
            await until(lambda client=client: client.session.fd < 0, f"the node to close {key}")
    assert {key: await admin(b"GET", key.encode()) for key in clients} == dict.fromkeys(clients, b"1")


@pytest.mark.parametrize("was_quiet", [False, True])
@pytest.mark.parametrize(("leaver_count", "earlier_count"), [(0, 0), (70, 0), (0, 3000)])
async def test_a_kept_write_does_not_overwrite_a_newer_one(
    group, monkeypatch, leaver_count, earlier_count, was_quiet
):
    """Other clients that have left, or earlier writes of its own, can keep it waiting for several turns."""
    monkeypatch.setattr(tunnels, "CHECK_S", 0.05)
    *leavers, quiet, newer = [await client_in_tunnel(group) for _ in range(leaver_count + 2)]
    if was_quiet:
        await quiet.stream.send_all(b"CLIENT REPLY OFF\r\nRPUSH quiet yes\r\n")
        assert await newer(b"BLPOP", b"quiet", b"0") == [b"quiet", b"yes"]

    (tunnel,) = group.endpoints._tunnels._open
    with dropping_packets(other_end_of(tunnel.fd)):
        for client in leavers:
            await client.send(b"GET", b"record")
            await leave(client, resets=False)
        await quiet.stream.send_all(b"CLIENT REPLY OFF\r\n" + b"INCR earlier\r\n" * earlier_count)
        await quiet.stream.send_all(b"SET record old\r\nSET kept yes\r\n")
        await leave(quiet, resets=False)
        await until(lambda: socket_retransmissions(tunnel.fd) >= LOST_RETRANSMISSIONS, "lost packets")
        await newer.send(b"SET", b"record", b"new")

    assert await newer.reply() == b"OK"
    assert await newer(b"MGET", b"record", b"kept") == [b"new", b"yes"]


async def test_slow_kept_commands_do_not_stop_the_tunnel(group, monkeypatch):
    monkeypatch.setattr(tunnels, "CHECK_S", 0.05)
    quiet, other = [await client_in_tunnel(group) for _ in range(2)]
    slow = encode_command("EVAL", "for _ = 1, 1e6 do end redis.call('INCR', KEYS[1])", 1, "runs")

    (tunnel,) = group.endpoints._tunnels._open
    with dropping_packets(other_end_of(tunnel.fd)):
        await quiet.stream.send_all(b"CLIENT REPLY OFF\r\n" + slow * 2000)
        await leave(quiet, resets=False)
        await until(lambda: socket_retransmissions(tunnel.fd) >= LOST_RETRANSMISSIONS, "lost packets")

    assert 0 < int(await other(b"GET", b"runs")) < 2000


@pytest.mark.extended
@pytest.mark.known_failure("TCP delivers a write after its client has repeated it", match="^it ran 2 times")
async def test_outside_a_tunnel_a_write_that_a_cut_has_caught_does_not_run_after_its_retry(group):
    group.router.config.set_many([("router-tunnels", "no")])  # so the session has the node's socket
    first = await group.client(tunnelled=False)

    with dropping_packets(first.session.fd):
        await first.stream.send_all(encode_command("INCR", "runs"))
        await first.stream.aclose()
        second = await group.client(tunnelled=False)
        assert await second(b"INCR", b"runs") == 1

    await until(lambda: first.session.closing, "the close has reached the node")
    runs = int(await second(b"GET", b"runs"))
    assert runs == 1, f"it ran {runs} times"


async def test_only_a_direct_connection_to_a_member_becomes_a_tunnel(group, nursery, tmp_path):
    assert "directly" in str(await (await group.client())(b"GRAPEVINE", b"TUNNEL", b"1"))
    assert "wrong number" in (await call(group.address, "GRAPEVINE TUNNEL 1 1")).text
    _, alone = await start_node(nursery, tmp_path)
    assert "this is not one" in (await call(alone, "GRAPEVINE TUNNEL 1")).text
