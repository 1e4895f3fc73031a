# One numbered database: its slot tables and their counters. The keyspace manages the entries (entries.pyx).
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.memory.entry cimport Entry
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.structures.members cimport Members
from node.engine.memory.span cimport Span
from node.engine.memory.table cimport Store, Table

cdef enum:
    GROUP_SLOTS = 64
    GROUP_COUNT = 256

cdef enum:
    SWEEP_SOON = 1
    SWEEP_NEVER = -1

# One numbered database. 580 KiB of address space, of which only touched pages cost memory.
cdef struct Database:
    Table table[SLOT_COUNT]
    uint32_t group_count[GROUP_COUNT]  # entries in 64 neighbouring slots
    # Entries that have an expiry, in each slot and group. The volatile-* policies sample by them.
    uint32_t slot_expiry_count[SLOT_COUNT]
    uint32_t group_expiry_count[GROUP_COUNT]
    int64_t group_expiry_ms[GROUP_COUNT]  # lower bound on the expiry times in each group; 0: no entry has an expiry
    int64_t count
    int64_t expiry_count  # entries that have an expiry
    int number  # -1 once cleared
    int pins  # snapshots that still read it
    # Names of the large hashes with expiring fields. Each name's expiry is a lower bound on those of the fields. NULL: none.
    Members *hashes_with_expiry
    Members *idempotent  # names of the streams with idempotency data, see idempotency_expiry.pyx. NULL: none
    Members *tag_metadata  # maps each tagged key to its metadata (tags.pyx). NULL: none
    # Used after a flush: the next database in the list to free, and the progress of freeing.
    Database *next_cleared
    uint64_t pinned_bytes  # size of the tables at the flush, if snapshots were reading the database
    uint32_t free_slot
    uint32_t free_position


cdef inline void database_count_expiries(Database *database, uint32_t slot, int64_t change) noexcept nogil:
    database.expiry_count += change
    database.slot_expiry_count[slot] += <uint32_t> change
    database.group_expiry_count[slot // GROUP_SLOTS] += <uint32_t> change


cdef Database *database_new(int number) noexcept nogil  # NULL: no memory
cdef void database_free(Database *database) noexcept nogil  # the database must be empty
# Records that no field of this large hash expires before when_ms. 0: no field has an expiry.
cdef int database_note_fields(Store *store, Database *database, Span name, int64_t when_ms) except -1
# Records that this stream has idempotency data, to be swept after when_ms (or SWEEP_*).
cdef int database_note_stream(Store *store, Database *database, Span name, int64_t when_ms) except -1
# Removes the key from `hashes_with_expiry` and `idempotent`. Call it when the entry's value is replaced or deleted.
cdef void database_forget_fields(Store *store, Database *database, Entry *entry) noexcept nogil
