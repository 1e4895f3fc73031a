"""Finds the keys whose values a command will read, from the command table and the patterns of SORT.

This decides only what is read ahead of a command. A key that is missed here is read when the command looks it up, and a key too many
costs one read.
"""

from cpython.object cimport PyObject
from libc.stdint cimport uint64_t

from node.engine.data.contents cimport Contents, Element, contents_count, contents_next, contents_open
from node.engine.data.keyspace cimport Key
from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.entry cimport TYPE_LIST, TYPE_SET, TYPE_ZSET, Entry, entry_type
from node.engine.memory.span cimport span_bytes, span_is, span_of
from node.engine.memory.table cimport table_find, word_entry, word_is_cold
from node.engine.requests.key_positions cimport KeyPositions, find_keys, listed_keys
from node.engine.requests.queued cimport words_of
from node.engine.requests.registry cimport FLAG_KEY_ONLY, FLAG_KEY_PATTERNS, FLAG_PUBSUB, FLAG_WRITE
from node.engine.structures.database cimport Database

cdef enum:
    KEYS_MAX = 16384  # there is no checkpoint here
    PATTERN_BYTES_MAX = 128 << 10  # of the names that one SORT's patterns give, each counted with a Span
    LIMITED_ELEMENTS_MAX = 64  # with LIMIT, only the order shows which keys of GET are needed, so all of a short list are read


cdef bint reads_values(Command command, const Span *argv, int argc) except -1:
    cdef int index
    if command.name != "set":
        return not command.flags & (FLAG_KEY_ONLY | FLAG_PUBSUB)
    for index in range(3, argc):
        if span_is(argv[index], "GET") or (argv[index].len_bytes > 2 and span_is(span_of(argv[index].at, 2), "IF")):
            return True
    return False


# The list, set or sorted set with this name, if it is in RAM; else NULL.
cdef Entry *_sortable(Session session, Span name) noexcept:
    cdef Key key = session.keyspace.locate(name)
    cdef Database *database = session.keyspace.databases[session.database]
    cdef uint64_t *word = NULL if database == NULL else table_find(&database.table[key.slot], key.hash, key.name)
    if word == NULL or word_is_cold(word[0]) or entry_type(word_entry(word[0])) not in (TYPE_LIST, TYPE_SET, TYPE_ZSET):
        return NULL
    return word_entry(word[0])


cdef int _add_pattern_keys(Buf *names, list kept, Entry *entry, const Span *argv, int argc) except -1:
    cdef Py_ssize_t left_bytes = PATTERN_BYTES_MAX
    cdef Contents contents
    cdef Element element
    cdef bint gets_all = True
    cdef bytes name
    cdef Span span
    cdef int index
    for index in range(2, argc):
        gets_all &= contents_count(entry) <= LIMITED_ELEMENTS_MAX or not span_is(argv[index], "LIMIT")
    for index in range(2, min(argc - 1, <int> KEYS_MAX)):
        if argv[index + 1].len_bytes > left_bytes or not (span_is(argv[index], "BY") or (gets_all and span_is(argv[index], "GET"))):
            continue
        before, star, behind = span_bytes(argv[index + 1]).partition(b"*")
        behind = behind.partition(b"->")[0]
        contents_open(&contents, entry)
        while star and contents_next(&contents, &element):
            left_bytes -= <Py_ssize_t> sizeof(Span) + argv[index + 1].len_bytes + element.name.len_bytes
            if left_bytes < 0:
                return 0
            name = before + span_bytes(element.name) + behind
            kept.append(name)
            span = span_of(<const char *> name, len(name))
            buf_append(names, &span, sizeof(Span))
    return 0


cdef int _add_command(Buf *names, list kept, Session session, Command command, const Span *argv, int argc) except -1:
    cdef Entry *entry
    cdef KeyPositions keys
    cdef int index
    if command.children is not None:
        child = command.children.get(span_bytes(argv[1]).lower()) if argc > 1 else None
        return 0 if child is None else _add_command(names, kept, session, child, argv, argc)
    if not reads_values(command, argv, argc):
        return 0
    if argc > 3 and command.flags & FLAG_KEY_PATTERNS:
        entry = _sortable(session, argv[1])
        if entry != NULL:
            _add_pattern_keys(names, kept, entry, argv, argc)
    if not find_keys(command, argv, argc, &keys) and argc <= KEYS_MAX:
        for index in listed_keys(command, argv, argc):
            buf_append(names, &argv[index], sizeof(Span))
    while keys.first <= keys.last and names.used_bytes < KEYS_MAX * <Py_ssize_t> sizeof(Span):
        buf_append(names, &argv[keys.first], sizeof(Span))
        keys.first += keys.step
    return 0


cdef int add_keys(Buf *names, list kept, Session session, Command command) except -1:
    cdef Buf argv = Buf(NULL, 0, 0)
    cdef Span span
    cdef void *found
    cdef list words
    cdef bytes word
    cdef Py_ssize_t word_count = 0
    if session.protocol is not None and command.flags & FLAG_WRITE:  # one command stands for several of memcached's verbs
        return buf_append(names, &session.argv[1], sizeof(Span)) if command.first_key > 0 and session.may_read_values() else 0
    if session.transaction is None:
        return _add_command(names, kept, session, command, session.argv, session.argc)
    if command.name != "exec":
        return 0
    try:
        for item in session.transaction.queued:
            words = words_of(item)
            kept.append(words)  # `names` will point into them
            word_count += len(words)
            if word_count > 4 * KEYS_MAX:
                break
            argv.used_bytes = 0
            for word in words:
                span = span_of(<const char *> word, len(word))
                buf_append(&argv, &span, sizeof(Span))
            found = session.engine.registry.find((<Span *> argv.data)[0])
            if found != NULL:
                _add_command(names, kept, session, <Command> <PyObject *> found, <Span *> argv.data, <int> len(words))
    finally:
        buf_free(&argv)
    return 0
