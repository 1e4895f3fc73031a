# The two encodings of sorted sets, and the queries that work on both. Commands change sorted sets through zset_edit.pxd.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry, entry_int64
from node.engine.structures.members cimport Members
from node.engine.structures.object cimport Object
from node.engine.structures.ordered cimport Ordered, OrderedCursor
from node.engine.memory.span cimport Span
from node.engine.memory.table cimport Store
from node.engine.memory.moves cimport Mover, Progress

cdef extern from *:
    """
    static inline double bits_double(int64_t bits) { double value; memcpy(&value, &bits, 8); return value; }
    static inline int64_t double_bits(double value) { int64_t bits; memcpy(&bits, &value, 8); return bits; }
    """
    double bits_double(int64_t bits) noexcept nogil
    int64_t double_bits(double value) noexcept nogil


# The large form: members in a table, each with its score, and an index of them in the order of (score, member).
cdef struct Zset:
    Members members
    Ordered order  # holds pointers to the members' entries


cdef inline double member_score(const Entry *entry) noexcept nogil:
    return bits_double(entry_int64(entry))


# --- the large form ---------------------------------------------------------------------------------------
cdef Zset *zset_new(Store *store) noexcept nogil  # NULL: no memory
# Adds a new member. After a MemoryError nothing has changed.
cdef bint zset_add(Store *store, Zset *zset, Span member, double score) except -1
# Changes the score of an existing member. After a MemoryError nothing has changed.
cdef bint zset_move(Store *store, Zset *zset, Entry *entry, double score) except -1
# Like zset_add, for a member that sorts after all others.
cdef bint zset_append(Store *store, Zset *zset, Span member, double score) except -1
cdef Entry *zset_find(Store *store, Zset *zset, Span member) noexcept nogil
cdef bint zset_remove(Store *store, Zset *zset, Span member) noexcept nogil
# Removes up to `count` members starting at `rank`, and returns how many it removed.
cdef int64_t zset_cut(Store *store, Zset *zset, int64_t rank, int64_t count) noexcept nogil
# Returns a copy without the `count` members starting at `rank`. That range must exist.
cdef Zset *zset_without(Store *store, Zset *zset, int64_t rank, int64_t count) except NULL
# Builds the ordered index after the members were added with members_put.
cdef bint zset_index(Store *store, Zset *zset) except -1
cdef Zset *zset_from_run(Store *store, Span run) except NULL
# Writes the small form into an empty buffer. False: a member is longer than member_bytes_max.
cdef bint zset_to_run(Zset *zset, int64_t member_bytes_max, Buf *run) except -1

# large.pyx calls these; every type of large collection has them.
cdef bint zset_empty_some(Store *store, Zset *zset, int64_t *budget) noexcept nogil
cdef Zset *zset_copy(Store *store, Zset *zset) noexcept nogil
cdef bint zset_compact(Store *store, Mover *mover, Zset **zset, Progress *progress) noexcept
cdef uint64_t zset_held_bytes(Store *store, Zset *zset) noexcept nogil

# --- the small form: member, score, member, score ... in order ---------------------------------------------
# Returns the start of this member's pair; NULL: not found. Sets `next` to the start of the following pair.
cdef const uint8_t *pair_find(Span run, Span member, const uint8_t **next, double *score) noexcept nogil
# Returns the position at which to insert this (score, member).
cdef const uint8_t *pair_place(Span run, Span member, double score) noexcept nogil
cdef Py_ssize_t pair_bytes(Span member, double score) noexcept nogil
cdef void pair_write(uint8_t *at, Span member, double score) noexcept nogil

# --- read access to either form. Any change to the set invalidates these structs. ---------------------------
cdef struct Sorted:
    Zset *large  # NULL: the set is in the small form, in `run`
    Span run

# One bound of a lexicographic range of members.
cdef struct LexBound:
    int infinite  # -1: before all members; 1: after all members; 0: the bound is `text`
    bint open  # the range excludes `text`
    Span text


cdef inline bint sorted_is_empty(const Sorted *zset) noexcept nogil:
    return zset.large == NULL and zset.run.len_bytes == 0


cdef void sorted_open(Sorted *zset, const Entry *entry) noexcept nogil  # a NULL entry gives an empty set
# A run has no count, so these walk it. The second stops at `most`, and returns no more than that.
cdef int64_t sorted_count(const Sorted *zset) noexcept nogil
cdef int64_t sorted_count_up_to(const Sorted *zset, int64_t most) noexcept nogil
cdef bint sorted_score(Store *store, const Sorted *zset, Span member, double *score) noexcept nogil
cdef int64_t sorted_rank(Store *store, const Sorted *zset, Span member, double *score) noexcept nogil  # -1: not there
# These compute the ranks [first, behind) of the members within both bounds. With `back`, the search starts from the end. That
# changes the result only for a lexicographic range over members with different scores. A range of scores may be cut off after
# `most` members.
cdef void sorted_between_scores(
    const Sorted *zset, double low, bint low_open, double high, bint high_open, int64_t most, int64_t *first, int64_t *behind
) noexcept nogil
cdef void sorted_between_texts(
    const Sorted *zset, const LexBound *low, const LexBound *high, bint back, int64_t *first, int64_t *behind
) noexcept nogil

cdef enum:
    WALK_WINDOW = 64
    WALK_MARKS = 32  # each halves the distance, and a run has fewer than 2**31 pairs

# A pair of a run, from which a backward walk can go forward.
cdef struct WalkMark:
    uint32_t rank
    uint32_t offset

# An iterator over the members, from a given rank in either direction.
cdef struct Walk:
    Span member  # the current member; it points into the set or into `scratch`
    double score
    Zset *large
    OrderedCursor cursor
    bint back
    bint begun
    Span run
    const uint8_t *at  # the next pair in the run
    int64_t rank  # rank of the next pair
    int mark_count
    WalkMark marks[WALK_MARKS]  # ascending
    int window_count
    uint32_t window[WALK_WINDOW]  # offsets of pairs, because a run cannot be read backwards
    uint8_t scratch[24]

# Backwards, `rank` must not be beyond the last member.
cdef void walk_begin(Walk *walk, const Sorted *zset, int64_t rank, bint back) noexcept nogil
cdef bint walk_next(Walk *walk) noexcept nogil  # False: there are no more
