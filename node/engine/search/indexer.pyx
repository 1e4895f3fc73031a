"""Keeps search indexes up to date with the keys.

The keyspace reports every key before it changes, whatever the cause. The indexer only marks the key's document then, because the
value may be incomplete. Marked documents are read again after the command, in the background, and at the latest before the next step
of a search. So a search sees all earlier writes. A long text is indexed in steps (revisions.pyx).

The backfill walks the slots and marks the keys that have no document. It runs for a new index, after the database was flushed or
replaced, and again from the slot of a key that could not be indexed for lack of memory.

With tiering, a value that has a document stays in RAM. The backfill stops before such values fill it (tiering/pin_budget.pyx), and
until it can go on, searches report that the index is incomplete. With compression, such a value stays plain.

In cluster mode an index also covers the hidden stages of its database (data/hidden_databases.py). Arriving slots are therefore indexed
before they are served, and shifting a slot between stages costs nothing. A name has one document: that of the served key, else of
the arrived one, else of the arriving one.

The index of a whole database is one of the node's database 0, within that database's key prefix (structures/whole_databases.pyx). Documents
have the stored names, and queries and hits have the clients' names.
"""

from libc.stdint cimport INT64_MAX, uint8_t, uint64_t
from libc.string cimport memcpy, memmove

from node.engine.structures.whole_databases cimport CLOSED_AS_WHOLE, NO_DATABASE, named_database
from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport progress, require_open
from node.engine.structures.database cimport GROUP_SLOTS, Database
from node.engine.structures.sorting cimport key_of_double
from node.engine.search.documents cimport (
    FIELD_GEO,
    FIELD_NUMERIC,
    FIELD_ORDER,
    FIELD_TAG,
    FIELD_VECTOR,
    ORDER_BYTES_MAX,
    PAGE_DOCUMENTS,
    Column,
    Field,
    VectorHandle,
)
from node.engine.search.number_types cimport NUMBER_FLOAT32, as_float32
from node.engine.data.entries cimport SPILL_DONE, Key, KeyIndexer
from node.engine.memory.entry cimport (
    ENTRY_TAGGED, TYPE_HASH, TYPE_JSON, entry_cold, entry_compressed, entry_expiry_ms, entry_key, entry_type, is_cold, is_compressed,
    is_ready,
)
from node.engine.data.evictor cimport EVICT_NOTHING
from node.engine.data.hashes cimport hash_count, hash_get, hash_members
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.memory.scores cimport span_to_double
from node.engine.memory.span cimport span_bytes, span_equal, span_of
from node.engine.memory.table cimport GATHER_MAX, __builtin_prefetch, table_find, table_gather, word_entry, word_is_cold
from node.engine.memory.moves cimport Mover, Progress
from node.engine.search.graphs cimport GraphLoader, save_graph
from node.engine.search.moves cimport borrows_vectors, documents_compact, repoint_vectors
from node.engine.search.revisions cimport REVISION_IDLE
from node.engine.vectors.graph cimport VECTOR_NONE, VectorIndex
from node.engine.vectors.index cimport vector_is_behind, vector_is_finite, vector_work

from node.engine.data.entries import SilentDisk, UnreadableValue
from node.engine.structures.whole_databases import home_of, prefix_of
from node.engine.requests.reply import CommandError

cdef enum:
    RECORD_BYTES_MAX = 1048576  # the limit on one key's indexed tags, text and numbers
    OVERDRAFT_PARTS = 16  # if keys can be evicted, a search may backfill until maxmemory is exceeded by 1/16
    BEHIND_KEYS = 32
    GRAPH_PIECE_BYTES = 8000
    SHARE_DOCUMENTS = 512  # the sample that divides an index among namespaces
    SHARE_PARTS = 8  # it is taken again when this part of the documents has changed
    # Budgets
    AFTER_WRITE_NS = 30000
    THROTTLE_NS = 400000
    BACKGROUND_NS = 100000
    OVERRUN_NS = 5000000  # for the words of one key, before the rest waits for later steps
    # Estimated costs
    KEY_NS = 150
    DOCUMENT_NS = 1500
    FETCH_NS = 100000
    JSON_FIELD_NS = 1500
    TEXT_BYTE_NS = 8
    COMPRESSED_BYTE_NS = 2


cdef inline Span _span(bytes text) except *:
    return span_of(<const char *> text, len(text))


# --- reading a key ----------------------------------------------------------------------------------------

cdef bint _add_point(Span value, Buf *record) except -1:
    cdef double point[2]
    cdef list parts = span_bytes(value).replace(b",", b" ").split() if value.len_bytes <= 128 else []
    if len(parts) != 2 or not span_to_double(_span(parts[1]), &point[0]) or not span_to_double(_span(parts[0]), &point[1]):
        return False
    buf_append(record, point, sizeof(point))
    return -90 <= point[0] <= 90 and -180 <= point[1] <= 180


# Its bytes sort as the number does.
cdef bint _add_ordered_number(double number, Buf *record) except -1:
    cdef uint64_t key = key_of_double(number)
    cdef uint8_t section[9]
    cdef int at
    section[0] = 0xFF
    for at in range(8):
        section[8 - at] = <uint8_t> (key >> 8 * at)
    buf_append(record, section, sizeof(section))
    return True


