"""The metrics of users, with a bounded number of labels."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from client.resp import as_bytes
from client.text import escape
from client.user_figures import UserFigures
from node.monitoring.prometheus_format import Exposition

LABELS_MAX: Final = 50
OTHERS: Final = "(other users)"  # no user's name has a blank
COUNTERS: Final[Mapping[str, str]] = {
    "requests": "Requests of the user's clients that are connected to this process.",
    "errors": "Error replies to them.",
    "input_bytes": "Bytes from them.",
    "output_bytes": "Bytes to them.",
    "waits": "How often one of them had to wait for the user's rate limit.",
    "hits": "The user's reads on this node that found their key.",
    "misses": "The user's reads on this node that found no key.",
}
GAUGES: Final[Mapping[str, str]] = {
    "connections": "The user's clients that are connected to this process.",
    "waiting_clients": "Those that wait for the user's rate limit now.",
    "rate_limit": "The user's requests a second at this process; 0: no limit.",
}
_SUMMED_GAUGES: Final = ("connections", "waiting_clients")


class UserMetrics:
    """Gives LABELS_MAX users a label of their own, and sums up the others.

    A user keeps its label until a much busier one needs it, so that few series begin and end. The others' sum
    grows by their increases: it neither falls nor jumps when a label changes hands.
    """

    def __init__(self) -> None:
        self._labelled: set[str] = set()
        self._before: Mapping[str, UserFigures] = {}
        self._others: dict[str, int] = {}

    def add_to(self, out: Exposition, users: Mapping[str, UserFigures]) -> None:
        """Adds the figures of one scrape. `default` is always there, so that no chart is empty."""
        users = {"default": UserFigures(), **users}
        self._choose(users)
        for name in sorted(self._labelled):
            _add_user(out, escape(as_bytes(name)), users[name])
        others = users.keys() - self._labelled
        if others or self._others:
            for field in (*COUNTERS, "usec"):
                increase = sum(self._increase(name, users[name], field) for name in others)
                self._others[field] = self._others.get(field, 0) + increase
            for field in _SUMMED_GAUGES:
                self._others[field] = sum(getattr(users[name], field) for name in others)
            _add_user(out, OTHERS, UserFigures(**self._others))
        self._before = users

    def _increase(self, name: str, figures: UserFigures, field: str) -> int:
        new: int = getattr(figures, field)
        old: int = getattr(self._before.get(name), field, 0)
        return new - old if new >= old else new  # CONFIG RESETSTAT

    def _choose(self, users: Mapping[str, UserFigures]) -> None:
        # A node sees only the time of a proxy's clients, and a router only their requests.
        loads = {
            name: self._increase(name, each, "requests") + self._increase(name, each, "usec")
            for name, each in users.items()
        }
        head_start = 2 * sum(loads.values()) / LABELS_MAX + 1

        def rank(name: str) -> tuple[bool, float, str]:
            load = loads[name] + (head_start if name in self._labelled else 0)
            return not self._increase(name, users[name], "waits"), -load, name

        self._labelled = set(sorted(users, key=rank)[:LABELS_MAX])


def _add_user(out: Exposition, user: str, figures: UserFigures) -> None:
    for field, text in COUNTERS.items():
        out.add(f"grapevine_user_{field}_total", getattr(figures, field), "counter", text, user=user)
    text = "Time of the user's commands in this process."
    out.add("grapevine_user_seconds_total", figures.usec / 1e6, "counter", text, user=user)
    for field, text in GAUGES.items():
        out.add(f"grapevine_user_{field}", getattr(figures, field), "gauge", text, user=user)
