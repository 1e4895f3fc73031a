"""Notices plain clients at a router's redirecting port: they get MOVED, and never ask for the slots."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Reversible
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from client.inspection.crossslot import moved_remedy
from node.engine.reports.kept import keep_until_changed
from router.hints import Hints
from router.proxy.slot_map import is_application

if TYPE_CHECKING:
    from node.engine.requests.session import Session

ASK_FOR_SLOTS: Final = frozenset({"cluster|slots", "cluster|shards", "cluster|nodes"})
# `redis-cli -c` follows MOVED without the slots, and leaves at once. So a few such connections mean nothing,
# unless they name a library.
SINGLE_ERRORS_IGNORED: Final = 20
FOLLOW_S: Final = 1  # by then, a client that follows MOVED has left or asked for the slots
QUIET_S: Final = 300  # where both ports are in use, only silence shows that a client has changed its port
_MOVED: Final = "moved"  # in Session.notes, while it has not asked: its errors, and the telling ones
_KNOWS_SLOTS: Final = "knows slots"


class RedirectedClients:
    """Counts the MOVED errors of clients that have not asked for the slots.

    Args:
        proxy_port: the port for plain clients; 0 if there is none.
        clock_s: returns the Unix time.
    """

    def __init__(self, proxy_port: int, clock_s: Callable[[], float] = time.time) -> None:
        self._proxy_port = proxy_port
        self._clock_s = clock_s
        self._hints = Hints()
        self._errors = 0
        self._telling_errors = 0  # those that `redis-cli -c` would not get
        self._open_count = 0  # the open connections with errors
        self._last_s = 0.0
        self._last_id = 0  # of the connection with the last error
        self._review_s: float | None = None
        self._proxy_was_used = False  # since the last error
        self._has_relapsed = False  # errors went on after that

    def on_moved(self, session: Session) -> None:
        session.notes = notes = session.notes or {}
        if _KNOWS_SLOTS in notes:
            return
        errors, telling_errors = notes.get(_MOVED, (0, 0))
        is_telling = errors > 0 or bool(session.library_name)
        notes[_MOVED] = errors + 1, telling_errors + is_telling
        self._open_count += errors == 0
        self._errors += 1
        self._telling_errors += is_telling

        self._has_relapsed |= self._proxy_was_used
        self._proxy_was_used = False
        self._last_s = self._clock_s()
        self._last_id = session.id
        self._review_s = self._review_s or self._last_s + FOLLOW_S

    def on_slots_asked(self, session: Session) -> None:
        session.notes = notes = session.notes or {}
        errors, telling_errors = notes.pop(_MOVED, (0, 0))
        self._open_count -= errors > 0
        self._errors -= errors
        self._telling_errors -= telling_errors
        notes[_KNOWS_SLOTS] = True

    def on_close(self, session: Session) -> None:
        self._open_count -= _MOVED in (session.notes or ())
        self._proxy_was_used |= self._errors > 0 and self._is_new_at_proxy(session)

    def review(self) -> None:
        """Logs the remedy for new errors. Call it periodically."""
        if self._review_s is None or self._clock_s() < self._review_s:
            return
        self._review_s = None
        if self._has_seen_plain_client() or self._open_count:
            text = f"a client ignores MOVED, so its requests fail. {moved_remedy(self._proxy_port)}"
            self._hints.give(_MOVED, text, self._clock_s())

    def info_fields(self, sessions: Reversible[Session]) -> Iterator[tuple[str, object]]:
        """For INFO cluster, until those clients use the proxy. `sessions`: the open ones, by age."""
        if not self._errors:
            keep_until_changed(self)
            return

        is_quiet = self._clock_s() - self._last_s >= QUIET_S
        newer = takewhile(lambda each: each.id > self._last_id, reversed(sessions))
        self._proxy_was_used = self._proxy_was_used or any(map(is_application, newer))
        is_mended = self._proxy_was_used and (is_quiet or not self._has_relapsed)
        is_unsolved = self._has_seen_plain_client() and not is_mended
        if is_unsolved or self._open_count:
            yield "grapevine_unfollowed_moved_errors", self._errors
            yield "grapevine_unfollowed_moved_last_time", int(self._last_s)

    def _is_new_at_proxy(self, session: Session) -> bool:
        """Whether this may be the redirected client, which has connected again at the right port."""
        return session.id > self._last_id and is_application(session)

    def _has_seen_plain_client(self) -> bool:
        return self._telling_errors > 0 or self._errors > SINGLE_ERRORS_IGNORED
