"""A memcached client (text or binary protocol) that sees the whole cluster as one server.

    get a b        MEMCACHED "get a"  a      to the node that has it
                   MEMCACHED "get b"  b
    flush_all      Pool.handle_in_python sends it to all primaries
    version        answered here

It is forwarded and retried like a RESP client. Each request is wrapped in a MEMCACHED command that the node unpacks
(node/engine/memcached/forwarded.pyx), and the node's reply is unwrapped for the client.

A node's own MemcachedSession frames the requests and refuses invalid ones.
"""

from libc.string cimport memchr, memcpy

from node.engine.memcached.binary cimport plain_login, text_words, translate, translate_value
from node.engine.memcached.conversation cimport (
    BINARY,
    BINARY_HEADER_BYTES,
    BINARY_REQUEST,
    FRAME_BROKEN,
    FRAME_DONE,
    FRAME_MORE,
    VERB_FLUSH_ALL,
    VERB_GAT,
    VERB_GATS,
    VERB_GET,
    VERB_GETS,
    VERB_LIST,
    VERB_LOG_IN,
    VERB_META_DEBUG,
    VERB_META_GET,
    VERB_NOOP,
    VERB_QUIT,
    VERB_REFUSED,
    VERB_VERSION,
    Memcached,
    MemcachedSession,
    memcached_error_text,
    reads_fn,
)
from node.engine.memcached.conversation cimport Request as Line
from node.engine.memcached.metered cimport count_if_error, request_must_wait
from node.engine.memcached.words cimport word_is
from node.engine.memory.buf cimport buf_append, buf_append_span
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.proxy.departures cimport Departures, may_be_held
from node.engine.proxy.forwarding cimport Client
from node.engine.proxy.pipeline cimport ROUTING_VALUES, TAKEN, UNFINISHED, WAITS, Request
from node.engine.proxy.request_keys cimport RequestKeys
from node.engine.proxy.split_keys cimport send_parts
from node.engine.requests.authorization cimport must_log_in
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.key_positions cimport KeyPositions
from node.engine.requests.rate_limits cimport note_taken
from node.engine.requests.registry cimport FLAG_WRITE, Command
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP
from node.engine.requests.resp cimport resp_bulk, resp_prefixed

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject

from node.engine.requests.dispatch import is_memcached_read

cdef enum:
    END_BYTES = 5  # the length of "END" and CRLF, which closes a list of values


# Returns the memcached reply inside a node's bulk reply. For an error, returns an empty span.
cdef Span _inside(Span reply) noexcept:
    cdef const unsigned char *feed = <const unsigned char *> memchr(reply.at, 10, <size_t> reply.len_bytes)
    if reply.at[0] != 36 or feed == NULL or reply.at + reply.len_bytes - feed < 3:
        return span_of(NULL, 0)
    return span_of(feed + 1, reply.at + reply.len_bytes - feed - 3)


cdef inline int _first_key_of(MemcachedSession own, Line *line) noexcept:
    return 2 if own.protocol != BINARY and (line.verb == VERB_GAT or line.verb == VERB_GATS) else 1


cdef inline bint _only_reads(Line *line) noexcept:
    return line.verb == VERB_GET or line.verb == VERB_GETS or line.verb == VERB_META_GET


# Libraries end a pipeline of quiet requests with a no-op, and ask for the version to check a connection.
cdef inline bint _changes_nothing(Line *line) noexcept:
    return line.verb == VERB_NOOP or line.verb == VERB_VERSION


# Adds the keys of the request that `own` has just framed.
cdef int _add_keys(RequestKeys keys, MemcachedSession own, Line *line) except -1:
    cdef int index
    if line.verb == VERB_FLUSH_ALL:
        keys.add_flush(own.database)
    if VERB_GET <= line.verb <= VERB_META_DEBUG:
        for index in range(_first_key_of(own, line), line.argc if line.verb <= VERB_GATS else min(line.argc, 2)):
            keys.add_name(span_bytes(own.parser.argv[index]))
    return 0


