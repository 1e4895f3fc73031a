# Finds, stores and removes entries in the slot tables. entry.pyx and table.pyx describe the layout.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.structures.database cimport Database
from node.engine.structures.effects cimport Effects
from node.engine.memory.entry cimport ENTRY_TAGGED, Entry
from node.engine.structures.recency cimport Heat, Use, heat_use
from node.engine.structures.object cimport Object
from node.engine.structures.reclaim cimport Reclaim
from node.engine.structures.tags cimport Tags
from node.engine.memory.span cimport Span
from node.engine.memory.table cimport Store, Table, __builtin_prefetch, table_candidate, table_prefetch, word_entry
from node.engine.memory.value cimport Value
from node.engine.memory.moves cimport Mover, Progress

# A key with its hash and slot, so that each is computed only once.
cdef struct Key:
    Span name  # borrowed from the caller
    uint64_t hash  # keyed per process
    uint32_t slot  # CRC16 slot in cluster mode and in a whole database, bits of the hash otherwise


# Special values for the expire_ms argument of put_*.
cdef enum:
    EXPIRY_NONE = -1  # the entry gets no expiry
    EXPIRY_KEEP = -2  # the entry keeps its current expiry

# Lets a snapshot see an entry before it changes. Called only for entries with an older epoch.
cdef class EntryObserver:
    cdef uint8_t epoch
    # Must not raise its own errors, because a failed snapshot must not fail a client's write.
    cdef int entry_changes(self, Database *database, uint32_t slot, Entry *entry) except -1
    # A flush has moved the keys of a FlushScope from `database` to `flushed`, which is about to be freed.
    cdef int keys_flushed(self, Database *database, Database *flushed, object scope) except -1


# Keeps search indexes up to date (search/indexer.pyx). It never fails a write.
cdef class KeyIndexer:
    cdef uint64_t used_bytes(self) noexcept  # the indexes' share of the keyspace's heap
    cdef uint64_t condemned_bytes(self) noexcept  # the part of used_bytes that is about to be freed
    # The entry is new, or about to be changed or removed. Its value may be incomplete.
    cdef void key_changes(self, Database *database, uint32_t slot, Entry *entry) noexcept
    # This database is about to be flushed, swapped or replaced.
    cdef void database_changes(self, int number) noexcept
    cdef int keys_flushed(self, int number, object scope) except -1  # as that, for the keys of a FlushScope
    cdef void slot_shifted(self, int source, int target, uint32_t slot) noexcept
    # Indexes some of the changed keys. Only between commands, when all values are complete. 1: it had work to do.
    # may_throttle: the writer's turn can end here, so it may be made to link vectors.
    cdef bint catch_up(self, bint may_throttle) except -1
    # Moves the blocks of the indexes, from the one with number[0] on. 1: the budget is spent, call again.
    cdef bint compact(self, Mover *mover, uint32_t *number, Progress *progress) noexcept
    cdef void hash_moved(self, Database *database, Entry *entry) noexcept  # called after compaction has moved some of a hash's blocks
    cpdef bint work_some(self) except -1  # a slice of background work; True: there is more
    cdef bint covers(self, int database, Entry *entry) noexcept  # whether an index needs this key's value in RAM
    cdef dict bytes_by_namespace(self)  # (database, BaseNamespaces.number_of) -> the share of used_bytes for those keys


# The outcome of an attempt to move values to disk, or to compress them.
cdef enum:
    SPILL_DONE = 0  # memory was freed
    SPILL_LATER = 1  # the disk is behind, or the search for a value goes on
    SPILL_IMPOSSIBLE = 2  # the disk is full or has failed, or the keys alone fill the RAM
    SPILL_STUCK = 3  # the disk has room, but does not answer


cdef class Entries


cdef enum:
    JUDGED_BYTES_MIN = 8192  # a smaller value passes with the admission of its request


# Refuses a value that cannot fit (evictor.pyx).
cdef class WriteGuard:
    # Raises DoesNotFit. `held_bytes` is the part of the value's size that `wanted_bytes` includes already.
    cdef int judge(self, int database, Key *key, int64_t size_bytes, int64_t held_bytes) except -1


