"""Says which cluster fits a source: a row for each database, what is unknown, and the `up` command."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from client.inspection.databases import layout_of
from client.units import size
from deploy.following.acceptance import listed
from deploy.following.footprint import DATABASES, Footprint
from deploy.following.side import Layout
from deploy.following.switch_checks import config_of
from deploy.following.traffic import ACROSS_DATABASES, Traffic
from node.config.persistence_parameters import DEFAULT_SAVE_RULES

HEADINGS: Final = ("database", "keys", "memory here", "can be spread")
SHARDS_MIN: Final = 3
SHARD_BYTES: Final = 4_500_000_000  # with FULLNESS, for the nodes of 8 GB in docs/start/sizing.md
FULLNESS: Final = 0.75
MAXMEMORY_MB_MIN: Final = 16
# The source's parameters that the cluster should have too, and their defaults here.
CARRIED: Final = {
    "appendonly": "no",
    "appendfsync": "everysec",
    "save": DEFAULT_SAVE_RULES,
    "notify-keyspace-events": "",
}


async def carried_settings(source: Layout) -> dict[str, str | None]:
    """The source's values of CARRIED; None for those that it hides. Raises Failed."""
    values = {name: await config_of(source, name) for name in CARRIED}
    return values | {"appendonly": "yes" if source.primaries[0].number("aof_enabled") else "no"}


@dataclass(frozen=True, slots=True)
class Advice:
    """No I/O. `settings`: from `carried_settings`."""

    source: Layout
    footprints: Mapping[int, Footprint]
    traffic: Traffic
    settings: Mapping[str, str | None]

    @property
    def _databases(self) -> dict[int, Footprint]:
        numbers = sorted({*self.footprints, *self.traffic.databases}) or [0]
        return {number: self.footprints.get(number, Footprint()) for number in numbers}

    @property
    def _spread(self) -> list[int]:
        """Without a database to spread, a replication group serves better than shards."""
        return [number for number in self._databases if not self._objection(number)]

    def _objection(self, number: int) -> str:
        """Why this database should not be spread; '' if it can be."""
        traffic = self.traffic
        if self.source.is_whole_database(number):
            return "no: it is whole at the source"
        if names := traffic.crossing.get(number):
            return f"no: {listed(names)} across slots"
        if number in traffic.batching:
            return "only with router-split-batches yes: MULTI across slots"
        if names := traffic.used & ACROSS_DATABASES:
            return f"no: {listed(names)} across databases"
        if self._databases[number].has_stored_names and not self.source.has_slots:
            return "no: keys named like {db1}:a would go to that database"
        if number in traffic.queues:
            return "better not: clients wait for jobs in it"
        return "unknown: no request was watched" if traffic.is_unknown(number) else ""

    def _bytes(self, number: int) -> float:
        footprint = self._databases[number]
        return footprint.whole_bytes if self._spread and self._objection(number) else footprint.spread_bytes

    def rows(self) -> list[tuple[str, ...]]:
        """The table under HEADINGS."""
        return [
            (str(number), f"{each.keys:,}", size(self._bytes(number)), self._objection(number) or "yes")
            for number, each in self._databases.items()
        ]

    def gaps(self) -> Iterator[str]:
        """What the check could not see."""
        traffic = self.traffic
        if traffic.refusal:
            yield f"the traffic: {traffic.refusal}"
        elif traffic.watched_s:
            yield f"any but the {traffic.requests.total():,} requests of {traffic.watched_s:.1f} s"
        elif not self.source.has_slots:
            yield "the traffic. --watch 10 reads it for 10 s with MONITOR, which slows the source down"
        if unseen := traffic.unseen_suspects:
            yield f"the keys of {listed(unseen)}, which clients have used"
        for number, each in self._databases.items():
            yield from (f"in database {number}, {text}" for text in sorted(each.gaps))
        if hidden := [name for name, value in self.settings.items() if value is None]:
            yield f"the parameters {', '.join(hidden)}"

    @property
    def _shards(self) -> int:
        spread_bytes = sum(map(self._bytes, self._spread))
        return max(SHARDS_MIN, math.ceil(spread_bytes / SHARD_BYTES)) if self._spread else 1

    @property
    def node_bytes(self) -> float:
        """The most data that one node gets. All whole databases may meet in one shard."""
        spread, shards = self._spread, self._shards
        return sum(self._bytes(number) / (shards if number in spread else 1) for number in self._databases)

    def command(self) -> str:
        """The command that starts the cluster."""
        side = self.source.side
        shape = ["--shards", str(self._shards)] if self._spread else ["--cluster-mode", "disabled"]
        access = ["--auth"] * bool(side.login.password) + ["--tls"] * (side.tls is not None)
        carried = [
            f"{name}={value}" for name, value in self.settings.items() if value not in (None, CARRIED[name])
        ]
        settings = (*self._database_settings(), *carried, *self._memory_settings())
        options = (word for each in settings for word in ("--set", each))
        return shlex.join(["grapevine", "up", "--detach", *shape, *access, *options])

    def _database_settings(self) -> Iterator[str]:
        spread = self._spread
        if spread and self.source.is_grapevine and self.source.has_slots:
            spread = sorted(layout_of(self.source.primaries[0]).spread)
        if (last := max(self._databases)) >= DATABASES:
            yield f"databases={last + 1}"
        if spread and spread[-1] >= DATABASES:
            yield f"spread-databases-limit={spread[-1] + 1}"
        if spread:
            yield f"spread-databases={' '.join(map(str, spread))}"

    def _memory_settings(self) -> Iterator[str]:
        policy = self.source.primaries[0].info.get("maxmemory_policy", "noeviction")
        yield f"maxmemory-policy={policy}"
        if not (their_bytes := sum(node.number("maxmemory") for node in self.source.primaries)):
            return
        # The data may grow as far as at the source, in its present proportions.
        all_bytes = sum(map(self._bytes, self._databases))
        share = self.node_bytes / all_bytes if all_bytes else 1
        limit_bytes = max(self.node_bytes / FULLNESS, their_bytes * share)
        yield f"maxmemory={max(MAXMEMORY_MB_MIN, math.ceil(limit_bytes / 2**20))}mb"
        for number in sorted(self.traffic.queues) if self._spread and policy != "noeviction" else ():
            footprint = self._databases[number]
            if footprint.expiring <= footprint.keys / 2:  # otherwise a cache seems to share the database
                yield f"namespace=queue{number} DB {number} EVICT no"
