"""Derives a group's processes, node names, parameters and users from its desired state. Pure."""

from __future__ import annotations

import hashlib
import itertools
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from client.login import Login
from client.ports import BUS_OFFSET
from client.topology import Address, EndpointPorts
from deploy.local.stopping import saves_data
from deploy.spec.plan import MEMCACHED, ClusterPlan
from gossip.shape import COPIES_MAX
from manage.aws_parameters import OVERHEAD, for_nodes
from manage.catalogue import CATALOGUE, GIB
from manage.kubernetes.plan import PodPlan, name_of
from manage.observed_group import ObservedGroup
from manage.parameters import AWS_DEFAULTS, CLUSTER, RESERVED, checked
from manage.reserved_commands import without_reserved
from manage.settings import ManagerSettings
from manage.state import AppliedConfig, Group, ManagerState, User
from node.config.config_text import parameter_line, user_line
from node.config.retired import WRITTEN_HEADING

HEADING: Final = f"{WRITTEN_HEADING}manage, which overwrites it on every change."
TOKEN_PARAMETER: Final = "iam-key-file"
BARRIER: Final = "cluster-migration-barrier"
TIER_FOLDER: Final = "tier"  # in a node's directory
PROCESS_USER: Final = "grapevine"
SENTINEL_PORT: Final = 26379
READER_OFFSET: Final = 1  # of the port that leads to replicas
SERVERLESS_GB: Final = 50  # where no maximum is named
DEFAULT: Final = "default"
DEFAULT_USER: Final = User(DEFAULT, DEFAULT, "redis", "on ~* &* +@all", nopass=True)  # built in
DURABILITY: Final = {
    "async": {"appendonly": "yes"},
    "sync": {"appendonly": "yes", "write-durability": "fsync"},
}


@dataclass(frozen=True, slots=True)
class CacheNode:
    """A cache node.

    Attributes:
        id: its cache cluster, which has several nodes only with memcached.
        number: in its cache cluster, from 1.
        shard: from 0.
        address: where its clients reach it.
        asked: its address for the Redis protocol; with memcached that is another port.
    """

    id: str
    number: int
    shard: int
    address: Address
    asked: Address
    zone: str
    several: bool = False  # nodes of its cache cluster
    place: int = 1  # in its node group

    @property
    def measured_as(self) -> str:
        """Its key in the metrics store: `prod-001`, or `mem/0002`."""
        return f"{self.id}/{self.number:04d}" if self.several else self.id


def plan_of(group: Group, settings: ManagerSettings) -> ClusterPlan:
    """The processes of a group. With cluster mode disabled the router leads to the primary at the nodes'
    port."""
    make: Callable[..., ClusterPlan] = ClusterPlan
    host = settings.first_address(group.place)
    if settings.kubernetes is not None:
        name, domain = name_of(group.id), settings.kubernetes.domain
        make, host = partial(PodPlan, name=name, domain=domain), f"{name}-client.{domain}"
    endpoints = None
    router_port = group.port
    if group.alone:
        router_port = 0
    elif not group.cluster_mode:
        # The router's own port is the one below, and has its bus.
        is_taken = abs(group.port - SENTINEL_PORT) <= 1 or group.port - 1 + BUS_OFFSET == SENTINEL_PORT
        sentinel = group.port + 2 if is_taken else SENTINEL_PORT
        endpoints = EndpointPorts(group.port, group.port + READER_OFFSET, sentinel)
        router_port = group.port - 1
    return make(
        group.shards,
        group.replicas,
        group.port,
        router_port,
        settings.group_directory(group.id),
        zones=tuple(group.zones),
        endpoints=endpoints,
        plain=not group.cluster_mode and group.engine != MEMCACHED,
        engine=MEMCACHED if group.engine == MEMCACHED else "redis",
        ports=tuple(group.ports),
        first_shards=group.first_shards,
        host=host,
    )


