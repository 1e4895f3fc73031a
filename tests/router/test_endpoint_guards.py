"""The primary and reader endpoints: who is let in, and to which node."""

from __future__ import annotations

import os
import socket
import time
from contextlib import AsyncExitStack

import pytest
import trio

from client.ports import free_ports
from node.engine.proxy.pump import ProxyPump
from node.event_loop import drive_pump
from node.network.client_ports import ClientPorts
from router import endpoints as module
from router.cut_off import CutOff
from router.endpoints import Endpoints
from tests.node.replication.parts import Client
from tests.router.scripted_cluster import PROBE, ScriptedCluster
from tests.support.in_process import HANG_UP, TIMEOUT_MS
from tests.support.oracle import Ours
from tests.support.waiting import until

DEAD = {"status": "dead"}


class Router(AsyncExitStack):
    def __init__(self, cluster):
        super().__init__()
        self.ports = dict(zip(("primary", "reader"), free_ports(2), strict=True))
        self.cluster, self.process = (
            cluster,
            Ours(*(f"router-{kind}-port={port}" for kind, port in self.ports.items())),
        )
        self.process.pump = ProxyPump(self.process.engine)
        self.endpoints = Endpoints(cluster, self.process.config, self.process.pump, self.process.users)
        self.callback(self.process.pump.close_all)

    async def connect(self, kind):
        return Client(
            await self.enter_async_context(await trio.open_tcp_stream("127.0.0.1", self.ports[kind]))
        )

    async def leads_to(self, kind):
        """The member that answers a new connection, or the error."""
        reply = await (await self.connect(kind))(b"WHO")
        return reply.decode() if isinstance(reply, bytes) else str(reply)

    def clients(self):
        """At the primary, at replicas, waiting."""
        return [count for name, count in self.endpoints.info_fields() if "clients" in name]


@pytest.fixture
async def router(nursery, monkeypatch):
    monkeypatch.setattr(module, "DIAL_S", TIMEOUT_MS / 1000)
    async with Router(await ScriptedCluster().start(nursery)) as router:
        await nursery.start(router.endpoints.run)
        await nursery.start(drive_pump, router.process.pump)
        await until(lambda: router.endpoints.watch.serves)
        yield router


@pytest.mark.parametrize("kind", ["primary", "reader"])
async def test_protected_mode_and_client_allow_keep_other_machines_out(router, monkeypatch, kind):
    # The connections are local, and seem to come from elsewhere.
    monkeypatch.setattr(socket.socket, "getpeername", lambda _: ("192.0.2.1", 5000))
    monkeypatch.setattr("node.network.client_networks._is_own", lambda host: False)
    for name, value, refusal in (
        ("protected-mode", "yes", module.DENIED),
        ("requirepass", "secret", None),
        ("client-allow", "192.0.2.2/32", module.NOT_ALLOWED),
        ("client-allow", "192.0.2.0/24", None),
    ):
        router.process.config.set_many([(name, value)])
        assert await router.leads_to(kind) in ([refusal[1:-2].decode()] if refusal else ["a", "b", "c"])
    assert [command for _, command in router.cluster.received].count("WHO") == 2


async def test_maxclients_counts_both_endpoints_and_waiting_clients(router, monkeypatch):
    monkeypatch.setattr(module, "EVICT_PAUSE_S", 60)
    monkeypatch.setattr(module, "PROBE_TIMEOUT_MS", TIMEOUT_MS)
    router.process.config.set_many([("maxclients", "2"), ("protected-mode", "yes")])
    assert await router.leads_to("reader") == "b"
    router.cluster.reaches_majority = False
    await router.connect("primary")
    await until(lambda: router.clients() == [0, 1, 1])
    for kind in router.ports:
        assert "max number of clients" in await router.leads_to(kind)
    assert [name for name, command in router.cluster.received if command.startswith("CLIENT KILL")] == ["b"]
    router.cluster.reaches_majority = True
    router.cluster.change()
    await until(lambda: router.clients() == [1, 1, 0], within_s=30)


@pytest.mark.parametrize(
    "reply",
    [
        {"CLUSTER INFO": "cluster_state:fail"},
        {PROBE: ["role", "replica"]},
        {PROBE: ["role", "master", "cluster_id", "another"]},
        {"CLUSTER INFO": HANG_UP},
    ],
)
async def test_after_a_failover_writers_are_cut_off_and_wait_until_the_new_primary_serves(
    router, monkeypatch, reply
):
    cluster, writer, reader = router.cluster, await router.connect("primary"), await router.connect("reader")
    assert (await writer(b"WHO"), await reader(b"WHO")) == (b"a", b"b")
    cluster.replies["c"] |= reply
    began_s = trio.current_time()
    cluster.change(shards={"s": "cab"})
    await until(lambda: router.clients() == [0, 1, 0])
    with monkeypatch.context() as patch:
        patch.setattr(module, "HOLD_S", 0.05)
        assert "no primary serves" in await router.leads_to("primary")
    asked = cluster.received.count(("c", "CLUSTER INFO"))
    assert asked <= 1 + (trio.current_time() - began_s) * 1000 / module.RETRY_INTERVAL_MS
    cluster.replies["c"] = cluster.replies["a"]
    assert (await router.leads_to("primary"), await reader(b"WHO")) == ("c", b"b")


