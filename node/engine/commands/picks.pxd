# Replies shared by hashes and sets: one step of a scan, and random elements.
from libc.stdint cimport int64_t, uint8_t

from node.engine.structures.members cimport Members
from node.engine.commands.scan cimport Scan
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span

# Continues the scan from its cursor, and writes the whole reply of HSCAN or SSCAN.
cdef int reply_walked(Session s, Members *members, Scan *scan, bint with_values) except -1
# Parses the count in argv[2]; 0: the error is written.
cdef bint picks_wanted(Session s, int64_t *wanted) except -1
# Checks that a negative count, which allows repeats, does not make the reply too large; 0: the error is written.
cdef bint picks_fit(Session s, int64_t wanted) except -1
# Writes random elements out of the `live` unexpired ones. A positive `wanted` (at most `live`) picks distinct elements; a negative
# one picks -wanted elements with repeats. With values, each element is a pair, which RESP3 wraps in its own array.
cdef int reply_picked(Session s, Members *members, int64_t live, int64_t wanted, bint with_values) except -1
# Like reply_picked, for a run in which each element takes `items_each` items.
cdef int reply_picked_of_run(Session s, Span run, int64_t live, int64_t wanted, int items_each, bint with_values) except -1
# Returns where each of a run's `live` elements begins. The caller frees the array.
cdef const uint8_t **places_in_run(Span run, int64_t live, int items_each) except NULL
# Returns `wanted` distinct ranks below `live` in random order, at a cost that depends only on `wanted`. The caller frees the array.
cdef int64_t *draw_ranks(Session s, int64_t live, int64_t wanted) except NULL
