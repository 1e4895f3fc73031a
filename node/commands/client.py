"""CLIENT: lists, names, pauses and closes client connections."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from client.resp import as_bytes
from node.command_table import command
from node.commands.arguments import (
    SYNTAX_ERROR,
    integer,
    on_or_off,
    printable,
    shown,
    timeout,
    wrong_subcommand,
)
from node.commands.client_filters import SYNTAX, Filter, read_filters, split_options
from node.commands.help import help_row
from node.commands.reports import report
from node.commands.tracking import caching, getredir, tracking, trackinginfo
from node.context import node_of, process_of
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.requests.dialled_host import DIALLED
from node.engine.requests.refused_select import forget_refused_select
from node.engine.requests.replies import encode_text
from node.engine.requests.reply import NO_REPLY, OK, UNBLOCK_NOTE, UNBLOCKED, CommandError, Reply, Verbatim
from node.engine.requests.steps import Steps
from node.engine.requests.unfinished_text import UnfinishedText
from node.engine.sockets.client_lines import client_line
from node.engine.structures.whole_databases import database_of
from node.replication.standalone_failover import Phase

if TYPE_CHECKING:
    from node.engine.requests.session import Session

_AT_ONCE_MAX = 16  # so few clients are listed as they are at one moment
_INVALID_ID = "ERR Invalid client ID"


def describe(session: Session, now_ms: int) -> str:
    """Its line of CLIENT LIST, for a log. `now_ms`: the engine's monotonic clock."""
    return shown(client_line(session, now_ms)).removesuffix("\n")


def check_name(name: bytes) -> bytes:
    """Returns a client's or library's name. Raises CommandError if CLIENT LIST could not show it."""
    if not printable(name):
        raise CommandError("ERR Client names cannot contain spaces, newlines or special characters.")
    return name


def client_id(session: Session, _args: list[bytes]) -> Reply:
    return session.id


def info(session: Session, _args: list[bytes]) -> Reply:
    return Verbatim(b"txt", _line(session, session))


def listing(session: Session, args: list[bytes]) -> Reply:
    """CLIENT LIST [filter ...], or CLIENT LIST CLOSED."""
    if len(args) == 3 and args[2].lower() == b"closed":
        return Verbatim(b"txt", process_of(session).meter.closed_clients.lines())

    sessions = process_of(session).pump.sessions
    if len(args) == 2 and len(sessions) <= _AT_ONCE_MAX:  # steps would cost more than the lines
        listed = filter(read_filters(session, ()), map(sessions.__getitem__, sorted(sessions)))
        return Verbatim(b"txt", b"".join([_line(other, session) for other in listed]))
    return report(session, _listing_reply(session, listing_steps(session, args)), may_be_long=True)


def _listing_reply(session: Session, listed: Steps[list[bytes]]) -> Steps[Reply]:
    return (yield from encode_text((yield from listed), session.resp))


def listing_steps(session: Session, args: list[bytes]) -> Steps[list[bytes]]:
    """The steps that give the text of CLIENT LIST [filter ...], in pieces.

    Raises:
        CommandError: at once for a wrong filter, or in a step if the clients' memory is used up.
    """
    options = dict(split_options(args[2:], _INVALID_ID))
    id_words = with_checkpoints(options.pop("id", ()))
    ids = [integer(word, _INVALID_ID) for word in id_words]  # the reply keeps this order
    fits = read_filters(session, options.items())
    return _list_in_steps(session, ids, fits)


def _list_in_steps(session: Session, named_ids: list[int], fits: Filter) -> Steps[list[bytes]]:
    """Without `named_ids`, all clients. Those that disconnect before their step are left out."""
    sessions = process_of(session).pump.sessions
    ids = named_ids or sorted(sessions)
    own_line = _line(session, session) if fits(session) else b""  # before it waits for this reply
    is_long = len(ids) > _AT_ONCE_MAX

    with UnfinishedText(session.engine, is_bounded=len(set(named_ids)) == len(named_ids)) as text:
        for other in map(sessions.get, ids):
            if other is session:
                text.add(own_line)
            elif other is not None and fits(other):
                text.add(_line(other, session))
            if is_long:
                yield
        return text.pieces()


