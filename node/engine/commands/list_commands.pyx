"""The commands on one list. Those that move elements between lists, or wait for them, are in list_moves.pyx.

Each is replicated verbatim, because its result depends only on the list.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint16_t

from node.engine.commands.stream_ids cimport close_array
from node.engine.commands.common cimport check_type, read_key
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint
from node.engine.structures.chunks cimport ListCursor, list_end, list_item, list_previous
from node.engine.memory.entry cimport TYPE_LIST, Entry, entry_run
from node.engine.data.keyspace cimport Key
from node.engine.data.lists cimport (
    LIST_RUN_BYTES_MAX,
    ListWalk,
    entry_list,
    list_extend,
    list_is_run,
    list_keep,
    list_length,
    list_put_beside,
    list_remove_equal,
    list_set,
    list_shorten,
    list_walk_from,
    list_walk_next,
)
from node.engine.requests.registry cimport Registry
from node.engine.memory.run cimport Item, item_equal, item_of, item_text, run_next, run_skip
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_is, span_to_int64


# --- helpers -------------------------------------------------------------------------------------------

cdef bint whole_number(Session s, int index, int64_t least, const char *complaint, int64_t *value) except -1:
    if span_to_int64(s.argv[index], value) and value[0] >= least:
        return True
    s.reply_error(complaint)
    return False


cdef int reply_elements(Session s, Entry *entry, int64_t first, int64_t count) except -1:
    cdef ListWalk walk
    cdef Item item
    cdef uint8_t scratch[24]
    s.reply_array(count)
    list_walk_from(entry, first, &walk)
    while count > 0 and list_walk_next(&walk, &item):
        s.reply_bulk(item_text(&item, scratch))
        count -= 1
    return 0


# A walk over a whole list, from either end.
cdef struct EndWalk:
    Entry *entry
    bint front
    ListWalk forwards
    ListCursor cursor  # backwards through chunks
    bint begun
    int left  # backwards through a run, which can be parsed only forwards: the offsets of the elements still to come
    uint16_t begins[LIST_RUN_BYTES_MAX]


cdef inline int _walk_from_end(Entry *entry, bint front, EndWalk *walk) except -1:
    cdef Span run
    cdef const uint8_t *at
    walk.entry, walk.front, walk.begun, walk.left = entry, front, False, 0
    if front:
        list_walk_from(entry, 0, &walk.forwards)
    elif list_is_run(entry):
        run = entry_run(entry)
        at = run.at
        while at != run.at + run.len_bytes:
            walk.begins[walk.left] = <uint16_t> (at - run.at)
            walk.left += 1
            at = run_skip(at)
    else:
        list_end(entry_list(entry), False, &walk.cursor)
    return 0


# Reads the next element. The list must have one more.
cdef inline int _next_item(EndWalk *walk, Item *item) except -1:
    cdef Span run
    if walk.front:
        list_walk_next(&walk.forwards, item)
    elif walk.left > 0:
        run = entry_run(walk.entry)
        walk.left -= 1
        run_next(run.at + walk.begins[walk.left], run.at + run.len_bytes, item)
    else:
        if walk.begun:
            list_previous(entry_list(walk.entry), &walk.cursor)
        walk.begun = True
        list_item(entry_list(walk.entry), &walk.cursor, item)
    return 0


# --- adding ----------------------------------------------------------------------------------------------

cdef int _push(Session s, bint front, bint only_old) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef int64_t length
    if not check_type(s, entry, TYPE_LIST):
        return 0
    if entry == NULL and only_old:
        return s.reply_int64(0)
    length = list_extend(s.keyspace, s.database, &key, entry, s.argv + 2, s.argc - 2, front)
    s.changed(s.argc - 2)
    return s.reply_int64(length)


cdef int _lpush(Session s) except -1:
    return _push(s, True, False)


cdef int _rpush(Session s) except -1:
    return _push(s, False, False)


cdef int _lpushx(Session s) except -1:
    return _push(s, True, True)


cdef int _rpushx(Session s) except -1:
    return _push(s, False, True)


cdef int _linsert(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef bint behind = span_is(s.argv[2], "AFTER")
    cdef Entry *entry
    cdef int64_t length
    if not behind and not span_is(s.argv[2], "BEFORE"):
        return s.reply_syntax_error()
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_LIST):
        return 0
    length = list_put_beside(s.keyspace, s.database, &key, entry, s.argv[3], s.argv[4], behind)
    if length > 0:
        s.changed(1)
    return s.reply_int64(length)


cdef int _lset(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef int64_t index = 0, length
    if entry == NULL:
        return s.reply_error("ERR no such key")
    if not check_type(s, entry, TYPE_LIST) or not s.int64_at(2, &index):
        return 0
    length = list_length(entry)
    if index < 0:
        index += length
    if index < 0 or index >= length:
        return s.reply_error("ERR index out of range")
    list_set(s.keyspace, s.database, &key, entry, index, s.argv[3])
    s.changed(1)
    return s.reply_ok()


# --- removing --------------------------------------------------------------------------------------------

cdef int pop_elements(Session s, Key *key, Entry *entry, int64_t count, bint front) except -1:
    cdef Item item
    cdef EndWalk walk
    cdef uint8_t scratch[24]
    cdef int64_t _popped
    _walk_from_end(entry, front, &walk)
    for _popped in range(count):
        _next_item(&walk, &item)
        s.reply_bulk(item_text(&item, scratch))
    return list_shorten(s.keyspace, s.database, key, entry, count, front)


cdef int _pop(Session s, bint front) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int64_t count = 1, length
    if s.argc > 3:
        return s.reply_error(b"ERR wrong number of arguments for '%b' command" % (b"lpop" if front else b"rpop"))
    if s.argc == 3 and not whole_number(s, 2, 0, "ERR value is out of range, must be positive", &count):
        return 0
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_null() if s.argc == 2 else s.reply_null_array()
    if not check_type(s, entry, TYPE_LIST):
        return 0
    if s.argc == 3:
        if count == 0:
            return s.reply_array(0)
        length = list_length(entry)
        count = min(count, length)
        s.reply_array(count)
    pop_elements(s, &key, entry, count, front)
    return s.changed(count)


cdef int _lpop(Session s) except -1:
    return _pop(s, True)


cdef int _rpop(Session s) except -1:
    return _pop(s, False)


cdef int _lrem(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int64_t most = 0, removed
    cdef bint backwards, is_lowest
    if not s.int64_at(2, &most):
        return 0
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_LIST):
        return 0
    backwards, is_lowest = most < 0, most < -INT64_MAX
    if most == 0 or is_lowest:
        most = INT64_MAX
    elif backwards:
        most = -most
    removed = list_remove_equal(s.keyspace, s.database, &key, entry, s.argv[3], most, backwards)
    s.changed(removed)
    if is_lowest and removed > 0:  # Valkey refuses that count
        s.effect(4)
        s.effect_arg_word("LREM")
        s.effect_arg(key.name)
        s.effect_arg_int64(0)
        s.effect_arg(s.argv[3])
    return s.reply_int64(removed)


cdef int _ltrim(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int64_t first = 0, last = 0, length
    if not s.int64_at(2, &first) or not s.int64_at(3, &last):
        return 0
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_ok()
    if not check_type(s, entry, TYPE_LIST):
        return 0
    length = list_length(entry)
    if _bounds(&first, &last, length):
        if last - first + 1 == length:  # nothing is trimmed, but Redis still notifies the clients that watch the key
            s.touched_at(1)
        else:
            list_keep(s.keyspace, s.database, &key, entry, first, last - first + 1)
            s.changed(length - (last - first + 1))
    else:
        s.keyspace.remove(s.database, &key)
        s.changed(length)
    return s.reply_ok()


# Converts a client's indexes, which may be negative or out of range, into valid ones. 0: the range is empty.
cdef bint _bounds(int64_t *first, int64_t *last, int64_t length) noexcept:
    if first[0] < 0:
        first[0] = max(first[0] + length, <int64_t> 0)
    if last[0] < 0:
        last[0] += length
    if first[0] > last[0] or first[0] >= length:
        return False
    last[0] = min(last[0], length - 1)
    return True


# --- reading ---------------------------------------------------------------------------------------------

cdef int _llen(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_LIST):
        return 0
    return s.reply_int64(list_length(entry))


cdef int _lindex(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    cdef int64_t index = 0
    cdef ListWalk walk
    cdef Item item
    cdef uint8_t scratch[24]
    if entry == NULL:
        return s.reply_null()
    if not check_type(s, entry, TYPE_LIST) or not s.int64_at(2, &index):
        return 0
    if index < 0:
        index += list_length(entry)
    if index < 0:
        return s.reply_null()
    list_walk_from(entry, index, &walk)
    if not list_walk_next(&walk, &item):
        return s.reply_null()
    return s.reply_bulk(item_text(&item, scratch))


cdef int _lrange(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int64_t first = 0, last = 0
    if not s.int64_at(2, &first) or not s.int64_at(3, &last):
        return 0
    entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_array(0)
    if not check_type(s, entry, TYPE_LIST):
        return 0
    if not _bounds(&first, &last, list_length(entry)):
        return s.reply_array(0)
    return reply_elements(s, entry, first, last - first + 1)


# Writes the positions of up to `count` matches of argv[2] among `most` elements, and returns their number. 0 means no limit.
cdef int64_t _reply_positions(Session s, Entry *entry, int64_t rank, int64_t count, int64_t most) except -1:
    cdef EndWalk walk
    cdef Item item, wanted = item_of(s.argv[2])
    cdef int64_t length = list_length(entry), replied = 0, step
    cdef int64_t skip = (rank if rank > 0 else -rank) - 1
    _walk_from_end(entry, rank > 0, &walk)
    for step in range(length if most == 0 else min(most, length)):
        checkpoint(ITEM_WORK)
        _next_item(&walk, &item)
        if not item_equal(&item, &wanted):
            continue
        if skip > 0:
            skip -= 1
            continue
        s.reply_int64(step if rank > 0 else length - 1 - step)
        replied += 1
        if replied == count:
            break
    return replied


cdef int _lpos(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int64_t rank = 1, count = -1, most = 0
    cdef int index = 3
    cdef Py_ssize_t mark
    while index < s.argc:
        if index + 1 == s.argc:
            return s.reply_syntax_error()
        if span_is(s.argv[index], "RANK"):
            if not s.int64_at(index + 1, &rank):
                return 0
            if rank < -INT64_MAX:
                return s.reply_error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
            if rank == 0:
                return s.reply_error(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
                    "or use negative to start from the end of the list"
                )
        elif span_is(s.argv[index], "COUNT"):
            if not whole_number(s, index + 1, 0, "ERR COUNT can't be negative", &count):
                return 0
        elif span_is(s.argv[index], "MAXLEN"):
            if not whole_number(s, index + 1, 0, "ERR MAXLEN can't be negative", &most):
                return 0
        else:
            return s.reply_syntax_error()
        index += 2
    entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_array(0) if count >= 0 else s.reply_null()
    if not check_type(s, entry, TYPE_LIST):
        return 0
    if count < 0:
        return 0 if _reply_positions(s, entry, rank, 1, most) else s.reply_null()
    # The number of matches is known only afterwards, so the array header is inserted before their replies.
    mark = s.out.used_bytes
    return close_array(s, mark, _reply_positions(s, entry, rank, count, most), c'*')


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"lpush", <void *> _lpush)
    registry.add_compiled(b"rpush", <void *> _rpush)
    registry.add_compiled(b"lpushx", <void *> _lpushx)
    registry.add_compiled(b"rpushx", <void *> _rpushx)
    registry.add_compiled(b"linsert", <void *> _linsert)
    registry.add_compiled(b"lset", <void *> _lset)
    registry.add_compiled(b"lpop", <void *> _lpop)
    registry.add_compiled(b"rpop", <void *> _rpop)
    registry.add_compiled(b"lrem", <void *> _lrem)
    registry.add_compiled(b"ltrim", <void *> _ltrim)
    registry.add_compiled(b"llen", <void *> _llen)
    registry.add_compiled(b"lindex", <void *> _lindex)
    registry.add_compiled(b"lrange", <void *> _lrange)
    registry.add_compiled(b"lpos", <void *> _lpos)
