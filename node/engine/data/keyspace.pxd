# The keyspace as a whole: databases of slot tables of entries. entry.pyx and table.pyx describe the layout.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

# Re-exported for the modules that use the keyspace.
from node.engine.data.collections cimport CollectionLimits, Collections, Edit
from node.engine.structures.database cimport GROUP_COUNT, GROUP_SLOTS, Database
from node.engine.data.entries cimport EXPIRY_KEEP, EXPIRY_NONE, Entries, Key, EntryObserver
from node.engine.memory.entry cimport Entry
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.memory.span cimport Span


cdef class Keyspace(Collections):
    # Internal to the engine.
    cdef readonly bint sweeping  # old epochs are being reset to 0
    cdef int sweep_database
    cdef uint64_t sweep_cursor
    # Active expiry continues here.
    cdef int expire_database
    cdef uint32_t expire_slot
    cdef uint32_t expire_position
    cdef uint64_t random_state

    cpdef int clear(self, int database) except -1  # -1: every database
    cpdef int swap(self, int left, int right) except -1
    # set_aside hides all databases from commands but keeps their data. take_back restores them and clears their replacements.
    # drop_aside frees them.
    cpdef int set_aside(self) except -1
    cpdef int take_back(self) except -1
    cpdef int drop_aside(self) except -1

    # --- walking -------------------------------------------------------------------------------------
    # Returns the entries of the next home bucket in (slot, hash) order, including expired ones. The cursor starts and ends at 0.
    # `into` has room for GATHER_MAX. An entry that exists during the whole walk is returned at least once, even if tables are
    # resized. It is returned twice only if its table shrank in between.
    cdef uint32_t walk(self, int database, uint64_t *cursor, Entry **into) except? 0xFFFFFFFF
    cdef Entry *random_entry(self, int database) except? NULL  # a live one; NULL when there is none

    # --- background work, in bounded steps; True: call again -------------------------------------------
    cpdef bint free_some(self, int64_t budget_entries) except -1
    cpdef bint sweep_some(self, int64_t budget_entries) except -1
    cpdef bint snapshot_ready(self) except -1

    # --- internal to the engine ------------------------------------------------------------------------
    cdef int snapshot_ended(self) except -1
    cdef int begin_sweep(self) noexcept
    cdef uint64_t random(self) noexcept
    cdef int _retire(self, int number) noexcept
    cdef bint _is_aside(self) noexcept
    cdef int _move(self, int place, int to) noexcept
    cdef Key _key(self, bytes name)
    cdef int _shift_notes(self, Database *old, Database *new, uint32_t slot) except -1