def login_of(plan: ClusterPlan, settings: ManagerSettings) -> Login:
    """How the manager logs in to a group's processes."""
    return Login(PROCESS_USER, settings.secret_of(plan.directory.name))


def members_of(group: Group, plan: ClusterPlan) -> list[CacheNode]:
    """By node group, and by their place in it."""
    found = []
    for node in plan.nodes():
        address = plan.client_address_of(node.port)
        planned = node.shard + 1, plan.index_of(node) // plan.shards + 1
        shard, copy = group.numbers.get(address.host, planned)
        if group.alone:
            name = group.id
        elif group.cluster_mode:
            name = f"{group.id}-{shard:04d}-{copy:03d}"
        else:
            name = f"{group.id}-{copy:03d}"
        if address.host in group.names:
            name = group.names[address.host]
        elif name in group.names.values():  # the user gave it to another node
            name += "b"
        several = group.engine == MEMCACHED
        number = plan.index_of(node) + 1 if several else 1
        asked, zone = plan.address_of(node.port), plan.zone_of(node)
        found.append(CacheNode(name, number, shard - 1, address, asked, zone, several, copy))
    return sorted(found, key=lambda each: (each.number, each.shard, each.place))


def primaries_of(members: Sequence[CacheNode], observed: ObservedGroup, shard: int) -> list[str]:
    """The addresses of the nodes that claim to be a node group's primary."""
    hosts = (member.address.host for member in members if member.shard == shard)
    return [host for host in hosts if host in observed.nodes and observed.nodes[host].role == "primary"]


def primary_of(members: Sequence[CacheNode], observed: ObservedGroup, shard: int) -> str:
    """The address of the node group's primary; '' when nobody is."""
    return next(iter(primaries_of(members, observed, shard)), "")


def numbered(members: Sequence[CacheNode], observed: ObservedGroup) -> dict[str, tuple[int, int]]:
    """Node groups and places, by address, of nodes that have assigned their own roles."""
    found: dict[str, tuple[int, int]] = {}
    count: Counter[int] = Counter()
    for host in [member.address.host for member in members if member.address.host in observed.nodes]:
        shard = observed.nodes[host].shard
        count[shard] += 1
        found[host] = shard + 1, count[shard]
    return found


def renumbered(before: Mapping[str, tuple[int, int]], observed: ObservedGroup) -> dict[str, tuple[int, int]]:
    """Node groups and places after scaling, by address: nodes that stay together keep their names."""
    together: dict[int, list[str]] = {}
    for host in sorted(
        observed.nodes, key=lambda host: (observed.nodes[host].role != "primary", before.get(host, (0, 0)))
    ):
        together.setdefault(observed.nodes[host].shard, []).append(host)
    found: dict[str, tuple[int, int]] = {}
    taken: set[int] = set()
    # A primary that there was keeps the number of its node group; new ones get the lowest that are free.
    for hosts in sorted(together.values(), key=lambda hosts: before.get(hosts[0], (1 << 16, 0))):
        number = before.get(hosts[0], (0, 0))[0]
        if number == 0 or number in taken or number > len(together):
            number = next(each for each in range(1, len(together) + 1) if each not in taken)
        taken.add(number)
        kept = {host: before[host][1] for host in hosts if before.get(host, (0, 0))[0] == number}
        free = (place for place in range(1, 2 * len(hosts) + 1) if place not in kept.values())
        found |= {host: (number, kept[host] if host in kept else next(free)) for host in hosts}
    return found


def joining_members(group: Group, settings: ManagerSettings) -> list[CacheNode]:
    """The replicas that are being added, at the addresses that they will get."""
    if not group.joining:
        return []
    plan = plan_of(group, settings)
    first = plan.node_ports[0] - plan.index_of(next(plan.nodes()))
    free = (port for port in itertools.count(first) if port not in plan.node_ports)
    ports = list(itertools.islice(free, len(group.joining)))
    names = {plan.address_of(port).host: name for port, name in zip(ports, group.joining, strict=True)}
    grown = replace(group, ports=sorted([*plan.node_ports, *ports]), names=names)
    members = {each.id: each for each in members_of(grown, plan_of(grown, settings))}
    return [members[name] for name in group.joining]


