"""Key analysis: the most used keys, the largest keys, and memory by prefix.

MONITOR samples 1,000 commands, which takes 10 ms at 100,000 requests per second.

SCAN reads each primary in small batches, and pauses four times as long as each batch took. Keys come in hash
order, so a partial scan is a fair sample.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from heapq import nlargest
from typing import Any, Final

import trio

from client.call import connect
from client.connection import NoAnswer
from client.inspection.node_view import Views
from client.resp import Reply
from client.text import plain
from client.topology import Address
from console.authentication import HttpRefusal
from console.data_connection import DataConnection, as_bytes, as_list, open_database
from console.text import cell, literal_pattern, text_of
from deploy.activity.monitor import parse_lines

SAMPLED_COMMANDS_MAX: Final = 1_000
SAMPLE_MS: Final = 1_000
AT_ONCE: Final = 100
KEYS_MAX: Final = 200_000  # of each node
REST: Final = 4
ROWS_MAX: Final = 15
PREFIXES_MAX: Final = 10_000  # of one level; beyond this, the smallest are dropped
LEVELS: Final = 4
INNER_ROWS_MAX: Final = 5  # within one prefix
INNER_PART_MIN: Final = 0.02  # of the outer prefix: smaller ones are mostly ids, such as `user:17:`
INNER_CANDIDATES: Final = 100  # of one level
_PART: Final = re.compile(rb".[^:/|{]*[:/|{]", re.DOTALL)
PATTERN_BYTES_MAX: Final = 200
NO_PREFIX: Final = b"(no prefix)"


@dataclass(slots=True)
class Level:
    """The bytes and keys of the prefixes that have the same number of separators."""

    sizes: Counter[bytes] = field(default_factory=Counter)
    keys: Counter[bytes] = field(default_factory=Counter)

    def add(self, prefix: bytes, size_bytes: int) -> None:
        self.sizes[prefix] += size_bytes
        self.keys[prefix] += 1
        if len(self.sizes) > PREFIXES_MAX:
            self.sizes = Counter(dict(self.sizes.most_common(PREFIXES_MAX // 2)))
            self.keys = Counter({each: self.keys[each] for each in self.sizes})


@dataclass(slots=True)
class Survey:
    """The results of a key analysis so far."""

    database: int = 0
    keys: int = 0
    size_bytes: int = 0
    total_keys: int = 0
    sampled: int = 0  # commands about keys
    done: bool = False
    failures: list[str] = field(default_factory=list)
    largest: list[tuple[int, bytes, str]] = field(default_factory=list)
    used: Counter[tuple[bytes, str]] = field(default_factory=Counter)
    levels: list[Level] = field(default_factory=lambda: [Level() for _ in range(LEVELS)])

    def on_message(self, address: Address, lines: Iterable[Reply]) -> None:
        """Counts the keys in a node's MONITOR output."""
        for each in parse_lines(line for line in lines if isinstance(line, bytes)):
            if each.database == self.database and (keys := each.key_names()):
                self.sampled += 1
                self.used.update((key, str(address)) for key in keys)

    def add(self, address: Address, found: Sequence[tuple[bytes, int]]) -> None:
        """Keys of a node, with their bytes."""
        where = str(address)
        self.keys += len(found)
        self.size_bytes += sum(size for _, size in found)
        self.largest = nlargest(ROWS_MAX, [*self.largest, *((size, key, where) for key, size in found)])
        for key, size in found:
            for level, prefix in zip(self.levels, prefixes_of(key), strict=False):
                level.add(prefix, size)

    def to_json(self) -> dict[str, Any]:
        return {
            "done": self.done,
            "db": self.database,
            "keys": self.keys,
            "total_keys": self.total_keys,
            "failures": self.failures,
            "heard": self.sampled,
            "largest": [
                {"bytes": size, "key": plain(key), "name": cell(key), "node": at}
                for size, key, at in self.largest
            ],
            "hottest": [
                {"part": count / self.sampled, "key": plain(key), "name": cell(key), "node": at}
                for (key, at), count in self.used.most_common(ROWS_MAX)
                if count > 1
            ],
            "prefixes": self._prefix_tree(),
        }

    def _prefix_tree(self) -> list[dict[str, Any]]:
        """The largest prefixes, each with the largest ones `within` it. Built from the deepest level up."""
        rows: dict[bytes, dict[str, Any]] = {}
        for level in reversed(self.levels):
            inner, rows = {prefix: row for prefix, row in rows.items() if row["keys"] > 1}, {}
            for prefix, size in level.sizes.most_common(INNER_CANDIDATES):
                within = [
                    row
                    for longer, row in inner.items()
                    if longer.startswith(prefix) and row["bytes"] >= INNER_PART_MIN * size
                ]
                pattern = pattern_of(prefix)
                rows[prefix] = {
                    "prefix": plain(prefix), "part": size / max(1, self.size_bytes), "bytes": size,
                    "keys": level.keys[prefix], "pattern": pattern, "text": pattern and text_of(prefix),
                    "within": within[:INNER_ROWS_MAX],
                }  # fmt: skip
        return list(rows.values())[:ROWS_MAX]


def pattern_of(prefix: bytes) -> str:
    """The key browser's pattern for a prefix; '' if there is none."""
    if prefix == NO_PREFIX or len(prefix) > PATTERN_BYTES_MAX:
        return ""
    return f"{literal_pattern(prefix)}*"


def prefixes_of(key: bytes) -> Iterator[bytes]:
    """`user:` and `user:17:` for `user:17:name`; `(no prefix)` for a name without a separator."""
    part = _PART.match(key)
    if part is None:
        yield NO_PREFIX
    while part is not None:
        yield key[: part.end()]
        part = _PART.match(key, part.end(), PATTERN_BYTES_MAX)


async def survey(members: Views, primaries: Sequence[Address], found: Survey) -> None:
    """Analyses all primaries concurrently, and updates `found` as results arrive."""
    async with trio.open_nursery() as nursery:
        for address in primaries:
            nursery.start_soon(_survey_one, members, address, found)
    found.done = True


async def _survey_one(members: Views, address: Address, found: Survey) -> None:
    try:
        async with connect(address) as monitor:
            found.on_message(
                address,
                await monitor.sample_keys("MONITOR", count=SAMPLED_COMMANDS_MAX, timeout_ms=SAMPLE_MS),
            )
        async with open_database(members, address, found.database) as connection:
            await _scan(connection, found)
    except NoAnswer as error:
        found.failures.append(str(error))
    except HttpRefusal as error:
        found.failures.append(f"{address}: {error}")


async def _scan(connection: DataConnection, found: Survey) -> None:
    (total,) = await connection.pipeline([("DBSIZE",)])
    found.total_keys += total if isinstance(total, int) else 0
    cursor, scanned = b"0", 0
    while scanned < KEYS_MAX:
        began_s = trio.current_time()
        connection.received_bytes = 0  # the limit applies to each batch
        following, names = as_list(await connection.ask("SCAN", cursor, "COUNT", AT_ONCE))
        cursor, keys = as_bytes(following), [as_bytes(name) for name in as_list(names)]
        sizes = await connection.pipeline([("MEMORY", "USAGE", key) for key in keys])
        there = zip(keys, sizes, strict=True)  # no size: it has gone, or the user may not access it
        found.add(connection.address, [(key, size) for key, size in there if isinstance(size, int)])
        scanned += len(keys)
        if cursor == b"0":
            return
        await trio.sleep(REST * (trio.current_time() - began_s))
