"""Commands about the process: INFO, TIME, SHUTDOWN, DEBUG, LOLWUT."""

from __future__ import annotations

import math
import time
from collections.abc import Generator
from functools import partial
from typing import TYPE_CHECKING, Final

from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, wrong_subcommand
from node.commands.reports import report
from node.context import process_of
from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.memory.checkpoints import is_halted
from node.engine.reports.info_sections import info_handler
from node.engine.requests.reply import BLOCKED, OK, CommandError, Failure, Reply, SetReply, Status, Verbatim
from node.engine.requests.steps import Steps
from node.monitoring.info import choose, render_in_steps
from node.network.endpoints import info_for
from node.version import GRAPEVINE_VERSION, REDIS_VERSION

if TYPE_CHECKING:
    from node.engine.requests.session import Session

_SLEEP_S_MAX: Final = 300.0
NO_FAILOVER: Final = "ERR SHUTDOWN FAILOVER is only supported in cluster mode."
_SHUTDOWN_OPTIONS: Final = frozenset({b"nosave", b"save", b"now", b"force", b"safe", b"failover"})
_LOCAL: Final = ("127.", "[::1]", "unixsocket", "/")
_DEBUG_OFF: Final = (
    "ERR DEBUG command not allowed. Set enable-debug-command to 'local' (connections from this machine)"
    " or 'yes' in the configuration file or on the command line, and start the node again."
)
_BUNCH: Final = """\
          \\_,-.
     __.-'|  )_)
    (    o o o o
     `- o o o o o
         o o o o
          o o o
           o o
            o
"""


_DEBUG_HELP: Final = (
    b"DEBUG <subcommand> [<argument> ...]. Subcommands:",
    b"AUDIT",
    b"    Recounts all data and returns OK, or an error for the first wrong counter.",
    b"DIGEST",
    b"    Returns a digest that is equal on nodes that hold the same data.",
    b"ERROR <text>",
    b"    Returns an error.",
    b"PROTOCOL <kind>",
    b"    Returns a reply of that kind.",
    b"RELOAD [NOSAVE]",
    b"    Saves all data to disk (unless NOSAVE) and reloads it.",
    b"SET-ACTIVE-EXPIRE <0|1>",
    b"    Turns background expiry off or on; keys still expire on access.",
    b"SLEEP <seconds>",
    b"    Freezes the process, gossip too.",
)


def _long_info(session: Session, args: list[bytes]) -> Reply:
    return report(session, _info_steps(session, args))


info: Final = info_handler(choose, _long_info, info_for)


def _info_steps(session: Session, args: list[bytes]) -> Steps[Reply]:
    return Verbatim(b"txt", (yield from info_text(session, args)))


def info_text(session: Session, args: list[bytes]) -> Steps[bytes]:
    """The text of the reply to INFO."""
    node = process_of(session)

    # This section is about the client, so it is no part of `everything`.
    if len(args) == 2 and args[1].lower() == b"permissions":
        denied = ",".join(node.users.denied_commands(session.user))
        return f"# Permissions\r\ndenied_commands:{denied}\r\n".encode()
    return info_for(session, (yield from render_in_steps(node, choose(args[1:]))))


def lolwut(_session: Session, _args: list[bytes]) -> Reply:
    # Clients look for "Redis ver." to know that it worked.
    text = f"{_BUNCH}\nGrapevine {GRAPEVINE_VERSION}, Redis ver. {REDIS_VERSION}\n"
    return Verbatim(b"txt", text.encode())


def shutdown(session: Session, args: list[bytes]) -> Reply:
    """SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER], or SHUTDOWN ABORT.

    On success there is no reply: the connection closes. NOW does not wait for replicas. With FORCE, the
    process exits even if its data cannot be saved. SAFE refuses to stop a primary that has slots. FAILOVER
    hands the shard over even with NOW.
    """
    words = shutdown_options(args)
    if words == [b"abort"]:
        return session.reply_in_steps(_abort_shutdown(session))
    node = process_of(session)
    if b"failover" in words and node.cluster is None:
        raise CommandError(NO_FAILOVER)
    if b"safe" in words and b"force" not in words and not node.is_replica and node.engine.own_slots():
        raise CommandError(
            "ERR Errors trying to SHUTDOWN. This primary has slots: fail over first, or omit SAFE"
        )
    save = True if b"save" in words else False if b"nosave" in words else None
    if node.persistence is not None:
        node.persistence.end(session, save, force=b"force" in words)
    node.stop(now=b"now" in words and b"failover" not in words)
    return BLOCKED  # later commands in the pipeline must not run


