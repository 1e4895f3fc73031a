# What a node and a proxy agree on. routers.pyx describes it.
from libc.string cimport memcmp

from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.requests.resp cimport resp_line
from node.engine.requests.session cimport Session

cdef enum:
    EXECUTED_BYTES = 9  # the length of the mark "EXECUTED "


cdef inline bint is_router(Session session) except -1:
    return session.name == b"grapevine-router"


cdef int select_for_router(Session session) except -1


cdef inline bint begins(Span text, const char *word, Py_ssize_t len_bytes) noexcept:
    return text.len_bytes >= len_bytes and memcmp(text.at, word, <size_t> len_bytes) == 0


# Whether an error, without its dash, means that the request was not executed, and can be retried here or on another node.
cdef inline bint is_refusal(Span error) noexcept:
    return (
        begins(error, b"MOVED ", 6)
        or begins(error, b"ASK ", 4)
        or begins(error, b"TRYAGAIN ", 9)
        or begins(error, b"CLUSTERDOWN ", 12)
        or begins(error, b"LOADING ", 8)
        or begins(error, b"MASTERDOWN ", 11)
        or begins(error, b"READONLY ", 9)
    )


cdef inline bint is_refusal_reply(Span reply) noexcept:
    return reply.at[0] == 45 and is_refusal(span_of(reply.at + 1, reply.len_bytes - 1))


# Whether an error has the mark of `mark_executed`.
cdef inline bint is_marked(Span error) noexcept:
    if not begins(error, b"EXECUTED ", EXECUTED_BYTES):
        return False
    while begins(error, b"EXECUTED ", EXECUTED_BYTES):
        error = span_of(error.at + EXECUTED_BYTES, error.len_bytes - EXECUTED_BYTES)
    return is_refusal(error)


# Marks the reply that begins at `mark`, if a router could take it for a refusal.
cdef inline int mark_executed(Session session, Py_ssize_t mark) except -1:
    cdef Span error
    cdef bytes text
    if session.out.used_bytes <= mark or session.out.data[mark] != 45 or session.running_script_or_multi:
        return 0
    error = span_of(session.out.data + mark + 1, session.out.used_bytes - mark - 3)
    if is_router(session) and (is_refusal(error) or is_marked(error)):
        text = b"EXECUTED " + span_bytes(error)
        session.rewind(mark)
        resp_line(&session.out, 45, span_of(<const char *> text, len(text)))
    return 0


# Called for each error that refuses the request in argv.
cdef inline int fence(Session session, bytes error) except -1:
    return fence_slot(session, error, <int> session.first_key.slot if session.first_key_index > 0 else -1)


# `slot` is negative for a request without keys.
cdef inline int fence_slot(Session session, bytes error, int slot) except -1:
    if session.library_name == b"grapevine-router" and is_refusal(span_of(<const char *> error, len(error))):
        if session.notes is None:
            session.notes = {}
        slots = session.notes.setdefault("fenced slots", set())  # an empty set fences the messages too
        if slot >= 0:
            slots.add(slot)
    return 0


# The error for a request that would overtake a refused one; otherwise None.
cdef inline bytes fence_refusal(Session session, bint may_publish):
    slots = None if session.notes is None or session.running_script_or_multi else session.notes.get("fenced slots")
    if slots is None:
        return None
    if session.first_key_index > 0 and session.first_key.slot in slots:
        return b"TRYAGAIN An earlier request for this slot was refused"
    if may_publish and session.transaction is None:  # a proxy sends such a transaction only when the earlier writes are answered
        return b"TRYAGAIN An earlier request on this connection was refused"
    return None
