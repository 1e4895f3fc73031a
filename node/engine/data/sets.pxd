# One interface for small and large sets. sets.pyx describes the encodings.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.entry cimport Entry
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.structures.intset cimport Intset
from node.engine.structures.members cimport Members
from node.engine.memory.span cimport Span
from node.engine.memory.table cimport GATHER_MAX

# An iterator over all members. Valid until the set changes.
cdef struct Elements:
    const uint8_t *at  # position in a run
    const uint8_t *end
    Members *members  # NULL: a run
    uint64_t cursor
    bint walked  # the last bucket has been gathered
    uint32_t count
    uint32_t index
    Entry *found[GATHER_MAX]
    uint8_t digits[24]

# --- reading ----------------------------------------------------------------------------------------------
cdef Members *set_members(Entry *entry) noexcept nogil  # NULL for a small set
cdef bint set_intset(Entry *entry, Intset *intset) noexcept nogil  # False: it has another encoding
cdef int64_t set_count(Entry *entry) noexcept nogil
cdef bint set_has(Keyspace keyspace, Entry *entry, Span member) noexcept
cdef void elements_begin(Entry *entry, Elements *elements) noexcept
cdef void elements_begin_members(Members *members, Elements *elements) noexcept
cdef bint elements_next(Elements *elements, Span *member) noexcept  # borrows from the entry or from `elements`

# --- changing. Entries may move, so each function returns the current one. ----------------------------------
# Adds `count` members. `entry` is NULL for a missing key. `added` gets the number of new members.
cdef Entry *set_add(
    Keyspace keyspace, int database, Key *key, Entry *entry, const Span *members, int count, int64_t *added
) except NULL
# Removes a member, and sets `removed` if it existed. Returns NULL if it was the last member, and the key was deleted.
cdef Entry *set_remove(Keyspace keyspace, int database, Key *key, Entry *entry, Span member, bint *removed) except? NULL
# Removes some members of a small set, but not all, by their distinct offsets in its run. Sorts the offsets. Changes nothing if it fails.
cdef Entry *set_remove_at(Keyspace keyspace, int database, Key *key, Entry *entry, int64_t *offsets, Py_ssize_t count) except NULL
# Converts the set to its large form.
cdef Entry *set_make_large(Keyspace keyspace, int database, Key *key, Entry *entry) except NULL

# --- building a result ----------------------------------------------------------------------------------------
# Returns an empty table that belongs to no key. The caller must pass it to set_store or set_drop.
cdef Members *set_begin(Keyspace keyspace) except NULL
cdef int set_put(Keyspace keyspace, Members *members, Span member) except -1
cdef void set_drop(Keyspace keyspace, Members *members) noexcept
# Stores the members (at least one) under this key in the best encoding, replacing any old value. Takes ownership of them even if it fails.
cdef Entry *set_store(Keyspace keyspace, int database, Key *key, Members *members) except NULL
# Stores distinct numbers (at least one) as an intset, replacing any old value. Sorts them in place.
cdef Entry *set_store_numbers(
    Keyspace keyspace, int database, Key *key, int64_t *numbers, Py_ssize_t count, int64_t expire_ms
) except NULL
