"""The pump: serves client sockets from its own epoll set, inside a trio process.

The process sleeps only in the pump's poller. The poller also watches trio's epoll descriptor, so a ready trio task ends the sleep
as a client does. So does trio's next deadline (node/event_loop.py). One turn is:

    inflow.pyx       continue long work, if there is any
    poller.pyx       wait for readable sockets
    tunnels.pyx      read the tunnels, whose channels then count as sockets
    connections.pyx  accept new clients
    inflow.pyx       recv and execute, socket by socket
    outflow.pyx      feed the replicas, then send the replies

Replicas are fed before replies are sent. So before a client sees an acknowledgement, the kernel has the write for every replica
whose link has room. Killing the process at any point loses no acknowledged write for those replicas.

The last three modules form a chain of subclasses that ends in Pump, and share the lists of sessions with work to execute or send.
Rejected: separate objects, which would have to call each other back for every closed session.

Rejected after measuring: sleeping in trio, with the pump waiting up to 1 ms for a busy client's next request. Such a short sleep
sets and cancels a hardware timer for each request (about 4 us in a virtual machine). A client that waits for each reply then cost
1.5 times as much as in Redis.
"""

import os

from cpython.object cimport PyObject
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.files.log_writer cimport PROMISE_KEPT
from node.engine.memory.checkpoints cimport progress, require_open
from node.engine.structures.effects cimport NOBODY_READS, READER_FEEDS
from node.engine.requests.call cimport is_client
from node.engine.requests.engine cimport Engine
from node.engine.sockets.channels cimport channel_at
from node.engine.sockets.poller cimport (
    EPOLLERR,
    EPOLLHUP,
    EPOLLIN,
    EPOLLOUT,
    EPOLLRDHUP,
    LINGERING_TAG,
    NEWCOMERS_TAG,
    OTHERS_TAG,
    WAKE_TAG,
    TIMER_TAG,
    Poller,
    epoll_event,
)
from node.engine.sockets.inflow cimport READ_BYTES
from node.engine.sockets.outflow cimport holds_clients, why_broken
from node.engine.requests.rate_limits cimport serve_limit_queues
from node.engine.requests.registry cimport FLAG_WHILE_HALTED
from node.engine.requests.room cimport serve_waiting_writers
from node.engine.requests.routers cimport is_router
from node.engine.requests.session cimport Session, waits_briefly
from node.engine.memory.smoothed_clock cimport SteadyClock
from node.engine.sockets.tls cimport tls_accept, tls_established, tls_peer_certificate
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, CLOCK_MONOTONIC, CLOCK_REALTIME, clock_us, processor_ticks
from node.engine.sockets.tunnels cimport TUNNEL_TAG, Tunnels

from node.engine.requests.rate_limits import BACKLOG_FULL, beyond_backlog
from node.engine.requests.reply import RESET_BY_PEER


cdef extern from "sys/ioctl.h" nogil:
    int ioctl(int fd, unsigned long request, ...)
    enum:
        FIONREAD

cdef enum:
    ACCEPT_ROUNDS_MAX = 64  # to empty a listener's queue, which a storm of connections may refill
    EVENTS_PER_TURN = 128  # of sockets, and as many of channels
    TURN_US = 1000  # time per turn for sockets with events
    WOKEN_US = 500  # time per turn for woken sessions
    LONG_WORK_US = 400  # time per turn for long work; the running slice may overrun it
    NEWCOMERS_US = 500  # time per turn for TLS handshakes; one handshake may overrun it
    TICKS_MEASURED_US = 10000  # an interval this long gives the tick rate to 0.1 %
    TICKS_APART_MAX = 50000  # about 15 us; a longer gap between two readings means that the process was paused


def boottime_ms():
    """CLOCK_BOOTTIME in ms: the monotonic clock of the pump, which counts suspend. Leases use it."""
    return clock_us(CLOCK_BOOTTIME) // 1000


# Whether there is work that no socket event will report.
cdef inline bint _has_work(Pump pump) except -1:
    if pump.engine.waiting_for_room is not None or pump._arrivals.is_due or (pump.tunnels.count and pump.tunnels.have_work()):
        return True
    return len(pump._ready) > 0 or len(pump._unfinished) > 0 or len(pump._deferred) > 0 or len(pump._unsent) > 0


