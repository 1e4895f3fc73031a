"""Compares two sides by their key counts and by digests of random keys.

Digests come from ordinary reads: DEBUG is usually disabled, and DUMP depends on the encoding.
"""

from __future__ import annotations

import hashlib
import json
import math
import struct
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Final, NamedTuple

from client.errors import Failed
from client.inspection.node_view import NodeView
from client.resp import ErrorReply, Reply
from deploy.following.follower import read_progress
from deploy.following.side import Layout, Words, databases, for_each, used_databases
from foundation.slots import slot_of
from node.engine.structures.whole_databases import home_of

# Writers wait during the comparison, so large values are compared by length, strings also by their start.
VALUE_BYTES_MAX: Final = 16_384
# Both sides are read at different moments, and by different clocks.
TTL_TOLERANCE_MS: Final = 30_000
# The most vector components that are compared per sampled set, and for all sets on one primary.
SET_NUMBERS_MAX: Final = 32_768
NUMBERS_MAX: Final = 262_144
VECTOR_TOLERANCE: Final = 0.02  # of the largest component: two steps of the 8-bit quantization
# RedisJSON parses a double with an error of one or two units in the last place, and may have done so twice.
FLOAT_TOLERANCE_ULPS: Final = 4
# By type: the command for the length, and the one for the contents with its arguments after the key.
READS: Final[dict[bytes, tuple[str, Words]]] = {
    b"string": ("STRLEN", ("GETRANGE", 0, VALUE_BYTES_MAX)),
    b"list": ("LLEN", ("LRANGE", 0, -1)),
    b"set": ("SCARD", ("SMEMBERS",)),
    b"hash": ("HLEN", ("HGETALL",)),
    b"zset": ("ZCARD", ("ZRANGE", 0, -1, "WITHSCORES")),
    b"stream": ("XLEN", ("XRANGE", "-", "+")),
    b"ReJSON-RL": ("JSON.TYPE", ("JSON.GET",)),
    b"bloomfltr": ("BF.CARD", ("BF.INFO", "CAPACITY")),
    b"vectorset": ("VCARD", ("VDIM",)),
}


class SampledKey(NamedTuple):
    database: int
    name: bytes
    type: bytes
    large: bool
    elements: tuple[bytes, ...] = ()  # of a vector set: those whose vectors are compared


class Digest(NamedTuple):
    """A value's hash. The numbers of a JSON document stand beside it, because servers round them."""

    hash: bytes
    numbers: tuple[int | float, ...] = ()

    def matches(self, other: Digest) -> bool:
        return self.hash == other.hash and all(map(_is_same_number, self.numbers, other.numbers, strict=True))


