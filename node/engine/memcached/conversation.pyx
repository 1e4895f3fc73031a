"""The session for memcached's text protocol: parses requests and writes replies.

    get <key>+ CRLF                                         VALUE <key> <flags> <bytes> CRLF <value> CRLF ... END CRLF
    set <key> <flags> <exptime> <bytes> [noreply] CRLF      STORED CRLF
    <value> CRLF

It differs from a Redis client's session only in the protocol. The same pump reads its input, and each request passes the same checks
and reaches the same listeners (Session.dispatch). For that, each verb counts as a Redis command and needs that command's permissions.

As for Redis clients, up to sixteen pipelined requests are parsed before the first one runs, and their keys are prefetched
together. A large value is received directly into the block that the key will own.

Bad input gets exactly memcached's replies, because clients compare them. Also as in memcached, a value that follows an invalid
line is read as the next request, because its length is unknown.

A connection that begins with a binary request is read and answered by binary.pyx.

Source: https://github.com/memcached/memcached/blob/master/doc/protocol.txt
"""

import logging

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.stdlib cimport realloc
from libc.string cimport memchr, memset, strlen

from node.engine.data.entries cimport prefetch_step
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.memcached.metered cimport count_if_error, request_must_wait
from node.engine.memcached.words cimport KEY_BYTES_MAX, word_is, word_to_int32, word_to_uint32, word_to_uint64
from node.engine.memory.buf cimport buf_append
from node.engine.memory.checkpoints cimport LOOKUP_WORK, begin_work, checkpoint, end_work, progress
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.value cimport value_bytes
from node.engine.requests.authorization cimport UNAUTHENTICATED_BYTES_MAX, disabled, must_log_in
from node.engine.requests.held cimport Hold
from node.engine.requests.rate_limits cimport note_taken
from node.engine.requests.resp cimport Arrived, parser_drop_arrived, parser_restart
from node.engine.requests.session cimport OUTPUT_PAUSE_BYTES

from node.engine.requests.authorization import forbids_like

log = logging.getLogger("grapevine.node")

cdef enum:
    LINE_BYTES_MAX = 2048  # for all commands except get and gets
    LEADING_BLANKS_MAX = 100
    HEADER_BYTES = 48  # memcached's overhead per item, which counts towards item-size-max
    RELATIVE_S_MAX = 60 * 60 * 24 * 30  # a larger exptime is a Unix timestamp

cdef const char *ERROR = b"ERROR"
cdef const char *BAD_FORMAT = b"CLIENT_ERROR bad command line format"
cdef const char *TOO_LARGE = b"SERVER_ERROR object too large for cache"
cdef bytes NO_ROOM = b"SERVER_ERROR out of memory storing object"


cdef int _run_verb(MemcachedSession s) except -1:
    return (<verb_fn> s.shared.functions[function_index(s)])(s)


# Starts to read the cold values that the rest of a pipeline asks for.
cdef int _read_ahead(MemcachedSession s, Request *requests, int count) except -1:
    cdef int index
    cdef Key key
    for index in range(count):
        if requests[index].verb == VERB_GET or requests[index].verb == VERB_GETS or requests[index].verb == VERB_META_GET:
            if requests[index].argc > 1:
                key = s.keyspace.locate(s.parser.argv[requests[index].argv_base + 1])
                s.keyspace.tier.read_ahead(s.database, &key, None)
    return 0


cdef bytes memcached_error_text(bytes text):
    """Converts a Redis error to memcached's wording."""
    return NO_ROOM if text.startswith(b"OOM ") else b"SERVER_ERROR " + text.removeprefix(b"ERR ")


