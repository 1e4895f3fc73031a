"""Finds the keys of data types that the other side cannot hold."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Collection
from contextlib import aclosing
from typing import Final

from client.errors import Failed
from client.inspection.node_view import NodeView
from deploy.backups.verify import left_behind_line
from deploy.following.sample import READS
from deploy.following.side import Layout, Side, Words, used_databases

SCAN_KEYS: Final = 2_000  # one SCAN blocks the source for about a millisecond


async def list_left_behind(source: Layout, types: Collection[str], say: Callable[[str], None]) -> None:
    """Reports each key in one line, and the count for each type. It scans the source once for each type."""
    for type_name in dict.fromkeys(types):
        count = 0
        try:
            for node in source.primaries:
                for database in used_databases(source, node):
                    select = source.selecting(database)
                    async for names in _pages(source.side, node, select, "TYPE", type_name):
                        for name in names:
                            say(left_behind_line(database, name, type_name))
                        count += len(names)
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
        for select in map(new.selecting, used_databases(new, node)):
            async with aclosing(_pages(new.side, node, select, "TYPE", "bloomfltr")) as pages:
                async for _ in pages:
                    raise Failed(f"{old.side} cannot load the Bloom filters of {new.side}")


async def foreign_type(server: Layout) -> str:
    """The type of some key of this single server that Grapevine cannot hold, or ''. Raises Failed."""
    side, node = server.side, server.primaries[0]
    (modules,) = await side.pipeline(node.address, [("MODULE", "LIST")])
    if node.version or not modules:  # each Redis that has arrays lists a module too
        return ""
    for select in map(server.selecting, used_databases(server, node)):
        async with aclosing(_pages(side, node, select)) as pages:
            async for names in pages:
                kinds = await side.pipeline(node.address, [*select, *(("TYPE", name) for name in names)])
                for kind in kinds[len(select) :]:
                    if isinstance(kind, bytes) and kind not in READS and kind != b"none":
                        return kind.decode(errors="replace")
    return ""


async def _pages(
    side: Side, node: NodeView, select: list[Words], *options: str
) -> AsyncGenerator[list[bytes]]:
    """The replies to SCAN that have keys."""
    cursor = b"0"
    while True:
        scan: Words = ("SCAN", cursor, "COUNT", SCAN_KEYS, *options)
        match (await side.pipeline(node.address, [*select, scan]))[-1]:
            case [bytes(cursor), list(names)]:
                if names:
                    yield [name for name in names if isinstance(name, bytes)]
            case refused:
                raise Failed(f"{node.address} answers SCAN with {refused!r}")
        if cursor == b"0":
            return
