# Accepts and closes client sockets and their sessions.
from libc.stdint cimport int64_t, uint32_t

from node.engine.requests.engine cimport Engine
from node.engine.sockets.census cimport Census
from node.engine.sockets.lingering cimport Lingering
from node.engine.sockets.poller cimport Poller
from node.engine.sockets.tls cimport TlsContext, TlsStream
from node.engine.requests.session cimport Session


cdef class Connections:
    cdef readonly Engine engine
    cdef readonly Poller poller
    cdef readonly dict sessions  # id -> Session
    cdef readonly Census census
    cdef Lingering _lingering
    cdef public object on_close  # callable(session)
    cdef public int max_clients
    cdef public Py_ssize_t affordable_sessions  # with so many, memory-limit makes the process count as full; 0: no limit
    cdef public int reserved_clients  # the part of max_clients that only clients with priority get
    cdef public object has_priority  # callable(address) -> whether it is in priority-subnets; None: nobody is
    cdef readonly set priority_clients  # the sessions within max_clients that have priority
    cdef public object overflow  # decides about connections beyond max_clients (network/overflow.py); None: all are refused
    cdef readonly dict overflow_sessions  # those connections: session -> what `overflow` knows of it
    cdef public bint protected_mode  # only clients of this machine are served
    cdef public object admits  # callable(address) -> whether to accept the connection; None: accept all
    cdef public int keepalive_s  # 0: leave the kernel's default off
    cdef dict _secure  # listener fd -> its TlsContext
    cdef dict _protocols  # listener fd -> its protocol, if that is not RESP
    cdef object _protocol  # the protocol of the listener that is accepting now; None: RESP
    cdef dict _listeners  # fd -> whether it is watched now; the caller keeps the sockets open
    cdef dict _inherited_keepalive_s  # listener fd -> the keepalive_s that all its pending connections have inherited
    cdef bint _running  # a turn is running, so waking a session need not wake the poller
    cdef set _newcomers  # sessions whose TLS handshake is not complete
    cdef bint _reads_ahead  # use TLS read-ahead; off in a pump that pauses reading from some clients
    # Deques of the sessions that are `in_ready`. Two, so that a publisher does not wait behind all the subscribers it woke.
    cdef object _ready  # sessions that another client or task woke
    cdef object _unfinished  # sessions with long work: the rest of a pipeline, a reply in steps, or a slow client's input
    cdef list _unsent  # sessions with replies to send in this turn
    cdef list _feeds  # sessions of replicas
    cdef dict _leaving  # clients that have closed, and still have requests or replies -> whether their connection was reset
    cdef public int uncounted_leavers_max  # so many of those do not count towards max_clients
    cdef int64_t _unauthenticated_check_ms  # when we last searched for unauthenticated clients to close
    cdef int64_t _halt_session_id  # during a halt: the first id of the sessions that began after it
    cdef list _closed_in_halt  # older sessions whose socket is closed, and whose other state the halted request may be using
    cdef list _graveyard  # sessions closed in this turn, kept alive because epoll events may still point to them

    cdef int _release(self, Session session) except -1
    cdef int _queue_replies(self, Session session) except -1
    cdef int _want(self, Session session, uint32_t events) except -1
    cdef int _accept(self, int listener) except -1
    cdef Py_ssize_t _free_places(self) except? -1
    cdef int _refuse(self, int fd, str address, bytes text, bint secure) except -1
    cdef Session _begin(self, int fd, str address, TlsContext context)
    cdef int _let_in(self, Session session) except -1
    cdef int _shed_one(self, int listener) except -1
    cdef int _rest(self, int listener) except -1
    cdef int _resume_listening(self) except -1
