"""Splits a configuration file into lines and words, and rewrites it.

A file is UTF-8, and may have a byte-order mark. A rewrite keeps its line ends.
config_text.py makes the lines.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.config.file_access import access_of, grant

_FILE_BYTES_MAX: Final = 1 << 20  # a configuration file of more than 1 MB is some other file
# White space as Redis knows it. Python's methods of `str` also take a no-break space and its like for that.
BLANKS: Final = " \t\n\r\v\f"
_WORD_ENDS: Final = " \t\n\r"


class UnreadableFile(Exception):
    """The file cannot be read as text; `str` names it and says why."""


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """The lines of a file, and how they were written.

    Attributes:
        lines: without line ends. Invalid UTF-8 bytes become surrogates (`surrogateescape`).
    """

    path: Path
    lines: tuple[str, ...]
    line_end: str = "\n"

    @classmethod
    def read(cls, path: Path) -> ConfigFile:
        """
        Raises:
            UnreadableFile: the file is missing, too long, or not text.
        """
        try:
            text = read_typed(path)
        except OSError as reason:
            raise UnreadableFile(f"{path}: {reason.strerror}") from reason

        line_end = next((each for each in ("\r\n", "\n", "\r") if each in text), "\n")
        lines = text.replace("\r\n", "\n").replace(line_end, "\n").split("\n")
        if lines[-1] == "":
            lines.pop()
        return cls(path, tuple(lines), line_end)

    def write(self, lines: list[str]) -> None:
        """Replaces the file by these lines, atomically: a crash leaves the old one or the new one.

        The owner and permissions are kept, and so is a symbolic link to the file.

        Raises:
            OSError: it could not be written, or would be too long to be read again.
        """
        text = "".join(f"{line}{self.line_end}" for line in lines)
        data = text.encode("utf-8", "surrogateescape")
        if len(data) > _FILE_BYTES_MAX:
            reason = f"longer than {_FILE_BYTES_MAX} bytes, so no process would read it"
            raise OSError(errno.EFBIG, reason, str(self.path))
        replace_file(self.path.resolve(), data)


def read_typed(path: Path) -> str:
    """The text of a hand-written file, without byte-order marks.

    Invalid UTF-8 bytes become surrogates (`surrogateescape`).

    Raises:
        OSError: the file is missing, too long, or not text. `strerror` says which.
    """
    with path.open("rb") as stream:
        data = stream.read(_FILE_BYTES_MAX + 1)

    if len(data) > _FILE_BYTES_MAX:
        reason = f"longer than {_FILE_BYTES_MAX} bytes; is this a configuration file?"
        raise OSError(errno.EILSEQ, reason, str(path))
    if b"\0" in data:
        raise OSError(errno.EILSEQ, "not UTF-8 text, perhaps UTF-16: save it as UTF-8", str(path))

    # Concatenated files have byte-order marks at the start of a line. Elsewhere one may be in a password.
    return re.sub(r"(?<![^\r\n])\ufeff+", "", data.decode("utf-8", "surrogateescape"))


def read_password_file(path: Path) -> str:
    """The password in a file, without the blanks and line ends around it.

    Raises:
        OSError: as `read_typed`, and for a password that a parameter cannot hold.
    """
    password = read_typed(path).strip(BLANKS)
    if any("\udc80" <= char <= "\udcff" for char in password):
        raise OSError(errno.EILSEQ, "not UTF-8 text: save it as UTF-8", str(path))
    return password


def replace_file(path: Path, data: bytes) -> None:
    """Replaces a file atomically: a crash leaves the old or the new content. Keeps owner and permissions.

    Raises:
        OSError: it could not be written.
    """
    fresh = path.with_name(f".{path.name}.{os.getpid()}.new")
    try:
        with open(os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as stream:
            if (access := access_of(path)) is not None:
                grant(fresh, access)
            stream.write(data)
            stream.flush()
            os.fsync(stream.fileno())
        fresh.replace(path)
    finally:
        fresh.unlink(missing_ok=True)
    directory = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def split_rules(line: str) -> list[str]:
    """Splits a user's name and rules, which have no quotes, at BLANKS."""
    return re.findall(r"\S+", line, re.ASCII)


