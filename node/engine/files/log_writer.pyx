"""Writes the stream of effects to the AOF in separate threads, so that a stalled disk does not block the pump.

    pump: effects -> copies -> writer: write, marks -> flusher: fdatasync
                                  |                       |
          replies leave <- wake -+- written              +- synced

The pump copies the new effects at the end of each turn, and never waits. The writer thread inserts marks (marks.pyx): at
least one per MARK_EVERY bytes, and one before each flush. With `appendfsync everysec` a third thread flushes, so that
writing continues meanwhile. With `always` the writer flushes itself, and all writes that arrive during one flush share
the next.

If the writer's queue is full, effects wait in the ring, which grows up to its limit. Beyond that the stream is `lost`, and
only a new base file repairs the log. On a full disk the write is retried ten times a second, from the last good byte. After
a failed flush the contents on disk are unknown, so the file is `broken` for good. Nothing more is written to it, and
logging resumes with the next file.

Waking a thread on another processor, and being woken by it, costs more than a small write. So the pump *lends* its processor
for one: it binds the writer there, wakes it and yields. The writer has usually finished when the pump runs again, and the
replies leave in the same turn. A writer that waits for the disk holds no processor, so the pump goes on at once. Lending pauses
after a large write, and when a yield fails or takes long, as on a crowded machine.

The threads run no Python and need no GIL, so a client that keeps the pump busy does not delay the log.
"""

from libc.errno cimport EINTR, EIO, errno
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcpy

from node.engine.memory.checkpoints cimport require_open
from node.engine.files.marks cimport ID_BYTES, MARK_BYTES, Frame, frame_add, frame_begin, frame_mark
from node.engine.files.records cimport (
    HEAD_BYTES,
    RECORD_BYTES_MAX,
    RECORD_CONTENT_AT,
    RECORD_EXTRA_BYTES,
    RecordSealer,
    seal_add,
    seal_begin,
    seal_end,
    seal_free,
)
from node.engine.structures.effects cimport NOBODY_READS, READER_LOG, Effects

cdef extern from *:
    """
    #define ATOMIC_GET(at) __atomic_load_n(at, __ATOMIC_SEQ_CST)
    #define ATOMIC_SET(at, value) __atomic_store_n(at, value, __ATOMIC_SEQ_CST)
    #define ATOMIC_ADD(at, value) __atomic_add_fetch(at, value, __ATOMIC_SEQ_CST)
    #define ATOMIC_SWAP(at, value) __atomic_exchange_n(at, value, __ATOMIC_SEQ_CST)
    """
    uint64_t get_number "ATOMIC_GET"(uint64_t *at) nogil
    void set_number "ATOMIC_SET"(uint64_t *at, uint64_t value) nogil
    uint64_t add_number "ATOMIC_ADD"(uint64_t *at, int64_t value) nogil
    int get_flag "ATOMIC_GET"(int *at) nogil
    void set_flag "ATOMIC_SET"(int *at, int value) nogil
    int swap_flag "ATOMIC_SWAP"(int *at, int value) nogil
    Piece *get_piece "ATOMIC_GET"(Piece **at) nogil
    Piece *swap_piece "ATOMIC_SWAP"(Piece **at, Piece *value) nogil
    bint push_piece "__sync_bool_compare_and_swap"(Piece **at, Piece *old, Piece *new) nogil

cdef extern from "time.h" nogil:
    struct timespec:
        long tv_sec
        long tv_nsec
    int clock_gettime(int clock, timespec *into)
    enum:
        CLOCK_MONOTONIC
        CLOCK_REALTIME

cdef extern from "semaphore.h" nogil:
    int sem_init(sem_t *sem, int shared, unsigned int value)
    int sem_destroy(sem_t *sem)
    int sem_post(sem_t *sem)
    int sem_wait(sem_t *sem)

