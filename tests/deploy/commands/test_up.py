"""deploy/commands/up.py and deploy/local/ports.py: what is started when little is said, and what is
refused."""

import socket
from pathlib import Path

import pytest

from client.ports import BUS_OFFSET, COUNT, FIRST, free_ports
from client.topology import EndpointPorts
from deploy.local.ports import check_ports
from deploy.local.record import ClusterRecord, write_record
from deploy.spec.listeners import PortTaken
from deploy.spec.options import NO_ROUTER
from deploy.spec.plan import ClusterPlan, PlanError
from tests.cluster.local import grapevine
from tests.support.specs import Machine, planned, settings

HERE = Path("/somewhere")


@pytest.mark.parametrize(
    ("changes", "differences"),
    [
        ((), {}),
        (("maxmemory=1mb",), {"maxmemory": "1mb"}),
        (("appendonly=no", "appendonly=yes", "appendonly=no"), {"appendonly": "no"}),
        (("requirepass=new",), {"requirepass": "new"}),
        (("requirepass=",), {"requirepass": ""}),
    ],
)
def test_a_later_start_changes_only_the_settings_that_it_names(changes, differences) -> None:
    first = planned(settings=("appendonly=yes", "requirepass=old"))
    assert planned(first, settings=changes).settings.values == first.settings.values | differences


def test_a_record_with_parameters_that_are_refused_now_can_be_read() -> None:
    old = ClusterRecord(1, 0, 7000, 0, settings=settings("port=1"))
    assert old.plan(HERE).settings == ("port=1",)
    with pytest.raises(PlanError, match="each process has its own"):
        planned(settings=("Port=1",))


def shape_of(plan: ClusterPlan) -> tuple[int, ...]:
    return plan.shards, plan.replicas, plan.port, plan.router_port


def test_omitted_options_get_their_defaults() -> None:
    assert shape_of(planned(machine=Machine({6379}))) == (3, 1, 7000, 6380)
    assert shape_of(planned(shards=5, replicas=0, port=8000, router_port=9000)) == (5, 0, 8000, 9000)
    assert planned(router_port=NO_ROUTER).router_port == NO_ROUTER


def test_a_second_start_takes_its_shape_from_the_record() -> None:
    known = planned(shards=5, replicas=2, port=8000, router_port=9000)
    assert planned(known) == planned(known, shards=5, replicas=2, port=8000) == known
    assert shape_of(planned(known, machine=Machine({9000}))) == (5, 2, 8000, 6379)

    without_router = planned(router_port=NO_ROUTER)
    assert planned(without_router).router_port == NO_ROUTER
    assert planned(without_router, router_port=6400).router_port == 6400


@pytest.mark.parametrize(("option", "value"), [("shards", 4), ("replicas", 0), ("port", 1)])
def test_another_shape_than_the_directory_holds_is_refused(option: str, value: int) -> None:
    with pytest.raises(PlanError, match=f"^--{option} {value}: the cluster in /somewhere has"):
        planned(ClusterPlan(5, 2, 8000, 9000, HERE), **{option: value})


async def test_free_ports_are_fine() -> None:
    await check_ports(ClusterPlan(1, 1, free_ports(2).start, 0, HERE))


@pytest.mark.parametrize(
    ("kind", "offset", "who"),
    [
        (socket.SOCK_STREAM, 0, "another program"),
        (socket.SOCK_STREAM, 10_000, "another program on its bus port"),
        (socket.SOCK_DGRAM, 10_000, "another program on its bus port"),
    ],
)
async def test_a_taken_port_is_named(kind: socket.SocketKind, offset: int, who: str) -> None:
    base = free_ports(2).start
    with socket.socket(socket.AF_INET, kind) as other:
        other.bind(("127.0.0.1", base + 1 + offset))
        if kind is socket.SOCK_STREAM:
            other.listen()
        with pytest.raises(PortTaken, match=f"^port {base + 1} is taken by {who}"):
            await check_ports(ClusterPlan(1, 1, base, 0, HERE))


