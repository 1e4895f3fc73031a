"""Redirects commands about the whole cluster away from a node that was removed from it.

Such a node has the last slot map and nothing else. It would deny that an index exists, and acknowledge an
invalidation or a new user that no member ever learns of.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.context import process_of
from node.engine.requests.reply import CommandError
from node.network.endpoints import redirection, topology_for

if TYPE_CHECKING:
    from node.engine.requests.session import Session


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
