"""ACL LOG: denied commands and logins, newest first. Similar denials share one entry."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.requests.session import Session

_ALIKE_WITHIN_MS: Final = 60_000
_COMPARED: Final = 10  # a denial is compared with this many of the newest entries
REASONS: Final = ("", "command", "key", "channel", "auth", "database")  # by the engine's number
AUTH: Final = REASONS.index("auth")


@dataclass(slots=True)
class Refusal:
    """One entry. `object`: the command or the argument; `client`: the last one refused, as in CLIENT LIST."""

    id: int
    reason: str
    context: str
    object: bytes
    user: bytes
    client: str
    created_ms: int
    updated_ms: int
    count: int = 1


class AclLog:
    """Records each denial that the engine reports. `on_forbidden` gets the name of each forbidden command."""

    on_forbidden: Callable[[Session, bytes], None] = staticmethod(lambda _session, _name: None)

    def __init__(self, clock_ms: Callable[[], int], describe: Callable[[Session], str]) -> None:
        """
        Args:
            clock_ms: Unix time in ms.
            describe: a client in one line.
        """
        self.length_max = 0
        self._clock_ms = clock_ms
        self._describe = describe
        self._entries: deque[Refusal] = deque()
        self._next_id = 0

    def denied(
        self,
        session: Session,
        reason: int,
        context: str,
        name: bytes,
        user: bytes | None = None,
        *,
        command: bytes = b"",
    ) -> None:
        """Records a denial.

        Args:
            user: the name that the client tried to log in as, if not its current user.
            command: the name of the command that does not run.
        """
        session.engine.event_counts[f"acl_access_denied_{REASONS[reason]}"] += 1
        if command:
            self.on_forbidden(session, command)
        now_ms = self._clock_ms()
        user = session.user.name if user is None else user
        client = self._describe(session)
        for entry in islice(self._entries, _COMPARED):
            if (entry.reason, entry.context, entry.object, entry.user) == (
                (REASONS[reason], context, name, user)
            ) and abs(now_ms - entry.updated_ms) <= _ALIKE_WITHIN_MS:
                entry.count += 1
                entry.updated_ms, entry.client = now_ms, client
                self._entries.remove(entry)
                self._entries.appendleft(entry)
                return
        self._entries.appendleft(
            Refusal(self._next_id, REASONS[reason], context, name, user, client, now_ms, now_ms)
        )
        self._next_id += 1
        self.trim()

    def trim(self) -> None:
        """Drops the oldest entries beyond `length_max`."""
        while len(self._entries) > self.length_max:
            self._entries.pop()

    def newest(self, count: int) -> Iterable[Refusal]:
        return islice(self._entries, max(0, count))

    def clear(self) -> None:
        self._entries.clear()
