"""Frees expired idempotent ids in the background.

Part.idempotent names the streams with idempotency data. The expiry of a name is the time of that stream's next sweep.

XADD ignores an expired record, and replicated commands do not depend on records. A sweep is therefore not a write: each node
sweeps by its own clock, and snapshots need not see the stream first.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.data.entries cimport count_shrinking
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.entry cimport Entry, entry_key, entry_object
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.table cimport Table, table_find, word_entry
from node.engine.structures.database cimport SWEEP_NEVER, SWEEP_SOON, Database, Part, database_first_part, database_note_stream
from node.engine.structures.due cimport due_any, due_gather
from node.engine.structures.members cimport members_count, members_random
from node.engine.structures.stream cimport Stream
from node.engine.structures.stream_idempotency cimport idempotency_expire_some

cdef enum:
    TOGETHER = 16  # streams that are looked up at once
    SWEEP_INTERVAL_MS = 1000  # the minimum interval, because a sweep visits every producer


cdef int _sweep(Keyspace keyspace, Database *database, bytes name, int64_t *budget) except -1:
    cdef Key key = keyspace.locate(span_of(<const char *> name, len(name)))
    cdef Table *table = &database.table[key.slot]
    cdef Stream *stream = <Stream *> entry_object(word_entry(table_find(table, key.hash, key.name)[0]))
    cdef uint64_t before_bytes = stream.head.used_bytes
    cdef int64_t next_ms = SWEEP_NEVER
    if idempotency_expire_some(stream.idempotency, keyspace.now_ms, budget):
        next_ms = SWEEP_SOON
    elif stream.idempotency.record_count > 0:
        next_ms = max(stream.idempotency.next_expiry_ms, keyspace.now_ms + SWEEP_INTERVAL_MS)
    budget[0] -= 1
    count_shrinking(keyspace, database, &key, before_bytes - stream.head.used_bytes)
    return database_note_stream(&keyspace.store, database, key.name, next_ms)


def expire_idempotent_ids(Keyspace keyspace not None, int64_t budget_records):
    """Frees about `budget_records` expired records. Returns whether there may be more."""
    cdef Entry *due[TOGETHER]
    cdef Part *part
    cdef uint32_t count, index
    cdef int number
    for number in range(keyspace.shown_count):
        part = database_first_part(keyspace.databases[number])
        while part != NULL:
            if part.idempotent == NULL or not due_any(part.idempotent, keyspace.now_ms):
                part = part.next
                continue
            if budget_records <= 0:
                return True
            count = due_gather(part.idempotent, keyspace.now_ms, due, TOGETHER)
            for name in [span_bytes(entry_key(due[index])) for index in range(count)]:
                _sweep(keyspace, keyspace.databases[number], name, &budget_records)
    return False


def idempotent_stream(Keyspace keyspace not None):
    """(database, name) of a stream with idempotency data; None if there is none."""
    cdef Part *part
    cdef int number
    for number in range(keyspace.database_count):
        part = database_first_part(keyspace.databases[number])
        while part != NULL:
            if part.idempotent != NULL and members_count(part.idempotent) > 0:
                return number, span_bytes(entry_key(members_random(part.idempotent, 0)))
            part = part.next
    return None
