"""Replicates JSON writes in a form that all servers read alike.

RedisJSON and valkey-json disagree on filters, on numbers, and on what a write does to the key's expiry. A replica may follow
either (replay.pyx). So a write travels as its command only if both agree on it. Otherwise each match gets an effect with a
path of names and indexes. If a JSON.SET of the value around all matches costs less, that travels instead.

An effect is drafted as a list of words while the old document still exists. A JSON.SET may lack its value until the edit is done.
"""

from libc.stdint cimport INT32_MAX, int32_t, int64_t
from libc.string cimport memchr

from node.engine.commands.field_expiry cimport begin_effects
from node.engine.data.keyspace cimport EXPIRY_NONE
from node.engine.data.tag_metadata cimport as_word, tag_meta_text
from node.engine.json.documents cimport apply_edits
from node.engine.json.edits cimport kept_by_trim
from node.engine.json.layout cimport ARRAY, OBJECT, after, content_of, kind_of, skip
from node.engine.json.paths cimport ABSENT, READ, Match, match_at, sort_matches
from node.engine.json.request cimport print_value, span_in
from node.engine.json.stored cimport document_of
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint
from node.engine.memory.entry cimport Entry, entry_expiry_ms
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.structures.effects cimport Effects

cdef enum:
    PATH_BYTES_MAX = 4096  # a longer path ends at a container further out
    # A replica walks and moves the document for each effect. Doing that this often takes about as long as parsing it once.
    EDITS_PER_PARSE = 128


# Whether the name can stand in quotes as it is. Servers read escapes in a path differently.
cdef bint _fits_in_path(Span name) noexcept:
    if name.len_bytes > PATH_BYTES_MAX:
        return False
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
        if is_object and not _fits_in_path(content_of(item)):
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


# None: no path leads to the match on all servers.
cdef bytes _path_to(Request r, const Match *match):
    cdef int32_t found, at = match.parent if match.at == ABSENT else match.at
    cdef bytes path = _path_around(r.document, at, at, &found)
    if found != at:
        return None
    if match.at != ABSENT:
        return path

    cdef Span name = content_of(r.path.last_name())
    return path + b'["%b"]' % span_bytes(name) if _fits_in_path(name) else None


cdef Span _text_of(Request r, const uint8_t *value) except *:
    r.printer.reset()
    print_value(r, value)
    return span_of(r.printer.out.data, r.printer.out.used_bytes)


# --- drafting --------------------------------------------------------------------------------------------

# None: the match can have no effect of its own.
cdef list _draft_match(Request r, list command, int way, const Match *match):
    cdef bytes path = _path_to(r, match)
    cdef int64_t start, end
    if path is None:
        return None
    if way == AS_TRIM:
        start, end = kept_by_trim(r.document + match.at, r.start, r.stop)
        return [*command[:2], path, b"%d" % start, b"%d" % (end - 1)] if start < end else [*command[:2], path, b"1", b"0"]
    if match.parent == ABSENT:  # a JSON.SET at the root needs the key's expiry and tags
        return None
    return [b"JSON.SET", command[1], path] if way == AS_RESULT else [*command[:2], path, *command[3:]]


cdef int64_t _bytes_of(list words) except -1:
    return sum([len(word) for word in words])


# The last match goes first, so that no effect shifts the indexes of a later one. None: several cost more than `room_bytes`.
cdef list _draft_matches(Request r, list command, int way, int64_t room_bytes):
    cdef list effects = []
    cdef Py_ssize_t index
    room_bytes -= (r.path.count - 1) * r.editor.old_bytes // EDITS_PER_PARSE
    if room_bytes < 0:
        return None

    sort_matches(r.path)
    for index in reversed(range(r.path.count)):
        words = _draft_match(r, command, way, match_at(r.path, index))
        if words is None:
            return None
        room_bytes -= _bytes_of(words)
        if room_bytes < 0 and r.path.count > 1:
            return None
        effects.append(words)
    return effects


cdef inline bint _keeps_path(Request r, int way) noexcept:
    return r.path.is_portable and (way == AS_COMMAND or way == AS_REMOVAL)


# The effects of r.editor's plan.
cdef list _draft(Request r, list command, int way):
    cdef int32_t found
    if _keeps_path(r, way):
        return [command]

    cdef list enclosing = [b"JSON.SET", command[1], _path_around_matches(r, way == AS_REMOVAL, &found)]
    cdef int64_t value_bytes = after(r.document + found) - (r.document + found) + r.editor.new_bytes - r.editor.old_bytes
    return _draft_matches(r, command, way, _bytes_of(enclosing) + value_bytes) or [enclosing]


# The command with its values as they are stored.
cdef list _stored_command(Session s, Request r):
    cdef list words = s.arguments()
    cdef const uint8_t *value = r.operand
    cdef int index
    if r.parser.has_respelled:
        for index in range(r.value_index, r.value_index + r.value_count):
            words[index], value = span_bytes(_text_of(r, value)), after(value)
    return words


cdef list draft_triple(Session s, Request r, int index):
    cdef Span text = _text_of(r, r.operand) if r.parser.has_respelled else s.argv[index + 2]
    return _draft(r, [b"JSON.SET", span_bytes(s.argv[index]), span_bytes(s.argv[index + 1]), span_bytes(text)], AS_COMMAND)


cdef bint fill_values(Request r, list effects, const uint8_t *document) except -1:
    cdef list words
    for words in effects:
        if len(words) > 3 or words[0] != b"JSON.SET":
            continue
        if words[2] == b"$":
            return False
        r.path.compile(span_in(words[2]))
        r.path.select(document, READ)
        words.append(span_bytes(_text_of(r, document + match_at(r.path, 0).at)))
        r.memory.add(len(words[3]))
    return True


# --- sending ---------------------------------------------------------------------------------------------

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


cdef int replicate_stored(Session s, Request r, Key *key, const uint8_t *document) except -1:
    r.memory.never_refused = True  # the write has happened
    return replicate_document(s, key, _text_of(r, document))


cdef int replicate_effects(Session s, list drafts) except -1:
    cdef bint begun = len(drafts) > 1 and begin_effects(s)
    cdef Effects effects
    try:
        for words in drafts:
            effects = _begin(s, len(words))
            for word in words:
                effects.arg(span_in(word))
    finally:
        if begun:
            s.close_transaction_effects()
    return 0


cdef int commit_and_replicate(Session s, Request r, int way) except -1:
    cdef list effects = None
    if writes_effects(s, r) and (not _keeps_path(r, way) or r.parser.has_respelled or s.apply_stream):
        effects = _draft(r, _stored_command(s, r), way)

    apply_edits(s.keyspace, s.database, &r.key, r.entry, r.editor)
    s.changed(1)
    if effects is None:
        return 0

    r.memory.never_refused = True  # the write has happened
    cdef const uint8_t *document = document_of(s.keyspace.find(s.database, &r.key)).at
    return replicate_effects(s, effects) if fill_values(r, effects, document) else replicate_stored(s, r, &r.key, document)
