"""The commands on sorted sets that name members, or pick them at random. Ranges are in zset_ranges.pyx, pops in
zset_pops.pyx, unions and their like in zset_algebra.pyx.
"""

from libc.math cimport isnan
from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc

from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport Entry, entry_key
from node.engine.commands.picks cimport draw_ranks, picks_fit, picks_wanted, places_in_run
from node.engine.requests.registry cimport Registry
from node.engine.commands.scan cimport SCANS_ZSET, Scan, scan_begin_members, scan_cursor, scan_members, scan_options, scan_reply, scan_wants
from node.engine.memory.scores cimport DOUBLE_TEXT_BYTES, double_to_bytes, double_to_long_bytes
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of
from node.engine.memory.table cimport GATHER_MAX
from node.engine.structures.zset cimport (
    Sorted,
    Walk,
    member_score,
    sorted_count,
    sorted_is_empty,
    sorted_rank,
    sorted_score,
    walk_begin,
    walk_next,
)
from node.engine.commands.zset_edit cimport (
    Editor,
    double_at,
    edit_at,
    edit_close,
    edit_put,
    edit_remove,
    edit_score,
    is_portable_number,
    reply_scored_count,
    reply_with_score,
    sorted_at,
)

cdef enum:
    SCORES_AT_HAND = 16
    NEAR_RANKS = 64  # up to this distance, walking is as fast as a new search


# --- adding ----------------------------------------------------------------------------------------------

# Parses the options from argv[2] on, and returns the index of the first score.
cdef int _options(Session s, int *flags) noexcept:
    cdef int index = 2
    # An argument that begins like a number is a score, so it need not be compared with the option names.
    while index < s.argc and s.argv[index].len_bytes > 0 and s.argv[index].at[0] > 57:
        if span_is(s.argv[index], "NX"):
            flags[0] |= ONLY_NEW
        elif span_is(s.argv[index], "XX"):
            flags[0] |= ONLY_OLD
        elif span_is(s.argv[index], "GT"):
            flags[0] |= ONLY_GREATER
        elif span_is(s.argv[index], "LT"):
            flags[0] |= ONLY_LESS
        elif span_is(s.argv[index], "CH"):
            flags[0] |= COUNT_CHANGED
        elif span_is(s.argv[index], "INCR"):
            flags[0] |= ADD_UP
        else:
            break
        index += 1
    return index


cdef int _add(Session s, int flags) except -1:
    cdef int first = _options(s, &flags)
    cdef int count = (s.argc - first) // 2
    cdef double local[SCORES_AT_HAND]
    cdef double *scores = local
    cdef int index
    if (s.argc - first) % 2 != 0 or count == 0:
        return s.reply_syntax_error()
    if flags & ONLY_NEW and flags & ONLY_OLD:
        return s.reply_error("ERR XX and NX options at the same time are not compatible")
    if (flags & ONLY_NEW and flags & (ONLY_GREATER | ONLY_LESS)) or (flags & ONLY_GREATER and flags & ONLY_LESS):
        return s.reply_error("ERR GT, LT, and/or NX options at the same time are not compatible")
    if flags & ADD_UP and count > 1:
        return s.reply_error("ERR INCR option supports a single increment-element pair")
    if count > SCORES_AT_HAND:
        scores = <double *> malloc(<size_t> count * sizeof(double))
        if scores == NULL:
            raise MemoryError(f"no memory for {count} scores")
    try:
        # Parse all scores first, so that a command with an invalid one changes nothing.
        for index in range(count):
            checkpoint(LOOKUP_WORK)
            if not double_at(s, first + 2 * index, &scores[index], "ERR value is not a valid float"):
                return 0
        return add_scores(s, flags, first + 1, 2, count, scores)
    finally:
        if scores != local:
            free(scores)


cdef int add_scores(Session s, int flags, int member_index, int step, int count, const double *scores) except -1:
    cdef Editor editor
    cdef Span member
    cdef double score = 0, old_score = 0
    cdef int64_t added = 0, updated = 0
    cdef bint taken = False, is_new
    cdef int index
    if not edit_at(s, 1, &editor):
        return 0
    if editor.entry == NULL and flags & ONLY_OLD:
        return s.reply_null() if flags & ADD_UP else s.reply_int64(0)
    try:
        for index in range(count):
            checkpoint(LOOKUP_WORK)
            member = s.argv[member_index + step * index]
            score = scores[index]
            is_new = not edit_score(s.keyspace, &editor, member, &old_score)
            if is_new:
                if flags & ONLY_OLD:
                    continue
                taken = True
                added += 1
            else:
                if flags & ONLY_NEW:
                    continue
                if flags & ADD_UP:
                    score += old_score
                    if isnan(score):
                        return s.reply_error("ERR resulting score is not a number (NaN)")
                if (flags & ONLY_LESS and score >= old_score) or (flags & ONLY_GREATER and score <= old_score):
                    continue
                taken = True
                if score == old_score:
                    continue
                updated += 1
            edit_put(s.keyspace, &editor, member, score, is_new)
    finally:
        edit_close(s.keyspace, &editor)
        if added + updated > 0:
            s.changed(added + updated)
    if added + updated > 0 and s.engine.effects.active and not s.apply_stream:
        _replicate_scores(s, flags, member_index, step, count, scores)
    if flags & ADD_UP:
        return s.reply_double(score) if taken else s.reply_null()
    return s.reply_int64(added + updated if flags & COUNT_CHANGED else added)


