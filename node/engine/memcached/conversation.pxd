# The session of a client that uses memcached's text or binary protocol, and the state that all such sessions share.
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from node.engine.data.keyspace cimport Key
from node.engine.memcached.words cimport KEY_BYTES_MAX
from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry
from node.engine.memory.span cimport Span
from node.engine.requests.acl cimport User
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport Command, Registry
from node.engine.requests.session cimport Session

cdef enum Verb:
    VERB_REFUSED  # the line is invalid; `refusal` is the reply
    VERB_GET
    VERB_GETS
    VERB_GAT
    VERB_GATS
    VERB_SET
    VERB_ADD
    VERB_REPLACE
    VERB_APPEND
    VERB_PREPEND
    VERB_CAS
    VERB_INCR
    VERB_DECR
    VERB_TOUCH
    VERB_DELETE
    VERB_META_GET
    VERB_META_CHANGE  # an `mg` that may modify or create the item
    VERB_META_SET
    VERB_META_DELETE
    VERB_META_ARITHMETIC
    VERB_META_DEBUG
    VERB_FLUSH_ALL
    VERB_ASK  # a rare command, handled in Python
    VERB_LIST  # lists all items
    VERB_VERSION
    VERB_NOOP
    VERB_LOG_IN  # SASL
    VERB_QUIT
    VERB_COUNT

cdef enum:
    BATCH_REQUESTS = 16
    BINARY_REQUEST = 0x80  # the first byte of each binary request
    BINARY_HEADER_BYTES = 24
    FUNCTION_COUNT = 2 * VERB_COUNT  # the text protocol's handlers, then the binary protocol's

cdef enum:  # the result of running a request
    ANSWERED = 0
    STALLED = 1

cdef enum Protocol:  # a connection's first byte decides
    UNDECIDED
    TEXT
    BINARY

cdef enum:  # the result of MemcachedSession.frame
    FRAME_MORE = 0
    FRAME_DONE = 1
    FRAME_BROKEN = 2

# One parsed request: its command line and its value, if any.
cdef struct Request:
    Py_ssize_t start_bytes  # offset in the input
    Py_ssize_t len_bytes  # length of the line and the value
    Py_ssize_t argv_base
    int argc  # words of the line, the value included
    Verb verb
    bint quiet  # noreply
    bint has_value  # the value is the last word
    bint bad_value  # the value is not followed by CRLF; binary: the request is malformed
    uint32_t client_flags
    int64_t exptime
    uint64_t number  # the cas, or the amount of incr and decr
    const char *refusal
    Py_ssize_t swallow_bytes  # bytes of a refused value that follow the line and must be skipped
    const uint8_t *header  # a binary request's header, in the input
    uint16_t status  # the status with which a binary request is refused; 0: it is accepted
    bint located
    Key key  # the first key

# The result of a storage command.
cdef enum Outcome:
    STORED
    NOT_STORED
    EXISTS
    NOT_FOUND

# The flags that follow the key of a meta command.
cdef struct MetaFlags:
    bint key_binary
    bint no_update
    bint value
    bint stale
    bint vivify
    bint has_cas
    bint has_new_cas
    bint has_exptime
    bint has_recache
    char mode  # 0: not given
    int64_t exptime
    int64_t vivify_exptime
    int64_t recache_exptime
    uint32_t client_flags
    uint64_t cas
    uint64_t new_cas
    uint64_t delta
    uint64_t initial

# The counters that `stats` reports.
cdef struct Statistics:
    int64_t cmd_get
    int64_t cmd_set
    int64_t cmd_flush
    int64_t cmd_touch
    int64_t cmd_meta
    int64_t get_hits
    int64_t get_misses
    int64_t delete_hits
    int64_t delete_misses
    int64_t incr_hits
    int64_t incr_misses
    int64_t decr_hits
    int64_t decr_misses
    int64_t cas_hits
    int64_t cas_misses
    int64_t cas_badval
    int64_t touch_hits
    int64_t touch_misses
    int64_t auth_cmds
    int64_t auth_errors
    int64_t store_too_large
    int64_t store_no_memory
    int64_t total_items
    int64_t connections


