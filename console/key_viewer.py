"""Reads one page of a key's value. No command here reads a whole value."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Final

from client.inspection.node_view import Views
from client.resp import Reply
from client.text import plain
from client.units import size
from console.authentication import HttpRefusal, Json
from console.data_connection import (
    RECEIVED_BYTES_MAX,
    DataConnection,
    Words,
    as_bytes,
    as_fields,
    as_int,
    as_list,
    bytes_argument,
    database_argument,
    number_argument,
    open_key,
)
from console.json_tree import JSON_TYPE, json_children
from console.key_search import describe, literal_of, names_in
from console.text import CELL_BYTES_MAX, cell, text_of, typed_glob

PAGE_ITEMS: Final = 50
PAGE_BYTES: Final = 256_000  # a key with larger items gets shorter pages
FILTERED_STEPS_MAX: Final = 100
GROUPS_MAX: Final = 20
CONSUMERS_MAX: Final = 100  # of one group
ENTRY_FIELDS_MAX: Final = 50


@dataclass(frozen=True, slots=True)
class OpenKey:
    """A key on its node, and the request for a page of it."""

    node: DataConnection
    key: bytes
    memory_bytes: int
    arguments: Json

    async def length(self, command: str) -> int:
        return as_int(await self.node.ask(command, self.key))

    def page_items(self, length: int) -> int:
        """How many items to read at once. No command tells an item's size, so this goes by the average."""
        item_bytes = self.memory_bytes // max(1, length)
        if item_bytes > RECEIVED_BYTES_MAX:
            raise HttpRefusal(413, f"its items take {size(item_bytes)} on average: use redis-cli")
        return max(1, min(PAGE_ITEMS, PAGE_BYTES // max(1, item_bytes)))

    async def find(self, exists: str, scan: str, count: int, *options: str) -> tuple[list[bytes], str]:
        """One page of the fields or members that `match` names or matches, and the next cursor.

        Args:
            exists, scan: the commands that test one name, and that scan.
        """
        pattern = str(self.arguments.get("match") or "*")
        glob, exact = typed_glob(pattern), names_in(pattern)
        named = [] if self.arguments.get("at") else exact
        named = [name for name in named if as_int(await self.node.ask(exists, self.key, name))]
        if literal_of(glob) is not None:
            return named, ""

        names, following = await self._scan(scan, glob, count, options)
        return named + [name for name in names if name not in exact], following

    async def _scan(self, command: str, glob: bytes, count: int, options: Words) -> tuple[list[bytes], str]:
        """Scans until it has `count` names, or for a limited number of steps. Returns the next cursor too."""
        cursor = b"%d" % number_argument(self.arguments, "at", (1 << 64) - 1)
        names: list[bytes] = []
        for _ in range(FILTERED_STEPS_MAX):
            reply = await self.node.ask(command, self.key, cursor, "MATCH", glob, "COUNT", count, *options)
            following, found = as_list(reply)
            cursor = as_bytes(following)
            names += map(as_bytes, as_list(found))
            if cursor == b"0" or len(names) >= count:
                break
        return sorted(names), "" if cursor == b"0" else cursor.decode()


async def view_key(members: Views, arguments: Json) -> Json:
    """A key's description and one page of its value, or `refused` with the reason why there is no page.

    Args:
        arguments: `key`, `db`, as `at` the `next` of the page before, `match` to select fields or members,
            and `path` within a JSON document.
    Raises:
        HttpRefusal: bad arguments, no such key, or no access to it.
    """
    database, key = database_argument(arguments), bytes_argument(arguments, "key")
    async with open_key(members, database, key) as (node, kind):
        (head,) = await describe(members, node, {key: kind})
        if kind not in VIEWERS:
            return head | {"refused": f"the console cannot show the type {kind}"}
        try:
            return head | await VIEWERS[kind](OpenKey(node, key, head["bytes"] or 0, arguments))
        except HttpRefusal as error:
            if error.status == 400:
                raise
            return head | {"refused": str(error)}  # the user may still set its TTL or delete it


def _following(end: int, length: int) -> str:
    return str(end) if end < length else ""


async def _string(opened: OpenKey) -> Json:
    start, length = number_argument(opened.arguments, "at"), await opened.length("STRLEN")
    data = as_bytes(await opened.node.ask("GETRANGE", opened.key, start, start + CELL_BYTES_MAX - 1))
    return {
        "length": length, "start": start, "hex": data.hex(), "text": text_of(data, lines=True),
        "whole": len(data) == length, "next": _following(start + CELL_BYTES_MAX, length),
    }  # fmt: skip


async def _hash(opened: OpenKey) -> Json:
    node, key = opened.node, opened.key
    length = await opened.length("HLEN")
    fields, following = await opened.find("HEXISTS", "HSCAN", PAGE_ITEMS, "NOVALUES")
    lengths = await node.pipeline([("HSTRLEN", key, field) for field in fields])
    sizes = dict(zip(fields, map(as_int, lengths), strict=True))
    small = [field for field in fields if sizes[field] <= CELL_BYTES_MAX]
    values = as_list(await node.ask("HMGET", key, *small)) if small else []
    cells = {field: cell(as_bytes(value), lines=True) for field, value in zip(small, values, strict=True)}
    (ttls,) = await node.pipeline([("HPTTL", key, "FIELDS", len(fields), *fields)]) if fields else [None]
    ttl_of = dict(zip(fields, ttls, strict=True)) if isinstance(ttls, list) else {}
    rows = [
        {
            "item": cell(field),
            "value": cells.get(field) or {"text": "", "bytes": sizes[field], "whole": False},
            "ttl_ms": ttl_of.get(field),
        }
        for field in fields
    ]
    return {"length": length, "rows": rows, "next": following}


async def _set(opened: OpenKey) -> Json:
    length = await opened.length("SCARD")
    is_scanned = literal_of(typed_glob(str(opened.arguments.get("match") or "*"))) is None
    count = opened.page_items(length) if is_scanned else 1  # a name is found however large the others are
    names, following = await opened.find("SISMEMBER", "SSCAN", count)
    return {"length": length, "rows": [{"item": cell(name)} for name in names], "next": following}


async def _list(opened: OpenKey) -> Json:
    start, length = number_argument(opened.arguments, "at"), await opened.length("LLEN")
    end = start + opened.page_items(length)
    values = as_list(await opened.node.ask("LRANGE", opened.key, start, end - 1))
    rows = [
        {"item": cell(b"%d" % index), "value": cell(as_bytes(value), lines=True)}
        for index, value in enumerate(values, start)
    ]
    return {"length": length, "rows": rows, "next": _following(end, length)}


async def _sorted_set(opened: OpenKey) -> Json:
    start, length = number_argument(opened.arguments, "at"), await opened.length("ZCARD")
    end = start + opened.page_items(length)
    found = as_list(await opened.node.ask("ZRANGE", opened.key, start, end - 1, "WITHSCORES"))
    rows = [
        {"rank": rank, "item": cell(as_bytes(member)), "value": cell(as_bytes(score))}
        for rank, (member, score) in enumerate(zip(found[::2], found[1::2], strict=True), start)
    ]
    return {"length": length, "rows": rows, "next": _following(end, length)}


async def _stream(opened: OpenKey) -> Json:
    """The newest entries first."""
    node, key = opened.node, opened.key
    length = await opened.length("XLEN")
    count, newest = opened.page_items(length), bytes_argument(opened.arguments, "at", "") or b"+"
    entries = [
        as_list(each) for each in as_list(await node.ask("XREVRANGE", key, newest, "-", "COUNT", count))
    ]
    rows = []
    for entry_id, pairs in entries:
        words = [plain(as_bytes(word), 1_000) for word in as_list(pairs)[: 2 * ENTRY_FIELDS_MAX]]
        fields = list(zip(words[::2], words[1::2], strict=True))
        more = len(as_list(pairs)) // 2 - len(fields)
        rows.append({"item": cell(as_bytes(entry_id)), "fields": fields, "more": more})
    oldest = as_bytes(entries[-1][0]).decode() if len(entries) == count else ""
    page = {"length": length, "rows": rows, "next": f"({oldest}" if oldest else ""}
    (groups,) = await node.pipeline([("XINFO", "GROUPS", key)])
    if not isinstance(groups, list):
        return page  # the user may not see the groups
    shown = [await _group(opened, as_fields(each)) for each in groups[:GROUPS_MAX]]
    return page | {"groups": shown, "group_count": len(groups)}


async def _group(opened: OpenKey, group: Mapping[str, Reply]) -> Json:
    name, count = as_bytes(group["name"]), as_int(group["consumers"])
    consumers: Reply = None
    if 0 < count <= CONSUMERS_MAX:
        (consumers,) = await opened.node.pipeline([("XINFO", "CONSUMERS", opened.key, name)])
    return {
        "name": plain(name), "consumer_count": count, "pending": group["pending"], "lag": group.get("lag"),
        "delivered": as_bytes(group["last-delivered-id"]).decode(),
        "consumers": [
            {"name": plain(as_bytes(each["name"])), "pending": each["pending"], "idle_ms": each["idle"]}
            for each in map(as_fields, consumers if isinstance(consumers, list) else [])
        ],
    }  # fmt: skip


async def _json(opened: OpenKey) -> Json:
    return await json_children(opened.node, opened.key, opened.arguments)


async def _facts(opened: OpenKey, command: str) -> Json:
    found = as_fields(await opened.node.ask(command, opened.key))
    return {"facts": [(name, plain(as_bytes(value))) for name, value in found.items()]}


async def _bloom_filter(opened: OpenKey) -> Json:
    return await _facts(opened, "BF.INFO") | {"next": ""}


async def _vector_set(opened: OpenKey) -> Json:
    start = bytes_argument(opened.arguments, "at", "") or b"-"
    found = as_list(await opened.node.ask("VRANGE", opened.key, start, "+", PAGE_ITEMS))
    return await _facts(opened, "VINFO") | {
        "length": await opened.length("VCARD"),
        "rows": [{"item": cell(as_bytes(name))} for name in found],
        "next": f"({text_of(as_bytes(found[-1]))}" if len(found) == PAGE_ITEMS else "",
    }


VIEWERS: Final[Mapping[str, Callable[[OpenKey], Awaitable[Json]]]] = {
    "string": _string, "hash": _hash, "list": _list, "set": _set, "zset": _sorted_set, "stream": _stream,
    JSON_TYPE: _json, "bloomfltr": _bloom_filter, "vectorset": _vector_set,
}  # fmt: skip
"""By the reply to TYPE."""
