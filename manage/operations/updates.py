"""Service updates: the installed Grapevine, for groups whose processes are of another version.

The maintenance window applies it by itself where AutoMinorVersionUpgrade is on; BatchApplyUpdateAction does
it now.
"""

from __future__ import annotations

from typing import Final

from manage.maintenance import outdated_processes
from manage.operations.request import Handlers, Request
from manage.operations.responses import UNOBSERVED
from manage.state import Group
from manage.wire.faults import Fault, bad_combination
from manage.wire.model import Values
from node.version import GRAPEVINE_VERSION

UPDATE: Final = f"grapevine-{GRAPEVINE_VERSION}"
_ABOUT: Final = {
    "ServiceUpdateName": UPDATE,
    "ServiceUpdateSeverity": "medium",
    "ServiceUpdateStatus": "available",
    "ServiceUpdateType": "security-update",
}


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
            error = {"ErrorType": "ReplicationGroupNotFoundFault", "ErrorMessage": f"{group_id} not found."}
            refused.append({"ReplicationGroupId": group_id, "ServiceUpdateName": UPDATE} | error)
            continue
        observed = request.reconciler.observed.get(group.id, UNOBSERVED)
        group.updating = updating and bool(outdated_processes(observed))
        status = _status(request, group)[0] if updating else "stopped"
        done.append(_names(group) | {"ServiceUpdateName": UPDATE, "UpdateActionStatus": status})
    return {"ProcessedUpdateActions": done, "UnprocessedUpdateActions": refused}


HANDLERS: Final[Handlers] = {
    "DescribeServiceUpdates": describe_updates,
    "DescribeUpdateActions": describe_actions,
    "BatchApplyUpdateAction": lambda request: _switch(request, updating=True),
    "BatchStopUpdateAction": lambda request: _switch(request, updating=False),
}