cdef class MemcachedClient(Client):
    cdef MemcachedSession own
    # State of the request that is being sent:
    cdef Span key
    cdef int first_key  # the number of words before its keys
    cdef bint asks_for_value  # the request that Python handles is a `get`

    def speak(self, Memcached memcached not None):
        """Sets the state that all memcached clients of this process share. Call it before the first request."""
        self.own = memcached(self.engine, address=self.address, local_address=self.local_address)

    # -------------------------------------------------------------------------------------------- requests

    cdef int _next(self, Span input, Py_ssize_t *taken_bytes) except -1:
        cdef MemcachedSession own = self.own
        cdef Line line
        cdef int outcome
        if own.swallow_bytes > 0:
            taken_bytes[0] = min(own.swallow_bytes, input.len_bytes)
            own.swallow_bytes -= taken_bytes[0]
            return TAKEN
        own.authenticated = self.authenticated  # a certificate may have logged the client in
        own.parser.argv_base = 0
        outcome = own.frame(input, &line)
        if outcome == FRAME_MORE:
            return UNFINISHED
        if outcome == FRAME_BROKEN:
            if self.first != self.next:
                return self._wait_for_replies(0)
            self.closing = True
            self.close_reason = "it does not speak memcached's protocol"
            return UNFINISHED
        if own.protocol == BINARY:
            memcpy(own.header, line.header, BINARY_HEADER_BYTES)
        self.argv = own.parser.argv
        self.argc = line.argc
        self.reply_mode = REPLIES_SKIP if line.quiet else REPLIES_ON
        if request_must_wait(self, &line):
            return WAITS
        outcome = self._take_line(&line, span_of(input.at, line.len_bytes))
        if outcome == TAKEN:
            note_taken(self)
            taken_bytes[0] = line.len_bytes
            self.waits_ms = self.last_leaver = 0
        return outcome

    cdef Py_ssize_t _refuse_all(self, Span input) except -1:
        """Its libraries take a close for a miss or a failure, and resend nothing."""
        return input.len_bytes

    cdef int _take_line(self, Line *line, Span raw) except -1:
        cdef MemcachedSession own = self.own
        cdef int first_key = _first_key_of(own, line)
        cdef int outcome, slot
        cdef bint reads
        if (
            line.bad_value
            or line.verb == VERB_REFUSED
            or (line.refusal != NULL and line.swallow_bytes == 0)
            or VERB_VERSION <= line.verb <= VERB_QUIT
            or must_log_in(own)
        ):
            return self._answer(line, raw)
        if VERB_META_GET <= line.verb <= VERB_META_DEBUG:
            own.request = line
            own.argv = self.argv
            own.argc = self.argc
            if not (<reads_fn> own.shared.reads_meta)(own):  # invalid; `_answer` parses it again and sends the error
                return self._answer(line, raw)
        if self.engine.pause_mode != PAUSE_NONE and self._is_paused(0 if is_memcached_read(span_bytes(raw)) else FLAG_WRITE):
            return WAITS
        if self.pool.changing and line.verb != VERB_GET and line.verb != VERB_GETS and self.pool.holds(self, "memcached", True):
            return self._wait_for_replies(0)
        if may_be_held(self) and self._follows_leaver(line):
            return self._wait_for_replies(0)
        if VERB_FLUSH_ALL <= line.verb <= VERB_LIST or (line.verb <= VERB_GETS and self._asks_for_nodes()):
            return self._hand_line_to_python(line, raw)
        if self.argc <= first_key:
            return self._answer(line, raw)
        if self._may_ask() == WAITS:
            return WAITS
        reads = _only_reads(line)
        if line.verb <= VERB_GATS and self.argc > first_key + 1:
            self.first_key = first_key
            outcome = send_parts(self, KeyPositions(first_key, self.argc - 1, 1), reads, ROUTING_VALUES)
        else:
            self.key = self.argv[first_key]
            slot = <int> (line.key.slot if line.located else slot_of_span(self.key))
            if self.pool.bypasses is not None and self._choose_connection(slot, not reads) == WAITS:
                return WAITS
            outcome = self._send_one(slot, reads, raw)
        if outcome == TAKEN:
            own.swallow_bytes = line.swallow_bytes  # the node reports that the value is too large, and deletes the old one
            self._count(<Command> <PyObject *> own.shared.commands[<int> line.verb])
        return outcome

    cdef bint _follows_leaver(self, Line *line) except -1:
        cdef RequestKeys keys = RequestKeys(self, False)
        if _only_reads(line) and self.pool.bypasses is not None:
            return False
        _add_keys(keys, self.own, line)
        return (<Departures> self.departures).holds(self, keys, not keys.flushes)

    def pending_writes(self):
        """The keys of all its writes that have arrived, and are not answered yet."""
        cdef MemcachedSession own = self.own
        cdef RequestKeys keys = RequestKeys(self, True)
        cdef Py_ssize_t at = self.in_at + own.swallow_bytes
        cdef Line line
        keys.add_unanswered()
        own.parser.argv_base = 0
        while at < self.inbuf.used_bytes and own.frame(span_of(self.inbuf.data + at, self.inbuf.used_bytes - at), &line) == FRAME_DONE:
            if not _only_reads(&line):
                _add_keys(keys, own, &line)
            at += line.len_bytes + line.swallow_bytes
        own.scanned_bytes = 0  # the next frame begins at the front again
        return keys

    cdef bint _asks_for_nodes(self) noexcept:
        return self.argc == 2 and word_is(self.argv[1], b"AmazonElastiCache:cluster", 25)

    cdef int _answer(self, Line *line, Span raw) except -1:
        """Answers a request that needs no node."""
        cdef MemcachedSession own = self.own
        cdef Py_ssize_t taken_bytes = 0
        cdef bint known = own.authenticated
        cdef Span value = self.argv[self.argc - 1] if self.argc > 0 else span_of(NULL, 0)
        cdef Span mechanism = self.argv[1] if self.argc > 1 else value
        cdef long long errors = own.shared.counters.auth_errors
        cdef Py_ssize_t mark = self.out.used_bytes
        own.rewind(0)
        if self.first != self.next and not (_changes_nothing(line) and self._may_answer_ahead()):
            return self._wait_for_replies(0)
        own._process(raw.at, raw.len_bytes, &taken_bytes, 1)
        buf_append(&self.out, own.out.data, own.out.used_bytes)
        self._keep_in_turn(mark)
        count_if_error(self, span_of(own.out.data, own.out.used_bytes))
        own.rewind(0)
        self.reply_mode = REPLIES_ON
        if own.closing:
            self.closing = True
            self.close_reason = own.close_reason
        if line.verb == VERB_LOG_IN and self.argc == 3 and own.shared.counters.auth_errors == errors:
            name, password = plain_login(mechanism, value)
        elif own.authenticated and not known:
            name, _blank, password = span_bytes(value).strip(b" ").partition(b" ")
            password = password.strip(b" ")
        else:
            return TAKEN
        self.user = own.user
        self.authenticated = True
        self.pool.handle_in_python(self, "memcached|login", [name, password])
        return TAKEN

    cdef int _hand_line_to_python(self, Line *line, Span raw) except -1:
        cdef Span last = self.argv[self.argc - 1]
        cdef bint binary = self.own.protocol == BINARY
        if not binary and last.len_bytes > 5 and word_is(span_of(last.at, 5), b"HTTP/", 5):
            return self._answer(line, raw)
        if self.first != self.next:
            return self._wait_for_replies(0)
        self.command_count += 1
        self.engine.counters.commands += 1
        self.blocked = True
        self.in_python = [[b"FLUSHDB"]] if line.verb == VERB_FLUSH_ALL else None
        self.asks_for_value = line.verb <= VERB_GETS
        words = text_words(line, self.argv) if binary and not self.asks_for_value else self.arguments()
        self.pool.handle_in_python(self, "memcached", words)
        return TAKEN

    cdef int _keep_request(self, Span raw) except -1:
        resp_prefixed(&self.kept, 42, 3)
        buf_append(&self.kept, b"$9\r\nmemcached\r\n", 15)
        resp_bulk(&self.kept, raw)
        return resp_bulk(&self.kept, self.key)

    cdef int _keep_part(self, int first, int words) except -1:
        """Appends a `get` or `gat` for one of the request's keys to `kept`."""
        cdef Py_ssize_t len_bytes = self.argv[first].len_bytes + 2
        cdef int index
        for index in range(self.first_key):
            len_bytes += self.argv[index].len_bytes + 1
        resp_prefixed(&self.kept, 42, 3)
        buf_append(&self.kept, b"$9\r\nmemcached\r\n", 15)
        resp_prefixed(&self.kept, 36, len_bytes)
        for index in range(self.first_key):
            buf_append_span(&self.kept, self.argv[index])
            buf_append(&self.kept, b" ", 1)
        buf_append_span(&self.kept, self.argv[first])
        buf_append(&self.kept, b"\r\n\r\n", 4)
        return resp_bulk(&self.kept, self.argv[first])

    # --------------------------------------------------------------------------------------------- replies

    cdef int _write_reply(self, Span reply) except -1:
        cdef Request *request
        cdef const unsigned char *asked
        if reply.at[0] != 45:
            reply = _inside(reply)
            count_if_error(self, reply)
            return buf_append_span(&self.out, reply)
        text = span_bytes(span_of(reply.at + 1, reply.len_bytes - 3))
        if self.own.protocol != BINARY:
            return self._write_error(text)
        # The oldest request is the one that is answered. Its first byte above 127 is the magic of its header.
        request = &self.requests[self.first & (self.room - 1)]
        asked = <const unsigned char *> memchr(self.kept.data + (request.at_bytes - self.kept_from), BINARY_REQUEST, request.len_bytes)
        return translate(&self.out, asked, memcached_error_text(text))

    cdef int _write_joined(self, Request *head) except -1:
        """Writes the values of all parts, or the first error."""
        cdef Py_ssize_t mark = self.out.used_bytes
        cdef Request *request
        cdef Span reply, text
        cdef unsigned int index
        for index in range(head.parts):
            request = &self.requests[(self.first + index) & (self.room - 1)]
            reply = span_of(self.early.data + request.reply_at, request.reply_bytes)
            text = _inside(reply)
            if text.len_bytes < END_BYTES or not word_is(span_of(text.at + text.len_bytes - END_BYTES, END_BYTES), b"END\r\n", 5):
                self.out.used_bytes = mark
                if reply.at[0] == 45:
                    self._count_error(span_bytes(reply))
                return self._write_reply(reply)
            buf_append(&self.out, text.at, text.len_bytes - END_BYTES)
        return buf_append(&self.out, b"END\r\n", 5)

    cdef int _write_error(self, bytes text) except -1:
        if self.own.protocol == BINARY:
            return translate(&self.out, self.own.header, memcached_error_text(text))
        text = memcached_error_text(text) + b"\r\n"
        return buf_append(&self.out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))

    def finish(self, bytes reply not None):
        """Answers the request that was passed to Pool.handle_in_python. The reply may be a RESP error."""
        cdef MemcachedSession own = self.own
        failed = reply.startswith(b"-")
        if failed:
            reply = memcached_error_text(reply[1:-2]) + b"\r\n"
        if own.protocol == BINARY:
            if self.asks_for_value and not failed:
                translate_value(&own.out, own.header, reply)
            else:
                translate(&own.out, own.header, reply)
            reply = own.take_output()
        count_if_error(self, span_of(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply)))
        Client.finish(self, reply)

    cdef int _refuse(self, bytes text) except -1:
        self.count_error(text)
        if self.reply_mode == REPLIES_SKIP:
            self.reply_mode = REPLIES_ON
            return 0
        return self._write_error(text)
