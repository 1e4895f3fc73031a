"""Checkpoints in every loop whose length a client chooses.

A checkpoint subtracts from a counter. A few times a millisecond the counter runs out, and the supervisor
(scripts/long_work.pyx) checks the clock and the size of the reply. It may then

    halt the request    its stack stays as it is, and the engine is closed while the lease is renewed
    stop it             the checkpoint raises Stopped

Nothing changes during a halt, so all pointers stay valid. docs/internals/halting.md has the rules.

Without a supervisor, as in the simulator, checkpoints do nothing.
"""

from greenlet import GreenletExit, getcurrent, greenlet

from node.engine.memory.stack_switch cimport before_stack_switch

cdef Supervisor supervisor = None
cdef dict postponed = {}  # the callbacks of `when_open`, in order


class EngineClosed(RuntimeError):
    """Code has entered the engine during a halt. That is a bug in the caller: see node/halting.py."""


class Stopped(Exception):
    """Ends a command that has changed nothing. Its argument is the client's error, as bytes."""


cdef class Supervisor:
    """The interface, with the behaviour of a supervisor that never interferes."""

    def start(self, job):
        job.run()

    def may_write(self):
        return False

    def stop(self, error, after_ms):
        pass

    cdef int check(self, Py_ssize_t pending_bytes) except -1:
        """Returns 1 if the reply is dropped."""
        return 0

    cdef int end(self) except -1:
        return 0


cdef void supervise(Supervisor chosen) noexcept:
    global supervisor
    supervisor = chosen


class _Stepping(greenlet):
    """The stack of a function that `in_steps` runs."""


cdef int checkpoint_now(Py_ssize_t pending_bytes) except -1:
    progress.work_left = progress.debug_work - 1 if progress.debug_work else CHECK_WORK
    current = getcurrent()
    if type(current) is _Stepping:
        before_stack_switch()
        current.parent.switch()
        return 0
    if supervisor is None or progress.session == NULL:
        return 0
    return supervisor.check(pending_bytes)


cdef bint checkpoint_now_quietly() noexcept nogil:
    with gil:
        try:
            checkpoint_now(0)
        except (Stopped, GreenletExit):
            progress.work_left = -1
            return True
    return False


cdef int report_end() except -1:
    progress.noted = False
    try:
        return 0 if supervisor is None else supervisor.end()
    finally:
        progress.session = NULL


cdef int require_open() except -1:
    if progress.halted:
        raise EngineClosed("a request is halted half way, and the engine is closed until it ends")
    return 0


def is_halted():
    """Whether a request is halted, so that the engine is closed."""
    return progress.halted


def is_write_halted():
    """Whether the halted request may have changed data."""
    return progress.halted and supervisor.may_write()


def stop_halted(bytes error not None, int64_t after_ms):
    """Ends the halted request with this error if it has run for `after_ms`, and if that leaves no write half done."""
    if progress.halted:
        supervisor.stop(error, after_ms)


def when_open(callback):
    """Calls `callback()` now, or once at the end of the halt. For code that runs during halts, such as gossip's callbacks."""
    if progress.halted:
        postponed[callback] = None
    else:
        callback()


def call_postponed():
    while postponed:
        callback = next(iter(postponed))
        del postponed[callback]
        callback()


def set_debug_halts(int64_t work):
    """Makes requests halt after so much work, however short they are. 1: at every checkpoint. 0: only long ones halt."""
    progress.debug_work = work
    progress.work_left = 0


class Job:
    """Runs `function()` for a trio task as a request, so that it can halt. If it does, `done` becomes true later."""

    def __init__(self, function):
        self.done = False
        self._function = function
        self._value = self._error = None
        if supervisor is None:
            self.run()
        else:
            supervisor.start(self)

    def run(self):
        try:
            self._value = self._function()
        except Exception as error:  # `result` raises it
            self._error = error
        self.done = True

    def result(self):
        """Returns or raises what the function did."""
        if self._error is not None:
            raise self._error
        return self._value


def with_checkpoints(items, int64_t work=8 * LOOKUP_WORK):
    """Yields the items with a checkpoint before each, for Python handlers."""
    for item in items:
        checkpoint(work)
        yield item


def in_steps(function):
    """A generator that runs `function()`, yields at its checkpoints, and returns its result.

    Any key may change between two steps, so the function must read only copies and pinned values.
    """
    stack = _Stepping(function)
    try:
        while True:
            stack.parent = getcurrent()
            before_stack_switch()
            result = stack.switch()
            if stack.dead:
                return result
            yield
    finally:
        if stack:
            stack.parent = getcurrent()
            before_stack_switch()
            stack.throw(GreenletExit)
