"""SLOWLOG and COMMANDLOG: the latest slow commands, large requests and large replies."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from node.command_table import command
from node.commands.arguments import integer, wrong_subcommand
from node.commands.help import help_row
from node.context import process_of
from node.engine.requests.reply import OK, CommandError, Reply

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.recorders.slow_log import CommandLog

_COUNT: Final = "ERR count should be greater than or equal to -1"
_USUAL_COUNT: Final = 10


def get(session: Session, args: list[bytes]) -> Reply:
    """SLOWLOG GET [count]: newest first; -1 for all."""
    if len(args) > 3:
        raise wrong_subcommand("SLOWLOG", args[1])
    count = integer(args[2], _COUNT, low=-1) if len(args) == 3 else _USUAL_COUNT
    return _entries(process_of(session).slow_commands.slow_log, count)


def _entries(log: CommandLog, count: int) -> Reply:
    return [
        [call.id, call.unix_s, call.amount, list(call.words), call.address, call.client_name]
        for call in log.newest(count)
    ]


def length(session: Session, _args: list[bytes]) -> Reply:
    return len(process_of(session).slow_commands.slow_log)


def reset(session: Session, _args: list[bytes]) -> Reply:
    process_of(session).slow_commands.slow_log.reset()
    return OK


def _log_of(session: Session, word: bytes) -> CommandLog:
    logs = process_of(session).slow_commands
    match word.lower():
        case b"slow":
            return logs.slow_log
        case b"large-request":
            return logs.large_requests
        case b"large-reply":
            return logs.large_replies
    raise CommandError("ERR type should be one of the following: slow, large-request, large-reply")


def commandlog_get(session: Session, args: list[bytes]) -> Reply:
    """COMMANDLOG GET count type: newest first; -1 for all."""
    count = integer(args[2], _COUNT, low=-1)
    return _entries(_log_of(session, args[3]), count)


def commandlog_length(session: Session, args: list[bytes]) -> Reply:
    return len(_log_of(session, args[2]))


def commandlog_reset(session: Session, args: list[bytes]) -> Reply:
    _log_of(session, args[2]).reset()
    return OK


_TYPE: Final = "type=(SLOW | LARGE-REQUEST | LARGE-REPLY)"
_commandlog = partial(command, group="server", since="8.1.0")
_slowlog = partial(command, group="server", since="2.2.12")
_ADMIN: Final = "admin loading stale"

COMMANDS = (
    _slowlog(
        "slowlog", -2, "",
        complexity="Depends on the subcommand",
        internal_flags="on_router",
        summary="Container of commands about the slow log.",
        subcommands=(
            _slowlog(
                "slowlog|get", -2, _ADMIN,
                internal_flags="while_halted",
                handler=get, complexity="O(N) in the number of entries answered",
                tips="request_policy:all_nodes nondeterministic_output", arguments="[count:integer]",
                console="run",
                report="newest_calls",
                summary="Returns the newest entries of the slow log.",
            ),
            help_row(_slowlog, "slowlog", since="6.2.0"),
            _slowlog(
                "slowlog|len", 2, _ADMIN,
                internal_flags="while_halted",
                handler=length,
                tips="request_policy:all_nodes response_policy:agg_sum nondeterministic_output",
                console="run",
                report="total",
                summary="Counts the entries of the slow log.",
            ),
            _slowlog(
                "slowlog|reset", 2, _ADMIN,
                handler=reset, complexity="O(N) in the number of entries",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                report="done",
                summary="Empties the slow log.",
            ),
        ),
    ),
    _commandlog(
        "commandlog", -2, "",
        complexity="Depends on the subcommand",
        summary="Container of commands about the logs of slow and large commands.",
        subcommands=(
            _commandlog(
                "commandlog|get", 4, _ADMIN,
                handler=commandlog_get, complexity="O(N) in the number of entries answered",
                tips="request_policy:all_nodes nondeterministic_output", arguments=f"count:integer {_TYPE}",
                fan_out="concatenated", console="run", report="newest_calls",
                summary="Returns the newest entries of a log.",
            ),
            help_row(_commandlog, "commandlog"),
            _commandlog(
                "commandlog|len", 3, _ADMIN,
                handler=commandlog_length, arguments=_TYPE,
                tips="request_policy:all_nodes response_policy:agg_sum nondeterministic_output",
                fan_out="total", console="run", report="total",
                summary="Counts the entries of a log.",
            ),
            _commandlog(
                "commandlog|reset", 3, _ADMIN,
                handler=commandlog_reset, arguments=_TYPE, complexity="O(N) in the number of entries",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                fan_out="all_succeeded",
                report="done",
                summary="Empties a log.",
            ),
        ),
    ),
)  # fmt: skip
