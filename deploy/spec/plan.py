"""The plan of a local cluster: its processes with their ports, directories and slots.

Only `config` looks at the machine. Shards of one cluster are numbered from 0 here and from 1
on screen. Primaries get the first ports and the replicas follow row by row, so that the ports of a shard are
easy to tell (3 shards with a replica each from 7000):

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

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, fields
from enum import Enum
from ipaddress import AddressValueError, IPv4Address
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from client.errors import Failed
from client.ports import BUS_OFFSET, LOCAL_HOST
from client.topology import Address, EndpointPorts
from deploy.local.access.client_options import ClientOptions
from deploy.local.access.password import shared_config
from deploy.spec.settings import by_key, is_drop_in, key_of
from gossip.slots import SLOT_COUNT
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.config.security_parameters import SENT_BY_PROXIES, Renames, rename_pairs
from node.config.service_parameters import OWN_PORT, UNIX_SOCKETS

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from node.config.config import Config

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
MEMCACHED_BYTES: Final = 64 << 20  # the default of memcached and ElastiCache


class PlanError(Failed, ValueError):
    """The requested cluster cannot exist; the text names the parameter and what to do."""


class ClusterKind(Enum):
    CLUSTER = "shards for cluster clients"
    GROUP = "one shard, with cluster mode disabled"
    DROP_IN = "a proxy in place of one Redis"
    MEMCACHED = "independent memcached nodes"
    THREADS = "one memcached cache on several cores"

    @classmethod
    def of(cls, cluster: ClusterSettings) -> ClusterKind:
        """cluster.json has no field for it, because 0.12 must be able to read that file."""
        if cluster.engine == MEMCACHED:
            return cls.MEMCACHED
        if cluster.routers > 1:
            return cls.THREADS
        if is_drop_in(cluster.settings):
            return cls.DROP_IN
        return cls.GROUP if cluster.plain else cls.CLUSTER

    @property
    def is_memcached(self) -> bool:
        """Whether it was made with --engine memcached."""
        return self in (ClusterKind.MEMCACHED, ClusterKind.THREADS)


@dataclass(frozen=True, slots=True)
class ProcessPlan:
    """One process of the cluster. `shard` is -1 for a router; `primary` is the role at the first start."""

    name: str
    kind: Kind
    port: int
    shard: int = -1
    primary: bool = False


def at_host(host: str) -> str:
    """The -h option of redis-cli; empty for the default host."""
    return "" if host == LOCAL_HOST else f"-h {host} "


def endpoint_hints(
    endpoints: EndpointPorts, node: Address, needs: ClientOptions, host: str = LOCAL_HOST
) -> tuple[str, ...]:
    """Example commands that connect to a replication group.

    `node`: the first node, for a group without a router. `host`: the router's.
    """
    hints = [f"shell    redis-cli {at_host(node.host)}-p {node.port}{needs.shell}"]
    if endpoints.primary:
        hints = [
            f"shell    redis-cli {at_host(host)}-p {endpoints.primary}{needs.shell}",
            f'Python   {needs.imports}import redis; r = redis.Redis(host="{host}", port={endpoints.primary}'
            f"{needs.python})",
        ]
    if endpoints.reader:
        hints[0] += f"   (reads only: {endpoints.reader})"
    if endpoints.sentinel:
        hints.append(sentinel_hint(Address(host, endpoints.sentinel), needs))
    return tuple(hints)


def sentinel_hint(address: Address, needs: ClientOptions, name: str = "mymaster") -> str:
    """The line that follows the example for Python, for a Sentinel port with this master name."""
    arguments = f'[("{address.host}", {address.port})]{needs.python}'
    if needs.tls:
        certificate = ', "ssl_certfile": "CLIENT.crt", "ssl_keyfile": "CLIENT.key"' * needs.certificate
        arguments += f', sentinel_kwargs={{"ssl": True{certificate}}}'
    return f'         or redis.Sentinel({arguments}).master_for("{name}")'


def proxy_port_in(settings: Sequence[str]) -> int:
    """The router's port for plain clients; 0 if it has none."""
    value = by_key(settings).get(PROXY_PORT, "")
    return int(value) if value.isdecimal() else 0


