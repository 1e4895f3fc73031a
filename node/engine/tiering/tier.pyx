"""Data tiering: values move to disk when RAM is short, and come back when a command needs them.

A key, its type, expiry and recency always stay in RAM, in a *cold* entry that has the position of the value's record.

Before a client's command runs, `parks` looks up its keys. If some are cold, their reads begin, and the command stays in the client's
input, as during CLIENT PAUSE. Other clients are served meanwhile. When the values are in RAM, the client is resumed, and the command
runs as usual. So no command knows about the disk.

A command may still meet a cold value: a script's undeclared key, the later keys of a long SORT, a value that has moved out again.
`Entries.find` then calls `fetch`, which waits for the read. It halts at a checkpoint like any long command, so the lease is renewed.
Where nothing can halt, as in a slot import, it gives up after half of the lease that is left. No value can move out during a command,
so one that goes through many values gets copies once RAM is full (`Entries.read_briefly`).

A failed read ahead of a command is ignored. The command's own lookup repeats it, and so has the only code for errors.

Values move out after each turn, to keep a little RAM free, and before a command if RAM is full. When the disk is behind, clients that
would add to RAM are parked too. Keys are evicted only when no value can move (evictor.pyx).
"""

import logging
import os
from collections import deque

cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset

from node.engine.data.entries cimport (
    GONE_EVICTED, SPILL_DONE, SPILL_IMPOSSIBLE, SPILL_LATER, SPILL_STUCK, BaseTier, Entries,
)
from node.engine.data.evictor cimport EVICT_NOTHING
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.buf cimport Buf, buf_free
from node.engine.memory.checkpoints cimport CHECK_WORK, checkpoint, checkpoint_quietly, progress
from node.engine.memory.entry cimport ColdWord, Entry, entry_cold, is_cold
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.memory.table cimport GATHER_MAX, table_find, word_entry, word_is_cold
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport FLAG_DENYOOM, FLAG_MOVABLEKEYS, Command
from node.engine.requests.room cimport waits_for_room
from node.engine.requests.session cimport Session
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us
from node.engine.structures.database cimport Database
from node.engine.structures.recency cimport HEAT_TURNOVER, heat_begin
from node.engine.structures.reclaim cimport reclaim_waits
from node.engine.structures.tier_space cimport tier_share
from node.engine.tiering.blocks cimport BLOCK_BYTES
from node.engine.tiering.codec cimport body_key, replace_entry, warm_twin
from node.engine.tiering.cold_values cimport ColdReader
from node.engine.tiering.command_keys cimport add_keys, reads_values
from node.engine.tiering.disk cimport Disk, monotonic_ms
from node.engine.tiering.log_compaction cimport LogCompactor, cold_word
from node.engine.tiering.pin_budget cimport PinBudget
from node.engine.tiering.spiller cimport Spiller
from node.engine.tiering.value_log cimport (
    RECORD_DAMAGED, RECORD_GOOD, RECORD_MISSING, RECORD_UNREAD, STUCK_MS, LogCounters, Read, ValueLog, Verdict,
)

from node.engine.data.entries import SilentDisk, UnreadableValue

log = logging.getLogger("grapevine.tiering")
cdef str DELETED = "the value was damaged on disk, and its key is deleted"

cdef enum:
    FREE_PARTS = 32  # values move out until this part of the limit is free
    FREE_BYTES_MAX = 4 << 20
    FLOOR_PARTS = 16  # if movable values take less than this part of the limit, keys are evicted to make room for them
    FETCHING_PARTS = 8  # the most that the reads ahead of commands may bring in at once
    OVERDRAFT_PARTS = 4  # how far reads may exceed the limit while no value can move out
    COPY_BYTES = 512  # one dead record is remembered for each of these in RAM
    SWEPT_KEYS = 8192
    SWEPT_KEYS_AT_FLOOR = 128
    SAMPLES_PER_COMMAND = 16
    STREAM_BYTES_PER_SAMPLE = 128
    STREAM_SAMPLES_MAX = 16384
    WAITS_MAX = 4  # per command. A value may move out again, or move in the file, before its client runs
    FREED_ENTRIES = 500
    TURN_US = 100  # for moving values out after a turn
    SERVE_US = 500  # for bringing values in before their clients run
    READ_WORK = 100000  # in the units of checkpoints
    WAIT_US = 1000
    PREFETCH_WAIT_US = 100  # about one read, and less than a step of background work
    WAIT_MS_MIN = 20
    REST_MS = 10  # before another attempt after no value could move
    FAILED_MS = 10000  # a read error shows in the state for this long
    LOGGED_PER_MINUTE = 20
    REMEMBERED_LOSSES = 1024


