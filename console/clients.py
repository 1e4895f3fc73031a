"""The clients view: the rates of `grapevine top`, and the action of `grapevine disconnect`."""

from __future__ import annotations

from typing import Final

import trio

from client.inspection.node_view import Views
from client.text import many
from console.actions import ActionFailed, ConfirmedAction
from console.authentication import HttpRefusal, Json
from console.data_connection import bytes_argument
from console.text import undoubled
from deploy.activity.disconnection import RECONNECTS, Disconnection, Selection
from deploy.activity.polls import Poll, poll
from deploy.activity.rates import activity_between
from deploy.local.report import Reporter

ROWS_MAX: Final = 50
INTERVAL_S_MIN: Final = 0.5
STALE_S: Final = 10.0  # a rate since an older poll would not be the present one
LISTED_PER_S: Final = 2_000  # connections. More are polled less often, which bounds a router's work


class ClientsView:
    """The rates that one user's pages share."""

    def __init__(self) -> None:
        self._lock = trio.Lock()
        self._before: Poll | None = None
        self._due_s = 0.0
        self._shown: Json = {}

    async def rates(self, members: Views) -> Json:
        """The activity since the last call. Raises HttpRefusal if the user may not list clients."""
        async with self._lock:
            if self._before is None or trio.current_time() > self._due_s + STALE_S:
                self._before = await _allowed_poll(members)
                await trio.sleep(INTERVAL_S_MIN)
            elif trio.current_time() < self._due_s:
                return self._shown
            now = await _allowed_poll(members)
            activity = await trio.to_thread.run_sync(activity_between, self._before, now, {})
            listed = sum(len(each.connections) for each in now.counts.values())
            self._due_s = trio.current_time() + max(INTERVAL_S_MIN, listed / LISTED_PER_S)
            self._before, self._shown = now, activity.to_json(ROWS_MAX)
            for row in (*self._shown["users"], *self._shown["clients"]):
                row |= {name: undoubled(text) for name, text in row.items() if isinstance(text, str)}
            return self._shown


async def _allowed_poll(members: Views) -> Poll:
    found = await poll(members)
    for each in found.counts.values():
        if each.refusal.startswith("NOPERM"):
            raise HttpRefusal(403, each.refusal)
    return found


async def plan_disconnection(members: Views, arguments: Json) -> ConfirmedAction:
    """Closes the clients of `user`, or those at `address`. Raises ActionFailed or HttpRefusal."""
    address = bytes_argument(arguments, "address", "").decode(errors="replace")
    selection = Selection(bytes_argument(arguments, "user", ""), address)
    if not any(selection):
        raise ActionFailed("name a user or an address")
    found = Disconnection(await _allowed_poll(members), selection)

    async def do(_reporter: Reporter) -> str:
        closed = await found.close()
        text = f"Closed {many(closed, 'connection')}."
        if found.failures:
            text += f" {many(len(found.failures), 'member')} may keep some: {found.failures[-1]}"
            if not closed:
                raise ActionFailed(text)
        return text

    text = f"This closes {found}. Their requests under way fail. {RECONNECTS}"
    if found.failures:
        text += f"\n\nThat leaves out {many(len(found.failures), 'member')}: {found.failures[-1]}"
    return ConfirmedAction(text, do)
