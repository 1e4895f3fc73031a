"""Halts long requests, so that the process can keep its lease. docs/internals/halting.md explains the whole.

The pump runs on a stack of its own (a greenlet). A request that is still running after its first slice halts at a checkpoint
(memory/checkpoints.pyx): its stack stays as it is, with the pump's turn on it. The engine is closed, trio runs the few tasks that may
run (node/halting.py), and the pump answers the few commands without data. Then the request gets its next slice.

The node's beat runs on the pump's stack too, because two passes through trio would cost more than a beat without work.

Rejected: refusing long commands, which Redis serves; writing each command as a generator, which slows the short ones; and serving
other keys meanwhile, which made every part of the node reckon with half a command.
"""

import contextvars
import select

cimport cython
from cpython.object cimport PyObject
from greenlet import GreenletExit, getcurrent, greenlet
from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t

from node.engine.memory.checkpoints cimport Supervisor, begin_work, end_work, progress, supervise
from node.engine.memory.span cimport span_of
from node.engine.memory.stack_switch cimport before_stack_switch
from node.engine.requests.call cimport NOTHING_RUNS, is_client
from node.engine.requests.engine cimport Engine
from node.engine.requests.held cimport Hold
from node.engine.requests.registry cimport FLAG_MAY_REPLICATE, FLAG_MOVABLEKEYS, FLAG_READONLY, FLAG_STOPPABLE, FLAG_WRITE, Command
from node.engine.requests.resp cimport resp_line
from node.engine.requests.session cimport Session
from node.engine.scripts.scripts cimport Scripts, scripts_of
from node.engine.sockets.channels cimport channel_input_ended, is_channel
from node.engine.sockets.poller cimport OTHERS_TAG, WAKE_TAG, epoll_event
from node.engine.sockets.pump cimport Pump
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us

from node.engine.memory.checkpoints import Stopped, call_postponed
from node.engine.memory.resident import grows_above_limit, may_relay, may_reply
from node.engine.requests.phrases import ErrorCause, reply_lost
from node.engine.requests.reply import ROUTER_NAME
from node.engine.requests.transaction import transaction_may_write

cdef enum:
    FIRST_SLICE_US = 20000  # nearly all commands end within it
    SLICE_US = 5000
    SPARE_US = 500  # for turns between the steps of periodic work, until the pump is next out of work
    GRANT_BYTES = 1 << 20  # a reply beyond the budget's limit asks for this much more at a time
    RUNS_SCRIPT = FLAG_MAY_REPLICATE | FLAG_MOVABLEKEYS

cdef bytes CLIENT_LEFT = b"ERR the command was stopped: its connection is closed"
cdef bytes TOO_LARGE = b"ERR the reply is too large: "
cdef bytes OUTCOME_UNKNOWN = b"UNKNOWN applied here, and whether it stays is unknown: the primary's lease ended while the request ran"
cdef bytes MAY_BE_STALE = ErrorCause.UNCONFIRMED.told(b"the primary's lease ended while the request ran")


cdef inline int64_t _now_ms() noexcept:
    return clock_us(CLOCK_BOOTTIME) // 1000


