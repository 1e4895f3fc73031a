"""Replication groups: create, describe, modify, delete, test a failover."""

from __future__ import annotations

from typing import Final

from deploy.spec.plan import MEMCACHED, REPLICAS_MAX, SHARDS_MAX
from manage.catalogue import CATALOGUE
from manage.groups import (
    DEFAULT_USER,
    cluster_ids,
    members_of,
    node_group_id,
    outlives_restart,
    password_hash,
    plan_of,
    primary_of,
    users_of,
)
from manage.operations.creation import (
    check_cluster_mode,
    check_mode_changes,
    check_token,
    find_parameter_group,
    named_family,
    replication_group,
    set_multi_az,
    set_options,
)
from manage.operations.datastore_members import check_not_member, secondary_group
from manage.operations.replicas import check_replica_count, remove_replica
from manage.operations.request import Handlers, Request, check_available, check_changeable, new_id
from manage.operations.responses import replication_group as response
from manage.operations.users import find_user_group
from manage.parameters import CLUSTER
from manage.settings import SCALED_NODES_MAX
from manage.snapshots import new_snapshot
from manage.state import EncryptionMode, Group, Restart, Snapshot
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values

LONGEST: Final = 40
TOKENS_MAX: Final = 2  # the new one and the one before


def find_group(request: Request, name: str = "ReplicationGroupId") -> Group:
    """The replication group that a request names. Raises a Fault if there is none."""
    group_id = request.text(name).lower()
    group = request.state.groups.get(group_id)
    if group is None or not group.is_replication_group:
        raise Fault("ReplicationGroupNotFoundFault", f"ReplicationGroup {group_id} not found.")
    return group


def available_group(request: Request, name: str = "ReplicationGroupId") -> Group:
    """Like `find_group`, but the group must be available."""
    group = find_group(request, name)
    check_available(group, "InvalidReplicationGroupStateFault", f"Replication group {group.id}")
    return group


def _changeable_group(request: Request) -> Group:
    """Like `available_group`, but it may be stuck, unless another kind of change is under way."""
    group = find_group(request)
    if group.joining or group.departing or group.migration or group.tls_target is not None:
        return available_group(request)
    check_changeable(request, group, "InvalidReplicationGroupStateFault", f"Replication group {group.id}")
    return group


def changed(request: Request, group: Group) -> Values:
    """The response to a change, with the new status."""
    request.reconciler.settle(group)
    return {"ReplicationGroup": response(request, group)}


def create(request: Request) -> Values:
    group_id = new_id(request.text("ReplicationGroupId"), "ReplicationGroupId", LONGEST)
    if group_id in request.state.groups:
        raise Fault("ReplicationGroupAlreadyExistsFault", f"Replication group {group_id} already exists.")
    build = secondary_group if request.text("GlobalReplicationGroupId") else replication_group
    group = build(request, group_id)
    group.region = request.other_region
    request.state.groups[group_id] = group
    request.tag("replicationgroup", group_id)
    return {"ReplicationGroup": response(request, group)}


def describe(request: Request) -> Values:
    if request.text("ReplicationGroupId"):
        return {"ReplicationGroups": [response(request, find_group(request))]}
    groups = [
        each for each in request.state.groups.values() if each.is_replication_group and request.lists(each)
    ]
    return {"ReplicationGroups": [response(request, each) for each in groups]}


def modify(request: Request) -> Values:
    needs_all_nodes = any(each.startswith(("Transit", "Primary")) for each in request.arguments)
    group = available_group(request) if needs_all_nodes else _changeable_group(request)
    shared = group.node_type, group.engine, group.engine_version
    change(request, group)
    if shared != (group.node_type, group.engine, group.engine_version):
        check_not_member(group, "change its node type and engine with ModifyGlobalReplicationGroup")
    if "ReplicationGroupDescription" in request.arguments:
        group.description = request.text("ReplicationGroupDescription")
    replicas = min(group.replicas, group.wanted_shape[1])
    if request.flag("AutomaticFailoverEnabled") and not replicas and not group.cluster_mode:
        raise bad_combination("AutomaticFailoverEnabled needs a replica: see IncreaseReplicaCount")
    check_cluster_mode(request, group.cluster_mode, "to change it, create another group from a snapshot")
    group.durability = request.text("Durability", group.durability)
    check_replica_count(group, replicas)
    change_access(request, group)
    _change_encryption(request, group)
    if request.text("PrimaryClusterId"):
        _promote(request, group, request.name("PrimaryClusterId"))
    return changed(request, group)


