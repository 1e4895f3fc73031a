"""The data path of following (node/follow): selects our slots from another server's stream, and applies them.

    source's stream --> StreamFilter --> commands --> applying_session --> key space, and our own stream of effects

The filter releases whole units: a command with its memcached note, or a transaction. Its offset is therefore always a
position from which the stream can be resumed. It handles commands with keys in fixed places, and calls Python for the rest.
It translates the names of keys as it writes a command (node/follow/names.py).
"""

from libc.stdint cimport INT32_MAX, int64_t, uint8_t, uint32_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject

from node.engine.data.items cimport is_note
from node.engine.data.translation cimport Translation
from node.engine.memory.buf cimport Buf, buf_append, buf_drop_front, buf_free
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, int64_to_bytes, span_bytes, span_is, span_of, span_to_int64
from node.engine.requests.call cimport Call, make_source
from node.engine.requests.engine cimport Engine
from node.engine.requests.key_positions cimport KeyPositions, find_keys
from node.engine.requests.key_prefix cimport KeyPrefix
from node.engine.requests.registry cimport FLAG_MOVABLEKEYS, FLAG_PUBSUB, FLAG_WRITE, Command
from node.engine.requests.replica_apply cimport Applied
from node.engine.requests.resp cimport (
    PARSE_BROKEN,
    PARSE_MORE,
    Parser,
    parser_free,
    parser_restart,
    parser_step,
    resp_bulk,
    resp_prefixed,
)
from node.engine.requests.session cimport Session
from node.engine.structures.effects cimport Effects

from node.engine.structures.whole_databases import home_of, prefix_of

cdef enum:
    SLOT_BITS_BYTES = 2048
    KEPT_BUFFER_BYTES = 1048576  # a larger buffer is freed once it is empty
    UNIT_BYTES_MAX = 1073741824
    DEEP_PATHS_VERSION = 81100  # RedisJSON got json-auto-create-deep-paths with the previews of 8.12

REDISJSON_NOTE = "redisjson"  # in Session.notes: the source's JSON writes have RedisJSON's meaning
NO_JSON_NOTE = "no json"  # there too: they have that meaning, but our log and our replicas would get them untranslated
NO_DEEP_PATHS_NOTE = "no deep paths"  # there too: that RedisJSON cannot create the missing parents of a path


class CannotFollow(Exception):
    """The source sent something that cannot be copied faithfully."""


cdef int _drop_front(Buf *buf, Py_ssize_t count_bytes) noexcept:
    if count_bytes == buf.used_bytes and buf.cap_bytes > KEPT_BUFFER_BYTES:
        buf_free(buf)
    elif count_bytes > 0:
        buf_drop_front(buf, count_bytes)
    return 0


cdef int _compare_positions(const void *left, const void *right) noexcept nogil:
    return (<const int *> left)[0] - (<const int *> right)[0]


