"""Copies the messages of a shared subscription to the router's clients (router/proxy/pubsub.py)."""

from libc.stdint cimport int64_t, uint8_t

from node.engine.memory.buf cimport Buf, buf_append_span, buf_free
from node.engine.memory.span cimport Span, span_bytes, span_of, span_to_int64
from node.engine.proxy.backends cimport Backend
from node.engine.requests.pubsub cimport CHANNELS, PATTERNS, SHARD_CHANNELS
from node.engine.requests.routers cimport begins
from node.engine.requests.session cimport Session

cdef enum:
    KEPT_BYTES = 65536  # a buffer up to this size is kept for the next message


# Returns the content of the bulk string at the front of `rest`, and removes it from there.
cdef Span _take_bulk(Span *rest) except *:
    cdef Py_ssize_t end = 1
    cdef int64_t len_bytes = 0
    cdef const uint8_t *content
    while end < rest.len_bytes and rest.at[end] != 13:
        end += 1
    if not span_to_int64(span_of(rest.at + 1, end - 1), &len_bytes) or not 0 <= len_bytes <= rest.len_bytes - end - 4:
        raise ValueError("a node's message lacks its channel")
    content = rest.at + end + 2
    rest[0] = span_of(content + len_bytes + 2, rest.len_bytes - end - len_bytes - 4)
    return span_of(content, len_bytes)


# The kind of subscription that this is a message for; -1 if it is no message.
cdef int _kind_of(Span reply) noexcept:
    if begins(reply, b">3\r\n$7\r\nmessage\r\n", 17):
        return CHANNELS
    if begins(reply, b">4\r\n$8\r\npmessage\r\n", 18):
        return PATTERNS
    return SHARD_CHANNELS if begins(reply, b">3\r\n$8\r\nsmessage\r\n", 18) else -1


def push_message(Session client not None, bytes message not None):
    """Sends a message in the client's protocol, within the limits for subscribers."""
    message = (b"*" if client.resp == 2 else b">") + message[1:]
    client.push(span_of(<const char *> message, len(message)))


cdef class ListeningBackend(Backend):
    """A connection on which a node pushes. Once it has `receivers`, `on_push` gets all that is no message, and may set no deadline."""

    cdef public tuple receivers  # by kind: name -> dict whose keys are clients, or callables(backend, message)
    cdef public object on_event  # callable(), before a keyspace event is passed on
    cdef public object hold  # callable(message) that keeps the messages for `deliver`; None: they pass
    cdef Buf message  # owned

    def __dealloc__(self):
        buf_free(&self.message)

    def say(self, bytes request not None):
        """Within a turn of the pump, the request leaves at the end of that turn."""
        if not self.pump._running:
            return Backend.say(self, request)
        self.pump._lend(self)
        buf_append_span(&self.out, span_of(<const char *> request, len(request)))
        self.written_bytes += len(request)
        self.pump._queue_replies(self)

    cdef int _on_reply(self, Span reply) except -1:
        cdef int kind = _kind_of(reply)
        if self.receivers is None:
            return Backend._on_reply(self, reply)
        self.heard_ms = self.engine.monotonic_ms
        if kind < 0:
            self.on_push(span_bytes(reply))
        elif self.hold is not None:
            self.hold(span_bytes(reply))
        else:
            self._on_message(kind, reply)
        return 0

    def deliver(self, bytes message not None):
        """Passes on a message that `hold` has got."""
        cdef Span whole = span_of(<const char *> message, len(message))
        self._on_message(_kind_of(whole), whole)

    cdef int _on_message(self, int kind, Span message) except -1:
        cdef Span name, channel, rest = span_of(message.at + 4, message.len_bytes - 4)
        _take_bulk(&rest)
        name = channel = _take_bulk(&rest)
        if kind == PATTERNS:
            channel = _take_bulk(&rest)
        if begins(channel, b"__keyspace@", 11) or begins(channel, b"__keyevent@", 11) or begins(channel, b"__subkey", 8):
            self.on_event()
        receivers = (<dict> self.receivers[kind]).get(span_bytes(name))
        return 0 if receivers is None else self._deliver(receivers, message)

    cdef int _deliver(self, dict receivers, Span message) except -1:
        cdef Session client
        self.message.used_bytes = 0
        buf_append_span(&self.message, message)
        for receiver in receivers:
            if isinstance(receiver, Session):
                client = <Session> receiver
                self.message.data[0] = 42 if client.resp == 2 else 62
                self.pump._lend(client)
                self.pump._queue_replies(client)
                client.push(span_of(self.message.data, self.message.used_bytes))
            else:
                receiver(self, span_bytes(message))
        if self.message.cap_bytes > KEPT_BYTES:
            buf_free(&self.message)
        return 0
