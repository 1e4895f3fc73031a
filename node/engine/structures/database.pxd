# One numbered database: its slot tables and their counters. The keyspace manages the entries (entries.pyx).
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.structures.whole_databases cimport may_name_database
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

cdef enum:
    NEIGHBOURS_MAX = 32768  # a shard has so many keys in one slot only under a hash tag

# The keys of one whole database within a node's database, or all other keys.
cdef struct Part:
    int whole  # the number in the keys' names; NO_DATABASE for the other keys
    Part *next  # in the order of `whole`
    # Names of the large hashes with expiring fields. Each name's expiry is a lower bound on those of the fields. NULL: none.
    Members *hashes_with_expiry
    Members *idempotent  # names of the streams with idempotency data, see idempotency_expiry.pyx. NULL: none
    Members *tag_metadata  # maps each tagged key to its metadata (tags.pyx). NULL: none
    # Only a whole database has the following fields.
    uint32_t slot
    Part *next_in_slot
    int64_t count
    int64_t expiry_count
    Members *neighbours  # the names of the slot's keys that belong to no whole database. NULL: none
    bint is_crowded  # `neighbours` lacks some, because they are too many or memory was short

# One numbered database. 710 KiB of address space, of which only touched pages cost memory.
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
    Part plain  # the first part. It owns the others
    Part *slot_parts[SLOT_COUNT]  # the first of the whole databases in each slot
    # Used after a flush: the next database in the list to free, and the progress of freeing.
    Database *next_cleared
    uint64_t pinned_bytes  # size of the tables at the flush, if snapshots were reading the database
    uint32_t free_slot
    uint32_t free_position


cdef inline void database_count_expiries(Database *database, uint32_t slot, int64_t change) noexcept nogil:
    database.expiry_count += change
    database.slot_expiry_count[slot] += <uint32_t> change
    database.group_expiry_count[slot // GROUP_SLOTS] += <uint32_t> change


# The parts of a database follow this one. NULL if the database has never had a key.
cdef inline Part *database_first_part(Database *database) noexcept nogil:
    return NULL if database == NULL else &database.plain


# Whether `database_count_key` must hear of this key. It is all that whole databases cost a node without any.
cdef inline bint database_has_parts(const Database *database) noexcept nogil:
    return database.plain.next != NULL


# The part that has this key. It may be the plain one for a key that does not exist.
cdef inline Part *database_part(Database *database, Span name) noexcept nogil:
    return database_named_part(database, name) if may_name_database(name) else &database.plain


cdef Database *database_new(int number) noexcept nogil  # NULL: no memory
cdef void database_free(Database *database) noexcept nogil  # the database must be empty
cdef Part *database_named_part(Database *database, Span name) noexcept nogil
cdef Part *database_whole_part(Database *database, int whole) noexcept nogil  # NULL: it has never had a key
# The part for a key that is about to be added. It is created if it is missing.
cdef Part *database_open_part(Store *store, Database *database, Span name) except NULL
cdef void database_add_part(Database *database, Part *part) noexcept nogil
# Gives a table that belongs to no database to one whose slot is empty.
cdef void database_put_table(Database *database, uint32_t slot, const Table *table, int64_t expiry_count) noexcept nogil
# Leaves the slot empty, without freeing its table. The caller has taken that over.
cdef void database_forget_table(Database *database, uint32_t slot) noexcept nogil
# Moves a slot's table and its whole databases to a database whose slot is empty. The names in the plain part's tables stay.
cdef void database_move_slot(Database *source, Database *target, uint32_t slot) noexcept nogil
# Updates the parts when `fresh` takes the place of `old`. Either may be NULL. The table must have a new key already, and a
# deleted one still.
cdef void database_count_key(Store *store, Database *database, uint32_t slot, Entry *old, Entry *fresh) noexcept nogil
cdef int64_t database_plain_count(const Database *database, uint32_t slot) noexcept nogil  # the slot's keys of no whole database
# Records that no field of this large hash expires before when_ms. 0: no field has an expiry.
cdef int database_note_fields(Store *store, Database *database, Span name, int64_t when_ms) except -1
# Records that this stream has idempotency data, to be swept after when_ms (or SWEEP_*).
cdef int database_note_stream(Store *store, Database *database, Span name, int64_t when_ms) except -1
# Removes the key from `hashes_with_expiry` and `idempotent`. Call it when the entry's value is replaced or deleted.
cdef void database_forget_fields(Store *store, Database *database, Entry *entry) noexcept nogil
