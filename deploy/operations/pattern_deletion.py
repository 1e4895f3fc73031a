"""Counts and deletes the keys that match a pattern, for `grapevine delete` and the console.

It sweeps each primary with SCAN and UNLINK, as the caller's user. A failover can bring deleted keys back, and
a slot move can carry keys past a cursor. So it ends only when each primary has had the same epoch and slots
since its last sweep began. Otherwise it sweeps that primary again.

It finds the primaries with the CLUSTER commands alone, because INFO is `@dangerous`, which many users lack.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_left
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import chain
from typing import Final, cast

import trio

from client.call import connect
from client.connection import Connection, NoAnswer
from client.errors import Failed, reason_of
from client.inspection.databases import enter_database, selection_of
from client.inspection.discovery import OF_ANOTHER_CLUSTER, explain_no_answer
from client.inspection.node_view import POLLING
from client.resp import ErrorReply, Reply, encode_command
from client.topology import Address, BadView, NodeFields, NodeLine, parse_info, parse_nodes, split_node_line
from foundation.slots import SLOT_COUNT, slot_of
from node.engine.proxy.scan_steps import SLOT_BITS
from node.engine.structures.whole_databases import database_of

STEP_KEYS: Final = 1_000
SAMPLES_MAX: Final = 10
SAMPLE_TRIES_MAX: Final = 50  # each refused one is an entry in the node's ACL log
PRIMARIES_AT_ONCE: Final = 8
RETRY_S: Final = 0.2
PATIENCE_S: Final = 60.0  # without any progress
REPLICAS_WAIT_MS: Final = 2_000
_FINAL_ERRORS: Final = ("ERR", "NOPERM", "NOAUTH", "MISCONF", "DENIED")
_HEX: Final = rb"\\x[0-9a-fA-F]{2}"
_CLASS_OR_ESCAPE: Final = re.compile(rb"(?P<begin>\[\^?)(?P<members>(?:\\.|[^\]])*)|%b|\\." % _HEX, re.DOTALL)
_CLASS_MEMBER: Final = re.compile(
    rb"(?P<first>%b|[^\\])-(?P<last>%b|[^\\])|%b|\\." % (_HEX, _HEX, _HEX), re.DOTALL
)

type Progress = Callable[[str, float], None]


def glob_of(pattern: bytes) -> bytes:
    """A typed pattern as SCAN takes it: `\\xff` becomes that byte, without any special meaning."""
    return _CLASS_OR_ESCAPE.sub(
        lambda found: _escaped(found) if found["members"] is None else _class_of(found), pattern
    )


def _escaped(found: re.Match[bytes]) -> bytes:
    return b"\\" + _byte(found[0]) if len(found[0]) == len(rb"\xff") else found[0]


def _class_of(found: re.Match[bytes]) -> bytes:
    """In SCAN's patterns an escaped byte cannot bound a range, so such a range is written out."""

    def member(each: re.Match[bytes]) -> bytes:
        if each["first"] is None:
            return _escaped(each)
        if b"\\x" not in each[0]:
            return each[0]
        first, last = sorted(_byte(each[end])[0] for end in ("first", "last"))
        return b"".join(b"\\%c" % byte for byte in range(first, last + 1))

    return found["begin"] + _CLASS_MEMBER.sub(member, found["members"])


def _byte(typed: bytes) -> bytes:
    return bytes.fromhex(typed[2:].decode()) if len(typed) == len(rb"\xff") else typed[-1:]


class _Disturbed(Exception):
    """The cluster is changing, so a later attempt may work."""


