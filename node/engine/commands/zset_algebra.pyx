"""Unions, intersections and differences of sorted sets. Plain sets take part too, with a score of 1 for each member.

The result is built as a temporary sorted set.
"""

from libc.math cimport isnan
from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport calloc, free, qsort

from node.engine.commands.temporary cimport free_temporary
from node.engine.commands.common cimport effect_delete, read_key
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.data.contents cimport Contents, Element, contents_count, contents_next, contents_open
from node.engine.memory.buf cimport Buf, buf_free
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint, checkpoint_quietly
from node.engine.memory.entry cimport (
    ENCODING_INT,
    TYPE_SET,
    TYPE_ZSET,
    Entry,
    entry_set_int64,
    entry_type,
)
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.structures.members cimport (
    members_count,
    members_find,
    members_prefetch,
    members_put,
    members_remove,
    members_reserve,
)
from node.engine.structures.object cimport Object
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.data.sets cimport set_count, set_has
from node.engine.memory.scores cimport DOUBLE_TEXT_BYTES, double_to_bytes
from node.engine.memory.span cimport Span, span_is, span_of
from node.engine.structures.zset cimport (
    Sorted,
    Walk,
    Zset,
    double_bits,
    member_score,
    sorted_count,
    sorted_open,
    sorted_score,
    walk_begin,
    walk_next,
    zset_index,
    zset_new,
    zset_to_run,
)
from node.engine.commands.list_commands cimport whole_number
from node.engine.commands.zset_edit cimport double_at, is_portable_number, reply_scored_count, reply_with_score

cdef enum:
    UNION = 0
    INTERSECTION = 1
    DIFFERENCE = 2

cdef enum:
    BY_SUM = 0
    BY_MIN = 1
    BY_MAX = 2
    BY_COUNT = 3  # a sum in which every score is 1

cdef enum:
    MEMBERS_PER_EFFECT = 128

# One input.
cdef struct Source:
    Entry *entry  # NULL: a missing key, or `cold_index` is set
    int cold_index  # in argv, of a union's input that stays on disk until its turn; 0: none
    int64_t count
    double weight
    int place  # position among the arguments, to keep the sort stable

# The parsed arguments of a command.
cdef struct Merge:
    int kind
    int aggregate
    bint with_scores
    int64_t limit  # ZINTERCARD's LIMIT; 0: none
    int source_count
    Source *source  # owned


cdef int _compare_sources(const void *left, const void *right) noexcept nogil:
    cdef const Source *first = <const Source *> left
    cdef const Source *second = <const Source *> right
    if first.count != second.count:
        return -1 if first.count < second.count else 1
    return first.place - second.place


# --- arguments -------------------------------------------------------------------------------------------

# Parses the keys and the options after them. False: the error is written.
cdef bint _read_merge(Session s, Merge *merge, int count_index, bint storing, bint counting) except -1:
    cdef int64_t source_count = 0
    cdef int index
    cdef Key key
    cdef Entry *entry
    cdef Entry *copy = NULL
    cdef bint has_members
    if not s.int64_at(count_index, &source_count):
        return False
    if source_count < 1:
        s.reply_error_bytes(b"ERR at least 1 input key is needed for '%s' command" % s.command.name.encode())
        return False
    if source_count > s.argc - count_index - 1:
        s.reply_syntax_error()
        return False
    merge.source = <Source *> calloc(<size_t> source_count, sizeof(Source))
    if merge.source == NULL:
        raise MemoryError(f"no memory for {source_count} inputs")
    merge.source_count = <int> source_count
    # A lookup may delete an expired entry, but never a live one that an earlier lookup has returned.
    for index in range(merge.source_count):
        key = s.key_at(count_index + 1 + index)
        if merge.kind == UNION:
            entry = s.keyspace.read_briefly(s.database, &key, not s.no_touch, &copy)
        else:
            entry = read_key(s, &key)
        has_members = entry != NULL and (entry_type(entry) == TYPE_ZSET or entry_type(entry) == TYPE_SET)
        if has_members:
            merge.source[index].count = set_count(entry) if entry_type(entry) == TYPE_SET else contents_count(entry)
        if copy != NULL:
            s.keyspace.free_copy(copy)
            merge.source[index].cold_index = count_index + 1 + index
        else:
            merge.source[index].entry = entry
        if entry != NULL and not has_members:
            s.reply_wrong_type()
            return False
        merge.source[index].weight = 1
        merge.source[index].place = index
    return _read_options(s, merge, count_index + 1 + merge.source_count, storing, counting)


