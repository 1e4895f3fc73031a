"""Keeps a client's messages behind its earlier writes, so that a subscriber that gets one finds the write.

An unanswered write may be on its way to another node, or be refused and sent again. So a request that may publish

    is sent at once    if those writes have its slot or its node. After a refusal, the node refuses it too (requests/routers.pyx)
    is deferred        otherwise. It takes its place in the ring, and leaves when they are answered. The later requests go on
    waits              in the input, with all later requests, if it is a script, since that may write too

Rejected: to publish at the node of the writes. Subscribers could then get one publisher's messages out of order.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.memory.span cimport span_bytes, span_is, span_of
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.pipeline cimport ANSWERED, DEFERRED, RETRY, ROUTING_SCRIPT, SENT, TAKEN, Request
from node.engine.proxy.window cimport window_sent
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP

from node.engine.proxy.backends import UNSENT


cdef int sole_owner(Pipeline client) except -3:
    return 0 if len(client.pool.backends) == 1 else SEVERAL_OWNERS


cdef inline bint _have_other_slot(Pipeline client, Writes *writes, int slot) noexcept:
    return writes.end > client.first and writes.slot != slot


cdef inline bint _have_other_owner(Pipeline client, Writes *writes, int slot) noexcept:
    return writes.end > client.first and writes.owner != client.engine.slot_owner[slot]


# A read on another connection can leave the old value in the router's cache, until the reply to the write arrives.
cdef inline bint _has_hot_copies(Pipeline client) noexcept:
    return client.pool.hot is not None and (client.pool.hot.keep_ms > 0 or client.pool.hot.replica_ms > 0)


cdef bint _script_may_publish(Pipeline client, Command command) except -1:
    cdef int index
    for index in range(3, client.argc):  # some libraries pass the command's name
        if span_is(client.argv[index], "PUBLISH") or span_is(client.argv[index], "SPUBLISH"):
            return True

    word = span_bytes(client.argv[1]).lower()
    if client.pool.scripts is None or not command.name.startswith("evalsha"):
        return b"publish" in word
    script = client.pool.scripts.copies.get(word)
    return script is None or script.may_publish


cdef int way_to_publish(Pipeline client, Publisher *publisher, Command command, int routing, int key_slot, int slot) except -1:
    """SEND, DEFER or WAIT, for the request in argv, which goes to the owner of `slot` behind unanswered ones.

    Args:
        key_slot: that of its keys, or NO_SLOT.
    """
    cdef bint is_message = command.flags & FLAG_PUBSUB != 0
    cdef bint is_function = not is_message and command.name == "fcall"
    cdef Writes *writes = &publisher.writes
    cdef Writes *calls = writes if is_function else &publisher.function_calls  # a pipeline of them must not run one by one
    cdef Backend backend
    cdef bint follows

    if not is_message and not is_function and routing != ROUTING_SCRIPT:
        return SEND
    if not client.deferred_count and not _have_other_slot(client, writes, key_slot) and not _have_other_slot(client, calls, key_slot):
        return SEND
    if routing == ROUTING_SCRIPT and not is_function and not _script_may_publish(client, command):
        return SEND

    backend = client.pool.find(slot, False, client)
    if backend is None or backend.is_full():
        return WAIT
    follows = not _have_other_owner(client, writes, slot) and not _have_other_owner(client, calls, slot)
    if follows and not client.deferred_count and not _has_hot_copies(client):
        return SEND if backend.fences_messages and command.flags & FLAG_MAY_REPLICATE else WAIT
    return DEFER if is_message and backend.lanes is None and client.lead is None else WAIT


cdef int defer(Pipeline client, Publisher *publisher, int slot, Span raw) except -1:
    """Takes the message in argv. Returns TAKEN."""
    cdef Request *request = client._begin(slot, False)
    client._keep_request(raw)
    request.len_bytes = <Py_ssize_t> (client.kept_from + client.kept.used_bytes - request.at_bytes)
    request.state = DEFERRED
    window_sent(&client.window, client.next - 1, <int> (client.next - 1 - client.first), client.engine.monotonic_ms)
    if client.reply_mode == REPLIES_SKIP:
        client.reply_mode = REPLIES_ON

    if not client.deferred_count:
        publisher.cleared = client.first
    client.deferred_count += 1
    send_deferred(client, publisher)  # the writes may be answered, and only wait for an earlier reply
    return TAKEN


cdef int send_deferred(Pipeline client, Publisher *publisher) except -1:
    """Sends the messages that no unanswered write is ahead of. Call it after each final reply."""
    cdef Request *request
    if client.retry_count:
        return 0
    if client.in_flight == 0:
        client.routes = client.pool.version
    if client.routes != client.pool.version:  # an earlier message may be on the old route
        return 0

    publisher.cleared = max(publisher.cleared, client.first)
    while client.deferred_count and not client.retry_count:
        request = &client.requests[publisher.cleared & (client.room - 1)]
        if request.state == DEFERRED:
            _send(client, publisher.cleared, request)
        elif request.state != ANSWERED and not request.reads:
            break
        publisher.cleared += 1
    return client._retry_if_settled()


cdef int _send(Pipeline client, uint64_t number, Request *request) except -1:
    cdef Backend backend = client.pool.find(request.slot, False, client)
    cdef Span words = span_of(client.kept.data + (request.at_bytes - client.kept_from), request.len_bytes)
    cdef bytes why = UNSENT
    client.deferred_count -= 1
    if backend is None or backend.is_full():
        request.state = RETRY
        client.retry_count += 1
        return client._keep_reply(request, span_of(PyBytes_AS_STRING(why), PyBytes_GET_SIZE(why)))

    backend.put(client, number, False, words, request.value, request.value_at)
    request.state = SENT
    client.in_flight += 1
    return 0
