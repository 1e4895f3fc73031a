# Gives the keys of a batch their connection's prefix before they are located, so that a whole database gets the same prefetching and
# the same short way through the checks as any other.
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy

from node.engine.memory.span cimport Span, same_short, span_of
from node.engine.requests.key_positions cimport KeyPositions, find_keys
from node.engine.requests.key_prefix cimport KeyPrefix
from node.engine.requests.registry cimport FLAG_KEY_PATTERNS, FLAG_PUBSUB, Command
from node.engine.requests.session cimport Parsed, Session

cdef enum:
    NAMES_BYTES = 8192

cdef struct PrefixedKeys:
    uint32_t commands  # a bit for each command of the batch whose keys have the prefix. KeyPrefix.put serves the others in their turn
    Py_ssize_t used_bytes
    uint8_t names[NAMES_BYTES]


cdef inline bint is_prefixed(const PrefixedKeys *prefixed, int index) noexcept:
    return prefixed.commands >> index & 1


# Replaces the keys among the parser's arguments.
cdef inline int prefix_batch(Session session, const Parsed *batch, int count, PrefixedKeys *prefixed) except -1:
    cdef Span text = span_of(PyBytes_AS_STRING(session.key_prefix.text), PyBytes_GET_SIZE(session.key_prefix.text))
    cdef Span known_word = span_of(NULL, 0)
    cdef void *known = NULL
    cdef Span *argv
    cdef int index
    prefixed.used_bytes = 0
    for index in range(count):
        if batch[index].argc < 2:
            continue

        argv = session.parser.argv + batch[index].argv_base
        if argv[0].len_bytes != known_word.len_bytes or not same_short(argv[0].at, known_word.at, <size_t> known_word.len_bytes):
            known, known_word = session.engine.registry.find(argv[0]), argv[0]
        if known != NULL and _prefix_keys(<Command> <PyObject *> known, argv, batch[index].argc, text, prefixed):
            prefixed.commands |= <uint32_t> 1 << index
    return 0


# Returns False, and leaves the arguments alone, unless the keys form one run and fit.
cdef inline bint _prefix_keys(Command command, Span *argv, int argc, Span text, PrefixedKeys *prefixed) except -1:
    cdef KeyPositions keys
    if command.children is not None or command.flags & (FLAG_PUBSUB | FLAG_KEY_PATTERNS) or not find_keys(command, argv, argc, &keys):
        return False

    cdef Py_ssize_t end_bytes = prefixed.used_bytes
    cdef int index = keys.first
    while index <= keys.last:
        end_bytes += text.len_bytes + argv[index].len_bytes
        index += keys.step
    if end_bytes > NAMES_BYTES:
        return False

    cdef uint8_t *name
    while keys.first <= keys.last:
        name = prefixed.names + prefixed.used_bytes
        memcpy(name, text.at, <size_t> text.len_bytes)
        memcpy(name + text.len_bytes, argv[keys.first].at, <size_t> argv[keys.first].len_bytes)
        argv[keys.first] = span_of(name, text.len_bytes + argv[keys.first].len_bytes)
        prefixed.used_bytes += argv[keys.first].len_bytes
        keys.first += keys.step
    return True


# Discards the keys that were located without their prefix.
cdef inline void forget_unprefixed(Parsed *batch, int count, const PrefixedKeys *prefixed) noexcept:
    cdef int index
    for index in range(count):
        if not is_prefixed(prefixed, index):
            batch[index].key_index = 0


# Gives the keys in argv the prefix that the session has now. `given`: the one that they have; None: they have none.
cdef inline int apply_prefix(Session session, Command command, KeyPrefix given) except -1:
    cdef KeyPositions keys
    if given is session.key_prefix or command is None:
        return 0

    if given is not None:
        find_keys(command, session.argv, session.argc, &keys)
        while keys.first <= keys.last:
            given.shows(&session.argv[keys.first])
            keys.first += keys.step

    if session.key_prefix is not None:
        session.argv = session.key_prefix.put(command, session.argv, session.argc)
    session.first_key_index = 0
    return 0