# sem_timedwait counts by the time of day, so a step back would put off a flush. sem_clockwait needs glibc 2.30.
cdef extern from * nogil:
    """
    #include <linux/futex.h>
    #include <sys/syscall.h>
    #include <time.h>
    #include <unistd.h>
    static void futex_wait(int *flag, int64_t ms) {
        struct timespec limit = {ms / 1000, ms % 1000 * 1000000};
        syscall(SYS_futex, flag, FUTEX_WAIT_PRIVATE, 0, ms < 0 ? NULL : &limit);
    }
    static void futex_wake(int *flag) { syscall(SYS_futex, flag, FUTEX_WAKE_PRIVATE, 1); }
    """
    void futex_wait(int *flag, int64_t ms)
    void futex_wake(int *flag)

cdef extern from "pthread.h" nogil:
    ctypedef void *(*thread_fn)(void *) noexcept nogil
    int pthread_create(pthread_t *thread, const void *attributes, thread_fn work, void *argument)
    int pthread_join(pthread_t thread, void **value)

cdef extern from "sched.h" nogil:
    ctypedef struct cpu_set_t:
        pass
    void CPU_ZERO(cpu_set_t *processors)
    void CPU_SET(int processor, cpu_set_t *processors)
    int sched_getaffinity(int thread, size_t len_bytes, cpu_set_t *processors)
    int sched_getcpu()
    int sched_yield()

cdef extern from "pthread.h" nogil:
    int pthread_setaffinity_np(pthread_t thread, size_t len_bytes, const cpu_set_t *processors)

cdef extern from "sys/uio.h" nogil:
    struct iovec:
        void *iov_base
        size_t iov_len
    ssize_t writev(int fd, const iovec *pieces, int count)

cdef extern from "unistd.h" nogil:
    ssize_t write(int fd, const void *data, size_t len_bytes)
    int close(int fd)
    int fdatasync(int fd)
    int ftruncate(int fd, long len_bytes)
    long lseek(int fd, long at, int whence)
    int usleep(unsigned int us)
    enum:
        SEEK_END

cdef extern from "stdio.h" nogil:
    int snprintf(char *into, size_t room, const char *form, ...)

cdef enum:
    DATA = 0
    FILE = 1  # a new file begins; the piece holds the history's id and the text that precedes the first mark
    HISTORY = 2  # the stream continues under the id that the piece holds
    NOTE = 3  # a line that begins with '#'
    HEAD = 4  # a FILE piece whose file is open, and still empty

cdef enum:
    SYNC_NEVER = 0
    SYNC_EVERY_SECOND = 1
    SYNC_ALWAYS = 2

cdef enum:
    QUEUE_BYTES_MAX = 8 << 20
    PIECE_BYTES_MAX = 1 << 20
    MARK_EVERY = 256 << 10
    VECTORS = 128  # iovecs per writev, including marks and timestamps
    LINES_ROOM = 4096  # buffer size for the marks and timestamps of one writev
    SYNC_PAUSE_MS = 1000
    RETRY_MS = 100
    STAMP_BYTES_MAX = 32

cdef enum:
    NEVER_BOUND = -2  # as `bound_to`: a filter of system calls would kill the process for binding a thread
    LENT_BYTES_MAX = 32 << 10  # a larger write is worth a second processor
    LENT_US_MAX = 200  # a longer loan has served other processes too
    LENDING_PAUSE_US = 2000
    LENDING_PAUSE_US_MAX = 1000000
    LENDING_PAUSE_FACTOR = 20  # a pause is this many times as long as the failed loan, so such loans take 5 % of the time at most
    UNBOUND = -1

PROMISES = {"nothing": PROMISE_NOTHING, "written": PROMISE_WRITTEN, "synced": PROMISE_SYNCED, "kept": PROMISE_KEPT}
POLICIES = {"no": SYNC_NEVER, "everysec": SYNC_EVERY_SECOND, "always": SYNC_ALWAYS}


cdef int64_t _clock_us(int clock) noexcept nogil:
    cdef timespec now
    clock_gettime(clock, &now)
    return <int64_t> now.tv_sec * 1000000 + now.tv_nsec // 1000


cdef int64_t _now_ms() noexcept nogil:
    return _clock_us(CLOCK_MONOTONIC) // 1000


cdef uint8_t *_content(Piece *piece) noexcept nogil:
    return <uint8_t *> (piece + 1)


# --- the writer's thread -------------------------------------------------------------------------------------

