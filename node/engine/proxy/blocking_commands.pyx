"""The first attempt of a blocking command, on a borrowed connection. The others: router/proxy/dedicated_connections.py.

A *receipt* goes ahead of a blocking write, in one piece with it. If only the receipt is answered, the write is waiting at the node,
and so may go on waiting at that node's successor.
"""

from node.engine.memory.buf cimport buf_append
from node.engine.memory.span cimport span_is
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.borrowed cimport borrow, give_back, may_send
from node.engine.proxy.checks cimport slot_of_keys
from node.engine.proxy.pipeline cimport FirstAttempt, Pipeline
from node.engine.requests.registry cimport FLAG_WRITE, Command
from node.engine.requests.session cimport Session

cdef bytes PING = b"*1\r\n$4\r\nPING\r\n"
cdef bytes HELLO = b"*1\r\n$5\r\nHELLO\r\n"


cpdef bytes receipt_for(Session client):
    """Every user may send HELLO, but PING costs a node less."""
    return PING if may_send(client, "ping") else HELLO


cdef bint can_block(Pipeline client, Command command) except -1:
    """A stream read blocks only with BLOCK. If that word is a name here, the read takes a connection that it does not need."""
    return command.spec.timeout != "block_ms" or _has_word(client, "BLOCK")


cdef bint _has_word(Pipeline client, const char *word) noexcept:
    cdef int index
    for index in range(1, client.argc):
        if span_is(client.argv[index], word):
            return True
    return False


cdef bint try_blocking(Pipeline client, Command command) except -1:
    """Sends the command in argv. Returns False if Python must do that."""
    cdef bint writes = command.flags & FLAG_WRITE != 0
    cdef int slot = slot_of_keys(client, command)
    cdef list words = client.arguments()
    cdef Backend backend
    cdef bytes receipt
    if slot < 0 or client.leaves or (not writes and b"$" in words):  # a second attempt needs the ID that `$` stood for
        return False
    backend = borrow(client.pool, slot)
    if backend is None:
        return False
    client.wrote_to(slot)
    client.begin_wait(words).backends.append(backend)
    if writes:
        receipt = receipt_for(client)
        buf_append(&client.kept, <const char *> receipt, len(receipt))
    client._keep_words(0, client.argc)
    client._attempt(BlockingAttempt(backend, words, True), 1 + writes)
    return True


def block_without_task(Pipeline client not None, Backend backend not None, list words not None, list commands not None):
    """Sends the encoded commands of a wait for which Python has found the connection. It goes on like a first attempt."""
    cdef bytes request = b"".join(commands)
    client._forget_answered()
    buf_append(&client.kept, <const char *> request, len(request))
    client.on_resume = None
    client._attempt(BlockingAttempt(backend, words, True), len(commands))
    client._forget_answered()


cdef class BlockingAttempt(FirstAttempt):
    cdef bint concludes(self, Pipeline client) except -1:
        if client.node_wait.is_stopped:  # the connection is half closed
            return False
        client.node_wait.backends.clear()  # a closing client gets no reply, so its wait can still be stopped
        give_back(self.backend)
        return True
