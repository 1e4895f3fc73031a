"""The threads that read and write the tiering file.

Up to READERS_MAX threads read, because an SSD needs several requests at once to reach its speed. They start on demand. One thread
does everything else, in order, so a range that was returned to the file system can be written again at once.

The serving thread never makes a system call on the file, and does not wait for the threads when it closes. So a disk that hangs
stops only these threads.

Rejected: io_uring, which containers often forbid; and Linux AIO, whose submission can block in the file system.
"""

from cpython.object cimport PyObject
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.errno cimport EINTR, ENODATA, EOPNOTSUPP, errno
from libc.stdint cimport uintptr_t
from libc.stdlib cimport calloc, free, malloc
from posix.unistd cimport close, ftruncate, pread, pwrite, usleep, write

import os

from node.engine.sockets.ticks cimport CLOCK_MONOTONIC, clock_us, timespec

ctypedef void *(*thread_fn)(void *) noexcept nogil

cdef extern from "pthread.h" nogil:
    ctypedef unsigned long pthread_t
    ctypedef struct pthread_mutex_t:
        pass
    ctypedef struct pthread_cond_t:
        pass
    ctypedef struct pthread_condattr_t:
        pass
    int pthread_create(pthread_t *thread, const void *attributes, thread_fn work, void *argument)
    int pthread_detach(pthread_t thread)
    int pthread_mutex_init(pthread_mutex_t *lock, const void *attributes)
    int pthread_mutex_lock(pthread_mutex_t *lock)
    int pthread_mutex_unlock(pthread_mutex_t *lock)
    int pthread_condattr_init(pthread_condattr_t *attributes)
    int pthread_condattr_setclock(pthread_condattr_t *attributes, int clock)
    int pthread_cond_init(pthread_cond_t *condition, const void *attributes)
    int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *lock)
    int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *lock, const timespec *until)
    int pthread_cond_signal(pthread_cond_t *condition)
    int pthread_cond_broadcast(pthread_cond_t *condition)

cdef extern from "fcntl.h" nogil:
    int fallocate(int fd, int mode, long offset, long len_bytes)
    enum:
        FALLOC_FL_KEEP_SIZE
        FALLOC_FL_PUNCH_HOLE

cdef enum:
    READERS_MAX = 16
    BUFFER_ALIGN_BYTES = 4096

cdef struct Queue:
    Transfer *first
    Transfer *last

# Everything but the descriptors is protected by `lock`.
cdef struct Shared:
    pthread_mutex_t lock
    pthread_cond_t has_read, has_write, has_finished
    Queue urgent, background, writes, finished
    int fd, wake_fd  # owned
    int owners  # the threads and the Disk; the last one frees this struct
    int readers, idle_readers, queued_reads
    int delay_ms
    bint ending


cdef int64_t monotonic_ms() noexcept nogil:
    return clock_us(CLOCK_MONOTONIC) // 1000


cdef inline void _push(Queue *queue, Transfer *transfer) noexcept nogil:
    transfer.next = NULL
    if queue.first == NULL:
        queue.first = transfer
    else:
        queue.last.next = transfer
    queue.last = transfer


cdef inline Transfer *_pop(Queue *queue) noexcept nogil:
    cdef Transfer *transfer = queue.first
    if transfer != NULL:
        queue.first = transfer.next
    return transfer


cdef void _wake(Shared *shared) noexcept nogil:
    cdef uint64_t one = 1
    if shared.wake_fd >= 0 and write(shared.wake_fd, &one, 8) < 0:
        pass  # the counter is full, so the descriptor is readable anyway


# Unlocks, and gives up one owner's share.
cdef void _leave(Shared *shared) noexcept nogil:
    shared.owners -= 1
    cdef bint last = shared.owners == 0
    pthread_mutex_unlock(&shared.lock)
    if last:
        close(shared.fd)
        close(shared.wake_fd)
        free(shared)