cdef class Memcached:
    """The state that a process's memcached clients share. It is also the `protocol` of their listener (Connections.listen)."""

    def __init__(self, Engine engine not None, dict counts_as not None, *, bytes version not None):
        """
        Args:
            counts_as: maps each verb (its `Verb` name in lower case, without the prefix) to the spec of the Redis command that it
                counts as. The spec's handler is not used.
            version: the version that `version` and `stats` report.
        """
        cdef Command command
        self.engine = engine
        self.version = version
        self.item_size_max = 1 << 20
        self._commands = []
        for verb, spec in counts_as.items():
            registry = Registry()  # one per verb: two specs with the same name may have different key positions
            registry.add_compiled(spec.name.encode("ascii"), <void *> _run_verb)
            registry.add(spec)
            command = registry.get(spec.name)
            self._commands.append(command)
            self.commands[<int> VERBS[verb]] = <void *> <PyObject *> command

    def __call__(self, Engine engine not None, *, str address="", str local_address=""):
        self.counters.connections += 1
        session = MemcachedSession(engine, address=address, local_address=local_address)
        (<MemcachedSession> session).shared = self
        return session

    def refusal(self, bytes text not None):
        if b"max number of clients" in text:
            return b"ERROR Too many open connections\r\n"
        return b"SERVER_ERROR " + text.removeprefix(b"-")

    cdef int answer(self, Verb verb, void *function) except -1:
        self.functions[<int> verb] = function
        return 0

    cdef int answer_binary(self, Verb verb, void *function) except -1:
        self.functions[VERB_COUNT + <int> verb] = function
        return 0

    cdef bint is_too_large(self, Py_ssize_t key_bytes, uint32_t client_flags, Py_ssize_t len_bytes) noexcept:
        return HEADER_BYTES + 8 + key_bytes + 1 + (4 if client_flags else 0) + len_bytes + 2 > self.item_size_max

    def tick(self):
        """Runs a delayed flush_all if it is due, as the user who asked for it. Call it periodically."""
        cdef MemcachedSession session
        if 0 < self.flush_due_ms <= self.engine.keyspace.now_ms and not progress.halted:
            session = self(self.engine)
            self.counters.connections -= 1
            session.user = self.flush_user
            session.authenticated = True
            if session.flush() != STALLED and self.flush_due_ms != 0:
                self.flush_due_ms = 0
                log.warning("a delayed flush_all was refused: %r", span_bytes(span_of(session.out.data, session.out.used_bytes)))

    def statistics(self):
        """Counters since the start or the last reset, by memcached's names."""
        return self.counters

    def reset_statistics(self):
        memset(&self.counters, 0, sizeof(Statistics))


VERBS = {
    "get": VERB_GET, "gets": VERB_GETS, "gat": VERB_GAT, "gats": VERB_GATS, "set": VERB_SET, "add": VERB_ADD,
    "replace": VERB_REPLACE, "append": VERB_APPEND, "prepend": VERB_PREPEND, "cas": VERB_CAS, "incr": VERB_INCR,
    "decr": VERB_DECR, "touch": VERB_TOUCH, "delete": VERB_DELETE, "meta_get": VERB_META_GET,
    "meta_change": VERB_META_CHANGE, "meta_set": VERB_META_SET, "meta_delete": VERB_META_DELETE,
    "meta_arithmetic": VERB_META_ARITHMETIC, "meta_debug": VERB_META_DEBUG, "flush_all": VERB_FLUSH_ALL, "ask": VERB_ASK,
    "list": VERB_LIST,
}