# Keeps cold values on disk. tiering/tier.pyx has the implementation, which is imported only if tiering is on.
cdef class BaseTier:
    # Brings the key's value into RAM, and returns its entry. It waits for the disk, and may halt at a checkpoint meanwhile.
    # If `copy` is not NULL and RAM is full, the value stays on disk, and both the result and copy[0] are as from `read_copy`.
    cdef Entry *fetch(self, Entries entries, int database, Key *key, Entry **copy) except? NULL
    # Reads a cold entry's value into an entry that is in no table, and waits for the disk. The caller reclaims it.
    cdef Entry *read_copy(self, Entries entries, Entry *cold) except NULL
    # Prepares the command in the session's argv. 1: the client must wait for the disk, and is resumed later.
    cdef bint parks(self, object session, object command) except -1
    cdef int read_ahead(self, int database, Key *key, object command) except -1  # for the rest of a parked client's pipeline
    # A key has been loaded or imported. If RAM is short, its own value goes to disk, so that hot values stay.
    cdef int loaded(self, Entries entries, int database, Key *key) except -1
    cdef int spill(self) except -1  # returns SPILL_*
    cdef bint has_room(self) noexcept  # whether the disk can take more values
    cdef bint is_overfull(self) noexcept  # the values on disk exceed a limit that was lowered
    cdef object cold_values(self, Entries entries, bint all_slots)  # a new ColdValues (snapshot.pxd)
    cdef int serve(self) except -1  # the pump calls it when a thread has woken it
    cdef int after_turn(self) except -1


# How far compression goes to free memory.
cdef enum Urgency:
    BEFORE_EVICTING  # a share of the memory stays plain, for the hot values
    BEFORE_REFUSING  # any value is compressed, until the plain size of the data is at its cap
    FOR_A_COPY  # any value is compressed: the data has fitted into another node

cdef enum:
    EVERY_WHOLE_DATABASE = -2


# Compresses strings when memory is full. compression/compressor.pyx has the implementation.
cdef class BaseCompressor:
    cdef bint follows_writes  # `written` is called. Call `choose_reported` after a change

    # These two take a compressed entry. Without `copy`, `read` replaces it by a plain one. Otherwise it may instead return a copy,
    # which is in copy[0] too. A copy is in no table, and the caller passes it to `free_copy`.
    cdef Entry *read(self, int database, Key *key, Entry *entry, Entry **copy) except NULL
    cdef Entry *plain_copy(self, const Entry *entry) except NULL
    # Compresses for a bounded time, while more than `target_bytes` are in use. Only between commands. Returns SPILL_*.
    cdef int make_room(self, int64_t target_bytes, Urgency urgency) except -1
    cdef int keep_up(self, Urgency urgency) except -1  # `make_room` for the limit, where nothing may be evicted
    cdef int loaded(self, int database, Key *key) except -1  # a key has come from a snapshot
    cdef void written(self, int database, const Key *key, Entry *entry) noexcept  # after each step of a change. NULL: removed
    # Its keys are about to be flushed, swapped or replaced. `whole` is as from `named_database`, or EVERY_WHOLE_DATABASE.
    cdef void database_changes(self, int number, int whole) noexcept


# Why a key or field was removed.
cdef enum:
    GONE_EXPIRED = 0
    GONE_EVICTED = 1
    GONE_FIELDS = 2  # fields of a hash have expired
    GONE_DELETED = 3  # a command has deleted or replaced it; `on_gone` is not called