def _change_encryption(request: Request, group: Group) -> None:
    """From plain to preferred and from there to required or back: so clients can follow."""
    present: EncryptionMode = "required" if group.tls else "preferred" if group.offers_tls else ""
    wanted = present
    if request.text("TransitEncryptionMode"):
        wanted = "required" if request.text("TransitEncryptionMode") == "required" else "preferred"
    elif request.flag("TransitEncryptionEnabled") and not present:
        wanted = "required"
    if not request.flag("TransitEncryptionEnabled", default=True):
        if request.text("TransitEncryptionMode") == "required":
            raise bad_combination("TransitEncryptionMode required needs TransitEncryptionEnabled")
        wanted = ""
    if wanted == present:
        return
    check_mode_changes(request)
    check_not_member(group, "its TransitEncryptionMode cannot change")
    if present == "required":
        raise bad_combination(
            "TransitEncryptionMode required cannot be undone: create another group from a snapshot"
        )
    if wanted == "required" and not present:
        raise bad_combination(
            "TransitEncryptionMode: set preferred first, move the clients to TLS, and then set required"
        )
    if wanted == "required" and not outlives_restart(group):
        raise bad_combination(
            "TransitEncryptionMode required restarts each node, which loses its data without a replica"
        )
    if wanted == "" and group.tokens:
        raise bad_combination("AuthToken requires TransitEncryptionEnabled: remove the token first")
    group.tls_target = wanted


def change(request: Request, group: Group) -> None:
    """Applies the changes that replication groups and cache clusters share."""
    set_options(request, group)
    status = request.name("NotificationTopicStatus")
    if status or "NotificationTopicArn" in request.arguments:
        topic = request.text("NotificationTopicArn", group.topic or group.echoed.get("InactiveTopic", ""))
        group.topic, group.echoed["InactiveTopic"] = ("", topic) if status == "inactive" else (topic, "")
    set_multi_az(request, group)
    if request.text("CacheNodeType"):
        CATALOGUE.check_change(group.node_type, request.text("CacheNodeType"))
        group.node_type = request.text("CacheNodeType")
    change_engine(request, group, request.text("EngineVersion"))


def change_engine(request: Request, group: Group, wanted: str) -> None:
    """Engine, its `wanted` version and the parameter group. A default parameter group follows the others."""
    engine = request.name("Engine", group.engine)
    if (engine == MEMCACHED) != (group.engine == MEMCACHED):
        raise bad_combination(f"Engine: {group.engine} cannot become {engine}; create another cluster")
    wanted = wanted or (group.engine_version if engine == group.engine else "")
    own = request.state.parameter_groups.get(group.parameter_group)
    version = CATALOGUE.find_version(engine, wanted, named_family(request) or (own.family if own else ""))
    name = group.parameter_group
    if name.startswith("default."):
        name = f"default.{version.family}" + ".cluster.on" * group.cluster_mode
    name = request.name("CacheParameterGroupName", name)
    parameters = find_parameter_group(request.state, name)
    if parameters.family != version.family:
        raise bad_combination(
            f"{name} is of family {parameters.family}, and {version.engine} {version.version} needs"
            f" {version.family}: specify a CacheParameterGroupName of that family"
        )
    if (parameters.values.get(CLUSTER) == "yes") != group.cluster_mode:
        raise bad_combination(f"{name}: {CLUSTER} cannot change for an existing group")
    group.parameter_group = parameters.name
    group.engine = version.engine
    group.engine_version = wanted or version.version


def change_access(request: Request, group: Group) -> None:
    """User groups and tokens. ROTATE keeps the previous token valid, and SET does not. DELETE needs none."""
    token, strategy = request.text("AuthToken"), request.text("AuthTokenUpdateStrategy")
    was_open = group.token_optional or not group.tokens
    if group.user_groups:
        was_open = DEFAULT_USER in users_of(request.state, group)
    added = [find_user_group(request, name).id for name in request.list("UserGroupIdsToAdd")]
    removed = {find_user_group(request, name).id for name in request.list("UserGroupIdsToRemove")}
    if request.flag("RemoveUserGroups"):
        removed |= set(group.user_groups)
    if added and group.tokens and strategy != "DELETE":
        raise bad_combination("the group has an AuthToken: remove it with AuthTokenUpdateStrategy DELETE")
    group.user_groups = list(
        dict.fromkeys([*(each for each in group.user_groups if each not in removed), *added])
    )
    if strategy == "DELETE":
        if token:
            raise bad_combination("AuthTokenUpdateStrategy DELETE takes no AuthToken: use SET or ROTATE")
        group.tokens, group.tokens_s, group.token_optional = [], 0.0, False
    elif token:
        check_token(token, group)
        if group.user_groups:
            raise bad_combination(
                "a group with UserGroupIds cannot have an AuthToken: its users have their own passwords"
            )
        before = [each for each in group.tokens if each != password_hash(token) and strategy != "SET"]
        # Having no password is the state before the first token, and lasts as long as an old token would.
        group.token_optional = was_open and strategy != "SET" and not before
        group.tokens, group.tokens_s = [*before, password_hash(token)][-TOKENS_MAX:], request.now_s
    elif strategy == "SET" and group.tokens:  # it ends a rotation
        group.tokens, group.tokens_s, group.token_optional = group.tokens[-1:], request.now_s, False
    elif strategy == "SET":  # ROTATE is the default, which clients may send with any request
        raise bad_combination("AuthTokenUpdateStrategy SET needs an AuthToken")