cdef void _wake_pump(WriterState *context) noexcept nogil:
    cdef uint64_t one = 1
    if swap_flag(&context.awaited, 0):
        write(context.wake_fd, &one, 8)


# Moves the newly arrived pieces to the end of the writer's queue; 0: the queue is empty.
cdef bint _collect(WriterState *context) noexcept nogil:
    cdef Piece *piece = swap_piece(&context.arrived, NULL)
    cdef Piece *newest = piece
    cdef Piece *chain = NULL
    cdef Piece *older
    while piece != NULL:
        older = piece.next
        piece.next = chain
        chain = piece
        piece = older
    if chain != NULL:
        if context.first == NULL:
            context.first = chain
        else:
            context.last.next = chain
        context.last = newest
    return context.first != NULL


# Sleeps until a piece arrives, for at most `ms` milliseconds; -1: no timeout.
cdef void _sleep(WriterState *context, int64_t ms) noexcept nogil:
    set_flag(&context.sleeps, 1)
    if get_piece(&context.arrived) == NULL and not get_flag(&context.ending):
        futex_wait(&context.woken, ms)
        set_flag(&context.woken, 0)
    set_flag(&context.sleeps, 0)


# Ends the writer's sleep, or its next one.
cdef void _wake_writer(WriterState *context) noexcept nogil:
    if not swap_flag(&context.woken, 1):
        futex_wake(&context.woken)


cdef void _drop_first(WriterState *context) noexcept nogil:
    cdef Piece *piece = context.first
    context.first = piece.next
    if context.first == NULL:
        context.last = NULL
    add_number(&context.queued_bytes, -<int64_t> piece.len_bytes)
    seal_free(piece.sealing)
    free(piece)


# Writes all vectors. Returns 0 or an errno; after an error a part may have been written.
cdef int _put(int fd, iovec *vectors, int count, uint64_t left_bytes) noexcept nogil:
    cdef ssize_t written
    while left_bytes > 0:
        written = writev(fd, vectors, count)
        if written < 0:
            if errno == EINTR:
                continue
            return errno
        left_bytes -= <uint64_t> written
        while written > 0 and <size_t> written >= vectors.iov_len:
            written -= <ssize_t> vectors.iov_len
            vectors += 1
            count -= 1
        if written > 0:
            vectors.iov_base = <uint8_t *> vectors.iov_base + written
            vectors.iov_len -= <size_t> written
    return 0


# Like _put, for an encrypted file. Sets `put_bytes` to the number of bytes by which the file grows.
cdef int _put_sealed(WriterState *context, iovec *vectors, uint64_t left_bytes, uint64_t *put_bytes) noexcept nogil:
    cdef iovec record
    cdef uint8_t *into
    cdef size_t some_bytes
    cdef size_t count
    cdef int trouble
    put_bytes[0] = 0
    while left_bytes > 0:
        some_bytes = <size_t> min(left_bytes, <uint64_t> RECORD_BYTES_MAX)
        left_bytes -= some_bytes
        if not seal_begin(context.sealing, context.record, some_bytes):
            return EIO
        into = context.record + RECORD_CONTENT_AT
        while some_bytes > 0:
            count = min(some_bytes, vectors.iov_len)
            if not seal_add(context.sealing, into, <const uint8_t *> vectors.iov_base, count):
                return EIO
            into += count
            some_bytes -= count
            vectors.iov_base = <uint8_t *> vectors.iov_base + count
            vectors.iov_len -= count
            if vectors.iov_len == 0:
                vectors += 1
        if not seal_end(context.sealing, into):
            return EIO
        record.iov_base = context.record
        record.iov_len = <size_t> (into - context.record) + RECORD_EXTRA_BYTES - RECORD_CONTENT_AT
        put_bytes[0] += record.iov_len
        trouble = _put(context.fd, &record, 1, record.iov_len)
        if trouble != 0:
            return trouble
    return 0


