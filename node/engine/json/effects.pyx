"""Replicates JSON writes in a form that all servers read alike.

RedisJSON and valkey-json disagree on filters, on numbers, and on what a write does to the key's expiry. A replica may follow
either (replay.pyx). So a write travels as its command only if both agree on it. Otherwise it travels as a JSON.SET of the
smallest value that holds all its changes.
"""

from libc.stdint cimport INT32_MAX, int32_t, int64_t
from libc.string cimport memchr

from node.engine.commands.field_expiry cimport begin_effects
from node.engine.data.keyspace cimport EXPIRY_NONE
from node.engine.data.tag_metadata cimport as_word, tag_meta_text
from node.engine.json.documents cimport apply_edits
from node.engine.json.layout cimport ARRAY, OBJECT, after, content_of, kind_of, skip
from node.engine.json.paths cimport ABSENT, READ, Match, match_at
from node.engine.json.request cimport print_value, span_in
from node.engine.json.stored cimport document_of
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint
from node.engine.memory.entry cimport Entry, entry_expiry_ms
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.structures.effects cimport Effects

cdef enum:
    PATH_BYTES_MAX = 4096  # a longer path ends at a container further out


# Whether the name can stand in quotes as it is. Servers read escapes in a path differently.
cdef bint _needs_no_escape(Span name) noexcept:
    return memchr(name.at, c'"', <size_t> name.len_bytes) == NULL and memchr(name.at, c'\\', <size_t> name.len_bytes) == NULL


# Returns the path of the innermost value that holds the offsets `first` and `last`, and sets `found` to that value's offset.
cdef bytes _path_around(const uint8_t *document, int32_t first, int32_t last, int32_t *found):
    cdef const uint8_t *value = document
    cdef const uint8_t *item
    cdef Py_ssize_t index
    cdef bint is_object
    cdef bytes path = b"$"
    while kind_of(value) >= ARRAY and value < document + first:
        is_object = kind_of(value) == OBJECT
        item, index = content_of(value).at, 0
        while skip(item, 1 + is_object) <= document + first:
            checkpoint(ITEM_WORK)
            item, index = skip(item, 1 + is_object), index + 1

        if skip(item, 1 + is_object) <= document + last or len(path) > PATH_BYTES_MAX:
            break
        if is_object and (content_of(item).len_bytes > PATH_BYTES_MAX or not _needs_no_escape(content_of(item))):
            break
        path += b'["%b"]' % span_bytes(content_of(item)) if is_object else b"[%d]" % index
        value = after(item) if is_object else item

    found[0] = <int32_t> (value - document)
    return path


# Like `_path_around`, for the request's matches. A match that is added or removed changes its parent.
cdef bytes _path_around_matches(Request r, bint of_parents, int32_t *found):
    cdef int32_t at, first = INT32_MAX, last = 0
    cdef Py_ssize_t index
    cdef Match *match
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        match = match_at(r.path, index)
        at = match.parent if of_parents or match.at == ABSENT else match.at
        first, last = min(first, at), max(last, at)
    return _path_around(r.document, first, last, found)


# A stream's session writes no effects, so those for a followed RedisJSON go past it.
cdef Effects _begin(Session s, int argc):
    s.effect(argc)
    if s.apply_stream:
        s.engine.effects.begin(s.database, argc)
    return s.engine.effects


cdef int replicate_deletion(Session s, Key *key) except -1:
    cdef Effects effects = _begin(s, 2)
    effects.arg_word("DEL")
    return effects.arg(key.name)


cdef int _effect_set(Session s, Key *key, Span path, Span text) except -1:
    cdef Effects effects = _begin(s, 4)
    effects.arg_word("JSON.SET")
    effects.arg(key.name)
    effects.arg(path)
    return effects.arg(text)


cdef int replicate_document(Session s, Key *key, Span text) except -1:
    cdef Entry *entry = s.keyspace.find_key(s.database, key)
    cdef int64_t expire_ms = entry_expiry_ms(entry)
    cdef bytes tag_meta = tag_meta_text(s.keyspace, s.keyspace.databases[s.database], entry)
    cdef bint begun = (expire_ms != EXPIRY_NONE or tag_meta is not None) and begin_effects(s)
    try:
        _effect_set(s, key, span_of(b"$", 1), text)
        if expire_ms != EXPIRY_NONE:
            effects = _begin(s, 3)
            effects.arg_word("PEXPIREAT")
            effects.arg(key.name)
            effects.arg_int64(expire_ms)
        if tag_meta is not None:
            label = as_word("label", span_in(tag_meta))
            effects = _begin(s, 3)
            effects.arg_word("TOUCH")
            effects.arg(key.name)
            effects.arg(span_in(label))
    finally:
        if begun:
            s.close_transaction_effects()
    return 0


cdef Span _text_of(Request r, const uint8_t *value) except *:
    r.memory.never_refused = True  # the write has happened
    r.printer.reset()
    print_value(r, value)
    return span_of(r.printer.out.data, r.printer.out.used_bytes)


cdef int replicate_stored(Session s, Request r, Key *key, const uint8_t *document) except -1:
    return replicate_document(s, key, _text_of(r, document))


cdef int _replicate_result(Session s, Request r, bytes path) except -1:
    cdef const uint8_t *document = document_of(s.keyspace.find(s.database, &r.key)).at
    if path == b"$":
        return replicate_stored(s, r, &r.key, document)

    r.memory.never_refused = True
    r.path.compile(span_in(path))
    r.path.select(document, READ)
    return _effect_set(s, &r.key, span_in(path), _text_of(r, document + match_at(r.path, 0).at))


# The command with its values as they are stored, and with another path unless that is None.
cdef int _replicate_command(Session s, Request r, bytes path) except -1:
    cdef list words = s.arguments()
    cdef const uint8_t *value = r.operand
    cdef int index
    if path is not None:
        words[2] = path
    if r.parser.has_respelled:
        for index in range(r.value_index, r.value_index + r.value_count):
            words[index], value = span_bytes(_text_of(r, value)), after(value)

    cdef Effects effects = _begin(s, s.argc)
    for word in words:
        effects.arg(span_in(word))
    return 0


cdef int commit_and_replicate(Session s, Request r, int way) except -1:
    cdef bytes path = None
    cdef bint keeps_command = False
    cdef int32_t found = ABSENT
    if writes_effects(s, r) and (way == AS_RESULT or not r.path.is_portable):
        if way != AS_RESULT and r.path.count == 1:
            path = _path_around_matches(r, False, &found)
            keeps_command = found == match_at(r.path, 0).at
        if not keeps_command:
            path = _path_around_matches(r, way == AS_REMOVAL, &found)

    apply_edits(s.keyspace, s.database, &r.key, r.entry, r.editor)
    s.changed(1)
    if path is not None and not keeps_command:
        return _replicate_result(s, r, path)
    if writes_effects(s, r) and (keeps_command or r.parser.has_respelled or s.apply_stream):
        return _replicate_command(s, r, path)
    return 0
