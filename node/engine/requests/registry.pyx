"""Commands by name.

The registry joins Python specs (node.command_table) with compiled functions. A compiled module first registers its functions by
name. Then `add` joins each spec with the function of that name, or with the spec's own Python handler. A spec with an
`engine_module` gets its function later, from `load`.
"""

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint32_t, uint64_t, uintptr_t
from libc.stdlib cimport calloc, free

from node.engine.memory.span cimport Span, span_bytes, span_is

from importlib import import_module

cdef dict _FLAGS = {
    "write": FLAG_WRITE,
    "readonly": FLAG_READONLY,
    "denyoom": FLAG_DENYOOM,
    "admin": FLAG_ADMIN,
    "pubsub": FLAG_PUBSUB,
    "noscript": FLAG_NOSCRIPT,
    "blocking": FLAG_BLOCKING,
    "loading": FLAG_LOADING,
    "stale": FLAG_STALE,
    "fast": FLAG_FAST,
    "no_auth": FLAG_NO_AUTH,
    "movablekeys": FLAG_MOVABLEKEYS,
    "asking": FLAG_ASKING,
    "no_multi": FLAG_NO_MULTI,
    "allow_busy": FLAG_ALLOW_BUSY,
    "may_replicate": FLAG_MAY_REPLICATE,
}

cdef dict _INTERNAL_FLAGS = {
    "may_replicate": FLAG_MAY_REPLICATE,
    "cluster_wide": FLAG_SPREADS,
    "stoppable": FLAG_STOPPABLE,
    "key_only": FLAG_KEY_ONLY,
    "key_patterns": FLAG_KEY_PATTERNS,
    "whole_database": FLAG_WHOLE_DATABASE,
    "changes_connection": FLAG_NEEDS_ROUTER,
    "acts_on_router": FLAG_NEEDS_ROUTER,
    "not_queued": FLAG_NOT_QUEUED,
    "while_halted": FLAG_WHILE_HALTED,
    "while_subscribed": FLAG_WHILE_SUBSCRIBED,
    "while_paused": FLAG_WHILE_PAUSED,
    "while_failing_over": FLAG_WHILE_FAILING_OVER,
}

# Flags that other parts read from the spec (COMMAND's reply, the monitor, the slow log) and dispatch ignores.
cdef frozenset _INFORMATIVE = frozenset(
    ("skip_monitor", "skip_slowlog", "no_async_loading", "no_mandatory_keys", "sort_for_script", "random")
)

cdef Py_ssize_t LONGEST_WORD = 64

cdef dict _NUMBERS = {}  # name -> Command.number; ACL permissions are stored by number (acl.pyx)

cdef dict _CHANNELS = {"one_channel": CHANNELS_ONE, "channels": CHANNELS_MANY, "channel_patterns": CHANNELS_PATTERNS}

cdef dict _DATABASES = {
    "selected_database": DATABASES_SELECTED,
    "unprefixed_database": DATABASES_UNPREFIXED,
    "all_databases": DATABASES_ALL,
    "selects_database": DATABASES_SELECT,
    "swaps_databases": DATABASES_SWAP,
    "moves_to_database": DATABASES_MOVE,
    "copies_to_database": DATABASES_COPY,
}


# A full node needs these to get rid of data: the TTLs of keys, and what the workers of queues do.
_KEY_EXPIRY = frozenset({"expire", "pexpire", "expireat", "pexpireat", "persist", "getex"})
_QUEUE_GROUPS = frozenset({"list", "set", "sorted-set", "stream"})


# A write counts as growing unless it is known not to, so a new command is limited without a word in its row.
cdef Growth _growth_of(object spec) except *:
    if not spec.key_specs or spec.name in _KEY_EXPIRY or spec.group in _QUEUE_GROUPS:
        return GROWS_HARDLY
    if spec.name in ("rename", "renamenx", "move"):
        return GROWS_INTO_INDEX
    return GROWS_HARDLY if "delete" in spec.key_specs[0].access else GROWS


