"""The AOF's manifest, which lists the files that make up the data, in order. The format is Redis's:

    file appendonly.aof.3.base.rdb seq 3 type b      the base: all data at one moment
    file appendonly.aof.2.incr.aof seq 2 type h      an outdated file, to be deleted
    file appendonly.aof.3.incr.aof seq 3 type i      an increment: the changes since

The manifest is replaced atomically, so it always describes a consistent log.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from node.config.config_file import split_words
from node.config.config_text import as_word
from node.snapshots.disk import Files, FreshFile

BYTES_MAX: Final = 64 << 20  # up to 0.6.0, each failed rewrite added a line: 1 MB a day
_BASE, _HISTORY, _INCREMENT = "b", "h", "i"


class BadLogManifest(ValueError):
    """The manifest is invalid. The text names the line and the reason."""


@dataclass(frozen=True, slots=True)
class LogFile:
    """One file of the log. `number` is its sequence number among the files of its kind."""

    name: str
    number: int


@dataclass(frozen=True, slots=True)
class LogManifest:
    """The files of a log.

    Attributes:
        base: the initial data; None if the log starts empty.
        increments: the changes since the base, in order.
        outdated: the files to delete.
    """

    base: LogFile | None = None
    increments: tuple[LogFile, ...] = ()
    outdated: tuple[LogFile, ...] = ()

    @classmethod
    def parse(cls, text: str) -> LogManifest:
        """Parses a manifest. Raises BadLogManifest if it is invalid."""
        base: LogFile | None = None
        increments: list[LogFile] = []
        outdated: list[LogFile] = []
        for number, line in enumerate(text.split("\n"), start=1):
            if not line.strip() or line.startswith("#"):
                continue
            try:
                words = split_words(line)
                pairs = dict(zip((word.lower() for word in words[::2]), words[1::2], strict=True))
                file = LogFile(pairs["file"], int(pairs["seq"]))
                kind = pairs["type"]
            except (ValueError, KeyError) as error:
                raise BadLogManifest(f"line {number} is no `file NAME seq NUMBER type LETTER`") from error
            if "/" in file.name or file.name in ("", ".", "..") or file.number < 1:
                raise BadLogManifest(f"line {number} names no file of this directory")
            if kind == _BASE and base is None:
                base = file
            elif kind == _INCREMENT and (not increments or file.number > increments[-1].number):
                increments.append(file)
            elif kind == _HISTORY:
                outdated.append(file)
            else:
                raise BadLogManifest(
                    f"line {number} has a second base, an increment out of turn or an unknown type"
                )
        if base is None and not increments:
            raise BadLogManifest("it names no base and no increment, so it has lost its content")
        return cls(base, tuple(increments), tuple(outdated))

    @classmethod
    def read(cls, files: Files, path: Path) -> LogManifest | None:
        """Reads a manifest file; None if there is none. Blocks.

        Raises:
            OSError, BadLogManifest: it is unreadable or invalid.
        """
        size_bytes = files.size(path)
        if size_bytes is None:
            return None
        try:
            return cls.parse(files.content(path, min(size_bytes, BYTES_MAX)).decode())
        except UnicodeDecodeError as error:
            raise BadLogManifest(f"byte {error.start} is not UTF-8 text") from error

    def text(self) -> str:
        """The file's content."""
        rows = [(self.base, _BASE)] if self.base is not None else []
        rows += [(file, _HISTORY) for file in self.outdated]
        rows += [(file, _INCREMENT) for file in self.increments]
        lines = []
        for file, kind in rows:
            lines.append(f"file {as_word(file.name)} seq {file.number} type {kind}\n")
        return "".join(lines)

    def files(self) -> Iterator[LogFile]:
        """The files to load, in order."""
        if self.base is not None:
            yield self.base
        yield from self.increments

    def next_base(self, name: str, form: str = "rdb") -> LogFile:
        """The next base file. `name` is the prefix of all file names [appendfilename]."""
        number = 1 + max((file.number for file in (self.base, *self.outdated) if file is not None), default=0)
        return LogFile(f"{name}.{number}.base.{form}", number)

    def next_increment(self, name: str) -> LogFile:
        """The name of the next increment."""
        number = 1 + max((file.number for file in (*self.increments, *self.outdated)), default=0)
        return LogFile(f"{name}.{number}.incr.aof", number)

    def with_increment(self, increment: LogFile) -> LogManifest:
        """This manifest with one more increment."""
        return replace(self, increments=(*self.increments, increment))

    def rebased(self, base: LogFile, increment: LogFile) -> LogManifest:
        """A manifest of only `base` and `increment`, which lists all other files as outdated."""
        before = tuple(file for file in self.files() if file != increment)
        return LogManifest(base, (increment,), (*self.outdated, *before))

    def tidied(self) -> LogManifest:
        """This manifest without the outdated files."""
        return replace(self, outdated=())

    def write(self, files: Files, path: Path, like: Path | None = None) -> None:
        """Durably replaces the manifest file. The files that it lists must already exist.

        Args:
            like: the file whose owner and mode it gets, if not the old manifest.

        Raises:
            OSError: the disk is full or broken. The old manifest is unchanged.
        """
        file = FreshFile(files, path, like=like or path)
        try:
            file.write([self.text().encode()])
            file.finish()
        finally:
            file.discard()
