"""Reading arguments in Python handlers, with Redis's strictness and error texts."""

from __future__ import annotations

import re
from typing import Final

from node.engine.requests.reply import CommandError

_INT64: Final = re.compile(rb"(?:0|-?[1-9][0-9]{0,18})\Z")
_ZERO: Final = ord("0")
_LOW, _HIGH = -(1 << 63), (1 << 63) - 1

NOT_AN_INTEGER: Final = "ERR value is not an integer or out of range"
SYNTAX_ERROR: Final = "ERR syntax error"
_PRINTABLE: Final = bytes(range(0x21, 0x7F))


def integer(
    word: bytes, error: str = NOT_AN_INTEGER, *, low: int = _LOW, high: int = _HIGH, range_error: str = ""
) -> int:
    """Parses a 64-bit decimal integer without a plus sign, leading zeros or spaces.

    Raises:
        CommandError: `error` for a malformed word; `range_error`, if given, for one outside low to high.
    """
    if len(word) < 19 and word.isdigit() and (len(word) == 1 or word[0] != _ZERO):  # faster than the regex
        value = int(word)
    elif _INT64.match(word) is None or not _LOW <= (value := int(word)) <= _HIGH:
        raise CommandError(error)
    if not low <= value <= high:
        raise CommandError(range_error or error)
    return value


def timeout(word: bytes) -> int:
    """Parses a timeout in milliseconds. Raises CommandError."""
    return integer(
        word, "ERR timeout is not an integer or out of range", low=0, range_error="ERR timeout is negative"
    )


def wrong_subcommand(container: str, word: bytes) -> CommandError:
    """The error for an unknown subcommand or a wrong number of arguments."""
    return CommandError(
        f"ERR unknown subcommand or wrong number of arguments for '{shown(word)}'. Try {container} HELP."
    )


def on_or_off(word: bytes) -> bool:
    """Parses ON or OFF, ignoring case.

    Raises:
        CommandError: a syntax error.
    """
    match word.lower():
        case b"on":
            return True
        case b"off":
            return False
    raise CommandError(SYNTAX_ERROR)


def printable(word: bytes) -> bool:
    """Whether a name may be shown in one line of CLIENT LIST: `!` to `~`, no blanks."""
    return not word.translate(None, _PRINTABLE)


def shown(word: bytes) -> str:
    """Decodes a client's word for an error text. Invalid UTF-8 survives the round trip."""
    return word.decode("utf-8", "surrogateescape")
