"""The JSON.* commands, with the replies and error texts of RedisJSON.

A write is replicated only if it changed the document, and in a form that valkey-json reads in the same way (effects.pyx).
The writes of a stream or a log have valkey-json's meaning (replay.pyx), except those of RedisJSON.
A followed RedisJSON's write is refused if it may have had another effect there. The follower then copies the source anew.
"""

from libc.math cimport isinf
from libc.stdint cimport INT64_MIN, UINT64_MAX, int32_t, int64_t, uint8_t, uint32_t, uintptr_t

from node.engine.commands.field_expiry cimport begin_effects
from node.engine.data.entries cimport lift_guard, require_fit
from node.engine.data.keyspace cimport EXPIRY_KEEP, EXPIRY_NONE
from node.engine.json.documents cimport put_block, put_document
from node.engine.json.stored cimport block_of, document_of
from node.engine.json.edits cimport Editor, Piece, element_at, from_start, kept_by_trim
from node.engine.json.effects cimport (
    AS_COMMAND, AS_REMOVAL, AS_RESULT, AS_TRIM, commit_and_replicate, draft_triple, fill_values, replicate_deletion,
    replicate_document, replicate_effects, replicate_stored, writes_effects,
)
from node.engine.json.layout cimport (
    ARRAY, BOOLEAN, DOCUMENT_BYTES_MAX, HEAD_BYTES_MAX, NULL_KIND, NUMBER, OBJECT, STRING, TAG_FALSE, TAG_NULL, TAG_TRUE,
    after, content_of, count_of, kind_of, skip, write_head,
)
from node.engine.json.paths cimport ABSENT, READ, UPDATE, UPSERT, Match, match_at, sort_matches, values_equal
from node.engine.json.replay cimport calculate_matches, clear_matches, merge_matches, remove_matches, trim_matches
from node.engine.json.request cimport (
    NO_PATH, Request, begin_get, check_utf8, count_texts, get_in_steps, get_some, may_step, parsed_in_steps, print_value, refuse,
    set_limits, span_in,
)
from node.engine.json.text cimport (
    EXACT, Names, double_of, is_integer, names_of, put_double, put_exact_result, put_scalar, refuse_depth, refuse_size,
)
from node.engine.memory.alloc cimport Heap, heap_admits
from node.engine.memory.buf cimport Buf, buf_append, buf_reserve
from node.engine.memory.checkpoints cimport CHECK_WORK, ITEM_WORK, LOOKUP_WORK, checkpoint, checkpoint_quietly
from node.engine.memory.entry cimport TYPE_JSON, Entry, entry_expiry_ms, entry_type, is_compressed
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of, span_to_int64
from node.engine.memory.table cimport __builtin_prefetch
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session

from node.engine.requests.followed_stream import NO_DEEP_PATHS_NOTE, NO_JSON_NOTE, REDISJSON_NOTE
from node.engine.requests.reply import CommandError

cdef enum:
    STEPPED_TEXT_BYTES_MIN = 131072
    KEPT_BYTES_MAX = 262144  # the most buffer memory that is kept between commands
    PARSED_BYTES_PER_STEP = 65536
    KEY_OVERHEAD_BYTES = 64
    ANY_KIND = -1
    GONE = 0xFFFFFFF  # as a match's depth: a merge into an outer match replaces it

cdef tuple TYPE_NAMES = (b"null", b"boolean", b"number", b"string", b"array", b"object")  # by kind
cdef tuple EXPECTED = (b"", b"not a bool", b"does not contains a number", b"not a string", b"not an array", b"not an object")
cdef const char *NO_KEY = "ERR could not perform this operation on a key that doesn't exist"
cdef const char *NOT_AT_ROOT = "ERR new objects must be created at the root"
cdef const char *UNMATCHED = "ERR its path matches nothing to change here. Does the source have json-auto-create-deep-paths?"
cdef const char *DEPENDS = "ERR one of its paths depends on an earlier triple"

ctypedef int (*handler_fn)(Session s, Request r) except -1
# Writes the reply for one match, and may record edits.
ctypedef int (*action_fn)(Session s, Request r, const Match *match, const uint8_t *value) except -1

cdef Request spare = None  # reused, so that a small command allocates nothing
cdef dict HANDLERS = {}


cdef int _run(Session s, handler_fn handler) except -1:
    global spare
    cdef Request r = spare if spare is not None else Request()
    cdef Py_ssize_t mark = s.out.used_bytes
    if s.apply_stream and s.notes is not None and NO_JSON_NOTE in s.notes:
        return s.reply_error_bytes(b"ERR REPLICAOF cannot copy the writes of RedisJSON exactly: use grapevine follow")

    spare = None
    r.memory.never_refused = s.apply_stream
    r.path.is_replayed = r.parser.keeps_spelling = s.apply_stream and not (s.notes is not None and REDISJSON_NOTE in s.notes)
    r.path.is_strict = not s.apply_stream
    r.may_refuse = not s.apply_stream or not (r.path.is_replayed or s.applied.from_file)
    r.parser.has_respelled = False
    try:
        handler(s, r)
    except CommandError as error:
        s.rewind(mark)
        return s.reply_error_bytes(error.text)
    if (
        r.parser.out.cap_bytes + r.printer.out.cap_bytes + r.editor.data.cap_bytes + r.editor.splices.cap_bytes
        + r.path.ops.cap_bytes + r.path.frames.cap_bytes + r.path.matches.cap_bytes
    ) <= KEPT_BYTES_MAX:
        r.memory.release()
        r.counted_bytes = r.path.counted_bytes = r.editor.counted_bytes = 0
        spare = r
    return 0


cdef inline Span _filled(Buf *buf) noexcept:
    return span_of(buf.data, buf.used_bytes)


cdef inline bint _is_followed(Request r) noexcept:
    return r.may_refuse and not r.path.is_strict


# Except for JSON.MSET, RedisJSON replicates only a write that has matched.
cdef int _reply_unmatched(Session s, Request r) except -1:
    return refuse(UNMATCHED) if _is_followed(r) else s.reply_null()