cdef class Command:
    def __init__(self, object spec, dict compiled, str parent="", Command inherit=None):
        self.spec = spec
        self.name = spec.name.lower()
        own_parent, _, own = self.name.rpartition("|")
        if own_parent != parent:
            raise ValueError(f"command {self.name} stands under {parent or 'no command'!r}")
        self.word = own.encode("ascii")
        self.compiled = NULL
        self.handler = spec.handler
        # A spec's handler overrides a compiled function of the same name. A router uses this to refuse commands that a node executes.
        address = compiled.get(self.name.encode("ascii")) if spec.handler is None else None
        if address is not None:
            self.compiled = <void *> <uintptr_t> address
        elif self.handler is None and inherit is not None:
            self.compiled = inherit.compiled
            self.handler = inherit.handler
        self.arity = spec.arity
        self.flags = 0
        for flag in sorted(spec.flags):
            if flag in _FLAGS:
                self.flags |= <uint32_t> _FLAGS[flag]
            elif flag not in _INFORMATIVE:
                raise ValueError(f"command {self.name}: unknown flag {flag!r}")
        for flag in spec.internal_flags:
            self.flags |= <uint32_t> _INTERNAL_FLAGS.get(flag, 0)
        if not self.flags & FLAG_WRITE:
            self.flags |= FLAG_STOPPABLE
        if spec.key_specs and "delete" in spec.key_specs[0].access:  # LMOVE adds nothing, and workers need it to empty a full queue
            self.flags &= ~<uint32_t> FLAG_DENYOOM
        if self.flags & FLAG_DENYOOM:
            if spec.group in ("hyperloglog", "bloom"):
                self.flags |= FLAG_HASHES
            if any(["update" in run.access for run in spec.key_specs]):
                self.flags |= FLAG_REPLACES
            elif spec.group == "list":
                self.flags |= FLAG_PUSHES
        elif self.flags & FLAG_WRITE:
            self.growth = _growth_of(spec)
        self.first_key = spec.first_key
        self.last_key = spec.last_key
        self.key_step = spec.key_step
        if self.first_key > 0 and self.key_step <= 0:
            raise ValueError(f"command {self.name}: key_step must be positive where there are keys")
        self.get_keys = spec.get_keys
        if self.first_key == 0 and len(spec.key_specs) == 1 and spec.key_specs[0].counted and spec.key_specs[0].step == 1:
            # The keys follow their count. A negative key_step gives the count's position, so routing needs no Python.
            self.key_step = -spec.key_specs[0].begin
        self.number = _NUMBERS.setdefault(self.name, len(_NUMBERS))
        self.channels = CHANNELS_NONE
        self.databases = DATABASES_NONE
        if not self.flags & FLAG_PUBSUB and (
            spec.first_key or spec.get_keys is not None or spec.categories & {"keyspace", "read", "write"}
        ):
            self.databases = DATABASES_SELECTED
        for flag in spec.internal_flags:
            self.databases = _DATABASES.get(flag, self.databases)
            self.channels = _CHANNELS.get(flag, self.channels)
        self._place_keys()
        # PUBLISH has the `fast` flag, but its cost grows with the number of subscribers.
        self.brief = self.is_compiled and (self.flags & (FLAG_FAST | FLAG_PUBSUB) == FLAG_FAST or self.name == "set")
        self.children = None
        if spec.subcommands:
            self.children = {}
            for child in spec.subcommands:
                made = Command(child, compiled, self.name, self)
                self.children[made.word] = made
        elif not self.is_compiled and self.handler is None:
            raise ValueError(f"command {self.name}: neither a compiled function nor a handler answers it")

    @property
    def uses_selected_database(self):
        return self.databases in (DATABASES_SELECTED, DATABASES_UNPREFIXED, DATABASES_MOVE, DATABASES_COPY)

    def __dealloc__(self):
        free(self.timings)
        free(self.key_runs)

    cdef int _place_keys(self) except -1:
        cdef int index
        runs = [run for run in self.spec.key_specs if run.access != "not_key"]
        self.keys_vary = any(run.moves or "variable_flags" in run.access for run in runs) or (
            not self.spec.key_specs and (self.first_key != 0 or self.get_keys is not None)
        )
        if self.keys_vary or not runs:
            return 0
        self.key_runs = <KeyRun *> calloc(len(runs), sizeof(KeyRun))
        if self.key_runs == NULL:
            raise MemoryError("no memory for the command table")
        for index, run in enumerate(runs):
            last = run.last if run.last < 0 else run.begin + run.last
            self.key_runs[index] = KeyRun(run.begin, last, run.step, run.touches)
        self.key_run_count = len(runs)
        return 0

    cdef int begin_timings(self) except -1:
        self.timings = <uint64_t *> calloc(TIMING_CLASSES, sizeof(uint64_t))
        if self.timings == NULL:
            raise MemoryError("no memory to count a command's timings")
        return 0

    def latencies(self):
        """Timed calls by duration: pairs of (exclusive upper bound in ticks, calls), shortest first."""
        cdef int index
        cdef uint64_t bound
        found = []
        if self.timings != NULL:
            for index in range(TIMING_CLASSES):
                if self.timings[index]:
                    if index < 8:
                        bound = index + 1
                    else:
                        bound = (<uint64_t> (8 + (index & 7) + 1)) << ((index >> 3) - 1)
                    found.append((bound, self.timings[index]))
        return found

    @property
    def is_compiled(self):
        return self.compiled != NULL or (self.handler is None and bool(self.spec.engine_module))

    def reset_statistics(self):
        self.calls = 0
        self.rejected = 0
        self.failed = 0
        self.ticks = 0
        free(self.timings)
        self.timings = NULL
        if self.children is not None:
            for child in self.children.values():
                child.reset_statistics()


