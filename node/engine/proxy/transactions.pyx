"""Queues a transaction, and makes the first attempt of WATCH and EXEC. The others: router/proxy/transactions.py.

MULTI, the queued commands and EXEC go out in one piece, so they can use the shared connection, and are resent like one request.
WATCH borrows a connection until the transaction ends.
"""

from cpython.object cimport PyObject
from libc.stdint cimport uint32_t

from node.engine.memory.buf cimport Buf, buf_append
from node.engine.memory.span cimport span_of
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.borrowed cimport NodeWatch, borrow, give_back, may_send
from node.engine.proxy.checks cimport refusal_of, slot_of_keys
from node.engine.proxy.pipeline cimport (
    ALONE,
    ROUTING_IN_PYTHON,
    ROUTING_REFUSED,
    ROUTING_SCRIPT,
    ROUTING_SELECT,
    TAKEN,
    WAITS,
    FirstAttempt,
    Pipeline,
    Request,
    routing_of,
)
from node.engine.proxy.publishing cimport note_unanswered
from node.engine.proxy.script_calls cimport prepare_queued_script
from node.engine.requests.queued cimport append_text, words_of
from node.engine.requests.registry cimport FLAG_MAY_REPLICATE, FLAG_NEEDS_ROUTER, FLAG_NO_MULTI, FLAG_PUBSUB, FLAG_WRITE, Command
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP
from node.engine.requests.transaction cimport NO_SLOT, SEVERAL_SLOTS, Transaction

from node.engine.memory.resident import may_forward

# The router applies these parameters to itself too (router/proxy/config_set.py), which it cannot do in a transaction.
GUARDS = frozenset((
    "client-allow", "http-allow", "cluster-allow", "protected-mode", "requirepass", "spread-databases",
    "tls-auth-clients", "tls-ca-cert-dir", "tls-ca-cert-file", "tls-cert-file", "tls-key-file", "tls-port",
))

cdef enum:
    REVIEW_STEP_BYTES = 1 << 20  # a transaction that has grown by this much asks whether it still fits
    FRAME_BYTES = 10  # around a word in a request
    WORD_BYTES = 48  # the object of a word that is not packed
    COMMAND_BYTES = 80  # a command's object, and its place among the awaited replies
    PLANNED_BYTES = 320  # more for each command of a batch that is split (router/proxy/batches.py)

cdef bytes NO_ROOM = b"OOM command not allowed: the transaction does not fit into what 'memory-limit' leaves."
cdef bytes MULTI = b"*1\r\n$5\r\nMULTI\r\n"
cdef bytes EXEC = b"*1\r\n$4\r\nEXEC\r\n"
cdef bytes UNWATCH = b"*1\r\n$7\r\nUNWATCH\r\n"


cdef int queue(Pipeline client, Command command) except -1:
    """Checks a command between MULTI and EXEC as a node would, and queues it."""
    cdef Py_ssize_t mark = client.out.used_bytes
    cdef bytes refusal = refusal_of(client, command, True)
    cdef int slot
    client.command_count += 1
    if refusal is None and command.flags & FLAG_NO_MULTI:
        refusal = b"ERR Command not allowed inside a transaction"
    if refusal is None and routing_of(client.pool, command) == ROUTING_REFUSED:
        refusal = b"ERR '%b' does not work through a router: send it to each primary" % command.name.encode()
    if refusal is None and (_needs_the_router(client, command) or _sets_a_guard(client, command)):
        refusal = b"ERR '%b' inside MULTI does not work through a router: send it on its own" % command.name.encode()
    if refusal is not None:
        client._reject(command, refusal)
        return TAKEN
    slot = slot_of_keys(client, command)
    if slot == SEVERAL_SLOTS and not command.spec.splits_by_key:  # otherwise EXEC finds out whether it is in a batch
        client._reject(command, client.crossslot_error)
        client._report_crossslot(command.name)
        return TAKEN
    if client._queues():
        if not _has_room(client):
            client.transaction.queued.clear()
            client.transaction.queued_bytes = client.transaction.word_count = 0
            client._reject(command, NO_ROOM)
            return TAKEN
        if slot != NO_SLOT:
            client.transaction.note_slot(slot)
        if client.home >= 0 and (client.transaction.slot == SEVERAL_SLOTS or client.node_watch is not None):
            client.transaction.slot = client.home  # the other slots are those of shard channels
        client.transaction.queue(client.arguments(), command.flags)
    client.reply_simple("QUEUED")
    client.mute(mark)
    return TAKEN