async def test_a_wait_that_ends_without_a_majority_names_that_cause(router, monkeypatch):
    router.cluster.reaches_majority = False
    monkeypatch.setattr(module, "HOLD_S", 0.05)
    assert "no majority" in await router.leads_to("primary")


@pytest.mark.parametrize("value_bytes", [1, 1_000_000])
async def test_a_client_that_closes_while_its_primary_fails_is_not_relayed(router, value_bytes):
    router.cluster.reaches_majority = False
    client = await router.connect("primary")
    await until(lambda: router.clients() == [0, 0, 1])
    with trio.move_on_after(0.15):  # a long request hides the close
        await client.send(b"SET", b"k", b"v" * value_bytes)
        await trio.sleep_forever()
    await client.stream.aclose()
    router.cluster.reaches_majority = True
    router.cluster.change(shards={"s": "cab"})
    await until(lambda: router.clients() == [0, 0, 0])
    assert await router.leads_to("primary") == "c"
    assert not any(command.startswith("SET") for _, command in router.cluster.received)


async def test_clients_that_close_in_a_hiccup_are_relayed_in_their_order(router, monkeypatch):
    carried, carry, ports = [], router.endpoints.carrier.carry, []

    def note(client, *rest):
        carried.append(client.getpeername()[1])
        carry(client, *rest)

    monkeypatch.setattr(router.endpoints.carrier, "carry", note)
    router.cluster.reaches_majority = False
    for _ in range(10):
        client = await router.connect("primary")
        ports.append(client.stream.socket.getsockname()[1])
        await client.send(b"DEL", b"k")
        await client.stream.aclose()
    await until(lambda: router.clients() == [0, 0, 10])
    router.cluster.reaches_majority = True
    router.cluster.change()
    await until(lambda: router.cluster.received.count(("a", "DEL k")) == 10)
    assert carried == ports


async def test_clients_that_have_connected_to_the_old_primary_reach_the_new_one_first(router, monkeypatch):
    """A node that accepts late reads its connections in the order in which they were opened."""
    opened, carried, slow_dial_ends = [], [], trio.Event()
    dial, carry = module.dial, router.endpoints.carrier.carry

    async def dial_in_order(*address):
        number = len(opened)
        opened.append(address)
        if number == 0:
            await slow_dial_ends.wait()
        opened[number] = await dial(*address)
        return opened[number]

    def note(client, server, led):
        carried.append(opened.index(server))
        carry(client, server, led)

    monkeypatch.setattr(module, "dial", dial_in_order)
    monkeypatch.setattr(router.endpoints.carrier, "carry", note)
    router.process.config.set_many([("router-tunnels", "no")])
    for _ in range(3):
        await router.connect("primary")
    await until(lambda: len(opened) == 3)
    router.cluster.change(shards={"s": "bac"})
    watch = router.endpoints.watch
    await until(lambda: watch.primary.member_id == "b" and watch.serves)
    await router.connect("primary")
    await until(lambda: router.clients() == [0, 0, 4])
    slow_dial_ends.set()
    await until(lambda: len(carried) == 4)
    assert carried == sorted(carried)


async def test_clients_that_close_in_a_hiccup_take_no_place(router):
    router.process.config.set_many([("maxclients", "1")])
    router.process.pump.uncounted_leavers_max = 2
    router.cluster.reaches_majority = False
    for count in (1, 2, 3):
        client = await router.connect("primary")
        await client.send(b"DEL", b"k")
        await client.stream.aclose()
        await until(lambda count=count: router.clients() == [0, 0, count])
    assert "max number of clients" in await router.leads_to("primary")
    router.cluster.reaches_majority = True
    router.cluster.change()
    await until(lambda: router.cluster.received.count(("a", "DEL k")) == 3)


async def test_only_a_client_without_a_node_counts_as_being_accepted(router):
    assert await router.leads_to("primary") == "a"
    assert not router.endpoints.is_accepting()
    router.cluster.reaches_majority = False
    await router.connect("primary")
    await until(router.endpoints.is_accepting)


async def test_suspended_endpoints_close_their_clients_and_refuse_connections(router):
    pump = router.process.pump
    cut_off = CutOff(pump, ClientPorts(router.process.config, pump), router.endpoints, None)
    for _ in range(2):
        assert await router.leads_to("primary") == "a"
        cut_off.review(is_cut_off=True, backlog=10)
        cut_off.review(is_cut_off=True, backlog=10)  # the router asks again and again
        await until(lambda: router.clients() == [0, 0, 0])
        with pytest.raises(OSError, match="connect"):
            await router.connect("reader")
        cut_off.review(is_cut_off=False, backlog=10)


