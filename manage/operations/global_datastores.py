"""Global datastores: a primary replication group, and secondaries in other regions that follow it."""

from __future__ import annotations

from typing import Final

from manage.catalogue import CATALOGUE
from manage.following import UNKNOWN, members_of_datastore
from manage.groups import node_group_id
from manage.maintenance import outdated_processes
from manage.operations.creation import remember_fields
from manage.operations.datastore_members import (
    WRONG_STATE,
    check_can_follow,
    check_not_member,
    find_datastore,
)
from manage.operations.replication_groups import LONGEST, available_group, change_engine, end, scale
from manage.operations.request import Handlers, Request, check_available, new_id
from manage.operations.responses import UNOBSERVED, replication_group
from manage.settings import ACCOUNT
from manage.state import GlobalDatastore, Group
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values

PREFIX: Final = "gvine-"  # AWS puts five letters before the suffix, too
KIND: Final = "globalreplicationgroup"
_FROM_PRIMARY: Final = (
    *("CacheNodeType", "Engine", "ClusterEnabled"),
    *("AuthTokenEnabled", "TransitEncryptionEnabled", "AtRestEncryptionEnabled"),
)


def _is_associated(request: Request, datastore: GlobalDatastore, group: Group) -> bool:
    in_sync = request.reconciler.observed.get(group.id, UNOBSERVED).in_sync
    return group.id == datastore.primary or (group.follows == datastore.primary and group.synced and in_sync)


def _status(request: Request, datastore: GlobalDatastore) -> str:
    members = members_of_datastore(request.state, datastore.id)
    if not all(each.status == "available" and _is_associated(request, datastore, each) for each in members):
        return "modifying"
    return "available" if len(members) > 1 else "primary-only"


def _describe(request: Request, datastore: GlobalDatastore, *, with_members: bool = True) -> Values:
    primary = request.state.groups[datastore.primary]
    shown = replication_group(request, primary)
    members = [
        {
            "ReplicationGroupId": each.id,
            "ReplicationGroupRegion": request.region_of(each),
            "Role": "PRIMARY" if each is primary else "SECONDARY",
            "AutomaticFailover": replication_group(request, each)["AutomaticFailover"],
            "Status": "associated" if _is_associated(request, datastore, each) else "associating",
        }
        for each in members_of_datastore(request.state, datastore.id)
    ]
    return {
        "GlobalReplicationGroupId": datastore.id,
        "GlobalReplicationGroupDescription": datastore.description,
        "Status": _status(request, datastore),
        "EngineVersion": CATALOGUE.find_version(primary.engine, primary.engine_version).full,
        **{name: shown[name] for name in _FROM_PRIMARY},
        "Members": members if with_members else None,
        "GlobalNodeGroups": [
            {"GlobalNodeGroupId": f"{datastore.id}-{each['NodeGroupId']}", "Slots": each["Slots"]}
            for each in shown["NodeGroups"]
            if primary.cluster_mode
        ],
        "ARN": f"arn:aws:elasticache::{ACCOUNT}:{KIND}:{datastore.id}",
    }


def _changed(request: Request, datastore: GlobalDatastore) -> Values:
    for member in members_of_datastore(request.state, datastore.id):
        request.reconciler.settle(member)
    return {"GlobalReplicationGroup": _describe(request, datastore)}


def _changeable(request: Request, *, sharded: bool = False) -> tuple[GlobalDatastore, list[Group]]:
    """The datastore and its members, if all are available. Their links need not be."""
    datastore = find_datastore(request)
    if not request.flag("ApplyImmediately"):
        raise bad_value("ApplyImmediately must be true: the change begins at once")
    members = members_of_datastore(request.state, datastore.id)
    for each in members:
        check_available(each, WRONG_STATE, f"its member {each.id}")
    if sharded and not members[0].cluster_mode:
        raise bad_combination(f"cluster mode of {datastore.id} is disabled, so it has one node group")
    return datastore, members


def _secondary(request: Request, datastore: GlobalDatastore, id_field: str, region_field: str) -> Group:
    name, region = request.name(id_field), request.text(region_field)
    group = request.state.groups.get(name)
    if group is None or group.datastore != datastore.id or request.region_of(group) != region:
        raise bad_value(f"{datastore.id} has no member {name} in the region {region}")
    if name == datastore.primary:
        raise bad_value(f"{name} is the primary of {datastore.id}: name a secondary")
    if datastore.next_primary:
        raise Fault(WRONG_STATE, f"a failover to {datastore.next_primary} is in progress: wait for its end")
    return group


def create(request: Request) -> Values:
    check_can_follow(request)
    field = "GlobalReplicationGroupIdSuffix"
    name = PREFIX + new_id(request.text(field), field, LONGEST)
    if name in request.state.datastores:
        raise Fault(
            "GlobalReplicationGroupAlreadyExistsFault", f"Global replication group {name} already exists."
        )
    primary = available_group(request, "PrimaryReplicationGroupId")
    check_not_member(primary, "a group can belong to only one")
    if outdated_processes(request.reconciler.observed.get(primary.id, UNOBSERVED)):
        raise bad_value(f"the nodes of {primary.id} run another version: see BatchApplyUpdateAction")
    if primary.offers_tls:
        raise bad_value(f"TransitEncryptionMode of {primary.id} is preferred: set it to required first")
    datastore = GlobalDatastore(name, request.text("GlobalReplicationGroupDescription"), primary.id)
    request.state.datastores[name], primary.datastore = datastore, name
    request.tag(KIND, name)
    return _changed(request, datastore)


