"""Estimates the memory that another server's keys will take in Grapevine. It only reads that server.

The server's own figure can be half or twice ours, depending on the data. So we load a sample into a private
engine. One long list can outweigh all other keys, so we first ask for the size of each key, and then sample
each class of sizes separately.
"""

from __future__ import annotations

import secrets
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from client.inspection.databases import held_by
from client.inspection.node_view import NodeView
from client.resp import ErrorReply, encode_command
from deploy.following.sample import READS
from deploy.following.side import Layout, Side, Words, databases
from foundation.slots import SLOT_COUNT
from node.apply_config import limit_collections
from node.commands import all_commands
from node.config.config import Config
from node.engine.data.keyspace import Keyspace
from node.engine.requests.session import Session
from node.engine.structures.whole_databases import database_of, prefix_of
from node.engine_factory import assemble_engine

SCANNED_KEYS_MAX: Final = 1_000_000  # of one database
DATABASES: Final = 16  # by default
STEP_KEYS: Final = 1_000
CLASS_KEYS_MIN: Final = 16
CLASS_KEYS_MAX: Final = 500
CLASS_BYTES: Final = 8 << 20
PIECE_BYTES: Final = 1 << 20  # of a larger value we read only a piece, because DUMP blocks the server
MODEL_KEYS: Final = 20_000
ANY_TTL_MS: Final = 1_000_000
# By type: the command that reads a piece, and the one that adds its elements.
_SCANS: Final = {b"set": ("SSCAN", "SADD"), b"hash": ("HSCAN", "HSET"), b"zset": ("ZSCAN", "ZADD")}


@dataclass(slots=True)
class Footprint:
    """One database.

    Attributes:
        spread_bytes, whole_bytes: the memory of one copy, for each kind. A group needs `spread_bytes`.
        has_stored_names: it is database 0, and has keys named like those of a whole database.
        gaps: what could not be measured, for the user.
    """

    keys: int = 0
    expiring: int = 0
    spread_bytes: float = 0
    whole_bytes: float = 0
    has_stored_names: bool = False
    gaps: set[str] = field(default_factory=set)

    def add(self, spread_bytes: float, whole_bytes: float) -> None:
        self.spread_bytes += spread_bytes
        self.whole_bytes += whole_bytes