def setname(session: Session, args: list[bytes]) -> Reply:
    session.name = check_name(args[2])
    return OK


def getname(session: Session, _args: list[bytes]) -> Reply:
    return session.name or None


def setinfo(session: Session, args: list[bytes]) -> Reply:
    """CLIENT SETINFO LIB-NAME | LIB-VER value."""
    option, value = args[2].lower(), args[3]
    if option not in (b"lib-name", b"lib-ver"):
        raise CommandError(f"ERR Unrecognized option '{shown(args[2])}'")
    if not printable(value):
        raise CommandError(f"ERR {option.decode()} cannot contain spaces, newlines or special characters.")
    if option == b"lib-name":
        session.library_name = value
    else:
        session.library_version = value
    return OK


def prefix(session: Session, args: list[bytes]) -> Reply:
    """CLIENT PREFIX text: confines the connection to keys with this prefix, and hides it. Empty: off."""
    number = database_of(args[2])
    if number > 0 and session.user.limited and session.engine.database_layout.isolated:
        select = session.engine.registry.get("select")
        assert select is not None
        if session.user.check(select, [b"SELECT", b"%d" % number])[0]:
            raise CommandError(f"NOPERM User {shown(session.user.name)} may not select database {number}")
    try:
        session.prefix = args[2]
    except ValueError:
        raise CommandError(
            "ERR a prefix needs a hash tag, such as {app}:, so that all its keys share a slot"
        ) from None

    if number > 0:  # tools enter a whole database this way, when SELECT has told them that it is one
        forget_refused_select(session)
    return OK


def no_evict(session: Session, args: list[bytes]) -> Reply:
    session.no_evict = on_or_off(args[2])
    return OK


def no_touch(session: Session, args: list[bytes]) -> Reply:
    session.no_touch = on_or_off(args[2])
    return OK


def capa(session: Session, args: list[bytes]) -> Reply:
    """CLIENT CAPA capability...: what the client understands. Unknown ones are ignored."""
    if b"redirect" in map(bytes.lower, args[2:]):
        session.redirect = _redirect
    return OK


def _redirect(session: Session, may_wait: bool) -> bytes | None:
    """The error that sends a replica's client to the primary. Empty: the client waits. None: no primary."""
    replication = node_of(session).replication
    if replication.target is None:
        return None
    if may_wait and replication.failover.phase is Phase.OFFERING:  # the successor would redirect it back
        return b""
    announced = session.engine.primary_endpoint(session.secure)
    return b"REDIRECT " + DIALLED.address_for(session, announced or as_bytes(replication.target.address))


def import_source(session: Session, args: list[bytes]) -> Reply:
    """CLIENT IMPORT-SOURCE ON | OFF: in import mode this connection sees expired keys."""
    if not session.engine.import_mode and args[2].lower() != b"off":
        raise CommandError("ERR Server is not in import mode")
    session.import_source = on_or_off(args[2])
    return OK


def reply(session: Session, args: list[bytes]) -> Reply:
    """CLIENT REPLY: only ON is answered."""
    mode = args[2].lower()
    if mode not in (b"on", b"off", b"skip"):
        raise CommandError(SYNTAX_ERROR)
    session.set_reply_mode(mode.decode())
    return OK if mode == b"on" else NO_REPLY


def pause(session: Session, args: list[bytes]) -> Reply:
    """CLIENT PAUSE milliseconds [WRITE | ALL]."""
    match [word.lower() for word in args[3:]]:
        case [] | [b"all"]:
            everything = True
        case [b"write"]:
            everything = False
        case [_]:
            raise CommandError("ERR CLIENT PAUSE mode must be WRITE or ALL")
        case _:
            raise wrong_subcommand("CLIENT", args[1])
    wait_ms = timeout(args[2])
    # Cap the duration, so that the sum fits into 64 bits.
    session.engine.pause(session.engine.monotonic_now_ms + min(wait_ms, 1 << 62), everything, "client")
    return OK


def unpause(session: Session, _args: list[bytes]) -> Reply:
    """CLIENT UNPAUSE: clients resume at once, unless a failover or a shutdown has paused them too."""
    node = process_of(session)
    node.engine.unpause("client")
    node.pump.resume_stalled()
    return OK


