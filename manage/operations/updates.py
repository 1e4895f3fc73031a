"""Service updates: the installed Grapevine, for groups whose processes are of another version.

The maintenance window applies it by itself where AutoMinorVersionUpgrade is on; BatchApplyUpdateAction does
it now.
"""

from __future__ import annotations

from typing import Final

from manage.groups import wanted_of
from manage.maintenance import outdated_processes
from manage.operations.request import Handlers, Request
from manage.operations.responses import UNOBSERVED
from manage.state import Group
from manage.wire.faults import Fault, bad_combination
from manage.wire.model import Values
from node.config.module_parameters import MODULE_PARAMETERS
from node.config.redis_conf import NEWER_IGNORED, NEWER_MOOT, NEWER_NOT_THERE
from node.version import GRAPEVINE_VERSION, is_at_least

UPDATE: Final = f"grapevine-{GRAPEVINE_VERSION}"
NEW_PARAMETERS: Final = {  # that versions before 0.6 may lack
    *("accept-unneeded-auth", "close-on-replica-write", "rename-commands", "missing-copy-timeout-ms"),
    *("cluster-databases", "hide-user-data-from-log"),
    *("max-new-connections-per-cycle", "max-new-tls-connections-per-cycle"),
    *("commandlog-large-reply-max-len", "commandlog-large-request-max-len"),
    *("commandlog-reply-larger-than", "commandlog-request-larger-than"),
    *("import-mode", "log-format", "rdb-dialect", "stream-idmp-duration", "stream-idmp-maxsize"),
    *(parameter.name for parameter in MODULE_PARAMETERS),
    *(each.name for group in (*NEWER_MOOT, *NEWER_IGNORED, *NEWER_NOT_THERE) for each in group.parameters),
}
_ABOUT: Final = {
    "ServiceUpdateName": UPDATE,
    "ServiceUpdateSeverity": "medium",
    "ServiceUpdateStatus": "available",
    "ServiceUpdateType": "security-update",
}


def check_parameters_known(request: Request) -> None:
    """Raises a Fault if a group is to get a parameter that its processes are too old to start with."""
    for group in request.state.groups.values():
        observed = request.reconciler.observed.get(group.id, UNOBSERVED)
        versions = [each.version for each in (*observed.nodes.values(), *observed.routers.values())]
        if group.told is None or all(each and is_at_least(each, (0, 6)) for each in versions):
            continue
        added = wanted_of(request.state, group).parameters.keys() - group.told.parameters.keys()
        if unknown := NEW_PARAMETERS & added:
            raise bad_combination(
                f"the nodes of {group.id} need {UPDATE} for {min(unknown)}: see BatchApplyUpdateAction"
            )


def describe_updates(request: Request) -> Values:
    fits = request.text("ServiceUpdateName", UPDATE) == UPDATE
    fits = fits and "available" in (request.list("ServiceUpdateStatus") or ("available",))
    text = f"Grapevine {GRAPEVINE_VERSION}, the installed version"
    response = _ABOUT | {"ServiceUpdateDescription": text, "AutoUpdateAfterRecommendedApplyByDate": False}
    return {"ServiceUpdates": [response] if fits else []}


def _status(request: Request, group: Group) -> tuple[str, str]:
    """The update's status, and the number of updated processes."""
    observed = request.reconciler.observed.get(group.id, UNOBSERVED)
    there = len(observed.nodes) + len(observed.routers)
    old = len(outdated_processes(observed))
    status = "complete" if not old else "in-progress" if group.updating else "not-applied"
    return status, f"{there - old}/{there}"


def _names(group: Group) -> Values:
    return {"CacheClusterId" if group.alone else "ReplicationGroupId": group.id}


def describe_actions(request: Request) -> Values:
    ids = {*request.list("ReplicationGroupIds"), *request.list("CacheClusterIds")}
    wanted = request.list("UpdateActionStatus")
    found = []
    for group in request.state.groups.values():
        if request.name("Engine", group.engine) != group.engine:
            continue
        status, count = _status(request, group)
        if (not ids or group.id in ids) and (not wanted or status in wanted) and group.formed:
            found.append(_ABOUT | _names(group) | {"UpdateActionStatus": status, "NodesUpdated": count})
    return {"UpdateActions": found if describe_updates(request)["ServiceUpdates"] else []}


def _switch(request: Request, *, updating: bool) -> Values:
    """Begins or stops an update of the groups that are named."""
    if request.text("ServiceUpdateName") != UPDATE:
        raise Fault("ServiceUpdateNotFoundFault", f"there is one service update, {UPDATE}")
    ids = [*request.list("ReplicationGroupIds"), *request.list("CacheClusterIds")]
    if not ids:
        raise bad_combination("specify ReplicationGroupIds or CacheClusterIds")
    done, refused = [], []
    for group_id in ids:
        group = request.state.groups.get(group_id.lower())
        if group is None:
            refused.append(
                {
                    "ReplicationGroupId": group_id,
                    "ServiceUpdateName": UPDATE,
                    "ErrorType": "ReplicationGroupNotFoundFault",
                    "ErrorMessage": f"{group_id} not found.",
                }
            )
            continue
        group.updating = updating and bool(
            outdated_processes(request.reconciler.observed.get(group.id, UNOBSERVED))
        )
        status = _status(request, group)[0] if updating else "stopped"
        done.append(_names(group) | {"ServiceUpdateName": UPDATE, "UpdateActionStatus": status})
    return {"ProcessedUpdateActions": done, "UnprocessedUpdateActions": refused}


HANDLERS: Final[Handlers] = {
    "DescribeServiceUpdates": describe_updates,
    "DescribeUpdateActions": describe_actions,
    "BatchApplyUpdateAction": lambda request: _switch(request, updating=True),
    "BatchStopUpdateAction": lambda request: _switch(request, updating=False),
}