# RedisJSON repeats an edit for each time that the path matches a value.
cdef int _check_repeats(Request r) except -1:
    return refuse("ERR its path matches a value twice") if _is_followed(r) and r.path.has_repeated else 0


cdef int _check_text(Request r, Span text) except -1:
    cdef Py_ssize_t at = 0
    while r.path.is_strict and at < text.len_bytes:
        at = check_utf8(text, at)
        checkpoint(CHECK_WORK if at < text.len_bytes else 0)
    return 0


cdef int _check_arity(Session s, bint right) except -1:
    if not right:
        raise CommandError(f"ERR wrong number of arguments for '{s.command.name}' command")
    return 0


cdef int64_t _integer_at(Session s, int index, int64_t default) except? -1:
    if index < s.argc and not span_to_int64(s.argv[index], &default):
        refuse("Couldn't parse as integer")
    return default


# False: the key is missing.
cdef bint _find(Session s, Request r, int index, int purpose) except -1:
    r.key = s.key_at(index)
    if purpose != READ:
        r.entry = s.keyspace.find(s.database, &r.key)
    else:
        r.entry = s.keyspace.peek(s.database, &r.key) if s.no_touch else s.keyspace.read(s.database, &r.key)
    return _open_document(r)


# Points the request at the document of its entry. 0: there is no entry.
cdef bint _open_document(Request r) except -1:
    r.document = NULL
    if r.entry == NULL:
        return False
    if entry_type(r.entry) != TYPE_JSON:
        refuse("Existing key has wrong Redis type")
    cdef Span document = document_of(r.entry)
    cdef Py_ssize_t at
    for at in range(64, min(document.len_bytes, 1024), 64):  # otherwise each skipped member would be a separate cache miss
        __builtin_prefetch(document.at + at)
    r.document = document.at
    return True


cdef int _compile(Session s, Request r, int index) except -1:
    return r.path.compile(s.argv[index] if index < s.argc else span_of(b".", 1))


cdef int _select(Request r, int purpose) except -1:
    r.path.select(r.document, purpose)
    r.editor.begin(r.document)
    return 0


# Looks up the key, which must exist, and selects the path.
cdef int _open(Session s, Request r, int path_index, int purpose) except -1:
    if not _find(s, r, 1, purpose):
        refuse(NO_KEY)
    _compile(s, r, path_index)
    return _select(r, purpose)


# Opens the `key [path]` that ends a read command. False: the key is missing.
cdef bint _open_if_present(Session s, Request r, int index) except -1:
    _check_arity(s, s.argc <= index + 2)
    cdef bint present = _find(s, r, index, READ)
    _compile(s, r, index + 1)
    if present:
        _select_to_read(r)
    return present


# With a legacy path, a read concerns only the first match.
cdef int _select_to_read(Request r) except -1:
    _select(r, READ)
    if r.path.legacy:
        r.path.count = min(r.path.count, 1)
    return 0


# Limits the total size of the matches that a read walks. It can exceed the document's, because matches can repeat and nest.
cdef int _limit_walk(Request r) except -1:
    cdef Py_ssize_t index, total_bytes = 0
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        total_bytes += content_of(r.document + match_at(r.path, index).at).len_bytes
    return refuse("LIMIT The selected values exceed 512 MiB") if total_bytes > DOCUMENT_BYTES_MAX else 0


cdef int _parse(Session s, Request r, int first, int count) except -1:
    cdef int index
    set_limits(s, r.parser)
    r.parser.out.used_bytes = r.depth = 0
    for index in range(first, first + count):
        _check_text(r, s.argv[index])
        r.parser.begin(s.argv[index])
        while r.parser.step(PARSED_BYTES_PER_STEP):
            count_texts(r)
            checkpoint(CHECK_WORK)
        checkpoint(LOOKUP_WORK + s.argv[index].len_bytes)
        r.depth = max(r.depth, r.parser.depth)
    r.operand, r.value_index, r.value_count = r.parser.out.data, first, count
    return 0


# False: there is nothing to change.
cdef bint _plan(Session s, Request r) except -1:
    if r.editor.splices.used_bytes == 0:
        return False
    set_limits(s, r.parser)
    r.editor.plan()
    if r.editor.new_bytes > max(r.editor.old_bytes, r.parser.bytes_max):
        refuse_size()
    return True


cdef int _commit(Session s, Request r, int way) except -1:
    if r.path.count == 0 and _is_followed(r):
        refuse(UNMATCHED)
    return commit_and_replicate(s, r, way) if _plan(s, r) else 0


cdef int _refuse_legacy(int kind) except -1:
    raise CommandError(NO_PATH if kind == ANY_KIND else NO_PATH + b" or " + EXPECTED[kind])


cdef int _refuse_kind(int kind) except -1:
    raise CommandError(b"WRONGTYPE wrong type of path value - expected " + TYPE_NAMES[kind])


# Runs the action for each match of this kind, and replies. With a legacy path, the reply is that for the last one.
cdef int _each(Session s, Request r, int kind, action_fn action) except -1:
    cdef Py_ssize_t index, mark = s.out.used_bytes
    cdef bint found = False
    cdef Match *match
    if not r.path.legacy:
        s.reply_array(r.path.count)

    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        match = match_at(r.path, index)
        if kind == ANY_KIND or kind == kind_of(r.document + match.at):
            found = True
            if r.path.legacy:
                s.rewind(mark)
            action(s, r, match, r.document + match.at)
        elif not r.path.legacy:
            s.reply_null()
    return _refuse_legacy(kind) if r.path.legacy and not found else 0


# Drops the matches of other kinds, so that they get no effects.
cdef int _keep_kind(Request r, int kind) except -1:
    cdef Py_ssize_t index, kept = 0
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        if kind_of(r.document + match_at(r.path, index).at) == kind:
            match_at(r.path, kept)[0] = match_at(r.path, index)[0]
            kept += 1
    r.path.count = kept
    return 0


cdef int _edit_each(Session s, Request r, int kind, action_fn action) except -1:
    _each(s, r, kind, action)
    _check_repeats(r)
    _keep_kind(r, kind)
    return _commit(s, r, AS_COMMAND)


