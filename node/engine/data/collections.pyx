"""Collections as the values of entries.

A small collection is a run (run.pyx), stored in its key's entry like a string's bytes. A large one is a separate structure (see
large.pyx) that the entry points to. A structure is changed in place, between begin_edit and end_edit. begin_edit lets snapshots
see the old value, and end_edit updates the slot's byte count. The keyspace owns every stored structure, and frees removed ones in
the background.
"""

from libc.stdint cimport uint8_t
from libc.string cimport memcpy, memmove

from node.engine.memory.alloc cimport BLOCK_BYTES_MAX, SMALL_BYTES_MAX, heap_block_bytes, heap_give, heap_resize, heap_take
from node.engine.structures.database cimport (
    SWEEP_SOON, database_forget_fields, database_note_fields, database_note_stream, database_open_part,
)
from node.engine.data.entries cimport EXPIRY_KEEP, EXPIRY_NONE, begun_anew, count_edit, lift_guard, note_use, require_fit
from node.engine.data.tag_metadata cimport attach_tag_meta, tag_meta_text
from node.engine.memory.entry cimport (
    ENCODING_INT,
    ENCODING_ITEM,
    ENCODING_LARGE,
    ENCODING_OBJECT,
    ENCODING_RAW,
    ENTRY_EDITED,
    ENTRY_INCOMPRESSIBLE,
    ENTRY_SORTED,
    ENTRY_TAGGED,
    TYPE_HASH,
    TYPE_STREAM,
    entry_bytes,
    entry_encoding,
    entry_expiry_ms,
    entry_int64,
    entry_item,
    entry_key,
    entry_mutable_bytes,
    entry_need,
    entry_object,
    entry_run,
    entry_set_int64,
    entry_set_object,
    entry_set_raw_len,
    entry_type,
    entry_value,
    entry_write,
    fits_entry,
    is_inline,
)
from node.engine.structures.recency cimport USE_WRITE
from node.engine.structures.large cimport object_copy, object_count
from node.engine.structures.members cimport Members
from node.engine.structures.reclaim cimport reclaim_object
from node.engine.structures.stream cimport Stream
from node.engine.structures.tags cimport TagMetadata, tag_meta_find, tag_meta_put, tag_meta_remove
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.table cimport Store, Table, table_find, table_insert, table_take_out, word_entry, word_replace
from node.engine.memory.value cimport Value, value_leave, value_pin, value_span


# Allocates a key's next entry, with the bytes of an inline value. The caller passes it to put_new with `word`.
cdef Entry *_new_entry(
    Collections keyspace, Database *opened, Key *key, int type, int encoding, Span value, int64_t expire_ms, uint64_t **word
) except NULL:
    cdef size_t need
    cdef Entry *entry
    if not fits_entry(key.name.len_bytes) or not fits_entry(value.len_bytes):
        raise OverflowError(f"a key of {key.name.len_bytes} and a value of {value.len_bytes} bytes: 4 GiB is the limit of each")
    require_fit(keyspace, opened.number, key, <uint64_t> value.len_bytes, 0)
    word[0] = table_find(&opened.table[key.slot], key.hash, key.name)
    if word[0] != NULL:
        keyspace.before_change(opened, key.slot, word_entry(word[0][0]))
    if expire_ms == EXPIRY_KEEP:
        expire_ms = EXPIRY_NONE if word[0] == NULL else entry_expiry_ms(word_entry(word[0][0]))
    need = entry_need(encoding, expire_ms != EXPIRY_NONE, key.name.len_bytes, value.len_bytes)
    entry = <Entry *> heap_take(keyspace.store.heap, need)
    if entry == NULL:
        raise keyspace.no_memory(need, word[0] != NULL)
    entry_write(entry, type, encoding, key.name, expire_ms, value.len_bytes)
    if value.len_bytes > 0:
        memcpy(entry_mutable_bytes(entry), value.at, <size_t> value.len_bytes)
    return entry


