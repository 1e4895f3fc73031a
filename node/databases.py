"""A member's databases: the layout that its parameters give, and what it stores in each database.

node/engine/data/database_layout.py explains spread and whole. node/cluster/spread_databases.py changes them.
"""

from __future__ import annotations

import logging
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from node.config.config import StartError
from node.engine.data.database_layout import DatabaseLayout, Place
from node.engine.data.survey import count_wholes
from node.engine.memory.checkpoints import is_halted
from node.engine.structures.whole_databases import home_of
from node.kinds.change import KindChange, Stage

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session

log = logging.getLogger("grapevine.cluster")

SETTING: Final = "spread-databases"
SNAPSHOT_FIELD: Final = b"spread-databases"  # the setting, in snapshots and backups
COUNT_FIELD: Final = b"database-count"  # there too, unless it is the usual one
DATABASES_MAX: Final = 16_384
USUAL_COUNT: Final = 16  # as in a new cluster, so that a node which is started by hand fits in
_AT_A_ROUTER: Final = b"connect to a router's port for them (router-proxy-port)"


def stored_count(config: Config) -> int:
    """The number of databases that a cluster node stores. Only these can be spread.

    A value in its own configuration makes its own room. The cluster's value does not, because the number
    would then change at the next start.
    """
    count = max(config.integer("cluster-databases"), config.integer("spread-databases-limit"))
    highest = max(layout_of(config, str(config.from_cluster(SETTING, None).value)).spread, default=0)
    return max(USUAL_COUNT, highest + 1) if count <= highest < config.integer("databases") else count


def layout_of(config: Config, text: str | None = None) -> DatabaseLayout:
    """The layout of a cluster's member, with this value of the setting; None: with the present one."""
    text = config.text(SETTING) if text is None else text
    count, spread = config.integer("databases"), config.integer("cluster-databases")
    if text:
        return DatabaseLayout.parse(count, text)
    return DatabaseLayout(max(spread, count), frozenset(range(spread)))


def memcached_conflict(config: Config, layout: DatabaseLayout) -> str:
    """Why this member's memcached port cannot work under this layout; '' if it can, or if there is none."""
    has_port = any(map(config.integer, ("memcached-port", "memcached-tls-port")))
    return "memcached clients use database 0, and need it spread" if has_port and layout.is_whole(0) else ""


class MemberDatabases:
    """Keeps a member's engine at the layout of its configuration.

    Raises:
        StartError: the configuration spreads a database that this member cannot store, or does not spread the
            one of its memcached clients.
    """

    def __init__(self, config: Config, engine: Engine, *, is_router: bool = False) -> None:
        self._config, self._engine = config, engine
        self._closed_in = (Stage.HOLDING, Stage.COPYING) if is_router else (Stage.COPYING,)
        self._change: KindChange | None = None
        self._text = config.text(SETTING)
        self._is_deciding = False
        self._changing: frozenset[int] = frozenset()
        if engine.cluster and (reason := memcached_conflict(config, layout_of(config))):
            raise StartError(f"{SETTING} {self._text}: {reason}")
        config.watch([SETTING], self._take_setting)
        config.after_change("maxmemory", self._make_room)

    @contextmanager
    def deciding(self, changing: frozenset[int], change: KindChange | None) -> Iterator[None]:
        """Apply the cluster's decision within this. `changing`: the databases that must refuse writes."""
        if change is not None and change.stage in self._closed_in:
            changing |= {change.target.number}
        self._is_deciding, self._changing, self._change = True, changing, change
        try:
            yield
        finally:
            self._is_deciding = False
            self._install()

    def why_not(self, text: str) -> str:
        """Why this member cannot have this value of the setting; '' if it can."""
        if not text:
            return ""
        if not self._engine.cluster:
            return "it needs cluster mode. Without that, all databases are on one shard"
        highest = max(layout_of(self._config, text).spread, default=0)
        if highest >= self._config.integer("databases") and highest >= stored_count(self._config):
            return f"there is no database {highest}"
        if highest >= self._engine.keyspace.shown_count:
            return (
                f"this member cannot spread database {highest} yet. First run grapevine restart --set"
                f" spread-databases-limit={max(USUAL_COUNT, highest + 1)}"
            )
        return ""

    def _take_setting(self) -> None:
        text = self._config.text(SETTING)
        if reason := self.why_not(text):
            raise ValueError(f"{SETTING} {text}: {reason}")
        if text != self._text and not self._is_deciding:
            raise ValueError(f"all members must change it together: use grapevine config set {SETTING}")
        self._text = text
        self._install()

    def _make_room(self) -> None:
        """Keys that exist twice must not evict any. `memory-limit` still holds, and a tier has room."""
        limit_bytes, evictor = self._config.integer("maxmemory"), self._engine.evictor
        if limit_bytes and self._change is not None and self._engine.keyspace.tier is None:
            limit_bytes = min(limit_bytes + self._change.extra_bytes, sys.maxsize)
        if evictor.maxmemory_bytes not in (0, limit_bytes):
            evictor.set_limit(limit_bytes)

    def _install(self) -> None:
        engine, layout = self._engine, layout_of(self._config)
        if self._change is not None:
            layout = replace(layout, reserved=self._change.target.number)
        self._make_room()
        if not engine.cluster or (layout, self._changing) == (
            engine.database_layout,
            engine.changing_databases,
        ):
            return
        engine.set_database_layout(layout, self._changing)
        if reason := memcached_conflict(self._config, layout):  # it got that port after the cluster's change
            log.warning("%s. Run: %s", reason, Place(0, whole=False).command)
        has_room = stored_count(self._config) > len(layout.spread)
        if engine.plain_clients_hint is None and (layout.isolated or has_room):
            engine.plain_clients_hint = _AT_A_ROUTER