cdef class StreamFilter:
    cdef readonly int64_t offset
    cdef readonly int64_t database
    cdef Engine _engine
    cdef object _rewrite
    cdef int64_t _hidden_from
    cdef uint8_t _chosen[SLOT_BITS_BYTES]
    cdef Parser _parser
    cdef Buf _input  # owned
    cdef Buf _output  # owned
    cdef Py_ssize_t _unit_at  # where the unfinished unit begins in the input; corresponds to `offset`
    cdef Py_ssize_t _parsed_at
    cdef Py_ssize_t _released_bytes  # bytes of the output that belong to whole units
    cdef Py_ssize_t _note_bytes  # size of the memcached note right before `_parsed_at`; 0: none
    cdef int64_t _selected  # the source's selected database at `_parsed_at`
    cdef int64_t _output_database  # -1: the next command needs a SELECT
    cdef bint _in_transaction
    cdef bint _multi_written
    cdef bint _advancing
    cdef public bint leaves_keys
    cdef readonly bint has_renamed
    cdef Translation _translation  # None: names stay as they are
    cdef bint _names_must_stay
    cdef dict _homes  # by database: the slot that all its keys count for
    cdef int _home  # that of the selected database; -1: each key counts for its own slot
    cdef KeyPrefix _finder  # finds the words of a command that name keys
    cdef Buf _name  # owned; one translated name
    cdef Buf _words  # owned; the Spans of a command that comes from Python

    def __cinit__(
        self, Engine engine not None, rewrite, *, int64_t offset, int64_t database, int64_t hidden_from, Translation translation,
        bint names_must_stay,
    ):
        self._translation = translation
        self._names_must_stay = names_must_stay
        self._homes = {} if translation is None or names_must_stay else {each: home_of(each) for each in translation.target_whole}
        self._finder = KeyPrefix(prefix_of(0))
        self._engine = engine
        self._rewrite = rewrite
        self._hidden_from = hidden_from
        self.offset = offset
        self.database = database
        self._rewind()

    def __dealloc__(self):
        parser_free(&self._parser)
        buf_free(&self._input)
        buf_free(&self._output)
        buf_free(&self._name)
        buf_free(&self._words)

    def choose(self, slots):
        cdef bytes bits = slots.to_bytes(SLOT_BITS_BYTES, "little")
        memcpy(self._chosen, PyBytes_AS_STRING(bits), SLOT_BITS_BYTES)
        if not self._advancing:  # an unfinished transaction was filtered for other slots
            self._rewind()

    cdef int _rewind(self) except -1:
        parser_restart(&self._parser)
        self._parsed_at = self._unit_at
        self._output.used_bytes = self._released_bytes
        self._selected = self.database
        self._home = self._homes.get(self._selected, -1)
        self._output_database = -1
        self._note_bytes = 0
        self._in_transaction = self._multi_written = False
        return 0

    def feed(self, bytes data not None):
        _drop_front(&self._input, self._unit_at)
        self._parsed_at -= self._unit_at
        self._unit_at = 0
        if self._input.used_bytes > UNIT_BYTES_MAX:
            raise CannotFollow("it sent a command or transaction of more than 1 GiB")
        buf_append(&self._input, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    def take(self):
        taken = PyBytes_FromStringAndSize(<const char *> self._output.data, self._released_bytes)
        _drop_front(&self._output, self._released_bytes)
        self._released_bytes = 0
        return taken

    def advance(self, int64_t limit):
        self._advancing = True
        try:
            return self._advance(limit)
        finally:
            self._advancing = False

    cdef bint _advance(self, int64_t limit) except -1:
        cdef Span rest
        cdef int outcome
        while self._parsed_at < self._input.used_bytes:
            if self.offset >= limit:
                return False
            rest = span_of(self._input.data + self._parsed_at, self._input.used_bytes - self._parsed_at)
            outcome = parser_step(&self._parser, rest, &self._engine.limits)
            if outcome == PARSE_MORE:
                break
            if outcome == PARSE_BROKEN:
                raise CannotFollow(f"its stream is damaged, or exceeds proto-max-bulk-len, after offset {self.offset}")
            rest.len_bytes = self._parser.at_bytes
            if self._parser.argc == 2 and span_is(self._parser.argv[0], "PING") and is_note(self._parser.argv[1]):
                self._note_bytes = rest.len_bytes
            else:
                if self._parser.argc > 0:
                    self._command(self._parser.argv, <int> self._parser.argc, rest)
                self._note_bytes = 0
            self._parsed_at += rest.len_bytes
            parser_restart(&self._parser)
            if not self._in_transaction and self._note_bytes == 0:
                self._release()
        return True

    cdef int _release(self) except -1:
        if self._multi_written:
            buf_append(&self._output, b"*1\r\n$4\r\nEXEC\r\n", 14)
            self._multi_written = False
        self.offset += self._parsed_at - self._unit_at
        self.database = self._selected
        self._unit_at = self._parsed_at
        self._released_bytes = self._output.used_bytes
        return 0

    cdef int _command(self, const Span *words, int count, Span raw) except -1:
        cdef void *found = self._engine.registry.find(words[0])
        cdef Command command
        if found == NULL:
            return self._in_python(words, count)
        command = <Command> <PyObject *> found
        if command.flags & FLAG_PUBSUB:
            return 0
        if self.leaves_keys and (command.name in ("restore", "copy") or command.name.startswith("bf.")):
            return self._in_python(words, count)
        if self._translation is not None and (span_is(words[0], "MOVE") or span_is(words[0], "COPY")):
            return self._in_python(words, count)
        if 0 < command.first_key < count and command.flags & (FLAG_WRITE | FLAG_MOVABLEKEYS) == FLAG_WRITE:
            return self._keyed(command, words, count, raw)
        if count == 3 and span_is(words[0], "TOUCH"):  # a key's tag metadata (data/tag_metadata.pyx)
            return self._copy(words, count, raw) if self._takes(self._slot_of(words[1])) else 0
        if span_is(words[0], "MULTI"):
            self._in_transaction = True
        elif span_is(words[0], "EXEC"):
            self._in_transaction = False
        elif span_is(words[0], "SELECT"):
            if count != 2 or not span_to_int64(words[1], &self._selected) or not 0 <= self._selected <= INT32_MAX:
                raise CannotFollow("its stream selects an invalid database")
            self._home = self._homes.get(self._selected, -1)
        else:
            self._in_python(words, count)
        return 0

    cdef inline uint32_t _slot_of(self, Span name) noexcept:
        return slot_of_span(name) if self._home < 0 else <uint32_t> self._home

    # The database in which the source's clients see this key.
    cdef inline int _number_of(self, Span name) except -1:
        return <int> self._selected if self._translation is None else self._translation.read(<int> self._selected, &name)

    cdef inline bint _takes(self, uint32_t slot) noexcept:
        return self._selected < self._hidden_from and (self._chosen[slot >> 3] >> (slot & 7)) & 1

    cdef int _keyed(self, Command command, const Span *words, int count, Span raw) except -1:
        cdef KeyPositions keys
        cdef uint32_t slot = self._slot_of(words[command.first_key])
        cdef int number = self._number_of(words[command.first_key])
        find_keys(command, words, count, &keys)
        cdef int index = keys.first + keys.step
        while index <= keys.last and self._slot_of(words[index]) == slot and self._number_of(words[index]) == number:
            index += keys.step
        if index > keys.last:
            return self._copy(words, count, raw) if self._takes(slot) else 0
        rule = command.spec.proxy
        if rule == "split_sum":
            return self._split(words[0], words, count, 1)
        # MSETNX is only sent if it succeeded.
        if keys.first == 1 and count % 2 == 1 and (rule == "split_pairs" or span_is(words[0], "MSETNX")):
            return self._split(span_of(b"SET", 3), words, count, 2)
        return self._in_python(words, count)

    cdef int _split(self, Span name, const Span *words, int count, int step) except -1:
        cdef Span part[3]
        cdef int index = 1
        while index < count:
            if self._takes(self._slot_of(words[index])):
                part[0], part[1], part[2] = name, words[index], words[index + step - 1]
                self._write(part, 1 + step, <int> self._selected, True, span_of(NULL, 0))
            index += step
        return 0

    # Passes on a command whose keys are all in one database, with its note.
    cdef int _copy(self, const Span *words, int count, Span raw) except -1:
        if self._translation is not None and (self._translation.source_whole or self._selected in self._translation.target_whole):
            return self._write(words, count, <int> self._selected, False, span_of(raw.at - self._note_bytes, self._note_bytes))
        self._open(False, self._selected)
        return buf_append(&self._output, raw.at - self._note_bytes, raw.len_bytes + self._note_bytes)

    cdef int _in_python(self, const Span *words, int count) except -1:
        cdef int index
        cdef bytes word
        cdef Span span
        cdef list commands = self._rewrite([span_bytes(words[index]) for index in range(count)], self._selected)
        for database, command in commands:
            self._words.used_bytes = 0
            for word in command:
                span = span_of(PyBytes_AS_STRING(word), PyBytes_GET_SIZE(word))
                buf_append(&self._words, &span, sizeof(Span))
            self._write(<Span *> self._words.data, <int> len(command), min(database, INT32_MAX), len(commands) > 1, span_of(NULL, 0))
        return 0

    # Writes a command of this database of the source, with our names for its keys.
    cdef int _write(self, const Span *words, int count, int database, bint several, Span note) except -1:
        cdef int key_count = 0 if self._translation is None else self._find_keys(words, count)
        cdef const int *keys = <const int *> self._finder.places.data
        cdef int ours = self._translate(database, words[keys[0]]) if key_count else database
        cdef int index, done = 0
        self._open(several, ours)
        buf_append(&self._output, note.at, note.len_bytes)
        resp_prefixed(&self._output, c'*', count)
        for index in range(count):
            if done == key_count or keys[done] != index:
                resp_bulk(&self._output, words[index])
                continue
            if self._translate(database, words[index]) != ours:
                raise CannotFollow("it ran a command on keys of several databases, which takes a full sync")
            resp_bulk(&self._output, span_of(self._name.data, self._name.used_bytes))
            while done < key_count and keys[done] == index:
                done += 1
        return 0

    # Lists the positions of the keys in `_finder.places`, in ascending order, and returns their number.
    cdef int _find_keys(self, const Span *words, int count) except -1:
        cdef void *found = self._engine.registry.find(words[0])
        cdef Command command = None if found == NULL else <Command> <PyObject *> found
        if command is not None and command.children is not None and count > 1:
            command = command.children.get(span_bytes(words[1]).lower())
        self._finder.places.used_bytes = 0
        if command is not None:  # the last word of TOUCH is tag metadata
            self._finder._place(command, <Span *> words, min(count, 2) if span_is(words[0], "TOUCH") else count)
        cdef int key_count = <int> (self._finder.places.used_bytes // sizeof(int))
        if key_count > 1:
            qsort(self._finder.places.data, key_count, sizeof(int), _compare_positions)
        return key_count

    # Puts our stored name of a source's key into `_name`, and returns our node database.
    cdef int _translate(self, int database, Span name) except -1:
        cdef Py_ssize_t source_bytes = name.len_bytes
        cdef int number = self._translation.read(database, &name)
        self._name.used_bytes = 0
        database = self._translation.store(number, name, &self._name)
        if self._name.used_bytes != source_bytes:
            if self._names_must_stay:
                raise CannotFollow(self._engine.database_layout.cannot_take(number))
            self.has_renamed = True
        return database

    # Writes the SELECT and MULTI that the next command needs.
    cdef int _open(self, bint several, int64_t database) except -1:
        cdef uint8_t digits[24]
        if database != self._output_database:
            if database >= self._engine.keyspace.shown_count:
                raise CannotFollow(f"it writes to database {database}, which does not exist here")
            buf_append(&self._output, b"*2\r\n$6\r\nSELECT\r\n", 16)
            resp_bulk(&self._output, span_of(digits, int64_to_bytes(database, digits)))
            self._output_database = database
        if (several or self._in_transaction) and not self._multi_written:
            buf_append(&self._output, b"*1\r\n$5\r\nMULTI\r\n", 15)
            self._multi_written = True
        return 0


cdef class _Followed(Applied):
    """Replicates a command after it succeeded, so that our replicas and our log never get one that they would refuse.

    Transactions arrive whole and need no queue: MULTI and EXEC only go to the replicas.
    """

    cdef bint _has_redisjson
    cdef bint _in_transaction
    cdef Buf _note_text  # owned

    def __dealloc__(self):
        buf_free(&self._note_text)

    cdef bint collects(self, Call call) noexcept:
        return call.argc == 2 and self.is_note(call)

    cdef int collect(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        self.noted = True
        self._note_text.used_bytes = 0
        return buf_append(&self._note_text, call.argv[1].at, call.argv[1].len_bytes)

    cdef int pass_on(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        return 0

    cdef int call(self, Call call, Command command) except -1:
        cdef Effects effects = call.engine.effects
        cdef bint noted = self.noted
        cdef int index
        if call.argc == 1 and span_is(call.argv[0], "EXEC"):
            return self._end_transaction(call)
        if self._has_redisjson and command.name.startswith("json."):
            return self._translate(call, command)
        if call.argc == 1 and span_is(call.argv[0], "MULTI"):
            self._in_transaction = True
        else:
            Applied.call(self, call, command)
        if call.closing and command.name == "function|delete":  # each shard of the source sends it
            call.closing = False
            self.failure = ""
            return 0
        if call.closing:
            return self._end_transaction(call)
        if not effects.active or span_is(call.argv[0], "SELECT"):
            return 0
        if noted:
            effects.begin(call.database, 2)
            effects.arg_word("PING")
            effects.arg(span_of(self._note_text.data, self._note_text.used_bytes))
        effects.begin(call.database, call.argc)
        for index in range(call.argc):
            effects.arg(call.argv[index])
        return 0

    # Our copies would read this command otherwise. It writes its own effects instead, which may be several (json/effects.pyx).
    cdef int _translate(self, Call call, Command command) except -1:
        cdef bint is_alone = not self._in_transaction
        if is_alone and call.engine.effects.active:
            self._in_transaction = True
            call.engine.effects.begin(call.database, 1)
            call.engine.effects.arg_word("MULTI")

        Applied.call(self, call, command)
        return self._end_transaction(call) if is_alone else 0

    cdef int _end_transaction(self, Call call) except -1:
        if self._in_transaction and call.engine.effects.active:
            call.engine.effects.begin(call.database, 1)
            call.engine.effects.arg_word("EXEC")
        self._in_transaction = False
        return 0

    cdef int refused(self, Call call, str name, bytes text) except -1:
        if name != "function|delete":
            self._end_transaction(call)
        return Applied.refused(self, call, name, text)

    cdef int broke(self, Call call, object error) except -1:
        if call.engine.effects.active:  # a part of the command may have happened, and the replicas cannot know which
            call.engine.effects.end_history()
        return Applied.broke(self, call, error)


def applying_session(Engine engine not None, *, int64_t redisjson_version=0):
    cdef Session session = Session(engine, address="followed source")
    cdef _Followed followed = _Followed(0)
    followed._has_redisjson = redisjson_version > 0
    session.applied = followed
    session.notes = {REDISJSON_NOTE: True} if followed._has_redisjson else None
    if 0 < redisjson_version < DEEP_PATHS_VERSION:
        session.notes[NO_DEEP_PATHS_NOTE] = True

    make_source(session)
    return session
