"""Decides what becomes of the unusual commands in a source's stream. No I/O.

The compiled filter handles ordinary writes. A command that cannot be applied to a part of the source's keys
ends the stream, and a full sync brings its result.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from node.engine.data.survey import count_wholes
from node.engine.requests.followed_stream import CannotFollow, StreamFilter
from node.engine.structures.foreign_types import is_command_of, type_of_payload
from node.engine.structures.whole_databases import home_of
from node.follow.names import UNCHANGED, Names
from node.follow.slot_set import CLUSTER_WIDE_SLOT, SlotSet, contains, from_ranges
from node.follow.source_map import Report
from node.namespaces.manager import NAMESPACES_COMMAND
from node.snapshots.saved_indexes import CATALOG_COMMAND

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.engine.requests.engine import Engine

log = logging.getLogger("grapevine.follow")

type Commands = list[tuple[int, list[bytes]]]
INVALIDATED_TAGS: Final = b"\0invalidated "  # node/engine/data/tag_metadata.pyx


class FollowedStream:
    """One source's stream from `offset` on.

    Args:
        ours: returns all slots of our shard.
        skip_types: the data types whose keys are left behind.
        names: how the keys are stored here.

    Attributes:
        slots: those that are copied. A slot is removed when it starts to leave the source's server.
    """

    def __init__(
        self,
        engine: Engine,
        source: Report,
        slots: SlotSet,
        ours: Callable[[], SlotSet],
        offset: int,
        database: int,
        *,
        skip_types: Collection[str] = (),
        names: Names = UNCHANGED,
    ) -> None:
        self._skip_types, self._names = skip_types, names
        self._engine, self._source, self._ours = engine, source, ours
        self.filter = StreamFilter(
            engine,
            self._rewrite,
            offset=offset,
            database=database,
            hidden_from=source.hidden_from,
            translation=names.translation,
            names_must_stay=names.must_stay,
        )
        self.filter.leaves_keys = bool(skip_types)
        self.slots = slots
        self.filter.choose(slots)

    def drop(self, slots: SlotSet) -> None:
        if self.slots & slots:
            self.slots &= ~slots
            self.filter.choose(self.slots)

    def _rewrite(self, words: list[bytes], database: int) -> Commands:
        if (commands := self._on_message(words)) is not None:
            return commands

        row = self._row(words[0])
        match None if row is None else row.follow:
            case "skip":
                return []
            case "script":
                raise CannotFollow(
                    "it replicates scripts instead of their writes, so each EVAL takes a full sync: set"
                    " lua-replicate-commands yes there"
                )
            case "library":
                return [(0, _repeatable(_applicable(row, words), words))]
            case "all_keys":
                return self._on_all_keys(_applicable(row, words).name.encode(), words, database)
            case _:
                return self._on_keys(_applicable(row, words), words, database)

    def _on_message(self, words: list[bytes]) -> Commands | None:
        """Handles what no row describes: a source's notes to its replicas, and commands of its modules."""
        name = words[0].lower()
        if tuple(words[:-1]) in (CATALOG_COMMAND, NAMESPACES_COMMAND):  # each shard sends it
            return [(0, words)] if contains(self.slots, CLUSTER_WIDE_SLOT) else []
        if name.startswith((b"ft.", b"_ft.")) and not name.startswith(b"ft.sug"):
            log.warning("skipped %s: the search indexes of Redis and Valkey are not copied", _shown(name))
            return []
        if name in (b"replconf", b"cluster", b"trimslots", b"sflush"):
            try:
                self.drop(self._leaving([word.lower() for word in words]))
            except ValueError:
                raise CannotFollow(f"its stream has a malformed {_shown(name)}") from None
            return []
        if name == b"ping":
            return [(0, words)] if len(words) == 2 and words[1].startswith(INVALIDATED_TAGS) else []
        return [] if is_command_of(name.decode("latin-1"), self._skip_types) else None

    def _on_keys(self, spec: CommandSpec, words: list[bytes], database: int) -> Commands:
        if database >= self._source.hidden_from:
            return []
        other = _other_database(spec, words)
        if other is not None and self._names.target_whole & {database, other}:
            raise CannotFollow(
                f"it ran {spec.name.upper()} with a database that is whole here, which takes a full sync"
            )

        commands = [(database, each) for each in self._keyed(spec, words, database)]
        if commands and self.filter.leaves_keys and spec.name in ("restore", "copy"):
            return self._without_left_behind(spec, words, database)
        return commands

    def _on_all_keys(self, name: bytes, words: list[bytes], database: int) -> Commands:
        if name == b"flushdb" and self._names.into_cluster:
            if self._shares_node_database(database):
                raise CannotFollow(f"it ran FLUSHDB in database {database}, which takes a full sync here")
            if database in self._names.target_whole:  # another shard has it
                return []
        if name == b"flushdb" and database >= self._engine.keyspace.shown_count:
            return []
        if self.slots != self._ours():
            raise CannotFollow(f"it ran {_shown(name)}, which concerns only a part of this shard's slots")
        return [(database if name == b"flushdb" else 0, words)]

    def _shares_node_database(self, database: int) -> bool:
        """Whether this shard may store keys of this database and of others in its database 0."""
        whole = self._names.target_whole
        if database in whole:
            return contains(self.slots, home_of(database))
        # The filter may hold keys that are not applied yet.
        return database == 0 and (
            self.filter.has_renamed or not whole.isdisjoint(count_wholes(self._engine.keyspace, 0))
        )

    def _without_left_behind(self, spec: CommandSpec, words: list[bytes], database: int) -> Commands:
        """A key that is left behind may replace one that we have. Ours must go then."""
        if spec.name == "restore":
            skipped = type_of_payload(words[3]) in self._skip_types
            return [(database, [b"UNLINK", words[1]] if skipped else words)]
        other = _other_database(spec, words)
        return [(database if other is None else other, [b"UNLINK", words[2]]), (database, words)]

    def _leaving(self, words: list[bytes]) -> SlotSet:
        """The slots that this command moves or empties without naming their keys."""
        match words:
            case [b"replconf", b"slots", b"migrating" | b"leaving", slot, *_] | [
                b"cluster",
                b"flushslot",
                slot,
                *_,
            ]:
                return from_ranges([(int(slot), int(slot))])
            case [b"cluster", b"setslot", slot, change, *_]:  # Valkey replicates it
                return from_ranges([(int(slot), int(slot))]) if change == b"migrating" else 0
            case [b"cluster", b"syncslots", b"shift", _, _, *slots]:
                return from_ranges((int(slot), int(slot)) for slot in slots)
            case [b"trimslots", b"ranges", _, *ends] | [b"sflush", *ends]:
                numbers = [int(word) for word in ends if word not in (b"sync", b"async")]
                return from_ranges(zip(numbers[::2], numbers[1::2], strict=True))
            case [b"replconf", *_] | [b"cluster", b"syncslots", *_]:
                return 0
        raise ValueError(words[0])

    def _row(self, name: bytes) -> CommandSpec | None:
        command = None if b"|" in name else self._engine.registry.get(_shown(name).lower())
        return None if command is None else command.spec

    def _keyed(self, spec: CommandSpec, words: list[bytes], database: int) -> list[list[bytes]]:
        keys = spec.keys_of(words)
        if not keys or spec.follow == "refuse":
            raise CannotFollow(
                f"its stream has the command {spec.name.upper()}, which cannot be applied here"
            )
        slot_of = partial(self._names.slot_in_stream, database)
        taken = [(at, access) for at, access in keys if contains(self.slots, slot_of(words[at]))]
        if all(access.startswith("RO") for _, access in taken):
            return []
        if spec.splits_by_key and spec.has_whole_groups(words):
            positions: dict[bytes, list[int]] = {}  # a key's groups may depend on each other
            for at, _ in taken:
                positions.setdefault(words[at], []).append(at)
            return [spec.part(words, each) for each in positions.values()]

        by_pattern = (
            "key_patterns" in spec.internal_flags
            and not self._source.cluster
            and database not in self._names.target_whole
            and any(b"*" in word for word in words[2:])
        )
        if len(taken) < len(keys) or (by_pattern and self.slots != self._source.slots):
            raise CannotFollow(
                f"it ran {spec.name.upper()} on keys that belong to different shards here, which takes a full"
                " sync each time: give such keys a common hash tag"
            )
        return [words]


