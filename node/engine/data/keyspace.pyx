"""Operations on whole databases of 16,384 slot tables: walk, clear, swap.

This class extends those of entries.pyx (single entries) and collections.pyx.

Clearing a database detaches it in one step, and free_some frees it in the background (reclaim.pyx). Databases can also be set
aside during a load, and restored if the load never completes.
"""

from libc.stdint cimport UINT64_MAX

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.data.entries cimport EVERY_WHOLE_DATABASE, GONE_DELETED
from node.engine.data.tag_metadata cimport renew_as_swept
from node.engine.memory.alloc cimport DIRTY_ARENAS_KEPT, heap_trim
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly, require_open
from node.engine.structures.database cimport (
    SWEEP_SOON,
    Part,
    database_forget_fields,
    database_move_slot,
    database_note_fields,
    database_note_stream,
    database_part,
    database_plain_count,
)
from node.engine.structures.due cimport due_bound
from node.engine.memory.entry cimport (
    ENCODING_OBJECT,
    ENTRY_TAGGED,
    TYPE_HASH,
    TYPE_STREAM,
    TYPE_STRING,
    entry_encoding,
    entry_expiry_ms,
    entry_key,
    entry_object,
    entry_string,
    entry_type,
)
from node.engine.structures.members cimport Members
from node.engine.structures.reclaim cimport reclaim_database, reclaim_some
from node.engine.structures.tags cimport TagMetadata, tag_meta_find, tag_meta_put, tag_meta_remove
from node.engine.structures.stream cimport Stream
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.table cimport (
    GATHER_MAX,
    table_find,
    table_gather,
    table_random,
    word_entry,
)

from node.engine.structures.module_types import MODULE_TYPES

cdef enum:
    TRIM_ENTRIES = 200  # returning an arena's pages takes about as long as freeing this many entries
    LISTED_TOGETHER = 8192  # keys between two checkpoints, so that the samples of INFO and of admission do not halt
    EPOCH_MAX = 255  # a snapshot epoch is stored in one byte of each entry
    EPOCH_SWEEP = 192  # from this epoch on, epochs are reset as soon as no snapshot runs

TYPE_NAMES = {0: b"string", 1: b"list", 2: b"set", 3: b"zset", 4: b"hash", 6: b"stream"}
TYPE_NAMES.update({number: spec.name.encode() for number, spec in MODULE_TYPES.items()})
TYPE_NUMBERS = {name.lower(): number for number, name in TYPE_NAMES.items()}


cdef void _report_database(Keyspace keyspace, int number) noexcept:
    if keyspace.indexer is not None:
        keyspace.indexer.database_changes(number)
    if keyspace.namespaces is not None and number < keyspace.shown_count:
        keyspace.namespaces.database_changes(number)
    if keyspace.forecast is not None and number < keyspace.shown_count:
        keyspace.forecast.database_changes(number)
    if keyspace.compressor is not None and number < keyspace.shown_count:
        keyspace.compressor.database_changes(number, EVERY_WHOLE_DATABASE)


cdef inline bint _has_notes(const Part *part) noexcept:
    return part.hashes_with_expiry != NULL or part.idempotent != NULL or part.tag_metadata != NULL


cdef bint _has_tagged_whole(const Database *database, uint32_t slot) noexcept:
    cdef const Part *part = database.slot_parts[slot]
    while part != NULL and part.tag_metadata == NULL:
        part = part.next_in_slot
    return part != NULL


