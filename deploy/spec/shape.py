"""The cluster that `grapevine up` starts: its options, completed from cluster.json or the defaults."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from client.ports import BUS_OFFSET, LOCAL_HOST, is_free, reserve_ports
from client.topology import EndpointPorts
from deploy.local.access.tls_files import ca_file
from deploy.local.ports import ROUTER_PORT, PortTaken, choose_router_port, has_running_router
from deploy.local.record import ClusterRecord
from deploy.spec.endpoint_ports import NOWHERE, choose_endpoints
from deploy.spec.plan import (
    ENDPOINT_PARAMETERS,
    MEMCACHED,
    PORT_MAX,
    ClusterKind,
    ClusterPlan,
    PlanError,
    refuse_own_to_each,
)
from deploy.spec.settings import by_key, with_changes
from node.config.s3_url import Location

SHARDS: Final = 3
REPLICAS: Final = 1
PORT: Final = 7000
MEMCACHED_NODES: Final = 1
MEMCACHED_PORT: Final = 11211
NO_ROUTER: Final = 0
ANY_PORT: Final = 0


@dataclass(frozen=True, slots=True)
class UpOptions:
    """The command's options; None for one that was not given."""

    directory: Path
    shards: int | None = None
    replicas: int | None = None
    port: int | None = None  # ANY_PORT: free ports for all processes
    router_port: int | None = None  # NO_ROUTER: none wanted
    settings: tuple[str, ...] = ()  # changes to the record's
    restart: bool = True
    log_bytes_max: int | None = None  # per process; 0: no limit
    zones: tuple[str, ...] = ()  # empty: keep the record's
    cluster_mode: bool | None = None
    endpoints: EndpointPorts = NOWHERE  # requested ports, with cluster mode disabled; 0: any free one
    auth: bool = False  # require a password from now on
    engine: str | None = None
    threads: int | None = None  # with MEMCACHED: processes behind one address
    routers: int | None = None  # behind the same ports
    memcached_port: int | None = None  # of the router; 0: none
    tls: bool = False  # require TLS on all connections from now on
    encrypts: bool = False  # encrypt files on disk from now on
    restore: tuple[Location, ...] = ()  # the backup that a new cluster begins with
    host: str | None = None  # the first address, if each process gets its own
    fork: bool = False  # fork the processes from a preloaded one
    drop_in: bool = False  # a new cluster gets the preset of drop_in.py
    config_file: Path | None = None  # `settings` has its shared parameters
    file_settings: tuple[str, ...] = ()  # those of `settings` that only the file gives
    dry_run: bool = False  # only check the options, and describe the cluster

    @property
    def typed_settings(self) -> tuple[str, ...]:
        """Those of `settings` that are not just lines of the file."""
        return tuple(each for each in self.settings if each not in self.file_settings)


def resolve(options: UpOptions, record: ClusterRecord | None, free_router_port: int) -> ClusterRecord:
    """The cluster to start: the options, completed from the record or the defaults.

    Args:
        record: the directory's record. The nodes' state files hold the same shape.
        free_router_port: the router's port, if no option or record gives one.
    Raises:
        PlanError: the options contradict the record, or describe an impossible cluster.
    """
    refuse_own_to_each(options.settings)  # only new ones: a failed start may have left one in the record

    if record is not None:
        _refuse_contradictions(options, record)
        wanted = _existing_cluster(options, record, free_router_port)
    elif options.engine == MEMCACHED:
        wanted = _new_memcached_nodes(options)
    else:
        wanted = _new_cluster(options, free_router_port)

    # An existing memcached port keeps its TLS setting, unless --tls is given.
    serves_memcached = record is not None and (record.memcached_port or record.kind is ClusterKind.MEMCACHED)
    if options.tls or not serves_memcached:
        wanted = replace(wanted, memcached_tls=options.tls or ca_file(options.directory).exists())

    wanted.plan(options.directory)  # refuses an impossible cluster
    return wanted