# Writes all of the vectors or none: a partial write is truncated away. Returns 0 or an errno.
cdef int _write(WriterState *context, iovec *vectors, int count, uint64_t total_bytes) noexcept nogil:
    cdef uint64_t offset
    cdef int trouble
    if context.sealing == NULL:
        trouble = _put(context.fd, vectors, count, total_bytes)
    else:
        offset = context.sealing.offset
        trouble = _put_sealed(context, vectors, total_bytes, &total_bytes)
        if trouble != 0:
            context.sealing.offset = offset
    if trouble != 0:
        # Seek too: ftruncate leaves the file position after the partial write, so the next write would leave a hole of zeros.
        if ftruncate(context.fd, <long> context.file_bytes) != 0 or lseek(context.fd, 0, SEEK_END) < 0:
            set_flag(&context.broken, 1)
        return trouble
    set_number(&context.file_bytes, context.file_bytes + total_bytes)
    return 0


# Writes queued DATA pieces, up to the next piece of another kind. `close_it`: write a mark after the last one.
cdef int _write_some(WriterState *context, bint close_it) noexcept nogil:
    cdef iovec vectors[VECTORS]
    cdef uint8_t lines[LINES_ROOM]
    cdef size_t lines_bytes = 0
    cdef Frame frame = context.frame
    cdef Piece *piece = context.first
    cdef Piece *after
    cdef int count = 0
    cdef uint64_t total_bytes = 0
    cdef uint64_t end = context.written
    cdef int64_t now_s = _clock_us(CLOCK_REALTIME) // 1000000 if context.stamped else 0
    cdef int64_t stamp_s = context.stamp_s
    cdef bint whole = context.whole
    cdef int trouble
    while piece != NULL and piece.kind == DATA and count + 4 < VECTORS and lines_bytes + 256 < LINES_ROOM:
        if now_s > stamp_s and whole:
            vectors[count].iov_base = lines + lines_bytes
            vectors[count].iov_len = <size_t> snprintf(
                <char *> lines + lines_bytes, STAMP_BYTES_MAX, b"#TS:%lld\r\n", <long long> now_s
            )
            frame_add(&frame, lines + lines_bytes, vectors[count].iov_len)
            lines_bytes += vectors[count].iov_len
            total_bytes += vectors[count].iov_len
            stamp_s = now_s
            count += 1
        vectors[count].iov_base = _content(piece)
        vectors[count].iov_len = piece.len_bytes
        frame_add(&frame, _content(piece), piece.len_bytes)
        total_bytes += piece.len_bytes
        count += 1
        end = piece.end
        whole = piece.whole
        piece = piece.next
        if whole and (frame.unmarked_bytes >= MARK_EVERY or (close_it and (piece == NULL or piece.kind != DATA))):
            frame_mark(&frame, end, lines + lines_bytes)
            vectors[count].iov_base = lines + lines_bytes
            vectors[count].iov_len = MARK_BYTES
            lines_bytes += MARK_BYTES
            total_bytes += MARK_BYTES
            count += 1
    trouble = _write(context, vectors, count, total_bytes)
    if trouble != 0:
        return trouble
    context.frame = frame
    context.whole = whole
    context.stamp_s = stamp_s
    after = piece
    while context.first != after:
        _drop_first(context)
    set_number(&context.written, end)
    return 0


# Writes a comment line. The file must be at a command boundary.
cdef int _write_line(WriterState *context, const uint8_t *line, size_t len_bytes) noexcept nogil:
    cdef iovec vector
    vector.iov_base = <void *> line
    vector.iov_len = len_bytes
    return _write(context, &vector, 1, len_bytes)


cdef int _write_mark(WriterState *context) noexcept nogil:
    cdef uint8_t line[MARK_BYTES]
    cdef Frame frame = context.frame
    cdef int trouble
    frame_mark(&frame, context.written, line)
    trouble = _write_line(context, line, MARK_BYTES)
    if trouble == 0:
        context.frame = frame
    return trouble


# Waits until the flusher has nothing to do.
cdef void _await_flusher(WriterState *context) noexcept nogil:
    while get_flag(&context.syncing):
        usleep(200)


cdef int _sync(WriterState *context) noexcept nogil:
    cdef uint64_t offset = context.written
    if context.fd < 0 or get_flag(&context.broken):
        return 0
    _await_flusher(context)  # after a change of the policy, it would otherwise report an older offset later
    if fdatasync(context.fd) != 0:
        set_flag(&context.trouble, errno)
        set_flag(&context.broken, 1)
        return -1
    context.sync_ms = _now_ms()
    set_number(&context.synced, offset)
    return 0