async def choose(source: Layout, count: int) -> list[SampledKey]:
    """Up to about `count` random keys, from every primary and database. Raises Failed."""
    places = [(node, number) for node in source.primaries for number in used_databases(source, node)]

    async def draw(place: tuple[NodeView, int]) -> list[SampledKey]:
        node, number = place
        drawn = await _ask(source, node, number, [("RANDOMKEY",)] * -(-count // len(places)))
        if isinstance(drawn[0], ErrorReply):
            raise Failed(f"{node.address} refuses RANDOMKEY, so no keys can be compared: {drawn[0].text}")
        names = sorted({name for name in drawn if isinstance(name, bytes)})
        questions = [words for name in names for words in (("TYPE", name), ("MEMORY", "USAGE", name))]
        facts = await _ask(source, node, number, questions)
        keys = [
            SampledKey(number, name, kind, not isinstance(size, int) or size > VALUE_BYTES_MAX)
            for name, kind, size in zip(names, facts[::2], facts[1::2], strict=True)
            if isinstance(kind, bytes) and kind in READS
        ]
        sets = sum(key.type == b"vectorset" for key in keys)
        numbers_max = min(SET_NUMBERS_MAX, NUMBERS_MAX // max(1, sets))
        return [
            await _with_elements(source, node, key, numbers_max) if key.type == b"vectorset" else key
            for key in keys
        ]

    return [key for keys in await for_each(places if count else (), draw) for key in keys]


async def _with_elements(source: Layout, node: NodeView, key: SampledKey, numbers_max: int) -> SampledKey:
    (info,) = await _ask(source, node, key.database, [("VINFO", key.name)])
    facts = dict(zip(map(repr, info[::2]), info[1::2], strict=False)) if isinstance(info, list) else {}
    dimensions = facts.get(repr(b"vector-dim"))
    if not isinstance(dimensions, int) or facts.get(repr(b"projection-input-dim")):
        return key  # with REDUCE, each side may have made its own projection
    count = max(1, numbers_max // max(dimensions, 32))
    (names,) = await _ask(source, node, key.database, [("VRANDMEMBER", key.name, count)])
    return (
        key._replace(elements=tuple(each for each in names if isinstance(each, bytes)))
        if isinstance(names, list)
        else key
    )


async def differences(old: Layout, new: Layout, keys: Sequence[SampledKey]) -> list[str]:
    """How the sides differ. Neither may have taken a write since it was surveyed. Raises Failed."""
    found = []
    there, here = _lasting_keys(old), _lasting_keys(new)
    # To count the keys that are left behind, we would have to scan the source while its writers wait.
    leaves_keys = here < there and new.is_grapevine and (await read_progress(new)).newest.skip_types
    if abs(there - here) > max(map(_hashes_with_expiring_fields, (old, new))) and not leaves_keys:
        found.append(f"{old.side} has {there} keys without an expiry, and {new.side} has {here}")
    before, after = await for_each((old, new), lambda side: _read(side, keys))
    for key in keys:
        (old_digest, old_ttl_ms), (new_digest, new_ttl_ms) = before[key], after[key]
        shorter_ms, longer_ms = sorted((old_ttl_ms, new_ttl_ms))
        if shorter_ms == -2 and 0 <= longer_ms < TTL_TOLERANCE_MS:  # it expired between the reads
            continue
        if not old_digest.matches(new_digest):
            if key.type != b"hash" or await _lasting_fields_differ(old, new, key):
                found.append(f"key {repr(key.name[:80])[1:]} differs")
        elif shorter_ms < 0 <= longer_ms or longer_ms - shorter_ms > TTL_TOLERANCE_MS:
            found.append(f"key {repr(key.name[:80])[1:]} has another expiry time")
        elif key.elements and (element := await _different_element(old, new, key)) is not None:
            found.append(f"key {repr(key.name[:80])[1:]} differs in the element {repr(element[:80])[1:]}")
    return found


async def _lasting_fields_differ(old: Layout, new: Layout, key: SampledKey) -> bool:
    """Rereads a hash and compares it, ignoring fields that may have expired between the two reads."""

    async def ask(side: Layout, *words: bytes | str | int) -> Reply:
        node = side.primaries[_owner(side, key)]
        return (await _ask(side, node, key.database, [words]))[0]

    if not _hashes_with_expiring_fields(old):
        return True
    copies = []
    for reply in await for_each((old, new), lambda side: ask(side, "HGETALL", key.name)):
        if not isinstance(reply, list):
            return True
        words = [each for each in reply if isinstance(each, bytes)]
        copies.append(dict(zip(words[::2], words[1::2], strict=True)))
    before, after = copies
    for side, own, other in ((old, before, after), (new, after, before)):
        if any(other.get(name, value) != value for name, value in own.items()):
            return True
        if surplus := own.keys() - other.keys():
            ttls_ms = await ask(side, "HPTTL", key.name, "FIELDS", len(surplus), *surplus)
            if not isinstance(ttls_ms, list) or not all(map(_is_about_to_expire, ttls_ms)):
                return True
    return False


def _is_about_to_expire(ttl_ms: Reply) -> bool:
    return isinstance(ttl_ms, int) and ttl_ms != -1 and ttl_ms < TTL_TOLERANCE_MS


def _hashes_with_expiring_fields(side: Layout) -> int:
    """Counts hashes with field TTLs. Such a hash has no TTL itself, but vanishes with its last field."""
    figures = [each for node in side.primaries for each in databases(node).values()]
    return sum(int(each.get("subexpiry") or each.get("keys_with_volatile_items") or 0) for each in figures)


async def _different_element(old: Layout, new: Layout, key: SampledKey) -> bytes | None:
    commands = [(verb, key.name, each) for each in key.elements for verb in ("VEMB", "VGETATTR")]

    async def read(side: Layout) -> list[Reply]:
        return await _ask(side, side.primaries[_owner(side, key)], key.database, commands)

    before, after = await for_each((old, new), read)
    for element, at in zip(key.elements, range(0, len(commands), 2), strict=True):
        if before[at + 1] != after[at + 1] or not _is_same_vector(before[at], after[at]):
            return element
    return None


def _is_same_vector(one: Reply, other: Reply) -> bool:
    if not (isinstance(one, list) and isinstance(other, list) and len(one) == len(other)):
        return one == other
    first, second = ([float(each) for each in words if isinstance(each, bytes)] for words in (one, other))
    tolerance = VECTOR_TOLERANCE * max(map(abs, first), default=0)
    return not any(abs(a - b) > tolerance for a, b in zip(first, second, strict=False))


def _lasting_keys(side: Layout) -> int:
    """Counts the keys without a TTL. Each side removes expired keys at its own pace."""
    figures = [each for node in side.primaries for each in databases(node).values()]
    return sum(int(each["keys"]) - int(each["expires"]) for each in figures)


async def _read(side: Layout, keys: Sequence[SampledKey]) -> dict[SampledKey, tuple[Digest, int]]:
    """The digest and the PTTL of each key."""
    batches: dict[tuple[int, int], list[SampledKey]] = {}
    for key in keys:
        batches.setdefault((_owner(side, key), key.database), []).append(key)
    found = {}

    async def read(place: tuple[int, int]) -> None:
        node, commands = side.primaries[place[0]], list[Words]()
        for key in batches[place]:
            length, (verb, *rest) = READS[key.type]
            skipped = key.large and key.type != b"string"
            contents = ("EXISTS", key.name) if skipped else (verb, key.name, *rest)
            commands += [(length, key.name), contents, ("PTTL", key.name)]
        replies = await _ask(side, node, place[1], commands)
        for key, size, value, ttl_ms in zip(
            batches[place], *(replies[at::3] for at in range(3)), strict=True
        ):
            if not isinstance(ttl_ms, int):
                raise Failed(f"{node.address} does not serve a key of the sample: {ttl_ms}")
            found[key] = _digest(key.type, size, value), ttl_ms

    await for_each(batches, read)
    return found


def _owner(side: Layout, key: SampledKey) -> int:
    slot = home_of(key.database) if side.is_whole_database(key.database) else slot_of(key.name)
    runs = ((at, run) for at, node in enumerate(side.primaries) for run in node.owned)
    return next((at for at, (first, last) in runs if first <= slot <= last), 0)


def _digest(kind: bytes, size: Reply, value: Reply) -> Digest:
    """Those of equal values match, whatever order and number format the server replies in."""
    normal: object = (size, value)
    numbers: list[int | float] = []
    match kind, value:
        case b"string", bytes(text) if text.startswith(b"HYLL"):  # equal HyperLogLogs have many encodings
            normal = b"HYLL"
        case b"set", list(members):
            normal = sorted(map(repr, members))
        case b"hash", list(words):
            normal = sorted(map(repr, zip(words[::2], words[1::2], strict=True)))
        case b"zset", list(words):  # adding 0.0 turns -0 into 0
            normal = words[::2], [float(each) + 0.0 for each in words[1::2] if isinstance(each, bytes)]
        case b"ReJSON-RL", bytes(text):
            ordered = json.dumps(json.loads(text.decode(errors="replace")), sort_keys=True)

            def set_aside(number: str) -> int:
                numbers.append(json.loads(number))
                return 0

            normal = json.dumps(json.loads(ordered, parse_int=set_aside, parse_float=set_aside))
    return Digest(hashlib.sha256(repr(normal).encode()).digest(), tuple(numbers))


def _is_same_number(one: float, other: float) -> bool:
    if one == other:
        return True
    if max(abs(one), abs(other)) > sys.float_info.max or (isinstance(one, int) and isinstance(other, int)):
        return False
    if abs(one - other) <= FLOAT_TOLERANCE_ULPS * math.ulp(one):
        return True

    # RedisJSON packs an array into narrower floats if that loses nothing, and then prints fewer digits.
    short, exact = sorted((float(one), float(other)), key=_digit_count)
    return _digit_count(short) < _digit_count(exact) and exact in _narrowed(short)


def _digit_count(number: float) -> int:
    return len(Decimal(repr(number)).normalize().as_tuple().digits)


def _narrowed(number: float) -> Iterator[float]:
    """The number as a float of 32 bits, as one of 16 bits, and as a bfloat16."""
    for code in "fe":
        with suppress(OverflowError):
            yield struct.unpack(code, struct.pack(code, number))[0]

    fraction, exponent = math.frexp(number)
    with suppress(OverflowError):
        yield math.ldexp(round(fraction * 256), exponent - 8)


async def _ask(side: Layout, node: NodeView, database: int, commands: Sequence[Words]) -> list[Reply]:
    select = side.selecting(database)
    return (await side.side.pipeline(node.address, [*select, *commands]))[len(select) :]
