# A point-in-time snapshot that is delivered in steps while writes continue.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry
from node.engine.structures.object cimport Delivery, Object
from node.engine.memory.span cimport Span
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.data.keyspace cimport Database, Keyspace, EntryObserver
from node.engine.structures.stream cimport StreamNode
from node.engine.structures.module_type cimport ModuleSaver


# Receives a snapshot's entries. Subclasses are written in Cython: the RDB encoder, and the feed of a slot move.
cdef class SnapshotSink:
    cdef bint takes_commands  # `rest` accepts commands from module types that have `moves_as_commands`

    # Receives one entry as it was when the snapshot began, borrowed until this returns. The order is arbitrary. This may be
    # called inside a client's write, so it must not change the keyspace or wait. An exception ends the snapshot (Snapshot.step
    # raises it again), but not the write.
    cdef int entry(self, int database, uint32_t slot, Entry *entry) except -1
    # Receives the tag metadata of the next entry or large collection (structures/tags.pyx). Most have none.
    cdef int tag_meta(self, Span text) except -1
    # Starts a large collection, which comes in pieces. `entry` has its type, key and expiry, but no readable value. Then `count`
    # members, list items or stream nodes follow in order. Whole entries may come in between. earliest_ms is a lower bound on the
    # fields' expiries, or -1 if none expires.
    cdef int begin_large(self, int database, uint32_t slot, Entry *entry, int64_t count, int64_t earliest_ms) except -1
    cdef int member(self, Entry *member) except -1
    cdef int item(self, Span text) except -1
    cdef int node(self, const StreamNode *node, uint32_t live) except -1  # `live`: the number of entries that are not deleted
    # Receives encoded bytes: the part of a stream after its nodes (rdb_stream.pyx), or the output of a ModuleSaver.
    cdef int rest(self, const Buf *rest) except -1
    cdef int end_large(self) except -1
    # Whether the sink has enough for now. The step then ends, regardless of its budget.
    cdef bint full(self) noexcept
    cdef void end_step(self) noexcept  # makes the sink report `full` until its next step
    # The limit, per collection, on the bytes saved for members that changed before they were delivered.
    cdef size_t early_limit_bytes(self) noexcept


# A large collection that is being delivered to the sink.
cdef class _Large:
    cdef Delivery delivery
    cdef Object *object  # borrowed: it is not freed while it is being delivered
    cdef Entry *header  # owned: a copy of the key's entry
    cdef bytes tag_meta  # None if the key has no tag metadata
    cdef int database
    cdef uint32_t slot
    cdef int64_t count  # members, items or nodes when the snapshot began
    cdef int64_t given
    cdef int64_t earliest_ms
    cdef uint64_t cursor
    cdef size_t early_at
    cdef uint64_t *words  # owned: the chunks of a list, the nodes of a stream
    cdef Buf rest  # owned: a piece of a stream's data after its nodes
    cdef ModuleSaver saver  # for a module type; otherwise None
    cdef Py_ssize_t saved_bytes  # how much of the saver's output the sink has received
    cdef uint32_t word_count
    cdef uint32_t word_at
    cdef bint announced
    cdef bint walked

    cdef Keyspace keyspace

    cdef bint open(self, Keyspace keyspace, int database, uint32_t slot, Entry *entry, SnapshotSink sink) except -1
    cdef bint step(self, SnapshotSink sink, int64_t *budget_elements) except -1
    cdef bint step_members(self, SnapshotSink sink, int64_t *budget_elements) except -1
    cdef bint step_items(self, SnapshotSink sink, int64_t *budget_elements) except -1
    cdef bint step_nodes(self, SnapshotSink sink, int64_t *budget_elements) except -1
    cdef int begin_saver(self, SnapshotSink sink) except -1
    cdef bint step_saver(self, SnapshotSink sink, int64_t *budget_elements) except -1
    cdef object fell_behind(self)
    cdef int abandon(self) noexcept
    cdef void leave_stream(self) noexcept


# What ColdValues.step reports.
cdef enum:
    COLD_DONE = 0  # no value is left
    COLD_READING = 1  # values are being read, and the walk may add more
    COLD_MORE = 2  # the budget is spent, or the sink is full
    COLD_WAITS = 3  # nothing can be done until the disk answers


# Delivers the values that are on disk to one snapshot. tiering/cold_values.pyx has the implementation.
cdef class ColdValues:
    # Takes over a cold entry, without waiting for the disk. The snapshot passes itself, to avoid a reference cycle.
    cdef int add(self, object snapshot, int database, uint32_t slot, Entry *entry, bytes tag_meta) except -1
    cdef int step(self, object snapshot, int64_t *budget_entries) except -1  # returns COLD_*
    cdef Py_ssize_t held_bytes(self) noexcept


cdef class Snapshot(EntryObserver):
    cdef readonly Keyspace keyspace
    cdef readonly SnapshotSink sink
    # If set, it receives the entries that a write reaches before the walk, and they are whole unless they take megabytes.
    cdef SnapshotSink early_sink
    cdef readonly bint done  # every entry was delivered, or it failed, or it was closed
    cdef readonly int64_t delivered  # entries handed to the sink
    cdef readonly int64_t early  # entries delivered early because a write reached them first
    cdef readonly bint waits_for_disk  # the last step ended because values are still being read
    cdef ColdValues cold  # None without tiering
    cdef object failure  # what the sink raised
    cdef bint attached
    cdef bint all_slots
    cdef uint8_t chosen[2048]  # one bit a slot
    # The databases at the start of the snapshot, held by pointer so that SWAPDB and FLUSHALL do not affect it.
    cdef Database **pinned  # owned array; each holds a pin
    cdef int *pinned_number  # owned array; their numbers at that moment
    cdef int pinned_count
    cdef set flushes  # (position in `pinned`, FlushScope) of the keys that were flushed since the start
    cdef int at_database
    cdef uint32_t at_slot
    cdef uint32_t at_position
    cdef list larges  # a FIFO queue of the large collections that were reached but are not fully delivered

    # Delivers about budget_entries more; True while there is more to do. Raises what the sink raised.
    cpdef bint step(self, int64_t budget_entries) except -1
    # Ends the snapshot, complete or not. Safe to call twice.
    cpdef int close(self) except -1

    cdef bint chooses(self, uint32_t slot) noexcept
    cdef bint pin(self, Database *database, int number) noexcept
    cdef int release(self) noexcept
    cdef int hand_over(self, SnapshotSink sink, Database *database, int number, uint32_t slot, Entry *entry) except -1
    cdef int deliver(self, SnapshotSink sink, int number, uint32_t slot, Entry *entry, bytes tag_meta) except -1
    cdef int deliver_word(self, int pinned_at, uint32_t slot, Entry *entry) except -1
