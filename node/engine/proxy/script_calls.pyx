"""Sends the calls of scripts and functions, and tells router/proxy/scripts.py and proven_scripts.py of them.

It is a module of its own so that the compiler cannot inline it, which would make all other requests dearer.
"""

from libc.stdint cimport uint64_t

from node.engine.memory.span cimport span_bytes

from node.engine.proxy.pipeline import report_success


cdef int send_script(Pipeline client, Command command, int slot, bint reads, Span raw) except -1:
    """Sends the call in argv. Returns TAKEN or WAITS."""
    cdef bytes name = span_bytes(client.argv[1])
    cdef uint64_t number = client.next
    cdef int outcome
    scripts = client.pool.scripts
    if scripts is not None and command.name.startswith("evalsha"):
        scripts.offer(client.pool.find(slot, reads, client), name)

    outcome = client._send_one(slot, reads, raw)
    if scripts is None or client.next == number:  # a call that waits or was refused is not in the ring
        return outcome

    if _may_be_news(scripts.proven, name) and scripts.proven.note_sent(client.arguments(), client.engine.monotonic_ms):
        report_success(client)
    return outcome


cdef bint prepare_queued_script(Pipeline client, Command command, Backend backend, list words) except -1:
    """For a call in a transaction. Returns False if Python must send that, to see whether the call succeeds."""
    scripts = client.pool.scripts
    if scripts is None:
        return True
    if _may_be_news(scripts.proven, words[1]):
        return False

    if command.name.startswith("evalsha"):
        scripts.offer(backend, words[1])
    return True


cdef inline bint _may_be_news(proven, bytes name) except -1:
    return len(<dict> proven.lost) > 0 or hash(name) not in <dict> proven.names