# Handles a piece other than DATA. Returns 0 or an errno.
cdef int _run_order(WriterState *context, Piece *piece) noexcept nogil:
    cdef int trouble = 0
    if piece.kind == FILE:
        _await_flusher(context)
        if context.fd >= 0:
            if context.frame.unmarked_bytes > 0 and context.whole and not get_flag(&context.broken):
                trouble = _write_mark(context)
                if trouble != 0 and not get_flag(&context.broken):
                    return trouble
            _sync(context)
            close(context.fd)
        context.fd = piece.fd
        if piece.whole and get_flag(&context.broken):
            add_number(&context.queued_files, -1)
            return 0  # it would continue a file that has a gap, so it is broken too
        seal_free(context.sealing)
        context.sealing = piece.sealing
        piece.sealing = NULL
        context.whole = True
        set_number(&context.file_bytes, 0 if context.sealing == NULL else HEAD_BYTES)
        frame_begin(&context.frame, _content(piece))
        set_number(&context.synced, min(context.synced, piece.end))  # a full sync may lower the offset
        set_number(&context.written, piece.end)
        set_flag(&context.broken, 0)
        set_flag(&context.trouble, 0)
        add_number(&context.queued_files, -1)
        piece.kind = HEAD
    if piece.kind == HEAD:
        trouble = _write_line(context, _content(piece) + ID_BYTES, piece.len_bytes - ID_BYTES)
        if trouble != 0:
            return trouble
        frame_add(&context.frame, _content(piece) + ID_BYTES, piece.len_bytes - ID_BYTES)
        piece.kind = HISTORY  # if the mark fails, the retry must not write the header again
        return _write_mark(context)
    if piece.kind == HISTORY:
        trouble = _write_mark(context)
        if trouble == 0:
            memcpy(context.frame.id, _content(piece), ID_BYTES)
            trouble = _write_mark(context)
        return trouble
    trouble = _write_line(context, _content(piece), piece.len_bytes)
    if trouble == 0:
        frame_add(&context.frame, _content(piece), piece.len_bytes)
    return trouble


cdef void *_writer(void *argument) noexcept nogil:
    cdef WriterState *context = <WriterState *> argument
    cdef int64_t now_ms, rest_ms
    cdef int trouble, policy
    while True:
        policy = get_flag(&context.policy)
        if not _collect(context):
            if get_flag(&context.ending):
                break
            if policy == SYNC_ALWAYS and context.written != get_number(&context.synced) and not get_flag(&context.broken):
                if context.frame.unmarked_bytes > 0 and context.whole:  # these writes precede a change of the policy
                    _write_mark(context)
                _sync(context)
                _wake_pump(context)
                continue
            rest_ms = -1
            if policy == SYNC_EVERY_SECOND and context.written != get_number(&context.synced) and not get_flag(&context.broken):
                rest_ms = max(<int64_t> 1, context.sync_ms + SYNC_PAUSE_MS - _now_ms())
                if get_flag(&context.syncing):
                    rest_ms = SYNC_PAUSE_MS
            _sleep(context, rest_ms)
        elif get_flag(&context.broken) and context.first.kind != FILE:
            _drop_first(context)  # the next base file will contain this data
            continue
        else:
            if context.first.kind == DATA:
                trouble = _write_some(context, policy == SYNC_ALWAYS)
            else:
                trouble = _run_order(context, context.first)
                if trouble == 0:
                    _drop_first(context)
            if trouble != 0 or not get_flag(&context.broken):  # keep the error of a failed flush
                set_flag(&context.trouble, trouble)
            if trouble != 0:
                if get_flag(&context.ending):
                    break
                _wake_pump(context)
                usleep(RETRY_MS * 1000)
                continue
            if policy == SYNC_ALWAYS and (context.first == NULL or context.first.kind != DATA):
                _sync(context)
            _wake_pump(context)
        if policy == SYNC_EVERY_SECOND and context.written != get_number(&context.synced) and not get_flag(&context.broken):
            now_ms = _now_ms()
            if now_ms - context.sync_ms >= SYNC_PAUSE_MS:
                if get_flag(&context.syncing):
                    context.sync_ms = now_ms
                    add_number(&context.delayed, 1)
                else:
                    if context.frame.unmarked_bytes > 0 and context.whole:
                        _write_mark(context)  # if the disk has no space for the mark, flush the commands anyway
                    context.sync_ms = now_ms
                    context.sync_fd = context.fd
                    context.sync_offset = context.written
                    set_flag(&context.syncing, 1)
                    sem_post(&context.sync_wake)
    _await_flusher(context)
    if context.fd >= 0:
        if context.frame.unmarked_bytes > 0 and context.whole and not get_flag(&context.broken):
            _write_mark(context)
        _sync(context)
        close(context.fd)
        context.fd = -1
    while context.first != NULL:
        _drop_first(context)
    set_flag(&context.syncing, -1)
    sem_post(&context.sync_wake)
    return NULL


