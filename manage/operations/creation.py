"""Builds a new group from CreateReplicationGroup or CreateCacheCluster, with AWS's rules and defaults."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from client.ports import BUS_OFFSET
from deploy.spec.plan import MEMCACHED, REPLICAS_MAX, SHARDS_MAX
from manage.buckets import url_of_arn
from manage.catalogue import CATALOGUE, GIB, EngineVersion
from manage.groups import members_of, password_hash, plan_of
from manage.operations.replicas import check_replica_count
from manage.operations.request import Request, find_in
from manage.operations.users import find_user_group
from manage.operations.zones import zones_of_cluster, zones_of_group
from manage.parameters import CLUSTER, default_groups
from manage.settings import PLACE_ADDRESSES
from manage.state import Group, ManagerState, ParameterGroup, SecurityGroup, Snapshot, SubnetGroup
from manage.topics import topic_of
from manage.wire.faults import Fault, bad_combination, bad_value

PORTS: Final = range(1024, 65_536 - BUS_OFFSET)
MEMCACHED_PORT: Final = 11211
MEMCACHED_NODES_MAX: Final = 60
PROCESS_BYTES: Final = 45 << 20  # an empty node
MAINTENANCE: Final = "sun:05:00-sun:06:00"
SNAPSHOTS: Final = "03:00-04:00"
ECHOED: Final = (
    *("KmsKeyId", "NetworkType", "IpDiscovery", "SubnetIds", "ConnectionType"),
    *("AutomaticFailoverEnabled", "SnapshottingClusterId", "CacheSecurityGroupNames"),
)
_SHAPING: Final = ("ClusterMode", "NumNodeGroups", "NodeGroupConfiguration", "NumCacheClusters")
_TIME: Final = r"(?:[01]\d|2[0-3]):[0-5]\d"
_DAILY: Final = re.compile(f"{_TIME}-{_TIME}")
_WEEKLY: Final = re.compile(
    f"(?:mon|tue|wed|thu|fri|sat|sun):{_TIME}-(?:mon|tue|wed|thu|fri|sat|sun):{_TIME}"
)
_TOKEN: Final = re.compile(r"[!-~]{16,128}")


def replication_group(request: Request, group_id: str) -> Group:
    """The group that CreateReplicationGroup asks for. Raises a Fault if the request is invalid."""
    source = _source(request)
    version = _version(request, source)
    if version.engine == MEMCACHED:
        raise bad_value("Engine memcached has no replication groups: see CreateCacheCluster")
    parameters = _parameter_group(request, version, cluster_mode=_wants_cluster_mode(request, source))
    cluster_mode = find_parameter_group(request.state, parameters).values.get(CLUSTER) == "yes"
    shards, replicas = _shape(request, source.group.shards if source is not None and cluster_mode else 1)
    if shards > 1 and not cluster_mode:
        raise bad_combination(
            f"{shards} node groups need a parameter group with {CLUSTER} yes, such as"
            f" default.{version.family}.cluster.on"
        )
    check_cluster_mode(request, cluster_mode, f"it follows {CLUSTER} of the parameter group {parameters}")
    if request.flag("AutomaticFailoverEnabled") and not replicas and not cluster_mode:
        raise bad_combination(
            "AutomaticFailoverEnabled needs a replica: NumCacheClusters of at least 2, or"
            " ReplicasPerNodeGroup"
        )
    group = _common(request, group_id, version, parameters, source)
    _check_tiering(request, group)
    group.description = request.text("ReplicationGroupDescription")
    group.shards, group.replicas, group.cluster_mode = shards, replicas, cluster_mode
    group.zones = zones_of_group(request, shards, replicas)
    set_multi_az(request, group)
    group.durability = request.text("Durability")
    check_replica_count(group, replicas)
    if group.tls and request.text("TransitEncryptionMode") == "preferred":
        check_mode_changes(request)
        group.tls, group.tls_target = False, "preferred"
    group.user_groups = [find_user_group(request, name).id for name in request.list("UserGroupIds")]
    if group.tokens and group.user_groups:
        raise bad_combination("AuthToken and UserGroupIds cannot be combined: choose one")
    settle_place(request, group)
    return group


def cache_cluster(request: Request, cluster_id: str) -> Group:
    """The group that CreateCacheCluster asks for: one node, or with memcached several that are independent.

    Raises:
        Fault: the request is invalid.
    """
    source = _source(request)
    version = _version(request, source)
    count = request.number("NumCacheNodes", 1)
    if version.engine == MEMCACHED and not 1 <= count <= MEMCACHED_NODES_MAX:
        raise bad_value(f"NumCacheNodes is {count}: choose 1 to {MEMCACHED_NODES_MAX}")
    if version.engine != MEMCACHED and count != 1:
        raise bad_value(
            f"NumCacheNodes: a cache cluster of {version.engine} has one node; see CreateReplicationGroup"
        )
    parameters = _parameter_group(request, version, cluster_mode=False)
    if find_parameter_group(request.state, parameters).values.get(CLUSTER) == "yes":
        raise bad_combination(f"{parameters} is for replication groups: {CLUSTER} is yes")
    group = _common(request, cluster_id, version, parameters, source)
    if group.node_type in CATALOGUE.disks:
        raise bad_combination(f"{group.node_type} has data tiering, which needs CreateReplicationGroup")
    group.alone = True
    group.shards = count
    group.zones = zones_of_cluster(request, count)
    set_multi_az(request, group)
    if group.engine == MEMCACHED and (
        group.restore or (group.tls and request.reconciler.settings.kubernetes)
    ):
        raise bad_combination(
            "memcached supports no snapshots, and in Kubernetes no TransitEncryptionEnabled"
        )
    settle_place(request, group)
    return group


def _check_tiering(request: Request, group: Group) -> None:
    has_disk = group.node_type in CATALOGUE.disks
    # Without a node type in the request, both come from the snapshot.
    enabled = request.flag("DataTieringEnabled", default=has_disk and not request.text("CacheNodeType"))
    if has_disk and not enabled:
        raise bad_combination(f"When using the {group.node_type} node type, you must enable data tiering.")
    if enabled and not has_disk:
        raise bad_combination(
            f"DataTieringEnabled: {group.node_type} has no SSD; choose from {', '.join(CATALOGUE.disks)}"
        )


def check_cluster_mode(request: Request, cluster_mode: bool, advice: str) -> None:
    """Raises a Fault if the request asks for another one."""
    present = "enabled" if cluster_mode else "disabled"
    if request.text("ClusterMode", present) != present:
        raise bad_combination(f"ClusterMode is {present}: {advice}")


def set_multi_az(request: Request, group: Group) -> None:
    """Raises a Fault if the nodes are not spread as MultiAZEnabled or AZMode say."""
    group.multi_az = request.flag("MultiAZEnabled", default=group.multi_az)
    spread = len(set(group.zones)) > 1
    if request.flag("MultiAZEnabled") and not (group.replicas and spread):
        raise bad_combination("MultiAZEnabled needs a replica in another zone, and a group's zones are fixed")
    if request.text("AZMode") == ("single-az" if spread else "cross-az"):
        raise bad_combination(f"AZMode does not fit the zones, which are fixed: {', '.join(group.zones)}")


def remember_fields(request: Request, group: Group) -> None:
    """Stores fields that have no effect, because tools compare them with their own state."""
    group.echoed |= {name: request.arguments[name] for name in ECHOED if name in request.arguments}
    for each in request.list("LogDeliveryConfigurations"):
        logs = group.echoed.setdefault("LogDeliveryConfigurations", {})
        if each.get("Enabled", True):
            logs[each.get("LogType", "")] = {name: each[name] for name in each if name != "Enabled"}
        else:
            logs.pop(each.get("LogType", ""), None)


def check_mode_changes(request: Request) -> None:
    """Raises a Fault if the platform cannot enable TLS on running processes."""
    if request.reconciler.settings.kubernetes is not None:
        raise bad_combination(
            "TransitEncryptionMode: in Kubernetes, TLS can only be enabled at creation. Create a group"
            " with TransitEncryptionEnabled from a snapshot of this one, and move the clients"
        )


def find_parameter_group(state: ManagerState, name: str) -> ParameterGroup:
    """One of ours, a default one, or the one that a member of a global datastore shows under an alias.

    Raises:
        Fault: there is none.
    """
    if name not in state.parameter_groups:
        members = (each for each in state.groups.values() if each.shown_parameter_group == name)
        name = next((each.parameter_group for each in members), name)
    known = {each.name: each for each in default_groups()} | state.parameter_groups
    return find_in(known, name, "CacheParameterGroupNotFoundFault", "CacheParameterGroup")


def _common(
    request: Request, group_id: str, version: EngineVersion, parameters: str, source: Snapshot | None
) -> Group:
    node_type = request.text("CacheNodeType") or (source.group.node_type if source is not None else "")
    if not node_type:
        raise bad_value(
            "CacheNodeType is missing: it sets a node's memory limit, for example cache.t4g.micro"
        )
    CATALOGUE.check_node_type(node_type)
    if source is not None and source.group.node_type in CATALOGUE.disks and node_type not in CATALOGUE.disks:
        raise bad_combination(
            f"{source.name} is of a group with data tiering: restore it to cache.r6gd nodes"
        )
    usual = MEMCACHED_PORT if version.engine == MEMCACHED else request.reconciler.settings.cache_port
    port = request.number("Port", usual)
    if port not in PORTS:
        raise bad_value(f"Port is {port}: choose {PORTS.start} to {PORTS.stop - 1}")
    group = Group(
        id=group_id,
        description="",
        created_s=request.now_s,
        place=-1,
        port=port,
        shards=1,
        replicas=0,
        cluster_mode=False,
        node_type=node_type,
        engine=version.engine,
        engine_version=request.text("EngineVersion") or version.version,
        parameter_group=parameters,
        subnet_group=request.name("CacheSubnetGroupName"),
        maintenance_window=MAINTENANCE,
        snapshot_window=SNAPSHOTS,
        restore=_restore(request, source),
        encrypts=request.flag("AtRestEncryptionEnabled", default=bool(request.text("KmsKeyId")))
        or (source is not None and source.group.encrypts),
        tls=request.flag("TransitEncryptionEnabled"),
    )
    if request.text("KmsKeyId") and not group.encrypts:
        raise bad_combination("KmsKeyId requires AtRestEncryptionEnabled")
    if token := request.text("AuthToken"):
        check_token(token, group)
        if not group.tls:
            raise bad_combination("AuthToken requires TransitEncryptionEnabled")
        group.tokens, group.tokens_s = [password_hash(token)], request.now_s
    set_options(request, group)
    return group


def _name_networks(request: Request) -> None:
    """Creates the subnet and security groups that the request names."""
    state = request.state
    subnets = request.name("CacheSubnetGroupName")
    if subnets and subnets not in state.subnet_groups:
        state.subnet_groups[subnets] = SubnetGroup(subnets, "created on first use", ["subnet-local"])
    for name in map(str.lower, request.list("CacheSecurityGroupNames")):
        state.security_groups.setdefault(name, SecurityGroup(name, "created on first use"))


def set_options(request: Request, group: Group) -> None:
    """Applies the windows, retention, topic and networks of a request to a new or an existing group."""
    group.snapshot_window = checked_window(request.text("SnapshotWindow", group.snapshot_window))
    group.maintenance_window = window = request.text("PreferredMaintenanceWindow", group.maintenance_window)
    if not _WEEKLY.fullmatch(window.lower()):
        raise bad_value(f"PreferredMaintenanceWindow is {window!r}: write it as sun:05:00-sun:06:00 (UTC)")
    group.snapshot_days = request.number("SnapshotRetentionLimit", group.snapshot_days)
    if not 0 <= group.snapshot_days <= 35:
        raise bad_value(f"SnapshotRetentionLimit is {group.snapshot_days}: choose 0 to 35 days")
    if group.engine == MEMCACHED and request.number("SnapshotRetentionLimit", 0):
        raise bad_combination("SnapshotRetentionLimit: memcached has no snapshots")
    group.topic = request.text("NotificationTopicArn", group.topic)
    if request.text("NotificationTopicArn") and not topic_of(group.topic):
        raise bad_value(f"NotificationTopicArn is {group.topic!r}: write arn:aws:sns:REGION:ACCOUNT:NAME")
    group.minor_upgrades = request.flag("AutoMinorVersionUpgrade", default=group.minor_upgrades)
    group.security_groups = list(request.arguments.get("SecurityGroupIds", group.security_groups))
    _name_networks(request)
    remember_fields(request, group)


def checked_window(window: str) -> str:
    if not _DAILY.fullmatch(window):
        raise bad_value(f"SnapshotWindow is {window!r}: write it as 05:00-09:00 (UTC)")
    return window


def check_token(token: str, group: Group) -> None:
    if group.engine == MEMCACHED:
        raise bad_combination("AuthToken is for redis and valkey")
    if not _TOKEN.fullmatch(token) or set(token) & set('/"@%'):
        raise bad_value('AuthToken: 16 to 128 printable characters, none of them / " @ %')


def _version(request: Request, source: Snapshot | None) -> EngineVersion:
    known = source.group if source is not None else None
    engine = request.name("Engine") or (known.engine if known else "redis")
    version = request.text("EngineVersion") or (
        known.engine_version if known and known.engine == engine else ""
    )
    return CATALOGUE.find_version(engine, version, named_family(request))


def named_family(request: Request) -> str:
    """The family of the request's parameter group; '' if it names none."""
    name = request.name("CacheParameterGroupName")
    return find_parameter_group(request.state, name).family if name else ""


