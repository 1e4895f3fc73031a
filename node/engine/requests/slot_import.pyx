"""Applies the commands of slots that move to this node. They go into hidden databases, which clients cannot see.

As in a primary's stream (replica_apply.pyx), commands get no replies, pass no checks and still see expired keys, because the
sender decides what expires. Unlike there, the commands reach our replicas as part of our own stream.
"""

from libc.stdint cimport int64_t, uint8_t

from node.engine.data.keyspace cimport Key
from node.engine.memory.span cimport Span, span_is, span_of, span_to_int64
from node.engine.requests.replica_apply cimport Applied
from node.engine.requests.call cimport Call, make_source
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session


cdef class _Imported(Applied):
    cdef int pass_on(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        cdef int index
        cdef Engine engine = call.engine
        if self.transaction_raw.used_bytes > 0:
            if engine.effects.active:
                engine.effects.begin(call.database, 2)
                engine.effects.arg_word("PING")
                engine.effects.arg(self._note_text())
            self.transaction_raw.used_bytes = 0
        if engine.effects.active and call.argc > 0 and not span_is(call.argv[0], "SELECT"):
            engine.effects.begin(call.database, call.argc)
            for index in range(call.argc):
                engine.effects.arg(call.argv[index])
        return 0

    # The memcached metadata of the next string: the last line of the buffered PING.
    cdef Span _note_text(self) noexcept:
        cdef const uint8_t *end = self.transaction_raw.data + self.transaction_raw.used_bytes - 2
        cdef const uint8_t *at = end
        while at[-1] != 10:
            at -= 1
        return span_of(at, end - at)

    cdef int call(self, Call call, Command command) except -1:
        cdef Engine engine = call.engine
        cdef bint replica_mode = call.keyspace.replica_mode
        cdef bint keys_observed = engine.keys_observed
        cdef Key key
        if span_is(call.argv[0], "SELECT"):
            return self._select(call)
        call.keyspace.replica_mode = True
        engine.keys_observed = False  # clients cannot see these keys
        try:
            Applied.call(self, call, command)
        finally:
            call.keyspace.replica_mode = replica_mode
            engine.keys_observed = keys_observed
        if call.keyspace.tier is not None and command.name in ("set", "restore"):  # the other commands bring a value in parts
            key = call.key_at(1)
            call.keyspace.tier.loaded(call.keyspace, call.database, &key)
        return 0

    # The source names a client's database. We stay in the hidden stage.
    cdef int _select(self, Call call) except -1:
        cdef int64_t database = 0
        cdef int count = call.keyspace.shown_count
        if not span_to_int64(call.argv[1], &database) or not 0 <= database < count:
            return self.refused(call, "select", b"DB index is out of range")
        call.database += <int> database - call.database % count
        return 0

    cdef int refused(self, Call call, str name, bytes text) except -1:
        if not self.failure:
            self.failure = f"'{name}' was refused: {text.decode('latin-1')}"
        return 0

    cdef int broke(self, Call call, object error) except -1:
        if not self.failure:
            self.failure = f"'{'?' if call.command is None else call.command.name}' broke: {error}"
        return 0


def arriving_session(Engine engine not None, int stage):
    """Returns a session that applies its input to the databases of this stage. `applied_failure` reports errors."""
    cdef Session session = Session(engine, address="slots on their way")
    session.database = stage * engine.keyspace.shown_count
    session.applied = _Imported(0)
    make_source(session)
    return session