def clusters_of(group: Group, plan: ClusterPlan) -> dict[str, list[CacheNode]]:
    """The cache clusters of a group, with their nodes."""
    found: dict[str, list[CacheNode]] = {}
    for member in members_of(group, plan):
        found.setdefault(member.id, []).append(member)
    return found


def cluster_ids(group: Group, settings: ManagerSettings) -> set[str]:
    """The ids of the group's cache clusters, and those that its nodes will get by scaling."""
    if group.serverless:
        return set()
    ids = {*clusters_of(group, plan_of(group, settings)), *group.joining}
    shards, replicas = group.target or (0, 0)
    if not group.alone and not group.joining and (shards > group.shards or replicas > group.replicas):
        grown = replace(
            group, shards=shards, replicas=replicas, ports=[], first_shards=0, numbers={}, names={}
        )
        ids |= clusters_of(grown, plan_of(grown, settings)).keys()
    return ids


def outlives_restart(group: Group) -> bool:
    """Whether the group's data is sure to survive a node's restart. The default `save` may lack room."""
    parameters = group.told.parameters if group.told is not None else {}
    return bool(group.replicas) or (group.engine != MEMCACHED and saves_data(parameters))


def node_group_id(shard: int) -> str:
    return f"{shard + 1:04d}"


def password_hash(password: str) -> str:
    return hashlib.sha256(password.encode()).hexdigest()


def _overrides(state: ManagerState, group: Group) -> dict[str, str]:
    """The values of its parameter group."""
    own = state.parameter_groups.get(group.parameter_group)
    overrides = {} if own is None else dict(checked(*each, own.family) for each in own.values.items())
    overrides.pop(CLUSTER, None)
    return overrides