# Counts and limits the keys of each namespace (namespaces/). It hears only of the databases that clients see.
cdef class BaseNamespaces:
    cdef void *writer  # the Session whose write command runs; borrowed. NULL: none
    cdef bint owes_ttls  # `end_write` must follow that command, and its transaction or script
    cdef bint is_behind  # the last `make_room` has not made up for all that writes have added

    cdef int number_of(self, int database, const Key *key) noexcept  # 0: the default namespace; else 1 + its index in `limits`
    cdef void read(self, int database, const Key *key, bint hit) noexcept
    cdef void replaced(self, int database, const Key *key, Entry *old, Entry *fresh, int why) noexcept  # either may be NULL
    cdef void resized(self, int database, const Key *key, int64_t grown_bytes) noexcept
    cdef void written(self, int database, const Key *key, const Entry *entry) noexcept  # by `writer`. NULL: deleted
    cdef void database_changes(self, int number) noexcept  # it is about to be flushed, swapped or replaced
    cdef int slot_shifted(self, int source, int target, uint32_t slot) except -1

    cdef int policy_changed(self) except -1
    cdef int make_room(self) except -1  # a step for the quotas, and for the keys that cannot be evicted
    cdef bint evict_one(self) except -1  # for the node's limit. 1: it has evicted a key, or has looked for one and will find it
    # These three return the error for the session's command, or None. `admit` first evicts for the quotas.
    cdef bytes admit(self, object session, object command)
    cdef bytes refusal(self, object session, object command, bint is_full)  # `is_full`: the node refuses writes
    cdef bytes declared_refusal(self, object session)  # as if the command added to each key that it names
    # The error for a value of this size, which adds `grown_bytes` to its key; or None.
    cdef bytes value_refusal(self, int database, const Key *key, int64_t size_bytes, int64_t grown_bytes, int64_t held_bytes)
    cdef int end_write(self, object session, bint ends_request) except -1  # gives the TTLs that are owed, if the request ends
    cdef bint has_given_ttl(self, int database, const Key *key, int64_t expiry_ms) noexcept  # just now, as its default


# Follows a sample of the keys, to forecast hit ratios. It hears only of the databases that clients see, and changes nothing.
cdef class BaseForecast:
    cdef uint64_t sampled_below  # it follows the keys whose hash has less in its low 32 bits. Call `choose_reported` after a change

    cdef void read(self, int database, const Key *key, Entry *entry) noexcept  # a hit; NULL: a miss
    cdef void used(self, int database, const Key *key, Entry *entry, Use use, bint counts) noexcept  # after `read`, before `written`
    cdef void written(self, int database, const Key *key, Entry *entry) noexcept  # after each step of a change
    # The entry is NULL if a command deletes a missing key. The active expiry cycle reports nothing.
    cdef void removed(self, int database, const Key *key, Entry *entry, int why) noexcept
    cdef void database_changes(self, int number) noexcept  # it is about to be flushed, swapped or replaced
    cdef int slot_shifted(self, int source, int target, uint32_t slot) except -1


