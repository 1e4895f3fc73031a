"""Delivers the values that are on disk to one snapshot, without bringing them into RAM.

A snapshot of all slots first scans the file in order, and delivers each record whose entry it still needs. Then its walk over the
tables begins. It meets the cold entries that the scan has missed: those that moved meanwhile, and those in nearly dead segments.
These, and the cold entries that clients overwrite or delete before their turn, wait in a queue and are read one by one. So no write
waits for the disk because of a snapshot.
"""

from collections import deque

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize

from node.engine.data.keyspace cimport Key
from node.engine.data.snapshot cimport COLD_DONE, COLD_MORE, COLD_READING, COLD_WAITS
from node.engine.memory.entry cimport ColdWord, entry_bytes, entry_cold, entry_key
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.table cimport word_entry
from node.engine.structures.tier_space cimport TierSegment, tier_leave, tier_pin, tier_share, tier_unpin
from node.engine.tiering.codec cimport body_key, free_entry, warm_twin
from node.engine.tiering.log_compaction cimport cold_word
from node.engine.tiering.value_log cimport RECORD_GOOD, STUCK_MS, Verdict

from node.engine.data.rdb_values import SnapshotError, SnapshotOverrun

cdef enum:
    SEGMENTS_AHEAD = 3
    SCANNED_LIVE_PARTS = 16  # a segment with fewer live bytes than this share is not scanned
    READS_AHEAD = 128
    READ_AHEAD_BYTES = 2 << 20
    OWED_BYTES = 160  # the RAM for one queued entry, besides the entry itself


cdef inline ColdWord *_word_of(_Owed owed) noexcept:
    return entry_cold(<Entry *> PyBytes_AS_STRING(owed.entry))


cdef class _Owed:
    def __dealloc__(self):
        if self.space != NULL:
            tier_unpin(self.space, self.position)
            tier_leave(self.space)


cdef class ColdReader(ColdValues):
    """Args:
        on_unreadable: gets a record's position, its key and the verdict. Returns None if the key was deleted for it, so that the
            snapshot goes on without it. Otherwise it returns the reason for which the snapshot fails.
    """

    def __cinit__(self, Keyspace keyspace not None, ValueLog log not None, bint scans, on_unreadable):
        self._keyspace, self._log, self._on_unreadable = keyspace, log, on_unreadable
        self._waiting, self._reading, self._segments = deque(), deque(), deque()
        self._end_block = <uint32_t> log.blocks.end() if scans else 0

    cdef Py_ssize_t held_bytes(self) noexcept:
        return self._owed_bytes

    cdef int add(self, object snapshot, int database, uint32_t slot, Entry *entry, bytes tag_meta) except -1:
        cdef _Owed owed
        cdef size_t limit_bytes = (<Snapshot> snapshot).sink.early_limit_bytes()
        if self._body.len_bytes > 0 and entry_cold(entry).position == self._position:
            return self._deliver(snapshot, database, slot, entry, tag_meta, self._body)
        if <size_t> self._owed_bytes > max(limit_bytes, <size_t> READ_AHEAD_BYTES):
            raise SnapshotOverrun(f"values on disk change faster than the snapshot reads them: {len(self._waiting)} wait")
        owed = _Owed.__new__(_Owed)
        owed.entry = PyBytes_FromStringAndSize(<const char *> entry, <Py_ssize_t> entry_bytes(entry))
        owed.database, owed.slot, owed.tag_meta = database, slot, tag_meta
        owed.space, owed.position = tier_share(self._log.space), entry_cold(entry).position
        tier_pin(owed.space, owed.position)
        self._waiting.append(owed)
        self._owed_bytes += OWED_BYTES + len(owed.entry)
        return 0

    cdef int _deliver(self, Snapshot snapshot, int database, uint32_t slot, const Entry *cold, bytes tag_meta, Span body) except -1:
        cdef Entry *twin = warm_twin(self._keyspace, cold, body)
        try:
            return snapshot.deliver(snapshot.sink, database, slot, twin, tag_meta)
        finally:
            free_entry(self._keyspace, twin)

    cdef int step(self, object snapshot, int64_t *budget_entries) except -1:
        cdef bint scans = self._next_block < self._end_block or len(self._segments) > 0
        cdef int state
        if not scans and self._owed_bytes == 0:
            return COLD_DONE
        self._log.disk.collect()
        state = self._step_owed(snapshot, budget_entries)
        if scans and state != COLD_MORE:
            state = self._step_scan(snapshot, budget_entries)
        if state != COLD_MORE and self._log.disk.silent_ms(False) > STUCK_MS:
            raise SnapshotError(f"the disk of tiering-dir has not answered for {STUCK_MS // 1000} s")
        return state

    cdef int _step_owed(self, Snapshot snapshot, int64_t *budget_entries) except -1:
        cdef _Owed owed
        cdef const Entry *cold
        cdef uint64_t position
        cdef Span body
        cdef Verdict verdict
        while True:
            while self._waiting and len(self._reading) < READS_AHEAD and self._reading_bytes < READ_AHEAD_BYTES:
                owed = self._waiting.popleft()
                owed.read = self._log.read(owed.position, _word_of(owed).record_bytes, False, None)
                self._reading_bytes += _word_of(owed).record_bytes
                self._reading.append(owed)
            if not self._reading:
                return COLD_DONE
            owed = self._reading[0]
            if not owed.read.done:
                return COLD_WAITS if self._waiting else COLD_READING
            if budget_entries[0] <= 0 or snapshot.sink.full():
                return COLD_MORE
            budget_entries[0] -= 1
            self._reading.popleft()
            self._reading_bytes -= _word_of(owed).record_bytes
            self._owed_bytes -= OWED_BYTES + len(owed.entry)
            cold = <const Entry *> PyBytes_AS_STRING(owed.entry)
            verdict = self._log.next_record(owed.read, &position, &body)
            if verdict == RECORD_GOOD:
                self._deliver(snapshot, owed.database, owed.slot, cold, owed.tag_meta, body)
                continue
            reason = self._on_unreadable(self._keyspace, owed.read, span_bytes(entry_key(cold)), verdict)
            if reason is not None:
                raise SnapshotError(reason)

    cdef int _step_scan(self, Snapshot snapshot, int64_t *budget_entries) except -1:
        cdef TierSegment *segment
        cdef Read read
        cdef Key key
        cdef Span body
        cdef uint64_t *word
        cdef int at
        while True:
            while len(self._segments) < SEGMENTS_AHEAD and self._next_block < self._end_block:
                segment = &self._log.space.segments[self._next_block]
                if segment.block_count == 1 and segment.live_bytes > segment.written_bytes // SCANNED_LIVE_PARTS:
                    self._segments.append(self._log.read_segment(self._next_block))
                self._next_block += 1
            if not self._segments:
                return COLD_MORE
            read = self._segments[0]
            if not read.done:
                return COLD_WAITS
            while read.next_at < read.records.len_bytes:
                if budget_entries[0] <= 0 or snapshot.sink.full():
                    return COLD_MORE
                budget_entries[0] -= 1
                if self._log.next_record(read, &self._position, &body) != RECORD_GOOD:
                    continue  # if an entry needs the record, the walk reads it again
                key = self._keyspace.locate(body_key(body))
                for at in range(snapshot.pinned_count):
                    word = cold_word(snapshot.pinned[at], &key, self._position)
                    if word != NULL and word_entry(word[0]).epoch < snapshot.epoch:
                        self._body = body
                        try:
                            snapshot.deliver_word(at, key.slot, word_entry(word[0]))
                        finally:
                            self._body = span_of(NULL, 0)
            self._segments.popleft()
