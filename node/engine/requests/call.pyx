"""The running command: its arguments, keys, effects and timing.

`Call` is the part of a Session that compiled commands use. It also runs each command: it calls the compiled function or the
Python handler, notifies the watchers of the keys, propagates the effect to the replicas, and measures the time.

A command that raises (out of memory, or a bug) may have done part of its work, such as adding three of the eight members of an
SADD. That part stays, and we cannot tell which part it was. So if the keyspace has counted a change since the command began, the
replication history ends and each replica does a full sync. A command that raises before its first change causes no full sync.
That is why entries.pyx undoes the count when the first allocation fails.

Rejected: rolling back (needs a copy of every value before it is edited), and sending replicas the key's current value (needs as
much memory as the value, just when memory is short).
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport LOOKUP_WORK, begin_work, checkpoint_quietly, end_work
from node.engine.requests.engine cimport PAUSE_NONE, Engine
from node.engine.memory.entry cimport Entry
from node.engine.structures.recency cimport USE_UNCHANGED
from node.engine.data.entries cimport note_use
from node.engine.data.keyspace cimport Key
from node.engine.requests.key_prefix cimport KeyPrefix
from node.engine.requests.key_profile cimport Cost, KeyProfile
from node.engine.requests.held cimport Hold
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.metering cimport count_failure, count_work
from node.engine.requests.registry cimport (
    FLAG_DENYOOM, FLAG_HASHES, FLAG_KEY_PATTERNS, FLAG_MAY_REPLICATE, FLAG_MOVABLEKEYS, FLAG_PUBSUB, FLAG_READONLY, FLAG_REPLACES,
    FLAG_WRITE, Command,
)
from node.engine.memory.span cimport Span, span_bytes, span_of, span_to_int64

from node.engine.data.entries import DoesNotFit, UnreadableValue
from node.engine.memory.checkpoints import Stopped
from node.engine.requests.reply import BLOCKED, NO_REPLY, CommandError
from node.engine.requests.request_limits import COLLECTIONS

# Redis's limits on how much of a command the slow log keeps.
cdef int SLOW_WORDS_MAX = 32
cdef Py_ssize_t SLOW_WORD_BYTES_MAX = 128

# A command above these limits is timed on its own, even if it is `brief`.
cdef int BRIEF_ARGUMENTS_MAX = 8
cdef Py_ssize_t BRIEF_REPLY_BYTES_MAX = 4096

cdef int ARGUMENTS_AT_ONCE = 4096  # copied without a checkpoint

cdef enum:
    ARGUMENT_OVERHEAD_BYTES = 48  # the most that storing an argument takes beside its bytes: half of a sorted set's member
    UNJUDGED_BYTES = 1048576  # arguments up to this size are never too large for maxmemory

# A compiled command (its argument is declared as a Session there, which every Call is). It reads s.argv, changes
# s.keyspace and writes exactly one reply. User errors are replies, not exceptions; an exception means a bug or
# no memory, and is answered as an internal error.
ctypedef int (*command_fn)(Call s) except -1


# `dirty` encodes what a command has changed (0: nothing), at no cost when the detail is not needed:
#
#     0 < dirty < 2**44    the number of changes, in all keys that the command writes; no count gets that high
#     2**44 + index        only the key at argv[index] has changed
#     dirty < 0            only state that WATCH ignores: a stream's groups, or a sketch's encoding
cdef enum:
    ONE_KEY_SHIFT = 44


NOTHING_RUNS = <uint64_t> 0xFFFFFFFFFFFFFFFF
cdef frozenset COPYING_GROUPS = COLLECTIONS | {"vectorset"}


# A write that changed nothing still counts as an access for eviction: SADD of an existing member, SETNX of a held lock.
cdef int _use_key(Call call, Command command) except -1:
    cdef Entry *entry
    cdef Key key
    if command.first_key <= 0 or command.first_key >= call.argc or call.apply_stream:
        return 0
    if call.out.used_bytes == call.call_mark:  # no reply yet: the command is blocked
        return 0
    if call.out.data[call.call_mark] == 45:  # an error
        return 0
    key = call.key_at(command.first_key)
    entry = call.keyspace.find_key(call.database, &key)
    if entry != NULL and not (<object> call).no_touch:  # an attribute of Session
        note_use(call.keyspace, call.database, &key, entry, USE_UNCHANGED)
    return 0


cdef inline int _end_write(Call call) except -1:
    call.keyspace.namespaces.writer = NULL
    return call.keyspace.namespaces.end_write(call, not call.running_script_or_multi) if call.keyspace.namespaces.owes_ttls else 0


cdef inline int64_t _given_bytes(Call call, Command command) noexcept:
    cdef int64_t total = 0
    cdef int index
    for index in range(1, 2 if command.flags & FLAG_HASHES else call.argc):
        total += call.argv[index].len_bytes
    return total


cdef int64_t _replaced_bytes(Call call, Command command) except -1:
    cdef int64_t total = 0
    cdef Entry *entry
    cdef Key key
    for index in listed_keys(command, call.argv, call.argc) if command.flags & FLAG_REPLACES else ():
        key = call.key_at(index)
        entry = call.keyspace.find_key(call.database, &key)
        total += 0 if entry == NULL else <int64_t> call.keyspace.entry_held_bytes(entry)
    return total


cdef list _logged_words(Call call, Command command, bint in_argv):
    cdef int index
    cdef int kept = min(call.argc, SLOW_WORDS_MAX)
    cdef Span word
    words = []
    if call.closing or not in_argv:  # the input buffer may have been freed
        words.append(command.name.replace("|", " ").encode("ascii"))
        kept = 0

    prefixed = call.stored_name_indexes(command) if kept else ()
    for index in range(kept):
        if index == SLOW_WORDS_MAX - 1 and call.argc > SLOW_WORDS_MAX:
            words.append(b"... (%d more arguments)" % (call.argc - SLOW_WORDS_MAX + 1))
            break
        word = call.argv[index]
        if index in prefixed:
            call.key_prefix.shows(&word)
        if word.len_bytes > SLOW_WORD_BYTES_MAX:
            more = b"... (%d more bytes)" % (word.len_bytes - SLOW_WORD_BYTES_MAX)
            words.append(span_bytes(span_of(word.at, SLOW_WORD_BYTES_MAX)) + more)
        else:
            words.append(span_bytes(word))
    return words


# The length of "*3\r\n" or "$3\r\n" for this number.
cdef inline Py_ssize_t _header_bytes(Py_ssize_t number) noexcept:
    cdef Py_ssize_t len_bytes = 4
    while number >= 10:
        number //= 10
        len_bytes += 1
    return len_bytes


# Shares the cost of the command in argv among its keys.
cdef int _profile(Call call, Command command, KeyProfile profile, uint64_t ticks, Py_ssize_t reply_bytes) except -1:
    cdef Cost cost = Cost(ticks, <uint64_t> (reply_bytes + _header_bytes(call.argc)))
    cdef list positions
    cdef int index
    cdef Key key
    for index in range(call.argc):
        cost.net_bytes += <uint64_t> (_header_bytes(call.argv[index].len_bytes) + call.argv[index].len_bytes + 2)
    if command.flags & FLAG_PUBSUB or (command.first_key <= 0 and command.get_keys is None):
        return profile.add_command(-1, cost)
    if command.first_key == command.last_key < call.argc and command.get_keys is None:
        key = call.key_at(command.first_key)
        return profile.add_key(&key, cost, 1) if profile.add_command(<int> key.slot, cost) else 0
    positions = listed_keys(command, call.argv, call.argc)
    if profile.add_command(<int> call.key_at(positions[0]).slot if positions else -1, cost):
        for index in positions:
            key = call.key_at(index)
            profile.add_key(&key, cost, <uint64_t> len(positions))
    return 0


cdef class Call(HeldReplies):
    def __cinit__(self):
        self.changes_mark = NOTHING_RUNS

    # ----------------------------------------------------------------------------------------- arguments

    cdef Key key_at(self, int index) noexcept:
        if index == self.first_key_index and index > 0:
            return self.first_key
        checkpoint_quietly(LOOKUP_WORK + self.argv[index].len_bytes)
        return self.keyspace.locate(self.argv[index])

    cdef bint int64_at(self, int index, int64_t *value) except -1:
        if span_to_int64(self.argv[index], value):
            return True
        self.reply_not_integer()
        return False

    cdef int reply_name(self, Span key) except -1:
        if self.key_prefix is not None:
            self.key_prefix.shows(&key)
        return self.reply_bulk(key)

    cdef list arguments(self):
        cdef int index
        cdef list words = []
        for index in range(self.argc):
            words.append(span_bytes(self.argv[index]))
            if index >= ARGUMENTS_AT_ONCE:
                checkpoint_quietly(LOOKUP_WORK)
        return words

    @property
    def prefix(self):
        """The prefix that is transparently added to each of the client's keys; empty if there is none.

        Raises:
            ValueError: the new prefix has no hash tag.
        """
        return b"" if self.key_prefix is None else self.key_prefix.text

    @prefix.setter
    def prefix(self, bytes text not None):
        self.key_prefix = KeyPrefix(text) if text else None

    @property
    def database_number(self):
        """The selected database as the client numbers it, whether it is spread or whole."""
        return self.database if self.key_prefix is None or self.database else max(self.key_prefix.database, 0)

    @property
    def last_command(self):
        """The command that runs or ran last, as "get" or "config|get"; "NULL" before the first."""
        return "NULL" if self.command is None else self.command.name

    @property
    def is_client(self):
        return is_client(self)

    @property
    def receives_stream(self):
        """Whether it is a replica or a follower."""
        return receives_stream(self)

    @property
    def may_block(self):
        """False inside EXEC, scripts and the replication stream. A blocking handler then replies at once."""
        return not self.running_script_or_multi and not self.apply_stream

    # ------------------------------------------------------------------------------------------- running

    cdef int dispatch(self, Command command) except -1:
        raise NotImplementedError("a call is dispatched by the session it belongs to")

    cdef int call(self, Command command) except -1:
        cdef Engine engine = self.engine
        cdef bint brief = command.brief and self.argc <= BRIEF_ARGUMENTS_MAX
        cdef uint64_t begun_ticks
        cdef int64_t hits = self.keyspace.hits
        cdef bint indexed = False, outermost
        cdef bint alone = self.transaction_effects == EFFECTS_SINGLE
        cdef bint in_namespace = command.flags & FLAG_WRITE and self.keyspace.namespaces is not None
        if not brief and engine.timed_count:
            self.timed(False)
        begun_ticks = engine.ticks_mark  # saved locally, because EXEC calls other commands
        self.command = command
        self.dirty = 0
        self.effect_written = False
        command.calls += 1
        engine.counters.commands += 1
        self.call_mark = self.out.used_bytes
        self.changes_mark = self.keyspace.changes
        self.keyspace.used_hash = 0
        outermost = begin_work(<void *> self, self.call_mark)
        if in_namespace:
            self.keyspace.namespaces.writer = <void *> self
        try:
            if command.flags & FLAG_DENYOOM and engine.evictor.guards and not self.apply_stream:
                self._call_guarded(command)
            elif engine.wraps_calls:
                self._call_wrapped(command)
            elif command.compiled != NULL:
                (<command_fn> command.compiled)(self)
            else:
                self._call_python(command)
            if alone and self.transaction_effects != EFFECTS_SINGLE and not in_namespace:  # the command has grouped its effects
                self.close_transaction_effects()
            if self.dirty:
                self._propagate()
                if in_namespace:
                    in_namespace = False
                    _end_write(self)
                if self.keyspace.indexer is not None:
                    indexed = self.keyspace.indexer.catch_up(not self.running_script_or_multi)
            elif command.flags & FLAG_WRITE and self.keyspace.hits == hits:
                _use_key(self, command)
            if engine.calls_observed:
                engine.observer.ran(self)
        finally:
            if in_namespace:
                _end_write(self)
            if alone and self.transaction_effects != EFFECTS_SINGLE:  # it has raised, or a TTL could follow
                self.close_transaction_effects()
            if outermost:
                end_work()
        self.changes_mark = NOTHING_RUNS
        if engine.tick_source != NULL:
            if brief:
                engine.timed_together[engine.timed_count] = <void *> <PyObject *> command
                engine.timed_count += 1
                if (
                    engine.timed_count >= engine.together_max
                    or indexed
                    or self.out.used_bytes - self.call_mark > BRIEF_REPLY_BYTES_MAX
                ):
                    self.timed(True)
            else:
                if engine.timed_count:  # commands that ran inside this EXEC
                    self.timed(False)
                engine.ticks_mark = begun_ticks
                engine.timed_together[0] = <void *> <PyObject *> command
                engine.timed_count = 1
                self.timed(True)
        return 0

    cdef bytes arguments_refusal(self, Command command):
        cdef Engine engine = self.engine
        cdef int64_t given_bytes = _given_bytes(self, command), need_bytes
        if given_bytes > UNJUDGED_BYTES and not self.must_finish:
            refusal = engine.evictor.size_refusal(given_bytes, given_bytes - _replaced_bytes(self, command), 0)
            if refusal is not None:
                return refusal
        if engine.evictor.held_bytes_max == 0:
            return None
        need_bytes = given_bytes + (0 if command.flags & FLAG_HASHES else <int64_t> self.argc * ARGUMENT_OVERHEAD_BYTES)
        # A large argument is in the heap already. A string is stored where it arrived, and an element is copied.
        if self.keyspace.store.values.loose_bytes > 0 and command.spec.group not in COPYING_GROUPS:
            need_bytes -= <int64_t> self.keyspace.store.values.loose_bytes
        return engine.evictor.room_refusal(need_bytes)

    cdef int _call_guarded(self, Command command) except -1:
        """Runs a write that may need memory, and refuses a value that cannot fit (evictor.pyx)."""
        cdef Engine engine = self.engine
        if engine.evictor.held_bytes_max or _given_bytes(self, command) > UNJUDGED_BYTES:  # the usual write saves the call
            refusal = Call.arguments_refusal(self, command)
            if refusal is not None:
                return self.reply_error_bytes(refusal)
        engine.evictor.guard(self.must_finish)
        try:
            if engine.wraps_calls:
                self._call_wrapped(command)
            else:
                Call.run_function(self, command)
        except MemoryError as error:
            if self.keyspace.store.heap.used_bytes_max == 0 or not (engine.evictor.unguard() or isinstance(error, DoesNotFit)):
                raise  # the system has refused the memory, and the command may be partly done: see `broke`
            self.rewind(self.call_mark)
            self.dirty = 0
            self.reply_error_bytes(error.args[0] if isinstance(error, DoesNotFit) else engine.evictor.too_large())
        finally:
            engine.evictor.unguard()
        return 0

    cdef int end_ttls(self) except -1:
        if self.keyspace.namespaces is not None and self.keyspace.namespaces.owes_ttls:
            self.keyspace.namespaces.end_write(self, True)
        return 0

    cdef int _call_wrapped(self, Command command) except -1:
        """Runs the command's function in import mode, during a pause, or while HOTKEYS runs."""
        cdef Engine engine = self.engine
        cdef KeyProfile profile = engine.key_profile if engine.profiling else None
        cdef bint applying = self.keyspace.applying
        cdef Py_ssize_t unread_bytes = self.out.used_bytes + self.pinned_bytes
        cdef uint64_t begun_ticks = 0, ticks = 0
        if engine.moves_blocks:
            engine.compactor.between_commands()
        if engine.compresses_all:
            self.keyspace.compressor.compress_all()
        if profile is not None and engine.monotonic_ms >= profile.until_ms:
            profile.stop()
        if engine.import_mode:
            self.keyspace.applying = applying or self.import_source  # a script's commands inherit it
        if engine.import_mode or engine.pause_mode != PAUSE_NONE:
            # Another client's write must delete an expired key first, or replicas would apply it to the old value.
            self.keyspace.keeps_expired = self.keyspace.applying or not command.flags & (FLAG_WRITE | FLAG_MAY_REPLICATE)
        if engine.tick_source != NULL:
            begun_ticks = engine.tick_source()
        try:
            self.run_function(command)
        finally:
            self.keyspace.applying = applying
            self.keyspace.keeps_expired = engine.import_mode or engine.pause_mode != PAUSE_NONE
        if profile is None or not engine.profiling or self.blocked or self.closing:
            return 0
        # The commands of a transaction are profiled one by one. Those of a script (session id < 0) count as the script.
        if command.name == "exec" or (self.running_script_or_multi and (<object> self).id < 0):
            return 0
        if engine.tick_source != NULL:
            ticks = max(engine.tick_source(), begun_ticks) - begun_ticks
        return _profile(self, command, profile, ticks, max(self.out.used_bytes + self.pinned_bytes - unread_bytes, 0))

    cdef int measured(self, Command command, Py_ssize_t request_bytes, Py_ssize_t reply_bytes) except -1:
        cdef Engine engine = self.engine
        reply_bytes = max(reply_bytes, 0)  # earlier replies may have been sent meanwhile
        if engine.slot_usage != NULL and self.first_key_index > 0:
            engine.slot_usage[self.first_key.slot].in_bytes += <uint64_t> request_bytes
            engine.slot_usage[self.first_key.slot].out_bytes += <uint64_t> reply_bytes
        if <uint64_t> max(request_bytes, reply_bytes) >= engine.large_bytes and command is not None:
            try:
                engine.on_large(self, command, request_bytes, reply_bytes, _logged_words(self, command, True))
            except Exception as error:  # the command has already replied, so only report the callback's failure
                if engine.on_python_error is not None:
                    engine.on_python_error(error)
        return 0

    cdef int timed(self, bint ran_last) except -1:
        """Records the time of the commands that ran since `ticks_mark`.

        Args:
            ran_last: the last of those commands is the one in argv.
        """
        cdef Engine engine = self.engine
        cdef int others = engine.timed_count - 1
        cdef Command last = <Command> <PyObject *> engine.timed_together[others]
        cdef uint64_t ticks = engine.count_times()
        count_work(self, engine.ticks_mark - ticks, engine.ticks_mark)
        if engine.slot_usage != NULL and others == 0 and ran_last and self.first_key_index > 0:
            engine.slot_usage[self.first_key.slot].ticks += ticks
        if ticks >= engine.slow_ticks:
            self._slow(last, ticks, others, ran_last)
            engine.ticks_mark = engine.tick_source()  # do not charge the reporting to the next command
        return 0

    cdef int _slow(self, Command command, uint64_t ticks, int others, bint ran_last) except -1:
        cdef Engine engine = self.engine
        if engine.on_slow is None:
            return 0
        words = _logged_words(self, command, ran_last)
        if others:
            words.append(b"... (timed together with the %d commands before it)" % others)
        try:
            engine.on_slow(self, command, <int64_t> (ticks / engine.ticks_per_us), words)
        except Exception as error:  # the command has already replied, so only report the callback's failure
            if engine.on_python_error is not None:
                engine.on_python_error(error)
        return 0

    cdef int run_function(self, Command command) except -1:
        if command.compiled != NULL:
            return (<command_fn> command.compiled)(self)
        return self._call_python(command)

    cdef int _call_python(self, Command command) except -1:
        cdef Py_ssize_t mark = self.out.used_bytes
        if command.handler is None:  # the first call of a family that is imported on demand
            self.engine.registry.load(command.spec.engine_module)
            return (<command_fn> command.compiled)(self)
        try:
            value = command.handler(self, self.arguments())
        except CommandError as error:
            self.rewind(mark)
            value = error.failure
        except Exception as error:
            if self.apply_stream:
                raise
            self.broke(error)
            return 0
        if value is NO_REPLY:
            return 0
        if value is BLOCKED:
            self.blocked = True
            return 0
        return self.reply_value(value)

    cdef int broke(self, object error) except -1:
        """Replies to a command that raised because of a bug, a lack of memory or a value that the disk cannot return."""
        cdef Engine engine = self.engine
        name = b"?" if self.command is None else self.command.name.encode("ascii")
        self.rewind(self.call_mark)
        if isinstance(error, Stopped):
            self.changes_mark = NOTHING_RUNS
            return 0 if self.closing else self.reply_error_bytes(error.args[0])
        if isinstance(error, UnreadableValue):  # the tier has logged and counted it
            if self.changes_mark != NOTHING_RUNS and self.changes_mark != error.changes and not self.apply_stream:
                self._broke_off(error)
            self.changes_mark = NOTHING_RUNS
            return 0 if self.apply_stream else self.reply_error_bytes(error.reply)
        engine.counters.unexpected_errors += 1
        if self.changes_mark != NOTHING_RUNS:
            # A command may have written its effect before the change that failed.
            if (self.changes_mark != self.keyspace.changes or self.effect_written) and not self.apply_stream:
                self._broke_off(error)
            self.changes_mark = NOTHING_RUNS
        if engine.on_python_error is not None:
            engine.on_python_error(error)
        if self.apply_stream:
            return 0  # our primary awaits no replies
        if isinstance(error, MemoryError):
            return self.reply_error_bytes(b"OOM out of memory while running '%b'" % name)
        return self.reply_error_bytes(b"ERR internal error in '%b': the log has the details" % name)

    cdef int _broke_off(self, object error) except -1:
        """Handles a command that raised after making changes that we cannot identify."""
        cdef Engine engine = self.engine
        if engine.effects.active:
            engine.effects.end_history()
            engine.gate.written = engine.effects.offset
            error.add_note("it had changed something before: replicas take a new full copy")
        engine.touch_database(-1)
        return 0

    cdef int run_arguments(self, list words) except -1:
        """Runs one command given as bytes, as if the client had sent it; its reply goes to `out`."""
        return self._with_words(None, words)

    cdef int call_words(self, Command command, list words) except -1:
        """Like `run_arguments`, for a command that was blocked and has already passed the checks."""
        return self._with_words(command, words)

    cdef int retry_call(self, Command command) except -1:
        return self.call(command)

    cdef int _with_words(self, Command command, list words) except -1:
        cdef Buf spans
        cdef Span span
        cdef bytes item
        cdef void *found
        spans.data = NULL
        spans.used_bytes = 0
        spans.cap_bytes = 0
        try:
            for item in words:
                span = span_of(PyBytes_AS_STRING(item), PyBytes_GET_SIZE(item))
                buf_append(&spans, &span, sizeof(Span))
            self.argv = <Span *> spans.data
            self.argc = <int> len(words)
            self.first_key_index = 0
            if command is None:
                found = self.engine.registry.find(self.argv[0])
                return self.dispatch(None if found == NULL else <Command> <PyObject *> found)
            return self.retry_call(command)
        finally:
            self.argv = NULL
            self.argc = 0
            buf_free(&spans)

    cdef void *find_renamed(self) except? NULL:
        cdef Engine engine = self.engine
        cdef bytes name = span_bytes(self.argv[0]).lower()
        cdef Command meant
        if name in engine.renamed and not self.apply_stream:
            meant = engine.renamed[name]
            if meant is not None:
                self.argv[0] = span_of(PyBytes_AS_STRING(meant.word), PyBytes_GET_SIZE(meant.word))
            elif self.user.name != engine.members_user:
                return NULL
        return engine.registry.find(self.argv[0])

    cdef int close_if_readonly(self, bytes error) except -1:
        if self.engine.close_on_replica_write and error.startswith(b"READONLY ") and not self.apply_stream:
            self.closing = True
        return 0

    cdef int count_error(self, bytes text) except -1:
        count_failure(self)
        return HeldReplies.count_error(self, text)

    cdef int reply_error_bytes(self, bytes text) except -1:
        self.close_if_readonly(text)  # the error may come from a script
        return HeldReplies.reply_error_bytes(self, text)

    cdef bytes redirection(self, uint32_t flags, bint may_wait):
        cdef uint32_t for_primary = FLAG_READONLY | FLAG_MOVABLEKEYS
        if self.redirect is None or self.engine.cluster or self.running_script_or_multi:
            return None
        if not self.is_metered:  # a proxy's messages must reach all copies; a client may publish at a replica
            for_primary |= FLAG_MAY_REPLICATE
        if flags & FLAG_WRITE or (flags & for_primary and not self.readonly_mode):
            return self.redirect(self, may_wait)
        return None

    cdef int route_modes(self) noexcept:
        return (ROUTE_ASKING if self.asking else 0) | (ROUTE_READONLY if self.readonly_mode else 0)

    cdef int hold_reply(self, Py_ssize_t mark, uint64_t offset) except -1:
        """Holds the reply from `mark` on, if the command reads or writes keys."""
        cdef Command command = self.command
        cdef Hold *last
        cdef bint wrote = command.flags & FLAG_WRITE or command.name == "exec"
        cdef bint read = command.flags & FLAG_READONLY or command.first_key > 0 or command.name == "ft._shard"
        if command.flags & FLAG_MOVABLEKEYS and not read:  # scripts
            wrote = True
        if self.out.used_bytes == mark or not is_client(self) or not (wrote or read):
            return 0
        if self.holds.used_bytes > self.hold_at and not wrote:
            last = <Hold *> (self.holds.data + self.holds.used_bytes) - 1
            if last.begin_bytes == mark and last.end_bytes == self.out.used_bytes and last.offset == offset:
                return 0  # the command has held its reply itself: only MEMCACHED knows whether it wrote
        return self.hold(mark, offset, wrote)

    # ----------------------------------------------------------------------------------------- effects

    cdef int changed(self, int64_t count) except -1:
        self.dirty += count
        return 0

    cdef int changed_at(self, int index) except -1:
        self.dirty = (<int64_t> 1 << ONE_KEY_SHIFT) + index
        return 0

    cdef int changed_unwatched(self, int64_t count) except -1:
        self.dirty -= count
        return 0

    cdef int touched_at(self, int index) except -1:
        if self.engine.watched or self.engine.keys_observed:
            self.touched_elsewhere(self.database, self.argv[index])
            if self.engine.keys_observed:
                self.engine.observer.wrote(self)
        return 0

    cdef int touched_elsewhere(self, int database, Span name) except -1:
        cdef Engine engine = self.engine
        if engine.watched or engine.waiters.pair_count or engine.keys_observed:
            engine.changer = self
            engine.touch_watched(database, span_bytes(name), True)
            engine.changer = None
        return 0

    cdef int did_besides(self, const char *event, Span key) except -1:
        if self.engine.keys_observed:
            self.engine.observer.did_besides(self, event, span_bytes(key))
        return 0

    cdef int effect(self, int argc) except -1:
        self.effect_written = True
        if self.apply_stream or not self.engine.effects.active:
            return 0
        self._open_transaction_effects()
        return self.engine.effects.begin(self.database, argc)

    cdef int effect_arg(self, Span value) except -1:
        if self.apply_stream:
            return 0
        return self.engine.effects.arg(value)

    cdef int effect_arg_int64(self, int64_t value) except -1:
        if self.apply_stream:
            return 0
        return self.engine.effects.arg_int64(value)

    cdef int effect_arg_word(self, const char *word) except -1:
        if self.apply_stream:
            return 0
        return self.engine.effects.arg_word(word)

    # Effects of one EXEC reach a replica together: MULTI goes out before the first of them.
    cdef int _open_transaction_effects(self) except -1:
        if self.transaction_effects == EFFECTS_PENDING:
            self.engine.effects.begin(self.database, 1)
            self.engine.effects.arg_word("MULTI")
            self.transaction_effects = EFFECTS_OPEN
        return 0

    cdef int close_transaction_effects(self) except -1:
        """Ends the transaction's effects. Writes EXEC to the stream if MULTI was written."""
        cdef bint opened = self.transaction_effects == EFFECTS_OPEN
        self.transaction_effects = EFFECTS_SINGLE
        if opened:
            self.engine.effects.begin(self.database, 1)
            self.engine.effects.arg_word("EXEC")
            self.engine.gate.written = self.engine.effects.offset
        return 0

    def part_effects(self):
        """Splits a transaction's effects before a command that changes this node's replication role.

        The effects so far become a complete transaction. Otherwise their EXEC would be written after the stream has passed to
        another primary."""
        cdef int state = self.transaction_effects
        self.end_ttls()
        self.close_transaction_effects()
        if state != EFFECTS_SINGLE:
            self.transaction_effects = EFFECTS_PENDING

    cdef int _propagate(self) except -1:
        cdef Engine engine = self.engine
        cdef int index
        engine.counters.writes += 1
        if engine.keys_observed:
            engine.changer = self
            self._touch_keys(self.command)
            engine.changer = None
            engine.observer.wrote(self)
        elif engine.watched or engine.waiters.pair_count:
            self._touch_keys(self.command)
        if self.apply_stream or not engine.effects.active:
            return 0
        if not self.effect_written:
            self._open_transaction_effects()
            engine.effects.begin(self.database, self.argc)
            for index in range(self.argc):
                engine.effects.arg(self.argv[index])
        engine.gate.written = engine.effects.offset
        return 0

    def stored_name_indexes(self, Command command not None):
        """The indexes of the running command's arguments that have a whole database's prefix, which its client does not know."""
        if self.key_prefix is None or self.key_prefix.database < 0 or command.flags & FLAG_PUBSUB:
            return ()
        return range(self.argc) if command.flags & FLAG_KEY_PATTERNS else listed_keys(command, self.argv, self.argc)

    def propagate(self, list args, *, bint changes_keys=True):
        """Lets a Python handler send an effect to the replicas in place of the command itself.

        Args:
            args: the command as a list of bytes; called once for each effect.
            changes_keys: False if no blocked client needs to look at its keys again.
        """
        cdef bytes value
        self.effect(<int> len(args))
        for item in args:
            value = item
            self.effect_arg(span_of(PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value)))
        self.dirty += 1 if changes_keys else -1

    def mark_changed(self, int64_t count=1):
        """Records that a Python handler changed `count` keys. The command is propagated verbatim."""
        self.dirty += count

    cdef int _touch_keys(self, Command command) except -1:
        cdef int index
        if command.first_key <= 0 and not command.flags & FLAG_MOVABLEKEYS:
            # A flush has touched the watched keys itself.
            return self.engine.waiters.touch_all(-1) if self.dirty > 0 and _may_end_waits(self, command) else 0
        if self.dirty >> ONE_KEY_SHIFT > 0:
            return self._touch_at(<int> (self.dirty - (<int64_t> 1 << ONE_KEY_SHIFT)))
        if command.spec.key_specs:
            for run in command.spec.key_specs:
                if run.access.startswith("RO"):  # BITOP's operands, COPY's source, what ZUNIONSTORE and SORT read
                    continue
                for index in run.among(self.arguments()) if run.moves else run.positions(self.argc):
                    self._touch_at(index)
            return 0
        for index in listed_keys(command, self.argv, self.argc):
            self._touch_at(index)
        return 0

    cdef int _touch_at(self, int index) except -1:
        checkpoint_quietly(2 * LOOKUP_WORK)
        return self.engine.touch_watched(self.database, span_bytes(self.argv[index]), self.dirty > 0)


# For a command without keys. Among those, a write can only delete keys, which few waits depend on. SWAPDB reports for itself.
cdef bint _may_end_waits(Call call, Command command) except -1:
    if not command.flags & FLAG_WRITE:
        return True
    return call.engine.waiters.gone_count > 0 and "keyspace" in command.spec.categories
