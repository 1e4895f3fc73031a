"""Sorted sets, in their two forms.

Small: a run of member, score, member, score ... in the order of (score, member), inline in the key's entry. Scores
that are whole numbers are packed as integers (run.pyx): ten members of a leaderboard take 80 bytes and no
block of their own. Every query scans the run from the front.

Large: the members' table (members.pyx), each entry with its score in the value word, and an ordered index
(ordered.pyx) of pointers to these entries:

    table     hash of member --> entry | header 8 | score 8 | member |
                                         ^      ^        ^
    index     ( -3, "b" )  ( 0, "a" )  ( 0, "c" ) ...        in the order of (score, bytes of the member)

An entry stays where it is while its score changes; only its place in the index does. For members of 16 bytes that is
32 bytes for the entry, 10 to 13 in the table and 8.5 to 10.5 in the index: about 54, half of a skiplist's 108.

Ranges of scores and of texts become ranges of ranks first, two descents of the index; everything else is done
by rank.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp

from node.engine.memory.alloc cimport heap_give
from node.engine.memory.buf cimport buf_reserve
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint, checkpoint_quietly
from node.engine.memory.entry cimport (
    ENCODING_INT,
    ENCODING_RAW,
    TYPE_ZSET,
    Entry,
    entry_encoding,
    entry_key,
    entry_object,
    entry_run,
    entry_set_int64,
)
from node.engine.structures.members cimport (
    MEMBERS_BATCH,
    members_add_copies,
    members_before,
    members_count,
    members_empty_some,
    members_find,
    members_held_bytes,
    members_move_entry,
    members_new,
    members_put,
    members_remove,
    members_reserve,
    members_walk,
)
from node.engine.structures.ordered cimport (
    OrderedLeaf,
    ordered_append,
    ordered_at,
    ordered_compact,
    ordered_cut,
    ordered_free_some,
    ordered_held_bytes,
    ordered_insert,
    ordered_next,
    ordered_previous,
    ordered_rank,
    ordered_remove,
    ordered_word,
)
from node.engine.memory.run cimport (
    RUN_DOUBLE,
    Item,
    count_run_work,
    item_bytes,
    item_of,
    item_of_double,
    item_text,
    item_write,
    run_at,
    run_count,
    run_find,
    run_next,
    run_skip,
)
from node.engine.structures.sorting cimport Sortable, key_of_double, sort_items
from node.engine.memory.span cimport span_of
from node.engine.memory.table cimport GATHER_MAX, __builtin_prefetch, table_compact
from node.engine.memory.moves cimport next_stage
from node.engine.structures.object cimport object_move

cdef enum:
    CUT_WORDS = 64
    PREFETCH_AHEAD = 8


# A search key in the order of a sorted set.
cdef struct Probe:
    double score
    Span member


cdef inline int _compare_texts(Span left, Span right) noexcept nogil:
    cdef Py_ssize_t shorter = left.len_bytes if left.len_bytes < right.len_bytes else right.len_bytes
    cdef int sign = memcmp(left.at, right.at, <size_t> shorter) if shorter > 0 else 0
    if sign != 0:
        return sign
    return (left.len_bytes > right.len_bytes) - (left.len_bytes < right.len_bytes)


cdef int _order_both(const void *probe, uint64_t word) noexcept nogil:
    cdef const Probe *own = <const Probe *> probe
    cdef double score = member_score(<const Entry *> word)
    if own.score != score:
        return -1 if own.score < score else 1
    return _compare_texts(own.member, entry_key(<const Entry *> word))


cdef int _order_scores(const void *probe, uint64_t word) noexcept nogil:
    cdef double own = (<const double *> probe)[0]
    cdef double score = member_score(<const Entry *> word)
    return -1 if own < score else 1 if own > score else 0


cdef int _order_texts(const void *probe, uint64_t word) noexcept nogil:
    cdef const LexBound *own = <const LexBound *> probe
    if own.infinite != 0:
        return own.infinite
    return _compare_texts(own.text, entry_key(<const Entry *> word))


cdef Span _member_of(const void *entry) noexcept nogil:
    return entry_key(<const Entry *> entry)


cdef inline double _item_score(const Item *item) noexcept nogil:
    return item.real if item.kind == RUN_DOUBLE else <double> item.integer


# --- the large form --------------------------------------------------------------------------------------

cdef Zset *zset_new(Store *store) noexcept nogil:
    return <Zset *> members_new(store, TYPE_ZSET, sizeof(Zset))


cdef Entry *zset_find(Store *store, Zset *zset, Span member) noexcept nogil:
    return members_find(store, &zset.members, member)


cdef inline void _record(Zset *zset, uint64_t before_bytes) noexcept nogil:
    zset.members.head.used_bytes += zset.order.used_bytes - before_bytes


cdef inline Entry *_put_member(Store *store, Zset *zset, Span member, double score) except NULL:
    cdef Entry *entry = members_put(
        store, &zset.members, member, ENCODING_INT, span_of(NULL, 0), double_bits(score), -1
    )
    if entry == NULL:
        raise MemoryError("no memory for a member of a sorted set")
    return entry


cdef bint zset_add(Store *store, Zset *zset, Span member, double score) except -1:
    cdef Entry *entry = _put_member(store, zset, member, score)
    cdef uint64_t before_bytes = zset.order.used_bytes
    cdef Probe probe = Probe(score, entry_key(entry))
    try:
        ordered_insert(store.heap, &zset.order, _order_both, &probe, <uint64_t> entry)
    except BaseException:
        members_remove(store, &zset.members, member)
        raise
    _record(zset, before_bytes)
    return True


# The entry takes its new place before it leaves the old one, because only the insertion can fail.
cdef bint zset_move(Store *store, Zset *zset, Entry *entry, double score) except -1:
    cdef uint64_t before_bytes = zset.order.used_bytes
    cdef Probe old = Probe(member_score(entry), entry_key(entry)), fresh = Probe(score, entry_key(entry))
    cdef uint64_t word, rank = ordered_rank(&zset.order, _order_both, &old, False)
    if ordered_insert(store.heap, &zset.order, _order_both, &fresh, <uint64_t> entry):
        ordered_cut(store.heap, &zset.order, rank + (score < old.score), &word, 1)
    _record(zset, before_bytes)
    members_before(&zset.members, entry)
    entry_set_int64(entry, double_bits(score))
    return True


cdef bint zset_append(Store *store, Zset *zset, Span member, double score) except -1:
    cdef Entry *entry = _put_member(store, zset, member, score)
    cdef uint64_t before_bytes = zset.order.used_bytes
    try:
        ordered_append(store.heap, &zset.order, <uint64_t> entry)
    except BaseException:
        members_remove(store, &zset.members, member)
        raise
    _record(zset, before_bytes)
    return True


cdef bint zset_remove(Store *store, Zset *zset, Span member) noexcept nogil:
    cdef Entry *entry = members_find(store, &zset.members, member)
    cdef uint64_t before_bytes = zset.order.used_bytes
    cdef uint64_t word
    cdef Probe probe
    if entry == NULL:
        return False
    probe = Probe(member_score(entry), member)
    ordered_remove(store.heap, &zset.order, _order_both, &probe, &word)
    _record(zset, before_bytes)
    members_remove(store, &zset.members, member)
    return True


cdef int64_t zset_cut(Store *store, Zset *zset, int64_t rank, int64_t count) noexcept nogil:
    cdef uint64_t words[CUT_WORDS]
    cdef uint64_t before_bytes
    cdef uint32_t taken, index
    cdef int64_t total = 0
    while total < count:
        before_bytes = zset.order.used_bytes
        taken = ordered_cut(
            store.heap, &zset.order, <uint64_t> rank, words, <uint32_t> min(count - total, <int64_t> CUT_WORDS)
        )
        _record(zset, before_bytes)
        if taken == 0:
            break
        for index in range(taken):
            checkpoint_quietly(LOOKUP_WORK)
            members_remove(store, &zset.members, entry_key(<Entry *> words[index]))
        total += taken
    return total


cdef Zset *zset_without(Store *store, Zset *zset, int64_t rank, int64_t count) except NULL:
    cdef Zset *rest = zset_new(store)
    cdef OrderedCursor cursor
    cdef Entry *entry
    cdef int64_t budget = INT64_MAX, at = 0
    cdef bint more
    if rest == NULL:
        raise MemoryError("no memory for a sorted set")
    try:
        more = ordered_at(&zset.order, 0 if rank > 0 else <uint64_t> count, &cursor)
        while more:
            entry = <Entry *> ordered_word(&cursor)
            checkpoint_quietly(LOOKUP_WORK + entry_key(entry).len_bytes)
            zset_append(store, rest, entry_key(entry), member_score(entry))
            at += 1
            more = ordered_at(&zset.order, <uint64_t> (rank + count), &cursor) if at == rank else ordered_next(&cursor)
    except BaseException:
        zset_empty_some(store, rest, &budget)
        raise
    return rest


cdef bint zset_index(Store *store, Zset *zset) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef int64_t total = members_count(&zset.members), at = 0
    cdef uint64_t before_bytes = zset.order.used_bytes
    cdef uint64_t cursor = 0
    cdef uint32_t count, index
    cdef Sortable *entries
    if total == 0:
        return True
    entries = <Sortable *> malloc(<size_t> total * sizeof(Sortable))
    if entries == NULL:
        raise MemoryError(f"no memory to sort {total} members")
    try:
        while at < total:
            checkpoint(LOOKUP_WORK)
            count = members_walk(&zset.members, &cursor, found)
            for index in range(count):
                entries[at].item = found[index]
                at += 1
            if cursor == 0:
                break
        for total in range(at):
            checkpoint(ITEM_WORK)
            entries[total].key = key_of_double(member_score(<Entry *> entries[total].item))
        sort_items(entries, at, _member_of)
        for total in range(at):
            checkpoint(ITEM_WORK)
            ordered_append(store.heap, &zset.order, <uint64_t> entries[total].item)
    finally:
        _record(zset, before_bytes)
        free(entries)
    return True


cdef Zset *zset_from_run(Store *store, Span run) except NULL:
    cdef Zset *zset = zset_new(store)
    cdef const uint8_t *at = run.at
    cdef const uint8_t *end = run.at + run.len_bytes
    cdef uint8_t scratch[24]
    cdef int64_t budget = INT64_MAX
    cdef Item member
    cdef Item score
    if zset == NULL:
        raise MemoryError("no memory for a sorted set")
    try:
        members_reserve(store, &zset.members, run_count(run) // 2)
        while at != end:
            checkpoint_quietly(LOOKUP_WORK)
            at = run_next(at, end, &member)
            at = run_next(at, end, &score)
            zset_append(store, zset, item_text(&member, scratch), _item_score(&score))
    except BaseException:
        zset_empty_some(store, zset, &budget)
        raise
    return zset


cdef bint zset_to_run(Zset *zset, int64_t member_bytes_max, Buf *run) except -1:
    cdef Sorted large = Sorted(zset, span_of(NULL, 0))
    cdef Walk walk
    cdef Py_ssize_t len_bytes
    walk_begin(&walk, &large, 0, False)
    while walk_next(&walk):
        checkpoint(LOOKUP_WORK)
        if walk.member.len_bytes > member_bytes_max:
            return False

        len_bytes = pair_bytes(walk.member, walk.score)
        buf_reserve(run, len_bytes)
        pair_write(run.data + run.used_bytes, walk.member, walk.score)
        run.used_bytes += len_bytes
    return True


cdef bint zset_empty_some(Store *store, Zset *zset, int64_t *budget) noexcept nogil:
    cdef uint64_t before_bytes = zset.order.used_bytes
    cdef bint more = ordered_free_some(store.heap, &zset.order, budget)
    _record(zset, before_bytes)
    if more or members_empty_some(store, &zset.members, budget):
        return True
    heap_give(store.heap, zset, sizeof(Zset))
    return False


cdef Zset *zset_copy(Store *store, Zset *zset) noexcept nogil:
    cdef Zset *copied = zset_new(store)
    cdef Entry *entries[MEMBERS_BATCH]
    cdef OrderedCursor cursor
    cdef int64_t budget = INT64_MAX
    cdef uint32_t count
    cdef bint more = ordered_at(&zset.order, 0, &cursor)
    if copied == NULL:
        return NULL
    members_reserve(store, &copied.members, members_count(&zset.members))
    while more:
        checkpoint_quietly(MEMBERS_BATCH * LOOKUP_WORK)
        count = 0
        while more and count < MEMBERS_BATCH:
            entries[count] = <Entry *> ordered_word(&cursor)
            __builtin_prefetch(entries[count])
            count += 1
            more = ordered_next(&cursor)
        if not (members_add_copies(store, &copied.members, entries, count) and _append_copied(store, copied, entries, count)):
            zset_empty_some(store, copied, &budget)
            return NULL
    return copied


cdef bint _append_copied(Store *store, Zset *copied, Entry **entries, uint32_t count) noexcept nogil:
    cdef uint64_t before_bytes = copied.order.used_bytes
    cdef uint32_t index
    with gil:
        try:
            for index in range(count):
                ordered_append(store.heap, &copied.order, <uint64_t> entries[index])
        except MemoryError:
            return False
        finally:
            _record(copied, before_bytes)
    return True


cdef struct Compacting:
    Store *store
    Zset *zset


cdef uint64_t _move_member(Mover *mover, void *context, uint64_t word) noexcept nogil:
    cdef Compacting *compacting = <Compacting *> context
    return <uint64_t> members_move_entry(compacting.store, mover, &compacting.zset.members, <Entry *> word)


# Members are visited through the index: finding one in the table is cheaper than finding it in the index.
cdef bint zset_compact(Store *store, Mover *mover, Zset **zset, Progress *progress) noexcept:
    if progress.stage == 0:
        zset[0] = <Zset *> object_move(mover, &zset[0].members.head, sizeof(Zset))
        next_stage(progress)
    if progress.stage == 1:
        if table_compact(mover, &zset[0].members.table, progress, NULL, NULL):
            return True
        next_stage(progress)
    cdef Compacting compacting = Compacting(store, zset[0])
    return ordered_compact(mover, &zset[0].order, &progress.position, _move_member, &compacting)


cdef uint64_t zset_held_bytes(Store *store, Zset *zset) noexcept nogil:
    cdef uint64_t in_order = ordered_held_bytes(&zset.order)
    cdef OrderedCursor cursor
    cdef Probe probe
    cdef Entry *entry
    cdef bint more = ordered_at(&zset.order, 0, &cursor)
    if in_order == UINT64_MAX or zset.order.count != <uint64_t> members_count(&zset.members):
        return UINT64_MAX
    # Check that the index ascends and that the table maps each member to the same entry. The counts are equal, so the two match.
    while more:
        entry = <Entry *> ordered_word(&cursor)
        if members_find(store, &zset.members, entry_key(entry)) != entry:
            return UINT64_MAX
        probe = Probe(member_score(entry), entry_key(entry))
        more = ordered_next(&cursor)
        if more and _order_both(&probe, ordered_word(&cursor)) >= 0:
            return UINT64_MAX
    return in_order + members_held_bytes(store, &zset.members, sizeof(Zset))


# --- the small form --------------------------------------------------------------------------------------

cdef const uint8_t *pair_find(Span run, Span member, const uint8_t **next, double *score) noexcept nogil:
    cdef Item item = item_of(member)
    cdef Py_ssize_t index = 0
    cdef const uint8_t *at = run_find(run, &item, 0, 2, &index)
    if at == NULL:
        return NULL
    next[0] = run_next(run_skip(at), run.at + run.len_bytes, &item)
    score[0] = _item_score(&item)
    return at


cdef const uint8_t *pair_place(Span run, Span member, double score) noexcept nogil:
    cdef const uint8_t *at = run.at
    cdef const uint8_t *end = run.at + run.len_bytes
    cdef const uint8_t *following
    cdef uint8_t scratch[24]
    cdef Item item
    cdef double own
    count_run_work(run.len_bytes)
    while at != end:
        following = run_next(run_skip(at), end, &item)
        own = _item_score(&item)
        if own >= score:
            if own > score:
                return at
            run_next(at, end, &item)
            if _compare_texts(item_text(&item, scratch), member) > 0:
                return at
        at = following
    return end


# Adding 0.0 turns -0 into 0: as in Redis, a small sorted set has no -0.
cdef Py_ssize_t pair_bytes(Span member, double score) noexcept nogil:
    cdef Item item = item_of(member)
    cdef Item number = item_of_double(score + 0.0)
    return item_bytes(&item) + item_bytes(&number)


cdef void pair_write(uint8_t *at, Span member, double score) noexcept nogil:
    cdef Item item = item_of(member)
    cdef Item number = item_of_double(score + 0.0)
    item_write(item_write(at, &item), &number)


# --- either form -----------------------------------------------------------------------------------------

cdef void sorted_open(Sorted *zset, const Entry *entry) noexcept nogil:
    zset.large = NULL
    zset.run = span_of(NULL, 0)
    if entry == NULL:
        return
    if entry_encoding(entry) == ENCODING_RAW:
        zset.run = entry_run(entry)
    else:
        zset.large = <Zset *> entry_object(entry)


cdef int64_t sorted_count(const Sorted *zset) noexcept nogil:
    return sorted_count_up_to(zset, INT64_MAX)


cdef int64_t sorted_count_up_to(const Sorted *zset, int64_t most) noexcept nogil:
    cdef const uint8_t *at = zset.run.at
    cdef const uint8_t *end = zset.run.at + zset.run.len_bytes
    cdef int64_t count = 0
    if zset.large != NULL:
        return min(members_count(&zset.large.members), most)

    while at != end and count < most:
        at = run_skip(run_skip(at))
        count += 1
    count_run_work(at - zset.run.at)
    return count


cdef bint sorted_score(Store *store, const Sorted *zset, Span member, double *score) noexcept nogil:
    cdef const uint8_t *following
    cdef Entry *entry
    if zset.large == NULL:
        return zset.run.len_bytes > 0 and pair_find(zset.run, member, &following, score) != NULL
    entry = members_find(store, &zset.large.members, member)
    if entry == NULL:
        return False
    score[0] = member_score(entry)
    return True


cdef int64_t sorted_rank(Store *store, const Sorted *zset, Span member, double *score) noexcept nogil:
    cdef Item item
    cdef Py_ssize_t index = 0
    cdef const uint8_t *at
    cdef Probe probe
    if zset.large == NULL:
        item = item_of(member)
        at = run_find(zset.run, &item, 0, 2, &index) if zset.run.len_bytes > 0 else NULL
        if at == NULL:
            return -1
        run_next(run_skip(at), zset.run.at + zset.run.len_bytes, &item)
        score[0] = _item_score(&item)
        return index // 2
    if not sorted_score(store, zset, member, score):
        return -1
    probe = Probe(score[0], member)
    return <int64_t> ordered_rank(&zset.large.order, _order_both, &probe, False)


# Drops up to `most` pairs with a score below `score` from the front of `rest`, and counts them. With `after`, also equal ones.
cdef int64_t _pass_scores(Span *rest, double score, bint after, int64_t most) noexcept nogil:
    cdef const uint8_t *at = rest.at
    cdef const uint8_t *end = rest.at + rest.len_bytes
    cdef const uint8_t *following
    cdef int64_t count = 0
    cdef Item item
    cdef double own
    while at != end and count < most:
        following = run_next(run_skip(at), end, &item)
        own = _item_score(&item)
        if own > score or (own == score and not after):
            break
        at = following
        count += 1

    count_run_work(at - rest.at)
    rest[0] = span_of(at, end - at)
    return count


cdef void sorted_between_scores(
    const Sorted *zset, double low, bint low_open, double high, bint high_open, int64_t most, int64_t *first, int64_t *behind
) noexcept nogil:
    cdef Span rest = zset.run
    if zset.large == NULL:
        first[0] = _pass_scores(&rest, low, low_open, INT64_MAX)
        behind[0] = first[0] + _pass_scores(&rest, high, not high_open, most)
    else:
        first[0] = <int64_t> ordered_rank(&zset.large.order, _order_scores, &low, low_open)
        behind[0] = <int64_t> ordered_rank(&zset.large.order, _order_scores, &high, not high_open)
    if behind[0] < first[0]:
        behind[0] = first[0]


cdef inline bint _is_above(const LexBound *low, Span member) noexcept nogil:
    cdef int sign = low.infinite if low.infinite != 0 else _compare_texts(low.text, member)
    return sign < 0 or (sign == 0 and not low.open)


cdef inline bint _is_below(const LexBound *high, Span member) noexcept nogil:
    cdef int sign = high.infinite if high.infinite != 0 else _compare_texts(high.text, member)
    return sign > 0 or (sign == 0 and not high.open)


cdef inline bint _is_empty_range(const LexBound *low, const LexBound *high) noexcept nogil:
    cdef int sign
    if low.infinite != 0 or high.infinite != 0:
        sign = low.infinite - high.infinite
    else:
        sign = _compare_texts(low.text, high.text)
    return sign > 0 or (sign == 0 and (low.open or high.open))


# A lexicographic range is meaningful only if all scores are equal, but Redis answers regardless. In a packed set it walks from one
# end until a member is out of range. This function gives the same result.
cdef void _run_between_texts(
    const Sorted *zset, const LexBound *low, const LexBound *high, bint back, int64_t *first, int64_t *behind
) noexcept nogil:
    cdef const uint8_t *at = zset.run.at
    cdef const uint8_t *end = zset.run.at + zset.run.len_bytes
    cdef uint8_t scratch[24]
    cdef int64_t rank = 0, from_low = 0
    cdef bint above = False, below = False, first_below = False
    cdef Span text
    cdef Item item
    count_run_work(zset.run.len_bytes)

    first[0] = -1
    while at != end:
        at = run_skip(run_next(at, end, &item))
        text = item_text(&item, scratch)
        above = _is_above(low, text)
        below = _is_below(high, text)
        if rank == 0:
            first_below = below
        if not back:
            if first[0] < 0 and above:
                first[0] = rank
                behind[0] = rank
            if first[0] >= 0 and behind[0] == rank and below:
                behind[0] = rank + 1
        else:
            if not above:
                from_low = rank + 1
            if below:
                # Track the last member within `high`, and the start of the consecutive members within `low` that lead up to it.
                first[0] = from_low
                behind[0] = rank + 1
        rank += 1
    if first[0] < 0 or not above or not first_below or first[0] > behind[0]:
        first[0] = 0
        behind[0] = 0


cdef void sorted_between_texts(
    const Sorted *zset, const LexBound *low, const LexBound *high, bint back, int64_t *first, int64_t *behind
) noexcept nogil:
    first[0] = 0
    behind[0] = 0
    if sorted_is_empty(zset) or _is_empty_range(low, high):
        return
    if zset.large == NULL:
        _run_between_texts(zset, low, high, back, first, behind)
        return
    first[0] = <int64_t> ordered_rank(&zset.large.order, _order_texts, low, low.open)
    behind[0] = <int64_t> ordered_rank(&zset.large.order, _order_texts, high, not high.open)
    if behind[0] < first[0]:
        behind[0] = first[0]


# --- walking ---------------------------------------------------------------------------------------------

cdef void walk_begin(Walk *walk, const Sorted *zset, int64_t rank, bint back) noexcept nogil:
    walk.large = zset.large
    walk.run = zset.run
    walk.back = back
    walk.begun = False
    walk.rank = rank
    walk.window_count = 0
    walk.marks[0] = WalkMark(0, 0)
    walk.mark_count = 1
    walk.at = NULL
    if rank < 0 or sorted_is_empty(zset):
        walk.rank = -1
    elif walk.large != NULL:
        if not ordered_at(&walk.large.order, <uint64_t> rank, &walk.cursor):
            walk.rank = -1
    elif not back:
        walk.at = run_at(walk.run, rank * 2)


cdef bint _read_pair(Walk *walk) noexcept nogil:
    cdef const uint8_t *end = walk.run.at + walk.run.len_bytes
    cdef Item item
    if walk.at == NULL or walk.at == end:
        return False
    walk.at = run_next(walk.at, end, &item)
    walk.member = item_text(&item, walk.scratch)
    walk.at = run_next(walk.at, end, &item)
    walk.score = _item_score(&item)
    return True


# Notes where the pairs from the last mark up to walk.rank begin. First it sets marks half way until they fit into the window,
# so that a whole walk passes each pair a logarithmic number of times.
cdef void _fill_window(Walk *walk) noexcept nogil:
    cdef WalkMark mark = walk.marks[walk.mark_count - 1]
    cdef const uint8_t *at = walk.run.at + mark.offset
    cdef int64_t half
    cdef int index
    while walk.rank - mark.rank >= WALK_WINDOW:
        half = (walk.rank - mark.rank + 1) // 2
        at = run_at(span_of(at, walk.run.len_bytes - mark.offset), 2 * half)
        mark = WalkMark(<uint32_t> (mark.rank + half), <uint32_t> (at - walk.run.at))
        walk.marks[walk.mark_count] = mark
        walk.mark_count += 1

    walk.mark_count -= 1
    walk.window_count = <int> (walk.rank - mark.rank + 1)
    for index in range(walk.window_count):
        walk.window[index] = <uint32_t> (at - walk.run.at)
        at = run_skip(run_skip(at))


# Members are scattered in memory, so prefetch ahead to overlap the cache misses.
cdef inline void _prefetch_leaf(const OrderedCursor *cursor, bint back) noexcept nogil:
    cdef OrderedLeaf *leaf = <OrderedLeaf *> cursor.node[cursor.depth]
    cdef int ahead = cursor.at[cursor.depth] + (-1 if back else 1) * <int> PREFETCH_AHEAD
    if 0 <= ahead < leaf.head.count:
        __builtin_prefetch(<void *> leaf.word[ahead])


cdef bint walk_next(Walk *walk) noexcept nogil:
    cdef Entry *entry
    if walk.rank < 0:
        return False
    if walk.large != NULL:
        if walk.begun and not (ordered_previous(&walk.cursor) if walk.back else ordered_next(&walk.cursor)):
            walk.rank = -1
            return False
        walk.begun = True
        _prefetch_leaf(&walk.cursor, walk.back)
        entry = <Entry *> ordered_word(&walk.cursor)
        walk.member = entry_key(entry)
        walk.score = member_score(entry)
        return True
    if walk.back:
        if walk.window_count == 0:
            _fill_window(walk)
        walk.window_count -= 1
        walk.at = walk.run.at + walk.window[walk.window_count]
        walk.rank -= 1
    return _read_pair(walk)