def _promote(request: Request, group: Group, member_id: str) -> None:
    """Makes a node primary."""
    members = {each.id: each for each in members_of(group, plan_of(group, request.reconciler.settings))}
    if member_id not in members:
        raise bad_value(f"PrimaryClusterId is {member_id!r}: choose from {', '.join(members)}")
    group.promotions = [members[member_id].address.host]


def delete(request: Request) -> Values:
    group = find_group(request)
    check_not_member(group, "disassociate the group, or delete the datastore")
    snapshot = request.text("FinalSnapshotIdentifier")
    end(request, group, snapshot, "InvalidReplicationGroupStateFault", f"Replication group {group.id}")
    return {"ReplicationGroup": response(request, group)}


def end(request: Request, group: Group, snapshot: str, fault: str, subject: str = "") -> None:
    """Deletes a group, after its last snapshot if one is named. See `check_available` for the rest."""
    if snapshot or not request.reconciler.may_never_settle(group):
        check_available(group, fault, subject, or_failed=True)
    if snapshot:
        want_snapshot(request, group, snapshot)
    group.deleting = True
    request.reconciler.settle(group)


def claim_snapshot_name(request: Request, name: str, field: str, group: Group) -> str:
    """The name to store. Raises a Fault if it is taken. A failed snapshot gives way to a repeated request."""
    lowercase = new_id(name, field, 255)
    alike = request.state.snapshots.get(lowercase)
    stored = lowercase if group.serverless and (alike is None or alike.group.serverless) else name
    for known in filter(None, map(request.state.snapshots.get, {name, stored})):
        if known.status != "failed":
            raise snapshot_fault(group, "SnapshotAlreadyExistsFault", f"Snapshot {name} already exists.")
        request.state.forget_snapshot(known.name)
    return stored


def snapshot_fault(group: Group, name: str, message: str) -> Fault:
    """The snapshots of serverless caches have errors of their own."""
    return Fault(name.replace("Snapshot", "ServerlessCacheSnapshot") if group.serverless else name, message)


def want_snapshot(request: Request, group: Group, name: str) -> Snapshot:
    """A new snapshot, which is taken as soon as the group is healthy."""
    name = claim_snapshot_name(request, name, "SnapshotName", group)
    if group.engine == MEMCACHED:
        raise Fault("SnapshotFeatureNotSupportedFault", "memcached has no snapshots")
    if not group.formed:
        raise Fault(
            "InvalidReplicationGroupStateFault", f"{group.id} never had data: delete it without a snapshot"
        )
    snapshot = new_snapshot(name, group, request.now_s)
    snapshot.kms_key = snapshot_key(request, group)
    request.state.snapshots[name] = snapshot
    return snapshot


def snapshot_key(request: Request, group: Group) -> str:
    """The KmsKeyId of a new snapshot of this group. Raises a Fault if it would not be encrypted."""
    if request.text("KmsKeyId") and not group.encrypts:
        raise bad_combination(
            f"KmsKeyId: a snapshot is encrypted only if its cache is, and {group.id} is not"
        )
    return request.text("KmsKeyId", group.echoed.get("KmsKeyId", ""))


def test_failover(request: Request) -> Values:
    """The primary of a node group is killed, as a failing machine would end it."""
    group = available_group(request)
    names = [node_group_id(shard) for shard in range(group.shards)]
    name = request.text("NodeGroupId")
    if name not in names:
        raise Fault(
            "NodeGroupNotFoundFault", f"Node group {name} not found: choose from {', '.join(names[:5])}"
        )
    if not group.replicas:
        raise Fault("TestFailoverNotAvailableFault", f"{group.id} has no replica that could take over")
    observed = request.reconciler.observed[group.id]
    members = members_of(group, plan_of(group, request.reconciler.settings))
    primary = primary_of(members, observed, names.index(name))
    request.reconciler.note(group, request.now_s, f"Test Failover API called for node group {name}")
    group.restarts.append(Restart(primary, observed.nodes[primary].pid, kill=True))
    return changed(request, group)


