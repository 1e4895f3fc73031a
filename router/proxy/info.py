"""INFO through the proxy: the router's own reply, with the primaries' data added up.

For each INFO the router asks the primaries for the sections that it needs, and waits for them at most WAIT_S.
A primary that misses that time counts with its last report. Clients that come while the primaries are being
asked share the next round of questions, and no round waits for the request of an earlier one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Set
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import trio

from client.resp import encode_command
from client.topology import parse_fields
from node.engine.proxy.info_join import (
    QUICK_REPORTS_MAX,
    CompressionJoin,
    MemoryJoin,
    SectionJoin,
    client_keyspace,
    join_sections,
    run_id_in,
    sections_of,
    summed_commandstats,
    was_reset,
)
from node.engine.requests.info_lines import finished
from node.engine.requests.steps import Steps
from node.memory.compression import ratio_text
from node.monitoring.hit_ratio import combine
from router.proxy.info_rules import ONE_SERVER, rule_of
from router.proxy.namespaces import summed_info

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.data.database_layout import DatabaseLayout
    from router.proxy.slot_owners import SlotOwners

type SectionTexts = dict[str, bytes]  # the lines of each section, by its name
type Ask = Callable[[int, bytes], Awaitable[bytes]]  # sends a request to the primary of a slot

WAIT_S: Final = 0.2
WHOLE_REPORT_LASTS_S: Final = 10.0  # longer than most polls of one section, which then stay cheap
FORMER_PRIMARIES_MAX: Final = 1_000
OF_PRIMARIES: Final = ("persistence", "search", "tiering", "compression")  # about things that a router lacks
SUMMED_SECTIONS: Final = frozenset(
    {"memory", "stats", "replication", "cpu", "commandstats", "keyspace", "namespaces", "hitratio"}
).union(OF_PRIMARIES)
WITH_COUNTERS: Final = frozenset({"memory", "stats", "cpu", "commandstats", "namespaces"})
# Few clients want `hitratio`, and it is long with many namespaces.
WHOLE_REPORT: Final = (SUMMED_SECTIONS - {"hitratio"}) | {"server"}

# The beginnings of the names that only the primaries report, by section.
PREFIXES: Final = {section: (f"{section}_",) for section in OF_PRIMARIES} | {
    "persistence": ("async_loading", "rdb_", "aof_"),
    "replication": ("master_failover_state", "master_replid", "second_repl_offset", "repl_backlog_"),
    "stats": ("sync_",),
}


@lru_cache(maxsize=64)
def request_for(names: frozenset[str]) -> tuple[bytes, tuple[str, ...]]:
    """What the primaries get for an INFO with these sections, and the sections that it asks for."""
    asked = {*(names & (SUMMED_SECTIONS | {"server"}))}
    if "keyspace" in names:
        asked.add("prefixes")
    if "commandstats" in names:
        asked.add("replicacalls")
    return encode_command("INFO", *sorted(asked)), tuple(asked)


@dataclass(slots=True)
class _Round:
    """One question to all primaries, for the sections that its clients want."""

    names: frozenset[str] = frozenset()
    ended: trio.Event = field(default_factory=trio.Event)


class PrimaryReports:
    """The last INFO of each primary, section by section.

    Args:
        start: runs a task as long as the router does.
    Attributes:
        silent: the primaries whose last reply was late, or an error.
    """

    def __init__(self, start: Callable[..., None]) -> None:
        self._start = start
        # By run_id, the newest last. Former primaries stay for a while.
        self._by_run: dict[bytes, SectionTexts] = {}
        self._run_at: dict[Address, bytes] = {}  # the run_id of each present primary that has answered
        self._whole_at_s: dict[Address, float] = {}  # when each last sent a WHOLE_REPORT
        self._owners: tuple[Address, ...] = ()
        self.silent: set[Address] = set()

        self._next_round: _Round | None = None  # it has not begun
        self._one_round = trio.Lock()
        self._asking: dict[Address, trio.Event] = {}  # set when the request under way has ended

        self._joins = {name: SectionJoin(rule_of, added) for name, added in PREFIXES.items()}
        self._joins |= {name: SectionJoin(rule_of, is_summed=False) for name in ("server", "clients")}
        self._joins["memory"] = MemoryJoin(rule_of)
        self._joins["compression"] = CompressionJoin(rule_of, PREFIXES["compression"], ratio_text)

    # --- asking ---------------------------------------------------------------------------------------

    def needed_for(self, routes: SlotOwners, names: frozenset[str]) -> frozenset[str]:
        """The sections to ask these primaries for. All others become former ones."""
        if routes.owners is not self._owners:
            self._owners = routes.owners
            self.silent &= set(routes.owners)
            self._keep_runs(self._run_at)
            self._whole_at_s = {each: at_s for each, at_s in self._whole_at_s.items() if each in self._run_at}

        # A primary may fall silent at any time, so the sections that no client asks for must stay recent too.
        has_all = 0 < len(self._owners) == len(self._whole_at_s)
        if not has_all or trio.current_time() - min(self._whole_at_s.values()) >= WHOLE_REPORT_LASTS_S:
            return names | WHOLE_REPORT

        # Counters belong to a process, and `server` names it. Only `stats` shows that they were reset.
        if names.isdisjoint(WITH_COUNTERS):
            return names
        has_former = len(self._by_run) > len(self._run_at)
        return names | ({"server", "stats"} if has_former else {"server"})

    def _keep_runs(self, run_at: dict[Address, bytes]) -> None:
        """Keeps those of the owners, in their order. So all routers show the same `master_replid`."""
        self._run_at = {each: run_at[each] for each in self._owners if each in run_at}

    async def refresh(self, routes: Callable[[], SlotOwners], names: frozenset[str], ask: Ask) -> None:
        """Updates these sections with replies to requests that are sent from now on."""
        if self._next_round is None:
            self._next_round = _Round()
            self._start(self._run_round, self._next_round, routes, ask)
        self._next_round.names |= names
        await self._next_round.ended.wait()

    async def _run_round(self, this_round: _Round, routes: Callable[[], SlotOwners], ask: Ask) -> None:
        try:
            async with self._one_round:
                self._next_round = None
                await self._ask_all(routes(), this_round.names, ask)
        finally:
            this_round.ended.set()

    async def _ask_all(self, routes: SlotOwners, names: frozenset[str], ask: Ask) -> None:
        names = self.needed_for(routes, names)

        # A silent primary without a request under way may have recovered long ago, so it is awaited too.
        awaited: dict[Address, trio.Event] = {}
        for address, slot in zip(routes.owners, routes.slots, strict=True):
            if address not in self._asking:
                awaited[address] = self._asking[address] = trio.Event()
                self._start(self._fetch, address, slot, names, ask)

        with trio.move_on_after(WAIT_S):
            for answered in awaited.values():
                await answered.wait()
        self.silent |= {address for address, answered in awaited.items() if not answered.is_set()}

    async def _fetch(self, address: Address, slot: int, names: frozenset[str], ask: Ask) -> None:
        try:
            reply = await ask(slot, request_for(names)[0])
        finally:
            self._asking.pop(address).set()
        self.take(address, names, reply)

    def take(self, address: Address, names: frozenset[str], reply: bytes) -> None:
        """Keeps a primary's encoded reply to `request_for(names)`. After an error it counts as silent."""
        sections = sections_of(reply, request_for(names)[1])
        if sections is None or (run := run_id_in(sections) or self._run_at.get(address)) is None:
            self.silent |= {address}.intersection(self._owners)
            return

        report = self._by_run.pop(run, {})
        if was_reset(report, sections):
            self._forget_counters([report])
        if names >= WHOLE_REPORT and address in self._owners:
            self._whole_at_s[address] = trio.current_time()
        elif not report:  # the primary has restarted
            self._whole_at_s.pop(address, None)

        self._by_run[run] = report | sections
        if self._run_at.get(address) != run:
            self._keep_runs(self._run_at | {address: run})
        self.silent.discard(address)
        if len(self._by_run) > len(self._run_at) + FORMER_PRIMARIES_MAX:
            del self._by_run[next(each for each in self._by_run if each not in self._run_at.values())]

    def reset(self) -> None:
        """CONFIG RESETSTAT has succeeded on all primaries."""
        self._forget_counters(self._by_run.values())

    def _forget_counters(self, reports: Iterable[SectionTexts]) -> None:
        """Drops the counters of these reports and of the former primaries. The next request asks for all."""
        for report in reports:
            for name in WITH_COUNTERS - {"memory", "cpu"}:  # their sizes and times are still true
                report.pop(name, None)
            report.pop("replicacalls", None)

        for run in self._by_run.keys() - self._run_at.values():  # Redis's CPU time never falls
            self._by_run[run] = {"cpu": self._by_run[run].get("cpu", b"")}
        self._whole_at_s = {}

    # --- joining --------------------------------------------------------------------------------------

    def apply_rules(
        self,
        sections: SectionTexts,
        *,
        known: dict[str, object],
        layout: DatabaseLayout,
        forwarded: Set[str],
    ) -> Steps[None]:
        """Replaces the router's own figures in `sections`, as info_rules.py says.

        Args:
            known: the fields with the rule `clients`, and `loading`.
            layout: the databases as the client sees them.
            forwarded: the commands that primaries execute for the router's clients.
        """
        by_run = dict(self._by_run)
        present = [by_run.pop(run) for run in dict.fromkeys(self._run_at.values())]
        former = list(by_run.values())

        yield from join_sections(sections, self._joins, present, former, known | ONE_SERVER)
        if "stats" in sections:
            sections["stats"] += b"grapevine_silent_primaries:%d\r\n" % len(self.silent)
        if "commandstats" in sections:
            own = sections["commandstats"]
            sections["commandstats"] = yield from summed_commandstats(own, present + former, forwarded)
        if "namespaces" in sections and any(report.get("namespaces") for report in present):
            yield
            sections["namespaces"] = finished(
                summed_info(_fields(present, "namespaces"), _fields(former, "namespaces"))
            )
        if "hitratio" in sections:
            yield
            missing_count = len(self._owners) - len(self._run_at)  # they count as without it
            missing: list[SectionTexts] = [{}] * missing_count
            sections["hitratio"] = finished(combine(_fields(present + missing, "hitratio")).items())
        if "keyspace" in sections:
            if len(present) > QUICK_REPORTS_MAX:
                yield
            sections["keyspace"] = client_keyspace(present, layout)


def _fields(reports: Iterable[SectionTexts], section: str) -> list[dict[str, str]]:
    return [parse_fields(report.get(section, b"")) for report in reports]
