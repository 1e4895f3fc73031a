"""Tags of anything that has an ARN, and events."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from manage.groups import members_of, plan_of
from manage.operations.cache_clusters import find_cluster
from manage.operations.request import Handlers, Request, moment, read_tags
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values

TAGS_MAX: Final = 50
MINUTES_MAX: Final = 14 * 24 * 60
# What an ARN names, where it is kept, and the error when it is not there.
_KINDS: Final = {
    "replicationgroup": ("groups", "ReplicationGroupNotFoundFault"),
    "globalreplicationgroup": ("datastores", "GlobalReplicationGroupNotFoundFault"),
    "parametergroup": ("parameter_groups", "CacheParameterGroupNotFoundFault"),
    "subnetgroup": ("subnet_groups", "CacheSubnetGroupNotFoundFault"),
    "securitygroup": ("security_groups", "CacheSecurityGroupNotFoundFault"),
    "snapshot": ("snapshots", "SnapshotNotFoundFault"),
    "serverlesscache": ("groups", "ServerlessCacheNotFoundFault"),
    "serverlesssnapshot": ("snapshots", "ServerlessCacheSnapshotNotFoundFault"),
    "user": ("users", "UserNotFoundFault"),
    "usergroup": ("user_groups", "UserGroupNotFoundFault"),
}


def _resource(request: Request) -> str:
    """The end of the ARN, under which tags are kept: `user:app`. Raises a Fault if it names nothing."""
    arn = request.text("ResourceName")
    parts = arn.split(":", 6)
    if len(parts) != 7 or parts[0] != "arn" or parts[2] != "elasticache":
        raise Fault("InvalidARNFault", f"{arn} is not an ElastiCache ARN")
    kind, name = parts[5:]
    if kind == "cluster":
        find_cluster(request, name or "?")
    elif kind not in _KINDS:
        raise Fault("InvalidARNFault", f"{arn}: there are no tags for {kind}")
    elif name not in getattr(request.state, _KINDS[kind][0]):
        raise Fault(_KINDS[kind][1], f"{kind} {name} not found.")
    return f"{kind}:{name}"


def _describe(tags: dict[str, str]) -> Values:
    return {"TagList": [{"Key": key, "Value": value} for key, value in tags.items()]}


def _tags_of(request: Request, resource: str) -> dict[str, str]:
    """A node has the tags of its replication group until it gets its own."""
    kind, _, name = resource.partition(":")
    if kind == "cluster" and resource not in request.state.tags:
        resource = f"replicationgroup:{find_cluster(request, name)[0].id}"
    return request.state.tags.get(resource, {})


def _change_tags(request: Request, resource: str, added: dict[str, str], removed: Sequence[str]) -> Values:
    kind, _, name = resource.partition(":")
    nodes = []
    if kind == "replicationgroup":
        group = request.state.groups[name]
        members = members_of(group, plan_of(group, request.reconciler.settings))
        # A replica that the user has created is a resource of its own, and Terraform compares its tags.
        nodes = [f"cluster:{each.id}" for each in members if each.address.host not in group.names]
    for each in (resource, *(node for node in nodes if node in request.state.tags)):
        tags = {key: value for key, value in _tags_of(request, each).items() if key not in removed} | added
        if len(tags) > TAGS_MAX:
            raise Fault(
                "TagQuotaPerResourceExceeded", f"{len(tags)} tags: a resource can have at most {TAGS_MAX}"
            )
        request.state.tags[each] = tags
    return _describe(request.state.tags[resource])


def add_tags(request: Request) -> Values:
    return _change_tags(request, _resource(request), read_tags(request.list("Tags")), ())


def remove_tags(request: Request) -> Values:
    resource = _resource(request)
    for key in request.list("TagKeys"):
        if key not in _tags_of(request, resource):
            raise Fault("TagNotFoundFault", f"{resource} has no tag {key}")
    return _change_tags(request, resource, {}, request.list("TagKeys"))


def list_tags(request: Request) -> Values:
    return _describe(_tags_of(request, _resource(request)))


def describe_events(request: Request) -> Values:
    """Lists events, by default of the last hour."""
    now = moment(request.now_s)
    assert now is not None
    minutes = request.number("Duration", 60)
    if not 0 < minutes <= MINUTES_MAX:
        raise bad_value(f"Duration is {minutes}: choose 1 to {MINUTES_MAX} minutes")
    if request.text("SourceIdentifier") and not request.text("SourceType"):
        raise bad_combination("SourceIdentifier needs a SourceType, such as replication-group")
    end = request.arguments.get("EndTime", now)
    start = request.arguments.get("StartTime", end - timedelta(minutes=minutes))
    source, kind = request.text("SourceIdentifier").lower(), request.text("SourceType")
    found = [
        each
        for each in request.state.events
        if start.timestamp() <= each.at_s <= end.timestamp()
        and source in ("", each.source)
        and kind in ("", each.source_type)
    ]
    return {
        "Events": [
            {
                "SourceIdentifier": each.source,
                "SourceType": each.source_type,
                "Message": each.message,
                "Date": moment(each.at_s),
            }
            for each in found
        ]
    }


HANDLERS: Final[Handlers] = {
    "AddTagsToResource": add_tags,
    "RemoveTagsFromResource": remove_tags,
    "ListTagsForResource": list_tags,
    "DescribeEvents": describe_events,
}
