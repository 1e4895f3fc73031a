"""Commands about the data on disk: SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR
from node.context import node_of
from node.engine.requests.reply import CommandError, Reply, Status

if TYPE_CHECKING:
    from node.engine.requests.session import Session


def save(session: Session, _args: list[bytes]) -> Reply:
    """SAVE: replies when the file is complete."""
    return node_of(session).persistence.save(session)


def save_beside(session: Session, args: list[bytes]) -> Reply:
    """BGSAVE [SCHEDULE | CANCEL]: answers at once."""
    if len(args) == 2 and args[1].lower() == b"cancel":
        node_of(session).persistence.cancel_save()
        return Status(b"Background saving cancelled")
    if len(args) > 2 or (len(args) == 2 and args[1].lower() != b"schedule"):
        raise CommandError(SYNTAX_ERROR)
    node_of(session).persistence.save_beside()
    return Status(b"Background saving started")


def rewrite_log(session: Session, _args: list[bytes]) -> Reply:
    """BGREWRITEAOF."""
    return node_of(session).persistence.rewrite_log()


def lastsave(session: Session, _args: list[bytes]) -> Reply:
    """LASTSAVE: Unix time of the last successful save."""
    return node_of(session).persistence.last_save_s


_server = partial(command, group="server")

COMMANDS = (
    _server(
        "save", 1, "admin noscript no_async_loading no_multi",
        handler=save, since="1.0.0", complexity="O(N) where N is the total number of keys in all databases",
        fan_out="all_succeeded",
        summary="Writes all data to disk and replies when done.",
    ),
    _server(
        "bgsave", -1, "admin noscript no_async_loading",
        handler=save_beside, since="1.0.0", arguments="[operation=(SCHEDULE | CANCEL)]",
        fan_out="all_succeeded", retry=False,
        summary="Begins to write all data to disk.",
    ),
    _server(
        "bgrewriteaof", 1, "admin noscript no_async_loading",
        handler=rewrite_log, since="1.0.0",
        fan_out="all_succeeded", retry=False,
        summary="Starts compacting the append-only log.",
    ),
    _server(
        "lastsave", 1, "loading stale fast",
        handler=lastsave, since="1.0.0", categories="admin dangerous",
        tips="nondeterministic_output", fan_out="fewest",
        summary="Returns when all data was last written to disk, as Unix time.",
    ),
)  # fmt: skip