cdef inline uint32_t _spread(const uint8_t *at, Py_ssize_t len_bytes) noexcept:
    # FNV-1a over the lower-cased word; names are short and chosen by us, so strength does not matter.
    cdef uint32_t value = 2166136261U
    cdef Py_ssize_t index
    for index in range(len_bytes):
        value = (value ^ (at[index] | 32)) * 16777619U
    return value ^ (value >> 15)


cdef int _insert(Cell *cells, uint32_t count, Command command) except -1:
    cdef const uint8_t *word = <const uint8_t *> <const char *> command.word
    cdef uint32_t index = _spread(word, len(command.word)) & (count - 1)
    while cells[index].command != NULL:
        index = (index + 1) & (count - 1)
    cells[index] = Cell(<void *> <PyObject *> command, word, len(command.word))
    return 0


cdef inline bint _same_word(const uint8_t *sent, const uint8_t *lower, Py_ssize_t len_bytes) noexcept:
    cdef Py_ssize_t index
    cdef uint8_t byte
    for index in range(len_bytes):
        byte = sent[index]
        if 65 <= byte <= 90:
            byte |= 32
        if byte != lower[index]:
            return False
    return True


cdef inline bint _was_used(Command command) noexcept:
    return command.calls != 0 or command.rejected != 0 or command.failed != 0 or command.ticks != 0 or command.timings != NULL