# Whether the transaction still fits with the command in argv.
cdef bint _has_room(Pipeline client) except -1:
    cdef Transaction transaction = client.transaction
    cdef Py_ssize_t before_bytes = transaction.queued_bytes + transaction.word_count * FRAME_BYTES
    cdef Py_ssize_t encoded_bytes = before_bytes, held_bytes
    cdef int index
    for index in range(client.argc):
        encoded_bytes += client.argv[index].len_bytes + FRAME_BYTES
    if encoded_bytes // REVIEW_STEP_BYTES == before_bytes // REVIEW_STEP_BYTES:
        return True

    held_bytes = encoded_bytes + (transaction.word_count + client.argc) * WORD_BYTES + len(transaction.queued) * COMMAND_BYTES
    if transaction.slot == SEVERAL_SLOTS:
        held_bytes += len(transaction.queued) * PLANNED_BYTES
    return may_forward(held_bytes, encoded_bytes)


cdef bint _sets_a_guard(Pipeline client, Command command) except -1:
    if command.name == "config|set":
        for name in client.arguments()[2::2]:
            if name.lower().decode("latin-1") in GUARDS:
                return True
    return False


# Whether the one node that runs a transaction would give this command a wrong result.
cdef bint _needs_the_router(Pipeline client, Command command) except -1:
    if command.flags & FLAG_NEEDS_ROUTER:
        return True
    if len(client.pool.backends) <= 1 or command.first_key > 0 or command.name == "publish":
        return False
    return client.pool.needs_all_shards is not None and client.pool.needs_all_shards(client.arguments(), client.home >= 0)


# ------------------------------------------------------------------------------------------------ EXEC

cdef int send_transaction(Pipeline client, Publisher *publisher) except -1:
    """Sends a transaction without WATCH as one request among the client's others. Returns TAKEN, WAITS or ALONE."""
    cdef Transaction transaction = client.transaction
    if not _has_one_node(transaction) or client.node_watch is not None:
        return ALONE

    cdef int slot = max(transaction.slot, 0)
    if client.pool.bypass(slot) is not None:  # Python finds out whether it only reads
        return ALONE

    # No node fences the messages in a transaction.
    cdef bint may_publish = transaction.some_flags & (FLAG_PUBSUB | FLAG_MAY_REPLICATE) != 0
    if (may_publish and client.all_writes_end > client.first) or client.barrier_end > client.first:
        return client._wait_for_replies(0)
    if client._may_ask() == WAITS:
        return WAITS

    cdef Backend backend = client.pool.find(slot, False, client)
    if backend is None or backend.is_full() or not _prepare(client, backend, transaction.queued):
        return ALONE

    _send(client, backend, slot)
    if transaction.some_flags & (FLAG_WRITE | FLAG_MAY_REPLICATE):
        note_unanswered(client, &publisher.writes, slot)
    return TAKEN


cdef inline bint _has_one_node(Transaction transaction) noexcept:
    return transaction is not None and not transaction.broken and transaction.slot != SEVERAL_SLOTS


cdef int _send(Pipeline client, Backend backend, int slot) except -1:
    cdef list queued = client.transaction.queued
    cdef Py_ssize_t start_bytes = client.kept.used_bytes
    if client.lead is not None:
        buf_append(&client.kept, <const char *> client.lead, len(client.lead))
    _encode(&client.kept, queued)

    cdef Request *request = client._begin(slot, False)  # not before, because the encoding may run out of memory
    request.at_bytes = client.kept_from + start_bytes
    request.len_bytes = client.kept.used_bytes - start_bytes
    request.lead_count = <uint32_t> len(queued) + (1 if client.lead is None else 2)

    client.transaction = client.lead = None
    if client.reply_mode == REPLIES_SKIP:
        client.reply_mode = REPLIES_ON
    if client.pool.hot is not None:
        client.pool.hot.wrote(slot)
    return client._hand_over(client.next - 1, backend)