cdef class Entries:
    cdef readonly int64_t now_ms  # wall clock, given by set_clock_ms
    cdef readonly int database_count
    cdef readonly int shown_count  # the databases that clients see; higher numbers hold slots that are being imported
    cdef readonly bint cluster  # slots by CRC16; otherwise by hash
    cdef public bint replica_mode  # expired entries are hidden but never deleted: the primary's DEL will come
    cdef bint keeps_expired  # import mode or a pause: a primary hides expired entries but keeps them, and evicts nothing
    cdef public bint applying  # the primary's stream is being applied, so no key counts as expired
    cdef public bint is_sealed  # a change of a key raises ForbiddenChange, unless `applying` is set
    # These callbacks are None while they are not needed.
    cdef public object on_gone  # callable(database, key, GONE_*): a key or some of its fields expired or was evicted
    cdef public object on_new  # callable(database, key): a key was created
    cdef public object on_removed  # callable(database, key): a command deleted a key
    cdef public object on_nothing_removed  # callable(database, key): a command would have deleted a key that does not exist
    cdef public object on_retyped  # callable(database, key): a value of another type has replaced it
    cdef public object on_missed  # callable(database, key): a read found no such key
    cdef readonly KeyIndexer indexer  # None while there is no search index
    cdef readonly BaseTier tier  # None without tiering
    cdef readonly BaseCompressor compressor  # None while compression is off, and no compressed value is left
    cdef readonly BaseNamespaces namespaces  # None while there is none
    cdef readonly BaseForecast forecast  # None while it is off
    cdef uint64_t reported_below  # see is_reported
    cdef Effects effects  # receives a DEL for each expired entry; may be None
    cdef readonly int64_t hits
    cdef readonly int64_t misses
    cdef readonly int64_t expired  # keys deleted because they expired
    cdef public int64_t expired_fields  # hash fields deleted because they expired
    # Incremented by every change to any entry, so callers can detect changes. It may overcount after a failed allocation, but
    # never undercounts.
    cdef public uint64_t changes
    cdef uint64_t last_cas  # the highest memcached cas value so far (items.pyx)

    # Internal to the engine.
    cdef Store store  # owns the heap
    # Owned; each is NULL until first used. The first half is visible to commands, and the second holds set-aside databases.
    cdef Database **databases
    cdef Reclaim reclaim  # removed data that is being freed
    cdef uint8_t epoch  # stamped on every entry that is written
    cdef list observers  # copy-on-write, so that an observer can leave during an iteration
    cdef Heat heat  # the recency and frequency state for eviction
    cdef uint64_t used_hash  # of the key whose use was noted last. Each command begins with 0
    cdef void *guard  # a WriteGuard, borrowed; valid while store.heap.used_bytes_max is not 0
    cdef readonly int64_t evicted  # entries deleted to make room
    cdef Tags tags  # the invalidated tags; owned
    # The tag metadata sweep (tag_metadata.pyx): it has finished for tag version `done`, and is running for `target`.
    cdef uint64_t tag_sweep_done
    cdef uint64_t tag_sweep_target
    cdef int tag_sweep_database
    cdef int tag_sweep_whole  # the part of that database
    cdef uint64_t tag_sweep_cursor
    cdef int64_t tag_sweep_begun_ms
    cdef int64_t tag_sweep_due_ms

    cpdef int set_clock_ms(self, int64_t now_ms) except -1

    # --- finding ---------------------------------------------------------------------------------
    cdef Key locate(self, Span name) noexcept
    # Returns the live entry, or NULL. Deletes an expired entry and propagates a DEL, unless `replica_mode` is set. A value that
    # is on disk is fetched first, and a compressed one becomes plain.
    cdef Entry *find(self, int database, Key *key) except? NULL
    # As find and peek, for a caller that does not need the value. The entry may be cold or compressed.
    cdef Entry *find_key(self, int database, Key *key) except? NULL
    cdef Entry *peek_key(self, int database, Key *key) except? NULL
    # As find, for reading: counts a hit or a miss and refreshes recency.
    cdef Entry *read(self, int database, Key *key) except? NULL
    # As read (`touches`) or peek, but the entry may be compressed.
    cdef Entry *read_stored(self, int database, Key *key, bint touches) except? NULL
    # As read, but leaves recency alone.
    cdef Entry *peek(self, int database, Key *key) except? NULL
    # As read (`touches`) or peek, for a command that goes through any number of values and needs one at a time. A cold value
    # that does not fit into RAM comes as a copy, and so do most compressed ones. copy[0] is then not NULL, and the caller passes
    # it to `free_copy`.
    cdef Entry *read_briefly(self, int database, Key *key, bint touches, Entry **copy) except? NULL
    cdef void free_copy(self, Entry *copy) noexcept

    # --- changing. Each call may move entries, which invalidates pointers to them. ------------------
    # `value` must not point into the entry that it replaces. A value in canonical decimal is stored as an integer.
    cdef Entry *put_string(self, int database, Key *key, Span value, int64_t expire_ms) except NULL
    cdef Entry *put_raw(self, int database, Key *key, Span value, int64_t expire_ms) except NULL  # never as an integer
    cdef Entry *put_int64(self, int database, Key *key, int64_t value, int64_t expire_ms) except NULL
    # Resizes a raw string, padding it with zeros or truncating it. `entry` is NULL for a missing key. Write to the returned entry
    # through entry_mutable_bytes. Call it with the current length before changing bytes in place.
    cdef Entry *resize_string(self, int database, Key *key, Entry *entry, Py_ssize_t new_len_bytes) except NULL
    # Stores an uninitialized raw string without expiry, replacing any old value. The caller must fill it through
    # entry_mutable_bytes before doing anything else.
    cdef Entry *put_blank(self, int database, Key *key, Py_ssize_t len_bytes) except NULL
    # Stores a large string that the caller has pinned. The entry shares it from now on, so the caller must not write to it.
    cdef Entry *put_value(self, int database, Key *key, Value *value, int64_t expire_ms) except NULL
    # when_ms EXPIRY_NONE removes the expiry. Returns the entry, which may have moved.
    cdef Entry *set_expiry(self, int database, Key *key, Entry *entry, int64_t when_ms) except NULL
    # Returns 1 if a live key was removed. A command that deletes calls it for a missing key too, because that ends a lease.
    cdef bint remove(self, int database, Key *key) except -1

    # --- counting ------------------------------------------------------------------------------------
    cdef int64_t count(self, int database) noexcept
    cdef int64_t total_count(self) noexcept  # in all databases
    cdef int64_t count_in_slot(self, int database, uint32_t slot) noexcept
    cdef int64_t bytes_in_slot(self, int database, uint32_t slot) noexcept
    cdef uint64_t used_bytes(self) noexcept
    cdef uint64_t entry_held_bytes(self, Entry *entry) noexcept
    # What a key and its value count for quotas and MEMORY USAGE, wherever and however the value is stored.
    cdef uint64_t entry_size_bytes(self, Entry *entry) noexcept
    cdef uint64_t wanted_bytes(self) noexcept  # used_bytes, minus what is about to be freed
    cdef uint64_t held_bytes(self) noexcept

    # --- internal to the engine ------------------------------------------------------------------------
    cdef int check_database(self, int number) except -1
    cdef Database *open_database(self, int number) except NULL
    cdef bint is_expired(self, Entry *entry) noexcept
    cdef bint is_over(self, Database *database, Entry *entry) noexcept  # whether a key has expired, or one of its tags was invalidated
    cdef void remove_tag_meta(self, Database *database, Entry *entry) noexcept
    cdef int before_change(self, Database *database, uint32_t slot, Entry *entry) except -1
    cdef object no_memory(self, size_t need_bytes, bint counted)
    cdef int show_observers(self, Database *database, uint32_t slot, Entry *entry) except -1
    cdef void account_expiry(self, Database *database, Key *key, int64_t when_ms) noexcept
    cdef int drop(self, Database *database, Key *key, uint64_t *word, int why) except -1
    cdef int announce_gone(self, Database *database, Entry *entry, int why) except -1
    cdef void choose_reported(self) noexcept
    cdef void report_read(self, int database, const Key *key, Entry *entry) noexcept
    cdef void report_use(self, int database, const Key *key, Entry *entry, Use use, bint counts) noexcept
    cdef void report_replaced(self, Database *database, const Key *key, Entry *old, Entry *fresh, int why) noexcept
    cdef void report_edited(self, Database *database, const Key *key, Entry *entry, int64_t grown_bytes) noexcept
    cdef Entry *put_new(self, Database *database, Key *key, Entry *fresh, uint64_t *word) except NULL
    cdef Entry *put_inline(self, int database, Key *key, int encoding, Span value, int64_t number, int64_t expire_ms) except NULL
    cdef Value *new_value(self, Py_ssize_t len_bytes) except NULL
    cdef Entry *put_own(self, int database, Key *key, Value *value, int64_t expire_ms) except NULL
    cdef Entry *put_copied(self, int database, Key *key, Span text, int64_t expire_ms) except NULL
    cdef Entry *resize_value(self, Database *database, Key *key, Entry *entry, Py_ssize_t new_len_bytes) except NULL
    # Detaches a value that another entry has taken over. The entry becomes an integer, so freeing it spares the value.
    cdef void detach_value(self, Database *database, Key *key, Entry *entry) noexcept
    # A twin holds the same key and value in another encoding. The caller writes its value word and its bytes.
    cdef Entry *new_twin(self, const Entry *entry, int encoding, Py_ssize_t inline_bytes) except NULL
    # Puts a twin where `word` points, and returns the old entry for the caller to free. No client, replica or snapshot notices it.
    cdef Entry *swap_twin(self, Database *database, const Key *key, uint64_t *word, Entry *twin) noexcept