cdef class Registry:
    def __cinit__(self):
        self._by_word = {}
        self._compiled = {}
        self._cells = NULL
        self._cell_count = 0

    def __dealloc__(self):
        free(self._cells)

    cdef int add_compiled(self, bytes word, void *compiled) except -1:
        if word in self._compiled:
            raise ValueError(f"two compiled functions answer {word!r}")
        self._compiled[word] = <uintptr_t> compiled
        return 0

    def add(self, spec):
        """Joins a spec with its compiled function or handler.

        Raises:
            ValueError: the name is taken, a flag is unknown, or the command has no implementation. Each is a bug.
        """
        made = Command(spec, self._compiled)
        if made.word in self._by_word:
            raise ValueError(f"two specs for the command {made.name}")
        if len(made.word) > LONGEST_WORD:
            raise ValueError(f"command {made.name}: the name is too long")
        self._by_word[made.word] = made
        if self._cell_count < 4 * len(self._by_word):
            self._rebuild()
        else:
            _insert(self._cells, self._cell_count, made)

    def load(self, str engine_module):
        """Imports a module of commands and joins its functions with the specs that name it.

        Raises:
            KeyError: the module lacks the function of such a spec, which is a bug.
        """
        cdef Registry functions = Registry()
        cdef Command parent, command
        import_module(engine_module).install(functions)
        for parent in self._by_word.values():
            for command in (parent,) if parent.children is None else parent.children.values():
                if command.handler is None and command.spec.engine_module == engine_module:
                    command.compiled = <void *> <uintptr_t> functions._compiled[command.name.encode("ascii")]

    def _rebuild(self):
        cdef uint32_t count = 64
        cdef Cell *cells
        cdef Command command
        while count < 4 * <uint32_t> len(self._by_word):
            count *= 2
        cells = <Cell *> calloc(count, sizeof(Cell))
        if cells == NULL:
            raise MemoryError("no memory for the command table")
        for command in self._by_word.values():
            _insert(cells, count, command)
        free(self._cells)
        self._cells = cells
        self._cell_count = count

    cdef void *find(self, Span word) noexcept:
        cdef uint32_t index
        cdef Cell *cell
        if self._cell_count == 0 or word.len_bytes == 0 or word.len_bytes > LONGEST_WORD:
            return NULL
        index = _spread(word.at, word.len_bytes) & (self._cell_count - 1)
        while True:
            cell = &self._cells[index]
            if cell.command == NULL or (
                cell.len_bytes == word.len_bytes and _same_word(word.at, cell.word, word.len_bytes)
            ):
                return cell.command
            index = (index + 1) & (self._cell_count - 1)

    def get(self, name):
        """The Command of a name such as "get" or "config|get"; None when there is none."""
        parent, _, child = name.lower().partition("|")
        command = self._by_word.get(parent.encode("utf-8", "surrogateescape"))
        if command is None or not child:
            return command
        if command.children is None:
            return None
        return command.children.get(child.encode("utf-8", "surrogateescape"))

    def commands(self):
        """All top-level commands, in the order they were added."""
        return list(self._by_word.values())

    def used(self):
        """The commands and subcommands that were called or rejected since their statistics began, in order."""
        cdef Command parent, child
        found = []
        for parent in self._by_word.values():
            if _was_used(parent):
                found.append(parent)
            if parent.children is not None:
                for child in parent.children.values():
                    if _was_used(child):
                        found.append(child)
        return found

    def __len__(self):
        return len(self._by_word)


cdef bint is_http(Span word) noexcept:
    """Whether this word comes from an HTTP request. A web page can make a browser send a request to any port, and the body would
    be read as commands. Every such request contains one of these words before its body."""
    return span_is(word, "POST") or span_is(word, "HOST:")


cdef bytes unknown_command(const Span *argv, int argc):
    cdef int index
    name = span_bytes(argv[0])[:128]
    shown = b""
    for index in range(1, argc):
        if len(shown) >= 128:
            break
        shown += b"'%b' " % span_bytes(argv[index])[: 128 - len(shown)]
    return b"ERR unknown command '%b', with args beginning with: %b" % (name, shown)


cdef bytes unknown_subcommand(Command command, const Span *argv):
    shown = span_bytes(argv[1])[:128]
    return b"ERR unknown subcommand '%b'. Try %b HELP." % (shown, command.name.upper().encode("ascii"))
