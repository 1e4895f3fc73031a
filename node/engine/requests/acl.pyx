"""The permission check before each command.

    User ── selectors: any one of them must allow the command, all its keys, channels and databases
               ├── databases     a bit each
               ├── commands      a bit each; some only with certain first arguments
               ├── keys          patterns, each for reading, writing or both
               └── channels      patterns

node/acl/rules.py parses rules such as `+@read ~cache:*` into these objects. For an unrestricted user, the check is one test of `limited`.

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from node.engine.structures.whole_databases cimport named_database
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.glob cimport glob_matches_within
from node.engine.memory.span cimport Span, span_bytes, span_equal, span_is, span_of, span_to_int64
from node.engine.requests.registry cimport (
    CHANNELS_NONE,
    CHANNELS_ONE,
    CHANNELS_PATTERNS,
    DATABASES_ALL,
    DATABASES_COPY,
    DATABASES_MOVE,
    DATABASES_NONE,
    DATABASES_SELECT,
    DATABASES_SELECTED,
    DATABASES_SWAP,
    FLAG_NO_AUTH,
    KEY_READ,
    Command,
    KeyRun,
)

from node.engine.structures.whole_databases import database_of, may_begin_stored_name

# Most patterns are a literal prefix and a star, and need no glob matcher. The pattern's kind is stored in its access bits.
cdef enum:
    EVERY_KEY = 4
    BEGINNING = 8  # a prefix pattern; `glob` holds the text before the star
    WHOLE = 16
    MATCH_STEPS_MAX = 20000000  # for all keys and channels of one command: about 50 ms

# The check runs before a command begins, so it cannot halt. It refuses the command when these steps are used up.
cdef int64_t steps_left = MATCH_STEPS_MAX
cdef int set_number = -1  # the Command.number of SET; -1 until SET is first checked
cdef int set_access = 0


cdef int _learn_set(Command command) except -1:
    """Caches the key access of a plain SET, because that command is so frequent."""
    global set_number, set_access
    if command.name == "set":
        ((_, set_access),) = command.spec.accesses([b"set", b"key", b"value"])
        set_number = command.number
    return 0


cdef KeyPattern _pattern(bytes glob, int access) noexcept:
    cdef Span text = span_of(PyBytes_AS_STRING(glob), PyBytes_GET_SIZE(glob))
    cdef Py_ssize_t index
    for index in range(text.len_bytes):
        if text.at[index] in (42, 63, 91, 92):  # * ? [ and the backslash
            break
    else:
        return KeyPattern(text, access | WHOLE)
    if text.at[index] == 42 and index + 1 == text.len_bytes:
        text.len_bytes = index
        access |= BEGINNING if index > 0 else EVERY_KEY
    return KeyPattern(text, access)


cdef extern from *:
    """
    /* memcmp for a few bytes: to call it takes longer than this does. */
    static inline int same_bytes(const uint8_t *one, const uint8_t *other, size_t len_bytes) {
        if (len_bytes > 16)
            return memcmp(one, other, len_bytes) == 0;
        if (len_bytes >= 8) {  /* the middle may be looked at twice */
            uint64_t a, b, c, d;
            memcpy(&a, one, 8), memcpy(&b, other, 8);
            memcpy(&c, one + len_bytes - 8, 8), memcpy(&d, other + len_bytes - 8, 8);
            return ((a ^ b) | (c ^ d)) == 0;
        }
        if (len_bytes >= 4) {
            uint32_t a, b, c, d;
            memcpy(&a, one, 4), memcpy(&b, other, 4);
            memcpy(&c, one + len_bytes - 4, 4), memcpy(&d, other + len_bytes - 4, 4);
            return ((a ^ b) | (c ^ d)) == 0;
        }
        for (size_t at = 0; at < len_bytes; at++)
            if (one[at] != other[at])
                return 0;
        return 1;
    }
    """
    bint same_bytes(const uint8_t *one, const uint8_t *other, size_t len_bytes) noexcept nogil


cdef inline bint _matches(KeyPattern *pattern, Span key) noexcept:
    cdef Py_ssize_t len_bytes = pattern.glob.len_bytes
    if pattern.access & BEGINNING:
        return key.len_bytes >= len_bytes and same_bytes(key.at, pattern.glob.at, <size_t> len_bytes)
    if pattern.access & WHOLE:
        return key.len_bytes == len_bytes and same_bytes(key.at, pattern.glob.at, <size_t> len_bytes)
    if pattern.access & EVERY_KEY:
        return key.len_bytes > 0
    return _matches_glob(pattern.glob, key)


cdef bint _matches_glob(Span pattern, Span name) noexcept:
    cdef int64_t before = steps_left
    cdef bint matched = steps_left >= 0 and glob_matches_within(pattern, name, &steps_left)
    progress.work_left -= before - steps_left
    return matched


def gave_up():
    """Whether the last check has refused its command because matching took too many steps."""
    return steps_left < 0


cdef inline bint _one_matches(KeyPattern *patterns, int count, Span key, int access) noexcept:
    cdef int index
    global steps_left
    cdef KeyPattern matching
    for index in range(count):
        if patterns[index].access & access == access and _matches(&patterns[index], key):
            if index > 0:  # move it up one place, so that frequently matching patterns come first
                steps_left -= index
                matching = patterns[index]
                patterns[index] = patterns[index - 1]
                patterns[index - 1] = matching
            return True
    return False


# A cached decision for a user and a command. Repeating the check needs at most one key match.
cdef struct Lane:
    void *user  # NULL: the lane is empty
    KeyPattern *patterns  # one of these must match the key in argv[1]
    int pattern_count
    void *command  # rows with one name share their number, but not their key positions: memcached's `get` is not GET
    int number  # Command.number, in case a later row has the same address
    int database  # only while this one is selected; ANY_DATABASE
    int argc  # the lane applies only to this argument count; 0: to any
    int access  # the access to the key; NO_KEY: the command has no key, or all keys are allowed

cdef enum:
    LANES = 512
    NO_KEY = -1
    ANY_DATABASE = -1

cdef Lane lanes[LANES]


# The lanes are a direct-mapped cache: colliding users or commands replace each other.
cdef inline Lane *_lane_of(void *user, int number) noexcept:
    return &lanes[(<size_t> number ^ (<size_t> user >> 4)) & (LANES - 1)]


cdef class Selector:
    def __init__(
        self, *, commands=None, dict first_words=None, keys=None, channels=None, databases=None, int database_count=0,
        bint prefix_databases=False,
    ):
        """
        Args:
            commands: bit `n` of byte `n // 8` allows the command of that number; None: every command, later ones too.
            first_words: by command number, the first arguments with which an otherwise forbidden command is allowed.
            keys: pairs of a pattern and the allowed access (1 read, 2 write, 3 both); None: all keys.
            channels: patterns; None: all channels.
            databases: their numbers; None: all databases.
            database_count: how many there are. A command that names another gives its own error.
            prefix_databases: database 0 also holds the keys of whole databases, as in a cluster.
        """
        cdef int index
        cdef bytes glob
        self.all_commands = commands is None
        self.all_keys = keys is None
        self.all_channels = channels is None
        self.all_databases = databases is None
        self.guards_prefixes = prefix_databases and databases is not None
        self._database_count = database_count
        bits = sum(1 << number for number in set(databases or ()) if number < database_count)
        self.databases = bits.to_bytes((bits.bit_length() + 7) // 8, "little")
        self.commands = b"" if commands is None else bytes(commands)
        self.first_words = {} if first_words is None else first_words
        self.keys = () if keys is None else tuple((bytes(glob), int(access)) for glob, access in keys)
        self.channels = () if channels is None else tuple(channels)
        self._patterns = <KeyPattern *> calloc(len(self.keys) + 1, sizeof(KeyPattern))
        if self._patterns == NULL:
            raise MemoryError("no memory for a user's key patterns")
        for index, (glob, access) in enumerate(self.keys):
            self._patterns[index] = _pattern(glob, access)
        self._pattern_count = len(self.keys)
        self.reads_all_keys = self.all_keys or any(glob == b"*" and access & KEY_READ for glob, access in self.keys)

    def __dealloc__(self):
        free(self._patterns)

    cdef int denies(self, Command command, Span *argv, int argc, int database, int *where) except -1:
        """Like User.denies, for this selector alone."""
        cdef int index
        cdef int at
        cdef int last
        cdef KeyRun run
        where[0] = 0
        if not self.all_databases and self._lacks_database(command, argv, argc, database, where):
            return DENIED_DATABASE
        if not self.all_commands and not command.flags & FLAG_NO_AUTH and not self._has_command(command, argv, argc):
            return DENIED_COMMAND
        if not self.all_keys:
            for index in range(command.key_run_count):
                run = command.key_runs[index]
                last = min(argc + run.last if run.last < 0 else run.last, argc - 1)
                at = run.begin
                while at <= last:  # Cython would compile range() with a variable step to a Python loop
                    if not self._has_key(argv[at], run.access):
                        where[0] = at
                        return DENIED_KEY
                    at += run.step
            if not command.keys_vary:
                pass
            elif argc == 3 and command.number == set_number:  # SET without options has a fixed access
                if not self._has_key(argv[1], set_access):
                    where[0] = 1
                    return DENIED_KEY
            else:
                if set_number < 0:
                    _learn_set(command)
                for at, access in command.spec.accesses([span_bytes(argv[at]) for at in range(argc)]):
                    if not self._has_key(argv[at], access):
                        where[0] = at
                        return DENIED_KEY
        if command.channels != CHANNELS_NONE and not self.all_channels:
            for at in range(1, 2 if command.channels == CHANNELS_ONE else argc):
                if not self._has_channel(argv[at], command.channels == CHANNELS_PATTERNS):
                    where[0] = at
                    return DENIED_CHANNEL
        return PERMITTED

    cdef bint _lacks_database(self, Command command, Span *argv, int argc, int database, int *where) except -1:
        cdef int use = command.databases
        cdef int at, index, last
        cdef bint uses_first = database == 0
        cdef KeyRun run
        if use == DATABASES_NONE or use == DATABASES_ALL:
            return use == DATABASES_ALL
        if use == DATABASES_SELECT or use == DATABASES_SWAP or use == DATABASES_MOVE:
            for at in range(2 if use == DATABASES_MOVE else 1, min(argc, 3)):
                if self._lacks_named(argv[at], &uses_first):
                    where[0] = at
                    return True
            if use != DATABASES_MOVE:
                return False
        elif use == DATABASES_COPY:
            for at in range(4, argc):
                if span_is(argv[at - 1], "DB") and self._lacks_named(argv[at], &uses_first):
                    return True
        if not self._has_database(database):
            return True
        if not self.guards_prefixes or not uses_first:
            return False
        for index in range(command.key_run_count):
            run = command.key_runs[index]
            last = min(argc + run.last if run.last < 0 else run.last, argc - 1)
            at = run.begin
            while at <= last:
                if _names_foreign_key(self, argv[at]):
                    return True
                at += run.step
        if command.keys_vary:
            for index in range(1, argc):
                if _names_foreign_key(self, argv[index]):  # rare, so Python can check whether it is a key
                    words = [span_bytes(argv[at]) for at in range(argc)]
                    for at, _ in command.spec.accesses(words):
                        if _names_foreign_key(self, argv[at]):
                            return True
                    break
        return False

    cdef bint _lacks_named(self, Span word, bint *names_first) noexcept:
        cdef int64_t number = 0
        if not span_to_int64(word, &number) or not 0 <= number < self._database_count:
            return False
        if number == 0:
            names_first[0] = True
        return not self._has_database(<int> number)

    cdef bint _has_database(self, int database) noexcept:
        cdef const unsigned char *bits = <const unsigned char *> PyBytes_AS_STRING(self.databases)
        return self.all_databases or (
            database >> 3 < PyBytes_GET_SIZE(self.databases) and bits[database >> 3] >> (database & 7) & 1
        )

    def reaches(self, int database, bytes beginning not None):
        """Whether the rules for databases allow every key of `database` whose name starts with `beginning`."""
        if self.guards_prefixes and database == 0 and may_begin_stored_name(beginning) and database_of(beginning) != 0:
            return False
        return self._has_database(database)

    cdef bint _has_command(self, Command command, Span *argv, int argc) except -1:
        cdef int byte = command.number >> 3
        cdef const unsigned char *bits = <const unsigned char *> PyBytes_AS_STRING(self.commands)
        if byte < PyBytes_GET_SIZE(self.commands) and bits[byte] >> (command.number & 7) & 1:
            return True
        if argc < 2 or not self.first_words:
            return False
        return span_bytes(argv[1]).lower() in self.first_words.get(command.number, ())

    cdef bint _has_key(self, Span key, int access) noexcept:
        return steps_left >= 0 and _one_matches(self._patterns, self._pattern_count, key, access)

    cdef bint _has_channel(self, Span channel, bint literal) except -1:
        cdef bytes glob
        cdef Span pattern
        for glob in self.channels:
            pattern = span_of(PyBytes_AS_STRING(glob), PyBytes_GET_SIZE(glob))
            # A subscribed pattern must equal one of the user's, because we cannot decide whether one pattern includes another.
            if span_equal(pattern, channel) if literal else _matches_glob(pattern, channel):
                return True
        return False

    def has_channel(self, bytes channel not None, bint literal):
        """Whether a subscription to a channel, or (`literal`) to a pattern, is allowed."""
        global steps_left
        steps_left = MATCH_STEPS_MAX
        return self.all_channels or self._has_channel(
            span_of(PyBytes_AS_STRING(channel), PyBytes_GET_SIZE(channel)), literal
        )


cdef inline bint _names_foreign_key(Selector selector, Span key) noexcept:
    cdef int database = named_database(key)
    return 0 < database < selector._database_count and not selector._has_database(database)


cdef int _open_lane(User user, Selector selector, Command command, int argc, int database) except -1:
    cdef Lane lane = Lane(
        <void *> user, selector._patterns, selector._pattern_count, <void *> command, command.number, ANY_DATABASE, 0, NO_KEY
    )
    if not selector.all_databases and command.databases != DATABASES_NONE:
        if command.databases != DATABASES_SELECTED or (selector.guards_prefixes and database == 0):
            return 0  # it hangs on its arguments
        lane.database = database
    if not selector.all_commands and not command.flags & FLAG_NO_AUTH and not selector._has_command(command, NULL, 0):
        return 0  # the decision depends on the first argument, so it is not cached
    if command.channels != CHANNELS_NONE and not selector.all_channels:
        return 0
    if not selector.all_keys:
        if command.keys_vary:
            if command.number != set_number or argc != 3:
                return 0
            lane.argc = 3
            lane.access = set_access
        elif command.key_run_count > 0:
            if command.key_run_count > 1 or command.key_runs[0].begin != 1 or command.key_runs[0].last != 1:
                return 0
            lane.access = command.key_runs[0].access
    _lane_of(<void *> user, command.number)[0] = lane
    return 0


cdef class User:
    def __init__(self, bytes name not None, selectors=None, *, bint open=False):
        """Creates a user. The first selector is the root selector. Without `selectors`, everything is allowed."""
        self.name = name
        self.open = open
        self.allow((Selector(),) if selectors is None else selectors)

    def allow(self, selectors):
        """Replaces the user's permissions. This also affects existing connections."""
        memset(lanes, 0, sizeof(lanes))  # clears the cache for all users, which is fine because this is rare
        self.selectors = tuple(selectors)
        self.limited = not any(
            each.all_commands and each.all_keys and each.all_channels and each.all_databases for each in self.selectors
        )

    def reads_by_pattern(self, int database, bytes pattern not None):
        """Whether this user may read every key of `database` that a pattern of SORT ... BY or GET can name."""
        beginning = pattern.partition(b"*")[0]
        return not self.limited or any(each.reads_all_keys and each.reaches(database, beginning) for each in self.selectors)

    cdef int denies(self, Command command, Span *argv, int argc, int database, int *where) except -1:
        cdef Selector selector
        cdef int refusal = DENIED_DATABASE if self.selectors else DENIED_COMMAND
        cdef int found
        cdef int at = 0
        cdef Lane *lane = _lane_of(<void *> self, command.number)
        global steps_left
        steps_left = MATCH_STEPS_MAX
        if (
            lane.user == <void *> self
            and lane.command == <void *> command
            and lane.number == command.number
            and (lane.database == ANY_DATABASE or lane.database == database)
            and (lane.argc == 0 or lane.argc == argc)
            and (
                lane.access == NO_KEY
                or (argc > 1 and _one_matches(lane.patterns, lane.pattern_count, argv[1], lane.access))
            )
        ):
            return PERMITTED
        where[0] = 0
        if not self.limited:
            return PERMITTED
        for selector in self.selectors:
            found = selector.denies(command, argv, argc, database, &at)
            if found == PERMITTED:
                _open_lane(self, selector, command, argc, database)
                return PERMITTED
            # Report the selector that came closest to allowing the command. Databases are checked first.
            if at > where[0] if found == refusal else found % DENIED_DATABASE > refusal % DENIED_DATABASE:
                refusal = found
                where[0] = at
        return refusal

    def check(self, Command command not None, list words not None, int database=0):
        """Like `denies`, for a command that is not being executed.

        Returns:
            (reason, argument): reason is 0 when it is allowed, or 1 command, 2 key, 3 channel, 5 database.
        """
        cdef int where = 0
        cdef int refusal
        cdef bytes word
        cdef Py_ssize_t index
        cdef Span *argv = <Span *> calloc(len(words) + 1, sizeof(Span))
        if argv == NULL:
            raise MemoryError("no memory for the words of a command")
        try:
            for index, word in enumerate(words):
                argv[index] = span_of(PyBytes_AS_STRING(word), PyBytes_GET_SIZE(word))
            refusal = self.denies(command, argv, <int> len(words), database, &where)
        finally:
            free(argv)
        return refusal, words[where]
