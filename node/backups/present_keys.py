"""The keys that a node has before a restore: whether they are in its way, and the room that they leave."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.config.compression_parameters import COMPRESSION_FACTOR_MAX
from node.databases import bytes_by_database, used_places
from node.engine.requests.reply import CommandError
from node.engine.scripts.functions import library_codes
from node.memory.compression import loaded_bytes

if TYPE_CHECKING:
    from node.backups.restore_order import RestoreOrder
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session


def check_present(session: Session, order: RestoreOrder) -> None:
    """Raises CommandError if the node lacks a database of the order, or has data that it may not replace."""
    engine = session.engine
    keyspace, count = engine.keyspace, engine.database_layout.count
    if (highest := max(order.databases or (), default=0)) >= count:
        raise CommandError(f"ERR there is no database {highest}: they are 0 to {count - 1}")
    if order.replaces:
        return
    if order.databases is not None:
        if used := order.databases & _used_databases(session):
            raise CommandError(f"ERR database {min(used)} has keys: add --replace to delete them")
    elif keys := sum(map(keyspace.size, range(keyspace.database_count))):
        raise CommandError(
            f"ERR this node holds {keys} keys: a backup is restored into an empty cluster, or with --replace"
        )
    elif library_codes(engine):
        raise CommandError(
            "ERR this node has functions (FUNCTION LIST): a backup brings its own. Add --replace"
        )


def _used_databases(session: Session) -> set[int]:
    keyspace, layout = session.engine.keyspace, session.engine.database_layout
    if not session.engine.cluster:
        return set(filter(keyspace.size, range(keyspace.shown_count)))
    return {each.number for each in map(layout.reader_of, used_places(session, layout.count)) if each}


def limit_for_loading(engine: Engine) -> int:
    """The used bytes at which a restore fails; 0 without a limit.

    A full node stands a little above maxmemory, under every policy, and its own backup must fit.
    """
    evictor = engine.evictor
    return max(evictor.load_limit_bytes, evictor.limit_bytes + evictor.limit_bytes // 16)


def room_bytes(engine: Engine, order: RestoreOrder) -> int:
    """The memory that the restored keys may take; -1 if it has no limit."""
    limit_bytes = limit_for_loading(engine)
    if not limit_bytes:
        return -1
    kept_bytes = sum(size for number, size in bytes_by_database(engine).items() if not order.covers(number))
    return max(0, limit_bytes - kept_bytes)


def spare_bytes(session: Session, order: RestoreOrder) -> int:
    """The memory that the restored keys may take beside the replaced ones; -1 if those are safe anyway.

    A restore frees them at 7/8 of the limit. The last eighth below that is for its buffers, and for what
    clients write until it begins.
    """
    engine = session.engine
    limit_bytes = engine.evictor.limit_bytes
    if not limit_bytes or not any(map(order.covers, _used_databases(session))):
        return -1
    return max(0, limit_bytes * 3 // 4 - loaded_bytes(engine.keyspace))


def room_bytes_max(engine: Engine, order: RestoreOrder) -> int:
    """Like `room_bytes`, but the plain size that fits at best, with the help of tiering or compression."""
    keyspace, memory_bytes = engine.keyspace, room_bytes(engine, order)
    if memory_bytes >= 0 and keyspace.tier is not None:
        # A value's record on disk can be much smaller than its structure in memory.
        return -1
    if memory_bytes >= 0 and keyspace.compressor is not None:
        return limit_for_loading(engine) * COMPRESSION_FACTOR_MAX
    return memory_bytes
