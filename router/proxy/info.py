"""INFO through the proxy: the router's own reply, with the primaries' data added up.

The router asks the primaries only when a client sends INFO, and waits for them at most WAIT_S. A primary that
misses that time counts with its last report, and no later INFO waits for it until it has answered.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence, Set
from functools import cache, cached_property, lru_cache, partial
from itertools import chain
from typing import TYPE_CHECKING, Final

import trio

from client.resp import encode_command
from client.topology import parse_fields
from node.engine.requests.info_lines import human
from node.engine.requests.steps import Steps
from node.memory.compression import ratio_text
from node.monitoring.hit_ratio import combine
from node.monitoring.info import ratio
from router.proxy.info_rules import JOINS, ONE_SERVER, fields_with, rule_of
from router.proxy.namespaces import summed_info

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.data.database_layout import DatabaseLayout
    from router.proxy.slot_owners import SlotOwners

type Report = Mapping[str, str]
type Fields = list[tuple[str, object]]
type Sections = dict[str, Fields]

WAIT_S: Final = 0.2
FRESH_S: Final = 0.1  # limits the load on the primaries: some clients send INFO on each connection
JOINED_TOGETHER: Final = 8  # fields in one step
FORMER_PRIMARIES_MAX: Final = 1_000
OF_PRIMARIES: Final = ("persistence", "search", "tiering", "compression")  # about things that a router lacks
SUMMED_SECTIONS: Final = frozenset(
    {"memory", "stats", "replication", "commandstats", "keyspace", "namespaces", *OF_PRIMARIES}
)
REQUEST: Final = encode_command("INFO", "server", "prefixes", *sorted(SUMMED_SECTIONS))
# A request of its own, because few clients want this section and it is long with many namespaces.
FORECAST_REQUEST: Final = encode_command("INFO", "server", "stats", "hitratio")

# The beginnings of the names that only the primaries report, by section.
PREFIXES: Final = {section: (f"{section}_",) for section in OF_PRIMARIES} | {
    "persistence": ("async_loading", "rdb_", "aof_"),
    "replication": ("master_failover_state", "master_replid", "second_repl_offset", "repl_backlog_"),
    "stats": ("sync_",),
}


class _Summary:
    """What follows from the reports alone. A crowd that connects sends many INFOs between two reports.

    Args:
        present: the reports of the primaries.
        ever: those of the former ones too.
    """

    def __init__(self, present: list[Report], ever: list[Report]) -> None:
        self.present = present
        self.ever = ever
        self._joined: dict[str, object | None] = {}
        self.keyspace = cache(partial(_keyspace, present))

    @cached_property
    def memory(self) -> dict[str, object]:
        return _memory(self.present)

    @cached_property
    def added_fields(self) -> Sections:
        return _added_fields(tuple(map(tuple, self.present)))

    @cached_property
    def namespaces(self) -> Fields:
        runs = {each["run_id"] for each in self.present}
        return summed_info(self.present, [each for each in self.ever if each["run_id"] not in runs])

    def values(self, fields: Fields, known: Mapping[str, object]) -> Steps[Fields]:
        """Each field with the known value, or else the primaries' joined, or else the router's own."""
        joined = self._joined
        missing = [name for name, _ in fields if name not in joined and name not in known]
        for at in range(0, len(missing), JOINED_TOGETHER):
            for name in missing[at : at + JOINED_TOGETHER]:
                joined[name] = _joined(self.present, self.ever, name)
            yield

        return [
            (name, own if (value := known[name] if name in known else joined[name]) is None else value)
            for name, own in fields
        ]


class PrimaryReports:
    """The last INFO of each primary.

    Args:
        start: runs a task as long as the router does.
        request: an INFO with at least the sections `server` and `stats`.
    """

    def __init__(self, start: Callable[..., None], request: bytes = REQUEST) -> None:
        self._start = start
        self._request = request
        self._by_run: dict[str, Report] = {}  # by run_id, the newest last; former primaries stay for a while
        self._run_at: dict[Address, str] = {}  # the run_id of each present primary that has answered
        self._asking: dict[Address, trio.Event] = {}  # set when the request under way has ended
        self._answered_s: dict[Address, float] = {}
        self._silent: set[Address] = set()  # nobody waits for these until they have answered
        self._summary = _Summary([], [])

    async def refresh(self, routes: SlotOwners, ask: Callable[[int, bytes], Awaitable[bytes]]) -> None:
        """Updates the reports, for at most WAIT_S. `ask` sends a request to the primary of a slot."""
        owners = set(routes.owners)
        self._silent &= owners
        self._run_at = {address: run for address, run in self._run_at.items() if address in owners}
        self._answered_s = {address: at_s for address, at_s in self._answered_s.items() if address in owners}
        stale_s = trio.current_time() - FRESH_S
        for address, slot in zip(routes.owners, routes.slots, strict=True):
            if address not in self._asking and self._answered_s.get(address, stale_s) <= stale_s:
                self._asking[address] = trio.Event()
                self._start(self._fetch, address, slot, ask)
        awaited = {address: self._asking[address] for address in self._asking.keys() & owners - self._silent}
        if not awaited:
            return

        with trio.move_on_after(WAIT_S):
            for answered in awaited.values():
                await answered.wait()
        self._silent |= {address for address, answered in awaited.items() if not answered.is_set()}

    async def _fetch(
        self, address: Address, slot: int, ask: Callable[[int, bytes], Awaitable[bytes]]
    ) -> None:
        try:
            reply = await ask(slot, self._request)
        finally:
            self._asking.pop(address).set()
        report = parse_fields(reply)
        if (run := report.get("run_id")) is None:  # an error reply
            self._silent.add(address)
            return
        commands = "total_commands_processed"
        if int(report[commands]) < int(self._by_run.pop(run, report)[commands]):  # CONFIG RESETSTAT
            self.reset()
        self._by_run[run] = report
        self._run_at[address] = run
        for former in list(self._by_run)[: -len(self._run_at) - FORMER_PRIMARIES_MAX]:
            del self._by_run[former]
        self._answered_s[address] = trio.current_time()
        self._silent.discard(address)

    def forecast(self, routes: SlotOwners) -> list[tuple[str, object]]:
        """INFO hitratio of the cluster. A primary that has never answered counts as one without it."""
        runs = {self._run_at.get(address, "") for address in routes.owners}
        return list(combine(self._by_run.get(run, {}) for run in runs).items())

    def reset(self) -> None:
        """CONFIG RESETSTAT has succeeded: former primaries no longer count, and the next INFO asks anew."""
        self._by_run = {each: self._by_run[each] for each in self._run_at.values() if each in self._by_run}
        self._answered_s.clear()

    def apply_rules(
        self,
        sections: Sections,
        *,
        clients: Callable[[], Iterable[tuple[str, int]]],
        layout: DatabaseLayout,
        forwarded: Set[str],
    ) -> Steps[None]:
        """Replaces the router's own figures in `sections`, as info_rules.py says.

        Args:
            clients: returns the fields with the rule `clients`.
            layout: the databases as the client sees them.
            forwarded: the commands that primaries execute for the router's clients.
        """
        present = [self._by_run[run] for run in dict.fromkeys(self._run_at.values()) if run in self._by_run]
        ever = list(self._by_run.values())
        if (present, ever) != (self._summary.present, self._summary.ever):
            self._summary = _Summary(present, ever)
        summary = self._summary

        known: dict[str, object] = dict(ONE_SERVER)
        known |= summary.memory if "memory" in sections else {}
        if "compression" in sections:
            sizes = (_total(present, f"compression_{name}_bytes") for name in ("plain", "saved"))
            known["compression_ratio"] = ratio_text(*sizes)
        known |= dict(clients()) if sections.keys() & {"clients", "stats"} else {}
        yield

        for section in sections.keys() & PREFIXES.keys():
            sections[section] += summary.added_fields[section]
        for section in sections.keys() & {
            "server",
            "clients",
            "memory",
            "stats",
            "replication",
            *OF_PRIMARIES,
        }:
            sections[section] = yield from summary.values(sections[section], known)
            yield

        # Lettuce and Predis ask for this section alone, and would read from the replicas that it names.
        if "replication" in sections and len(sections) > 1:
            sections["replication"] += _replicas(present)
        if "stats" in sections:
            sections["stats"].append(("grapevine_silent_primaries", len(self._silent)))
        if "commandstats" in sections:
            sections["commandstats"] = yield from _commandstats(sections["commandstats"], ever, forwarded)
        if "namespaces" in sections:
            yield
            sections["namespaces"] = summary.namespaces
        if "keyspace" in sections:
            yield
            sections["keyspace"] = summary.keyspace(layout)


def _total(reports: Iterable[Report], name: str) -> int:
    return sum(int(report.get(name, 0)) for report in reports)


@lru_cache(maxsize=1)  # the names in the reports seldom change
def _added_fields(names_by_report: tuple[tuple[str, ...], ...]) -> Sections:
    """The fields that a router lacks, without values."""
    any_prefix = tuple(chain(*PREFIXES.values()))
    names = [name for name in dict.fromkeys(chain(*names_by_report)) if name.startswith(any_prefix)]
    return {
        section: [(name, "") for name in names if name.startswith(prefixes)]
        for section, prefixes in PREFIXES.items()
    }


def _joined(present: Sequence[Report], ever: Sequence[Report], name: str) -> object | None:
    """The value of a field whose rule joins the primaries' values; None for any other."""
    rule = rule_of(name)
    if rule not in JOINS:
        return None
    values = [report[name] for report in (ever if rule == "counter" else present) if name in report]
    if not values:
        return None
    if rule == "worst" or not all(value.removeprefix("-").isdecimal() for value in values):
        return next((value for value in values if value not in ("", "ok")), values[0])
    return JOINS[rule](map(int, values))


