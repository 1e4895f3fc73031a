"""Point-in-time snapshots without fork, for dump files, full syncs and slot migration.

Every entry carries the *epoch* of its last change or delivery, one byte. Starting a snapshot raises the
keyspace's epoch to e; from then on

    an entry with epoch <  e   existed at the start, and this snapshot still needs it
    an entry with epoch >= e   was already delivered, or was written after the start

A walk visits the chosen slots in bounded steps and delivers the entries that are still needed. A write to such an entry delivers
it first, and only then changes it (Keyspace.before_change). So each entry is delivered exactly once, as it was when the snapshot
began, and no memory page is copied. A fork does the same with pages instead of entries, but it stops the process while page
tables are copied, and then every write copies 4 KiB.

Concurrent snapshots. Suppose e1 < e2 are running. If the walk of e2 reaches an entry with epoch < e1, stamping it e2 would hide
it from e1. So the entry is delivered to every snapshot up to e2 that still needs it. If the walk of e1 reaches it first, it is
stamped e1, and e2 still needs it.

Large collections. A hash of ten million fields must not be encoded in one step, whether the walk or a write reaches it. Both only
mark it (delivery.pyx), in constant time. Its members are then delivered in bounded steps, and a write to an undelivered member
saves a copy of just that member.

Values on disk are read in the background, and delivered when they arrive (tiering/cold_values.pyx).

Position. The walk's cursor is a slot and a position in hash order, which stays valid when tables are resized (table.pyx).
Databases are held by pointer, and keep their original numbers in the snapshot after a SWAPDB. After a FLUSHALL, a pinned database
is freed only when the last snapshot that reads it has ended. A flush of a part moves its keys to a database of their own
(flushing.pyx), which the snapshot pins and walks too.

Epochs run out at 255. No new snapshot begins until the running ones have ended and a sweep (Keyspace.sweep_some, in bounded
steps) has reset every entry to 0. `Keyspace.snapshot_ready` reports this. Wider epochs would permanently cost every entry a byte
or more, whereas the sweep costs about 5 ns per entry every 255 snapshots.
"""

from libc.stdint cimport uint64_t
from libc.stdlib cimport free, malloc, realloc
from libc.string cimport memcpy

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.memory.buf cimport buf_free
from node.engine.memory.checkpoints cimport require_open
from node.engine.structures.chunks cimport List, ListChunk, back_bytes, chunk_bytes, list_chunk, list_release, list_words
from node.engine.structures.delivery cimport delivery_abandon, delivery_begin, delivery_end, delivery_take
from node.engine.memory.directory cimport word_block, word_count, word_of
from node.engine.memory.entry cimport (
    ENCODING_OBJECT,
    ENTRY_TAGGED,
    TYPE_HASH,
    TYPE_LIST,
    TYPE_STREAM,
    TYPE_STRING,
    entry_bytes,
    entry_encoding,
    entry_expiry_ms,
    entry_key,
    entry_object,
    entry_string,
    entry_type,
    is_cold,
    is_compressed,
    is_module_type,
)
from node.engine.data.keyspace cimport GROUP_SLOTS
from node.engine.data.tag_metadata cimport tag_meta_text
from node.engine.structures.groups cimport cursor_pending, pending_seek, stream_group_at
from node.engine.structures.ordered cimport OrderedCursor, ordered_next
from node.engine.structures.large cimport object_count
from node.engine.structures.members cimport Members, members_walk
from node.engine.memory.run cimport Item, item_text, run_next
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.structures.stream cimport Stream, stream_node, stream_release, stream_words
from node.engine.structures.stream_id cimport id_of
from node.engine.structures.stream_delivery cimport (
    StreamDelivery,
    stream_delivery_end,
    stream_delivery_free,
    stream_delivery_new,
)
from node.engine.data.stream_pieces cimport write_stream_piece
from node.engine.memory.table cimport GATHER_MAX, __builtin_prefetch, table_gather, word_entry
from node.engine.structures.module_type cimport module_type, new_saver

