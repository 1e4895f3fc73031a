"""Replies shared by hashes and sets: one step of a scan, and random elements.

Both types use the same table when large. When small, a set has one item per element and a hash has two. So HSCAN is
SSCAN with a value after each name, and HRANDFIELD relates to SRANDMEMBER in the same way.
"""

from libc.stdint cimport INT64_MIN, uint32_t
from libc.stdlib cimport calloc, free, malloc

from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint, checkpoint_quietly
from node.engine.memory.entry cimport Entry, entry_key, entry_run
from node.engine.memory.run cimport Item, count_run_work, item_text, run_at, run_next, run_skip
from node.engine.data.sample cimport sample_below, sample_one, sample_several
from node.engine.commands.scan cimport scan_begin_members, scan_members, scan_reply, scan_wants
from node.engine.memory.table cimport GATHER_MAX

cdef enum:
    REPEATED_BYTES_LEAST = 16  # the assumed reply size per element, used to limit a negative count


cdef int reply_walked(Session s, Members *members, Scan *scan, bint with_values) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef Entry **wanted
    cdef uint32_t count, which
    cdef Py_ssize_t index, total
    cdef Buf buf = Buf(NULL, 0, 0)
    try:
        scan_begin_members(s, scan, members)
        while not scan.is_done:
            checkpoint(LOOKUP_WORK)
            count = scan_members(scan, members, found)
            for which in range(count):
                if scan_wants(scan, entry_key(found[which])) and not s.keyspace.is_expired(found[which]):
                    buf_append(&buf, &found[which], sizeof(Entry *))
        wanted = <Entry **> buf.data
        total = buf.used_bytes // <Py_ssize_t> sizeof(Entry *)
        scan_reply(s, scan, total * (2 if with_values else 1))
        for index in range(total):
            s.reply_bulk(entry_key(wanted[index]))
            if with_values:
                s.reply_bulk(entry_run(wanted[index]))
    finally:
        buf_free(&buf)
    return 0


cdef bint picks_wanted(Session s, int64_t *wanted) except -1:
    if not s.int64_at(2, wanted):
        return False
    if wanted[0] == INT64_MIN:
        s.reply_error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
        return False
    return True


cdef bint picks_fit(Session s, int64_t wanted) except -1:
    if wanted < 0 and -wanted > s.engine.limits.bulk_len_max // REPEATED_BYTES_LEAST:
        s.reply_error("ERR value is out of range, so large a reply would exceed proto-max-bulk-len")
        return False
    return True


cdef int _reply_member(Session s, const Entry *member, bint with_values) except -1:
    if not with_values:
        return s.reply_bulk(entry_key(member))
    if s.resp >= 3:
        s.reply_array(2)
    s.reply_bulk(entry_key(member))
    return s.reply_bulk(entry_run(member))


cdef int _reply_at(Session s, const uint8_t *at, const uint8_t *end, bint with_values) except -1:
    cdef uint8_t digits[24]
    cdef Item item
    if with_values and s.resp >= 3:
        s.reply_array(2)
    at = run_next(at, end, &item)
    s.reply_bulk(item_text(&item, digits))
    if not with_values:
        return 0
    run_next(at, end, &item)
    return s.reply_bulk(item_text(&item, digits))


cdef int reply_picked(Session s, Members *members, int64_t live, int64_t wanted, bint with_values) except -1:
    cdef Entry **chosen
    cdef int64_t index, _picked
    if wanted < 0:
        for _picked in range(-wanted):
            _reply_member(s, sample_one(s.keyspace, members), with_values)
        return 0
    chosen = sample_several(s.keyspace, members, live, wanted)
    try:
        for index in range(wanted):
            _reply_member(s, chosen[index], with_values)
    finally:
        free(chosen)
    return 0


cdef const uint8_t **places_in_run(Span run, int64_t live, int items_each) except NULL:
    cdef const uint8_t **places = <const uint8_t **> malloc(<size_t> live * sizeof(const uint8_t *))
    cdef const uint8_t *at = run.at
    cdef int64_t index
    cdef int _item
    if places == NULL:
        raise MemoryError(f"no memory for the places of {live} elements")

    count_run_work(run.len_bytes)
    for index in range(live):
        places[index] = at
        for _item in range(items_each):
            at = run_skip(at)
    return places


# Adds a rank to an open-addressed table, in which 0 marks a free slot. False: it was there already.
cdef inline bint _note_rank(int64_t *slots, int64_t slot_count, int64_t rank) noexcept:
    cdef int64_t at = rank & (slot_count - 1)
    while slots[at] != 0:
        if slots[at] == rank + 1:
            return False
        at = (at + 1) & (slot_count - 1)

    slots[at] = rank + 1
    return True


# Floyd's algorithm: each draw allows one more rank, and takes that one in place of a repetition. So no draw is wasted.
cdef int64_t *draw_ranks(Session s, int64_t live, int64_t wanted) except NULL:
    cdef int64_t slot_count = 1
    cdef int64_t index, highest, rank, other
    cdef int64_t *ranks
    while slot_count < 2 * wanted:
        slot_count *= 2

    ranks = <int64_t *> calloc(<size_t> (wanted + slot_count), sizeof(int64_t))  # the table follows the ranks
    if ranks == NULL:
        raise MemoryError(f"no memory to pick {wanted} elements")

    for index in range(wanted):
        checkpoint_quietly(ITEM_WORK)
        highest = live - wanted + index
        rank = sample_below(s.keyspace, highest + 1)
        if not _note_rank(ranks + wanted, slot_count, rank):
            rank = highest
            _note_rank(ranks + wanted, slot_count, rank)

        # High ranks are drawn late, so each goes to a random position.
        other = sample_below(s.keyspace, index + 1)
        ranks[index] = ranks[other]
        ranks[other] = rank
    return ranks


cdef int reply_picked_of_run(Session s, Span run, int64_t live, int64_t wanted, int items_each, bint with_values) except -1:
    cdef const uint8_t *end = run.at + run.len_bytes
    cdef const uint8_t **places
    cdef int64_t *ranks = NULL
    cdef int64_t index, rank
    if abs(wanted) == 1:
        return _reply_at(s, run_at(run, sample_below(s.keyspace, live) * items_each), end, with_values)

    places = places_in_run(run, live, items_each)
    try:
        if 0 < wanted < live:
            ranks = draw_ranks(s, live, wanted)

        for index in range(abs(wanted)):
            if wanted < 0:
                rank = sample_below(s.keyspace, live)
            elif wanted == live:  # keep their order, as Redis does
                rank = index
            else:
                rank = ranks[index]
            _reply_at(s, places[rank], end, with_values)
    finally:
        free(ranks)
        free(places)
    return 0