# For reads that tell a legacy path without a match from one with a match of another kind.
cdef int _check_legacy_match(Request r, int kind) except -1:
    if not r.path.legacy:
        return 0
    if r.path.count == 0:
        refuse(NO_PATH)
    return _refuse_kind(kind) if kind_of(r.document + match_at(r.path, 0).at) != kind else 0


# Returns whether to use RedisJSON's RESP3 replies. Redis's clients expect them; Valkey GLIDE does not, as valkey-json has none.
cdef bint _is_typed(Session s) except -1:
    return s.resp == 3 and not (s.library_name is not None and s.library_name.startswith(b"Glide"))


# --- JSON.GET and JSON.MGET ------------------------------------------------------------------------------

cdef int _get(Session s, Request r) except -1:
    cdef Entry *copy = NULL
    r.key = s.key_at(1)
    r.entry = s.keyspace.read_stored(s.database, &r.key, not s.no_touch)
    if r.entry == NULL or not is_compressed(r.entry):
        return _reply_paths(s, r)
    r.entry = s.keyspace.compressor.read(s.database, &r.key, r.entry, &copy)
    try:
        return _reply_paths(s, r)
    finally:
        if copy != NULL:
            s.keyspace.free_copy(copy)


cdef int _reply_paths(Session s, Request r) except -1:
    cdef bint present = _open_document(r)
    begin_get(r, s.argv + 2, s.argc - 2)
    if not present:
        return s.reply_null()
    while get_some(r):
        # With client tracking, an invalidation could overtake the reply.
        if s.tracking is None and may_step(s):
            return get_in_steps(s, r.entry)
    return s.reply_bulk(_filled(&r.printer.out))


cdef int _reply_text(Session s, Request r, const uint8_t *value) except -1:
    r.printer.reset()
    print_value(r, value)
    return s.reply_bulk(_filled(&r.printer.out))


cdef int _mget(Session s, Request r) except -1:
    cdef Entry *copy
    cdef int index
    _compile(s, r, s.argc - 1)
    s.reply_array(s.argc - 2)
    for index in range(1, s.argc - 1):
        r.key = s.key_at(index)
        r.entry = s.keyspace.read_briefly(s.database, &r.key, not s.no_touch, &copy)
        try:
            _reply_one_of_many(s, r)
        finally:
            if copy != NULL:
                s.keyspace.free_copy(copy)
    return 0


cdef int _reply_one_of_many(Session s, Request r) except -1:
    if r.entry == NULL or entry_type(r.entry) != TYPE_JSON:
        return s.reply_null()
    _open_document(r)
    if r.path.legacy:
        _select(r, READ)
        return _reply_text(s, r, r.document + match_at(r.path, 0).at) if r.path.count else s.reply_null()
    begin_get(r, s.argv + s.argc - 1, 1)
    while get_some(r):
        pass
    return s.reply_bulk(_filled(&r.printer.out))


# --- setting and deleting --------------------------------------------------------------------------------

cdef int _check_depth(Request r, uint32_t depth) except -1:
    return refuse_depth() if <int64_t> depth + r.depth > r.parser.depth_max else 0


# Keeps the matches that are present, or else the members to add. Only a static path adds one. A stream's write takes them all.
cdef int _choose_targets(Request r, bint only_new) except -1:
    cdef Py_ssize_t index, kept = 0
    cdef bint present = _has_match(r, True)
    if r.path.is_replayed:
        return 0
    if only_new or not present:
        if not r.path.is_static:
            refuse("Err wrong static path")
        if r.path.ends_with_index and not present:
            refuse("ERR array index out of range")

    for index in range(r.path.count):
        if (match_at(r.path, index).at != ABSENT) == present and not (present and only_new):
            match_at(r.path, kept)[0] = match_at(r.path, index)[0]
            kept += 1
    r.path.count = kept
    return 0


# Records the edits that put the operand at each match, or merge it into those that are present.
cdef int _upsert(Request r, bint merging) except -1:
    cdef Editor editor = r.editor
    cdef Piece member, value
    cdef Py_ssize_t index, mark
    cdef Match *match
    if _has_match(r, False):
        _check_text(r, content_of(r.path.last_name()))
        editor.add(r.path.last_name(), after(r.path.last_name()) - r.path.last_name())
    mark = editor.data.used_bytes
    buf_append(&editor.data, r.operand, after(r.operand) - r.operand)
    member, value = editor.since(0), editor.since(mark)

    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        match = match_at(r.path, index)
        _check_depth(r, match.depth)
        if match.at == ABSENT:
            editor.splice(match.parent, r.document + match.start, r.document + match.start, member, 1)
        elif merging and kind_of(r.operand) == OBJECT:
            checkpoint(after(r.operand) - r.operand + content_of(r.document + match.at).len_bytes)
            editor.merge(match, r.operand)
        else:
            editor.replace(match, value)
    return 0


cdef bint _has_match(Request r, bint present) noexcept:
    cdef Py_ssize_t index
    for index in range(r.path.count):
        if (match_at(r.path, index).at != ABSENT) == present:
            return True
    return False


# A client's write at the root keeps the key's expiry. In a stream it does not, as in valkey-json: our primary sends the expiry too.
# EXPIRY_KEEP would keep the old value's tags as well.
cdef inline int64_t _root_expiry(Request r) noexcept:
    return EXPIRY_NONE if r.path.is_replayed or r.entry == NULL else entry_expiry_ms(r.entry)


# Stores the parsed argv[3] as the whole document.
cdef int _set_root(Session s, Request r) except -1:
    s.reply_ok()
    if r.result is None:
        put_document(s.keyspace, s.database, &r.key, _filled(&r.parser.out), _root_expiry(r))
    else:
        put_block(s.keyspace, s.database, &r.key, r.result.block, _root_expiry(r))
    s.changed(1)
    if not writes_effects(s, r):
        return 0
    if r.parser.has_respelled:
        return replicate_stored(s, r, &r.key, document_of(s.keyspace.find(s.database, &r.key)).at)
    return replicate_document(s, &r.key, s.argv[3])


