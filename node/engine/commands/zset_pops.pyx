"""The blocking and non-blocking pops from sorted sets.

ZMPOP, BZPOPMIN and their variants are replicated as a plain ZPOPMIN or ZPOPMAX of the key that they popped from.
"""

from libc.stdint cimport int64_t

from node.engine.memory.entry cimport TYPE_ZSET
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport span_is
from node.engine.structures.zset cimport Sorted, Walk, sorted_count, sorted_count_up_to, sorted_open, walk_begin, walk_next
from node.engine.commands.list_commands cimport whole_number
from node.engine.commands.zset_edit cimport Editor, edit_at, edit_close, edit_count, edit_cut


# Writes the first or last members to the reply and removes them. `nested`: each pair gets its own array.
cdef int _pop_members(Session s, Editor *editor, bint highest, int64_t count, bint nested) except -1:
    cdef Sorted zset
    cdef Walk walk
    cdef int64_t total, _left
    sorted_open(&zset, editor.entry)
    total = sorted_count(&zset) if highest else sorted_count_up_to(&zset, count)
    count = min(count, total)
    walk_begin(&walk, &zset, total - 1 if highest else 0, highest)
    for _left in range(count):
        walk_next(&walk)
        if nested:
            s.reply_array(2)
        s.reply_bulk(walk.member)
        s.reply_double(walk.score)
    try:
        edit_cut(s.keyspace, editor, total - count if highest else 0, count)
    finally:
        edit_close(s.keyspace, editor)
    return s.changed(count)


cdef int _pop(Session s, bint highest) except -1:
    cdef Editor editor
    cdef int64_t count = 1
    cdef bint nested
    if s.argc > 3:
        return s.reply_syntax_error()
    if s.argc == 3 and not whole_number(s, 2, 0, "ERR value is out of range, must be positive", &count):
        return 0
    nested = s.argc == 3 and s.resp >= 3
    if not edit_at(s, 1, &editor):
        return 0

    # Counting a small set takes a pass over it. One pop can do without, because a set that exists has a member.
    if count > 1 or editor.entry == NULL:
        count = min(count, edit_count(&editor))
    s.reply_array(count if nested else count * 2)
    if count == 0:
        return 0
    return _pop_members(s, &editor, highest, count, nested)


cdef int _zpopmin(Session s) except -1:
    return _pop(s, False)


cdef int _zpopmax(Session s) except -1:
    return _pop(s, True)


# Parses numkeys, MIN or MAX, and COUNT for ZMPOP and BZMPOP. False: the error is written.
cdef bint _read_mpop(Session s, int count_index, int64_t *key_count, bint *highest, int64_t *count) except -1:
    cdef int64_t index
    cdef bint counted = False
    count[0] = 1
    if not whole_number(s, count_index, 1, "ERR numkeys should be greater than 0", key_count):
        return False
    if key_count[0] >= s.argc - count_index - 1:
        s.reply_syntax_error()
        return False
    index = count_index + key_count[0] + 1
    highest[0] = span_is(s.argv[index], "MAX")
    if not highest[0] and not span_is(s.argv[index], "MIN"):
        s.reply_syntax_error()
        return False
    index += 1
    while index < s.argc:
        if counted or index + 1 >= s.argc or not span_is(s.argv[index], "COUNT"):
            s.reply_syntax_error()
            return False
        counted = True
        if not whole_number(s, <int> index + 1, 1, "ERR count should be greater than 0", count):
            return False
        index += 2
    return True


# Pops from the editor's set, whose key is argv[index], and includes the key in the reply.
cdef int _pop_named(Session s, int index, Editor *editor, bint highest, int64_t count, bint nested) except -1:
    count = min(count, edit_count(editor))
    s.reply_array(2 if nested else 3)
    s.reply_name(editor.key.name)
    if nested:
        s.reply_array(count)
    _pop_members(s, editor, highest, count, nested)
    s.changed_at(index)
    s.effect(3)
    s.effect_arg_word("ZPOPMAX" if highest else "ZPOPMIN")
    s.effect_arg(editor.key.name)
    return s.effect_arg_int64(count)


# Pops from the first existing key among argv[first] to argv[last]. `nested` selects ZMPOP's reply format.
# 0: none of them exists, and no reply was written.
cdef bint _pop_first(Session s, int first, int last, bint highest, int64_t count, bint nested) except -1:
    cdef Editor editor
    cdef int index
    for index in range(first, last + 1):
        if not edit_at(s, index, &editor):
            return True
        if editor.entry != NULL:
            _pop_named(s, index, &editor, highest, count, nested)
            return True
    return False


cdef int _zmpop(Session s) except -1:
    cdef int64_t key_count = 0, count = 1
    cdef bint highest = False
    if not _read_mpop(s, 1, &key_count, &highest, &count):
        return 0
    if _pop_first(s, 2, 1 + <int> key_count, highest, count, True):
        return 0
    return s.reply_null_array()


cdef int _bzmpop(Session s) except -1:
    cdef int64_t key_count = 0, count = 1, wait_ms = 0
    cdef bint highest = False
    if not _read_mpop(s, 2, &key_count, &highest, &count) or not s.wait_ms_at(1, &wait_ms):
        return 0
    if _pop_first(s, 3, 2 + <int> key_count, highest, count, True):
        return 0
    return s.wait_for(3, 2 + <int> key_count, wait_ms, TYPE_ZSET)


cdef int _pop_or_wait(Session s, bint highest) except -1:
    cdef int64_t wait_ms = 0
    if not s.wait_ms_at(s.argc - 1, &wait_ms):
        return 0
    if _pop_first(s, 1, s.argc - 2, highest, 1, False):
        return 0
    return s.wait_for(1, s.argc - 2, wait_ms, TYPE_ZSET)


cdef int _bzpopmin(Session s) except -1:
    return _pop_or_wait(s, False)


cdef int _bzpopmax(Session s) except -1:
    return _pop_or_wait(s, True)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"zpopmin", <void *> _zpopmin)
    registry.add_compiled(b"zpopmax", <void *> _zpopmax)
    registry.add_compiled(b"zmpop", <void *> _zmpop)
    registry.add_compiled(b"bzpopmin", <void *> _bzpopmin)
    registry.add_compiled(b"bzpopmax", <void *> _bzpopmax)
    registry.add_compiled(b"bzmpop", <void *> _bzmpop)