# Converts a client's `exptime` to the absolute expiry that put_string takes; 0: already expired.
cdef int64_t expires_at(int64_t now_ms, int64_t exptime) noexcept nogil

cdef const char *BAD_FORMAT

# Converts a Redis error to memcached's wording.
cdef bytes memcached_error_text(bytes text)


cdef class MemcachedSession

ctypedef bint (*reads_fn)(MemcachedSession s) except -1
ctypedef int (*verb_fn)(MemcachedSession s) except -1
ctypedef int (*frame_fn)(MemcachedSession s, Span input, Request *request) except -1
ctypedef int (*translate_fn)(Buf *out, const uint8_t *asked, bytes text) except -1


cdef class Memcached:
    cdef readonly Engine engine
    cdef list _commands  # owns the objects in `commands`
    cdef void *commands[VERB_COUNT]  # borrowed; the Redis command that each verb counts as for ACLs, events and pauses
    cdef void *functions[FUNCTION_COUNT]  # the handler of each verb
    cdef void *frame_binary  # a frame_fn, a verb_fn and a translate_fn of binary.pyx
    cdef void *run_binary
    cdef void *translate
    cdef void *reads_meta  # parses the flags of a meta command (meta.pyx)
    cdef public int64_t item_size_max
    cdef public bytes version
    cdef public object ask  # callable(session, words) -> the whole reply, for VERB_ASK and the cluster discovery key
    cdef public object has_logins  # callable() -> bool: a login can change the user, or is needed
    cdef public object log_in  # callable(session, name, password) -> bool
    cdef public object details  # counts by prefix (details.pyx); None until `stats detail` is used
    cdef Statistics counters
    cdef int64_t flush_due_ms  # wall-clock time of a delayed flush_all; 0: none
    cdef User flush_user  # who asked for it

    cdef int answer(self, Verb verb, void *function) except -1
    cdef int answer_binary(self, Verb verb, void *function) except -1
    cdef bint is_too_large(self, Py_ssize_t key_bytes, uint32_t client_flags, Py_ssize_t len_bytes) noexcept


cdef class MemcachedSession(Session):
    cdef Memcached shared
    cdef Request *request  # the request that is running
    cdef Protocol protocol
    cdef uint8_t header[BINARY_HEADER_BYTES]  # the last binary request's header; the reply repeats parts of it
    cdef MetaFlags meta
    cdef bint meta_quiet  # the q flag: omit the reply in the usual case
    cdef uint8_t binary_key[KEY_BYTES_MAX]
    cdef Py_ssize_t swallow_bytes  # bytes of a refused value that are still to be skipped
    cdef Py_ssize_t scanned_bytes  # bytes of an incomplete line that are known to hold no newline

    cdef int frame(self, Span input, Request *request) except -1
    cdef Span *begin_request(self, Request *request, Py_ssize_t words_max) except NULL  # returns the array for its words
    cdef int frame_words(self, Request *request) except -1
    cdef int frame_value(self, Span input, Py_ssize_t line_bytes, Request *request) except -1
    cdef bint is_too_large(self, Py_ssize_t key_bytes, uint32_t client_flags, Py_ssize_t len_bytes) noexcept
    cdef int refuse_line(self, Request *request, const char *text) noexcept
    cdef int run_requests(self, Request *batch, int count, Py_ssize_t *consumed_bytes, int *command_budget) except -1
    cdef int run_request(self, Request *request) except -1
    cdef int dispatch_request(self) except -1
    cdef int drop_too_large(self) except -1
    cdef int hold_as_acknowledgement(self, Py_ssize_t mark) except -1
    cdef int run_flush(self) except -1
    cdef int run_each(self, Request *request) except -1
    cdef int run_refused(self, Request *request) except -1
    cdef int run_asked(self) except -1
    cdef int run_log_in(self, Request *request) except -1
    cdef int write_line(self, const char *text) except -1  # writes a line
    cdef int write_either(self, bytes text) except -1  # writes a line, or its binary equivalent
    cdef int write_error(self, bytes text) except -1
    cdef int flush(self) except -1


cdef inline int function_index(MemcachedSession s) noexcept:
    return <int> s.request.verb + (VERB_COUNT if s.protocol == BINARY else 0)
