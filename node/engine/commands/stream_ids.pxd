# Helpers shared by the stream commands: parsing ids, writing entries as replies, and looking up the stream.
from libc.stdint cimport int64_t, uint64_t

from node.engine.memory.entry cimport Entry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span
from node.engine.structures.stream cimport Stream, StreamEntry
from node.engine.structures.stream_id cimport StreamId

cdef enum:
    ID_BYTES_MAX = 48  # the size of a buffer for an id as text

cdef enum:
    STRICT = 1  # reject the special ids - and +

# --- parsing arguments. 0: invalid; functions that take the session then write the error ------------------------
# missing_seq is the default sequence number. If `automatic` is not NULL, "5-*" is accepted, and automatic[0] reports that form.
cdef bint read_id(Span word, uint64_t missing_seq, bint strict, StreamId *id, bint *automatic) noexcept
cdef bint id_at(Session s, int index, uint64_t missing_seq, bint strict, StreamId *id) except -1
# Parses the bounds of a range. A leading "(" makes a bound exclusive.
cdef bint range_at(Session s, int from_index, int to_index, StreamId *least, StreamId *most) except -1
cdef bint range_start_at(Session s, int index, StreamId *least) except -1
# Parses an integer, with `complaint` as the error message.
cdef bint number_at(Session s, int index, const char *complaint, int64_t *value) except -1

# --- replying ------------------------------------------------------------------------------------------------
cdef Span id_text(StreamId id, char *into) noexcept  # `into` must hold ID_BYTES_MAX bytes
cdef int reply_id(Session s, StreamId id) except -1
cdef int reply_entry(Session s, const StreamEntry *entry) except -1  # [id, [field, value ...]]
cdef int reply_id_and_fields(Session s, const StreamEntry *entry) except -1  # the same without the outer array
# Writes up to `count` entries (0: all) from `least` to `most`, without an array header. Returns their number.
cdef int64_t reply_range(Session s, const Stream *stream, StreamId least, StreamId most, int64_t count, bint backwards) except -1
# Inserts an array (or map, '%') header once the count is known. `mark` is out.used_bytes from before the first element.
cdef int close_array(Session s, Py_ssize_t mark, int64_t count, char prefix) except -1

# --- the key ---------------------------------------------------------------------------------------------------
cdef Stream *stream_of(Entry *entry) noexcept  # NULL for NULL