# All three append to the section of a field, and return 0 for a value that cannot be indexed.
cdef bint _add_value(Field field, Column *column, Span value, Buf *record) except -1:
    cdef VectorHandle handle = VectorHandle(VECTOR_NONE, False)
    cdef double number = 0
    cdef Py_ssize_t before_bytes = record.used_bytes
    if field.kind == FIELD_VECTOR:
        if value.len_bytes != 4 * <Py_ssize_t> field.config.dimensions or not vector_is_finite(value.at, field.config.dimensions):
            return False
        column.floats = value.at
        buf_append(record, &handle, sizeof(VectorHandle))
    elif field.orders_numbers:
        return span_to_double(value, &number) and _add_ordered_number(number, record)
    elif field.kind == FIELD_ORDER:  # folding shortens a text to a third at most
        text = b"\xff" + field.sort_text(span_bytes(span_of(value.at, min(value.len_bytes, 4 * ORDER_BYTES_MAX))))
        buf_append(record, <const char *> text, min(len(text), <Py_ssize_t> ORDER_BYTES_MAX))
    elif record.used_bytes + value.len_bytes > RECORD_BYTES_MAX:
        return False
    elif field.kind == FIELD_NUMERIC:
        if not span_to_double(value, &number):
            return False
        buf_append(record, &number, sizeof(double))
    elif field.kind == FIELD_GEO:
        return _add_point(value, record)
    else:
        field.write_terms(record, value, field.separator)
        if field.marks_presence and record.used_bytes == before_bytes:
            buf_append(record, b"\xff", 1)
    return True


# `held` keeps the objects alive that column.floats points into.
cdef bint _add_hash_field(Index index, Entry *entry, Field field, Column *column, Buf *record, list held) except -1:
    cdef uint8_t digits[24]
    cdef Span value
    if not hash_get(index.keyspace, entry, column.identifier, &value, digits):
        return True
    column.floats_stay = value.at != &digits[0]
    # A small hash may have stored the bytes as an integer.
    if field.kind == FIELD_VECTOR and (field.number_type != NUMBER_FLOAT32 or not column.floats_stay):
        floats = as_float32(value, field.number_type, field.config.dimensions)
        held.append(floats)
        value = _span(floats)
    return _add_value(field, column, value, record)


cdef bint _add_json_field(Index index, int database, bytes name, Field field, Column *column, Buf *record, list held) except -1:
    cdef double number
    if field.kind == FIELD_VECTOR:
        floats = field.reader.vector(index.keyspace, database, name)
        if not floats:
            return floats is None or field.reader.text(index.keyspace, database, name) == b"null"
        held.append(floats)
        return _add_value(field, column, _span(floats), record)
    for value in field.reader.scalars(index.keyspace, database, name) or ():
        if (field.kind == FIELD_TAG or field.kind == FIELD_ORDER) and (value is True or value is False):
            value = b"true" if value else b"false"
        if field.orders_numbers and type(value) is float:
            return _add_ordered_number(value, record)
        if field.kind == FIELD_NUMERIC and type(value) is float and record.used_bytes < RECORD_BYTES_MAX:
            number = value
            buf_append(record, &number, sizeof(double))
        elif field.kind != FIELD_NUMERIC and type(value) is bytes:
            if not _add_value(field, column, _span(value), record):
                return False
            if field.kind == FIELD_ORDER:  # the first value decides
                break
        elif value is not None:
            return False
    return True


# A path that gives null or an empty array has no value, but is not missing. If a record has such fields, 64 bits between
# its offsets and its first section name them.
cdef int _mark_null_fields(Index index, int database, bytes name, Buf *record) except -1:
    cdef uint32_t *offsets = <uint32_t *> record.data
    cdef uint64_t null_fields = 0
    cdef Field field
    cdef int at
    for at, field in enumerate(index.fields):
        if field.marks_presence and offsets[at] == offsets[at + 1] and field.reader.scalars(index.keyspace, database, name) is not None:
            null_fields |= <uint64_t> 1 << at
    if null_fields == 0:
        return 0
    cdef size_t header_bytes = offsets[0], section_bytes = record.used_bytes - offsets[0]
    buf_append(record, &null_fields, sizeof(null_fields))
    memmove(record.data + header_bytes + sizeof(null_fields), record.data + header_bytes, section_bytes)
    memcpy(record.data + header_bytes, &null_fields, sizeof(null_fields))
    for at in range(len(index.fields) + 1):
        (<uint32_t *> record.data)[at] += sizeof(null_fields)
    return 0


