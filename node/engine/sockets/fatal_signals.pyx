"""Writes a report when a fatal signal ends the process. node/lifecycle/crash_report.py sets it up.

For the report, the handler allocates nothing. It finds the running command by scanning the sessions, so commands pay nothing.
The heap may be damaged, so each step that follows its pointers runs under a guard.

If that command came from a proxy, the handler then tells the proxy, which keeps it from the next copy (router/proxy/proven_scripts.py).
That comes last, because TLS may allocate.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.dict cimport PyDict_Next
from cpython.object cimport PyObject
from cpython.pystate cimport PyThreadState
from libc.errno cimport EAGAIN, EINTR, errno
from libc.signal cimport SIG_DFL, SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, signal
from libc.stdint cimport int64_t
from libc.stdlib cimport malloc
from libc.string cimport memset, strcmp, strlen
from posix.fcntl cimport O_APPEND, O_CLOEXEC, O_CREAT, O_TRUNC, O_WRONLY, open as open_file
from posix.signal cimport (
    SA_ONSTACK, SIG_UNBLOCK, sigaction, sigaction_t, sigaddset, sigaltstack, sigemptyset, sigprocmask, sigset_t, stack_t,
)
from posix.time cimport CLOCK_REALTIME, clock_gettime, timespec
from posix.unistd cimport _exit, alarm, close, pause, pread, write

from node.engine.memory.span cimport Span, span_of
from node.engine.requests.call cimport NOTHING_RUNS
from node.engine.requests.replies cimport GATHERED
from node.engine.requests.session cimport Session
from node.engine.sockets.channels cimport is_channel, socket_send
from node.engine.sockets.pump cimport Pump
from node.engine.sockets.tls cimport tls_send_pieces

from node.engine.requests.reply import ROUTER_NAME
from node.engine.requests.routers import CRASH_NOTICE

cdef extern from "Python.h":
    PyThreadState *PyGILState_GetThisThreadState() noexcept
    const char *PyUnstable_DumpTraceback(int fd, PyThreadState *thread) noexcept

cdef extern from "poll.h" nogil:
    struct pollfd:
        int fd
        short events
        short revents
    int poll(pollfd *watched, unsigned long count, int timeout_ms)
    enum:
        POLLOUT
        POLLRDHUP

cdef extern from "sys/syscall.h" nogil:
    long syscall(long number, ...)
    enum:
        SYS_gettid

cdef extern from *:
    """
    #if __has_include(<execinfo.h>)
    #include <execinfo.h>
    #else
    #define backtrace(frames, count) 0
    #define backtrace_symbols_fd(frames, count, fd)
    #endif
    #include <pthread.h>
    #include <setjmp.h>
    #include <signal.h>
    #include <stdatomic.h>

    static atomic_flag is_reporting = ATOMIC_FLAG_INIT;
    #define claim_report() (!atomic_flag_test_and_set(&is_reporting))

    enum { STEP_FAULT_COUNT = 3 };
    static const int step_faults[STEP_FAULT_COUNT] = {SIGSEGV, SIGBUS, SIGABRT};
    static sigjmp_buf step_failed;
    static pthread_t step_thread;

    static void on_step_fault(int number) {
        while (!pthread_equal(pthread_self(), step_thread)) pause();  /* another thread waits for the end */
        siglongjmp(step_failed, 1);
    }

    /* Returns whether the step came to its end. Its own fault must not replace the cause of the crash. */
    static int run_guarded(void (*step)(void *), void *argument) {
        struct sigaction guard = {.sa_handler = on_step_fault, .sa_flags = SA_ONSTACK}, before[STEP_FAULT_COUNT];
        volatile int has_ended = 0;
        sigset_t faults, blocked;

        step_thread = pthread_self();
        sigemptyset(&faults);
        for (int index = 0; index < STEP_FAULT_COUNT; index++) {
            sigaddset(&faults, step_faults[index]);
            sigaction(step_faults[index], &guard, &before[index]);
        }

        if (!sigsetjmp(step_failed, 1)) {
            sigprocmask(SIG_UNBLOCK, &faults, &blocked);
            step(argument);
            sigprocmask(SIG_SETMASK, &blocked, NULL);
            has_ended = 1;
        }

        for (int index = 0; index < STEP_FAULT_COUNT; index++) sigaction(step_faults[index], &before[index], NULL);
        return has_ended;
    }

    #define ascii_of(text) (PyUnicode_Check(text) && PyUnicode_IS_ASCII(text) ? (const char *) PyUnicode_DATA(text) : "?")
    """
    int backtrace(void **frames, int count) noexcept
    bint claim_report() noexcept
    bint run_guarded(void (*step)(void *) noexcept, void *argument) noexcept
    void backtrace_symbols_fd(void **frames, int count, int fd) noexcept
    const char *ascii_of(PyObject *text) noexcept
    int raise_signal "raise"(int number) noexcept

cdef enum:
    STACK_BYTES = 262144  # the handler has its own stack, because the signal may be a stack overflow
    REPORT_BYTES = 32768
    FRAMES_MAX = 64
    NAME_BYTES_MAX = 64
    PATIENCE_S = 5  # then SIGALRM ends a handler that hangs
    ROUTER_WAIT_MS = 500  # for a router to read; the failover waits as long

FATAL_SIGNALS = (SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT)

cdef struct Writer:
    char *at
    char *end

cdef char report[REPORT_BYTES]
cdef char line[3 * REPORT_BYTES]
cdef int scratch = -1
cdef bytes report_path = b""
cdef bytes process_name = b""
cdef bytes log_path = b""
cdef bytes log_before_time = b""
cdef bytes log_after_time = b" "
cdef bytes log_end = b""
cdef bint log_quoted = False
cdef dict sessions = None
cdef long serving_thread = 0  # no other thread may write to the sessions
cdef bytes router_name = ROUTER_NAME
cdef bytes crash_notice = CRASH_NOTICE


cdef inline void _put_byte(Writer *writer, char byte) noexcept:
    if writer.at < writer.end:
        writer.at[0] = byte
        writer.at += 1


cdef void _put(Writer *writer, const char *text) noexcept:
    cdef size_t index
    for index in range(strlen(text)):
        _put_byte(writer, text[index])


cdef void _put_number(Writer *writer, int64_t number, int digits_min) noexcept:
    if number >= 10 or digits_min > 1:
        _put_number(writer, number // 10, digits_min - 1)
    _put_byte(writer, <char> (c'0' + number % 10))


cdef void _put_time(Writer *writer, int64_t now_s) noexcept:
    """Writes ISO 8601 in UTC by hand, because the C library's functions take a lock."""
    cdef int64_t day = now_s // 86400
    cdef int year = 1970
    cdef int month = 1
    cdef int length
    while True:
        if month == 2:
            length = 28 + (year % 4 == 0 and (year % 100 != 0 or year % 400 == 0))
        else:
            length = 30 if month in (4, 6, 9, 11) else 31
        if day < length:
            break
        day -= length
        year += month // 12
        month = month % 12 + 1
    _put_number(writer, year, 4)
    _put_byte(writer, c'-')
    _put_number(writer, month, 2)
    _put_byte(writer, c'-')
    _put_number(writer, day + 1, 2)
    _put_byte(writer, c'T')
    _put_number(writer, now_s // 3600 % 24, 2)
    _put_byte(writer, c':')
    _put_number(writer, now_s // 60 % 60, 2)
    _put_byte(writer, c':')
    _put_number(writer, now_s % 60, 2)
    _put(writer, b"+00:00")


cdef inline bint _runs_command(Session session) noexcept:
    return session.changes_mark != NOTHING_RUNS and session.command is not None


cdef void _put_running_command(void *argument) noexcept:
    cdef Writer *writer = <Writer *> argument
    cdef Py_ssize_t position = 0
    cdef PyObject *session = NULL
    cdef const char *name
    cdef size_t index
    while sessions is not None and PyDict_Next(sessions, &position, NULL, &session):
        if not _runs_command(<Session> session):
            continue
        _put(writer, b"command: ")
        _put(writer, ascii_of(<PyObject *> (<Session> session).command.name))
        _put(writer, b"\nclient: id=")
        _put_number(writer, (<Session> session).id, 1)
        _put(writer, b" addr=")
        _put(writer, ascii_of(<PyObject *> (<Session> session).address))
        if (<Session> session).name is not None:
            _put(writer, b" name=")
            name = PyBytes_AS_STRING((<Session> session).name)
            for index in range(min(strlen(name), <size_t> NAME_BYTES_MAX)):
                _put_byte(writer, name[index])
        _put_byte(writer, c'\n')
        return
    _put(writer, b"command: none\n")


cdef void _put_command(Writer *writer) noexcept:
    cdef char *start = writer.at
    if not run_guarded(_put_running_command, writer):
        writer.at = start
        _put(writer, b"command: unknown\n")


cdef void _write_python_stack(void *unused) noexcept:
    cdef PyThreadState *thread = PyGILState_GetThisThreadState()
    if thread != NULL:
        PyUnstable_DumpTraceback(scratch, thread)


cdef void _walk_stack(void *frames) noexcept:
    backtrace(<void **> frames, FRAMES_MAX)


cdef void _write_frames(void *argument) noexcept:
    cdef void **frames = <void **> argument
    cdef int count = 0
    while count < FRAMES_MAX and frames[count] != NULL:
        count += 1
    backtrace_symbols_fd(frames, count, scratch)


cdef void _put_stacks(Writer *writer) noexcept:
    """The libraries write only to a file, so the stacks pass through `scratch`."""
    cdef void *frames[FRAMES_MAX]
    run_guarded(_write_python_stack, NULL)

    # The walk faults at a frame without unwind data. The frames before that one are still written.
    write(scratch, <const char *> b"\nNative stack:\n", 15)
    memset(frames, 0, sizeof(frames))
    run_guarded(_walk_stack, frames)
    run_guarded(_write_frames, frames)

    writer.at += max(pread(scratch, writer.at, <size_t> (writer.end - writer.at), 0), 0)


cdef void _write_file(const char *path, int flags, const char *text, const char *end) noexcept:
    """Writes to the file, or to standard error if the path is empty. Errors are ignored, because there is no fallback."""
    cdef int fd = open_file(path, flags | O_WRONLY | O_CREAT | O_CLOEXEC, 0o600) if path[0] else 2
    if fd >= 0:
        write(fd, text, <size_t> (end - text))
    if fd > 2:
        close(fd)


cdef void _write_log(const char *end, int64_t now_s) noexcept:
    cdef Writer writer = Writer(&line[0], &line[0] + sizeof(line))
    cdef const char *at = report
    _put(&writer, PyBytes_AS_STRING(log_before_time))
    _put_time(&writer, now_s)
    _put(&writer, PyBytes_AS_STRING(log_after_time))
    while at < end:
        if log_quoted and at[0] in (c'\n', c'"', c'\\'):
            _put_byte(&writer, c'\\')
            _put_byte(&writer, c'n' if at[0] == c'\n' else at[0])
        else:
            _put_byte(&writer, at[0] if at[0] == c'\n' or 32 <= at[0] < 127 else c'?')
        at += 1
    _put(&writer, PyBytes_AS_STRING(log_end))
    _write_file(PyBytes_AS_STRING(log_path), O_APPEND, line, writer.at)


cdef bint _await_socket(Session session, short events) noexcept:
    cdef pollfd watched = pollfd(session.fd, events, 0)
    return poll(&watched, 1, ROUTER_WAIT_MS) > 0


cdef ssize_t _send_some(Session session, const Span *pieces, int count) noexcept:
    """Waits for room in the socket. Returns the bytes that were sent, or -1."""
    cdef ssize_t sent
    while True:
        if session.tls == NULL:
            sent = socket_send(session.fd, pieces[0].at, <size_t> pieces[0].len_bytes)
        else:
            sent = tls_send_pieces(session.tls, pieces, count)
        if sent >= 0 or errno not in (EAGAIN, EINTR) or not _await_socket(session, POLLOUT):
            return sent


cdef void _send_crash_notice(Session session) noexcept:
    cdef Span pieces[GATHERED]
    cdef int count
    cdef ssize_t sent

    # Finish the reply that is under way. The later ones must stay, because no replica has their writes.
    while session.boundary_bytes > 0:
        count = session.gather(session.out.used_bytes, session.boundary_bytes, pieces, GATHERED)
        sent = _send_some(session, pieces, count) if count else 0
        if sent <= 0:
            return
        session.advance(sent)
        session.boundary_bytes -= sent

    pieces[0] = span_of(PyBytes_AS_STRING(crash_notice), PyBytes_GET_SIZE(crash_notice))
    if _send_some(session, pieces, 1) > 0:
        _await_socket(session, POLLRDHUP)  # our exit could reset the connection before the router has read


cdef void _tell_routers(void *unused) noexcept:
    cdef Py_ssize_t position = 0
    cdef PyObject *found = NULL
    cdef Session session
    if sessions is None or syscall(SYS_gettid) != serving_thread:
        return

    while PyDict_Next(sessions, &position, NULL, &found):
        session = <Session> found
        if not _runs_command(session) or session.fd < 0 or is_channel(session.fd) or session.library_name is None:
            continue
        if strcmp(PyBytes_AS_STRING(session.library_name), PyBytes_AS_STRING(router_name)) == 0:
            _send_crash_notice(session)


cdef const char *_signal_name(int number) noexcept:
    if number == SIGSEGV:
        return b"SIGSEGV"
    if number == SIGBUS:
        return b"SIGBUS"
    if number == SIGFPE:
        return b"SIGFPE"
    if number == SIGILL:
        return b"SIGILL"
    return b"SIGABRT"


cdef void _write_report(int number) noexcept:
    cdef Writer writer = Writer(&report[0], &report[0] + REPORT_BYTES)
    cdef timespec now
    clock_gettime(CLOCK_REALTIME, &now)

    _put(&writer, b"the process has crashed\ncause: ")
    _put(&writer, _signal_name(number))
    _put(&writer, b"\ntime: ")
    _put_time(&writer, now.tv_sec)
    _put(&writer, b"\nprocess: ")
    _put(&writer, PyBytes_AS_STRING(process_name))
    _put_byte(&writer, c'\n')
    _put_command(&writer)

    # Write the report first, because walking a damaged stack may hang.
    _write_file(PyBytes_AS_STRING(report_path), O_TRUNC, report, writer.at)
    _put_stacks(&writer)
    _write_log(writer.at, now.tv_sec)
    _write_file(PyBytes_AS_STRING(report_path), O_TRUNC, report, writer.at)


cdef void _end_by(int number) noexcept:
    """The default action sets the exit status and dumps core."""
    cdef sigset_t only
    sigemptyset(&only)
    sigaddset(&only, number)

    signal(number, SIG_DFL)
    sigprocmask(SIG_UNBLOCK, &only, NULL)
    raise_signal(number)

    # A container's process 1 is deaf to its own signal. This is the status that a shell gives for it.
    _exit(128 + number)


cdef void _on_signal(int number) noexcept:
    while not claim_report():
        pause()  # another thread reports, and ends the process

    alarm(PATIENCE_S)
    close(0)  # frees a descriptor, in case all are in use
    _write_report(number)
    run_guarded(_tell_routers, NULL)
    _end_by(number)


def catch_fatal_signals(int scratch_fd, bytes path not None, bytes process not None):
    """Installs the handler, once for a process. This thread gets the stack for it.

    Args:
        scratch_fd: an empty file for the stacks.
        path: the report's file.
        process: the version and the process id.
    """
    global scratch, report_path, process_name
    cdef sigaction_t action
    cdef void *frame
    cdef int number
    scratch, report_path, process_name = scratch_fd, path, process
    backtrace(&frame, 1)  # the first call loads a library
    _give_handlers_a_stack()

    memset(&action, 0, sizeof(action))
    action.sa_handler = <void (*)(int) noexcept nogil> _on_signal
    action.sa_flags = SA_ONSTACK
    for number in FATAL_SIGNALS:
        sigaddset(&action.sa_mask, number)  # a second signal must not interrupt the report
    for number in FATAL_SIGNALS:
        sigaction(number, &action, NULL)


cdef void _give_handlers_a_stack() except *:
    cdef stack_t stack
    stack.ss_sp = malloc(STACK_BYTES)
    if stack.ss_sp == NULL:
        raise MemoryError("no memory for the stack of signal handlers")
    stack.ss_size = STACK_BYTES
    stack.ss_flags = 0
    sigaltstack(&stack, NULL)


def set_crash_log(bytes path not None, bytes before_time not None, bytes after_time not None, bytes end not None, *, bint quoted):
    """Where and how the report is logged. `path`: empty for standard error. `quoted`: as a JSON string, on one line."""
    global log_path, log_before_time, log_after_time, log_end, log_quoted
    log_path, log_before_time, log_after_time, log_end, log_quoted = path, before_time, after_time, end, quoted


def report_clients_of(Pump pump):
    """Makes the report name the command that a client of this pump is running."""
    global sessions, serving_thread
    serving_thread = syscall(SYS_gettid)
    sessions = None if pump is None else pump.sessions
