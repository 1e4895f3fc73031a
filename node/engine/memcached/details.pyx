"""`stats detail`: counts requests by key prefix. A prefix ends before the first colon.

    get user:7    ->    PREFIX user get 1 hit 0 set 0 del 0

While counting is on, each handler is replaced by a wrapper that counts and then calls it. So this costs nothing while it is off.
"""

from libc.string cimport memchr

from node.engine.memcached.conversation cimport (
    FUNCTION_COUNT,
    VERB_CAS,
    VERB_COUNT,
    VERB_DELETE,
    VERB_GAT,
    VERB_GATS,
    VERB_GET,
    VERB_SET,
    Memcached,
    MemcachedSession,
    Verb,
    function_index,
    verb_fn,
)
from node.engine.data.keyspace cimport Key
from node.engine.memory.entry cimport TYPE_STRING, Entry, entry_type
from node.engine.memory.span cimport Span, span_bytes, span_of

cdef enum:
    PREFIXES_MAX = 65536  # bounds the memory if the text before the colon differs for every key

cdef enum:  # indexes into the counts of a prefix
    GETS = 0
    HITS = 1
    SETS = 2
    DELETIONS = 3


cdef class Details:
    cdef Memcached memcached
    cdef void *answers[FUNCTION_COUNT]  # the original handlers of the counted requests
    cdef dict counts
    cdef readonly bint counting

    def __cinit__(self, Memcached memcached not None):
        self.memcached = memcached
        self.counts = {}
        memcached.details = self

    def count(self, bint counting):
        """Starts or stops counting. The counts so far are kept."""
        cdef int index
        if counting == self.counting:
            return
        self.counting = counting
        for index in range(FUNCTION_COUNT):
            if index % VERB_COUNT not in COUNTED:
                continue
            if counting:
                self.answers[index] = self.memcached.functions[index]
            self.memcached.functions[index] = <void *> _count if counting else self.answers[index]

    def clear(self):
        """Resets all counts."""
        self.counts.clear()

    def dump(self):
        """Returns the reply of `stats detail dump`."""
        lines = [
            b"PREFIX %b get %d hit %d set %d del %d\r\n" % (prefix, *counts) for prefix, counts in self.counts.items()
        ]
        return b"".join(lines) + b"END\r\n"

    cdef int note(self, Span name, int what) except -1:
        cdef const void *colon = memchr(name.at, 58, <size_t> name.len_bytes)
        cdef bytes prefix
        cdef list counts
        if colon == NULL:
            return 0
        prefix = span_bytes(span_of(name.at, <const unsigned char *> colon - name.at))
        counts = self.counts.get(prefix)
        if counts is None:
            if len(self.counts) >= PREFIXES_MAX:
                return 0
            counts = self.counts[prefix] = [0, 0, 0, 0]
        counts[what] += 1
        return 0


COUNTED = (*range(VERB_GET, VERB_CAS + 1), VERB_DELETE)


cdef int _count(MemcachedSession s) except -1:
    cdef Details details = s.shared.details
    cdef Verb verb = s.request.verb
    cdef Entry *entry
    cdef Key key
    cdef int index
    if VERB_SET <= verb <= VERB_CAS:
        details.note(s.argv[1], SETS)
    elif verb == VERB_DELETE:
        details.note(s.argv[1], DELETIONS)
    else:  # `gat` arrives here as (verb, key, exptime), so it has only one key
        for index in range(1, 2 if verb == VERB_GAT or verb == VERB_GATS else s.argc):
            key = s.keyspace.locate(s.argv[index])
            entry = s.keyspace.find_key(s.database, &key)
            details.note(key.name, GETS)
            if entry != NULL and entry_type(entry) == TYPE_STRING:
                details.note(key.name, HITS)
    return (<verb_fn> details.answers[function_index(s)])(s)