cdef int _set(Session s, Request r) except -1:
    cdef bint nx = s.argc == 5 and span_is(s.argv[4], "NX"), xx = s.argc == 5 and span_is(s.argv[4], "XX")
    if s.argc > 4 and not nx and not xx:
        refuse("ERR syntax error")
    if s.argv[3].len_bytes >= STEPPED_TEXT_BYTES_MIN and may_step(s):
        r = parsed_in_steps(s)
        if r is None:
            return 0
    nx &= not s.apply_stream  # the primary has found that the condition holds

    cdef bint present = _find(s, r, 1, UPSERT)
    if r.result is None:
        _parse(s, r, 3, 1)
    if xx and not present:
        return _reply_unmatched(s, r)
    _compile(s, r, 2)
    if r.path.first == 0:
        return s.reply_null() if nx and present else _set_root(s, r)
    if not present:
        refuse(NOT_AT_ROOT)

    _select(r, UPDATE if xx else UPSERT)
    if not xx:
        _choose_targets(r, nx)
    if r.path.count == 0:
        return _reply_unmatched(s, r)
    s.reply_ok()
    _upsert(r, False)
    return _commit(s, r, AS_COMMAND)


# `drafts` has the effects for each key of a JSON.MSET, or None if its document must travel as a whole.
cdef int _replicate_copies(Session s, Request r, dict copies, dict drafts) except -1:
    cdef bytes name, copy
    cdef bint begun = len(copies) > 1 and begin_effects(s)
    try:
        for name, copy in copies.items():
            if drafts[name] is None:
                r.key = s.keyspace.locate(span_in(name))
                replicate_stored(s, r, &r.key, span_in(copy).at)
            else:
                replicate_effects(s, drafts[name])
    finally:
        if begun:
            s.close_transaction_effects()
    return 0


# Applies the plan for the triple at argv[index] to the key's copy, and adds its effects to `drafts`.
cdef int _edit_copy(Session s, Request r, int index, dict copies, dict drafts) except -1:
    cdef bytes name = span_bytes(s.argv[index])
    cdef list effects = None
    if writes_effects(s, r) and drafts.setdefault(name, []) is not None:
        effects = draft_triple(s, r, index)

    checkpoint(r.editor.new_bytes)
    r.memory.add(r.editor.new_bytes - len(copies.get(name, b"")))
    buf_reserve(&r.parser.out, r.editor.new_bytes)
    r.editor.apply(r.document, r.parser.out.data)
    copies[name] = span_bytes(span_of(r.parser.out.data, r.editor.new_bytes))

    if effects is not None and fill_values(r, effects, r.parser.out.data):
        drafts[name] += effects
    else:
        drafts[name] = None
    return 0


# Whether a match begins within this value, or at it. The matches are sorted.
cdef inline bint _holds_match(Request r, const uint8_t *value) noexcept:
    return _match_from(r, value) < _match_from(r, after(value))


# Adds the names and indexes that lead to each outermost match within this value.
cdef int _add_places(Request r, const uint8_t *value, tuple place, set places) except -1:
    if _match_from(r, value) < _match_from(r, value + 1):
        places.add(place)
        return 0

    cdef bint is_object = kind_of(value) == OBJECT
    cdef const uint8_t *item = content_of(value).at
    cdef const uint8_t *inner
    cdef Py_ssize_t index
    for index in range(count_of(value)):
        checkpoint(LOOKUP_WORK)
        inner = after(item) if is_object else item
        if _holds_match(r, inner):
            _add_places(r, inner, place + (span_bytes(content_of(item)) if is_object else index,), places)
        item = after(inner)
    return 0


# Where the path would write in this document, in a form that compares between documents. It spoils the selection.
cdef set _places_in(Request r, const uint8_t *document):
    cdef set places = set()
    r.document = document
    _select(r, UPSERT)
    _choose_targets(r, False)
    if r.path.count == 0:
        return places

    cdef Match *first = match_at(r.path, 0)
    cdef bint is_new = first.at == ABSENT
    if is_new:  # it is the only match, and its parent stands for it
        first.at = first.parent
    sort_matches(r.path)
    _add_places(r, document, (is_new,), places)
    return places


# RedisJSON selects all paths of a JSON.MSET before it applies the first triple. False: it has skipped this one.
cdef bint _check_followed_triple(Session s, Request r) except -1:
    cdef const uint8_t *edited = r.document
    if r.entry == NULL:
        refuse(DEPENDS)

    cdef const uint8_t *stored = document_of(r.entry).at
    cdef set places = _places_in(r, stored)
    if edited != stored and _places_in(r, edited) != places:
        refuse(DEPENDS)
    if not places and NO_DEEP_PATHS_NOTE not in s.notes:
        refuse(UNMATCHED)
    return len(places) > 0


# Works on copies of the documents, so that an error in any triple changes nothing.
cdef int _mset(Session s, Request r) except -1:
    cdef dict copies = {}, expiries = {}, freed_bytes = {}, drafts = {}
    cdef bytes name, copy
    cdef Heap *heap = s.keyspace.store.heap
    cdef size_t need_bytes = 0
    cdef bint is_portable = not s.apply_stream  # nobody passes on a followed RedisJSON's command
    cdef int index
    _check_arity(s, s.argc % 3 == 1)
    for index in range(1, s.argc, 3):
        name = span_bytes(s.argv[index])
        _compile(s, r, index + 1)
        if not _find(s, r, index, UPSERT) and r.path.first != 0 and name not in copies:
            refuse(NOT_AT_ROOT)
        if name in copies:
            r.document = span_in(copies[name]).at
            is_portable = False  # in RedisJSON, a path does not see the earlier triples
        elif r.entry != NULL and block_of(r.entry) == NULL:  # a large document is freed only later
            freed_bytes[name] = KEY_OVERHEAD_BYTES + len(name) + document_of(r.entry).len_bytes
        _parse(s, r, index + 2, 1)
        if r.path.first == 0:
            r.memory.add(r.parser.out.used_bytes)
            copies[name], expiries[name] = span_bytes(_filled(&r.parser.out)), _root_expiry(r)
            drafts[name] = None
            is_portable &= expiries[name] == EXPIRY_NONE
            continue
        if _is_followed(r) and not _check_followed_triple(s, r):
            continue
        _select(r, UPSERT)
        _choose_targets(r, False)
        is_portable &= r.path.is_portable and r.path.count > 0
        _upsert(r, False)
        if _plan(s, r):
            _edit_copy(s, r, index, copies, drafts)
    for name, copy in copies.items():
        r.key = s.keyspace.locate(span_in(name))
        require_fit(s.keyspace, s.database, &r.key, len(copy), 0)
        need_bytes += max(KEY_OVERHEAD_BYTES + len(name) + len(copy) - freed_bytes.get(name, 0), 0)
    if not heap_admits(heap, 0, need_bytes):
        raise MemoryError("no memory for all documents of JSON.MSET")
    s.reply_ok()
    lift_guard(s.keyspace)  # the allocator rounds sizes up, which must not stop the command after its reply
    for name, copy in copies.items():
        checkpoint(LOOKUP_WORK)
        r.key = s.keyspace.locate(span_in(name))
        put_document(s.keyspace, s.database, &r.key, span_in(copy), expiries.get(name, EXPIRY_KEEP))
        s.changed(1)
    return _replicate_copies(s, r, copies, drafts) if writes_effects(s, r) and (r.parser.has_respelled or not is_portable) else 0