cdef bint _read_options(Session s, Merge *merge, int index, bint storing, bint counting) except -1:
    cdef bint weighing = merge.kind != DIFFERENCE and not counting
    cdef int place
    while index < s.argc:
        if weighing and s.argc - index >= merge.source_count + 1 and span_is(s.argv[index], "WEIGHTS"):
            for place in range(merge.source_count):
                if not double_at(s, index + 1 + place, &merge.source[place].weight, "ERR weight value is not a float"):
                    return False
            index += merge.source_count + 1
        elif weighing and index + 1 < s.argc and span_is(s.argv[index], "AGGREGATE"):
            if span_is(s.argv[index + 1], "SUM"):
                merge.aggregate = BY_SUM
            elif span_is(s.argv[index + 1], "MIN"):
                merge.aggregate = BY_MIN
            elif span_is(s.argv[index + 1], "MAX"):
                merge.aggregate = BY_MAX
            elif span_is(s.argv[index + 1], "COUNT"):
                merge.aggregate = BY_COUNT
            else:
                s.reply_syntax_error()
                return False
            index += 2
        elif not storing and not counting and span_is(s.argv[index], "WITHSCORES"):
            merge.with_scores = True
            index += 1
        elif counting and index + 1 < s.argc and span_is(s.argv[index], "LIMIT"):
            if not whole_number(s, index + 1, 0, "ERR LIMIT can't be negative", &merge.limit):
                return False
            index += 2
        else:
            s.reply_syntax_error()
            return False
    return True


# --- computing -------------------------------------------------------------------------------------------

cdef inline double _weighed(const Merge *merge, int index, double score) noexcept nogil:
    return merge.source[index].weight * (1 if merge.aggregate == BY_COUNT else score)


cdef inline double _without_nan(double score) noexcept nogil:
    return 0 if isnan(score) else score


cdef inline double _aggregate(int how, double own, double other) noexcept nogil:
    if how == BY_SUM or how == BY_COUNT:
        own += other
        return 0 if isnan(own) else own  # inf + -inf counts as 0
    if how == BY_MIN:
        return other if other < own else own
    return other if other > own else own


# Looks up a member's score in one input. Members of a plain set have the score 1.
cdef bint _find(Session s, const Source *source, Span member, double *score) noexcept:
    cdef Sorted zset
    if source.entry == NULL:
        return False
    if entry_type(source.entry) == TYPE_SET:
        score[0] = 1
        return set_has(s.keyspace, source.entry, member)
    sorted_open(&zset, source.entry)
    return sorted_score(&s.keyspace.store, &zset, member, score)


cdef int _keep(Session s, Zset *result, Span member, double score) except -1:
    if members_put(
        &s.keyspace.store, &result.members, member, ENCODING_INT, span_of(NULL, 0), double_bits(score), -1
    ) == NULL:
        raise MemoryError("no memory for a member of a sorted set")
    return 0


cdef inline void _open(Contents *contents, const Source *source, Element *element) noexcept:
    contents_open(contents, source.entry)
    element.score = 1


cdef int _add_source(Session s, const Merge *merge, int index, Entry *entry, Zset *result) except -1:
    cdef Contents contents
    cdef Element element
    cdef Entry *there
    cdef double score
    contents_open(&contents, entry)
    element.score = 1
    while contents_next(&contents, &element):
        checkpoint(LOOKUP_WORK + element.name.len_bytes)
        if contents.found_at == 1:  # the first member of a bucket
            members_prefetch(&s.keyspace.store, &result.members, contents.found, contents.found_count)
        score = _without_nan(_weighed(merge, index, element.score))
        there = members_find(&s.keyspace.store, &result.members, element.name)
        if there == NULL:
            _keep(s, result, element.name, score)
        else:
            score = _aggregate(merge.aggregate, member_score(there), score)
            entry_set_int64(there, double_bits(score))
    return 0


