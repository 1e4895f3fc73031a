"""What processes tell of themselves: one rule for nodes and routers."""

from __future__ import annotations

import errno
import ipaddress
import random
import socket
from pathlib import Path

import pytest

from chaos import hosts
from client.ports import free_port
from gossip.config import GossipConfig
from gossip.service import Service
from node.cluster.announcement import announced, parse_seeds, watch_announcement
from node.config.config import Config, SetError, StartError
from tests.cluster.namespaces import machines
from tests.node.cluster.parts import lines, members

BOTH = pytest.mark.parametrize("kind", ["node", "router"])


def config(*settings: str) -> Config:
    return Config.load(None, ["port=7000", *settings])


@BOTH
def test_ports_and_address_are_those_that_were_asked_for(kind: str) -> None:
    plain = announced(config(), kind)
    assert (plain.host, plain.port, plain.bus_port, plain.bind_port) == ("127.0.0.1", 7000, 17000, 17000)
    assert (plain.kind, plain.bind) == (kind, ("127.0.0.1",))
    settings = [f"cluster-announce-{name}" for name in ("ip=10.1.2.3", "port=1", "bus-port=2")]
    mapped = announced(config(*settings, "cluster-port=17005"), kind)
    assert (mapped.host, mapped.port, mapped.bus_port) == ("10.1.2.3", 1, 2)
    assert mapped.bind_port == 17005, "where it listens is not what it tells"
    with pytest.raises(StartError, match="the invalid port"):
        announced(config("port=60000"), kind)


def test_members_to_join_are_named_as_cluster_nodes_shows_them() -> None:
    assert parse_seeds("") == []
    assert parse_seeds("a:1, b:2,[::1]:3,") == [("a", 10001), ("b", 10002), ("::1", 10003)]
    assert parse_seeds("10.0.0.1:7000@7100,::1:60000@5") == [("10.0.0.1", 7100), ("::1", 5)]
    for wrong in ("b", "b:", ":7", "b:x", "b:0", "b:70000", "b:1@", "b:1@x", "b:1@70000", "b:60000"):
        with pytest.raises(StartError, match=f"^--join {wrong}: "):
            parse_seeds(f"a:1,{wrong}")


@BOTH
@pytest.mark.parametrize("bind", ["0.0.0.0", "*", "127.0.0.1 -::*", "* -::*", "::"])
def test_nobody_is_sent_to_every_address(kind: str, bind: str) -> None:
    host = ipaddress.ip_address(announced(config(f"bind={bind}"), kind).host)
    assert not host.is_unspecified


@pytest.mark.slow
def test_all_addresses_mean_the_outward_one_without_netlink_and_without_ipv4(monkeypatch) -> None:
    def as_under_the_unit():
        raise OSError(errno.EAFNOSUPPORT, "no netlink")

    monkeypatch.setattr(socket, "if_nameindex", as_under_the_unit)
    with machines(1), hosts.inside(1):
        for line in (
            "addr add 2001:db8::1/64 dev eth0 nodad",
            "addr add 2001:db8::2/64 dev eth0 nodad preferred_lft 0",
            "addr add 2001:db8:1::1/64 dev lo",
            "-6 route add default dev eth0",
        ):
            hosts.ip("-n", hosts.name(1), *line.split())
        assert announced(config("bind=* -::*"), "node").host == hosts.host(1)
        hosts.ip("-n", hosts.name(1), "-4", "addr", "flush", "dev", "eth0")
        assert announced(config("bind=* -::*"), "node").host == "2001:db8::1"


def test_others_are_sent_where_they_can_come() -> None:
    assert announced(config("bind=127.0.0.1 10.1.2.3"), "node").host == "10.1.2.3"
    assert announced(config("bind=127.0.0.1 -203.0.113.7"), "node").bind == ("127.0.0.1",)
    assert announced(config("bind=localhost"), "node").host == "localhost"
    with pytest.raises(StartError, match="none of these"):
        announced(config("bind=-203.0.113.7"), "node")


@pytest.mark.slow
async def test_a_member_is_heard_at_each_of_its_addresses(tmp_path: Path) -> None:
    """And it hears those that know it by one address only."""
    async with members(tmp_path, "bind=127.0.0.1 127.0.0.2") as cluster:
        first, second = await cluster.add(), await cluster.add()
        second.settings = ("bind=127.0.0.2",)
        await second.kill()
        await cluster.start(second)
        await cluster.acquainted()
        assert await first.call("CLUSTER", "MEET", "127.0.0.2", str(second.port)) == b"OK"
        assert second.cluster.topology.members[second.id].host == "127.0.0.2"


@pytest.mark.slow
async def test_a_member_with_a_bus_port_of_its_own_is_joined_there(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        first = await cluster.add()
        bus_port = free_port()
        first.settings = (f"cluster-port={bus_port}",)
        await first.kill()
        await cluster.start(first)
        second = await cluster.add(f"127.0.0.1:{first.port}@{bus_port}")
        await cluster.acquainted()
        assert second.cluster.topology.members[first.id].bus_port == bus_port


@pytest.mark.slow
async def test_clients_are_not_sent_to_the_wildcard(tmp_path: Path) -> None:
    async with members(tmp_path, "bind=0.0.0.0") as cluster:
        first, second = await cluster.add(), await cluster.add()
        await cluster.acquainted()
        assert await first.call("CLUSTER", "ADDSLOTSRANGE", "0", "16383") == b"OK"
        reported = {line[1] for line in lines(await first.call("CLUSTER", "NODES"))}
        assert not any(place.startswith("0.0.0.0") for place in reported)
        assert await second.call("CLUSTER", "REPLICATE", first.id) == b"OK"


def test_announcements_change_at_run_time(tmp_path: Path) -> None:
    asked = config(f"port={free_port()}")
    service = Service(GossipConfig(), announced(asked, "node"), tmp_path, random.Random(1))
    preferred: list[str] = []
    watch_announcement(asked, service, asked.integer("port"), preferred.append)
    asked.set_many(
        [
            ("cluster-announce-ip", "10.1.2.3"),
            ("cluster-announce-port", "1"),
            ("cluster-announce-bus-port", "2"),
            ("cluster-announce-hostname", "one.example"),
            ("cluster-preferred-endpoint-type", "hostname"),
        ]
    )
    meta = service.core.meta
    assert (meta.host, meta.port, meta.bus_port, meta.hostname) == ("10.1.2.3", 1, 2, "one.example")
    assert preferred == ["ip", "hostname"]
    for name, wrong in (("cluster-announce-ip", "elsewhere"), ("cluster-announce-hostname", "a b")):
        with pytest.raises(SetError):
            asked.set_many([(name, wrong)])
    assert service.core.meta == meta
    asked.set_many([("cluster-announce-ip", "")])
    assert service.core.meta.host == "127.0.0.1"
