"""The replication backlog: a ring with the last `capacity_bytes` of the stream of effects.

The stream is an endless run of bytes and `offset` is its length. The ring keeps its end, in blocks of 64 KiB:

    stream   0 ........... start ================= offset        (offset - start <= capacity_bytes)
    blocks        | n         | n + 1     | n + 2     |          byte number i lives in block i // 65536
    directory     block n at n % its size, a power of two

A write never waits for a reader. Each reader (a replica's feed, or a full sync that will continue from the ring) has its own
offset. Instead of overwriting bytes that a reader needs, the ring grows, up to `capacity_max_bytes`. Beyond that, `has`
returns false and the reader must start again with a full sync. This bounds the memory that all slow replicas together cost
their primary. The rejected alternative, a buffer per replica as in Redis 6, stores the stream once for each replica.

The ring grows one block at a time, as bytes arrive, and moves nothing, so the cost of a write does not depend on its size.
(A contiguous ring would have to be moved in the middle of a full sync, at 15 ms per 64 MiB.) Writes and `release_some` free
unneeded blocks a few at a time. The code that manages the replicas decides when to shrink the ring.

Code that changes data but cannot write the effect must call `end_history`. All replicas then do a full sync.

An effect may be larger than the ring. It then overwrites its own beginning, and `start` ends up in the middle of it.
Offsets before `start` are refused, but a reader at the end of the effect is served.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcpy, strlen

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE

from node.engine.memory.checkpoints cimport require_open
from node.engine.memory.span cimport Span, int64_to_bytes, span_of

DEFAULT_CAPACITY_BYTES = 1 << 20  # Redis's repl-backlog-size
SMALLEST_CAPACITY_BYTES = 16  # real use needs at least Redis's 16 KiB; tests need rings that wrap at once

cdef uint64_t OFFSET_MAX = <uint64_t> 0x7FFFFFFFFFFFFFFF  # offsets travel as signed 64-bit integers
NOBODY_READS = <uint64_t> 0xFFFFFFFFFFFFFFFF

cdef enum:
    BLOCK_BYTES = 65536
    FIRST_DIRECTORY = 32  # in blocks; enough for a ring of 1 MiB
    DROPS_PER_WRITE = 2  # blocks freed per block added; more than one, so that an oversized ring shrinks
    DROPS_TOGETHER = 64
    HEADER_BYTES_MAX = 24


# Where the next `len_bytes` can be written in one piece; NULL if the open block has no such room.
cdef inline uint8_t *_room(Effects effects, uint64_t len_bytes) noexcept:
    cdef uint64_t position = effects.offset % BLOCK_BYTES
    if effects.offset // BLOCK_BYTES == effects._end_block or position + len_bytes >= BLOCK_BYTES:
        return NULL
    return effects._block[(effects._end_block - 1) & (effects._directory - 1)] + position


# Grows the ring, if `len_bytes` more would overwrite what a reader needs. At the limit, that reader will need a full sync.
cdef inline void _keep_needed(Effects effects, uint64_t len_bytes) noexcept:
    if effects.start <= effects.oldest <= effects.offset and effects.offset + len_bytes - effects.oldest > effects.capacity_bytes:
        effects.capacity_bytes = min(effects.offset + len_bytes - effects.oldest, effects.capacity_max_bytes)


cdef inline void _advance(Effects effects, uint64_t len_bytes) noexcept:
    effects.offset += len_bytes
    if effects.offset - effects.start > effects.capacity_bytes:
        effects.start = effects.offset - effects.capacity_bytes


# Writes "*3\r\n" or "$3\r\n", and returns its length.
cdef inline uint64_t _write_header(uint8_t *line, uint8_t mark, uint64_t count) noexcept:
    cdef uint64_t length = 2
    line[0] = mark
    if count < 10:
        line[1] = <uint8_t> (48 + count)
    else:
        length = 1 + <uint64_t> int64_to_bytes(<int64_t> count, line + 1)
    memcpy(line + length, b"\r\n", 2)
    return length + 2


cdef class Effects:
    def __cinit__(self, capacity_bytes=DEFAULT_CAPACITY_BYTES):
        cdef int reader
        self.database = -1
        self.capacity_bytes = _checked_capacity(capacity_bytes)
        self.capacity_max_bytes = self.capacity_bytes
        self.oldest = NOBODY_READS
        for reader in range(READERS):
            self.needed[reader] = NOBODY_READS

    def __dealloc__(self):
        self._forget()
        free(self._block)
        free(self._spare)

    # --- writing -------------------------------------------------------------------------------------
    cdef int begin(self, int database, int argc) except -1:
        cdef uint8_t digits[24]
        cdef Py_ssize_t digits_bytes
        if not self.active:
            return 0
        if argc < 1 or database < 0:
            raise ValueError(f"an effect needs a database and arguments, got {database} and {argc}")
        if self._owed != 0:
            self.end_history()
        if database != self.database:
            digits_bytes = int64_to_bytes(database, digits)
            self._header(b"*", 2)
            self._argument(<const uint8_t *> b"SELECT", 6)
            self._argument(digits, digits_bytes)
            self.database = database
        self._header(b"*", argc)
        self._owed = argc
        return 0

    cdef int arg(self, Span value) except -1:
        if not self.active:
            return 0
        if self._owed == 0:
            raise ValueError("an argument beyond those that begin() announced")
        self._argument(value.at, value.len_bytes)
        self._owed -= 1
        return 0

    cdef int arg_int64(self, int64_t value) except -1:
        cdef uint8_t digits[24]
        cdef Py_ssize_t digits_bytes
        if not self.active:
            return 0
        digits_bytes = int64_to_bytes(value, digits)
        return self.arg(span_of(digits, digits_bytes))

    cdef int arg_word(self, const char *word) except -1:
        if not self.active:
            return 0
        return self.arg(span_of(word, <Py_ssize_t> strlen(word)))

    cdef int _argument(self, const uint8_t *data, Py_ssize_t len_bytes) except -1:
        cdef uint8_t *at = _room(self, <uint64_t> len_bytes + HEADER_BYTES_MAX + 2)
        cdef uint64_t length
        if at == NULL or len_bytes == 0:
            self._header(b"$", len_bytes)
            self._raw(data, <uint64_t> len_bytes)
            return self._raw(<const uint8_t *> b"\r\n", 2)
        length = _write_header(at, b"$", <uint64_t> len_bytes)
        _keep_needed(self, length + <uint64_t> len_bytes + 2)
        _advance(self, length + <uint64_t> len_bytes + 2)
        memcpy(at + length + len_bytes, b"\r\n", 2)
        memcpy(at + length, data, <size_t> len_bytes)
        return 0

    cdef int _header(self, uint8_t mark, int64_t count) except -1:
        cdef uint8_t line[HEADER_BYTES_MAX]
        cdef uint8_t *at = _room(self, HEADER_BYTES_MAX)
        cdef uint64_t length = _write_header(<uint8_t *> line if at == NULL else at, mark, <uint64_t> count)
        if at == NULL:
            return self._raw(line, length)
        _keep_needed(self, length)
        _advance(self, length)
        return 0

    cdef int _raw(self, const uint8_t *data, uint64_t len_bytes) except -1:
        cdef uint64_t position
        cdef uint64_t piece_bytes
        if not self.active:
            raise ValueError("the ring of effects is not active")
        if len_bytes > OFFSET_MAX - self.offset:
            raise OverflowError(f"the replication offset {self.offset} cannot grow by {len_bytes} bytes")
        if len_bytes == 0:
            return 0
        _keep_needed(self, len_bytes)
        while len_bytes > 0:
            position = self.offset % BLOCK_BYTES
            if self.offset // BLOCK_BYTES == self._end_block:
                try:
                    self._open_block()
                except MemoryError:  # the ring may hold a partial effect, so all readers need a full sync
                    self.end_history()
                    raise
            piece_bytes = BLOCK_BYTES - position
            if piece_bytes > len_bytes:
                piece_bytes = len_bytes
            memcpy(self._block[(self._end_block - 1) & (self._directory - 1)] + position, data, piece_bytes)
            data += piece_bytes
            len_bytes -= piece_bytes
            _advance(self, piece_bytes)
        return 0

    # Adds the block that will hold the byte at `offset`.
    cdef int _open_block(self) except -1:
        cdef uint8_t *block
        cdef uint8_t **wider
        cdef uint64_t number
        self._drop(DROPS_PER_WRITE)
        if self._end_block - self._first_block == self._directory:
            wider = <uint8_t **> calloc(2 * self._directory, sizeof(uint8_t *))
            if wider is not NULL:
                for number in range(self._first_block, self._end_block):
                    wider[number & (2 * self._directory - 1)] = self._block[number & (self._directory - 1)]
                free(self._block)
                self._block = wider
                self._directory *= 2
        block = self._spare
        self._spare = NULL
        if block is NULL and self._end_block - self._first_block < self._directory:
            block = <uint8_t *> malloc(BLOCK_BYTES)
        if block is NULL:  # no memory: reuse the oldest block. A reader that still needs it must do a full sync
            if self._end_block - self._first_block < 2:
                raise MemoryError("no memory for the stream that replicas follow")
            block = self._block[self._first_block & (self._directory - 1)]
            self._first_block += 1
            if self.start < self._first_block * BLOCK_BYTES:
                self.start = self._first_block * BLOCK_BYTES
        self._block[self._end_block & (self._directory - 1)] = block
        self._end_block += 1
        return 0

    # Frees up to `blocks` blocks that lie before `start`. True: more remain.
    cdef bint _drop(self, int blocks) noexcept:
        cdef uint8_t *block
        while self._first_block < self._end_block and (self._first_block + 1) * BLOCK_BYTES <= self.start:
            if blocks == 0:
                return True
            blocks -= 1
            block = self._block[self._first_block & (self._directory - 1)]
            self._first_block += 1
            if self._spare is NULL:
                self._spare = block
            else:
                free(block)
        return False

    # Frees all blocks.
    cdef int _forget(self) noexcept:
        cdef uint64_t number
        for number in range(self._first_block, self._end_block):
            free(self._block[number & (self._directory - 1)])
        self._first_block = self._end_block
        return 0

    # Empties the ring and restarts it at this offset.
    cdef int _begin_at(self, uint64_t offset) noexcept:
        self._forget()
        self.breaks += 1
        self.offset = offset
        self.start = offset
        self.database = -1
        self._owed = 0
        self._first_block = offset // BLOCK_BYTES
        self._end_block = self._first_block
        return 0

    # Called when the stream no longer matches the data: an effect was left unfinished, or a command failed after changing
    # something. The ring restarts one byte beyond any offset that a reader can have reached. Feeds and partial resyncs
    # therefore find their offset missing, and do a full sync.
    cdef int end_history(self) noexcept:
        if not self.active:
            return 0
        self.breaks += 1
        if self.offset < OFFSET_MAX:
            self.offset += 1
        self.start = self.offset
        self.database = -1
        self._owed = 0
        if self.offset // BLOCK_BYTES > self._end_block:  # block numbers must stay consecutive
            self._begin_at(self.offset)
        return 0

    # --- reading -------------------------------------------------------------------------------------
    cdef void keep(self, int reader, uint64_t offset) noexcept:
        cdef int other
        self.needed[reader] = offset
        self.oldest = offset
        for other in range(READERS):
            if self.needed[other] < self.oldest:
                self.oldest = self.needed[other]

    cdef bint has(self, uint64_t offset) noexcept nogil:
        return self.active and self.start <= offset and offset <= self.offset

    cdef Span peek(self, uint64_t offset) noexcept:
        cdef uint64_t position
        cdef uint64_t run_bytes
        if not self.has(offset) or offset == self.offset:
            return span_of(NULL, 0)
        position = offset % BLOCK_BYTES
        run_bytes = BLOCK_BYTES - position
        if run_bytes > self.offset - offset:
            run_bytes = self.offset - offset
        return span_of(
            self._block[(offset // BLOCK_BYTES) & (self._directory - 1)] + position, <Py_ssize_t> run_bytes
        )

    cdef Py_ssize_t read_into(self, uint64_t offset, uint8_t *into, Py_ssize_t len_bytes) noexcept:
        cdef Py_ssize_t copied_bytes = 0
        cdef Py_ssize_t piece_bytes
        cdef Span run
        if not self.has(offset):
            return -1
        while copied_bytes < len_bytes:
            run = self.peek(offset + <uint64_t> copied_bytes)
            if run.len_bytes == 0:
                break
            piece_bytes = run.len_bytes
            if piece_bytes > len_bytes - copied_bytes:
                piece_bytes = len_bytes - copied_bytes
            memcpy(into + copied_bytes, run.at, <size_t> piece_bytes)
            copied_bytes += piece_bytes
        return copied_bytes

    # --- the Python interface --------------------------------------------------------------------------
    def activate(self):
        require_open()
        if self.active:
            return
        if self._block is NULL:
            self._block = <uint8_t **> calloc(FIRST_DIRECTORY, sizeof(uint8_t *))
            if self._block is NULL:
                raise MemoryError("no memory for a replication backlog")
            self._directory = FIRST_DIRECTORY
        self._begin_at(self.offset)
        self.active = True

    def deactivate(self):
        require_open()
        self.active = False
        self._begin_at(self.offset)

    def resize(self, capacity_bytes):
        require_open()
        self.capacity_bytes = _checked_capacity(capacity_bytes)
        if self.offset - self.start > self.capacity_bytes:
            self.start = self.offset - self.capacity_bytes
        if self.capacity_max_bytes < self.capacity_bytes:
            self.capacity_max_bytes = self.capacity_bytes

    def release_some(self):
        require_open()
        return self._drop(DROPS_TOGETHER)

    @property
    def held_bytes(self):
        return (self._end_block - self._first_block + (self._spare is not NULL)) * BLOCK_BYTES

    def limit_growth(self, capacity_max_bytes):
        cdef uint64_t limit = _checked_capacity(capacity_max_bytes)
        self.capacity_max_bytes = limit if limit > self.capacity_bytes else self.capacity_bytes

    def keep_for_syncs(self, offset):
        self.keep(READER_SYNCS, NOBODY_READS if offset is None else <uint64_t> offset)

    def keep_for_feeds(self, offset):
        self.keep(READER_FEEDS, NOBODY_READS if offset is None else <uint64_t> offset)

    def keep_for_log(self, offset):
        self.keep(READER_LOG, NOBODY_READS if offset is None else <uint64_t> offset)

    @property
    def oldest_needed(self):
        return self.offset if self.oldest > self.offset else self.oldest

    @property
    def log_lag_bytes(self):
        return self.offset - self.needed[READER_LOG] if self.has(self.needed[READER_LOG]) else 0

    def append(self, int database, list args):
        cdef bytes value
        require_open()
        if not self.active:
            return
        for item in args:
            if not isinstance(item, bytes):
                raise TypeError(f"an effect's arguments are bytes, not {type(item).__name__}")
        self.begin(database, <int> len(args))
        for item in args:
            value = item
            self.arg(span_of(PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value)))

    def append_raw(self, bytes data not None):
        require_open()
        self._raw(<const uint8_t *> PyBytes_AS_STRING(data), <uint64_t> PyBytes_GET_SIZE(data))

    def reselect(self):
        require_open()
        self.database = -1

    def reset(self, offset):
        require_open()
        if not 0 <= offset <= OFFSET_MAX:
            raise OverflowError(f"a replication offset lies between 0 and {OFFSET_MAX}, not {offset}")
        self._begin_at(offset)

    def can_continue_from(self, offset):
        return 0 <= offset <= OFFSET_MAX and bool(self.has(offset))

    def read(self, offset, Py_ssize_t max_bytes):
        cdef Py_ssize_t want_bytes
        cdef bytes out
        require_open()
        if max_bytes < 0:
            raise ValueError(f"cannot read {max_bytes} bytes")
        if not self.can_continue_from(offset):
            return None
        want_bytes = <Py_ssize_t> (self.offset - <uint64_t> offset)
        if want_bytes > max_bytes:
            want_bytes = max_bytes
        out = PyBytes_FromStringAndSize(NULL, want_bytes)
        self.read_into(offset, <uint8_t *> PyBytes_AS_STRING(out), want_bytes)
        return out


def _checked_capacity(capacity_bytes):
    if not SMALLEST_CAPACITY_BYTES <= capacity_bytes <= OFFSET_MAX:
        raise ValueError(f"a replication backlog holds at least {SMALLEST_CAPACITY_BYTES} bytes, not {capacity_bytes}")
    return capacity_bytes
