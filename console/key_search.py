"""Finds keys by pattern and type, one page at a time, shard after shard."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

import trio

from client.inspection.cluster_view import build_rows, missing_shards
from client.inspection.node_view import NodeView, Views
from client.resp import ErrorReply
from console.authentication import HttpRefusal, Json
from console.data_connection import (
    DataConnection,
    as_bytes,
    as_list,
    bytes_argument,
    database_argument,
    holders,
    open_database,
    open_key,
)
from console.text import bytes_of, cell, typed_glob
from foundation.slots import slot_of

PAGE_KEYS: Final = 50  # a page ends with the SCAN step that reaches this number
STEP_KEYS: Final = 50
FILTERED_STEP_KEYS: Final = 250
SEARCH_S: Final = 1.0  # then the page ends, even without a match
PATTERN_CHARS_MAX: Final = 1_000
_WILDCARD: Final = re.compile(rb"[*?\[]")


def glob_argument(arguments: Json) -> bytes:
    """The argument `pattern` as SCAN takes it. Raises HttpRefusal if it is too long."""
    pattern = str(arguments.get("pattern") or "*")
    if len(pattern) > PATTERN_CHARS_MAX:
        raise HttpRefusal(400, f"a pattern has at most {PATTERN_CHARS_MAX} characters")
    return typed_glob(pattern)


def literal_of(glob: bytes) -> bytes | None:
    """The only name that a pattern matches; None if it has a wildcard."""
    if _WILDCARD.search(re.sub(rb"(?s)\\.", b"", glob)):
        return None
    return re.sub(rb"(?s)\\(.)", rb"\1", glob)


def names_in(pattern: str) -> list[bytes]:
    """The names that a typed pattern may stand for, though it need not match them. The likeliest is first.

    They are its text as the page shows names, its text as an application has it, and its only match.
    """
    raw = pattern.encode("utf-8", "replace")
    names = [bytes_of(raw.decode()), raw] if re.search(r"[\[\\]", pattern) else []
    if (only := literal_of(typed_glob(pattern))) is not None:
        names.append(only)
    return list(dict.fromkeys(names))


async def search_keys(members: Views, arguments: Json) -> Json:
    """One page of the keys that the user may access.

    Args:
        arguments: `pattern`, `type`, `db`, and as `at` the `next` of the page before.
    Raises:
        HttpRefusal: bad arguments, a refusal by a node, or a primary that has changed since that page.
    """
    database, kind = database_argument(arguments), bytes_argument(arguments, "type", "")
    glob, exact = glob_argument(arguments), names_in(str(arguments.get("pattern") or "*"))
    only = literal_of(glob)
    named = [] if arguments.get("at") else await look_up(members, database, exact, kind, only)
    if only is not None:
        return {"keys": named, "next": "", "unsearched": missing_shards(members)}

    places = holders(members)
    address, _, position = str(arguments.get("at") or f"{places[0]}/0").rpartition("/")
    if address not in map(str, places):
        raise HttpRefusal(409, "the primaries have changed: search again")
    places = places[[str(each) for each in places].index(address) :]
    options = [b"MATCH", glob, *([b"TYPE", kind] if kind else [])]
    step = FILTERED_STEP_KEYS if kind or glob != b"*" else STEP_KEYS
    cursor, deadline_s = position.encode("ascii", "replace"), trio.current_time() + SEARCH_S
    rows: list[Json] = []
    refused = 0

    def is_full() -> bool:
        """Refused keys count too, because each one is an entry in the node's ACL log."""
        return len(rows) + refused >= PAGE_KEYS or trio.current_time() >= deadline_s

    while places:
        async with open_database(members, places[0], database) as node:
            while True:
                following, names = as_list(await node.ask("SCAN", cursor, "COUNT", step, *options))
                cursor = as_bytes(following)
                unlisted = [key for key in map(as_bytes, as_list(names)) if key not in exact]
                types, count = await types_of(node, unlisted)
                rows += await describe(members, node, types)
                refused += count
                if cursor == b"0" or is_full():
                    break
        if cursor == b"0":
            del places[0]
        if is_full():
            break
    return {
        "keys": named + sorted(rows, key=lambda row: row["key"]["text"]),
        "next": f"{places[0]}/{cursor.decode()}" if places else "",
        "omitted": refused,
        "unsearched": missing_shards(members),
    }


async def look_up(
    members: Views, database: int, keys: Sequence[bytes], kind: bytes, needed: bytes | None = None
) -> list[Json]:
    """Describes those of these keys that exist, have this type if one is given, and are within reach.

    Raises:
        HttpRefusal: none is found, and `needed` is out of reach. The others are only guesses.
    """
    rows: list[Json] = []
    refusal = None
    for key in keys:
        try:
            async with open_key(members, database, key) as (node, found):
                rows += await describe(members, node, {key: found}) if kind in (b"", found.encode()) else []
        except HttpRefusal as error:
            if key == needed and error.status != 404:
                refusal = error
    if refusal is not None and not rows:
        raise refusal
    return rows


async def types_of(node: DataConnection, keys: Sequence[bytes]) -> tuple[dict[bytes, str], int]:
    """The types of the keys that are still there, and the number of keys that the user may not access."""
    commands = [("TYPE", key) for key in keys]
    replies = await node.pipeline(commands)
    if any(isinstance(each, ErrorReply) and each.code == "MOVED" for each in replies):
        node.asking = True  # SCAN also finds the keys of a slot that the node is importing
        replies = await node.pipeline(commands)
    types, refused = {}, 0
    for key, reply in zip(keys, replies, strict=True):
        code = reply.code if isinstance(reply, ErrorReply) and "'type' command" not in reply.text else ""
        if code == "NOPERM":
            refused += 1
        elif code not in ("MOVED", "ASK") and reply != b"none":
            types[key] = as_bytes(reply).decode()  # other errors are raised, or the cluster would look empty
    return types, refused


async def describe(members: Views, node: DataConnection, types: Mapping[bytes, str]) -> list[Json]:
    """Type, TTL, size, shard and, with data tiering, the tier of each key. It reads no value from disk.

    A figure that the user may not read is None.
    """
    if not types:
        return []
    replies = await node.pipeline(
        [(*words, key) for key in types for words in (("PTTL",), ("MEMORY", "USAGE"))]
    )
    shard_of = {row.address: row.shard for row in build_rows(members)}
    slots = [
        (first, last, shard_of[str(address)])
        for address, each in members.items()
        if isinstance(each, NodeView)
        for first, last in each.owned
    ]
    rows = []
    for (key, kind), ttl_ms, memory in zip(types.items(), replies[::2], replies[1::2], strict=True):
        slot = slot_of(node.prefix + key)
        rows.append(
            {
                "key": cell(key),
                "type": kind,
                "ttl_ms": ttl_ms if isinstance(ttl_ms, int) else None,
                "bytes": memory if isinstance(memory, int) else None,
                "shard": next((shard for first, last, shard in slots if first <= slot <= last), 0),
            }
        )
    if any(isinstance(each, NodeView) and "tiering_state" in each.info for each in members.values()):
        tiers = await node.pipeline([("OBJECT", "TIER", key) for key in types])
        for row, tier in zip(rows, tiers, strict=True):
            row["tier"] = tier.decode() if isinstance(tier, bytes) else None
    return rows