@cython.final
cdef class LongWork(Supervisor):
    """For one pump.

    Args:
        halts: False for a process without data, whose requests run to their end at once.
        beat: the periodic work, which runs between two turns. After each step it yields when the next one is due, in ms of
            CLOCK_BOOTTIME; 0: as soon as the waiting clients are served. It never ends.
    """

    cdef Pump pump
    cdef Engine engine
    cdef Scripts scripts
    cdef bint halts
    cdef object worker  # the greenlet that runs the pump and jobs
    cdef object root  # the greenlet on which trio runs
    cdef tuple order  # the function that the worker calls next, and its arguments
    cdef Session own  # the internal session under which jobs run
    cdef int64_t turn_halted_ms  # the duration of this turn's requests that have halted; -1: none has
    cdef int64_t spare_us  # what is left of SPARE_US
    cdef object beat
    cdef int64_t beat_us  # when its next step is due

    # The running request.
    cdef Session session  # None: it has not halted
    cdef Session waker  # the client whose command has woken it, and whose pipeline is on the same stack; or None
    cdef bint had_socket
    cdef int64_t began_ms
    cdef bint halted_in_lease  # so the replies before its own were made under the lease
    cdef bint has_resumed  # it has had a second slice
    cdef bytes stop_error  # its reads end with this
    cdef str dropped  # why its reply is dropped
    cdef bint keeps_client  # although its reply is dropped
    cdef Py_ssize_t granted_bytes  # the size up to which memory is known to hold its reply
    cdef Py_ssize_t refused_bytes  # the size at which it did not; 0: none

    def __cinit__(self, Pump pump not None, bint halts=True, beat=None):
        self.pump = pump
        self.engine = pump.engine
        self.halts = halts
        self.scripts = scripts_of(pump.engine)
        self.scripts.halt = self._halt if halts else None
        self.own = Session(self.engine, session_id=-1)
        self.turn_halted_ms = -1
        self.beat = beat
        self.beat_us = INT64_MAX if beat is None else 0
        self.root = getcurrent()
        self.worker = greenlet(self._work)
        self.worker.gr_context = contextvars.copy_context()
        supervise(self)

    @property
    def halted(self):
        return self.session is not None

    # ---------------------------------------------------------------------------------------------- stacks

    def run(self, int64_t budget_us, int64_t sleep_us):
        if self.session is not None:
            self._serve_others()
            self._switch()
        elif not progress.halted:  # tests may have several engines in one process
            self.order = self._run_pump, (budget_us, sleep_us)
            self._switch()

    def are_waiting(self):
        return not progress.halted and getcurrent() is self.root and self._clients_wait()

    def serve_waiting(self):
        self.order = self._run_spare_turn, ()
        self._switch()

    def start(self, job):
        if getcurrent() is self.root:
            self.order = self._run_job, (job,)
            self._switch()
        elif getcurrent() is self.worker and progress.session == NULL:  # a step of the beat
            self._run_job(job)
        else:
            job.run()

    def close(self):
        while self.worker:
            before_stack_switch()
            self.worker.throw(GreenletExit)
        self.scripts.halt = self.session = None
        supervise(None)

    def _run_job(self, job):
        begin_work(<void *> self.own, 0)
        try:
            job.run()
        finally:
            end_work()

    cdef int _switch(self) except -1:
        supervise(self)
        before_stack_switch()
        error = self.worker.switch()
        if error is not None:
            raise error
        if self.session is None and self.turn_halted_ms >= 0:
            halted_ms, self.turn_halted_ms = self.turn_halted_ms, -1
            self.pump.after_halt(halted_ms)
            call_postponed()
        return 0

    def _work(self):
        while True:
            error = None
            try:
                self.order[0](*self.order[1])
            except GreenletExit:
                return
            except BaseException as caught:  # _switch raises it again on trio's stack
                error = caught
            self.order = None
            before_stack_switch()
            self.root.switch(error)

    # ------------------------------------------------------------------------------- the beat, and spare turns

    def _run_pump(self, int64_t budget_us, int64_t sleep_us):
        """Like Pump.run, with the beats that fall into its time. Trio gets a pass only if a task has work."""
        cdef int64_t now_us = clock_us(CLOCK_BOOTTIME)
        cdef int64_t ends_us = now_us + budget_us
        cdef int64_t wakes_us = now_us + sleep_us
        cdef bint has_woken

        while True:
            has_woken = now_us >= self.beat_us and self._run_beat()
            if self.turn_halted_ms >= 0:  # the tasks that have waited go first
                return

            now_us = clock_us(CLOCK_BOOTTIME)
            if has_woken or now_us >= wakes_us:
                if not self.pump.run(0 if sleep_us else budget_us, 0):
                    self.spare_us = SPARE_US
                return

            self.spare_us = SPARE_US
            self.pump.run(ends_us - now_us, max(min(wakes_us, self.beat_us) - now_us, 1))
            now_us = clock_us(CLOCK_BOOTTIME)
            if self.pump._others_due or not self.beat_us <= now_us < min(wakes_us, ends_us):
                return

    cdef bint _run_beat(self) except -1:
        """Runs the steps of one beat, with a turn between two if a client waits. Returns whether a task has got work."""
        cdef bint has_woken = False
        self.pump._others_due = False
        while self.turn_halted_ms < 0:
            self.beat_us = 1000 * next(self.beat)
            has_woken |= self.pump._others_due
            if self.beat_us > 0:
                break

            if self.turn_halted_ms < 0 and self._clients_wait():
                self._run_spare_turn()
                has_woken |= self.pump._others_due
        return has_woken

    cdef bint _clients_wait(self) noexcept:
        cdef epoll_event events[2]  # one may be that of trio
        cdef bint found = False
        cdef int index
        if self.spare_us <= 0:
            return False

        for index in range(self.pump.poller.poll_events(events, 2)):
            found |= events[index].data.u64 != OTHERS_TAG
            if events[index].data.u64 == WAKE_TAG:  # unlike the other events, the turn's poll would not repeat it
                self.pump.poller.wake()
        return found

    def _run_spare_turn(self):
        cdef int64_t began_us = clock_us(CLOCK_BOOTTIME)
        self.pump.run(0, 0)
        self.spare_us -= 1 + clock_us(CLOCK_BOOTTIME) - began_us

    # --------------------------------------------------------------------------------------------- halting

    def _halt(self):
        """Returns when the request gets its next slice."""
        cdef Engine engine = self.engine
        if getcurrent() is not self.worker:
            return
        if self.session is None:
            self.session = <Session> <PyObject *> progress.session
            self.waker = None if self.pump._reader == NULL else <Session> <PyObject *> self.pump._reader
            self.had_socket, self.began_ms = self.session.fd >= 0, engine.monotonic_ms
            self.halted_in_lease = _now_ms() < engine.lease_until_ms
            self._mark_in_halt(True)
            self.pump._halt_session_id = engine.next_session_id
            self.pump._is_overtime = False
            self.spare_us = 0  # after a halt, the tasks that have waited go before any client
        progress.halted = progress.noted = True
        try:
            before_stack_switch()
            self.root.switch(None)
        finally:
            progress.halted = False
        self.has_resumed = True
        progress.due_ticks = engine.tick_source() + <uint64_t> (SLICE_US * engine.ticks_per_us)
        if self.had_socket and self.session.fd < 0:
            self.dropped = self.session.close_reason or "closed"
        elif self._is_past_threshold(self.began_ms) and not self.session.running_script_or_multi and _has_left(self.session):
            if self.session.command is not None and not self.session.command.flags & FLAG_WRITE:
                self.stop_error = CLIENT_LEFT

    cdef int _mark_in_halt(self, bint in_halt) except -1:
        cdef Session session
        for session in (self.session, self.waker):
            if session is not None:
                session.in_halt = in_halt
                session.slice_end_ticks = 0  # the rest of its pipeline waits for another turn
                if session.fd >= 0:  # if the lease has ended already, its earlier replies are withheld with all others
                    self.pump._queue_replies(session)
        return 0

    cdef bint _is_past_threshold(self, int64_t began_ms) noexcept:
        return 0 < self.scripts.busy_after_ms <= _now_ms() - began_ms

    # As in Redis, nobody is served beside a script until busy-reply-threshold. If the process was paused, even the shortest
    # script halts, and seems to have passed it. So the request first gets a second slice.
    cdef int _serve_others(self) except -1:
        cdef Engine engine = self.engine
        cdef bint is_script = self.scripts.running is not None
        cdef bint is_busy = is_script and self.has_resumed and self._is_past_threshold(self.scripts.began_ms)
        cdef uint64_t ticks_mark = engine.ticks_mark
        cdef int timed_count = engine.timed_count
        if is_busy and engine.busy_error is None:
            self.pump.resume_behind_halt()
        engine.busy_error = self.scripts.busy_error() if is_busy else None
        engine.monotonic_ms = _now_ms()
        try:
            self.pump.halted_turn(is_busy or not is_script)
        finally:
            # The request keeps the time of its admission. So each of its commands finds the lease that the first one found.
            engine.monotonic_ms, engine.ticks_mark, engine.timed_count = self.began_ms, ticks_mark, timed_count
        return 0

    cdef int check(self, Py_ssize_t pending_bytes) except -1:
        cdef Engine engine = self.engine
        cdef Scripts scripts = self.scripts
        cdef Session session = <Session> <PyObject *> progress.session, inner = session
        cdef uint64_t ticks
        if getcurrent() is not self.worker or session.engine is not engine:
            return 0
        if scripts.running is not None and scripts.frame.session.changes_mark != NOTHING_RUNS:
            inner = scripts.frame.session
        _stop_without_memory(inner)
        if engine.tick_source != NULL and self.halts:
            ticks = engine.tick_source()
            if progress.due_ticks == 0:
                progress.due_ticks = ticks + <uint64_t> (FIRST_SLICE_US * engine.ticks_per_us)
            if ticks < progress.due_ticks and progress.debug_work == 0:
                pass
            elif engine.effects._owed > 0:
                progress.work_left = -1  # halt at the first checkpoint after this effect is complete
            elif scripts.running is None:
                self._halt()
            else:
                scripts.breathe()
        stop = self.stop_error if scripts.running is None else None
        pending_bytes += inner.out.used_bytes - inner.out_sent + inner.pinned_bytes
        if inner is not session:
            if scripts.verdict is not None:
                stop = scripts.verdict
            elif <size_t> pending_bytes > scripts.machine.limit_bytes:
                stop = b"ERR the reply exceeds script-memory-limit (%d bytes)" % scripts.machine.limit_bytes
        elif self.dropped is None and session.fd >= 0:
            if session.name == ROUTER_NAME:  # on a router's connection, the earlier replies belong to other clients
                pending_bytes -= max(progress.reply_mark - session.out_sent, 0)
            stop = stop or self._judge_reply(session, pending_bytes)
        if stop is None and inner is session and self.dropped is not None:
            stop = CLIENT_LEFT
        if stop is None:
            return 0
        progress.noted = True
        if self.dropped is not None or _may_stop(inner):
            progress.work_left = -1  # makes every further checkpoint call this method
        if _may_stop(inner):
            raise Stopped(stop)
        return inner is session and self.dropped is not None

    cdef bytes _judge_reply(self, Session session, Py_ssize_t pending_bytes):
        """Returns the error that stops the running command before it changes anything, or None. Otherwise it may drop the reply.

        A client loses its connection only at a limit that Redis has too, or if the reply of a write finds no room at all.
        """
        cdef str reason = self.pump.reply_refusal(session, pending_bytes)
        cdef bint keeps_client = session.name == ROUTER_NAME or (reason is None and session.protocol is None)
        if reason is None:
            reason = self._lack_of_room(session, pending_bytes - session.pinned_bytes)
        if reason is None and 0 < self.pump._budget_room_bytes < session.pinned_bytes and session.name == ROUTER_NAME:
            reason = None if self._owes_reply(session) or may_relay(session.pinned_bytes) else _no_room(pending_bytes)
        if reason is None:
            return None

        # In a transaction that writes, an error takes the place of one read. One that only reads fails as a whole.
        cdef bint fails_whole = self.scripts.running is not None or (session.running_script_or_multi and not transaction_may_write())
        if keeps_client and not fails_whole and not self._owes_reply(session):
            return TOO_LARGE + reason.encode()
        self.dropped, self.keeps_client = reason, keeps_client
        return None

    cdef str _lack_of_room(self, Session session, Py_ssize_t size_bytes):
        """Why memory-limit has no room for a reply of this size; None if it has. That of a write gets all that is free."""
        if not 0 < self.pump._budget_room_bytes < size_bytes:
            return None

        cdef bint is_owed = self._owes_reply(session)
        cdef Py_ssize_t coming_bytes = size_bytes - min(size_bytes, session.out.used_bytes - session.out_sent) + GRANT_BYTES
        progress.noted = True
        if 0 < self.refused_bytes <= size_bytes:
            progress.work_left = -1  # a transaction's further reads must not slip through between two checks
            if not is_owed:
                return _no_room(size_bytes)
        if size_bytes <= self.granted_bytes:
            return None

        if may_reply(coming_bytes, is_owed):
            self.granted_bytes = size_bytes + GRANT_BYTES
            return None
        self.refused_bytes = size_bytes
        return _no_room(size_bytes)

    cdef bint _owes_reply(self, Session session) except -1:
        """Whether it is too late to refuse the running command."""
        if session.running_script_or_multi and not transaction_may_write():
            return False
        return self._has_written(session) or not _may_stop(session)

    cdef bint _has_written(self, Session session) except -1:
        """Whether the command that runs, or has just ended, may have changed data."""
        if session.command is None:
            return False
        if session.command.flags & RUNS_SCRIPT == RUNS_SCRIPT:
            return self.scripts.frame is not None and self.scripts.frame.wrote
        if session.command.name == "exec":
            return transaction_may_write()
        return session.dirty != 0 or session.effect_written

    def may_write(self):
        cdef Session session = self.session
        if session is self.own or session.apply_stream or session.running_script_or_multi:
            return True
        return not session.command.flags & FLAG_READONLY

    def stop(self, bytes error, int64_t after_ms):
        cdef Scripts scripts = self.scripts
        if self.session is self.own or _now_ms() - self.began_ms < after_ms:
            return
        if scripts.running is None:
            self.stop_error = error
        elif not scripts.frame.wrote and not self.session.running_script_or_multi and scripts.verdict is None:
            scripts.verdict = error

    # ------------------------------------------------------------------------------- the end of a request

    cdef int end(self) except -1:
        cdef Session session = <Session> <PyObject *> progress.session
        if getcurrent() is not self.worker:
            return 0
        try:
            if self.dropped is not None:
                self._drop_reply(session)
            elif self.session is not None and self.halted_in_lease and self.engine.lease_until_ms <= _now_ms() and is_client(session):
                self.pump._withheld[session] = _output_without_lease(session)
        finally:
            self.stop_error = self.dropped = None
            self.granted_bytes = self.refused_bytes = 0
            if self.session is not None:
                self._end_halt()
        return 0

    cdef int _end_halt(self) except -1:
        cdef int64_t halted_ms = max(self.pump._read_clocks() // 1000 - self.began_ms, 0)
        self.engine.halted_ms += halted_ms
        self.engine.last_halt_ms, self.engine.halt_ended_ms = halted_ms, self.engine.monotonic_ms
        self.turn_halted_ms = max(self.turn_halted_ms, 0) + halted_ms
        self._mark_in_halt(False)
        self.session = self.waker = self.engine.busy_error = None
        self.has_resumed = False
        progress.noted = False
        self.pump._is_overtime = self.pump._others_due = True
        return 0

    cdef int _drop_reply(self, Session session) except -1:
        """An error would tell the client of a write that it has not run. So that client is closed without one, as in Redis."""
        cdef bint has_written = self._has_written(session)
        cdef bint is_router = session.name == ROUTER_NAME
        cdef bint may_stay = self.keeps_client and session.fd >= 0 and session.subscriptions is None and not session.blocked
        if may_stay and (is_router or not has_written):
            session.evicted = False
            return _replace_reply(session, reply_lost(self.dropped) if has_written else TOO_LARGE + self.dropped.encode(), self.dropped)

        if has_written and session.fd >= 0:
            self.pump.note_dropped_reply(session, self.dropped)
        else:
            session.flooded = session.fd >= 0
            session.evicted &= session.flooded
        return _replace_reply(session, None, self.dropped)


cdef str _no_room(Py_ssize_t size_bytes):
    return f"{size_bytes} bytes of output exceed what memory-limit leaves: ask for less at once, or raise the limit"


# What the client gets if no new lease comes: its earlier replies, and an error in the place of this request's. None: nothing.
cdef bytes _output_without_lease(Session session):
    cdef Py_ssize_t mark = progress.reply_mark
    cdef bytes error = MAY_BE_STALE if session.command.flags & FLAG_READONLY else OUTCOME_UNKNOWN
    if session.fd < 0 or session.protocol is not None or mark == session.out.used_bytes:
        return None
    if session.sendable_bytes() < mark or session.pinned_before(mark) > 0:
        return None
    return b"%b-%b\r\n" % (session.out.data[session.out_sent:mark], error)


# Puts an error in the place of the request's reply. Without one, it closes the connection for this reason.
cdef int _replace_reply(Session session, bytes error, str reason) except -1:
    session.rewind(progress.reply_mark)
    session.call_mark = progress.reply_mark
    while session.holds.used_bytes > session.hold_at:
        if (<Hold *> (session.holds.data + session.holds.used_bytes) - 1).begin_bytes < progress.reply_mark:
            break
        session.holds.used_bytes -= sizeof(Hold)
    if error is None:
        session.close_after_reply(reason)
        return 0
    return resp_line(&session.out, c'-', span_of(<const char *> error, len(error)))


cdef bint _may_stop(Session session) except -1:
    cdef uint32_t flags
    if session.apply_stream:
        return False
    if session.changes_mark == NOTHING_RUNS:  # a step, or a transaction between two commands
        return not session.running_script_or_multi
    flags = session.command.flags
    if flags & FLAG_READONLY or flags & (FLAG_MOVABLEKEYS | FLAG_WRITE) == FLAG_MOVABLEKEYS:  # a read, or the reply of a script
        return True
    if session.dirty != 0 or session.effect_written or session.changes_mark != session.keyspace.changes:
        return False
    if session.running_script_or_multi and session.id >= 0:
        return False  # a transaction must run all of its writes
    return flags & FLAG_STOPPABLE


cdef uint64_t starved_command = 0  # the stopped command, identified by the engine's command counter; 0: none


# Stops a long command whose temporary results take the process past memory-limit. Each later checkpoint of it raises too.
cdef int _stop_without_memory(Session session) except -1:
    global starved_command
    cdef Command command = session.command
    if session.changes_mark == NOTHING_RUNS:
        return 0
    if starved_command != session.engine.counters.commands:
        starved_command = 0
        if progress.due_ticks == 0 or not grows_above_limit():
            return 0
        if "scripting" in command.spec.categories or not (command.first_key > 0 or command.flags & FLAG_MOVABLEKEYS):
            return 0
        if not _may_stop(session):
            return 0
        starved_command = session.engine.counters.commands
        session.engine.event_counts["memory_limit_queries_refused"] += 1
    progress.work_left = -1
    raise Stopped(b"OOM the command needs more memory than 'memory-limit' leaves: ask for less at once, or raise the limit")


cdef bint _has_left(Session session) except -1:
    if is_channel(session.fd):
        return channel_input_ended(session.fd)
    poll = select.poll()
    if session.fd >= 0:
        poll.register(session.fd, select.POLLRDHUP)
    return len(poll.poll(0)) > 0
