"""Notices plain clients at a router's redirecting port: they get MOVED, and never ask for the slots."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.requests.session import Session

ASK_FOR_SLOTS: Final = frozenset({"cluster|slots", "cluster|shards", "cluster|nodes"})
# `redis-cli -c` follows MOVED without the slots, and leaves at once. So a few such connections mean nothing.
SINGLE_ERRORS_IGNORED: Final = 20
_MOVED: Final = "moved"  # in Session.notes: how often, while it had not asked
_KNOWS_SLOTS: Final = -1


class RedirectedClients:
    """Counts the MOVED errors of clients that have not asked for the slots."""

    def __init__(self) -> None:
        self._errors = self._repeated = self._last_s = 0

    def on_moved(self, session: Session) -> None:
        session.notes = notes = session.notes or {}
        if (count := notes.get(_MOVED, 0)) != _KNOWS_SLOTS:
            notes[_MOVED] = count + 1
            self._errors += 1
            self._repeated += count > 0
            self._last_s = int(time.time())

    def on_slots_asked(self, session: Session) -> None:
        session.notes = notes = session.notes or {}
        if (count := notes.get(_MOVED, 0)) > 0:
            self._errors -= count
            self._repeated -= count - 1
        notes[_MOVED] = _KNOWS_SLOTS

    def info_fields(self, sessions: Iterable[Session]) -> Iterator[tuple[str, object]]:
        """For the section `cluster` of INFO. `sessions`: the open connections."""
        if self._errors and (
            self._repeated
            or self._errors > SINGLE_ERRORS_IGNORED
            or any(each.notes and each.notes.get(_MOVED, 0) > 0 for each in sessions)
        ):
            yield "grapevine_unfollowed_moved_errors", self._errors
            yield "grapevine_unfollowed_moved_last_time", self._last_s
