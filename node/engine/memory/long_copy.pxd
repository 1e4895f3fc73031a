# memcpy and memset with checkpoints, for lengths that a client chooses.
# These functions always finish. A short call only counts its work, and never halts.
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy, memset

from node.engine.memory.checkpoints cimport CHECK_WORK, checkpoint_quietly, progress

cdef enum:
    PIECE_BYTES = CHECK_WORK


cdef inline void copy_long(uint8_t *into, const uint8_t *source, size_t len_bytes) noexcept nogil:
    while len_bytes > PIECE_BYTES:
        memcpy(into, source, PIECE_BYTES)
        into += PIECE_BYTES
        source += PIECE_BYTES
        len_bytes -= PIECE_BYTES
        checkpoint_quietly(PIECE_BYTES)
    if len_bytes > 0:
        memcpy(into, source, len_bytes)
        progress.work_left -= <int64_t> len_bytes


cdef inline void zero_long(uint8_t *into, size_t len_bytes) noexcept nogil:
    while len_bytes > PIECE_BYTES:
        memset(into, 0, PIECE_BYTES)
        into += PIECE_BYTES
        len_bytes -= PIECE_BYTES
        checkpoint_quietly(PIECE_BYTES)
    memset(into, 0, len_bytes)
    progress.work_left -= <int64_t> len_bytes