# Returns an errno, or 0. ENODATA: the file ends before the range does.
cdef int _perform(int fd, const Transfer *transfer) noexcept nogil:
    cdef size_t at = 0
    cdef ssize_t count
    if transfer.operation == OPERATION_PUNCH:
        count = fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, <long> transfer.offset, <long> transfer.len_bytes)
        return errno if count < 0 and errno != EOPNOTSUPP else 0
    if transfer.operation == OPERATION_TRUNCATE:
        return errno if ftruncate(fd, <long> transfer.offset) < 0 else 0
    while at < transfer.len_bytes:
        if transfer.operation == OPERATION_READ:
            count = pread(fd, transfer.data + at, transfer.len_bytes - at, <long> (transfer.offset + at))
        else:
            count = pwrite(fd, transfer.data + at, transfer.len_bytes - at, <long> (transfer.offset + at))
        if count < 0 and errno != EINTR:
            return errno
        if count > 0:
            at += <size_t> count
        if count == 0 or (at % 512 != 0 and transfer.operation == OPERATION_READ):
            return ENODATA
    return 0


# Performs a transfer without the lock, which the caller holds before and after.
cdef void _work(Shared *shared, Transfer *transfer) noexcept nogil:
    cdef int64_t began_ms = monotonic_ms() if shared.delay_ms > 0 else 0
    cdef bint first
    while shared.delay_ms > 0 and monotonic_ms() - began_ms < shared.delay_ms and not shared.ending:
        pthread_mutex_unlock(&shared.lock)
        usleep(1000)
        pthread_mutex_lock(&shared.lock)
    pthread_mutex_unlock(&shared.lock)
    transfer.error = _perform(shared.fd, transfer)
    pthread_mutex_lock(&shared.lock)
    first = shared.finished.first == NULL
    _push(&shared.finished, transfer)
    if first:
        pthread_mutex_unlock(&shared.lock)  # the serving thread would wake up only to wait for the lock
        pthread_cond_signal(&shared.has_finished)
        _wake(shared)
        pthread_mutex_lock(&shared.lock)


cdef void *_reader(void *argument) noexcept nogil:
    cdef Shared *shared = <Shared *> argument
    pthread_mutex_lock(&shared.lock)
    while not shared.ending:
        if shared.queued_reads == 0:
            shared.idle_readers += 1
            pthread_cond_wait(&shared.has_read, &shared.lock)
            shared.idle_readers -= 1
        else:
            shared.queued_reads -= 1
            _work(shared, _pop(&shared.urgent if shared.urgent.first != NULL else &shared.background))
    _leave(shared)
    return NULL


cdef void *_writer(void *argument) noexcept nogil:
    cdef Shared *shared = <Shared *> argument
    pthread_mutex_lock(&shared.lock)
    while not shared.ending:
        if shared.writes.first == NULL:
            pthread_cond_wait(&shared.has_write, &shared.lock)
        else:
            _work(shared, _pop(&shared.writes))
    _leave(shared)
    return NULL


# The caller holds the lock.
cdef bint _start(Shared *shared, thread_fn work) noexcept nogil:
    cdef pthread_t thread
    if pthread_create(&thread, NULL, work, shared) != 0:
        return False
    pthread_detach(thread)
    shared.owners += 1
    shared.readers += work == _reader
    return True


cdef class Request:
    def __dealloc__(self):
        free(self.block)

    cdef int allocate(self, size_t len_bytes) except -1:
        self.block = malloc(len_bytes + BUFFER_ALIGN_BYTES)
        if self.block == NULL:
            raise MemoryError(f"no memory for {len_bytes} bytes of the tiering file")
        self.transfer.data = <uint8_t *> ((<uintptr_t> self.block + BUFFER_ALIGN_BYTES - 1) & ~<uintptr_t> (BUFFER_ALIGN_BYTES - 1))
        return 0


