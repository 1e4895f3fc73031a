# Writes the stream of effects to the AOF. One thread writes, and another calls fdatasync.
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.files.marks cimport Frame
from node.engine.files.records cimport Sealing
from node.engine.structures.effects cimport Effects

cdef extern from "semaphore.h" nogil:
    ctypedef struct sem_t:
        pass

cdef extern from "pthread.h" nogil:
    ctypedef unsigned long pthread_t

cdef enum Promise:
    PROMISE_NOTHING  # replies do not wait for the AOF
    PROMISE_WRITTEN  # replies wait for write(), so the data survives a crash of the process
    PROMISE_SYNCED  # replies wait for fdatasync()
    PROMISE_KEPT  # like SYNCED, but the files must also hold all earlier data, because other copies rely on them


# An item in the writer thread's queue.
cdef struct Piece:
    Piece *next
    int kind
    int fd  # for a FILE piece: the new file
    Sealing *sealing  # for a FILE piece: the new file's encryption; NULL: none
    bint whole  # the piece ends after the last command of one turn of the pump, so a mark may follow
    uint64_t end  # the stream offset after this piece
    size_t len_bytes  # size of the content that follows this struct


# The state that the threads share. A field that one thread writes and another reads is accessed atomically.
cdef struct WriterState:
    Piece *arrived  # newest first
    int woken  # a futex
    int sleeps
    int ending
    int policy
    int stamped
    int wake_fd
    int awaited
    uint64_t queued_bytes
    uint64_t written
    uint64_t synced
    uint64_t file_bytes
    uint64_t queued_files  # FILE pieces that the writer has not switched to
    uint64_t delayed  # counts syncs that were due while the previous one was still running
    int trouble
    int broken
    # Only the writer thread uses these.
    Piece *first
    Piece *last
    int fd
    Sealing *sealing  # NULL: the file is not encrypted
    uint8_t *record  # a buffer for one encrypted record
    bint whole  # the written data ends at the end of a command
    Frame frame
    int64_t stamp_s
    int64_t sync_ms
    # The request to the flusher thread.
    sem_t sync_wake
    int syncing
    int sync_fd
    uint64_t sync_offset


cdef class LogWriter:
    cdef WriterState *context
    cdef pthread_t writer
    cdef pthread_t flusher
    cdef bint runs
    cdef readonly uint64_t taken  # the stream offset up to which data was queued for the writer
    cdef uint64_t goal  # the command boundary that `taken` is advancing to
    cdef uint64_t breaks  # Effects.breaks when the current file began
    cdef readonly bint lost  # the log has missed a part of the stream
    cdef int promise
    cdef public bint complete  # the files hold the whole data set, so synced writes survive a restart
    cdef uint64_t kept_last  # the last valid value of `kept`
    cdef int bound_to  # the only processor that the writer may run on; -1: any
    cdef int64_t lends_from_us  # the monotonic time before which the pump does not lend its processor

    # Queues the stream's new bytes for the writer. Call it between two requests, and `safe` afterwards.
    cdef int take(self, Effects effects) except -1
    # Returns the offset up to which replies may be sent. The pump is woken when that offset changes.
    cdef uint64_t safe(self) noexcept
    # Returns the offset up to which the stream is synced to disk; -1 while the files are incomplete.
    cdef int64_t kept(self) noexcept
    cdef int _queue(self, Effects effects) except -1
    cdef void _end(self) noexcept
    cdef Piece *_piece(self, int kind, size_t len_bytes, uint64_t end) except NULL
    cdef void _hand(self, Piece *piece) noexcept
    cdef int _enqueue(self, int kind, bytes text) except -1
