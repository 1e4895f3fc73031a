"""Keeps the server that a migration has left behind from copying a node that has lost its data.

Redis replaces its data with whatever its primary sends, so the primary must refuse. That server logs in as a
user of its own (deploy/following/way_back.py), whose name has the history that it may copy first. Later it
may copy only a history that continues its own. A new cluster at the same address lacks the user.
"""

from __future__ import annotations

from typing import Final

from node.replication.history import History

USER_PREFIX: Final = "grapevine-way-back-"
# After any code but NOMASTERLINK and LOADING, Redis forgets its position and tries SYNC.
REFUSAL: Final = (
    "NOMASTERLINK this node has restarted without the data that you copied, so a sync could erase the last"
    " copy (docs/start/migration.md)"
)


def user_for(replication_id: str) -> str:
    """The user for a way back that begins with this history."""
    return USER_PREFIX + replication_id[:12]


def may_copy(user: str, asked_id: str, history: History) -> bool:
    """Whether PSYNC is allowed for this user, whose data is of the history `asked_id`."""
    known = filter(None, (history.id, history.second_id))
    return not user.startswith(USER_PREFIX) or any(asked_id == id or user == user_for(id) for id in known)
