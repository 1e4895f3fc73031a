"""Decides which unanswered requests may run a second time.

A command's row says whether the command alone is safe to repeat. That is not enough for a pipeline or a
transaction, because the later commands may have run too: a second `LRANGE k 0 -1`, `DEL k` returns nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from node.command_table import CommandSpec
from node.commands import find_command

Words: TypeAlias = Sequence[bytes]
Aspect: TypeAlias = tuple[bytes, str]  # a key, and its "value", "expiry" or "existence"

# Memcached requests that are safe to resend, unless they have one of these meta flags: compare cas, set cas,
# invalidate, mode, create on miss, recache.
MEMCACHED_READS: Final = frozenset(b"get gets gat gats mg me".split())
MEMCACHED_OVERWRITES: Final = frozenset(b"set delete ms md".split())
MEMCACHED_TOUCHES: Final = frozenset(b"gat gats touch".split())
MEMCACHED_KEYLESS: Final = frozenset(b"flush_all stats".split())
UNREPEATABLE_LETTERS: Final = b"CEIMNR"
BINARY_READS: Final = (b"\x80\x00", b"\x80\x09", b"\x80\x0c", b"\x80\x0d")  # magic and opcode of the gets


@dataclass(slots=True)
class Footprint:
    """What one command does to its keys.

    Attributes:
        observes: the aspects on which its reply or its effect depends. Counts in a reply are left out.
        changes: the aspects that it may change.
        decides: those of `changes` whose earlier state does not matter afterwards.
        is_global: it reads or changes a whole database.
    """

    is_repeatable: bool
    observes: set[Aspect] = field(default_factory=set)
    changes: set[Aspect] = field(default_factory=set)
    decides: set[Aspect] = field(default_factory=set)
    is_global: bool = False

    def overwrite(self, key: bytes) -> None:
        self.changes |= _whole(key)
        self.decides |= _whole(key)

    def expire(self, key: bytes, *, may_delete: bool) -> None:
        self.observes.add((key, "existence"))
        self.changes |= _whole(key) if may_delete else {(key, "expiry")}


def _whole(key: bytes) -> set[Aspect]:
    return {(key, "value"), (key, "expiry"), (key, "existence")}


def commands_of(request: bytes) -> Iterator[list[bytes]]:
    """The words of each command in a request that `encode_command` has encoded."""
    at = 0
    while at < len(request):
        end = request.index(b"\r", at)  # like the parser, this does not look at the byte after it
        count = int(request[at + 1 : end])
        at = end + 2
        words = []
        for _ in range(count):
            end = request.index(b"\r", at)
            length = int(request[at + 1 : end])
            words.append(request[end + 2 : end + 2 + length])
            at = end + 4 + length
        yield words


def footprint_of(words: Words) -> Footprint:
    """The footprint of a Redis command, or of the memcached request that it carries."""
    if words[0].lower() == b"memcached":
        return _of_memcached(words)
    spec = find_command(words)
    if spec is None or not spec.accepts(len(words)):  # a lease, or an error
        return Footprint(is_repeatable=False)
    found = Footprint(spec.may_retry(words))
    keys = [(words[at], access.split()) for at, access in spec.keys_of(words) if access != "not_key"]
    found.is_global = not keys and "keyspace" in spec.categories

    only_expires = found.is_repeatable and (spec.group == "generic" or spec.name == "getex")
    for key, access in keys:
        if "RO" in access or "access" in access:
            found.observes |= _whole(key) if spec.group == "generic" else {(key, "value")}
        if "OW" in access or "RM" in access:
            found.overwrite(key)
        elif "RW" in access and only_expires:
            found.expire(key, may_delete=_may_be_past(spec, words))
        elif "RW" in access:
            found.changes |= _whole(key)
            found.decides |= set() if "delete" in access else {(key, "existence")}
    return found


def _may_be_past(spec: CommandSpec, words: Words) -> bool:
    return spec.name.endswith("at") or any(word.startswith((b"-", b"0")) for word in words[2:])


def _of_memcached(words: Words) -> Footprint:
    key = words[2] if len(words) > 2 else b""
    line = b"get" if words[1].startswith(BINARY_READS) else words[1].partition(b"\n")[0]
    verb, *rest = line.split() or [b""]
    flags = rest[1:] if len(verb) == 2 else []
    touches = verb in MEMCACHED_TOUCHES or (verb == b"mg" and any(flag.startswith(b"T") for flag in flags))
    is_past = touches and any(word.startswith((b"-", b"T-")) for word in rest)
    known = verb in MEMCACHED_READS | MEMCACHED_OVERWRITES | MEMCACHED_TOUCHES | MEMCACHED_KEYLESS
    depends_on_state = any(flag[0] in UNREPEATABLE_LETTERS for flag in flags)
    is_safe = known and not depends_on_state and not is_past
    if not is_safe:
        return Footprint(is_repeatable=False, changes=_whole(key))
    found = Footprint(is_repeatable=True)
    if verb in MEMCACHED_READS:
        found.observes.add((key, "value"))
    if verb in MEMCACHED_OVERWRITES:
        found.overwrite(key)
    if touches:
        found.expire(key, may_delete=False)
    return found


def unrepeatable(footprints: Sequence[Footprint], settled: Sequence[int] = ()) -> set[int]:
    """The indexes of the commands that must not run again, if any of them may have run already, in order.

    Args:
        settled: the indexes of commands that will not run again in any case.
    """
    decided: set[Aspect] = set()
    exposed = []  # for each command: what it observes, and no earlier one has decided
    for each in footprints:
        exposed.append(each.observes - decided)
        if not exposed[-1]:
            decided |= each.decides

    found = set(settled)
    changed: set[Aspect] = set()  # by the later commands
    kept: set[Aspect] = set()  # by those of them that do not run again
    for at in reversed(range(len(footprints))):
        each = footprints[at]
        sees_later_change = exposed[at] & changed
        meets_kept_change = (each.observes | each.changes) & kept
        is_safe = each.is_repeatable and not sees_later_change and not meets_kept_change
        if not is_safe:
            found.add(at)
        changed |= each.changes
        if at in found:
            kept |= each.changes
    return found


def is_repeatable(*commands: Words) -> bool:
    """Whether a command, or all those of a transaction, may run a second time."""
    footprints = list(map(footprint_of, commands))
    with_data = sum(bool(each.observes or each.changes or each.is_global) for each in footprints)
    if with_data > 1 and any(each.is_global for each in footprints):
        return False
    return not unrepeatable(footprints)
