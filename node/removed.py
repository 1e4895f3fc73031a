"""Keeps commands about the whole cluster away from a member that was removed from it, or has yet to join.

Such a member would deny that an index exists, and acknowledge an invalidation or a new user that no other
ever learns of. It redirects them while it has the last slot map, and otherwise refuses them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from gossip.register import ChangeRefused
from node.context import process_of
from node.engine.requests.reply import CommandError, Reply
from node.network.endpoints import redirection, topology_for

if TYPE_CHECKING:
    from node.context import ProcessContext
    from node.engine.requests.session import Session
    from node.network.background_jobs import Job

HAS_LEFT: Final = "CLUSTERDOWN this member has left its cluster, so the outcome is unknown: ask another one"
WAS_REMOVED: Final = "CLUSTERDOWN this member was removed from its cluster: ask another one, or let it join"
NOT_JOINED: Final = "CLUSTERDOWN this member has not joined its cluster yet: try again"


def redirect_if_removed(session: Session) -> None:
    """Raises CommandError: MOVED to a primary of the cluster that removed this node."""
    member = process_of(session).cluster
    if member is None or not member.health.only_redirects:
        return
    topology = topology_for(session, member.service.client_topology)
    for first, _, shard_id in topology.ranges():
        if (primary := topology.primary_of(shard_id)) is not None:
            address = redirection(primary, member.preferred_endpoint, secure=session.secure)
            raise CommandError(f"MOVED {first} {address.decode()}")


def unless_removed(session: Session, job: Job, *, is_repeatable: bool = True) -> Job:
    """`job` for a command about the whole cluster. It fails if this node leaves the cluster before its end.

    A removed node wins every vote alone and has no other shard to ask, so what the job reports may be true
    only here. But the cluster may also have decided the change just before.

    Args:
        is_repeatable: a second run does no harm, so the job may end with MOVED, which clients follow unasked.
    Raises:
        CommandError: the node is removed already, or has not joined yet.
    """
    redirect_if_removed(session)
    process = process_of(session)
    _check_has_cluster(process)
    cluster_id = _cluster_id(process)

    def check_membership() -> None:
        if is_repeatable:
            redirect_if_removed(session)
        _check_still_in(process, cluster_id)

    async def checked() -> Reply:
        try:
            reply = await job()
        except CommandError, ChangeRefused:
            check_membership()
            raise

        check_membership()
        return reply

    return checked


@contextmanager
def as_member(router: ProcessContext) -> Iterator[None]:
    """For a change of the whole cluster on behalf of a proxy's client, which follows no redirection.

    Raises:
        CommandError: the router has not joined yet, or was removed before or during the block.
    """
    member = router.cluster
    assert member is not None
    if member.health.is_removed:
        raise CommandError(HAS_LEFT)  # not a plain refusal: a transaction has changed one shard already
    _check_has_cluster(router)

    cluster_id = _cluster_id(router)
    yield
    _check_still_in(router, cluster_id)


def _check_has_cluster(process: ProcessContext) -> None:
    """Raises CommandError if the member would vote alone on a change that is meant for other members too."""
    member = process.cluster
    if member is None:
        return

    if member.health.is_removed:
        raise CommandError(WAS_REMOVED)

    is_alone = len(member.topology.members) == 1 and not member.topology.ranges()
    if is_alone and member.service.seeds:
        raise CommandError(NOT_JOINED)


def _cluster_id(process: ProcessContext) -> str | None:
    return None if process.cluster is None else process.cluster.service.core.cluster_id


def _check_still_in(process: ProcessContext, cluster_id: str | None) -> None:
    """Raises CommandError if the member has left that cluster. A recovery only gives the cluster a new id."""
    member = process.cluster
    if member is None:
        return

    recovery = member.topology.recovery
    own_ids = (_cluster_id(process), *(recovery.predecessors if recovery else ()))
    if member.health.only_redirects or cluster_id not in own_ids:
        raise CommandError(HAS_LEFT)