cdef class Keyspace(Collections):
    def __cinit__(self):
        self.random_state = self.store.hash_key.first ^ (self.store.hash_key.second << 1) | 1

    cdef uint64_t random(self) noexcept:
        self.random_state ^= self.random_state << 13
        self.random_state ^= self.random_state >> 7
        self.random_state ^= self.random_state << 17
        return self.random_state

    # --- clearing ------------------------------------------------------------------------------------

    cdef int _retire(self, int number) noexcept:
        cdef Database *opened = self.databases[number]
        if opened == NULL:
            return 0
        _report_database(self, number)
        self.databases[number] = NULL
        reclaim_database(&self.reclaim, opened)
        return 1

    cpdef int clear(self, int database) except -1:
        cdef int64_t key_count = self.total_count()
        cdef int number
        require_open()
        if database == -1:
            for number in range(self.database_count):
                self._retire(number)
            if not self._is_aside():
                self.had_streams = False
        else:
            self.check_database(database)
            self._retire(database)

        self.changes += max(key_count - self.total_count(), <int64_t> 1)  # the `save` rules count keys
        return 0

    cpdef int swap(self, int left, int right) except -1:
        cdef Database *moved
        require_open()
        self.check_database(left)
        self.check_database(right)
        if left != right:
            _report_database(self, left)
            _report_database(self, right)
        moved = self.databases[left]
        self.databases[left] = self.databases[right]
        self.databases[right] = moved
        if self.databases[left] != NULL:
            self.databases[left].number = left
        if self.databases[right] != NULL:
            self.databases[right].number = right
        if self.sweeping:
            self.begin_sweep()  # restart, because unswept entries may now be behind the cursor
        self.tag_sweep_target = 0  # for the same reason
        self.changes += 1
        return 0

    # --- setting aside -------------------------------------------------------------------------------

    cdef bint _is_aside(self) noexcept:
        cdef int number
        for number in range(self.database_count):
            if self.databases[self.database_count + number] != NULL:
                return True
        return False

    cpdef int set_aside(self) except -1:
        self.set_some_aside(range(self.database_count))
        return 0

    def set_some_aside(self, numbers):
        cdef int number
        require_open()
        if self._is_aside():
            raise RuntimeError("databases are set aside already")
        for number in numbers:
            self.check_database(number)
            self._move(number, self.database_count + number)
        self.changes += 1

    def take_some_back(self, numbers):
        cdef int number
        for number in numbers:
            self.clear(number)
            self._move(self.database_count + number, number)

    cpdef int take_back(self) except -1:
        cdef int number
        require_open()
        self.clear(-1)
        for number in range(self.database_count):
            self._move(self.database_count + number, number)
        return 0

    cpdef int drop_aside(self) except -1:
        cdef int number
        require_open()
        for number in range(self.database_count):
            self._retire(self.database_count + number)
        return 0

    cdef int _move(self, int place, int to) noexcept:
        if self.databases[place] != NULL:
            _report_database(self, min(place, to))
        self.databases[to] = self.databases[place]
        self.databases[place] = NULL
        if self.sweeping:
            self.begin_sweep()  # restart, because unswept entries may now be behind the cursor
        return 0

    # --- background work -----------------------------------------------------------------------------

    cpdef bint free_some(self, int64_t budget_entries) except -1:
        """Frees what was cleared and returns free pages to the system; True while there is more."""
        cdef int64_t budget = max(budget_entries, <int64_t> 1)
        cdef bint more = reclaim_some(&self.reclaim, budget)
        require_open()
        return heap_trim(self.store.heap, DIRTY_ARENAS_KEPT, <uint64_t> (budget // TRIM_ENTRIES + 1)) or more

    # --- walking -------------------------------------------------------------------------------------

    cdef uint32_t walk(self, int database, uint64_t *cursor, Entry **into) except? 0xFFFFFFFF:
        cdef Database *opened = self.databases[database]
        cdef uint64_t words[GATHER_MAX]
        cdef uint64_t slot = cursor[0] >> 32
        cdef uint32_t position = <uint32_t> cursor[0]
        cdef uint32_t found = 0, index, following
        cursor[0] = 0
        if opened == NULL or slot >= SLOT_COUNT:
            return 0
        if opened.table[slot].root.count > 0:
            found = table_gather(&opened.table[slot], position, words, GATHER_MAX, &following)
            if found > GATHER_MAX:
                raise RuntimeError(f"slot {slot}: {found} entries share one bucket, at most {GATHER_MAX} can")
            for index in range(found):
                into[index] = word_entry(words[index])
            if following != 0:
                cursor[0] = slot << 32 | following
                return found
        slot += 1
        while slot < SLOT_COUNT:
            if slot % GROUP_SLOTS == 0 and opened.group_count[slot // GROUP_SLOTS] == 0:
                slot += GROUP_SLOTS
            elif opened.table[slot].root.count == 0:
                slot += 1
            else:
                cursor[0] = slot << 32
                break
        return found

    cdef Entry *random_entry(self, int database) except? NULL:
        cdef Database *opened = self.databases[database]
        cdef uint64_t left
        cdef uint32_t slot, group
        cdef int tries = 0
        cdef Entry *entry
        cdef Key key
        while opened != NULL and opened.count > 0:
            left = self.random() % <uint64_t> opened.count
            group = 0
            while left >= opened.group_count[group]:
                left -= opened.group_count[group]
                group += 1
            slot = group * GROUP_SLOTS
            while left >= opened.table[slot].root.count:
                left -= opened.table[slot].root.count
                slot += 1
            entry = word_entry(table_random(&opened.table[slot], self.random()))
            if not self.is_over(opened, entry):
                return entry
            if self.replica_mode or self.keeps_expired:
                # All remaining keys may have expired and be waiting for the primary's DEL. Return one anyway, as Redis does.
                tries += 1
                if tries == 100:
                    return entry
                continue
            key = self.locate(entry_key(entry))
            self.find_key(database, &key)
            checkpoint_quietly(4 * LOOKUP_WORK)  # millions of keys may have expired or been invalidated together
            opened = self.databases[database]
        return NULL

    cpdef bint snapshot_ready(self) except -1:
        """Whether a snapshot can begin now. If not, call sweep_some to reset the epochs."""
        require_open()
        if self.epoch == EPOCH_MAX and len(self.observers) == 0:
            self.begin_sweep()
        return self.epoch < EPOCH_MAX and self.sweeping == 0

    cdef int snapshot_ended(self) except -1:
        # Reset the epochs early, so that the next snapshot rarely has to wait.
        if len(self.observers) == 0 and self.epoch >= EPOCH_SWEEP:
            self.begin_sweep()
        return 0

    cdef int begin_sweep(self) noexcept:
        # No snapshot is running, so new entries can already get epoch 0.
        self.epoch = 0
        self.sweeping = True
        self.sweep_database = 0
        self.sweep_cursor = 0
        return 0

    cpdef bint sweep_some(self, int64_t budget_entries) except -1:
        """Resets snapshot epochs once they run out; True while there is more to do."""
        cdef Entry *found[GATHER_MAX]
        cdef uint32_t count, index
        require_open()
        while self.sweeping:
            if budget_entries <= 0:
                return True
            count = self.walk(self.sweep_database, &self.sweep_cursor, found)
            for index in range(count):
                found[index].epoch = 0
            budget_entries -= count + 1
            if self.sweep_cursor == 0:
                self.sweep_database += 1
                self.sweeping = self.sweep_database < 2 * self.database_count  # includes set-aside databases, which may be restored
        return False

    # --- the Python interface --------------------------------------------------------------------------

    cdef Key _key(self, bytes name):
        self.used_hash = 0  # each call is a use of its own
        return self.locate(span_of(PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)))

    def get(self, int database, bytes name):
        cdef Key key = self._key(name)
        cdef uint8_t scratch[24]
        cdef Entry *entry
        require_open()
        self.check_database(database)
        entry = self.read(database, &key)
        if entry == NULL:
            return None
        if entry_type(entry) != TYPE_STRING:
            raise TypeError(f"{name!r} holds a {TYPE_NAMES[entry_type(entry)].decode()}, not a string")
        return span_bytes(entry_string(entry, scratch))

    def set(self, int database, bytes name, bytes value, int64_t expire_ms=EXPIRY_NONE):
        cdef Key key = self._key(name)
        require_open()
        self.check_database(database)
        self.put_string(database, &key, span_of(PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value)), expire_ms)

    def delete(self, int database, bytes name, *, bint ended=False):
        cdef Key key = self._key(name)
        cdef Database *opened
        cdef uint64_t *word
        require_open()
        self.check_database(database)
        if self.remove(database, &key):
            return True

        opened = self.databases[database]
        if ended and opened != NULL:
            word = table_find(&opened.table[key.slot], key.hash, key.name)
            if word != NULL:
                self.drop(opened, &key, word, GONE_DELETED)
        return False

    def exists(self, int database, bytes name):
        cdef Key key = self._key(name)
        require_open()
        self.check_database(database)
        return self.find_key(database, &key) != NULL

    def key_bytes(self, int database, bytes name):
        """The memory that a key and its value use, including its slot in the table, as if the value were plain; -1: no such key."""
        cdef Key key = self._key(name)
        cdef Entry *entry
        require_open()
        self.check_database(database)
        entry = self.find_key(database, &key)
        if entry == NULL:
            return -1
        return self.entry_size_bytes(entry) + sizeof(uint64_t)

    def type(self, int database, bytes name):
        cdef Key key = self._key(name)
        cdef Entry *entry
        require_open()
        self.check_database(database)
        entry = self.find_key(database, &key)
        return b"none" if entry == NULL else TYPE_NAMES[entry_type(entry)]

    def expiry_ms(self, int database, bytes name):
        cdef Key key = self._key(name)
        cdef Entry *entry
        require_open()
        self.check_database(database)
        entry = self.find_key(database, &key)
        if entry == NULL:
            raise KeyError(name)
        return entry_expiry_ms(entry)

    def expire_at(self, int database, bytes name, int64_t when_ms):
        cdef Key key = self._key(name)
        cdef Entry *entry
        require_open()
        self.check_database(database)
        entry = self.find_key(database, &key)
        if entry == NULL:
            return False
        self.set_expiry(database, &key, entry, when_ms)
        return True

    def resize(self, int database, bytes name, Py_ssize_t len_bytes):
        cdef Key key = self._key(name)
        require_open()
        self.check_database(database)
        if len_bytes < 0:
            raise ValueError(f"a length of {len_bytes} bytes")
        self.resize_string(database, &key, self.find(database, &key), len_bytes)

    def rename(self, int database, bytes name, bytes new_name):
        cdef Key key = self._key(name)
        cdef Key new_key = self._key(new_name)
        cdef Entry *entry
        require_open()
        self.check_database(database)
        entry = self.find(database, &key)
        if entry == NULL:
            return False
        if name != new_name:
            self._rename(database, &key, database, &new_key)
        return True

    def move(self, int database, bytes name, int to_database):
        cdef Key key = self._key(name)
        require_open()
        self.check_database(database)
        self.check_database(to_database)
        if self.find(database, &key) == NULL:
            return False
        if database != to_database:
            self._rename(database, &key, to_database, &key)
        return True

    def scan(self, int database, uint64_t cursor, int64_t count=10):
        cdef Entry *found[GATHER_MAX]
        cdef uint32_t found_count, index
        require_open()
        names = []
        self.check_database(database)
        while True:
            found_count = self.walk(database, &cursor, found)
            for index in range(found_count):
                if not self.is_over(self.databases[database], found[index]):
                    names.append(span_bytes(entry_key(found[index])))
            count -= found_count
            if cursor == 0 or count <= 0:
                return cursor, names

    def keys_in_slot(self, int database, uint32_t slot, Py_ssize_t limit, *, bint ended=False):
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t cursor = <uint64_t> slot << 32
        cdef uint32_t count, index, seen = 0
        require_open()
        names = []
        self.check_database(database)
        self.check_slot(slot)
        if limit <= 0 or self.count_in_slot(database, slot) == 0:
            return names
        while True:
            count = self.walk(database, &cursor, found)
            for index in range(count):
                seen += 1
                if seen % LISTED_TOGETHER == 0:
                    checkpoint_quietly(LISTED_TOGETHER * LOOKUP_WORK)
                if not ended and self.is_over(self.databases[database], found[index]):
                    continue
                names.append(span_bytes(entry_key(found[index])))
                if len(names) == limit:
                    return names
            if cursor >> 32 != slot or cursor == 0:
                return names

    def random_key(self, int database):
        cdef Entry *entry
        require_open()
        self.check_database(database)
        entry = self.random_entry(database)
        return None if entry == NULL else span_bytes(entry_key(entry))

    def slot_of(self, bytes name):
        return self._key(name).slot

    def size(self, int database):
        self.check_database(database)
        return self.count(database)

    def expiring(self, int database):
        self.check_database(database)
        return 0 if self.databases[database] == NULL else self.databases[database].expiry_count

    def slot_size(self, int database, uint32_t slot):
        self.check_database(database)
        self.check_slot(slot)
        return self.count_in_slot(database, slot)

    def filled_slots(self, int database):
        cdef Database *opened
        cdef uint32_t slot = 0
        self.check_database(database)
        opened = self.databases[database]
        found = []
        while opened != NULL and opened.count > 0 and slot < SLOT_COUNT:
            if slot % GROUP_SLOTS == 0 and opened.group_count[slot // GROUP_SLOTS] == 0:
                slot += GROUP_SLOTS
                continue
            if opened.table[slot].root.count > 0:
                found.append(slot)
            slot += 1
        return found

    def shift_slot(self, int source, int target, uint32_t slot):
        cdef Database *here
        cdef Database *there
        cdef uint32_t count
        require_open()
        self.check_database(source)
        self.check_database(target)
        self.check_slot(slot)
        here = self.databases[source]
        if source == target or here == NULL or here.table[slot].root.count == 0:
            return 0
        there = self.open_database(target)
        if there.table[slot].root.count > 0:
            raise ValueError(f"slot {slot} has entries in database {target} already")

        if len(self.observers) > 0 or (_has_notes(&here.plain) and database_plain_count(here, slot) > 0):
            self._shift_notes(here, there, slot)
        if _has_tagged_whole(here, slot):
            self.tag_sweep_target = 0  # restart, because its keys may now be behind the cursor
        count = here.table[slot].root.count
        database_move_slot(here, there, slot)

        if self.sweeping:
            self.begin_sweep()  # restart, because unswept entries may now be behind the cursor
        if self.indexer is not None:
            self.indexer.slot_shifted(source, target, slot)
        if self.namespaces is not None:
            self.namespaces.slot_shifted(source, target, slot)
        if self.forecast is not None:
            self.forecast.slot_shifted(source, target, slot)
        self.changes += 1
        return count

    cdef int _shift_notes(self, Database *here, Database *there, uint32_t slot) except -1:
        """Moves the metadata of a slot's plain keys, and delivers all its entries to the snapshots that still need them."""
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t cursor = <uint64_t> slot << 32
        cdef uint32_t count, index
        cdef Members *members
        cdef TagMetadata tag_meta
        while True:
            count = self.walk(here.number, &cursor, found)
            for index in range(count):
                if len(self.observers) > 0:
                    self.before_change(here, slot, found[index])
                if database_part(here, entry_key(found[index])) != &here.plain:  # its part moves with the slot
                    continue
                if found[index].flags & ENTRY_TAGGED and tag_meta_find(&self.store, here, entry_key(found[index]), &tag_meta):
                    renew_as_swept(self, &tag_meta)
                    tag_meta_put(&self.store, there, entry_key(found[index]), &tag_meta)
                    tag_meta_remove(&self.store, here, entry_key(found[index]))
                if entry_encoding(found[index]) != ENCODING_OBJECT:
                    continue
                if entry_type(found[index]) == TYPE_HASH:
                    members = <Members *> entry_object(found[index])
                    if members.expiry_count > 0:
                        database_forget_fields(&self.store, here, found[index])
                        database_note_fields(&self.store, there, entry_key(found[index]), due_bound(members))
                if entry_type(found[index]) == TYPE_STREAM and (<Stream *> entry_object(found[index])).idempotency != NULL:
                    database_forget_fields(&self.store, here, found[index])
                    database_note_stream(&self.store, there, entry_key(found[index]), SWEEP_SOON)
            if cursor >> 32 != slot or cursor == 0:
                return 0

    def database_bytes(self, int database):
        cdef int64_t total = 0
        cdef uint32_t slot
        self.check_database(database)
        for slot in range(SLOT_COUNT):
            total += self.bytes_in_slot(database, slot)
        return total

    def slot_bytes(self, int database, uint32_t slot):
        self.check_database(database)
        self.check_slot(slot)
        return self.bytes_in_slot(database, slot)

    def check_slot(self, uint32_t slot):
        if slot >= SLOT_COUNT:
            raise IndexError(f"slot {slot}: there are {SLOT_COUNT}")

    def memory(self):
        return {
            "used_bytes": self.store.heap.used_bytes,
            "held_bytes": self.store.heap.held_bytes,
            "loose_bytes": self.store.values.loose_bytes,
            "saved_bytes": self.reclaim.compressed.saved_bytes,
            "arenas": self.store.heap.arena_count,
        }

    def trim(self):
        require_open()
        heap_trim(self.store.heap, 0, UINT64_MAX)

    def reset_statistics(self):
        self.hits = 0
        self.misses = 0
        self.expired = 0
        self.expired_fields = 0
        self.reclaim.freed_objects = 0
        if self.namespaces is not None:
            self.namespaces.reset_statistics()
        if self.forecast is not None:
            self.forecast.reset_statistics()
        if self.compressor is not None:
            self.compressor.reset_statistics()
