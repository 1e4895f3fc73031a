"""The plan of a local cluster: its processes with their ports, directories and slots.

Shards are numbered from 0 here and from 1 on screen. Primaries get the first ports and the replicas follow
row by row, so that the ports of a shard are easy to tell (3 shards with a replica each from 7000):

    shard      1      2      3
    primary  7000   7001   7002
    replica  7003   7004   7005

With `host` each process has an address of its own instead, and all nodes listen at the same port. A node's
"port" is then only an identifier, which also gives the offset of its address from the first
one (host 127.1.0.1, port 6379):

    router 127.1.0.1:6379    node-6380 127.1.0.2:6379    node-6381 127.1.0.3:6379

Memcached nodes do not form a cluster. Each is its own shard, without slots, replicas or a router. The
launcher polls its port for Redis clients, which is 10000 higher.

Several routers share `router_port` and the other ports for clients. Each then has a port of its own, for
members and tools. The first keeps its name and its bus port, and only it may vote.

These roles apply only to the first start. A failover changes them, and the launcher never restores them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field, fields
from functools import cached_property
from ipaddress import AddressValueError, IPv4Address
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

from client.errors import Failed
from client.ports import BUS_OFFSET, LOCAL_HOST
from client.topology import Address, EndpointPorts
from deploy.spec.settings import NO_SETTINGS, SharedSettings
from foundation.slots import SLOT_COUNT
from node.config.config import Config, ConfigError
from node.config.namespace_definitions import check_typed_lines
from node.config.parameter_kinds import BadValue
from node.config.retired import RETIRED, is_default, replacement_of
from node.config.service_parameters import OWN_PORT

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView

PORT_MAX = 65_535
SHARDS_MAX = 500
REPLICAS_MAX = 5
ROUTERS_MAX: Final = 32  # on one machine; each keeps connections to all others
OWN_PORTS_OFFSET: Final = 21  # from the shared port: 6400 for 6379, whose neighbours other servers may want
HOSTS_NAMED: Final = 64  # a certificate names addresses in such blocks, to have spares for later nodes

OWN_TO_EACH: Final = (
    "port",
    "memcached-port",
    "memcached-tls-port",
    "dir",
    "cluster-port",
    "cluster-announce-port",
    "cluster-announce-bus-port",
    "tls-port",
    "cluster-announce-tls-port",
    "join",
    OWN_PORT,
    "router-votes",
)
"""Parameters that must differ between processes."""

ENDPOINT_PARAMETERS: Final = ("router-primary-port", "router-reader-port", "sentinel-port")

PROXY_PORT: Final = "router-proxy-port"

Kind = Literal["node", "router"]
MEMCACHED: Final = "memcached"

PROCESSES_CONF: Final = "processes.conf"
type ProcessesConf = tuple[str, ...] | ConfigError
"""The lines of that file, or why it cannot be read. Every process reads it before the cluster's settings."""


class PlanError(Failed, ValueError):
    """The requested cluster cannot exist; the text names the parameter and what to do."""


@dataclass(frozen=True, slots=True)
class ProcessPlan:
    """One process of the cluster. `shard` is -1 for a router; `primary` is the role at the first start."""

    name: str
    kind: Kind
    port: int
    shard: int = -1
    primary: bool = False