def unblock(session: Session, args: list[bytes]) -> Reply:
    """CLIENT UNBLOCK id [TIMEOUT | ERROR]: 1 when that client was waiting in a command."""
    with_error = False
    match [word.lower() for word in args[3:]]:
        case [] | [b"timeout"]:
            pass
        case [b"error"]:
            with_error = True
        case [_]:
            raise CommandError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
        case _:
            raise wrong_subcommand("CLIENT", args[1])
    other = process_of(session).pump.sessions.get(integer(args[2]))
    if other is None or not other.blocked or other.steps is not None:
        return 0
    if other.waiting is not None:
        other.unblock(UNBLOCKED if with_error else other.waiting.on_timeout)
        return 1
    if other.notes is None:
        return 0
    end_wait: Callable[[bool], None] | None = other.notes.get(UNBLOCK_NOTE)
    if end_wait is None:
        return 0
    end_wait(with_error)
    return 1


def kill(session: Session, args: list[bytes]) -> Reply:
    """CLIENT KILL address, or CLIENT KILL with filters, which replies with the number of closed clients."""
    pump = process_of(session).pump
    by_address = len(args) == 3
    words = [b"addr", args[2]] if by_address else [b"skipme", b"yes", *args[2:]]
    fits = read_filters(session, split_options(words, SYNTAX_ERROR))

    id_words = dict(split_options(words, SYNTAX_ERROR)).get("id", ())
    ids = {integer(word) for word in with_checkpoints(id_words)}
    candidates = filter(None, map(pump.sessions.get, ids)) if ids else pump.sessions.values()
    victims = list(filter(fits, candidates))
    for other in victims:
        if other is session:
            session.close_after_reply("killed by itself")
        else:
            pump.dismiss(other, f"killed by client {session.id}")
    if by_address:
        if not victims:
            raise CommandError("ERR No such client")
        return OK
    return len(victims)


def _line(session: Session, asker: Session) -> bytes:
    return client_line(session, asker.engine.monotonic_now_ms, asker)


_client = partial(command, group="connection", categories="connection")
_MINE = "noscript loading stale"
_ADMIN = "admin noscript loading stale"
_ALL_CLIENTS = "O(N) in the number of connected clients"

