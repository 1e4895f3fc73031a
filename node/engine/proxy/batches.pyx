"""Divides a transaction with keys of several slots into one for each slot, and joins the replies (router/proxy/batches.py).

Those transactions usually join their client's pipeline as the parts of one request, and each is resent like a part of MSET.
"""

cimport cython
from libc.stdint cimport uint32_t, uint64_t

from node.engine.memory.buf cimport Buf, buf_append_span, buf_free
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.frames cimport FRAME_WHOLE, Frame, frame_reset, frame_step, span_of_bytes
from node.engine.proxy.pipeline cimport ALONE, ROUTING_EXEC, TAKEN, WAITS
from node.engine.proxy.publishing cimport note_unanswered
from node.engine.requests.queued cimport append_text
from node.engine.requests.registry cimport FLAG_WRITE
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport resp_prefixed
from node.engine.requests.transaction cimport SEVERAL_SLOTS

DISCARDED = b"EXECABORT Transaction discarded because of: "

cdef bytes MULTI = b"*1\r\n$5\r\nMULTI\r\n"
cdef bytes EXEC = b"*1\r\n$4\r\nEXEC\r\n"
cdef str PLANS_NOTE = "batches"  # in Session.notes: the Plan of each batch under way, by the number of its first part


# ------------------------------------------------------------------------------------------------ plans

@cython.final
cdef class Plan:
    """A batch, divided by slot."""

    cdef object _find_command
    cdef object _divide
    cdef dict _commands  # the encoded commands for each slot, in the client's order
    cdef list _steps  # for each queued command: the slot whose next reply it gets, or several slots and their join
    cdef bint _writes
    cdef readonly list written_keys
    cdef Buf _scratch

    def __cinit__(self, find_command, divide):
        """
        Args:
            find_command: returns the CommandSpec for a command's words, or None.
            divide: gets the CommandSpec and the words of a command that splits by key. It returns the parts, each with its
                slot, and the function that joins their replies.
        """
        self._find_command = find_command
        self._divide = divide
        self._commands = {}
        self._steps = []
        self.written_keys = []

    def __dealloc__(self):
        buf_free(&self._scratch)

    def add(self, list words not None):
        """Adds the next queued command. Returns False if the result is no batch."""
        spec = self._find_command(words)
        cdef list positions = _key_positions(spec, words)
        if not positions:
            return False
        if not self._steps:
            self._writes = "write" in spec.flags
        if not (_is_plain_write(spec, words, positions) if self._writes else _is_plain_read(spec)):
            return False

        cdef int slot = _common_slot(words, positions)
        if slot != SEVERAL_SLOTS:
            self._add_part(slot, self._encoded(words))
            self._steps.append(slot)
        elif spec.splits_by_key:
            self._add_divided(spec, words)
        else:
            return False

        if self._writes:
            for position in positions:
                self.written_keys.append(words[position])
        return True

    cdef bytes _encoded(self, list words):
        self._scratch.used_bytes = 0
        append_text(&self._scratch, words)
        return span_bytes(span_of(self._scratch.data, self._scratch.used_bytes))

    cdef int _add_divided(self, object spec, list words) except -1:
        parts, join = self._divide(spec, words)
        for slot, command in parts:
            self._add_part(slot, command)
        self._steps.append(([slot for slot, _command in parts], join))
        return 0

    cdef int _add_part(self, object slot, bytes command) except -1:
        (<list> self._commands.setdefault(slot, [])).append(command)
        return 0

    def requests(self, bytes lead):
        """Each slot with its request, and their numbers of replies. `lead`: the client's CLIENT CACHING, or None."""
        cdef list commands, sent
        cdef list requests = [], counts = []
        for slot, commands in self._commands.items():
            sent = commands if len(commands) == 1 else [MULTI, *commands, EXEC]
            if lead is not None:
                sent = [lead, *sent]
            requests.append((slot, b"".join(sent)))
            counts.append(len(sent))
        return requests, counts

    def results(self, replies):
        """Yields the reply to each queued command, given the last reply to each of `requests`."""
        cdef dict of_slot = {}
        for (slot, commands), reply in zip(self._commands.items(), replies, strict=True):
            of_slot[slot] = _results(reply, len(commands))

        for step in self._steps:
            if type(step) is int:
                yield next(of_slot[step])
            else:
                slots, join = step
                yield join([next(of_slot[slot]) for slot in slots])

    def send(self, Pipeline client not None):
        """For the gatherer of EXEC: puts the batch into the client's pipeline. Returns False if it has sent nothing."""
        cdef Backend backend
        cdef list backends = [client.pool.find(slot, False, client) for slot in self._commands]
        for backend in backends:
            if backend is None or backend.is_full():
                return False
        if not backends:
            return False

        cdef uint64_t head = client.next
        self._keep_parts(client)
        if client.notes is None:
            client.notes = {}
        client.notes.setdefault(PLANS_NOTE, {})[head] = self

        cdef uint64_t number = head
        for backend in backends:
            client._hand_over(number, backend)
            number += 1
        return True

    cdef int _keep_parts(self, Pipeline client) except -1:
        cdef uint64_t head = client.next
        cdef Py_ssize_t at_bytes = client.kept_from + client.kept.used_bytes
        cdef Request *request
        requests, counts = self.requests(None)
        cdef bytes texts = b"".join([text for _slot, text in requests])
        buf_append_span(&client.kept, span_of_bytes(texts))  # first, because memory may run out

        for (slot, text), count in zip(requests, counts):
            request = client._begin(slot, not self._writes)
            request.at_bytes = at_bytes
            request.len_bytes = len(text)
            request.lead_count = count - 1
            request.back = <uint32_t> (client.next - 1 - head)
            request.join = ROUTING_EXEC
            at_bytes += request.len_bytes
            if self._writes and client.pool.hot is not None:
                client.pool.hot.wrote(slot)

        request = &client.requests[head & (client.room - 1)]
        request.parts = request.missing = <uint32_t> len(requests)
        return 0


