"""Compresses each value with the dictionary of its scope: the keys of one namespace in one database.

A dictionary consists of real values, and a value that resembles them shrinks more. So sizes could reveal one scope's values to the
users of another, and scopes share nothing.

A scope compresses without a dictionary at first, and collects the values that it sees. It collects again when the ratio has changed
by a quarter, because the format of the values has then changed. An old dictionary lives as long as a value needs it. All of them
share a budget, and the scopes that compress most ask for it first.
"""

cimport cython
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from libc.string cimport memset

from node.engine.compression.texts cimport compressed_encoding, frame_of, text_of
from node.engine.compression.zstd cimport (
    Digested, zstd_compress, zstd_decompress, zstd_digest, zstd_free, zstd_free_compressing, zstd_held_bytes,
)
from node.engine.data.entries cimport EVERY_WHOLE_DATABASE
from node.engine.structures.whole_databases cimport NO_DATABASE, named_database
from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.entry cimport ENTRY_HAS_EXPIRY, entry_compressed, entry_need
from node.engine.memory.span cimport span_of
from node.engine.structures.compressed cimport DICTIONARIES_MAX, rounded_bytes

cdef enum:
    CONTENT_BYTES = 65536
    DEBUG_CONTENT_BYTES = 2048
    STATISTICS_PARTS = 3  # further samples of this part of the content give the dictionary its statistics
    SAMPLE_BYTES_MAX = 4096  # of one value
    RESERVED_BYTES = 262144  # for a scope that collects: about what its dictionary will take
    BUDGET_PARTS = 32  # of the limit
    BUDGET_BYTES_MIN = 1048576
    GENERATIONS_MAX = 4  # of one scope
    SCOPES_MAX = 4096
    IDLE_MS = 60_000  # a scope without a dictionary is forgotten after this time
    WINDOW_VALUES = 512  # a ratio is measured over at least this many values and bytes
    WINDOW_BYTES = 524288
    SAVED_PARTS = 8  # a value must shrink by this part
    LAYOUT_BYTE_WORK = 8  # for visiting the fields of a hash table
    PROBED_RUNS = 4
    PROBED_RUN_BYTES = 32
    RANDOM_DISTINCT_MIN = 78  # different bytes in those runs. Text has under 70, arrays of floats 84, random data 101
    RANDOM_FAILURES = 16  # after this many failures in a row, only one in RANDOM_TRIED_PARTS values that look random is tried
    RANDOM_TRIED_PARTS = 64


@cython.final
cdef class _Dictionary:
    cdef Digested digested
    cdef int number
    cdef bint is_current  # its scope compresses with it
    cdef bint was_used

    def __dealloc__(self):
        zstd_free(&self.digested)


@cython.final
cdef class _Scope:
    cdef int database
    cdef int whole
    cdef int namespace
    cdef bint is_flushed
    cdef int64_t used_ms
    cdef _Dictionary dictionary  # number 0 while it has none
    cdef list generations  # those of its dictionaries that values may need
    cdef bint wants_dictionary
    cdef bint is_collecting
    cdef Buf samples
    cdef Buf sizes  # of the samples after the content
    cdef Py_ssize_t content_bytes
    cdef int64_t window_count
    cdef int64_t window_bytes
    cdef int64_t window_kept_bytes
    cdef double first_ratio  # with the present dictionary; 0: not measured yet
    cdef int64_t random_failures

    def __dealloc__(self):
        buf_free(&self.samples)
        buf_free(&self.sizes)


cdef bint _looks_random(Span text) noexcept:
    cdef uint8_t seen[256]
    cdef const uint8_t *at
    cdef int run, index, distinct = 0
    if text.len_bytes < PROBED_RUNS * PROBED_RUN_BYTES:
        return False
    memset(seen, 0, sizeof(seen))
    for run in range(PROBED_RUNS):
        at = text.at + (text.len_bytes - PROBED_RUN_BYTES) * run // (PROBED_RUNS - 1)
        for index in range(PROBED_RUN_BYTES):
            distinct += 1 - seen[at[index]]
            seen[at[index]] = 1
    return distinct >= RANDOM_DISTINCT_MIN


cdef int64_t _entry_bytes(const Entry *entry, const Key *key, const Attempt *attempt) noexcept:
    cdef Py_ssize_t inline_bytes = attempt.layout.len_bytes + attempt.frame.len_bytes
    return rounded_bytes(entry_need(compressed_encoding(entry), entry.flags & ENTRY_HAS_EXPIRY != 0, key.name.len_bytes, inline_bytes))


cdef inline bint _is_needed(Dictionaries self, _Dictionary dictionary) noexcept:
    return self._users != NULL and self._users[dictionary.number] > 0


cdef inline Py_ssize_t _content_bytes(Dictionaries self) noexcept:
    return DEBUG_CONTENT_BYTES if self.is_debug else CONTENT_BYTES


# --- the life of a dictionary ------------------------------------------------------------------------------

