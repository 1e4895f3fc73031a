"""The entries of all databases: lookup, storage, expiry and removal.

A key's slot is its CRC16 in cluster mode, and otherwise 14 bits of its keyed hash. Each slot has a 32-byte table (table.pyx). A
database is an array of these tables, allocated at first use. So a slot's key count and size are known at once, and a slot can be
walked, moved or cleared on its own.

Expiry. The caller sets `now_ms`, and an entry has expired when now_ms > its expiry. `find` deletes an expired entry and
propagates a DEL, so replicas do not depend on their own clocks. A replica hides expired entries and waits for that DEL.

Changes. Every change calls before_change, which passes the old entry to the snapshots that still need it (snapshot.pyx), and
stamps the current epoch. reclaim.pyx frees replaced and removed entries.

Refusals. A copy that does not lead is sealed (node/replication/data_set.py): only its primary's stream may add, change or remove a
key. In `replica_mode` no key is expired or evicted either. A caller that forgets to ask gets ForbiddenChange, and the key stays.

This class stores strings. Subclasses add collections (collections.pyx) and whole-database operations (keyspace.pyx). At run time
they are one object, so the split costs nothing.
"""

from libc.stdint cimport INT64_MAX
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset

from cpython.bytes cimport PyBytes_AS_STRING

from node.engine.memory.checkpoints cimport require_open
from node.engine.memory.alloc cimport SMALL_BYTES_MAX, Heap, heap_block_bytes, heap_delete, heap_give, heap_new, heap_resize, heap_take
from node.engine.structures.compressed cimport compressed_plain_bytes, count_compressed
from node.engine.structures.whole_databases cimport NO_DATABASE, may_name_database, named_database
from node.engine.structures.database cimport (
    GROUP_SLOTS,
    database_count_expiries,
    database_count_key,
    database_forget_fields,
    database_has_parts,
    database_new,
    database_open_part,
)
from node.engine.memory.entry cimport (
    ENCODING_INT,
    ENCODING_ITEM,
    ENCODING_LARGE,
    ENCODING_OBJECT,
    ENCODING_RAW,
    ENTRY_EDITED,
    ENTRY_HAS_EXPIRY,
    ENTRY_INCOMPRESSIBLE,
    ENTRY_TAGGED,
    TYPE_STRING,
    entry_bytes,
    entry_cold,
    entry_encoding,
    entry_expiry_ms,
    entry_item,
    entry_key,
    entry_mutable_bytes,
    entry_need,
    entry_object,
    entry_recency,
    entry_set_expiry_ms,
    entry_set_int64,
    entry_set_object,
    entry_set_raw_len,
    entry_set_recency,
    entry_string,
    entry_type,
    entry_value,
    entry_word_offset,
    entry_write,
    fits_entry,
    is_cold,
    is_compressed,
    is_ready,
)
from node.engine.memory.hashing cimport SLOT_COUNT, hash_key_of, hash_span, slot_of_span
from node.engine.structures.large cimport object_free_some
from node.engine.structures.recency cimport USE_READ, USE_TTL, USE_WRITE, heat_begin, heat_free, heat_set_clock
from node.engine.structures.reclaim cimport reclaim_all, reclaim_database, reclaim_entry, reclaim_pinned_bytes
from node.engine.structures.tags cimport TAG_META_GONE, TagMetadata, tag_meta_find, tag_meta_remove, tag_meta_state, tags_free
from node.engine.structures.tier_space cimport tier_leave, tier_retain
from node.engine.memory.span cimport span_bytes, span_of, span_to_int64
from node.engine.memory.table cimport (
    table_find,
    table_insert,
    table_note_expiry,
    table_take_out,
    word_entry,
    word_has_expiry,
    word_replace,
)
from node.engine.memory.long_copy cimport copy_long, zero_long
from node.engine.memory.value cimport (
    VALUE_BYTES_MIN,
    value_bytes,
    value_held_bytes,
    value_leave,
    value_new,
    value_resize,
    value_store,
    value_unpin,
    values_free_some,
)

cdef enum:
    APPEND_SPARE_BYTES_MAX = 1048576
    COPY_BYTES_MAX = 32 << 20  # more than any string on disk


class UnreadableValue(Exception):
    """A value cannot be read from the tiering file.

    Attributes:
        reply: the client's error.
        changes: `Entries.changes` before the key was deleted for it.
    """

    def __init__(self, bytes reply, changes):
        super().__init__(reply.decode())
        self.reply = reply
        self.changes = changes


class SilentDisk(UnreadableValue):
    """The disk has not answered in time. The value may be readable later."""


class DoesNotFit(MemoryError):
    """A write is refused before its first change. Its argument is the client's error, as bytes."""


class ForbiddenChange(RuntimeError):
    """A bug has tried to change a copy that only its primary may change."""


cdef int _refuse(str what) except -1:
    raise ForbiddenChange(f"this copy may not {what} a key by itself")


cdef inline bint _forbids_changes(Entries entries) noexcept:
    return entries.is_sealed and not entries.applying


cdef class WriteGuard:
    cdef int judge(self, int database, Key *key, int64_t size_bytes, int64_t held_bytes) except -1:
        return 0


cdef class EntryObserver:
    cdef int entry_changes(self, Database *database, uint32_t slot, Entry *entry) except -1:
        raise NotImplementedError("an observer says what it does with an entry that changes")

    cdef int keys_flushed(self, Database *database, Database *flushed, object scope) except -1:
        raise NotImplementedError("an observer says what it does with flushed keys")


