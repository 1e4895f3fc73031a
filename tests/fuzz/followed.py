"""The stream of a followed source."""

from __future__ import annotations

import random
import zlib
from collections.abc import Sequence

from node.engine.requests.followed_stream import CannotFollow, applying_session
from node.engine.structures.whole_databases import home_of
from node.follow.names import UNCHANGED, Names
from node.follow.slot_set import ALL_SLOTS
from node.follow.source_map import Report
from node.follow.stream_rules import FollowedStream
from tests.fuzz.blocks import cut
from tests.fuzz.grammar import encode
from tests.fuzz.peers import Replica
from tests.fuzz.target import must, value_commands

EVERY_OTHER_SLOT = ALL_SLOTS // 3
NAMES = (
    UNCHANGED,
    Names(target_whole=frozenset({0, 2, 4})),
    Names(source_whole=frozenset({0, 1})),
    Names(frozenset({1}), frozenset({2}), must_stay=True),
)


class Followed(Replica):
    """However the stream is cut, the filter gives the same commands, and they apply without a crash."""

    name = "followed"

    def generate(self, chance: random.Random) -> bytes:
        stored = encode([[b"SELECT", b"0"], *value_commands(chance, b"{db%d}:k" % chance.randrange(3))])
        return stored * (chance.random() < 0.3) + super().generate(chance)

    def run(self, data: bytes) -> None:
        if self._LONG.search(data):
            data = self._FAR.sub(lambda found: b"x" * len(found[0]), data)
        self._ours.engine.set_limits(bulk_len_max=1 << 20)
        commands, offset = self._filtered([data])
        must((commands, offset) == self._filtered(cut(data, zlib.crc32(data))), "the cut made a difference")
        must(offset <= len(data), f"offset {offset} after {len(data)} bytes")
        self._ours.engine.effects.activate()
        must(applying_session(self._ours.engine).feed(commands) == b"", "a follower answered its source")
        must(not self._ours.errors, self._ours.errors)

    def _filtered(self, pieces: Sequence[bytes]) -> tuple[bytes, int]:
        names = NAMES[zlib.crc32(b"".join(pieces)) % len(NAMES)]
        slots = EVERY_OTHER_SLOT | 1 << home_of(0) | 1 << home_of(1) | 1 << home_of(2)
        stream = FollowedStream(self._ours.engine, Report(), slots, lambda: slots, 0, 0, names=names)
        for piece in pieces:
            stream.filter.feed(piece)
            try:
                stream.filter.advance(1 << 60)
            except CannotFollow:
                break
        return stream.filter.take(), stream.filter.offset