cdef list _key_positions(object spec, list words):
    if spec is None or not spec.accepts(len(words)):
        return []
    if spec.first_key == spec.last_key == 1 and spec.get_keys is None:  # the row's own search costs more than all the rest
        return [1]
    return spec.key_positions(words)


cdef int _common_slot(list words, list positions) except -3:
    cdef int slot = <int> slot_of_span(span_of_bytes(words[positions[0]]))
    for position in positions[1:]:
        if <int> slot_of_span(span_of_bytes(words[position])) != slot:
            return SEVERAL_SLOTS
    return slot


cdef bint _is_plain_read(object spec) except -1:
    return "readonly" in spec.flags and spec.categories.isdisjoint(("blocking", "scripting"))


# Whether it sets, deletes or expires without a condition.
cdef bint _is_plain_write(object spec, list words, list positions) except -1:
    if "batch_write" not in spec.internal_flags:
        return False

    # The other keys and values may look like options.
    return not spec.is_conditional(spec.part(words, positions[:1]) if len(positions) > 1 else words)


# An iterator over the replies to the `count` commands of one slot.
cdef object _results(bytes reply, Py_ssize_t count):
    if count == 1:
        return iter((reply,))
    if reply.startswith(b"-"):  # EXECABORT would tell the client that nothing has run
        return iter([b"-" + reply[1:].removeprefix(DISCARDED)] * count)
    return items_of(reply)


def items_of(bytes array not None):
    """Yields the encoded items of an encoded array. Raises ValueError if it is malformed."""
    cdef Frame frame
    cdef Py_ssize_t start = array.index(b"\n") + 1
    while start < len(array):
        frame_reset(&frame)
        if frame_step(&frame, span_of(<const char *> array + start, len(array) - start)) != FRAME_WHOLE:
            raise ValueError("the reply is no whole array")
        yield array[start:start + frame.at_bytes]
        start += frame.at_bytes


# ---------------------------------------------------------------------------------------- in the pipeline

cdef int try_batch(Pipeline client, Publisher *publisher) except -1:
    """EXEC of commands with keys of several slots. Returns TAKEN, WAITS or ALONE."""
    gatherer = client.pool.gatherers.get("exec")
    if gatherer is None or not _is_usual(client):
        return ALONE
    if client.barrier_end > client.first:
        return client._wait_for_replies(0)
    if client._may_ask() == WAITS:
        return WAITS
    if not gatherer(client, client.arguments()):
        return ALONE

    if client.transaction.some_flags & FLAG_WRITE:
        note_unanswered(client, &publisher.writes, SEVERAL_SLOTS)
    client.transaction = None
    return TAKEN


cdef bint _is_usual(Pipeline client) noexcept:
    if client.transaction.broken or client.node_watch is not None or client.engine.calls_observed:
        return False
    if client.lead is not None or client.reply_mode != REPLIES_ON:
        return False
    return client.pool.readers is None and client.pool.bypasses is None


cdef int write_batch(Pipeline client, Request *head) except -1:
    """Writes the reply to the EXEC whose parts are first in the pipeline."""
    cdef dict plans = client.notes[PLANS_NOTE]
    cdef Plan plan = plans.pop(client.first)
    if not plans:
        del client.notes[PLANS_NOTE]
        client.notes = client.notes or None  # the hot path looks no further

    cdef Request *request
    cdef uint32_t index
    cdef list replies = []
    for index in range(head.parts):
        request = &client.requests[(client.first + index) & (client.room - 1)]
        replies.append(span_bytes(span_of(client.early.data + request.reply_at, request.reply_bytes)))

    resp_prefixed(&client.out, 42, len(plan._steps))
    for reply in plan.results(replies):
        buf_append_span(&client.out, span_of_bytes(reply))
    return 0


def is_in_batch(Pipeline client not None, uint64_t number):
    """Whether this request under way is a part of a batch."""
    return client.first <= number < client.next and client.requests[number & (client.room - 1)].join == ROUTING_EXEC