@dataclass(frozen=True, slots=True)
class ClusterSettings:
    """`shards` x (1 + `replicas`) nodes from `port` on and, unless `router_port` is 0, a router.

    Attributes:
        settings: `name=value` for every process, as with --set.
        zones: the processes are spread over these. A shard's copies get different ones if possible.
            A list that repeats a name gives the zone of each process, in their order; later ones take turns.
        endpoints: the router's ports for clients without cluster support.
        plain: cluster mode is disabled.
        ports: the nodes' ports in ascending order, after scaling. Empty: consecutive from `port`.
        first_shards: the number of shards at the first start, which determines zones; 0: `shards`.
        host: the first address, if each process has its own; '' if all use 127.0.0.1.
        engine: `redis`, or `memcached` for independent memcached nodes.
        memcached_port: the routers' port that serves the whole cluster to memcached clients; 0: none.
        routers: for --threads, the number of routers, from `router_port` on. They share `memcached_port`.
        memcached_tls: memcached clients use TLS.
        router_index: the first router's position, fixed when the nodes first change; 0: after the last node.
        own_ports: one for each router that shares `router_port`; empty for a router that has it alone.
    """

    shards: int
    replicas: int
    port: int
    router_port: int
    _: KW_ONLY
    settings: SharedSettings = NO_SETTINGS
    zones: tuple[str, ...] = ()
    endpoints: EndpointPorts | None = None
    plain: bool = False
    ports: tuple[int, ...] = ()
    first_shards: int = 0
    host: str = ""
    engine: str = "redis"
    memcached_port: int = 0
    routers: int = 1
    memcached_tls: bool = False
    router_index: int = 0
    own_ports: tuple[int, ...] = ()

    @property
    def has_members(self) -> bool:
        """Whether the nodes know each other. Independent memcached nodes do not."""
        return self.engine != MEMCACHED

    @property
    def is_threaded(self) -> bool:
        """Whether it is one memcached cache on several cores."""
        return self.routers > 1

    @property
    def is_memcached(self) -> bool:
        """Whether it was made with --engine memcached."""
        return self.is_threaded or not self.has_members

    @property
    def hides_cluster(self) -> bool:
        """Whether its router looks like one Redis, which makes it a drop-in."""
        return self.settings.hides_cluster and not self.is_memcached

    @property
    def proxy_port(self) -> int:
        """The router's port for plain clients; 0 if it has none."""
        value = self.settings.get(PROXY_PORT)
        return int(value) if self.router_port and value.isdecimal() else 0

    @property
    def router_count(self) -> int:
        """The value of --routers."""
        return len(self.own_ports) or 1

    def shape(self) -> dict[str, Any]:
        """The fields that a plan and a record share."""
        return {each.name: getattr(self, each.name) for each in fields(ClusterSettings)}


