"""INFO at a shared port counts the clients and the traffic of all its routers.

As with the primaries (router/proxy/info.py), a sibling that is silent counts with its last report, and no
later INFO waits for it until it has answered. One that has gone counts no more, so that all routers agree.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from typing import TYPE_CHECKING, Final

import trio

from client.topology import parse_fields
from node.engine.requests.info_lines import finished, split_lines
from node.engine.requests.reply import OK, Reply
from node.engine.requests.steps import at_once
from node.monitoring.info import collect, format_sections
from router.proxy.info_rules import is_added_over_routers
from router.siblings.links import Silent

if TYPE_CHECKING:
    from node.context import ProcessContext
    from node.engine.requests.session import Session
    from router.proxy.info import SectionTexts
    from router.siblings.links import SiblingLinks

type Report = Mapping[str, str]

WAIT_S: Final = 0.5
SECTIONS: Final = frozenset({"server", "clients", "stats", "cpu", "commandstats", "errorstats"})
OF_OLDEST: Final = ("run_id", "uptime_in_seconds", "uptime_in_days")  # or each connection might see a restart


class SiblingFigures:
    """The asking and the answering side.

    Args:
        clients: returns this router's fields with the rule `clients`.
        reset: this router's part of CONFIG RESETSTAT.
    """

    def __init__(
        self,
        router: ProcessContext,
        links: SiblingLinks,
        clients: Callable[[], Iterable[tuple[str, int]]],
        reset: Callable[[], None],
    ) -> None:
        self._router = router
        self._links = links
        self._clients = clients
        self._reset = reset
        self._reports: dict[int, Report] = {}
        self._asking: dict[int, trio.Event] = {}
        self._silent: set[int] = set()
        links.answers[b"FIGURES"] = self._on_figures
        links.answers[b"RESETSTAT"] = self._on_reset

    async def refresh(self, names: Set[str]) -> None:
        """Updates the reports for an INFO with these sections, for at most WAIT_S."""
        if names.isdisjoint(SECTIONS):
            return
        for port in set(self._links.ports) - self._asking.keys():
            self._asking[port] = trio.Event()
            self._links.start(self._fetch, port)
        awaited = {port: self._asking[port] for port in self._asking.keys() - self._silent}
        with trio.move_on_after(WAIT_S):
            for answered in awaited.values():
                await answered.wait()
        self._silent |= {port for port, answered in awaited.items() if not answered.is_set()}

    async def _fetch(self, port: int) -> None:
        try:
            reply = await self._links.ask(port, b"FIGURES")
        except Silent:
            return  # its last report stays
        finally:
            self._asking.pop(port).set()
        self._silent.discard(port)
        if isinstance(reply, bytes):
            self._reports[port] = parse_fields(reply)

    def _present(self) -> list[Report]:
        self._reports = {port: self._reports[port] for port in self._links.ports if port in self._reports}
        self._silent.intersection_update(self._links.ports)
        return list(self._reports.values())

    def clients(self) -> list[tuple[str, int]]:
        """The fields with the rule `clients`, of all routers."""
        reports = self._present()
        own = self._own_clients()
        return [
            (name, count + sum(int(each.get(name, 0)) for each in reports)) for name, count in own.items()
        ]

    def add_to(self, lines: SectionTexts) -> None:
        """Adds the siblings' counters to this router's."""
        sections = {name: split_lines(lines[name]) for name in lines.keys() & SECTIONS}
        self._add_to_fields(sections)
        lines |= {name: finished(fields) for name, fields in sections.items()}

    def _add_to_fields(self, sections: dict[str, list[tuple[str, object]]]) -> None:
        reports = self._present()
        for section in sections.keys() & {"clients", "stats", "cpu"}:
            sections[section] = [(name, _added(name, own, reports)) for name, own in sections[section]]
        if "stats" in sections:
            sections["stats"].append(("grapevine_silent_routers", len(self._silent)))
        if "commandstats" in sections:  # router/proxy/info.py adds up the rows of one command
            sections["commandstats"] += _rows(reports, "cmdstat_")
        if "errorstats" in sections:
            sections["errorstats"] = _errorstats([*sections["errorstats"], *_rows(reports, "errorstat_")])
        if "server" in sections:
            own = {name: str(value) for name, value in sections["server"]} | self._start_field()
            oldest = min([own, *reports], key=lambda each: (int(each["started_ms"]), each["run_id"]))
            sections["server"] = [
                (name, oldest[name] if name in OF_OLDEST else value) for name, value in sections["server"]
            ]

    async def reset_siblings(self) -> None:
        """Their part of CONFIG RESETSTAT. A silent one resets when it wakes."""
        await self._links.ask_each(self._links.ports, b"RESETSTAT")
        self._reports.clear()

    def _own_clients(self) -> dict[str, int]:
        fields = dict(self._clients())
        fields["connected_clients"] -= self._links.incoming_count
        return fields

    def _start_field(self) -> dict[str, str]:
        return {"started_ms": str(self._router.started_ms)}  # siblings have one clock

    def _on_figures(self, _session: Session, _words: list[bytes]) -> Reply:
        sections = at_once(collect(self._router, SECTIONS))
        sections["server"] += self._start_field().items()
        own = self._own_clients()
        for section in ("clients", "stats"):
            sections[section] = [(name, own.get(name, value)) for name, value in sections[section]]
        return format_sections({name: finished(fields) for name, fields in sections.items()})

    def _on_reset(self, _session: Session, _words: list[bytes]) -> Reply:
        self._reset()
        self._reports.clear()
        return OK


def _added(name: str, own: object, reports: Sequence[Report]) -> object:
    if not is_added_over_routers(name):
        return own
    texts = [str(own), *(each[name] for each in reports if name in each)]
    _, point, decimals = texts[0].partition(".")
    return f"{sum(map(float, texts)):.{len(decimals)}f}" if point else sum(map(int, texts))


def _rows(reports: Iterable[Report], prefix: str) -> list[tuple[str, object]]:
    return [(name, value) for each in reports for name, value in each.items() if name.startswith(prefix)]


def _errorstats(rows: Iterable[tuple[str, object]]) -> list[tuple[str, object]]:
    counts: dict[str, int] = {}
    for name, value in rows:
        counts[name] = counts.get(name, 0) + int(str(value).removeprefix("count="))
    return [(name, f"count={count}") for name, count in sorted(counts.items())]
