"""Formats counts, lists and untrusted bytes for display. Control characters are escaped."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from client.resp import ErrorReply, Reply

WORD_CHARS_MAX: Final = 100
REPLY_CHARS_MAX: Final = 100_000
_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|\\)?")


def plain(data: bytes, chars_max: int = WORD_CHARS_MAX, *, lines: bool = False) -> str:
    """What is printable of it as it is, the rest as \\x1b or \\u202e.

    Args:
        lines: line ends may stay.
    """
    text = data[: 4 * chars_max].decode("utf-8", "backslashreplace")
    text = "".join(
        char if char.isprintable() or (lines and char in "\r\n") else _escaped(char) for char in text
    )
    if len(text) <= chars_max and len(data) <= 4 * chars_max:
        return text
    return f"{text[:chars_max]}... ({len(data):,} bytes)"


def _escaped(char: str) -> str:
    return char.encode("unicode_escape").decode("ascii")


def escape(data: bytes, *, lines: bool = False) -> str:
    """Printable text that `unescape` turns into the same bytes: `\\xff` is a byte, two backslashes are one.

    Args:
        lines: line feeds stay.
    """
    text = data.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace")
    if text.isprintable():
        return text
    hidden = (char for char in set(text) if not char.isprintable() and not (lines and char == "\n"))
    return text.translate({ord(char): "".join(f"\\x{byte:02x}" for byte in char.encode()) for char in hidden})


def unescape(text: str) -> bytes:
    """The inverse of `escape`. Raises ValueError for a stray backslash or a lone surrogate."""

    def byte(found: re.Match[bytes]) -> bytes:
        if found[1] is None:
            raise ValueError("write a backslash as \\\\, and a byte as \\xff")
        return b"\\" if found[1] == b"\\" else bytes.fromhex(found[1][1:].decode())

    return _ESCAPE.sub(byte, text.encode())


def many(count: int, noun: str) -> str:
    """`1 node`, `2 nodes`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def format_reply(reply: Reply) -> str:
    """A reply as redis-cli would write it, at most some hundred kilobytes."""
    text = _format_reply(reply, "", [REPLY_CHARS_MAX])
    return text if len(text) <= 2 * REPLY_CHARS_MAX else f"{text[: 2 * REPLY_CHARS_MAX]}..."


def _format_reply(reply: Reply, indent: str, room: list[int]) -> str:
    """`room`: how many characters are left for the whole reply."""
    if isinstance(reply, list):
        if not reply:
            return "(empty)"
        width = len(str(len(reply)))
        lines = []
        for number, item in enumerate(reply, 1):
            if room[0] <= 0:
                lines.append(f"... {len(reply) - number + 1:,} more")
                break
            head = f"{number:>{width}}) "
            lines.append(
                ("" if number == 1 else indent) + head + _format_reply(item, indent + " " * len(head), room)
            )
        return "\n".join(lines)
    if reply is None:
        text = "(nil)"
    elif isinstance(reply, int):
        text = f"(integer) {reply}"
    elif isinstance(reply, ErrorReply):
        text = f"(error) {plain(reply.text.encode(), max(1, room[0]))}"
    else:
        text = plain(reply, max(1, room[0]), lines=not indent)
    room[0] -= len(text) + len(indent)
    return text


def some(names: Sequence[str]) -> str:
    """Joins the first three names and counts the rest, so that a message stays short."""
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")
