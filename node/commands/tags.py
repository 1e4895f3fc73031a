"""Rows of TAG and INVALIDATE, and INVALIDATE itself. How tags work: node/engine/structures/tags.pyx."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from node.command_facts import NO_EVENT
from node.command_table import KeySpec, command
from node.commands.arguments import SYNTAX_ERROR, integer
from node.context import process_of
from node.engine.data.tag_metadata import invalidate, invalidated, invalidated_word
from node.engine.requests.reply import OK, CommandError, Reply
from node.removed import unless_removed

if TYPE_CHECKING:
    from node.engine.requests.session import Session

MODES: Final = {b"gone": False, b"stale": True}


def is_stale(word: bytes) -> bool:
    """Reads GONE or STALE.

    Raises:
        CommandError: it is another word.
    """
    stale = MODES.get(word.lower())
    if stale is None:
        raise CommandError(SYNTAX_ERROR)
    return stale


def invalidate_here(
    session: Session, tags: list[bytes], *, stale: bool, version: int = 0, settled: bool = False
) -> int:
    """Invalidates tags on this node and its replicas. Returns the version; see `invalidate`."""
    keyspace = session.engine.keyspace
    version = invalidate(keyspace, tags, stale, version, settled)
    session.propagate([b"PING", invalidated_word(keyspace, tags)], changes_keys=False)
    return version


def _invalidate(session: Session, args: list[bytes]) -> Reply:
    """INVALIDATE GONE|STALE tag [tag ...]."""
    stale, tags = is_stale(args[1]), args[2:]
    member = process_of(session).cluster
    if member is None or member.tags is None or not session.engine.cluster:
        invalidate_here(session, tags, stale=stale)
        return OK
    job = partial(member.tags.invalidate, tags, stale=stale)
    return member.background_jobs.start(session, unless_removed(session, job))


def _invalidated(session: Session, args: list[bytes]) -> Reply:
    """INVALIDATED FROM|AS version GONE|STALE tag ... Without arguments it returns all known invalidations."""
    member = process_of(session).cluster
    if len(args) < 5:
        return invalidated(session.engine.keyspace)
    if member is None or member.tags is None or not member.tags.serves:
        raise CommandError("TRYAGAIN this node does not lead its shard just now")
    return invalidate_here(
        session,
        args[4:],
        stale=is_stale(args[3]),
        version=integer(args[2], low=1),
        settled=args[1] == b"AS",
    )


INVALIDATED: Final = command(
    "invalidated", -1, "admin write noscript no_multi fast",
    group="generic", since="7.0.0", handler=_invalidated,
    internal_flags="cluster_wide members_only all_databases while_failing_over",
    arguments="[invalidation=(how:string version:integer state:string tag:string...)]",
    complexity="O(N) in the number of tags",
    summary="Passes tags that another member invalidated to this member.",
)  # fmt: skip
"""For members only: a stand-alone node does not have it."""


COMMANDS = (
    command(
        "tag", -2, "write fast",
        keys=(KeySpec("RW update"),), group="generic", categories="keyspace",
        since="7.0.0", arguments="key:key [tag:string...]",
        complexity="O(N) in the number of tags",
        event=NO_EVENT, retry=False, internal_flags="key_only",
        summary="Replaces the tags of a key.",
    ),
    command(
        "invalidate", -3, "write noscript no_multi fast",
        group="generic", categories="keyspace dangerous", handler=_invalidate,
        since="7.0.0", arguments="state=(GONE | STALE) tag:string...",
        complexity="O(N) in the number of tags, whatever the number of keys",
        internal_flags="cluster_wide all_databases",
        summary="Removes every key with one of these tags, or marks it stale, in the whole cluster.",
    ),
)  # fmt: skip