def used_places(session: Session, count: int) -> set[Place]:
    """The places in which this node has keys, exactly. `count`: the number of databases."""
    keyspace = session.engine.keyspace
    sizes = {number: keys for number, (keys, _, _) in count_wholes(keyspace, 0).items() if number < count}
    used = {Place(number, whole=True) for number in sizes}
    used |= {Place(number, whole=False) for number in range(1, keyspace.shown_count) if keyspace.size(number)}
    if keyspace.size(0) > sum(sizes.values()):
        used.add(Place(0, whole=False))
    return used


def snapshot_facts(engine: Engine) -> dict[bytes, bytes]:
    """The auxiliary fields that tell a restore how the keys of a snapshot are arranged."""
    layout = engine.database_layout
    facts = {SNAPSHOT_FIELD: layout.text.encode()} if layout.isolated else {}
    if layout.whole and layout.count != USUAL_COUNT:
        facts[COUNT_FIELD] = b"%d" % layout.count
    return facts


class _Whole(NamedTuple):
    keys: int
    expires: int
    expiring_hashes: int
    bytes: int


def _wholes(engine: Engine) -> dict[int, _Whole]:
    """The figures of the keys that have a database's prefix. They share their slot's bytes by their count."""
    keyspace, layout = engine.keyspace, engine.database_layout
    numbers = range(0 if layout.is_prefixed(0) else 1, layout.count)

    found = {}
    for number, (keys, expires, expiring_hashes) in count_wholes(keyspace, 0).items():
        if number in numbers:
            slot = home_of(number)
            size_bytes = keyspace.slot_bytes(0, slot) * keys // keyspace.slot_size(0, slot)
            found[number] = _Whole(keys, expires, expiring_hashes, size_bytes)
    return found


def bytes_by_database(engine: Engine) -> dict[int, int]:
    """The memory of this node's keys, by the database in which clients see them."""
    keyspace = engine.keyspace
    sizes = Counter({number: keyspace.database_bytes(number) for number in range(keyspace.shown_count)})
    for number, each in _wholes(engine).items() if engine.cluster else ():
        sizes[0] -= each.bytes
        sizes[number] += each.bytes
    return sizes


def database_fields(engine: Engine) -> Iterator[tuple[str, object]]:
    """The section `databases` of INFO: each database with keys here, and the keys that no client reaches."""
    if not engine.cluster or is_halted():
        return
    keyspace, layout = engine.keyspace, engine.database_layout
    wholes = _wholes(engine)
    if layout.isolated:  # otherwise a router with a lower cluster-databases may have stored them
        wholes = {number: each for number, each in wholes.items() if layout.is_prefixed(number)}
    for number, each in wholes.items():
        if number != layout.reserved or layout.is_whole(number):
            yield f"whole_db{number}", f"keys={each.keys},bytes={each.bytes}"
    for number in filter(keyspace.size, range(keyspace.shown_count)):
        if number == layout.reserved and layout.is_whole(number):
            continue
        inside = [] if number else list(wholes.values())
        if keys := keyspace.size(number) - sum(each.keys for each in inside):
            size_bytes = keyspace.database_bytes(number) - sum(each.bytes for each in inside)
            kind = "spread" if number in layout.spread else "hidden"
            yield f"{kind}_db{number}", f"keys={keys},bytes={size_bytes}"
