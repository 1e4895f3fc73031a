# Deleted data that waits to be freed in the background.
from libc.stdint cimport int64_t, uint64_t

from node.engine.structures.compressed cimport CompressedCounts
from node.engine.structures.database cimport Database
from node.engine.memory.entry cimport Entry
from node.engine.structures.object cimport Object
from node.engine.structures.tier_space cimport TierSpace
from node.engine.memory.table cimport Store

# Each keyspace has one. The empty state is all zero except for `store`.
cdef struct Reclaim:
    Store *store  # borrowed from the keyspace
    TierSpace *tier_space  # shared with the tier; NULL without tiering
    Database *cleared  # owned: a linked list of flushed databases
    Object *condemned  # owned: a linked list of deleted large collections
    uint64_t condemned_bytes  # the memory that `condemned` still holds
    uint64_t freed_objects  # large collections and keys of cleared databases, for INFO
    CompressedCounts compressed

# Takes ownership of an entry that was removed from its table. A large collection is freed in the background, all else at once.
cdef void reclaim_entry(Reclaim *reclaim, Entry *entry) noexcept nogil
# Takes ownership of a large collection that no entry points to.
cdef void reclaim_object(Reclaim *reclaim, Object *value) noexcept nogil
# Takes ownership of a database that the keyspace has swapped out.
cdef void reclaim_database(Reclaim *reclaim, Database *database) noexcept nogil
# Returns the bytes in flushed databases that snapshots still read. This memory cannot be freed before those snapshots end.
cdef uint64_t reclaim_pinned_bytes(const Reclaim *reclaim) noexcept nogil
# Returns whether a flushed database is ready to be freed, that is, no snapshot reads it.
cdef bint reclaim_waits(const Reclaim *reclaim) noexcept nogil
# Frees about budget_elements elements; 1: more remain. Skips data that a snapshot still reads.
cdef bint reclaim_some(Reclaim *reclaim, int64_t budget_elements) noexcept nogil
# Frees everything, even data that snapshots read. Call it only when the keyspace is destroyed.
cdef void reclaim_all(Reclaim *reclaim) noexcept nogil
