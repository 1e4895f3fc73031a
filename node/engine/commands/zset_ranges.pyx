"""Reads, counts, stores and removes ranges of sorted sets: by rank, by score, or lexicographically.

Every range is first converted to a range of ranks (zset.pyx), so all nine forms share the same few lines.
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.engine.commands.zset_algebra cimport replicate_sorted
from node.engine.data.builder cimport Builder
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport TYPE_ZSET
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.requests.registry cimport Registry
from node.engine.memory.scores cimport span_to_bound
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport span_is
from node.engine.structures.zset cimport (
    LexBound,
    Sorted,
    Walk,
    sorted_between_scores,
    sorted_between_texts,
    sorted_count,
    sorted_count_up_to,
    sorted_open,
    walk_begin,
    walk_next,
)
from node.engine.commands.zset_edit cimport (
    Editor,
    edit_at,
    edit_close,
    edit_cut,
    is_portable_number,
    lex_bound_of,
    reply_scored_count,
    reply_with_score,
    sorted_at,
)

cdef enum:
    BY_ANY = -1
    BY_RANK = 0
    BY_SCORE = 1
    BY_TEXT = 2

cdef enum:
    EITHER_WAY = -1
    FORWARD = 0
    BACKWARD = 1

# The parsed arguments of a command.
cdef struct Range:
    int kind  # BY_*
    bint back
    bint with_scores
    int64_t offset  # LIMIT
    int64_t limit  # negative: no limit
    int64_t start  # BY_RANK: as given, negative ones count from the end
    int64_t stop
    double low
    double high
    bint low_open
    bint high_open
    bint is_portable  # BY_SCORE: see is_portable_number
    LexBound low_text
    LexBound high_text


# Parses the bounds of a range in argv[low_index] and argv[high_index]. False: the error is written.
cdef bint _read_ends(Session s, Range *wanted, int low_index, int high_index) except -1:
    if wanted.kind == BY_RANK:
        return s.int64_at(low_index, &wanted.start) and s.int64_at(high_index, &wanted.stop)
    if wanted.kind == BY_SCORE:
        wanted.is_portable = is_portable_number(s.argv[low_index]) and is_portable_number(s.argv[high_index])
        if span_to_bound(s.argv[low_index], &wanted.low, &wanted.low_open):
            if span_to_bound(s.argv[high_index], &wanted.high, &wanted.high_open):
                return True
        s.reply_error("ERR min or max is not a float")
        return False
    if lex_bound_of(s.argv[low_index], &wanted.low_text) and lex_bound_of(s.argv[high_index], &wanted.high_text):
        return True
    s.reply_error("ERR min or max not valid string range item")
    return False


# Parses the arguments after argv[key_index]. With BY_ANY and EITHER_WAY, the options set kind and direction. False: the error is written.
cdef bint _read_range(Session s, Range *wanted, int key_index, int kind, int way, bint storing) except -1:
    cdef int index = key_index + 3
    wanted.kind = kind
    wanted.with_scores = False
    wanted.offset = 0
    wanted.limit = -1
    while index < s.argc:
        if not storing and span_is(s.argv[index], "WITHSCORES"):
            wanted.with_scores = True
        elif index + 2 < s.argc and span_is(s.argv[index], "LIMIT"):
            if not s.int64_at(index + 1, &wanted.offset) or not s.int64_at(index + 2, &wanted.limit):
                return False
            index += 2
        elif way == EITHER_WAY and span_is(s.argv[index], "REV"):
            way = BACKWARD
        elif wanted.kind == BY_ANY and span_is(s.argv[index], "BYLEX"):
            wanted.kind = BY_TEXT
        elif wanted.kind == BY_ANY and span_is(s.argv[index], "BYSCORE"):
            wanted.kind = BY_SCORE
        else:
            s.reply_syntax_error()
            return False
        index += 1
    if wanted.kind == BY_ANY:
        wanted.kind = BY_RANK
    wanted.back = way == BACKWARD
    if wanted.limit != -1 and wanted.kind == BY_RANK:
        s.reply_error("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
        return False
    if wanted.with_scores and wanted.kind == BY_TEXT:
        s.reply_error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
        return False
    if wanted.back and wanted.kind != BY_RANK:  # a reverse range gives max before min
        return _read_ends(s, wanted, key_index + 2, key_index + 1)
    return _read_ends(s, wanted, key_index + 1, key_index + 2)


# How many members from the start of a range of scores can matter.
cdef inline int64_t _needed(const Range *wanted) noexcept:
    if wanted.back or wanted.limit < 0 or not 0 <= wanted.offset <= INT64_MAX - wanted.limit:
        return INT64_MAX
    return wanted.offset + wanted.limit


# Computes the ranks [first, behind) of the range. They count from the front, even for a reverse range.
cdef void _ranks(const Range *wanted, const Sorted *zset, int64_t *first, int64_t *behind) noexcept:
    cdef int64_t start, stop, count
    if wanted.kind == BY_SCORE:
        sorted_between_scores(zset, wanted.low, wanted.low_open, wanted.high, wanted.high_open, _needed(wanted), first, behind)
        return
    if wanted.kind == BY_TEXT:
        sorted_between_texts(zset, &wanted.low_text, &wanted.high_text, wanted.back, first, behind)
        return

    if wanted.back or wanted.start < 0 or not 0 <= wanted.stop < INT64_MAX:
        count = sorted_count(zset)
    else:
        count = sorted_count_up_to(zset, wanted.stop + 1)

    # The count is not negative, so the sums can't overflow.
    start = wanted.start + count if wanted.start < 0 else wanted.start
    stop = wanted.stop + count if wanted.stop < 0 else wanted.stop
    start = max(start, <int64_t> 0)
    stop = min(stop, count - 1)
    if start > stop:
        first[0] = 0
        behind[0] = 0
    elif wanted.back:
        first[0] = count - 1 - stop
        behind[0] = count - start
    else:
        first[0] = start
        behind[0] = stop + 1


# Applies LIMIT: sets `rank` to the first member to return, and returns the number of members.
cdef int64_t _shown(const Range *wanted, const Sorted *zset, int64_t *rank) noexcept:
    cdef int64_t first = 0, behind = 0, count
    _ranks(wanted, zset, &first, &behind)
    count = behind - first
    rank[0] = behind - 1 if wanted.back else first
    if wanted.kind == BY_RANK:  # LIMIT x -1 is accepted with ranks, but ignored
        return count
    if wanted.offset != 0:
        # As in Redis, a negative offset skips all members.
        if wanted.offset < 0 or wanted.offset >= count:
            return 0
        count -= wanted.offset
        rank[0] += -wanted.offset if wanted.back else wanted.offset
    return count if wanted.limit < 0 else min(count, wanted.limit)


cdef int _range(Session s, int kind, int way) except -1:
    cdef Range wanted
    cdef Sorted zset
    cdef Walk walk
    cdef int64_t rank = 0, count
    if not _read_range(s, &wanted, 1, kind, way, False) or not sorted_at(s, 1, &zset):
        return 0
    count = _shown(&wanted, &zset, &rank)
    reply_scored_count(s, count, wanted.with_scores)
    if count > 0:
        walk_begin(&walk, &zset, rank, wanted.back)
    while count > 0:
        walk_next(&walk)
        reply_with_score(s, walk.member, walk.score, wanted.with_scores)
        count -= 1
    return 0


cdef int _zrange(Session s) except -1:
    return _range(s, BY_ANY, EITHER_WAY)


cdef int _zrevrange(Session s) except -1:
    return _range(s, BY_RANK, BACKWARD)


cdef int _zrangebyscore(Session s) except -1:
    return _range(s, BY_SCORE, FORWARD)


cdef int _zrevrangebyscore(Session s) except -1:
    return _range(s, BY_SCORE, BACKWARD)


cdef int _zrangebylex(Session s) except -1:
    return _range(s, BY_TEXT, FORWARD)


cdef int _zrevrangebylex(Session s) except -1:
    return _range(s, BY_TEXT, BACKWARD)


# Among unequal scores, a lexicographic range depends on the set's encoding and on the shape of its index. A replica's may differ.
cdef bint _is_ambiguous(const Range *wanted, const Sorted *zset) noexcept:
    cdef Walk lowest, highest
    if wanted.kind != BY_TEXT:
        return wanted.kind == BY_SCORE and not wanted.is_portable
    walk_begin(&lowest, zset, 0, False)
    walk_begin(&highest, zset, sorted_count(zset) - 1, False)
    return walk_next(&lowest) and walk_next(&highest) and lowest.score != highest.score


cdef int _zrangestore(Session s) except -1:
    cdef Range wanted
    cdef Sorted zset
    cdef Walk walk
    cdef int64_t rank = 0, count, _at
    cdef Key target
    cdef Builder builder
    cdef bint ambiguous
    if not _read_range(s, &wanted, 2, BY_ANY, EITHER_WAY, True) or not sorted_at(s, 2, &zset):
        return 0
    count = _shown(&wanted, &zset, &rank)
    target = s.key_at(1)
    ambiguous = _is_ambiguous(&wanted, &zset)
    if count > 0:
        builder = Builder(s.keyspace)
        builder.begin(TYPE_ZSET)
        walk_begin(&walk, &zset, rank - count + 1 if wanted.back else rank, False)
        for _at in range(count):
            walk_next(&walk)
            checkpoint(LOOKUP_WORK + walk.member.len_bytes)
            builder.add_scored(walk.member, walk.score)
        # The target may be the source. That is safe, because the source has been read completely.
        builder.finish(s.database, &target, EXPIRY_NONE)
        s.changed(count)
    elif s.keyspace.remove(s.database, &target):
        s.changed(1)
    if ambiguous:
        replicate_sorted(s, &target)
    return s.reply_int64(count)


# --- counting and removing -------------------------------------------------------------------------------

cdef int _count(Session s, int kind) except -1:
    cdef Range wanted
    cdef Sorted zset
    cdef int64_t first = 0, behind = 0
    wanted.kind = kind
    wanted.back = False
    wanted.limit = -1
    if not _read_ends(s, &wanted, 2, 3) or not sorted_at(s, 1, &zset):
        return 0
    _ranks(&wanted, &zset, &first, &behind)
    return s.reply_int64(behind - first)


cdef int _zcount(Session s) except -1:
    return _count(s, BY_SCORE)


cdef int _zlexcount(Session s) except -1:
    return _count(s, BY_TEXT)


cdef int _remove(Session s, int kind) except -1:
    cdef Range wanted
    cdef Sorted zset
    cdef Editor editor
    cdef bint ambiguous
    cdef int64_t first = 0, behind = 0
    wanted.kind = kind
    wanted.back = False
    wanted.limit = -1
    if not _read_ends(s, &wanted, 2, 3) or not edit_at(s, 1, &editor):
        return 0
    sorted_open(&zset, editor.entry)
    _ranks(&wanted, &zset, &first, &behind)
    if behind > first:
        ambiguous = _is_ambiguous(&wanted, &zset)
        try:
            edit_cut(s.keyspace, &editor, first, behind - first)
        finally:
            edit_close(s.keyspace, &editor)
        s.changed(behind - first)
        if ambiguous:
            s.effect(4)
            s.effect_arg_word("ZREMRANGEBYRANK")
            s.effect_arg(editor.key.name)
            s.effect_arg_int64(first)
            s.effect_arg_int64(behind - 1)
    return s.reply_int64(behind - first)


cdef int _zremrangebyrank(Session s) except -1:
    return _remove(s, BY_RANK)


cdef int _zremrangebyscore(Session s) except -1:
    return _remove(s, BY_SCORE)


cdef int _zremrangebylex(Session s) except -1:
    return _remove(s, BY_TEXT)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"zrange", <void *> _zrange)
    registry.add_compiled(b"zrevrange", <void *> _zrevrange)
    registry.add_compiled(b"zrangebyscore", <void *> _zrangebyscore)
    registry.add_compiled(b"zrevrangebyscore", <void *> _zrevrangebyscore)
    registry.add_compiled(b"zrangebylex", <void *> _zrangebylex)
    registry.add_compiled(b"zrevrangebylex", <void *> _zrevrangebylex)
    registry.add_compiled(b"zrangestore", <void *> _zrangestore)
    registry.add_compiled(b"zcount", <void *> _zcount)
    registry.add_compiled(b"zlexcount", <void *> _zlexcount)
    registry.add_compiled(b"zremrangebyrank", <void *> _zremrangebyrank)
    registry.add_compiled(b"zremrangebyscore", <void *> _zremrangebyscore)
    registry.add_compiled(b"zremrangebylex", <void *> _zremrangebylex)