def memory_limit_bytes(state: ManagerState, group: Group) -> int:
    """The maxmemory of each of its nodes."""
    overrides = _overrides(state, group)
    memory_bytes = CATALOGUE.memory_bytes(group.node_type) * (100 - int(overrides.get(RESERVED, "0"))) // 100
    memory_bytes = max(1, memory_bytes - (int(overrides.get(OVERHEAD, "0")) << 20))  # 0 would be no limit
    if group.serverless:
        limit_bytes = storage_limits_gb(group)[1] * GIB
        # The node groups share the limit. While they scale, each keeps room for the keys that it has or gets.
        memory_bytes = min(memory_bytes, limit_bytes // min(group.shards, group.wanted_shape[0]))
    return memory_bytes


def wanted_of(state: ManagerState, group: Group) -> AppliedConfig:
    """Parameters and users that the processes of a group should have."""
    memory_bytes = memory_limit_bytes(state, group)
    values = {} if group.engine == MEMCACHED else dict(AWS_DEFAULTS)
    if _wants_copies_together(group):
        values["cluster-allow-replica-migration"] = "no"
    values |= for_nodes(_overrides(state, group)) | DURABILITY.get(group.durability, {})
    if disk_bytes := CATALOGUE.disk_bytes(group.node_type):
        values |= {"tiering-dir": TIER_FOLDER, "tiering-max-bytes": str(disk_bytes)}
    if group.token_optional:
        values["accept-unneeded-auth"] = "yes"
    if group.serverless:  # its router passes requests on
        values |= {"router-mode": "proxy", "router-reader-port": str(group.port + READER_OFFSET)}
    users = users_of(state, group)
    with_tokens = sorted({each.name for each in users if each.iam})
    return AppliedConfig(
        {"maxmemory": str(memory_bytes), **values}, _rules(group, users), with_tokens, group.encrypts
    )


def _wants_copies_together(group: Group) -> bool:
    """Whether its request has named one zone of several for all nodes of a node group."""
    if not group.cluster_mode or len(set(group.zones)) in (1, len(group.zones)):  # the nodes take turns
        return False
    shards = group.first_shards or group.shards
    named = [group.zones[shard:-1:shards] for shard in range(shards)]  # the last zone is the router's
    return any(len(zones) > 1 and len(set(zones)) == 1 for zones in named)


def users_of(state: ManagerState, group: Group) -> list[User]:
    """The members of its user groups. Of several with one name, the last counts."""
    ids = [user for name in group.user_groups for user in state.user_groups[name].users]
    return list({user.name: user for user in (state.users.get(each, DEFAULT_USER) for each in ids)}.values())


def hidden_users(state: ManagerState, group: Group) -> set[str]:
    """The ids of the members that do not count."""
    ids = {user for name in group.user_groups for user in state.user_groups[name].users}
    return ids - {each.id for each in users_of(state, group)}


def storage_limits_gb(group: Group) -> tuple[int, int]:
    """The least and the most that a serverless cache has."""
    data = group.usage_limits.get("DataStorage") or {}
    return data.get("Minimum", 0), data.get("Maximum", max(data.get("Minimum", 0), SERVERLESS_GB))


def _rules(group: Group, users: Sequence[User]) -> dict[str, str]:
    """By name. Without user groups there is `default`, with the passwords that were asked for."""
    confined = partial(without_reserved, cluster_mode=group.cluster_mode)
    if group.user_groups:
        found = {
            user.name: f"{_passwords(user.passwords, nopass=user.nopass)} {confined(user.rules)}"
            for user in users
        }
        return {DEFAULT: "off", **found}
    passwords = _passwords(group.tokens, nopass=not group.tokens or group.token_optional)
    return {DEFAULT: f"on {passwords} {confined('~* &* +@all')}"}


def _passwords(hashes: list[str], *, nopass: bool) -> str:
    return "nopass" if nopass else " ".join(f"#{each}" for each in hashes)


def is_open(config: AppliedConfig) -> bool:
    """Whether a client can run commands without logging in."""
    words = config.users.get(DEFAULT, "").lower().split()
    switches = [word for word in words if word in ("on", "off")]
    has_rights = any(word.lstrip("(").startswith(("+", "allcommands")) for word in words)
    return switches[-1:] == ["on"] and "nopass" in words and has_rights


def configuration(config: AppliedConfig, secret: str, token_file: str, more: Mapping[str, str]) -> str:
    """The file that every process of a group reads when it starts.

    Args:
        token_file: by which tokens are checked.
        more: parameters that are not the group's own.
    """
    lines = [
        HEADING,
        *(parameter_line(*each) for each in sorted((*config.parameters.items(), *more.items()))),
        *access_lines(config, secret, token_file),
    ]
    return "\n".join(lines) + "\n"


def access_lines(config: AppliedConfig, secret: str, token_file: str) -> list[str]:
    """The configuration lines for users, and for the credentials of processes."""
    return [
        f"masteruser {PROCESS_USER}",
        parameter_line("masterauth", secret),
        # No node group gives a replica away for good, as it would to one whose own are down.
        *([] if BARRIER in config.parameters else [f"{BARRIER} {COPIES_MAX}"]),
        *([parameter_line(TOKEN_PARAMETER, token_file)] if config.token_users else ()),
        user_line(f"{PROCESS_USER} on #{password_hash(secret)} ~* &* +@all"),
        *(user_line(f"{name} {rules}") for name, rules in sorted(config.users.items())),
    ]


def changes(before: Mapping[str, str], after: Mapping[str, str]) -> dict[str, str | None]:
    """The changed entries; None for a removed one."""
    return {
        name: after.get(name) for name in sorted({*before, *after}) if before.get(name) != after.get(name)
    }
