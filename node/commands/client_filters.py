"""The filters of CLIENT LIST and CLIENT KILL. A connection must pass all that are given."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final

from client.topology import split_address
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.context import process_of
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.requests.reply import CommandError
from node.engine.sockets.client_lines import capa_of, flags_of, state_of

if TYPE_CHECKING:
    from node.engine.requests.session import Session

type Filter = "Callable[[Session], bool]"

SIBLING_NOTE: Final = "sibling"  # in Session.notes: from a router that shares this one's ports
_TYPES: Final = {
    b"normal": "normal",
    b"master": "master",
    b"primary": "master",
    b"slave": "replica",
    b"replica": "replica",
    b"pubsub": "pubsub",
}
_TEXTS: Final[dict[str, Callable[[Session], str]]] = {
    "addr": lambda session: session.address,
    "laddr": lambda session: session.local_address,
    "ip": lambda session: split_address(session.address)[0],
    "user": lambda session: shown(session.user.name),
    "name": lambda session: shown(session.name),
    "lib-name": lambda session: shown(session.library_name),
    "lib-ver": lambda session: shown(session.library_version),
}
_LETTERS: Final = {"flags": "OSMPxbtRBdcuAUreTIiEN", "capa": "r"}  # all that Valkey accepts
_NEGATABLE: Final = (*_TEXTS, *_LETTERS, "id", "type", "db")
_OPTIONS: Final = frozenset(
    (*_NEGATABLE, *(f"not-{name}" for name in _NEGATABLE), "maxage", "idle", "skipme", "authenticated")
)

# The syntax that the rows of both commands share. They differ in ID and TYPE.
SYNTAX: Final = (
    *("USER username:string", "ADDR ip:port:string", "LADDR ip:port:string", "SKIPME skipme=(YES | NO)"),
    *("MAXAGE maxage:integer", "AUTHENTICATED yes/no:string", "IDLE seconds:integer", "DB db:integer"),
    *(f"{name.upper()} {name}:string" for name in ("ip", "name", "lib-name", "lib-ver", *_LETTERS)),
    *(f"NOT-{name.upper()} not-{name}:string" for name in (*_TEXTS, *_LETTERS, "type")),
    *("NOT-DB not-db:integer", "NOT-ID not-id:integer..."),
)


def split_options(words: list[bytes], id_error: str) -> Iterator[tuple[str, list[bytes]]]:
    """Each option in lower case with its values. Only ID and NOT-ID can have several.

    Raises:
        CommandError: a syntax error; or `id_error` if ids are followed by a word that is no option.
    """
    at, has_ids = 0, False
    while at < len(words):
        option, end = shown(words[at].lower()), at + 2
        if option not in _OPTIONS or end > len(words):
            raise CommandError(id_error if has_ids else SYNTAX_ERROR)
        has_ids = option in ("id", "not-id")
        while has_ids and end < len(words) and words[end].removeprefix(b"-").isdigit():
            end += 1
        yield option, words[at + 1 : end]
        at = end


def is_unlisted(session: Session) -> bool:
    """Whether it is a proxy's own connection, or a client that the proxy is closing."""
    return getattr(session, "is_unlisted", False)


def read_filters(caller: Session, options: Iterable[tuple[str, list[bytes]]]) -> Filter:
    """Combines all options into one filter. If an option is repeated, the last one counts.

    Raises:
        CommandError: a value is wrong.
    """
    filters = {option: _read_filter(caller, option, values) for option, values in options}
    return lambda other: (
        not is_unlisted(other)
        and SIBLING_NOTE not in (other.notes or ())
        and (not filters or all(fits(other) != option.startswith("not-") for option, fits in filters.items()))
    )


def _read_filter(caller: Session, option: str, values: list[bytes]) -> Filter:
    """The filter for one option, ignoring its NOT- prefix."""
    name, value, text = option.removeprefix("not-"), values[0], shown(values[0])
    match name:
        case "id":
            ids = {
                integer(word, "ERR client-id should be greater than 0", low=1)
                for word in with_checkpoints(values)
            }
            return lambda other: other.id in ids
        case "type":
            if value.lower() not in _TYPES:
                raise CommandError(f"ERR Unknown client type '{text}'")
            return lambda other: _type_of(other) == _TYPES[value.lower()]
        case "db":
            last = process_of(caller).config.integer("databases") - 1
            database = integer(
                value, f"ERR {option.upper()} is not an integer or out of range", low=0, high=last,
                range_error=f"ERR {option.upper()} number should be between 0 and {last}",
            )  # fmt: skip
            return lambda other: other.database_number == database
        case "maxage" | "idle":
            before_ms = caller.engine.monotonic_now_ms - 1000 * integer(
                value, f"ERR {name} is not an integer or out of range", low=1,
                range_error=f"ERR {name} should be greater than 0",
            )  # fmt: skip
            return lambda other: (other.active_ms if name == "idle" else other.created_ms) <= before_ms
        case "flags" | "capa":
            letters = set(text)
            if not letters.issubset(_LETTERS[name]):
                which = "provided" if name == option else option.upper()
                raise CommandError(f"ERR Unknown {name} found in the {which} filter: {text}")
            return lambda other: letters.issubset(
                flags_of(other, state_of(other)) if name == "flags" else capa_of(other)
            )
        case "authenticated":
            wanted = _yes_or_no(value)
            return lambda other: _is_authenticated(other) == wanted
        case "skipme":
            skipped = caller if _yes_or_no(value) else None
            return lambda other: other is not skipped
        case "user" if process_of(caller).users.engine_user(text) is None:
            raise CommandError(f"ERR No such user '{text}'")
    return lambda other: (
        text != "" and _TEXTS[name](other) == text
    )  # an empty name does not match unnamed ones


def _yes_or_no(word: bytes) -> bool:
    if word.lower() not in (b"yes", b"no"):
        raise CommandError(SYNTAX_ERROR)
    return word.lower() == b"yes"


def _type_of(session: Session) -> str:
    """normal, pubsub, replica (one of our replicas) or master (our primary)."""
    if session.receives_stream:
        return "replica"
    if _is_subscriber(session):
        return "pubsub"
    return "master" if session.apply_stream else "normal"


def _is_subscriber(session: Session) -> bool:
    return any(state_of(session).subscriptions)


def _is_authenticated(session: Session) -> bool:
    """Whether the client has logged in, or does not have to."""
    return session.authenticated or session.engine.default_user.open or not session.is_client
