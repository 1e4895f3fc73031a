"""Real values of several types for a benchmark, from files."""

import json
import random
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final, cast

from bench.harness.traces import BadTrace
from client.resp import ProtocolError, ReplyParser, encode_bulk

SOURCE_HELP: Final = (
    "FILE: each line as a string; hashes:FILE or json:FILE: each line is a JSON object, which becomes a hash"
    " or a document; commands:FILE: writes in RESP, with those of one key together; DIR: its HTML pages"
)


class Value:
    """The commands that store a value, each without its key.

    Attributes:
        words: of the first command.
        key_bytes: shorter keys are padded to this length.
    """

    def __init__(self, *commands: Sequence[bytes], key_bytes: int = 0) -> None:
        self.words, self.key_bytes = commands[0], key_bytes
        self.size_bytes = sum(len(word) for words in commands for word in words[1:])
        self._around_key = [
            (b"*%d\r\n%b" % (len(rest) + 2, encode_bulk(name)), b"".join(map(encode_bulk, rest)))
            for name, *rest in commands
        ]

    def padded(self, key: bytes) -> bytes:
        return key.ljust(self.key_bytes, b"k")

    def writes(self, key: bytes) -> list[bytes]:
        return [head + encode_bulk(key) + tail for head, tail in self._around_key]


def string(text: bytes) -> Value:
    return Value((b"SET", text))


def _lines(path: Path) -> Iterator[bytes]:
    return filter(None, path.read_bytes().splitlines())


def _strings(path: Path) -> Iterator[Value]:
    return map(string, map(Path.read_bytes, sorted(path.rglob("*.html"))) if path.is_dir() else _lines(path))


def _hashes(path: Path) -> Iterator[Value]:
    for record in map(json.loads, _lines(path)):
        if not isinstance(record, dict) or not record:
            raise ValueError("each line must be a JSON object with a member")
        words = (
            word if isinstance(word, str) else json.dumps(word) for pair in record.items() for word in pair
        )
        yield Value((b"HSET", *map(str.encode, words)))


def _documents(path: Path) -> Iterator[Value]:
    return (Value((b"JSON.SET", b"$", line)) for line in _lines(path))


def _commands(path: Path) -> Iterator[Value]:
    commands = ReplyParser().feed(path.read_bytes())
    if not all(isinstance(words, list) and len(words) > 2 for words in commands):
        raise ValueError("each command must have a key and a value")
    for key, group in groupby(cast("list[list[bytes]]", commands), lambda words: words[1]):
        yield Value(*((name, *rest) for name, _, *rest in group), key_bytes=len(key))


_READERS: Final[dict[str, Callable[[Path], Iterator[Value]]]] = {
    "hashes:": _hashes,
    "json:": _documents,
    "commands:": _commands,
    "": _strings,
}


def read_values(source: str) -> tuple[str, list[Value]]:
    """The name of a source as in SOURCE_HELP, and its values in a fixed random order. Raises BadTrace."""
    form = next(filter(source.startswith, _READERS))
    path = Path(source.removeprefix(form))
    try:
        values = list(_READERS[form](path))
    except (OSError, ValueError, ProtocolError) as error:
        raise BadTrace(f"cannot read {path}: {error}") from None
    if not values:
        raise BadTrace(f"{path} has no records")
    random.Random(1).shuffle(values)
    return form + path.name, values