# Updates the document with the key's current values. 0: a value cannot be indexed.
cdef bint _read_key(Index index, Document *document, int database, Entry *entry, int64_t *budget_ns) except -1:
    cdef Documents documents = index.documents
    cdef Buf record = Buf(NULL, 0, 0)
    cdef int64_t expiry_ms
    cdef bint good, fields_expire, applying = index.keyspace.applying
    cdef bytes name = span_bytes(entry_key(entry)) if index.key_type == TYPE_JSON else None
    cdef list held = []
    cdef int at
    index.keyspace.applying = True  # index expired fields too: each search checks the expiry at its own time
    try:
        buf_reserve(&record, 4 * (documents.column_count + 1) + 256)
        record.used_bytes = 4 * (documents.column_count + 1)
        (<uint32_t *> record.data)[0] = <uint32_t> record.used_bytes
        for at in range(documents.column_count):
            if name is None:
                good = _add_hash_field(index, entry, index.fields[at], &documents.columns[at], &record, held)
            else:
                good = _add_json_field(index, database, name, index.fields[at], &documents.columns[at], &record, held)
                budget_ns[0] -= JSON_FIELD_NS
            if not good:
                return False
            (<uint32_t *> record.data)[at + 1] = <uint32_t> record.used_bytes
        if name is not None:
            _mark_null_fields(index, database, name, &record)
        index.queued_vector |= documents.put(document, <uint32_t *> record.data, budget_ns)
    except CommandError:  # a JSON path selects too many values
        return False
    finally:
        index.keyspace.applying = applying
        budget_ns[0] -= TEXT_BYTE_NS * record.used_bytes
        buf_free(&record)
    expiry_ms = INT64_MAX if entry_expiry_ms(entry) == -1 else entry_expiry_ms(entry)
    fields_expire = name is None and hash_members(entry) != NULL and hash_members(entry).expiry_count > 0
    documents.set_lifetime(document, expiry_ms, entry.flags & ENTRY_TAGGED != 0, fields_expire)
    return True


cdef Entry *_stored(Index index, int database, Span name) noexcept:
    cdef Key key
    cdef uint64_t *word
    if index.keyspace.databases[database] == NULL:
        return NULL
    key = index.keyspace.locate(name)
    word = table_find(&index.keyspace.databases[database].table[key.slot], key.hash, name)
    return word_entry(word[0]) if word != NULL and entry_type(word_entry(word[0])) == index.key_type else NULL


# Reads a value that a prefetch has left cold. If that fails again, the tier logs the reason.
# Raises CommandError if the disk does not answer, so that the backfill comes back for the key.
cdef int _fetch(Index index, int database, Span name) except -1:
    cdef Key key = index.keyspace.locate(name)
    cdef bint applying = index.keyspace.applying
    cdef void *session = progress.session
    cdef int64_t work_left = progress.work_left
    progress.session, progress.work_left = NULL, INT64_MAX  # a checkpoint could stop the command in the middle of a document
    index.keyspace.applying = True  # no key may be deleted while its document is being read
    try:
        index.keyspace.find(database, &key)
    except SilentDisk as error:
        raise CommandError(error.args[0]) from None
    except UnreadableValue:
        index.failures += 1
    finally:
        progress.session, progress.work_left = session, work_left
        index.keyspace.applying = applying
    return 0


cdef Entry *_made_plain(Index index, int database, const Document *document, Entry *entry) except NULL:
    cdef Key key = index.keyspace.locate(entry_key(document.name))
    return index.keyspace.compressor.read(database, &key, entry, NULL)


# Returns the entry of the document's key, and sets its stage. NULL: the key does not exist.
cdef Entry *_key_of(Index index, const Document *document, int *stage) noexcept:
    cdef Entry *entry = NULL
    stage[0] = -1
    while entry == NULL and stage[0] + 1 < _stage_count(index):
        stage[0] += 1
        entry = _stored(index, _stage_number(index, stage[0]), entry_key(document.name))
    return entry


cdef inline int64_t _pending_count(Documents documents) noexcept:
    return documents.changed_count + (documents.revision.stage != REVISION_IDLE)


# Continues the revision, if there is one. It may exceed the budget by `overrun_ns`.
cdef int _revise(Index index, int64_t overrun_ns, int64_t *budget_ns) except -1:
    cdef int64_t given_ns = max(budget_ns[0], overrun_ns), left_ns = given_ns
    cdef Document *failed = NULL if index.documents.revision.stage == REVISION_IDLE else index.documents.revise(&left_ns)
    budget_ns[0] -= given_ns - left_ns
    if failed != NULL:
        _backfill_from(index, failed.slot)
        index.documents.remove(failed, budget_ns)
        raise MemoryError("no memory for the words of a search index")
    return 0


