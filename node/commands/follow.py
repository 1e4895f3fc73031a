"""FOLLOW: makes a cluster or replication group follow another cluster or server (node/follow)."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from client.follow_status import to_json
from client.topology import BadView, parse_address
from gossip.follow_setting import FollowSetting
from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.commands.help import help_row
from node.commands.secret_arguments import all_from
from node.context import node_of
from node.engine.requests.reply import NO_REPLY, CommandError, Reply
from node.engine.structures.foreign_types import parse_types
from node.follow import control
from node.follow.credentials import seal
from node.removed import redirect_if_removed, unless_removed
from node.replication.actions import Position

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.follow.manager import FollowManager

TEXT_BYTES_MAX: Final = 1_024
CA_BYTES_MAX: Final = 16_384
NAMES_BYTES_MAX: Final = 8_192
_FLAGS: Final = (b"users", b"replace", b"nocheck")
_OPTIONS: Final = (b"user", b"password", b"tls", b"writes-to", b"compress", b"accept", b"skip-types")


def _manager(session: Session, equivalent: str = "") -> FollowManager:
    """The FollowManager. The user must also be allowed `equivalent`, because older ACL rules lack FOLLOW."""
    found = session.engine.registry.get(equivalent)
    if found is not None and session.user.check(found, [equivalent.encode(), b"", b""])[0]:
        raise CommandError(f"NOPERM this FOLLOW command needs the permission to run '{equivalent}'")
    if equivalent:
        redirect_if_removed(session)
    manager = node_of(session).follow
    if manager is None:
        raise CommandError(
            "ERR FOLLOW needs a cluster or replication group. A stand-alone node uses REPLICAOF"
        )
    return manager


def start(session: Session, args: list[bytes]) -> Reply:
    manager, options = _manager(session, "replicaof"), _options(args[3:])
    seeds = _seeds(args[2])
    compress, password = shown(options.get(b"compress", b"auto")).lower(), options.get(b"password", b"")
    if compress not in ("auto", "yes", "no") or len(password) > TEXT_BYTES_MAX:
        raise CommandError(SYNTAX_ERROR)
    setting = FollowSetting(
        "following",
        seeds=seeds,
        user=_text(options.get(b"user", b""), "USER"),
        sealed_password=seal(password, manager.config.text("masterauth")),
        tls=_tls(options[b"tls"]) if b"tls" in options else "",
        writes_to=_text(options.get(b"writes-to", b""), "WRITES-TO") or seeds[0],
        compress=compress,
        users=b"users" in options,
        accepted=tuple(
            filter(None, _text(options.get(b"accept", b""), "ACCEPT", NAMES_BYTES_MAX).split(","))
        ),
        skip_types=_types(options[b"skip-types"]) if b"skip-types" in options else (),
    )
    job = partial(
        control.start, manager, setting, replaces=b"replace" in options, probes=b"nocheck" not in options
    )
    return node_of(session).jobs.start(session, unless_removed(session, job))


def _options(words: list[bytes]) -> dict[bytes, bytes]:
    options: dict[bytes, bytes] = {}
    rest = iter(words)
    for word in rest:
        name = word.lower()
        value = b"" if name in _FLAGS else next(rest, None) if name in _OPTIONS else None
        if value is None or name in options:
            raise CommandError(SYNTAX_ERROR)
        options[name] = value
    return options


def _start_audited(words: Sequence[bytes]) -> list[bytes]:
    """FOLLOW START without the password. In a malformed call, any word may be that."""
    try:
        _seeds(words[2])
        options = _options(list(words[3:]))
    except CommandError:
        return [*words[:2], b"(redacted)"]
    public = list(words[:3])
    for name, value in options.items():
        public += [
            name.upper(),
            *([] if name in _FLAGS else [b"(redacted)" if name == b"password" else value]),
        ]
    return public


def _seeds(word: bytes) -> tuple[str, ...]:
    text = _text(word, "the source")
    wrong = CommandError("ERR write the source as host:port, or several of them separated by commas")
    if any(character in text for character in "@/ "):  # a URL may hold a password
        raise wrong
    try:
        return tuple(str(parse_address(each)) for each in text.split(","))
    except BadView:
        raise wrong from None


def _types(word: bytes) -> tuple[str, ...]:
    try:
        return parse_types(_text(word, "SKIP-TYPES"))
    except ValueError as error:
        raise CommandError(f"ERR {error}") from None


def _text(word: bytes, what: str, bytes_max: int = TEXT_BYTES_MAX) -> str:
    text = word.decode("latin-1")
    if len(word) > bytes_max or not (text.isascii() and text.isprintable()):
        raise CommandError(f"ERR {what} must be at most {bytes_max} printable ASCII characters")
    return text


def _tls(word: bytes) -> str:
    if word.lower() in (b"system", b"own"):
        return word.lower().decode()
    if (
        b"BEGIN CERTIFICATE" not in word
        or b"PRIVATE KEY" in word
        or len(word) > CA_BYTES_MAX
        or not word.isascii()
    ):
        raise CommandError(
            f"ERR TLS takes SYSTEM, OWN, or up to {CA_BYTES_MAX} bytes of CA certificates as PEM text"
        )
    return word.decode()


def _tickets(words: list[bytes]) -> list[str]:
    """Reads `[TICKET number...]`."""
    if words and (words[0].lower() != b"ticket" or not 1 < len(words) <= control.TICKETS_KEPT + 1):
        raise CommandError(SYNTAX_ERROR)
    return [str(integer(word, low=1)) for word in words[1:]]


def ticket(session: Session, args: list[bytes]) -> Reply:
    job = partial(control.take_ticket, _manager(session, "replicaof"), *_tickets(args[1:]))
    return node_of(session).jobs.start(session, unless_removed(session, job))


def fence(session: Session, args: list[bytes]) -> Reply:
    manager, address = _manager(session, "replicaof"), _text(args[2], "the address")
    job = partial(control.fence, manager, address, _tickets(args[3:]))
    return node_of(session).jobs.start(session, unless_removed(session, job))


def stop(session: Session, args: list[bytes]) -> Reply:
    force = [word.lower() for word in args[2:3]] == [b"force"]
    tickets = _tickets(args[2 + force :])
    job = partial(control.stop, _manager(session, "replicaof"), force=force, tickets=tickets)
    return node_of(session).jobs.start(session, unless_removed(session, job))


def status(session: Session, _args: list[bytes]) -> Reply:
    return to_json(_manager(session).status())


def sync(session: Session, args: list[bytes]) -> Reply:
    position = Position(shown(args[3]), integer(args[4]))
    _manager(session, "psync").feeds.begin(
        session, args[2][:TEXT_BYTES_MAX], position, compress=args[5].lower() == b"zlib"
    )
    return NO_REPLY


def ack(session: Session, args: list[bytes]) -> Reply:
    if not session.receives_stream:
        raise CommandError("ERR FOLLOW ACK is only valid after FOLLOW SYNC")
    _manager(session).feeds.acknowledged(session, integer(args[2], low=0))
    return NO_REPLY


_ADMIN: Final = "admin noscript loading stale no_multi"
_BY_NODES: Final = "O(N) in the number of nodes"
_follow = partial(command, group="server", since="7.2.0")

COMMANDS = (
    _follow(
        "follow", -2, "", complexity="Depends on the subcommand",
        summary="Container of commands that make this cluster follow another cluster or server.",
        subcommands=(
            _follow(
                "follow|ack", 3, f"{_ADMIN} allow_busy", handler=ack, arguments="offset:integer",
                console="terminal",
                internal_flags="members_only",
                summary="Internal: reports the offset that a following shard has applied.",
            ),
            _follow(
                "follow|fence", -3, _ADMIN, handler=fence, complexity=_BY_NODES,
                arguments="address:string [TICKET ticket:integer...]",
                summary="Makes all nodes refuse writes and name another address.",
            ),
            help_row(_follow, "follow"),
            _follow(
                "follow|start", -3, _ADMIN, handler=start, complexity=_BY_NODES, secrets=all_from(2),
                audit=_start_audited,
                arguments="source:string [USER username:string] [PASSWORD password:string] [TLS ca:string]"
                " [WRITES-TO address:string] [COMPRESS when:string] [ACCEPT problems:string]"
                " [SKIP-TYPES types:string] [USERS] [REPLACE] [NOCHECK]",
                summary="Makes this cluster a read-only copy of another cluster or server.",
            ),
            _follow(
                "follow|status", 2, _ADMIN, handler=status, console="run",
                summary="Returns this node's links to the source and their lag, as JSON.",
            ),
            _follow(
                "follow|stop", -2, _ADMIN, handler=stop, complexity=_BY_NODES, audit=True,
                arguments="[FORCE] [TICKET ticket:integer...]",
                summary="Makes this cluster accept writes again, and reports what may be missing.",
            ),
            _follow(
                "follow|ticket", 3, _ADMIN, handler=ticket, arguments="ticket:integer", console="terminal",
                summary="Begins a cutover: only this ticket can promote the cluster from now on.",
            ),
            _follow(
                "follow|sync", 6, _ADMIN, handler=sync, console="terminal",
                arguments="shard:string replicationid:string offset:integer encoding:string",
                complexity="O(N) in the number of keys",
                internal_flags="members_only",
                summary="Internal: sends this primary's data and writes to a following shard.",
            ),
        ),
    ),
)  # fmt: skip
