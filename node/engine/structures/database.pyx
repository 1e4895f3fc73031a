"""One numbered database: 16,384 slot tables in 580 KiB of address space, of which only touched pages cost memory.

Counters answer common questions without a walk. They hold the number of entries in total, per slot (in the slot's table) and per
group of 64 slots, the same three for the entries with an expiry, and a lower bound on the expiry times in each group.
This module does not read values. It does keep a separate table of the names of large hashes with expiring fields. Each name's
expiry is the earliest time at which one of those fields can expire (data/field_expiry.pyx).
"""

from libc.stdlib cimport calloc, free
from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap

from node.engine.memory.entry cimport (
    ENCODING_NONE,
    ENCODING_OBJECT,
    TYPE_HASH,
    TYPE_SET,
    TYPE_STREAM,
    entry_encoding,
    entry_key,
    entry_type,
)
from node.engine.structures.members cimport members_new, members_put, members_remove
from node.engine.memory.span cimport span_of

cdef extern from *:
    const bint GRAPEVINE_PLAIN_MALLOC  # set in the sanitizer build, which detects overruns of malloc'ed blocks


# Uses mmap, because calloc zeroes recycled memory and would thereby touch every page.
cdef Database *database_new(int number) noexcept nogil:
    cdef Database *database
    cdef void *mapped
    if GRAPEVINE_PLAIN_MALLOC:
        database = <Database *> calloc(1, sizeof(Database))
    else:
        mapped = mmap(NULL, sizeof(Database), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
        database = NULL if mapped == MAP_FAILED else <Database *> mapped
    if database != NULL:
        database.number = number
    return database


cdef void database_free(Database *database) noexcept nogil:
    if GRAPEVINE_PLAIN_MALLOC:
        free(database)
    else:
        munmap(database, sizeof(Database))


cdef int database_note_fields(Store *store, Database *database, Span name, int64_t when_ms) except -1:
    if database.hashes_with_expiry == NULL:
        if when_ms == 0:
            return 0
        database.hashes_with_expiry = members_new(store, TYPE_SET, sizeof(Members))
        if database.hashes_with_expiry == NULL:
            raise MemoryError("no memory for the names of hashes with fields that expire")
    if when_ms == 0:
        members_remove(store, database.hashes_with_expiry, name)
    elif members_put(store, database.hashes_with_expiry, name, ENCODING_NONE, span_of(NULL, 0), 0, when_ms) == NULL:
        raise MemoryError(f"no memory for a name of {name.len_bytes} bytes")
    return 0


cdef int database_note_stream(Store *store, Database *database, Span name, int64_t when_ms) except -1:
    if database.idempotent == NULL:
        database.idempotent = members_new(store, TYPE_SET, sizeof(Members))
        if database.idempotent == NULL:
            raise MemoryError("no memory for the names of streams with idempotency data")
    if members_put(store, database.idempotent, name, ENCODING_NONE, span_of(NULL, 0), 0, when_ms) == NULL:
        raise MemoryError(f"no memory for a name of {name.len_bytes} bytes")
    return 0


cdef void database_forget_fields(Store *store, Database *database, Entry *entry) noexcept nogil:
    if database.hashes_with_expiry != NULL and entry_encoding(entry) == ENCODING_OBJECT and entry_type(entry) == TYPE_HASH:
        members_remove(store, database.hashes_with_expiry, entry_key(entry))
    if database.idempotent != NULL and entry_encoding(entry) == ENCODING_OBJECT and entry_type(entry) == TYPE_STREAM:
        members_remove(store, database.idempotent, entry_key(entry))
