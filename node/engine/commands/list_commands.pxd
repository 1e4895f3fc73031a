# Helpers shared by the list commands.
from libc.stdint cimport int64_t

from node.engine.memory.entry cimport Entry
from node.engine.data.keyspace cimport Key
from node.engine.requests.session cimport Session

# Parses an integer argument >= `least`. On failure writes `complaint` as the error and returns 0.
cdef bint whole_number(Session s, int index, int64_t least, const char *complaint, int64_t *value) except -1
# Replies with an array of `count` elements starting at `first`. The list must have that many.
cdef int reply_elements(Session s, Entry *entry, int64_t first, int64_t count) except -1
# Pops `count` elements from one end and writes each as a bulk string. The list must have that many.
cdef int pop_elements(Session s, Key *key, Entry *entry, int64_t count, bint front) except -1
