"""Reads a JSON document one level and one page at a time. Values keep their spelling."""

from __future__ import annotations

import re
from typing import Final

from client.text import plain
from console.authentication import HttpRefusal, Json
from console.data_connection import DataConnection, as_bytes, as_int, as_list, bytes_argument, number_argument
from console.text import CELL_BYTES_MAX, cell, text_of

JSON_TYPE: Final = "ReJSON-RL"
PAGE_CHILDREN: Final = 50
LISTED_MEMBERS_MAX: Final = 10_000  # JSON.OBJKEYS has no pages
CONTAINERS: Final = (b"object", b"array")
_STRING: Final = rb'"(?:[^"\\]|\\.)*"'
_PATH: Final = re.compile(rb"\$(?:\[(?:\d+|%b)\])*" % _STRING, re.DOTALL)
_SCALAR: Final = re.compile(rb"%b|[^,\[\]]+" % _STRING, re.DOTALL)


def path_argument(arguments: Json, name: str) -> bytes:
    """A path to one value. Wildcards and filters are refused, because their work has no useful bound."""
    path = bytes_argument(arguments, name, "$")
    if not _PATH.fullmatch(path):
        raise HttpRefusal(400, f'{name} must consist of names and indexes, such as $["items"][0]')
    return path


def _quoted(name: bytes) -> bytes:
    return b'"%b"' % re.sub(rb'["\\\x00-\x1f]', lambda found: b"\\u%04x" % found[0][0], name)


async def json_children(node: DataConnection, key: bytes, arguments: Json) -> Json:
    """One page of the children of the value at `path`. A scalar has itself as its only row.

    Args:
        arguments: `path`, `at` (the first child's position), and `match` (one member's name).
    """
    path, start = path_argument(arguments, "path"), number_argument(arguments, "at")
    kinds = as_list(await node.ask("JSON.TYPE", key, path))
    if not kinds:
        raise HttpRefusal(404, f"the document has nothing at {plain(path)}")
    if kinds[0] not in CONTAINERS:
        (memory,) = as_list(await node.ask("JSON.DEBUG", "MEMORY", key, path))
        text = await node.ask("JSON.GET", key, path) if as_int(memory) <= CELL_BYTES_MAX else None
        value = None if text is None else as_bytes(text)[1:-1]
        return {"rows": [_row(path, path, as_bytes(kinds[0]), as_int(memory), value)], "next": ""}
    is_array = kinds[0] == b"array"
    length = sum(
        map(as_int, as_list(await node.ask("JSON.ARRLEN" if is_array else "JSON.OBJLEN", key, path)))
    )
    end = min(length, start + PAGE_CHILDREN)
    page: Json = {"kind": as_bytes(kinds[0]).decode(), "length": length, "rows": [], "next": ""}
    if is_array:
        names = [b"%d" % index for index in range(start, end)]
    elif wanted := bytes_argument(arguments, "match", ""):
        exists = as_list(await node.ask("JSON.TYPE", key, b"%b[%b]" % (path, _quoted(wanted))))
        names, end = [wanted] * len(exists), length
    elif length > LISTED_MEMBERS_MAX:
        return page | {"unlisted": True}
    else:
        listed = as_list(await node.ask("JSON.OBJKEYS", key, path))
        names = [as_bytes(name) for each in listed for name in as_list(each)[start:end]]
    if not names:
        return page
    steps = names if is_array else [_quoted(name) for name in names]
    # A slice walks the array once, where a union walks it for each index.
    selector = b"%b[%b]" % (path, b"%d:%d" % (start, end) if is_array else b",".join(steps))
    kinds = as_list(await node.ask("JSON.TYPE", key, selector))
    sizes = [as_int(each) for each in as_list(await node.ask("JSON.DEBUG", "MEMORY", key, selector))]
    if not len(kinds) == len(sizes) == len(names):
        raise HttpRefusal(409, "the document has just changed: reload it")
    small = [at for at, kind in enumerate(kinds) if kind not in CONTAINERS and sizes[at] <= CELL_BYTES_MAX]
    if len(small) < len(names):
        selector = b"%b[%b]" % (path, b",".join(steps[at] for at in small))
    texts = _SCALAR.findall(as_bytes(await node.ask("JSON.GET", key, selector))) if small else []
    if len(texts) != len(small):
        raise HttpRefusal(409, "the document has just changed: reload it")
    values = dict(zip(small, texts, strict=True))
    rows = [
        _row(name, b"%b[%b]" % (path, steps[at]), as_bytes(kinds[at]), sizes[at], values.get(at))
        for at, name in enumerate(names)
    ]
    return page | {"rows": rows, "next": str(end) if end < length else ""}


def _row(name: bytes, path: bytes, kind: bytes, memory_bytes: int, value: bytes | None) -> Json:
    return {
        "name": plain(name), "path": text_of(path), "kind": kind.decode(), "bytes": memory_bytes,
        "value": None if value is None else cell(value),
    }  # fmt: skip