cdef bint try_watched_exec(Pipeline client) except -1:
    """Sends a transaction on the connection of its WATCH. Returns False if Python must do that."""
    cdef Transaction transaction = client.transaction
    if not _has_one_node(transaction) or client.node_watch is None:
        return False

    cdef Backend backend = _watching_backend(client, transaction.slot)
    if backend is None or backend.is_full() or not _prepare(client, backend, transaction.queued):
        return False

    if transaction.slot >= 0:
        client.wrote_to(transaction.slot)
    _encode(&client.kept, transaction.queued)
    client._attempt(ExecAttempt(backend, client.arguments(), False), len(transaction.queued) + 2)
    return True


# Loads the scripts of the queued commands. Returns False at a command that concerns the router too, such as CONFIG SET.
cdef bint _prepare(Pipeline client, Backend backend, list queued) except -1:
    cdef Command command
    cdef list words
    cdef bytes name
    cdef int routing
    for item in queued:
        words = words_of(item)
        name = words[0]
        command = <Command> <PyObject *> client.engine.registry.find(span_of(<const char *> name, len(name)))
        routing = routing_of(client.pool, command)
        if routing == ROUTING_IN_PYTHON or routing == ROUTING_SELECT or command.name == "client":
            return False
        if routing == ROUTING_SCRIPT and not prepare_queued_script(client, command, backend, words):
            return False
    return True


cdef int _encode(Buf *request, list queued) except -1:
    buf_append(request, <const char *> MULTI, len(MULTI))
    for item in queued:
        append_text(request, item)
    return buf_append(request, <const char *> EXEC, len(EXEC))


cdef class ExecAttempt(FirstAttempt):
    cdef bint concludes(self, Pipeline client) except -1:
        client.transaction = None
        client.node_watch = None  # EXEC has ended it at the node
        give_back(self.backend)
        return True


# ----------------------------------------------------------------------------------------------- WATCH

cdef bint try_watch(Pipeline client, Command command) except -1:
    """Sends the WATCH in argv. Returns False if Python must do that."""
    cdef int slot = slot_of_keys(client, command)
    cdef bint is_first = client.node_watch is None
    cdef Backend backend
    cdef WatchAttempt attempt
    if slot < 0 or client.transaction is not None:
        return False
    backend = borrow(client.pool, slot) if is_first else _watching_backend(client, slot)
    if backend is None:
        return False
    attempt = WatchAttempt(backend, client.arguments(), is_first)
    attempt.slot = slot
    client._keep_words(0, client.argc)
    client._attempt(attempt, 1)
    return True


# The connection of the client's WATCH, if a request for this slot can simply go there.
cdef Backend _watching_backend(Pipeline client, int slot):
    cdef NodeWatch watch = client.node_watch
    if watch.pool is not client.pool or watch.is_moved or watch.backend.closing:
        return None
    return watch.backend if slot == NO_SLOT or slot == watch.slot else None


cdef class WatchAttempt(FirstAttempt):
    cdef int slot

    cdef bint concludes(self, Pipeline client) except -1:
        if client.node_watch is None:
            client.node_watch = NodeWatch(self.backend, client.pool, self.slot, self.words[1:])
        else:
            client.node_watch.keys.update(self.words[1:])
        return True


cdef int end_watch(Pipeline client) except -1:
    """Ends the client's WATCH without EXEC. A connection that UNWATCH is sure to clear is lent again at once."""
    cdef Backend backend = client.node_watch.backend
    cdef bint is_reusable = _watching_backend(client, NO_SLOT) is not None and backend.first == backend.next
    cdef bint is_in_use = client.closing and client.blocked  # its cancelled task may still close the connection
    client.node_watch = None
    if is_reusable and not is_in_use and may_send(client, "unwatch"):
        backend.put(None, 0, False, span_of(<const char *> UNWATCH, len(UNWATCH)))
        return give_back(backend)
    return backend.drop("nothing is watched any more")