cdef void *_flusher(void *argument) noexcept nogil:
    cdef WriterState *context = <WriterState *> argument
    while True:
        sem_wait(&context.sync_wake)
        if get_flag(&context.syncing) < 0:
            return NULL
        if get_flag(&context.syncing) == 0:
            continue
        if fdatasync(context.sync_fd) != 0:
            set_flag(&context.trouble, errno)
            set_flag(&context.broken, 1)
        else:
            set_number(&context.synced, context.sync_offset)
        set_flag(&context.syncing, 0)
        _wake_pump(context)


# --- the pump's thread ---------------------------------------------------------------------------------------

# Binds the writer to one processor. UNBOUND gives it those of the pump. False: the system refuses.
cdef bint _bind_writer(LogWriter log, int processor) noexcept:
    cdef cpu_set_t processors
    if processor == log.bound_to:
        return True
    if log.bound_to == NEVER_BOUND:
        return False
    CPU_ZERO(&processors)
    if processor != UNBOUND:
        CPU_SET(processor, &processors)
    elif sched_getaffinity(0, sizeof(processors), &processors) != 0:
        return False
    if pthread_setaffinity_np(log.writer, sizeof(processors), &processors) != 0:
        return False
    log.bound_to = processor
    return True


cdef void _pause_lending(LogWriter log, int64_t now_us, int64_t pause_us) noexcept:
    _bind_writer(log, UNBOUND)
    log.lends_from_us = now_us + max(<int64_t> LENDING_PAUSE_US, min(pause_us, <int64_t> LENDING_PAUSE_US_MAX))


# Whether the writer is ready to write this much on the pump's processor.
cdef bint _begin_loan(LogWriter log, uint64_t len_bytes, int64_t now_us) noexcept:
    cdef int processor
    if now_us < log.lends_from_us:
        return False
    if len_bytes > LENT_BYTES_MAX or log.context.policy == SYNC_ALWAYS or get_number(&log.context.queued_bytes) > 0:
        _pause_lending(log, now_us, 0)
        return False
    processor = sched_getcpu()
    if processor < 0 or not _bind_writer(log, processor):
        _pause_lending(log, now_us, LENDING_PAUSE_US_MAX)
        return False
    set_flag(&log.context.awaited, 0)  # the pump asks `safe` next, so it needs no wakeup
    return True


cdef void _end_loan(LogWriter log, int64_t began_us) noexcept:
    cdef int64_t now_us
    if get_number(&log.context.written) != log.taken:  # waking the writer may have run it already
        sched_yield()
    now_us = _clock_us(CLOCK_MONOTONIC)
    if get_number(&log.context.written) != log.taken or now_us - began_us > LENT_US_MAX:
        _pause_lending(log, now_us, (now_us - began_us) * LENDING_PAUSE_FACTOR)