def describe(request: Request) -> Values:
    named, with_members = request.text("GlobalReplicationGroupId"), request.flag("ShowMemberInfo")
    found = [find_datastore(request)] if named else request.state.datastores.values()
    return {
        "GlobalReplicationGroups": [_describe(request, each, with_members=with_members) for each in found]
    }


def modify(request: Request) -> Values:
    datastore, members = _changeable(request)
    datastore.description = request.text("GlobalReplicationGroupDescription", datastore.description)
    for each in members:
        node_type = request.text("CacheNodeType", each.node_type)
        CATALOGUE.check_change(each.node_type, node_type)
        each.node_type = node_type
        change_engine(request, each, request.text("EngineVersion"))
        if request.flag("AutomaticFailoverEnabled") and not each.replicas and not each.cluster_mode:
            raise bad_combination(f"AutomaticFailoverEnabled needs a replica in {each.id}")
        remember_fields(request, each)
    return _changed(request, datastore)


def delete(request: Request) -> Values:
    datastore, retain = find_datastore(request), request.flag("RetainPrimaryReplicationGroup")
    primary, *others = members_of_datastore(request.state, datastore.id)
    if others:
        raise Fault(WRONG_STATE, f"{datastore.id} has secondaries: see DisassociateGlobalReplicationGroup")
    check_available(primary, WRONG_STATE, f"the primary {primary.id}")
    response = _describe(request, datastore) | {"Status": "deleting"}
    del request.state.datastores[datastore.id]
    request.state.tags.pop(f"{KIND}:{datastore.id}", None)
    primary.datastore = ""
    if not retain:
        end(request, primary, "", WRONG_STATE)
    return {"GlobalReplicationGroup": response}


def disassociate(request: Request) -> Values:
    """The secondary keeps its data and takes writes. This works while the primary is down."""
    datastore = find_datastore(request)
    group = _secondary(request, datastore, "ReplicationGroupId", "ReplicationGroupRegion")
    group.datastore, group.rebalancing = "", False
    request.reconciler.settle(group)
    return _changed(request, datastore)


def failover(request: Request) -> Values:
    """Loses no write, unless no node of the primary answers."""
    datastore = find_datastore(request)
    group = _secondary(request, datastore, "PrimaryReplicationGroupId", "PrimaryRegion")
    primary = request.state.groups[datastore.primary]
    check_available(group, WRONG_STATE)
    observed = request.reconciler.observed.get(primary.id)
    if observed is not None and not observed.nodes:
        datastore.primary, primary.follows = group.id, UNKNOWN
        text = f"Warning: {primary.id} does not answer, so {group.id} takes over without its last writes"
        request.reconciler.note(group, request.now_s, text)
    elif primary.status == "available" and _is_associated(request, datastore, group):
        datastore.next_primary = group.id
    else:
        raise Fault(
            WRONG_STATE,
            f"{primary.id} is not available, or {group.id} is not in sync with it: wait, or make {group.id}"
            " take writes with DisassociateGlobalReplicationGroup",
        )
    return _changed(request, datastore)


def change_shards(request: Request, *, more: bool) -> Values:
    """IncreaseNodeGroups- and DecreaseNodeGroupsInGlobalReplicationGroup."""
    datastore, members = _changeable(request, sharded=True)
    count, present = request.number("NodeGroupCount", 0), request.state.groups[datastore.primary].shards
    names = [f"{datastore.id}-{node_group_id(shard)}" for shard in range(present)]
    for field, expected in (
        ("GlobalNodeGroupsToRemove", names[count:]),
        ("GlobalNodeGroupsToRetain", names[:count]),
    ):
        if request.list(field) and sorted(request.list(field)) != expected:
            raise bad_value(f"only the last node groups can be removed: {', '.join(names[count:]) or 'none'}")
    if count == present or (count > present) != more:
        raise bad_value(f"NodeGroupCount is {count}, and there are {present} node groups")
    for each in members:
        if each.shards != count:
            scale(request, each, count, each.replicas)
    return _changed(request, datastore)


def rebalance(request: Request) -> Values:
    datastore, members = _changeable(request, sharded=True)
    for each in members:
        each.rebalancing = True
    return _changed(request, datastore)


HANDLERS: Final[Handlers] = {
    "CreateGlobalReplicationGroup": create,
    "DescribeGlobalReplicationGroups": describe,
    "ModifyGlobalReplicationGroup": modify,
    "DeleteGlobalReplicationGroup": delete,
    "DisassociateGlobalReplicationGroup": disassociate,
    "FailoverGlobalReplicationGroup": failover,
    "IncreaseNodeGroupsInGlobalReplicationGroup": lambda request: change_shards(request, more=True),
    "DecreaseNodeGroupsInGlobalReplicationGroup": lambda request: change_shards(request, more=False),
    "RebalanceSlotsInGlobalReplicationGroup": rebalance,
}
