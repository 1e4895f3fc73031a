"""Divides each user's rate limit among the siblings, by what the user's clients ask of each.

Equal shares would give a client with one connection only a part of its limit. So a router tells the others
how many requests a second each limited user sends there, and all compute the same shares. It says nothing
while those users are idle.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from client.resp import as_bytes
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.config.rate_limits import RATE_LIMITS
from node.engine.requests.metering import counters_of
from node.engine.requests.rate_limits import rate_limit_of, set_rate_limit
from node.engine.requests.reply import OK, CommandError, Reply

if TYPE_CHECKING:
    from node.context import ProcessContext
    from node.engine.requests.session import Session
    from router.siblings.links import SiblingLinks

PERIOD_S: Final = 0.1
VALID_S: Final = 0.5  # a sibling that has said nothing for this long is idle, frozen or gone


class _Demands(NamedTuple):
    """A router's requests a second, by user. A user that has waited asks for its whole limit."""

    per_s: dict[str, int]
    heard_s: float


def share_of(limit: int, own: int, others: Sequence[int]) -> int:
    """One router's part of a limit, at least 1, from each router's demand in requests a second.

    Small demands are met, and the large ones get equal parts of the rest. What nobody asks for goes to all.
    """
    demands = sorted([own, *others])
    left = limit
    for index, demand in enumerate(demands):
        equal_part = left // (len(demands) - index)
        if demand > equal_part:
            return max(1, min(own, equal_part))
        left -= demand
    return max(1, own + left // len(demands))


class SiblingLimits:
    """Keeps this router's shares up to date while `run` runs."""

    def __init__(self, router: ProcessContext, links: SiblingLinks) -> None:
        self._router = router
        self._links = links
        self._own: dict[str, int] = {}
        self._others: dict[int, _Demands] = {}
        self._counted: dict[str, tuple[int, int]] = {}  # each user's requests and waits at the last look
        self._telling: set[int] = set()
        self._changed = trio.Event()
        router.config.on_change(RATE_LIMITS, lambda _: self._changed.set(), now=False)
        links.answers[b"DEMANDS"] = self._on_demands

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            if not self._router.users.rate_limits:
                self._changed = trio.Event()
                await self._changed.wait()
            self._apply_shares()
            began_s = trio.current_time()
            await trio.sleep(PERIOD_S)
            was_active = bool(self._own)
            self._own = self._measure(trio.current_time() - began_s)
            if self._own or was_active:
                for port in set(self._links.ports) - self._telling:
                    self._telling.add(port)
                    self._links.start(self._tell, port)

    def _measure(self, period_s: float) -> dict[str, int]:
        users = self._router.users
        before = self._counted
        demands = {}
        self._counted = {}
        for name in users.rate_limits.keys() & users.engine_users.keys():
            user = users.engine_users[name]
            counters = counters_of(user)
            self._counted[name] = requests, waits = counters["requests"], counters["waits"]
            requests_before, waits_before = before.get(name, (requests, waits))
            _, waiting_count = rate_limit_of(user)
            if waiting_count or waits > waits_before:
                demands[name] = users.rate_limits[name]
            elif requests > requests_before:
                demands[name] = round((requests - requests_before) / period_s)
        return demands

    async def _tell(self, port: int) -> None:
        words: list[bytes | int] = [self._links.own_port]
        for name, per_s in self._own.items():
            words += [as_bytes(name), per_s]
        try:
            await self._links.ask_each([port], b"DEMANDS", *words)  # a silent one gets the next
        finally:
            self._telling.remove(port)

    def _on_demands(self, _session: Session, words: list[bytes]) -> Reply:
        if len(words) % 2 == 0:
            raise CommandError(SYNTAX_ERROR)
        pairs = zip(words[1::2], words[2::2], strict=True)
        per_s = {shown(name): integer(number, low=0) for name, number in pairs}
        self._others[integer(words[0])] = _Demands(per_s, trio.current_time())
        self._apply_shares()
        return OK

    def _apply_shares(self) -> None:
        users = self._router.users
        since_s = trio.current_time() - VALID_S
        self._others = {port: each for port, each in self._others.items() if each.heard_s > since_s}
        told = [self._others[port].per_s if port in self._others else {} for port in self._links.ports]
        for name in users.rate_limits.keys() & users.engine_users.keys():
            others = [each.get(name, 0) for each in told]
            share = share_of(users.rate_limits[name], self._own.get(name, 0), others)
            set_rate_limit(self._router.engine, users.engine_users[name], share)
