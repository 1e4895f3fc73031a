"""XDEL, XDELEX, XACKDEL, and trimming with KEEPREF, DELREF or ACKED.

Replicas receive the outcome as XACK, XDEL, XSETID and XTRIM, which Redis 7.0 knows.

Source: https://redis.io/docs/latest/commands/xackdel/, and the replies of redis-server 8.6.
"""

from libc.stdint cimport UINT64_MAX, uint32_t

from node.engine.commands.common cimport check_type
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.stream_ids cimport ID_BYTES_MAX, STRICT, id_at, id_text, read_id, stream_of
from node.engine.data.keyspace cimport Edit, Key
from node.engine.data.stream_trim cimport stream_trim
from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.directory cimport directory_at, word_count
from node.engine.memory.entry cimport TYPE_STREAM, Entry
from node.engine.memory.span cimport span_is, span_to_int64
from node.engine.requests.registry cimport Registry
from node.engine.structures.groups cimport (
    StreamGroup,
    StreamPending,
    cursor_pending,
    group_name,
    group_pending,
    pending_remove,
    pending_seek,
    stream_group,
    stream_group_at,
)
from node.engine.structures.ordered cimport OrderedCursor, ordered_next
from node.engine.structures.stream cimport (
    StreamEntry,
    StreamWalk,
    stream_delete,
    stream_edge,
    stream_find,
    stream_node,
    stream_walk_any,
    stream_walk_node,
)
from node.engine.structures.stream_id cimport id_compare, id_is_zero, id_of

cdef enum:
    IDS_PER_EFFECT = 1000

# The reply for one id.
cdef enum:
    NOT_FOUND = -1
    DELETED = 1
    STILL_REFERENCED = 2

# The options of XDELEX and XACKDEL.
cdef struct Deletion:
    References references
    int first  # the ids are argv[first:end]
    int end

# The entries that a trim removes.
cdef struct Selection:
    int64_t front_count  # from the beginning of the stream, without a gap
    StreamId front_last
    Buf holes  # the ids of selected entries that come after an entry that is kept


cdef References references_of(Span word) noexcept:
    if span_is(word, "KEEPREF"):
        return KEEPREF
    if span_is(word, "DELREF"):
        return DELREF
    return ACKED if span_is(word, "ACKED") else NOT_GIVEN


# --- lists of ids ----------------------------------------------------------------------------------------

cdef inline Py_ssize_t _count(const Buf *ids) noexcept:
    return ids.used_bytes // <Py_ssize_t> sizeof(StreamId)


cdef inline StreamId _id(const Buf *ids, Py_ssize_t index) noexcept:
    return (<StreamId *> ids.data)[index]


cdef inline int _add(Buf *ids, StreamId id) except -1:
    return buf_append(ids, &id, sizeof(StreamId))


# Replicates the ids as an XACK for this group, or as an XDEL if `group` is NULL.
cdef int _effect_ids(Session s, const StreamGroup *group, const Buf *ids) except -1:
    cdef char text[ID_BYTES_MAX]
    cdef Py_ssize_t index
    for index in range(_count(ids)):
        if index % IDS_PER_EFFECT == 0:
            s.effect(<int> min(_count(ids) - index, <Py_ssize_t> IDS_PER_EFFECT) + (2 if group == NULL else 3))
            if group == NULL:
                s.effect_arg_word("XDEL")
                s.effect_arg(s.argv[1])
            else:
                s.effect_arg_word("XACK")
                s.effect_arg(s.argv[1])
                s.effect_arg(group_name(group))
        s.effect_arg(id_text(_id(ids, index), text))
        checkpoint(LOOKUP_WORK)
    return 0


# --- references ------------------------------------------------------------------------------------------

# Returns the highest id up to which every group has read.
cdef StreamId _read_by_all(const Stream *stream) noexcept:
    cdef StreamId least = id_of(UINT64_MAX, UINT64_MAX)
    cdef uint32_t index
    for index in range(stream.groups.count):
        if id_compare(stream_group_at(stream, index).last_id, least) < 0:
            least = stream_group_at(stream, index).last_id
    return least


cdef bint _is_pending(const Stream *stream, StreamId id) except -1:
    cdef uint32_t index
    for index in range(stream.groups.count):
        checkpoint(LOOKUP_WORK)
        if group_pending(stream_group_at(stream, index), id) != NULL:
            return True
    return False


cdef bint _acknowledge(Session s, Stream *stream, StreamGroup *group, StreamId id) noexcept:
    cdef StreamPending *pending = group_pending(group, id)
    if pending == NULL:
        return False
    pending_remove(s.keyspace.store.heap, stream, group, pending)
    return True


cdef int _acknowledge_everywhere(Session s, Stream *stream, const Buf *ids) except -1:
    cdef uint32_t which
    cdef Py_ssize_t index
    cdef bint found
    for which in range(stream.groups.count):
        found = False
        for index in range(_count(ids)):
            checkpoint(LOOKUP_WORK)
            found |= _acknowledge(s, stream, stream_group_at(stream, which), _id(ids, index))
        if found:
            _effect_ids(s, stream_group_at(stream, which), ids)
    return 0