# When blocked clients or those in a rate limit's queue next need a turn; 0: never.
cdef inline int64_t _next_deadline_ms(Engine engine) noexcept:
    if engine.limits_due_ms == 0 or 0 < engine.waiters.next_deadline_ms < engine.limits_due_ms:
        return engine.waiters.next_deadline_ms
    return engine.limits_due_ms


# An interrupted poll has found no events. Raises for any other error.
cdef int _poll_failed() except -1:
    if errno != EINTR:
        raise OSError(errno, "epoll_wait: " + os.strerror(errno))
    return 0


# Part of each reading of the clock. So no command, new or woken, meets a lapsed lease before the node holds its clients.
cdef inline int _check_lease(Pump pump) except -1:
    cdef Engine engine = pump.engine
    if 0 < pump.lease_check_ms <= engine.monotonic_ms:
        pump.lease_check_ms = 0
        pump.on_lease_check()
    if 0 < engine.lease_until_ms <= engine.monotonic_ms and not (engine.cluster or engine.stale or holds_clients(pump)):
        engine.stale = True  # without slots, no routing checks the lease; renewing the lease resets this
        pump.end_clients("the lease of this primary ended")
    return 0


# Feeds the log and the replicas, and then sends the replies.
cdef int _send_all(Pump pump) except -1:
    cdef Engine engine = pump.engine
    cdef Session session
    cdef bint whole = not progress.halted  # the stream ends between two requests

    if pump.log is not None and whole:  # the AOF goes first, so that it is written while the replicas are fed
        pump.log.take(engine.effects)
    if pump._feeds:
        pump._send_feeds()
    elif engine.effects.needed[READER_FEEDS] != NOBODY_READS:
        engine.effects.keep(READER_FEEDS, NOBODY_READS)

    if pump.log is not None:
        engine.gate.note_logged(pump.log.safe())
        if pump.link is not None and pump.link.fd >= 0 and whole:
            pump.link.note_synced(pump.log.kept(), pump.log.promise == PROMISE_KEPT)

    if engine.gate._released:
        for session in engine.gate.take_released():
            session.queued_at = 0
            if session.fd >= 0:
                pump._queue_replies(session)

    if pump._lease_ran and clock_us(CLOCK_BOOTTIME) // 1000 >= engine.lease_until_ms:
        pump._withhold_replies()
    pump._lease_ran = False

    if engine.observer.due and whole:
        engine.observer.end_turn()
    if pump._unsent:
        pump._send_replies()
    if pump.tunnels.count:
        pump.tunnels.flush()
    return 0


# For how long a long request has kept the node from reading what this client may have sent.
cdef inline int64_t _unread_ms(Engine engine, Session session) noexcept:
    return engine.last_halt_ms if engine.halt_ended_ms > session.active_ms else 0


cdef int _close_idle(Pump pump) except -1:
    cdef Session session
    cdef int64_t before_ms = pump.engine.monotonic_ms - <int64_t> (pump.idle_timeout_s * 1000)
    for session in list(pump.sessions.values()):
        if (
            session.active_ms + _unread_ms(pump.engine, session) < before_ms
            and not session.blocked
            and not session.stalled
            and session not in pump._withheld
            and not session.in_ready  # it was just woken, and its reply is pending
            and is_client(session)
            and not session.may_idle
            and not pump.may_idle(session)
        ):
            pump.close(session, "idle for longer than the parameter timeout allows")
    return 0


# Throttled writers and held clients go first, in the order in which they stalled. The next pause may begin before all of them have run,
# so a writer keeps its place until it has run a command.
cdef int _resume_in_turn(Pump pump) except -1:
    cdef Session session

    for session, command_count in list(pump._waiting_writers.items()):
        if session.fd < 0 or session.command_count != command_count:
            del pump._waiting_writers[session]

    for session in [*pump._waiting_writers, *pump._leaving, *pump.census.stalled()]:
        if session.stalled and session.fd >= 0:
            session.resume()

    if pump._waiting_writers:  # the last of them may still be queued from the pause before
        queued = set(pump._ready)
        in_turn = [each for each in pump._ready if each not in pump._waiting_writers]
        in_turn += [each for each in pump._waiting_writers if each in queued]
        pump._ready.clear()
        pump._ready.extend(in_turn)
    return pump._arrivals.begin_round()