cdef class KeyIndexer:
    """The interface, with the behaviour of an indexer that has no index."""

    cdef uint64_t used_bytes(self) noexcept:
        return 0

    cdef uint64_t condemned_bytes(self) noexcept:
        return 0

    cdef void key_changes(self, Database *database, uint32_t slot, Entry *entry) noexcept:
        pass

    cdef void database_changes(self, int number) noexcept:
        pass

    cdef int keys_flushed(self, int number, object scope) except -1:
        return 0

    cdef void slot_shifted(self, int source, int target, uint32_t slot) noexcept:
        pass

    cdef bint catch_up(self, bint may_throttle) except -1:
        return False

    cdef bint compact(self, Mover *mover, uint32_t *number, Progress *progress) noexcept:
        return False

    cdef void hash_moved(self, Database *database, Entry *entry) noexcept:
        pass

    cpdef bint work_some(self) except -1:
        return False

    cdef bint covers(self, int database, Entry *entry) noexcept:
        return False

    cdef dict bytes_by_namespace(self):
        return {}

    def is_behind(self):
        return False


cdef class BaseTier:
    """The interface, with the behaviour of a tier that keeps everything in RAM."""

    cdef Entry *fetch(self, Entries entries, int database, Key *key, Entry **copy) except? NULL:
        return entries.find_key(database, key)

    cdef Entry *read_copy(self, Entries entries, Entry *cold) except NULL:
        raise NotImplementedError("only a tier with a disk has cold entries")

    cdef bint parks(self, object session, object command) except -1:
        return False

    cdef int read_ahead(self, int database, Key *key, object command) except -1:
        return 0

    cdef int loaded(self, Entries entries, int database, Key *key) except -1:
        return 0

    cdef int spill(self) except -1:
        return SPILL_IMPOSSIBLE

    cdef bint has_room(self) noexcept:
        return False

    cdef bint is_overfull(self) noexcept:
        return False

    cdef object cold_values(self, Entries entries, bint all_slots):
        return None

    cdef int serve(self) except -1:
        return 0

    cdef int after_turn(self) except -1:
        return 0


cdef class BaseCompressor:
    """The interface, with the behaviour of a compressor that compresses nothing."""

    cdef Entry *read(self, int database, Key *key, Entry *entry, Entry **copy) except NULL:
        raise NotImplementedError("only a compressor with a library has compressed entries")

    cdef Entry *plain_copy(self, const Entry *entry) except NULL:
        raise NotImplementedError("only a compressor with a library has compressed entries")

    cdef int make_room(self, int64_t target_bytes, Urgency urgency) except -1:
        return SPILL_IMPOSSIBLE

    cdef int keep_up(self, Urgency urgency) except -1:
        return SPILL_IMPOSSIBLE

    cdef int loaded(self, int database, Key *key) except -1:
        return 0

    cdef void written(self, int database, const Key *key, Entry *entry) noexcept:
        pass

    cdef void database_changes(self, int number, int whole) noexcept:
        pass


cdef class BaseNamespaces:
    """The interface, with the behaviour of a node without namespaces."""

    cdef int number_of(self, int database, const Key *key) noexcept:
        return 0

    cdef void read(self, int database, const Key *key, bint hit) noexcept:
        pass

    cdef void replaced(self, int database, const Key *key, Entry *old, Entry *fresh, int why) noexcept:
        pass

    cdef void resized(self, int database, const Key *key, int64_t grown_bytes) noexcept:
        pass

    cdef void written(self, int database, const Key *key, const Entry *entry) noexcept:
        pass

    cdef void database_changes(self, int number) noexcept:
        pass

    cdef int slot_shifted(self, int source, int target, uint32_t slot) except -1:
        return 0

    cdef int policy_changed(self) except -1:
        return 0

    cdef int make_room(self) except -1:
        return 0

    cdef bint evict_one(self) except -1:
        return False

    cdef bytes admit(self, object session, object command):
        return None

    cdef bytes refusal(self, object session, object command, bint is_full):
        return None

    cdef bytes declared_refusal(self, object session):
        return None

    cdef bytes value_refusal(self, int database, const Key *key, int64_t size_bytes, int64_t grown_bytes, int64_t held_bytes):
        return None

    cdef int end_write(self, object session, bint ends_request) except -1:
        return 0

    cdef bint has_given_ttl(self, int database, const Key *key, int64_t expiry_ms) noexcept:
        return False


cdef class BaseForecast:
    """The interface, with the behaviour of a forecast that follows no key."""

    cdef void read(self, int database, const Key *key, Entry *entry) noexcept:
        pass

    cdef void used(self, int database, const Key *key, Entry *entry, Use use, bint counts) noexcept:
        pass

    cdef void written(self, int database, const Key *key, Entry *entry) noexcept:
        pass

    cdef void removed(self, int database, const Key *key, Entry *entry, int why) noexcept:
        pass

    cdef void database_changes(self, int number) noexcept:
        pass

    cdef int slot_shifted(self, int source, int target, uint32_t slot) except -1:
        return 0


cdef inline bint _is_sampled(Entries entries, const Key *key) noexcept:
    return entries.forecast is not None and <uint32_t> key.hash < entries.forecast.sampled_below


cdef inline bint _compressor_follows(Entries entries) noexcept:
    return entries.compressor is not None and entries.compressor.follows_writes


cdef inline Entry *_live_entry(Entries entries, int database, Key *key) except? NULL:
    cdef Database *opened = entries.databases[database]
    cdef uint64_t *word
    cdef Entry *entry
    cdef bint has_expired

    if opened == NULL:
        return NULL

    word = table_find(&opened.table[key.slot], key.hash, key.name)
    if word == NULL:
        return NULL

    entry = word_entry(word[0])
    has_expired = word_has_expiry(word[0]) and entries.is_expired(entry)
    if has_expired or (entry.flags & ENTRY_TAGGED and entries.is_over(opened, entry)):
        if not entries.replica_mode and not entries.keeps_expired:
            entries.announce_gone(opened, entry, GONE_EXPIRED)
            entries.drop(opened, key, word, GONE_EXPIRED)
            entries.expired += 1
        return NULL
    return entry