def _new_cluster(options: UpOptions, free_router_port: int) -> ClusterRecord:
    _check_threads(options, options.engine, threaded=False)
    plain = options.cluster_mode is False
    wanted = ClusterRecord(
        shards=_given_or(options.shards, 1 if plain else SHARDS),
        replicas=_given_or(options.replicas, REPLICAS),
        port=_given_or(options.port, PORT),
        router_port=_given_or(options.router_port, free_router_port),
        settings=options.settings,
        zones=options.zones,
        host=options.host or "",
        memcached_port=options.memcached_port or 0,
    )
    if plain:
        wanted = replace(wanted, plain=True, endpoints=choose_endpoints(options.endpoints, NOWHERE, wanted))
    return wanted


def _new_memcached_nodes(options: UpOptions) -> ClusterRecord:
    threads = _given_or(options.threads, 1)
    _check_threads(options, MEMCACHED, threaded=threads != 1)
    asks_for_processes = options.replicas or options.router_port
    needs_cluster = asks_for_processes or options.cluster_mode is not None or options.restore
    if needs_cluster:
        raise PlanError(
            "--engine memcached: its nodes have no replicas, no router, no cluster mode and no backups"
        )

    wanted = ClusterRecord(
        shards=_given_or(options.shards, MEMCACHED_NODES),
        replicas=0,
        port=_given_or(options.port, MEMCACHED_PORT),
        router_port=NO_ROUTER,
        settings=options.settings,
        zones=options.zones,
        host=options.host or "",
        engine=MEMCACHED,
    )
    return wanted if threads == 1 else one_address(wanted, threads)


def _existing_cluster(options: UpOptions, record: ClusterRecord, free_router_port: int) -> ClusterRecord:
    usual_router_port = NO_ROUTER if record.router_port == NO_ROUTER else free_router_port
    wanted = replace(
        record,
        router_port=_given_or(options.router_port, usual_router_port),
        own_ports=() if options.router_port == NO_ROUTER else record.own_ports,
        settings=with_changes(record.settings, options.settings),
        zones=options.zones or record.zones,
        memcached_port=_given_or(options.memcached_port, record.memcached_port),
    )
    if record.plain or record.endpoints is not None:
        endpoints = choose_endpoints(options.endpoints, record.endpoints or NOWHERE, wanted)
        wanted = replace(wanted, endpoints=endpoints)
    return wanted


def _refuse_contradictions(options: UpOptions, record: ClusterRecord) -> None:
    """Raises PlanError for an option that only a new cluster could follow."""
    threaded = record.kind is ClusterKind.THREADS
    engine = MEMCACHED if record.kind.is_memcached else record.engine
    if options.engine not in (None, engine):
        raise PlanError(
            f"--engine {options.engine}: the nodes in {options.directory} are for {engine} clients; leave"
            " the option out, or choose another --dir"
        )
    _check_threads(options, engine, threaded=threaded)

    for option, asked, known in (
        ("--shards", options.shards, record.shards),
        ("--replicas", options.replicas, record.replicas),
        ("--port", options.port, record.memcached_port if threaded else record.port),
        ("--threads", options.threads, record.routers),
        ("--host", options.host, record.host or LOCAL_HOST),
    ):
        if asked not in (None, known):
            raise PlanError(
                f"{option} {asked}: the cluster in {options.directory} has {option} {known}; "
                "leave the option out, or choose another --dir for a new cluster"
            )

    if options.cluster_mode not in (None, not record.plain):
        raise PlanError(
            f"--cluster-mode: in {options.directory} it is {'disabled' if record.plain else 'enabled'}; leave"
            " the option out. grapevine enable-cluster makes a running group a cluster"
        )


def _check_threads(options: UpOptions, engine: str | None, *, threaded: bool) -> None:
    if options.threads is not None and engine != MEMCACHED:
        raise PlanError(f"--threads {options.threads}: requires --engine memcached")
    if threaded and (options.shards, options.memcached_port) != (None, None):
        raise PlanError("--threads: all threads share one address; omit --nodes and --memcached-port")


def _given_or(option: int | None, default: int) -> int:
    return default if option is None else option