cdef int _resume_if_eased(Pump pump) except -1:
    if not pump.engine.take_eased():
        return 0
    if pump.engine.waiters.count:
        pump.engine.waiters.touch_all(-1)
    return _resume_in_turn(pump)


# Runs what a pause has held, in the order of its arrival. Returns False if the rest needs another turn.
cdef bint _run_arrivals(Pump pump) except -1:
    cdef int64_t deadline_us = clock_us(CLOCK_BOOTTIME) + TURN_US
    cdef Py_ssize_t later_bytes = 0
    cdef Session session
    while not pump._is_overtime and clock_us(CLOCK_BOOTTIME) < deadline_us:
        session = pump._arrivals.next_read(&later_bytes)
        if session is None:
            return True

        try:
            _run_all_but(pump, session, later_bytes)
        except MemoryError as error:
            pump._starve(session, error)
        if not (session.more or session.stalled):
            pump._arrivals.end_turn(session)
    return False


# Runs a resumed session's input, except for its last bytes. The session stays in `_ready` for those.
cdef int _run_all_but(Pump pump, Session session, Py_ssize_t later_bytes) except -1:
    cdef Py_ssize_t len_bytes = max(session.inbuf.used_bytes - session.in_at - later_bytes, 0)
    cdef Py_ssize_t consumed_bytes
    session.waits_for_halt = False
    pump._begin_slice(session)

    if later_bytes == 0:  # this also frees the buffer
        session.run_buffered(pump.commands_per_turn)
    else:
        consumed_bytes = session.process(session.inbuf.data + session.in_at, len_bytes, pump.commands_per_turn)
        session.in_at += consumed_bytes if session.fd >= 0 else 0
    return pump._after(session)


cdef Py_ssize_t _unread_bytes(Session session) noexcept:
    cdef int count = 0
    if channel_at(session.fd) != NULL:
        return channel_at(session.fd).inbox.used_bytes
    return count if ioctl(session.fd, FIONREAD, &count) == 0 else 0


# Whether the session has input that only waits for its turn. An incomplete request, or one behind a blocked one, does not count.
cdef bint _awaits_turn(Session session) except -1:
    if session.fd >= 0 and session.steps is not None and session.command.flags & FLAG_WHILE_HALTED:
        return True  # a report such as INFO ends soon, and libraries send one ahead of their first request
    if session.fd < 0 or session.blocked or session.waits_for_limit:
        return False
    if session.stalled:
        return waits_briefly(session)
    if session.in_ready or session.deferred_events:
        return True
    return session.interest & EPOLLIN != 0 and _unread_bytes(session) > 0


cdef int _accept_all(Pump pump, int listener) except -1:
    for _ in range(ACCEPT_ROUNDS_MAX):
        count = len(pump.sessions)
        pump._accept(listener)
        if len(pump.sessions) == count:
            break
    return 0


# Sockets and channels take turns at being first.
cdef bint _next_newcomer(Pump pump, epoll_event *event) except -1:
    if pump._turn_number & 1:
        return pump.tunnels.next_newcomer(event) or pump.poller.next_newcomer(event)
    return pump.poller.next_newcomer(event) or pump.tunnels.next_newcomer(event)


# A deferred session is served once in a turn. A close that it missed would let its client's retry overtake its write.
cdef void _update_deferred(const epoll_event *events, int count) noexcept:
    cdef int index
    for index in range(count):
        if not events[index].data.u64 & 1 and (<Session> events[index].data.ptr).deferred_events:
            (<Session> events[index].data.ptr).deferred_events |= events[index].events