# Acknowledges the entries up to `last`. As in Redis, those that were deleted earlier stay pending.
cdef int _acknowledge_front(Session s, Stream *stream, StreamGroup *group, StreamId last) except -1:
    cdef Buf ids = Buf(NULL, 0, 0)
    cdef OrderedCursor cursor
    cdef StreamEntry entry
    cdef Py_ssize_t index
    cdef bint more = pending_seek(&group.pending, stream.first_id, &cursor)
    try:
        while more and id_compare(cursor_pending(&cursor).id, last) <= 0:
            checkpoint(LOOKUP_WORK)
            if stream_find(stream, cursor_pending(&cursor).id, &entry):
                _add(&ids, entry.id)
            more = ordered_next(&cursor)
        for index in range(_count(&ids)):
            checkpoint(LOOKUP_WORK)
            _acknowledge(s, stream, group, _id(&ids, index))
        return _effect_ids(s, group, &ids)
    finally:
        buf_free(&ids)


# --- trimming --------------------------------------------------------------------------------------------

cdef int64_t trim_front(Session s, Stream *stream, const Trim *trim) noexcept:
    if trim.strategy == TRIM_NONE:
        return 0
    cdef Stream *shed
    cdef int64_t removed = stream_trim(
        s.keyspace.store.heap, stream, trim.strategy == TRIM_ID, trim.longest, trim.least, trim.roughly, trim.most, &shed
    )
    if shed != NULL:  # many nodes were removed; free them in the background
        s.keyspace.release_value(&shed.head)
    return removed


# As in Redis, ~ only enables LIMIT here, and the search ends with the first node that the threshold does not cover entirely.
cdef int _select(const Stream *stream, const Trim *trim, Selection *selection) except -1:
    cdef StreamId read = _read_by_all(stream)
    cdef bint by_id = trim.strategy == TRIM_ID, kept = False, covered
    cdef int64_t length = stream.length, live
    cdef uint32_t node
    cdef StreamWalk walk
    cdef int met
    for node in range(stream.nodes.count):
        live = word_count(directory_at(&stream.nodes, node)[0])
        if trim.most > 0 and stream.length - length + live > trim.most:
            break
        covered = id_compare(stream_node(stream, node).last, trim.least) < 0 if by_id else length - live >= trim.longest
        stream_walk_node(stream, node, &walk)
        while True:
            checkpoint(LOOKUP_WORK)
            met = stream_walk_any(&walk)
            if met == 0:
                break
            if met != 1:
                continue
            if id_compare(walk.id, trim.least) >= 0 if by_id else length <= trim.longest:
                return 0
            if trim.references == ACKED:
                if id_compare(walk.id, read) > 0:
                    return 0
                if _is_pending(stream, walk.id):
                    kept = True
                    continue
            length -= 1
            if kept:
                _add(&selection.holes, walk.id)
            else:
                selection.front_count += 1
                selection.front_last = walk.id
        if not covered:
            break
    return 0


# Trimming does not raise the highest deleted id, which would make the lag of groups unknown. XDEL does, so XSETID puts it back on
# replicas. The lowest value that XSETID can set is 0-1.
cdef int _delete_holes(Session s, Stream *stream, const Buf *holes) except -1:
    cdef char text[ID_BYTES_MAX]
    cdef Py_ssize_t index
    for index in range(_count(holes)):
        checkpoint(LOOKUP_WORK)
        stream_delete(s.keyspace.store.heap, stream, _id(holes, index))
    _effect_ids(s, NULL, holes)
    if s.apply_stream or _count(holes) == 0 or id_compare(_id(holes, _count(holes) - 1), stream.deleted_id) <= 0:
        return 0
    if id_is_zero(stream.deleted_id):
        stream.deleted_id = id_of(0, 1)
    s.effect(5)
    s.effect_arg_word("XSETID")
    s.effect_arg(s.argv[1])
    s.effect_arg(id_text(stream.last_id, text))
    s.effect_arg_word("MAXDELETEDID")
    return s.effect_arg(id_text(stream.deleted_id, text))


cdef int64_t trim_with_effects(Session s, Stream *stream, const Trim *trim) except -1:
    cdef int64_t before = stream.length
    cdef Selection selection = Selection(0, id_of(0, 0), Buf(NULL, 0, 0))
    cdef Trim front = trim[0]
    cdef uint32_t index
    if trim.strategy != TRIM_NONE and (trim.references == DELREF or trim.references == ACKED):
        try:
            _select(stream, trim, &selection)
            _delete_holes(s, stream, &selection.holes)
        finally:
            buf_free(&selection.holes)
        if trim.references == DELREF and selection.front_count > 0:
            for index in range(stream.groups.count):
                _acknowledge_front(s, stream, stream_group_at(stream, index), selection.front_last)
        front.strategy = TRIM_LENGTH
        front.longest = stream.length - selection.front_count
        front.roughly = False
        front.most = 0
    if trim_front(s, stream, &front) > 0:
        s.effect(4)
        s.effect_arg_word("XTRIM")
        s.effect_arg(s.argv[1])
        s.effect_arg_word("MAXLEN")
        s.effect_arg_int64(stream.length)
    return before - stream.length