# Reads marked documents. 0: the budget was spent before all were read.
cdef bint _read_changed(Index index, int64_t *budget_ns) except -1:
    cdef Documents documents = index.documents
    cdef Document *document
    cdef Entry *entry
    cdef int stage
    cdef bint is_read
    while _pending_count(documents) > 0:
        if budget_ns[0] <= 0:
            return False
        if documents.revision.stage != REVISION_IDLE:
            _revise(index, 0, budget_ns)
            continue
        budget_ns[0] -= DOCUMENT_NS
        document = documents.take_changed()
        entry = _key_of(index, document, &stage)
        if entry != NULL and (is_cold(entry) or _awaits_room(index, document)):  # only the backfill waits for the disk, or for memory
            _backfill_from(index, document.slot)
            entry = NULL
        try:
            if entry != NULL and is_compressed(entry):
                budget_ns[0] -= DOCUMENT_NS + COMPRESSED_BYTE_NS * entry_compressed(entry).len_bytes
                entry = _made_plain(index, _stage_number(index, stage), document, entry)
            is_read = entry != NULL and _read_key(index, document, _stage_number(index, stage), entry, budget_ns)
        except BaseException:
            _backfill_from(index, document.slot)
            documents.remove(document, budget_ns)
            raise
        if not is_read:
            index.failures += entry != NULL
            documents.remove(document, budget_ns)
        _revise(index, OVERRUN_NS, budget_ns)
    return True


# --- finding keys -----------------------------------------------------------------------------------------

cdef inline int _stage_count(Index index) noexcept:
    return index.keyspace.database_count // index.keyspace.shown_count


# Returns the database number of a stage. The stages, in order of precedence, hold the served, arrived and arriving keys.
cdef inline int _stage_number(Index index, int stage) noexcept:
    return index.database + (0 if stage == 0 else _stage_count(index) - stage) * index.keyspace.shown_count


cdef inline bint _indexes_database(Index index, int number) noexcept:
    return index.documents is not None and number % index.keyspace.shown_count == index.database


cdef inline bint _is_whole(Engine engine, int number) noexcept:
    if <size_t> number >= sizeof(engine.closed_spread):  # so high a database cannot be spread
        return number < engine.layout_count
    return engine.closed_spread[number] == CLOSED_AS_WHOLE


