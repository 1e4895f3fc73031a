# The cursor and options that SCAN, HSCAN, SSCAN and ZSCAN share.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.requests.session cimport Session
from node.engine.memory.entry cimport Entry
from node.engine.memory.hashing cimport HashKey
from node.engine.memory.span cimport Span
from node.engine.structures.members cimport Members

cdef enum Scanned:
    SCANS_KEYS  # SCAN: with TYPE
    SCANS_HASH  # HSCAN: with NOVALUES
    SCANS_ZSET  # ZSCAN: with NOSCORES
    SCANS_ELEMENTS

cdef struct Scan:
    uint64_t cursor  # the client's; during the walk, only its slot and position. A scan starts and ends at 0
    uint64_t start  # the slot and position at which this call's walk began
    uint64_t marks  # the other fields of the next cursor
    HashKey order  # the hash key of the table
    bint is_done  # this call takes no more steps
    uint64_t last_slot  # SCAN: the walk ends with this slot
    uint64_t after_last  # SCAN: the next cursor then
    int64_t count  # COUNT: roughly how many elements to examine; at least 1
    int64_t steps_left  # the most home buckets to visit, even if they are empty
    Span pattern  # MATCH
    bint any_name  # there is no pattern, or one that matches everything
    Span type  # TYPE, where it is allowed
    bint any_type
    bint names_only  # NOVALUES, NOSCORES


# Reads the cursor in argv[index]. On failure the error is written and 0 returned.
cdef bint scan_cursor(Session s, int index, Scan *scan) except -1
# Reads the options from argv[index] on. Call scan_cursor first. On failure the error is written and 0 returned.
cdef bint scan_options(Session s, int index, Scanned scanned, Scan *scan) except -1
# Returns whether the name matches the MATCH pattern.
cdef bint scan_wants(const Scan *scan, Span name) except -1
# Begins the walk of a collection or of the keys. Call scan_options first. On failure the error is written and 0 returned.
cdef void scan_begin_members(Session s, Scan *scan, Members *members) noexcept
cdef bint scan_begin_keys(Session s, Scan *scan) except -1
# One step of that walk, until `is_done`. `found` must hold GATHER_MAX entries. Returns their number.
cdef uint32_t scan_members(Scan *scan, Members *members, Entry **found) noexcept
cdef uint32_t scan_keys(Session s, Scan *scan, Entry **found) except? 0xFFFFFFFF
# Writes the cursor and the header of an array. The caller then writes its word_count elements.
cdef int scan_reply(Session s, const Scan *scan, int64_t word_count) except -1
