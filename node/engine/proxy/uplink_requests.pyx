"""The requests on a connection that subscribes at one node, and their replies. router/proxy/uplinks.py keeps it open."""

from libc.stdint cimport uint8_t
from libc.string cimport memset

from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.span cimport int64_to_bytes, span_of
from node.engine.requests.resp cimport resp_bulk, resp_prefixed

from collections import deque

cdef enum:
    NAMES_PER_COMMAND = 1000

cdef bytes HELLO = b"*1\r\n$5\r\nHELLO\r\n"  # every user may send it
cdef tuple SHARE = tuple([  # by kind: the words ahead of the names
    b"$5\r\nHELLO\r\n$6\r\nROUTER\r\n$11\r\nSUBSCRIBERS\r\n$%d\r\n%b\r\n" % (len(word), word)
    for word in (b"subscribe", b"psubscribe", b"ssubscribe")
])


cpdef list share_commands(int kind, dict counts):
    """The commands that tell a node how many clients subscribe to each name."""
    cdef bytes head = SHARE[kind]
    cdef list commands = []
    cdef Py_ssize_t done_count = 0
    cdef uint8_t digits[24]
    cdef bytes name
    cdef Buf command
    memset(&command, 0, sizeof(Buf))
    try:
        for name, count in counts.items():
            if command.used_bytes == 0:
                resp_prefixed(&command, 42, 4 + 2 * min(len(counts) - done_count, <Py_ssize_t> NAMES_PER_COMMAND))
                buf_append(&command, <const char *> head, len(head))
            resp_bulk(&command, span_of(<const char *> name, len(name)))
            resp_bulk(&command, span_of(digits, int64_to_bytes(count, digits)))

            done_count += 1
            if done_count % NAMES_PER_COMMAND == 0 or done_count == len(counts):
                commands.append(command.data[:command.used_bytes])
                command.used_bytes = 0
    finally:
        buf_free(&command)
    return commands


cdef class Request:
    cdef Py_ssize_t missing_replies
    cdef object done
    cdef bytes error


cdef class UplinkRequests:
    """A subclass gets each push in `on_notice`.

    Attributes:
        is_in_force: the node has taken all earlier subscriptions on the present connection.
        is_late: it has let a client wait in vain, so the next ones wait only if they cannot do without it.
        is_offering: it takes no request until the node has said which channels it wants.
        wanted: by `topic_of`, whether the node is told of a subscription. It asks before it needs more.
    """

    def __init__(self, Engine engine not None, address, bytes wanted not None):
        self.engine = engine
        self.address = address
        self.wanted = wanted
        self.waits_since_ms = engine.monotonic_ms
        self.unanswered = deque()

    cpdef send(self, list commands, done):
        """Calls `done` with itself and the first error, or b"", unless there is no connection or it breaks."""
        cdef Request request
        if self.backend is None or self.is_offering:
            return
        if not self.unanswered:
            self.waits_since_ms = self.engine.monotonic_ms

        request = Request.__new__(Request)
        request.missing_replies = max(len(commands), 1)
        request.done = done
        request.error = b""
        self.unanswered.append(request)
        self.backend.say(b"".join(commands) or HELLO)

    def on_reply(self, bytes reply not None):
        """Takes all that arrives, except messages."""
        cdef Request request
        if reply.startswith(b">") or not self.unanswered:  # a node that closes says why
            self.on_notice(reply)
            return

        request = self.unanswered[0]
        if reply.startswith(b"-"):
            request.error = request.error or reply
        request.missing_replies -= 1
        if request.missing_replies == 0:
            self.unanswered.popleft()
            self.waits_since_ms = self.engine.monotonic_ms
            self.is_late &= len(request.error) > 0
            request.done(self, request.error)