# Replicates the command as a ZADD with the parsed scores, unless all its numbers are portable.
cdef int _replicate_scores(Session s, int flags, int member_index, int step, int count, const double *scores) except -1:
    cdef uint8_t text[DOUBLE_TEXT_BYTES]
    cdef int index
    for index in range(count * step):
        if index % step != step - 1 and not is_portable_number(s.argv[member_index - step + 1 + index]):
            break
    else:
        return 0
    options = [(ONLY_NEW, b"NX"), (ONLY_OLD, b"XX"), (ONLY_GREATER, b"GT"), (ONLY_LESS, b"LT"), (ADD_UP, b"INCR")]
    words = [word for flag, word in options if flags & flag]
    s.effect(2 + <int> len(words) + 2 * count)
    s.effect_arg_word("ZADD")
    s.effect_arg(s.argv[1])
    for word in words:
        s.effect_arg_word(word)
    for index in range(count):
        s.effect_arg(span_of(text, double_to_bytes(scores[index], text)))
        s.effect_arg(s.argv[member_index + step * index])
    return 0


cdef int _zadd(Session s) except -1:
    return _add(s, 0)


cdef int _zincrby(Session s) except -1:
    return _add(s, ADD_UP)


cdef int _zrem(Session s) except -1:
    cdef Editor editor
    cdef int64_t removed = 0
    cdef int index
    if not edit_at(s, 1, &editor):
        return 0
    try:
        for index in range(2, s.argc):
            checkpoint(LOOKUP_WORK)
            removed += edit_remove(s.keyspace, &editor, s.argv[index])
    finally:
        edit_close(s.keyspace, &editor)
        if removed > 0:
            s.changed(removed)
    return s.reply_int64(removed)


# --- reading ---------------------------------------------------------------------------------------------

cdef int _zcard(Session s) except -1:
    cdef Sorted zset
    if not sorted_at(s, 1, &zset):
        return 0
    return s.reply_int64(sorted_count(&zset))


cdef int _zscore(Session s) except -1:
    cdef Sorted zset
    cdef double score = 0
    if not sorted_at(s, 1, &zset):
        return 0
    if not sorted_score(&s.keyspace.store, &zset, s.argv[2], &score):
        return s.reply_null()
    return s.reply_double(score)


cdef int _zmscore(Session s) except -1:
    cdef Sorted zset
    cdef double score = 0
    cdef int index
    if not sorted_at(s, 1, &zset):
        return 0
    s.reply_array(s.argc - 2)
    for index in range(2, s.argc):
        checkpoint(LOOKUP_WORK)
        if sorted_score(&s.keyspace.store, &zset, s.argv[index], &score):
            s.reply_double(score)
        else:
            s.reply_null()
    return 0


cdef int _rank(Session s, bint back) except -1:
    cdef Sorted zset
    cdef double score = 0
    cdef int64_t rank
    cdef bint with_score = s.argc == 4
    if s.argc > 4:
        return s.reply_error_bytes(
            b"ERR wrong number of arguments for '%s' command" % (b"zrevrank" if back else b"zrank")
        )
    if with_score and not span_is(s.argv[3], "WITHSCORE"):
        return s.reply_syntax_error()
    if not sorted_at(s, 1, &zset):
        return 0
    rank = sorted_rank(&s.keyspace.store, &zset, s.argv[2], &score)
    if rank < 0:
        return s.reply_null_array() if with_score else s.reply_null()
    if with_score:
        s.reply_array(2)
    s.reply_int64(sorted_count(&zset) - 1 - rank if back else rank)
    return s.reply_double(score) if with_score else 0


cdef int _zrank(Session s) except -1:
    return _rank(s, False)


cdef int _zrevrank(Session s) except -1:
    return _rank(s, True)


# --- picking ---------------------------------------------------------------------------------------------

cdef int _reply_ranked(Session s, const Sorted *zset, int64_t rank, bint with_scores) except -1:
    cdef Walk walk
    walk_begin(&walk, zset, rank, False)
    walk_next(&walk)
    return reply_with_score(s, walk.member, walk.score, with_scores)


# Writes `count` distinct random members of the set's `total`.
cdef int _reply_some(Session s, const Sorted *zset, int64_t total, int64_t count, bint with_scores) except -1:
    cdef Walk walk
    cdef int64_t index, left = total
    cdef int64_t *ranks
    if zset.large != NULL and count < total // NEAR_RANKS:
        ranks = draw_ranks(s, total, count)
        try:
            for index in range(count):
                checkpoint(LOOKUP_WORK)
                _reply_ranked(s, zset, ranks[index], with_scores)
        finally:
            free(ranks)
        return 0

    # Selection sampling: taking each member with the chance count / left makes all subsets equally likely.
    walk_begin(&walk, zset, 0, False)
    while count > 0 and walk_next(&walk):
        checkpoint(LOOKUP_WORK)
        if s.keyspace.random() % <uint64_t> left < <uint64_t> count:
            reply_with_score(s, walk.member, walk.score, with_scores)
            count -= 1
        left -= 1
    return 0