def describe_data(settings: Sequence[str]) -> str:
    """One line for the user on whether the data survives a restart with these settings."""
    last = by_key(settings)
    if last.get("appendonly", "no").lower() == "yes":
        return "data     in memory, and on disk in a log (appendonly yes)"

    rules = last.get("save", DEFAULT_SAVE_RULES).strip('"')
    if rules and last.get("dbfilename") != "":
        return f"data     in memory, and in periodic snapshots (save {rules})"

    if last.get("tiering-dir"):
        return "data     in memory and tiering-dir, until a node stops; --set appendonly=yes keeps it"
    return "data     in memory only; --set appendonly=yes keeps it on disk as well"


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
    settings: tuple[str, ...] = ()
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

    def plan(self, directory: Path) -> ClusterPlan:
        """Raises PlanError for an impossible cluster."""
        shared = {each.name: getattr(self, each.name) for each in fields(ClusterSettings)}
        return ClusterPlan(directory=directory, **shared)


@dataclass(frozen=True, slots=True)
class ClusterPlan(ClusterSettings):
    """The processes that such a cluster has in a directory.

    Attributes:
        seed: the port of the node that new ones join; 0 for the first node.
        values: the last of `settings` for each key. Read settings here, or typed and complete with `config`.
    """

    directory: Path
    seed: int = field(default=0, kw_only=True)
    kind: ClusterKind = field(init=False)
    values: Mapping[str, str] = field(init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "kind", ClusterKind.of(self))
        object.__setattr__(self, "values", by_key(self.settings))

        needs_cluster = self.replicas or self.router_port or self.plain
        if self.kind is ClusterKind.MEMCACHED and needs_cluster:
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

    def config(self) -> Config:
        """What all processes share: DIR/processes.conf as it is now, then `settings`. Raises ConfigError."""
        return shared_config(self.directory, self.settings, is_memcached=self.kind.is_memcached)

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
        return self.values.get("router-mode") == "proxy"

    @property
    def proxy_port(self) -> int:
        """The router's port for plain clients; 0 if it has none."""
        return self.router_port and proxy_port_in(self.settings)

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
        if self.kind is ClusterKind.MEMCACHED:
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


def is_outside_dir(path: str) -> bool:
    """Whether a path that starts at a process's `dir` leaves it, so that other processes may share it."""
    return Path(path).is_absolute() or ".." in Path(path).parts


def is_beside_bus(router_port: int, node_ports: Sequence[int]) -> bool:
    """Whether the router's port is a node's bus port, or the reverse."""
    return router_port - BUS_OFFSET in node_ports or router_port + BUS_OFFSET in node_ports


def memcached_nodes(plan: ClusterPlan, ports: Sequence[int]) -> str:
    """The value of `memcached-nodes` for the nodes at these ports."""
    return " ".join(str(plan.client_address_of(port)) for port in ports)


def node_arguments(plan: ClusterPlan, process: ProcessPlan) -> list[str]:
    """The arguments after `grapevine` for this process.

    All processes join a single seed. With several seeds, a fast router could join a node that is still alone.
    That node would then be in a cluster already, and could not join the others. At later starts the seed
    hardly matters, because the state files list all members.
    """
    address = plan.address_of(process.port)
    port = plan.listening_port(process)
    words = [process.kind, "--port", str(port), "--dir", str(plan.process_directory(process))]
    if plan.host:
        # Announce the address: connections between loopback addresses come from 127.0.0.1, which no process
        # has.
        words += ["--bind", address.host, "--set", f"cluster-announce-ip={address.host}"]

    if process.kind == "node" and plan.kind is not ClusterKind.MEMCACHED:
        words += ["--set", "replication-group=yes"] if plan.plain else ["--cluster"]
    if process.kind == "node" and plan.kind.is_memcached:
        words += ["--engine", MEMCACHED]
    for setting in _role_settings(plan, process):
        words += ["--set", setting]

    seed = plan.seed or plan.node_ports[0]
    if process.port != seed and plan.kind is not ClusterKind.MEMCACHED:
        words += ["--join", str(plan.address_of(seed))]

    for setting in plan.settings:
        if _applies(plan, process, key_of(setting)):
            words += ["--set", _own_form(plan, process, setting)]
    if zone := plan.zone_of(process):
        words += ["--set", f"zone={zone}"]
    if process.kind == "router" and plan.own_ports:
        for name, value in sharing_settings(process.port, is_first=not plan.is_further_router(process)):
            words += ["--set", f"{name}={value}"]
    return words


