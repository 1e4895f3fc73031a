"""The API operations: one function each, with arguments and results in the shapes of botocore's model.

An operation changes the desired state and returns at once. The reconciler does the rest.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final

from deploy.spec.plan import PlanError
from manage.group_reconciler import GroupReconciler
from manage.groups import cluster_ids
from manage.operations import (
    autoscaling,
    cache_clusters,
    cloudwatch,
    costs,
    global_datastores,
    migrations,
    networks,
    parameter_groups,
    replication_groups,
    serverless,
    snapshots,
    sns,
    sts,
    tags_events,
    unsupported,
    updates,
    users,
)
from manage.operations.fields import Arguments, check_all_read, check_offered
from manage.operations.group_checks import Figures, Standing, check_group, standing_of
from manage.operations.request import Handler, Request
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values

_MODULES: Final = {
    "elasticache": (
        *(replication_groups, cache_clusters, parameter_groups, networks, snapshots, users),
        *(tags_events, updates, serverless, global_datastores, migrations, unsupported),
    ),
    "cloudwatch": (cloudwatch,),
    "sns": (sns,),
    "ce": (costs,),
    "sts": (sts,),
    "application-autoscaling": (autoscaling,),
}
OPERATIONS: Final[Mapping[tuple[str, str], Handler]] = {
    (service, name): handler
    for service, modules in _MODULES.items()
    for module in modules
    for name, handler in module.HANDLERS.items()
}
"""By service, as botocore calls it, and operation."""


def perform(
    reconciler: GroupReconciler,
    service: str,
    operation: str,
    values: Values,
    now_s: float,
    region: str = "",
    figures: Figures = None,
) -> Values | None:
    """Carries out a request that fits the model. `region`: see Request.

    Raises:
        Fault: it is refused. The state may have changed, and the caller takes that back.
        NeedsFigures: likewise. The caller adds that group to `figures`, and tries again.
    """
    handler = OPERATIONS.get((service, operation))
    if handler is None:
        raise Fault("InvalidAction", f"{operation} of {service} is not supported")
    if operation not in unsupported.HANDLERS:  # those have a reason of their own
        check_offered(operation, values)
    arguments = Arguments(values)
    request = Request(reconciler, arguments, now_s, region)
    if request.other_region and (
        operation == "CreateServerlessCache"
        or (operation == "CreateCacheCluster" and not values.get("ReplicationGroupId"))
    ):
        raise bad_value(f"{region} has only replication groups: use the region {reconciler.settings.region}")
    if service != "elasticache" or not operation.startswith(("Create", "Increase", "Modify", "Reset")):
        result = handler(request)
    else:
        try:
            result = _change_groups(handler, request, figures)
        except PlanError as error:  # a Port near the end of the range
            raise bad_value(str(error)) from None
    check_all_read(operation, arguments)
    return result


def _change_groups(handler: Handler, request: Request, figures: Figures) -> Values | None:
    """Runs an operation, and refuses it if it harms a group."""
    state, settings = request.state, request.reconciler.settings
    before = {name: standing_of(state, group) for name, group in state.groups.items()}
    shared = _shared_ids(request)
    result = handler(request)
    for cluster_id in sorted(_shared_ids(request) - shared):
        raise Fault("CacheClusterAlreadyExistsFault", f"Cache cluster {cluster_id} already exists.")
    for directory in map(settings.group_directory, state.groups.keys() - before):
        if directory.exists():  # the new group would take these files over, and its deletion would erase them
            raise bad_value(f"{directory} exists, and the manager's state does not list it: move it away")
    for name, group in state.groups.items():
        for finding in check_group(request, group, before.get(name, Standing()), figures):
            if finding.blocks:
                raise bad_combination(finding.text)
            request.reconciler.note(group, request.now_s, f"Warning: {finding}")
    return result


def _shared_ids(request: Request) -> set[str]:
    """The ids that cache clusters of several groups have, or will have."""
    settings = request.reconciler.settings
    count = Counter(each for group in request.state.groups.values() for each in cluster_ids(group, settings))
    return {each for each in count if count[each] > 1}