# Writes `count` random members, which may repeat.
cdef int _reply_repeating(Session s, const Sorted *zset, int64_t total, int64_t count, bint with_scores) except -1:
    cdef const uint8_t **places
    cdef int64_t _left
    cdef Walk walk
    if zset.large != NULL:
        for _left in range(count):
            _reply_ranked(s, zset, <int64_t> (s.keyspace.random() % <uint64_t> total), with_scores)
        return 0

    # A run would be passed for each rank, so one walk jumps from pair to pair.
    walk_begin(&walk, zset, 0, False)
    places = places_in_run(zset.run, total, 2)
    try:
        for _left in range(count):
            walk.at = places[s.keyspace.random() % <uint64_t> total]
            walk_next(&walk)
            reply_with_score(s, walk.member, walk.score, with_scores)
    finally:
        free(places)
    return 0


cdef int _zrandmember(Session s) except -1:
    cdef Sorted zset
    cdef int64_t total, count = 0
    cdef bint with_scores = s.argc == 4
    if s.argc > 2:
        if not picks_wanted(s, &count):
            return 0
        if s.argc > 4 or (with_scores and not span_is(s.argv[3], "WITHSCORES")):
            return s.reply_syntax_error()
        if with_scores and (count < -(INT64_MAX // 2) or count > INT64_MAX // 2):
            return s.reply_error("ERR value is out of range")
    if not sorted_at(s, 1, &zset):
        return 0

    total = sorted_count(&zset)
    if s.argc == 2:
        if total == 0:
            return s.reply_null()
        return _reply_ranked(s, &zset, <int64_t> (s.keyspace.random() % <uint64_t> total), False)
    if total == 0 or count == 0:
        return s.reply_array(0)
    if not picks_fit(s, count):
        return 0
    if count < 0:
        reply_scored_count(s, -count, with_scores)
        return _reply_repeating(s, &zset, total, -count, with_scores)
    count = min(count, total)
    reply_scored_count(s, count, with_scores)
    return _reply_some(s, &zset, total, count, with_scores)


# --- scanning --------------------------------------------------------------------------------------------

# ZSCAN in Redis formats a score by encoding: in a large set it has all 17 digits.
cdef int _note_scanned(list found, Span member, double score, bint packed) except -1:
    cdef uint8_t text[DOUBLE_TEXT_BYTES]
    cdef Py_ssize_t len_bytes
    len_bytes = double_to_bytes(score, text) if packed else double_to_long_bytes(score, text)
    found.append(span_bytes(member))
    found.append(span_bytes(span_of(text, len_bytes)))
    return 0


cdef int _zscan(Session s) except -1:
    cdef Sorted zset
    cdef Walk walk
    cdef Scan scan
    cdef Entry *gathered[GATHER_MAX]
    cdef uint32_t together, at
    cdef list found = []
    cdef bytes word
    if not scan_cursor(s, 2, &scan) or not sorted_at(s, 1, &zset):
        return 0
    if not sorted_is_empty(&zset) and not scan_options(s, 3, SCANS_ZSET, &scan):
        return 0
    if zset.large == NULL:
        scan.cursor = 0
        walk_begin(&walk, &zset, 0, False)
        while walk_next(&walk):
            if scan_wants(&scan, walk.member):
                _note_scanned(found, walk.member, walk.score, True)
    else:
        scan_begin_members(s, &scan, &zset.large.members)
        while not scan.is_done:
            checkpoint(LOOKUP_WORK)
            together = scan_members(&scan, &zset.large.members, gathered)
            for at in range(together):
                if scan_wants(&scan, entry_key(gathered[at])):
                    _note_scanned(found, entry_key(gathered[at]), member_score(gathered[at]), False)
    if found and scan.names_only:
        found = found[::2]
    scan_reply(s, &scan, len(found))
    for word in found:
        s.reply_bulk(span_of(<const char *> word, len(word)))
    return 0


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"zadd", <void *> _zadd)
    registry.add_compiled(b"zincrby", <void *> _zincrby)
    registry.add_compiled(b"zrem", <void *> _zrem)
    registry.add_compiled(b"zcard", <void *> _zcard)
    registry.add_compiled(b"zscore", <void *> _zscore)
    registry.add_compiled(b"zmscore", <void *> _zmscore)
    registry.add_compiled(b"zrank", <void *> _zrank)
    registry.add_compiled(b"zrevrank", <void *> _zrevrank)
    registry.add_compiled(b"zrandmember", <void *> _zrandmember)
    registry.add_compiled(b"zscan", <void *> _zscan)