# Takes and gives back the memory that `entry` needs as `key`. A rename that failed half way would lose the value or its tags.
cdef int _require_room(Collections keyspace, Database *source, Entry *entry, Database *target, Key *key) except -1:
    cdef Store *store = &keyspace.store
    cdef Table *table = &target.table[key.slot]
    cdef Py_ssize_t len_bytes = entry_run(entry).len_bytes if is_inline(entry_encoding(entry)) else 0
    cdef size_t need = entry_need(entry_encoding(entry), entry_expiry_ms(entry) != EXPIRY_NONE, key.name.len_bytes, len_bytes)
    cdef Entry *trial = <Entry *> heap_take(store.heap, need)
    cdef uint64_t *word = NULL
    cdef TagMetadata tag_meta, replaced
    cdef bint replaces
    if trial == NULL:
        raise keyspace.no_memory(need, False)
    try:
        database_open_part(store, target, key.name)
        if table_find(table, key.hash, key.name) == NULL:
            entry_write(trial, entry_type(entry), entry_encoding(entry), key.name, EXPIRY_NONE, len_bytes)
            word = table_insert(store, table, key.hash, trial)
            if word == NULL:
                raise MemoryError("no memory to grow a slot's table")
        if entry.flags & ENTRY_TAGGED and tag_meta_find(store, source, entry_key(entry), &tag_meta):
            replaces = tag_meta_find(store, target, key.name, &replaced)
            tag_meta_put(store, target, key.name, &tag_meta)
            if replaces:
                tag_meta_put(store, target, key.name, &replaced)
            else:
                tag_meta_remove(store, target, key.name)
    finally:
        if word != NULL:
            table_take_out(store, table, key.hash, word)
        heap_give(store.heap, trial, need)
    return 0