# Drops the matches that lie within another match, and sorts the rest by position.
cdef int _keep_outermost(Request r) except -1:
    cdef Py_ssize_t index, kept = 0, start = 0, end = 0
    cdef Match *match
    sort_matches(r.path)

    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        match = match_at(r.path, index)
        if not start <= match.parent < end:
            if match.at != ABSENT:
                start, end = match.at, after(r.document + match.at) - r.document
            match_at(r.path, kept)[0] = match[0]
            kept += 1
    r.path.count = kept
    return 0


# The index of the first match at or after this value. The matches are sorted.
cdef Py_ssize_t _match_from(Request r, const uint8_t *value) noexcept:
    cdef Py_ssize_t middle, low = 0, high = r.path.count
    while low < high:
        middle = (low + high) // 2
        if r.document + match_at(r.path, middle).at < value:
            low = middle + 1
        else:
            high = middle
    return low


# Marks the matches within `target` that merging the patch replaces. True: the patch has a value for one of them.
cdef bint _mark_replaced(Request r, const uint8_t *target, const uint8_t *patch) except -1:
    cdef Py_ssize_t index, first = _match_from(r, target + 1), end = _match_from(r, after(target))
    if first == end:
        return False

    if kind_of(target) != OBJECT or kind_of(patch) != OBJECT:
        for index in range(first, end):
            checkpoint(ITEM_WORK)
            match_at(r.path, index).depth = GONE
        return kind_of(target) == ARRAY and kind_of(patch) == ARRAY and count_of(patch) > 0

    cdef Names changes = names_of(patch)
    cdef const uint8_t *name = content_of(target).at
    cdef const uint8_t *change
    cdef bint collides = False
    while name < after(target):
        checkpoint(LOOKUP_WORK)
        change = patch + changes.find(patch, content_of(name))
        if change != patch:
            index = _match_from(r, after(name))
            if index < end and r.document + match_at(r.path, index).at == after(name):
                match_at(r.path, index).depth = GONE
                collides |= after(change)[0] != TAG_NULL
            collides |= _mark_replaced(r, after(name), after(change))
        name = skip(name, 2)
    return collides


# Drops the matches that the merge into an outer one replaces. The edits of the rest do not overlap.
cdef int _keep_unreplaced(Request r) except -1:
    cdef Py_ssize_t index, kept = 0
    cdef Match *match
    sort_matches(r.path)
    for index in range(r.path.count):
        checkpoint(LOOKUP_WORK)
        match = match_at(r.path, index)
        if match.depth != GONE and _mark_replaced(r, r.document + match.at, r.operand) and r.may_refuse:
            refuse("ERR the patch for one match changes another match within it: merge them one by one")

    for index in range(r.path.count):
        if match_at(r.path, index).depth != GONE:
            match_at(r.path, kept)[0] = match_at(r.path, index)[0]
            kept += 1
    r.path.count = kept
    return 0


cdef int _merge(Session s, Request r) except -1:
    cdef bint present = _find(s, r, 1, UPSERT)
    _parse(s, r, 3, 1)
    _compile(s, r, 2)
    if not present and r.path.first != 0:
        refuse(NOT_AT_ROOT)
    if not present and r.path.is_replayed:  # the new document loses the patch's nulls
        r.editor.begin(NULL)
        r.editor.add_patch(r.operand)
        put_document(s.keyspace, s.database, &r.key, _filled(&r.editor.data), EXPIRY_NONE)
        return s.changed(1)
    if not present:
        return _set_root(s, r)

    _select(r, UPSERT)
    _choose_targets(r, False)
    if r.path.count == 0:
        return _reply_unmatched(s, r)
    if r.path.count * r.parser.out.used_bytes > DOCUMENT_BYTES_MAX:
        refuse_size()

    s.reply_ok()
    if r.path.is_replayed:
        _keep_outermost(r)
        merge_matches(r)
        return _commit(s, r, AS_COMMAND)

    if r.path.descents > 0:  # otherwise all matches have the same depth
        _keep_unreplaced(r)
    _upsert(r, True)
    cdef bint has_null = b"null" in span_bytes(s.argv[3])  # valkey-json drops those that RedisJSON stores
    return _commit(s, r, AS_RESULT if has_null and (_has_match(r, False) or r.operand[0] == TAG_NULL) else AS_COMMAND)


# Whether the matches, which are all outermost, are all the items of the root.
cdef bint _are_all_items(Request r) except -1:
    cdef Py_ssize_t index
    for index in range(r.path.count):
        if match_at(r.path, index).parent != 0:
            return False
    return r.path.count > 0 and r.path.count == count_of(r.document)