from node.engine.data.rdb_values import SnapshotOverrun


cdef enum:
    LARGE_MEMBERS = 512  # a larger collection is delivered in pieces
    LARGE_BYTES = 4 << 20  # and so is one with a few long elements
    PREFETCHED_BYTES_MAX = 384  # of one entry; the processor's own prefetcher goes on from there
    PIECE_BYTES = 65536  # the piece size for a module type's output
    PIECE_ELEMENTS = 256  # the piece size for a stream's groups; the sink's `full` is checked after each piece


class SnapshotBusy(Exception):
    """No snapshot can begin just now: epochs have run out and are being reset. Try again shortly."""


cdef class SnapshotSink:
    cdef int entry(self, int database, uint32_t slot, Entry *entry) except -1:
        raise NotImplementedError("a sink says what it does with an entry")

    cdef int tag_meta(self, Span text) except -1:
        return 0

    cdef int begin_large(self, int database, uint32_t slot, Entry *entry, int64_t count, int64_t earliest_ms) except -1:
        raise NotImplementedError("a sink says what it does with a large collection")

    cdef int member(self, Entry *member) except -1:
        raise NotImplementedError("a sink says what it does with a member")

    cdef int item(self, Span text) except -1:
        raise NotImplementedError("a sink says what it does with an item of a list")

    cdef int node(self, const StreamNode *node, uint32_t live) except -1:
        raise NotImplementedError("a sink says what it does with a node of a stream")

    cdef int rest(self, const Buf *rest) except -1:
        raise NotImplementedError("a sink says what it does with what a stream has beside its nodes")

    cdef int end_large(self) except -1:
        raise NotImplementedError("a sink says what it does with the end of a large collection")

    cdef bint full(self) noexcept:
        return False

    cdef void end_step(self) noexcept:
        pass

    cdef size_t early_limit_bytes(self) noexcept:
        return 0


cdef class CallbackSink(SnapshotSink):
    """Hands each string entry to a Python function: (database, slot, key, value, expiry_ms)."""

    cdef object _function

    def __init__(self, function):
        self._function = function

    cdef int entry(self, int database, uint32_t slot, Entry *entry) except -1:
        cdef uint8_t scratch[24]
        if entry_type(entry) != TYPE_STRING:
            raise TypeError(f"a {entry_type(entry)} entry reached a sink that only knows strings")
        self._function(
            database, slot, span_bytes(entry_key(entry)), span_bytes(entry_string(entry, scratch)), entry_expiry_ms(entry)
        )
        return 0


cdef bint _is_large(Entry *entry) noexcept:
    if entry_encoding(entry) != ENCODING_OBJECT:
        return False
    cdef Object *value = <Object *> entry_object(entry)
    return object_count(value) > LARGE_MEMBERS or (value.used_bytes > LARGE_BYTES and not is_module_type(value.type))


# Only a complete delivery repairs the bits of abandoned ones, and with all bits spoiled none can begin (delivery.pyx).
cdef void _repair_delivery_bits(Object *value) noexcept:
    cdef Entry *found[GATHER_MAX]
    cdef Stream *stream = <Stream *> value
    cdef OrderedCursor pending
    cdef uint64_t cursor = 0
    cdef uint32_t index
    cdef bint more = True

    if value.type == TYPE_LIST:
        for index in range((<List *> value).directory.count):
            list_chunk(<List *> value, index).bits = value.polarity
    elif value.type == TYPE_STREAM:
        for index in range(stream.nodes.count):
            stream_node(stream, index).bits = value.polarity
        for index in range(stream.groups.count):
            more = pending_seek(&stream_group_at(stream, index).pending, id_of(0, 0), &pending)
            while more:
                cursor_pending(&pending).held = word_of(word_block(cursor_pending(&pending).held), value.polarity)
                more = ordered_next(&pending)
    else:
        while more:
            for index in range(members_walk(<Members *> value, &cursor, found)):
                found[index].epoch = value.polarity
            more = cursor != 0
    value.spoiled = 0