cdef int _unite(Session s, const Merge *merge, Zset *result) except -1:
    cdef Entry *entry
    cdef Entry *copy
    cdef Key key
    cdef int index
    members_reserve(&s.keyspace.store, &result.members, merge.source[merge.source_count - 1].count)  # the largest input
    for index in range(merge.source_count):
        entry, copy = merge.source[index].entry, NULL
        if merge.source[index].cold_index > 0:
            key = s.key_at(merge.source[index].cold_index)
            entry = s.keyspace.tier.fetch(s.keyspace, s.database, &key, &copy)
        try:
            if entry != NULL:
                _add_source(s, merge, index, entry, result)
        finally:
            if copy != NULL:
                s.keyspace.free_copy(copy)
    return 0


# Keeps the common members in `result`, or only counts them when that is NULL.
cdef int64_t _intersect(Session s, const Merge *merge, Zset *result) except -1:
    cdef Contents contents
    cdef Element element
    cdef double score, other = 0
    cdef int64_t count = 0
    cdef int index
    cdef bint common
    if merge.source[0].entry == NULL:  # the smallest input
        return 0
    _open(&contents, &merge.source[0], &element)
    while contents_next(&contents, &element):
        checkpoint(LOOKUP_WORK + element.name.len_bytes)
        score = _without_nan(_weighed(merge, 0, element.score))
        common = True
        for index in range(1, merge.source_count):
            checkpoint(LOOKUP_WORK + element.name.len_bytes)
            if merge.source[index].entry == merge.source[0].entry:
                other = element.score
            elif not _find(s, &merge.source[index], element.name, &other):
                common = False
                break
            score = _aggregate(merge.aggregate, score, _weighed(merge, index, other))
        if common:
            count += 1
            if result != NULL:
                _keep(s, result, element.name, score)
            elif count == merge.limit:
                break
    return count


# Chooses the cheaper of two equivalent ways: look up every member of the first set in the others, or remove the others'
# members from a copy of the first.
cdef int _subtract(Session s, const Merge *merge, Zset *result) except -1:
    cdef Contents contents
    cdef Element element
    cdef double score = 0
    cdef int64_t by_lookup = 0, by_removing = 0
    cdef int index
    cdef bint only
    if merge.source[0].entry == NULL:
        return 0
    for index in range(merge.source_count):
        if index > 0 and merge.source[index].entry == merge.source[0].entry:
            return 0
        by_lookup += merge.source[0].count
        by_removing += merge.source[index].count
    _open(&contents, &merge.source[0], &element)
    while contents_next(&contents, &element):
        checkpoint(LOOKUP_WORK + element.name.len_bytes)
        only = True
        if by_lookup <= by_removing:
            for index in range(1, merge.source_count):
                checkpoint(LOOKUP_WORK + element.name.len_bytes)
                if _find(s, &merge.source[index], element.name, &score):
                    only = False
                    break
        if only:
            _keep(s, result, element.name, element.score)
    if by_lookup > by_removing:
        for index in range(1, merge.source_count):
            checkpoint(LOOKUP_WORK)
            if merge.source[index].entry == NULL:
                continue
            _open(&contents, &merge.source[index], &element)
            while contents_next(&contents, &element):
                checkpoint(LOOKUP_WORK + element.name.len_bytes)
                members_remove(&s.keyspace.store, &result.members, element.name)
    return 0


# --- commands --------------------------------------------------------------------------------------------

# Stores the result. The keyspace takes ownership of a large result, and made[0] is then set to NULL.
cdef int _store(Session s, Key target, Zset **made) except -1:
    cdef Zset *result = made[0]
    cdef int64_t count = members_count(&result.members)
    cdef Buf run = Buf(NULL, 0, 0)
    if count == 0:
        if s.keyspace.remove(s.database, &target):
            s.changed(1)
        return s.reply_int64(0)
    try:
        if count <= s.keyspace.limits.zset_run_members and zset_to_run(result, s.keyspace.limits.zset_run_value_bytes, &run):
            s.keyspace.put_run(s.database, &target, TYPE_ZSET, span_of(run.data, run.used_bytes), EXPIRY_NONE)
        else:
            made[0] = NULL
            s.keyspace.put_object(s.database, &target, <Object *> result, EXPIRY_NONE)
    finally:
        buf_free(&run)
    s.changed(count)
    return s.reply_int64(count)


