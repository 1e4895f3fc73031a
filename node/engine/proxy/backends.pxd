# A router's connections to the nodes, each shared by many clients. Without I/O.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.memory.span cimport Span
from node.engine.memory.value cimport Value
from node.engine.proxy.frames cimport Frame
from node.engine.proxy.hot cimport Hot
from node.engine.requests.engine cimport Engine
from node.engine.requests.session cimport Session
from node.engine.sockets.pump cimport Pump

# A request that awaits its reply on a connection.
cdef struct PendingRequest:
    void *who  # owned: an Requester or a Python callback; NULL: the reply is discarded
    uint64_t number  # the client's request number. For a callback: the id of the client that it works for, or 0
    int64_t end_bytes  # the request's end offset in all bytes written to the connection
    bint calls  # the requester is a callback, not a client


cdef class Pool


cdef class Requester(Session):
    """The interface through which a Backend delivers replies to a client."""
    cdef bint in_waiting  # the client is in Pool.waiting
    cdef bint takes_bypass  # its requests to nodes that have a bypass go over that

    cdef int answered(self, uint64_t number, Span reply) except -1
    cdef int lost(self, uint64_t number, bytes why) except -1


cdef class Backend(Session):
    """A connection to a node, either shared or dedicated to one client."""
    cdef Pump pump  # None: in tests
    cdef Frame frame
    cdef PendingRequest *pending  # owned ring of `room` entries, a power of two
    cdef uint64_t room
    cdef uint64_t first
    cdef uint64_t next
    cdef int64_t written_bytes
    cdef int64_t answered_bytes  # the `end_bytes` of the last request that was answered
    cdef Py_ssize_t fetched_bytes  # at the front of its input, buffered or still to come: `deliver_fetched` has delivered them
    # It delivers replies that its socket has yet to bring. The next request or its reply may wait for TCP, so it takes no new client.
    cdef readonly bint is_ahead_of_socket
    cdef public str token  # the secret by which other connections name this one to its node; empty: the node knows none
    cdef readonly bint is_stuck  # it counts as full until its node answers
    cdef bint is_withheld  # it sends nothing more, and ends when its node has answered the rest
    cdef bint was_full  # since the pool was last woken. Sending may have made room before the next reply arrives
    cdef readonly int64_t heard_ms  # the time of the last reply, or of the request that ended an idle period
    cdef public object on_push  # callable(message) for unsolicited messages; if None, an unexpected reply closes the connection
    cdef readonly set scripts  # the scripts that were loaded on its node
    cdef Pool pool  # the pool whose clients wait when this connection is full; None: not shared
    cdef public list lanes  # all connections to its node, itself first, if each serves one client at a time; None: it has no others
    cdef public list idle_list  # where it waits between two borrowers; None: it is not lent
    cdef void *holder  # borrowed, and only compared: the client whose requests this lane carries
    cdef bint is_wanted  # another client waits for a lane, so the holder must let this one become idle
    cdef readonly bint fences  # the node fences the slots of refused requests, and sends notices (requests/routers.pyx)
    cdef public bint fences_messages  # after a refusal, it also refuses what may publish. Off with a quorum
    cdef public bint tries  # the node knows ROUTER-TRY
    cdef bytes lead_error  # the first error, or refusal, among the replies that were discarded ahead of one request
    cdef int64_t lead_error_end  # the `end_bytes` of that request
    cdef uint64_t resumed_at  # the position of the last RESUME in `pending`
    cdef int64_t last_clients[2]  # the ids of the clients that got the last reply, and the one before it

    cdef bint is_full(self) noexcept
    # Queues a request. With a `value`, the request lacks those bytes, and they are sent from their block at `value_at`.
    cdef int put(self, object who, uint64_t number, bint calls, Span request, Value *value=*, Py_ssize_t value_at=*) except -1
    # Queues `count` requests in one piece.
    cdef int put_together(self, object who, uint64_t number, bint calls, Span requests, Py_ssize_t count) except -1
    # Queues a client's request that begins with `lead_count` commands whose replies are discarded.
    cdef int put_led(self, Requester who, uint64_t number, Span request, Py_ssize_t lead_count, Value *value, Py_ssize_t value_at) except -1
    cdef int drop(self, str reason) except -1
    cdef int _on_reply(self, Span reply) except -1
    cdef int _on_error(self, Span *reply) except -1
    cdef int _on_notice(self, bytes notice) except -1
    cdef int _grow(self) except -1


