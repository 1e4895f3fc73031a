"""deploy/spec/plan.py: ports, slots and command lines of a local cluster."""

from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from client.topology import EndpointPorts
from deploy.local.access.client_options import ClientOptions
from deploy.local.hints import hints_of
from deploy.local.ports import check_ports
from deploy.local.ready_report import describe_data
from deploy.spec.arguments import node_arguments
from deploy.spec.listeners import PortTaken
from deploy.spec.plan import ClusterPlan, PlanError
from deploy.spec.settings import SharedSettings
from foundation.slots import SLOT_COUNT
from node.config.config import Config

HERE = Path("/somewhere")


def plan(shards: int = 3, replicas: int = 1, port: int = 7000, router_port: int = 6379) -> ClusterPlan:
    return ClusterPlan(shards, replicas, port, router_port, HERE)


@given(shards=st.integers(1, 500))
def test_slots_are_handed_out_once_and_evenly(shards: int) -> None:
    ranges = [plan(shards, 0).slot_range(shard) for shard in range(shards)]
    assert ranges[0][0] == 0
    assert ranges[-1][1] == SLOT_COUNT - 1
    for (_, last), (first, _) in pairwise(ranges):
        assert first == last + 1
    sizes = {last - first + 1 for first, last in ranges}
    assert max(sizes) - min(sizes) <= 1


@given(shards=st.integers(1, 60), replicas=st.integers(0, 5))
def test_every_shard_gets_a_primary_and_its_replicas(shards: int, replicas: int) -> None:
    nodes = list(plan(shards, replicas, 8000).nodes())
    assert [each.port for each in nodes] == list(range(8000, 8000 + shards * (1 + replicas)))
    for shard in range(shards):
        members = [each for each in nodes if each.shard == shard]
        assert [each.primary for each in members] == [True] + [False] * replicas
        assert members[0].port == plan(shards, replicas, 8000).node_ports[shard]


def test_a_router_comes_last_and_can_be_left_out() -> None:
    assert [each.name for each in plan().processes()][-2:] == ["node-7005", "router-6379"]
    assert [each.name for each in plan(router_port=0).processes()][-1] == "node-7005"


def test_new_nodes_join_one_that_was_there_before() -> None:
    plan = ClusterPlan(1, 2, 7000, 0, Path("/somewhere"), ports=(7000, 7001, 7002), seed=7001)
    first, old, _ = (node_arguments(plan, process) for process in plan.nodes())
    assert first[first.index("--join") + 1] == "127.0.0.1:7001"
    assert "--join" not in old


def test_command_lines_join_the_first_node() -> None:
    words = [node_arguments(plan(), each) for each in plan().processes()]
    assert words[0] == ["node", "--port", "7000", "--dir", "/somewhere/node-7000", "--cluster"]
    assert words[4] == [
        "node", "--port", "7004", "--dir", "/somewhere/node-7004", "--cluster", "--join", "127.0.0.1:7000",
    ]  # fmt: skip
    assert words[6] == [
        "router", "--port", "6379", "--dir", "/somewhere/router-6379",
        "--join", "127.0.0.1:7000",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("wish", "complaint"),
    [
        ({"shards": 0}, "--shards 0: choose 1 to 500"),
        ({"shards": 501}, "--shards 501: choose 1 to 500"),
        ({"replicas": -1}, "--replicas -1: choose 0 to 5"),
        ({"replicas": 6}, "--replicas 6: choose 0 to 5"),
        ({"port": 0}, "--port 0: choose 1 to 55530"),
        ({"port": 55531}, "--port 55531: choose 1 to 55530"),
        ({"router_port": 55536}, "--router-port 55536: choose 1 to 55535"),
    ],
)
def test_impossible_clusters_are_refused_by_parameter(wish: dict[str, int], complaint: str) -> None:
    with pytest.raises(PlanError) as refusal:
        plan(**wish)
    assert str(refusal.value).startswith(complaint)


def test_the_highest_ports_are_possible() -> None:
    assert plan(port=55530).node_ports[-1] + 10_000 == 65_535


def test_every_process_can_have_an_address_of_its_own() -> None:
    wanted = ClusterPlan(2, 1, 6379, 6379, HERE, host="127.1.0.254")
    assert [str(wanted.address_of(each.port)) for each in wanted.processes()] == [
        "127.1.0.255:6379", "127.1.1.0:6379", "127.1.1.1:6379", "127.1.1.2:6379", "127.1.0.254:6379",
    ]  # fmt: skip
    assert [wanted.index_of(each) for each in wanted.processes()] == [0, 1, 2, 3, 4]
    assert node_arguments(wanted, list(wanted.nodes())[1]) == [
        "node", "--port", "6379", "--dir", "/somewhere/node-6381", "--bind", "127.1.1.0",
        "--set", "cluster-announce-ip=127.1.1.0", "--cluster", "--join", "127.1.0.255:6379",
    ]  # fmt: skip
    with pytest.raises(PlanError, match="--host cache: choose an IPv4 address"):
        ClusterPlan(1, 0, 6379, 0, HERE, host="cache")
    for port in wanted.node_ports:
        with pytest.raises(PlanError, match=f"--router-port {port}: with --host, 6380 to 6383"):
            replace(wanted, router_port=port)


