"""Decides which unanswered requests may run a second time.

A command's row says whether the command alone gives the same reply and data again: a read does, and so does
a plain SET. That is not enough for a pipeline or a transaction, because the later commands may have run too:
in a second `GET k`, `SET k 1`, the read would see the write. It would not if a SET of k runs again before it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from node.commands import find_command

type Words = Sequence[bytes]

JUDGED_COUNT_MAX: Final = 5_000  # commands; the footprint of each takes a kilobyte

# Memcached requests that are safe to resend, unless they have one of these meta flags: compare cas, set cas,
# invalidate, mode, create on miss, recache. With T, a read changes the expiry.
MEMCACHED_READS: Final = frozenset(b"get gets mg me".split())
MEMCACHED_OVERWRITES: Final = frozenset(b"set ms".split())
MEMCACHED_KEYLESS: Final = frozenset(b"flush_all stats".split())
UNREPEATABLE_LETTERS: Final = b"CEIMNR"
BINARY_READS: Final = (b"\x80\x00", b"\x80\x09", b"\x80\x0c", b"\x80\x0d")  # magic and opcode of the gets


class Footprint(NamedTuple):
    """The keys that one command reads and changes. `is_global`: it uses a whole database."""

    is_repeatable: bool
    reads: frozenset[bytes] = frozenset()
    changes: frozenset[bytes] = frozenset()
    resets: frozenset[bytes] = frozenset()  # nothing is left of their former state
    is_global: bool = False

    @property
    def keys(self) -> frozenset[bytes]:
        return self.reads | self.changes

    def in_database(self, number: int) -> Footprint:
        """With key names that differ from those of any other database."""
        named = (
            frozenset(b"%d:%b" % (number, key) for key in each)
            for each in (self.reads, self.changes, self.resets)
        )
        reads, changes, resets = named
        return self._replace(reads=reads, changes=changes, resets=resets)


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

    keys = [(words[at], access.split()) for at, access in spec.keys_of(words) if access != "not_key"]
    return Footprint(
        spec.may_retry(words),
        reads=frozenset(key for key, access in keys if "RO" in access),
        changes=frozenset(key for key, access in keys if "RO" not in access),
        resets=frozenset(words[1:2] if _is_sure_reset(words) else ()),
        is_global=not keys and "keyspace" in spec.categories,
    )


def footprint_of_request(request: bytes) -> Footprint:
    """The footprint of an encoded command or transaction, with or without CLIENT CACHING ahead of it."""
    commands = list(islice(commands_of(request), JUDGED_COUNT_MAX + 1))
    if len(commands) > JUDGED_COUNT_MAX:  # no other request was under way beside it
        return Footprint(is_repeatable=False)
    if len(commands) == 1:
        footprint = footprint_of(commands[0])
        return footprint._replace(is_repeatable=False) if _is_blocking_read(commands[0]) else footprint

    footprints = list(map(footprint_of, commands))
    reads = frozenset(key for each in footprints for key in each.reads)
    changes = frozenset(key for each in footprints for key in each.changes)
    return Footprint(is_repeatable(*commands), reads, changes)


def _is_blocking_read(words: Words) -> bool:
    """A second run could have to wait, and hold up a shared connection (node/engine/proxy/tried_pops.pyx)."""
    spec = find_command(words)
    return spec is not None and spec.timeout == "block_ms" and b"block" in map(bytes.lower, words)


def _is_sure_reset(words: Words) -> bool:
    """Whether it is a SET that cannot fail for its options, and keeps nothing of the key."""
    match [word.upper() for word in (words[0], *words[3:])]:
        case [b"SET"]:
            return True
        case [b"SET", b"EX" | b"PX", time]:
            return re.fullmatch(rb"[1-9][0-9]{0,11}", time) is not None
    return False


def _of_memcached(words: Words) -> Footprint:
    keys = frozenset(words[2:3])
    line = b"get" if words[1].startswith(BINARY_READS) else words[1].partition(b"\n")[0]
    verb, *rest = line.split() or [b""]
    letters = {flag[0] for flag in rest[1:]} if len(verb) == 2 else set()
    is_plain = letters.isdisjoint(UNREPEATABLE_LETTERS)

    if verb in MEMCACHED_READS and is_plain and ord("T") not in letters:
        return Footprint(is_repeatable=True, reads=keys)
    return Footprint(is_plain and verb in MEMCACHED_OVERWRITES | MEMCACHED_KEYLESS, changes=keys, resets=keys)


def unrepeatable(footprints: Sequence[Footprint], settled: Sequence[int] = ()) -> set[int]:
    """The indexes of the commands that must not run again, if any of them may have run already, in order.

    Args:
        settled: the indexes of commands that will not run again in any case.
    """
    found = {*settled, *(at for at, each in enumerate(footprints) if not each.is_repeatable)}
    while (more := _with_dependents(footprints, found)) != found:
        found = more
    return found


def _with_dependents(footprints: Sequence[Footprint], known: set[int]) -> set[int]:
    """Adds the commands whose second run would see a later change, or undo one that is not repeated."""
    exposed = []  # for each command: the keys that it reads, and that no second run before it resets
    reset: set[bytes] = set()
    for at, each in enumerate(footprints):
        exposed.append(each.reads - reset)
        if at not in known:
            reset |= each.resets

    found = set(known)
    changed: set[bytes] = set()  # by the later commands
    kept: set[bytes] = set()  # by those of them that do not run again
    for at, each in reversed(list(enumerate(footprints))):
        if not exposed[at].isdisjoint(changed) or not each.changes.isdisjoint(kept):
            found.add(at)

        changed |= each.changes
        if at in found:
            kept |= each.changes
    return found


def is_repeatable(*commands: Words) -> bool:
    """Whether a command, or all those of a transaction, may run a second time."""
    footprints = list(map(footprint_of, commands))
    with_data = [each for each in footprints if each.keys or each.is_global]
    if len(with_data) > 1 and any(each.is_global for each in with_data):
        return False
    return not unrepeatable(footprints)


def may_repeat(request: bytes) -> bool:
    """`is_repeatable` for an encoded request. False for one that is too long to judge."""
    commands = list(islice(commands_of(request), JUDGED_COUNT_MAX + 1))
    return len(commands) <= JUDGED_COUNT_MAX and is_repeatable(*commands)