cdef class Pool:
    """The connections that clients with the same user and protocol share."""
    cdef readonly Engine engine
    cdef bytes routings  # ROUTING_* by Command.number
    cdef public object links  # the NodeConnections that open and close its connections (router/proxy/node_connections.py)
    cdef public object layout  # its clients' Session.proxy_layout
    cdef public int database  # their spread database; 0 in a whole one
    cdef public bytes prefix  # of their whole database; empty in a spread one
    cdef public bytes selection  # the ROUTER-SELECT that takes a connection into their database
    cdef public bint tracks  # it belongs to one client with CLIENT TRACKING
    cdef public bint was_entered  # a client has come since Python last reset this
    cdef readonly dict successors  # the pool to which a change has led: by SELECT's argument, or by a key of Python's
    cdef public dict leads  # by the argument of a CLIENT CACHING that its tracking mode allows: that command, encoded
    cdef readonly dict answers  # by a request's words: the reply that all its clients get, and that changes nothing (known_replies.pyx)
    cdef list backends  # by owner, as in Engine.slot_owner: a Backend, or None
    cdef list readers  # like `backends`, for read-only requests; None: use `backends`
    cdef list bypasses  # like `backends`, for reads that must not wait behind throttled writes; None: no node has one
    cdef public list idle  # by owner: the idle connections that a client may borrow (router/proxy/spare_connections.py)
    cdef public list helpers  # by owner: the replicas that serve hot keys; owners beyond the list have none
    cdef public list unavailable_reasons  # by owner: the error for a node that has been unreachable too long, or None
    cdef readonly uint64_t version  # incremented when the routes change
    cdef readonly list waiting  # clients that wait for a usable connection
    cdef public Hot hot  # the hot-key state, shared by all pools; or None
    cdef public object scripts  # the scripts that clients have run (router/proxy/scripts.py); None: not recorded
    cdef public bint uses_hot  # `hot` may answer its clients' reads. Otherwise it only learns of their writes
    cdef public dict changing  # the clients whose change of state is not in force yet, shared by all pools; or None
    cdef public object holds  # callable(client, name, whether it may write): the request waits for them, until Client.go_on
    cdef public object state_of  # callable(client): what node connections remember for it
    cdef public object on_retry  # callable(client): all requests that the client must resend are known
    cdef public object handle_in_python  # callable(client, name, words): answers with Client.finish
    cdef public dict gatherers  # by command name: callable(client, words), which tries Client.gather (gathering.pyx)
    cdef public object on_failed_attempt  # the same, for a command whose first attempt was compiled: see Client.take_attempt
    cdef public object needs_all_shards  # callable(words): whether one shard could run only a part of the command
    cdef public object closes_in_outage  # callable(client, encoded error): whether it is closed in place of that reply; or None
    cdef public object on_missing  # callable(owner): a request has found no connection to that node; or None
    cdef public object on_lanes_busy  # callable(backend): a client waits for one of its lanes
    cdef public object on_throttle_notice  # callable(backend): its node throttles writes, or soon may
    cdef public object on_no_lease  # callable(backend): its node holds the requests, and cannot reach the voters

    cdef Backend find(self, int slot, bint reads, Requester client)
    cpdef Backend bypass(self, int slot)
    # The replica for this turn of the round robin; None: use the primary.
    cdef Backend helper(self, int slot, uint32_t turn, Requester client)
    cdef Backend _lane(self, Backend first, Requester client)
    cdef int wake(self) except -1
