"""A cluster's databases for tools: what each one holds, and how a connection to a node enters one."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from client.inspection.cluster_view import ClusterView, build_rows
from client.resp import ErrorReply, Reply
from node.engine.data.database_layout import DatabaseLayout
from node.engine.structures.whole_databases import home_of, prefix_of

if TYPE_CHECKING:
    from client.connection import Connection
    from client.inspection.node_view import NodeView, Views

FULL: Final = 0.9  # of a shard's memory
ALMOST_EMPTY: Final = 0.5
WHOLE_FOR_CLUSTER_CLIENTS: Final = (
    "database 0 is whole, so cluster clients get errors from the nodes, and at a router's first port. To"
    " serve them there, run: grapevine database spread 0"
)
_FIELD: Final = re.compile(r"(spread|whole|hidden)_db(\d+)")


@dataclass(frozen=True, slots=True, order=True)
class Database:
    """A database that has keys.

    Attributes:
        kind: `spread`, `whole`, or `hidden` for keys that were stored as spread under a number that is whole.
        shard: of a whole database, from 1 as in `grapevine status`; otherwise 0.
    """

    number: int
    kind: str
    keys: int
    bytes: int
    shard: int = 0


def held_by(view: NodeView) -> Iterator[Database]:
    """One node's part of each database."""
    for name, line in view.info.items():
        if found := _FIELD.fullmatch(name):
            figures = dict(pair.split("=") for pair in line.split(","))
            yield Database(int(found[2]), found[1], int(figures["keys"]), int(figures["bytes"]))


def databases_of(members: Views) -> list[Database]:
    """The databases of a cluster that have keys, by number."""
    shard_of = {row.address: row.shard for row in build_rows(members)}
    totals: dict[tuple[int, str], Database] = {}
    for view in ClusterView.of(members).shards():
        for each in held_by(view):
            before = totals.get((each.number, each.kind), Database(each.number, each.kind, 0, 0))
            totals[each.number, each.kind] = Database(
                each.number,
                each.kind,
                before.keys + each.keys,
                before.bytes + each.bytes,
                shard_of[str(view.address)] if each.kind == "whole" else 0,
            )
    return sorted(totals.values())


def layout_of(view: NodeView) -> DatabaseLayout:
    """The layout that a member reports. Any other server counts as one that spreads database 0."""
    text = view.info.get("grapevine_databases_spread", "0")
    return DatabaseLayout.parse(view.number("grapevine_databases") or 16, text)


def slot_in(view: NodeView, number: int) -> int | None:
    """The slot of a whole database; None for a spread one."""
    return None if number in layout_of(view).spread else home_of(number)


class Crowded(NamedTuple):
    """A whole database that fills its shard while other shards have room."""

    shard: NodeView
    what: str
    do: str


def crowded_databases(shards: Sequence[NodeView]) -> Iterator[Crowded]:
    """`shards`: the primaries."""
    idle = sum(each.data_bytes_max > 0 and each.fullness < ALMOST_EMPTY for each in shards)
    for view in shards if idle else ():
        largest = max(held_by(view), key=lambda each: each.bytes, default=None)
        if largest is not None and largest.kind == "whole" and view.fullness >= FULL:
            others = "another shard is" if idle == 1 else f"{idle} other shards are"
            yield Crowded(
                view,
                f"database {largest.number} is whole and fills its shard ({view.address}), while {others}"
                " less than half full",
                "More shards would not help. If it is a cache, run:"
                f" grapevine database spread {largest.number}",
            )


class Selection(NamedTuple):
    """A connection's database, the number of databases, and the layout if `spread-databases` is set."""

    number: int
    database_count: int
    layout: DatabaseLayout | None


async def selection_of(node: Connection) -> Selection | None:
    """None if the server cannot tell, as Redis. Every user may ask."""
    match await node.request("HELLO", "DATABASES"):
        case [int(number), int(count), bytes(text)]:
            return Selection(number, count, DatabaseLayout.parse(count, text.decode()) if text else None)
    return None


async def enter_database(node: Connection, number: int, *, sharded: bool) -> tuple[Reply, bytes]:
    """Takes a new connection into a database, which may be whole.

    Args:
        sharded: it leads to a node in cluster mode, not to a proxy or a node without that mode.
    Returns:
        The last reply, which may be an error, and the prefix that the node adds to the keys.
    """
    now = await selection_of(node)
    is_whole = sharded and now is not None and now.layout is not None and now.layout.is_whole(number)
    if not is_whole:
        reply = None if number == (now.number if now else 0) else await node.request("SELECT", number)
        is_unset = now is None or now.layout is None  # then SELECT itself tells which numbers are whole
        if not (sharded and is_unset and isinstance(reply, ErrorReply) and reply.code == "ERR"):
            return reply, b""
    return await node.request("CLIENT", "PREFIX", prefix_of(number)), prefix_of(number)
