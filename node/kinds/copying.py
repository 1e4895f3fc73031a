"""A primary's part in copying a database to its other place. The tool carries the keys between primaries.

The copy travels as commands, like a migrating slot, so replicas and the AOF treat it as any other write.
Methods raise CommandError: TRYAGAIN if the same request may work in a moment, and CLUSTERDOWN if only a new
attempt can.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from foundation.slots import SLOT_COUNT
from node.config.namespace_definitions import DEFAULT
from node.context import leads_stream, node_of
from node.databases import memcached_conflict, used_places
from node.engine.commands.places import NameTaken, Renamer
from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.hidden_databases import SERVED
from node.engine.data.rdb import SnapshotError
from node.engine.data.snapshot import SnapshotBusy
from node.engine.requests.reply import OK, CommandError, Reply
from node.engine.requests.slot_import import arriving_session
from node.engine.structures.whole_databases import home_of, prefix_of
from node.kinds.change import KindChange
from node.kinds.keeping import Keeping, ShardSave, replicas_have
from node.memory.compression import loaded_bytes
from node.namespaces.statistics import statistics
from node.recorders.audit_log import quoted
from node.shard_state import receive_with_slots, sent_with_slots
from node.slots.move_rules import MIXED_DATABASES, NOT_NOW

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole
    from node.context import NodeContext
    from node.engine.data.database_layout import Place
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session

PIECE_BYTES: Final = 256 << 10  # a few ms of work
LARGE_PIECE_BYTES: Final = 1 << 20  # for a long copy, in which the requests would cost as much as the keys
LONG_COPY_BYTES: Final = 16 << 20
AHEAD_BYTES: Final = 1 << 20  # of the replicas, because other databases' writes queue behind the copy
PACE_MS: Final = 10_000  # the longest wait for them after one piece
TAGS: Final = b"TAGS"


def check_shard(node: NodeContext, target: Place) -> None:
    """Refuses a change that the cluster, or what this primary is doing, does not allow."""
    assert node.settings is not None
    assert node.follow is not None

    new = node.engine.database_layout.with_kind(target)
    if reason := node.settings.databases.why_not(new.text) or memcached_conflict(node.config, new):
        raise CommandError(f"ERR {reason}")
    if node.replication.feeder.databases.mixed:
        raise CommandError(f"ERR {MIXED_DATABASES}")
    if node.follow.feeds.connected_count:
        raise CommandError("ERR another cluster follows this one, and may lose the keys: end that first")
    if failure := node.persistence.keeping_failure:
        raise CommandError(f"ERR it cannot write the copy to disk: {failure}")
    if not leads_stream(node.engine):
        raise CommandError(NOT_NOW)
    node.backups.check_undisturbed()


def check_vacant(session: Session, target: Place) -> None:
    """Refuses a target that has keys. They would mix with the copy, and an abort would delete them."""
    layout = session.engine.database_layout
    new = layout.with_kind(target)
    for place in used_places(session, layout.count):
        if place.whole and place.number in layout.spread and new.reader_of(place) == target:
            raise CommandError(
                f"ERR database 0 has keys that begin with {prefix_of(place.number).decode()}, which marks"
                " those of a whole database: rename or delete them"
            )
        if place == target:
            raise CommandError(
                f"ERR database {target.number} has hidden keys from a time when it was spread: see"
                " grapevine status"
            )


class ShardCopy:
    """One attempt at one primary. Create it in the stage `holding`, and close it after `copying`.

    Args:
        shards: the slots of each primary, in the tool's order.
    """

    def __init__(
        self, session: Session, role: ShardRole, change: KindChange, shards: list[Iterable[int]]
    ) -> None:
        self.change, self.epoch = change, role.election.shard.epoch
        self._node, self._role, self._engine = node_of(session), role, session.engine
        check_shard(self._node, change.target)
        check_vacant(session, change.target)
        self._renamer = Renamer(self._engine.database_layout, change.source, change.target, shards)
        self._applier = arriving_session(self._engine, SERVED)
        self._began_as = self._standing()
        self._evictions = _evictions(self._engine)
        self._writer: SlotWriter | None = None
        self._has_more = True
        self._keeping: Keeping | None = None
        self._save: ShardSave | None = None

    def tags(self) -> list[bytes]:
        """The invalidations that this shard knows. They go ahead of its keys."""
        return list(dict(sent_with_slots(self._engine))[TAGS])

    def take_tags(self, texts: list[bytes]) -> Reply:
        self._check()
        receive_with_slots(self._engine, TAGS, texts, new=False)
        return OK

    def read(self) -> list[bytes]:
        """The next commands for each primary, which may all be empty. After the last ones: an empty list."""
        self._check()
        try:
            writer = self._writer = self._writer or self._begin_snapshot()
            if self._has_more:
                self._has_more = writer.step(self._piece_bytes(writer))
            elif not writer.waiting_bytes:
                return []
            return self._renamer.divide(writer.take())
        except SnapshotBusy as error:
            raise CommandError(f"TRYAGAIN {error}") from None
        except SnapshotError as error:
            raise CommandError(f"CLUSTERDOWN {error}") from None
        except NameTaken as error:
            raise CommandError(
                f"ERR the key {quoted(error.args[0])} is named like one of a whole database, so a spread"
                " database 0 cannot have it: rename or delete it"
            ) from None

    def _piece_bytes(self, writer: SlotWriter) -> int:
        has_room = self._role.replication.settings.window_bytes >= LONG_COPY_BYTES
        return LARGE_PIECE_BYTES if has_room and writer.written_bytes >= LONG_COPY_BYTES else PIECE_BYTES

    def _begin_snapshot(self) -> SlotWriter:
        source, role = self.change.source, self._role
        slots = [home_of(source.number)] if source.whole else range(SLOT_COUNT)
        return SlotWriter(
            self._engine.keyspace,
            [slot for slot in slots if role.topology.slot_owner(slot) == role.election.shard.id],
            limit_bytes=role.replication.settings.window_bytes,
            databases=[source.node_database],
        )

    def write(self, session: Session, commands: bytes) -> Reply:
        """Applies what some primary's `read` has returned. The reply waits for replicas that lag."""
        self._check()
        _check_room(self._engine, len(commands))

        # `seal` saves the copy. A snapshot that the `save` rules began before would only be in its way.
        changes = self._engine.keyspace.changes
        self._applier.feed(commands)
        self._node.persistence.discount(self._engine.keyspace.changes - changes)
        if self._applier.applied_failure:
            raise CommandError(f"ERR it cannot store the copy: {self._applier.applied_failure}")
        feeder = self._role.replication.feeder
        feeder.ask_offsets()
        return feeder.wait(
            session, PACE_MS, lambda offset: (replicas_have(self._role, offset - AHEAD_BYTES), OK)
        )

    def seal(self) -> bytes:
        """Call it after the last write, until it is empty: what must happen before the original may go."""
        self._check()
        check_shard(self._node, self.change.target)
        self._save = self._save or ShardSave(self._role)
        self._keeping = self._keeping or Keeping(self._node, self._role)
        return (self._save.pending() or self._keeping.pending()).encode()

    def close(self) -> None:
        if self._writer is not None:
            self._writer.close()
        if self._save is not None:
            self._save.close()

    def _standing(self) -> object:
        shard = self._role.election.shard
        return shard.id, shard.epoch, self._role.topology.ranges_of(shard.id)

    def _check(self) -> None:
        if self._standing() != self._began_as or self._node.is_replica:
            raise CommandError("CLUSTERDOWN its shard has failed over, or has other slots")
        if _evictions(self._engine) != self._evictions:
            raise CommandError("ERR it has run out of memory, and may have evicted a part of the copy")
        if self.change.target.number not in self._engine.changing_databases:
            raise CommandError("TRYAGAIN the database still takes writes here")
        if not leads_stream(self._engine):
            raise CommandError(NOT_NOW)


def _check_room(engine: Engine, commands_bytes: int) -> None:
    """Refuses commands that would make the node evict."""
    keyspace, limit_bytes = engine.keyspace, engine.evictor.load_limit_bytes
    if keyspace.compressor is not None:  # it keeps the keys at about the limit, and may be a little behind
        limit_bytes += limit_bytes // 16
    more_bytes = 2 * commands_bytes if keyspace.compressor is None and keyspace.tier is None else 0
    if 0 < limit_bytes < loaded_bytes(keyspace) + more_bytes:
        if keyspace.tier is not None:
            raise CommandError("TRYAGAIN its tier is full, or its disk is too slow")
        raise CommandError("ERR its memory cannot hold the copy beside the original: raise memory-limit")


def _evictions(engine: Engine) -> int:
    """Those that may have hit the copy. It belongs to no namespace, so quotas do not count."""
    return statistics(engine)[DEFAULT]["evictions"]
