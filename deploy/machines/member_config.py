"""The configuration file of one member of a cluster of `grapevine apply` or `grapevine setup`. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from client.login import MEMBER_USER
from client.ports import BUS_OFFSET
from client.topology import Address
from deploy.installed import CONTAINERS_MACHINE, INSTALLED
from deploy.machines.layout import CONTAINERS, Member
from deploy.spec.arguments import is_outside_dir, sharing_settings
from deploy.spec.plan import PORT_MAX, PROXY_PORT, PlanError
from deploy.spec.settings import SharedSettings
from node.config.config import Config, StartError
from node.config.config_text import parameter_line
from node.config.service_parameters import LOCAL_CONFIG, LOCAL_PORT
from node.config.tiering_parameters import check_tiering
lazy from node.server import Node  # loads the engine

APP_CONFIG: Final = "app.conf"
SENTINEL_PORT: Final = "sentinel-port"

# Parameters that the shared file must not have, and what to use instead.
MANAGED: Final = {
    **dict.fromkeys(("requirepass", "masterauth"), "write the password into the file `password`"),
    **dict.fromkeys(
        ("bind", "member-bind", "join", "cluster-announce-ip", "machine"),
        "it follows from the list of machines",
    ),
    **dict.fromkeys(
        ("port", "tls-port", "cluster-port"), "give --port and --router-port apart from the parameters"
    ),
    **dict.fromkeys(("cluster-announce-port", "cluster-announce-bus-port"), "each process has its own"),
    **dict.fromkeys(("cluster-announce-tls-port", "cluster-announce-hostname"), "each process has its own"),
    **dict.fromkeys(("dir", "logfile", "pidfile", "daemonize"), "the supervisor takes care of that"),
    **dict.fromkeys(("cluster-enabled", "replication-group", "replicaof"), "the machines form a cluster"),
    **dict.fromkeys(("unixsocket", "memcached-unixsocket"), "each process has its own"),
    **dict.fromkeys(("replica-announce-ip", "replica-announce-port"), "each process has its own"),
    **dict.fromkeys(("router-own-port", "router-votes"), "use the key routers of grapevine apply"),
    LOCAL_PORT: "use the keys app-hosts and app-port of grapevine apply",
    LOCAL_CONFIG: "use the keys app-hosts and app-config of grapevine apply",
    "zone": "write a machine as HOST=ZONE",
}
_OF_SETUP: Final = (
    "# Written by grapevine setup. To change parameters, edit its shared.conf and run it again."
)
_OF_APPLY: Final = "# Written by grapevine apply. To change parameters, edit its file and run it again."
_OF_ROUTERS: Final = ("memcached-port", "memcached-tls-port", PROXY_PORT, SENTINEL_PORT)
_OF_NODES: Final = ("tiering-dir", "tiering-max-bytes")
# A node checks these against its commands, or against each other. None of them names a file of its machine.
_CHECKED_BY_NODES: Final = ("rename-command", "rename-commands", "write-durability", "appendonly")
_SECURITY: Final = (
    f"tls-cert-file {INSTALLED}/node.crt",
    f"tls-key-file {INSTALLED}/node.key",
    f"tls-ca-cert-file {INSTALLED}/ca.crt",
    "tls-auth-clients no",
    "tls-replication yes",
    "tls-cluster yes",
    f"gossip-key-file {INSTALLED}/gossip.keys",
)


def taken_ports(members: Sequence[Member]) -> set[int]:
    """The ports of these members, and their bus ports."""
    ports = {port for each in members for port in (each.address.port, each.own_port) if port}
    return ports | {port + BUS_OFFSET for port in ports}


def check_shared(shared: Config, members: Sequence[Member]) -> None:
    """Raises PlanError if these parameters cannot be given to all members."""
    for name in sorted(shared.given & MANAGED.keys()):
        raise PlanError(f"{name} cannot be set for all processes: {MANAGED[name]}")
    if is_outside_dir(shared.text("tiering-dir")):
        raise PlanError(
            "tiering-dir: a node may write only to its own directory. Use a relative path such as `tier`,"
            " and put the nodes' directories on the SSD (docs/operate/tiering.md)"
        )
    try:
        check_tiering(shared)
    except ValueError as error:
        raise PlanError(str(error)) from None
    taken = taken_ports(members)
    if first := shared.integer("http-port"):
        ports = {first + each.index for each in members}
        if ports & taken or max(ports) > PORT_MAX or min(ports) < 1:
            raise PlanError(
                f"http-port {first}: the processes need {min(ports)} to {max(ports)}; choose others"
            )
    proxy_port = shared.integer(PROXY_PORT)
    beside_routers = taken_ports([each for each in members if each.address.host == members[0].address.host])
    for name, ports in ((PROXY_PORT, taken), (SENTINEL_PORT, beside_routers)):
        if (port := shared.integer(name)) in ports:
            raise PlanError(f"{name} {port}: a node or the router has that port; choose another")
    has_proxy = shared.text("router-mode") == "proxy" or proxy_port
    if any(each.local_port for each in members) and not has_proxy:
        raise PlanError(f"app-hosts needs a proxy: set the parameter {PROXY_PORT} to 6378")
    hides_cluster = shared.text("router-mode") == "proxy" and shared.flag("router-hide-cluster")
    if any(each.has_app_config for each in members) and not hides_cluster:
        raise PlanError("app-config needs a cluster that was made with drop-in = true")
    shared.refuse_retired()
    shared.lines(shared.given)  # raises ConfigError for a value that no file can hold
    if shared.user_lines or not shared.given.isdisjoint(_CHECKED_BY_NODES):
        _check_as_node(shared)


def _check_as_node(shared: Config) -> None:
    """Builds a node, which opens no port and no file until it runs."""
    if shared.user_lines and shared.text("aclfile"):
        raise PlanError("users are defined by `user` and by aclfile: keep them in one of them")
    lines = ["cluster-enabled yes", *shared.lines(_CHECKED_BY_NODES)]
    try:
        Node(Config.load(None, piped="\n".join(lines)))
    except StartError as error:
        raise PlanError(f"no node would start with these parameters: {error}") from None


def member_config(
    member: Member, seeds: Sequence[Address], password: str, shared: Config, member_password: str = ""
) -> str:
    """The text of the file. The user's parameters come last, so they can override the TLS files.

    Args:
        member_password: of the members' own user. Without it, or with a `masteruser`, they use `password`.
    """
    has_own_user = bool(member_password) and not shared.text("masteruser")
    own = [
        f"bind {member.address.host}",
        "port 0",
        f"tls-port {member.shared_port or member.address.port}",
        "cluster-enabled yes",
        f"join {' '.join(map(str, seeds))}",
        parameter_line("requirepass", password),
        parameter_line("masterauth", member_password if has_own_user else password),
    ]
    if has_own_user:
        own.append(f"masteruser {MEMBER_USER}")
    if member.host == CONTAINERS:  # their addresses would pass for machines
        own.append(f"machine {CONTAINERS_MACHINE}")
    if member.zone:
        own.append(f"zone {member.zone}")
    if first := shared.integer("http-port"):
        own.append(f"http-port {first + member.index}")
    left_out = {"http-port", *(_OF_ROUTERS if member.kind == "node" else _OF_NODES)}
    lines = [
        _OF_SETUP if member.host == CONTAINERS else _OF_APPLY,
        *own,
        *_SECURITY,
        *shared.lines(shared.given - left_out),
    ]
    if member.has_app_config:
        lines.append(f"{LOCAL_CONFIG} {INSTALLED}/{APP_CONFIG}")
    elif member.local_port:
        lines.append(f"{LOCAL_PORT} {member.local_port}")
    if member.local_port and "shutdown-timeout" not in shared.given:
        lines.append("shutdown-timeout 1")  # in a restart, all applications of its host wait for the slowest
    if not member.is_on_voting_host and member.index == 0:  # further routers never vote
        lines += ["router-votes no", f"{SENTINEL_PORT} 0"]
    if member.own_port:
        lines += map(" ".join, sharing_settings(member.own_port, is_first=member.index == 0))
    return "".join(f"{line}\n" for line in lines)


def hints_for_clients(shared: Config, router_port: int) -> Iterator[str]:
    """The ports that these parameters open."""
    if SharedSettings(shared.shared()).hides_cluster:
        yield f"clients  use port {router_port}, as with one Redis"
    elif proxy_port := shared.integer(PROXY_PORT):
        yield f"clients  non-cluster clients use port {proxy_port}, cluster clients port {router_port}"
    if sentinel_port := shared.integer(SENTINEL_PORT):
        yield f"sentinel port {sentinel_port}, with TLS and the name {shared.text('sentinel-master-name')}"
