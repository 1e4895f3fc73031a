# The interface through which commands read and change the sorted set of a key.
from libc.stdint cimport int64_t

from node.engine.memory.entry cimport Entry
from node.engine.data.keyspace cimport Edit, Key, Keyspace
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span
from node.engine.structures.zset cimport LexBound, Sorted, Zset

# A sorted set that a command is changing. Nothing else may touch its key between edit_at and edit_close.
cdef struct Editor:
    int database
    Key key
    Entry *entry  # NULL: the key does not exist
    Zset *large  # NULL: the set is a run, or does not exist
    Entry *member  # in a large set: the member that edit_score found last
    bint editing  # between the keyspace's begin_edit and end_edit
    Edit edit


# Opens the sorted set at argv[index]; a missing key gives an empty set. False: wrong type, and the error is written.
cdef bint sorted_at(Session s, int index, Sorted *zset) except -1
cdef bint edit_at(Session s, int index, Editor *editor) except -1
cdef int64_t edit_count(const Editor *editor) noexcept
cdef bint edit_score(Keyspace keyspace, Editor *editor, Span member, double *score) noexcept
# Sets a member's score. Call edit_score for the same member just before. is_new: edit_score did not find it.
cdef int edit_put(Keyspace keyspace, Editor *editor, Span member, double score, bint is_new) except -1
cdef bint edit_remove(Keyspace keyspace, Editor *editor, Span member) except -1
# Removes `count` members starting at `rank`. That range must exist.
cdef int edit_cut(Keyspace keyspace, Editor *editor, int64_t rank, int64_t count) except -1
cdef int edit_close(Keyspace keyspace, Editor *editor) except -1

# --- parsing arguments. False: invalid; functions that take the session then write the error ----------------
cdef bint double_at(Session s, int index, double *value, const char *error) except -1
cdef bint is_portable_number(Span text) noexcept
cdef bint lex_bound_of(Span text, LexBound *bound) noexcept

# --- replies ----------------------------------------------------------------------------------------------
cdef int reply_with_score(Session s, Span member, double score, bint with_score) except -1
cdef int reply_scored_count(Session s, int64_t count, bint with_scores) except -1
