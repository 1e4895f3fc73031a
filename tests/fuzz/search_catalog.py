"""Index definitions from a file, and a query from another member. Neither has passed the FT parsers."""

from __future__ import annotations

import contextlib
import random

import msgspec

from node.engine.requests.reply import CommandError
from node.search.catalog import Definition, encode
from node.search.query import And, Knn, Not, NumericRange, Query, TagMatch, TextMatch, VectorRange
from node.search.schema import NumericField, Schema, TagField, TextField, VectorField
from node.search_hooks import search_service
from tests.fuzz.target import HASH_KEY, Alone, Target, must

BETWEEN = b"\r\n\r\n"
ODD_NUMBERS = (-1, 0, 1, 2, 3, 4, 1 << 31, 1 << 62, -(1 << 62))


class SearchCatalog(Target):
    """Both are used or refused with an error, and nothing crashes."""

    name = "search_catalog"
    words = (b"\x00", b"\xff", b"\xc0", b"\x90", b"\xc4\x00", b"\xcf" + b"\xff" * 8, b"JSON", b"FLAT")

    def __init__(self) -> None:
        self.renew()

    def renew(self) -> None:
        self._ours = Alone(hash_key=HASH_KEY)
        self._ours.session.feed(b"HSET a f 12345678\r\nHSET b f 87654321\r\n")

    def generate(self, chance: random.Random) -> bytes:
        def near(valid: int) -> int:
            return chance.choice(ODD_NUMBERS) if chance.random() < 0.1 else valid

        vector = VectorField(
            identifier=b"f", name=b"v", algorithm=chance.choice(("HNSW", "FLAT")), metric="L2",
            dimensions=near(2), m=near(16), ef_construction=near(20),
        )  # fmt: skip
        others = (kind(identifier=b"f", name=b"f") for kind in (TagField, NumericField, TextField))
        schema = msgspec.msgpack.encode(Schema(name=b"i", fields=(*others, vector)))
        definition = Definition(near(0), b"i", schema, b"")
        filters = (
            Not(TagMatch(near(0), (b"x",))),
            NumericRange(near(1), 0, 1e9),
            TextMatch(near(2), b"1", True),
        )
        query = Query(
            And(filters[: near(3)]),
            chance.choice((None, Knn(near(3), near(2), near(10)), VectorRange(near(3), near(9), near(0)))),
            b"12345678"[: near(8)],
            near(2),
            near(1),
        )
        return encode({definition.key: definition}) + BETWEEN + msgspec.msgpack.encode(query)

    def run(self, data: bytes) -> None:
        catalog, _, rest = data.partition(BETWEEN)
        service = search_service(self._ours.engine)
        service.load(catalog)
        try:
            query = msgspec.msgpack.decode(rest, type=Query)
        except msgspec.DecodeError, ValueError:
            return
        for index in service.indexes.built.values():
            with contextlib.suppress(CommandError):
                must(all(step < 100_000 for step, _ in enumerate(index.search(query))), "an endless search")
