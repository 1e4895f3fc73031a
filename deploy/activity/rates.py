"""The rates of users, clients, commands and keys between two polls. No I/O.

Every name in the result is printable text, as `client.text.escape` writes it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final, NamedTuple

from client.resp import as_bytes
from client.text import escape, plain, some
from client.topology import Address
from client.user_figures import UserFigures
from deploy.activity.connections import Client, Listed
from deploy.activity.polls import CALLS_PER_POLL, MEMCACHED, KeySample, MemberCounts, Poll
from node.commands import find_command
from node.network.overflow import MEMBER_COMMANDS

# Members and tools send these all the time. They show only above this rate at one member.
HOUSEKEEPING: Final = frozenset(
    {"auth", "client", "cluster", "grapevine", "hello", "info", "latency", "monitor", "ping", "slowlog"}
)
HOUSEKEEPING_PER_S: Final = 20
HOUSEKEEPING_PER_POLL: Final = 10
_IN_REPLICATION: Final = frozenset({"multi", "exec", "select", "publish", "spublish"})  # besides the writes
SIGHTINGS_MIN: Final = 3  # in a sample. Among many keys, some come up twice by chance
NOTE_CHARS_MAX: Final = 300


@dataclass(slots=True)
class UserRates:
    """`usec_s` is the time of its commands, `rate_limit` its requests a second at each process, or 0."""

    user: str
    connections: int = 0
    requests_s: float = 0.0
    errors_s: float = 0.0
    input_bytes_s: float = 0.0
    output_bytes_s: float = 0.0
    hits_s: float = 0.0
    misses_s: float = 0.0
    usec_s: float = 0.0
    waits_s: float = 0.0
    rate_limit: int = 0
    waiting_clients: int = 0


@dataclass(slots=True)
class ClientRates:
    """`connections` are open now, and `connects_s` counts the new ones."""

    address: str
    name: str
    library: str
    user: str
    idle_s: int
    last_command: str = ""
    connections: int = 0
    connects_s: float = 0.0
    requests_s: float = 0.0
    input_bytes_s: float = 0.0
    output_bytes_s: float = 0.0
    memory_bytes: int = 0


@dataclass(slots=True)
class CommandRates:
    command: str
    requests_s: float = 0.0
    usec_s: float = 0.0


@dataclass(slots=True)
class KeyRates:
    """`node` is the one that serves most of its requests."""

    key: str
    db: int
    node: str
    requests_s: float


@dataclass(frozen=True, slots=True)
class Activity:
    """Each list begins with the most requests. `notes` say what the figures lack."""

    members: int
    users: list[UserRates]
    clients: list[ClientRates]
    commands: list[CommandRates]
    keys: list[KeyRates]
    notes: list[str]

    @property
    def requests_s(self) -> float:
        return sum(each.requests_s for each in self.users)

    def to_json(self, rows_max: int) -> dict[str, Any]:
        def rows(found: Sequence[Any]) -> list[dict[str, Any]]:
            return [
                {name: round(value, 1) if isinstance(value, float) else value for name, value in row.items()}
                for row in map(asdict, found[:rows_max])
            ]

        return {
            "members": self.members,
            "requests_s": round(self.requests_s, 1),
            "users": rows(self.users),
            "clients": rows(self.clients),
            "commands": rows(self.commands),
            "keys": rows(self.keys),
            "notes": self.notes,
        }


class _Span(NamedTuple):
    """One member at both polls. One that cannot be compared has the same counts twice."""

    before: MemberCounts
    now: MemberCounts

    def rate(self, old: float, new: float) -> float:
        """A counter falls only at CONFIG RESETSTAT, and has then counted from 0."""
        return (new - old if new >= old else new) / (self.now.at_s - self.before.at_s or 1)


def activity_between(before: Poll, now: Poll, samples: Mapping[Address, KeySample]) -> Activity:
    """The rates of a whole cluster. `samples` are from the time between the polls."""
    spans = {}
    for address, counts in now.counts.items():
        old = before.counts.get(address, counts)
        is_comparable = (
            old.run_id == counts.run_id and old.refusal == counts.refusal and old.at_s < counts.at_s
        )
        spans[address] = _Span(old if is_comparable else counts, counts)
    return Activity(
        members=len(spans),
        users=sorted(_users(list(spans.values())), key=lambda each: (-each.requests_s, each.user)),
        clients=sorted(
            _clients(spans.values()), key=lambda each: (-each.requests_s, -each.connections, each.address)
        ),
        commands=sorted(_commands(spans.values()), key=lambda each: (-each.requests_s, each.command)),
        keys=sorted(_keys(spans, samples), key=lambda each: (-each.requests_s, each.key)),
        notes=[plain(as_bytes(each), NOTE_CHARS_MAX) for each in _notes(now, spans, samples)],
    )


def _users(spans: Sequence[_Span]) -> Iterator[UserRates]:
    rows: dict[str, UserRates] = {}
    for span in spans:
        for name, new in span.now.users.items():
            user = escape(as_bytes(name))
            old = span.before.users.get(name, UserFigures())
            _add_figures(rows.setdefault(user, UserRates(user)), span, old, new)
            if name == span.now.asker:  # our own questions are no load of an application
                rows[user].usec_s -= min(span.rate(old.usec, new.usec), _poll_usec_s(span))

    return (each for each in rows.values() if each.connections or each.requests_s or each.rate_limit)


def _poll_usec_s(span: _Span) -> float:
    """One poll's share of its commands' time. An application may send the same ones."""
    usec_s = 0.0
    for name, count in CALLS_PER_POLL.items():
        if calls_s := span.rate(span.before.calls.get(name, 0), span.now.calls.get(name, 0)):
            share = min(1, span.rate(0, count) / calls_s)
            usec_s += share * span.rate(span.before.usec.get(name, 0), span.now.usec.get(name, 0))
    return usec_s


def _add_figures(row: UserRates, span: _Span, old: UserFigures, new: UserFigures) -> None:
    row.connections += new.connections
    row.waiting_clients += new.waiting_clients
    row.rate_limit = max(row.rate_limit, new.rate_limit)
    row.requests_s += span.rate(old.requests, new.requests)
    row.errors_s += span.rate(old.errors, new.errors)
    row.input_bytes_s += span.rate(old.input_bytes, new.input_bytes)
    row.output_bytes_s += span.rate(old.output_bytes, new.output_bytes)
    row.hits_s += span.rate(old.hits, new.hits)
    row.misses_s += span.rate(old.misses, new.misses)
    row.usec_s += span.rate(old.usec, new.usec)
    row.waits_s += span.rate(old.waits, new.waits)


def _clients(spans: Iterable[_Span]) -> Iterable[ClientRates]:
    rows: dict[Client, ClientRates] = {}
    for span in spans:
        for old, new, weight in _changes(span):
            if (row := rows.get(who := new.client)) is None:
                row = rows[who] = ClientRates(
                    escape(as_bytes(who.address)),
                    escape(who.name),
                    escape(who.library),
                    escape(who.user),
                    new.idle_s,
                )
            per_s = span.rate(0, weight)
            row.connections += new.is_open
            row.memory_bytes += new.memory_bytes
            row.connects_s += 0 if old else per_s
            row.requests_s += per_s * max(0, new.requests - (old.requests if old else 0))
            row.input_bytes_s += per_s * (new.input_bytes - (old.input_bytes if old else 0))
            row.output_bytes_s += per_s * (new.output_bytes - (old.output_bytes if old else 0))
            if new.idle_s <= row.idle_s:
                row.idle_s, row.last_command = new.idle_s, escape(new.last_command)
    return rows.values()


def _changes(span: _Span) -> Iterator[tuple[Listed | None, Listed, float]]:
    """Each connection of the span at both polls, and for how many it stands.

    A member keeps only its last closed connections. They are a sample of all that have come and gone.
    """
    before, now = span.before.connections, span.now.connections
    last = max((each.number for each in before.values()), default=0)
    numbers = [each.number for each in now.values() if each.number > last]
    brief = sum(each.number > last and each.id not in before for each in now.values())
    vanished = sum(each.is_open and each.id not in now for each in before.values())
    has_overflowed = brief and not any(0 < each.number <= last for each in now.values())
    weight = 1 + max(0, min(numbers) - last - 1 - vanished) / brief if has_overflowed else 1
    for new in now.values():
        old = before.get(new.id)
        if new.is_open or new.number > last:
            yield old, new, 1 if old or new.is_open else weight


def _commands(spans: Iterable[_Span]) -> Iterable[CommandRates]:
    rows: dict[str, CommandRates] = {}
    for span in spans:
        for name in span.now.calls:
            if requests_s := _command_rate(span, name):
                row = rows.setdefault(name, CommandRates(escape(as_bytes(name))))
                row.requests_s += requests_s
                row.usec_s += span.rate(span.before.usec.get(name, 0), span.now.usec.get(name, 0))
    return rows.values()


def _command_rate(span: _Span, name: str) -> float:
    """How often a member runs a command for applications; 0 if another member counts it."""
    if name in MEMBER_COMMANDS or (name == "multi" and span.now.role == "router"):
        return 0
    old, new = span.before.calls.get(name, 0), span.now.calls.get(name, 0)
    if name == MEMCACHED:  # a difference of counters, which dips during a long request
        return span.rate(min(old, new), new)
    requests_s = span.rate(old, new)
    if name.partition("|")[0] in HOUSEKEEPING:
        return requests_s if requests_s > HOUSEKEEPING_PER_S + span.rate(0, HOUSEKEEPING_PER_POLL) else 0
    if "replica" in (span.before.role, span.now.role):
        spec = find_command(as_bytes(name).split(b"|"))
        if spec is None or "write" in spec.flags or name in _IN_REPLICATION:
            return 0
    return requests_s


def _keys(spans: Mapping[Address, _Span], samples: Mapping[Address, KeySample]) -> Iterator[KeyRates]:
    """A key's share of a command in the sample, times the exact rate of that command."""
    rates: defaultdict[tuple[int, bytes], dict[Address, float]] = defaultdict(lambda: defaultdict(float))
    sightings: Counter[tuple[int, bytes]] = Counter()
    for address in samples.keys() & spans.keys():
        span, sample = spans[address], samples[address]
        per_call = _rate_per_sighting(span, sample)
        for (name, database, key), count in sample.uses.items():
            if per_call[name]:
                rates[database, key][address] += count * per_call[name]
                saw_most = per_call[name] <= span.rate(0, 2)
                sightings[database, key] += SIGHTINGS_MIN if saw_most else count
    for (database, key), nodes in rates.items():
        if sightings[database, key] >= SIGHTINGS_MIN:
            yield KeyRates(escape(key), database, str(max(nodes, key=nodes.__getitem__)), sum(nodes.values()))


def _rate_per_sighting(span: _Span, sample: KeySample) -> dict[str, float]:
    """For how many requests a second one line of each command stands."""
    rates = {name: _command_rate(span, name) for name in sample.calls}
    if rates and (memcached_s := _command_rate(span, MEMCACHED)):  # they appear under Redis's names
        return dict.fromkeys(rates, (sum(rates.values()) + memcached_s) / sample.calls.total())
    return {name: rates[name] / count for name, count in sample.calls.items()}


def _notes(now: Poll, spans: Mapping[Address, _Span], samples: Mapping[Address, KeySample]) -> Iterator[str]:
    if now.silent:
        yield f"no metrics from {some(sorted(map(str, now.silent)))}: {min(now.silent.values())}"
    if fresh := sorted(str(at) for at, span in spans.items() if span.before is span.now):
        yield f"no rates yet from {some(fresh)}: new, restarted or back again"
    if refusals := [each.refusal for each in now.counts.values() if each.refusal]:
        yield f"clients are missing: {refusals[0]}"
    if failures := [each.failure for at, each in samples.items() if each.failure and at in spans]:
        yield f"keys are missing: {failures[0]}"
