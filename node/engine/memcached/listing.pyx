"""Lists the items, for memcached's tools.

    lru_crawler metadump all     key=a%20b exp=-1 la=1700000000 cas=7 fetch=no cls=1 size=24
    stats cachedump 1 <limit>    ITEM a [5 b; 0 s]

All items are in the slab class 1. The walk lets other clients run, so an item that is moved meanwhile may appear twice.
"""

from urllib.parse import quote_from_bytes

from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.data.items cimport cas_of
from node.engine.data.keyspace cimport EXPIRY_NONE
from node.engine.memcached.conversation cimport BAD_FORMAT, VERB_LIST, Memcached, MemcachedSession
from node.engine.memcached.words cimport KEY_BYTES_MAX, word_to_uint32
from node.engine.memory.buf cimport buf_append
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint, checkpoint_reply
from node.engine.memory.entry cimport (
    ENTRY_FETCHED,
    TYPE_STRING,
    Entry,
    entry_bytes,
    entry_cold,
    entry_expiry_ms,
    entry_key,
    entry_string_bytes,
    entry_type,
    is_cold,
    is_compressed,
)
from node.engine.memory.span cimport span_bytes
from node.engine.memory.table cimport GATHER_MAX
from node.engine.structures.recency cimport HEAT_CLOCK, HEAT_TURNOVER, heat_idle

from node.engine.requests.databases import hides

cdef enum:
    CLASSES = 64
    CLOCK_MS = 1024  # heat_idle's unit
    LINE_WORK = 16 * LOOKUP_WORK


cdef bytes _line(MemcachedSession s, Entry *entry, bint detailed):
    """Formats one item. Returns b"" for a key of another database, or one that this format cannot represent."""
    cdef bytes name = span_bytes(entry_key(entry))
    cdef int64_t expiry_ms = entry_expiry_ms(entry), idle_ms = 0
    cdef Entry *copy
    if hides(s, name):
        return b""
    if not detailed:
        if name.split() != [name]:
            return b""
        return b"ITEM %b [%d b; %d s]\r\n" % (
            name, entry_string_bytes(entry), 0 if expiry_ms == EXPIRY_NONE else expiry_ms // 1000
        )
    if is_compressed(entry):
        copy = s.keyspace.compressor.plain_copy(entry)
        try:
            return _line(s, copy, detailed)
        finally:
            s.keyspace.free_copy(copy)
    if s.keyspace.heat.kind == HEAT_CLOCK or s.keyspace.heat.kind == HEAT_TURNOVER:
        idle_ms = <int64_t> heat_idle(&s.keyspace.heat, entry) * CLOCK_MS
    return b"key=%b exp=%d la=%d cas=%d fetch=%b cls=1 size=%d\n" % (
        quote_from_bytes(name, safe="").encode(), -1 if expiry_ms == EXPIRY_NONE else expiry_ms // 1000,
        (s.keyspace.now_ms - idle_ms) // 1000, cas_of(entry), b"yes" if entry.flags & ENTRY_FETCHED else b"no",
        entry_bytes(entry) + (entry_cold(entry).len_bytes if is_cold(entry) else 0),
    )


cdef int _write_items(MemcachedSession s, bint detailed, uint32_t limit) except -1:
    """`limit`: 0 for all."""
    cdef Entry *found[GATHER_MAX]
    cdef Entry *entry
    cdef uint64_t cursor = 0, count = 0
    cdef Py_ssize_t mark
    cdef uint32_t index
    cdef bytes line
    while True:
        mark = s.out.used_bytes
        for index in range(s.keyspace.walk(s.database, &cursor, found)):
            entry = found[index]
            if entry_type(entry) != TYPE_STRING or entry_key(entry).len_bytes > KEY_BYTES_MAX:
                continue
            if s.keyspace.is_over(s.keyspace.databases[s.database], entry):
                continue
            line = _line(s, entry, detailed)
            buf_append(&s.out, <const char *> line, len(line))
            count += len(line) > 0
            if limit and count == limit:
                return 0
        # The entries may move at a checkpoint, so the checkpoint comes after they have been read.
        if cursor == 0 or checkpoint_reply(s.out.used_bytes - mark):
            return 0
        checkpoint(LINE_WORK)


cdef int _list(MemcachedSession s) except -1:
    cdef list words = s.arguments()
    cdef bint detailed = words[0] == b"lru_crawler", wanted
    cdef uint32_t slab = 0, limit = 0
    if detailed:
        if s.argc != 3:
            return s.write_line(b"ERROR")
        classes = words[2].split(b",")
        wanted = words[2] in (b"all", b"hash")
        if not wanted and not all([each.isdigit() and len(each) < 4 and 0 < int(each) < 256 for each in classes]):
            return s.write_line(b"BADCLASS invalid class id")
        wanted = wanted or b"1" in classes
    else:
        if s.argc < 4:
            return s.write_line(b"CLIENT_ERROR bad command line")
        if not word_to_uint32(s.argv[2], &slab) or not word_to_uint32(s.argv[3], &limit):
            return s.write_line(BAD_FORMAT)
        if slab >= CLASSES:
            return s.write_line(b"CLIENT_ERROR Illegal slab id")
        wanted = slab == 1
    if wanted:
        _write_items(s, detailed, limit)
    return s.write_line(b"END")


def install(Memcached memcached not None):
    """Registers the function that lists items."""
    memcached.answer(VERB_LIST, <void *> _list)