def shutdown_options(args: list[bytes]) -> list[bytes]:
    """The options of a SHUTDOWN in lower case. Raises CommandError if they do not go together."""
    words = [word.lower() for word in args[1:]]
    if words != [b"abort"] and (not set(words) <= _SHUTDOWN_OPTIONS or {b"nosave", b"save"} <= set(words)):
        raise CommandError(SYNTAX_ERROR)
    return words


def _abort_shutdown(session: Session) -> Generator[None, None, Reply]:
    while is_halted():  # its steps go on in a halt, but ending the pause must wait
        yield
    return OK if process_of(session).abort_stop() else Failure(b"ERR No shutdown in progress.")


def debug(session: Session, args: list[bytes]) -> Reply:
    """DEBUG: needs enable-debug-command. Only subcommands that cannot damage data exist."""
    node = process_of(session)
    allowed = node.config.text("enable-debug-command")
    if allowed == "no" or (allowed == "local" and not session.address.startswith(_LOCAL)):
        raise CommandError(_DEBUG_OFF)
    match [args[1].lower(), *args[2:]]:
        case [b"sleep", seconds]:
            # Freezes the whole process on purpose, including gossip.
            time.sleep(min(max(_seconds(seconds), 0.0), _SLEEP_S_MAX))
            return OK
        case [b"set-active-expire", on]:
            node.active_expiry = on == b"1"
            return OK
        case [b"error", text]:
            return Failure(text)
        case [b"audit"]:
            wrong = audit(node.engine.keyspace)
            return Failure(f"ERR {len(wrong)} checks have failed. {wrong[0]}".encode()) if wrong else OK
        case [b"reload", *options] if options in ([], [b"nosave"], [b"NOSAVE"]):
            if node.persistence is None:
                raise CommandError("ERR this process keeps no data: there is nothing to reload")
            return node.persistence.reload(session, save=not options)
        case [b"digest"]:
            return Status(b"%016x" % digest(node.engine.keyspace))
        case [b"protocol", kind]:
            return _example(kind.lower())
        case [b"help"]:
            return [Status(line) for line in _DEBUG_HELP]
    raise wrong_subcommand("DEBUG", args[1])


def _seconds(word: bytes) -> float:
    try:
        value = float(word)
    except ValueError:
        raise CommandError("ERR value is not a valid float") from None
    return 0.0 if math.isnan(value) else value


def _example(kind: bytes) -> Reply:
    """DEBUG PROTOCOL: a reply of the wanted kind, for authors of clients."""
    examples: dict[bytes, Reply] = {
        b"string": b"Hello World",
        b"integer": 12345,
        b"double": 3.141,
        b"null": None,
        b"array": [0, 1, 2],
        b"set": SetReply([0, 1, 2]),
        b"verbatim": Verbatim(b"txt", b"This is a verbatim\nstring"),
        b"true": True,
        b"false": False,
    }
    if kind not in examples:
        known = "|".join(name.decode() for name in examples)
        raise CommandError(f"ERR Wrong protocol type name. Please use one of the following: {known}")
    return examples[kind]


_server = partial(command, group="server")

COMMANDS = (
    _server(
        "info", -1, "loading stale",
        handler=info, categories="dangerous", since="1.0.0", arguments="[section:string...]",
        tips="nondeterministic_output request_policy:all_shards response_policy:special",
        internal_flags="on_router while_halted",
        proxy="report",
        summary="Returns statistics about the node, by section.",
    ),
    _server(
        "time", 1, "loading stale fast",
        since="2.6.0", tips="nondeterministic_output",
        internal_flags="on_router while_halted follows_writes",
        summary="Returns the time of this machine.",
    ),
    _server(
        "lolwut", -1, "readonly fast",
        handler=lolwut, since="5.0.0", complexity="", arguments="[VERSION version:integer]",
        internal_flags="on_router",
        summary="Shows a bunch of grapes and the version.",
    ),
    _server(
        "shutdown", -1, "admin noscript loading stale no_multi allow_busy",
        handler=shutdown, since="1.0.0", audit=True,
        arguments="[nosave_save=(NOSAVE | SAVE)] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]",
        internal_flags="on_router while_halted",
        summary="Stops the node gracefully.",
    ),
    _server(
        "debug", -2, "admin noscript loading stale",
        handler=debug, since="1.0.0", complexity="Depends on the subcommand",
        internal_flags="on_router acts_on_router",
        proxy="as_one_server",
        summary="Tools for testing servers and clients; off by default.",
    ),
)  # fmt: skip
