"""What users were before their last change. No I/O.

A Redis Cluster does not share its users, so clients send ACL SETUSER and DELUSER to every node, and some
compare the replies. Here the first node has changed the user for all. So each other node answers the same
command once as if it had made that change itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.acl.rules import Account

KEPT_S: Final = 30.0  # a client has reached every node by then
USERS_MAX: Final = 4_096


class RecentChanges:
    """The former accounts of the users that a vote has just changed or deleted."""

    def __init__(self) -> None:
        self._former: dict[str, tuple[Account, float]] = {}  # with the time of the change, the oldest first

    def note(self, former: Account, now_s: float) -> None:
        """Call it before a decision replaces or deletes this account."""
        self.forget(former.name)
        self._former[former.name] = former, now_s
        if len(self._former) > USERS_MAX:
            self.forget(next(iter(self._former)))

    def former(self, name: str, now_s: float) -> Account | None:
        """The account before its last change; None unless that is recent, and has not been answered here."""
        account, changed_s = self._former.get(name, (None, now_s))
        return account if now_s - changed_s < KEPT_S else None

    def forget(self, name: str) -> None:
        """This node has answered the command that made the change."""
        self._former.pop(name, None)
