"""The rules for a replication group that belongs to a global datastore, or joins one."""

from __future__ import annotations

from typing import Final

from manage.catalogue import CATALOGUE
from manage.following import UNKNOWN, members_of_datastore
from manage.operations.creation import find_parameter_group, replication_group
from manage.operations.request import Request, check_available, find_in
from manage.state import GlobalDatastore, Group
from manage.wire.faults import Fault, bad_combination, bad_value

WRONG_STATE: Final = "InvalidGlobalReplicationGroupStateFault"


def find_datastore(request: Request) -> GlobalDatastore:
    """The one that the request names. Raises a Fault if there is none."""
    name, fault = request.name("GlobalReplicationGroupId"), "GlobalReplicationGroupNotFoundFault"
    return find_in(request.state.datastores, name, fault, "Global replication group")


def check_can_follow(request: Request) -> None:
    """Raises a Fault if the platform has no global datastores and migrations."""
    if request.reconciler.settings.kubernetes is not None:
        raise bad_value("global datastores and migrations are not available in Kubernetes: import a snapshot")


def check_not_member(group: Group, advice: str) -> None:
    """Raises a Fault if the group belongs to a global datastore."""
    if group.datastore:
        raise Fault(
            "InvalidReplicationGroupStateFault",
            f"{group.id} belongs to the global datastore {group.datastore}: {advice}",
        )


def secondary_group(request: Request, group_id: str) -> Group:
    """The group that CreateReplicationGroup adds to a global datastore. Raises a Fault."""
    datastore = find_datastore(request)
    primary = request.state.groups[datastore.primary]
    check_available(primary, WRONG_STATE, f"the primary {primary.id}")
    for member in members_of_datastore(request.state, datastore.id):
        if member.region == request.other_region:
            raise bad_value(
                f"{datastore.id} already has {member.id} in {request.region_of(member)}: send the request to"
                " another region (grapevine manage --other-region)"
            )
    inherited = {
        "Engine": primary.engine,
        "EngineVersion": primary.engine_version,
        "CacheNodeType": primary.node_type,
        "DataTieringEnabled": primary.node_type in CATALOGUE.disks,
        "CacheParameterGroupName": primary.parameter_group,
        "NumNodeGroups": primary.shards,
        "TransitEncryptionEnabled": primary.tls,
        "AtRestEncryptionEnabled": primary.encrypts,
    }
    if named := request.name("CacheParameterGroupName"):
        request.arguments["CacheParameterGroupName"] = find_parameter_group(request.state, named).name
    for name, value in inherited.items():
        if request.arguments.setdefault(name, value) != value:
            raise bad_combination(f"{name} comes from the global datastore, which has {value}: leave it out")
    group = replication_group(request, group_id)
    if group.restore or group.tls_target is not None:
        raise bad_combination("a secondary gets its data and its TransitEncryptionMode from the primary")
    if not group.tokens and not group.user_groups:  # a copy of protected data must not be open
        group.tokens, group.tokens_s = list(primary.tokens), primary.tokens_s
        group.token_optional, group.user_groups = primary.token_optional, list(primary.user_groups)
    group.datastore, group.follows = datastore.id, UNKNOWN
    return group