# Prefetches the cache lines of the key's table and entry, and never faults. For a batch, run step 0 for all keys, then steps
# 1 and 2, then execute. Each step needs the lines of the one before.
cdef inline void prefetch_step(Database *opened, const Key *key, int step) noexcept:
    cdef uint64_t *word
    if opened == NULL:
        return
    if step == 0:
        __builtin_prefetch(&opened.table[key.slot])
    elif step == 1:
        table_prefetch(&opened.table[key.slot], key.hash)
    else:
        word = table_candidate(&opened.table[key.slot], key.hash)
        if word != NULL:
            # Prefetch two lines, because a 16-byte key with a 64-byte value seldom fits in one.
            __builtin_prefetch(word_entry(word[0]))
            __builtin_prefetch(<char *> word_entry(word[0]) + 64)


# Whether the namespaces, the forecast or the compressor must hear of this key. It is all that they cost the other keys.
cdef inline bint is_reported(Entries entries, const Key *key) noexcept:
    return <uint32_t> key.hash < entries.reported_below


# Whether clients see this database. It may also be hidden or set aside.
cdef inline bint is_shown(Entries entries, const Database *database) noexcept:
    return 0 <= database.number < entries.shown_count and entries.databases[database.number] == database


# The one place that notes a use of an existing key, for eviction, tiering and the forecast. A command counts once, in however
# many steps it reads and changes the key. `entry` must be the one in the table.
cdef inline void note_use(Entries entries, int database, const Key *key, Entry *entry, Use use) noexcept:
    cdef bint counts
    if key.hash == entries.used_hash:
        return
    counts = heat_use(&entries.heat, entry, use)
    if counts or not entries.heat.only_writes:  # under the lrm policies, a write may follow the read
        entries.used_hash = key.hash
    if is_reported(entries, key):
        entries.report_use(database, key, entry, use, counts)


