"""The poller: an epoll set, and the one place where the process sleeps.

Besides the sockets, the set holds two descriptors of its own. One makes it readable at once (`wake`), and the other is a timer
for the earliest timeout of a blocked client. The set's own descriptor can be polled like any file.

Sockets are level-triggered. Edge triggering would need a second recv, returning EAGAIN, after each read. That is one more system
call per request for a client that waits for each reply.

A channel is watched with the same calls as a socket, but its events come from its tunnel (tunnels.pyx).
"""

import os

from libc.errno cimport errno
from libc.stdint cimport int64_t, uint32_t, uint64_t
from posix.unistd cimport close, read, write

from node.engine.sockets.channels cimport channel_at, channel_watch, is_channel
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, processor_ticks, timespec


cdef extern from "sys/epoll.h" nogil:
    int epoll_create1(int flags)
    int epoll_ctl(int epoll_fd, int operation, int fd, epoll_event *event)
    int epoll_wait(int epoll_fd, epoll_event *events, int max_events, int timeout_ms)
    enum:
        EPOLL_CTL_ADD
        EPOLL_CTL_MOD
        EPOLL_CTL_DEL
        EPOLL_CLOEXEC
        EPOLLET

cdef extern from "sys/eventfd.h" nogil:
    int eventfd(unsigned int initial, int flags)
    enum:
        EFD_NONBLOCK
        EFD_CLOEXEC

cdef extern from "sys/timerfd.h" nogil:
    struct itimerspec:
        timespec it_interval
        timespec it_value
    int timerfd_create(int clock, int flags)
    int timerfd_settime(int fd, int flags, const itimerspec *new_value, itimerspec *old_value)
    enum:
        TFD_NONBLOCK
        TFD_CLOEXEC
        TFD_TIMER_ABSTIME

cdef extern from "poll.h" nogil:
    struct pollfd:
        int fd
        short events
        short revents
    int poll(pollfd *fds, unsigned long count, int timeout_ms)
    enum:
        POLLIN

cdef extern from "sched.h" nogil:
    int sched_yield()

cdef enum:
    SPIN_US = 6  # the base busy-poll time; more serves more requests for more processor time (3, 6 and 12 were measured)
    SPIN_US_MAX = 48  # the limit until look-before-sleep-us is applied
    SPIN_BYTES = 110  # poll 1 us longer per this many reply bytes, which the client must parse first
    SPIN_BYTES_MAX = 16 * 1024  # above this reply size, a wakeup is cheap compared with the client's own work
    SPIN_FACTOR = 2  # or poll this much longer for each microsecond that a request takes beyond SPIN_US
    SPIN_WORK_US_MAX = 21  # for longer requests, a wakeup is comparatively cheap
    PIPELINED = 4  # this many commands per session count as a pipeline, whose sender waits for all replies
    SPIN_PIPELINED_US = 30
    SHORT_SLEEP_US = 13  # a shorter sleep is nearly all wakeup time (10 - 12 us between the requests of 50 clients)
    CREDIT_MAX = 4


cpdef double busy_poll_us(int sessions, double took_us, int64_t commands, int64_t answer_bytes) noexcept nogil:
    """Returns how long to busy-poll before sleeping, estimated from the last requests (docs/internals/event-loop.md).

    Args:
        sessions: how many were served since the last poll.
        took_us: the total time to serve them.
        commands, answer_bytes: their totals.
    """
    cdef double us = SPIN_US
    cdef double work_us
    sessions = max(sessions, 1)
    if commands >= PIPELINED * <int64_t> sessions:
        return SPIN_PIPELINED_US
    answer_bytes //= sessions
    if 0 < answer_bytes <= SPIN_BYTES_MAX:
        us += answer_bytes // SPIN_BYTES
    work_us = took_us / sessions
    if SPIN_US < work_us <= SPIN_WORK_US_MAX:
        us = max(us, SPIN_US + SPIN_FACTOR * (work_us - SPIN_US))
    return us


cdef int _checked(int result, str system_call) except -1:
    if result < 0:
        raise OSError(errno, f"{system_call}: {os.strerror(errno)}")
    return result


