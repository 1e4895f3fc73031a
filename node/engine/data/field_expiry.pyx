"""Deletes expired hash fields.

Commands treat an expired field as missing, and this module frees it in bounded steps. Each part of a database lists its large hashes
with expiring fields in a table (Part.hashes_with_expiry). The expiry of a name in that table is a lower bound on the hash's earliest field
expiry, and is corrected when it is reached. So hashes with nothing due cost nothing, and the same code (due.pyx) finds both due
hashes and due fields.

Replicas never delete a field on their own. They receive an HDEL, which also removes the hash if it becomes empty. Until then, an
expired field is missing on the primary but present for the replication stream. So a write whose outcome depends on whether a
field exists (HDEL, HPERSIST, HSETNX, HINCRBY) is replicated as its effect, not verbatim.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.structures.database cimport Database, Part, database_first_part, database_note_fields, database_part
from node.engine.structures.due cimport due_any, due_bound, due_gather
from node.engine.memory.entry cimport (
    ENCODING_OBJECT,
    TYPE_HASH,
    entry_encoding,
    entry_expiry_ms,
    entry_key,
    entry_object,
    entry_type,
)
from node.engine.data.entries cimport GONE_FIELDS
from node.engine.data.keyspace cimport Edit
from node.engine.structures.members cimport Members, members_count, members_find, members_remove, members_walk
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.memory.table cimport GATHER_MAX

cdef enum:
    TOGETHER = 64  # the batch size: fields per HDEL, and hashes per lookup


cdef int _announce(Keyspace keyspace, int database, Span key, Entry **fields, uint32_t count, bint emptied) except -1:
    cdef uint32_t index
    if keyspace.on_gone is not None:
        keyspace.on_gone(database, span_bytes(key), GONE_FIELDS, [span_bytes(entry_key(fields[index])) for index in range(count)], emptied)
    if keyspace.effects is None or not keyspace.effects.active:
        return 0
    keyspace.effects.begin(database, <int> (2 + count))
    keyspace.effects.arg_word("HDEL")
    keyspace.effects.arg(key)
    for index in range(count):
        keyspace.effects.arg(entry_key(fields[index]))
    return 0


cdef int lapse_note(Keyspace keyspace, int database, Key *key, Entry *entry) except -1:
    cdef Database *opened = keyspace.open_database(database)
    cdef int64_t when_ms = due_bound(<Members *> entry_object(entry))
    cdef Members *hashes = database_part(opened, key.name).hashes_with_expiry
    cdef Entry *noted = NULL
    if keyspace.on_field_expiry is not None:
        keyspace.on_field_expiry()
    if hashes != NULL:
        noted = members_find(&keyspace.store, hashes, key.name)
    # A check that is scheduled too early does no harm.
    if when_ms == 0 or (noted != NULL and entry_expiry_ms(noted) <= when_ms):
        return 0
    return database_note_fields(&keyspace.store, opened, key.name, when_ms)


# Removes the expired fields of one hash, and returns roughly how much work that was.
cdef int64_t _expire_hash(Keyspace keyspace, Database *database, bytes name, int64_t budget) except -1:
    cdef Key key = keyspace.locate(span_of(PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)))
    cdef Entry *entry = keyspace.find_key(database.number, &key)
    cdef Entry *due[TOGETHER]
    cdef Members *members
    cdef uint32_t count, index
    cdef int64_t done = 1
    cdef Edit edit
    if entry == NULL or entry_type(entry) != TYPE_HASH or entry_encoding(entry) != ENCODING_OBJECT:
        database_note_fields(&keyspace.store, database, key.name, 0)
        return done
    members = <Members *> entry_object(entry)
    if due_any(members, keyspace.now_ms):
        # due_gather raises the hash's earliest expiry, and snapshots encode field expiries relative to it. So snapshots must see
        # the hash first. This alone does not count as a change.
        keyspace.before_change(database, key.slot, entry)
        keyspace.changes -= 1
    while done <= budget:
        count = due_gather(members, keyspace.now_ms, due, TOGETHER)
        if count == 0:
            break
        _announce(keyspace, database.number, key.name, due, count, count == members_count(members))
        keyspace.begin_edit(database.number, &key, entry, &edit)
        for index in range(count):
            members_remove(&keyspace.store, members, entry_key(due[index]))
        keyspace.end_edit(&edit)
        keyspace.expired_fields += count
        done += count
        if members_count(members) == 0:
            keyspace.remove(database.number, &key)
            return done
    database_note_fields(&keyspace.store, database, key.name, due_bound(members) if members.expiry_count > 0 else 0)
    return done


def expire_fields(Keyspace keyspace not None, int64_t budget_fields):
    """Deletes about budget_fields expired fields. Returns True if the budget ran out."""
    cdef Entry *due[TOGETHER]
    cdef Part *part
    cdef uint32_t count, index
    cdef int number
    if keyspace.replica_mode or keyspace.keeps_expired:
        return False
    for number in range(keyspace.shown_count):
        part = database_first_part(keyspace.databases[number])
        while part != NULL:
            if part.hashes_with_expiry == NULL or not due_any(part.hashes_with_expiry, keyspace.now_ms):
                part = part.next
                continue
            if budget_fields <= 0:
                return True
            count = due_gather(part.hashes_with_expiry, keyspace.now_ms, due, TOGETHER)
            names = [span_bytes(entry_key(due[index])) for index in range(count)]
            for name in names:
                # Visit every hash even without budget, so that each one is rescheduled.
                budget_fields -= _expire_hash(keyspace, keyspace.databases[number], name, budget_fields)
    return False


# The name of a hash in this part that has an expiring field, or None.
cdef bytes _expiring_hash_of(Part *part):
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t cursor = 0
    while part.hashes_with_expiry != NULL:
        if members_walk(part.hashes_with_expiry, &cursor, found) > 0:
            return span_bytes(entry_key(found[0]))
        if cursor == 0:
            break
    return None


def expiring_hash(Keyspace keyspace not None):
    """Returns (database, name) of a hash with an expiring field, or None."""
    cdef Part *part
    cdef int number
    for number in range(keyspace.database_count):
        part = database_first_part(keyspace.databases[number])
        while part != NULL:
            name = _expiring_hash_of(part)
            if name is not None:
                return number, name
            part = part.next
    return None
