"""Finds the keys of data types that the other side cannot hold."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Collection, Iterator
from contextlib import aclosing
from typing import Final

from client.errors import Failed
from client.inspection.databases import held_by
from client.inspection.node_view import NodeView
from deploy.following.side import Layout, Side, Words, databases
from node.engine.data.whole_databases import prefix_of

SCAN_KEYS: Final = 2_000  # one SCAN blocks the source for about a millisecond


def left_behind_line(database: int, name: bytes, type_name: str) -> str:
    return f"left behind: {repr(name)[1:]} ({type_name}, database {database})"


async def list_left_behind(source: Layout, types: Collection[str], say: Callable[[str], None]) -> None:
    """Reports each key in one line, and the count for each type. It scans the source once for each type."""
    for type_name in dict.fromkeys(types):
        count = 0
        try:
            for node in source.primaries:
                for database, select in _selections(node):
                    async for name in _scan(source.side, node, select, type_name):
                        say(left_behind_line(database, name, type_name))
                        count += 1
        except Failed as error:
            say(f"warning: the keys of type {type_name} cannot be listed: {error}")
        else:
            say(f"{count} keys of type {type_name} stay only at {source.side}")


async def require_loadable(old: Layout, new: Layout) -> None:
    """Raises Failed if `old` is Redis and `new` has a Bloom filter.

    Redis cannot read our filters, even those that were its own. It would drop its data for a snapshot that
    it then fails to load.
    """
    if old.primaries[0].version or "valkey_version" in old.primaries[0].info:
        return
    for node in new.primaries:
        for _, select in _selections(node):
            async with aclosing(_scan(new.side, node, select, "bloomfltr")) as names:
                async for _ in names:
                    raise Failed(f"{old.side} cannot load the Bloom filters of {new.side}")


def _selections(node: NodeView) -> Iterator[tuple[int, list[Words]]]:
    """Each database of which this node has keys, and the commands that enter it."""
    for number in databases(node):
        yield number, [("SELECT", number)] if number else []
    for each in held_by(node):
        if each.kind == "whole":
            yield each.number, [("CLIENT", "PREFIX", prefix_of(each.number))]


async def _scan(
    side: Side, node: NodeView, select: list[Words], type_name: str
) -> AsyncGenerator[bytes, None]:
    cursor = b"0"
    while True:
        scan = ("SCAN", cursor, "COUNT", SCAN_KEYS, "TYPE", type_name)
        match (await side.pipeline(node.address, [*select, scan]))[-1]:
            case [bytes(cursor), list(names)]:
                for name in names:
                    if isinstance(name, bytes):
                        yield name
            case refused:
                raise Failed(f"{node.address} answers SCAN with {refused!r}")
        if cursor == b"0":
            return