def _replicas(reports: Sequence[Report]) -> list[tuple[str, object]]:
    """The replicas of all shards. Monitors subtract an offset from master_repl_offset, which is a sum."""
    total_offset = _total(reports, "master_repl_offset")
    lines = []
    for report in reports:
        for number in range(int(report.get("connected_slaves", 0))):
            fields = dict(each.split("=", 1) for each in report[f"slave{number}"].split(",") if "=" in each)
            behind_bytes = int(report["master_repl_offset"]) - int(fields["offset"])
            fields["offset"] = str(total_offset - behind_bytes)
            lines.append(",".join(map("=".join, fields.items())))
    return [(f"slave{number}", line) for number, line in enumerate(lines)]


def _pairs(value: str) -> dict[str, float]:
    return {name: float(number) for name, _, number in (part.partition("=") for part in value.split(","))}


def _memory(reports: Sequence[Report]) -> dict[str, object]:
    if not reports:
        return {}
    sums = {name: _total(reports, name) for name in (*fields_with("sum"), "maxmemory")}
    if any(report["maxmemory"] == "0" for report in reports):  # one shard without a limit lifts the whole
        sums["maxmemory"] = 0
    used = sums["used_memory"]
    held = sums["allocator_active"]
    resident = sums["used_memory_rss"]
    overhead = sums["used_memory_overhead"]
    beside = overhead - sums["used_memory_startup"]
    return {
        **sums,
        **{f"{name}_human": human(size) for name, size in sums.items()},
        "used_memory_peak_perc": f"{100 * ratio(used, sums['used_memory_peak']):.2f}%",
        "used_memory_dataset_perc": f"{100 * ratio(used, used + beside):.2f}%",
        "allocator_frag_ratio": f"{ratio(held, used) or 1:.2f}",
        "rss_overhead_ratio": f"{ratio(resident, held) or 1:.2f}",
        "mem_fragmentation_ratio": f"{ratio(resident, used + overhead):.2f}",
    }