@dataclass(frozen=True, slots=True)
class _Primary:
    """A primary as it describes itself. A sweep counts for as long as this stays the same.

    Attributes:
        sharded: cluster mode is enabled.
        line: its own line of CLUSTER NODES, which has its role, with its shard's own epoch.
        moving: the slots that it imports or exports key by key.
        hidden: it is a proxy, or may be one because the user may not ask for its cluster.
        behind: a proxy's lines of CLUSTER NODES for the primaries.
    """

    address: Address
    sharded: bool = False
    line: NodeFields | None = None
    slots: Sequence[int] = range(SLOT_COUNT)
    moving: frozenset[int] = frozenset()
    hidden: bool = False
    behind: frozenset[NodeFields] = frozenset()


class PatternDeletion:
    """One deletion. Its figures add up over calls for several stand-alone nodes, and survive a failure.

    Args:
        glob: as SCAN takes it.
        database: as SELECT means it at the seed. It may be spread or whole.
        progress: gets a line for the user, and the part that is done, 0 to 1.
        kind: only keys of this type; empty for all.
    Attributes:
        samples: up to SAMPLES_MAX of the counted keys that the user may access.
        deleted: the confirmed deletions. After a failover it may be too high or too low.
    """

    def __init__(self, glob: bytes, database: int, progress: Progress, kind: bytes = b"") -> None:
        self.samples: list[bytes] = []
        self.deleted = 0
        self._database, self._progress = database, progress
        self._filter = (glob, b"TYPE", kind) if kind else (glob,)
        # Without `spread-databases`, a router may keep a database whole that the nodes take for spread.
        self._skips_stored_names = not database and not glob.startswith((b"{db", b"\\{db"))
        self._database_count = math.inf  # older servers do not tell it
        self._seeds: list[Address] = []
        self._replicas: dict[Address, int] = {}
        self._matches: dict[Address, int] = {}
        self._refused: dict[Address, int] = {}
        self._parts: dict[Address, float] = {}  # how far each present primary is swept
        self._member_ids: set[str] = set()  # a neighbour may take the port of a member that is down
        self._may_ask_epoch = True  # each refusal is an entry in the node's ACL log
        self._sample_tries = SAMPLE_TRIES_MAX
        self._give_up_s = math.inf  # set by the first disturbance after some progress

    @property
    def matches(self) -> int:
        """The counted keys. It is approximate while keys are written or slots move."""
        return sum(self._matches.values())

    @property
    def refused(self) -> int:
        """The matching keys that stay because the user may not delete them."""
        return sum(self._refused.values())

    @property
    def announcement(self) -> list[bytes]:
        """The command that leaves the line in the audit log."""
        return [b"AUDITLOG", b"DELETE-BY-PATTERN", *self._filter]

    def outcome(self) -> str:
        """What has happened so far, for the user."""
        text = f"deleted {self.deleted:,} key{'s' * (self.deleted != 1)}"
        return f"{text}, and left {self.refused:,} that this user may not delete" if self.refused else text

    async def count(self, seed: Address) -> None:
        """Counts the keys in the cluster of `seed`, or on that stand-alone node, and takes samples.

        Raises:
            Failed: `seed` does not answer, a node refuses, or a shard has no primary for PATIENCE_S.
        """

        async def attempt(primaries: list[_Primary]) -> bool:
            await _for_each(primaries, self._count_at)
            return True

        await self._repeat(seed, attempt)

    async def delete(self, seed: Address) -> None:
        """Deletes every matching key that exists throughout, if the user may. Raises as `count`."""
        swept: set[_Primary] = set()
        is_announced = False
        due_again: list[_Primary] = []

        async def sweep(primary: _Primary) -> None:
            swept.discard(primary)
            if await self._delete_at(primary):
                swept.add(primary)

        async def attempt(primaries: list[_Primary]) -> bool:
            nonlocal is_announced, due_again
            if not is_announced:
                await self._announce(primaries)
                is_announced = True
            swept.intersection_update(primaries)
            if due := [each for each in primaries if each not in swept]:
                # A key may move from a source that is not swept yet to a target that is.
                due_again = [each for each in primaries if each.moving or each.hidden]
                await _for_each(due, sweep)
            elif due := [each for each in due_again if each in primaries]:
                await _for_each(due, sweep)
                due_again = []
            return not due

        await self._repeat(seed, attempt)

    async def _repeat(self, seed: Address, attempt: Callable[[list[_Primary]], Awaitable[bool]]) -> None:
        """Calls `attempt` with the present primaries until it returns True."""
        if seed not in self._seeds:  # otherwise it may have failed since the count
            try:
                async with connect(seed) as node:
                    await _ask(node, "HELLO")
                    if (now := await selection_of(node)) is not None:
                        self._skips_stored_names &= now.layout is None
                        self._database_count = now.database_count
            except (NoAnswer, _Disturbed, Failed) as error:
                raise Failed(explain_no_answer(seed, reason_of(error))) from None
            if self._database >= self._database_count:
                raise Failed(f"{seed} has only {self._database_count} databases: DB index is out of range")
            self._seeds, self._parts, self._member_ids = [seed], {}, set()
        self._parts = dict.fromkeys(self._parts, 0.0)
        self._give_up_s = math.inf
        while True:
            try:
                primaries = await self._find_primaries()
                parts = {each.address: self._parts.get(each.address, 0.0) for each in primaries}
                for former in self._parts.keys() - parts.keys():
                    self._matches[former] = self._refused[former] = 0
                self._parts = parts
                if await attempt(primaries):
                    return
            except (NoAnswer, BadView, _Disturbed) as error:
                self._give_up_s = min(self._give_up_s, trio.current_time() + PATIENCE_S)
                if trio.current_time() > self._give_up_s:
                    raise Failed(f"no progress for {PATIENCE_S:.0f} s: {error}") from None
                self._report(f"waiting: {error}")
                self._seeds.append(self._seeds.pop(0))
                await trio.sleep(RETRY_S)

    async def _find_primaries(self) -> list[_Primary]:
        """Asks the first seed for the primaries, and each of them about itself."""
        seed = self._seeds[0]
        async with connect(seed) as node:
            hello = await _hello(node)
            _, reply = await node.pipeline([POLLING, encode_command("CLUSTER", "NODES")])
        if isinstance(reply, ErrorReply) and reply.code in _FINAL_ERRORS and hello[b"mode"] == b"standalone":
            self._recognize(seed, set())
            if hello[b"role"] != b"master":
                raise Failed(f"{seed} is a replica: use the address of its primary")
            return [_Primary(seed, hidden=reply.code == "NOPERM")]
        lines = parse_nodes(_accepted(seed, reply), seed)
        self._recognize(seed, {line.id for line in lines})
        leading = [line for line in lines if line.slots or ("master" in line.flags and not line.failed)]
        followed = [line.primary_id for line in lines if not line.failed]
        self._replicas = {line.address: followed.count(line.id) for line in leading}
        is_router = any({"myself", "slave"} <= line.flags and not line.primary_id for line in lines)
        if self._database and is_router and hello[b"mode"] == b"standalone":
            # Only the proxy knows whether it keeps this database under a prefix.
            self._replicas = {seed: min(self._replicas.values(), default=0)}
            listed = map(split_node_line, cast("bytes", reply).decode().splitlines())
            return [_Primary(seed, hidden=True, behind=frozenset(each for each in listed if each.slots))]
        self._seeds = list(dict.fromkeys([*self._seeds, *(line.address for line in lines)]))
        primaries: list[_Primary] = []

        async def describe(primary: _Primary) -> None:
            primaries.append(await self._describe(primary.address))

        await _for_each([_Primary(line.address) for line in leading], describe)
        owned = sorted(slot for each in primaries for slot in each.slots)
        if not owned or owned != sorted(slot for line in lines for slot in _slots_in(line.slots)):
            raise _Disturbed("not every slot has exactly one primary")
        return sorted(
            (each for each in primaries if each.slots or each.moving), key=lambda each: each.address
        )

    async def _describe(self, address: Address) -> _Primary:
        async with connect(address) as node:
            hello, (own, fields) = await _hello(node), await _own_line(node)
            if is_sharded := hello[b"mode"] == b"cluster":
                fields = await self._with_shard_epoch(node, fields)

        if own.slots and own.id not in self._member_ids:
            raise _Disturbed(f"{address}: {OF_ANOTHER_CLUSTER}")
        if own.slots and hello[b"role"] != b"master":
            raise _Disturbed(f"{address} does not serve its slots")
        return _Primary(address, is_sharded, fields, _slots_in(own.slots), frozenset(map(int, fields.moving)))

    async def _with_shard_epoch(self, node: Connection, line: NodeFields) -> NodeFields:
        """The line's own epoch also rises when slots move between other shards. It only costs more sweeps."""
        if not self._may_ask_epoch:
            return line

        reply = await node.request("CLUSTER", "INFO")
        if isinstance(reply, ErrorReply) and reply.code in _FINAL_ERRORS:
            self._may_ask_epoch = False
            return line
        return line._replace(epoch=parse_info(reply, node.address).get("cluster_shard_epoch", line.epoch))

    def _recognize(self, seed: Address, listed_ids: set[str]) -> None:
        """Learns the members that a seed lists. Raises _Disturbed if earlier seeds listed none of them."""
        if self._member_ids and self._member_ids.isdisjoint(listed_ids):
            raise _Disturbed(f"{seed}: {OF_ANOTHER_CLUSTER}")
        self._member_ids |= listed_ids

    @asynccontextmanager
    async def _open(self, primary: _Primary) -> AsyncIterator[tuple[Connection, bytes]]:
        """Yields a connection in the database, and the prefix that the node adds to its keys."""
        async with connect(primary.address) as node:
            reply, prefix = await enter_database(node, self._database, sharded=primary.sharded)
            _accepted(node.address, reply)
            yield node, prefix

    async def _announce(self, primaries: Iterable[_Primary]) -> None:
        """Leaves the audit line on the first primary that knows the command. Redis does not."""
        for primary in primaries:
            async with self._open(primary) as (node, _):
                reply = await node.request(*self.announcement)
            if not (isinstance(reply, ErrorReply) and reply.text.startswith("ERR unknown command")):
                _accepted(primary.address, reply)
                return

    async def _scan(self, node: Connection, primary: _Primary, cursor: int) -> tuple[int, list[bytes]]:
        """One step. Returns the next cursor, which is 0 at the end, and the matching keys."""
        reply = await _ask(node, "SCAN", cursor, "COUNT", STEP_KEYS, "MATCH", *self._filter)
        following, keys = cast("tuple[bytes, list[bytes]]", reply)
        cursor = int(following)
        passed = bisect_left(primary.slots, cursor >> SLOT_BITS)
        self._parts[primary.address] = passed / max(1, len(primary.slots)) if cursor else 1.0
        if (primary.line or primary.hidden) and self._skips_stored_names:
            keys = [key for key in keys if not 0 < database_of(key) < self._database_count]
        return cursor, keys

    async def _count_at(self, primary: _Primary) -> None:
        self._matches[primary.address] = cursor = 0
        async with self._open(primary) as (node, _):
            while True:
                cursor, keys = await self._scan(node, primary, cursor)
                self._matches[primary.address] += len(keys)
                for key in keys:
                    if len(self.samples) >= SAMPLES_MAX or not self._sample_tries:
                        break
                    self._sample_tries -= 1
                    if not _refuses_key(await node.request("TYPE", key)):
                        self.samples = sorted({*self.samples, key})[:SAMPLES_MAX]
                self._report(f"counting: {self.matches:,} so far")
                if not cursor:
                    return

    async def _delete_at(self, primary: _Primary) -> bool:
        """Sweeps a primary. Returns whether it had the same slots at each step: one may leave and return."""
        is_unchanged = True
        self._refused[primary.address] = cursor = 0
        async with self._open(primary) as (node, prefix):
            while True:
                cursor, keys = await self._scan(node, primary, cursor)
                if primary.sharded and is_unchanged:
                    _, line = await _own_line(node)
                    is_unchanged = await self._with_shard_epoch(node, line) == primary.line
                if keys:
                    await self._unlink(node, primary, prefix, keys)
                self._report(self.outcome())
                if not cursor:
                    break
            if replicas := self._replicas.get(primary.address):
                # This guards against a failover just after the end. The keys are gone whatever it replies.
                await node.request("WAIT", replicas, REPLICAS_WAIT_MS)
        self._give_up_s = math.inf
        return is_unchanged

    async def _unlink(self, node: Connection, primary: _Primary, prefix: bytes, keys: list[bytes]) -> None:
        """One UNLINK for each key, because slots and permissions differ by key."""
        commands: list[tuple[bytes, ...]] = []
        for key in keys:
            if primary.moving and slot_of(prefix + key) in primary.moving:
                commands.append((b"ASKING",))
            commands.append((b"UNLINK", key))
        replies = await node.pipeline([encode_command(*words) for words in commands])
        if deleted := replies.count(1):
            self.deleted += deleted
            self._give_up_s = math.inf
        for words, reply in zip(commands, replies, strict=True):
            if _refuses_key(reply):
                self._refused[primary.address] += 1
            elif isinstance(reply, ErrorReply) and reply.code != "ASK":  # ASK: the target's sweep finds it
                is_misplaced = reply.code == "MOVED" and slot_of(prefix + words[-1]) not in primary.slots
                if not is_misplaced:  # no client can reach such a key
                    _accepted(node.address, reply)

    def _report(self, text: str) -> None:
        self._progress(text, sum(self._parts.values()) / max(1, len(self._parts)))