# Call it before a key's value gets this size. It raises DoesNotFit if that is the first change of a guarded write, and too large.
cdef inline int require_fit(Entries entries, int database, Key *key, uint64_t size_bytes, uint64_t held_bytes) except -1:
    if size_bytes >= JUDGED_BYTES_MIN and entries.store.heap.used_bytes_max != 0:
        (<WriteGuard> entries.guard).judge(database, key, <int64_t> size_bytes, <int64_t> held_bytes)
    return 0


# The running write has changed something, so it must run to its end.
cdef inline void lift_guard(Entries entries) noexcept:
    entries.store.heap.used_bytes_max = 0


# The last step of every change that keeps its entry.
cdef inline void count_edit(Entries entries, Database *database, const Key *key, Entry *entry, uint64_t grown_bytes) noexcept:
    database.table[key.slot].used_bytes += grown_bytes  # it wraps around if the entry has shrunk
    lift_guard(entries)
    if is_reported(entries, key):
        entries.report_edited(database, key, entry, <int64_t> grown_bytes)


# As count_edit, for a change that is no write.
cdef inline void count_shrinking(Entries entries, Database *database, const Key *key, uint64_t freed_bytes) noexcept:
    database.table[key.slot].used_bytes -= freed_bytes
    if entries.namespaces is not None and is_shown(entries, database):
        entries.namespaces.resized(database.number, key, -<int64_t> freed_bytes)


# The last step of every put: a new value loses the old value's tag metadata, unless the expiry is kept.
cdef inline Entry *begun_anew(Entries entries, Database *database, Entry *entry, int64_t expire_ms) noexcept:
    if entry.flags & ENTRY_TAGGED and expire_ms != EXPIRY_KEEP:
        entries.remove_tag_meta(database, entry)
    return entry