# What a parked client waits for. With no read left, the client may run.
@cython.final
cdef class _Wait:
    cdef Session session  # None once it is resumed
    cdef int read_count
    cdef bint for_room
    cdef int earlier_count  # how often this command has waited for reads before
    # The finished reads of a command with several; else None. In RAM their values would be the coldest, and move out again before
    # the last one arrives. So they enter together, when the command runs.
    cdef list reads

    cdef int resume(self) except -1:
        cdef Session session = self.session
        self.session = None
        if session is not None and session.fd < 0:  # it is closed
            self.reads = None
        if session is not None and session.disk_wait is self and session.stalled:
            session.resume()
        return 0


# A primary's stream makes room in proportion to its commands.
cdef Py_ssize_t _stream_samples(Session session) noexcept:
    cdef Py_ssize_t given_bytes = 0
    cdef int index
    for index in range(session.argc if session.apply_stream else 0):
        given_bytes += session.argv[index].len_bytes
    return min(given_bytes // STREAM_BYTES_PER_SAMPLE, <Py_ssize_t> STREAM_SAMPLES_MAX)


# Limits a wait for the disk that holds the thread.
cdef struct Patience:
    int64_t limit_ms
    int64_t since_ms
    uint64_t due_ticks  # changes when the command has halted


@cython.final
cdef class Tier(BaseTier):
    cdef Engine engine
    cdef Keyspace keyspace
    cdef readonly ValueLog log
    cdef Spiller spiller
    cdef LogCompactor compactor
    cdef PinBudget pin_budget
    cdef public bint has_damaged_copy
    cdef bint moves_all
    cdef dict fetching  # position -> Read, until `serve` has handled it
    cdef object fetched  # a deque of the finished ones
    cdef int64_t fetching_bytes
    cdef list room_waits
    cdef Buf names
    cdef dict lost  # (position, serial) of the records whose keys were deleted, for the snapshots that still need them
    cdef int outcome  # of the last attempt to spill
    cdef int64_t rest_until_ms
    cdef uint64_t rest_live_bytes
    cdef int64_t rest_usable_count  # of blocks
    cdef uint64_t swept_changes
    cdef str read_problem
    cdef int64_t read_problem_ms
    cdef int64_t logged_count, logged_minute
    cdef int64_t fetched_count, blocking_count, parked_count, slowed_count, damaged_count

    def __init__(self, Engine engine not None, Disk disk not None, int64_t limit_bytes):
        self.engine, self.keyspace = engine, engine.keyspace
        self.log = ValueLog(disk)
        self.spiller = Spiller(self.keyspace, self.log)
        self.compactor = LogCompactor(self.keyspace, self.log)
        self.pin_budget = PinBudget(self.keyspace, self.spiller)
        self.fetching, self.fetched, self.room_waits, self.lost = {}, deque(), [], {}
        self.set_limit(limit_bytes)
        self.attach(self.keyspace)
        engine.evictor.set_policy(engine.evictor.policy_name)  # it keeps finer access times for a tier

    def __dealloc__(self):
        buf_free(&self.names)

    def attach(self, Keyspace keyspace not None):
        if keyspace.tier is not None:
            raise ValueError("the keyspace has a tier already")
        keyspace.tier, keyspace.reclaim.tier_space = self, tier_share(self.log.space)

    def set_limit(self, int64_t limit_bytes):
        self.log.blocks.limit_count = limit_bytes // BLOCK_BYTES
        self.rest_until_ms = 0

    def set_moves_all(self, bint moves_all):
        self.moves_all = moves_all
        self.spiller.set_any_size(moves_all)

    # --- bringing values in ahead of a command -----------------------------------------------------------

    cdef bint parks(self, object client, object asked) except -1:
        cdef Session session = <Session> client
        cdef Command command = <Command> asked
        cdef _Wait wait = <_Wait> session.disk_wait
        cdef bint may_park = session.fd >= 0 and progress.session == NULL and not session.running_script_or_multi
        cdef bint is_behind = False
        cdef int waited_count = 0
        if wait is not None:
            if wait.session is not None and may_park:  # something else has resumed the client
                return True
            session.disk_wait = None
            if wait.reads is not None:
                self._take_together(wait)
            waited_count = wait.earlier_count + (not wait.for_room)
            if waited_count == WAITS_MAX:
                return False
        self.spiller.fixed_bytes = min(self.spiller.fixed_bytes, <int64_t> self.keyspace.store.heap.used_bytes)  # after deletions
        if self.moves_all and waited_count == 0:
            self._move_all()
        # Making room now could move out the values that have just arrived.
        if (wait is None or wait.for_room) and self._is_above(self.engine.evictor.limit_bytes):
            is_behind = self._make_room(_stream_samples(session))
            if not is_behind and waited_count == 0 and self._waits_for_evictor(session, command):
                return True
        if not may_park:
            return self._wait_for_room() if is_behind else False
        if is_behind and (command.flags & FLAG_DENYOOM or (session.transaction is not None and command.name == "exec")):
            return self._park_for_room(session, waited_count)
        if self.log.space.value_count == 0:
            return False
        if command.first_key == command.last_key == session.first_key_index > 0 and not command.flags & FLAG_MOVABLEKEYS:
            if not session.apply_stream and session.transaction is None and self._cold(session.database, &session.first_key) == NULL:
                return False
        return self._park_for_values(session, command, is_behind, waited_count)

    cdef bint _waits_for_evictor(self, Session session, Command command) except -1:
        if self.keyspace.replica_mode or session.apply_stream or session.running_script_or_multi or progress.session != NULL:
            return False
        self.engine.make_room()
        return waits_for_room(session, command, command.flags if session.transaction is None else FLAG_DENYOOM)

    cdef inline ColdWord *_cold(self, int database, const Key *key) noexcept:
        cdef Database *opened = self.keyspace.databases[database]
        cdef uint64_t *word = NULL if opened == NULL else table_find(&opened.table[key.slot], key.hash, key.name)
        if word == NULL or not word_is_cold(word[0]) or self.keyspace.is_expired(word_entry(word[0])):
            return NULL
        return entry_cold(word_entry(word[0]))

    cdef bint _park_for_values(self, Session session, Command command, bint is_behind, int waited_count) except -1:
        cdef _Wait wait = None
        cdef ColdWord *cold
        cdef Read read
        cdef Key key
        cdef size_t index
        cdef list kept = []
        self.names.used_bytes = 0
        add_keys(&self.names, kept, session, command)
        for index in range(<size_t> self.names.used_bytes // sizeof(Span)):
            key = self.keyspace.locate((<Span *> self.names.data)[index])
            cold = self._cold(session.database, &key)
            if cold == NULL:
                continue
            if self.log.disk.silent_ms(False) > STUCK_MS:
                break
            if is_behind or (self._fetches_enough() and cold.position not in self.fetching):
                if wait is None:
                    return self._park_for_room(session, waited_count)
                break
            read = self._begin_fetch(session.database, cold)
            if read is not None:
                if wait is None:
                    wait = _Wait.__new__(_Wait)
                wait.read_count += 1
                read.waits.append(wait)
        if wait is None:
            return False
        wait.session, wait.earlier_count, session.disk_wait = session, waited_count, wait
        if wait.read_count > 1:
            wait.reads = []
        self.parked_count += 1
        return True

    cdef inline bint _fetches_enough(self) noexcept:
        return self.fetching_bytes > max(self.engine.evictor.limit_bytes // FETCHING_PARTS, <int64_t> BLOCK_BYTES)

    cdef bint _park_for_room(self, Session session, int waited_count) except -1:
        cdef _Wait wait = _Wait.__new__(_Wait)
        wait.session, wait.for_room, wait.earlier_count, session.disk_wait = session, True, waited_count, wait
        self.room_waits.append(wait)
        self.slowed_count += 1
        return True

    cdef int read_ahead(self, int database, Key *key, object command) except -1:
        cdef ColdWord *cold = self._cold(database, key)
        if cold != NULL and not self.room_waits and not self._fetches_enough() and (command is None or reads_values(command, NULL, 0)):
            self._begin_fetch(database, cold)
        return 0

    # Returns None if the record was in RAM, so that there is nothing to wait for.
    cdef Read _begin_fetch(self, int database, const ColdWord *cold):
        cdef Read read = self.fetching.get(cold.position)
        if read is not None:
            return read
        read = self.log.read(cold.position, cold.record_bytes, True, self.fetched)
        read.database = database
        if read.done:
            self._take_fetched(read)
            return None
        read.waits = []
        self.fetching[read.position] = read
        self.fetching_bytes += read.records.len_bytes
        return read

    # Returns 0 if reading ahead again would not help.
    cdef bint _take_fetched(self, Read read) except -1:
        cdef uint64_t position
        cdef uint64_t *word
        cdef Span body
        cdef Key key
        if read.transfer.error != 0 or self._is_overdrawn() or self.log.next_record(read, &position, &body) != RECORD_GOOD:
            return 0
        key = self.keyspace.locate(body_key(body))
        word = cold_word(self.keyspace.databases[read.database], &key, position)
        if word != NULL:
            self._bring_in(self.keyspace, read.database, &key, word, body)
        return 1

    cdef int _take_together(self, _Wait wait) except -1:
        cdef Read read
        cdef int64_t limit_bytes = self.engine.evictor.limit_bytes
        reads, wait.reads = wait.reads, None
        for read in reads:
            # Room is made first, or the evictor would make it with these values.
            limit_bytes -= read.records.len_bytes + read.records.len_bytes // 4
            if self._is_above(limit_bytes):
                self.spill()
        for read in reads:
            read.next_at = 0  # another client may have taken it too
            if not self._take_fetched(read):
                wait.earlier_count = WAITS_MAX - 1
        return 0

    cdef Entry *_bring_in(self, Keyspace keyspace, int database, const Key *key, uint64_t *word, Span body) except NULL:
        cdef Entry *twin = warm_twin(keyspace, word_entry(word[0]), body)
        cdef Entry newcomer
        self.log.note_copy(key.hash, body, entry_cold(word_entry(word[0])).position)
        replace_entry(keyspace, keyspace.databases[database], key, word, twin)
        self.fetched_count += 1
        if keyspace.heat.kind == HEAT_TURNOVER:  # its ticks count what enters RAM
            heat_begin(&keyspace.heat, &newcomer, key.hash, keyspace.databases[database].count)
        return twin

    cdef int serve(self) except -1:
        cdef int64_t until_us = 0
        cdef Read read
        cdef _Wait wait
        cdef list waits
        self.log.advance()
        while self.fetched:
            if len(self.fetched) > 1 and until_us == 0:
                until_us = clock_us(CLOCK_BOOTTIME) + SERVE_US
            elif until_us > 0 and clock_us(CLOCK_BOOTTIME) > until_us:
                self.log.disk.wake()
                break
            read = self.fetched.popleft()
            del self.fetching[read.position]
            self.fetching_bytes -= read.records.len_bytes
            waits, read.waits = read.waits, None
            try:
                if (len(waits) != 1 or (<_Wait> waits[0]).reads is None) and not self._take_fetched(read):
                    for wait in waits:
                        wait.earlier_count = WAITS_MAX - 1
            except MemoryError as error:  # the command meets the same error, and reports it to its client
                log.debug("cannot bring a value into RAM: %s", error)
            for wait in waits:
                if wait.reads is not None:
                    wait.reads.append(read)
                wait.read_count -= 1
                if wait.read_count == 0:
                    wait.resume()
        return self._resume_for_room() if self.room_waits else 0

    cdef int _resume_for_room(self) except -1:
        cdef _Wait wait
        waits, self.room_waits = self.room_waits, []
        for wait in waits:
            wait.resume()
        return 0

    # --- bringing a value in for a running command -------------------------------------------------------

    cdef Patience _patience(self) noexcept:
        cdef int64_t lease_ms = self.engine.lease_until_ms - clock_us(CLOCK_BOOTTIME) // 1000
        cdef int64_t limit_ms = max(lease_ms // 2, <int64_t> WAIT_MS_MIN) if lease_ms > 0 else STUCK_MS
        return Patience(limit_ms, monotonic_ms(), progress.due_ticks)

    # Lets the running command halt, if it can. Returns 0 when the wait for the disk must end.
    cdef bint _waits_on(self, Patience *patience, bint writes, bint may_halt) except -1:
        if may_halt and progress.session != NULL:
            patience.due_ticks = progress.due_ticks = 1
            if writes:
                checkpoint_quietly(2 * CHECK_WORK)
            else:
                checkpoint(2 * CHECK_WORK)
            if progress.due_ticks != patience.due_ticks:
                patience[0] = self._patience()
                return self.log.disk.silent_ms(writes) <= STUCK_MS
        return max(monotonic_ms() - patience.since_ms, self.log.disk.silent_ms(writes)) <= patience.limit_ms

    cdef Read _read_now(self, ColdWord cold, bint may_halt):
        cdef Patience patience = self._patience()
        cdef Read read
        self.log.disk.collect()
        if self.log.disk.silent_ms(False) <= STUCK_MS or self.log.is_unwritten(<uint32_t> (cold.position // BLOCK_BYTES)):
            read = self.log.read(cold.position, cold.record_bytes, True, None)
            while not read.done:
                self.log.disk.wait(WAIT_US)
                if not read.done and not self._waits_on(&patience, False, may_halt):
                    break
            if read.done:
                return read
        raise SilentDisk(b"IOERR the value is on the disk of tiering-dir, which does not answer", self.keyspace.changes)

    cdef Entry *fetch(self, Entries entries, int database, Key *key, Entry **copy) except? NULL:
        cdef Entry *entry = entries.find_key(database, key)
        cdef Read read
        cdef uint64_t position, changes
        cdef uint64_t *word
        cdef Span body
        cdef Verdict verdict
        while entry != NULL and is_cold(entry):
            if copy == NULL and self._is_overdrawn():
                raise UnreadableValue(b"OOM the value is on disk, and no other value can move there to free memory for it", entries.changes)
            if copy == NULL and not entries.applying and self._is_above(self.engine.evictor.limit_bytes):
                if self.engine.evictor.room_refusal(entry_cold(entry).record_bytes) is not None:
                    raise UnreadableValue(b"OOM this command's values are on disk, and do not fit below 'memory-limit'", entries.changes)
            self.blocking_count += 1
            read = self._read_now(entry_cold(entry)[0], True)
            checkpoint(READ_WORK)
            word = cold_word(entries.databases[database], key, read.position)
            if word != NULL:
                verdict = self.log.next_record(read, &position, &body)
                if verdict != RECORD_GOOD:
                    changes = entries.changes
                    reason = self._on_unreadable(entries, read, span_bytes(key.name), verdict)
                    raise UnreadableValue(b"IOERR " + (reason or DELETED).encode(), changes)
                if copy != NULL and self._is_above(self.engine.evictor.limit_bytes):
                    copy[0] = warm_twin(<Keyspace> entries, word_entry(word[0]), body)
                    return copy[0]
                self._bring_in(<Keyspace> entries, database, key, word, body)
            entry = entries.find_key(database, key)
        return entry

    cdef Entry *read_copy(self, Entries entries, Entry *cold) except NULL:
        cdef Read read = self._read_now(entry_cold(cold)[0], False)
        cdef uint64_t position
        cdef Span body
        cdef Verdict verdict = self.log.next_record(read, &position, &body)
        if verdict != RECORD_GOOD:
            raise UnreadableValue(b"IOERR %b" % _problem(read, verdict).encode(), entries.changes)
        return warm_twin(<Keyspace> entries, cold, body)

    def prefetch(self, int database, list names not None):
        return Prefetch(self, database, names)

    def may_pin(self, int64_t wanted_bytes, int64_t pinned_bytes):
        """Whether the backfill of an index may tie more values to RAM. None: ask again.

        Args:
            wanted_bytes: their size.
            pinned_bytes: the size of those that it has tied so far.
        """
        cdef int64_t limit_bytes = self.engine.evictor.limit_bytes
        cdef int outcome
        # A small index can be built even if keys fill the RAM. It costs no more than writing its values would.
        if pinned_bytes + wanted_bytes <= limit_bytes // FLOOR_PARTS:
            return True
        if self.log.space.value_count == 0 and not self._is_above(self._target_bytes()):  # everything fits
            return True
        outcome = self.pin_budget.grant(wanted_bytes, limit_bytes)
        return None if outcome == SPILL_LATER else outcome == SPILL_DONE

    def values_unpinned(self):
        """Call it when values that could not move now can."""
        self.spiller.forget_sweep()

    cdef object cold_values(self, Entries entries, bint all_slots):
        return ColdReader(entries, self.log, all_slots and entries is self.keyspace, self._on_unreadable)

    # --- records that cannot be read ---------------------------------------------------------------------

    def _on_unreadable(self, Keyspace keyspace, Read read, bytes name, Verdict verdict):
        """Returns None if the key is deleted, and otherwise the problem.

        A flipped bit costs one key, on every copy. A disk that fails or loses the file costs none: deleting would spread the loss to
        the replicas and the AOF, which still have the values."""
        cdef Key key = keyspace.locate(span_of(<const char *> name, len(name)))
        cdef bint is_lost = verdict == RECORD_DAMAGED or (verdict == RECORD_MISSING and not self.engine.effects.active)
        cdef uint64_t *word
        cdef int database
        problem = _problem(read, verdict)
        record = (read.position, self.log.space.segments[read.position // BLOCK_BYTES].serial)  # a bad sector is used again
        if self.lost.get(record) == name:
            return None
        self.damaged_count += verdict == RECORD_DAMAGED
        if keyspace.replica_mode and verdict != RECORD_UNREAD:
            self.has_damaged_copy |= keyspace is self.keyspace
        if not is_lost:
            self.read_problem, self.read_problem_ms = problem, monotonic_ms()
        elif keyspace.replica_mode:
            pass  # only its primary deletes keys
        elif not keyspace.keeps_expired and not keyspace.applying and self.engine.effects._owed == 0:
            for database in range(keyspace.shown_count):
                word = cold_word(keyspace.databases[database], &key, read.position)
                if word != NULL:
                    self._delete(keyspace.databases[database], &key, word)
                    self.lost[record] = name
                    if len(self.lost) > REMEMBERED_LOSSES:
                        del self.lost[next(iter(self.lost))]
                    self._log_unreadable(name, f"{problem}. The key is deleted")
                    return None
        self._log_unreadable(name, problem)
        return problem

    cdef int _delete(self, Database *database, Key *key, uint64_t *word) except -1:
        cdef Keyspace keyspace = self.keyspace
        if self.engine.watched and keyspace.on_gone is None:
            self.engine.touch_key(database.number, span_bytes(key.name))
        keyspace.announce_gone(database, word_entry(word[0]), GONE_EVICTED)
        return keyspace.drop(database, key, word, GONE_EVICTED)

    cdef int _log_unreadable(self, bytes name, str problem) except -1:
        cdef int64_t minute = monotonic_ms() // 60000
        if minute != self.logged_minute:
            self.logged_minute, self.logged_count = minute, 0
        self.logged_count += 1
        if self.logged_count <= LOGGED_PER_MINUTE:
            log.error("key %r: %s (INFO tiering counts these errors)", name[:100], problem)
        return 0

    # --- moving values out -------------------------------------------------------------------------------

    cdef inline bint _is_above(self, int64_t limit_bytes) noexcept:
        if limit_bytes <= 0 or <int64_t> self.keyspace.store.heap.used_bytes <= limit_bytes:
            return False
        return <int64_t> self.keyspace.wanted_bytes() > limit_bytes

    cdef inline int64_t _target_bytes(self) noexcept:
        cdef int64_t limit_bytes = self.engine.evictor.limit_bytes
        return limit_bytes - min(limit_bytes // FREE_PARTS, <int64_t> FREE_BYTES_MAX)

    cdef bint _is_overdrawn(self) noexcept:
        cdef int64_t limit_bytes = self.engine.evictor.limit_bytes
        if self.outcome == SPILL_DONE or self.outcome == SPILL_LATER or self.keyspace.applying or limit_bytes == 0:
            return False
        return not self.has_room() and self._is_above(limit_bytes + limit_bytes // OVERDRAFT_PARTS + FREE_BYTES_MAX)

    cdef bint has_room(self) noexcept:
        if self.log.write_error != 0 or self.log.disk.silent_ms(True) > STUCK_MS:
            return False
        return not self._is_full()

    # Large values leave a part of their blocks empty, so the blocks can run out long before the capacity.
    cdef bint _is_full(self) noexcept:
        if self.log.space.live_bytes + BLOCK_BYTES > self.log.capacity_bytes():
            return True
        if self.log.blocks.usable_count() > self.rest_usable_count:  # the file may grow since the last attempt
            return False
        return self.outcome == SPILL_IMPOSSIBLE and self.log.wanted_blocks > 0 and self.log.space.live_bytes >= self.rest_live_bytes > 0

    cdef bint is_overfull(self) noexcept:
        return self.log.space.live_bytes > self.log.capacity_bytes() and not self.log.blocks.is_capped

    # Whether the keys, and the values that cannot move, fill the RAM.
    cdef inline bint _is_at_floor(self) noexcept:
        return self.spiller.is_at_floor(self.engine.evictor.limit_bytes, self.engine.evictor.limit_bytes // FLOOR_PARTS)

    cdef int spill(self) except -1:
        if self.outcome == SPILL_IMPOSSIBLE and self.log.space.live_bytes >= self.rest_live_bytes and monotonic_ms() < self.rest_until_ms:
            return SPILL_IMPOSSIBLE
        self.rest_until_ms = 0
        self.outcome = self._spill()
        return self.outcome

    cdef int _spill(self) except -1:
        cdef Keyspace keyspace = self.keyspace
        cdef bint at_floor = self._is_at_floor()
        cdef int count = self.spiller.sweep(SWEPT_KEYS_AT_FLOOR if at_floor else SWEPT_KEYS)
        if self._is_at_floor() and (
            count == 0 or (self.engine.evictor.policy != EVICT_NOTHING and not keyspace.replica_mode and not keyspace.keeps_expired)
        ):
            return SPILL_IMPOSSIBLE
        return SPILL_DONE if count == 0 else self._with_compaction(self.spiller.spill_coldest())

    # A file without free blocks is not full if compaction can free some.
    cdef int _with_compaction(self, int outcome) except -1:
        if outcome != SPILL_IMPOSSIBLE:
            return outcome
        if self.log.wanted_blocks > 0 and self.log.space.live_bytes + BLOCK_BYTES // 2 <= self.log.capacity_bytes():
            if self.compactor.step():
                return SPILL_DONE
            if self.compactor.is_running() or self.log.disk.pending[1] > 0:
                return SPILL_STUCK if max(self.log.disk.silent_ms(False), self.log.disk.silent_ms(True)) > STUCK_MS else SPILL_LATER
        self.rest_until_ms, self.rest_live_bytes = monotonic_ms() + REST_MS, self.log.space.live_bytes
        self.rest_usable_count = self.log.blocks.usable_count()
        return SPILL_IMPOSSIBLE

    # Returns 1 if RAM stays full because the disk is behind.
    cdef bint _make_room(self, Py_ssize_t extra_samples=0) except -1:
        cdef Py_ssize_t _count
        cdef int outcome
        for _count in range(SAMPLES_PER_COMMAND + extra_samples):
            if reclaim_waits(&self.keyspace.reclaim):
                self.keyspace.free_some(FREED_ENTRIES)
            else:
                outcome = self.spill()
                if outcome != SPILL_DONE:
                    return outcome == SPILL_LATER
            if not self._is_above(self.engine.evictor.limit_bytes):
                break
        return False

    # Blocks a caller that cannot be parked, such as a script or a file load. After a long wait it continues above the limit.
    cdef int _wait_for_room(self) except -1:
        cdef Patience patience = self._patience()
        self.slowed_count += 1
        while self._waits_on(&patience, True, True):
            self.log.disk.wait(WAIT_US)
            if not self._is_above(self.engine.evictor.limit_bytes) or not self._make_room():
                break
        return 0

    cdef int loaded(self, Entries entries, int database, Key *key) except -1:
        cdef Keyspace keyspace = <Keyspace> entries
        cdef Database *opened = keyspace.databases[database]
        cdef uint64_t *word
        cdef Patience patience
        if keyspace is self.keyspace and not self._is_above(self._target_bytes()):
            return 0
        word = NULL if opened == NULL else table_find(&opened.table[key.slot], key.hash, key.name)
        if word != NULL and self.spiller.may_move(keyspace, database, word_entry(word[0])):
            patience = self._patience()
            while not word_is_cold(word[0]):
                self.outcome = self._with_compaction(self.spiller.spill_key(keyspace, database, key))
                if self.outcome == SPILL_LATER and self._waits_on(&patience, True, False):
                    self.log.disk.wait(WAIT_US)
                elif self.outcome != SPILL_DONE:
                    break
        if keyspace is self.keyspace and self._is_above(self.engine.evictor.limit_bytes) and self._make_room():
            patience = self._patience()
            while self._waits_on(&patience, True, False) and self._make_room():
                self.log.disk.wait(WAIT_US)
        return 0

    # The debug mode: every value is on disk before the next command runs.
    cdef int _move_all(self) except -1:
        if self.spiller.spill_all():
            self.log.flush()
            while self.log.disk.pending[1] > 0 and self.log.disk.silent_ms(True) < self._patience().limit_ms:
                self.log.disk.wait(WAIT_US)
            self.log.advance()
            self.compactor.step()
        return 0

    cdef int after_turn(self) except -1:
        if self._work(TURN_US):
            self.log.disk.wake()  # for another turn, even without requests
        return 0

    # Returns 1 if it can go on at once.
    cdef bint _work(self, int64_t limit_us) except -1:
        cdef int64_t target_bytes = self._target_bytes(), until_us
        cdef bint more
        if self.log.space.unused != 0:
            self.log.advance()
        more = self.compactor.step()
        if not self._is_above(target_bytes):
            if not self._is_above(target_bytes - target_bytes // FLOOR_PARTS):
                self.spiller.forget_sweep()
            return more
        if self._is_at_floor() or reclaim_waits(&self.keyspace.reclaim):
            return more
        until_us = clock_us(CLOCK_BOOTTIME) + limit_us
        while self.spill() == SPILL_DONE and self._is_above(target_bytes):
            if clock_us(CLOCK_BOOTTIME) >= until_us:
                return True
        return more

    def work_some(self):
        cdef Read read
        cdef _Wait wait
        self.log.remember_copies(<uint64_t> self.engine.evictor.maxmemory_bytes // COPY_BYTES + 256)
        self.serve()
        self.log.blocks.tidy()
        if self.log.disk.silent_ms(False) > STUCK_MS:  # their commands now get an error
            for read in self.fetching.values():
                for wait in read.waits:
                    wait.resume()
        if self._is_at_floor() and self.swept_changes != self.keyspace.changes:  # larger values may have taken the place of small ones
            self.swept_changes = self.keyspace.changes
            self.spiller.sweep(SWEPT_KEYS)
        return self._work(TURN_US)

    # --- reporting ---------------------------------------------------------------------------------------

    @property
    def problem(self):
        if max(self.log.disk.silent_ms(False), self.log.disk.silent_ms(True)) > STUCK_MS:
            return f"the disk has not answered for {STUCK_MS // 1000} s"
        if self.log.write_error != 0 and not self.log.blocks.is_capped:
            return f"cannot write the tiering file: {os.strerror(self.log.write_error)}"
        return self.read_problem if self.read_problem is not None and monotonic_ms() - self.read_problem_ms < FAILED_MS else ""

    @property
    def is_file_system_full(self):
        return self.log.blocks.is_capped

    @property
    def is_full(self):
        return self.log.blocks.is_capped or self._is_full()

    @property
    def stored_bytes(self):
        return self.log.space.live_bytes

    @property
    def capacity_bytes(self):
        return self.log.capacity_bytes()

    def cold_bytes(self, Keyspace keyspace not None, int database, uint32_t slot):
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t cursor = <uint64_t> slot << 32, total = 0
        cdef uint32_t index
        while keyspace.slot_size(database, slot) > 0:
            for index in range(keyspace.walk(database, &cursor, found)):
                total += entry_cold(found[index]).record_bytes if is_cold(found[index]) else 0
            if cursor == 0 or cursor >> 32 != slot:
                break
        return total

    def statistics(self):
        cdef LogCounters *counters = &self.log.counters
        return {
            "file_bytes": (self.log.blocks.taken_count + self.log.blocks.spare_count) * BLOCK_BYTES,
            "capacity_bytes": self.log.capacity_bytes(),
            "stored_bytes": self.log.space.live_bytes,
            "stored_values": self.log.space.value_count,
            "spilled_values": self.spiller.spilled_count,
            "spilled_bytes": self.spiller.spilled_bytes,
            "spills_without_write": self.spiller.reused_count,
            "fetched_values": self.fetched_count,
            "blocking_fetches": self.blocking_count,
            "commands_waited_for_reads": self.parked_count,
            "commands_waited_for_room": self.slowed_count,
            "reads": counters.reads,
            "read_bytes": counters.read_bytes,
            "writes": counters.writes,
            "written_bytes": counters.written_bytes,
            "compacted_segments": self.compactor.segment_count,
            "compacted_bytes": self.compactor.moved_bytes,
            "damaged_values": self.damaged_count,
            "read_errors": counters.read_errors,
            "write_errors": counters.write_errors,
        }

    def reset_statistics(self):
        memset(&self.log.counters, 0, sizeof(LogCounters))
        self.spiller.spilled_count = self.spiller.spilled_bytes = self.spiller.reused_count = 0
        self.compactor.segment_count = self.compactor.moved_bytes = 0
        self.fetched_count = self.blocking_count = self.parked_count = self.slowed_count = self.damaged_count = 0


@cython.final
cdef class Prefetch:
    """Brings values into RAM for work that has no client to park. A value that cannot be read stays cold."""

    cdef Tier tier
    cdef int database
    cdef list names, unread, reads

    def __cinit__(self, Tier tier not None, int database, list names not None):
        self.tier, self.database, self.names, self.unread, self.reads = tier, database, names, list(names), []

    def includes(self, int database, list names not None):
        return database == self.database and all([name in self.names for name in names])

    def advance(self):
        """Returns True when every value has been tried, or the disk hangs. It waits PREFETCH_WAIT_US at most."""
        cdef ValueLog value_log = self.tier.log
        cdef Read read
        value_log.disk.collect()
        if value_log.disk.silent_ms(False) > STUCK_MS:
            return True
        if not self.reads:
            self._begin_reads()
        if not all([read.done for read in self.reads]):
            value_log.disk.wait(PREFETCH_WAIT_US)
        reads, self.reads = self.reads, []
        for read in reads:
            if read.done:
                self.tier._take_fetched(read)
            else:
                self.reads.append(read)
        return not self.reads and not self.unread

    cdef int _begin_reads(self) except -1:
        cdef Keyspace keyspace = self.tier.keyspace
        cdef Database *opened = keyspace.databases[self.database]
        cdef int64_t reading_bytes = 0
        cdef ColdWord *cold
        cdef uint64_t *word
        cdef bytes name
        cdef Read read
        cdef Key key
        while self.unread and reading_bytes < BLOCK_BYTES:
            name = self.unread.pop()
            key = keyspace.locate(span_of(<const char *> name, len(name)))
            word = NULL if opened == NULL else table_find(&opened.table[key.slot], key.hash, key.name)
            if word != NULL and word_is_cold(word[0]):
                cold = entry_cold(word_entry(word[0]))
                read = self.tier.log.read(cold.position, cold.record_bytes, False, None)
                read.database = self.database
                reading_bytes += cold.record_bytes
                self.reads.append(read)
        return 0


cdef str _problem(Read read, Verdict verdict):
    if verdict == RECORD_UNREAD:
        return f"cannot read the value from the tiering file: {os.strerror(read.transfer.error)}"
    if verdict == RECORD_MISSING:
        return "the tiering file has lost the value: something has shortened or erased the file"
    return f"the value is damaged at byte {read.position} of the tiering file"
