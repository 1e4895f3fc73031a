"""RESP2 as a client needs it: commands out, replies in, no I/O.

Replies become plain Python values: simple and bulk strings are bytes, integers int, arrays lists, null None.
An error reply is a value too (`ErrorReply`), because in a pipeline it belongs to one command and not to the
connection. Anything that is not RESP2 raises `ProtocolError`, after which the connection is of no more use.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

# A cluster of 500 shards answers CLUSTER NODES with about 400 KB; nothing that we ask for comes near this.
BULK_BYTES_MAX: Final = 64 * 1024 * 1024
LINE_BYTES_MAX: Final = 64 * 1024
DEPTH_MAX: Final = 16
ARRAY_ITEMS_MAX: Final = 1_000_000


class ProtocolError(Exception):
    """The peer sent bytes that are not a RESP2 reply."""


@dataclass(frozen=True, slots=True)
class ErrorReply:
    """An error as the server worded it: `MOVED 42 127.0.0.1:7001`."""

    text: str

    @property
    def code(self) -> str:
        """The first word, by which clients tell errors apart."""
        return self.text.partition(" ")[0]


type Reply = "bytes | int | ErrorReply | list[Reply] | None"


def encode_bulk(data: bytes) -> bytes:
    """One bulk string."""
    return b"$%d\r\n%b\r\n" % (len(data), data)


def encode_array(items: Sequence[bytes]) -> bytes:
    """An array of items that are encoded already."""
    return b"*%d\r\n%b" % (len(items), b"".join(items))


def encode_command(*words: bytes | str | int) -> bytes:
    """One command as an array of bulk strings."""
    parts = [b"*%d\r\n" % len(words)]
    for word in words:
        data = word if isinstance(word, bytes) else as_bytes(word)
        parts.append(b"$%d\r\n%b\r\n" % (len(data), data))
    return b"".join(parts)


def as_bytes(word: str | int) -> bytes:
    """A word for the wire. One that came from a client gets its bytes back, even if they are not UTF-8."""
    return str(word).encode("utf-8", "surrogateescape")


class ReplyParser:
    """Bytes in any pieces in, whole replies out."""

    def __init__(self) -> None:
        self._pending = bytearray()
        self._arrays: list[tuple[list[Reply], int]] = []  # unfinished, outermost first, with their lengths

    def feed(self, data: bytes | bytearray) -> list[Reply]:
        """The replies completed by `data`, in order.

        Raises:
            ProtocolError: the peer broke RESP2; close the connection.
        """
        pending, arrays = self._pending, self._arrays
        pending += data
        replies: list[Reply] = []
        while (end := pending.find(b"\r\n", 0, LINE_BYTES_MAX)) >= 0:
            kind, text, end = pending[:1], bytes(pending[1:end]), end + 2
            value: Reply = None
            count = 0
            if kind == b"+":
                value = text
            elif kind == b"-":
                value = ErrorReply(text.decode("utf-8", "replace"))
            elif kind == b":":
                value = _integer(text)
            elif kind == b"*":
                count = _length(text, ARRAY_ITEMS_MAX)
                value = None if count < 0 else []
            elif kind != b"$":
                raise ProtocolError(f"a reply begins with {bytes(kind + text[:15])!r}, which is not RESP2")
            elif (length := _length(text, BULK_BYTES_MAX)) >= 0:
                if len(pending) < end + length + 2:
                    return replies
                if not pending.startswith(b"\r\n", end + length):
                    raise ProtocolError("a bulk reply is not followed by CR LF")
                value, end = bytes(pending[end : end + length]), end + length + 2
            del pending[:end]  # a bytearray drops its beginning without moving the rest
            if count <= 0:
                self._complete(value, replies)
            elif len(arrays) < DEPTH_MAX:
                arrays.append(([], count))
            else:
                raise ProtocolError(f"a reply nests deeper than {DEPTH_MAX} levels")
        if len(pending) >= LINE_BYTES_MAX:
            raise ProtocolError(f"a reply line is longer than {LINE_BYTES_MAX} bytes")
        return replies

    def _complete(self, value: Reply, replies: list[Reply]) -> None:
        """Adds a value to its array, which may be complete in turn."""
        while self._arrays:
            items, count = self._arrays[-1]
            items.append(value)
            if len(items) < count:
                return
            value, _ = self._arrays.pop()
        replies.append(value)


def _length(text: bytes, most: int) -> int:
    """A length between -1 and `most`."""
    length = _integer(text)
    if not -1 <= length <= most:
        raise ProtocolError(f"a reply announces a length of {length}; at most {most} is accepted")
    return length


def _integer(text: bytes) -> int:
    digits = text[1:] if text[:1] == b"-" else text
    if not digits.isdigit() or len(digits) > 20:
        raise ProtocolError(f"{text[:32]!r} is not an integer")
    return int(text)