cdef int _delete(Session s, Request r) except -1:
    cdef Py_ssize_t index
    _check_arity(s, s.argc <= 3)
    if not _find(s, r, 1, UPDATE):
        s.keyspace.remove(s.database, &r.key)  # ends a lease
        return s.reply_int64(0)
    _compile(s, r, 2)
    _select(r, UPDATE)
    if r.path.is_replayed and r.path.first != 0:
        remove_matches(r)
        return _commit(s, r, AS_REMOVAL)

    _check_repeats(r)
    _keep_outermost(r)
    s.reply_int64(r.path.count)
    if (r.path.count > 0 and match_at(r.path, 0).parent == ABSENT) or _are_all_items(r):  # an emptied document goes with its key
        s.changed(s.keyspace.remove(s.database, &r.key))
        return replicate_deletion(s, &r.key) if writes_effects(s, r) else 0

    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        r.editor.remove(match_at(r.path, index))
    return _commit(s, r, AS_REMOVAL)


cdef int _clear(Session s, Request r) except -1:
    cdef Py_ssize_t index, mark, count = 0
    cdef uint8_t head[HEAD_BYTES_MAX]
    cdef const uint8_t *value
    cdef Match *match
    _check_arity(s, s.argc <= 3)
    _open(s, r, 2, UPDATE)
    if r.path.is_replayed:
        clear_matches(r)
        return _commit(s, r, AS_RESULT)

    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        match = match_at(r.path, index)
        value, mark = r.document + match.at, r.editor.data.used_bytes
        if kind_of(value) == NUMBER and double_of(value, True) != 0:
            put_scalar(&r.editor.data, NUMBER, span_of(b"0", 1))
        elif kind_of(value) >= ARRAY and content_of(value).len_bytes > 0:
            r.editor.add(head, write_head(head, kind_of(value), 0, 0))
        else:
            continue
        r.editor.replace(match, r.editor.since(mark))
        match_at(r.path, count)[0] = match[0]
        count += 1
    s.reply_int64(count)

    r.path.count = count  # only what was cleared gets an effect
    _keep_outermost(r)
    return _commit(s, r, AS_RESULT)


# --- numbers, booleans and strings -----------------------------------------------------------------------

cdef int _put_large_result(Buf *out, const uint8_t *left, const uint8_t *right, bint multiply) except -1:
    a, b = int(span_bytes(content_of(left))), int(span_bytes(content_of(right)))
    result = a * b if multiply else a + b
    if not INT64_MIN <= result <= UINT64_MAX:
        refuse("ERR numeric overflow")

    cdef bytes text = b"%d" % result
    return put_scalar(out, NUMBER, span_in(text))


# Appends the result to `out`. It is an integer only if both operands are.
cdef int _calculate(const uint8_t *left, const uint8_t *right, bint multiply, Buf *out) except -1:
    if put_exact_result(out, left, right, multiply) == EXACT:
        return 0
    if is_integer(left) and is_integer(right):
        return _put_large_result(out, left, right, multiply)

    cdef double x = double_of(left, True), y = double_of(right, True), result = x * y if multiply else x + y
    return refuse("ERR result is not a number") if isinf(result) else put_double(out, result)


cdef int _arithmetic(Session s, Request r) except -1:
    cdef bint multiply = s.command.name == "json.nummultby", typed = _is_typed(s)
    cdef uint8_t null = TAG_NULL
    cdef const uint8_t *result
    cdef Py_ssize_t index, mark = -1
    cdef Match *match
    _open(s, r, 2, UPDATE)
    _parse(s, r, 3, 1)
    if kind_of(r.operand) != NUMBER:
        refuse("bad input number")
    if r.path.is_replayed:
        calculate_matches(r, multiply)
        return _commit(s, r, AS_RESULT)

    r.printer.reset()
    if typed:
        s.reply_array(r.path.count)
    else:
        r.printer.open(c'[')
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        match, result = match_at(r.path, index), &null
        if kind_of(r.document + match.at) == NUMBER:
            mark = r.editor.data.used_bytes
            _calculate(r.document + match.at, r.operand, multiply, &r.editor.data)
            r.editor.replace(match, r.editor.since(mark))
            result = r.editor.data.data + mark
        if typed:
            _reply_resp(s, result)
        elif not r.path.legacy:
            r.printer.item(index == 0)
            r.printer.write(result)

    if not typed and r.path.legacy:
        if mark < 0:
            _refuse_legacy(NUMBER)
        s.reply_bulk(content_of(r.editor.data.data + mark))
    elif not typed:
        r.printer.close(c']', True)
        s.reply_bulk(_filled(&r.printer.out))
    _check_repeats(r)
    _keep_kind(r, NUMBER)
    return _commit(s, r, AS_RESULT)


cdef int _toggle_one(Session s, Request r, const Match *match, const uint8_t *value) except -1:
    cdef uint8_t tag = TAG_FALSE if value[0] == TAG_TRUE else TAG_TRUE
    r.editor.replace(match, r.editor.add(&tag, 1))
    return _reply_text(s, r, &tag) if r.path.legacy else s.reply_int64(tag == TAG_TRUE)


cdef int _toggle(Session s, Request r) except -1:
    _check_arity(s, s.argc == 3 or (s.argc == 2 and r.path.is_replayed))
    _open(s, r, 2, UPDATE)
    return _edit_each(s, r, BOOLEAN, _toggle_one)


cdef int _strappend_one(Session s, Request r, const Match *match, const uint8_t *value) except -1:
    cdef uint32_t len_bytes = <uint32_t> (content_of(value).len_bytes + r.piece.len_bytes)
    cdef uint8_t head[HEAD_BYTES_MAX]
    r.editor.splice(match.parent, value, content_of(value).at, r.editor.add(head, write_head(head, STRING, len_bytes, 0)), 0)
    r.editor.splice(match.parent, after(value), after(value), r.piece, 0)
    return s.reply_int64(len_bytes)


cdef int _strappend(Session s, Request r) except -1:
    _check_arity(s, s.argc <= 4)
    _open(s, r, 2 if s.argc == 4 else s.argc, UPDATE)
    _parse(s, r, s.argc - 1, 1)
    if kind_of(r.operand) != STRING:
        _refuse_kind(STRING)
    r.piece = r.editor.add(content_of(r.operand).at, content_of(r.operand).len_bytes)
    return _edit_each(s, r, STRING, _strappend_one)


# --- arrays ----------------------------------------------------------------------------------------------