def sharing_settings(own_port: int, *, is_first: bool) -> Iterator[tuple[str, str]]:
    """The parameters of a router that shares its machine's ports. They override the user's."""
    yield OWN_PORT, str(own_port)
    if not is_first:
        yield "cluster-port", str(own_port + BUS_OFFSET)
        yield "router-votes", "no"
        yield "sentinel-port", "0"


def refuse_own_to_each(settings: Iterable[str]) -> None:
    """Raises PlanError for a setting that the processes cannot share."""
    if setting := next((each for each in settings if key_of(each) in OWN_TO_EACH), None):
        raise PlanError(f"--set {setting}: each process has its own; leave it out, and see --port and --dir")


def check_router_count(count: int) -> None:
    """Raises PlanError for a wrong value of --routers."""
    if not 1 <= count <= ROUTERS_MAX:
        raise PlanError(f"--routers {count}: choose 1 to {ROUTERS_MAX}")


def _role_settings(plan: ClusterPlan, process: ProcessPlan) -> Iterator[str]:
    """What the kind of cluster asks of this process. The user's settings override it."""
    door = "memcached-tls-port" if plan.memcached_tls else "memcached-port"
    if plan.kind is ClusterKind.MEMCACHED:
        yield f"{door}={plan.client_address_of(process.port).port}"
        yield f"memcached-nodes={memcached_nodes(plan, plan.node_ports)}"
        yield f"maxmemory={MEMCACHED_BYTES}"
    elif process.kind == "node":
        if plan.kind is ClusterKind.THREADS:  # a dead node must not stop the rest of the cache
            yield f"maxmemory={MEMCACHED_BYTES // plan.shards}"
            yield "cluster-require-full-coverage=no"
    elif plan.endpoints is not None:
        for name, port in zip(ENDPOINT_PARAMETERS, plan.endpoints.ports(), strict=True):
            yield f"{name}={port}"

    if process.kind == "router" and plan.memcached_port:
        yield f"{door}={plan.memcached_port}"
        if plan.kind is ClusterKind.THREADS:
            yield "memcached-port-shared=yes"


def _applies(plan: ClusterPlan, process: ProcessPlan, name: str) -> bool:
    """Whether this process gets the user's setting of that name."""
    if name in UNIX_SOCKETS:  # only one process can listen at a path
        return process == (plan.router() or next(plan.nodes()))
    if process.kind == "router":
        return not name.startswith("tiering-")
    return name != PROXY_PORT or plan.plain


def _own_form(plan: ClusterPlan, process: ProcessPlan, setting: str) -> str:
    """The user's setting, with a port or a directory that no other process has."""
    name, value = key_of(setting), setting.partition("=")[2]
    opens_pages = name == "http-port" and value.isdecimal() and int(value) > 0
    if opens_pages:
        return f"http-port={int(value) + plan.http_offset(process)}"

    is_behind_proxy = process.kind == "node" and plan.router_port and plan.carries
    if name == "rename-command" and is_behind_proxy:
        pairs = [pair for pair in rename_pairs(value) if pair[0].lower() not in SENT_BY_PROXIES]
        return f"rename-command={' '.join(map(Renames().join, pairs))}"

    if name == "tiering-dir" and is_outside_dir(value):
        return f"tiering-dir={Path(value, process.name)}"
    return setting
