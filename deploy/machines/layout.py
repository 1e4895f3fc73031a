"""Which processes run where, in a cluster of `grapevine apply` or `grapevine setup`. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Network, ip_address
from typing import Final

from client.ports import BUS_OFFSET
from client.topology import Address
from deploy.spec.plan import OWN_PORTS_OFFSET, PORT_MAX, Kind, PlanError, check_router_count, is_beside_bus

NODES_PER_MACHINE: Final = 2
NODES_IN_COMPOSE: Final = 6
NODES_MAX: Final = 200
APP_PORT: Final = 6379
SEEDS_MAX: Final = 5
CONTAINERS: Final = "containers"  # in place of a host's name
SUBNET: Final = "172.30.77.0/24"
ROUTER_OFFSET: Final = 9  # the router's offset in the subnet; Docker takes the first addresses
_HOST_NAME: Final = re.compile(r"(?![0-9.]+\Z)[a-z0-9]([a-z0-9-]{0,62}\.)*[a-z0-9-]{0,63}(?<![.-])")
_ZONE: Final = re.compile(r"[\w.:-]{1,64}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Member:
    """One process.

    Attributes:
        host: its machine as the user named it, or CONTAINERS.
        index: its place among the processes that share its IP address, from 0. Further routers count down
            from -1, so that their number moves no node's `http-port`.
        address: for the first router, the one that it shares with the further ones.
        shared_port, own_port: of a router that shares its machine's ports; else 0.
        local_port: of a router that serves applications on its host; else 0.
        has_app_config: its host has the lines of a redis.conf, which replace `local_port`.
        is_on_voting_host: False on a host that has only an application.
    """

    kind: Kind
    host: str
    address: Address
    zone: str
    index: int
    shared_port: int = 0
    own_port: int = 0
    local_port: int = 0
    has_app_config: bool = False
    is_on_voting_host: bool = True

    @property
    def name(self) -> str:
        """The name of its Compose service."""
        return f"{self.kind}-{self.address.port}"

    @property
    def own_address(self) -> Address:
        """The one at which only this process answers."""
        return Address(self.address.host, self.own_port or self.address.port)

    @property
    def config_name(self) -> str:
        """The file that its systemd unit reads."""
        return f"{'router-' if self.kind == 'router' else ''}{self.address.port}.conf"

    @property
    def unit(self) -> str:
        return f"grapevine{'-router' if self.kind == 'router' else ''}@{self.address.port}.service"


@dataclass(frozen=True, slots=True)
class Layout:
    """The hosts and ports of a cluster's file, or the options that `grapevine setup` remembers.

    Attributes:
        zones: by host, for the machines with nodes; empty for Compose.
        subnet: of the containers; '' for machines.
        nodes: the number of nodes on each machine, or in the Compose file.
        tls_names: the names and addresses that every machine's certificate has, besides its own.
        routers: the number of routers on each machine, behind the same ports.
        witnesses: the zones of the hosts that have only routers, and vote.
        app_hosts: the zones of the hosts whose routers serve 127.0.0.1 at `app_port`. Such a host votes only
            if it is a machine or a witness too, and then has that zone.
    Raises:
        PlanError: the options describe an impossible cluster.
    """

    zones: Mapping[str, str] = field(default_factory=dict)
    subnet: str = ""
    nodes: int = NODES_PER_MACHINE
    port: int = 7000
    router_port: int = 6379
    tls_names: Sequence[str] = field(default_factory=list)
    routers: int = 1
    witnesses: Mapping[str, str] = field(default_factory=dict)
    app_hosts: Mapping[str, str] = field(default_factory=dict)
    app_port: int = APP_PORT

    def __post_init__(self) -> None:
        if bool(self.zones) == bool(self.subnet):
            raise PlanError("a cluster has either machines or containers")
        if not 1 <= self.nodes <= NODES_MAX:
            raise PlanError(f"--nodes {self.nodes}: choose 1 to {NODES_MAX}")
        for option, last in (("--port", self.node_ports[-1]), ("--router-port", self.router_port)):
            if last + BUS_OFFSET > PORT_MAX:
                raise PlanError(f"{option}: port {last} is too high for its bus port, {BUS_OFFSET} higher")
        if self.router_port in self.node_ports or is_beside_bus(self.router_port, self.node_ports):
            raise PlanError(f"--router-port {self.router_port}: it or its bus collides with a node's ports")
        self._check_routers()
        self._check_hosts()
        if self.subnet:
            try:
                IPv4Network(self.subnet)[ROUTER_OFFSET + self.nodes + 1]
            except ValueError, IndexError:
                raise PlanError(
                    f"--subnet {self.subnet}: choose an IPv4 network with addresses for {self.nodes} nodes,"
                    f" such as {SUBNET}"
                ) from None

    def _check_hosts(self) -> None:
        for host in sorted(self.zones.keys() & self.witnesses.keys()):
            raise PlanError(f"{host} cannot be in both machines and witnesses")

    def _check_routers(self) -> None:
        check_router_count(self.routers)
        for port in self.own_ports:
            if (
                port in self.node_ports
                or is_beside_bus(port, self.node_ports)
                or port + BUS_OFFSET > PORT_MAX
            ):
                raise PlanError(
                    f"--routers {self.routers}: they need the ports {self.own_ports[0]} to"
                    f" {self.own_ports[-1]} and their buses; choose another --port or --router-port"
                )

    @property
    def voting_hosts(self) -> dict[str, str]:
        """The zones of the machines and the witnesses."""
        return {**self.zones, **self.witnesses}

    @property
    def hosts(self) -> dict[str, str]:
        """The zones of all hosts. The machines come first."""
        voting = self.voting_hosts
        return voting | {host: zone for host, zone in self.app_hosts.items() if host not in voting}

    @property
    def own_ports(self) -> range:
        """One for each router of a machine; none for a lone router."""
        first = self.router_port + OWN_PORTS_OFFSET
        return range(first, first + self.routers if self.routers > 1 else first)

    @property
    def node_ports(self) -> range:
        return range(self.port, self.port + self.nodes)

    def members(self, addresses: Mapping[str, str]) -> list[Member]:
        """The nodes and the routers of each host. `addresses`: the IP address of each."""
        ports: list[tuple[Kind, int]] = [("router", self.router_port)]
        ports += [("node", port) for port in self.node_ports]
        if self.subnet:
            first = IPv4Network(self.subnet)[ROUTER_OFFSET]
            return [
                Member(kind, CONTAINERS, Address(str(first + index), port), "", 0)
                for index, (kind, port) in enumerate(ports)
            ]
        members: list[Member] = []
        for host, zone in self.hosts.items():
            router, *nodes = (
                Member(kind, host, Address(addresses[host], port), zone, index)
                for index, (kind, port) in enumerate(ports)
            )
            if host in self.app_hosts:
                router = replace(
                    router, local_port=self.app_port, is_on_voting_host=host in self.voting_hosts
                )
            members += self._routers_for(router)
            if host in self.zones:
                members += nodes
        return members

    def _routers_for(self, lone: Member) -> Iterator[Member]:
        if not self.own_ports:
            yield lone
        for number, port in enumerate(self.own_ports):
            address = Address(lone.address.host, port) if number else lone.address
            yield replace(lone, address=address, index=-number, shared_port=self.router_port, own_port=port)


def seeds_of(members: Sequence[Member]) -> list[Address]:
    """The members that all others join: one node at each of the first few IP addresses."""
    first: dict[str, Address] = {}
    for member in members:
        if member.kind == "node":
            first.setdefault(member.address.host, member.address)
    return list(first.values())[:SEEDS_MAX]


def parse_tls_names(words: Sequence[str]) -> list[str]:
    """The DNS names and IP addresses in these words, as a certificate has them. Raises PlanError."""
    names = []
    for word in " ".join(words).replace(",", " ").split():
        try:
            name = str(ip_address(word))
        except ValueError:
            name = word.lower().removesuffix(".")
            if not _HOST_NAME.fullmatch(name.removeprefix("*.")) or ".." in name:
                raise PlanError(
                    f"the TLS name {word!a}: give a DNS name or an IP address, without a port"
                ) from None
        names.append(name)
    return list(dict.fromkeys(names))


def parse_hosts(words: Sequence[str]) -> dict[str, str]:
    """Zones by host, from words such as `10.0.0.1=a` or `one,two`; '' where no zone is given.

    Raises:
        PlanError: a word is not a host, or a host is repeated.
    """
    zones: dict[str, str] = {}
    for word in " ".join(words).replace(",", " ").split():
        host, equals, zone = word.partition("=")
        try:
            host = str(ip_address(host.removeprefix("[").removesuffix("]")))
        except ValueError:
            host = host.lower()
            if not _HOST_NAME.fullmatch(host):
                raise PlanError(
                    f"{word if word.isascii() else ascii(word)}: write a machine as HOST or HOST=ZONE, with a"
                    " name or an IP address, and without a user or a port"
                ) from None
        if equals and not _ZONE.fullmatch(zone):
            raise PlanError(f"{word}: a zone has 1 to 64 letters, digits, dots and hyphens")
        if host in zones:
            raise PlanError(f"{host} is named twice")
        zones[host] = zone
    return zones
