"""The commands on one set; those on several are in set_algebra.pyx.

Commands are replicated verbatim, except SPOP, which is random. It is replicated as an SREM of the popped members,
or as DEL if it popped them all.
"""

from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport free

from node.engine.commands.common cimport effect_delete, find_typed, read_typed
from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport TYPE_SET, Entry, entry_key, entry_run, entry_type
from node.engine.data.keyspace cimport Edit, Key
from node.engine.structures.intset cimport Intset, intset_at
from node.engine.structures.members cimport Members, members_random, members_remove
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.picks cimport (
    draw_ranks,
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
    set_remove_at,
)
from node.engine.memory.span cimport Span, int64_to_bytes, span_bytes, span_of, span_to_int64

cdef enum:
    POPPED_TOGETHER = 256  # members per replicated SREM; a command cannot halt within one


# --- helpers -------------------------------------------------------------------------------------------

# Returns a random member of a small set of `count`.
cdef Span _random_of_run(Session s, Entry *entry, int64_t count, uint8_t *digits) noexcept:
    cdef Py_ssize_t index = <Py_ssize_t> sample_below(s.keyspace, count)
    cdef Span run = entry_run(entry)
    cdef Intset intset
    cdef Item item
    if set_intset(entry, &intset):
        return span_of(digits, int64_to_bytes(intset_at(&intset, index), digits))

    run_next(run_at(run, index), run.at + run.len_bytes, &item)
    return item_text(&item, digits)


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
    if set_intset(entry, &intset):
        return _reply_numbers(s, &intset, wanted)
    if set_members(entry) == NULL:
        return reply_picked_of_run(s, entry_run(entry), count, wanted, 1, False)
    return reply_picked(s, set_members(entry), count, wanted, False)


# Like reply_picked, without a pass over the intset.
cdef int _reply_numbers(Session s, const Intset *intset, int64_t wanted) except -1:
    cdef int64_t *ranks = draw_ranks(s, intset.count, wanted) if wanted > 0 else NULL
    cdef uint8_t digits[24]
    cdef int64_t index, rank
    try:
        for index in range(abs(wanted)):
            rank = ranks[index] if wanted > 0 else sample_below(s.keyspace, intset.count)
            s.reply_bulk(span_of(digits, int64_to_bytes(intset_at(intset, rank), digits)))
    finally:
        free(ranks)
    return 0


# --- taking out at random ------------------------------------------------------------------------------

# Writes the member that is number `index` of `count` to the reply and to the effects.
cdef int _report_popped(Session s, Key *key, Span member, int64_t index, int64_t count) except -1:
    checkpoint(LOOKUP_WORK)
    if index % POPPED_TOGETHER == 0:
        s.effect(2 + <int> min(count - index, <int64_t> POPPED_TOGETHER))
        s.effect_arg_word("SREM")
        s.effect_arg(key.name)

    s.reply_bulk(member)
    return s.effect_arg(member)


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
        return _pop_one(s, &key, entry, count)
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
    if wanted == 1:
        return _pop_one(s, &key, entry, count)
    if set_members(entry) == NULL:
        return _pop_from_run(s, &key, entry, count, wanted)
    return _pop_from_table(s, &key, entry, wanted)


# A shorter run may need a new block. So the member is copied, and replicas hear of it only when it is gone.
cdef int _pop_one(Session s, Key *key, Entry *entry, int64_t count) except -1:
    cdef Members *members = set_members(entry)
    cdef uint8_t digits[24]
    cdef bint removed = False
    cdef bytes copy
    cdef Span member
    if members != NULL:
        copy = span_bytes(entry_key(members_random(members, s.keyspace.random())))
    else:
        copy = span_bytes(_random_of_run(s, entry, count, digits))

    member = span_of(<const char *> copy, len(copy))
    set_remove(s.keyspace, s.database, key, entry, member, &removed)
    return _report_popped(s, key, member, 0, 1)


# Pops some of a large set's members. A removal from a table cannot fail.
cdef int _pop_from_table(Session s, Key *key, Entry *entry, int64_t wanted) except -1:
    cdef Members *members = set_members(entry)
    cdef Span member
    cdef int64_t index
    cdef Edit edit
    s.keyspace.begin_edit(s.database, key, entry, &edit)
    try:
        for index in range(wanted):
            member = entry_key(members_random(members, s.keyspace.random()))
            _report_popped(s, key, member, index, wanted)
            members_remove(&s.keyspace.store, members, member)
    finally:
        s.keyspace.end_edit(&edit)
    return 0


# Pops some of a small set's members. As in _pop_one, they are copied, removed and only then reported.
cdef int _pop_from_run(Session s, Key *key, Entry *entry, int64_t count, int64_t wanted) except -1:
    cdef int64_t *offsets = draw_ranks(s, count, wanted)
    cdef Buf popped = Buf(NULL, 0, 0)
    cdef const uint8_t *at
    cdef uint8_t digits[24]
    cdef Item item
    cdef int64_t index
    try:
        _ranks_to_offsets(entry, count, offsets, wanted)
        for index in range(wanted):
            checkpoint(ITEM_WORK)
            at = entry_run(entry).at + offsets[index]
            buf_append(&popped, at, run_skip(at) - at)

        set_remove_at(s.keyspace, s.database, key, entry, offsets, wanted)

        at = popped.data
        for index in range(wanted):
            at = run_next(at, popped.data + popped.used_bytes, &item)
            _report_popped(s, key, item_text(&item, digits), index, wanted)
    finally:
        buf_free(&popped)
        free(offsets)
    return 0


# Replaces each of `wanted` ranks in a small set of `count` by the offset of its member.
cdef int _ranks_to_offsets(Entry *entry, int64_t count, int64_t *ranks, int64_t wanted) except -1:
    cdef Span run = entry_run(entry)
    cdef const uint8_t **places
    cdef Intset intset
    cdef int64_t index
    if set_intset(entry, &intset):
        for index in range(wanted):
            ranks[index] *= intset.element_bytes
        return 0

    places = places_in_run(run, count, 1)
    for index in range(wanted):
        ranks[index] = places[ranks[index]] - run.at
    free(places)
    return 0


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
