# The running command, as compiled commands see it: its arguments, keys, effects and timing.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.requests.acl cimport User
from node.engine.requests.held cimport HeldReplies
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.requests.key_prefix cimport KeyPrefix
from node.engine.requests.registry cimport Command
from node.engine.memory.span cimport Span


# Routing modes that a client can enable.
cdef enum:
    ROUTE_ASKING = 1  # ASKING: the client may use a slot that is being imported
    ROUTE_READONLY = 2  # READONLY: a replica may serve the client's reads

cdef enum:
    EFFECTS_SINGLE = 0  # outside EXEC
    EFFECTS_PENDING = 1  # inside an EXEC that has written no effect yet
    EFFECTS_OPEN = 2  # inside an EXEC that has written MULTI to the stream

# Who is at the other end. Only a CLIENT is paused, timed out or evicted, and only its replies wait for the log or a quorum.
cpdef enum SessionKind:
    CLIENT = 0
    REPLICA = 1  # one of our replicas, after PSYNC
    FOLLOWER = 2  # a shard of another cluster, after FOLLOW SYNC
    MIGRATION = 3  # MIGRATE, which reads and deletes its keys through a session without a socket
    SOURCE = 4  # a stream that we apply: of our primary, the log, a followed server or an arriving slot


cdef uint64_t NOTHING_RUNS


cdef class Call(HeldReplies):
    cdef Keyspace keyspace  # shortcut for engine.keyspace
    cdef public int database
    cdef KeyPrefix key_prefix  # prepended to each of the client's keys; None: no prefix
    cdef public object proxy_layout  # on a proxy's connection: the DatabaseLayout that its clients see; otherwise None
    cdef public User user
    cdef public bint authenticated  # the client has logged in, or needs no password
    cdef public bint is_metered  # a client's own connection: its traffic counts for its user, whose rate limit applies
    cdef int argc
    cdef Span *argv  # argv[0] is the command's name; valid until the command returns
    cdef Key first_key  # located once by the router in dispatch; valid while first_key_index > 0
    cdef int first_key_index
    cdef bint running_script_or_multi
    cdef bint must_finish  # a script's command after the script's first change: only memory-limit may refuse it
    cdef int transaction_effects  # EFFECTS_*
    cdef bint effect_written
    cdef int64_t dirty  # what the command has changed; call.pyx describes the encoding
    cdef Py_ssize_t call_mark  # where the running command's reply begins in out
    cdef uint64_t changes_mark  # keyspace.changes when the command began; NOTHING_RUNS between commands
    cdef readonly bint blocked
    cdef public bint asking  # ASKING: the next command may use a slot that is being imported
    cdef public bint readonly_mode  # READONLY: reads may be served by a replica
    cdef public bint import_source  # CLIENT IMPORT-SOURCE
    cdef public object redirect  # CLIENT CAPA redirect: callable(session, may_wait) -> what `redirection` returns; or None
    cdef readonly bint closing  # the connection closes once `out` is sent
    cdef public SessionKind kind
    cdef readonly bint apply_stream  # set by `make_source`: commands get no replies, advance the offset and are forwarded

    # --- arguments -----------------------------------------------------------------------------------------
    cdef Key key_at(self, int index) noexcept  # keyspace.locate(argv[index])
    # Parses argv[index]; on failure writes "value is not an integer..." and returns 0.
    cdef bint int64_at(self, int index, int64_t *value) except -1
    cdef list arguments(self)
    cdef int reply_name(self, Span key) except -1  # replies with a key's name, without the client's key prefix

    # --- effects -------------------------------------------------------------------------------------------
    # A command that changed data calls changed(). The command is then propagated verbatim, unless it wrote its own effects with
    # effect() and effect_arg*(). changed_at() overrides changed(), and changed_unwatched() is called in place of changed().
    cdef int changed(self, int64_t count) except -1
    cdef int changed_at(self, int index) except -1  # of the command's keys, only argv[index] changed
    cdef int changed_unwatched(self, int64_t count) except -1  # a change that WATCH ignores
    cdef int touched_at(self, int index) except -1  # signals the key to watchers although nothing changed, as Redis does
    cdef int touched_elsewhere(self, int database, Span name) except -1  # a key of another database has changed
    # Reports an additional keyspace event for a key, besides the command's usual event.
    cdef int did_besides(self, const char *event, Span key) except -1
    cdef int effect(self, int argc) except -1
    cdef int effect_arg(self, Span value) except -1
    cdef int effect_arg_int64(self, int64_t value) except -1
    cdef int effect_arg_word(self, const char *word) except -1
    cdef int close_transaction_effects(self) except -1

    # --- running it ----------------------------------------------------------------------------------------
    cdef int dispatch(self, Command command) except -1  # runs the checks, then `call`; implemented by Session
    cdef int call(self, Command command) except -1
    cdef int run_arguments(self, list words) except -1
    cdef int call_words(self, Command command, list words) except -1
    cdef int retry_call(self, Command command) except -1  # `call` for a command that was blocked
    cdef int _with_words(self, Command command, list words) except -1
    # Used while engine.renamed is set. Replaces argv[0] with the real name, and returns the Command (borrowed; NULL if unknown).
    cdef void *find_renamed(self) except? NULL
    cdef int close_if_readonly(self, bytes error) except -1
    cdef int route_modes(self) noexcept
    cdef int hold_reply(self, Py_ssize_t mark, uint64_t offset) except -1
    cdef int broke(self, object error) except -1
    cdef int _broke_off(self, object error) except -1
    cdef int run_function(self, Command command) except -1  # its compiled function or its handler, and nothing else
    cdef int _call_python(self, Command command) except -1
    cdef int _open_transaction_effects(self) except -1
    cdef int _propagate(self) except -1
    cdef int _touch_keys(self, Command command) except -1
    cdef int _touch_at(self, int index) except -1
    cdef int timed(self, bint ran_last) except -1
    cdef bytes arguments_refusal(self, Command command)  # the error if the arguments of a write alone cannot fit, or None
    cdef int end_ttls(self) except -1  # at the end of a transaction or script, gives its keys the TTLs of their namespaces
    cdef int _call_guarded(self, Command command) except -1
    cdef int _call_wrapped(self, Command command) except -1
    # On a replica, returns the REDIRECT error for a command with these flags. None: it may run here. Empty: it must wait.
    cdef bytes redirection(self, uint32_t flags, bint may_wait)
    # Counts the command in argv for its slot, and reports it if it is large.
    cdef int measured(self, Command command, Py_ssize_t request_bytes, Py_ssize_t reply_bytes) except -1
    cdef int _slow(self, Command command, uint64_t ticks, int others, bint ran_last) except -1


cdef inline bint is_client(Call call) noexcept:
    return call.kind == SessionKind.CLIENT


# Whether we send it our data and our writes. INFO and CLIENT LIST count both kinds as replicas.
cdef inline bint receives_stream(Call call) noexcept:
    return call.kind == SessionKind.REPLICA or call.kind == SessionKind.FOLLOWER


cdef inline void make_source(Call call) noexcept:
    call.kind = SessionKind.SOURCE
    call.apply_stream = True