cdef class MemcachedSession(Session):
    # ------------------------------------------------------------------------------------------- answering

    cdef int write_line(self, const char *text) except -1:
        buf_append(&self.out, text, <Py_ssize_t> strlen(text))
        return buf_append(&self.out, b"\r\n", 2)

    cdef int write_either(self, bytes text) except -1:
        if self.protocol == BINARY:
            return (<translate_fn> self.shared.translate)(&self.out, self.header, text)
        buf_append(&self.out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
        return buf_append(&self.out, b"\r\n", 2)

    cdef int write_error(self, bytes text) except -1:
        self.engine.count_error(text.split(b" ", 1)[0])
        if text is NO_ROOM:
            self.shared.counters.store_no_memory += 1
            self.engine.event_counts["memcached_refusals"] += 1  # for the forecast: `stats reset` must not clear it
        return self.write_either(text)

    def end_held(self, bytes wrote_text not None, bytes read_text not None):
        """Drops the replies from the first held one on, and closes: memcached has no reply for an unknown outcome."""
        cdef Py_ssize_t sendable_bytes = self.sendable_bytes()
        ended = self.held_count
        if ended:
            self.rewind(sendable_bytes)
            self.holds.used_bytes = self.hold_at = 0
            self.queued_at = 0
            self.closing = True
            self.close_reason = wrote_text.decode("utf-8", "replace")
        return ended

    cdef int dispatch(self, Command command) except -1:
        cdef bytes refusal
        if self.engine.renamed is not None:
            refusal = disabled(self, command)
            if refusal is not None:
                return self._reject(command, refusal)
        return Session.dispatch(self, command)

    # Errors from the checks before a command, and from a failed command, are converted to memcached's wording.

    cdef int _refuse(self, bytes text) except -1:
        return self.write_error(memcached_error_text(text))

    cdef int reply_error_bytes(self, bytes text) except -1:
        return self.write_error(memcached_error_text(text))

    # --------------------------------------------------------------------------------------------- reading

    cdef int _process(
        self, const uint8_t *data, Py_ssize_t len_bytes, Py_ssize_t *consumed_bytes, int command_budget
    ) except -1:
        cdef Request batch[BATCH_REQUESTS]
        cdef Request *request
        cdef Py_ssize_t at, taken, scanned
        cdef int count, outcome, index, step
        if self.shared.flush_due_ms != 0:
            self.shared.tick()
        while consumed_bytes[0] < len_bytes:
            if self.closing or self.blocked or self.stalled:
                break
            if command_budget <= 0 or self.out.used_bytes - self.out_sent + self.pinned_bytes > OUTPUT_PAUSE_BYTES:
                self.more = True
                break
            if self.swallow_bytes > 0:
                taken = min(self.swallow_bytes, len_bytes - consumed_bytes[0])
                self.swallow_bytes -= taken
                consumed_bytes[0] += taken
                continue
            at = consumed_bytes[0]
            count = 0
            outcome = FRAME_MORE
            self.parser.argv_base = 0
            while count < BATCH_REQUESTS and at < len_bytes:
                request = &batch[count]
                outcome = self.frame(span_of(data + at, len_bytes - at), request)
                if outcome != FRAME_DONE:
                    break
                request.start_bytes = at
                at += request.len_bytes
                self.parser.argv_base += request.argc
                count += 1
                if request.swallow_bytes > 0 or must_log_in(self):  # a login raises the limits for the following requests
                    break
            if count > 1:
                for step in range(3):
                    for index in range(count):
                        if batch[index].located:
                            prefetch_step(self.keyspace.databases[self.database], &batch[index].key, step)
            self.engine.timed_count = 0
            if self.engine.tick_source != NULL:
                self.engine.ticks_mark = self.engine.tick_source()
            scanned = self.scanned_bytes
            self.scanned_bytes = 0
            index = self.run_requests(batch, count, consumed_bytes, &command_budget)
            if self.engine.timed_count:
                self.timed(False)
            if index < count:  # the requests that did not run are parsed again later
                parser_restart(&self.parser)
                break
            self.scanned_bytes = scanned
            if outcome == FRAME_BROKEN:
                self.closing = True
                self.close_reason = "it does not speak memcached's protocol"
                break
            if outcome == FRAME_MORE:
                break
        return 0

    cdef int frame(self, Span input, Request *request) except -1:
        """Finds one request at the front of the input."""
        cdef Py_ssize_t scanned = self.scanned_bytes
        cdef const uint8_t *feed
        cdef Py_ssize_t line_bytes, end, index = 0, start
        cdef Span *words
        self.scanned_bytes = 0
        self.parser.bulk_len = -1
        self.parser.at_bytes = 0
        self.parser.argc = 0
        if self.protocol == UNDECIDED:
            self.protocol = BINARY if input.at[0] == BINARY_REQUEST else TEXT
        if self.protocol == BINARY:
            return (<frame_fn> self.shared.frame_binary)(self, input, request)
        if input.at[0] == BINARY_REQUEST:
            return FRAME_BROKEN
        feed = <const uint8_t *> memchr(input.at + scanned, 10, <size_t> (input.len_bytes - scanned))
        if feed == NULL:
            if input.len_bytes > UNAUTHENTICATED_BYTES_MAX and must_log_in(self):
                return FRAME_BROKEN
            if input.len_bytes > LINE_BYTES_MAX:
                while index < LEADING_BLANKS_MAX and input.at[index] == 32:
                    index += 1
                if not word_is(span_of(input.at + index, 4), b"get ", 4) and not word_is(span_of(input.at + index, 5), b"gets ", 5):
                    return FRAME_BROKEN
            self.scanned_bytes = input.len_bytes
            return FRAME_MORE
        line_bytes = feed - input.at + 1
        end = line_bytes - 1
        if end > 1 and input.at[end - 1] == 13:
            end -= 1
        words = self.begin_request(request, end // 2 + 2)
        while index < end:
            if input.at[index] == 32:
                index += 1
                continue
            start = index
            while index < end and input.at[index] != 32:
                index += 1
            words[request.argc] = Span(input.at + start, index - start)
            request.argc += 1
        request.len_bytes = line_bytes
        self.frame_words(request)
        if request.has_value:
            return self.frame_value(input, line_bytes, request)
        return FRAME_DONE

    cdef Span *begin_request(self, Request *request, Py_ssize_t words_max) except NULL:
        cdef Py_ssize_t most = self.parser.argv_base + words_max
        cdef Span *words
        if most > self.parser.argv_cap:
            words = <Span *> realloc(self.parser.argv, <size_t> (most + 64) * sizeof(Span))
            if words == NULL:
                raise MemoryError("no memory for the words of a request")
            self.parser.argv = words
            self.parser.argv_cap = most + 64
        request.argc = 0
        request.argv_base = self.parser.argv_base
        request.quiet = False
        request.has_value = False
        request.bad_value = False
        request.located = False
        request.refusal = NULL
        request.swallow_bytes = 0
        return self.parser.argv + self.parser.argv_base

    cdef bint is_too_large(self, Py_ssize_t key_bytes, uint32_t client_flags, Py_ssize_t len_bytes) noexcept:
        if len_bytes > UNAUTHENTICATED_BYTES_MAX and must_log_in(self):
            return True
        return self.shared.is_too_large(key_bytes, client_flags, len_bytes)

    cdef int refuse_line(self, Request *request, const char *text) noexcept:
        request.verb = VERB_REFUSED
        request.has_value = False
        request.refusal = text
        return 0

    cdef int frame_words(self, Request *request) except -1:
        """Parses the words of the line. The checks run in memcached's order, so that the same error is reported."""
        cdef Span *words = self.parser.argv + request.argv_base
        cdef int argc = request.argc
        cdef int index
        cdef int key_at = 1
        cdef int64_t announced_value_bytes = 0
        cdef Verb verb
        if argc == 0 or words[0].len_bytes < 2:
            return self.refuse_line(request, ERROR)
        verb = _verb_of(words[0])
        request.verb = verb
        if verb == VERB_GET or verb == VERB_GETS:
            if argc < 2:
                return self.refuse_line(request, ERROR)
            for index in range(1, argc):
                if words[index].len_bytes > KEY_BYTES_MAX:
                    return self.refuse_line(request, BAD_FORMAT)
        elif VERB_SET <= verb <= VERB_CAS:
            index = 6 if verb == VERB_CAS else 5
            if argc != index and argc != index + 1:
                return self.refuse_line(request, ERROR)
            request.quiet = word_is(words[argc - 1], b"noreply", 7)
            if (
                words[1].len_bytes > KEY_BYTES_MAX
                or not word_to_uint32(words[2], &request.client_flags)
                or not word_to_int32(words[3], &request.exptime)
                or not word_to_int32(words[4], &announced_value_bytes)
                or (verb == VERB_CAS and not word_to_uint64(words[5], &request.number))
                or announced_value_bytes < 0
                or announced_value_bytes > 0x7FFFFFFF - 2
            ):
                return self.refuse_line(request, BAD_FORMAT)
            request.argc = index
            request.has_value = True
            self.parser.bulk_len = <Py_ssize_t> announced_value_bytes
        elif verb == VERB_GAT or verb == VERB_GATS:
            if argc < 2:
                return self.refuse_line(request, ERROR)
            if not word_to_int32(words[1], &request.exptime):
                return self.refuse_line(request, b"CLIENT_ERROR invalid exptime argument")
            for index in range(2, argc):
                if words[index].len_bytes > KEY_BYTES_MAX:
                    return self.refuse_line(request, BAD_FORMAT)
            if argc == 2:  # no key is given, so the reply is just END
                return 0
            key_at = 2
        elif verb == VERB_DELETE:
            if argc < 2 or argc > 4:
                return self.refuse_line(request, ERROR)
            if argc > 2:
                request.quiet = word_is(words[argc - 1], b"noreply", 7)
                index = 1 if word_is(words[2], b"0", 1) else 0  # the obsolete hold time; only 0 is accepted
                if argc - 2 != index + (1 if request.quiet else 0):
                    return self.refuse_line(request, b"CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]")
            if words[1].len_bytes > KEY_BYTES_MAX:
                return self.refuse_line(request, BAD_FORMAT)
        elif verb == VERB_INCR or verb == VERB_DECR or verb == VERB_TOUCH:
            if argc != 3 and argc != 4:
                return self.refuse_line(request, ERROR)
            request.quiet = word_is(words[argc - 1], b"noreply", 7)
            if words[1].len_bytes > KEY_BYTES_MAX:
                return self.refuse_line(request, BAD_FORMAT)
            if verb == VERB_TOUCH:
                if not word_to_int32(words[2], &request.exptime):
                    return self.refuse_line(request, b"CLIENT_ERROR invalid exptime argument")
            elif not word_to_uint64(words[2], &request.number):
                return self.refuse_line(request, b"CLIENT_ERROR invalid numeric delta argument")
        elif VERB_META_GET <= verb <= VERB_META_DEBUG:
            if argc < 2:
                return self.refuse_line(request, BAD_FORMAT if verb == VERB_META_DEBUG else ERROR)
            if words[1].len_bytes > KEY_BYTES_MAX:
                return self.refuse_line(request, BAD_FORMAT)
            if verb == VERB_META_SET:
                if argc < 3 or not word_to_int32(words[2], &announced_value_bytes) or not 0 <= announced_value_bytes <= 0x7FFFFFFF - 2:
                    return self.refuse_line(request, BAD_FORMAT)
                request.has_value = True
                self.parser.bulk_len = <Py_ssize_t> announced_value_bytes
            return 0  # do not locate the key yet: it may be in base64
        elif verb == VERB_FLUSH_ALL:
            if argc > 3:
                return self.refuse_line(request, ERROR)
            request.quiet = word_is(words[argc - 1], b"noreply", 7)
            request.exptime = 0
            if argc != (2 if request.quiet else 1) and not word_to_int32(words[1], &request.exptime):
                return self.refuse_line(request, b"CLIENT_ERROR invalid exptime argument")
            return 0
        else:
            if verb == VERB_ASK and argc > 1 and _lists_items(words[0], words[1]):
                request.verb = VERB_LIST
            return 0
        request.key = self.keyspace.locate(words[key_at])
        request.located = True
        return 0

    cdef int frame_value(self, Span input, Py_ssize_t line_bytes, Request *request) except -1:
        """Parses the value that follows the line of a storage command."""
        cdef Span *words = self.parser.argv + request.argv_base
        cdef Py_ssize_t value_len = self.parser.bulk_len
        cdef Arrived *arrived
        cdef const uint8_t *end
        if self.is_too_large(words[1].len_bytes, 0 if request.verb == VERB_META_SET else request.client_flags, value_len):
            self.parser.bulk_len = -1
            request.refusal = TOO_LARGE
            request.swallow_bytes = value_len + 2
            request.has_value = False
            return FRAME_DONE
        if request.argv_base == 0 and self.parser.arrived.used_bytes > 0:
            arrived = <Arrived *> self.parser.arrived.data
            if input.len_bytes - line_bytes < 2:
                self.parser.at_bytes = line_bytes
                return FRAME_MORE
            words[request.argc] = Span(value_bytes(arrived.value), value_len)
            end = input.at + line_bytes
        else:
            if input.len_bytes - line_bytes < value_len + 2:
                self.parser.at_bytes = line_bytes
                return FRAME_MORE
            words[request.argc] = Span(input.at + line_bytes, value_len)
            end = input.at + line_bytes + value_len
        self.parser.bulk_len = -1
        request.bad_value = end[0] != 13 or end[1] != 10
        request.argc += 1
        request.len_bytes = end + 2 - input.at
        return FRAME_DONE

    # --------------------------------------------------------------------------------------------- running

    cdef int run_requests(self, Request *batch, int count, Py_ssize_t *consumed_bytes, int *command_budget) except -1:
        """Runs requests in order, and returns how many ran."""
        cdef int index
        cdef Py_ssize_t mark
        cdef Request *request
        for index in range(count):
            request = &batch[index]
            if self.engine.waiters.due:
                self.engine.serve_waiters()
                if self.slice_end_ticks == 0:  # a woken command has halted
                    command_budget[0] = 0
            if self.closing or self.stalled:
                return index
            if command_budget[0] <= 0 or self.out.used_bytes - self.out_sent + self.pinned_bytes > OUTPUT_PAUSE_BYTES:
                self.more = True
                return index
            command_budget[0] -= 1
            consumed_bytes[0] = request.start_bytes + request.len_bytes  # set first, so that a request that raises is consumed too
            mark = self.out.used_bytes
            self.request = request
            self.argv = self.parser.argv + request.argv_base
            self.argc = request.argc
            self.swallow_bytes = request.swallow_bytes
            if (
                request_must_wait(self, request)
                or (progress.halted and request.verb != VERB_VERSION and self.wait_for_halt())
                or self.run_request(request) == STALLED
            ):
                consumed_bytes[0] = request.start_bytes
                self.swallow_bytes = 0
                self.stalled = True
                if self.disk_wait is not None:
                    _read_ahead(self, batch + index + 1, count - index - 1)
                return index
            note_taken(self)
            if request.quiet:
                _drop_reply(self, mark)
            elif self.out.used_bytes > mark:
                count_if_error(self, span_of(self.out.data + mark, self.out.used_bytes - mark))
            if self.parser.arrived.used_bytes > 0:
                parser_drop_arrived(&self.parser, &self.keyspace.store.values)
            if self.engine.ticks_mark >= self.slice_end_ticks:
                command_budget[0] = 0
        if self.engine.waiters.due:
            self.engine.serve_waiters()
        return count

    cdef int run_request(self, Request *request) except -1:
        cdef Py_ssize_t mark = self.out.used_bytes
        self.first_key_index = 0
        if self.protocol == BINARY:
            return (<verb_fn> self.shared.run_binary)(self)
        if must_log_in(self):
            return self.run_log_in(request)
        if VERB_META_GET <= request.verb <= VERB_META_DEBUG and not (<reads_fn> self.shared.reads_meta)(self):
            return ANSWERED
        if request.refusal != NULL:
            return self.run_refused(request)
        if request.bad_value:
            return self.write_line(b"CLIENT_ERROR bad data chunk")
        if request.verb == VERB_VERSION:
            return self.write_line(b"VERSION " + self.shared.version)
        if request.verb == VERB_NOOP:
            self.write_line(b"MN")
            return self.hold_as_acknowledgement(mark)
        if request.verb == VERB_QUIT:
            self.closing = True
            self.close_reason = "it said quit"
            return ANSWERED
        if request.verb == VERB_GAT or request.verb == VERB_GATS:
            # As a `get`, the request names all of its keys.
            if self.keyspace.tier is not None and self.keyspace.tier.parks(self, <object> self.shared.commands[<int> VERB_GET]):
                return STALLED
            outermost = begin_work(<void *> self, self.out.used_bytes)
            try:
                return self.run_each(request)
            finally:
                if outermost:
                    end_work()
        if request.verb == VERB_FLUSH_ALL:
            return self.run_flush()
        if request.verb == VERB_ASK:
            return self.run_asked()
        return self.dispatch_request()

    cdef int dispatch_request(self) except -1:
        if self.request.located:
            self.first_key = self.request.key
            self.first_key_index = 1
        return self.dispatch(<Command> <PyObject *> self.shared.commands[<int> self.request.verb])

    cdef bint may_read_values(self) except -1:
        cdef Verb verb = self.request.verb
        if verb == VERB_META_SET:  # with a cas value or a mode that extends the old value
            return self.meta.has_cas or self.meta.mode in b"AaPp"
        if self.protocol == BINARY and self.request.number != 0:  # a binary request with a cas value
            return True
        return verb != VERB_SET and verb != VERB_ADD and verb != VERB_REPLACE and verb != VERB_DELETE

    cdef int hold_as_acknowledgement(self, Py_ssize_t mark) except -1:
        """A no-op's reply acknowledges the quiet writes before it, so it waits for the AOF as theirs would."""
        if self.engine.gate.written > self.engine.gate.committed and self.fd >= 0:
            self.hold(mark, self.engine.gate.written, True)
        return ANSWERED

    cdef int run_flush(self) except -1:
        self.shared.counters.cmd_flush += 1
        if self.request.exptime <= 0:
            return self.flush()
        refusal = forbids_like(self, "flushdb", [])
        if refusal is not None:
            return self._refuse(refusal)
        audit = getattr(self.engine.context, "audit", None)
        if audit is not None:  # the flush itself has no client
            audit.add("flushdb", self.user.name, self.address, self.database, f"FLUSH_ALL {self.request.exptime}")
        self.shared.flush_user = self.user
        self.shared.flush_due_ms = expires_at(self.keyspace.now_ms, self.request.exptime)
        return self.write_either(b"OK")

    cdef int run_each(self, Request *request) except -1:
        """Runs `gat` once per key, so that listeners see one command for each key."""
        cdef Span words[3]
        cdef Span *all_words = self.argv
        cdef int count = self.argc, index
        cdef Py_ssize_t mark, first_mark = self.out.used_bytes
        cdef Command command = <Command> <PyObject *> self.shared.commands[<int> request.verb]
        words[0] = all_words[0]
        words[2] = all_words[1]
        for index in range(2, count):
            words[1] = all_words[index]
            self.argv = words
            self.argc = 3
            self.first_key_index = 0
            mark = self.out.used_bytes
            if self.dispatch(command) == STALLED:
                _drop_reply(self, first_mark)  # the whole request runs again
                return STALLED
            checkpoint(4 * LOOKUP_WORK)
            if self.out.used_bytes > mark and self.out.data[mark] != 86:  # not VALUE but an error
                return ANSWERED
        return self.write_line(b"END")

    cdef int run_refused(self, Request *request) except -1:
        if request.refusal == TOO_LARGE and self.drop_too_large() == STALLED:
            return STALLED
        return self.write_line(request.refusal)

    cdef int drop_too_large(self) except -1:
        """A refused `set` deletes the old value, so that no reader takes it for the new one."""
        cdef Py_ssize_t mark = self.out.used_bytes
        self.shared.counters.store_too_large += 1
        if self.request.verb == VERB_SET or self.request.verb == VERB_META_SET:
            if self.run_arguments([b"del", span_bytes(self.argv[1])]) == STALLED:
                return STALLED
            _drop_reply(self, mark)
        return ANSWERED

    cdef int run_asked(self) except -1:
        cdef bytes text
        cdef Span last = self.argv[self.argc - 1]
        if last.len_bytes > 5 and word_is(span_of(last.at, 5), b"HTTP/", 5):  # a browser: the body of its POST would be run as requests
            self.engine.log_http_client(self.address)
            self.closing = True
            self.close_reason = "it speaks HTTP"
            return ANSWERED
        text = b"ERROR\r\n" if self.shared.ask is None else self.shared.ask(self, self.arguments())
        return buf_append(&self.out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))

    cdef int run_log_in(self, Request *request) except -1:
        """Authenticates as memcached does: the value of the first `set` holds the user name and the password."""
        cdef Span text
        if request.verb == VERB_QUIT:
            self.closing = True
            return ANSWERED
        if request.verb != VERB_SET:
            request.quiet = False
            return self.write_line(b"CLIENT_ERROR unauthenticated")
        self.shared.counters.auth_cmds += 1
        request.quiet = False
        if request.bad_value:
            return self.write_line(b"CLIENT_ERROR bad command line termination")
        text = self.argv[self.argc - 1]
        name, _blank, password = span_bytes(text).strip(b" ").partition(b" ")
        if not password:
            return self.write_line(b"CLIENT_ERROR bad authentication token format")
        if self.shared.log_in is None or not self.shared.log_in(self, name, password.strip(b" ")):
            self.shared.counters.auth_errors += 1
            return self.write_line(b"CLIENT_ERROR authentication failure")
        return self.write_line(b"STORED")

    cdef int flush(self) except -1:
        """Deletes all keys of the database with FLUSHDB, and writes the reply. If that works, it replaces a delayed flush."""
        cdef Py_ssize_t mark = self.out.used_bytes
        if self.run_arguments([b"flushdb"]) == STALLED:
            return STALLED
        if self.out.used_bytes > mark and self.out.data[mark] == 43:  # '+'
            self.shared.flush_due_ms = 0
            self.rewind(mark)
            self.write_either(b"OK")
        if self.out.used_bytes == mark:  # the quiet opcode of the binary protocol
            _drop_reply(self, mark)
        return 0


# Takes back the reply from `mark` on. Its hold must go too, or it would point into the replies that follow.
cdef inline int _drop_reply(MemcachedSession s, Py_ssize_t mark) except -1:
    while s.holds.used_bytes > s.hold_at and (<Hold *> (s.holds.data + s.holds.used_bytes) - 1).begin_bytes >= mark:
        s.holds.used_bytes -= sizeof(Hold)
    return s.rewind(mark)


cdef int64_t expires_at(int64_t now_ms, int64_t exptime) noexcept nogil:
    if exptime == 0:
        return EXPIRY_NONE
    if exptime < 0:
        return 0
    return exptime * 1000 if exptime > RELATIVE_S_MAX else now_ms + exptime * 1000


cdef bint _lists_items(Span first, Span second) noexcept nogil:
    if word_is(first, b"stats", 5):
        return word_is(second, b"cachedump", 9)
    return word_is(first, b"lru_crawler", 11) and word_is(second, b"metadump", 8)


cdef Verb _verb_of(Span word) noexcept nogil:
    cdef uint8_t first = word.at[0]
    if word.len_bytes == 3:
        if word_is(word, b"get", 3):
            return VERB_GET
        if word_is(word, b"set", 3):
            return VERB_SET
        if word_is(word, b"add", 3):
            return VERB_ADD
        if word_is(word, b"cas", 3):
            return VERB_CAS
        if word_is(word, b"gat", 3):
            return VERB_GAT
    elif word.len_bytes == 2 and first == 109:
        if word.at[1] == 103:
            return VERB_META_GET
        if word.at[1] == 115:
            return VERB_META_SET
        if word.at[1] == 100:
            return VERB_META_DELETE
        if word.at[1] == 97:
            return VERB_META_ARITHMETIC
        if word.at[1] == 110:
            return VERB_NOOP
        if word.at[1] == 101:
            return VERB_META_DEBUG
    elif word.len_bytes == 4:
        if word_is(word, b"gets", 4):
            return VERB_GETS
        if word_is(word, b"gats", 4):
            return VERB_GATS
        if word_is(word, b"incr", 4):
            return VERB_INCR
        if word_is(word, b"decr", 4):
            return VERB_DECR
        if word_is(word, b"quit", 4):
            return VERB_QUIT
        if word_is(word, b"bget", 4):
            return VERB_GET
    elif word.len_bytes == 5 and word_is(word, b"touch", 5):
        return VERB_TOUCH
    elif word.len_bytes == 6:
        if word_is(word, b"delete", 6):
            return VERB_DELETE
        if word_is(word, b"append", 6):
            return VERB_APPEND
    elif word.len_bytes == 7:
        if word_is(word, b"replace", 7):
            return VERB_REPLACE
        if word_is(word, b"prepend", 7):
            return VERB_PREPEND
        if word_is(word, b"version", 7):
            return VERB_VERSION
    elif word.len_bytes == 9 and word_is(word, b"flush_all", 9):
        return VERB_FLUSH_ALL
    return VERB_ASK
