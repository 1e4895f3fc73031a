"""Finds out in which databases a server's clients use keys of several slots together.

INFO commandstats knows every command since the server's start, but neither keys nor databases. MONITOR shows
both, but only while we watch, and it slows the server down.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.node_view import NodeView
from client.topology import Address, parse_info
from deploy.activity.monitor import parse_lines
from deploy.following.side import Layout, Side, for_each, pairs, used_databases
from foundation.slots import slot_of
from node.commands import commands_by_name, find_command
from node.engine.requests.reply import CommandError
from node.engine.structures.whole_databases import prefix_of
from router.proxy.batches import new_plan

if TYPE_CHECKING:
    from node.command_table import CommandSpec

# We disconnect to read what has come, so that the server never buffers much for us.
WINDOW_BYTES: Final = 4 << 20
ACROSS_DATABASES: Final = frozenset({"move", "swapdb"})


@dataclass(slots=True)
class _Unit:
    """A transaction or script so far."""

    name: str
    slots: set[int] = field(default_factory=set)
    queued: list[list[bytes]] = field(default_factory=list)


class Traffic:
    """What is known of a server's requests. No I/O.

    Args:
        whole: a whole database, if the server is a node that shows its keys under their stored names.

    Attributes:
        used: the names of all commands that have run since the server's start.
        databases: those that have keys or clients. A queue without jobs has no key.
        queues: the databases in which clients wait for jobs.
        watched_s: for how long MONITOR has run. refusal: why it could not.
        requests: the number of watched requests with keys, by database.
        crossing: by database, the watched commands that would fail if it were spread.
        batching: the databases with watched transactions that would need `router-split-batches`.
    """

    def __init__(self, used: set[str], *, whole: int | None = None) -> None:
        self._whole = whole
        self.used = used
        self.databases: set[int] = set()
        self.queues: set[int] = set()
        self.watched_s = 0.0
        self.refusal = ""
        self.requests = Counter[int]()
        self.crossing: dict[int, set[str]] = defaultdict(set)
        self.batching: set[int] = set()
        self._seen: set[str] = set()
        self._watched_slots: dict[bytes, set[int]] = defaultdict(set)
        self._transactions: dict[bytes, _Unit] = {}
        self._script: _Unit | None = None

    @property
    def suspects(self) -> list[str]:
        """The used commands that can need one slot."""
        specs = (commands_by_name().get(name) for name in sorted(self.used))
        return [spec.name for spec in specs if spec and (spec.name == "multi" or _needs_one_slot(spec))]

    @property
    def unseen_suspects(self) -> list[str]:
        """Those whose keys MONITOR has not shown."""
        return [name for name in self.suspects if name not in self._seen]

    def is_unknown(self, database: int) -> bool:
        """Whether we cannot tell if this database can be spread."""
        return bool(self.suspects) and not self.requests[database]

    def note_clients(self, listed: bytes) -> None:
        """Takes the reply to CLIENT LIST."""
        for database, name in re.findall(rb" db=(\d+) .* cmd=(\S+)", listed):
            spec = find_command([name])
            if spec is not None and (spec.key_specs or spec.name == "exec"):
                self._note_use(int(database), spec)

    def note_lines(self, lines: Sequence[bytes]) -> None:
        """Takes the lines of one connection in MONITOR."""
        self._watched_slots.clear()
        self._transactions.clear()
        self._script = None
        for each in parse_lines(lines):
            if each.spec.accepts(len(each.words)):
                self._note_request(*each)

    def _note_use(self, database: int, spec: CommandSpec) -> None:
        self.databases.add(database)
        if {"blocking", "write"} <= spec.flags:
            self.queues.add(database)

    def _note_request(self, database: int, client: bytes, spec: CommandSpec, words: list[bytes]) -> None:
        self._seen.add(spec.name)
        if database == self._whole:
            words = [word.removeprefix(prefix_of(database)) for word in words]
        slots = _slots_of(spec, words)
        if slots:
            self.requests[database] += 1
            self._note_use(database, spec)
        if client == b"lua":
            if self._script and (_needs_all_slots(spec) or not slots <= self._script.slots):
                self.crossing[database].add(self._script.name)
            return
        self._script = _Unit(spec.name, slots) if spec.group == "scripting" else None
        if len(slots) > 1 and _needs_one_slot(spec):
            self.crossing[database].add(spec.name)
        if self._ends_crossing_transaction(database, client, spec, words, slots):
            self.crossing[database].add("multi")

    def _ends_crossing_transaction(
        self, database: int, client: bytes, spec: CommandSpec, words: list[bytes], slots: set[int]
    ) -> bool:
        name = spec.name
        if name == "watch":
            self._watched_slots[client] |= slots
        elif name == "multi":
            self._transactions[client] = _Unit(name)
        elif name in ("exec", "discard", "unwatch"):
            watched, ended = self._watched_slots.pop(client, set()), self._transactions.pop(client, None)
            if ended is not None and len(watched | ended.slots) > 1:
                if watched or not _is_batch(ended.queued):
                    return True
                self.batching.add(database)
        elif (transaction := self._transactions.get(client)) is not None:
            transaction.slots |= slots
            transaction.queued.append(words)
            return _needs_all_slots(spec)
        return False


def _slots_of(spec: CommandSpec, words: list[bytes]) -> set[int]:
    if spec.group == "pubsub":  # the proxy takes shard channels of any slots
        return set()
    try:
        keys = [words[at] for at in spec.key_positions(words)]
    except CommandError:  # the server has refused it too
        return set()
    return {slot_of(key) for key in (*keys, *_sort_patterns(spec, words))}


def _sort_patterns(spec: CommandSpec, words: list[bytes]) -> Iterator[bytes]:
    return (word for word in words[2:] if "key_patterns" in spec.internal_flags and b"*" in word)


def _needs_all_slots(spec: CommandSpec) -> bool:
    return "whole_database" in spec.internal_flags


def _needs_one_slot(spec: CommandSpec) -> bool:
    """Whether the command can have several keys, and the proxy does not split it."""
    is_waiting = "blocking" in spec.flags and bool(spec.key_specs)
    return is_waiting or spec.proxy in ("same_slot", "script", "watch")


def _is_batch(queued: Sequence[list[bytes]]) -> bool:
    return all(map(new_plan().add, queued))


async def used_commands(source: Layout) -> set[str]:
    """The commands that have run on any node, named as in INFO commandstats. Raises Failed."""

    async def used_on(node: NodeView) -> set[str]:
        stats = parse_info(await source.side.call(node.address, "INFO", "commandstats"), node.address)
        return {
            name.removeprefix("cmdstat_").lower()
            for name in stats
            if pairs(stats[name]).get("calls", "0") != "0"
        }

    return set[str]().union(*await for_each(source.nodes, used_on))


async def read_traffic(source: Layout, watch_s: float = 0) -> Traffic:
    """Asks the source, and watches its primary for `watch_s`. Raises Failed if it does not answer."""
    # The clients of a cluster already keep to its slots.
    traffic = Traffic(set() if source.has_slots else await used_commands(source))
    traffic.databases.update(number for node in source.primaries for number in used_databases(source, node))
    if not source.has_slots:
        await watch_server(traffic, source.side, source.primaries[0].address, watch_s)
    return traffic


async def watch_server(traffic: Traffic, side: Side, address: Address, watch_s: float) -> None:
    """Adds one server's clients, and its requests during `watch_s`. Raises Failed if it does not answer."""
    (clients,) = await side.pipeline(address, [("CLIENT", "LIST", "TYPE", "normal")])
    if isinstance(clients, bytes):
        traffic.note_clients(clients)
    deadline = trio.current_time() + watch_s
    while (began := trio.current_time()) < deadline:
        try:
            lines = await side.monitor(address, deadline - began, WINDOW_BYTES)
        except Failed as error:
            traffic.refusal = str(error)
            break
        traffic.watched_s += trio.current_time() - began
        traffic.note_lines(lines)