def without_blanks(rule: str) -> str:
    """A password with blanks becomes its hash, because blanks separate the rules of a user."""
    if rule[:1] not in (">", "<") or set(rule).isdisjoint(BLANKS):
        return rule
    digest = hashlib.sha256(rule[1:].encode("utf-8", "surrogateescape")).hexdigest()
    return ("#" if rule[0] == ">" else "!") + digest


def split_words(line: str) -> list[str]:
    """Splits a line of a configuration file into words. Comments and blank lines have none.

    Double quotes support the escapes `\\n \\r \\t \\b \\a \\xHH`; any other escaped character is kept as is.
    Single quotes support only `\\'`. A closing quote must end the word. `\\xHH` is one byte of UTF-8, as
    Redis writes it. Invalid bytes become surrogates (`surrogateescape`).

    Raises:
        ValueError: a quote is not closed, or text follows a closing quote.
    """
    return _split(line, lambda data: data.decode("utf-8", "surrogateescape").translate(LONE_BYTES))


def split_bytes(line: bytes) -> list[bytes]:
    """As `split_words`, for words that may hold any bytes."""

    def as_text(data: bytes) -> str:
        return data.decode("ascii", "surrogateescape")

    return [word.encode("ascii", "surrogateescape") for word in _split(as_text(line), as_text)]


def _split(line: str, decode: Callable[[bytes], str]) -> list[str]:
    words: list[str] = []
    at = 0
    while True:
        while at < len(line) and line[at] in BLANKS:
            at += 1
        if at >= len(line) or (line[at] == "#" and not words):
            return words
        word, at = _word(line, at, decode)
        words.append(word)


ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t", "b": "\b", "a": "\a"}
_ESCAPED_BYTES: Final = re.compile(r"(?:\\x[0-9a-fA-F]{2})+")
# Up to 0.6.0, a rewrite wrote the unprintable characters of Latin-1 as one `\xHH` each. None of those bytes
# can begin a character of UTF-8, so both spellings can be read. Such a byte itself is written as `\XHH`.
LONE_BYTES: Final = {0xDC00 + byte: byte for byte in range(0x80, 0x100) if not chr(byte).isprintable()}
_LONE_BYTE: Final = re.compile(r"\\X([89a][0-9a-f])")


def _word(line: str, at: int, decode: Callable[[bytes], str]) -> tuple[str, int]:
    out: list[str] = []
    while at < len(line) and line[at] not in _WORD_ENDS:
        char = line[at]
        if char not in "\"'":
            out.append(char)
            at += 1
            continue
        at = _quoted(line, at, out, decode)
        if at < len(line) and line[at] not in BLANKS:
            raise ValueError("text follows a closing quote")
        break
    return "".join(out), at


def _quoted(line: str, at: int, out: list[str], decode: Callable[[bytes], str]) -> int:
    mark = line[at]
    at += 1
    while at < len(line):
        char = line[at]
        if char == mark:
            return at + 1
        if char == "\\" and at + 1 < len(line) and (mark == '"' or line[at + 1] == "'"):
            follow = line[at + 1]
            if escaped := _ESCAPED_BYTES.match(line, at):
                out.append(decode(bytes.fromhex(escaped[0].replace("\\x", ""))))
                at = escaped.end()
            elif lone := _LONE_BYTE.match(line, at):
                out.append(chr(0xDC00 + int(lone[1], 16)))
                at = lone.end()
            else:
                out.append(ESCAPES.get(follow, follow))
                at += 2
            continue
        out.append(char)
        at += 1
    raise ValueError("unbalanced quotes")
