"""Online migration: a replication group follows an outside server, and then takes over its writes."""

from __future__ import annotations

import re
from typing import Final

from deploy.spec.plan import PORT_MAX
from manage.following import ACCEPT_TAG, SKIP_TYPES_TAG, UNKNOWN
from manage.operations.datastore_members import check_can_follow, check_not_member
from manage.operations.replication_groups import available_group, changed, find_group
from manage.operations.request import Handlers, Request
from manage.operations.responses import UNOBSERVED
from manage.state import Migration
from manage.wire.faults import Fault, bad_value
from manage.wire.model import Values
from node.engine.structures.foreign_types import parse_types

SOURCE_PORT: Final = 6379  # for an endpoint without a port
ENDPOINTS_MAX: Final = 500
_HOST: Final = re.compile(r"[\w:-]{1,63}(\.[\w-]{1,63})*\.?", re.ASCII)


def _begin(request: Request, *, testing: bool) -> Values:
    check_can_follow(request)
    if (group := find_group(request)).migration is not None:
        raise Fault("ReplicationGroupAlreadyUnderMigrationFault", f"{group.id} is already under migration.")
    check_not_member(available_group(request), "migrate into a group that does not")
    replace, auto_cutover = request.flag("ClearTargetCacheData"), request.flag("AutoCutover")
    endpoints = [
        (each.get("Address", ""), each.get("Port", SOURCE_PORT))
        for each in request.list("CustomerNodeEndpointList")
    ]
    if not 0 < len(endpoints) <= ENDPOINTS_MAX or not all(
        _HOST.fullmatch(host) and 0 < port <= PORT_MAX for host, port in endpoints
    ):
        raise bad_value("CustomerNodeEndpointList: give the Address and Port of a node of the source")
    try:
        skip_types = [name for word in request.tagged(group, SKIP_TYPES_TAG) for name in parse_types(word)]
    except ValueError as error:
        raise bad_value(f"the tag {SKIP_TYPES_TAG} of {group.id}: {error}") from None
    accept = request.tagged(group, ACCEPT_TAG)
    group.migration = Migration(
        endpoints, "testing" if testing else "checking", replace, auto_cutover, accept, tuple(skip_types)
    )
    return changed(request, group)


def complete(request: Request) -> Values:
    """With Force, the group takes writes at once, and the source is left alone."""
    group, force = find_group(request), request.flag("Force")
    if group.migration is None or group.migration.stage == "testing":
        raise Fault("ReplicationGroupNotUnderMigrationFault", f"{group.id} is not under migration.")
    observed = request.reconciler.observed.get(group.id, UNOBSERVED)
    if force:
        group.migration, group.follows = None, UNKNOWN
    elif group.synced and observed.in_sync:
        group.migration.stage, group.migration.accept = "completing", request.tagged(group, ACCEPT_TAG)
    else:
        raise Fault(
            "InvalidReplicationGroupStateFault",
            f"{group.id} is not in sync ({observed.link_error or 'the copy is in progress'}): wait, or set"
            " Force to accept missing data",
        )
    return changed(request, group)


HANDLERS: Final[Handlers] = {
    "TestMigration": lambda request: _begin(request, testing=True),
    "StartMigration": lambda request: _begin(request, testing=False),
    "CompleteMigration": complete,
}
