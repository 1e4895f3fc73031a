"""SELECT among requests that are under way.

Each database has its own pool of node connections, and a request on one could overtake a request on another. So until the requests
before its SELECT are answered, a client stays on the connections of the pool that it has left, its *carrier*. A plain command goes
there between two ROUTER-SELECT (requests/routers.pyx). Any other command waits for the replies.

Several shards share no connection, so there only reads pass a SELECT. After a failure, Python resends the requests one at a time.
"""

from libc.stdint cimport uint16_t, uint64_t

from node.engine.memory.span cimport span_bytes
from node.engine.proxy.backends cimport Backend, Pool
from node.engine.proxy.checks cimport slot_of_keys
from node.engine.proxy.departures cimport may_be_held
from node.engine.proxy.frames cimport span_of_bytes
from node.engine.proxy.pipeline cimport NO_ROUTES, ROUTING_SCRIPT, TAKEN, WAITS
from node.engine.requests.registry cimport DATABASES_SELECTED, FLAG_MAY_REPLICATE, FLAG_PUBSUB, FLAG_READONLY, FLAG_WRITE

cdef bytes BACK = b"*2\r\n$13\r\nROUTER-SELECT\r\n$4\r\nBACK\r\n"


cdef bint try_select(Pipeline client) except -1:
    """Leads the client to the pool that Python found for the SELECT in argv the last time. Returns False if it must run alone."""
    cdef Pool pool = client.pool.successors.get(span_bytes(client.argv[1]))
    if pool is None:
        return False

    if pool is not client.pool and client.first != client.next:
        if not _may_stay(client):
            return False
        _stay_on_carrier(client, pool)
    client.enter(pool)
    return True


cdef bint _may_stay(Pipeline client) except -1:
    cdef Pool pool = client.pool
    if pool.readers is not None or client.node_watch is not None or client.engine.changing_databases or may_be_held(client):
        return False
    if client.deferred_count or client.gathered_end > client.first:  # these would later use the new pool
        return False
    return len(pool.backends) == 1 or client.all_writes_end <= client.first


cdef int _stay_on_carrier(Pipeline client, Pool next_pool) except -1:
    cdef uint16_t mark = <uint16_t> client.database_number + 1
    cdef uint64_t number = client.next
    while number != client.first and client.requests[(number - 1) & (client.room - 1)].left_database == 0:
        number -= 1
        client.requests[number & (client.room - 1)].left_database = mark

    if client.carried_end <= client.first:
        client.carrier = client.pool
    if client.carrier is client.pool:
        client.carrier_routes = client.routes
    client.routes = client.carrier_routes if next_pool is client.carrier else NO_ROUTES
    return _note_carried(client)


cdef int _note_carried(Pipeline client) except -1:
    client.carried_end = client.next
    if len(client.carrier.backends) > 1:
        client.barrier_end = client.next
    return 0


# Whether it uses only the selected database, publishes nothing, and is refused on a fenced connection.
cdef bint _is_plain(Command command, int routing) noexcept:
    if routing == ROUTING_SCRIPT or command.flags & (FLAG_PUBSUB | FLAG_MAY_REPLICATE):
        return False
    return command.databases == DATABASES_SELECTED and command.flags & (FLAG_READONLY | FLAG_WRITE) != 0


cdef int send_on_carrier(Pipeline client, Command command, int routing, bint reads, Span raw) except -1:
    """For a request that cannot take the connections of its client's pool now. Returns TAKEN or WAITS."""
    cdef Pool carrier = client.carrier
    if client.carried_end <= client.first or carrier is client.pool or carrier.version != client.carrier_routes:
        return WAITS
    if client.requests[client.first & (client.room - 1)].left_database == 0:  # or an endless pipeline would stay for ever
        return WAITS
    if not client._has_window() or carrier.bypasses is not None or may_be_held(client):
        return WAITS

    cdef int slot = slot_of_keys(client, command) if _is_plain(command, routing) else -1
    cdef Backend backend = None if slot < 0 else carrier.find(slot, reads, client)
    if backend is None or backend.is_full() or not backend.fences:  # the node has refused our HELLO
        return WAITS

    if not reads and carrier.hot is not None:
        carrier.hot.wrote(slot)
    try:
        backend.put(None, 0, False, span_of_bytes(client.pool.selection))
        client._send_to(backend, slot, reads, raw)
        backend.put(None, 0, False, span_of_bytes(BACK))
    except BaseException:
        backend.drop("it may be in another database")
        raise

    client.waits = False
    _note_carried(client)
    return TAKEN