def _wants_cluster_mode(request: Request, source: Snapshot | None) -> bool:
    """A request that says nothing of its shape gets the mode that its snapshot's clients expect."""
    if source is not None and request.arguments.keys().isdisjoint(_SHAPING):
        return source.group.cluster_mode and not source.group.serverless
    shards = max(request.number("NumNodeGroups", 1), len(request.list("NodeGroupConfiguration")))
    return shards > 1 or request.text("ClusterMode") == "enabled"


def _parameter_group(request: Request, version: EngineVersion, *, cluster_mode: bool) -> str:
    """The one that was named, or else the default one for `cluster_mode`."""
    name = request.name("CacheParameterGroupName")
    if not name:
        return f"default.{version.family}" + ".cluster.on" * cluster_mode
    found = find_parameter_group(request.state, name)
    if found.family != version.family:
        raise bad_combination(
            f"{name} is of family {found.family}, and {version.engine} {version.version} needs"
            f" {version.family}"
        )
    return found.name


def _shape(request: Request, default_shards: int) -> tuple[int, int]:
    """Shards, and replicas of each."""
    configured = request.list("NodeGroupConfiguration")
    shards = request.number("NumNodeGroups", len(configured) or default_shards)
    if configured and len(configured) != shards:
        raise bad_combination(f"NumNodeGroups is {shards}, and NodeGroupConfiguration has {len(configured)}")
    counts = {each["ReplicaCount"] for each in configured if "ReplicaCount" in each}
    if len(counts) > 1:
        raise bad_value("NodeGroupConfiguration: all node groups must have the same ReplicaCount")
    if any(each.get("Slots") for each in configured):
        _check_slots(configured, shards)
    clusters = request.number("NumCacheClusters", 0)
    replicas = request.number("ReplicasPerNodeGroup", next(iter(counts), max(0, clusters - 1)))
    if clusters and shards == 1 and clusters != 1 + replicas:
        raise bad_combination(
            f"NumCacheClusters is {clusters}, but with {replicas} replicas it must be {1 + replicas}"
        )
    if not 1 <= shards <= SHARDS_MAX:
        raise bad_value(f"NumNodeGroups is {shards}: choose 1 to {SHARDS_MAX}")
    if not 0 <= replicas <= REPLICAS_MAX:
        raise bad_value(f"{replicas} replicas of a node group: choose 0 to {REPLICAS_MAX}")
    if shards * (1 + replicas) >= PLACE_ADDRESSES:
        raise Fault(
            "NodeQuotaForClusterExceededFault",
            f"{shards * (1 + replicas)} nodes: a group can have at most {PLACE_ADDRESSES - 1}",
        )
    return shards, replicas


