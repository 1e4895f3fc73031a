"""Keeps the server that a migration has left behind from copying a node that has lost its data.

Redis replaces its data with whatever its primary sends, so the primary must refuse. That server logs in as a
user of its own (deploy/following/way_back.py), whose name has the history that it may copy first. Later it
may copy only a history that continues its own. A new cluster at the same address lacks the user.
"""

from __future__ import annotations

from typing import Final

from client.login import WAY_BACK_PREFIX
from node.replication.history import History, StreamPosition

# After any code but NOMASTERLINK and LOADING, Redis forgets its position and tries SYNC.
REFUSAL: Final = (
    "NOMASTERLINK this node has lost data that you copied, so a sync could erase the last"
    " copy (docs/start/migration.md)"
)


def user_for(replication_id: str) -> str:
    """The user for a way back that begins with this history."""
    return WAY_BACK_PREFIX + replication_id[:12]


def may_copy(
    user: str, asked: StreamPosition, history: History, offset: int, loaded: StreamPosition | None
) -> bool:
    """Whether PSYNC is allowed for this user, whose data is at `asked`.

    Args:
        history, offset: of this node's data.
        loaded: the position of the files that this node has started from.
    """

    def continues(known_id: str, end: int) -> bool:
        # A failover or an AOF loses only the last writes, but a snapshot may be older than the migration.
        if loaded and not loaded.logged and (loaded.id, loaded.offset) == (known_id, end):
            return asked.id == known_id and asked.offset <= end
        return bool(known_id) and (asked.id == known_id or user == user_for(known_id))

    if not user.startswith(WAY_BACK_PREFIX):
        return True
    return continues(history.id, offset) or continues(history.second_id, history.second_end)
