# One of two connections between which bytes are relayed without parsing.
from node.engine.requests.session cimport Session
from node.engine.sockets.pump cimport Pump


cdef class Carried(Session):
    cdef Pump pump
    cdef Carried other  # None once the other connection has closed
    cdef bint read_paused  # reading is paused, because the other side is full or this side has reached end of input
    cdef readonly bint input_ended
    cdef Py_ssize_t last_read_bytes
    cdef bint parked  # removed from epoll: the peer has hung up, but some of its input is still unread

    cdef bint end_of_input(self) except -1
    cdef int _set_reading(self, bint more) except -1
    cdef int _update_interest(self) except -1


cdef class CarriedNode(Carried):
    pass