def one_address(cache: ClusterRecord, threads: int) -> ClusterRecord:
    """Spreads a cache over cores: one shard and one router per thread. The routers share its port."""
    first = cache.port + 1
    return replace(
        cache,
        shards=threads,
        port=first,
        router_port=first + threads,
        memcached_port=cache.port,
        routers=threads,
        engine="redis",
    )


def with_free_ports(options: UpOptions) -> UpOptions:
    """Chooses every port of a new cluster that no option or setting names.

    Raises:
        PlanError: the options describe an impossible cluster.
        PortTaken: the machine has too few free ports.
    """
    # Only the number of processes matters here, so no named port may collide with the default ones.
    bare = replace(options, port=None, router_port=None, memcached_port=None, endpoints=NOWHERE, settings=())
    plan = resolve(bare, None, ROUTER_PORT).plan(options.directory)

    settings = by_key(options.settings)
    named = {options.router_port, options.memcached_port, *options.endpoints.ports()}
    named |= {int(value) for name, value in settings.items() if name.endswith("-port") and value.isdecimal()}
    # A named port may have a bus port, and must not be the bus port of a chosen one.
    avoided = {port + offset for port in named if port for offset in (-BUS_OFFSET, 0, BUS_OFFSET)}

    # With --host or --threads, the ports on both sides of --port are in use too.
    node_count = plan.node_count + 2
    port_count = node_count + plan.routers + len(ENDPOINT_PARAMETERS)
    try:
        ports = reserve_ports(port_count)
        while avoided.intersection(ports):
            ports = reserve_ports(port_count)
    except (OSError, ValueError) as error:
        raise PortTaken(
            f"--port 0 finds no ports for {plan.node_count} nodes ({error}): name a port"
        ) from None

    options = replace(options, port=ports[1])
    if options.engine == MEMCACHED or options.router_port == NO_ROUTER:
        return options
    if not options.host:  # there, the router's ports follow from --port
        options = replace(options, router_port=options.router_port or ports[node_count])
    if not plan.plain:
        return options

    free = (0, 0, ports[-1]) if options.host else ports[-len(ENDPOINT_PARAMETERS) :]
    wishes = zip(ENDPOINT_PARAMETERS, options.endpoints.ports(), free, strict=True)
    chosen = (asked or (0 if name in settings else port) for name, asked, port in wishes)
    return replace(options, endpoints=EndpointPorts(*chosen))


def find_router_port(options: UpOptions, record: ClusterRecord | None, running: Container[str]) -> int:
    """A free port for the router, if one is wanted and the options name none."""
    if record is not None and record.kind is ClusterKind.THREADS:
        return record.router_port
    if MEMCACHED in (options.engine, None if record is None else record.engine):
        return NO_ROUTER
    had_no_router = record is not None and record.router_port == NO_ROUTER
    if options.router_port is not None or had_no_router:
        return NO_ROUTER

    if record is not None and _keeps_router_port(record, options.directory, running):
        return record.router_port

    first = options.port or (record.port if record else PORT)
    plain = options.cluster_mode is False if record is None else record.plain
    if options.host:  # the router has its own address, so the port is free
        return first - 1 if plain else first  # with cluster mode disabled, `first` forwards to the primary

    shards = options.shards or (record.shards if record else 1 if plain else SHARDS)
    replicas = (record.replicas if record else REPLICAS) if options.replicas is None else options.replicas
    # The plan refuses impossible numbers, for which no port can be searched.
    ports = record.ports if record else ()
    nodes = ClusterPlan(shards, replicas, first, NO_ROUTER, options.directory, ports=ports).node_ports

    if plain:  # the usual port is an endpoint for clients, which never use the router's own port
        for each in range(nodes[-1] + 1, PORT_MAX - BUS_OFFSET + 1):
            if each not in options.endpoints.ports() and is_free(each):
                return each
    return choose_router_port(nodes)


def _keeps_router_port(record: ClusterRecord, directory: Path, running: Container[str]) -> bool:
    """Whether the router can have the port of its last start. With --host, that is on its own address."""
    if record.host:
        return True
    return has_running_router(record.plan(directory), running) or is_free(record.router_port)