cdef int _watch(int epoll_fd, int operation, int fd, uint32_t events, uint64_t tag) except -1:
    cdef epoll_event event
    event.events = events | EPOLLRDHUP if events & EPOLLIN else events  # tells of a close together with the last input
    event.data.u64 = tag
    return _checked(epoll_ctl(epoll_fd, operation, fd, &event), "epoll_ctl")


cdef class Poller:
    def __cinit__(self):
        self.fd = -1
        self.wake_fd = -1
        self._timer_fd = -1
        self._newcomers_fd = -1
        self._spare_fd = -1
        self.busy_poll_us_max = SPIN_US_MAX
        self.fd = _checked(epoll_create1(EPOLL_CLOEXEC), "epoll_create1")
        self.wake_fd = _checked(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC), "eventfd")
        # Edge-triggered, so that it needs no read: the AOF's writer wakes the pump for each write of a lone client.
        _watch(self.fd, EPOLL_CTL_ADD, self.wake_fd, EPOLLIN | <uint32_t> EPOLLET, WAKE_TAG)
        self._timer_fd = _checked(timerfd_create(CLOCK_BOOTTIME, TFD_NONBLOCK | TFD_CLOEXEC), "timerfd_create")
        self.add(self._timer_fd, TIMER_TAG)
        self.keep_spare()

    def __dealloc__(self):
        self.give_up_spare()
        if self.wake_fd >= 0:
            close(self.wake_fd)
        if self._timer_fd >= 0:
            close(self._timer_fd)
        if self._newcomers_fd >= 0:
            close(self._newcomers_fd)
        if self.fd >= 0:
            close(self.fd)

    # ------------------------------------------------------------------------------------------- the set

    cdef int add(self, int fd, uint64_t tag) except -1:
        """Watches a descriptor for input. Its events carry `tag`."""
        if is_channel(fd):
            return channel_watch(fd, EPOLLIN, tag, False)
        return _watch(self.fd, EPOLL_CTL_ADD, fd, EPOLLIN, tag)

    cdef int change(self, int fd, uint32_t events, uint64_t tag) except -1:
        """Sets a descriptor's events: EPOLLIN, EPOLLOUT."""
        if is_channel(fd):
            return channel_watch(fd, events, tag, False)
        return _watch(self.fd, EPOLL_CTL_MOD, fd, events, tag)

    cdef int remove(self, int fd) noexcept:
        """Stops watching a descriptor. Call it before closing one whose tag is an address.

        Closing alone is not enough: epoll watches a socket until its last copy is closed, and a child process that is starting
        has copies of all descriptors.
        """
        if channel_at(fd) != NULL:
            channel_at(fd).interest = 0
            return 0
        if epoll_ctl(self.fd, EPOLL_CTL_DEL, fd, NULL) < 0 and self._newcomers_fd >= 0:
            epoll_ctl(self._newcomers_fd, EPOLL_CTL_DEL, fd, NULL)
        return 0

    cdef int add_newcomer(self, int fd, uint64_t tag) except -1:
        if is_channel(fd):
            return channel_watch(fd, EPOLLIN, tag, True)
        if self._newcomers_fd < 0:
            self._newcomers_fd = _checked(epoll_create1(EPOLL_CLOEXEC), "epoll_create1")
            self.add(self._newcomers_fd, NEWCOMERS_TAG)
        return _watch(self._newcomers_fd, EPOLL_CTL_ADD, fd, EPOLLIN, tag)

    cdef bint next_newcomer(self, epoll_event *into) noexcept:
        return epoll_wait(self._newcomers_fd, into, 1, 0) > 0

    cdef bint newcomers_wait(self) noexcept:
        cdef pollfd asked
        asked.fd = self._newcomers_fd
        asked.events = POLLIN
        return poll(&asked, 1, 0) > 0

    cdef int let_in(self, int fd, uint32_t events, uint64_t tag) except -1:
        if not is_channel(fd):
            epoll_ctl(self._newcomers_fd, EPOLL_CTL_DEL, fd, NULL)
        self.add(fd, tag)
        return 0 if events == EPOLLIN else self.change(fd, events, tag)

    cdef int wake(self) noexcept:
        """Makes the set readable until a poll has returned WAKE_TAG."""
        cdef uint64_t one = 1
        write(self.wake_fd, &one, 8)
        return 0

    cdef int drain(self, uint64_t tag) noexcept:
        """Consumes an event with WAKE_TAG or TIMER_TAG, so that it is not reported again."""
        cdef uint64_t ignored
        if tag == TIMER_TAG:
            read(self._timer_fd, &ignored, 8)
            self.timer_ms = 0  # it is off now, although the turn may have looked at its deadlines too early
        return 0

    cdef int keep_spare(self) noexcept:
        """Reserves a descriptor for when the process runs out of them. This can fail too."""
        if self._spare_fd < 0:
            self._spare_fd = eventfd(0, EFD_CLOEXEC)
        return 0

    cdef int give_up_spare(self) noexcept:
        """Closes the reserved descriptor, so that the next accept or open can use its number."""
        if self._spare_fd >= 0:
            close(self._spare_fd)
            self._spare_fd = -1
        return 0

    cdef int set_timer(self, int64_t deadline_ms) except -1:
        """Makes the set readable at the deadline; 0: turns the timer off."""
        cdef itimerspec when
        self.timer_ms = deadline_ms
        when.it_interval.tv_sec = 0
        when.it_interval.tv_nsec = 0
        when.it_value.tv_sec = deadline_ms // 1000
        when.it_value.tv_nsec = deadline_ms % 1000 * 1000000
        return _checked(timerfd_settime(self._timer_fd, TFD_TIMER_ABSTIME, &when, NULL), "timerfd_settime")

    # ------------------------------------------------------------------------------------------ sleeping

    cdef int set_pace(self, double ticks_per_us) noexcept:
        """Sets the rate of processor_ticks. Until it is known, there is no busy polling."""
        self._ticks_per_us = ticks_per_us
        return 0

    cdef int poll_events(self, epoll_event *into, int room) noexcept nogil:
        """Polls without waiting."""
        return epoll_wait(self.fd, into, room, 0)

    cdef int sleep(self, epoll_event *into, int room, int timeout_ms, const Served *served) noexcept nogil:
        """Waits for events. It busy-polls briefly before sleeping, as long as that tends to find events.

        Sleeping also costs the client, because its send has to wake this core: about 5 us in a virtual machine. The faster we
        reply, the more often we would sleep between the requests of 50 busy clients, which would slow them down. Busy polling
        starts after a sleep that was barely longer than a wakeup, and stops when it fails as often as it succeeds. An idle server
        never busy-polls.

        A client that gets a large reply, or many replies, sends its next request later, so the poll is longer then. Without that,
        such clients would send about 5 % fewer requests. Slow requests lengthen the poll too, to less than twice the time of one
        request. With a single client every request is slow in this sense, because of its system calls. That client is answered a
        third sooner, for a fifth more processor time.

        Each poll first yields the processor, or a replica on the same machine could wait for milliseconds. An uncontended yield
        takes half a microsecond, and also relieves the lock that polling shares with the clients' sends.

        Rejected: never sleeping while clients are busy. That gives 4 % more throughput for 10 - 25 % more processor time.
        """
        cdef uint64_t begun = processor_ticks()
        cdef double moment_us = 0
        cdef uint64_t busy_poll_ticks
        cdef int count
        if self._ticks_per_us > 0:
            moment_us = busy_poll_us(
                served.sessions, <double> served.ticks / self._ticks_per_us, served.commands, served.answer_bytes
            )
            moment_us = min(moment_us, <double> self.busy_poll_us_max)
        if self.credit > 0 and moment_us > 0:
            busy_poll_ticks = <uint64_t> (moment_us * self._ticks_per_us)
            self.busy_polls += 1
            while True:  # at least one poll, even if the process lost the processor before it
                sched_yield()
                count = epoll_wait(self.fd, into, room, 0)
                if count != 0:
                    self.busy_polled_ticks += min(processor_ticks() - begun, busy_poll_ticks)
                    self.finds += 1
                    if self.credit < CREDIT_MAX:
                        self.credit += 1
                    return count
                if processor_ticks() - begun >= busy_poll_ticks:
                    break
            self.busy_polled_ticks += busy_poll_ticks
            self.credit -= 1
            self.sleeps += 1
            return epoll_wait(self.fd, into, room, timeout_ms)
        self.sleeps += 1
        count = epoll_wait(self.fd, into, room, timeout_ms)
        if processor_ticks() - begun < (SHORT_SLEEP_US - SPIN_US + moment_us) * self._ticks_per_us:
            self.credit = 1
        return count
