# Node connections that serve one client at a time.
from node.engine.proxy.backends cimport Backend, Pool
from node.engine.requests.session cimport Session

cdef Backend borrow(Pool pool, int slot)
cdef int give_back(Backend backend) except -1
cdef bint may_send(Session client, str name) except -1


cdef class NodeWatch:
    cdef readonly Backend backend
    cdef readonly Pool pool  # where `backend` is from. The client may have moved on, with AUTH, HELLO or SELECT
    cdef readonly int slot
    cdef readonly set keys
    cdef readonly bint is_moved  # its keys were at the target of a key-by-key migration


cdef class NodeWait:
    cdef readonly list words
    cdef readonly list backends  # the connections on which it waits now
    cdef bint is_stopped
    cdef readonly object unblocked_with_error  # the mode of a CLIENT UNBLOCK; None without one
