"""Redirects commands about the whole cluster away from a node that was removed from it.

Such a node has the last slot map and nothing else. It would deny that an index exists, and acknowledge an
invalidation or a new user that no member ever learns of.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from gossip.register import ChangeRefused
from node.context import process_of
from node.engine.requests.reply import CommandError, Reply
from node.network.endpoints import redirection, topology_for

if TYPE_CHECKING:
    from node.context import ProcessContext
    from node.engine.requests.session import Session
    from node.network.background_jobs import Job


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


def unless_removed(session: Session, job: Job) -> Job:
    """`job` for a command about the whole cluster. It fails if this node leaves the cluster before its end.

    A removed node wins every vote alone and has no other shard to ask, so what the job reports may be true
    only here. The cluster may also have decided the change just before, and then the client repeats it.

    Raises:
        CommandError: MOVED, if the node is removed already.
    """
    redirect_if_removed(session)
    cluster_id = _cluster_id(session)

    def check_membership() -> None:
        redirect_if_removed(session)
        if _cluster_id(session) != cluster_id:  # a node that was removed in its absence has no slot map
            raise CommandError(
                "CLUSTERDOWN this node has left its cluster, so the outcome is unknown: ask another node"
            )

    async def checked() -> Reply:
        try:
            reply = await job()
        except (CommandError, ChangeRefused):
            check_membership()
            raise

        check_membership()
        return reply

    return checked


def _cluster_id(session: Session) -> str | None:
    member = process_of(session).cluster
    return None if member is None else member.service.core.cluster_id


@contextmanager
def as_member(router: ProcessContext) -> Iterator[None]:
    """For a vote on behalf of a proxy's client, which follows no redirection.

    Raises:
        ChangeRefused: the router was removed before or during the block.
    """

    def check_membership() -> None:
        if router.cluster is not None and router.cluster.health.only_redirects:
            raise ChangeRefused("this router was removed from its cluster: repeat the command at another one")

    check_membership()
    yield
    check_membership()
