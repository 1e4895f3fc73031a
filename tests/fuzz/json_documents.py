"""Fuzzes the JSON parser, paths and edits. Python's json module decides which texts are valid."""

from __future__ import annotations

import json
import math
import random
import zlib

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from tests.fuzz.blocks import fed
from tests.fuzz.grammar import encode
from tests.fuzz.target import HASH_KEY, Alone, Target, must
from tests.support.protocol import split_replies

NAMES = ("a", "b", "c", "n" * 130)
STEPS = (
    *(b".a", b".b", b".*", b"..*", b"..a", b"[0]", b"[-1]", b"[*]", b"[1:]", b"[::-2]", b"[0,0,'a']"),
    *(b'["\\u0061"]', b"[?(@.a)]", b"[?(@>1||!(@.b=='s'))]", b"[?(@==$.a&&@[0]!=null)]", b"[?@..c]"),
)
# P is the path and V the value.
COMMANDS = (
    *(b"SET P V", b"SET P V NX", b"MSET P V k P V", b"MERGE P V", b"DEL P", b"CLEAR P", b"TOGGLE P"),
    *(b"NUMINCRBY P V", b"NUMMULTBY P 1e200", b"STRAPPEND P V", b"ARRAPPEND P V V", b"ARRINSERT P -1 V"),
    *(b"ARRPOP P 1", b"ARRTRIM P 1 -2", b"ARRINDEX P V", b"OBJKEYS P", b"RESP P", b"GET INDENT _ P P"),
)


def random_value(chance: random.Random, depth: int) -> object:
    """Has few different names, and sizes around the limits of the short and the inline form."""
    if depth == 0 or chance.random() < 0.15:
        string = "s" * chance.choice((0, 1, 1, 67, 68, 127, 128, 250, 4000))
        return chance.choice((None, True, False, chance.randrange(-3, 9), 1.5, string, string, '"\n'))
    items = [random_value(chance, depth - 1) for _ in range(chance.randrange(6))]
    return items if chance.random() < 0.5 else {chance.choice(NAMES): item for item in items}


def _number(text: str) -> list[str]:
    if not math.isfinite(float(text)) or len(text) > 1100:
        raise ValueError(text)
    is_integer = text.removeprefix("-").isdigit() and text != "-0" and -(2**63) <= int(text) < 2**64
    return ["number", text if is_integer else repr(float(text))]


def _encoded(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False).encode()  # fails for a lone surrogate


def _normalized(text: str) -> bytes | None:
    """None if we must refuse the text."""
    try:
        _encoded(json.loads(text, object_pairs_hook=list))  # with the values of duplicate names
        return _encoded(json.loads(text, parse_float=_number, parse_int=_number, parse_constant=_number))
    except ValueError:
        return None


class Json(Target):
    """An input has three lines: a path, a value and a document."""

    name = "json"
    words = (*STEPS, b"{", b"}", b"[", b"]", b'"a":1,', b"\\ud83d", b"\\ude00", b"\\", b"e308", b"-0.", b" ")

    def __init__(self) -> None:
        self._ours = Alone("json.max-document-size=1mb", hash_key=HASH_KEY)

    def generate(self, chance: random.Random) -> bytes:
        path = chance.choice((b"$", b"")) + b"".join(chance.choices(STEPS, k=chance.randrange(4)))
        return b"\n".join(
            [path, *(_encoded(random_value(chance, each)) for each in (chance.randrange(3), 3))]
        )

    def run(self, data: bytes) -> None:
        ours, seed = self._ours, zlib.crc32(data)
        path, value, document = (data + b"\n\n").split(b"\n", 2)
        ours.call(b"JSON.SET", b"k", b"$", b'{"a":[1,{"b":"s"}]}')
        reply = self._call([b"JSON.SET", b"k", b"$", document.rstrip(b"\n")])
        if document.isascii() and not reply.startswith(b"-LIMIT"):
            stored = _normalized(self._text().decode()) if reply == b"+OK\r\n" else None
            must(stored == _normalized(document.decode()), f"Python disagrees with {reply!r}")
        ours.session.set_protocol(2 + seed % 2)
        for command in random.Random(seed).sample(COMMANDS, 3):
            name, *words = [{b"P": path, b"V": value}.get(word, word) for word in command.split()]
            before = self._text()
            reply = self._call([b"JSON." + name, b"k", *words])
            must(not reply.startswith(b"-") or self._text() == before, f"{reply!r} changed the document")
        if text := self._text():
            edited = digest(ours.engine.keyspace)
            must(ours.call(b"JSON.SET", b"k", b"$", text) == b"+OK\r\n", "our own text is refused")
            must(digest(ours.engine.keyspace) == edited, "an edited document differs from its parsed text")
        ours.engine.keyspace.free_some(10_000)
        if seed % 64 == 0:
            wrong = audit(ours.engine.keyspace)
            must(not wrong, wrong)

    def _call(self, words: list[bytes]) -> bytes:
        with fed(encode([words])) as block:
            (reply,) = split_replies(self._ours.session.feed(block))
        must(not self._ours.errors, self._ours.errors)
        return reply

    def _text(self) -> bytes:
        text = self._ours.value(b"JSON.GET", b"k")
        return text if isinstance(text, bytes) else b""
