# Checkpoints: the places at which a long command may halt or be stopped. See checkpoints.pyx.
from libc.stdint cimport int64_t, uint64_t

# Work is counted in units of about a nanosecond. A byte that is copied counts as one.
cdef enum:
    CHECK_WORK = 262144  # work between two checks of the clock and the reply size
    ITEM_WORK = 32  # to visit an element
    LOOKUP_WORK = 128  # to find, add or remove an element

# The state of the running request. Only one runs at a time, so there is one instance per process.
cdef struct Progress:
    int64_t work_left  # work until the next check
    int64_t debug_work  # debug-halts: the work between two halts; 0: off
    void *session  # borrowed; NULL: no request runs
    Py_ssize_t reply_mark  # where its reply begins
    uint64_t due_ticks  # when it halts; 0: not decided yet
    bint noted  # the supervisor must be notified when the request ends
    bint halted  # the request is halted, so the engine is closed

cdef Progress progress


# Decides when an engine's requests halt or stop (scripts/long_work.pyx).
cdef class Supervisor:
    cdef int check(self, Py_ssize_t pending_bytes) except -1
    cdef int end(self) except -1


cdef void supervise(Supervisor chosen) noexcept
cdef int checkpoint_now(Py_ssize_t pending_bytes) except -1
cdef bint checkpoint_now_quietly() noexcept nogil
cdef int report_end() except -1
# Raises EngineClosed during a halt. Each function through which Python code reaches keys, replies or the stream begins with it.
cdef int require_open() except -1


# Counts work. May halt, and may raise Stopped if the command has changed nothing.
cdef inline int checkpoint(int64_t work) except -1:
    progress.work_left -= work
    if progress.work_left < 0:
        checkpoint_now(0)
    return 0


# A checkpoint before len_bytes are added to the reply. True: the reply is dropped, so they need not be written.
cdef inline bint checkpoint_reply(Py_ssize_t len_bytes) except -1:
    progress.work_left -= ITEM_WORK + len_bytes
    return progress.work_left < 0 and checkpoint_now(len_bytes)


# A checkpoint for a reply that is built outside the session's output, and has reached draft_bytes.
cdef inline int checkpoint_draft(int64_t work, Py_ssize_t draft_bytes) except -1:
    progress.work_left -= work
    if progress.work_left < 0:
        checkpoint_now(draft_bytes)
    return 0


# For code that cannot raise. True: the next `checkpoint` raises, so the result does not matter.
cdef inline bint checkpoint_quietly(int64_t work) noexcept nogil:
    progress.work_left -= work
    return progress.work_left < 0 and checkpoint_now_quietly()


# Returns whether this is the outermost work. Only then must `end_work` follow.
cdef inline bint begin_work(void *session, Py_ssize_t reply_mark) noexcept:
    if progress.session != NULL:
        return False
    progress.session = session
    progress.reply_mark = reply_mark
    progress.due_ticks = 0
    return True


cdef inline int end_work() except -1:
    if progress.noted:
        report_end()
    progress.session = NULL
    return 0