COMMANDS = (
    _client(
        "client", -2, "",
        categories="", since="2.4.0", complexity="Depends on the subcommand",
        summary="Container of commands about client connections.",
        subcommands=(
            _client(
                "client|caching", 3, _MINE,
                handler=caching, since="6.0.0", arguments="mode=(YES | NO)",
                proxy="caching", console="terminal",
                summary="Makes the next command an exception to how keys are tracked.",
            ),
            _client(
                "client|capa", -3, f"{_MINE} allow_busy",
                internal_flags="while_halted changes_connection overtakes",
                handler=capa, since="8.0.0", arguments="capability:string...",
                console="terminal",
                summary="Declares what this client understands, such as REDIRECT errors.",
            ),
            _client(
                "client|getname", 2, _MINE,
                internal_flags="while_halted",
                handler=getname, since="2.6.9", summary="Returns the name of this connection.",
            ),
            _client(
                "client|getredir", 2, _MINE,
                handler=getredir, since="6.0.0",
                proxy="connection",
                summary="Returns which client gets this one's invalidation messages.",
            ),
            help_row(_client, "client", since="5.0.0"),
            _client(
                "client|id", 2, _MINE,
                internal_flags="while_halted",
                handler=client_id, since="5.0.0", summary="Returns the id of this connection.",
            ),
            _client(
                "client|import-source", 3, _MINE,
                handler=import_source, since="8.1.0", arguments="enabled=(ON | OFF)",
                proxy="connection", console="terminal", internal_flags="changes_connection",
                summary="Lets this connection see expired keys while the node is in import mode.",
            ),
            _client(
                "client|info", 2, _MINE,
                internal_flags="while_halted",
                handler=info, since="6.2.0", tips="nondeterministic_output",
                summary="Describes this connection.",
            ),
            _client(
                "client|kill", -3, _ADMIN,
                internal_flags="while_halted acts_on_router",
                handler=kill, since="2.4.0", complexity=_ALL_CLIENTS,
                arguments="filter=(ip:port:string | new-format=([ID client-id:integer]"
                " | [TYPE normal_master_slave_pubsub=(NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB)]"
                f" | [{'] | ['.join(SYNTAX)}])...)",
                summary="Ends connections.",
            ),
            _client(
                "client|list", -2, _ADMIN,
                internal_flags="while_halted acts_on_router",
                handler=listing, since="2.4.0", complexity=_ALL_CLIENTS, tips="nondeterministic_output",
                arguments="[TYPE normal_master_replica_pubsub=(NORMAL | MASTER | REPLICA | PUBSUB)]"
                f" [ID id=(client-id:integer...)] [{'] ['.join(SYNTAX)}]",
                console="run",
                summary="Describes connections, a line each.",
            ),
            _client(
                "client|no-evict", 3, _ADMIN,
                internal_flags="while_halted changes_connection overtakes",
                handler=no_evict, since="7.0.0", arguments="enabled=(ON | OFF)",
                summary="Keeps this connection when memory for clients runs out.",
            ),
            _client(
                "client|no-touch", 3, _MINE,
                internal_flags="while_halted changes_connection",
                handler=no_touch, since="7.2.0", arguments="enabled=(ON | OFF)",
                proxy="connection",
                summary="Lets reads of this connection leave the recency of keys alone.",
            ),
            _client(
                "client|pause", -3, _ADMIN,
                handler=pause, since="2.9.50", arguments="timeout:integer [mode=(WRITE | ALL)]",
                proxy="all_primaries",
                internal_flags="acts_on_router",
                summary="Pauses clients for some milliseconds.",
            ),
            _client(
                "client|prefix", 3, f"{_MINE} no_auth",  # ACL rules apply to whole key names
                handler=prefix, since="7.2.0", arguments="prefix:string", internal_flags="changes_connection",
                summary="Confines this connection to keys with a prefix, and hides the prefix.",
            ),
            _client(
                "client|reply", 3, _MINE,
                handler=reply, since="3.2.0", arguments="on_off_skip=(ON | OFF | SKIP)",
                console="terminal",
                internal_flags="changes_connection overtakes",
                summary="Turns replies to this connection off and on, or skips one.",
            ),
            _client(
                "client|setinfo", 4, _MINE,
                internal_flags="while_halted changes_connection overtakes",
                handler=setinfo, since="7.2.0",
                arguments="attr=(LIB-NAME libname:string | LIB-VER libver:string)",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                summary="Records the name or version of the client library.",
            ),
            _client(
                "client|setname", 3, _MINE,
                internal_flags="while_halted changes_connection overtakes",
                handler=setname, since="2.6.9", arguments="connection-name:string",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                summary="Names this connection; an empty name takes it away.",
            ),
            _client(
                "client|tracking", -3, _MINE,
                handler=tracking, since="6.0.0",
                complexity="O(1), and O(N) in the number of prefixes",
                arguments="status=(ON | OFF) [REDIRECT client-id:integer] [PREFIX prefix:string +...]"
                " [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
                proxy="connection", console="terminal", internal_flags="changes_connection",
                summary="Notifies this connection when keys in its client-side cache change.",
            ),
            _client(
                "client|trackinginfo", 2, _MINE,
                handler=trackinginfo, since="6.2.0",
                proxy="connection",
                summary="Returns how keys are tracked for this connection.",
            ),
            _client(
                "client|unblock", -3, _ADMIN,
                handler=unblock, since="5.0.0",
                arguments="client-id:integer [timeout_error=(TIMEOUT | ERROR)]",
                internal_flags="acts_on_router",
                summary="Ends the wait of a client inside a blocking command.",
            ),
            _client(
                "client|unpause", 2, _ADMIN,
                handler=unpause, since="6.2.0", complexity="O(N) in the number of clients held back",
                proxy="all_primaries",
                internal_flags="acts_on_router while_paused",
                summary="Ends CLIENT PAUSE.",
            ),
        ),
    ),
)  # fmt: skip
