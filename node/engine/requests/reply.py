"""The replies that a Python command handler may return: plain values, and a few small classes.

The session turns a reply into bytes; handlers never see the protocol version. The whole table:

| Python                     | RESP3              | RESP2                          |
|----------------------------|--------------------|--------------------------------|
| `None`                     | `_`                | `$-1`                          |
| `NULL_ARRAY`               | `_`                | `*-1`                          |
| `bool`                     | `#t` `#f`          | `:1` `:0`                      |
| `int` (64 bit)             | `:n`               | `:n`                           |
| `float`                    | `,x`               | bulk string of the same digits |
| `bytes`                    | bulk string        | bulk string                    |
| `Status(b"OK")`            | `+OK`              | `+OK`                          |
| `Failure(b"ERR ...")`      | `-ERR ...`         | `-ERR ...`                     |
| `Verbatim(b"txt", b"...")` | `=len` `txt:...`   | bulk string without the format |
| `list`, `tuple`            | `*n`               | `*n`                           |
| `set`, `frozenset`         | `~n`               | `*n`                           |
| `SetReply([...])`          | `~n`               | `*n`                           |
| `dict`                     | `%n`               | `*2n`, keys and values in turn |
| `Push((...))`              | `>n`               | `*n`                           |
| `Constant(make)`           | what `make()` returns, encoded once | the same      |
| `Encoded` (replies.pyx)    | its bytes          | the same                       |
| `NO_REPLY`                 | nothing            | nothing                        |
| `BLOCKED`                  | nothing until `session.unblock(reply)` | the same   |

`bool` comes before `int` on purpose: True is an int to Python and must not become `:1` in RESP3.

This module imports nothing compiled, so that tests, the simulator and the router can use the same values
without the engine. The classes are not dataclasses, because a handler creates one for each reply, and a
slotted `__init__` costs a third as much as a frozen dataclass's.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from io import BytesIO
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, Literal

from node.engine.requests.steps import SharedSteps, Steps, at_once

if TYPE_CHECKING:
    from node.engine.requests.replies import Encoded


class _Line:
    """A reply of one line. Line breaks become blanks: they would end the reply early."""

    __slots__ = ("text",)

    def __init__(self, text: bytes) -> None:
        self.text = text.replace(b"\r", b" ").replace(b"\n", b" ")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, type(self)) and self.text == other.text

    def __hash__(self) -> int:
        return hash((type(self), self.text))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.text!r})"


class Status(_Line):
    """A simple string, as `+OK`."""

    __slots__ = ()


class Failure(_Line):
    """An error reply. The first word is the code that clients look at: `ERR`, `WRONGTYPE`, `MOVED`..."""

    __slots__ = ()


class Verbatim:
    """Human-readable text. `format` is three bytes, `txt` or `mkd`."""

    __slots__ = ("data", "format")

    def __init__(self, format: bytes, data: bytes) -> None:
        if len(format) != 3:
            raise ValueError(f"a verbatim format is three bytes, not {format!r}")
        self.format = format
        self.data = data

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Verbatim) and (self.format, self.data) == (other.format, other.data)

    def __hash__(self) -> int:
        return hash((Verbatim, self.format, self.data))

    def __repr__(self) -> str:
        return f"Verbatim({self.format!r}, {self.data!r})"


class _Items:
    __slots__ = ("items",)

    def __init__(self, items: Sequence[Reply]) -> None:
        self.items = items

    def __eq__(self, other: object) -> bool:
        return isinstance(other, type(self)) and list(self.items) == list(other.items)

    __hash__ = None  # type: ignore[assignment]  # items may hold lists

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.items!r})"


class SetReply(_Items):
    """A set whose items are ordered or cannot be hashed. The caller ensures that they are unique.

    A Python set of byte strings has a different order in every process. Use this class for replies that
    people read or tests compare.
    """

    __slots__ = ()


class Push(_Items):
    """A message the client did not ask for (invalidation, pub/sub). Not the reply to a command."""

    __slots__ = ()


class Rows:
    """Within a `Constant`, an array or a map whose values are built one in each step, by `make(source)`."""

    __slots__ = ("make", "sources")

    def __init__[T](self, make: Callable[[T], Reply], sources: Sequence[T] | dict[bytes, T]) -> None:
        self.make: Callable[[Any], Reply] = make
        self.sources: Sequence[object] | dict[bytes, Any] = sources


class Constant:
    """A reply that never changes, so that it is built and encoded once for each protocol version.

    Args:
        make: returns the reply. It has only bytes, integers, `Status`, lists, `SetReply`, dicts and `Rows`.
    """

    __slots__ = ("_encoded", "_encodings", "_make")

    def __init__(self, make: Callable[[], Reply]) -> None:
        self._make = make
        self._encoded: dict[int, bytes] = {}
        self._encodings: dict[int, SharedSteps[bytes]] = {}

    def encoded(self, resp: int) -> bytes:
        """The reply in RESP2 or RESP3."""
        if resp not in self._encoded:
            at_once(self.prepare(resp))
        return self._encoded[resp]

    def is_ready(self, resp: int) -> bool:
        """Whether `encoded` has nothing left to do."""
        return resp in self._encoded

    def prepare(self, resp: int) -> Steps[Constant]:
        """Does the work of `encoded` in steps."""
        if resp not in self._encoded:
            encoding = self._encodings.setdefault(resp, SharedSteps(lambda: self._build(resp)))
            self._encoded[resp] = yield from encoding.follow()
            self._encodings.pop(resp, None)
        return self

    def _build(self, resp: int) -> Steps[bytes]:
        out = BytesIO()
        yield from _encode([self._make()], resp, out.write)
        return out.getvalue()


def _encode(values: Iterable[Reply], resp: int, write: Callable[[bytes], object]) -> Steps[None]:
    for value in values:
        match value:
            case bytes():
                write(b"$%d\r\n%b\r\n" % (len(value), value))
            case int() if not isinstance(value, bool):
                write(b":%d\r\n" % value)
            case Status():
                write(b"+%b\r\n" % value.text)
            case _:
                head, items = _opened(value, resp)
                write(head)
                yield
                yield from _encode(items, resp, write)


def _opened(value: Reply, resp: int) -> tuple[bytes, Iterable[Reply]]:
    """The first line of an array, a set or a map, and its items."""
    pairs: Iterable[tuple[Reply, Reply]]
    match value:
        case list():
            return b"*%d\r\n" % len(value), value
        case SetReply():
            return (b"~%d\r\n" if resp == 3 else b"*%d\r\n") % len(value.items), value.items
        case dict():
            count = len(value)
            pairs = value.items()
        case Rows(sources=dict() as sources):
            count = len(sources)
            pairs = zip(sources, map(value.make, sources.values()), strict=True)
        case Rows():
            return b"*%d\r\n" % len(value.sources), map(value.make, value.sources)
        case _:
            raise TypeError(f"a constant reply cannot contain {type(value).__name__}")
    return b"%%%d\r\n" % count if resp == 3 else b"*%d\r\n" % (2 * count), chain.from_iterable(pairs)


class Special(enum.Enum):
    """Replies that carry no value of their own; compared by identity."""

    NULL_ARRAY = "null array"
    NO_REPLY = "no reply"
    BLOCKED = "blocked"

    def __repr__(self) -> str:
        return self.name


NULL_ARRAY: Final = Special.NULL_ARRAY
NO_REPLY: Final = Special.NO_REPLY
BLOCKED: Final = Special.BLOCKED

OK: Final = Status(b"OK")
# The error of a replica without data, or of a group's primary without a lease. Redis's text blames
# replica-serve-stale-data, but that setting is yes here.
NO_DATA: Final = b"MASTERDOWN Link with MASTER is down and this node has no data that it may serve."

type Reply = (
    bool
    | int
    | float
    | bytes
    | Status
    | Failure
    | Verbatim
    | SetReply
    | Push
    | Constant
    | Rows
    | Literal[Special.NULL_ARRAY, Special.NO_REPLY, Special.BLOCKED]
    | "Encoded"
    | Sequence["Reply"]
    | Set["Reply"]
    | Mapping[bytes, "Reply"]
    | None
)

CLOSED_BY_PEER: Final = "closed by the client"  # a value of Session.close_reason
RESET_BY_PEER: Final = "connection reset"  # another


class CommandError(Exception):
    """Raised by a handler: the client's fault, answered as a `Failure` with this text.

    Anything else that escapes a handler is a bug of ours. Text may be `str` because most are literals.
    """

    def __init__(self, text: str | bytes) -> None:
        super().__init__(text)
        self.text = text.encode("utf-8", "surrogateescape") if isinstance(text, str) else text

    @property
    def failure(self) -> Failure:
        """The reply this error becomes."""
        return Failure(self.text)


# A router gives its connections to nodes this name. Many clients share one, so a node answers a request whose
# reply exceeds the output limit with an error, and keeps the connection.
ROUTER_NAME: Final = b"grapevine-router"
# The name of the connections on which the console polls. The slow log leaves out their questions.
POLL_NAME: Final = b"grapevine-poll"
# In Session.notes of a memcached guest: the id of the router's connection that carries its requests.
HOST_NOTE: Final = "host"
# In Session.notes while an audited handler runs: a background job takes it, and calls it with the reply.
OUTCOME_NOTE: Final = "outcome"

# A handler that returns BLOCKED stores a callback under this key of `session.notes`. CLIENT UNBLOCK calls it:
# with True to end the wait with UNBLOCKED, with False to end it like a timeout.
UNBLOCK_NOTE: Final = "unblock"
UNBLOCKED: Final = Failure(b"UNBLOCKED client unblocked via CLIENT UNBLOCK")