# On failure, it frees the entry that was to go there.
cdef int _open_part(Entries entries, Database *database, Span name, Entry *fresh) except -1:
    try:
        database_open_part(&entries.store, database, name)
    except MemoryError:
        reclaim_entry(&entries.reclaim, fresh)
        raise
    return 0


# Whether the block of a string also fits a new one with this encoding and size. Small blocks come in steps of 8 bytes.
cdef inline bint _has_same_block(const Entry *entry, int encoding, bint has_expiry, size_t need_bytes) noexcept:
    if entry.kind != (TYPE_STRING | encoding << 4) or has_expiry != (entry.flags & ENTRY_HAS_EXPIRY != 0):
        return False

    cdef size_t old_bytes = entry_bytes(entry)
    if need_bytes == old_bytes:
        return True
    return need_bytes <= SMALL_BYTES_MAX and old_bytes <= SMALL_BYTES_MAX and (need_bytes + 7) >> 3 == (old_bytes + 7) >> 3


# resize_string for a key that is missing, or holds an integer.
cdef Entry *_resize_into_new(Entries entries, Database *database, Key *key, Entry *entry, Py_ssize_t len_bytes) except NULL:
    cdef uint8_t scratch[24]
    cdef uint64_t *word = NULL
    cdef Span old = span_of(NULL, 0)
    cdef int64_t expiry_ms = EXPIRY_NONE
    if entry != NULL:
        word = table_find(&database.table[key.slot], key.hash, key.name)
        entries.before_change(database, key.slot, entry)
        old = entry_string(entry, scratch)
        expiry_ms = entry_expiry_ms(entry)

    cdef size_t need = entry_need(ENCODING_RAW, expiry_ms != EXPIRY_NONE, key.name.len_bytes, len_bytes)
    cdef Entry *fresh = <Entry *> heap_take(entries.store.heap, need)
    if fresh == NULL:
        raise entries.no_memory(need, word != NULL)
    entry_write(fresh, TYPE_STRING, ENCODING_RAW, key.name, expiry_ms, len_bytes)

    cdef Py_ssize_t kept_bytes = min(old.len_bytes, len_bytes)
    if kept_bytes > 0:
        memcpy(entry_mutable_bytes(fresh), old.at, <size_t> kept_bytes)
    memset(entry_mutable_bytes(fresh) + kept_bytes, 0, <size_t> (len_bytes - kept_bytes))
    fresh.flags |= ENTRY_EDITED
    return entries.put_new(database, key, fresh, word)


# Counts a hit or a miss.
cdef inline Entry *_counted(Entries entries, int database, Key *key, Entry *entry, bint touches) except? NULL:
    if is_reported(entries, key):
        Entries.report_read(entries, database, key, entry)
    if entry != NULL:
        entries.hits += 1
        if touches:
            note_use(entries, database, key, entry, USE_READ)
        return entry

    entries.misses += 1
    if entries.on_missed is not None:
        entries.on_missed(database, span_bytes(key.name))
    return NULL


