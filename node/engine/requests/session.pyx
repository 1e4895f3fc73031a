"""The protocol state of one client, without I/O.

A session parses commands from the bytes it is fed, checks whether each may run, and runs it. It buffers the replies until the
pump (sockets), a test or the simulator (`feed`) takes them.

Its parts are in other files: dispatch.pyx checks a command,
replies.pyx writes replies, held.pyx holds them back, call.pyx runs a command, blocking.pyx blocks
one, routing.pyx checks slot ownership, transaction.pyx has MULTI and WATCH, and replica_apply.pyx applies a primary's stream.
"""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport INT32_MAX, UINT32_MAX, UINT64_MAX, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from node.engine.data.entries cimport prefetch_step
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly, progress, require_open
from node.engine.memory.table cimport __builtin_prefetch, table_candidate, word_entry
from node.engine.requests.dispatch cimport DISPATCHED, STALLED, dispatch_command, has_any_mode
from node.engine.requests.replica_apply cimport Applied
from node.engine.requests.authorization cimport must_log_in, unauthenticated_limits
from node.engine.requests.blocking cimport Blocking
from node.engine.requests.call cimport NOTHING_RUNS, Call, SessionKind, is_client, make_source
from node.engine.memory.buf cimport buf_append, buf_drop_front, buf_free
from node.engine.requests.engine cimport Engine
from node.engine.requests.key_positions cimport KeyPositions, find_keys
from node.engine.requests.key_prefix cimport KeyPrefix
from node.engine.requests.prefixed_batch cimport PrefixedKeys, apply_prefix, forget_unprefixed, is_prefixed, prefix_batch
from node.engine.requests.rate_limits cimport command_must_wait, note_taken
from node.engine.requests.registry cimport Command
from node.engine.requests.resp cimport (
    PARSE_BROKEN,
    PARSE_MORE,
    Arrived,
    Parser,
    ParserLimits,
    parser_arrived,
    parser_drop_arrived,
    parser_free,
    parser_rebase,
    parser_reset,
    parser_restart,
    parser_step,
    resp_bulk,
    resp_line,
)
from node.engine.requests.replies cimport REPLIES_OFF, REPLIES_ON
from node.engine.requests.router_tries cimport concerns_try, dispatch_try, skips_requests
from node.engine.requests.routers cimport fence, is_router
from node.engine.requests.routing cimport ROUTE_SECURE
from node.engine.memory.span cimport Span, int64_to_bytes, same_short, span_bytes, span_of
from node.engine.structures.database cimport Database
from node.engine.structures.effects cimport READER_FEEDS
from node.engine.requests.transaction cimport Transaction, Watch
from node.engine.memory.value cimport MAPPED_BYTES_MIN, VALUE_BYTES_MIN, Value, value_bytes, value_new, value_resize

from node.engine.requests.reply import NO_REPLY, NULL_ARRAY, CommandError
from node.engine.requests.request_limits import ARGUMENTS_THAT_ALWAYS_FIT, ELEMENT_BYTES_PER_MS, memory_refusal, size_refusal

# Smaller requests are within the limits of any lease.
cdef int UNCHECKED_ARGUMENTS = ARGUMENTS_THAT_ALWAYS_FIT
cdef size_t UNCHECKED_ELEMENT_BYTES = ELEMENT_BYTES_PER_MS
# proto-max-bulk-len limits clients only. A primary or an earlier run may have had a higher one.
cdef ParserLimits STREAM_LIMITS = ParserLimits(UINT32_MAX, INT32_MAX, 65536)

cdef extern from *:
    const bint GRAPEVINE_PLAIN_MALLOC  # the sanitizer build: no spare room that would hide a read beyond the end

# A drained input buffer larger than this is freed.
cdef Py_ssize_t KEPT_INPUT_BYTES = 0 if GRAPEVINE_PLAIN_MALLOC else 64 * 1024

cdef enum:
    UNCHECKED_BYTES = 64 * 1024  # a shorter request has few arguments and no large one
    PREFETCHED_BYTES = 128  # of each entry, by prefetch_step
    PREFETCHED_BYTES_MAX = 512  # the processor itself reads ahead in a longer copy
    BATCH_COMMANDS = 32  # this many commands are parsed, and their keys prefetched, before the first one runs. See PrefixedKeys
    BATCH_ARGUMENTS = 256
    ARGUMENT_BYTES_MIN = 4096  # a large argument gets its own block once this much of it has arrived


# Chooses the error for an unauthenticated client: its input is either malformed, or only exceeds the stricter limits.
cdef int _find_fault(Parser *parser, Span input, const ParserLimits *limits) except -1:
    cdef const char *error = parser.error
    parser_restart(parser)
    if parser_step(parser, input, limits) != PARSE_BROKEN:
        if b"multibulk" in <bytes> error:
            parser.error = b"Protocol error: unauthenticated multibulk length"
        else:
            parser.error = b"Protocol error: unauthenticated bulk length"
    return 0