cdef bint _has_room(Dictionaries self, _Scope scope) except -1:
    cdef _Dictionary each
    if scope is self._shared or self.held_bytes + RESERVED_BYTES > max(self.limit_bytes // BUDGET_PARTS, <int64_t> BUDGET_BYTES_MIN):
        return False
    scope.generations = [each for each in scope.generations if self._numbered[each.number] is each]
    return len(scope.generations) < GENERATIONS_MAX


cdef int _stop_collecting(Dictionaries self, _Scope scope) except -1:
    self.held_bytes -= RESERVED_BYTES if scope.is_collecting else 0
    scope.is_collecting, scope.content_bytes = False, 0
    buf_free(&scope.samples)
    buf_free(&scope.sizes)
    return 0


# The scope compresses with this dictionary from now on. Its former one only decompresses.
cdef int _switch(Dictionaries self, _Scope scope, _Dictionary dictionary) except -1:
    cdef _Dictionary former = scope.dictionary
    self.held_bytes -= <int64_t> zstd_held_bytes(&former.digested)
    zstd_free_compressing(&former.digested)
    self.held_bytes += <int64_t> zstd_held_bytes(&former.digested)
    former.is_current, dictionary.is_current = False, True
    scope.dictionary, scope.wants_dictionary = dictionary, dictionary.number == 0
    scope.window_count = scope.window_bytes = scope.window_kept_bytes = 0
    scope.first_ratio = 0
    return 0


cdef int _make_dictionary(Dictionaries self, _Scope scope) except -1:
    cdef _Dictionary made = _Dictionary.__new__(_Dictionary)
    cdef unsigned int count = <unsigned int> (<size_t> scope.sizes.used_bytes // sizeof(size_t))
    cdef const uint8_t *samples = scope.samples.data
    made.number = self._numbered.index(None) if None in self._numbered else 0
    try:
        if made.number == 0 or not zstd_digest(
            &made.digested, span_of(samples, scope.content_bytes), samples + scope.content_bytes, <size_t *> scope.sizes.data, count
        ):
            scope.wants_dictionary = False  # until the ratio changes
            return 0
    finally:
        _stop_collecting(self, scope)
    scope.generations.append(made)
    self._numbered[made.number] = made
    self.held_bytes += <int64_t> zstd_held_bytes(&made.digested)
    self.count += 1
    return _switch(self, scope, made)


# Returns the work.
cdef int _collect(Dictionaries self, _Scope scope, Span text) except -1:
    cdef size_t size_bytes = <size_t> min(text.len_bytes, _content_bytes(self) // (CONTENT_BYTES // SAMPLE_BYTES_MAX))
    cdef Py_ssize_t wanted_bytes = _content_bytes(self) + _content_bytes(self) // STATISTICS_PARTS
    if not scope.is_collecting:
        if (scope.window_bytes < _content_bytes(self) // 4 and scope.first_ratio == 0) or not _has_room(self, scope):
            return 0
        buf_reserve(&scope.samples, wanted_bytes + SAMPLE_BYTES_MAX)
        scope.is_collecting = True
        self.held_bytes += RESERVED_BYTES
    if scope.content_bytes > 0:
        buf_append(&scope.sizes, &size_bytes, sizeof(size_t))
    buf_append(&scope.samples, text.at, <Py_ssize_t> size_bytes)
    if scope.content_bytes == 0 and scope.samples.used_bytes >= _content_bytes(self):
        scope.content_bytes = scope.samples.used_bytes
    if scope.samples.used_bytes < wanted_bytes:
        return 0
    _make_dictionary(self, scope)
    return DICTIONARY_WORK


cdef void _measure(_Scope scope, Py_ssize_t len_bytes, Py_ssize_t kept_bytes) noexcept:
    cdef double ratio
    scope.window_count += 1
    scope.window_bytes += len_bytes
    scope.window_kept_bytes += kept_bytes
    if scope.window_count < WINDOW_VALUES or scope.window_bytes < WINDOW_BYTES:
        return
    ratio = <double> scope.window_bytes / scope.window_kept_bytes
    scope.window_count = scope.window_bytes = scope.window_kept_bytes = 0
    if scope.first_ratio == 0:
        scope.first_ratio = ratio
    elif 4 * min(ratio, scope.first_ratio) < 3 * max(ratio, scope.first_ratio):
        scope.wants_dictionary = True


# --- scopes ------------------------------------------------------------------------------------------------

cdef _Scope _new_scope(Dictionaries self, int database, int whole, int namespace):
    cdef _Scope scope = _Scope.__new__(_Scope)
    scope.database, scope.whole, scope.namespace = database, whole, namespace
    scope.dictionary, scope.generations, scope.wants_dictionary = self._numbered[0], [], True
    return scope


# An arriving slot is in a hidden database, and has the scopes of the database that it will join.
cdef _Scope _scope_of(Dictionaries self, int place, const Key *key):
    cdef Keyspace keyspace = self._keyspace
    cdef int database = place % keyspace.shown_count
    cdef int whole = named_database(key.name) if database == 0 else NO_DATABASE
    cdef int namespace = 0 if keyspace.namespaces is None else keyspace.namespaces.number_of(database, key)
    cdef _Scope scope
    if self._has_flushed or self._namespaces is not keyspace.namespaces:
        self.tidy()
    if PyList_GET_SIZE(self._scopes) == 1:  # the usual case needs no Python object
        scope = <_Scope> PyList_GET_ITEM(self._scopes, 0)
        if scope.database == database and scope.whole == whole and scope.namespace == namespace:
            return scope
    scope = self._scope_at.get((database, whole, namespace))
    if scope is None:
        if len(self._scopes) == SCOPES_MAX:
            return <_Scope> self._shared
        scope = self._scope_at[database, whole, namespace] = _new_scope(self, database, whole, namespace)
        self._scopes.append(scope)
    return scope


# A replica sees the flush of a whole database as deletions, so a scope also ends with the last value of its dictionary.
cdef bint _has_ended(Dictionaries self, _Scope scope) noexcept:
    if scope.is_flushed or self._namespaces is not self._keyspace.namespaces:
        return True
    if scope.dictionary.number == 0:
        return self._keyspace.now_ms - scope.used_ms > IDLE_MS
    return scope.dictionary.was_used and not _is_needed(self, scope.dictionary)


@cython.final
cdef class Dictionaries:
    """Args:
        is_trial: the frames are only measured.
    """

    def __init__(self, Keyspace keyspace not None, bint is_trial):
        self._keyspace, self._namespaces = keyspace, keyspace.namespaces
        self._users = NULL if is_trial else &keyspace.reclaim.compressed.users[0]
        self._numbered = [_Dictionary.__new__(_Dictionary)] + [None] * (DICTIONARIES_MAX - 1)
        self._scopes, self._scope_at = [], {}
        self._shared = _new_scope(self, 0, NO_DATABASE, 0)

    cdef int attempt(self, int place, const Key *key, const Entry *entry, Attempt *attempt) except -1:
        cdef Span text = text_of(entry, &attempt.layout)
        cdef _Scope scope = _scope_of(self, place, key)
        cdef bint looks_random = not self.is_debug and _looks_random(text)
        attempt.verdict, attempt.text_bytes = INCOMPRESSIBLE, text.len_bytes
        attempt.work = TRY_WORK + LAYOUT_BYTE_WORK * attempt.layout.len_bytes
        scope.used_ms = self._keyspace.now_ms
        if looks_random:
            scope.random_failures += 1
            if scope.random_failures > RANDOM_FAILURES and scope.random_failures % RANDOM_TRIED_PARTS != 0:
                return 0
        elif scope.wants_dictionary:
            attempt.work += _collect(self, scope, text)
        attempt.frame, attempt.dictionary = zstd_compress(&scope.dictionary.digested, text), scope.dictionary.number
        attempt.work += text.len_bytes
        if self.is_debug or attempt.frame.len_bytes <= text.len_bytes - text.len_bytes // SAVED_PARTS:
            attempt.verdict, attempt.entry_bytes = SHRINKS, _entry_bytes(entry, key, attempt)
            scope.dictionary.was_used = self._users != NULL
            if looks_random:
                scope.random_failures = 0
        elif not looks_random and scope.wants_dictionary and attempt.dictionary == 0 and (scope.is_collecting or _has_room(self, scope)):
            attempt.verdict = AWAITS_DICTIONARY
        if not looks_random:
            _measure(scope, text.len_bytes, attempt.frame.len_bytes if attempt.verdict == SHRINKS else text.len_bytes)
        return 0

    cdef int decompress(self, const Entry *entry, uint8_t *into) except -1:
        cdef _Dictionary dictionary = self._numbered[entry_compressed(entry).dictionary]
        return zstd_decompress(&dictionary.digested, frame_of(entry), into, entry_compressed(entry).len_bytes)

    cdef void database_changes(self, int number, int whole) noexcept:
        cdef _Scope scope
        cdef Py_ssize_t index
        for index in range(PyList_GET_SIZE(self._scopes)):
            scope = <_Scope> PyList_GET_ITEM(self._scopes, index)
            if scope.database == number and (whole == EVERY_WHOLE_DATABASE or scope.whole == whole):
                scope.is_flushed = self._has_flushed = True

    cdef int tidy(self) except -1:
        cdef _Scope scope
        cdef _Dictionary dictionary
        cdef list kept = [scope for scope in self._scopes if not _has_ended(self, scope)]
        if len(kept) < len(self._scopes):
            ended = set(self._scopes).difference(kept)
            self._scope_at, self._scopes = {(scope.database, scope.whole, scope.namespace): scope for scope in kept}, kept
            for scope in ended:
                _stop_collecting(self, scope)
                _switch(self, scope, self._numbered[0])
        self._namespaces, self._has_flushed = self._keyspace.namespaces, False
        for dictionary in self._numbered if self.count > 0 else ():
            if dictionary is not None and dictionary.number != 0 and not dictionary.is_current and not _is_needed(self, dictionary):
                self.held_bytes -= <int64_t> zstd_held_bytes(&dictionary.digested)
                self.count -= 1
                zstd_free(&dictionary.digested)
                self._numbered[dictionary.number] = None
        return 0
