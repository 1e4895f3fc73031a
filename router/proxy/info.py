"""INFO through the proxy: the router's own reply, with the primaries' data added up.

For each INFO the router asks the primaries for the sections that it needs, and waits for them at most WAIT_S.
A primary that misses that time counts with its last report. Clients that come while the primaries are being
asked share the next round of questions, and no round waits for the request of an earlier one.
"""

from __future__ import annotations

import math
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence, Set
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import trio

from client.resp import encode_command
from client.topology import parse_fields
from node.engine.proxy.info_join import (
    MemoryJoin,
    SectionJoin,
    sections_of,
    summed_commandstats,
    summed_cpu,
    value_in,
)
from node.engine.requests.info_lines import finished
from node.engine.requests.steps import Steps
from node.memory.compression import ratio_text
from node.monitoring.client_keyspace import client_keyspace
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

_REPLICA: Final = re.compile(rb"^slave\d+:(.*,offset=)(-?\d+)(.*)\r$", re.MULTILINE)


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
        self._joins |= {"server": SectionJoin(rule_of), "clients": SectionJoin(rule_of)}
        self._joins["memory"] = MemoryJoin(rule_of)

    # --- asking ---------------------------------------------------------------------------------------

    def needed_for(self, routes: SlotOwners, names: frozenset[str]) -> frozenset[str]:
        """The sections to ask these primaries for. All others become former ones."""
        if routes.owners is not self._owners:
            self._owners = routes.owners
            self.silent &= set(routes.owners)
            self._run_at = {each: self._run_at[each] for each in routes.owners if each in self._run_at}
            self._whole_at_s = {each: at_s for each, at_s in self._whole_at_s.items() if each in self._run_at}

        # A primary may fall silent at any time, so the sections that no client asks for must stay recent too.
        oldest_s = min((self._whole_at_s.get(each, -math.inf) for each in self._owners), default=-math.inf)
        if trio.current_time() - oldest_s >= WHOLE_REPORT_LASTS_S:
            return names | WHOLE_REPORT

        # Counters belong to a process, and `server` names it. Only `stats` shows that they were reset.
        if names.isdisjoint(WITH_COUNTERS):
            return names
        has_former = len(self._by_run) > len(self._run_at)
        return names | ({"server", "stats"} if has_former else {"server"})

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
        sections = sections_of(reply)
        run = value_in(sections.get("server", b""), b"run_id") or self._run_at.get(address)
        if run is None or not reply.startswith((b"$", b"=")):
            self.silent |= {address}.intersection(self._owners)
            return

        report = self._by_run.pop(run, {})
        if _was_reset(report, sections):
            self._forget_counters([report])
        if names >= WHOLE_REPORT:
            self._whole_at_s[address] = trio.current_time()
        elif not report:  # the primary has restarted
            self._whole_at_s.pop(address, None)

        for name in request_for(names)[1]:
            report[name] = sections.get(name, b"")

        self._by_run[run] = report
        if address in self._owners:
            self._run_at[address] = run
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
        clients: Callable[[], Iterable[tuple[str, int]]],
        further: dict[str, dict[str, object]],
        layout: DatabaseLayout,
        forwarded: Set[str],
    ) -> Steps[None]:
        """Replaces the router's own figures in `sections`, as info_rules.py says.

        Args:
            clients: returns the fields with the rule `clients`.
            further: for some sections, fields that replace any others of their names.
            layout: the databases as the client sees them.
            forwarded: the commands that primaries execute for the router's clients.
        """
        runs = dict.fromkeys(self._run_at.values())
        present = [self._by_run[run] for run in runs]
        former = [report for run, report in self._by_run.items() if run not in runs]

        known: dict[str, object] = dict(ONE_SERVER)
        if "clients" in sections or "stats" in sections:
            known.update(clients())

        for name, own in sections.items():
            if name in self._joins:
                yield
                sections[name] = self._joined(name, own, present, former, known, further.get(name, {}))

        # Lettuce and Predis ask for this section alone, and would read from the replicas that it names.
        if "replication" in sections and len(sections) > 1:
            sections["replication"] += _replicas(_lines(present, "replication"))
        if "stats" in sections:
            sections["stats"] += b"grapevine_silent_primaries:%d\r\n" % len(self.silent)
        if "cpu" in sections:
            sections["cpu"] = summed_cpu(sections["cpu"], _lines(present + former, "cpu"))
        if "commandstats" in sections:
            reports = _lines(present + former, "commandstats")
            of_replicas = b"".join(_lines(present + former, "replicacalls"))
            sections["commandstats"] = yield from summed_commandstats(
                sections["commandstats"], reports, of_replicas, forwarded
            )
        if "namespaces" in sections and any(_lines(present, "namespaces")):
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
            yield
            sections["keyspace"] = client_keyspace(
                _lines(present, "keyspace") + _lines(present, "prefixes"), layout
            )

    def _joined(
        self,
        name: str,
        own: bytes,
        present: list[SectionTexts],
        former: list[SectionTexts],
        known: dict[str, object],
        further: dict[str, object],
    ) -> bytes:
        join = self._joins[name]
        if name in SUMMED_SECTIONS:
            join.add_up(_lines(present, name), _lines(former, name))
        else:
            join.add_up([], [])

        if name == "compression":
            sizes = join.total("compression_plain_bytes"), join.total("compression_saved_bytes")
            known = {"compression_ratio": ratio_text(*sizes)}
        return join.lines(own, known, further)


def _lines(reports: Iterable[SectionTexts], section: str) -> list[bytes]:
    return [report.get(section, b"") for report in reports]


def _fields(reports: Iterable[SectionTexts], section: str) -> list[dict[str, str]]:
    return list(map(parse_fields, _lines(reports, section)))


def _was_reset(before: SectionTexts, now: SectionTexts) -> bool:
    """Whether CONFIG RESETSTAT has run between two reports. On two connections, they may swap their order."""
    if not (before.get("stats") and now.get("stats")):
        return False

    def has_fallen(section: str, name: bytes) -> bool:
        return int(value_in(now[section], name) or 0) < int(value_in(before[section], name) or 0)

    return has_fallen("stats", b"total_commands_processed") and not has_fallen("server", b"server_time_usec")


def _replicas(reports: Sequence[bytes]) -> bytes:
    """The replicas of all shards. Monitors subtract an offset from master_repl_offset, which is a sum."""
    offsets = [int(value_in(report, b"master_repl_offset") or 0) for report in reports]
    total_offset = sum(offsets)

    lines: list[bytes] = []
    for report, primary_offset in zip(reports, offsets, strict=True):
        for head, offset, tail in _REPLICA.findall(report):
            behind_bytes = primary_offset - int(offset)
            lines.append(b"slave%d:%b%d%b\r\n" % (len(lines), head, total_offset - behind_bytes, tail))
    return b"".join(lines)
