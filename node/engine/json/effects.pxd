# What replicas and the AOF receive for a JSON write.
from libc.stdint cimport uint8_t

from node.engine.data.keyspace cimport Key
from node.engine.json.request cimport Request
from node.engine.memory.span cimport Span
from node.engine.requests.session cimport Session

# How a planned edit can be replicated.
cdef enum:
    AS_COMMAND  # every server does the same with the command, if its path is portable
    AS_REMOVAL  # likewise, but the matches will be gone
    AS_TRIM  # JSON.ARRTRIM, with indexes that count from the start
    AS_RESULT  # the matches' new values, none of which lies within another


cdef inline bint writes_effects(Session s, Request r) noexcept:
    return s.engine.effects.active and not r.path.is_replayed


cdef int commit_and_replicate(Session s, Request r, int way) except -1  # applies r.editor's plan
cdef list draft_triple(Session s, Request r, int index)  # the effects of r.editor's plan for the JSON.MSET triple at argv[index]
# Completes drafted effects from the edited document. False: the whole document must travel instead.
cdef bint fill_values(Request r, list effects, const uint8_t *document) except -1
cdef int replicate_effects(Session s, list drafts) except -1
cdef int replicate_deletion(Session s, Key *key) except -1
cdef int replicate_document(Session s, Key *key, Span text) except -1  # JSON.SET at the root, and the key's expiry and tags
cdef int replicate_stored(Session s, Request r, Key *key, const uint8_t *document) except -1  # likewise, from the stored form