cdef class _Large:
    def __dealloc__(self):
        # A closed snapshot has already called `abandon`. Otherwise the keyspace is being freed too, so do not touch it.
        free(self.delivery.early)
        stream_delivery_free(<StreamDelivery *> self.delivery.stream)
        free(self.header)
        free(self.words)
        buf_free(&self.rest)

    # Marks all elements as undelivered. Returns 0 if too many snapshots are already reading the collection.
    cdef bint open(self, Keyspace keyspace, int database, uint32_t slot, Entry *entry, SnapshotSink sink) except -1:
        cdef Object *value = <Object *> entry_object(entry)
        cdef uint32_t index

        self.keyspace = keyspace
        self.header = <Entry *> malloc(entry_bytes(entry))
        if self.header == NULL:
            raise MemoryError("no memory for the key of a collection")
        memcpy(self.header, entry, entry_bytes(entry))

        if value.type == TYPE_LIST:
            self.words = list_words(<List *> value)
            self.word_count = (<List *> value).directory.count
            if self.words == NULL:
                raise MemoryError("no memory for the directory of a list")
        self.count = object_count(value)

        if value.type == TYPE_STREAM:
            self.words = stream_words(<Stream *> value)
            self.word_count = (<Stream *> value).nodes.count
            if self.words == NULL:
                raise MemoryError("no memory for the directory of a stream")
            self.count = 0
            for index in range(self.word_count):
                if word_count(self.words[index]) > 0:
                    self.count += 1
            self.delivery.stream = stream_delivery_new(<Stream *> value)
            if self.delivery.stream == NULL:
                raise MemoryError("no memory to note a stream's groups")

        if is_module_type(value.type):
            self.saver = new_saver(value)
            self.delivery.saver = <void *> self.saver
            self.count = 0
        elif value.spoiled == 0xFF:
            _repair_delivery_bits(value)

        if not delivery_begin(&self.delivery, value, sink.early_limit_bytes()):
            self.leave_stream()
            return False

        self.object = value
        self.database = database
        self.slot = slot
        self.earliest_ms = -1
        if value.type == TYPE_HASH and (<Members *> value).expiry_count > 0:
            self.earliest_ms = (<Members *> value).table.root.next_expiry_ms
        if value.type == TYPE_STREAM and (<Stream *> value).idempotency != NULL:
            self.earliest_ms = 0  # see large_kind

        if self.saver is not None:
            self.begin_saver(sink)
        return True

    cdef int begin_saver(self, SnapshotSink sink) except -1:
        try:
            self.saver.limit_bytes = sink.early_limit_bytes()
            if sink.takes_commands and module_type(self.object.type).moves_as_commands:
                self.saver.key = span_bytes(entry_key(self.header))
            return self.saver.begin()
        except BaseException:
            self.abandon()
            raise

    # Delivers about budget_elements[0] elements. Returns 1 if there are more.
    cdef bint step(self, SnapshotSink sink, int64_t *budget_elements) except -1:
        cdef bint more

        if not self.announced:
            self.announced = True
            if self.tag_meta is not None:
                sink.tag_meta(span_of(PyBytes_AS_STRING(self.tag_meta), PyBytes_GET_SIZE(self.tag_meta)))
            sink.begin_large(self.database, self.slot, self.header, self.count, self.earliest_ms)

        if self.saver is not None:
            more = self.step_saver(sink, budget_elements)
        elif self.object.type == TYPE_STREAM:
            more = self.step_nodes(sink, budget_elements)
        elif self.object.type == TYPE_LIST:
            more = self.step_items(sink, budget_elements)
        else:
            more = self.step_members(sink, budget_elements)
        if more:
            return True

        delivery_end(&self.delivery, self.object)
        self.leave_stream()
        self.object = NULL

        if self.given != self.count:
            raise RuntimeError(
                f"key {span_bytes(entry_key(self.header))!r} had {self.count} elements and {self.given} were delivered"
            )
        sink.end_large()
        return False

    cdef object fell_behind(self):
        return SnapshotOverrun(
            f"key {span_bytes(entry_key(self.header))!r} changed faster than the snapshot is read: "
            f"more than {self.delivery.early_limit_bytes} bytes would wait"
        )

    cdef bint step_saver(self, SnapshotSink sink, int64_t *budget_elements) except -1:
        cdef ModuleSaver saver = self.saver
        cdef Buf piece

        while True:
            if saver.failed:
                raise saver.error or self.fell_behind()
            while self.saved_bytes < saver.out.used_bytes:  # finish_savers may have left a lot of output
                piece = Buf(saver.out.data + self.saved_bytes, saver.out.used_bytes - self.saved_bytes, 0)
                if saver.key is None:  # commands are not split, because other entries may come between two pieces
                    piece.used_bytes = min(piece.used_bytes, <Py_ssize_t> PIECE_BYTES)
                sink.rest(&piece)
                self.saved_bytes += piece.used_bytes
                if sink.full():
                    return True

            self.saved_bytes = saver.out.used_bytes = 0
            if saver.done:
                saver.end()
                return False

            if budget_elements[0] <= 0:
                return True
            saver.done = not saver.step(budget_elements)
            if saver.rests:
                saver.rests = False
                sink.end_step()
                return True

    cdef bint step_members(self, SnapshotSink sink, int64_t *budget_elements) except -1:
        cdef Entry *found[GATHER_MAX]
        cdef Entry *member
        cdef uint32_t count, index

        while True:
            if self.delivery.failed:
                raise self.fell_behind()
            while self.early_at < self.delivery.early_bytes:
                if budget_elements[0] <= 0:
                    return True
                member = <Entry *> (self.delivery.early + self.early_at)
                sink.member(member)
                self.given += 1
                budget_elements[0] -= 1
                self.early_at += (entry_bytes(member) + 7) & ~(<size_t> 7)
                if sink.full():
                    budget_elements[0] = 0

            self.early_at = 0
            self.delivery.early_bytes = 0
            if self.walked:
                return False
            if budget_elements[0] <= 0:
                return True

            count = members_walk(<Members *> self.object, &self.cursor, found)
            self.walked = self.cursor == 0
            for index in range(count):
                if delivery_take(&self.delivery, self.object, found[index]):
                    sink.member(found[index])
                    self.given += 1
            budget_elements[0] -= count + 1
            if sink.full():
                budget_elements[0] = 0

    cdef bint step_items(self, SnapshotSink sink, int64_t *budget_elements) except -1:
        cdef uint8_t scratch[24]
        cdef ListChunk *chunk
        cdef const uint8_t *at
        cdef const uint8_t *after
        cdef Item item

        while self.word_at < self.word_count:
            if self.delivery.failed:
                raise self.fell_behind()
            if budget_elements[0] <= 0:
                return True

            chunk = <ListChunk *> word_block(self.words[self.word_at])
            at = chunk_bytes(chunk) + chunk.first
            while at < chunk_bytes(chunk) + chunk.end:
                after = run_next(at, chunk_bytes(chunk) + chunk.end, &item)
                sink.item(item_text(&item, scratch))
                self.given += 1
                budget_elements[0] -= 1
                at = after + back_bytes(after - at)

            self.word_at += 1
            list_release(self.keyspace.store.heap, <List *> self.object, &self.delivery, chunk)
            if sink.full():
                budget_elements[0] = 0
        return False

    cdef bint step_nodes(self, SnapshotSink sink, int64_t *budget_elements) except -1:
        cdef StreamNode *node
        cdef uint32_t live
        cdef int64_t piece, left
        cdef bint more

        while self.word_at < self.word_count:
            if self.delivery.failed:
                raise self.fell_behind()
            if budget_elements[0] <= 0:
                return True

            node = <StreamNode *> word_block(self.words[self.word_at])
            live = word_count(self.words[self.word_at])
            if live > 0:
                sink.node(node, live)
                self.given += 1
            budget_elements[0] -= live + 1
            self.word_at += 1
            stream_release(self.keyspace.store.heap, <Stream *> self.object, &self.delivery, node)
            if sink.full():
                budget_elements[0] = 0

        while True:
            if self.delivery.failed:
                raise self.fell_behind()
            if budget_elements[0] <= 0:
                return True

            left = piece = min(budget_elements[0], <int64_t> PIECE_ELEMENTS)
            self.rest.used_bytes = 0
            more = write_stream_piece(
                <StreamDelivery *> self.delivery.stream, &self.delivery, <Stream *> self.object, &self.rest, &left
            )
            sink.rest(&self.rest)
            if not more:
                return False

            budget_elements[0] -= piece - left
            if sink.full():
                budget_elements[0] = 0

    cdef int abandon(self) noexcept:
        cdef ListChunk *chunk
        cdef StreamNode *node

        if self.object == NULL:
            return 0

        # Release the chunks and nodes that were removed from the collection meanwhile. The last delivery frees them.
        while self.words != NULL and self.word_at < self.word_count and not self.delivery.blind:
            chunk = <ListChunk *> word_block(self.words[self.word_at])
            node = <StreamNode *> chunk
            self.word_at += 1
            if self.object.type == TYPE_STREAM:
                if node.owed != 0:
                    stream_release(self.keyspace.store.heap, <Stream *> self.object, &self.delivery, node)
            elif chunk.left:
                list_release(self.keyspace.store.heap, <List *> self.object, &self.delivery, chunk)

        if self.saver is None:
            delivery_abandon(&self.delivery, self.object)
        else:
            self.saver.end()
            delivery_end(&self.delivery, self.object)  # a module type has no per-element delivery bits to reset
        self.leave_stream()
        self.object = NULL
        return 0

    # Ends the delivery of a stream's groups.
    cdef void leave_stream(self) noexcept:
        if self.delivery.stream != NULL:
            stream_delivery_end(<StreamDelivery *> self.delivery.stream, self.delivery.bit)
            self.delivery.stream = NULL