cdef int replicate_sorted(Session s, Key *target) except -1:
    cdef Sorted zset
    cdef Walk walk
    cdef uint8_t text[DOUBLE_TEXT_BYTES]
    cdef int64_t left, _index
    if not s.dirty or s.apply_stream or not s.engine.effects.active:
        return 0
    sorted_open(&zset, s.keyspace.find(s.database, target))
    left = sorted_count(&zset)
    if left > 0:
        begin_effects(s)
    effect_delete(s, target.name)
    walk_begin(&walk, &zset, 0, False)
    while left > 0:
        s.effect(2 + 2 * <int> min(left, <int64_t> MEMBERS_PER_EFFECT))
        s.effect_arg_word("ZADD")
        s.effect_arg(target.name)
        for _index in range(min(left, <int64_t> MEMBERS_PER_EFFECT)):
            walk_next(&walk)
            s.effect_arg(span_of(text, double_to_bytes(walk.score, text)))
            s.effect_arg(walk.member)
            checkpoint_quietly(LOOKUP_WORK + walk.member.len_bytes)
        left -= MEMBERS_PER_EFFECT
    return 0


cdef int _answer(Session s, Zset *result, bint with_scores) except -1:
    cdef Sorted zset
    cdef Walk walk
    zset.large = result
    zset.run = span_of(NULL, 0)
    reply_scored_count(s, members_count(&result.members), with_scores)
    walk_begin(&walk, &zset, 0, False)
    while walk_next(&walk):
        reply_with_score(s, walk.member, walk.score, with_scores)
    return 0


# For a storing command with valid options.
cdef bint _has_portable_weights(Session s, int source_count) noexcept:
    cdef int index = 3 + source_count
    while index < s.argc:
        if span_is(s.argv[index], "AGGREGATE"):
            index += 1
        elif not span_is(s.argv[index], "WEIGHTS") and not is_portable_number(s.argv[index]):
            return False
        index += 1
    return True


cdef int _merge(Session s, int kind, bint storing) except -1:
    cdef Merge merge = Merge(kind, BY_SUM, False, 0, 0, NULL)
    cdef Zset *result = NULL
    cdef Key target
    try:
        if not _read_merge(s, &merge, 2 if storing else 1, storing, False):
            return 0
        if kind != DIFFERENCE:
            qsort(merge.source, <size_t> merge.source_count, sizeof(Source), _compare_sources)
        result = zset_new(&s.keyspace.store)
        if result == NULL:
            raise MemoryError("no memory for a sorted set")
        if kind == UNION:
            _unite(s, &merge, result)
        elif kind == INTERSECTION:
            _intersect(s, &merge, result)
        else:
            _subtract(s, &merge, result)
        zset_index(&s.keyspace.store, result)
        if not storing:
            return _answer(s, result, merge.with_scores)
        target = s.key_at(1)
        _store(s, target, &result)
        if merge.aggregate == BY_COUNT or not _has_portable_weights(s, merge.source_count):  # older replicas do not know COUNT
            replicate_sorted(s, &target)
        return 0
    finally:
        free(merge.source)
        if result != NULL:
            free_temporary(&s.keyspace.store, <Object *> result)


cdef int _zunion(Session s) except -1:
    return _merge(s, UNION, False)


cdef int _zunionstore(Session s) except -1:
    return _merge(s, UNION, True)


cdef int _zinter(Session s) except -1:
    return _merge(s, INTERSECTION, False)


cdef int _zinterstore(Session s) except -1:
    return _merge(s, INTERSECTION, True)


cdef int _zdiff(Session s) except -1:
    return _merge(s, DIFFERENCE, False)


cdef int _zdiffstore(Session s) except -1:
    return _merge(s, DIFFERENCE, True)


cdef int _zintercard(Session s) except -1:
    cdef Merge merge = Merge(INTERSECTION, BY_SUM, False, 0, 0, NULL)
    try:
        if not _read_merge(s, &merge, 1, False, True):
            return 0
        qsort(merge.source, <size_t> merge.source_count, sizeof(Source), _compare_sources)
        return s.reply_int64(_intersect(s, &merge, NULL))
    finally:
        free(merge.source)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"zunion", <void *> _zunion)
    registry.add_compiled(b"zunionstore", <void *> _zunionstore)
    registry.add_compiled(b"zinter", <void *> _zinter)
    registry.add_compiled(b"zinterstore", <void *> _zinterstore)
    registry.add_compiled(b"zintercard", <void *> _zintercard)
    registry.add_compiled(b"zdiff", <void *> _zdiff)
    registry.add_compiled(b"zdiffstore", <void *> _zdiffstore)