cdef class LogWriter:
    def __cinit__(self, int wake_fd, bint may_bind=True):
        self.context = <WriterState *> calloc(1, sizeof(WriterState))
        if self.context == NULL:
            raise MemoryError("no memory for a log")
        self.context.fd = -1
        self.context.wake_fd = wake_fd
        self.context.policy = SYNC_EVERY_SECOND
        self.lost = True
        self.bound_to = UNBOUND if may_bind else NEVER_BOUND
        sem_init(&self.context.sync_wake, 0, 0)
        if pthread_create(&self.writer, NULL, _writer, self.context) != 0:
            raise OSError("no thread for the log: the limit of processes is reached (ulimit -u)")
        if pthread_create(&self.flusher, NULL, _flusher, self.context) != 0:
            set_flag(&self.context.ending, 1)
            _wake_writer(self.context)
            pthread_join(self.writer, NULL)
            raise OSError("no thread for the log: the limit of processes is reached (ulimit -u)")
        self.runs = True

    def __dealloc__(self):
        if self.context != NULL:
            if self.runs:
                self._end()
            sem_destroy(&self.context.sync_wake)
            seal_free(self.context.sealing)
            free(self.context.record)
            free(self.context)

    cdef void _end(self) noexcept:
        with nogil:
            set_flag(&self.context.ending, 1)
            _wake_writer(self.context)
            pthread_join(self.writer, NULL)
            pthread_join(self.flusher, NULL)
        self.runs = False

    def end(self):
        """Writes and flushes all queued data, and stops the threads. Blocks until the disk has finished."""
        if self.runs:
            self._end()

    cdef Piece *_piece(self, int kind, size_t len_bytes, uint64_t end) except NULL:
        cdef Piece *piece = <Piece *> malloc(sizeof(Piece) + len_bytes)
        if piece == NULL:
            raise MemoryError("no memory for what the log is to get")
        piece.kind = kind
        piece.sealing = NULL
        piece.len_bytes = len_bytes
        piece.end = end
        piece.whole = True
        return piece

    cdef void _hand(self, Piece *piece) noexcept:
        add_number(&self.context.queued_bytes, <int64_t> piece.len_bytes)
        while True:
            piece.next = get_piece(&self.context.arrived)
            if push_piece(&self.context.arrived, piece.next, piece):
                break
        if get_flag(&self.context.sleeps) and swap_flag(&self.context.sleeps, 0):
            _wake_writer(self.context)

    cdef int take(self, Effects effects) except -1:
        cdef int64_t now_us
        cdef bint lends
        if self.lost:
            return 0
        if self.taken == effects.offset:
            return self._queue(effects)
        now_us = _clock_us(CLOCK_MONOTONIC)
        lends = _begin_loan(self, effects.offset - self.taken, now_us)
        self._queue(effects)
        if lends:
            _end_loan(self, now_us)
        return 0

    cdef int _queue(self, Effects effects) except -1:
        cdef Piece *piece
        cdef size_t count
        if self.lost:
            return 0
        if effects.breaks != self.breaks or not effects.has(self.taken):
            if effects.breaks != self.breaks:
                self.kept_last = 0  # that offset belongs to the previous stream
            self.lost = True
            effects.keep(READER_LOG, NOBODY_READS)
            return 0
        if self.taken == self.goal:
            self.goal = effects.offset
        while self.taken < self.goal and get_number(&self.context.queued_bytes) < QUEUE_BYTES_MAX:
            count = <size_t> min(self.goal - self.taken, <uint64_t> PIECE_BYTES_MAX)
            piece = self._piece(DATA, count, self.taken + count)
            piece.whole = piece.end == self.goal
            effects.read_into(self.taken, _content(piece), <Py_ssize_t> count)
            self.taken += count
            self._hand(piece)
        effects.keep(READER_LOG, self.taken)
        return 0

    cdef uint64_t safe(self) noexcept:
        if self.promise == PROMISE_NOTHING:
            return NOBODY_READS
        set_flag(&self.context.awaited, 1)  # set this before reading, so that any later progress wakes the pump
        if self.promise == PROMISE_KEPT:
            if self.complete and not self.lost:
                self.kept_last = get_number(&self.context.synced)
            return self.kept_last
        if self.promise == PROMISE_SYNCED:
            return get_number(&self.context.synced)
        return get_number(&self.context.written)

    cdef int64_t kept(self) noexcept:
        return <int64_t> get_number(&self.context.synced) if self.complete and not self.lost else -1

    # --- the Python interface ------------------------------------------------------------------------------
    def begin(self, Effects effects not None, int fd, bytes history not None, bytes head=b"", RecordSealer sealer=None):
        """Continues the stream in a new file. The previous file is flushed and closed.

        Args:
            fd: open for writing, and empty except for an encrypted file's header. The writer takes ownership.
            history: the replication id. head: text that precedes the first mark and is not part of the stream.
            sealer: encrypts the file; None: no encryption.

        Raises:
            ValueError: a part of the stream is not queued yet (see `caught_up`).
        """
        cdef Piece *piece
        require_open()
        if not self.lost and self.taken != effects.offset:
            raise ValueError(f"the log has {self.taken} bytes of {effects.offset}")
        if len(history) != ID_BYTES:
            raise ValueError(f"a history's id has {ID_BYTES} letters, not {len(history)}")
        if sealer is not None and self.context.record == NULL:
            self.context.record = <uint8_t *> malloc(RECORD_BYTES_MAX + RECORD_EXTRA_BYTES)
            if self.context.record == NULL:
                raise MemoryError("no memory for what the log is to get")
        content = history + head
        piece = self._piece(FILE, len(content), effects.offset)
        if sealer is not None:
            piece.sealing = sealer.take()
        memcpy(_content(piece), <const uint8_t *> content, len(content))
        piece.fd = fd
        piece.whole = self.complete and not self.lost  # for a FILE piece this means: the file continues the previous one
        self.taken = effects.offset
        self.goal = effects.offset
        self.breaks = effects.breaks
        self.lost = False
        effects.keep(READER_LOG, self.taken)
        add_number(&self.context.queued_files, 1)
        self._hand(piece)

    def caught_up(self, Effects effects not None):
        """Queues as much of the stream as possible, and returns whether all of it is queued."""
        require_open()
        self._queue(effects)
        return not self.lost and self.taken == effects.offset

    cdef int _enqueue(self, int kind, bytes text) except -1:
        cdef Piece *piece
        if self.lost or self.taken != self.goal:
            self.lost = True  # the piece would be written at the wrong offset
            return 0
        piece = self._piece(kind, len(text), self.taken)
        memcpy(_content(piece), <const uint8_t *> text, len(text))
        self._hand(piece)
        return 0

    def rename(self, Effects effects not None, bytes history not None):
        """Records that the stream continues under this replication id."""
        require_open()
        self.caught_up(effects)
        if len(history) != ID_BYTES:
            raise ValueError(f"a history's id has {ID_BYTES} letters, not {len(history)}")
        self._enqueue(HISTORY, history)

    def note(self, Effects effects not None, bytes line not None):
        """Writes `line` as a comment, with a leading `#`."""
        require_open()
        self.caught_up(effects)
        self._enqueue(NOTE, b"#%b\r\n" % line)

    def let_go(self, Effects effects not None):
        """Stops reading the stream, so that the ring keeps nothing for the log."""
        require_open()
        self.lost = True
        effects.keep(READER_LOG, NOBODY_READS)

    def wait_for(self, str what not None):
        """Sets the condition that replies wait for: a key of PROMISES."""
        self.promise = PROMISES[what]

    def set_policy(self, str policy not None, bint stamped):
        """Sets appendfsync and aof-timestamp-enabled."""
        set_flag(&self.context.stamped, stamped)
        set_flag(&self.context.policy, POLICIES[policy])
        _wake_writer(self.context)

    @property
    def written(self):
        return get_number(&self.context.written)

    @property
    def synced(self):
        return get_number(&self.context.synced)

    @property
    def is_switching(self):
        """Whether the thread has yet to finish the file before the last `begin`."""
        return get_number(&self.context.queued_files) != 0

    @property
    def file_bytes(self):
        """The size of the file of the last `begin`."""
        return 0 if self.is_switching else get_number(&self.context.file_bytes)

    @property
    def queued_bytes(self):
        return get_number(&self.context.queued_bytes)

    @property
    def delayed(self):
        return get_number(&self.context.delayed)

    @property
    def trouble(self):
        """The errno of the last disk operation; 0: it succeeded."""
        return get_flag(&self.context.trouble)

    @property
    def broken(self):
        """Whether the current file has failed for good, so that nothing more is written to it."""
        return get_flag(&self.context.broken) != 0