async def test_a_router_that_stood_still_relays_what_a_closed_client_has_sent(router):
    client = await router.connect("primary")
    assert await client(b"WHO") == b"a"
    with socket.socket(fileno=client.stream.socket.detach()) as sock:
        sock.sendall(b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n")
        time.sleep(0.15)  # noqa: ASYNC251 - stops the router too
    await until(lambda: router.clients() == [0, 0, 0])
    assert ("a", "DEL k") in router.cluster.received


async def test_the_primary_endpoint_works_for_a_masteruser_that_may_not_send_info(router):
    refusal = b"-NOPERM this user has no permissions to run the 'info' command\r\n"
    router.cluster.replies["c"] |= dict.fromkeys(("INFO", "INFO replication"), refusal)
    router.cluster.change(shards={"s": "cab"})
    await until(lambda: router.endpoints.watch.primary.member_id == "c" and router.endpoints.watch.serves)
    assert await router.leads_to("primary") == "c"


async def test_readers_spread_over_replicas_with_data_and_use_the_primary_last(router):
    assert [await router.leads_to("reader") for _ in range(3)] == ["b", "c", "b"]
    router.cluster.change(b=DEAD, c={"offset": -1})
    await until(lambda: router.clients() == [0, 0, 0])
    assert await router.leads_to("reader") == "a"
    router.cluster.change()
    assert await router.leads_to("primary") == "a"
    assert router.clients() == [1, 1, 0]
    router.cluster.change(c={})
    await until(lambda: router.clients() == [1, 0, 0])


async def test_a_router_that_cannot_know_the_primary_says_so(router, monkeypatch):
    monkeypatch.setattr(module, "PROBE_TIMEOUT_MS", 10)
    router.cluster.reaches_majority, router.cluster.is_cut_off = False, True
    assert "reaches no majority" in await router.leads_to("primary")
    router.cluster.change(shards={"s": "a", "t": "b"}, ranges=((0, 0, "s"), (1, 16383, "t")))
    assert "this one has 2" in await router.leads_to("primary")


@pytest.mark.parametrize(("kind", "shard", "member"), [("primary", "cab", "c"), ("reader", "ba", "b")])
async def test_a_failover_during_the_connect_is_noticed(router, monkeypatch, kind, shard, member):
    async def dial_once(*address):
        monkeypatch.setattr(module, "dial", dial)
        router.cluster.change(shards={"s": shard})
        await until(lambda: router.endpoints.watch.primary.member_id == member)
        return await dial(*address)

    dial = module.dial
    monkeypatch.setattr(module, "dial", dial_once)
    assert await router.leads_to(kind) == member


async def test_a_tls_client_goes_to_the_tls_port_and_an_unreachable_primary_is_checked_again(
    router, monkeypatch
):
    async def unreachable(host, port, timeout_s):
        dialled.append(port)
        if len(dialled) == 2:
            raise module.NoUpstream("ERR enough")

    cluster, dialled = router.cluster, []
    cluster.change(a={"tls_port": cluster.ports["x"]})
    assert await router.leads_to("primary") == "a"
    cluster.received.clear()
    monkeypatch.setattr(module, "dial", unreachable)
    client = await router.connect("primary")
    await client.stream.send_all(module.TLS_BEGINS + b"\x03")
    assert await client.line() == b"-ERR enough"
    assert (dialled, cluster.received[0]) == ([cluster.ports["x"]] * 2, ("a", "CLUSTER INFO"))


async def test_a_failed_connect_to_the_old_primary_says_nothing_about_the_new_one(router):
    watch = router.endpoints.watch
    watch.doubt(module.address_of(router.cluster.topology.members["b"]))
    assert watch.serves
    watch.doubt(watch.primary)
    changed = watch.changed
    watch.doubt(watch.primary)
    assert (watch.serves, changed.is_set()) == (False, False)


async def test_relayed_connections_send_at_once_and_notice_dead_peers(router, monkeypatch):
    def carry(*arguments):
        for end in arguments[:2]:
            options.append(end.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
            options.append(end.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))
        real_carry(*arguments)

    options, real_carry = [], router.endpoints.carrier.carry
    monkeypatch.setattr(router.endpoints.carrier, "carry", carry)
    assert (await router.leads_to("primary"), options) == ("a", [1] * 4)


async def test_a_client_that_the_pump_cannot_watch_is_closed_and_the_next_is_served(router, monkeypatch):
    def carry(client, server, label):
        with open(os.devnull) as file:  # epoll refuses it
            os.dup2(file.fileno(), server.fileno())
        real_carry(client, server, label)

    real_carry = router.endpoints.carrier.carry
    with monkeypatch.context() as patch, trio.fail_after(TIMEOUT_MS / 1000):
        patch.setattr(router.endpoints.carrier, "carry", carry)
        assert await (await router.connect("primary")).stream.receive_some() == b""
    assert (await router.leads_to("primary"), router.clients()) == ("a", [1, 0, 0])
