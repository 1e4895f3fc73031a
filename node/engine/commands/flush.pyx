"""FLUSHDB and FLUSHALL. SYNC and ASYNC behave alike: the keys disappear at once and are freed in the background.

A database that shares its node database with others is flushed by data/flushing.pyx. The stream and the AOF get one command,
which only they may send:

    FLUSHDB ASYNC ONLY 3          whole database 3
    FLUSHDB ASYNC EXCEPT 1 3      all keys except those of whole databases 1 and 3

Readers that lack it get the names of the keys instead (node/replication/shared_flushes.py).
"""

from libc.stdint cimport int64_t

from node.engine.commands.field_expiry cimport begin_effects
from node.engine.data.keyspace cimport Key
from node.engine.structures.whole_databases cimport WHOLE_DATABASES_MAX
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.memory.span cimport span_is, span_of, span_to_int64
from node.engine.requests.databases cimport closed_refusal, layout_of, shares_database, whole_scope
from node.engine.requests.engine cimport LEAVING
from node.engine.requests.registry cimport FLAG_WRITE, Registry
from node.engine.requests.session cimport Session

from node.engine.commands.keys import own_names
from node.engine.data.database_layout import FlushScope
from node.engine.data.flushing import count_of, flush, names_of
from node.engine.data.hidden_databases import ARRIVED
from node.engine.data.survey import filled_wholes


cdef inline bint _has_valid_option(Session s) noexcept:
    return s.argc == 1 or (s.argc == 2 and (span_is(s.argv[1], "ASYNC") or span_is(s.argv[1], "SYNC")))


cdef int _flushall(Session s) except -1:
    if s.engine.changing_databases and not s.apply_stream:  # keys that are on their way would survive it
        return s.reply_error("TRYAGAIN spread-databases is being changed")
    return _clear(s, -1) if _has_valid_option(s) else s.reply_syntax_error()


cdef int _flushdb(Session s) except -1:
    if s.apply_stream:
        return _flushdb_in_stream(s)

    refusal = closed_refusal(s, FLAG_WRITE)
    if refusal is not None:
        return s.reply_error_bytes(refusal)
    if not _has_valid_option(s):
        return s.reply_syntax_error()

    scope = _scope_around_wholes(s) if s.key_prefix is None else whole_scope(s)
    if scope is None and s.key_prefix is None:
        return _clear(s, s.database)
    if s.engine.cluster and _is_handing_over(s):
        return s.reply_error("TRYAGAIN Slots of this database are being given to another shard: the voters are asked")
    if scope is None:
        return _delete_prefixed(s)

    readers = _readers(s)
    if readers is not None and readers.need_names(count_of(s.keyspace, s.database, scope)):
        _replicate_names(s, scope)
    else:
        _replicate_scope(s, scope)
    return _flush_scope(s, scope)


cdef int _flushdb_in_stream(Session s) except -1:
    cdef int64_t number = 0
    cdef int index
    if _has_valid_option(s):
        return _clear(s, s.database)
    if s.argc < 4 or not (span_is(s.argv[2], "EXCEPT") or (span_is(s.argv[2], "ONLY") and s.argc == 4)):
        return s.reply_syntax_error()

    wholes = set()
    for index in range(3, s.argc):
        if not span_to_int64(s.argv[index], &number) or not 0 <= number < WHOLE_DATABASES_MAX:
            return s.reply_syntax_error()
        wholes.add(number)

    s.changed(1)
    _note_replicated(s)
    return _flush_scope(s, FlushScope(frozenset(wholes), span_is(s.argv[2], "EXCEPT")))


# Empties a node database; -1: all.
cdef int _clear(Session s, int database) except -1:
    cdef int number
    if s.engine.leases is not None:
        s.engine.leases.end_all(database)
    s.engine.touch_cleared(database, None)

    if database < 0 and s.engine.cluster:  # keep the hidden databases, which hold slots that are still being imported
        for number in range(s.keyspace.shown_count):
            s.keyspace.clear(number)
    else:
        s.keyspace.clear(database)
    if s.engine.search is not None:
        s.engine.search.on_flush(database)
    s.changed(1)

    persistence = getattr(s.engine.context, "persistence", None)
    if persistence is not None and persistence.flushed(s, database):
        s.blocked = True
        return 0
    return s.reply_ok()


# --- a database that shares its node database --------------------------------------------------------------

# The scope of a client without a prefix. None: this node has no key to spare.
cdef object _scope_around_wholes(Session s):
    if not shares_database(s):
        return None

    numbers = filled_wholes(s.keyspace, 0)
    if s.keyspace.database_count > ARRIVED * s.keyspace.shown_count:  # these may be ours already
        numbers += filled_wholes(s.keyspace, ARRIVED * s.keyspace.shown_count)

    scope = layout_of(s).for_flush(s.engine.database_layout).around(numbers)
    return scope if scope.wholes else None


# Whether another shard has a final copy of some of the client's keys, or we have one of theirs. The flush would miss that copy.
cdef bint _is_handing_over(Session s) except -1:
    cdef int slot
    if s.key_prefix is not None:
        return s.engine.migrating_to[s.key_prefix.slot] <= LEAVING
    for slot in range(SLOT_COUNT):
        if s.engine.migrating_to[slot] <= LEAVING:
            return True
    return not s.engine.saving_slots.issuperset(s.keyspace.filled_slots(ARRIVED * s.keyspace.shown_count + s.database))


cdef int _flush_scope(Session s, object scope) except -1:
    if s.engine.leases is not None:
        s.engine.leases.end_all(s.database, scope.has)
    s.engine.touch_cleared(s.database, scope)

    flush(s.keyspace, s.database, scope)
    if s.engine.search is not None and s.database == 0:  # elsewhere, the prefix is no database's
        s.engine.search.on_flush(0, whole=-1 if scope.spares else min(scope.wholes))
    return s.reply_ok()


# The node's SharedFlushes; None for an engine that is no node.
cdef object _readers(Session s):
    replication = getattr(s.engine.context, "replication", None)
    return None if replication is None else replication.feeder.flushes


cdef int _note_replicated(Session s) except -1:
    readers = _readers(s)
    if readers is not None:
        readers.note_replicated()
    return 0


cdef int _replicate_scope(Session s, object scope) except -1:
    s.propagate(scope.command)
    return _note_replicated(s)


# Each DEL keeps to one slot, because a slot move forwards a command by its first key.
cdef int _replicate_names(Session s, object scope) except -1:
    begin_effects(s)
    for names in names_of(s.keyspace, s.database, scope):
        s.propagate([b"DEL", *names])
    return 0


# FLUSHDB with a prefix that is no database's. Only a walk finds those keys.
cdef int _delete_prefixed(Session s) except -1:
    cdef bytes prefix = s.key_prefix.text
    cdef bytes name
    cdef Key key
    if s.engine.leases is not None:
        s.engine.leases.end_all(s.database, lambda name: name.startswith(prefix))

    begin_effects(s)
    for names in own_names(s):
        for name in names:
            key = s.keyspace.locate(span_of(<const char *> name, len(name)))
            s.keyspace.remove(s.database, &key)
            s.touched_elsewhere(s.database, key.name)
        s.propagate([b"DEL", *names])
        checkpoint_quietly(LOOKUP_WORK * len(names))
    return s.reply_ok()


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"flushdb", <void *> _flushdb)
    registry.add_compiled(b"flushall", <void *> _flushall)
