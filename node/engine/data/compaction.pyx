"""Compaction: decides when blocks move, and walks the keyspace to move them.

A pass marks the emptiest arenas (memory/moves.pyx), then visits every key, every structure and every search index. Each
owner moves its blocks out of marked arenas and updates its own pointers. The emptied arenas go back to the system.

Blocks move only between commands, also those of a transaction or script. Anything that outlives a command must pin what it points
to, or hold no pointers:

    replies, arguments, JSON in steps     pin a Value
    snapshots                             pin the head of a structure, and the chunks, nodes and groups that they still need
    searches in steps                     hold ids; `Documents.version` and the index's list of searches cover the rest
    deleted and half-built values         belong to no key, so no pass finds them

Compaction gets a share of the time, which grows with the waste. While clients are busy, the pump calls `after_turn` after sending
the replies. Compaction then keeps pace with the writes that cause it, and delays a request by no more than the length of the
previous turn. On a quiet node, housekeeping calls `work_some`.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t
from libc.string cimport memset

from node.engine.data.keyspace cimport GROUP_SLOTS, SLOT_COUNT, Database, Keyspace
from node.engine.memory.alloc cimport ARENA_BYTES, DIRTY_ARENAS_KEPT, heap_dirty_bytes, heap_trim
from node.engine.memory.entry cimport (
    ENCODING_LARGE, ENCODING_OBJECT, TYPE_HASH, Entry, entry_bytes, entry_encoding, entry_object, entry_set_object, entry_type,
    entry_value,
)
from node.engine.memory.moves cimport VISIT_NS, Mover, Progress, mark_some, move_block, unmark_some
from node.engine.memory.table cimport __builtin_prefetch, table_compact, word_entry, word_replace
from node.engine.memory.value cimport value_move
from node.engine.structures.large cimport object_compact
from node.engine.structures.database cimport Part
from node.engine.structures.members cimport Members, members_compact
from node.engine.structures.object cimport Object

cdef extern from "malloc.h" nogil:
    int malloc_trim(size_t pad)

cdef enum:
    IDLE, MARKING, WALKING, UNMARKING, RETURNING

cdef enum:
    ELEMENT_NS = 8
    SLICE_ELEMENTS_MIN = 100  # a shorter slice would end before it has found its place in a collection
    SLICE_ELEMENTS_MAX = 100000
    TURN_US_MIN = 15  # the least work after a turn
    TURN_US_MAX = 3000
    STEP_US = 100
    CREDIT_US_MAX = 500000  # of wall time: an idle node calls `work_some` every 400 ms
    PAGE_BYTES = 4096
    OBJECT_NS = 100
    DEBUG_BLOCK_NS = 100
    RETRY_MS = 10000  # the delay after a pass that gained little
    RETRY_BYTES_MIN = 1048576


cdef class BaseCompactor:
    cdef int after_turn(self, uint64_t turn_ticks) except -1:
        return 0

    cdef int between_commands(self) except -1:
        return 0


cdef class _Walk:
    """Visits all blocks of a keyspace, in steps."""

    cdef Keyspace keyspace
    cdef Mover mover
    cdef int place  # in Keyspace.databases, which includes those that are set aside
    cdef uint32_t slot  # values from SLOT_COUNT on select the tables of names, four for each part
    cdef Progress table
    cdef Object *unfinished  # only compared: it may have been freed
    cdef Progress object
    cdef uint64_t key_count
    cdef uint64_t moved_key_count
    cdef bint key_moved
    cdef uint32_t index_number
    cdef Progress index

    def __cinit__(self, Keyspace keyspace not None, bint everything):
        self.keyspace = keyspace
        self.mover.heap = keyspace.store.heap
        self.mover.everything = everything

    cdef void restart(self) noexcept:
        self.place = self.slot = self.index_number = 0
        self.unfinished = NULL
        memset(&self.table, 0, sizeof(Progress))
        memset(&self.index, 0, sizeof(Progress))

    # Returns False at the end of the keyspace. The next call starts over.
    cdef bint step(self) except -1:
        cdef Keyspace keyspace = self.keyspace
        while self.place < 2 * keyspace.database_count:
            if keyspace.databases[self.place] != NULL and self.step_database(keyspace.databases[self.place]):
                return True
            self.place += 1
            self.slot = 0
            memset(&self.table, 0, sizeof(Progress))
        if keyspace.indexer is not None and keyspace.indexer.compact(&self.mover, &self.index_number, &self.index):
            return True
        self.restart()
        return False

    cdef bint step_database(self, Database *database) noexcept:
        while self.slot < SLOT_COUNT:
            if self.slot % GROUP_SLOTS == 0 and database.group_count[self.slot // GROUP_SLOTS] == 0:
                self.slot += GROUP_SLOTS - 1
            elif database.table[self.slot].root.count > 0:
                if self.slot + 2 < SLOT_COUNT:
                    __builtin_prefetch(word_entry(<uint64_t> database.table[self.slot + 2].root.line))
                if table_compact(&self.mover, &database.table[self.slot], &self.table, _visit_key, <void *> self):
                    return True
                self.key_count += database.table[self.slot].root.count
            self.slot += 1
            memset(&self.table, 0, sizeof(Progress))

        cdef Part *part = &database.plain
        while part != NULL:
            if self.step_part(part):
                return True
            part = part.next
        return False

    cdef bint step_part(self, Part *part) noexcept:
        cdef Members **names[4]
        cdef uint32_t index, first = SLOT_COUNT + 4 * <uint32_t> (part.whole + 1)
        names[:] = [&part.hashes_with_expiry, &part.idempotent, &part.tag_metadata, &part.neighbours]
        for index in range(4):
            if self.slot < first + index:
                self.slot = first + index
                memset(&self.table, 0, sizeof(Progress))
            if self.slot == first + index and names[index][0] != NULL and members_compact(&self.mover, names[index], &self.table):
                return True
        return False

    cdef bint visit(self, uint64_t *word) noexcept:
        cdef Mover *mover = &self.mover
        cdef Entry *entry = word_entry(word[0])
        cdef uint64_t moved_count = mover.moved_count
        cdef Object *value
        cdef bint more = False
        if entry_encoding(entry) != ENCODING_OBJECT or entry_object(entry) != self.unfinished:
            entry = <Entry *> move_block(mover, entry, entry_bytes(entry))
            word_replace(word, entry)
            memset(&self.object, 0, sizeof(Progress))
            self.key_moved = False
        if entry_encoding(entry) == ENCODING_LARGE:
            entry_set_object(entry, value_move(mover, entry_value(entry)))
            mover.budget_ns -= VISIT_NS
        elif entry_encoding(entry) == ENCODING_OBJECT:
            value = <Object *> entry_object(entry)
            more = object_compact(&self.keyspace.store, mover, &value, &self.object)
            entry_set_object(entry, value)
            mover.budget_ns -= OBJECT_NS
        self.unfinished = <Object *> entry_object(entry) if more else NULL
        if mover.moved_count != moved_count:
            self.moved_key_count += not self.key_moved
            self.key_moved = True
            if self.keyspace.indexer is not None and entry_type(entry) == TYPE_HASH:
                self.keyspace.indexer.hash_moved(self.keyspace.databases[self.place], entry)
        return more


cdef bint _visit_key(Mover *mover, void *walk, uint64_t *word) noexcept:
    return (<_Walk> walk).visit(word)


cdef class Compactor(BaseCompactor):
    """Compacts one keyspace. It is off until `configure`.

    Attributes:
        debug_blocks: about this many blocks move before each command and after each turn, sparse or not. 0: none.
    """

    cdef int64_t _debug_blocks
    cdef Keyspace keyspace
    cdef _Walk walk
    cdef _Walk debug_walk
    cdef bint enabled
    cdef uint64_t ignore_bytes
    cdef int lower_percent, upper_percent, effort_min_percent, effort_max_percent
    cdef int64_t slice_ns
    cdef int phase
    cdef bint purging  # the running pass is a purge
    cdef bint purge_wanted  # the next pass will be a purge
    cdef readonly int64_t purge_count  # of the purges that have ended
    cdef uint64_t evacuated_before
    cdef uint64_t returns_left  # ends a purge even if clients free pages all the time
    cdef uint64_t retry_bytes  # after a futile pass, the next one waits for this much fragmentation
    cdef int64_t retry_ms  # the time at which retry_bytes stops applying
    cdef int64_t began_ms
    cdef int64_t total_ms
    cdef double credit_us
    cdef uint64_t credited_ticks

    def __cinit__(self, Keyspace keyspace not None):
        self.keyspace = keyspace
        self.heap = keyspace.store.heap
        self.walk = _Walk(keyspace, False)
        self.slice_ns = SLICE_ELEMENTS_MIN * ELEMENT_NS
        self.due_bytes = UINT64_MAX

    def configure(
        self, *, bint enabled, uint64_t ignore_bytes, int lower_percent, int upper_percent, int effort_min_percent,
        int effort_max_percent, int64_t slice_elements,
    ):
        """Applies `activedefrag` and the `active-defrag-*` parameters. Turning compaction off ends the running pass."""
        self.enabled = enabled
        self.ignore_bytes = ignore_bytes
        self.lower_percent = lower_percent
        self.upper_percent = upper_percent
        self.effort_min_percent = effort_min_percent
        self.effort_max_percent = max(effort_min_percent, effort_max_percent)
        self.slice_ns = min(max(slice_elements, <int64_t> SLICE_ELEMENTS_MIN), <int64_t> SLICE_ELEMENTS_MAX) * ELEMENT_NS
        self.retry_bytes = 0
        if not enabled and not self.purging and self.phase in (MARKING, WALKING):
            self.phase = UNMARKING
        self._set_due()

    @property
    def debug_blocks(self):
        return self._debug_blocks

    @debug_blocks.setter
    def debug_blocks(self, int64_t blocks):
        self._debug_blocks = blocks
        self._set_due()

    @property
    def running_percent(self):
        """The share of the time that the running pass may use; 0 without one."""
        return 0 if self.phase == IDLE else self._effort_percent()

    @property
    def fragmented_bytes(self):
        """Unused bytes that can be returned only by moving blocks."""
        return self._fragmented_bytes()

    # --- deciding ----------------------------------------------------------------------------------------

    cdef inline uint64_t _fragmented_bytes(self) noexcept:
        return self.heap.held_bytes - self.heap.used_bytes - heap_dirty_bytes(self.heap)

    cdef uint64_t _threshold_bytes(self) noexcept:
        if self.keyspace.now_ms >= self.retry_ms:
            self.retry_bytes = 0
        return max(self.ignore_bytes, self.heap.used_bytes // 100 * self.lower_percent, self.retry_bytes)

    cdef void _set_due(self) noexcept:
        if self.phase != IDLE or self.purge_wanted or self._debug_blocks > 0:
            self.due_bytes = 0
        elif self.enabled:
            self.due_bytes = self._threshold_bytes() + min(heap_dirty_bytes(self.heap), self._kept_arenas() * ARENA_BYTES)
        else:
            self.due_bytes = UINT64_MAX

    def tick(self):
        """Call it on each housekeeping tick, because the threshold changes with the amount of data and over time."""
        self._set_due()

    # The share of the time for compaction.
    cdef int _effort_percent(self) noexcept:
        cdef double percent = 100.0 * (self.heap.held_bytes - self.heap.used_bytes) / (self.heap.used_bytes + 1)
        cdef double urgency = (percent - self.lower_percent) / max(self.upper_percent - self.lower_percent, 1)
        if self.purging or self.purge_wanted:
            return 100
        return self.effort_min_percent + <int> (min(max(urgency, 0.0), 1.0) * (self.effort_max_percent - self.effort_min_percent))

    # Free arenas that keep their pages, because writes are likely to need them before housekeeping returns them.
    cdef inline uint64_t _kept_arenas(self) noexcept:
        return 0 if self.purging else DIRTY_ARENAS_KEPT + self.heap.used_bytes // 128 // ARENA_BYTES

    # --- working -----------------------------------------------------------------------------------------

    cdef void _begin_pass(self) noexcept:
        self.phase = MARKING
        self.purging, self.purge_wanted = self.purge_wanted, False
        self.began_ms = self.keyspace.now_ms
        self.evacuated_before = self.heap.evacuated_count
        self.walk.restart()

    cdef void _end_pass(self) noexcept:
        cdef uint64_t emptied_count = self.heap.evacuated_count - self.evacuated_before
        self.phase = IDLE
        self.total_ms += max(self.keyspace.now_ms - self.began_ms, 0)
        self.retry_bytes = 0
        # Few arenas were emptied: blocks are pinned, or each size class has one sparse arena. Another pass would do no better.
        if emptied_count * 4 <= self.walk.mover.marked_count:
            self.retry_bytes = self._fragmented_bytes() + max(self.heap.used_bytes // 64, <uint64_t> RETRY_BYTES_MIN)
            self.retry_ms = self.keyspace.now_ms + RETRY_MS
        if self.purging:
            self.purging = False
            self.purge_count += 1
            malloc_trim(0)  # client buffers come from malloc; keys do not

    # Does one slice of work, about 10 us by default. Returns False if there was nothing to do.
    cdef bint _slice(self) except -1:
        cdef Mover *mover = &self.walk.mover
        if self.phase == IDLE and not self.purge_wanted and not self.enabled:
            return False
        if heap_dirty_bytes(self.heap) > self._kept_arenas() * ARENA_BYTES and not self.purging:
            heap_trim(self.heap, self._kept_arenas(), 1)
            if self.phase == IDLE and self._fragmented_bytes() < self._threshold_bytes() and not self.purge_wanted:
                return True
        mover.budget_ns = self.slice_ns
        if self.phase == IDLE:
            if not self.purge_wanted and self._fragmented_bytes() < self._threshold_bytes():
                return False
            self._begin_pass()
        elif self.phase == MARKING:
            if not mark_some(mover):
                self.phase = WALKING
        elif self.phase == WALKING:
            if self.heap.evacuated_count - self.evacuated_before == mover.marked_count or not self.walk.step():
                self.phase = UNMARKING
        elif self.phase == UNMARKING:
            if not unmark_some(mover):
                self.phase = RETURNING
                self.returns_left = heap_dirty_bytes(self.heap) // PAGE_BYTES
        elif self.purging and self.returns_left > 0 and heap_trim(self.heap, 0, 1):
            self.returns_left -= 1
        else:
            self._end_pass()
        if self.purging and self.phase != RETURNING:
            heap_trim(self.heap, 0, 1)
        return True

    # Works for up to limit_us, within its share of the time. Returns True if it could continue at once.
    cdef bint _work(self, double limit_us) except -1:
        cdef int percent = self._effort_percent()
        cdef uint64_t began_ticks, ticks
        cdef double took_us = 0
        cdef bint more = True
        if self.tick_source == NULL:
            while more and took_us < limit_us:
                more = self._slice()
                took_us += self.slice_ns / 1000.0
            self._set_due()
            return more
        began_ticks = self.tick_source()
        if began_ticks > self.credited_ticks:
            self.credit_us += (began_ticks - self.credited_ticks) / self.ticks_per_us * percent / 100
        self.credited_ticks = began_ticks
        self.credit_us = CREDIT_US_MAX if percent == 100 else min(self.credit_us, CREDIT_US_MAX / 100.0 * percent)
        while more and took_us < min(limit_us, self.credit_us):
            more = self._slice()
            ticks = self.tick_source()
            took_us = (ticks - began_ticks) / self.ticks_per_us if ticks >= began_ticks else limit_us
        self.credit_us -= took_us
        self._set_due()
        return more and self.credit_us > 0

    cdef int after_turn(self, uint64_t turn_ticks) except -1:
        cdef int percent = self._effort_percent()
        if self.tick_source == NULL:
            return 0
        self.between_commands()
        if percent == 100:  # a purge: clients keep half of the time, or what active-defrag-cycle-max leaves them
            percent = max(50, self.effort_max_percent)
        self._work(min(max(turn_ticks / self.ticks_per_us * percent / (100 - percent), <double> TURN_US_MIN), <double> TURN_US_MAX))
        return 0

    def work_some(self):
        """Works for about 0.1 ms if there is work, and if its share of the time allows. True: call again."""
        self._set_due()
        return self.is_due() and self._work(STEP_US)

    def purge(self):
        """Requests a whole pass at full effort, regardless of the parameters."""
        self.purge_wanted = True
        if not self.purging and self.phase in (MARKING, WALKING):
            self.phase = UNMARKING
        self._set_due()

    def purge_some(self):
        """Starts a purge unless one is under way, and does about 0.1 ms of it. True: it is not complete."""
        if not self.purging and not self.purge_wanted:
            self.purge()
        self._work(STEP_US)
        return self.purging or self.purge_wanted

    # --- the debug mode ----------------------------------------------------------------------------------

    cdef int between_commands(self) except -1:
        if self._debug_blocks > 0:
            self.move_everything(self._debug_blocks)
        return 0

    def move_everything(self, int64_t blocks=INT64_MAX // DEBUG_BLOCK_NS):
        """Moves about this many blocks, or all up to the end of the keyspace. Returns their size in bytes."""
        cdef uint64_t used_bytes_max = self.heap.used_bytes_max
        if self.debug_walk is None:
            self.debug_walk = _Walk(self.keyspace, True)
        self.debug_walk.mover.moved_bytes = 0
        self.debug_walk.mover.budget_ns = blocks * DEBUG_BLOCK_NS
        self.heap.used_bytes_max = 0  # the limit is for the command that is about to run
        self.debug_walk.step()
        self.heap.used_bytes_max = used_bytes_max
        return self.debug_walk.mover.moved_bytes

    # --- reporting ---------------------------------------------------------------------------------------

    def statistics(self):
        """The fields of INFO, by their names."""
        cdef int64_t current_ms = 0 if self.phase == IDLE else max(self.keyspace.now_ms - self.began_ms, 0)
        return {
            "active_defrag_hits": self.walk.mover.moved_count,
            "active_defrag_misses": self.walk.mover.stayed_count,
            "active_defrag_key_hits": self.walk.moved_key_count,
            "active_defrag_key_misses": max(self.walk.key_count, self.walk.moved_key_count) - self.walk.moved_key_count,
            "total_active_defrag_time": self.total_ms + current_ms,
            "current_active_defrag_time": current_ms,
        }

    def reset_statistics(self):
        self.walk.mover.moved_count = self.walk.mover.stayed_count = self.walk.moved_key_count = self.walk.key_count = 0
        self.total_ms = 0
