"""CLIENT TRACKING and related subcommands, for client-side caching.

The tracking table is in node/engine/requests/tracking.pyx.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.commands.arguments import NOT_AN_INTEGER, SYNTAX_ERROR, integer, on_or_off, shown
from node.context import process_of
from node.engine.requests.reply import OK, CommandError, Reply, SetReply
from node.engine.requests.tracking import tracked_prefix

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump

_FIRST_OFF: Final = (
    "before disabling tracking for this client, and then re-enabling it with a different mode."
)
PREFIXES_MAX: Final = 65_536  # each turn with a write looks at all of them, and cannot halt
NO_TARGET: Final = "ERR The client ID you want redirect to does not exist"
_NO_OVERLAP: Final = "Prefixes for a single client must not overlap."


def tracking(session: Session, args: list[bytes]) -> Reply:
    """CLIENT TRACKING ON | OFF [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]."""
    redirect: Session | None = None
    prefixes: list[bytes] = []
    options: set[bytes] = set()
    at = 3
    while at < len(args):
        word = args[at].lower()
        if word == b"redirect" and at + 1 < len(args):
            at += 1
            if redirect is not None:
                raise CommandError("ERR A client can only redirect to a single other client")
            redirect = client_named(process_of(session).pump, args[at])
        elif word == b"prefix" and at + 1 < len(args):
            at += 1
            prefixes.append(args[at])
        elif word in (b"bcast", b"optin", b"optout", b"noloop"):
            options.add(word)
        else:
            raise CommandError(SYNTAX_ERROR)
        at += 1
    table = session.engine.observer.tracking
    if not on_or_off(args[2]):
        table.end(session)
    else:
        hidden = tracked_prefix(session)
        prefixes = [hidden + each for each in prefixes]
        _check(session, options, prefixes)
        table.start(
            session,
            prefixes=prefixes or [hidden] if b"bcast" in options else None,
            redirect=redirect,
            opt_in=b"optin" in options,
            opt_out=b"optout" in options,
            no_loop=b"noloop" in options,
        )
    session.engine.observer.review()
    return OK


def client_named(pump: Pump, word: bytes) -> Session:
    """The client with this id.

    Raises:
        CommandError: the word is not an integer, or no client has this id.
    """
    session = pump.sessions.get(integer(word, NOT_AN_INTEGER))
    if session is None:
        raise CommandError(NO_TARGET)
    return session


def _check(session: Session, options: set[bytes], prefixes: list[bytes]) -> None:
    """Refuses options that conflict with each other or the client's mode, with Redis's errors and order."""
    before = session.tracking
    broadcast = b"bcast" in options
    if prefixes and not broadcast:
        raise CommandError("ERR PREFIX option requires BCAST mode to be enabled")
    if before is not None and broadcast != (before.prefixes is not None):
        raise CommandError(f"ERR You can't switch BCAST mode on/off {_FIRST_OFF}")
    if broadcast and options & {b"optin", b"optout"}:
        raise CommandError("ERR OPTIN and OPTOUT are not compatible with BCAST")
    if {b"optin", b"optout"} <= options:
        raise CommandError("ERR You can't specify both OPTIN mode and OPTOUT mode")
    if before is not None and (
        (b"optin" in options and before.opt_out) or (b"optout" in options and before.opt_in)
    ):
        raise CommandError(f"ERR You can't switch OPTIN/OPTOUT mode {_FIRST_OFF}")
    known: list[bytes] = (before.prefixes or []) if before is not None else []
    if prefixes and session.engine.observer.tracking.prefix_count + len(prefixes) > PREFIXES_MAX:
        raise CommandError(f"ERR the clients of a node can track at most {PREFIXES_MAX} prefixes together")
    if (number := _first_overlapping(prefixes, known)) is not None:
        prefix = prefixes[number]
        for others, which in ((known, "an existing"), (prefixes[number + 1 :], "another provided")):
            for other in others:
                if other.startswith(prefix) or prefix.startswith(other):
                    one, two = (shown(each.removeprefix(tracked_prefix(session))) for each in (prefix, other))
                    raise CommandError(
                        f"ERR Prefix '{one}' overlaps with {which} prefix '{two}'. {_NO_OVERLAP}"
                    )


def _first_overlapping(prefixes: list[bytes], known: list[bytes]) -> int | None:
    """The index of the first of `prefixes` that overlaps with another of them, or with a known one."""
    if not prefixes:
        return None
    every = [*prefixes, *known]
    first = len(prefixes)
    # In sorted order, the prefixes that begin with another one come right after it.
    enclosing: list[int] = []
    for at in sorted(range(len(every)), key=every.__getitem__):
        while enclosing and not every[at].startswith(every[enclosing[-1]]):
            enclosing.pop()
        if enclosing:
            first = min(first, at, enclosing[-1])
        enclosing.append(at)
    return first if first < len(prefixes) else None


def caching(session: Session, args: list[bytes]) -> Reply:
    """CLIENT CACHING YES | NO: the next command is the exception to OPTIN or OPTOUT."""
    tracker = session.tracking
    allow_caching(
        args[2],
        tracked=tracker is not None,
        opt_in=tracker is not None and tracker.opt_in,
        opt_out=tracker is not None and tracker.opt_out,
    )
    assert tracker is not None
    tracker.set_caching()
    return OK


def allow_caching(mode: bytes, *, tracked: bool, opt_in: bool, opt_out: bool) -> None:
    """Checks that the client may send CLIENT CACHING with this mode.

    Raises:
        CommandError: the mode does not fit the client's tracking mode.
    """
    if not tracked:
        raise CommandError(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT"
            " mode enabled"
        )
    match mode.lower():
        case b"yes":
            if not opt_in:
                raise CommandError(
                    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
                )
        case b"no":
            if not opt_out:
                raise CommandError(
                    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
                )
        case _:
            raise CommandError(SYNTAX_ERROR)


def trackinginfo(session: Session, _args: list[bytes]) -> Reply:
    tracker = session.tracking
    if tracker is None:
        return {b"flags": SetReply([b"off"]), b"redirect": -1, b"prefixes": []}
    return {
        b"flags": SetReply([b"on", *tracker.describe()]),
        b"redirect": tracker.redirect_id,
        b"prefixes": [each.removeprefix(tracked_prefix(session)) for each in tracker.prefixes or []],
    }


def getredir(session: Session, _args: list[bytes]) -> Reply:
    """CLIENT GETREDIR: -1 without tracking, 0 without redirection."""
    return -1 if session.tracking is None else session.tracking.redirect_id