async def measure(source: Layout) -> dict[int, Footprint]:
    """The footprint of each database that has keys. Raises Failed if a primary does not answer."""
    found: dict[int, Footprint] = defaultdict(Footprint)
    if source.is_grapevine:
        for node in source.primaries:
            _add_reported(node, found)
        return dict(found)
    session = _private_session()
    for node in source.primaries:
        for number in databases(node):
            sampler = _Sampler(source.side, node, number, session, found[number])
            await sampler.run(SCANNED_KEYS_MAX // len(source.primaries))
    for each in found.values():
        each.add(_table_bytes(each.keys, SLOT_COUNT), _table_bytes(each.keys, 1))
    return dict(found)


def reported_bytes(node: NodeView) -> int:
    """The size of a node's data by its own account, without compression and tiering."""
    parts = ("used_memory_dataset", "tiering_stored_bytes", "compression_saved_bytes")
    return sum(map(node.number, parts)) or node.data_bytes


def _add_reported(node: NodeView, found: Mapping[int, Footprint]) -> None:
    """Divides a Grapevine node's own figure among its databases: by their bytes if known, else by keys."""
    counts = {number: int(each["keys"]) for number, each in databases(node).items()}
    parts = [(each.number, each.keys, each.bytes) for each in held_by(node)]
    parts = parts or [(number, keys, keys) for number, keys in counts.items()]
    scale = reported_bytes(node) / max(1, sum(weight for _, _, weight in parts))
    for number, keys, weight in parts:
        found[number].keys += keys
        found[number].expiring += int(databases(node).get(number, {}).get("expires", 0))
        found[number].add(weight * scale, weight * scale)


def _private_session() -> Session:
    engine = assemble_engine(
        None, all_commands(), cluster=False, hash_key=secrets.token_bytes(16), clock_ms=1
    )
    limit_collections(engine, Config.load(None))
    return Session(engine)


def _table_bytes(keys: int, slots: int) -> float:
    """What the slots' tables add to `Keyspace.key_bytes`. A smaller model has tables that are as full."""
    scale = _power_of_two(keys / MODEL_KEYS)
    model, rng, counted = Keyspace(cluster=True, databases=1, hash_key=bytes(16)), Random(0), 0
    tags = max(1, slots // scale)
    for number in range(keys // scale):
        name = b"%d" % number if tags == SLOT_COUNT else b"{%d}%d" % (rng.randrange(tags), number)
        model.set(0, name, b"")
        counted += model.key_bytes(0, name)
    return (model.memory()["used_bytes"] - counted) * scale


def _power_of_two(above: float) -> int:
    return 1 << int(above).bit_length()


class _Sampler:
    """Adds one database of one node to `footprint`."""

    def __init__(
        self, side: Side, node: NodeView, database: int, session: Session, footprint: Footprint
    ) -> None:
        self._side, self._node, self._database = side, node, database
        self._session, self._footprint = session, footprint
        # By class of sizes: the bytes of all its keys at the source, and some of the keys with their bytes.
        self._totals = Counter[int]()
        self._samples: dict[int, dict[bytes, int]] = defaultdict(dict)

    async def run(self, scanned_max: int) -> None:
        figures, footprint = databases(self._node)[self._database], self._footprint
        keys = int(figures["keys"])
        footprint.keys += keys
        footprint.expiring += int(figures["expires"])
        scanned_part = await self._scan(keys, scanned_max)
        if not scanned_part:
            footprint.gaps.add("the sizes of its keys, because SCAN or MEMORY USAGE is refused")
            share_bytes = reported_bytes(self._node) * keys / max(1, self._node.keys)
            footprint.add(share_bytes, share_bytes)
            return
        if scanned_part < 1:
            footprint.gaps.add(f"the keys after the first {SCANNED_KEYS_MAX:,}, which may hide a huge one")
        for size_class, sample in self._samples.items():
            spread_ratio, whole_ratio = await self._ratios(sample)
            their_bytes = self._totals[size_class] / scanned_part
            footprint.add(their_bytes * spread_ratio, their_bytes * whole_ratio)

    async def _ask(self, *commands: Words) -> list[Any]:
        select: list[Words] = [("SELECT", self._database)] if self._database else []
        return (await self._side.pipeline(self._node.address, [*select, *commands]))[len(select) :]

    async def _scan(self, keys: int, scanned_max: int) -> float:
        """Sorts the keys into classes. Returns the part that it has seen, or 0 after a refusal."""
        cursor, scanned = b"0", 0
        while scanned < scanned_max:
            (page,) = await self._ask(("SCAN", cursor, "COUNT", STEP_KEYS))
            if isinstance(page, ErrorReply):
                return 0
            cursor, names = page
            sizes = await self._ask(*(("MEMORY", "USAGE", name) for name in names)) if names else []
            for name, size_bytes in zip(names, sizes, strict=True):
                if isinstance(size_bytes, ErrorReply):
                    return 0
                if size_bytes:
                    self._classify(name, size_bytes)
            scanned += len(names)
            if cursor == b"0":
                return 1
        return min(1, scanned / keys)

    def _classify(self, name: bytes, size_bytes: int) -> None:
        if not self._database and 0 < database_of(name) < DATABASES:
            self._footprint.has_stored_names = True
        size_class = size_bytes.bit_length()
        self._totals[size_class] += size_bytes
        sample = self._samples[size_class]
        # SCAN goes by a hash of the names, so the first keys are as good as any.
        if len(sample) < CLASS_KEYS_MAX and len(sample) < max(CLASS_KEYS_MIN, CLASS_BYTES >> size_class):
            sample[name] = size_bytes

    async def _ratios(self, sample: dict[bytes, int]) -> tuple[float, float]:
        """Our bytes for each byte at the source, in a spread and in a whole database."""
        is_large = max(sample.values()) >= PIECE_BYTES
        values = await self._ask(*(("TYPE" if is_large else "DUMP", name) for name in sample))
        ttls_ms = await self._ask(*(("PTTL", name) for name in sample))
        ours, their_bytes = Footprint(), 0
        for name, value, ttl_ms in zip(sample, values, ttls_ms, strict=True):
            if value is None or ttl_ms == -2:  # it has gone meanwhile
                continue
            loaded_part = 0.0
            if isinstance(value, bytes) and is_large:
                loaded_part = await self._load_piece(name, value, _power_of_two(sample[name] / PIECE_BYTES))
            elif isinstance(value, bytes):
                loaded_part = self._load([("RESTORE", name, 0 if ttl_ms == -1 else ANY_TTL_MS, value)])
            their_bytes += sample[name]
            if loaded_part:
                ours.add(*(each / loaded_part for each in self._weigh(name)))
            else:
                self._footprint.gaps.add("some values, which count with their size at the source")
                ours.add(sample[name], sample[name])
        return (ours.spread_bytes / their_bytes, ours.whole_bytes / their_bytes) if their_bytes else (1, 1)

    def _load(self, commands: Sequence[Words]) -> bool:
        replies = [self._session.feed(encode_command(*words)) for words in commands]
        return bool(replies) and not any(reply.startswith(b"-") for reply in replies)

    def _weigh(self, name: bytes) -> tuple[int, int]:
        """The bytes of a loaded key in each kind of database. Deletes it."""
        keyspace, stored = self._session.engine.keyspace, prefix_of(self._database) + name
        spread_bytes = keyspace.key_bytes(0, name)
        keyspace.rename(0, name, stored)
        whole_bytes = keyspace.key_bytes(0, stored)
        keyspace.delete(0, stored)
        while keyspace.free_some(STEP_KEYS):
            pass
        return spread_bytes, whole_bytes

    async def _load_piece(self, name: bytes, kind: bytes, pieces: int) -> float:
        """Loads one of so many pieces of a value. Returns its part of the elements; 0 if that fails."""
        if kind not in (b"string", b"list", b"stream", *_SCANS):
            return 0
        (length,) = await self._ask((READS[kind][0], name))
        if not isinstance(length, int) or not length:
            return 0
        count = max(1, length // pieces)
        if kind == b"string":
            return self._load([("SET", name, bytes(count))]) * count / length
        writes = await self._elements(name, kind, count)
        return self._load(writes) * len(writes) / length

    async def _elements(self, name: bytes, kind: bytes, count: int) -> list[Words]:
        """A write for each of about `count` elements."""
        if kind in _SCANS:
            read: Words = (_SCANS[kind][0], name, 0, "COUNT", count)
        elif kind == b"list":
            read = ("LRANGE", name, 0, count - 1)
        else:
            read = ("XRANGE", name, "-", "+", "COUNT", count)
        (reply,) = await self._ask(read)
        if isinstance(reply, ErrorReply):
            return []
        if kind == b"list":
            return [("RPUSH", name, each) for each in reply]
        if kind == b"stream":
            return [("XADD", name, entry_id, *fields) for entry_id, fields in reply]
        words = reply[1][::-1] if kind == b"zset" else reply[1]  # ZADD takes the score first
        step = 1 if kind == b"set" else 2
        return [(_SCANS[kind][1], name, *words[at : at + step]) for at in range(0, len(words), step)]
