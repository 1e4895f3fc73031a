"""The liveness and readiness probes.

    /healthz   the event loop runs. Nothing else counts: a node must not be killed for waiting on its cluster
    /readyz    the process can vote and do its job: a primary serves its slots, a replica has a complete copy
               and reaches the voters who would elect it, a router knows the owner of each slot

A rolling update moves on when a process is ready, so a replica is ready only when it could take over. The
reasons are those of client/inspection/member_health.py. A probe uses only local state, and asks no member.

A primary that refuses writes stays ready. It hands over if a replica can do better, so while it leads it may
be the last node that serves its shard's reads.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from client.inspection.member_health import ProblemKind, copy_problem, disk_failure
from node.cluster.member_node import ClusterNode
from node.monitoring.http import HttpResponse

if TYPE_CHECKING:
    from node.context import ProcessContext


def healthz() -> HttpResponse:
    """Returns 200. Getting any answer shows that the event loop runs."""
    return HttpResponse("ok\n")


def readyz(process: ProcessContext) -> HttpResponse:
    """Returns 200, or 503 with the reason."""
    missing = why_not_ready(process)
    return HttpResponse(f"not ready: {missing}\n", 503) if missing else HttpResponse("ok\n")


def why_not_ready(process: ProcessContext) -> str:
    """The reason in one line; '' if the process is ready."""
    kind = _problem(process)
    if kind is ProblemKind.JOIN_REFUSED and process.cluster is not None:
        return f"{kind.value}: {process.cluster.service.join_error}"
    if kind is ProblemKind.DISK_FAILED:
        return f"{kind.value}: {disk_failure(_section(process, 'persistence'))}"
    return kind.value if kind else ""


def _problem(process: ProcessContext) -> ProblemKind | None:
    if process.engine.loading:
        return ProblemKind.LOADING
    if process.stops_in_ms is not None:
        return ProblemKind.STOPPING
    member = process.cluster
    if member is None and process.engine.cluster:
        return ProblemKind.STARTING
    if member is None:  # a stand-alone node, which may still be a replica
        return _copy_missing(process) if process.is_replica else None
    if member.service.join_error is not None:
        return ProblemKind.JOIN_REFUSED
    if member.service.forgetful():  # if a second voter restarted now, no primary could hand over
        return ProblemKind.CANNOT_VOTE
    if isinstance(member, ClusterNode):
        if member.replication.ending:
            return ProblemKind.STOPPING
        if member.awaits_name:
            return ProblemKind.NAME_NOT_IN_DNS
        if process.is_replica:
            return _copy_missing(process) or _disk_failed(process) or _unelectable(member)
        if not member.election.leads:
            return ProblemKind.NO_ROLE
        if not member.shard_role.has_lease:
            return ProblemKind.NO_LEASE
    if not member.health.covered:
        return ProblemKind.UNASSIGNED_SLOTS
    return None if member.health.is_in_touch else ProblemKind.NO_MAJORITY


def _copy_missing(process: ProcessContext) -> ProblemKind | None:
    return copy_problem(_section(process, "replication"))


def _disk_failed(process: ProcessContext) -> ProblemKind | None:
    return ProblemKind.DISK_FAILED if disk_failure(_section(process, "persistence")) else None


def _section(process: ProcessContext, section: str) -> dict[str, str]:
    return {name: str(value) for name, value in process.info_sections[section]()}


def _unelectable(member: ClusterNode) -> ProblemKind | None:
    """Only a member of the in-sync set that reaches the voters is certain to take over from its primary."""
    if not member.health.is_in_touch:
        return ProblemKind.NO_MAJORITY
    if member.id in member.election.shard.in_sync:
        return None
    return ProblemKind.NOT_IN_SYNC
