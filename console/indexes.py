"""Search indexes: their definitions and figures, and trial queries."""

from __future__ import annotations

import struct
from typing import Final

from client.inspection.node_view import Views
from client.resp import ErrorReply, Reply
from client.text import plain
from console.authentication import HttpRefusal, Json
from console.data_connection import (
    as_bytes,
    as_fields,
    as_int,
    as_list,
    bytes_argument,
    database_argument,
    holders,
    number_argument,
    open_database,
)
from console.text import cell, text_of

INDEXES_MAX: Final = 100
PAGE_KEYS: Final = 20
QUERY_MS: Final = 3_000  # below the connection's timeout, so that the node ends the work and says why


async def list_indexes(members: Views, arguments: Json) -> Json:
    """The indexes of database `db` that the user may read, with the figures of all shards."""
    database = database_argument(arguments)
    async with open_database(members, holders(members)[0], database) as node:
        names = sorted(map(as_bytes, as_list(await node.ask("FT._LIST"))))
        shown = names[:INDEXES_MAX]
        replies = await node.pipeline([("FT.INFO", name) for name in shown])
    return {"indexes": list(map(_index, shown, replies, strict=False)), "count": len(names)}


def _index(name: bytes, reply: Reply) -> Json:
    if isinstance(reply, ErrorReply):
        return {"name": text_of(name), "error": plain(reply.text.encode(), 500)}
    info = as_fields(reply)
    definition = as_fields(info["index_definition"])
    fields = [[plain(as_bytes(word)) for word in as_list(each)] for each in as_list(info["attributes"])]
    return {
        "name": text_of(name),
        "on": as_bytes(definition["key_type"]).decode(),
        "prefixes": [plain(as_bytes(each)) for each in as_list(definition["prefixes"])],
        "fields": [
            {"identifier": identifier, "name": attribute, "type": kind, "options": " ".join(options)}
            for _, identifier, _, attribute, _, kind, *options in fields
        ],
        "keys": as_int(info["num_docs"]),
        "bytes": round(float(as_bytes(info["total_index_memory_sz_mb"])) * (1 << 20)),
        "backfill": float(as_bytes(info["percent_indexed"])),
        "failures": as_int(info["hash_indexing_failures"]),
        "state": plain(as_bytes(info["state"])),
    }


async def try_query(members: Views, arguments: Json) -> Json:
    """One page of the matches of `query` in `index`, with their indexed fields except vectors.

    Args:
        arguments: also `db`, `at`, and `vector`: numbers, which the query can use as `$vector`.
    """
    database, start = database_argument(arguments), number_argument(arguments, "at")
    index, query = bytes_argument(arguments, "index"), str(arguments.get("query") or "*")
    options: list[bytes | str | int] = ["LIMIT", start, PAGE_KEYS, "TIMEOUT", QUERY_MS, "DIALECT", 2]
    if numbers := str(arguments.get("vector", "")).strip("[] ").replace(",", " ").split():
        try:
            options += ["PARAMS", 2, "vector", struct.pack(f"<{len(numbers)}f", *map(float, numbers))]
        except ValueError, OverflowError:
            raise HttpRefusal(400, "the vector must be FLOAT32 numbers, such as 0.5, 1, -2") from None
    async with open_database(members, holders(members)[0], database) as node:
        fields = map(as_fields, as_list(as_fields(await node.ask("FT.INFO", index))["attributes"]))
        names = [as_bytes(each["attribute"]) for each in fields if each["type"] != b"VECTOR"]
        options += ["RETURN", len(names), *names] if names else ["NOCONTENT"]
        total, *found = as_list(
            await node.ask("FT.SEARCH", index, query.encode("utf-8", "replace"), *options)
        )
    keys, contents = (found[::2], found[1::2]) if names else (found, [None] * len(found))
    return {
        "total": as_int(total),
        "rows": [
            {
                "key": cell(as_bytes(key)),
                "fields": [(name, plain(as_bytes(value), 300)) for name, value in as_fields(content).items()],
            }
            for key, content in zip(keys, contents, strict=True)
        ],
        "next": str(start + PAGE_KEYS) if start + PAGE_KEYS < as_int(total) else "",
    }
