"""A blocking command in a pipeline mostly finds its job. So it is *tried* on the shared connection (requests/router_tries.pyx).

Nothing behind it may take effect before it has its reply. Nor may a read run earlier, because it must see what the job's producer
has written. So its *run* has only requests on the same connection. The node skips these when a tried command has to wait, or fails.
No write follows a blocking read in its run, so that the read can go on waiting after a broken connection.

The next request waits for the run's replies. What was skipped goes back into the client's input, and the pop then runs alone
(blocking_commands.pyx). So does a pop that was refused, or not sent. The retries never send one, since it could block other clients.
"""

from libc.string cimport memchr, memcpy, memset

from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_free
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.proxy.backends cimport Backend, Pool
from node.engine.proxy.blocking_commands cimport can_block
from node.engine.proxy.checks cimport is_permitted, slot_of_keys
from node.engine.proxy.departures cimport may_be_held
from node.engine.proxy.frames cimport span_of_bytes
from node.engine.proxy.lookup cimport next_command, takes_runs
from node.engine.proxy.pipeline cimport (
    ALONE,
    RETRY,
    ROUTING_BLOCKING,
    ROUTING_ONE,
    ROUTING_PAIRS,
    ROUTING_SUM,
    ROUTING_VALUES,
    SENT,
    TAKEN,
    WAITS,
    routing_of,
)
from node.engine.proxy.request_sizes cimport UNCHECKED_BYTES
from node.engine.proxy.window cimport WINDOW_MAX, WINDOW_MIN, window_sent
from node.engine.requests.metering cimport count_request, is_own_traffic
from node.engine.requests.registry cimport FLAG_MAY_REPLICATE, FLAG_PUBSUB, FLAG_READONLY, FLAG_WRITE
from node.engine.requests.resp cimport resp_prefixed
from node.engine.requests.routers cimport begins, is_refusal_reply

from node.engine.proxy.backends import UNKNOWN, UNSENT
from node.engine.requests.phrases import ErrorCause

cdef bytes TRY = b"$10\r\nROUTER-TRY\r\n"
cdef bytes END_OF_RUN = b"*1\r\n" + TRY

cdef Buf _wrapped  # the request that is being sent


# --------------------------------------------------------------------------------------------------- sending

cdef int try_pops(Pipeline client, Command command, Span input, Py_ssize_t *taken_bytes) except -1:
    """Sends the blocking command in argv, which begins `input`, and its run. Returns TAKEN, WAITS or ALONE."""
    if client.tried_count_max == 0:
        client.tried_count_max = WINDOW_MIN if client.first == client.next else 0
        return ALONE

    cdef bint is_in_pipeline = client.first != client.next or client.parser.at_bytes < input.len_bytes
    if not is_in_pipeline or not may_send_run(client) or not is_permitted(client, command):
        return ALONE

    cdef int slot = slot_of_keys(client, command)
    cdef Backend backend = None if slot < 0 else run_backend(client, slot)
    if backend is None:
        return ALONE
    if client._may_ask() == WAITS:
        return WAITS

    try:
        taken_bytes[0] = _send_run(client, backend, command, slot, input)
    except BaseException:
        client.closing = True  # a part of its input is sent, and would be taken again
        backend.drop("its node may be skipping requests")
        raise
    return TAKEN


cdef bint may_send_run(Pipeline client) except -1:
    cdef Pool pool = client.pool
    if not takes_runs(client) or client.parser.at_bytes > UNCHECKED_BYTES or client.leaves or client.node_watch is not None:
        return False
    if pool.readers is not None or pool.bypasses is not None or pool.changing or client.engine.changing_databases:
        return False
    return not (may_be_held(client) or client.deferred_count or max(client.barrier_end, client.carried_end) > client.first)


cdef Backend run_backend(Pipeline client, int slot):
    """The connection for a run; None if the slot's node takes none now."""
    cdef Backend backend = client.pool.find(slot, False, client)
    return None if backend is None or not backend.tries or backend.lanes is not None or backend.is_full() else backend


cdef int end_run(Backend backend) except -1:
    return backend.put(None, 0, False, span_of_bytes(END_OF_RUN))


# Returns the length of the requests that it has taken.
cdef Py_ssize_t _send_run(Pipeline client, Backend backend, Command command, int slot, Span input) except -1:
    cdef Py_ssize_t taken_bytes = client.parser.at_bytes
    cdef bint has_blocking_read = only_reads(command)
    client.tried_first = client.next
    send_tried(client, backend, slot, only_reads(command), span_of(input.at, taken_bytes))
    _count(client, command)

    while client.next - client.tried_first < <uint64_t> client.tried_count_max and client._has_window() and not backend.is_full():
        command = next_command(client, span_of(input.at + taken_bytes, input.len_bytes - taken_bytes), UNCHECKED_BYTES)
        if command is None or (has_blocking_read and not only_reads(command)):
            break
        if not _send_behind(client, backend, command, span_of(input.at + taken_bytes, client.parser.at_bytes)):
            break

        has_blocking_read |= only_reads(command) and _request(client, client.next - 1).is_tried
        taken_bytes += client.parser.at_bytes
        _count(client, command)

    end_run(backend)
    client.tried_end = client.returned_first = client.next
    client.tried_count_max = min(2 * client.tried_count_max, <int> WINDOW_MAX)
    return taken_bytes