def _commandstats(
    own: Iterable[tuple[str, object]], reports: Iterable[Report], forwarded: Set[str]
) -> Steps[Fields]:
    rows = [(name, str(value)) for name, value in own]
    for report in reports:
        yield
        rows += [
            (name, value)
            for name, value in report.items()
            if name.startswith("cmdstat_") and name.removeprefix("cmdstat_") in forwarded
        ]

    sums: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for name, value in rows:
        yield
        sums[name].update({key: int(number) for key, number in _pairs(value).items()})

    fields: Fields = []
    for name, row in sums.items():
        yield
        line = (
            f"calls={row['calls']},usec={row['usec']},usec_per_call={ratio(row['usec'], row['calls']):.2f},"
            f"rejected_calls={row['rejected_calls']},failed_calls={row['failed_calls']}"
        )
        fields.append((name, line))
    return fields


def _keyspace(reports: Iterable[Report], layout: DatabaseLayout) -> list[tuple[str, object]]:
    """The databases by the numbers that the router's clients select."""
    sums: defaultdict[int, Counter[str]] = defaultdict(Counter)
    for report in reports:
        for name in [each for each in report if "db" in each]:
            kind, _, digits = name.partition("db")
            if kind not in ("", "prefix_") or not digits.isdecimal():
                continue
            number = int(digits)
            found = _pairs(report[name])
            if kind and number in layout.spread - {layout.reserved}:  # these are ordinary keys of database 0
                continue

            row = {key: int(found.get(key, 0)) for key in ("keys", "expires", "subexpiry")}
            row["ttl_ms"] = int(found["avg_ttl"]) * row["expires"]
            if bool(kind) != (number in layout.spread):
                sums[number].update(row)
            if kind and 0 in layout.spread:  # a node counts these keys in its database 0
                sums[0].subtract(row)

    return [
        (
            f"db{number}",
            f"keys={row['keys']},expires={min(max(row['expires'], 0), row['keys'])},"
            f"avg_ttl={max(row['ttl_ms'], 0) // row['expires'] if row['expires'] > 0 else 0},"
            f"subexpiry={row['subexpiry']}",
        )
        for number, row in sorted(sums.items())
        if row["keys"] > 0
    ]