def allowed_types(request: Request) -> Values:
    """ListAllowedNodeTypeModifications: any other type, unless it turns data tiering on or off."""
    if name := request.name("CacheClusterId"):
        groups = request.state.groups
        owners = (each for each in groups.values() if name in cluster_ids(each, request.reconciler.settings))
        group = groups.get(name) or next(owners, None)
        if group is None:
            raise Fault("CacheClusterNotFoundFault", f"{name} is not a cache cluster.")
    else:
        group = find_group(request)
    larger, smaller = CATALOGUE.larger_and_smaller(group.node_type)
    return {"ScaleUpModifications": larger, "ScaleDownModifications": smaller}


def scale(request: Request, group: Group, shards: int, replicas: int) -> Values:
    """Begins to give a group another shape."""
    if not request.flag("ApplyImmediately"):
        raise bad_value("ApplyImmediately must be true: scaling begins at once")
    if (shards, replicas) == group.wanted_shape:
        text = f"{group.id} has {shards} node groups with {replicas} replicas already"
        raise Fault("NoOperationFault", text)
    if not 0 <= replicas <= REPLICAS_MAX or not 1 <= shards <= SHARDS_MAX:
        raise bad_value(f"choose 0 to {REPLICAS_MAX} replicas, and 1 to {SHARDS_MAX} node groups")
    if shards * (1 + replicas) > SCALED_NODES_MAX:
        raise Fault(
            "NodeQuotaForClusterExceededFault", f"{shards * (1 + replicas)} nodes are too many for one group"
        )
    check_replica_count(group, replicas)
    group.target = shards, replicas
    return changed(request, group)


def change_replicas(request: Request, *, more: bool) -> Values:
    """IncreaseReplicaCount and DecreaseReplicaCount."""
    group = _changeable_group(request)
    if request.list("ReplicasToRemove"):
        if not request.flag("ApplyImmediately"):
            raise bad_value("ApplyImmediately must be true: scaling begins at once")
        for cluster_id in request.list("ReplicasToRemove"):
            remove_replica(request, group, cluster_id.lower())
        return {"ReplicationGroup": response(request, group)}
    named = {each["NodeGroupId"] for each in request.list("ReplicaConfiguration")}
    if named and named != set(map(node_group_id, range(group.shards))):
        raise bad_value(
            "ReplicaConfiguration: list every node group; all must have the same number of replicas"
        )
    counts = {each["NewReplicaCount"] for each in request.list("ReplicaConfiguration")}
    if "NewReplicaCount" in request.arguments:
        counts.add(request.number("NewReplicaCount", 0))
    if len(counts) != 1:
        raise bad_combination(
            "specify one NewReplicaCount: all node groups must have the same number of replicas"
        )
    (count,) = counts
    shards, replicas = group.wanted_shape
    if count != replicas and (count > replicas) != more:
        raise bad_value(f"NewReplicaCount is {count}, and there are {replicas} replicas")
    return scale(request, group, shards, count)


def change_shards(request: Request) -> Values:
    """ModifyReplicationGroupShardConfiguration."""
    group = _changeable_group(request)
    check_not_member(group, "change the node groups of the datastore")
    if not group.cluster_mode:
        raise bad_combination(f"cluster mode of {group.id} is disabled, so it has one node group")
    count = request.number("NodeGroupCount", group.shards)
    names = [node_group_id(shard) for shard in range(group.shards)]
    going = set(names[count:])
    removed = set(request.list("NodeGroupsToRemove"))
    if request.list("NodeGroupsToRetain"):
        removed = set(names) - set(request.list("NodeGroupsToRetain"))
    if removed and removed != going:
        raise bad_value(f"only the last node groups can be removed: {', '.join(sorted(going)) or 'none'}")
    return scale(request, group, count, group.wanted_shape[1])


HANDLERS: Final[Handlers] = {
    "CreateReplicationGroup": create,
    "DescribeReplicationGroups": describe,
    "ModifyReplicationGroup": modify,
    "DeleteReplicationGroup": delete,
    "TestFailover": test_failover,
    "ListAllowedNodeTypeModifications": allowed_types,
    "IncreaseReplicaCount": lambda request: change_replicas(request, more=True),
    "DecreaseReplicaCount": lambda request: change_replicas(request, more=False),
    "ModifyReplicationGroupShardConfiguration": change_shards,
}