def _check_slots(configured: Sequence[Any], shards: int) -> None:
    """Slots are shared out evenly when a group begins."""
    even = [f"{number * 16384 // shards}-{(number + 1) * 16384 // shards - 1}" for number in range(shards)]
    if [each.get("Slots") for each in configured] != even:
        raise bad_value(f"NodeGroupConfiguration: the slots of {shards} node groups are {', '.join(even)}")


def find_snapshot(request: Request, name: str) -> Snapshot:
    if (snapshot := request.state.snapshot_named(name)) is None:
        raise Fault("SnapshotNotFoundFault", f"Snapshot {name} not found.")
    return snapshot


def _source(request: Request) -> Snapshot | None:
    name = request.text("SnapshotName") or request.text("ServerlessCacheSnapshotName")
    if not name:
        return None
    found = find_snapshot(request, name)
    if found.status != "available":
        raise Fault("InvalidSnapshotStateFault", f"Snapshot {name} is {found.status}, not available")
    return found


def _restore(request: Request, source: Snapshot | None) -> list[str]:
    settings = request.reconciler.settings
    if source is not None:
        return [str(settings.snapshot_directory(source.folder))]
    if settings.s3:
        return [str(url_of_arn(arn)) for arn in request.list("SnapshotArns")]
    paths = []
    root = (settings.directory / "buckets").resolve()
    for arn in request.list("SnapshotArns"):
        path: Path = settings.bucket_path(arn).resolve()
        if not arn.startswith("arn:aws:s3:::") or not path.is_relative_to(root) or not path.is_file():
            raise bad_value(
                f"SnapshotArns: {arn} maps to the file {path}, which does not exist. To read a real bucket,"
                " start the manager with --s3"
            )
        paths.append(str(path))
    return paths