# --- deleting by id --------------------------------------------------------------------------------------

# 0: there is no such entry.
cdef bint _delete(Session s, Stream *stream, StreamId id) noexcept:
    if not stream_delete(s.keyspace.store.heap, stream, id):
        return False
    if id_compare(id, stream.deleted_id) > 0:
        stream.deleted_id = id
    if id_compare(id, stream.first_id) == 0:
        stream.first_id = stream_edge(stream, True)
    return True


# All ids are checked before anything is removed. 0: the error is written.
cdef bint _check_ids(Session s, int first, int end) except -1:
    cdef StreamId id
    cdef int index
    for index in range(first, end):
        checkpoint(LOOKUP_WORK)
        if not id_at(s, index, 0, STRICT, &id):
            return False
    return True


cdef int _xdel(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef Edit edit
    cdef StreamId id
    cdef int64_t removed = 0
    cdef int index
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_STREAM) or not _check_ids(s, 2, s.argc):
        return 0
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    for index in range(2, s.argc):
        checkpoint(LOOKUP_WORK)
        read_id(s.argv[index], 0, STRICT, &id, NULL)
        removed += _delete(s, stream_of(entry), id)
    s.keyspace.end_edit(&edit)
    s.changed(removed)
    return s.reply_int64(removed)


# Reads from argv[index] on; the arity leaves no way to omit IDS. 0: the error is written.
cdef bint _read_deletion(Session s, int index, Deletion *deletion) except -1:
    cdef int64_t count
    deletion[0] = Deletion(NOT_GIVEN, 0, 0)
    while index < s.argc:
        if deletion.references == NOT_GIVEN and references_of(s.argv[index]) != NOT_GIVEN:
            deletion.references = references_of(s.argv[index])
            index += 1
        elif span_is(s.argv[index], "IDS") and index + 1 < s.argc:
            if not span_to_int64(s.argv[index + 1], &count) or count < 1:
                s.reply_error("ERR Number of IDs must be a positive integer")
                return False
            deletion.first = index + 2
            if count > s.argc - deletion.first:
                s.reply_error("ERR The `numids` parameter must match the number of arguments")
                return False
            deletion.end = deletion.first + <int> count
            index = deletion.end
        else:
            s.reply_syntax_error()
            return False
    return True


# Replies for each id. With a group, only the ids that it has pending are acknowledged and deleted.
cdef int _delete_ids(Session s, Stream *stream, StreamGroup *group, const Deletion *deletion) except -1:
    cdef Buf named = Buf(NULL, 0, 0), deleted = Buf(NULL, 0, 0)
    cdef StreamId id, read = _read_by_all(stream)
    cdef int index
    try:
        for index in range(deletion.first, deletion.end):
            checkpoint(LOOKUP_WORK)
            read_id(s.argv[index], 0, STRICT, &id, NULL)
            if group != NULL and not _acknowledge(s, stream, group, id):
                s.reply_int64(NOT_FOUND)
                continue
            _add(&named, id)
            if deletion.references == ACKED and (id_compare(id, read) > 0 or _is_pending(stream, id)):
                s.reply_int64(STILL_REFERENCED)
            elif _delete(s, stream, id):
                _add(&deleted, id)
                s.reply_int64(DELETED)
            else:
                s.reply_int64(NOT_FOUND if group == NULL else DELETED)
        if group != NULL:
            _effect_ids(s, group, &named)
        if deletion.references == DELREF:
            _acknowledge_everywhere(s, stream, &named)
        _effect_ids(s, NULL, &deleted)
        if _count(&deleted) > 0:
            s.changed(_count(&deleted))
        elif s.effect_written:
            s.changed_unwatched(1)
    finally:
        buf_free(&named)
        buf_free(&deleted)
    return 0


cdef int _delete_with_options(Session s, bint acknowledging) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef StreamGroup *group = NULL
    cdef Deletion deletion
    cdef Edit edit
    cdef int _index
    if not check_type(s, entry, TYPE_STREAM) or not _read_deletion(s, 3 if acknowledging else 2, &deletion):
        return 0
    if entry != NULL and acknowledging:
        group = stream_group(stream_of(entry), s.argv[2])
    if entry == NULL or (acknowledging and group == NULL):
        s.reply_array(deletion.end - deletion.first)
        for _index in range(deletion.first, deletion.end):
            s.reply_int64(NOT_FOUND)
        return 0
    if not _check_ids(s, deletion.first, deletion.end):
        return 0
    s.reply_array(deletion.end - deletion.first)
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    if acknowledging or deletion.references == DELREF or s.argc > IDS_PER_EFFECT:
        begin_effects(s)
    try:
        return _delete_ids(s, stream_of(entry), group, &deletion)
    finally:
        s.keyspace.end_edit(&edit)


cdef int _xdelex(Session s) except -1:
    return _delete_with_options(s, False)


cdef int _xackdel(Session s) except -1:
    return _delete_with_options(s, True)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"xdel", <void *> _xdel)
    registry.add_compiled(b"xdelex", <void *> _xdelex)
    registry.add_compiled(b"xackdel", <void *> _xackdel)
