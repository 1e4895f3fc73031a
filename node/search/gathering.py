"""The messages of a search across shards, and the rules for a complete result. No I/O.

Each shard reports the slots that it owned from the start to the end of its work. A result is complete if
these cover every slot exactly once. Otherwise a slot has moved, and all shards are asked again.
In a whole database, only its one slot counts.

A slot that moves key by key has keys on two shards. Its target is asked again after its source has answered,
so a key on its way can be found twice, but is not missed.

Never rename a field of a message, and give a new field a default.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterable, Mapping
from typing import Final, Literal

import msgspec

from foundation.slots import SLOT_COUNT
from node.engine.requests.queries import CountedList
from node.engine.structures.whole_databases import home_of
from node.follow.slot_set import SlotSet, from_ranges, union
from node.search.query import Hit, IndexStats, Query, ShardResult, WordStatistics

HITS_PER_STEP: Final = 500
HIT_BYTES: Final = 512  # what Python's objects take for a hit, and for each of its values
VALUE_BYTES: Final = 96
FOLLOW_UPS_MAX: Final = 3  # shards that send keys to each other would be asked in turn forever

type Action = Literal["search", "stats", "delete", "words", "tags"]


class ShardRequest(msgspec.Struct, frozen=True):
    """`database`, `name` and `id` are those of the Definition. A `timeout_ms` of 0 means no limit.

    "words" asks for the query's WordStatistics, and "tags" for the tags of `query.sort_by`, as keys of hits.
    `whole`: the asking node takes the database for a whole one.
    """

    action: Action
    database: int
    name: bytes
    id: bytes
    query: Query = Query()
    timeout_ms: int = 0
    partial: bool = False
    whole: bool = False

    @property
    def slots(self) -> range:
        """The slots that can have keys of the index."""
        if not self.whole:
            return range(SLOT_COUNT)
        home = home_of(self.database)
        return range(home, home + 1)

    def concerned(self, ranges: Iterable[tuple[int, int]]) -> tuple[tuple[int, int], ...]:
        """The parts of these ranges that are in `slots`."""
        if not self.whole:
            return tuple(ranges)
        home = home_of(self.database)
        return tuple((home, home) for first, last in ranges if first <= home <= last)


class ShardAnswer(msgspec.Struct):
    """Attributes:
    ranges: the slots that the answer covers, both ends included.
    targets: the shards to which this one is moving single keys.
    hits: empty on the wire, where `packed` carries them in pieces that are quick to decode.
    """

    ranges: tuple[tuple[int, int], ...]
    targets: tuple[str, ...] = ()
    total: int = 0
    hits: list[Hit] = msgspec.field(default_factory=list)
    packed: list[bytes] = msgspec.field(default_factory=list)
    stats: IndexStats = IndexStats()
    words: WordStatistics = WordStatistics()


_REQUEST: Final = msgspec.msgpack.Decoder(ShardRequest)
_ANSWER: Final = msgspec.msgpack.Decoder(ShardAnswer)
_HITS: Final = msgspec.msgpack.Decoder(list[Hit])


def encode_request(request: ShardRequest) -> bytes:
    """The bytes that `decode_request` reads."""
    return msgspec.msgpack.encode(request)


def decode_request(data: bytes) -> ShardRequest:
    """Raises msgspec.DecodeError, ValueError or RecursionError if this version cannot read it."""
    return _REQUEST.decode(data)


def pack(answer: ShardAnswer) -> Generator[None, None, bytes]:
    """Encodes an answer in steps, and consumes its hits."""
    while answer.hits:
        answer.packed.append(msgspec.msgpack.encode(answer.hits[-HITS_PER_STEP:]))
        del answer.hits[-HITS_PER_STEP:]
        if answer.hits:
            yield
    return msgspec.msgpack.encode(answer)


def unpack(data: bytes) -> Generator[None, None, ShardAnswer]:
    """The inverse of `pack`. Raises msgspec.DecodeError, or CommandError if the hits have no room."""
    answer = _ANSWER.decode(data)
    hits: CountedList[Hit] = CountedList()
    hits.extend(answer.hits)
    answer.hits = hits
    while answer.packed:
        hits.memory.add(len(answer.packed[-1]))
        piece = _HITS.decode(answer.packed.pop())
        hits.memory.add(sum(HIT_BYTES + VALUE_BYTES * len(hit[3]) for hit in piece))
        hits += piece
        if answer.packed:
            yield
    return answer


class Gathering:
    """Collects the answers to one request, in rounds."""

    def __init__(self) -> None:
        self._answers: dict[str, ShardAnswer] = {}
        self._due: set[str] = set()
        self._follow_ups = 0

    @property
    def answers(self) -> list[ShardAnswer]:
        """In the order of their slots."""
        return sorted(self._answers.values(), key=lambda answer: answer.ranges)

    def unanswered(self, owners: Iterable[str]) -> list[str]:
        """The shards to ask in the next round. `owners` are those with slots."""
        return sorted({*owners}.difference(self._answers) | self._due)

    def record(self, answers: Mapping[str, ShardAnswer]) -> None:
        """Takes the answers of one round."""
        self._answers.update(answers)
        self._due.difference_update(answers)
        if targets := {target for answer in answers.values() for target in answer.targets}:
            self._follow_ups += 1
            self._due |= targets if self._follow_ups <= FOLLOW_UPS_MAX else targets.difference(self._answers)

    def covers(self, slots: SlotSet) -> bool:
        """Whether each of these slots is in exactly one answer."""
        claims = [from_ranges(answer.ranges) for answer in self._answers.values()]
        claimed = union(claims)
        return not slots & ~claimed and claimed == sum(claims)

    def word_statistics(self) -> Generator[None, None, WordStatistics]:
        """The sum of the answers to "words"."""
        answers, frequencies = [answer.words for answer in self.answers], Counter[bytes]()
        for at, answer in enumerate(answers, 1):
            frequencies.update(answer.frequencies)
            if at * len(frequencies) > HITS_PER_STEP:
                yield
        documents, length = sum(each.documents for each in answers), sum(each.length for each in answers)
        return WordStatistics(documents, length, dict(frequencies))

    def results(self) -> Generator[None, None, list[ShardResult]]:
        """One result for each answer. No key is in two of them."""
        if len(self._answers) == 1:
            return [ShardResult(answer.total, answer.hits) for answer in self.answers]
        results, seen = [], set[bytes]()
        for answer in self.answers:
            hits: list[Hit] = []
            for at in range(0, len(answer.hits), HITS_PER_STEP):
                new = [hit for hit in answer.hits[at : at + HITS_PER_STEP] if hit[0] not in seen]
                seen.update(hit[0] for hit in new)
                hits += new
                if len(seen) >= HITS_PER_STEP:
                    yield
            results.append(ShardResult(answer.total - len(answer.hits) + len(hits), hits))
        return results