cdef class ColdValues:
    cdef int add(self, object snapshot, int database, uint32_t slot, Entry *entry, bytes tag_meta) except -1:
        raise NotImplementedError("a tier says what it does with a cold entry")

    cdef int step(self, object snapshot, int64_t *budget_entries) except -1:
        return COLD_DONE

    cdef Py_ssize_t held_bytes(self) noexcept:
        return 0


cdef class Snapshot(EntryObserver):
    def __cinit__(self, Keyspace keyspace not None, SnapshotSink sink not None, *, databases=None, slots=None):
        cdef int number
        cdef uint32_t slot

        self.keyspace = keyspace
        self.sink = sink
        self.larges = []
        self.flushes = set()

        self.all_slots = slots is None
        if slots is not None:
            for slot in slots:
                keyspace.check_slot(slot)
                self.chosen[slot >> 3] |= <uint8_t> (1 << (slot & 7))

        numbers = range(keyspace.database_count) if databases is None else sorted(set(databases))
        for number in numbers:
            keyspace.check_database(number)

        require_open()
        if not keyspace.snapshot_ready():
            raise SnapshotBusy(
                "the 255 snapshot epochs are used up; they are reset once the running snapshots have ended"
                if len(keyspace.observers) > 0
                else "the snapshot epochs are being reset, try again in a moment"
            )

        if keyspace.tier is not None:
            self.cold = keyspace.tier.cold_values(keyspace, self.all_slots)
        for number in numbers:
            if keyspace.databases[number] != NULL and not self.pin(keyspace.databases[number], number):
                self.release()
                raise MemoryError("no memory to begin a snapshot")

        keyspace.epoch += 1
        self.epoch = keyspace.epoch
        keyspace.observers = [*keyspace.observers, self]
        self.attached = True

    def __dealloc__(self):
        # The keyspace references attached snapshots, so only a finished one gets here.
        free(self.pinned)
        free(self.pinned_number)

    cdef bint chooses(self, uint32_t slot) noexcept:
        return self.all_slots or (self.chosen[slot >> 3] >> (slot & 7)) & 1

    # Adds a database to the end of the walk. 0: no memory.
    cdef bint pin(self, Database *database, int number) noexcept:
        cdef void *grown = realloc(self.pinned, (self.pinned_count + 1) * sizeof(Database *))
        if grown == NULL:
            return False
        self.pinned = <Database **> grown

        grown = realloc(self.pinned_number, (self.pinned_count + 1) * sizeof(int))
        if grown == NULL:
            return False
        self.pinned_number = <int *> grown

        self.pinned[self.pinned_count] = database
        self.pinned_number[self.pinned_count] = number
        self.pinned_count += 1
        database.pins += 1
        return True

    cdef int release(self) noexcept:
        cdef int index
        self.done = True
        for index in range(self.pinned_count):
            self.pinned[index].pins -= 1
        self.pinned_count = 0
        return 0

    cpdef int close(self) except -1:
        """Ends the snapshot. Entries that were not delivered yet are skipped."""
        cdef _Large large
        if self.attached:
            self.attached = False
            for large in self.larges:
                large.abandon()
            self.larges = []
            self.cold = None
            self.release()
            # Build a new list, because a caller may be iterating over the old one.
            self.keyspace.observers = [other for other in self.keyspace.observers if other is not self]
            self.keyspace.snapshot_ended()
        return 0

    cdef int entry_changes(self, Database *database, uint32_t slot, Entry *entry) except -1:
        cdef SnapshotSink sink = self.sink if self.early_sink is None else self.early_sink
        cdef int index
        if not self.attached or not self.chooses(slot):
            return 0

        for index in range(self.pinned_count):
            if self.pinned[index] == database:
                self.early += 1
                try:
                    self.hand_over(sink, database, self.pinned_number[index], slot, entry)
                except BaseException as trouble:  # step() raises it later; the client's write continues
                    self.failure = trouble
                    self.close()
                return 0
        return 0

    cdef int keys_flushed(self, Database *database, Database *flushed, object scope) except -1:
        cdef uint32_t slot = 0
        cdef int index = 0
        while index < self.pinned_count and self.pinned[index] != database:
            index += 1
        if index == self.pinned_count or (index, scope) in self.flushes:  # a second flush finds only keys that are newer
            return 0

        while slot < SLOT_COUNT and not (self.chooses(slot) and flushed.table[slot].root.count > 0):
            slot += 1
        if slot < SLOT_COUNT and not self.pin(flushed, self.pinned_number[index]):
            self.failure = MemoryError("no memory to keep flushed keys for a snapshot")
            self.close()
        self.flushes.add((index, scope))
        return 0

    # Delivers an entry, or marks it when it is a large collection.
    cdef int hand_over(self, SnapshotSink sink, Database *database, int number, uint32_t slot, Entry *entry) except -1:
        cdef _Large large
        cdef Entry *copy
        cdef bytes tag_meta = tag_meta_text(self.keyspace, database, entry) if entry.flags & ENTRY_TAGGED else None

        if is_cold(entry):
            return self.cold.add(self, number, slot, entry, tag_meta)
        if is_compressed(entry):
            copy = self.keyspace.compressor.plain_copy(entry)
            try:
                return self.deliver(sink, number, slot, copy, tag_meta)
            finally:
                self.keyspace.free_copy(copy)

        if not _is_large(entry):
            return self.deliver(sink, number, slot, entry, tag_meta)

        if sink is self.sink or (<Object *> entry_object(entry)).used_bytes > LARGE_BYTES:
            large = _Large()
            if large.open(self.keyspace, number, slot, entry, self.sink):
                large.tag_meta = tag_meta
                self.larges.append(large)
                return 0
        return self.deliver(sink, number, slot, entry, tag_meta)

    cdef int deliver(self, SnapshotSink sink, int number, uint32_t slot, Entry *entry, bytes tag_meta) except -1:
        if tag_meta is not None:
            sink.tag_meta(span_of(PyBytes_AS_STRING(tag_meta), PyBytes_GET_SIZE(tag_meta)))
        sink.entry(number, slot, entry)
        self.delivered += 1
        return 0

    # Delivers an entry of our walk to this snapshot, and to the older ones that still need it.
    cdef int deliver_word(self, int pinned_at, uint32_t slot, Entry *entry) except -1:
        cdef Database *database = self.pinned[pinned_at]
        cdef EntryObserver other
        for other in self.keyspace.observers:
            if other is not self and entry.epoch < other.epoch and other.epoch < self.epoch:
                other.entry_changes(database, slot, entry)
        self.hand_over(self.sink, database, self.pinned_number[pinned_at], slot, entry)
        entry.epoch = self.epoch
        return 0

    cpdef bint step(self, int64_t budget_entries) except -1:
        """Delivers about budget_entries more; True while there is more. Raises what the sink raised."""
        require_open()
        self.waits_for_disk = False
        if self.failure is not None:
            failure, self.failure = self.failure, None
            raise failure
        try:
            return _step(self, budget_entries)
        except BaseException:
            self.close()
            raise