cdef class Pump(Inflow):
    def __cinit__(self):
        self.handshake_ms = 10000
        self.tunnels = Tunnels()
        self._steady = SteadyClock()
        self._measure_ticks()
        self._read_clocks()

    # ------------------------------------------------------------------------------------------- running

    def follow_wall_clock(self):
        """Sets the expiry clock to the machine's clock at once, instead of working a jump off."""
        self._steady = SteadyClock()
        self._read_clocks()

    def measure_ticks(self):
        """Whether the tick rate is known. Scripts cannot be interrupted without it, so call this until it is true before serving."""
        if self.engine.tick_source == NULL:
            self._measure_ticks()
        return self.engine.tick_source != NULL

    cdef int _measure_ticks(self) except -1:
        """Gives the engine its tick source once the tick rate is known.

        The rate is always measured from the pump's start, so it gets more accurate over time.
        """
        cdef uint64_t before = processor_ticks()
        cdef int64_t now_us = clock_us(CLOCK_MONOTONIC)
        cdef uint64_t ticks = processor_ticks()
        cdef int64_t passed_us = now_us - self._first_ticks_us
        cdef double ticks_per_us

        if ticks < before or ticks - before > TICKS_APART_MAX:
            return 0  # interrupted between the readings; try again next time

        if self._first_ticks_us == 0 or before <= self._first_ticks:
            self._first_ticks = before
            self._first_ticks_us = now_us
        elif passed_us >= TICKS_MEASURED_US:
            ticks_per_us = (before - self._first_ticks) / <double> passed_us
            self.engine.set_tick_source(processor_ticks, ticks_per_us)
            self.poller.set_pace(ticks_per_us)
        return 0

    def take_turns(self):
        """Returns and resets the statistics of turns. A turn is all the time between two polls, including other tasks.

        Returns:
            The number of turns, their total time and the longest time, in us. This is wall time, because clients also wait while
            the process waits for a processor.
        """
        cdef double per_us = self.engine.ticks_per_us
        if self.engine.tick_source == NULL:  # the tick rate is not known yet
            return 0, 0, 0

        turns = self._turns, int(self._turns_ticks / per_us), int(self._longest_ticks / per_us)
        self._turns = 0
        self._turns_ticks = 0
        self._longest_ticks = 0
        return turns

    @property
    def busy_poll_us_max(self):
        """The longest busy poll before a sleep, in us (docs/internals/event-loop.md). 0: sleep at once."""
        return self.poller.busy_poll_us_max

    @busy_poll_us_max.setter
    def busy_poll_us_max(self, int us):
        self.poller.busy_poll_us_max = us

    def take_sleeps(self):
        """Returns and resets the statistics of idle time.

        Returns:
            The number of calls that could sleep, the number of busy polls, how many of those found an event, and the total
            busy-polling time in us.
        """
        cdef Poller poller = self.poller
        cdef int64_t busy_polled_us = 0
        if self.engine.ticks_per_us > 0:
            busy_polled_us = <int64_t> (<double> poller.busy_polled_ticks / self.engine.ticks_per_us)

        sleeps = poller.sleeps, poller.busy_polls, poller.finds, busy_polled_us
        poller.sleeps = 0
        poller.busy_polls = 0
        poller.finds = 0
        poller.busy_polled_ticks = 0
        return sleeps

    def watch_others(self, int fd):
        """Adds a descriptor that ends a sleep when it is readable, because other tasks of this process have work.

        It must not watch our descriptor, even indirectly, because the kernel refuses cycles.
        """
        self.poller.add(fd, OTHERS_TAG)

    def leave_soon(self):
        """Makes `run` return after the current turn, because another task has work."""
        self._others_due = True

    def run(self, int64_t budget_us, int64_t sleep_us):
        """Runs turns until the budget is spent or another task has work. Sleeps when there is nothing to do.

        Args:
            budget_us: return after this time, even if work is left. `watch_others` and `leave_soon` end the run
                earlier, after the current turn, which takes up to TURN_US plus one command.
            sleep_us: the time until the caller's next deadline, rounded up to whole ms; 0: do not sleep. The run
                returns at that deadline, however busy the clients are.

        Returns:
            False when there was nothing left to do at the end.
        """
        cdef Engine engine = self.engine
        cdef int64_t begun_us = clock_us(CLOCK_BOOTTIME)
        cdef int64_t now_us = begun_us
        cdef int64_t wait_us
        cdef int handled
        cdef int timeout_ms

        require_open()
        self._running = True
        self._others_due = False
        if engine.tick_source == NULL:
            self._measure_ticks()

        try:
            while True:
                timeout_ms = 0
                if not _has_work(self) and sleep_us > 0 and not engine.observer.due:
                    wait_us = begun_us + sleep_us - now_us
                    timeout_ms = <int> ((wait_us + 999) // 1000) if wait_us > 0 else 0
                handled = self._turn(timeout_ms)
                if handled == 0 and not _has_work(self):
                    return False
                if self._others_due:
                    return True
                now_us = clock_us(CLOCK_BOOTTIME)
                if now_us - begun_us >= budget_us or 0 < sleep_us <= now_us - begun_us:
                    return True
        finally:
            self._running = False
            self._reader = NULL

    cdef int halted_turn(self, bint serves) except -1:
        """A turn during a halt. It sends what is ready to send. With `serves`, it also accepts clients and reads their requests."""
        cdef epoll_event events[2 * EVENTS_PER_TURN]
        cdef Py_ssize_t buried = len(self._graveyard)  # the events of the halted turn may point to these
        cdef bint running = self._running
        cdef bint lease_ran = self._lease_ran
        cdef void *reader = self._reader
        cdef int count

        self._running = True
        self._readbuf += READ_BYTES

        try:
            if self.tunnels.count:
                self.tunnels.tick()
            _send_all(self)  # first, because nothing is sent to a client whose next command waits
            if serves:
                count = self.poller.poll_events(events, EVENTS_PER_TURN)
                if count < 0:
                    count = _poll_failed()
                self._turn_number += 1
                self._run_ready(self._ready, WOKEN_US)
                self._run_ready(self._unfinished, LONG_WORK_US)
                self._serve_events(events, count, clock_us(CLOCK_BOOTTIME) + TURN_US)
                _send_all(self)
        finally:
            self._running = running
            self._reader = reader
            self._lease_ran = lease_ran
            self._readbuf -= READ_BYTES

        del self._graveyard[buried:]
        return 0

    cdef int resume_behind_halt(self) except -1:
        cdef Session session
        waiting = self.engine.behind_halt
        self.engine.behind_halt = []

        for session in waiting:
            if session.fd >= 0 and not session.in_ready:  # steps too, or long requests that take turns would never let them run
                session.in_ready = True
                self._ready.append(session)
            session.resume()
            session.waits_for_halt = session.in_ready  # until `_run_ready` has run its commands
        return 0

    cdef int after_halt(self, int64_t halted_ms) except -1:
        """Takes up what has waited. Call it after the turn in which requests have halted for so long."""
        cdef Engine engine = self.engine
        self._is_overtime = False
        self._catch_up_until_ms = engine.monotonic_ms + halted_ms + 1
        self._behind_ms = engine.monotonic_ms

        engine.counters.commands += engine.commands_in_halt
        engine.commands_in_halt = 0
        while self._closed_in_halt:
            self._release(self._closed_in_halt.pop())

        self.resume_behind_halt()
        self.poller.wake()  # the turns of the halt have swallowed the wake-ups of the disk's threads
        return 0

    def close_all(self, str reason="the server is stopping"):
        Inflow.close_all(self, reason)
        self.tunnels.close_all(reason)

    @property
    def wake_fd(self):
        """Other threads write 8 bytes to this descriptor to end a sleep."""
        return self.poller.wake_fd

    cdef int _turn(self, int timeout_ms) except -1:
        cdef epoll_event events[2 * EVENTS_PER_TURN]
        cdef int count
        cdef int index
        cdef int handled
        cdef bint does_long_work = self._unfinished and self._catch_up_until_ms == 0
        cdef bint is_behind
        cdef bint is_in_arrears
        cdef int64_t deadline_us
        cdef Engine engine = self.engine
        cdef Poller poller = self.poller
        cdef uint64_t ticks = processor_ticks()

        # Count the last turn, which lasted until now.
        if self._busy_poll_ticks == 0:
            ticks = 0
        else:
            ticks -= self._busy_poll_ticks
            self._turns += 1
            self._turns_ticks += ticks
            if ticks > self._longest_ticks:
                self._longest_ticks = ticks

        # Poll, or sleep.
        if timeout_ms > 0:
            self._served.ticks = ticks
            self._served.commands = engine.counters.commands - self._commands
            self._served.answer_bytes = engine.counters.net_output_bytes - self._answer_bytes
            with nogil:
                count = poller.sleep(events, EVENTS_PER_TURN, timeout_ms, &self._served)
        elif does_long_work:
            count = 0  # the poll follows the long work
        else:
            count = poller.poll_events(events, EVENTS_PER_TURN)

        self._busy_poll_ticks = processor_ticks()
        self._served.sessions = 0
        self._commands = engine.counters.commands
        self._answer_bytes = engine.counters.net_output_bytes

        if count < 0:
            return _poll_failed()
        if count == 0 and not _has_work(self) and not engine.observer.due:
            return 0

        deadline_us = self._read_clocks() + TURN_US
        self._reader = NULL
        self._lease_ran = engine.monotonic_ms < engine.lease_until_ms
        handled = count

        # A new request must not find a pause over while the clients that it has held still wait for the next tick.
        if self._arrivals.reads:
            _resume_if_eased(self)

        # Serve the clients that wait for a key or a time.
        if engine.waiters.count and engine.waiters.due:  # keys that changed outside of client commands
            engine.serve_waiters()
        # Do this even if no client waits, so that a past deadline is not mistaken for the timer's current one.
        if 0 < engine.waiters.next_deadline_ms <= engine.monotonic_ms:
            engine.expire_waiters()
        if 0 < engine.limits_due_ms <= engine.monotonic_ms:
            serve_limit_queues(engine)

        # Go on with the work that earlier turns have left.
        self._turn_number += 1
        self._turn_is_long = self._catch_up_until_ms != 0
        is_in_arrears = self._arrivals.is_due and not _run_arrivals(self)
        if is_in_arrears:  # newer requests wait. The next poll repeats their events
            poller.wake()
            self._others_due = True
        elif self._ready or does_long_work:
            handled += self._run_ready(self._ready, WOKEN_US)
            if self._unfinished and self._catch_up_until_ms == 0:
                self._read_clocks()
                handled += self._run_ready(self._unfinished, LONG_WORK_US)
                self._turn_is_long = True
                for index in range(count):
                    if events[index].data.u64 == WAKE_TAG:  # unlike the other events, the next poll would not repeat it
                        poller.wake()
                # Requests that arrived meanwhile must not wait for the next turn's long work too.
                count = poller.poll_events(events, EVENTS_PER_TURN)
                if count < 0:
                    count = _poll_failed()
            deadline_us = self._read_clocks() + TURN_US  # a pipeline of slow commands must not use up the others' time

        # Serve the new requests, and send what they have produced.
        if not is_in_arrears:
            handled += self._serve_events(events, count, deadline_us)
        if self._catch_up_until_ms != 0:
            is_behind = self._ready or self._deferred or count == EVENTS_PER_TURN
            if engine.monotonic_ms >= self._catch_up_until_ms or not is_behind:
                self._catch_up_until_ms = 0

        _send_all(self)
        if 0 < self.stream_check_offset <= engine.effects.offset:
            self.stream_check_offset = 0
            self.on_stream_check()

        # Enforce the limits, and prepare the next turn.
        if self._over_limit:
            self._limit_input()
        if self._weighs:
            self._limit_memory()

        if _next_deadline_ms(engine) != poller.timer_ms:
            poller.set_timer(_next_deadline_ms(engine))
        if self._graveyard:
            self._graveyard.clear()

        if engine.waiting_for_room is not None:
            serve_waiting_writers(engine)
        if engine.keyspace.tier is not None:
            engine.keyspace.tier.after_turn()
        if engine.compactor.is_due():
            engine.compactor.after_turn(processor_ticks() - self._busy_poll_ticks)
        return handled

    cdef int64_t _read_clocks(self) except -1:
        """Gives the engine the time, and returns the monotonic one in us."""
        cdef int64_t now_us = clock_us(CLOCK_BOOTTIME)
        self.engine.keyspace.set_clock_ms(self._steady.now_ms(clock_us(CLOCK_REALTIME) // 1000, now_us // 1000))
        self.engine.monotonic_ms = now_us // 1000
        _check_lease(self)
        return now_us

    cdef int _serve_events(self, epoll_event *events, int count, int64_t deadline_us) except -1:
        """Handles the deferred events, those of the poll and those of channels. Returns 0 if there were none."""
        cdef Session session
        cdef bint newcomers = False
        cdef bint late = False
        cdef uint64_t tag
        cdef int index, handled

        if self.tunnels.count:
            count = self.tunnels.add_events(events, count, EVENTS_PER_TURN)
        handled = count
        if self._deferred:
            handled += 1
            _update_deferred(events, count)
            late = self._serve_deferred(deadline_us)

        for index in range(count):
            tag = events[index].data.u64
            if tag & 1:
                if tag == OTHERS_TAG:  # other tasks run after this turn
                    self._others_due = True
                elif tag == WAKE_TAG or tag == TIMER_TAG:
                    self.poller.drain(tag)
                    if self.engine.keyspace.tier is not None and not progress.halted:
                        self.engine.keyspace.tier.serve()
                elif tag == NEWCOMERS_TAG:
                    newcomers = True
                elif tag & 255 == LINGERING_TAG:
                    self._lingering.serve(<int> (tag >> 8))
                elif tag & 255 != TUNNEL_TAG:
                    self._accept(<int> (tag >> 2))
                continue

            session = <Session> <PyObject *> events[index].data.ptr
            if session.served_turn == self._turn_number:
                continue

            # Defer late events ourselves. epoll would report them again in the same order, so a busy client would always be first.
            late = late or (index > 0 and clock_us(CLOCK_BOOTTIME) >= deadline_us)
            if not late:
                self._serve(session, events[index].events)
            elif events[index].events & ~<uint32_t> EPOLLRDHUP != EPOLLIN or not self._queue_if_slow(session):
                self._defer(session, events[index].events)

        if newcomers and not self._is_overtime:
            self._shake_hands()
        return handled

    cdef bint _serve_deferred(self, int64_t deadline_us) except -1:
        """Handles events that earlier turns left over. Returns whether the time is up."""
        cdef Session session
        cdef uint32_t events
        cdef Py_ssize_t count = len(self._deferred)

        while count > 0 and self._deferred:  # the turns of a halt also take from this queue
            count -= 1
            session = self._deferred.popleft()
            events = session.deferred_events & (session.interest | EPOLLERR | EPOLLHUP | EPOLLRDHUP)
            session.deferred_events = 0
            session.served_turn = self._turn_number
            self._serve(session, events)
            if clock_us(CLOCK_BOOTTIME) >= deadline_us:
                return True
        return False

    cdef int _serve(self, Session session, uint32_t events) except -1:
        self._served.sessions += 1
        if session.in_halt or self._is_overtime:
            self._defer(session, events)
        elif session.fd >= 0 and session.waits_for_halt:
            # Its commands run before a reset can discard them. The rest stays in the socket, so that TCP slows the client down.
            session.input_paused = True
            self._want(session, 0)
        elif session.fd >= 0:
            try:
                self._event(session, events)
            except MemoryError as error:
                self._starve(session, error)
        return 0

    cdef int _event(self, Session session, uint32_t events) except -1:
        if events & EPOLLIN:
            self._readable(session)
        elif events & (EPOLLERR | EPOLLHUP):
            self.close(session, RESET_BY_PEER)
        if events & EPOLLOUT and session.fd >= 0:
            self._after(session)
            self._queue_replies(session)
        return 0

    cdef int _shake_hands(self) except -1:
        """Advances some TLS handshakes, in order of waiting."""
        cdef epoll_event event
        cdef Session session
        cdef int64_t deadline_us = clock_us(CLOCK_BOOTTIME) + NEWCOMERS_US

        while _next_newcomer(self, &event):
            session = <Session> <PyObject *> event.data.ptr
            if session.in_halt or self.on_certificate is None or self._identify(session):
                self._serve(session, event.events)  # the first command may arrive with the end of the handshake
            if session in self._newcomers and tls_established(session.tls):  # a turn of its own halt may have let it in
                self._let_in(session)
            if self._is_overtime or clock_us(CLOCK_BOOTTIME) >= deadline_us:
                if self.poller.newcomers_wait() or self.tunnels.newcomers_wait():
                    self._behind_ms = self.engine.monotonic_ms
                break
        return 0

    cdef bint _identify(self, Session session) except -1:
        """Advances only the handshake, so that the certificate sets the user before the first command. True: it is complete."""
        cdef ssize_t result

        if session.fd < 0:
            return False
        result = tls_accept(session.tls)
        if result < 0 and errno == EAGAIN:
            return False
        if result <= 0:
            self.close(session, why_broken(session) if result < 0 else RESET_BY_PEER)
            return False

        try:
            certificate = tls_peer_certificate(session.tls)
            if certificate:
                self.on_certificate(session, certificate)
        except MemoryError as error:
            self._starve(session, error)
        return True

    # --------------------------------------------------------------------------------------- housekeeping

    def end_clients(self, str reason, *, bint spares_proxies=False):
        """Closes all connections except replication links.

        Clients without cluster support cannot be redirected, but they reach the new primary when they reconnect.

        Args:
            spares_proxies: their connections stay open. After a close, a proxy could not tell which of its held requests have run.
        """
        cdef Session session
        require_open()
        for session in list(self.sessions.values()):
            if is_client(session) and not (spares_proxies and is_router(session)):
                self.close(session, reason)

    def resume_stalled(self):
        """Resumes the stalled clients after a pause, without waiting for the next `tick`."""
        _resume_in_turn(self)
        if self.engine.waiters.due:
            self.interrupt()

    def backlog(self, dict earlier=None):
        """The clients whose input waits for its turn, each with the offset at which that input ends.

        It accepts waiting connections first. Proxies are left out, because they send a refused request elsewhere.

        Args:
            earlier: an earlier result. Only what is left of it is returned.
        """
        cdef Session session
        cdef dict found = {}
        require_open()
        if earlier is not None:
            for session, end in earlier.items():
                if session.input_bytes - session.waiting_bytes() < end and _awaits_turn(session):
                    found[session] = end
            return found

        for listener, is_watched in list(self._listeners.items()):
            if is_watched:
                _accept_all(self, listener)
        for session in self.sessions.values():
            if is_client(session) and not is_router(session) and _awaits_turn(session):
                found[session] = session.input_bytes + _unread_bytes(session)
        return found

    def may_idle(self, Session session not None):
        """Whether `timeout` spares this connection: it listens, or it is a router's, which times its own clients."""
        return session.subscriptions is not None or session.monitors or is_router(session)

    def tick(self):
        """Runs a few times a second: updates the clock, closes idle clients, and resumes paused clients and listeners."""
        cdef Session session
        require_open()

        self._read_clocks()
        self._measure_ticks()
        self._resume_listening()
        self._lingering.expire(self.engine.monotonic_ms)

        if self.tunnels.count:
            self.tunnels.tick()
        if self.overflow_sessions:
            self.overflow.review()
        for session in beyond_backlog(self._leaving):
            self.close(session, BACKLOG_FULL)

        self._arrivals.forget_done()
        _resume_if_eased(self)
        if self.engine.waiters.count:
            self.engine.review_waiters()
            if self.engine.waiters.due:
                self.interrupt()  # a turn serves them, because a long command cannot halt here

        for session in list(self._newcomers):
            if self.engine.monotonic_ms - max(session.created_ms, self._behind_ms) > self.handshake_ms:
                self.close(session, "it began no TLS connection in time")
        if self.idle_timeout_s > 0:
            _close_idle(self)

        self.census.update()
        for session in list(self.census.sessions):
            if session.fd >= 0 and session.out.used_bytes > session.out_sent:
                self._limit_output(session)
        if not self._running:
            self._graveyard.clear()
