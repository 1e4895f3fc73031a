"""Clients that send a write and close, while real processes hand over a shard or move a slot."""

import signal
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import pytest

from bench.harness.writer import Writer
from client.ports import free_ports
from client.tls import trusting
from deploy.local.access.tls_files import ca_file
from deploy.processes import identify, send_signal
from foundation.slots import slot_of
from router.time_limits import TUNNEL_S
from router.tunnels import CHECK_S
from tests.cluster import access, shard_events
from tests.cluster.asking import until
from tests.cluster.group import Group, running_group
from tests.cluster.line_client import Connection
from tests.cluster.local import LocalCluster, bus_key_of, process, raw, running_cluster
from tests.support.long_commands import LONG, PATTERN, running
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

BUSY_S = 0.2


@pytest.fixture(scope="module")
def group(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Group]:
    with running_group(tmp_path_factory.mktemp("group"), replicas=2) as started:
        yield started


@pytest.fixture(scope="module")
def router_ports(tmp_path_factory: pytest.TempPathFactory, group: Group) -> Iterator[dict[str, int]]:
    """Of a second router in front of the group. `grapevine up` gives a group no memcached port."""
    directory, (proxy, memcached) = tmp_path_factory.mktemp("router"), free_ports(2)
    words = ["--port", str(proxy), "--dir", str(directory), "--join", f"127.0.0.1:{group.router}"]
    words += ["--set", "router-mode=proxy", "--set", f"memcached-port={memcached}"]
    with process("router", *words, bus_key_of(group.directory), log=directory / "log"):
        until(proxy, "SET ready 1", ["OK"])
        yield {"proxy": proxy, "memcached": memcached}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with running_cluster(
        tmp_path_factory.mktemp("cluster"), shards=2, memcached=True, secured=False
    ) as started:
        yield started


def connect(port: int) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), 30)


def slow_request() -> bytes:
    """Too short to count as a long request. It is quick after BUSY_S, so a pipeline ends in time."""
    script = "local t=redis.call('time') if t[1]+t[2]/1e6<%f then for i=1,200000 do end end"
    return b'EVAL "%b" 0\r\n' % (script % (time.time() + BUSY_S)).encode()


def primary_of(group: Group) -> int | None:
    """The primary's port, once both replicas are in sync."""
    for port in group.nodes:
        info = group.info(port)
        is_whole = info.get("connected_slaves") == 2 and str(info["grapevine_in_sync"]).count(",") == 2
        if info["role"] == "master" and is_whole:
            return port
    return None


def hand_over(group: Group, before=lambda primary: None) -> None:
    primary = wait_until(lambda: primary_of(group), "the group is whole")
    successor = next(port for port in group.nodes if port != primary)
    with group.client(successor) as client:
        before(primary)
        client.execute_command("GRAPEVINE", "CLUSTER", "FAILOVER")
    wait_until(lambda: primary_of(group) == successor, "the successor leads")


@pytest.mark.parametrize("tunnels", ["yes", pytest.param("no", marks=pytest.mark.long)])
def test_writes_at_the_endpoint_run_once_and_in_order(group: Group, tunnels: str) -> None:
    def push(_number: int) -> None:
        with connect(group.primary) as sock:
            time.sleep(0.002)  # so that some handovers begin between the connect and the write
            sock.sendall(b"RPUSH %b %d\r\n" % (tunnels.encode(), next(numbers)))
        time.sleep(0.002)

    numbers = count()
    with group.client(group.router) as router:
        router.config_set("router-tunnels", tunnels)
    with Writer(push):
        for _ in range(3):
            hand_over(group)
    with group.client(group.primary) as client:
        assert [int(each) for each in client.lrange(tunnels, 0, -1)] == list(range(next(numbers)))


@pytest.mark.parametrize("process_name", ["router", "primary"])
def test_writes_at_the_endpoint_keep_their_order_through_stalls(group: Group, process_name: str) -> None:
    def push(_number: int) -> None:
        with connect(group.primary) as sock:
            sock.sendall(b"RPUSH %b %d\r\n" % (process_name.encode(), next(numbers)))
        time.sleep(0.004)

    numbers, stalled = count(), identify(int(group.info(getattr(group, process_name))["process_id"]))
    with group.client(group.router) as router:
        router.config_set("router-tunnels", "yes")
    with group.client(group.primary) as client:
        with Writer(push):
            for _ in range(3):
                before = client.llen(process_name)
                wait_until(lambda before=before: client.llen(process_name) > before, "writes arrive")
                send_signal(stalled, signal.SIGSTOP)
                time.sleep(1.5 * CHECK_S)
                send_signal(stalled, signal.SIGCONT)
        sent = next(numbers)
        wait_until(lambda: client.llen(process_name) >= sent, "all writes have run")
        assert [int(each) for each in client.lrange(process_name, 0, -1)] == list(range(sent))