cdef class Disk:
    def __init__(self, int fd, *, size_t align_bytes, int wake_fd=-1):
        cdef pthread_condattr_t steady
        cdef Shared *shared = <Shared *> calloc(1, sizeof(Shared))
        if shared == NULL:
            raise MemoryError("no memory for the threads of the tiering file")
        pthread_mutex_init(&shared.lock, NULL)
        pthread_cond_init(&shared.has_read, NULL)
        pthread_cond_init(&shared.has_write, NULL)
        pthread_condattr_init(&steady)
        pthread_condattr_setclock(&steady, CLOCK_MONOTONIC)  # a step of the time of day must not lengthen `wait`
        pthread_cond_init(&shared.has_finished, &steady)
        shared.owners, shared.fd, shared.wake_fd = 1, fd, -1
        self.shared, self.align_bytes = shared, align_bytes
        if wake_fd >= 0:
            shared.wake_fd = os.dup(wake_fd)
        pthread_mutex_lock(&shared.lock)
        cdef bint started = _start(shared, _writer) and _start(shared, _reader)
        pthread_mutex_unlock(&shared.lock)
        if not started:
            raise OSError("no thread for the tiering file: the limit of processes is reached (ulimit -u)")

    # A pending request keeps its reference for ever, because a thread may still use its buffer.
    def __dealloc__(self):
        if self.shared != NULL:
            pthread_mutex_lock(&self.shared.lock)
            self.shared.ending = True
            pthread_cond_broadcast(&self.shared.has_read)
            pthread_cond_broadcast(&self.shared.has_write)
            _leave(self.shared)

    def set_delay(self, int delay_ms):
        pthread_mutex_lock(&self.shared.lock)
        self.shared.delay_ms = delay_ms
        pthread_mutex_unlock(&self.shared.lock)

    cdef int submit(self, Request request, bint urgent) except -1:
        cdef Shared *shared = self.shared
        cdef bint writes = request.transfer.operation != OPERATION_READ
        if self.pending[writes] == 0:
            self.progress_ms[writes] = monotonic_ms()
        self.pending[writes] += 1
        request.done = False
        request.transfer.request = <PyObject *> request
        Py_INCREF(request)
        pthread_mutex_lock(&shared.lock)
        _push(&shared.writes if writes else &shared.urgent if urgent else &shared.background, &request.transfer)
        shared.queued_reads += not writes
        if shared.queued_reads > shared.idle_readers and shared.readers < READERS_MAX:
            _start(shared, _reader)  # if it fails, the running readers do the work
        pthread_mutex_unlock(&shared.lock)
        pthread_cond_signal(&shared.has_write if writes else &shared.has_read)
        return 0

    cdef int collect(self) except -1:
        cdef Queue finished
        cdef Request request
        cdef int count = 0
        cdef bint writes
        cdef int64_t now_ms
        if self.pending[0] + self.pending[1] == 0:
            return 0
        pthread_mutex_lock(&self.shared.lock)
        finished, self.shared.finished.first = self.shared.finished, NULL
        pthread_mutex_unlock(&self.shared.lock)
        if finished.first != NULL:
            now_ms = monotonic_ms()
        while finished.first != NULL:
            request = <Request> _pop(&finished).request
            Py_DECREF(request)
            writes = request.transfer.operation != OPERATION_READ
            self.pending[writes] -= 1
            self.progress_ms[writes] = now_ms
            request.done = True
            mailbox, request.mailbox = request.mailbox, None
            if mailbox is not None:
                mailbox.append(request)
            count += 1
        return count

    cdef int wait(self, int64_t timeout_us) except -1:
        cdef int64_t until_us = clock_us(CLOCK_MONOTONIC) + timeout_us
        cdef timespec until = timespec(until_us // 1000000, until_us % 1000000 * 1000)
        with nogil:
            pthread_mutex_lock(&self.shared.lock)
            if self.shared.finished.first == NULL:
                pthread_cond_timedwait(&self.shared.has_finished, &self.shared.lock, &until)
            pthread_mutex_unlock(&self.shared.lock)
        return self.collect()

    cdef int64_t silent_ms(self, bint writes) noexcept:
        return 0 if self.pending[writes] == 0 else monotonic_ms() - self.progress_ms[writes]

    cdef void wake(self) noexcept:
        _wake(self.shared)