def _applicable(spec: CommandSpec | None, words: list[bytes]) -> CommandSpec:
    """The row of this call, or of its subcommand. Raises CannotFollow unless it is a well-formed write."""
    if spec is not None and spec.subcommands:
        spec = spec.subcommand(words[1]) if len(words) > 1 else None
    if spec is not None and spec.accepts(len(words)) and ("write" in spec.flags or spec.follow == "as_write"):
        return spec
    raise CannotFollow(f"its stream has the command {_shown(words[0])}, which cannot be applied here")


def _other_database(spec: CommandSpec, words: list[bytes]) -> int | None:
    """The database that MOVE or COPY names as its destination."""
    named = words[2:] if "moves_to_database" in spec.internal_flags else []
    if "copies_to_database" in spec.internal_flags:
        named = [value for option, value in pairwise(words[3:]) if option.lower() == b"db"]
    return int(named[-1][:20]) if named and named[-1].isdigit() else None


def _repeatable(spec: CommandSpec, words: list[bytes]) -> list[bytes]:
    """Each shard of the source sends the same FUNCTION commands."""
    if spec.name == "function|load":
        return [*words[:2], b"REPLACE", words[-1]]
    if spec.name == "function|restore" and words[-1].lower() != b"flush":
        return [*words[:3], b"REPLACE"]
    return words


def _shown(name: bytes) -> str:
    return ascii(name[:40].upper())[2:-1]