# The size of the large arguments that are received outside the input buffer.
cdef Py_ssize_t _arrived_bytes(const Parser *parser) noexcept:
    cdef Py_ssize_t total = 0 if parser.arriving == NULL else <Py_ssize_t> parser.arriving.len_bytes
    cdef size_t at
    for at in range(<size_t> parser.arrived.used_bytes // sizeof(Arrived)):
        total += <Py_ssize_t> (<Arrived *> parser.arrived.data)[at].value.len_bytes
    return total


cdef bytes _size_refusal(Session session, Command command):
    cdef size_t largest_bytes = 0, total_bytes = 0
    cdef int index
    if command is None or session.apply_stream:
        return None
    for index in range(session.argc):
        largest_bytes = max(largest_bytes, <size_t> session.argv[index].len_bytes)
        total_bytes += <size_t> session.argv[index].len_bytes
    if largest_bytes <= UNCHECKED_ELEMENT_BYTES and session.argc <= UNCHECKED_ARGUMENTS:
        return None

    refusal = size_refusal(session.engine.context, command.spec, session.argc, largest_bytes)
    return refusal or memory_refusal(command.spec, session.argc, total_bytes)


# Dispatches the request in argv, which took `len_bytes` of the input, and measures it if it is large.
cdef inline int _run_request(Session session, Command command, Py_ssize_t len_bytes, bint has_modes) except -1:
    cdef Py_ssize_t unread_bytes = session.out.used_bytes + session.pinned_bytes
    cdef Py_ssize_t reply_bytes
    if has_modes and session.user.rate_limit is not None and command_must_wait(session, command):
        return STALLED

    if _admit_size(session, command, len_bytes) and _dispatch(session, command, has_modes) == STALLED:
        return STALLED

    note_taken(session)
    reply_bytes = session.out.used_bytes + session.pinned_bytes - unread_bytes
    if session.parser.arrived.used_bytes > 0:
        session.measured(command, len_bytes + _arrived_bytes(&session.parser), reply_bytes)
        parser_drop_arrived(&session.parser, &session.keyspace.store.values)
    elif <uint64_t> (len_bytes + reply_bytes) >= session.engine.measured_bytes:
        session.measured(command, len_bytes, reply_bytes)
    return DISPATCHED


cdef inline int _dispatch(Session session, Command command, bint has_modes) except -1:
    if has_modes and concerns_try(session, command):
        return dispatch_try(session, command)
    return dispatch_command(session, command, has_modes)


# Returns False after it has refused the request.
cdef inline bint _admit_size(Session session, Command command, Py_ssize_t len_bytes) except -1:
    cdef bytes refusal
    if session.parser.arrived.used_bytes == 0 and <size_t> len_bytes <= UNCHECKED_BYTES:
        return True
    refusal = _size_refusal(session, command)
    if refusal is not None:
        session._reject(command, refusal)
    return refusal is None


# Leaves the commands from batch[first] on in the input. If the first waits for the disk, the values up to batch[count] are read too.
cdef int _stall(Session session, Parsed *batch, int first, int count, Py_ssize_t *consumed_bytes) except -1:
    cdef int index
    consumed_bytes[0] = batch[first].start_bytes
    session.stalled = True
    if session.disk_wait is not None:
        for index in range(first + 1, count):
            if batch[index].key_index > 0:
                session.keyspace.tier.read_ahead(session.database, &batch[index].key, <object> batch[index].command)
    return 0


# The place of the first key that follows a count, as a script's does; 0: there is none.
cdef int _first_counted_key(Command command, const Span *argv, int argc) except -1:
    cdef KeyPositions keys
    return keys.first if command.key_step < 0 and find_keys(command, argv, argc, &keys) else 0


cdef int _serve_waiters(Session session, int *command_budget) except -1:
    if session.apply_stream and progress.session != NULL:
        return 0  # it is fed within a request, and the pump serves them after that
    if session.engine.timed_count:  # or they would count for the user of a woken client
        session.timed(False)
    session.engine.serve_waiters()
    if session.slice_end_ticks == 0:  # a woken command has halted
        command_budget[0] = 0
    return 0


cdef inline bint _has_modes(Session session, KeyPrefix batch_prefix) except -1:
    return has_any_mode(session) or session.key_prefix is not batch_prefix or skips_requests(session)


# Finds each command's row and its first key.
cdef inline int _locate_batch(Session session, Parsed *batch, int count) except -1:
    cdef Span *argv = session.parser.argv
    cdef Parsed *item
    cdef Span word, known_word = span_of(NULL, 0)
    cdef void *known = NULL
    cdef int index, first_key
    for index in range(count):
        item = &batch[index]
        item.key_index = 0
        item.command = NULL
        if item.argc == 0:
            continue

        word = argv[item.argv_base]
        if word.len_bytes != known_word.len_bytes or not same_short(word.at, known_word.at, <size_t> word.len_bytes):
            known, known_word = session.engine.registry.find(word), word  # a pipeline often repeats its command
        item.command = known
        if item.command == NULL:
            continue

        first_key = (<Command> <PyObject *> item.command).first_key
        if first_key == 0:
            first_key = _first_counted_key(<Command> <PyObject *> item.command, argv + item.argv_base, item.argc)
        if 0 < first_key < item.argc and (<Command> <PyObject *> item.command).children is None:
            item.key = session.keyspace.locate(argv[item.argv_base + first_key])
            item.key_index = first_key
            prefetch_step(session.keyspace.databases[session.database], &item.key, 0)  # the line loads while the next key is hashed
    return 0


cdef inline void _prefetch_batch(Session session, const Parsed *batch, int count) noexcept:
    cdef Database *database = session.keyspace.databases[session.database]
    cdef int step, index
    for step in range(1, 3):
        for index in range(count):
            if batch[index].key_index > 0:
                prefetch_step(database, &batch[index].key, step)
    # The client's average reply stands for the values' sizes. Reading those would wait for each entry.
    if database != NULL and session.output_bytes > PREFETCHED_BYTES * session.command_count > 0:
        _prefetch_values(database, batch, count, min(session.output_bytes // session.command_count, <int64_t> PREFETCHED_BYTES_MAX))


# Prefetches the rest of entries whose values have this size. One more line allows for their headers and keys.
cdef inline void _prefetch_values(Database *database, const Parsed *batch, int count, int64_t size_bytes) noexcept:
    cdef uint64_t *word
    cdef int64_t at_bytes
    cdef int index
    for index in range(count):
        word = NULL if batch[index].key_index == 0 else table_candidate(&database.table[batch[index].key.slot], batch[index].key.hash)
        if word != NULL:
            for at_bytes in range(PREFETCHED_BYTES, size_bytes + 64, 64):
                __builtin_prefetch(<char *> word_entry(word[0]) + at_bytes)


cdef class Session(Blocking):
    def __cinit__(self, Engine engine not None, *, str address="", str local_address="", int64_t session_id=0):
        self.engine = engine
        self.keyspace = engine.keyspace
        self.resp = 2
        self.fd = -1
        self.slice_end_ticks = UINT64_MAX
        self.address = address
        self.local_address = local_address
        self.name = b""
        self.library_name = b""
        self.library_version = b""
        self.user = engine.default_user
        self.authenticated = engine.default_user.open
        self.close_reason = ""
        self.created_ms = engine.monotonic_ms
        self.active_ms = engine.monotonic_ms
        if session_id:
            self.id = session_id
        else:
            self.id = engine.next_session_id
            engine.next_session_id += 1
        parser_restart(&self.parser)

    def __del__(self):  # not in __dealloc__, where the keyspace may already be freed
        self.drop_arguments()
        self.drop_pins()

    def __dealloc__(self):
        parser_free(&self.parser)
        buf_free(&self.inbuf)

    # ---------------------------------------------------------------------------------------- driving

    def feed(self, data not None):
        """Processes bytes (any buffer object) as if a client had sent them, and returns the replies.

        This is the entry point for tests and the simulator. As in the pump, input is parsed in place if nothing is buffered. An
        incomplete command is copied and kept until the rest arrives.
        """
        cdef Py_buffer view
        cdef Py_ssize_t taken = 0
        cdef bint buffered = self.in_at != self.inbuf.used_bytes
        require_open()
        PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
        try:
            self.input_bytes += view.len
            replies = b""
            if not buffered:
                while True:
                    taken += self.process(<const uint8_t *> view.buf + taken, view.len - taken, 1 << 30)
                    replies += self.take_output()
                    if not self.more:
                        break
            self.keep(<const uint8_t *> view.buf + taken, view.len - taken)
        finally:
            PyBuffer_Release(&view)
        self.more = buffered
        while self.more:
            self.run_buffered(1 << 30)
            replies += self.take_output()
        while self.engine.observer.due:
            self.engine.observer.end_turn()
            replies += self.take_output()
        return replies

    cdef int run_buffered(self, int command_budget) except -1:
        """Executes what waits in inbuf."""
        cdef Py_ssize_t consumed
        if self.in_at >= self.inbuf.used_bytes:
            self.more = False
            return 0
        consumed = self.process(
            self.inbuf.data + self.in_at, self.inbuf.used_bytes - self.in_at, command_budget
        )
        self.in_at += consumed
        if self.in_at == self.inbuf.used_bytes:
            self.in_at = 0
            self.inbuf.used_bytes = 0
            if self.inbuf.cap_bytes > KEPT_INPUT_BYTES:
                _free_input(self)
        elif self.in_at > 64 * 1024 and self.in_at * 2 > self.inbuf.used_bytes:
            # Compact only when half is consumed. Compacting on every turn would be quadratic for a long pipeline.
            buf_drop_front(&self.inbuf, self.in_at)
            self.in_at = 0
        return self.keep_argument()

    # --- large arguments -------------------------------------------------------------------------------

    cdef int keep(self, const uint8_t *data, Py_ssize_t len_bytes) except -1:
        cdef uint8_t *at
        cdef Py_ssize_t room, head_bytes
        cdef bint to_its_end
        while self.parser.arriving != NULL and len_bytes > 0:
            self.argument_room(&at, &room, &to_its_end)
            room = min(room, len_bytes)
            memcpy(at, data, <size_t> room)
            self.argument_received(room)
            data += room
            len_bytes -= room
        if self.in_at == self.inbuf.used_bytes and self._has_argument(len_bytes):
            head_bytes = self.parser.at_bytes
            buf_append(&self.inbuf, data, head_bytes)
            return self._begin_argument(data + head_bytes, len_bytes - head_bytes)
        return buf_append(&self.inbuf, data, len_bytes)

    # Whether the first `len_bytes` of the input end inside a large argument that should now get its own block.
    cdef bint _has_argument(self, Py_ssize_t len_bytes) noexcept:
        return (
            self.parser.bulk_len >= VALUE_BYTES_MIN
            and self.parser.arriving == NULL
            and self.parser.arrived_next != self.parser.argc
            and not self.apply_stream
            and not self.closing
            and not progress.halted  # the block comes from the heap of the keys
            and ARGUMENT_BYTES_MIN <= len_bytes - self.parser.at_bytes < self.parser.bulk_len
        )

    cdef int keep_argument(self) except -1:
        cdef Py_ssize_t have_bytes = self.inbuf.used_bytes - self.in_at
        cdef Py_ssize_t part_bytes
        if not self._has_argument(have_bytes):
            return 0
        part_bytes = have_bytes - self.parser.at_bytes
        self.inbuf.used_bytes -= part_bytes
        return self._begin_argument(self.inbuf.data + self.inbuf.used_bytes, part_bytes)

    cdef int _begin_argument(self, const uint8_t *data, Py_ssize_t len_bytes) except -1:
        # The announced length is untrusted. Allocate twice what has arrived, or as much as the connection has sent in total. The
        # latter saves clients that keep storing large values from the copies of a growing block.
        cdef Py_ssize_t trusted_bytes = self.input_bytes if self.parser.bulk_len < MAPPED_BYTES_MIN else 0
        cdef size_t room = <size_t> min(self.parser.bulk_len, max(len_bytes * 2, trusted_bytes))
        cdef Value *value = value_new(&self.keyspace.store.values, room, <size_t> self.parser.bulk_len)
        if value == NULL:
            raise MemoryError(f"no memory for an argument of {room} bytes")
        memcpy(value_bytes(value), data, <size_t> len_bytes)
        value.len_bytes = <size_t> len_bytes
        self.parser.arriving = value
        return 0

    cdef int argument_room(self, uint8_t **at, Py_ssize_t *room_bytes, bint *to_its_end) except -1:
        cdef Value *value = self.parser.arriving
        cdef Value *moved
        cdef size_t whole = <size_t> self.parser.bulk_len
        cdef size_t room
        if value.len_bytes == value.room_bytes:
            room = min(whole, value.len_bytes * 2)
            moved = value_resize(&self.keyspace.store.values, value, room, whole)
            if moved == NULL:
                raise MemoryError(f"no memory for an argument of {room} bytes")
            self.parser.arriving = value = moved
        room = min(value.room_bytes, whole)
        at[0] = value_bytes(value) + value.len_bytes
        room_bytes[0] = <Py_ssize_t> (room - value.len_bytes)
        to_its_end[0] = room == whole
        return 0

    cdef int argument_received(self, Py_ssize_t len_bytes) except -1:
        self.parser.arriving.len_bytes += <size_t> len_bytes
        if self.parser.arriving.len_bytes == <size_t> self.parser.bulk_len:
            parser_arrived(&self.parser)
        return 0

    cdef Py_ssize_t waiting_bytes(self) noexcept:
        return self.inbuf.used_bytes - self.in_at + _arrived_bytes(&self.parser)

    cdef Py_ssize_t forwarding_bytes(self) noexcept:
        return 0

    cdef int drop_arguments(self) noexcept:
        if self.parser.arrived.used_bytes > 0 or self.parser.arriving != NULL:
            parser_drop_arrived(&self.parser, &self.keyspace.store.values)
        return 0

    cdef Value *argument_value(self, int index) noexcept:
        cdef Arrived *item = <Arrived *> self.parser.arrived.data
        cdef Arrived *end = <Arrived *> (self.parser.arrived.data + self.parser.arrived.used_bytes)
        while item != end:
            if value_bytes(item.value) == self.argv[index].at:
                return NULL if item.value.stored else item.value
            item += 1
        return NULL

    cdef Py_ssize_t process(self, const uint8_t *data, Py_ssize_t len_bytes, int command_budget) except -1:
        """Executes the complete commands at the front of `data`, in order, and returns the number of bytes consumed.

        Stops early and sets `more` when the budget or the time slice is spent, or the client has 4 MiB of unread replies. Stops
        without setting `more` when the session is blocked, stalled or closing.
        """
        cdef Py_ssize_t consumed = 0
        cdef Py_ssize_t before
        self.input_at = data
        self.more = False
        while True:
            before, self.call_mark = consumed, self.out.used_bytes
            try:
                self._process(data, len_bytes, &consumed, command_budget)
                if self.apply_stream and self.applied.promptly and not self.applied.when_synced:
                    if not self.closing and self.applied.offset != self.applied.acknowledged:
                        self._write_acknowledgement()
                return consumed
            except Exception as error:
                # A compiled command raised (a bug, or no memory). `consumed` already includes that command. One try block covers
                # the whole pipeline, instead of one around each call.
                if self.apply_stream:
                    self.closing = True
                    self.applied.broke(self, error)
                self.broke(error)
                self.mute(self.call_mark)
                if self.transaction is not None:  # the command is not queued
                    self.transaction.broken = True
                if consumed != before:
                    self.drop_arguments()
                parser_restart(&self.parser)
                if consumed == before:  # the parser raised, and the same bytes would make it raise again
                    self.closing = True
                    self.close_reason = "an internal error: the log has the details"
                    return consumed

    cdef int _process(
        self, const uint8_t *data, Py_ssize_t len_bytes, Py_ssize_t *consumed_bytes, int command_budget
    ) except -1:
        """Works in batches: parses up to 32 commands, prefetches their keys, and runs them.

        A lookup has three dependent cache misses: table, bucket, entry. Prefetching overlaps the misses of a batch.
        """
        cdef Parsed batch[BATCH_COMMANDS]
        cdef Parsed *item
        cdef Parser *parser = &self.parser
        cdef const ParserLimits *limits
        cdef Py_ssize_t at
        cdef int most
        cdef int count
        cdef int outcome
        cdef bint typed
        cdef bint finished
        while consumed_bytes[0] < len_bytes:
            if self.closing or self.blocked or self.stalled:
                break
            if command_budget <= 0 or self.out.used_bytes - self.out_sent + self.pinned_bytes > OUTPUT_PAUSE_BYTES:
                self.more = True
                break
            at = consumed_bytes[0]
            count = 0
            outcome = PARSE_MORE
            limits = &self.engine.limits
            most = BATCH_COMMANDS
            if self.apply_stream:
                limits = &STREAM_LIMITS
            elif must_log_in(self):
                limits = &unauthenticated_limits
                most = 1  # the first command may be AUTH, which raises the limits for the following ones
            while count < most and at < len_bytes:
                outcome = parser_step(parser, span_of(data + at, len_bytes - at), limits)
                if outcome == PARSE_MORE or outcome == PARSE_BROKEN:
                    break
                item = &batch[count]
                count += 1
                item.start_bytes = at
                item.len_bytes = parser.at_bytes
                item.argv_base = parser.argv_base
                item.argc = <int> parser.argc
                at += parser.at_bytes
                parser.argv_base += parser.argc
                typed = parser.unquoted.used_bytes > 0
                parser_reset(parser)
                if typed or parser.argv_base > BATCH_ARGUMENTS:
                    break  # the next inline command would overwrite this one's words
            finished = self._run_batch(batch, count, consumed_bytes, &command_budget)
            if self.engine.timed_count:
                self.timed(False)
            if not finished:
                parser_restart(parser)  # what was parsed ahead is parsed again later
                break
            if outcome == PARSE_BROKEN:
                if limits == &unauthenticated_limits:
                    _find_fault(parser, span_of(data + at, len_bytes - at), &self.engine.limits)
                if not self.closing and not self.blocked:  # a blocked session reports the error after it resumes
                    self._protocol_error()
                parser_restart(parser)
                break
            parser_rebase(parser)
            if outcome == PARSE_MORE:
                break
        return 0

    cdef int _run_batch(
        self, Parsed *batch, int count, Py_ssize_t *consumed_bytes, int *command_budget
    ) except -1:
        """Locates the keys of parsed commands, and runs those in order. Returns 0 when it had to stop before the last of them."""
        cdef int index
        cdef Parsed *item
        cdef void *command  # borrowed, which saves counting a reference for each request
        cdef const uint8_t *raw
        cdef bint has_modes = True
        cdef KeyPrefix prefix = self.key_prefix  # a command of the batch may change the session's
        cdef PrefixedKeys prefixed

        prefixed.commands = 0
        if prefix is not None and self.engine.renamed is None:
            prefix_batch(self, batch, count, &prefixed)
        _locate_batch(self, batch, count)
        if prefix is not None:
            forget_unprefixed(batch, count, &prefixed)
        if count > 1:
            _prefetch_batch(self, batch, count)

        self.engine.timed_count = 0
        if self.engine.tick_source != NULL:
            self.engine.ticks_mark = self.engine.tick_source()
        for index in range(count):
            item = &batch[index]
            if self.engine.waiters.due:
                _serve_waiters(self, command_budget)
                has_modes = True
            if self.closing or self.blocked or self.stalled:
                return 0
            if command_budget[0] <= 0 or self.out.used_bytes - self.out_sent + self.pinned_bytes > OUTPUT_PAUSE_BYTES:
                self.more = True
                return 0
            consumed_bytes[0] = item.start_bytes + item.len_bytes  # also when it raises
            self.call_mark = self.out.used_bytes  # its checks may raise too
            self.argv = self.parser.argv + item.argv_base
            self.argc = item.argc
            has_modes = item.key_index == 0 or not (<Command> <PyObject *> item.command).brief or (has_modes and _has_modes(self, prefix))
            if has_modes and self.apply_stream:
                if progress.halted and self.wait_for_halt():
                    return _stall(self, batch, index, count, consumed_bytes)
                if self.keyspace.tier is not None and item.command != NULL and self.keyspace.tier.parks(self, <object> item.command):
                    return _stall(self, batch, index, count, consumed_bytes)
                raw = self.input_at + item.start_bytes
                if raw[0] == 35 and self.applied.from_file:  # a comment
                    continue
                if self.applied.collects(self):
                    command_budget[0] -= 1
                    self.applied.collect(self, raw, item.len_bytes)
                    continue
                self.applied.pass_on(self, raw, item.len_bytes)
            if item.argc == 0:
                continue
            command_budget[0] -= 1
            self.first_key = item.key
            self.first_key_index = item.key_index
            if has_modes and self.engine.renamed is not None and self.address:  # the node's own sessions have no address
                item.command = self.find_renamed()
            command = <void *> None if item.command == NULL else item.command
            if has_modes and (prefix is not None or self.key_prefix is not None):
                apply_prefix(self, <Command> command, prefix if is_prefixed(&prefixed, index) else None)
            if _run_request(self, <Command> command, item.len_bytes, has_modes) == STALLED:
                return _stall(self, batch, index, count if self.key_prefix is prefix else 0, consumed_bytes)
            if self.engine.ticks_mark >= self.slice_end_ticks:  # timing the command has read the clock already
                command_budget[0] = 0
        if self.engine.waiters.due:
            _serve_waiters(self, command_budget)
        return 1

    def _protocol_error(self):
        text = (<bytes> self.parser.error).decode("ascii")
        if self.parser.error_byte:
            text = text.replace("%c", chr(self.parser.error_byte))
            self.parser.error_byte = 0
        if not self.apply_stream:
            self._refuse(b"ERR " + text.encode("latin-1"))
        elif self.fd < 0:  # a link reconnects, but a loader would take the rest of its input for applied
            self.applied.failure = text
        self.closing = True
        self.close_reason = text

    # --------------------------------------------------------------------------------------- dispatch

    cdef int dispatch(self, Command command) except -1:
        """Checks and runs the command in argv. `first_key` may hold its first key, located already."""
        return dispatch_command(self, command, True)

    cdef int wait_for_halt(self) except -1:
        if not (self.stalled and self.waits_for_halt):
            self.engine.behind_halt.append(self)
        self.stalled = self.waits_for_halt = True
        return STALLED

    # ASKING applies to one command. If that command is MULTI, it applies until EXEC.
    cdef void _end_asking(self) noexcept:
        if self.transaction is None and not self.running_script_or_multi:
            self.asking = False

    cdef int _refuse(self, bytes text) except -1:
        """Replies with an error for a command that did not run. Inside MULTI, this also aborts the transaction."""
        cdef Py_ssize_t mark = self.out.used_bytes
        self._end_asking()
        fence(self, text)
        if self.apply_stream:  # the primary expects no replies, and would read an error as a command
            return self.applied.refused(self, span_bytes(self.argv[0])[:64].decode("latin-1").lower(), text)
        if self.transaction is not None:
            self.transaction.broken = True
        elif self.tracking is not None and not self.running_script_or_multi:
            self.tracking.set_caching(False)
        # Do not use reply_error_bytes, which would count the failure against the previous command.
        self.count_error(text)
        resp_line(&self.out, 45, span_of(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text)))
        if self.running_script_or_multi:
            return 0
        self.mute(mark)

        # ASK waits like a read. A failover could undo the slot's mark or the key's removal, and so hide a write at the target.
        if self.engine.gate.written > self.engine.gate.committed and text.startswith(b"ASK "):
            if self.out.used_bytes > mark and is_client(self):
                self.hold(mark, self.engine.gate.written, False)
        return 0

    cdef int _reject(self, Command command, bytes text) except -1:
        """Refuses a known command. A refused EXEC discards the transaction."""
        self.close_if_readonly(text)
        command.rejected += 1
        if command.name == "exec":
            self.transaction = None
            self.unwatch()
            if self.engine.calls_observed:  # monitors have seen MULTI, so show them the EXEC too
                self.command = command
                self.engine.observer.ran(self)
            text = b"EXECABORT Transaction discarded because of: " + text.removeprefix(b"ERR ")
        elif command.name == "multi" and self.transaction is None and is_router(self):
            self.transaction = Transaction()  # its client was told OK, so the commands behind it must not run one by one
        return self._refuse(text)

    cdef int route_modes(self) noexcept:
        return Call.route_modes(self) | (ROUTE_SECURE if self.tls != NULL else 0)

    cdef bint may_read_values(self) except -1:
        return True

    # Whether commands are still queued. They are not once EXEC is certain to fail.
    cdef bint _queues(self) except -1:
        return not self.transaction.broken and (self.watching is None or not self.watching.broken)

    # -------------------------------------------------------------------------------------- transactions

    def begin_transaction(self):
        if self.transaction is not None:
            raise CommandError("ERR MULTI calls can not be nested")
        self.transaction = Transaction()

    def discard_transaction(self):
        if self.transaction is None:
            raise CommandError("ERR DISCARD without MULTI")
        self.transaction = None
        self.unwatch()

    def watch(self, list keys):
        if self.transaction is not None:
            raise CommandError("ERR WATCH inside MULTI is not allowed")
        if self.watching is None:
            self.watching = Watch(self.engine)
        if len(self.watching) + len(keys) > UNCHECKED_ARGUMENTS:  # one EXEC or disconnect frees them all
            refusal = size_refusal(self.engine.context, self.command.spec, 1 + len(self.watching) + len(keys), 0)
            if refusal is not None:
                raise CommandError(refusal)
        for key in keys:
            checkpoint_quietly(8 * LOOKUP_WORK)
            self.watching.add(self.database, key)

    def unwatch(self):
        watching = self.watching
        self.watching = None
        if watching is not None:
            (<Watch> watching).forget()

    @property
    def watch_broken(self):
        """A watched key has changed: EXEC will do nothing."""
        return self.watching is not None and self.watching.voids()

    def execute_transaction(self):
        """EXEC: runs what was queued and returns NO_REPLY (the replies are written)."""
        cdef Transaction transaction = self.transaction
        cdef bint watch_broken = self.watch_broken
        if transaction is None:
            raise CommandError("ERR EXEC without MULTI")
        self.transaction = None
        self.unwatch()
        if transaction.broken:
            raise CommandError("EXECABORT Transaction discarded because of previous errors.")
        if watch_broken:
            return NULL_ARRAY
        transaction.run(self)
        return NO_REPLY

    @property
    def secure(self):
        """Whether the connection uses TLS."""
        return self.tls != NULL

    @property
    def in_transaction(self):
        return self.transaction is not None

    @property
    def queued_count(self):
        """Commands queued since MULTI; -1 outside of one (the `multi` field of CLIENT LIST)."""
        return -1 if self.transaction is None else len(self.transaction.queued)

    @property
    def queued_bytes(self):
        return 0 if self.transaction is None else self.transaction.queued_bytes

    @property
    def watching_count(self):
        return 0 if self.watching is None else len(self.watching)

    # ------------------------------------------------------------------------------------------- control
    def close_after_reply(self, str reason=""):
        """Ends the connection once the replies written so far are sent."""
        self.closing = True
        if reason and not self.close_reason:
            self.close_reason = reason
        if self.waker is not None:
            self.waker(self)

    def resume(self):
        """Retries the stalled command, because its pause may have ended."""
        self.stalled = self.waits_for_halt = False
        if self.waker is not None:
            self.waker(self)

    def write(self, bytes data not None):
        """Sends bytes to the client as they are (the replication protocol's lines and snapshots)."""
        require_open()
        buf_append(&self.out, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        if self.waker is not None:
            self.waker(self)

    def start_feed(self, uint64_t offset):
        """Makes this the link of a replica: the pump sends the effects stream from `offset` on.

        Raises:
            ValueError: the ring no longer holds that offset.
        """
        require_open()
        if not self.engine.effects.has(offset):
            raise ValueError(
                f"offset {offset} is not in the backlog ({self.engine.effects.start}-{self.engine.effects.offset})"
            )
        self.kind = SessionKind.REPLICA
        self.is_feed = True
        self.feed_offset = offset
        if offset < self.engine.effects.needed[READER_FEEDS]:  # until the pump's next turn counts all feeds
            self.engine.effects.keep(READER_FEEDS, offset)
        if self.waker is not None:
            self.waker(self)

    def start_applying(self, uint64_t offset, bint from_file=False):
        """Makes this the link to our primary. Its commands are applied without replies, and counted from `offset`.

        Args:
            from_file: the stream is the AOF of an earlier run, which may have comments between the commands.
        """
        require_open()
        self.applied = Applied(offset)
        self.applied.from_file = from_file
        make_source(self)

    @property
    def applied_offset(self):
        """The offset applied from our primary's stream; 0 on other connections."""
        return 0 if self.applied is None else self.applied.offset

    @property
    def applied_failure(self):
        """Why our primary's stream stopped and a full sync is needed; otherwise empty."""
        return "" if self.applied is None else self.applied.failure

    @property
    def acks_promptly(self):
        """Whether we acknowledge every applied batch to our primary."""
        return self.applied is not None and self.applied.promptly

    @acks_promptly.setter
    def acks_promptly(self, bint promptly):
        self.applied.promptly = promptly

    def acknowledge(self):
        """Sends our offset to the primary. Sends nothing if a command could not be applied."""
        require_open()
        if self.applied.failure:
            return
        self._write_acknowledgement()
        if self.waker is not None:
            self.waker(self)

    cdef int _write_acknowledgement(self) except -1:
        cdef uint8_t digits[24]
        cdef Py_ssize_t digits_bytes = int64_to_bytes(<int64_t> self.applied.offset, digits)
        if self.applied.synced >= 0:
            buf_append(&self.out, b"*5\r\n", 4)
        else:
            buf_append(&self.out, b"*3\r\n", 4)
        buf_append(&self.out, b"$8\r\nREPLCONF\r\n$3\r\nACK\r\n", 23)
        self.applied.acknowledged = self.applied.offset
        resp_bulk(&self.out, span_of(digits, digits_bytes))
        if self.applied.synced >= 0:
            buf_append(&self.out, b"$4\r\nFACK\r\n", 10)
            resp_bulk(&self.out, span_of(digits, int64_to_bytes(self.applied.synced, digits)))
        return 0

    def note_synced(self, int64_t offset, bint wait):
        """On the link to our primary, records the offset up to which our AOF is on disk; -1: no such AOF.

        Args:
            wait: the primary relies on our disk, so acknowledge each batch as soon as it is synced.
        """
        if self.applied is None or self.applied.failure:
            return
        self.applied.when_synced = wait
        if offset == self.applied.synced:
            return
        self.applied.synced = offset
        if wait and self.applied.promptly and not self.closing:
            self.acknowledge()

    # ------------------------------------------------------------------------------------------- messages

    cdef int push(self, Span message) except -1:
        cdef Py_ssize_t limit = self.engine.push_limit_bytes
        cdef Py_ssize_t unread = self.out.used_bytes - self.out_sent + self.pinned_bytes + self.postponed_bytes
        if self.closing:
            return 0
        self.pushed_bytes += message.len_bytes
        # Both sizes must exceed the limit, so that a client reading a long reply does not count as a slow subscriber.
        if self.flooded or (limit > 0 and unread > limit and self.pushed_bytes > limit):
            self.flooded = True
        elif not self.no_evict and not self.engine.has_room_to_push(message.len_bytes):
            self.flooded = self.evicted = True
        elif self.changes_mark != NOTHING_RUNS or self.running_script_or_multi or self.postponed_bytes > 0:
            self.postponed_bytes += message.len_bytes
            self.engine.observer.postpone(self, span_bytes(message))
            self.engine.waiters.due = True  # makes the engine deliver it before any client's next command
            return 0
        else:
            buf_append(&self.out, message.at, message.len_bytes)
        if not self.in_ready and not self.in_unsent and self.waker is not None:
            self.waker(self)
        return 0

    def reset(self):
        """RESET: restores the state of a new connection, but keeps the id."""
        self.transaction = None
        self.unwatch()
        self.engine.observer.forget(self)
        self.resp = 2
        self.database = 0
        self.key_prefix = self.proxy_layout = None
        self.user = self.engine.default_user
        self.authenticated = self.user.open
        self.name = b""
        self.asking = False
        self.readonly_mode = False
        if self.reply_mode == REPLIES_OFF:  # a pending CLIENT REPLY SKIP still applies to RESET's own reply
            self.reply_mode = REPLIES_ON
        self.no_evict = False
        self.no_touch = False
        self.import_source = False

    @property
    def query_buffered_bytes(self):
        return self.waiting_bytes()

    @property
    def query_capacity_bytes(self):
        return self.inbuf.cap_bytes + _arrived_bytes(&self.parser)

    @property
    def argument_bytes(self):
        return self.parser.argv_bytes


# After a large request. Its list of arguments can be as large as its text, and a router's or replica's connection stays for good.
cdef void _free_input(Session session) noexcept:
    buf_free(&session.inbuf)
    if session.parser.expected < 0 and session.parser.argv_base == 0 and session.parser.arrived.used_bytes == 0:
        parser_free(&session.parser)
        session.argv, session.argc = NULL, 0
