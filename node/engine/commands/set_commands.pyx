"""The commands on one set; those on several are in set_algebra.pyx.

Commands are replicated verbatim, except SPOP, which is random. It is replicated as an SREM of the popped members,
or as DEL if it popped them all.
"""

from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport free
from libc.string cimport memmove, memset

from node.engine.commands.common cimport effect_delete, find_typed, read_typed
from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport TYPE_SET, Entry, entry_key, entry_run, entry_type
from node.engine.data.keyspace cimport Edit, Key
from node.engine.structures.intset cimport Intset, intset_at
from node.engine.structures.members cimport Members, members_random, members_remove
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.picks cimport (
    draw_place,
    picks_fit,
    picks_wanted,
    places_in_run,
    reply_picked,
    reply_picked_of_run,
    reply_walked,
)
from node.engine.requests.registry cimport Registry
from node.engine.memory.run cimport Item, item_text, run_at, run_next, run_skip
from node.engine.data.sample cimport sample_below, sample_one
from node.engine.commands.scan cimport SCANS_ELEMENTS, Scan, scan_cursor, scan_options, scan_reply, scan_wants
from node.engine.requests.session cimport Session
from node.engine.data.sets cimport (
    Elements,
    elements_begin,
    elements_next,
    set_add,
    set_count,
    set_has,
    set_intset,
    set_members,
    set_remove,
    set_rewrite,
)
from node.engine.memory.span cimport Span, int64_to_bytes, span_of, span_to_int64

cdef enum:
    POPPED_TOGETHER = 256  # members per replicated SREM; a command cannot halt within one
    POPPED_SINGLY_MAX = 4  # more members leave a small set in one pass
    POPPED = 0xFF  # marks their bytes; no element begins with it
    DRAWN_MAX = 64


# --- helpers -------------------------------------------------------------------------------------------

# Returns the member of a run that starts at `at`.
cdef inline Span _member_at(Span run, const uint8_t *at, uint8_t *digits) noexcept:
    cdef Item item
    run_next(at, run.at + run.len_bytes, &item)
    return item_text(&item, digits)


# Returns a random member of a small set of `count`.
cdef Span _random_of_run(Session s, Entry *entry, int64_t count, uint8_t *digits) noexcept:
    cdef Py_ssize_t index = <Py_ssize_t> sample_below(s.keyspace, count)
    cdef Intset intset
    if set_intset(entry, &intset):
        return span_of(digits, int64_to_bytes(intset_at(&intset, index), digits))
    return _member_at(entry_run(entry), run_at(entry_run(entry), index), digits)


# --- adding and removing -------------------------------------------------------------------------------