async def _for_each(primaries: Iterable[_Primary], work: Callable[[_Primary], Awaitable[None]]) -> None:
    """Works on several primaries at a time. A refusal stops all; a disturbance is raised at the end."""
    limiter = trio.CapacityLimiter(PRIMARIES_AT_ONCE)
    errors: list[Exception] = []

    async def run(primary: _Primary) -> None:
        try:
            async with limiter:
                await work(primary)
        except (NoAnswer, BadView, _Disturbed) as error:
            errors.append(error)
        except Failed as error:
            errors.insert(0, error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for primary in primaries:
            nursery.start_soon(run, primary)
    if errors:
        raise errors[0]


async def _own_line(node: Connection) -> tuple[NodeLine, NodeFields]:
    nodes = cast("bytes", await _ask(node, "CLUSTER", "NODES"))
    text = next((line for line in nodes.splitlines() if b" myself," in line), b"")
    if not (found := parse_nodes(text, node.address)):
        raise _Disturbed(f"{node.address} does not list itself")
    return found[0], split_node_line(text.decode())


def _slots_in(ranges: Iterable[tuple[int, int]]) -> tuple[int, ...]:
    return tuple(chain.from_iterable(range(first, last + 1) for first, last in sorted(ranges)))


async def _hello(node: Connection) -> dict[Reply, Reply]:
    fields = cast("list[Reply]", await _ask(node, "HELLO"))
    return dict(zip(fields[::2], fields[1::2], strict=True))


async def _ask(node: Connection, *words: bytes | str | int) -> Reply:
    return _accepted(node.address, await node.request(*words))


def _accepted(address: Address, reply: Reply) -> Reply:
    if isinstance(reply, ErrorReply):
        raise (Failed if reply.code in _FINAL_ERRORS else _Disturbed)(f"{address} answers: {reply.text}")
    return reply


def _refuses_key(reply: Reply) -> bool:
    return isinstance(reply, ErrorReply) and reply.code == "NOPERM" and "to run the" not in reply.text