cdef inline int _count(Pipeline client, Command command) except -1:
    count_request(client)
    return client._count(command)


cdef bint only_reads(Command command) noexcept:
    return command.flags & (FLAG_READONLY | FLAG_WRITE) == FLAG_READONLY


cdef bint is_plain(Command command, int routing) noexcept:
    """Whether it is simply forwarded if its keys have one slot, and publishes nothing."""
    return routing in (ROUTING_ONE, ROUTING_VALUES, ROUTING_SUM, ROUTING_PAIRS) and not command.flags & (FLAG_PUBSUB | FLAG_MAY_REPLICATE)


# Sends the request in argv. Returns False if it cannot belong to the run that has this connection.
cdef bint _send_behind(Pipeline client, Backend backend, Command command, Span raw) except -1:
    cdef int routing = routing_of(client.pool, command)
    cdef int slot = slot_of_keys(client, command) if routing == ROUTING_BLOCKING or is_plain(command, routing) else -1
    if slot < 0 or client.pool.find(slot, False, client) is not backend:
        return False

    if routing != ROUTING_BLOCKING or not can_block(client, command):
        return client._send_one(slot, only_reads(command), raw) == TAKEN
    return is_permitted(client, command) and send_tried(client, backend, slot, only_reads(command), raw) != NULL


cdef Request *send_tried(Pipeline client, Backend backend, int slot, bint reads, Span raw) except NULL:
    """Sends the request in argv behind ROUTER-TRY."""
    cdef Request *request = client._begin(slot, reads)
    client._keep_request(raw)
    request.len_bytes = <Py_ssize_t> (client.kept_from + client.kept.used_bytes - request.at_bytes)
    request.is_tried = True
    if not request.reads and client.pool.hot is not None:
        client.pool.hot.wrote(slot)

    cdef const char *kept = <const char *> client.kept.data + (request.at_bytes - client.kept_from)
    cdef const char *words = <const char *> memchr(kept, 13, <size_t> request.len_bytes) + 2
    _wrapped.used_bytes = 0
    resp_prefixed(&_wrapped, 42, client.argc + 1)
    buf_append_span(&_wrapped, span_of_bytes(TRY))
    buf_append(&_wrapped, words, request.len_bytes - (words - kept))

    backend.put(client, client.next - 1, False, span_of(_wrapped.data, _wrapped.used_bytes))
    request.state = SENT
    window_sent(&client.window, client.next - 1, <int> (client.next - 1 - client.first), client.engine.monotonic_ms)
    client.in_flight += 1
    return request


# ----------------------------------------------------------------------------------------------- taking back

cdef inline Request *_request(Pipeline client, uint64_t number) noexcept:
    return &client.requests[number & (client.room - 1)]


cdef bint takes_back(Pipeline client, uint64_t number, Span outcome) except -1:
    """Whether this request is to be taken from the input again. If so, it leaves the ring without a reply.

    Args:
        outcome: its reply, or why its connection gave none.
    """
    if number < client.tried_first:
        return False
    if number < client.returned_first:
        if not _has_no_effect(client, number, outcome):
            return False
        _return_to_input(client, number)

    _drop(client, number)
    return True


# Whether neither this request nor any behind it has changed anything.
cdef bint _has_no_effect(Pipeline client, uint64_t number, Span outcome) except -1:
    if begins(outcome, b"-SKIPPED ", 9):
        return True
    if not _request(client, number).is_tried or outcome.at[0] not in b"-U":
        return False

    cdef bytes why = span_bytes(outcome)
    if why == UNKNOWN or ErrorCause.UNCONFIRMED.explains(why):  # it may have run
        return _request(client, number).reads
    return why == UNSENT or is_refusal_reply(outcome)


# Returns the requests from this one on. Those in flight leave the ring when they come back.
cdef int _return_to_input(Pipeline client, uint64_t first) except -1:
    cdef uint64_t number, end = client.returned_first
    cdef Request *last = _request(client, end - 1)
    cdef Py_ssize_t at_bytes = _request(client, first).at_bytes - client.kept_from
    _prepend(client, span_of(client.kept.data + at_bytes, last.at_bytes - client.kept_from + last.len_bytes - at_bytes))
    client.returned_first = first
    client.tried_count_max = 0
    if client.first_write_end > first:  # no write of its pipeline has run
        client.first_write_end = 0

    client.command_count -= end - first
    client.engine.counters.commands -= end - first
    client.user.counters.requests -= (end - first) * is_own_traffic(client)

    for number in range(first, end):
        _request(client, number).muted = True
        if _request(client, number).state == RETRY:
            client._forget_reply(_request(client, number))
            _drop(client, number)
    return 0


cdef inline int _drop(Pipeline client, uint64_t number) except -1:
    return client._settle(number, span_of(b"+", 1))  # it is muted


cdef int _prepend(Pipeline client, Span requests) except -1:
    cdef Buf input
    if requests.len_bytes <= client.in_at:
        client.in_at -= requests.len_bytes
        memcpy(client.inbuf.data + client.in_at, requests.at, <size_t> requests.len_bytes)
        return 0

    memset(&input, 0, sizeof(Buf))
    try:
        buf_append_span(&input, requests)
        buf_append(&input, client.inbuf.data + client.in_at, client.inbuf.used_bytes - client.in_at)
        client.inbuf, input = input, client.inbuf
        client.in_at = 0
    finally:
        buf_free(&input)
    return 0
