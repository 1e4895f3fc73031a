"""Completes the options to a plan: from the existing cluster, or from the defaults.

All of it raises PlanError if the options contradict the cluster, or describe an impossible one, and PortTaken
if the machine has too few free ports.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from client.ports import BUS_OFFSET, LOCAL_HOST
from client.topology import EndpointPorts
from deploy.spec.endpoint_ports import choose_endpoints
from deploy.spec.listeners import ROUTER_PORT, PortTaken
from deploy.spec.options import ANY_PORT, NO_ROUTER, NOWHERE, UpOptions
from deploy.spec.plan import ENDPOINT_PARAMETERS, MEMCACHED, PORT_MAX, ClusterPlan, PlanError, is_beside_bus

if TYPE_CHECKING:
    from deploy.spec.facts import Facts, Ports
    from deploy.spec.settings import SharedSettings

SHARDS: Final = 3
REPLICAS: Final = 1
PORT: Final = 7000
MEMCACHED_NODES: Final = 1
MEMCACHED_PORT: Final = 11211
ROUTER_PORTS_TRIED: Final = 100


def new_plan(facts: Facts, options: UpOptions, settings: SharedSettings) -> ClusterPlan:
    if options.port == ANY_PORT:
        options = _with_free_ports(options, settings, facts.ports)

    plan = replace(_new_nodes(options), settings=settings, processes_conf=facts.processes_conf)
    if plan.is_memcached:
        return plan

    router_port = options.router_port
    if router_port is None:
        router_port = _free_router_port(plan, options.endpoints, facts.ports)
    plan = replace(plan, router_port=router_port, memcached_port=options.memcached_port or 0)
    if plan.plain:
        plan = replace(plan, endpoints=choose_endpoints(options.endpoints, NOWHERE, plan, facts.ports))
    return plan


def existing_plan(facts: Facts, options: UpOptions, settings: SharedSettings) -> ClusterPlan:
    """For a start. The nodes' state files hold the same shape."""
    known = facts.known
    assert known is not None
    _refuse_contradictions(options, known)
    if facts.has_running_router and options.router_port not in (None, known.router_port):
        raise PlanError(
            f"the router of the cluster in {known.directory} still runs on port {known.router_port}: leave"
            f" --router-port and --no-router out, or stop all with grapevine down --dir {known.directory}"
        )

    router_port = options.router_port
    if router_port is None and _keeps_router_port(facts, known):
        router_port = known.router_port
    elif router_port is None:
        router_port = _free_router_port(known, options.endpoints, facts.ports)

    plan = replace(
        known,
        router_port=router_port,
        own_ports=known.own_ports if router_port else (),
        settings=settings,
        zones=options.zones or known.zones,
        memcached_port=_given_or(options.memcached_port, known.memcached_port),
    )
    if known.plain or known.endpoints is not None:
        endpoints = choose_endpoints(options.endpoints, known.endpoints or NOWHERE, plan, facts.ports)
        plan = replace(plan, endpoints=endpoints)
    return plan


def scaled_plan(known: ClusterPlan, shards: int, replicas: int, ports: tuple[int, ...]) -> ClusterPlan:
    """With the nodes at these ports. The processes that stay keep their zones and their ports for HTTP."""
    has_pages = known.router_port and known.settings.get("http-port", "0") != "0"
    return replace(
        known,
        shards=shards,
        replicas=replicas,
        ports=ports,
        first_shards=known.first_shards or known.shards,
        router_index=known.first_router_index if has_pages else known.router_index,
    )


def _new_nodes(options: UpOptions) -> ClusterPlan:
    """Without settings, and without the router of a Redis cluster."""
    if options.engine == MEMCACHED:
        return _new_memcached_nodes(options)

    _check_threads(options, options.engine, threaded=False)
    plain = options.cluster_mode is False
    return ClusterPlan(
        shards=_given_or(options.shards, 1 if plain else SHARDS),
        replicas=_given_or(options.replicas, REPLICAS),
        port=_given_or(options.port, PORT),
        router_port=NO_ROUTER,
        directory=options.directory,
        plain=plain,
        zones=options.zones,
        host=options.host or "",
    )


def _new_memcached_nodes(options: UpOptions) -> ClusterPlan:
    threads = _given_or(options.threads, 1)
    _check_threads(options, MEMCACHED, threaded=threads != 1)
    asks_for_processes = options.replicas or options.router_port
    needs_cluster = asks_for_processes or options.cluster_mode is not None or options.restore
    if needs_cluster:
        raise PlanError(
            "--engine memcached: its nodes have no replicas, no router, no cluster mode and no backups"
        )

    plan = ClusterPlan(
        shards=_given_or(options.shards, MEMCACHED_NODES),
        replicas=0,
        port=_given_or(options.port, MEMCACHED_PORT),
        router_port=NO_ROUTER,
        directory=options.directory,
        zones=options.zones,
        host=options.host or "",
        engine=MEMCACHED,
    )
    return plan if threads == 1 else _at_one_address(plan, threads)


