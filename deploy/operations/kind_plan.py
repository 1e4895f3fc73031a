"""What a change of a database's kind will take: memory on each shard, and time. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.inspection.databases import held_by
from client.inspection.finding import Finding
from client.inspection.namespace_usage import total_usage
from client.units import size
from foundation.slots import SLOT_COUNT
from node.backups.manifest import parse_slots, slot_set
from node.engine.structures.whole_databases import home_of, prefix_of

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from client.resp import Reply
    from node.config.namespace_definitions import Definition
    from node.engine.data.database_layout import Place

# With the tool and a few shards with replicas on two cores. `grapevine bench large` checks them.
VOTES_S: Final = 0.3
KEYS_PER_S: Final = 600_000
BYTES_PER_S: Final = 120_000_000
SAVED_BYTES_PER_S: Final = 120_000_000
TABLES_BYTES: Final = 8 << 20  # at most, for the slots of one more database and for a piece under way


@dataclass(frozen=True, slots=True)
class ShardFacts:
    """A primary's reply to CHECK. Limits of 0 mean none.

    Attributes:
        ram_bytes, database_ram_bytes: of all keys, and of the database's.
        used_bytes: of all keys, if none were compressed or on disk.
        ceiling_bytes: what `memory-limit` leaves for keys.
        saves: it must write a snapshot file before the commit.
    """

    view: NodeView
    slots: str
    ram_bytes: int
    used_bytes: int
    database_ram_bytes: int
    maxmemory_bytes: int
    ceiling_bytes: int
    has_tier: bool
    saves: bool

    @classmethod
    def parse(cls, view: NodeView, reply: Reply) -> ShardFacts:
        match reply:
            case [bytes(slots), int(ram), int(used), int(own), int(limit), int(ceiling), tier, saves]:
                return cls(view, slots.decode(), ram, used, own, limit, ceiling, bool(tier), bool(saves))
        raise Failed(f"{view.address} answers with {reply!r:.80}")

    @property
    def database_bytes(self) -> int:
        """The database's part of `used_bytes`."""
        return self.database_ram_bytes * self.used_bytes // max(self.ram_bytes, 1)


@dataclass(frozen=True)
class KindPlan:
    """Estimates. A node aborts the change if its copy does not fit.

    Attributes:
        sent_bytes: the commands that each shard got. Before the copy, keys are taken to spread evenly.
    """

    target: Place
    shards: Sequence[ShardFacts]
    sent_bytes: Sequence[int] = ()

    @cached_property
    def keys(self) -> int:
        parts = (each for shard in self.shards for each in held_by(shard.view))
        return sum(each.keys for each in parts if each.number == self.target.number)

    @cached_property
    def size_bytes(self) -> int:
        """Of the copy."""
        prefixes_bytes = self.keys * len(prefix_of(self.target.number)) if self.target.whole else 0
        return sum(each.database_bytes for each in self.shards) + prefixes_bytes

    @cached_property
    def home(self) -> ShardFacts:
        """The shard that has the database while it is whole."""
        slot = home_of(self.target.number)
        return next(each for each in self.shards if slot in slot_set(parse_slots(each.slots)))

    @property
    def extra_bytes(self) -> int:
        """See KindChange. It leaves room for uneven keys, and for the writes of a full cache beside them."""
        ram_bytes = sum(each.database_ram_bytes for each in self.shards)
        return 2 * ram_bytes + TABLES_BYTES + max(each.maxmemory_bytes for each in self.shards) // 4

    @property
    def pause_s(self) -> float:
        saved_bytes = max((self.peak_bytes(each) for each in self.shards if each.saves), default=0)
        copy_s = self.keys / KEYS_PER_S + self.size_bytes / BYTES_PER_S
        return VOTES_S + copy_s + saved_bytes / SAVED_BYTES_PER_S

    def copy_bytes(self, shard: ShardFacts) -> int:
        """This shard's part of the copy."""
        if self.target.whole:
            return self.size_bytes if shard is self.home else 0
        if any(self.sent_bytes):
            return self.size_bytes * self.sent_bytes[self.shards.index(shard)] // sum(self.sent_bytes)
        return self.size_bytes * len(slot_set(parse_slots(shard.slots))) // SLOT_COUNT

    def capacity_bytes(self, shard: ShardFacts) -> int:
        """The `used_bytes` at which this shard is full of such keys; 0 without a limit."""
        return shard.view.room_for(self.home.view)

    def peak_bytes(self, shard: ShardFacts) -> int:
        return shard.used_bytes + self.copy_bytes(shard)

    def shortage(self) -> str:
        """Why the copy cannot be made; '' if it can."""
        for shard in self.shards:
            if shard.has_tier:
                limit, room_bytes = "tiering-max-bytes", self.capacity_bytes(shard)
            else:
                compression = (
                    self.capacity_bytes(shard) / shard.maxmemory_bytes if shard.maxmemory_bytes else 1
                )
                limit, room_bytes = "memory-limit", int(shard.ceiling_bytes * compression)
            if self.copy_bytes(shard) and 0 < room_bytes < self.peak_bytes(shard):
                return (
                    f"{shard.view.address} needs {size(self.peak_bytes(shard))} while the keys exist twice,"
                    f" and {limit} leaves {size(room_bytes)}. Raise that, or free memory: a cache shrinks"
                    " if you lower maxmemory for a while"
                )
        return ""

    def memory_findings(self, namespaces: Iterable[Definition]) -> Iterator[Finding]:
        """The limits that the database would exceed in its new kind."""
        for shard in self.shards:
            after_bytes = self.peak_bytes(shard) - shard.database_bytes
            if after_bytes > shard.used_bytes and 0 < self.capacity_bytes(shard) < after_bytes:
                yield Finding(
                    f"{shard.view.address} would have {size(after_bytes)}, with a capacity of"
                    f" {size(self.capacity_bytes(shard))}, and so evict keys or refuse writes",
                    name="memory",
                    blocks=True,
                )
        usage = total_usage(each.view.info for each in self.shards)
        for each in namespaces:
            if self.target.whole and each.database == self.target.number and each.name in usage:
                quota_bytes = each.quota_bytes(self.home.maxmemory_bytes)
                if 0 < quota_bytes < usage[each.name].bytes:
                    text = f"namespace {each.name} would exceed its quota of {size(quota_bytes)} on one shard"
                    yield Finding(text, name="memory", blocks=True)