# Lets the cache misses of one bucket's entries overlap. An entry's first line says how many more it has.
cdef inline void _prefetch_entries(const uint64_t *words, uint32_t count) noexcept:
    cdef uint32_t index
    cdef size_t at
    for index in range(count):
        __builtin_prefetch(word_entry(words[index]))
        __builtin_prefetch(<uint8_t *> word_entry(words[index]) + 64)

    for index in range(count):
        for at in range(128, min(entry_bytes(word_entry(words[index])) + 63, <size_t> PREFETCHED_BYTES_MAX), 64):
            __builtin_prefetch(<uint8_t *> word_entry(words[index]) + at)


cdef bint _step(Snapshot snapshot, int64_t budget_entries) except -1:
    cdef Database *database
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t found, index, following
    cdef Entry *entry
    cdef int cold
    cdef bint only_cold_left

    while not snapshot.done:
        if len(snapshot.larges) > 0:
            if budget_entries <= 0 or (<_Large> snapshot.larges[0]).step(snapshot.sink, &budget_entries):
                return True
            snapshot.larges.pop(0)
            snapshot.delivered += 1
            if snapshot.sink.full():  # it may hold a whole RESTORE, and would refuse the next entry
                return True
            continue

        if snapshot.cold is not None:
            cold = snapshot.cold.step(snapshot, &budget_entries)
            only_cold_left = cold == COLD_READING and snapshot.at_database == snapshot.pinned_count
            if cold == COLD_WAITS or only_cold_left:
                snapshot.waits_for_disk = True
                snapshot.sink.end_step()
            if cold == COLD_MORE or snapshot.waits_for_disk:
                return True

        if snapshot.at_database == snapshot.pinned_count:
            snapshot.close()
            break

        if budget_entries <= 0:
            return True
        budget_entries -= 1

        database = snapshot.pinned[snapshot.at_database]
        following = 0
        if database.group_count[snapshot.at_slot // GROUP_SLOTS] == 0:
            snapshot.at_slot |= GROUP_SLOTS - 1
        elif database.table[snapshot.at_slot].root.count > 0 and snapshot.chooses(snapshot.at_slot):
            found = table_gather(&database.table[snapshot.at_slot], snapshot.at_position, words, GATHER_MAX, &following)
            if found > GATHER_MAX:
                raise RuntimeError(f"slot {snapshot.at_slot}: {found} entries share one bucket")
            _prefetch_entries(words, found)
            for index in range(found):
                entry = word_entry(words[index])
                if entry.epoch < snapshot.epoch:
                    snapshot.deliver_word(snapshot.at_database, snapshot.at_slot, entry)
                    budget_entries -= 1
                    if snapshot.sink.full():  # the entries delivered from this bucket are stamped, so the next step skips them
                        return True

        snapshot.at_position = following
        if following == 0:
            snapshot.at_slot += 1
        if snapshot.at_slot == SLOT_COUNT:
            snapshot.at_database += 1
            snapshot.at_slot = 0
    return False
