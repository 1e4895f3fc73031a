# Every command by name: a small open-addressed table over lower-case names.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.span cimport Span

cdef enum:
    FLAG_WRITE = 1
    FLAG_READONLY = 2
    FLAG_DENYOOM = 4
    FLAG_ADMIN = 8
    FLAG_PUBSUB = 16
    FLAG_NOSCRIPT = 32
    FLAG_BLOCKING = 64
    FLAG_LOADING = 128
    FLAG_STALE = 256
    FLAG_FAST = 512
    FLAG_NO_AUTH = 1024
    FLAG_MOVABLEKEYS = 2048
    FLAG_ASKING = 4096
    FLAG_NO_MULTI = 8192
    FLAG_ALLOW_BUSY = 16384
    FLAG_MAY_REPLICATE = 32768
    FLAG_SPREADS = 65536
    FLAG_WHILE_HALTED = 131072
    FLAG_STOPPABLE = 262144
    FLAG_HASHES = 524288  # it keeps only hashes of its arguments
    FLAG_REPLACES = 1048576  # what it stores may take the place of what its keys hold
    FLAG_PUSHES = 2097152  # it adds elements to a list
    # node/command_facts.py explains these.
    FLAG_KEY_ONLY = 4194304
    FLAG_KEY_PATTERNS = 8388608
    FLAG_WHOLE_DATABASE = 16777216
    FLAG_NEEDS_ROUTER = 33554432  # `changes_connection` or `acts_on_router`
    FLAG_NOT_QUEUED = 67108864
    FLAG_WHILE_SUBSCRIBED = 134217728
    FLAG_WHILE_PAUSED = 268435456
    FLAG_WHILE_FAILING_OVER = 536870912

# A command's durations are counted in histogram classes, eight per doubling of ticks, so the error is at most an eighth. For t >=
# 8 and s = log2(t) - 3, the class is 8 * (s + 1) plus the three bits below t's highest bit. For t < 8, the class is t.
cdef enum:
    TIMING_SHIFT_MAX = 45  # 2^48 ticks are about a day; longer calls go into the last class
    TIMING_CLASSES = (TIMING_SHIFT_MAX + 2) * 8

# Whether a write without FLAG_DENYOOM can add lasting memory all the same (room.pyx).
cdef enum Growth:
    GROWS_HARDLY = 0
    GROWS_INTO_INDEX = 1  # it renames or moves a key
    GROWS = 2

# How a command accesses a key, for ACL key permissions.
cdef enum:
    KEY_READ = 1
    KEY_WRITE = 2

# Which arguments of a command are channels.
cdef enum:
    CHANNELS_NONE = 0
    CHANNELS_ONE = 1  # its first argument
    CHANNELS_MANY = 2  # all arguments
    CHANNELS_PATTERNS = 3

# Which databases a command uses.
cdef enum:
    DATABASES_NONE = 0
    DATABASES_SELECTED = 1
    DATABASES_UNPREFIXED = 2  # the selected one as a whole, also on a connection with a prefix
    DATABASES_ALL = 3
    DATABASES_SELECT = 4  # the database in its first argument
    DATABASES_SWAP = 5  # the databases in its first two arguments
    DATABASES_MOVE = 6  # the selected one, and the database in its second argument
    DATABASES_COPY = 7  # the selected one, and the database after each DB option

cdef struct KeyRun:
    int begin
    int last  # negative: counted from the end, -1 is the last argument
    int step
    int access  # KEY_*


cdef class Command:
    cdef readonly str name  # "get"; for a subcommand "config|get"
    cdef bytes word  # the last part, lower case: what a client sends
    cdef void *compiled  # a command_fn, or NULL
    cdef public object handler  # a Python handler, or None
    cdef readonly int arity
    cdef uint32_t flags
    cdef Growth growth
    cdef readonly int first_key
    cdef readonly int last_key
    cdef readonly int key_step
    cdef readonly object get_keys  # callable(args) -> indices, for FLAG_MOVABLEKEYS
    cdef readonly object spec  # the Python CommandSpec it was made from
    cdef readonly int number  # identifies the name in all registries of the process
    cdef KeyRun *key_runs  # owned; the key positions, if they are the same in every call
    cdef int key_run_count
    cdef bint keys_vary  # key positions or access depend on the arguments: call spec.accesses(words)
    cdef int channels  # CHANNELS_*
    cdef readonly int databases  # DATABASES_*
    cdef readonly dict children  # word -> Command; None if there are no subcommands
    cdef readonly int64_t calls
    cdef readonly int64_t rejected
    cdef readonly int64_t failed
    cdef bint brief  # compiled and of constant cost: may be timed together with its neighbours
    cdef readonly uint64_t ticks  # total time in calls; 0 if the engine has no tick source
    cdef uint64_t *timings  # owned; calls by timing class; allocated at the first timed call

    cdef int begin_timings(self) except -1
    cdef int _place_keys(self) except -1


cdef extern from *:
    """
    #define highest_bit(value) (63 - __builtin_clzll(value))
    """
    int highest_bit(unsigned long long value) noexcept nogil


cdef inline int timing_class(uint64_t ticks) noexcept nogil:
    cdef int shift
    if ticks < 8:
        return <int> ticks
    shift = highest_bit(ticks) - 3
    if shift > TIMING_SHIFT_MAX:
        return TIMING_CLASSES - 1
    return ((shift + 1) << 3) + <int> ((ticks >> shift) & 7)


# A cell of the name table. `word` is borrowed from the command.
cdef struct Cell:
    void *command  # borrowed; NULL: the cell is empty
    const uint8_t *word
    Py_ssize_t len_bytes


cdef class Registry:
    cdef public object scripts  # the scripts and functions that clients loaded (scripts.pyx); None until first used
    cdef dict _by_word  # owns the commands
    cdef dict _compiled  # word -> address of a command_fn
    cdef Cell *_cells  # open addressing
    cdef uint32_t _cell_count  # a power of two

    cdef int add_compiled(self, bytes word, void *compiled) except -1
    cdef void *find(self, Span word) noexcept  # the Command, borrowed; NULL when unknown


# Detection of HTTP requests, and the errors for unknown commands.
cdef bint is_http(Span word) noexcept
cdef bytes unknown_command(const Span *argv, int argc)
cdef bytes unknown_subcommand(Command command, const Span *argv)