cdef int _insert_at(Session s, Request r, const Match *match, const uint8_t *at) except -1:
    _check_depth(r, match.depth + 1)
    r.editor.splice(match.at, at, at, r.piece, r.value_count)
    return s.reply_int64(count_of(r.document + match.at) + r.value_count)


cdef int _append_one(Session s, Request r, const Match *match, const uint8_t *array) except -1:
    return _insert_at(s, r, match, after(array))


cdef int _insert_one(Session s, Request r, const Match *match, const uint8_t *array) except -1:
    cdef int64_t count = count_of(array), index = r.start if r.start >= 0 else r.start + count
    if count == 0 and r.path.is_replayed:
        index = 0
    if not 0 <= index <= count:
        refuse("ERR index out of bounds")
    return _insert_at(s, r, match, element_at(array, index))


cdef int _add_elements(Session s, Request r, int first, action_fn action) except -1:
    _open(s, r, 2, UPDATE)
    _parse(s, r, first, s.argc - first)
    r.piece = r.editor.add(r.operand, r.parser.out.used_bytes)
    return _edit_each(s, r, ARRAY, action)


cdef int _arrappend(Session s, Request r) except -1:
    return _add_elements(s, r, 3, _append_one)


cdef int _arrinsert(Session s, Request r) except -1:
    r.start = _integer_at(s, 3, 0)
    return _add_elements(s, r, 4, _insert_one)


# Records the removal of the element that JSON.ARRPOP takes from this array, and returns it. NULL: the array is empty.
cdef const uint8_t *_pop_from(Editor editor, const uint8_t *array, int64_t index) except? NULL:
    cdef int64_t count = count_of(array)
    if count == 0:
        return NULL

    cdef const uint8_t *element = element_at(array, min(from_start(index, count), count - 1))
    editor.splice(<int32_t> (array - editor.document), element, after(element), Piece(0, 0), -1)
    return element


# Records the pops of all matches within this value, itself included.
cdef int _pop_within(Request r, Editor editor, const uint8_t *value) except -1:
    cdef Py_ssize_t at = value - r.document
    if kind_of(value) == ARRAY and r.popped[at >> 3] >> (at & 7) & 1:
        _pop_from(editor, value, r.start)

    cdef const uint8_t *item = content_of(value).at
    while kind_of(value) >= ARRAY and item < after(value):
        checkpoint(ITEM_WORK)
        _pop_within(r, editor, item)
        item = after(item)
    return 0


# An inner array gives its element first, so that no element is in two replies.
cdef int _reply_after_inner_pops(Session s, Request r, const uint8_t *element) except -1:
    cdef Editor editor = Editor()
    editor.memory = r.memory
    editor.begin(element)
    _pop_within(r, editor, element)
    if editor.splices.used_bytes == 0:
        return _reply_text(s, r, element)

    editor.plan()
    buf_reserve(&r.parser.out, editor.new_bytes)
    editor.apply(element, r.parser.out.data)
    return _reply_text(s, r, r.parser.out.data)


cdef int _pop_one(Session s, Request r, const Match *match, const uint8_t *array) except -1:
    cdef const uint8_t *element = _pop_from(r.editor, array, r.start)
    if element == NULL:
        return s.reply_null()
    if r.popped is not None and kind_of(element) >= ARRAY:
        return _reply_after_inner_pops(s, r, element)
    return _reply_text(s, r, element)


cdef bytearray _match_bits(Request r):
    cdef Py_ssize_t index, at, len_bytes = (after(r.document) - r.document) // 8 + 1
    r.memory.add(len_bytes)
    cdef bytearray bits = bytearray(len_bytes)
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        at = match_at(r.path, index).at
        bits[at >> 3] |= 1 << (at & 7)
    return bits


cdef int _arrpop(Session s, Request r) except -1:
    _check_arity(s, s.argc <= 4)
    r.start = _integer_at(s, 3, -1)
    _open(s, r, 2, UPDATE)
    _limit_walk(r)

    r.popped = _match_bits(r) if r.path.descents > 0 and r.path.count > 1 else None
    _edit_each(s, r, ARRAY, _pop_one)
    r.popped = None
    return 0


cdef int _trim_one(Session s, Request r, const Match *match, const uint8_t *array) except -1:
    cdef int64_t start, end
    start, end = kept_by_trim(array, r.start, r.stop)
    r.editor.trim(match, start, end)
    return s.reply_int64(end - start)


cdef int _arrtrim(Session s, Request r) except -1:
    r.start, r.stop = _integer_at(s, 3, 0), _integer_at(s, 4, 0)
    _open(s, r, 2, UPDATE)
    if r.path.is_replayed:
        trim_matches(r)
    else:
        _each(s, r, ARRAY, _trim_one)
    _check_repeats(r)
    _keep_kind(r, ARRAY)
    return _commit(s, r, AS_COMMAND if r.stop == -1 or min(r.start, r.stop) >= 0 else AS_TRIM)


cdef int _index_one(Session s, Request r, const Match *match, const uint8_t *array) except -1:
    cdef int64_t index, count = count_of(array)
    cdef const uint8_t *element = content_of(array).at
    cdef int64_t start = min(from_start(r.start, count), count - 1)
    for index in range(count if r.stop == 0 else min(from_start(r.stop, count), count)):
        checkpoint(ITEM_WORK)
        if index >= start and values_equal(element, r.operand, True):
            return s.reply_int64(index)
        element = after(element)
    return s.reply_int64(-1)


cdef int _arrindex(Session s, Request r) except -1:
    _check_arity(s, s.argc <= 6)
    r.start, r.stop = _integer_at(s, 4, 0), _integer_at(s, 5, 0)
    _parse(s, r, 3, 1)
    if not _find(s, r, 1, READ):
        refuse(NO_PATH)
    _compile(s, r, 2)
    _select_to_read(r)
    _check_legacy_match(r, ARRAY)
    _limit_walk(r)
    return _each(s, r, ARRAY, _index_one)


# --- inspecting ------------------------------------------------------------------------------------------

cdef int _length_one(Session s, Request r, const Match *match, const uint8_t *value) except -1:
    return s.reply_int64(content_of(value).len_bytes if kind_of(value) == STRING else count_of(value))


