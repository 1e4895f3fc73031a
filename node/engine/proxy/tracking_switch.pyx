"""A tracking client has node connections of its own, which cost far more than a command. So CLIENT TRACKING OFF only *pauses*.

The nodes go on tracking, and the router drops their invalidations. The same CLIENT TRACKING ON takes the pause back. Python makes
it final before it runs any command for the client, and otherwise within a second (router/proxy/client_state.py).
"""

cimport cython

from node.engine.memory.span cimport span_is
from node.engine.proxy.pipeline cimport ALONE, TAKEN


@cython.final
cdef class TrackingSwitch:
    cdef list words  # of the client's CLIENT TRACKING ON
    cdef set paused_clients  # of the whole router
    cdef readonly bint is_paused
    cdef public bint is_overdue  # the pause becomes final before the client's next request

    def __cinit__(self, list words not None, set paused_clients not None):
        self.words = words
        self.paused_clients = paused_clients


cdef bint is_paused(Pipeline client) noexcept:
    return client.tracking_switch is not None and (<TrackingSwitch> client.tracking_switch).is_paused


cdef int try_switch(Pipeline client, Command command) except -1:
    """For the command in argv, of a client that has a switch. Returns TAKEN if its reply is OK, and otherwise WAITS or ALONE."""
    cdef TrackingSwitch switch = <TrackingSwitch> client.tracking_switch
    if command.name != "client|tracking":
        return ALONE

    if client.argc == 3 and span_is(client.argv[2], "OFF"):
        return _pause(client, switch)
    if not switch.is_paused or client.arguments() != switch.words:
        return ALONE

    switch.is_paused = switch.is_overdue = False
    switch.paused_clients.discard(client)
    return TAKEN


cdef int _pause(Pipeline client, TrackingSwitch switch) except -1:
    if client.node_watch is not None:
        return ALONE

    # The invalidations that it has caused, or that have arrived, belong ahead of the reply.
    if client.first != client.next and (client.all_writes_end > client.first or client.held_pushes is not None):
        return client._wait_for_replies(0)

    switch.paused_clients.add(client)
    switch.is_paused = True
    client.lead = None
    return TAKEN


cdef int end_overdue_pause(Pipeline client) except -1:
    """For a client that has a switch. Returns TAKEN if its next request may be taken, and otherwise WAITS."""
    if not (<TrackingSwitch> client.tracking_switch).is_overdue or client.blocked or client.closing:
        return TAKEN
    if client.first != client.next:
        return client._wait_for_replies(0)

    if client.in_waiting:  # it must leave this list, or no other pool would take it into its own
        client.pool.wake()
    client.pool.handle_in_python(client, "untracks", [])
    return TAKEN