cdef class Entries:
    def __cinit__(
        self, *, bint cluster=False, int databases=16, int hidden=0, bytes hash_key=b"\0" * 16, int64_t clock_ms=0, effects=None
    ):
        if databases < 1 or databases > 65536:
            raise ValueError(f"databases is {databases}, it must be 1 to 65536")

        self.shown_count = databases
        databases += hidden
        if len(hash_key) != 16:
            raise ValueError(f"hash key is {len(hash_key)} bytes, it must be 16")

        self.store.heap = heap_new()
        self.store.values.heap = self.store.heap
        self.reclaim.store = &self.store
        self.store.hash_key = hash_key_of(<const uint8_t *> PyBytes_AS_STRING(hash_key))

        self.databases = <Database **> calloc(2 * <size_t> databases, sizeof(Database *))
        if self.databases == NULL:
            raise MemoryError("no memory for the list of databases")

        self.database_count = databases
        self.cluster = cluster
        self.effects = effects
        self.observers = []

        self.heat.log_factor = 10
        self.heat.decay_minutes = 1
        self.heat.random_state = self.store.hash_key.second | 1
        self.set_clock_ms(clock_ms)

    def __dealloc__(self):
        cdef int number
        if self.databases != NULL:
            for number in range(2 * self.database_count):
                if self.databases[number] != NULL:
                    reclaim_database(&self.reclaim, self.databases[number])
            reclaim_all(&self.reclaim)
            free(self.databases)

        tier_leave(self.reclaim.tier_space)
        heat_free(&self.heat)
        tags_free(&self.tags)
        if self.store.heap != NULL:
            values_free_some(&self.store.values, <size_t> -1)
            heap_delete(self.store.heap)

    cpdef int set_clock_ms(self, int64_t now_ms) except -1:
        require_open()
        self.now_ms = now_ms
        heat_set_clock(&self.heat, now_ms)
        return 0

    cdef int check_database(self, int number) except -1:
        if number < 0 or number >= self.database_count:
            raise IndexError(f"database {number}: there are {self.database_count}")
        return 0

    cdef Database *open_database(self, int number) except NULL:
        cdef Database *database = self.databases[number]
        if database == NULL:
            database = database_new(number)
            if database == NULL:
                raise MemoryError(f"no memory for database {number}")
            self.databases[number] = database
        return database

    # --- finding -------------------------------------------------------------------------------------

    cdef Key locate(self, Span name) noexcept:
        cdef Key key
        key.name = name
        key.hash = hash_span(&self.store.hash_key, name)
        if self.cluster or (may_name_database(name) and named_database(name) != NO_DATABASE):
            key.slot = slot_of_span(name)
        else:
            key.slot = <uint32_t> (key.hash & (SLOT_COUNT - 1))
        return key

    cdef bint is_expired(self, Entry *entry) noexcept:
        return entry.flags & ENTRY_HAS_EXPIRY and entry_expiry_ms(entry) < self.now_ms and not self.applying

    cdef bint is_over(self, Database *database, Entry *entry) noexcept:
        cdef TagMetadata tag_meta
        if self.is_expired(entry):
            return True
        return (
            entry.flags & ENTRY_TAGGED != 0
            and not self.applying
            and tag_meta_find(&self.store, database, entry_key(entry), &tag_meta)
            and tag_meta_state(&self.tags, &tag_meta, self.now_ms) == TAG_META_GONE
        )

    cdef void remove_tag_meta(self, Database *database, Entry *entry) noexcept:
        tag_meta_remove(&self.store, database, entry_key(entry))
        entry.flags &= <uint8_t> ~ENTRY_TAGGED

    cdef Entry *find(self, int database, Key *key) except? NULL:
        cdef Entry *entry = _live_entry(self, database, key)
        if entry == NULL or is_ready(entry):
            return entry
        if is_cold(entry):
            return self.tier.fetch(self, database, key, NULL)
        return self.compressor.read(database, key, entry, NULL)

    cdef Entry *find_key(self, int database, Key *key) except? NULL:
        return _live_entry(self, database, key)

    cdef Entry *read(self, int database, Key *key) except? NULL:
        return _counted(self, database, key, Entries.find(self, database, key), True)

    cdef Entry *read_stored(self, int database, Key *key, bint touches) except? NULL:
        cdef Entry *entry = _live_entry(self, database, key)
        if entry != NULL and is_cold(entry):
            entry = self.tier.fetch(self, database, key, NULL)
        return _counted(self, database, key, entry, touches)

    cdef Entry *peek(self, int database, Key *key) except? NULL:
        return _counted(self, database, key, self.find(database, key), False)

    cdef Entry *peek_key(self, int database, Key *key) except? NULL:
        return _counted(self, database, key, self.find_key(database, key), False)

    cdef Entry *read_briefly(self, int database, Key *key, bint touches, Entry **copy) except? NULL:
        cdef Entry *entry = _live_entry(self, database, key)
        copy[0] = NULL
        if entry != NULL and not is_ready(entry):
            if is_compressed(entry):
                return self.compressor.read(database, key, _counted(self, database, key, entry, touches), copy)
            entry = self.tier.fetch(self, database, key, copy)

        if copy[0] != NULL:
            _counted(self, database, key, _live_entry(self, database, key), touches)
            return entry
        return _counted(self, database, key, entry, touches)

    # It frees a large value now, because the background does not run before the command ends.
    cdef void free_copy(self, Entry *copy) noexcept:
        cdef int64_t budget = INT64_MAX
        if entry_encoding(copy) == ENCODING_OBJECT:
            object_free_some(&self.store, <Object *> entry_object(copy), &budget)
            heap_give(self.store.heap, copy, entry_bytes(copy))
        else:
            reclaim_entry(&self.reclaim, copy)
            values_free_some(&self.store.values, COPY_BYTES_MAX)

    # --- changing ------------------------------------------------------------------------------------

    cdef int before_change(self, Database *database, uint32_t slot, Entry *entry) except -1:
        if _forbids_changes(self):
            _refuse("change")

        self.changes += 1
        if self.indexer is not None:
            self.indexer.key_changes(database, slot, entry)
        if entry.epoch != self.epoch:
            if len(self.observers) > 0:
                self.show_observers(database, slot, entry)
            entry.epoch = self.epoch
        return 0

    # Returns the exception for a failed allocation. `counted`: before_change was called, so its change count is undone.
    cdef object no_memory(self, size_t need_bytes, bint counted):
        if counted:
            self.changes -= 1
        return MemoryError(f"no memory for an entry of {need_bytes} bytes")

    cdef int show_observers(self, Database *database, uint32_t slot, Entry *entry) except -1:
        cdef EntryObserver observer
        for observer in self.observers:
            if entry.epoch < observer.epoch:
                observer.entry_changes(database, slot, entry)
        return 0

    cdef void account_expiry(self, Database *database, Key *key, int64_t when_ms) noexcept:
        cdef uint32_t group = key.slot // GROUP_SLOTS
        cdef int64_t bound = when_ms if when_ms > 0 else 1
        table_note_expiry(&database.table[key.slot], key.hash, bound)
        if database.group_expiry_ms[group] == 0 or bound < database.group_expiry_ms[group]:
            database.group_expiry_ms[group] = bound

    # Removes an entry from its table and frees it.
    cdef int drop(self, Database *database, Key *key, uint64_t *word, int why) except -1:
        cdef Entry *entry = word_entry(word[0])
        cdef Table *table = &database.table[key.slot]
        self.before_change(database, key.slot, entry)

        if entry.flags & ENTRY_HAS_EXPIRY:
            database_count_expiries(database, key.slot, -1)
        if entry.flags & ENTRY_TAGGED:
            self.remove_tag_meta(database, entry)

        if is_reported(self, key):
            self.report_replaced(database, key, entry, NULL, why)
        if why == GONE_DELETED:  # an expiry is no change of the write that has met it
            lift_guard(self)

        database_forget_fields(&self.store, database, entry)
        if database_has_parts(database):
            database_count_key(&self.store, database, key.slot, entry, NULL)

        table.used_bytes -= self.entry_held_bytes(entry)
        table_take_out(&self.store, table, key.hash, word)
        database.count -= 1
        database.group_count[key.slot // GROUP_SLOTS] -= 1
        reclaim_entry(&self.reclaim, entry)
        return 0

    # The memory that an entry and its value use.
    cdef uint64_t entry_held_bytes(self, Entry *entry) noexcept:
        cdef uint64_t held_bytes = heap_block_bytes(entry, entry_bytes(entry))
        if entry_encoding(entry) == ENCODING_OBJECT:
            held_bytes += (<Object *> entry_object(entry)).used_bytes
        elif entry_encoding(entry) == ENCODING_LARGE:
            held_bytes += value_held_bytes(entry_value(entry))
        return held_bytes

    cdef uint64_t entry_size_bytes(self, Entry *entry) noexcept:
        if is_ready(entry):
            return Entries.entry_held_bytes(self, entry)
        if is_cold(entry):
            return Entries.entry_held_bytes(self, entry) + entry_cold(entry).record_bytes
        return <uint64_t> compressed_plain_bytes(entry)

    cdef int announce_gone(self, Database *database, Entry *entry, int why) except -1:
        if self.replica_mode:
            _refuse("expire or evict")
        if self.on_gone is not None:
            self.on_gone(database.number, span_bytes(entry_key(entry)), why)
        if self.effects is not None and self.effects.active:
            self.effects.begin(database.number, 2)
            self.effects.arg_word(b"DEL")
            self.effects.arg(entry_key(entry))
        return 0

    # Inserts a finished entry. If `word` is not NULL, it replaces that entry, for which the caller has called before_change. On
    # failure, `fresh` is freed.
    cdef Entry *put_new(self, Database *database, Key *key, Entry *fresh, uint64_t *word) except NULL:
        cdef Table *table = &database.table[key.slot]
        cdef Entry *old
        cdef int why = GONE_DELETED
        if word == NULL:
            if _forbids_changes(self):
                reclaim_entry(&self.reclaim, fresh)
                _refuse("add")
            if may_name_database(key.name):
                _open_part(self, database, key.name, fresh)
            if table_insert(&self.store, table, key.hash, fresh) == NULL:
                reclaim_entry(&self.reclaim, fresh)
                raise MemoryError("no memory to grow a slot's table")

            self.changes += 1
            database.count += 1
            database.group_count[key.slot // GROUP_SLOTS] += 1
            if database_has_parts(database):
                database_count_key(&self.store, database, key.slot, NULL, fresh)

            heat_begin(&self.heat, fresh, key.hash, database.count)
            self.used_hash = key.hash
            if is_reported(self, key):
                self.report_replaced(database, key, NULL, fresh, GONE_DELETED)
            if self.on_new is not None:
                self.on_new(database.number, span_bytes(key.name))
        else:
            old = word_entry(word[0])
            note_use(self, database.number, key, old, USE_WRITE)
            entry_set_recency(fresh, entry_recency(old))
            if self.is_expired(old) and entry_expiry_ms(fresh) != entry_expiry_ms(old):  # SET does not look the key up first
                self.expired += 1
                why = GONE_EXPIRED
                if self.on_gone is not None:
                    self.on_gone(database.number, span_bytes(key.name), GONE_EXPIRED)
                if self.on_new is not None:
                    self.on_new(database.number, span_bytes(key.name))
            elif entry_type(old) != entry_type(fresh) and self.on_retyped is not None:
                self.on_retyped(database.number, span_bytes(key.name))

            fresh.flags |= old.flags & ENTRY_TAGGED
            if old.flags & ENTRY_HAS_EXPIRY:
                database_count_expiries(database, key.slot, -1)

            word_replace(word, fresh)
            if is_reported(self, key):
                self.report_replaced(database, key, old, fresh, why)
            database_forget_fields(&self.store, database, old)
            if database_has_parts(database):
                database_count_key(&self.store, database, key.slot, old, fresh)

            table.used_bytes -= self.entry_held_bytes(old)
            reclaim_entry(&self.reclaim, old)

        table.used_bytes += self.entry_held_bytes(fresh)
        lift_guard(self)
        fresh.epoch = self.epoch
        if self.indexer is not None:
            self.indexer.key_changes(database, key.slot, fresh)

        if fresh.flags & ENTRY_HAS_EXPIRY:
            database_count_expiries(database, key.slot, 1)
            self.account_expiry(database, key, entry_expiry_ms(fresh))
        return fresh

    cdef Entry *put_string(self, int database, Key *key, Span value, int64_t expire_ms) except NULL:
        cdef int64_t number = 0
        if value.len_bytes <= 20 and span_to_int64(value, &number):
            return self.put_inline(database, key, ENCODING_INT, value, number, expire_ms)
        return self.put_inline(database, key, ENCODING_RAW, value, 0, expire_ms)

    cdef Entry *put_raw(self, int database, Key *key, Span value, int64_t expire_ms) except NULL:
        return self.put_inline(database, key, ENCODING_RAW, value, 0, expire_ms)

    cdef Entry *put_int64(self, int database, Key *key, int64_t value, int64_t expire_ms) except NULL:
        return self.put_inline(database, key, ENCODING_INT, span_of(NULL, 0), value, expire_ms)

    cdef Entry *put_inline(self, int database, Key *key, int encoding, Span value, int64_t number, int64_t expire_ms) except NULL:
        cdef Database *opened = self.databases[database] if self.databases[database] != NULL else self.open_database(database)
        cdef uint64_t *word = table_find(&opened.table[key.slot], key.hash, key.name)
        cdef Entry *entry = NULL
        cdef size_t need
        cdef int64_t expiry = expire_ms

        if value.len_bytes >= VALUE_BYTES_MIN:
            return self.put_copied(database, key, value, expire_ms)
        if not fits_entry(key.name.len_bytes):
            raise OverflowError(f"a key of {key.name.len_bytes} bytes: 4 GiB is the limit")

        if word != NULL:
            entry = word_entry(word[0])
            self.before_change(opened, key.slot, entry)
            if expire_ms == EXPIRY_KEEP:
                expiry = entry_expiry_ms(entry)
        elif expire_ms == EXPIRY_KEEP:
            expiry = EXPIRY_NONE

        need = entry_need(encoding, expiry != EXPIRY_NONE, key.name.len_bytes, value.len_bytes)
        if word != NULL and _has_same_block(entry, encoding, expiry != EXPIRY_NONE, need) and not self.is_expired(entry):
            if encoding == ENCODING_INT:
                entry_set_int64(entry, number)
            else:
                entry_set_raw_len(entry, value.len_bytes)
                memcpy(entry_mutable_bytes(entry), value.at, <size_t> value.len_bytes)
                entry.flags &= <uint8_t> ~(ENTRY_EDITED | ENTRY_INCOMPRESSIBLE)

            note_use(self, database, key, entry, USE_WRITE)
            if expiry != EXPIRY_NONE and expire_ms != EXPIRY_KEEP:
                entry_set_expiry_ms(entry, expiry)
                self.account_expiry(opened, key, expiry)
            count_edit(self, opened, key, entry, 0)
            return begun_anew(self, opened, entry, expire_ms)

        entry = <Entry *> heap_take(self.store.heap, need)
        if entry == NULL:
            raise self.no_memory(need, word != NULL)

        entry_write(entry, TYPE_STRING, encoding, key.name, expiry, value.len_bytes)
        if encoding == ENCODING_INT:
            entry_set_int64(entry, number)
        elif value.len_bytes > 0:
            memcpy(entry_mutable_bytes(entry), value.at, <size_t> value.len_bytes)
        return begun_anew(self, opened, self.put_new(opened, key, entry, word), expire_ms)

    cdef Entry *resize_string(self, int database, Key *key, Entry *entry, Py_ssize_t new_len_bytes) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef Table *table = &opened.table[key.slot]
        cdef uint64_t *word
        cdef uint8_t scratch[24]
        cdef Span old
        cdef size_t need, old_need, spare = 0
        cdef Entry *moved
        cdef uint64_t before, grown_bytes = 0

        if not fits_entry(key.name.len_bytes) or not fits_entry(new_len_bytes):
            raise OverflowError(f"a key of {key.name.len_bytes} and a value of {new_len_bytes} bytes: 4 GiB is the limit of each")
        require_fit(self, database, key, <uint64_t> new_len_bytes, 0)

        if new_len_bytes >= VALUE_BYTES_MIN or (entry != NULL and entry_encoding(entry) == ENCODING_LARGE):
            return self.resize_value(opened, key, entry, new_len_bytes)
        if entry == NULL or entry_encoding(entry) == ENCODING_INT:
            return _resize_into_new(self, opened, key, entry, new_len_bytes)

        self.before_change(opened, key.slot, entry)
        old = entry_string(entry, scratch)
        entry.flags = <uint8_t> (entry.flags & ~ENTRY_INCOMPRESSIBLE | ENTRY_EDITED)
        if entry_encoding(entry) == ENCODING_ITEM:
            entry_item(entry).cas = 0
        note_use(self, database, key, entry, USE_WRITE)

        if old.len_bytes != new_len_bytes:
            word = table_find(table, key.hash, key.name)
            old_need = entry_bytes(entry)
            need = old_need - <size_t> old.len_bytes + <size_t> new_len_bytes
            if new_len_bytes > old.len_bytes and need > SMALL_BYTES_MAX and old_need > SMALL_BYTES_MAX:
                spare = <size_t> new_len_bytes // 2  # a string that grows is likely to grow again

            before = heap_block_bytes(entry, old_need)
            moved = <Entry *> heap_resize(self.store.heap, entry, old_need, need, spare)
            if moved == NULL:
                raise self.no_memory(need, True)

            entry = moved
            entry_set_raw_len(entry, new_len_bytes)
            grown_bytes = heap_block_bytes(entry, need) - before
            word_replace(word, entry)
            if new_len_bytes > old.len_bytes:
                memset(entry_mutable_bytes(entry) + old.len_bytes, 0, <size_t> (new_len_bytes - old.len_bytes))

        count_edit(self, opened, key, entry, grown_bytes)
        return entry

    cdef Entry *put_blank(self, int database, Key *key, Py_ssize_t len_bytes) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef uint64_t *word = table_find(&opened.table[key.slot], key.hash, key.name)
        cdef size_t need
        cdef Entry *entry

        if len_bytes >= VALUE_BYTES_MIN:
            return self.put_own(database, key, self.new_value(len_bytes), EXPIRY_NONE)
        if not fits_entry(key.name.len_bytes) or not fits_entry(len_bytes):
            raise OverflowError(f"a key of {key.name.len_bytes} and a value of {len_bytes} bytes: 4 GiB is the limit of each")

        if word != NULL:
            self.before_change(opened, key.slot, word_entry(word[0]))

        need = entry_need(ENCODING_RAW, False, key.name.len_bytes, len_bytes)
        entry = <Entry *> heap_take(self.store.heap, need)
        if entry == NULL:
            raise self.no_memory(need, word != NULL)

        entry_write(entry, TYPE_STRING, ENCODING_RAW, key.name, EXPIRY_NONE, len_bytes)
        entry.flags |= ENTRY_EDITED
        return begun_anew(self, opened, self.put_new(opened, key, entry, word), EXPIRY_NONE)

    # --- large strings (value.pyx) -------------------------------------------------------------------

    # Allocates an uninitialized value. The caller holds its pin.
    cdef Value *new_value(self, Py_ssize_t len_bytes) except NULL:
        cdef Value *value
        if not fits_entry(len_bytes):
            raise OverflowError(f"a value of {len_bytes} bytes: 4 GiB is the limit")

        value = value_new(&self.store.values, <size_t> len_bytes, <size_t> len_bytes)
        if value == NULL:
            raise MemoryError(f"no memory for a value of {len_bytes} bytes")
        value.len_bytes = <size_t> len_bytes
        return value

    cdef Entry *put_value(self, int database, Key *key, Value *value, int64_t expire_ms) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef uint64_t *word = table_find(&opened.table[key.slot], key.hash, key.name)
        cdef int64_t expiry = expire_ms
        cdef size_t need
        cdef Entry *entry

        if not fits_entry(key.name.len_bytes) or not fits_entry(<Py_ssize_t> value.len_bytes):
            raise OverflowError(f"a key of {key.name.len_bytes} and a value of {value.len_bytes} bytes: 4 GiB is the limit of each")
        require_fit(self, database, key, value.len_bytes, 0)

        if word != NULL:
            self.before_change(opened, key.slot, word_entry(word[0]))
        if expire_ms == EXPIRY_KEEP:
            expiry = EXPIRY_NONE if word == NULL else entry_expiry_ms(word_entry(word[0]))

        need = entry_need(ENCODING_LARGE, expiry != EXPIRY_NONE, key.name.len_bytes, 0)
        entry = <Entry *> heap_take(self.store.heap, need)
        if entry == NULL:
            raise self.no_memory(need, word != NULL)

        entry_write(entry, TYPE_STRING, ENCODING_LARGE, key.name, expiry, 0)
        entry_set_object(entry, value)
        value_store(&self.store.values, value)
        return begun_anew(self, opened, self.put_new(opened, key, entry, word), expire_ms)

    # Like put_value, but also releases the caller's pin.
    cdef Entry *put_own(self, int database, Key *key, Value *value, int64_t expire_ms) except NULL:
        try:
            return self.put_value(database, key, value, expire_ms)
        finally:
            value_unpin(&self.store.values, value)

    cdef Entry *put_copied(self, int database, Key *key, Span text, int64_t expire_ms) except NULL:
        cdef Value *value = self.new_value(text.len_bytes)
        copy_long(value_bytes(value), text.at, <size_t> text.len_bytes)
        return self.put_own(database, key, value, expire_ms)

    # resize_string for a string that is or becomes large.
    cdef Entry *resize_value(self, Database *database, Key *key, Entry *entry, Py_ssize_t new_len_bytes) except NULL:
        cdef uint8_t scratch[24]
        cdef Span old = span_of(NULL, 0)
        cdef size_t len_bytes = <size_t> new_len_bytes, room_bytes = len_bytes, kept_bytes
        cdef Value *value
        cdef Value *moved
        cdef bint shared
        cdef uint64_t before

        if entry != NULL:
            old = entry_string(entry, scratch)
        kept_bytes = min(<size_t> old.len_bytes, len_bytes)

        if entry == NULL or entry_encoding(entry) != ENCODING_LARGE:
            value = self.new_value(new_len_bytes)
            if kept_bytes > 0:
                memcpy(value_bytes(value), old.at, kept_bytes)
            zero_long(value_bytes(value) + kept_bytes, len_bytes - kept_bytes)
            if entry != NULL and entry_encoding(entry) == ENCODING_ITEM:
                value.client_flags = entry_item(entry).client_flags
            entry = self.put_own(database.number, key, value, EXPIRY_KEEP)
            entry.flags |= ENTRY_EDITED
            return entry

        self.before_change(database, key.slot, entry)
        entry.flags = <uint8_t> (entry.flags & ~ENTRY_INCOMPRESSIBLE | ENTRY_EDITED)
        note_use(self, database.number, key, entry, USE_WRITE)
        value = entry_value(entry)
        shared = value.pins > 0
        before = value_held_bytes(value)

        if len_bytes > value.room_bytes:
            # It is likely to grow again, so add 50 % of spare room, at most 1 MiB.
            room_bytes = len_bytes + min(len_bytes // 2, <size_t> APPEND_SPARE_BYTES_MAX)
        elif len_bytes >= value.room_bytes // 2:
            room_bytes = value.room_bytes

        if shared:  # copy on write, because readers have pinned the value
            moved = value_new(&self.store.values, room_bytes, room_bytes)
        elif room_bytes != value.room_bytes:
            moved = value_resize(&self.store.values, value, room_bytes, room_bytes)
        else:
            moved = value
        if moved == NULL:
            raise self.no_memory(room_bytes, True)

        if shared:
            moved.client_flags = value.client_flags
            copy_long(value_bytes(moved), value_bytes(value), kept_bytes)
            value_leave(&self.store.values, value)
            value_store(&self.store.values, moved)
            value_unpin(&self.store.values, moved)

        entry_set_object(entry, moved)
        moved.len_bytes = len_bytes
        moved.cas = 0
        count_edit(self, database, key, entry, value_held_bytes(moved) - before)
        if kept_bytes < len_bytes:
            zero_long(value_bytes(moved) + kept_bytes, len_bytes - kept_bytes)
        return entry

    cdef Entry *set_expiry(self, int database, Key *key, Entry *entry, int64_t when_ms) except NULL:
        cdef Database *opened = self.open_database(database)
        cdef uint64_t *word
        cdef Entry *moved
        cdef size_t need, old_need, offset
        cdef bint has = entry.flags & ENTRY_HAS_EXPIRY != 0

        self.before_change(opened, key.slot, entry)
        note_use(self, database, key, entry, USE_TTL)

        if has == (when_ms != EXPIRY_NONE):
            if has:
                entry_set_expiry_ms(entry, when_ms)
                self.account_expiry(opened, key, when_ms)
            count_edit(self, opened, key, entry, 0)
            return entry

        word = table_find(&opened.table[key.slot], key.hash, key.name)
        old_need = entry_bytes(entry)
        need = old_need - 8 if has else old_need + 8
        moved = <Entry *> heap_take(self.store.heap, need)
        if moved == NULL:
            raise self.no_memory(need, True)

        memcpy(moved, entry, 8)
        offset = entry_word_offset(entry)
        moved.flags ^= ENTRY_HAS_EXPIRY
        memcpy(<uint8_t *> moved + entry_word_offset(moved), <uint8_t *> entry + offset, old_need - offset)
        if not has:
            entry_set_expiry_ms(moved, when_ms)

        if entry_encoding(entry) == ENCODING_OBJECT or entry_encoding(entry) == ENCODING_LARGE:
            self.detach_value(opened, key, entry)
        elif is_cold(entry):
            tier_retain(self.reclaim.tier_space, entry_cold(moved))
        elif is_compressed(entry):
            count_compressed(&self.reclaim.compressed, moved, 1)
        return self.put_new(opened, key, moved, word)

    cdef void detach_value(self, Database *database, Key *key, Entry *entry) noexcept:
        count_shrinking(self, database, key, self.entry_held_bytes(entry) - heap_block_bytes(entry, entry_bytes(entry)))
        entry.kind = <uint8_t> (entry_type(entry) | ENCODING_INT << 4)

    cdef Entry *new_twin(self, const Entry *entry, int encoding, Py_ssize_t inline_bytes) except NULL:
        cdef Span key = entry_key(entry)
        cdef size_t need = entry_need(encoding, entry.flags & ENTRY_HAS_EXPIRY != 0, key.len_bytes, inline_bytes)
        cdef Heap *heap = self.store.heap
        cdef uint64_t used_bytes_max = heap.used_bytes_max

        heap.used_bytes_max = 0  # that limit is for what the running command writes
        cdef Entry *twin = <Entry *> heap_take(heap, need)
        heap.used_bytes_max = used_bytes_max
        if twin == NULL:
            raise self.no_memory(need, False)

        entry_write(twin, entry_type(entry), encoding, key, entry_expiry_ms(entry), inline_bytes)
        twin.flags = entry.flags
        twin.epoch = entry.epoch
        entry_set_recency(twin, entry_recency(entry))
        return twin

    cdef Entry *swap_twin(self, Database *database, const Key *key, uint64_t *word, Entry *twin) noexcept:
        cdef Entry *old = word_entry(word[0])
        if self.namespaces is not None and is_shown(self, database):
            self.namespaces.replaced(database.number, key, old, twin, GONE_DELETED)
        database.table[key.slot].used_bytes += self.entry_held_bytes(twin) - self.entry_held_bytes(old)
        word_replace(word, twin)
        return old

    cdef bint remove(self, int database, Key *key) except -1:
        cdef Database *opened = self.databases[database]
        if self.find_key(database, key) == NULL:
            if _is_sampled(self, key) and database < self.shown_count:
                self.forecast.removed(database, key, NULL, GONE_DELETED)
            if self.on_nothing_removed is not None:
                self.on_nothing_removed(database, span_bytes(key.name))
            return False

        if self.on_removed is not None:
            self.on_removed(database, span_bytes(key.name))
        self.drop(opened, key, table_find(&opened.table[key.slot], key.hash, key.name), GONE_DELETED)
        return True

    # --- reports to the namespaces and the forecast --------------------------------------------------

    cdef void choose_reported(self) noexcept:
        self.reported_below = 0 if self.forecast is None else self.forecast.sampled_below
        if self.namespaces is not None or _compressor_follows(self):
            self.reported_below = 1ULL << 32

    cdef void report_read(self, int database, const Key *key, Entry *entry) noexcept:
        if database >= self.shown_count:
            return
        if _is_sampled(self, key):
            self.forecast.read(database, key, entry)
        if self.namespaces is not None:
            self.namespaces.read(database, key, entry != NULL)

    cdef void report_use(self, int database, const Key *key, Entry *entry, Use use, bint counts) noexcept:
        if _is_sampled(self, key) and database < self.shown_count:
            self.forecast.used(database, key, entry, use, counts)

    cdef void report_replaced(self, Database *database, const Key *key, Entry *old, Entry *fresh, int why) noexcept:
        if _compressor_follows(self):
            self.compressor.written(database.number, key, fresh)
        if not is_shown(self, database):
            return

        if self.namespaces is not None:
            self.namespaces.replaced(database.number, key, old, fresh, why)
            if self.namespaces.writer != NULL and (fresh != NULL or why == GONE_DELETED):
                self.namespaces.written(database.number, key, fresh)

        if _is_sampled(self, key):
            if fresh == NULL or why != GONE_DELETED:
                self.forecast.removed(database.number, key, old, why)
            if fresh != NULL:
                self.forecast.written(database.number, key, fresh)

    cdef void report_edited(self, Database *database, const Key *key, Entry *entry, int64_t grown_bytes) noexcept:
        if _compressor_follows(self):
            self.compressor.written(database.number, key, entry)
        if not is_shown(self, database):
            return
        if _is_sampled(self, key):
            self.forecast.written(database.number, key, entry)
        if self.namespaces is not None:
            if grown_bytes != 0:
                self.namespaces.resized(database.number, key, grown_bytes)
            if self.namespaces.writer != NULL:
                self.namespaces.written(database.number, key, entry)

    # --- counting ------------------------------------------------------------------------------------

    cdef int64_t count(self, int database) noexcept:
        cdef Database *opened = self.databases[database]
        return 0 if opened == NULL else opened.count

    cdef int64_t total_count(self) noexcept:
        cdef int64_t total = 0
        cdef int number
        for number in range(self.database_count):
            if self.databases[number] != NULL:
                total += self.databases[number].count
        return total

    cdef int64_t count_in_slot(self, int database, uint32_t slot) noexcept:
        cdef Database *opened = self.databases[database]
        return 0 if opened == NULL or slot >= SLOT_COUNT else opened.table[slot].root.count

    cdef int64_t bytes_in_slot(self, int database, uint32_t slot) noexcept:
        cdef Database *opened = self.databases[database]
        return 0 if opened == NULL or slot >= SLOT_COUNT else <int64_t> opened.table[slot].used_bytes

    cdef uint64_t used_bytes(self) noexcept:
        return self.store.heap.used_bytes

    cdef uint64_t wanted_bytes(self) noexcept:
        cdef uint64_t used_bytes = self.store.heap.used_bytes
        cdef uint64_t waiting_bytes = self.reclaim.condemned_bytes + self.store.values.condemned_bytes + self.store.values.loose_bytes
        waiting_bytes += reclaim_pinned_bytes(&self.reclaim)
        if self.indexer is not None:
            waiting_bytes += self.indexer.condemned_bytes()
        return used_bytes - waiting_bytes if used_bytes > waiting_bytes else 0

    cdef uint64_t held_bytes(self) noexcept:
        return self.store.heap.held_bytes
