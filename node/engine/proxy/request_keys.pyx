"""Finds the keys of a client's requests: those in its input, its transaction, its ring, or with Python."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_bytes, span_is, span_of, span_to_int64
from node.engine.proxy.frames cimport span_of_bytes
from node.engine.proxy.pipeline cimport ANSWERED, Request, database_of, whole_request
from node.engine.requests.databases cimport layout_of
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.queued cimport words_of
from node.engine.requests.registry cimport (
    DATABASES_COPY,
    DATABASES_MOVE,
    DATABASES_SELECT,
    FLAG_BLOCKING,
    FLAG_MAY_REPLICATE,
    FLAG_PUBSUB,
    FLAG_WHOLE_DATABASE,
    FLAG_WRITE,
)
from node.engine.requests.resp cimport PARSE_DONE, PARSE_EMPTY, parser_free, parser_restart, parser_step

from node.engine.structures.whole_databases import home_of


cdef class RequestKeys:
    def __cinit__(self, Pipeline client not None, bint only_writes):
        """
        Args:
            only_writes: leaves out reads, and pops that may block.
        """
        self._client = client
        self._only_writes = only_writes
        self._home = client.home
        self._database = client.database_number
        self.names = set()
        self.slots = set()

    cdef int add_flush(self, int database) except -1:
        self.names.add((database, None))
        self.flushes = True
        if database == EVERY_DATABASE or self._home < 0 or self._has_selected:
            self.has_all_slots = True
        else:
            self.slots.add(self._home)
        return 0

    cpdef add_name(self, bytes name):
        self.names.add((self._database, name))
        if self._home >= 0:
            self.slots.add(self._home)
        if self._home < 0 or self._has_selected:
            self.slots.add(slot_of_span(span_of_bytes(name)))

    cdef int add_request(self, Command command, const Span *argv, int argc) except -1:
        if command.databases == DATABASES_SELECT:
            self._select(argv[1])
        elif self._only_writes and (not command.flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) or command.flags & FLAG_BLOCKING):
            pass
        elif command.flags & FLAG_PUBSUB:
            if command.flags & FLAG_MAY_REPLICATE and argc > 1:
                self.names.add((self._database, span_bytes(argv[1])))  # the messages of a channel keep their order too
        elif command.flags & FLAG_WRITE and command.first_key == 0 and command.spec.follow == "all_keys":
            self.add_flush(self._database if command.flags & FLAG_WHOLE_DATABASE else EVERY_DATABASE)
        else:
            for place in listed_keys(command, argv, argc):
                self.add_name(span_bytes(argv[<int> place]))
            if command.databases == DATABASES_MOVE or command.databases == DATABASES_COPY:
                self._add_target(command, argv, argc)
        return 0

    cdef int _select(self, Span word) except -1:
        cdef int64_t database = 0
        if span_to_int64(word, &database) and 0 <= database < layout_of(self._client).count:
            self._enter(<int> database)
        return 0

    cdef int _enter(self, int database) except -1:
        self._database = database
        self._home = home_of(database)
        self._has_selected = True
        return 0

    # MOVE and COPY may write into another database.
    cdef int _add_target(self, Command command, const Span *argv, int argc) except -1:
        cdef bint moves = command.databases == DATABASES_MOVE
        cdef int64_t database = 0
        cdef int index
        for index in range(2, argc):
            if (moves or (index > 3 and span_is(argv[index - 1], "DB"))) and span_to_int64(argv[index], &database):
                self.names.add((database, span_bytes(argv[1 if moves else 2])))
        return 0

    cdef int _add_parsed(self, const Span *argv, int argc) except -1:
        cdef void *found = self._client.engine.registry.find(argv[0])
        cdef Command command = None if found == NULL else <Command> <PyObject *> found
        if command is not None and command.children is not None and argc > 1:
            command = command.children.get(span_bytes(argv[1]).lower())
        if command is not None and argc >= abs(command.arity):
            self.add_request(command, argv, argc)
        return 0

    cdef int add_words(self, list words) except -1:
        cdef int index
        cdef Span *argv = <Span *> calloc(len(words), sizeof(Span))
        if argv == NULL:
            raise MemoryError("no memory for the words of a request")
        try:
            for index in range(len(words)):
                argv[index] = span_of_bytes(words[index])
            return self._add_parsed(argv, len(words))
        finally:
            free(argv)

    cdef Py_ssize_t _add_next(self, Parser *parser, Span requests) except -1:
        """Returns the length of the first request, or that of all if it is incomplete or malformed."""
        cdef int outcome
        parser_restart(parser)
        try:
            outcome = parser_step(parser, requests, &self._client.engine.limits)
            if outcome == PARSE_DONE:
                self._add_parsed(parser.argv, <int> parser.argc)
            return parser.at_bytes if outcome in (PARSE_DONE, PARSE_EMPTY) else requests.len_bytes
        finally:
            parser_restart(parser)

    cdef int add_encoded(self, Span requests) except -1:
        cdef Parser parser
        cdef Py_ssize_t at = 0
        memset(&parser, 0, sizeof(Parser))
        try:
            while at < requests.len_bytes:
                at += self._add_next(&parser, span_of(requests.at + at, requests.len_bytes - at))
        finally:
            parser_free(&parser)
        return 0

    cdef int add_unanswered(self) except -1:
        """Adds the requests that have left the client's input."""
        cdef Pipeline client = self._client
        cdef Request *request
        cdef uint64_t number
        for number in range(client.first, client.next):
            request = &client.requests[number & (client.room - 1)]
            if request.state != ANSWERED and not request.reads:
                if database_of(client, request) != self._database:
                    self._enter(database_of(client, request))
                encoded = whole_request(client, request)
                self.add_encoded(span_of_bytes(encoded))

        if client.database_number != self._database:
            self._enter(client.database_number)
        for item in () if client.transaction is None else client.transaction.queued:
            self.add_words(words_of(item))
        for item in client.in_python or ():
            self.add_words(words_of(item))
        return 0

    cdef int add_input(self) except -1:
        """Adds the requests in the input of a RESP client."""
        cdef Pipeline client = self._client
        cdef Span rest = span_of(client.inbuf.data + client.in_at, client.inbuf.used_bytes - client.in_at)
        cdef Py_ssize_t first_bytes
        if rest.len_bytes == 0 or client.parser.arriving != NULL:
            return 0
        first_bytes = self._add_next(&client.parser, rest)  # only this parser has the large arguments of the first
        return self.add_encoded(span_of(rest.at + first_bytes, rest.len_bytes - first_bytes))