@dataclass(frozen=True)
class ClusterPlan(ClusterSettings):
    """The processes that such a cluster has in a directory.

    Attributes:
        seed: the port of the node that new ones join; 0 for the first node.
    """

    directory: Path
    seed: int = field(default=0, kw_only=True)
    processes_conf: ProcessesConf = field(default=(), kw_only=True, repr=False)

    def __post_init__(self) -> None:
        needs_cluster = self.replicas or self.router_port or self.plain
        if needs_cluster and not self.has_members:
            raise PlanError("--engine memcached: its nodes have no replicas, no router and no cluster mode")
        if self.plain and self.shards != 1:
            raise PlanError(f"--shards {self.shards}: with cluster mode disabled there is one shard")
        if self.memcached_port and (self.plain or not self.router_port):
            raise PlanError(f"--memcached-port {self.memcached_port}: requires a router")

        for setting in self.settings:
            if "=" not in setting[1:]:
                raise PlanError(f"--set {setting}: write it as name=value")
        if "" in self.zones:
            raise PlanError(f"--zones {','.join(self.zones)}: give names, separated by commas")
        if not 1 <= self.shards <= SHARDS_MAX:
            raise PlanError(f"--shards {self.shards}: choose 1 to {SHARDS_MAX}")
        if not 0 <= self.replicas <= REPLICAS_MAX:
            raise PlanError(f"--replicas {self.replicas}: choose 0 to {REPLICAS_MAX}")

        highest = PORT_MAX - BUS_OFFSET - self.node_count + 1
        if not 1 <= self.port <= highest:
            raise PlanError(
                f"--port {self.port}: choose 1 to {highest} ({self.node_count} nodes, each with its bus on "
                f"its port + {BUS_OFFSET})"
            )
        if not 0 <= self.router_port <= PORT_MAX - BUS_OFFSET:
            raise PlanError(f"--router-port {self.router_port}: choose 1 to {PORT_MAX - BUS_OFFSET}")

        if self.host:
            self._check_host()

    def _check_host(self) -> None:
        try:
            IPv4Address(self.host) + self.node_count
        except AddressValueError:
            raise PlanError(
                f"--host {self.host}: choose an IPv4 address of this machine with {self.node_count} more"
                " addresses after it, such as 127.1.0.1"
            ) from None
        # Nodes share one port here, but the plan and their directories still number them by port.
        if clashes := sorted(set(self.router_ports).intersection(self.node_ports)):
            raise PlanError(
                f"--router-port {clashes[0]}: with --host, {self.node_ports[0]} to {self.node_ports[-1]}"
                " identify the nodes: choose another port"
            )

    @cached_property
    def config(self) -> Config:
        """What all processes share: processes.conf, then `settings`. Raises ConfigError."""
        return self.config_with(self.settings)

    def config_with(self, settings: Sequence[str]) -> Config:
        """As `config`, with these in place of the plan's settings."""
        return shared_config(self.directory, self.processes_conf, settings, is_memcached=self.is_memcached)

    @property
    def node_count(self) -> int:
        return len(self.ports) or self.shards * (1 + self.replicas)

    @property
    def node_ports(self) -> Sequence[int]:
        return self.ports or range(self._first_port, self._first_port + self.node_count)

    @property
    def router_ports(self) -> Sequence[int]:
        """The ports that lead to routers. Each has a bus port above it."""
        if not self.router_port:
            return ()
        return (*range(self.router_port, self.router_port + self.routers), *self.own_ports)

    @property
    def carries(self) -> bool:
        """Whether the router is a proxy."""
        return self.settings.get("router-mode") == "proxy"

    @property
    def certified_hosts(self) -> list[str]:
        """The addresses from `host` on that the cluster's certificate must name."""
        blocks = (self.node_ports[-1] - self.port) // HOSTS_NAMED + 1 if self.host else 0
        return [str(IPv4Address(self.host) + number) for number in range(blocks * HOSTS_NAMED)]

    @property
    def _first_port(self) -> int:
        return self.port + bool(self.host)

    def address_of(self, port: int) -> Address:
        """The address for the Redis protocol of the process that has this port in the plan."""
        address = self.client_address_of(port)
        if not self.has_members:
            return Address(address.host, address.port + BUS_OFFSET)
        return address

    def client_address_of(self, port: int) -> Address:
        """The address that the clients of this process use."""
        if not self.host:
            return Address(LOCAL_HOST, port)
        if port in self.router_ports:
            return self.router_address(port)
        return Address(str(IPv4Address(self.host) + (port - self.port)), self.port)

    def listed_addresses(self, views: Iterable[NodeView]) -> dict[int, Address]:
        """Each node's address in CLUSTER NODES, by port. `views`: of any members that answer.

        Nodes that share the loopback address announce another one if `bind` admits other machines.
        """
        own = (line.address.host for view in views for line in view.lines if "myself" in line.flags)
        host = "" if self.host else next(own, "")
        return {port: Address(host, port) if host else self.address_of(port) for port in self.node_ports}

    def router_address(self, port: int) -> Address:
        """Where clients reach one of the router's ports."""
        return Address(self.host or LOCAL_HOST, port)

    def nodes(self) -> Iterator[ProcessPlan]:
        for index, port in enumerate(self.node_ports):
            shard = index % self.shards
            primary = index < self.shards
            yield ProcessPlan(f"node-{port}", "node", port, shard, primary)

    def router(self) -> ProcessPlan | None:
        """The first router."""
        return next(self.router_processes(), None)

    def router_processes(self) -> Iterator[ProcessPlan]:
        ports = self.own_ports if self.own_ports and self.router_port else self.router_ports
        for index, port in enumerate(ports):
            yield ProcessPlan(f"router-{port if index else self.router_port}", "router", port)

    def is_further_router(self, process: ProcessPlan) -> bool:
        """Whether this is a router that shares the ports of the first."""
        return process.kind == "router" and process.port in self.own_ports[1:]

    def listening_port(self, process: ProcessPlan) -> int:
        """The process's `port`, or its `tls-port`."""
        shares = process.kind == "router" and self.own_ports
        return self.router_port if shares else self.address_of(process.port).port

    def processes(self) -> Iterator[ProcessPlan]:
        yield from self.nodes()
        yield from self.router_processes()

    def zone_of(self, process: ProcessPlan) -> str:
        """The process's zone; '' without zones. A shard's n-th copy is n zones after its primary's."""
        if not self.zones:
            return ""
        index = self.index_of(process)
        names = list(dict.fromkeys(self.zones))
        if len(names) < len(self.zones):
            return self.zones[index] if index < len(self.zones) else names[index % len(names)]
        copy, shard = divmod(index, self.first_shards or self.shards)
        return self.zones[(shard + copy) % len(self.zones)]

    def index_of(self, process: ProcessPlan) -> int:
        """The process's position, from 0. The routers follow the nodes of the first start."""
        if process.kind == "router":
            return self.first_router_index + (0 if self.own_ports else process.port - self.router_port)
        return process.port - self._first_port

    @property
    def first_router_index(self) -> int:
        return self.router_index or self.node_ports[-1] + 1 - self._first_port

    def http_offset(self, process: ProcessPlan) -> int:
        """How far the process's `http-port` is above the given one. Later nodes skip those of the routers.

        Further routers count down from the given one, so that their number moves no node's port.
        """
        if self.is_further_router(process):
            return -self.own_ports.index(process.port)
        index = self.index_of(process)
        if process.kind == "node" and index >= self.first_router_index and self.router_port:
            return index + self.routers
        return index

    def slot_range(self, shard: int) -> tuple[int, int]:
        """First and last slot of a shard: contiguous, sizes differ by one at most."""
        return (shard * SLOT_COUNT // self.shards, (shard + 1) * SLOT_COUNT // self.shards - 1)

    def process_directory(self, process: ProcessPlan) -> Path:
        return self.directory / process.name


def shared_config(
    directory: Path, lines: ProcessesConf, settings: Sequence[str], *, is_memcached: bool = False
) -> Config:
    """The lines of this directory's processes.conf, and then the settings. Raises ConfigError."""
    if isinstance(lines, ConfigError):
        raise lines
    file = directory / PROCESSES_CONF if lines else None
    return Config.load(file, settings, lines=lines, is_memcached=is_memcached, is_stored=True)


def partial_config(
    directory: Path, lines: ProcessesConf, settings: SharedSettings, names: Collection[str]
) -> Config:
    """As `shared_config`, with only these parameters: a later setting may have to correct another."""
    if not isinstance(lines, ConfigError):
        wanted = {*names, "include"}
        lines = tuple(line if wanted.intersection(line.lower().split()[:1]) else "" for line in lines)
    return shared_config(directory, lines, settings.only(names))


def is_beside_bus(router_port: int, node_ports: Sequence[int]) -> bool:
    """Whether the router's port is a node's bus port, or the reverse."""
    return router_port - BUS_OFFSET in node_ports or router_port + BUS_OFFSET in node_ports


def refuse_own_to_each(settings: SharedSettings) -> None:
    """Raises PlanError for a setting that the processes cannot share, or whose parameter is gone."""
    if refused := settings.only(OWN_TO_EACH):
        raise PlanError(
            f"--set {refused[0]}: each process has its own; leave it out, and see --port and --dir"
        )
    for name, text in settings.only(RETIRED).values.items():
        if not is_default(name, text):
            raise PlanError(f"--set {name}={text}: {replacement_of(name, text)}")


def refuse_patterns(typed: SharedSettings) -> None:
    """Raises PlanError for a namespace's prefix that only a stored setting may have."""
    for setting in typed.only({"namespace"}):
        try:
            check_typed_lines(setting.partition("=")[2])
        except BadValue as reason:
            raise PlanError(f"--set {setting}: {reason}") from None


def check_router_count(count: int) -> None:
    """Raises PlanError for a wrong value of --routers."""
    if not 1 <= count <= ROUTERS_MAX:
        raise PlanError(f"--routers {count}: choose 1 to {ROUTERS_MAX}")
