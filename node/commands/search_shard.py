"""The row of FT._SHARD, which only nodes in cluster mode have (node/search/shard.py)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.command_table import command
from node.engine.requests.reply import CommandError, Reply
from node.search_hooks import search_service
from node.snapshots.saved_indexes import SEARCH_LEVEL

if TYPE_CHECKING:
    from node.engine.requests.session import Session


def _shard(session: Session, args: list[bytes]) -> Reply:
    cluster = search_service(session.engine).cluster
    if cluster is None or len(args) > 2:
        raise CommandError("ERR syntax error")
    if args[1:] == [b"VERSION"]:
        return SEARCH_LEVEL
    return cluster.shard.serve(session, args[1]) if len(args) == 2 else cluster.confirm()


SEARCH_SHARD: Final = command(
    "ft._shard", -1, "admin noscript no_multi",
    group="search", categories="search", since="7.0.0", handler=_shard,
    arguments="[request:string]", internal_flags="members_only",
    complexity="As the command that it is part of",
    summary="Runs one shard's part of a search command for another member.",
)  # fmt: skip
"""For members only. Without a request it returns the revision of the catalog, and for VERSION the newest
version of an index that this node can build."""
