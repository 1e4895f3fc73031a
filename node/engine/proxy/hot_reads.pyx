"""Routes the reads that may be of hot keys (hot.pyx): to the router's cache, to a replica, or to the primary."""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.memory.span cimport Span
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.checks cimport is_permitted
from node.engine.proxy.hot cimport Hot
from node.engine.proxy.pipeline cimport TAKEN, Pipeline, Request
from node.engine.requests.registry cimport Command
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP
from node.engine.requests.routers cimport begins


cdef int send_read(Pipeline client, Command command, int slot, Span raw) except -1:
    """Returns TAKEN or WAITS."""
    if client.pool.hot.keep_ms > 0 and client.argc == 2 and command.name == "get" and is_permitted(client, command):
        return _send_hot(client, slot, raw)
    if client.pool.hot.replica_ms > 0 and _may_go_in_turn(command):
        return _send_in_turn(client, slot, client.argv[command.first_key], raw)
    return client._send_one(slot, True, raw)


cdef int _send_hot(Pipeline client, int slot, Span raw) except -1:
    """Answers a GET from the hot-key cache, or forwards it."""
    cdef Hot hot = client.pool.hot
    cdef Span answer
    cdef uint64_t hash = 0
    cdef Request *request
    cdef int outcome
    if not hot.lookup(<void *> client.pool, client.argv[1], slot, client.engine.monotonic_ms, &answer, &hash):
        outcome = client._send_one(slot, True, raw)
        if outcome == TAKEN and hash != 0 and client.first != client.next:  # a refused request is not in the ring
            request = &client.requests[(client.next - 1) & (client.room - 1)]
            request.hot = hash
            request.writes = hot.writes_to(slot)
        return outcome
    if _awaits_write(client, slot):
        return client._send_one(slot, True, raw)
    hot.answered += 1
    if begins(answer, b"$-1", 3) or begins(answer, b"_", 1):
        client.user.counters.misses += 1
    else:
        client.user.counters.hits += 1
    client._begin(slot, True)
    if client.reply_mode == REPLIES_SKIP:
        client.reply_mode = REPLIES_ON
    client._settle(client.next - 1, answer)
    return TAKEN


cdef int _send_in_turn(Pipeline client, int slot, Span key, Span raw) except -1:
    """Forwards a read of one key, to a replica if the key is hot."""
    cdef Hot hot = client.pool.hot
    cdef uint64_t hash = 0
    cdef uint32_t turn = hot.turn(<void *> client.pool, key, slot, client.engine.monotonic_ms, &hash)
    cdef Backend helper = None if turn == 0 or _awaits_write(client, slot) else client.pool.helper(slot, turn, client)
    cdef Request *request
    if helper is None:
        return client._send_one(slot, True, raw)
    client._send_to(helper, slot, True, raw)
    hot.spread += 1
    request = &client.requests[(client.next - 1) & (client.room - 1)]
    request.helped = True
    request.hot = hash
    return TAKEN


# Whether any copy of a hot key can answer this read.
cdef bint _may_go_in_turn(Command command) except -1:
    return 0 < command.first_key == command.last_key and (command.arity > 0 or "has_cursor" not in command.spec.internal_flags)


# Whether the client awaits the reply to a write to this slot. Until then, a cached reply or a replica may be older than that write.
cdef bint _awaits_write(Pipeline client, int slot) noexcept:
    cdef uint64_t number
    cdef Request *request
    for number in range(client.first, client.all_writes_end):
        request = &client.requests[number & (client.room - 1)]
        if request.slot == slot and not request.reads:
            return True
    return False