@pytest.mark.parametrize(("kind", "write"), [("memcached", b"incr %b 1 noreply"), ("proxy", b"INCR %b")])
def test_writes_at_a_groups_router_run_once(
    group: Group, router_ports: dict[str, int], kind: str, write: bytes
) -> None:
    def increment(_number: int) -> None:
        with connect(router_ports[kind]) as sock:
            sock.sendall(write % kind.encode() + b"\r\n")
        time.sleep(0.002)

    assert raw(router_ports["memcached"], f"set {kind} 0 0 1\r\n0") == ["STORED"]
    with Writer(increment) as writer:
        for _ in range(2):
            hand_over(group)
    with group.client(group.primary) as client:
        wait_until(lambda: int(client.get(kind)) >= writer.count, "all writes have run")
        assert int(client.get(kind)) == writer.count


def test_messages_at_a_groups_proxy_reach_every_copy(group: Group, router_ports: dict[str, int]) -> None:
    primary = wait_until(lambda: primary_of(group), "the group is whole")
    bystander = [port for port in group.nodes if port != primary][-1]
    with connect(router_ports["proxy"]) as first, connect(bystander) as second:
        publisher, subscriber = Connection(first), Connection(second)
        subscriber("SUBSCRIBE numbers")
        with Writer(lambda number: publisher(f"PUBLISH numbers {number}")) as writer:
            hand_over(group)
        publisher("PUBLISH numbers 0")
        heard = [int(each[2]) for each in iter(subscriber.read, [b"message", b"numbers", b"0"])]
    assert heard == list(range(1, writer.count + 1))


def test_a_replica_sends_a_proxys_new_connection_away(group: Group) -> None:
    """A proxy that was slow to learn of a handover opens connections to the former primary."""
    primary = wait_until(lambda: primary_of(group), "the group is whole")
    with connect(next(port for port in group.nodes if port != primary)) as sock:
        proxy = Connection(sock)
        proxy("HELLO ROUTER")
        for request in ("PUBLISH news late", "GET absent", "SET absent 1"):
            assert "TRYAGAIN" in str(proxy(request))
        assert proxy("READONLY", "GET absent") is None


def test_a_groups_proxy_hides_a_handover(group: Group, router_ports: dict[str, int]) -> None:
    def read_own_write(number: int) -> None:
        assert client("INCR own") == number
        assert client("GET own") == b"%d" % number

    with ExitStack() as stack:
        client, worker, watcher, subscriber = (
            Connection(stack.enter_context(connect(router_ports["proxy"]))) for _ in range(4)
        )
        worker.send("BRPOP queue 0")
        watcher("WATCH watched")
        subscriber("SUBSCRIBE news")
        with Writer(read_own_write):
            hand_over(group)
        assert client("LPUSH queue job", "SET watched 1", "PUBLISH news hello") == 1
        assert worker.read() == [b"queue", b"job"]
        assert watcher("MULTI", "SET watched 2", "EXEC") is None
        assert subscriber.read() == [b"message", b"news", b"hello"]


@pytest.mark.long
def test_a_slow_router_loses_no_write_when_a_former_primary_leads_again(group: Group) -> None:
    def push(_number: int) -> None:
        with connect(group.primary) as sock:
            sock.sendall(b"RPUSH slow %d\r\n" % next(numbers))
        time.sleep(0.004)

    def stutter(_number: int) -> None:
        send_signal(router, signal.SIGSTOP)
        time.sleep(0.018)
        send_signal(router, signal.SIGCONT)
        time.sleep(0.006)

    numbers, router = count(), identify(int(group.info(group.router)["process_id"]))
    with Writer(push), Writer(stutter):
        for _ in range(3):
            hand_over(group)
    sent = next(numbers)
    with group.client(group.primary) as client:
        wait_until(lambda: client.llen("slow") >= sent, "all writes have run")
        assert sorted(map(int, client.lrange("slow", 0, -1))) == list(range(sent))


@pytest.mark.long
@pytest.mark.alone  # a handover waits only HANDSHAKE_MS for such a client
def test_a_tls_client_gets_from_its_handshake_to_its_write(tmp_path: Path) -> None:
    def push(number: int) -> None:
        with context.wrap_socket(connect(group.primary)) as sock:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # or the close discards the write
            time.sleep(0.02)  # so that most handovers begin here
            sock.sendall(b"AUTH %b\r\nRPUSH jobs %d\r\n" % (access.PASSWORD.encode(), number))

    ports: list[int] = []
    with (
        access.securing(tmp_path, lambda: ports),
        running_group(tmp_path, "--tls", "--set", "write-durability=quorum") as group,
    ):
        ports += [*group.nodes, group.primary]
        context = trusting(str(ca_file(tmp_path)))
        with Writer(push) as writer:
            for _ in range(3):
                hand_over(group)
        with group.client(group.primary) as client:
            assert [int(each) for each in client.lrange("jobs", 0, -1)] == list(range(1, writer.count + 1))