def settle_place(request: Request, group: Group) -> None:
    """Finds a block of addresses for a new group. Raises a Fault if there is none, or no memory."""
    reconciler = request.reconciler
    needed = group.shards * (1 + group.replicas)
    if reconciler.machine.free_memory_bytes() < (needed + 2) * PROCESS_BYTES:
        raise Fault(
            "InsufficientCacheClusterCapacityFault",
            f"{needed} nodes need {(needed + 2) * PROCESS_BYTES >> 20} MB to start, and less is free:"
            f" delete a group",
        )
    _check_promises(request, group, needed)
    taken = {each.place for each in reconciler.state.groups.values()}
    for place in range(reconciler.settings.places):
        if place in taken:
            continue
        group.place = place
        plan = plan_of(group, reconciler.settings)
        if all(reconciler.machine.can_listen(*member.address) for member in members_of(group, plan)):
            if reconciler.settings.kubernetes is not None:  # pods choose their roles, and names follow them
                group.ports = list(plan.node_ports)
            return
    raise Fault(
        "InsufficientCacheClusterCapacityFault",
        f"no addresses of {reconciler.settings.network} are free at port {group.port}: delete a group, or"
        " choose another Port. A server that listens on all addresses takes the port everywhere",
    )


def _check_promises(request: Request, group: Group, needed: int) -> None:
    """Warns or refuses if the memory limits exceed the machine's memory."""
    reconciler = request.reconciler
    promised = sum(
        each.shards * (1 + each.replicas) * CATALOGUE.memory_bytes(each.node_type)
        for each in reconciler.state.groups.values()
    )
    promised += needed * CATALOGUE.memory_bytes(group.node_type)
    there = reconciler.machine.memory_bytes()
    if promised <= there:
        return
    text = (
        f"if all nodes were full they would need {promised / GIB:.1f} GiB, and this machine has"
        f" {there / GIB:.1f}"
    )
    if reconciler.settings.strict_capacity:
        raise Fault("InsufficientCacheClusterCapacityFault", f"{text}: choose a smaller CacheNodeType")
    reconciler.note(group, request.now_s, f"Warning: {text}")
