"""Redirects commands about the whole cluster away from a node that was removed from it.

Such a node has the last slot map and nothing else. It would deny that an index exists, and acknowledge an
invalidation or a new user that no member ever learns of.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.register import ChangeRefused
from node.context import process_of
from node.engine.requests.reply import CommandError, Reply
from node.network.endpoints import redirection, topology_for

if TYPE_CHECKING:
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
    """`job` for a command about the whole cluster. It replies MOVED if this node is removed before its end.

    A removed node wins every vote alone and has no other shard to ask, so what the job reports may be true
    only here. If the cluster has decided the change just before, the client repeats it.

    Raises:
        CommandError: MOVED, if the node is removed already.
    """
    redirect_if_removed(session)

    async def checked() -> Reply:
        try:
            reply = await job()
        except (CommandError, ChangeRefused):
            redirect_if_removed(session)
            raise

        redirect_if_removed(session)
        return reply

    return checked