cdef class Collections(Entries):
    def __cinit__(self):
        self.limits = CollectionLimits(
            hash_run_fields=512,
            hash_run_value_bytes=64,
            set_sorted_members=512,
            set_run_members=128,
            set_run_value_bytes=64,
            zset_run_members=128,
            zset_run_value_bytes=64,
            list_chunk=-2,
            stream_chunk_bytes=4096,
            stream_chunk_entries=100,
            idempotency_duration_s=100,
            idempotency_records=100,
            sketch_sparse_bytes=3000,
            bloom_capacity=100,
            bloom_error_rate=0.01,
            bloom_expansion=2,
            bloom_tightening=0.5,
            bloom_random_seed=True,
            bloom_bytes_max=128 << 20,
            json_bytes_max=64 << 20,
            json_depth_max=128,
        )

    cdef Entry *put_run(self, int database, Key *key, int type, Span run, int64_t expire_ms) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef uint64_t *word = NULL
        cdef Entry *entry = _new_entry(self, opened, key, type, ENCODING_RAW, run, expire_ms, &word)
        return begun_anew(self, opened, self.put_new(opened, key, entry, word), expire_ms)

    cdef Entry *resize_run(self, int database, Key *key, Entry *entry, Py_ssize_t new_len_bytes) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef Table *table = &opened.table[key.slot]
        cdef Py_ssize_t old_len_bytes = entry_run(entry).len_bytes
        cdef size_t need, old_need, spare = 0
        cdef uint64_t *word
        cdef Entry *moved
        cdef uint64_t before
        require_fit(self, database, key, <uint64_t> new_len_bytes, 0)
        self.before_change(opened, key.slot, entry)
        entry.flags &= <uint8_t> ~ENTRY_INCOMPRESSIBLE
        note_use(self, database, key, entry, USE_WRITE)
        if old_len_bytes == new_len_bytes:
            count_edit(self, opened, key, entry, 0)
            return entry
        if not fits_entry(new_len_bytes):
            raise OverflowError(f"a run of {new_len_bytes} bytes: 4 GiB is the limit")
        old_need = entry_bytes(entry)
        need = old_need - <size_t> old_len_bytes + <size_t> new_len_bytes
        before = heap_block_bytes(entry, old_need)
        word = table_find(table, key.hash, key.name)
        if need > SMALL_BYTES_MAX and new_len_bytes > old_len_bytes:
            spare = need // 8
        moved = <Entry *> heap_resize(self.store.heap, entry, old_need, need, spare)
        if moved == NULL:
            raise self.no_memory(need, True)
        entry_set_raw_len(moved, new_len_bytes)
        word_replace(word, moved)
        count_edit(self, opened, key, moved, heap_block_bytes(moved, need) - before)
        return moved

    cdef Entry *cut_run(self, int database, Key *key, Entry *entry, Py_ssize_t offset, Py_ssize_t gone_bytes) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef Table *table = &opened.table[key.slot]
        cdef uint64_t *word = table_find(table, key.hash, key.name)
        cdef Span run = entry_run(entry)
        cdef size_t old_need = entry_bytes(entry), need = old_need - <size_t> gone_bytes
        cdef size_t front = <size_t> (run.at - <const uint8_t *> entry + offset)
        cdef size_t behind = <size_t> (run.len_bytes - offset - gone_bytes)
        cdef uint64_t before = heap_block_bytes(entry, old_need)
        cdef Entry *moved = entry
        cdef Entry *shorter
        self.before_change(opened, key.slot, entry)
        entry.flags &= <uint8_t> ~ENTRY_INCOMPRESSIBLE
        note_use(self, database, key, entry, USE_WRITE)
        if gone_bytes == 0:
            return entry
        if need <= BLOCK_BYTES_MAX and heap_block_bytes(entry, need) != before:
            moved = <Entry *> heap_take(self.store.heap, need)
            if moved == NULL:
                raise self.no_memory(need, True)
            memcpy(moved, entry, front)
        memmove(<uint8_t *> moved + front, <uint8_t *> entry + front + gone_bytes, behind)
        if moved != entry:
            heap_give(self.store.heap, entry, old_need)
        elif need > BLOCK_BYTES_MAX:
            shorter = <Entry *> heap_resize(self.store.heap, entry, old_need, need, 0)
            if shorter != NULL:  # if shrinking fails, keep the larger block
                moved = shorter
        entry_set_raw_len(moved, run.len_bytes - gone_bytes)
        word_replace(word, moved)
        count_edit(self, opened, key, moved, heap_block_bytes(moved, need) - before)
        return moved

    cdef Entry *put_object(self, int database, Key *key, Object *value, int64_t expire_ms) except NULL:
        cdef Database *opened
        cdef uint64_t *word = NULL
        cdef Entry *entry
        try:
            opened = self.open_database(database)
            require_fit(self, database, key, value.used_bytes, value.used_bytes)
            entry = _new_entry(self, opened, key, value.type, ENCODING_OBJECT, span_of(NULL, 0), expire_ms, &word)
        except BaseException:
            self.release_value(value)
            raise
        entry_set_object(entry, value)
        entry = begun_anew(self, opened, self.put_new(opened, key, entry, word), expire_ms)
        if value.type == TYPE_STREAM:
            self.had_streams = True
            if (<Stream *> value).idempotency != NULL:
                self.note_idempotent(opened, key.name)
        if value.type == TYPE_HASH and (<Members *> value).expiry_count > 0:
            if self.on_field_expiry is not None:
                self.on_field_expiry()
            database_note_fields(&self.store, opened, key.name, (<Members *> value).table.root.next_expiry_ms)
        return entry

    cdef int note_idempotent(self, Database *database, Span name) except -1:
        if self.on_idempotency is not None:
            self.on_idempotency()
        return database_note_stream(&self.store, database, name, SWEEP_SOON)

    cdef int begin_edit(self, int database, Key *key, Entry *entry, Edit *edit) except -1:
        cdef Database *opened = self.open_database(database)
        self.before_change(opened, key.slot, entry)
        entry.flags &= <uint8_t> ~ENTRY_INCOMPRESSIBLE
        note_use(self, database, key, entry, USE_WRITE)
        lift_guard(self)  # an edit cannot be undone
        edit.database, edit.key, edit.entry = opened, key[0], entry
        edit.object = <Object *> entry_object(entry)
        edit.before_bytes = edit.object.used_bytes
        return 0

    cdef void end_edit(self, Edit *edit) noexcept:
        edit.key.name = entry_key(edit.entry)
        count_edit(self, edit.database, &edit.key, edit.entry, edit.object.used_bytes - edit.before_bytes)

    cdef Entry *_rename(self, int database, Key *key, int to_database, Key *new_key) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef Entry *entry = self.find(database, key)
        cdef Object *value
        cdef Value *text
        cdef Entry *fresh
        cdef bytes tag_meta
        if entry == NULL:
            raise KeyError(span_bytes(key.name))
        tag_meta = tag_meta_text(self, opened, entry)
        if tag_meta is not None or entry_encoding(entry) == ENCODING_LARGE or entry_encoding(entry) == ENCODING_OBJECT:
            _require_room(self, opened, entry, self.open_database(to_database), new_key)
        if entry_encoding(entry) == ENCODING_LARGE:
            text = entry_value(entry)
            value_pin(text)
            self.before_change(opened, key.slot, entry)
            self.detach_value(opened, key, entry)
            value_leave(&self.store.values, text)
            try:
                fresh = self.put_own(to_database, new_key, text, entry_expiry_ms(entry))
            except BaseException:  # the value has been freed
                self.remove(database, key)
                raise
        elif entry_encoding(entry) != ENCODING_OBJECT:
            fresh = self.put_copy(to_database, new_key, entry)
        else:
            value = <Object *> entry_object(entry)
            self.before_change(opened, key.slot, entry)
            database_forget_fields(&self.store, opened, entry)
            self.detach_value(opened, key, entry)
            try:
                fresh = self.put_object(to_database, new_key, value, entry_expiry_ms(entry))
            except BaseException:  # put_object has freed the structure
                self.remove(database, key)
                raise
        self.remove(database, key)
        if tag_meta is not None:
            attach_tag_meta(self, to_database, new_key, tag_meta)
        return fresh

    cdef Entry *put_copy(self, int database, Key *key, Entry *entry) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef uint64_t *word = NULL
        cdef int encoding = entry_encoding(entry)
        cdef int64_t expiry = entry_expiry_ms(entry)
        cdef Span value = span_of(NULL, 0)
        cdef Entry *fresh
        cdef Object *copied = NULL
        if encoding == ENCODING_OBJECT:
            copied = object_copy(&self.store, <Object *> entry_object(entry))
            if copied == NULL:
                raise MemoryError(f"no memory for a copy of {object_count(<Object *> entry_object(entry))} elements")
            return self.put_object(database, key, copied, expiry)
        if encoding == ENCODING_LARGE:
            fresh = self.put_copied(database, key, value_span(entry_value(entry)), expiry)
            fresh.flags |= entry.flags & ENTRY_EDITED
            entry_value(fresh).client_flags = entry_value(entry).client_flags
            return fresh
        if is_inline(encoding):
            value = entry_run(entry)
        fresh = _new_entry(self, opened, key, entry_type(entry), encoding, value, expiry, &word)
        fresh.flags |= entry.flags & (ENTRY_EDITED | ENTRY_SORTED)
        if encoding == ENCODING_INT:
            entry_set_int64(fresh, entry_int64(entry))
        if encoding == ENCODING_ITEM:
            entry_item(fresh).client_flags = entry_item(entry).client_flags
        return begun_anew(self, opened, self.put_new(opened, key, fresh, word), expiry)

    cdef void release_value(self, Object *value) noexcept:
        reclaim_object(&self.reclaim, value)

    def set_collection_limit(self, name, value):
        """Sets a limit or a default of a data type, by the name of its parameter."""
        if name == "hash-max-listpack-entries":
            self.limits.hash_run_fields = value
        elif name == "hash-max-listpack-value":
            self.limits.hash_run_value_bytes = value
        elif name == "set-max-intset-entries":
            self.limits.set_sorted_members = value
        elif name == "set-max-listpack-entries":
            self.limits.set_run_members = value
        elif name == "set-max-listpack-value":
            self.limits.set_run_value_bytes = value
        elif name == "zset-max-listpack-entries":
            self.limits.zset_run_members = value
        elif name == "zset-max-listpack-value":
            self.limits.zset_run_value_bytes = value
        elif name == "list-max-listpack-size":
            self.limits.list_chunk = value
        elif name == "stream-node-max-bytes":
            self.limits.stream_chunk_bytes = value
        elif name == "stream-node-max-entries":
            self.limits.stream_chunk_entries = value
        elif name == "stream-idmp-duration":
            self.limits.idempotency_duration_s = value
        elif name == "stream-idmp-maxsize":
            self.limits.idempotency_records = value
        elif name == "hll-sparse-max-bytes":
            self.limits.sketch_sparse_bytes = value
        elif name == "bf.bloom-capacity":
            self.limits.bloom_capacity = value
        elif name == "bf.bloom-fp-rate":
            self.limits.bloom_error_rate = float(value)
        elif name == "bf.bloom-expansion":
            self.limits.bloom_expansion = value
        elif name == "bf.bloom-tightening-ratio":
            self.limits.bloom_tightening = float(value)
        elif name == "bf.bloom-use-random-seed":
            self.limits.bloom_random_seed = value
        elif name == "bf.bloom-memory-usage-limit":
            self.limits.bloom_bytes_max = value
        elif name == "json.max-document-size":
            self.limits.json_bytes_max = value
        elif name == "json.max-path-limit":
            self.limits.json_depth_max = value
        else:
            raise ValueError(f"{name} is no limit of a collection")