cdef int _sadd(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int64_t added = 0
    if not find_typed(s, &key, TYPE_SET, &entry):
        return 0
    set_add(s.keyspace, s.database, &key, entry, s.argv + 2, s.argc - 2, &added)
    if added > 0:
        s.changed(added)
    return s.reply_int64(added)


cdef int _srem(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int64_t count = 0
    cdef bint removed = False
    cdef int index
    if not find_typed(s, &key, TYPE_SET, &entry):
        return 0
    for index in range(2, s.argc):
        checkpoint(LOOKUP_WORK)
        if entry == NULL:
            break
        entry = set_remove(s.keyspace, s.database, &key, entry, s.argv[index], &removed)
        count += removed
    if count > 0:
        s.changed(count)
    return s.reply_int64(count)


cdef int _smove(Session s) except -1:
    cdef Key source = s.key_at(1)
    cdef Key target = s.key_at(2)
    cdef Entry *from_entry = s.keyspace.find(s.database, &source)
    cdef Entry *to_entry = s.keyspace.find(s.database, &target)
    cdef bint removed = False
    cdef int64_t added = 0
    if from_entry == NULL:
        return s.reply_int64(0)
    if entry_type(from_entry) != TYPE_SET or (to_entry != NULL and entry_type(to_entry) != TYPE_SET):
        return s.reply_wrong_type()
    if not set_has(s.keyspace, from_entry, s.argv[3]):
        return s.reply_int64(0)
    if from_entry == to_entry:
        return s.reply_int64(1)
    # Add first, so that a lack of memory cannot lose the member.
    set_add(s.keyspace, s.database, &target, to_entry, s.argv + 3, 1, &added)
    set_remove(s.keyspace, s.database, &source, from_entry, s.argv[3], &removed)
    if added == 0:  # the target had it already
        s.changed_at(1)
    else:
        s.changed(1 + added)
    return s.reply_int64(1)


# --- reading -------------------------------------------------------------------------------------------

cdef int _sismember(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    if not read_typed(s, &key, TYPE_SET, &entry):
        return 0
    return s.reply_int64(entry != NULL and set_has(s.keyspace, entry, s.argv[2]))


cdef int _smismember(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int index
    if not read_typed(s, &key, TYPE_SET, &entry):
        return 0
    s.reply_array(s.argc - 2)
    for index in range(2, s.argc):
        s.reply_int64(entry != NULL and set_has(s.keyspace, entry, s.argv[index]))
    return 0


cdef int _scard(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    if not read_typed(s, &key, TYPE_SET, &entry):
        return 0
    return s.reply_int64(0 if entry == NULL else set_count(entry))


cdef int _reply_members(Session s, Entry *entry) except -1:
    cdef Elements elements
    cdef Span member
    elements_begin(entry, &elements)
    while elements_next(&elements, &member):
        s.reply_bulk(member)
    return 0


cdef int _smembers(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    if not read_typed(s, &key, TYPE_SET, &entry):
        return 0
    if entry == NULL:
        return s.reply_set(0)
    s.reply_set(set_count(entry))
    return _reply_members(s, entry)


# --- at random -----------------------------------------------------------------------------------------

cdef int _srandmember(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int64_t wanted = 1, count
    cdef uint8_t digits[24]
    cdef Intset intset
    if s.argc > 3:
        return s.reply_syntax_error()
    if s.argc == 3:
        if not picks_wanted(s, &wanted):
            return 0
    if not read_typed(s, &key, TYPE_SET, &entry):
        return 0
    if entry == NULL:
        return s.reply_null() if s.argc == 2 else s.reply_array(0)
    count = set_count(entry)
    if s.argc == 2:
        if set_members(entry) != NULL:
            return s.reply_bulk(entry_key(sample_one(s.keyspace, set_members(entry))))
        return s.reply_bulk(_random_of_run(s, entry, count, digits))
    if not picks_fit(s, wanted):
        return 0
    if wanted >= count:
        s.reply_array(count)
        return _reply_members(s, entry)
    s.reply_array(abs(wanted))
    if set_intset(entry, &intset) and wanted <= min(count // 2, <int64_t> DRAWN_MAX):
        return _reply_drawn(s, &intset, wanted)
    if set_members(entry) == NULL:
        return reply_picked_of_run(s, entry_run(entry), count, wanted, False, False)
    return reply_picked(s, set_members(entry), count, wanted, False)


# Draws numbers without a pass over the intset. A positive count draws again after a repetition.
cdef int _reply_drawn(Session s, const Intset *intset, int64_t wanted) except -1:
    cdef int64_t drawn[DRAWN_MAX]
    cdef uint8_t digits[24]
    cdef int64_t number, earlier, count = 0
    while count < abs(wanted):
        number = intset_at(intset, <Py_ssize_t> sample_below(s.keyspace, intset.count))
        if wanted > 0:
            drawn[count] = number
            earlier = 0
            while drawn[earlier] != number:
                earlier += 1
            if earlier < count:
                continue

        s.reply_bulk(span_of(digits, int64_to_bytes(number, digits)))
        count += 1
    return 0


# --- taking out at random ------------------------------------------------------------------------------

cdef int _effect_srem(Session s, Key *key, int64_t count) except -1:
    s.effect(<int> (2 + count))
    s.effect_arg_word("SREM")
    return s.effect_arg(key.name)


cdef int _spop(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int64_t wanted = 1, count
    if s.argc > 3:
        return s.reply_syntax_error()
    if s.argc == 3 and (not span_to_int64(s.argv[2], &wanted) or wanted < 0):
        return s.reply_error("ERR value is out of range, must be positive")
    if not find_typed(s, &key, TYPE_SET, &entry):
        return 0
    if entry == NULL:
        return s.reply_null() if s.argc == 2 else s.reply_set(0)
    count = set_count(entry)
    if s.argc == 2:
        s.changed(1)
        return _pop(s, &key, entry, count, 1)
    if wanted >= count:
        s.reply_set(count)
        _reply_members(s, entry)
        s.keyspace.remove(s.database, &key)
        s.changed(count)
        return effect_delete(s, key.name)
    s.reply_set(wanted)
    if wanted == 0:
        return 0
    s.changed(wanted)
    if wanted > POPPED_TOGETHER:
        begin_effects(s)
    if wanted > POPPED_SINGLY_MAX and set_members(entry) == NULL:
        return _pop_from_run(s, &key, entry, count, wanted)
    return _pop(s, &key, entry, count, wanted)


# Removes `wanted` random members, and writes each as a bulk string.
cdef int _pop(Session s, Key *key, Entry *entry, int64_t count, int64_t wanted) except -1:
    cdef Members *members = set_members(entry)
    cdef uint8_t digits[24]
    cdef Span member
    cdef bint removed = False
    cdef int64_t index
    cdef Edit edit
    if members != NULL and wanted < count:
        s.keyspace.begin_edit(s.database, key, entry, &edit)
        try:
            for index in range(wanted):
                checkpoint(LOOKUP_WORK)
                if index % POPPED_TOGETHER == 0:
                    _effect_srem(s, key, min(wanted - index, <int64_t> POPPED_TOGETHER))
                member = entry_key(members_random(members, s.keyspace.random()))
                s.reply_bulk(member)
                s.effect_arg(member)
                members_remove(&s.keyspace.store, members, member)
        finally:
            s.keyspace.end_edit(&edit)
        return 0
    for index in range(wanted):
        checkpoint(LOOKUP_WORK)
        if index % POPPED_TOGETHER == 0:
            _effect_srem(s, key, min(wanted - index, <int64_t> POPPED_TOGETHER))
        if members != NULL:
            member = entry_key(members_random(members, s.keyspace.random()))
        else:
            member = _random_of_run(s, entry, count - index, digits)
        s.reply_bulk(member)
        s.effect_arg(member)
        entry = set_remove(s.keyspace, s.database, key, entry, member, &removed)
    return 0


# The same for some of a small set's members. They are struck out in a copy of its run.
cdef int _pop_from_run(Session s, Key *key, Entry *entry, int64_t count, int64_t wanted) except -1:
    cdef Span run = entry_run(entry)
    cdef const uint8_t **places = places_in_run(run, count, False)
    cdef Buf rest = Buf(NULL, 0, 0)
    cdef const uint8_t *at
    cdef uint8_t digits[24]
    cdef Span member
    cdef int64_t index
    try:
        buf_append(&rest, run.at, run.len_bytes)
        for index in range(wanted):
            if index % POPPED_TOGETHER == 0:
                _effect_srem(s, key, min(wanted - index, <int64_t> POPPED_TOGETHER))
            at = draw_place(s, places, index, count)
            member = _member_at(run, at, digits)
            s.reply_bulk(member)
            s.effect_arg(member)
            memset(rest.data + (at - run.at), POPPED, <size_t> (run_skip(at) - at))

        set_rewrite(s.keyspace, s.database, key, entry, _close_gaps(&rest))
    finally:
        buf_free(&rest)
        free(places)
    return 0


cdef Span _close_gaps(Buf *run) noexcept:
    cdef const uint8_t *at = run.data
    cdef const uint8_t *end = run.data + run.used_bytes
    cdef const uint8_t *kept
    cdef Py_ssize_t len_bytes = 0
    while at < end:
        kept = at
        while at < end and at[0] != POPPED:
            at = run_skip(at)
        memmove(run.data + len_bytes, kept, <size_t> (at - kept))
        len_bytes += at - kept

        while at < end and at[0] == POPPED:
            at += 1
    return span_of(run.data, len_bytes)


# --- walking -------------------------------------------------------------------------------------------

cdef int _sscan(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef Members *members
    cdef Scan scan
    if not scan_cursor(s, 2, &scan) or not read_typed(s, &key, TYPE_SET, &entry):
        return 0
    if entry == NULL:
        scan.cursor = 0
        return scan_reply(s, &scan, 0)
    if not scan_options(s, 3, SCANS_ELEMENTS, &scan):
        return 0
    members = set_members(entry)
    if members == NULL:
        return _scan_run(s, entry, &scan)
    return reply_walked(s, members, &scan, False)


# A small set is returned whole, whatever the cursor.
cdef int _scan_run(Session s, Entry *entry, Scan *scan) except -1:
    cdef Elements elements
    cdef Span member
    cdef int64_t count = 0
    scan.cursor = 0
    elements_begin(entry, &elements)
    while elements_next(&elements, &member):
        count += scan_wants(scan, member)
    scan_reply(s, scan, count)
    elements_begin(entry, &elements)
    while elements_next(&elements, &member):
        if scan_wants(scan, member):
            s.reply_bulk(member)
    return 0


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"sadd", <void *> _sadd)
    registry.add_compiled(b"srem", <void *> _srem)
    registry.add_compiled(b"smove", <void *> _smove)
    registry.add_compiled(b"sismember", <void *> _sismember)
    registry.add_compiled(b"smismember", <void *> _smismember)
    registry.add_compiled(b"scard", <void *> _scard)
    registry.add_compiled(b"smembers", <void *> _smembers)
    registry.add_compiled(b"srandmember", <void *> _srandmember)
    registry.add_compiled(b"spop", <void *> _spop)
    registry.add_compiled(b"sscan", <void *> _sscan)
