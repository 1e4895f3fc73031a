# The poller: an epoll set with its permanent descriptors. It is the only place where the process sleeps.
from libc.stdint cimport int64_t, uint32_t, uint64_t

cdef extern from "sys/epoll.h" nogil:
    ctypedef union epoll_data_t:
        void *ptr
        uint64_t u64
    struct epoll_event:
        uint32_t events
        epoll_data_t data
    enum:
        EPOLLIN
        EPOLLOUT
        EPOLLERR
        EPOLLHUP
        EPOLLRDHUP

# An event's data.u64 is either the address of a session, which is even, or one of these odd tags.
cdef enum:
    WAKE_TAG = 1
    LISTENER_TAG = 3  # plus the descriptor, shifted left by 2
    TIMER_TAG = 5
    OTHERS_TAG = 9
    NEWCOMERS_TAG = 13
    LINGERING_TAG = 17  # plus the descriptor, shifted left by 8

# The work done for the last poll's events, used to estimate when those clients will send again.
cdef struct Served:
    int sessions
    uint64_t ticks
    int64_t commands
    int64_t answer_bytes


cpdef double busy_poll_us(int sessions, double took_us, int64_t commands, int64_t answer_bytes) noexcept nogil


cdef class Poller:
    cdef int fd  # of the epoll set
    cdef int64_t timer_ms  # the deadline that the timer is set to, CLOCK_BOOTTIME; 0: it is off
    cdef uint64_t sleeps  # calls that could put the process to sleep
    cdef uint64_t busy_polls  # how often it busy-polled before sleeping
    cdef uint64_t finds  # busy polls that found an event, and so avoided a sleep
    cdef uint64_t busy_polled_ticks  # total busy-polling time, excluding time yielded to other processes
    cdef int busy_poll_us_max  # 0: never busy-poll
    cdef int wake_fd
    cdef int _timer_fd
    cdef int _newcomers_fd  # a second epoll set, nested in this one; -1 until first needed
    cdef int _spare_fd  # a reserve descriptor, closed when descriptors run out; -1: none is reserved
    cdef double _ticks_per_us  # 0 until the tick rate is known, which disables busy polling
    cdef public int credit  # positive while busy polling has recently paid off

    cdef int add(self, int fd, uint64_t tag) except -1
    cdef int change(self, int fd, uint32_t events, uint64_t tag) except -1
    cdef int remove(self, int fd) noexcept
    # Clients in their TLS handshake are in a separate set, so together they cause one event. `let_in` moves one to the main set.
    cdef int add_newcomer(self, int fd, uint64_t tag) except -1
    cdef bint next_newcomer(self, epoll_event *into) noexcept  # gets the event that has waited longest
    cdef bint newcomers_wait(self) noexcept  # whether there is such an event, without consuming it
    cdef int let_in(self, int fd, uint32_t events, uint64_t tag) except -1
    cdef int wake(self) noexcept
    cdef int drain(self, uint64_t tag) noexcept
    cdef int keep_spare(self) noexcept
    cdef int give_up_spare(self) noexcept
    cdef int set_timer(self, int64_t deadline_ms) except -1
    cdef int set_pace(self, double ticks_per_us) noexcept
    # Both return the number of events written, at most `room`, or -1 with errno set.
    cdef int poll_events(self, epoll_event *into, int room) noexcept nogil
    cdef int sleep(self, epoll_event *into, int room, int timeout_ms, const Served *served) noexcept nogil
