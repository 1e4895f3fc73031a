"""Asks several primaries, and joins their replies. The question takes one place in its client's pipeline, and needs no task.

A command's *gatherer* (router/proxy/gatherers.py) says whom to ask and how to join. Only this first attempt is compiled: after a
refusal or a broken connection, Python asks anew. That second attempt must see the same writes of the client. So the question is sent
when the earlier writes are answered, and the later ones wait for it. Reads go on, and so does all around a question that no write
concerns.

A WAIT for no copy, right behind a write, asks only that write's node. That mostly has no copy yet, and no other shard can lower a
count of 0. After any other reply, Python asks anew. It then covers the later writes too, so its count is never too high.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t

from node.engine.memory.span cimport Span, span_bytes, span_is, span_of
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.frames cimport span_of_bytes
from node.engine.proxy.pipeline cimport ALONE, TAKEN, WAITS, Request
from node.engine.proxy.window cimport window_sent
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP
from node.engine.requests.routers cimport is_refusal_reply

from node.engine.proxy.backends import SILENT, UNKNOWN, UNSENT

cdef enum:
    PART_BYTES = 16 * 1024  # an estimate of one reply, such as the sketch of a HyperLogLog

cdef tuple BROKEN = (UNSENT, UNKNOWN, SILENT)
cdef tuple NO_COPY = (b":0\r\n", b"*2\r\n:0\r\n:0\r\n")


cdef int try_gatherer(Pipeline client, Command command) except -1:
    """Returns TAKEN, WAITS or ALONE for the command in argv."""
    if client.lead is not None or client.pool.bypasses is not None:
        return ALONE
    gatherer = client.pool.gatherers.get(command.name)
    if gatherer is None:
        return _try_empty_wait(client) if command.spec.proxy == "written_shards" else ALONE

    cdef Question question = <Question> gatherer if type(gatherer) is Question else None
    cdef bint ignores_writes = question is not None and question.ignores_writes
    if client.all_writes_end > client.first and not ignores_writes:
        return client._wait_for_replies(0)
    if client._may_ask() == WAITS:
        return WAITS

    cdef uint64_t barrier_end = client.barrier_end
    if not (gatherer(client, client.arguments()) if question is None else question.ask(client)):
        return ALONE
    if ignores_writes:
        client.barrier_end = barrier_end
    return TAKEN


cdef int _try_empty_wait(Pipeline client) except -1:
    cdef int index
    for index in range(1, client.argc - 1):
        if not span_is(client.argv[index], "0"):
            return ALONE
    if client.all_writes_end <= client.first or client.carried_end > client.first or client.deferred_count:
        return ALONE

    # It may exceed the window by one, or the write could be answered before it is sent.
    if (client.all_writes_end != client.next or client.routes != client.pool.version) and client._may_ask() == WAITS:
        return WAITS

    cdef uint64_t barrier_end = client.barrier_end
    cdef int slot = client.requests[(client.all_writes_end - 1) & (client.room - 1)].slot
    if not gather(client, (slot,), _if_no_copy, None, 1, None):
        return ALONE
    client.barrier_end = barrier_end
    return TAKEN


def _if_no_copy(list replies not None):
    return replies[0] if replies[0] in NO_COPY else None


@cython.final
cdef class Question:
    """A gatherer that is left out, and Python with it, when one primary's reply is the client's.

    Args:
        scope: who has the whole answer. "keys": the shard of a whole database. "shards": the only one. "any": each primary.
        ignores_writes: no write of a client can change the answer.
        joined_names: the question needs its gatherer if an argument is one of these, in lower case, or a pattern that may match one.
    """

    cdef object gatherer
    cdef str scope
    cdef bint ignores_writes
    cdef frozenset joined_names

    def __cinit__(self, gatherer, str scope not None, *, bint ignores_writes=False, frozenset joined_names=None):
        self.gatherer = gatherer
        self.scope = scope
        self.ignores_writes = ignores_writes
        self.joined_names = joined_names

    def __call__(self, Pipeline client not None, _words):
        return self.ask(client)

    cdef bint ask(self, Pipeline client) except -1:
        return _ask_directly(client, self._sole_slot(client)) or self.gatherer(client, client.arguments())

    # A slot of the primary that has the whole answer; -1 if there is none.
    cdef int _sole_slot(self, Pipeline client) except -2:
        if self.joined_names is not None and _may_name(client, self.joined_names):
            return -1
        if self.scope == "keys":
            return client.home
        if len(client.pool.backends) == 1:
            return 0

        slots = client.pool.links.routes.slots if self.scope == "any" else None
        return slots[0] if slots else -1


cdef bint _may_name(Pipeline client, frozenset names) except -1:
    cdef bytes word
    cdef int index
    for index in range(2, client.argc):
        word = span_bytes(client.argv[index])
        if c"*" in word or c"?" in word or c"[" in word or word.lower() in names:
            return True
    return False


# Returns False unless there is a slot, and its primary has room for the question.
cdef bint _ask_directly(Pipeline client, int slot) except -1:
    cdef Backend backend = None if slot < 0 else client.pool.find(slot, False, client)
    if backend is None or backend.is_full():
        return False

    cdef Span question = _take_place(client)
    client.requests[(client.next - 1) & (client.room - 1)].slot = slot
    backend.put(client, client.next - 1, False, question)
    return True


cdef bint gather(Pipeline client, object slots, object join, object requests, int reply_count, object patience) except -1:
    """See Client.gather."""
    cdef Backend backend
    cdef list backends = [client.pool.find(slot, False, client) for slot in slots]
    for backend in backends:
        if backend is None or backend.is_full():
            return False

    cdef Gathering gathering = Gathering(client, client.next, join, len(backends) * reply_count)
    cdef Span question = _take_place(client)
    cdef Py_ssize_t index
    client.reply_guess = max(client.reply_guess, len(backends) * PART_BYTES)  # the joined reply may be far smaller than its parts
    for index, backend in enumerate(backends):
        if requests is not None:
            request = requests if type(requests) is bytes else requests[index]
            question = span_of_bytes(request)
        backend.put_together(Part(gathering, slots[index], index * reply_count), client.id, True, question, reply_count)

    if not backends:
        gathering.conclude()
    elif patience is not None:
        gathering.patience = patience
        gathering.patience.began_ms[gathering] = client.engine.monotonic_ms
    return True


# Puts the command in argv into the ring, and returns it encoded.
cdef Span _take_place(Pipeline client) except *:
    cdef Request *request = client._begin(0, True)
    client._keep_words(0, client.argc)
    request.len_bytes = <Py_ssize_t> (client.kept_from + client.kept.used_bytes - request.at_bytes)
    request.is_gathered = True

    window_sent(&client.window, client.next - 1, <int> (client.next - 1 - client.first), client.engine.monotonic_ms)
    client.in_flight += 1
    client.gathered_end = client.barrier_end = client.next
    if client.reply_mode == REPLIES_SKIP:
        client.reply_mode = REPLIES_ON
    return span_of(client.kept.data + (request.at_bytes - client.kept_from), request.len_bytes)


@cython.final
cdef class Patience:
    """Limits the wait of some questions. Their join gets SILENT in place of each reply that has not come in time."""

    cdef int64_t limit_ms
    cdef dict began_ms  # by Gathering, the oldest first

    def __cinit__(self, int64_t limit_ms):
        self.limit_ms = limit_ms
        self.began_ms = {}

    def __len__(self):
        """The number of questions that wait."""
        return len(self.began_ms)

    def tick(self, int64_t now_ms):
        """Joins what the overdue questions have got."""
        cdef Gathering gathering
        for gathering in [each for each, began_ms in self.began_ms.items() if now_ms - began_ms >= self.limit_ms]:
            gathering.replies = [SILENT if reply is None else reply for reply in gathering.replies]
            gathering.missing = 0
            gathering.conclude()


@cython.final
cdef class Gathering:
    """The replies to one question."""

    cdef Pipeline client
    cdef uint64_t number  # of its request
    cdef object join
    cdef list replies
    cdef Py_ssize_t missing
    cdef bytes failure  # a refusal, or one of BROKEN; None: there was none
    cdef int failed_slot
    cdef Patience patience  # None: it waits as any request does

    def __cinit__(self, Pipeline client not None, uint64_t number, join, Py_ssize_t count):
        self.client = client
        self.number = number
        self.join = join
        self.replies = [None] * count
        self.missing = count

    cdef int add(self, int slot, Py_ssize_t index, bytes reply) except -1:
        if self.missing == 0:  # its patience has ended
            return 0

        self.replies[index] = reply
        self.missing -= 1

        # A loss outranks other failures, because the question itself may have caused it.
        has_failed = reply in BROKEN or is_refusal_reply(span_of_bytes(reply))
        if reply == SILENT and self.patience is not None:
            has_failed = False
        if has_failed and (self.failure is None or reply == UNKNOWN or reply == SILENT):
            self.failure = reply
            self.failed_slot = slot

        return self.conclude() if self.missing == 0 else 0

    cdef int conclude(self) except -1:
        cdef Pipeline client = self.client
        if self.patience is not None:
            del self.patience.began_ms[self]
        if self.number < client.first:  # the client is being closed, and has got an error for it
            return 0

        # An earlier question that is asked anew may change the answer, as SCRIPT LOAD does.
        reply = None if self.failure is not None or client.retry_count else self._joined()
        if reply is not None:
            return client.answered(self.number, span_of_bytes(reply))

        client.requests[self.number & (client.room - 1)].slot = self.failed_slot
        if self.failure is None or self.failure in BROKEN:
            return client.lost(self.number, self.failure or UNSENT)
        return client.answered(self.number, span_of_bytes(self.failure))

    cdef bytes _joined(self):
        try:
            return self.join(self.replies)
        except Exception as error:  # a bug must not close the node connection, which other clients share
            self.client.engine.counters.unexpected_errors += 1
            self.client.engine.on_python_error(error)
            return None


@cython.final
cdef class Part:
    """The callback for one node's replies."""

    cdef Gathering gathering
    cdef int slot
    cdef Py_ssize_t index  # of its next reply

    def __cinit__(self, Gathering gathering not None, int slot, Py_ssize_t index):
        self.gathering = gathering
        self.slot = slot
        self.index = index

    def __call__(self, bytes reply not None):
        self.index += 1
        self.gathering.add(self.slot, self.index - 1, reply)
