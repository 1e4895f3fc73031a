"""The arguments that a process of a local cluster gets from the plan."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from client.ports import BUS_OFFSET
from deploy.spec.plan import ENDPOINT_PARAMETERS, MEMCACHED, PROXY_PORT, ClusterPlan, ProcessPlan
from node.config.security_parameters import SENT_BY_PROXIES, Renames, rename_pairs
from node.config.service_parameters import OWN_PORT, UNIX_SOCKETS

MEMCACHED_BYTES: Final = 64 << 20  # the default of memcached and ElastiCache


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

    if process.kind == "node" and plan.has_members:
        words += ["--set", "replication-group=yes"] if plan.plain else ["--cluster"]
    if process.kind == "node" and plan.is_memcached:
        words += ["--engine", MEMCACHED]
    for setting in _role_settings(plan, process):
        words += ["--set", setting]

    seed = plan.seed or plan.node_ports[0]
    if process.port != seed and plan.has_members:
        words += ["--join", str(plan.address_of(seed))]

    for key, setting in plan.settings.keyed:
        if _applies(plan, process, key):
            words += ["--set", _own_form(plan, process, key, setting)]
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


def memcached_nodes(plan: ClusterPlan, ports: Sequence[int]) -> str:
    """The value of `memcached-nodes` for the nodes at these ports."""
    return " ".join(str(plan.client_address_of(port)) for port in ports)


def is_outside_dir(path: str) -> bool:
    """Whether a path that starts at a process's `dir` leaves it, so that other processes may share it."""
    return Path(path).is_absolute() or ".." in Path(path).parts


def _role_settings(plan: ClusterPlan, process: ProcessPlan) -> Iterator[str]:
    """What the kind of cluster asks of this process. The user's settings override it."""
    door = "memcached-tls-port" if plan.memcached_tls else "memcached-port"
    if not plan.has_members:
        yield f"{door}={plan.client_address_of(process.port).port}"
        yield f"memcached-nodes={memcached_nodes(plan, plan.node_ports)}"
        yield f"maxmemory={MEMCACHED_BYTES}"
    elif process.kind == "node":
        if plan.is_threaded:  # a dead node must not stop the rest of the cache
            yield f"maxmemory={MEMCACHED_BYTES // plan.shards}"
            yield "cluster-require-full-coverage=no"
    elif plan.endpoints is not None:
        for name, port in zip(ENDPOINT_PARAMETERS, plan.endpoints.ports(), strict=True):
            yield f"{name}={port}"

    if process.kind == "router" and plan.memcached_port:
        yield f"{door}={plan.memcached_port}"
        if plan.is_threaded:
            yield "memcached-port-shared=yes"


def _applies(plan: ClusterPlan, process: ProcessPlan, name: str) -> bool:
    """Whether this process gets the user's setting of that name."""
    if name in UNIX_SOCKETS:  # only one process can listen at a path
        return process == (plan.router() or next(plan.nodes()))
    if process.kind == "router":
        return not name.startswith("tiering-")
    return name != PROXY_PORT or plan.plain


def _own_form(plan: ClusterPlan, process: ProcessPlan, name: str, setting: str) -> str:
    """The user's setting, with a port or a directory that no other process has."""
    value = setting.partition("=")[2]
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