def _at_one_address(cache: ClusterPlan, threads: int) -> ClusterPlan:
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


def _refuse_contradictions(options: UpOptions, known: ClusterPlan) -> None:
    """An option that only a new cluster could follow."""
    engine = MEMCACHED if known.is_memcached else known.engine
    if options.engine not in (None, engine):
        raise PlanError(
            f"--engine {options.engine}: the nodes in {options.directory} are for {engine} clients; leave"
            " the option out, or choose another --dir"
        )
    _check_threads(options, engine, threaded=known.is_threaded)

    port = None if options.port == ANY_PORT else options.port
    for option, asked, present in (
        ("--shards", options.shards, known.shards),
        ("--replicas", options.replicas, known.replicas),
        ("--port", port, known.memcached_port if known.is_threaded else known.port),
        ("--threads", options.threads, known.routers),
        ("--host", options.host, known.host or LOCAL_HOST),
    ):
        if asked not in (None, present):
            raise PlanError(
                f"{option} {asked}: the cluster in {options.directory} has {option} {present}; "
                "leave the option out, or choose another --dir for a new cluster"
            )

    if options.cluster_mode not in (None, not known.plain):
        raise PlanError(
            f"--cluster-mode: in {options.directory} it is {'disabled' if known.plain else 'enabled'}; leave"
            " the option out. grapevine enable-cluster makes a running group a cluster"
        )


def _check_threads(options: UpOptions, engine: str | None, *, threaded: bool) -> None:
    if options.threads is not None and engine != MEMCACHED:
        raise PlanError(f"--threads {options.threads}: requires --engine memcached")
    if threaded and (options.shards, options.memcached_port) != (None, None):
        raise PlanError("--threads: all threads share one address; omit --nodes and --memcached-port")


def _given_or(option: int | None, default: int) -> int:
    return default if option is None else option


def _with_free_ports(options: UpOptions, settings: SharedSettings, machine: Ports) -> UpOptions:
    """Chooses every port of a new cluster that no option or setting names."""
    plan = _new_nodes(replace(options, port=None, router_port=None, memcached_port=None))

    values = settings.values
    named = {options.router_port, options.memcached_port, *options.endpoints.ports()}
    named |= {int(value) for name, value in values.items() if name.endswith("-port") and value.isdecimal()}
    # A named port may have a bus port, and must not be the bus port of a chosen one.
    avoided = {port + offset for port in named if port for offset in (-BUS_OFFSET, 0, BUS_OFFSET)}

    # With --host or --threads, the ports on both sides of --port are in use too.
    node_count = plan.node_count + 2
    port_count = node_count + plan.routers + len(ENDPOINT_PARAMETERS)
    try:
        ports = machine.reserve(port_count)
        while avoided.intersection(ports):
            ports = machine.reserve(port_count)
    except (OSError, ValueError) as error:
        raise PortTaken(
            f"--port 0 finds no ports for {plan.node_count} nodes ({error}): name a port"
        ) from None

    options = replace(options, port=ports[1])
    if plan.is_memcached or options.router_port == NO_ROUTER:
        return options
    if not options.host:  # there, the router's ports follow from --port
        options = replace(options, router_port=options.router_port or ports[node_count])
    if not plan.plain:
        return options

    free = (0, 0, ports[-1]) if options.host else ports[-len(ENDPOINT_PARAMETERS) :]
    wishes = zip(ENDPOINT_PARAMETERS, options.endpoints.ports(), free, strict=True)
    chosen = (asked or (0 if name in values else port) for name, asked, port in wishes)
    return replace(options, endpoints=EndpointPorts(*chosen))


def _keeps_router_port(facts: Facts, known: ClusterPlan) -> bool:
    """A drop-in never moves to the next free port: its clients would stay with the server that has theirs."""
    is_fixed = known.router_port == NO_ROUTER or known.host or known.is_threaded or known.hides_cluster
    return (
        bool(is_fixed) or facts.has_running_router or facts.ports.suits_member(known.router_port, LOCAL_HOST)
    )


def _free_router_port(plan: ClusterPlan, endpoints: EndpointPorts, machine: Ports) -> int:
    if plan.host:  # the router has its own address, so the port is free
        return plan.port - 1 if plan.plain else plan.port  # in a group, `port` forwards to the primary

    nodes = plan.node_ports
    if plan.plain:  # the usual port is an endpoint for clients, which never use the router's own port
        for port in range(nodes[-1] + 1, PORT_MAX - BUS_OFFSET + 1):
            if port not in endpoints.ports() and machine.suits_member(port, LOCAL_HOST):
                return port

    usual = range(ROUTER_PORT, ROUTER_PORT + ROUTER_PORTS_TRIED)
    for port in usual:
        collides = port in nodes or is_beside_bus(port, nodes)
        if not collides and machine.suits_member(port, LOCAL_HOST):
            return port
    raise PortTaken(
        f"no free port for the router from {usual[0]} to {usual[-1]}: choose one with --router-port, or use"
        " --no-router"
    )