async def test_a_taken_sentinel_port_is_named_before_anything_starts() -> None:
    node, router, sentinel = free_ports(3)
    plan = ClusterPlan(1, 0, node, router, HERE, settings=settings(f"sentinel-port={sentinel}"))
    with socket.create_server(("127.0.0.1", sentinel)):
        await check_ports(plan, running={f"router-{router}"})
        with pytest.raises(PortTaken, match=f"^port {sentinel} is taken .* for Sentinel clients"):
            await check_ports(plan)


def test_the_router_gets_no_port_whose_bus_is_a_nodes_port() -> None:
    assert planned(port=16_379).router_port == 6385


@pytest.mark.parametrize("port", [6379, 7000, 9000, 15_000, 25_000])
@pytest.mark.parametrize(
    "given",
    [
        lambda port: {"shards": 5, "replicas": 2, "memcached_port": port},
        lambda port: {"router_port": port},
        lambda port: {"cluster_mode": False, "endpoints": EndpointPorts(primary=port)},
        lambda port: {"cluster_mode": False, "settings": (f"sentinel-port={port}",)},
    ],
)
def test_port_0_keeps_clear_of_a_named_port(given, port) -> None:
    # The first block that is drawn has that port, or is as far from it as a bus port.
    machine = Machine(blocks=[FIRST + (port - FIRST) % BUS_OFFSET - 2, FIRST])
    ports = ports_of_any_port(given(port) | {"machine": machine})
    ports.remove(port)
    assert all(FIRST <= each < FIRST + 100 for each in ports)


@pytest.mark.parametrize(
    ("given", "count"),
    [
        ({}, 7),
        ({"router_port": NO_ROUTER}, 6),
        ({"cluster_mode": False}, 6),
        ({"engine": "memcached", "shards": 2}, 2),
        ({"engine": "memcached", "threads": 4}, 9),
    ],
)
def test_port_0_chooses_every_port(given: dict, count: int) -> None:
    assert [FIRST <= each < FIRST + COUNT for each in ports_of_any_port(given)] == [True] * count


def ports_of_any_port(given: dict) -> list[int]:
    plan = planned(port=0, **given)
    endpoints = plan.endpoints.ports() if plan.endpoints else ()
    ports = [port for port in (*plan.node_ports, *plan.router_ports, plan.memcached_port, *endpoints) if port]
    assert len(set(ports)) == len(ports)
    return ports


@pytest.mark.parametrize("given", [{"replicas": -1}, {"port": 70_000}, {"port": 60_000}, {"port": -9}])
def test_an_impossible_group_is_refused_before_a_port_is_searched(given) -> None:
    with pytest.raises(PlanError, match=f"--{next(iter(given))}"):
        planned(cluster_mode=False, **given)


def test_the_router_leaves_a_requested_port_to_its_endpoint() -> None:
    assert planned(port=7000, cluster_mode=False, endpoints=EndpointPorts(primary=7002)).router_port == 7003


@pytest.mark.slow
@pytest.mark.extended
def test_auth_protects_a_cluster_with_a_processes_conf(tmp_path: Path) -> None:
    (tmp_path / "processes.conf").write_text("appendonly yes\n")
    port, directory = free_ports(2).start, ("--dir", str(tmp_path))
    shape = ("--shards", "1", "--no-router", "--port", str(port), "--fork")
    try:
        started = grapevine("up", "--detach", "--auth", *shape, *directory)
        assert started.returncode == 0, started.stderr
        with socket.create_connection(("127.0.0.1", port)) as stranger:
            stranger.sendall(b"GET a\r\n")
            assert stranger.recv(100).startswith(b"-NOAUTH"), started.stdout
        assert "on disk in a log" in started.stdout
    finally:
        grapevine("down", *directory)


@pytest.mark.slow
def test_a_refused_start_leaves_no_secret_that_the_next_one_would_use(tmp_path: Path) -> None:
    port = free_ports(1).start
    write_record(tmp_path, ClusterRecord(1, 0, port, NO_ROUTER, formed=True))
    with socket.socket() as other:
        other.bind(("127.0.0.1", port))
        refused = grapevine("up", "--auth", "--tls", "--at-rest-encryption", "--dir", str(tmp_path))
    assert f"port {port} is taken" in refused.stderr
    assert not {"password", "tls", "encryption.key"} & {each.name for each in tmp_path.iterdir()}