def test_settings_and_zones_reach_every_process() -> None:
    wanted = ClusterPlan(2, 1, 7000, 6379, HERE, settings=SharedSettings(["lease-ms=2000"]), zones=("a", "b"))
    for process in wanted.processes():
        words = node_arguments(wanted, process)
        assert words[words.index("--set") + 1] == "lease-ms=2000"
        assert words[-2:] == ["--set", f"zone={wanted.zone_of(process)}"]
    assert "--set" not in node_arguments(plan(), next(plan().nodes()))


@given(shards=st.integers(1, 20), replicas=st.integers(0, 5), count=st.integers(1, 6))
def test_copies_of_a_shard_are_in_different_zones_while_there_are_enough(
    shards: int, replicas: int, count: int
) -> None:
    zones = tuple(f"z{number}" for number in range(count))
    wanted = ClusterPlan(shards, replicas, 8000, 0, HERE, zones=zones)
    for shard in range(shards):
        used = {wanted.zone_of(each) for each in wanted.nodes() if each.shard == shard}
        assert len(used) == min(count, 1 + replicas)


@pytest.mark.parametrize(
    ("settings", "zones", "text"),
    [
        (("lease-ms",), (), "--set lease-ms: write it as name=value"),
        ((), ("", "b"), "--zones ,b: give names"),
    ],
)
def test_invalid_settings_and_zones_are_rejected(
    settings: tuple[str, ...], zones: tuple[str, ...], text: str
) -> None:
    with pytest.raises(PlanError, match=text):
        ClusterPlan(1, 1, 7000, 0, HERE, settings=SharedSettings(settings), zones=zones)


@pytest.mark.parametrize(
    ("settings", "told"),
    [
        ((), "save 3600 1 300 100 60 10000"),
        (("save=",), "in memory only"),
        (("save=3600 1",), "save 3600 1"),
        (("APPENDONLY=yes", "save=3600 1"), "appendonly yes"),
        (("appendonly=yes", "appendonly=no"), "periodic snapshots"),
    ],
)
def test_up_shows_whether_data_is_persisted(settings: tuple[str, ...], told: str) -> None:
    assert told in describe_data(Config.load(None, settings).shown())


def test_hints_name_what_the_router_understands() -> None:
    def hints(**more: object) -> str:
        return "\n".join(hints_of(replace(plan(3, 1, 7000, 6379), **more), ClientOptions()))  # type: ignore[arg-type]

    assert "redis-cli -c -p 6379" in hints()
    carried = hints(
        settings=SharedSettings(["router-mode=redirect", "router-mode=proxy"]), memcached_port=11211
    )
    assert "redis-cli -p 6379" in carried
    assert 'redis.Redis(host="127.0.0.1", port=6379)' in carried
    assert 'Client("127.0.0.1:11211")' in carried


def test_a_port_for_memcached_clients_needs_a_router() -> None:
    with pytest.raises(PlanError, match="--memcached-port 11211: requires a router"):
        replace(plan(3, 1, 7000, 0), memcached_port=11211)


@pytest.mark.parametrize(
    ("wish", "uses", "option"),
    [
        ({"router_port": 7003}, "7003 is needed for node-7003 and for router-7003", "--router-port"),
        ({"router_port": 17003}, "for the bus of node-7003 and for router-17003", "--router-port"),
        ({"port": 16377}, "for node-16379 and for the bus of router-6379", "--router-port"),
        ({"memcached_port": 7001}, "for node-7001 and for memcached clients", "--memcached-port"),
        ({"memcached_port": 17002}, "for the bus of node-7002 and for memcached", "--memcached-port"),
        ({"endpoints": EndpointPorts(6380, 6380)}, "for the primary and for readers", "router-reader-port"),
        ({"endpoints": EndpointPorts(6379)}, "for router-6379 and for the primary", "router-primary-port"),
        ({"settings": ("router-proxy-port=7005",)}, "for node-7005 and for non-cluster", "router-proxy-port"),
        ({"settings": ("http-port=6998",)}, "7000 is needed for node-7000 and for HTTP", "http-port"),
    ],
)
async def test_a_port_has_one_use(wish, uses, option):
    with pytest.raises(PortTaken, match=f"{uses}.*: choose another {option}$"):
        await check_ports(replace(plan(), **wish))


def test_several_routers_follow_each_other() -> None:
    wanted = replace(plan(2, 0, 7000, 7002), memcached_port=6999, routers=2)
    assert [each.name for each in wanted.processes()] == [
        "node-7000",
        "node-7001",
        "router-7002",
        "router-7003",
    ]
    assert [wanted.index_of(each) for each in wanted.processes()] == [0, 1, 2, 3]
    words = node_arguments(wanted, list(wanted.processes())[3])
    assert {"memcached-port=6999", "memcached-port-shared=yes"} <= set(words)
    assert f"maxmemory={32 << 20}" in node_arguments(wanted, next(wanted.nodes()))
