"""MONITOR and MODULE."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from node.command_table import command
from node.commands.help import help_row
from node.engine.requests.reply import NO_REPLY, OK, CommandError, Constant, Reply
from node.engine.structures.module_types import MODULES

if TYPE_CHECKING:
    from node.engine.requests.session import Session


def monitor(session: Session, _args: list[bytes]) -> Reply:
    """MONITOR: streams the commands of all clients, until the connection closes or sends RESET."""
    if not session.may_block:
        raise CommandError("ERR MONITOR isn't allowed for DENY BLOCKING client")
    if session.monitors:
        return NO_REPLY  # as Redis
    session.engine.observer.monitor(session)
    return OK


MODULE_LIST = Constant(
    lambda: [
        {b"name": each.name.encode(), b"ver": each.version, b"path": b"", b"args": []} for each in MODULES
    ]
)


def modules(_session: Session, _args: list[bytes]) -> Reply:
    return MODULE_LIST


_server = partial(command, group="server")

COMMANDS = (
    _server(
        "monitor", 1, "admin noscript loading stale",
        handler=monitor, since="1.0.0", complexity="",
        proxy="connection", console="terminal", internal_flags="changes_connection",
        summary="Shows this connection every command that the node runs.",
    ),
    _server(
        "module", -2, "",
        since="4.0.0", complexity="Depends on the subcommand",
        internal_flags="on_router",
        summary="Container of commands about modules, which cannot be loaded.",
        subcommands=(
            help_row(_server, "module", since="5.0.0"),
            _server(
                "module|list", 2, "admin noscript",
                handler=modules, since="4.0.0", tips="nondeterministic_output_order",
                summary="Lists the built-in modules.",
            ),
        ),
    ),
)  # fmt: skip
