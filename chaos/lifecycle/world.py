"""What events act on: two regions, the writers, the model and the last backup."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

from chaos.lifecycle import hosting
from chaos.lifecycle.application.terms import Harm
from chaos.lifecycle.check import BALLAST, check
from chaos.lifecycle.clients import Writers
from chaos.lifecycle.kinds import HOURS_MS, KINDS, TAGS, Index, Namespace, Tagged, WholeIndex, items_of
from chaos.lifecycle.model import Failure, Model, States
from chaos.lifecycle.region import Region, owns
from client.resp import encode_command
from client.topology import parse_info

MAXMEMORY: Final = "1gb"  # only the events that lower it reach it
TIERING: Final = ("tiering-dir=tier", "tiering-max-bytes=64mb", f"maxmemory={MAXMEMORY}")
COMPRESSING: Final = frozenset({"value-compression=yes", "debug-compression=yes"})  # either excludes tiering
FULL_BYTES: Final = 4 << 20
FULL_POLICY: Final = "volatile-s3fifo"  # the ballast has a TTL, and most keys of the model have none
# Without early rewrites, the ballast of a few events would fill the small disk.
FULL: Final = (f"maxmemory={FULL_BYTES}", f"maxmemory-policy={FULL_POLICY}", "auto-aof-rewrite-min-size=4mb")


@dataclass(slots=True)
class World:
    """Attributes:
    spare: the region that takes no writes; it runs only during an event.
    program, settings: the program and the settings after an upgrade.
    backup: the last backup's directory, and the states that it may hold.
    """

    directory: Path
    disk: Path
    model: Model
    writers: Writers
    spare: Region
    program: list[str]
    settings: list[str]
    backup: tuple[Path, States] | None = None

    @property
    def region(self) -> Region:
        """The region that takes the writes."""
        return self.writers.region

    def swap_regions(self) -> None:
        """The spare region takes the writes from now on."""
        self.writers.region, self.spare = self.spare, self.writers.region

    def application(
        self, harm: Harm | None, rng: Random, second_port: int = 0
    ) -> AbstractAsyncContextManager[None]:
        """Runs the application during the block, unless `harm` is None. Raises Failure."""
        return hosting.application(self.region, harm, rng.getrandbits(32), second_port=second_port)

    async def check(self) -> None:
        """Holds the writers and compares every copy with the model. Raises Failure."""
        async with self.writers.held():
            self.writers.reconnect()
            await check(self.region, self.model)
        if crashes := self.region.crashes() + self.spare.crashes():
            raise Failure(crashes[0])

    async def fill(self, rng: Random, *scopes: str) -> None:
        """Writes each item of these scopes once."""
        async with self.writers.held():
            await self.writers.write(KINDS[item.kind].write(rng, item) for item in items_of(*scopes))

    @property
    def has_tiering(self) -> bool:
        """The released program and full shards run without it."""
        return TIERING[0] in self.region.settings

    @property
    def has_compression(self) -> bool:
        return not COMPRESSING.isdisjoint(self.region.settings)

    async def reset_maxmemory(self) -> None:
        """Ends an event's own limit."""
        full = ("maxmemory-policy", FULL_POLICY, "maxmemory", FULL_BYTES)
        words = full if self.model.is_full else ("maxmemory", MAXMEMORY)
        await self.region.send_to(self.region.nodes, "CONFIG", "SET", *words)

    async def fill_up(self, rng: Random) -> None:
        """If the shards are to be full, brings each to maxmemory. Raises Failure if one does not evict."""
        if not self.model.is_full or FULL[0] not in self.region.settings:
            return

        async def evicted() -> list[int]:
            replies = [
                (each, await self.region.call(each, "INFO", "stats")) for each in self.region.primaries
            ]
            return [int(parse_info(reply, each.address)["evicted_keys"]) for each, reply in replies]

        before = await evicted()
        await self.add_ballast(rng, len(before) * FULL_BYTES * (10 if self.has_compression else 5) // 4)
        if not all(old < new for old, new in zip(before, await evicted(), strict=True)):
            raise Failure("a primary does not evict beyond maxmemory")

    async def move_to_disk(self) -> None:
        """Moves every value that can move to the tiering file, on all copies."""
        if self.has_tiering:
            for mode in ("yes", "no"):  # the values move before the second command runs
                await self.region.send_to(self.region.nodes, "CONFIG", "SET", "debug-tiering", mode)

    async def add_ballast(self, rng: Random, total_bytes: int, *, stays_in_ram: bool = False) -> None:
        """Writes keys that the model ignores, to use memory and to make snapshots take time."""

        def write(name: bytes) -> bytes:
            if stays_in_ram:  # as a hash with an expiring field does
                return encode_command("HSETEX", name, "PX", HOURS_MS, "FIELDS", 1, "f", rng.randbytes(8_192))
            value = rng.randbytes(4_096).hex() if self.has_compression else rng.randbytes(8_192)
            return encode_command("SET", name, value, *("PX", HOURS_MS) * self.model.is_full)

        names = [b"%b%b%d" % (BALLAST, b"ram:" * stays_in_ram, at) for at in range(total_bytes // 8_192)]
        for primary in self.region.primaries:
            connection = await self.region.connect(primary.address)
            await connection.pipeline([write(name) for name in names if owns(primary, name)])
            connection.abandon()

    async def empty(self) -> None:
        """During `held`: removes all that a backup holds. The invalidations must not outlive a restore."""
        await self.writers.write(Tagged().invalidate(tag) for tag in range(TAGS))
        await self.writers.write(kind.drop(item) for kind in (Index(), WholeIndex()) for item in kind.items())
        await self.region.send_to_primaries("FLUSHALL")
        await self.region.send_to_primaries("FUNCTION", "FLUSH")

    async def restore(self, states: States, *sources: Path) -> None:
        """During `held`: replaces the data with that of the files, which hold `states`."""

        async def empty_again() -> None:
            await self.region.healthy()
            await self.empty()

        await self.empty()
        await self.region.command(
            "restore", *self.region.access, "--from", *sources, after_failure=empty_again
        )
        self.model.states.update({item: each for item, each in states.items() if KINDS[item.kind].in_backups})
        for item in states.keys() & Namespace().items():  # a restore defines only those that are missing
            if None in (present := self.model.states[item]):
                self.model.states[item] = present - {None} | states[item]