cdef bint _covers(Index index, Entry *entry) noexcept:
    cdef Span *prefixes = <Span *> index.prefix_spans.data
    cdef Span name = entry_key(entry)
    cdef size_t at
    if entry_type(entry) == index.key_type:
        for at in range(<size_t> index.prefix_spans.used_bytes // sizeof(Span)):
            if span_equal(span_of(name.at, min(name.len_bytes, prefixes[at].len_bytes)), prefixes[at]):
                # The keys of whole databases lie among those of database 0. Only a prefix that names one includes it.
                if named_database(name) in (NO_DATABASE, named_database(prefixes[at])) or index.database or not index.keyspace.cluster:
                    return True
                if not _is_whole(index.engine, named_database(name)):
                    return True
    return False


# Whether `_covers` can hold for a key of this FlushScope.
cdef bint _may_cover(Index index, object scope) except -1:
    cdef Span *prefixes = <Span *> index.prefix_spans.data
    cdef size_t at
    for at in range(<size_t> index.prefix_spans.used_bytes // sizeof(Span)):
        if scope.covers(named_database(prefixes[at])):
            return True
        if named_database(prefixes[at]) == NO_DATABASE:
            for whole in scope.wholes:
                if index.database or not index.keyspace.cluster or not _is_whole(index.engine, whole):
                    return True
    return False


cdef void _backfill_from(Index index, uint32_t slot) noexcept:
    if slot <= index.backfill_slot:
        index.backfill_slot, index.backfill_stage, index.backfill_position = slot, 0, 0


# Marks the keys of one bucket and advances `position`. Returns how many keys it saw, or -1 if memory was refused for some.
cdef int _mark_bucket(Index index, int number, uint32_t slot, uint32_t *position, bint only_new) noexcept:
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t count, at
    cdef Entry *entry
    cdef bint marked = True
    if index.keyspace.count_in_slot(number, slot) == 0:
        position[0] = 0
        return 0
    count = table_gather(&index.keyspace.databases[number].table[slot], position[0], words, GATHER_MAX, position)
    count = min(count, <uint32_t> GATHER_MAX)
    for at in range(count):
        __builtin_prefetch(word_entry(words[at]))
    for at in range(count):
        entry = word_entry(words[at])
        if _covers(index, entry) and not (only_new and (is_cold(entry) or index.documents.find(entry_key(entry)) != NULL)):
            marked &= index.documents.mark_changed(entry_key(entry), slot)
    if not marked:
        _backfill_from(index, slot)
    return <int> count if marked else -1


# Brings back the values of the backfill's next bucket that went to disk before the index existed. 0: they are still being read.
# Raises CommandError if the bucket's values do not fit.
cdef bint _warm_bucket(Index index, int number, int64_t *budget_ns) except -1:
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t slot = index.backfill_slot, count = 0, at, after
    cdef int64_t wanted_bytes = 0
    cdef list names = []
    cdef Entry *entry
    cdef bytes name
    if index.keyspace.count_in_slot(number, slot) > 0:
        count = table_gather(&index.keyspace.databases[number].table[slot], index.backfill_position, words, GATHER_MAX, &after)
    for at in range(min(count, <uint32_t> GATHER_MAX)):
        entry = word_entry(words[at])
        if word_is_cold(words[at]) and _covers(index, entry):
            names.append(span_bytes(entry_key(entry)))
            wanted_bytes += entry_cold(entry).record_bytes
        elif _covers(index, entry) and index.documents.find(entry_key(entry)) == NULL:
            wanted_bytes += <int64_t> index.keyspace.entry_held_bytes(entry)
    if wanted_bytes > 0 and index.prefetch is None:
        allowed = (<object> index.keyspace.tier).may_pin(wanted_bytes, index.pinned_bytes)
        if allowed is None:
            budget_ns[0] -= FETCH_NS
            return False
        if not allowed:
            raise CommandError(
                "OOM the index is incomplete: its values must stay in RAM, and do not fit. Raise 'maxmemory', or drop the index"
            )
        index.pinned_bytes += wanted_bytes
    if names:
        if index.prefetch is None or not index.prefetch.includes(number, names):
            index.prefetch = (<object> index.keyspace.tier).prefetch(number, names)
        budget_ns[0] -= FETCH_NS
        if not index.prefetch.advance():
            return False
    index.prefetch = None
    for name in names:
        _fetch(index, number, span_of(<const char *> name, len(name)))
    return True


cdef bint _is_group_empty(Index index, uint32_t group) noexcept:
    cdef Database *database
    cdef int stage
    for stage in range(_stage_count(index)):
        database = index.keyspace.databases[_stage_number(index, stage)]
        if database != NULL and database.group_count[group] > 0:
            return False
    return True


cdef int _open(Index index) except -1:
    if index.documents is None:
        index.documents = Documents(index.keyspace, index.fields, index.stop_words, index.stem)
    return 0


# 1: the backfill is complete, and all keys have been read.
cdef bint _backfill(Index index, int64_t *budget_ns) except -1:
    cdef int number, seen
    while _read_changed(index, budget_ns):
        if index.backfill_slot == SLOT_COUNT:
            return True
        if budget_ns[0] <= 0:
            break
        if 0 <= index.home != <int> index.backfill_slot:  # no other slot has keys of a whole database
            index.backfill_slot = index.home if <int> index.backfill_slot < index.home else SLOT_COUNT
            continue
        if index.home < 0 and index.backfill_slot % GROUP_SLOTS == 0 and _is_group_empty(index, index.backfill_slot // GROUP_SLOTS):
            index.backfill_slot, index.backfill_stage, index.backfill_position = index.backfill_slot + GROUP_SLOTS, 0, 0
            continue
        number = _stage_number(index, index.backfill_stage)
        if index.keyspace.tier is not None and not _warm_bucket(index, number, budget_ns):
            continue
        seen = _mark_bucket(index, number, index.backfill_slot, &index.backfill_position, True)
        if seen < 0:
            raise MemoryError("no memory for a document of a search index")
        budget_ns[0] -= 15 + KEY_NS * seen
        if index.backfill_position == 0:
            index.backfill_stage = (index.backfill_stage + 1) % _stage_count(index)
            index.backfill_slot += index.backfill_stage == 0
    return False


# From 0 to 1. A whole database has only one slot, so its progress is the part of that slot's keys that has documents.
cdef double _backfill_progress(Index index) noexcept:
    if index.home < 0 or index.backfill_slot == SLOT_COUNT:
        return <double> index.backfill_slot / SLOT_COUNT
    return min(<double> index.documents.count / (index.keyspace.count_in_slot(0, index.home) + 1), 0.99)


# Returns the bytes by which maxmemory is exceeded. A replica ignores the limit, as it does for keys. But if the backfill may make
# compressed values plain, they could take several times the limit, so it goes only a little further than its primary.
cdef int64_t _excess_bytes(Engine engine) noexcept:
    cdef int64_t limit_bytes = engine.evictor.limit_bytes
    if engine.keyspace.replica_mode:
        if engine.keyspace.reclaim.compressed.saved_bytes <= engine.keyspace.reclaim.compressed.short_saved_bytes:
            return 0
        limit_bytes += 2 * limit_bytes // OVERDRAFT_PARTS
    return 0 if limit_bytes == 0 else <int64_t> engine.keyspace.wanted_bytes() - limit_bytes


# An indexed value stays plain and in RAM. Where memory is short, a write such as HDEL must not get ahead of the backfill.
cdef bint _awaits_room(Index index, const Document *document) noexcept:
    cdef Keyspace keyspace = index.keyspace
    cdef int64_t limit_bytes
    if document.slot <= index.backfill_slot or (keyspace.compressor is None and keyspace.tier is None):
        return False
    limit_bytes = (<_Indexer> keyspace.indexer).engine.evictor.limit_bytes
    return 0 < limit_bytes + limit_bytes // OVERDRAFT_PARTS < <int64_t> keyspace.wanted_bytes()


cdef bint _may_backfill_for_client(Engine engine) noexcept:
    cdef bint gets_room = engine.evictor.policy != EVICT_NOTHING or (engine.keyspace.tier is not None and engine.keyspace.tier.has_room())
    gets_room |= engine.keyspace.compressor is not None and not engine.evictor.is_exhausted
    return _excess_bytes(engine) <= (engine.evictor.limit_bytes // OVERDRAFT_PARTS if gets_room else 0)


# Links vectors into their graphs. 1: there are more.
cdef bint _link(Documents documents, bint only_if_behind, int64_t *budget_ns) noexcept:
    cdef VectorIndex *vectors
    cdef int field
    for field in range(documents.column_count):
        vectors = documents.columns[field].vectors
        if vectors != NULL and (not only_if_behind or vector_is_behind(vectors)) and vector_work(vectors, budget_ns):
            return True
    return False


# Returns the part of the index for each namespace's number. A document weighs as much as the values that it indexes.
cdef dict _shares(Index index):
    cdef Documents documents = index.documents
    cdef int64_t at, place_count = <int64_t> documents.page_count * PAGE_DOCUMENTS
    cdef int64_t step = max(documents.count // SHARE_DOCUMENTS, <int64_t> 1)
    cdef uint64_t draw = documents.version
    cdef Document *document
    cdef Key key
    cdef dict weights = {}
    if index.shares is not None:
        namespaces, version, change_count = index.shares_basis
        if namespaces is index.keyspace.namespaces and 0 <= documents.version - version <= change_count:
            return index.shares
    at = 0
    while at < place_count:
        if documents.pages[at // PAGE_DOCUMENTS].used >> at % PAGE_DOCUMENTS & 1:
            document = &documents.pages[at // PAGE_DOCUMENTS].documents[at % PAGE_DOCUMENTS]
            if document.record != NULL:
                key = index.keyspace.locate(entry_key(document.name))
                number = index.keyspace.namespaces.number_of(index.database, &key)
                weights[number] = weights.get(number, 0) + document.record[documents.column_count]
        draw = draw * 6364136223846793005ULL + 1442695040888963407ULL  # a fixed step could match the rhythm of the writers
        at += 1 + <int64_t> ((draw >> 33) % <uint64_t> (2 * step - 1))
    total = sum(weights.values())
    index.shares = {number: weight / total for number, weight in weights.items()}
    index.shares_basis = (index.keyspace.namespaces, documents.version, documents.count // SHARE_PARTS)
    return index.shares


cdef class _Indexer(KeyIndexer):
    cdef Engine engine
    cdef Index first
    cdef Index turn  # background work continues with this index; None: with the first
    cdef Documents condemned
    cdef uint64_t _condemned_bytes
    cdef bint marked  # a key was marked since the last catch_up

    cdef uint64_t used_bytes(self) noexcept:
        cdef uint64_t total = self._condemned_bytes
        cdef Index index = self.first
        while index is not None:
            if index.documents is not None:
                total += index.documents.used_bytes()
            index = index.next
        return total

    cdef uint64_t condemned_bytes(self) noexcept:
        return self._condemned_bytes

    cdef dict bytes_by_namespace(self):
        cdef Index index = self.first
        cdef dict found = {}
        while index is not None:
            for number, share in () if index.documents is None else _shares(index).items():
                found[index.database, number] = found.get((index.database, number), 0) + int(share * index.documents.used_bytes())
            index = index.next
        return found

    cdef void key_changes(self, Database *database, uint32_t slot, Entry *entry) noexcept:
        cdef Index index
        if entry_type(entry) != TYPE_HASH and entry_type(entry) != TYPE_JSON:
            return
        index = self.first
        while index is not None:
            if _covers(index, entry) and _indexes_database(index, database.number):
                self.marked = True
                if not index.documents.mark_changed(entry_key(entry), slot):
                    _backfill_from(index, slot)
            index = index.next

    cdef bint covers(self, int database, Entry *entry) noexcept:
        cdef Index index = self.first
        while index is not None:
            if database % index.keyspace.shown_count == index.database and _covers(index, entry):
                # A value that the backfill has yet to reach may move, or a new index would pin all of the RAM at once.
                if index.backfill_slot == SLOT_COUNT or (index.documents is not None and index.documents.find(entry_key(entry)) != NULL):
                    return True
            index = index.next
        return False

    cdef void database_changes(self, int number) noexcept:
        cdef Index index = self.first
        while index is not None and number < self.engine.keyspace.database_count:  # higher ones were set aside before
            if _indexes_database(index, number):
                self.condemn(index)
            index = index.next

    cdef int keys_flushed(self, int number, object scope) except -1:
        cdef Index index = self.first
        while index is not None:
            if _indexes_database(index, number) and _may_cover(index, scope):
                self.condemn(index)
            index = index.next
        return 0

    cdef void slot_shifted(self, int source, int target, uint32_t slot) noexcept:
        cdef Index index = self.first
        cdef uint32_t position = 0
        cdef int stage, filled
        while index is not None:
            if _indexes_database(index, source) != _indexes_database(index, target):
                self.condemn(index)
            elif _indexes_database(index, target):
                if slot == index.backfill_slot:
                    _backfill_from(index, slot)
                filled = 0
                for stage in range(_stage_count(index)):
                    filled += index.keyspace.count_in_slot(_stage_number(index, stage), slot) > 0
                while filled > 1:  # rare: a name may be in two stages, and their precedence may have changed
                    _mark_bucket(index, target, slot, &position, False)
                    if position == 0:
                        break
            index = index.next

    cdef bint compact(self, Mover *mover, uint32_t *number, Progress *position) noexcept:
        cdef Index index = self.first
        cdef uint32_t at = 0
        while index is not None:
            if at == number[0]:
                if index.documents is not None and documents_compact(index.documents, mover, position):
                    return True
                number[0] += 1
                position[0] = Progress(0, 0, 0, 0, 0)
            at += 1
            index = index.next
        return False

    cdef void hash_moved(self, Database *database, Entry *entry) noexcept:
        cdef Index index = self.first
        cdef Document *document
        cdef int stage
        while index is not None:
            if _indexes_database(index, database.number) and _covers(index, entry) and borrows_vectors(index.documents):
                document = index.documents.find(entry_key(entry))
                if document != NULL and is_ready(entry) and _key_of(index, document, &stage) == entry:
                    repoint_vectors(index.documents, document, entry)
            index = index.next

    cdef void condemn(self, Index index) noexcept:
        if index.documents is not None:
            self._condemned_bytes += index.documents.used_bytes()
            index.documents.next_condemned = self.condemned
            self.condemned = index.documents
            index.documents = None
        index.prefetch, index.pinned_bytes, index.shares = None, 0, None
        _backfill_from(index, 0)

    cdef bint catch_up(self, bint may_throttle) except -1:
        cdef int64_t budget_ns = AFTER_WRITE_NS, throttle_ns = THROTTLE_NS
        cdef Index index
        if not self.marked:
            return False
        self.marked = False
        index = self.first
        while index is not None:
            if index.documents is not None and _pending_count(index.documents) > 0:
                index.queued_vector = False
                if budget_ns < -OVERRUN_NS // 2:  # a long text; the other indexes read it in the background
                    return True
                budget_ns = max(budget_ns, 1)  # at least one key for each index, so that none falls behind
                try:
                    _read_changed(index, &budget_ns)
                except (MemoryError, CommandError):  # the write has succeeded; the backfill comes back for the key
                    return True
                if index.queued_vector and may_throttle and not index.keyspace.applying and throttle_ns > 0 and not index.graph_loaders:
                    _link(index.documents, True, &throttle_ns)
            index = index.next
        return True

    cpdef bint work_some(self) except -1:
        cdef int64_t budget_ns = BACKGROUND_NS
        cdef Documents documents = self.condemned
        cdef Index index, start
        if documents is not None:
            self._condemned_bytes -= documents.used_bytes()
            if not documents.free_some(&budget_ns):
                self.condemned = documents.next_condemned
                documents.next_condemned = None
            self._condemned_bytes += documents.used_bytes()
            return True
        if self.first is None:
            self.engine.keyspace.indexer = None
            return False
        index = start = self.first if self.turn is None else self.turn
        while True:
            self.turn = self.first if index.next is None else index.next
            if self.work_on(index, &budget_ns) or budget_ns <= 0:
                return True
            index = self.turn
            if index is start:
                return False

    def is_behind(self):
        cdef Index index = self.first
        while index is not None and (index.documents is None or index.documents.changed_count < BEHIND_KEYS):
            index = index.next
        return index is not None

    cdef bint work_on(self, Index index, int64_t *budget_ns) except -1:
        try:
            _open(index)
            if not _read_changed(index, budget_ns):
                return True
            if index.backfill_slot < SLOT_COUNT:
                if _excess_bytes(self.engine) <= 0:
                    _backfill(index, budget_ns)
                    return True
                if self.engine.evictor.make_room():
                    return True
        except (MemoryError, CommandError):  # the next background step retries; until then searches report the error
            return False
        if self.engine.loading:  # the snapshot may bring the links
            return False
        if index.graph_loaders:
            try:
                if (<GraphLoader> index.graph_loaders[0]).load_some(index.documents, budget_ns):
                    return True
            except MemoryError:  # linking needs less memory
                pass
            del index.graph_loaders[0]
            return True
        return _link(index.documents, False, budget_ns)


cdef bint _has_graph(Index index, int field) except -1:
    return (<Field> index.fields[field]).kind == FIELD_VECTOR and (<Field> index.fields[field]).config.m > 0


# Returns the fields, followed by a FIELD_ORDER for each that is sortable.
cdef tuple _with_orders(tuple fields):
    cdef list orders = []
    cdef Field field, order
    for field in fields:
        if field.sortable and field.kind <= FIELD_NUMERIC:
            order = Field("ORDER", field.identifier, field.reader)
            order.sorts_folded, order.orders_numbers = field.sorts_folded, field.kind == FIELD_NUMERIC
            field.order_field = len(fields) + len(orders)
            orders.append(order)
    return (*fields, *orders)


cdef class Index:
    def __cinit__(
        self,
        Engine engine not None,
        int database,
        bint whole,
        bint json,
        tuple prefixes not None,
        tuple fields not None,
        frozenset stop_words,
        stem,
    ):
        cdef _Indexer indexer = engine.keyspace.indexer
        cdef Span span
        if not whole and not 0 <= database < engine.keyspace.shown_count:
            raise CommandError("ERR DB index is out of range")
        self.engine = engine
        self.keyspace = engine.keyspace
        self.database = 0 if whole else database
        self.key_prefix = prefix_of(database) if whole else b""
        self.home = home_of(database) if whole else -1
        self.key_type = TYPE_JSON if json else TYPE_HASH
        self.fields = _with_orders(fields)
        self.prefixes = tuple([self.key_prefix + prefix for prefix in prefixes])
        self.stop_words = stop_words
        self.stem = stem
        self.graph_loaders = []
        for prefix in self.prefixes:
            span = _span(prefix)
            buf_append(&self.prefix_spans, &span, sizeof(Span))
        require_open()
        _open(self)
        if indexer is None:
            indexer = _Indexer()
            indexer.engine = engine
            self.keyspace.indexer = indexer
        self.next = indexer.first
        indexer.first = self

    def __dealloc__(self):
        buf_free(&self.prefix_spans)

    def drop(self):
        cdef _Indexer indexer = self.keyspace.indexer
        cdef Index before
        if self.dropped:
            return
        require_open()
        self.dropped = True
        self.graph_loaders = []
        indexer.condemn(self)
        indexer.turn = None
        if self.keyspace.tier is not None:
            (<object> self.keyspace.tier).values_unpinned()
        if indexer.first is self:
            indexer.first = self.next
        else:
            before = indexer.first
            while before.next is not self:
                before = before.next
            before.next = self.next
        self.next = None

    def has_type(self, bytes name not None):
        name = self.key_prefix + name
        return _stored(self, self.database, _span(name)) != NULL

    def backfill_some(self):
        cdef int64_t budget_ns = BACKGROUND_NS
        # INFO also comes here during a halt, when a key may be half written and a search holds pointers to documents.
        if not self.dropped and not progress.halted and _may_backfill_for_client(self.engine):
            try:
                self.make_current(False, &budget_ns)
            except CommandError:  # the disk does not answer, or RAM is short. The figures show that the backfill is incomplete
                return

    def graph_piece(self, int field, uint32_t id):
        cdef Buf out = Buf(NULL, 0, 0)
        if self.documents is None or not _has_graph(self, field):
            return b"", None
        try:
            more = save_graph(self.documents, field, &id, &out, GRAPH_PIECE_BYTES)
            return span_bytes(span_of(out.data, out.used_bytes)), id if more else None
        finally:
            buf_free(&out)

    def take_graph(self, field, list pieces not None):
        if 0 <= field < len(self.fields) and _has_graph(self, field):
            self.graph_loaders = [each for each in self.graph_loaders if (<GraphLoader> each).field != field]
            self.graph_loaders.append(GraphLoader(field, pieces))

    def statistics(self):
        cdef Documents documents = self.documents
        cdef int64_t count
        cdef uint32_t slot
        if documents is None:
            return 0, 0, self.failures, 0, 0.0, 0, 0
        count = documents.count
        for slot in range(0 if documents.slot_counts == NULL else SLOT_COUNT):
            if documents.slot_counts[slot] > 0 and not serves_slot(self.engine, slot):
                count -= documents.slot_counts[slot]
        return (
            count,
            documents.value_count,
            self.failures,
            documents.used_bytes(),
            _backfill_progress(self),
            _pending_count(documents),
            0 if documents.vocabulary is None else documents.vocabulary.term_count,
        )

    cdef bint make_current(self, bint partial, int64_t *budget_ns) except -1:
        if self.dropped:
            raise CommandError("ERR the index was dropped during the search")
        _open(self)
        if partial or self.backfill_slot == SLOT_COUNT:
            return _read_changed(self, budget_ns)
        while self.keyspace.tier is not None and _excess_bytes(self.engine) > 0 and budget_ns[0] > 0:
            budget_ns[0] -= FETCH_NS  # other values make room for those that the backfill has brought in
            if self.keyspace.tier.spill() != SPILL_DONE:
                break
        if not _may_backfill_for_client(self.engine):
            raise CommandError("OOM the index is incomplete, and used memory > 'maxmemory': raise maxmemory or delete keys")
        return _backfill(self, budget_ns)

    cdef Entry *stored(self, int database, Span name) noexcept:
        cdef Entry *entry = _stored(self, database, name)
        return NULL if entry == NULL or not is_ready(entry) else entry  # a cold or compressed value is not indexed yet

    cdef bint hides_keys(self) noexcept:
        cdef int stage
        for stage in range(1, _stage_count(self)):
            if self.keyspace.count(_stage_number(self, stage)) > 0:
                return True
        return False

    cdef bint serves_all(self) noexcept:
        cdef uint32_t slot
        for slot in range(0 if self.documents.slot_counts == NULL else SLOT_COUNT):
            if self.documents.slot_counts[slot] > 0 and not serves_slot(self.engine, slot):
                return False
        return not self.hides_keys()

    cdef bint is_live(self, const Document *document) noexcept:
        cdef Entry *entry = self.stored(self.database, entry_key(document.name))
        return (
            entry != NULL
            and not self.keyspace.is_over(self.keyspace.databases[self.database], entry)
            and (not document.fields_expire or hash_count(self.keyspace, entry) > 0)
        )
