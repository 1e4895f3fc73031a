"""Random documents, paths and writes, compared with Python's json module and a model of the commands."""

from __future__ import annotations

import copy
import json
import random
import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from tests.fuzz.json_documents import NAMES, random_value
from tests.support.oracle import Ours

Place = tuple[Any, Any]  # a container, and a name or index in it
Step = Callable[[Place], list[Place]]

NUMBER = re.compile(rb"\d[\d.]*(e[+-]?\d+)?")
INTEGERS = st.integers(-(2**63), 2**64 - 1)  # others become doubles
VALUES = st.recursive(
    st.none() | st.booleans() | INTEGERS | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=12,
)


@pytest.fixture(scope="module")
def node() -> Ours:
    return Ours()


def text(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def get(node: Ours, *words: bytes) -> bytes:
    reply = node.value(b"JSON.GET", b"k", *words)
    assert isinstance(reply, bytes), (words, reply)
    return reply


@pytest.mark.extended
@settings(max_examples=60, deadline=None)
@given(value=VALUES, escaped=st.booleans())
def test_a_document_is_printed_as_python_prints_it(node: Ours, value: object, escaped: bool) -> None:
    node.call(b"JSON.SET", b"k", b"$", json.dumps(value, ensure_ascii=escaped, indent="\t").encode())
    assert text(json.loads(get(node))) == text(value)
    pretty = get(node, b"INDENT", b"  ", b"NEWLINE", b"\n", b"SPACE", b" ")
    # Python pads an exponent, and begins to write one sooner.
    assert text(json.loads(pretty)) == text(value)
    expected = json.dumps(value, indent=2, ensure_ascii=False).encode()
    assert NUMBER.sub(b"0", pretty) == NUMBER.sub(b"0", expected)


def at(place: Place) -> Any:
    return place[0][place[1]]


def children(place: Place) -> list[Place]:
    value = at(place)
    keys = range(len(value)) if isinstance(value, list) else value if isinstance(value, dict) else ()
    return [(value, key) for key in keys]


def elements(place: Place) -> list[Place]:
    return children(place) if isinstance(at(place), list) else []


def subtree(place: Place) -> Iterator[Place]:
    yield place
    for child in children(place):
        yield from subtree(child)


def unique(places: list[Place]) -> list[Place]:
    return list({(id(place[0]), place[1]): place for place in places}.values())


def is_number(value: object) -> bool:
    return type(value) in (int, float)


def random_selector(chance: random.Random) -> tuple[str, Step]:
    name, index = chance.choice(NAMES), chance.randrange(-3, 3)
    cut = [chance.choice((None, -9, -2, -1, 1, 2, 9)) for _ in range(3)]

    def passing(place: Place) -> list[Place]:
        return [
            each
            for each in children(place)
            if (is_number(at(each)) and at(each) > index) or (isinstance(at(each), dict) and name in at(each))
        ]

    choices: list[tuple[str, Step]] = [
        (repr(name), lambda place: [each for each in children(place) if each[1] == name]),
        (str(index), lambda place: elements(place)[index:][:1]),
        (":".join(str(each or "") for each in cut), lambda place: elements(place)[slice(*cut)]),
        (f"?(@ > {index} || @[{name!r}])", passing),
        ("*", children),
    ]
    return chance.choice(choices)


def random_path(chance: random.Random, root: Place) -> tuple[str, list[Place]]:
    path, places = "$", [root]
    for _ in range(chance.choice((1, 1, 2, 3))):
        if chance.random() < 0.4:
            path += ".."
            places = [
                each for place in places for each in subtree(place) if isinstance(at(each), list | dict)
            ]
        union = [random_selector(chance) for _ in range(chance.choice((1, 2, 3)))]
        path += f"[{','.join(written for written, _ in union)}]"
        places = [each for place in places for _, step in union for each in step(place)]
    return path, places


def merged(target: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return copy.deepcopy(patch)
    result = dict(target) if isinstance(target, dict) else {}
    for name, change in patch.items():
        if change is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), change)
    return result


