"""Runs the commands that a script or a function calls.

    caller's session        EVAL ...                                                 one reply
    frame's session                  GET a -> taken    SET b 1 -> taken   ...
    the stream of effects            MULTI             SET b 1            ...  EXEC

The called commands run in their own session, which has no client and lives as long as the engine. The caller's arguments, partly
written replies and transaction state therefore stay intact, and session changes such as SELECT end with the frame. The effects
form one transaction, or join the caller's transaction.

Each reply is read in place before the next command runs. A large value is read directly from the keyspace (replies.pyx), so a
reply is copied at most once.
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint32_t

from node.engine.memory.buf cimport buf_free
from node.engine.memory.hashing cimport slot_of_span
from node.engine.requests.admission cimport cannot_serve, memory_refusal
from node.engine.requests.placement cimport FROM_SCRIPT
from node.engine.requests.authorization cimport forbids
from node.engine.requests.call cimport EFFECTS_OPEN, EFFECTS_PENDING, EFFECTS_SINGLE
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport (
    FLAG_DENYOOM,
    FLAG_MAY_REPLICATE,
    FLAG_NOSCRIPT,
    FLAG_WHOLE_DATABASE,
    FLAG_WRITE,
    Command,
)
from node.engine.requests.room cimport overdraws_node
from node.engine.requests.routers cimport is_router
from node.engine.requests.leases cimport with_lease
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of, span_to_int64


cdef enum:
    NOBODY = -1  # the id of a session without a client
    KEPT_BYTES = 65536  # a reply buffer up to this size is kept for the next caller

cdef bytes ONE_SHARD_ONLY = b"ERR '%b' in a script would reach one shard only: send it to the router on its own"
cdef bytes OTHER_WAYS = b", match a hash tag of the script's keys, or use a whole database (spread-databases)"


cdef int64_t reader_int64(Span digits) noexcept nogil:
    cdef int64_t value = 0
    span_to_int64(digits, &value)
    return value


# A script that has written runs to its end. So its first write also answers for the other keys that it has declared.
# For a quota, a write that changed nothing does not count: a rate limiter begins with one, and would add keys without end.
cdef bytes _first_write_refusal(Frame frame, Command command):
    cdef Session session = frame.session
    cdef bytes refusal
    if frame.past_limit and command.flags & FLAG_DENYOOM and not frame.wrote:
        return memory_refusal(session, command)
    if command.growth and not session.must_finish and overdraws_node(session, command):
        return memory_refusal(session, command)
    if session.keyspace.namespaces is None or session.must_finish:
        return None
    refusal = session.keyspace.namespaces.refusal(session, command, False)
    if refusal is None and command.flags & FLAG_DENYOOM:
        return session.keyspace.namespaces.declared_refusal(frame.caller)
    return refusal


# The error for a script's command that would take this shard for the whole database; otherwise None.
cdef bytes _partial_refusal(Session caller, Session session, Command command):
    cdef int slot
    if command.name == "lastsave" and is_router(caller):  # only the router knows the other shards, and a drop-in's dump
        return b"ERR 'lastsave' in a script does not work through a router: send it on its own"
    if not command.databases or not is_router(caller):
        return None
    if command.name != "flushall":
        if session.key_prefix is not None or not command.flags & FLAG_WHOLE_DATABASE:
            return None
        slot = _slot_of_pattern(session, command)
        if slot >= 0 and session.engine.slot_owner[slot] == session.engine.self_owner and session.engine.migrating_to[slot] < 0:
            return None
    for slot in range(16384):
        if 0 <= session.engine.slot_owner[slot] != session.engine.self_owner:
            return ONE_SHARD_ONLY % command.name.encode() + (OTHER_WAYS if command.flags & FLAG_WHOLE_DATABASE else b"")
    return None


# The slot of all keys that the pattern of KEYS or SCAN can match; -1 if they may be in any.
cdef int _slot_of_pattern(Session session, Command command) except -2:
    cdef bytes pattern = span_bytes(session.argv[1]) if command.name == "keys" else b""
    cdef int index
    if command.name == "scan":
        for index in range(2, session.argc - 1, 2):
            if span_is(session.argv[index], "MATCH"):
                pattern = span_bytes(session.argv[index + 1])
    head, closed, _rest = pattern.partition(b"}")
    if not closed or not head.partition(b"{")[2] or len(head.translate(None, b"*?[\\")) != len(head):
        return -1
    return <int> slot_of_span(span_of(<const char *> pattern, len(pattern)))


cdef class Frame:
    def __cinit__(self, Engine engine not None):
        self.session = Session(engine, session_id=NOBODY)
        self.caller = None

    cdef int enter(self, Session caller) except -1:
        """Takes over the caller's database, permissions and transaction state."""
        cdef Session session = self.session
        cdef Engine engine = session.engine
        if engine.calls_observed:
            engine.observer.calls_others(caller)
        self.caller = caller
        self.read_only = False
        self.allow_past_limit = False
        self.any_slots = False
        self.slot = ANY_SLOT
        if engine.cluster and caller.first_key_index > 0:
            self.slot = <int> caller.first_key.slot
        self.wrote = False
        self.past_limit = engine.evictor.refuses_writes()
        session.database = caller.database
        session.key_prefix = None if caller.key_prefix is None else caller.key_prefix.for_called()
        session.proxy_layout = caller.proxy_layout
        session.resp = 2
        session.user = caller.user
        session.authenticated = True  # the caller has been admitted
        session.no_touch = caller.no_touch
        session.tracking = caller.tracking  # a script's reads are tracked for its client
        session.asking = caller.asking
        session.readonly_mode = caller.readonly_mode
        session.running_script_or_multi = True
        session.transaction_effects = (
            EFFECTS_PENDING if caller.transaction_effects == EFFECTS_SINGLE else caller.transaction_effects
        )
        return 0

    cdef int leave(self) except -1:
        """Ends the transaction of the called commands, or hands it back to the caller's EXEC."""
        cdef Session session = self.session
        cdef Session caller = self.caller
        self.caller = None
        caller.command_count += session.command_count
        session.command_count = 0
        session.rewind(0)
        if session.out.cap_bytes > KEPT_BYTES:
            buf_free(&session.out)
        session.running_script_or_multi = False
        session.tracking = None
        session.key_prefix = None
        if caller.transaction_effects == EFFECTS_SINGLE:
            try:
                return session.end_ttls()
            finally:
                session.close_transaction_effects()
        caller.transaction_effects = session.transaction_effects
        session.transaction_effects = EFFECTS_SINGLE
        return 0

    cdef int abandon(self) except -1:
        """Like `leave`, for a caller that will never finish. Effects written so far are incomplete, so the history ends."""
        if self.session.transaction_effects == EFFECTS_OPEN:
            self.session.engine.effects.end_history()
        self.session.transaction_effects = EFFECTS_SINGLE
        self.caller.transaction_effects = EFFECTS_SINGLE
        return self.leave()

    cdef int run(self, Span *argv, int argc) except -1:
        cdef Session session = self.session
        cdef Command command
        cdef bytes refusal
        session.rewind(0)
        session.argv = argv
        session.argc = argc
        session.first_key_index = 0
        try:
            command = self._find()
            if command is not None and session.key_prefix is not None:
                session.argv = session.key_prefix.put(command, argv, argc)
            refusal = None if command is None else self._refusal(command)
            if refusal is not None:
                command.rejected += 1
                session._refuse(refusal)
            elif command is not None:
                if session.keyspace.tier is not None:  # makes room; a script cannot be parked
                    session.keyspace.tier.parks(session, command)
                session.command_count += 1
                session.call(command)
                if session.blocked:  # a bug: handlers must check `may_block`
                    session.blocked = False
                    raise RuntimeError(f"'{command.name}' waits, and was called by another command")
        except Exception as error:
            session.broke(error)
        finally:
            session.argv = NULL
            session.argc = 0
            session.first_key_index = 0
        return 0

    cdef int read(self, ReplyReader *reader) noexcept:
        cdef Session session = self.session
        reader.base = session.out.data
        reader.at = session.out.data
        reader.pin = <Pin *> (session.pins.data + session.pin_at)
        reader.pins_end = <Pin *> (session.pins.data + session.pins.used_bytes)
        return 0

    cdef Command _find(self):
        """Looks up the command in argv. If it is unknown or has the wrong arity, writes the error and returns None."""
        cdef Session session = self.session
        cdef void *found = (
            session.engine.registry.find(session.argv[0]) if session.engine.renamed is None else session.find_renamed()
        )
        cdef Command command = None if found == NULL else <Command> <PyObject *> found
        cdef int argc = session.argc
        if command is not None and command.children is not None and argc > 1:
            command = command.children.get(span_bytes(session.argv[1]).lower())
        if command is None:
            session._refuse(b"ERR Unknown Redis command called from script")
            return None
        if (command.arity > 0 and argc != command.arity) or argc < -command.arity:
            leasing = with_lease(session.engine, command, session.argv, argc)
            if leasing is not None:
                return leasing
            command.rejected += 1
            session._refuse(b"ERR Wrong number of args calling Redis command from script")
            return None
        return command

    cdef bytes _refusal(self, Command command):
        """Returns the error that refuses the command, or None: the admission of any request, and the script's own limits."""
        cdef Engine engine = self.session.engine
        cdef uint32_t flags = command.flags
        if flags & FLAG_NOSCRIPT:
            return b"ERR This Redis command is not allowed from script"
        refusal = forbids(self.session, command, self.session.database, False, self.caller)
        if refusal is not None:
            return refusal
        if self.read_only and flags & (FLAG_WRITE | FLAG_MAY_REPLICATE):  # a read-only script may run while writes are paused
            return b"ERR Write commands are not allowed from read-only scripts."
        refusal = cannot_serve(self.session, command, flags, FROM_SCRIPT)
        if refusal is not None:
            return refusal
        self.session.must_finish = self.wrote and self.caller.changes_mark != self.session.keyspace.changes
        if flags & FLAG_WRITE and not self.allow_past_limit:
            refusal = _first_write_refusal(self, command)
        if refusal is None and engine.cluster:
            refusal = self._slot_refusal(command)
        if refusal is not None:
            return refusal
        if flags & FLAG_WRITE:
            self.wrote = True
        return None

    cdef bytes _slot_refusal(self, Command command):
        cdef Session session = self.session
        if session.first_key_index == 0:
            return _partial_refusal(self.caller, session, command)
        if not self.any_slots:
            if self.slot == ANY_SLOT:
                self.slot = <int> session.first_key.slot
            elif self.slot != <int> session.first_key.slot:
                return b"ERR Script attempted to access keys that do not hash to the same slot"
        return None