def test_an_operator_reaches_a_halted_primary_before_the_router_has_a_tunnel(group: Group) -> None:
    hand_over(group)
    with connect(primary_of(group)) as direct:
        worker = Connection(direct)
        number = worker(f"SADD long {LONG.decode()}", "CLIENT ID")
        worker.send(f"SSCAN long 0 MATCH {PATTERN.decode()}")
        with group.client(primary_of(group)) as node:
            running(node, "sscan")
        with connect(group.primary) as relayed:
            relayed.settimeout(TUNNEL_S / 2)
            assert Connection(relayed)(f"CLIENT KILL ID {number}") == 1


def test_a_connection_that_has_sent_nothing_goes_to_the_successor(group: Group) -> None:
    with connect(group.primary) as sock:
        hand_over(group)
        sock.sendall(b"INCR silent\r\n")
        assert sock.recv(100) == b":1\r\n"


def test_a_false_notice_of_a_handover_closes_nobody(group: Group) -> None:
    with connect(group.primary) as sock, connect(group.router) as router:
        for _ in range(2):
            sock.sendall(b"PING\r\n")
            assert sock.recv(100) == b"+PONG\r\n"
            router.sendall(b"HELLO HANDOVER\r\n")
            assert router.recv(100) == b"+OK\r\n"


def test_a_primary_runs_what_it_has_received_before_it_hands_over(group: Group) -> None:
    def send(primary: int) -> None:
        with connect(primary) as sock:
            sock.sendall(b"CLIENT REPLY OFF\r\n" + slow_request() * 300 + b"INCR received\r\n")

    hand_over(group, send)
    with group.client(group.primary) as client:
        assert client.get("received") == b"1"


@pytest.mark.long
def test_a_frozen_router_does_not_prevent_a_handover(group: Group) -> None:
    router = identify(int(group.info(group.router)["process_id"]))
    try:
        hand_over(group, lambda _: send_signal(router, signal.SIGSTOP))
    finally:
        send_signal(router, signal.SIGCONT)


@pytest.mark.long
@pytest.mark.parametrize(("event", "key"), [("handover", "b"), ("move", "c")])
def test_a_node_runs_what_it_has_received_and_then_redirects(
    cluster: LocalCluster, event: str, key: str
) -> None:
    primary, replica = shard_events.copies_of(cluster, key)
    target_id = shard_events.id_of(cluster, shard_events.copies_of(cluster, "a")[0])
    source, successor, slot = cluster.node(primary), cluster.node(replica), slot_of(key.encode())
    write = b"INCR %b\r\n" % key.encode()
    with connect(primary) as sock:
        sock.sendall(b"CLIENT REPLY OFF\r\n" + (slow_request() + write) * 300)
    if event == "move":
        source.execute_command("CLUSTER MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
    else:
        successor.execute_command("CLUSTER FAILOVER")
    wait_until(lambda: shard_events.copies_of(cluster, key)[0] != primary, "the key has another node")
    assert raw(primary, f"INCR {key}")[0].startswith("-MOVED")
    assert cluster.node(shard_events.copies_of(cluster, key)[0]).get(key) == b"300"


@pytest.mark.long
def test_writes_at_the_memcached_port_run_once(cluster: LocalCluster) -> None:
    def increment(_number: int) -> None:
        with connect(cluster.memcached_port) as sock:
            sock.sendall(b"incr f 1 noreply\r\n")
        time.sleep(0.004)

    assert raw(cluster.memcached_port, "set f 0 0 1\r\n0") == ["STORED"]
    with Writer(increment) as writer:
        for beside in "ab":
            shard_events.hand_over(cluster, "f")
            shard_events.move_slot(cluster, "f", beside)
    assert raw(cluster.memcached_port, "incr f 0") == [str(writer.count)]


@pytest.mark.failure_detection
def test_writes_run_while_a_spare_replica_leaves_the_in_sync_set(tmp_path: Path) -> None:
    def push(_number: int) -> None:
        with connect(primary) as sock:
            sock.sendall(b"RPUSH pushed %d\r\n" % next(numbers))
        time.sleep(0.01)

    def count_in_sync() -> int:
        return str(group.info(primary)["grapevine_in_sync"]).count(",") + 1

    numbers = count()
    with running_group(tmp_path, "--set", "write-durability=quorum", replicas=2) as group:
        primary = wait_until(lambda: primary_of(group), "the group is whole")
        replica = next(port for port in group.nodes if port != primary)
        key = identify(int(group.info(replica)["process_id"]))
        assert key is not None

        with Writer(push):
            assert send_signal(key, signal.SIGTERM)
            wait_until(lambda: count_in_sync() == 2, "the replica has left the set")

        sent_count = next(numbers)
        with group.client(primary) as client:
            assert client.ping()
            assert client.llen("pushed") == sent_count