def inner_pairs(target: Any, patch: Any) -> Iterator[tuple[Place, Any]]:
    """The places within the target for which the patch has a value, and that value."""
    if isinstance(target, dict) and isinstance(patch, dict):
        for name in target.keys() & patch.keys():
            yield (target, name), patch[name]
            yield from inner_pairs(target[name], patch[name])


def may_collide(places: list[Place], patch: Any) -> bool:
    """Whether the patch for one match may have a value for another."""
    matched = {(id(container), key) for container, key in places}
    pairs = [pair for place in places for pair in inner_pairs(at(place), patch)]
    if any(value is not None and (id(place[0]), place[1]) in matched for place, value in pairs):
        return True

    everywhere = [*pairs, *((place, patch) for place in places)]
    return any(isinstance(at(place), list) and isinstance(value, list) for place, value in everywhere)


def write(name: str, places: list[Place], new: Any) -> list[bytes]:  # noqa: C901 (a table)
    """Changes the model, and returns the command's arguments after the path."""
    if name == "MERGE":  # an inner match has fewer values, and goes first
        places = sorted(places, key=lambda place: len(list(subtree(place))))
    if name == "DEL":
        places = sorted(places, key=lambda place: -place[1] if isinstance(place[1], int) else 0)
    for container, key, old in [(*place, at(place)) for place in places]:
        match name, old:
            case "DEL", _:
                del container[key]
            case "MERGE", _:
                container[key] = merged(old, new)
            case "SET" | "MSET", _:
                container[key] = copy.deepcopy(new)
            case "CLEAR", list() | dict():
                container[key] = type(old)()
            case "CLEAR", _ if is_number(old) and old:
                container[key] = 0
            case "TOGGLE", bool():
                container[key] = not old
            case "NUMINCRBY", _ if is_number(old):
                container[key] += 95
            case "STRAPPEND", str():
                container[key] += "s" * 60
            case "ARRAPPEND", list():
                old.extend([copy.deepcopy(new), 1])
            case "ARRINSERT", list():
                old.insert(-1, copy.deepcopy(new))
            case "ARRPOP", list():
                del old[:1]
            case "ARRTRIM", list():
                old[:] = old[1:3]
    return [text(new) if word == "NEW" else word.encode() for word in WRITES[name].split()]


WRITES = {
    "SET": "NEW",
    "MSET": "NEW",
    "MERGE": "NEW",
    "DEL": "",
    "CLEAR": "",
    "TOGGLE": "",
    "NUMINCRBY": "95",
    "ARRAPPEND": "NEW 1",
    "ARRINSERT": "-1 NEW",
    "ARRPOP": "0",
    "ARRTRIM": "1 2",
    "STRAPPEND": json.dumps("s" * 60),
}


@pytest.mark.parametrize("name", WRITES)
def test_a_write_changes_exactly_the_values_that_its_path_selects(node: Ours, name: str) -> None:
    chance, changed = random.Random(name), 0
    for _ in range(300):
        root = ([random_value(chance, 3)], 0)
        before = text(at(root))
        path, places = random_path(chance, root)
        node.call(b"JSON.SET", b"k", b"$", before)
        assert get(node, path.encode()) == text([at(place) for place in places]), (path, before)
        may_insert = name in ("SET", "MSET", "MERGE") and path.endswith("']") and not places
        has_empty = name == "ARRINSERT" and any(at(place) == [] for place in places)  # it has no index -1
        if may_insert or has_empty:
            continue
        new = random_value(chance, chance.randrange(3))
        may_be_refused = name == "MERGE" and may_collide(places, new)
        arguments = write(name, unique(places), new)
        reply = node.call(f"JSON.{name}".encode(), b"k", path.encode(), *arguments)
        if may_be_refused and reply.startswith(b"-ERR the patch for one match"):
            assert get(node) == before
            continue
        if name == "DEL" and places and not at(root):
            assert node.value(b"EXISTS", b"k") == 0
            continue
        assert get(node) == text(at(root)), (path, arguments, before)
        changed += get(node) != before
        edited = digest(node.engine.keyspace)
        node.call(b"JSON.SET", b"k", b"$", text(at(root)))
        assert digest(node.engine.keyspace) == edited, "an edited document is stored like a parsed one"
    assert changed >= 10
    assert not audit(node.engine.keyspace)