cdef int _strlen(Session s, Request r) except -1:
    if not _open_if_present(s, r, 1):
        return s.reply_null() if r.path.legacy else refuse(NO_KEY)
    _check_legacy_match(r, STRING)
    return _each(s, r, STRING, _length_one)


cdef int _arrlen(Session s, Request r) except -1:
    if not _open_if_present(s, r, 1):
        return s.reply_null() if r.path.legacy else refuse(NO_KEY)
    if r.path.legacy and r.path.count == 0:
        refuse(NO_PATH)
    return _each(s, r, ARRAY, _length_one)


cdef int _objlen(Session s, Request r) except -1:
    if not _open_if_present(s, r, 1):
        return s.reply_null() if r.path.legacy else _refuse_legacy(OBJECT)
    if r.path.legacy and r.path.count == 0:
        return s.reply_null()
    _check_legacy_match(r, OBJECT)
    return _each(s, r, OBJECT, _length_one)


cdef int _keys_one(Session s, Request r, const Match *match, const uint8_t *value) except -1:
    cdef const uint8_t *name = content_of(value).at
    s.reply_array(count_of(value))
    while name < after(value):
        s.reply_bulk(content_of(name))
        name = skip(name, 2)
    return 0


cdef int _objkeys(Session s, Request r) except -1:
    if not _open_if_present(s, r, 1):
        return s.reply_null() if r.path.legacy else refuse(NO_KEY)
    if r.path.legacy and r.path.count == 0:
        return s.reply_null()
    _limit_walk(r)
    return _each(s, r, OBJECT, _keys_one)


cdef int _type_one(Session s, Request r, const Match *match, const uint8_t *value) except -1:
    return s.reply_value(b"integer" if kind_of(value) == NUMBER and is_integer(value) else TYPE_NAMES[kind_of(value)])


cdef int _type(Session s, Request r) except -1:
    if _is_typed(s):
        s.reply_array(1)
    if not _open_if_present(s, r, 1) or (r.path.legacy and r.path.count == 0):
        return s.reply_null()
    return _each(s, r, ANY_KIND, _type_one)


cdef int _reply_resp(Session s, const uint8_t *value) except -1:
    cdef int kind = kind_of(value)
    cdef const uint8_t *at = content_of(value).at
    cdef int64_t number
    if kind == NULL_KIND:
        return s.reply_null()
    if kind == BOOLEAN:
        return s.reply_simple("true") if value[0] == TAG_TRUE else s.reply_simple("false")
    if kind == NUMBER:
        return s.reply_int64(number) if span_to_int64(content_of(value), &number) else s.reply_double(double_of(value, True))
    if kind == STRING:
        return s.reply_bulk(content_of(value))

    if kind == ARRAY:
        s.reply_array(1 + count_of(value))
        s.reply_simple("[")
    else:
        s.reply_array(1 + 2 * count_of(value))
        s.reply_simple("{")
    while at < after(value):
        _reply_resp(s, at)
        at = after(at)
    return 0


cdef int _resp_one(Session s, Request r, const Match *match, const uint8_t *value) except -1:
    return _reply_resp(s, value)


# Returns the number of values nested within this one or, with `depth`, its depth.
cdef int64_t _measure(const uint8_t *value, bint depth) noexcept:
    cdef const uint8_t *at = content_of(value).at
    cdef int64_t inner, result = 0
    while kind_of(value) >= ARRAY and at < after(value):
        checkpoint_quietly(ITEM_WORK)
        at = skip(at, kind_of(value) == OBJECT)
        inner = 1 + _measure(at, depth)
        result = max(result, inner) if depth else result + inner
        at = after(at)
    return result


cdef int _debug_one(Session s, Request r, const Match *match, const uint8_t *value) except -1:
    if span_is(s.argv[1], "MEMORY"):
        return s.reply_int64(after(value) - value)
    if span_is(s.argv[1], "DEPTH"):
        return s.reply_int64(_measure(value, True))
    return s.reply_int64(_measure(value, False) if kind_of(value) >= ARRAY else 1)


cdef int _describe(Session s, Request r) except -1:
    cdef bint resp = s.command.name == "json.resp"
    if not _open_if_present(s, r, 1 if resp else 2):
        if resp or not span_is(s.argv[1], "MEMORY"):
            return s.reply_null()
        return s.reply_int64(0) if r.path.legacy else s.reply_array(0)
    _limit_walk(r)
    return _each(s, r, ANY_KIND, _resp_one) if resp else _each(s, r, ANY_KIND, _debug_one)


cdef int _run_by_name(Session s) except -1:
    return _run(s, <handler_fn> <uintptr_t> HANDLERS[s.command.name])


cdef int _run_get(Session s) except -1:
    return _run(s, _get)


cdef int _register(Registry registry, str names, handler_fn handler) except -1:
    for name in names.split():
        HANDLERS[f"json.{name}"] = <uintptr_t> handler
        registry.add_compiled(f"json.{name}".encode(), <void *> _run_by_name)
    return 0


def install(Registry registry not None):
    """Registers the JSON commands."""
    registry.add_compiled(b"json.get", <void *> _run_get)
    _register(registry, "mget", _mget)
    _register(registry, "set", _set)
    _register(registry, "mset", _mset)
    _register(registry, "merge", _merge)
    _register(registry, "del forget", _delete)
    _register(registry, "clear", _clear)
    _register(registry, "numincrby nummultby", _arithmetic)
    _register(registry, "toggle", _toggle)
    _register(registry, "strappend", _strappend)
    _register(registry, "arrappend", _arrappend)
    _register(registry, "arrinsert", _arrinsert)
    _register(registry, "arrpop", _arrpop)
    _register(registry, "arrtrim", _arrtrim)
    _register(registry, "arrindex", _arrindex)
    _register(registry, "strlen", _strlen)
    _register(registry, "arrlen", _arrlen)
    _register(registry, "objlen", _objlen)
    _register(registry, "objkeys", _objkeys)
    _register(registry, "type", _type)
    _register(registry, "resp debug|memory debug|fields debug|depth", _describe)
