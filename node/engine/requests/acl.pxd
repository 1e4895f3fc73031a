# A user's permissions, in the form that the check before each command reads.
from libc.stdint cimport int64_t, uint64_t

from node.engine.memory.span cimport Span
from node.engine.requests.registry cimport Command

cdef enum:
    PERMITTED = 0
    DENIED_COMMAND = 1
    DENIED_KEY = 2
    DENIED_CHANNEL = 3
    DENIED_DATABASE = 5  # 4 is a failed login in ACL LOG

cdef struct KeyPattern:
    Span glob  # borrowed from Selector.keys
    int access  # KEY_READ, KEY_WRITE

# What a user's clients have done in this process (metering.pxd).
cdef struct UserCounters:
    int64_t requests
    int64_t errors
    int64_t input_bytes
    int64_t output_bytes
    int64_t hits
    int64_t misses
    uint64_t ticks
    int64_t waits


cdef class Selector:
    cdef readonly bint all_commands
    cdef readonly bint all_keys
    cdef readonly bint all_channels
    cdef readonly bint all_databases
    cdef readonly bint reads_all_keys
    cdef readonly bytes commands  # a bit for each Command.number
    cdef readonly dict first_words  # Command.number -> the first arguments with which it is allowed, lower case
    cdef readonly tuple keys
    cdef readonly tuple channels
    cdef readonly bytes databases  # one bit per database
    cdef readonly bint guards_prefixes  # database 0 holds prefix databases, and not all databases are allowed
    cdef int _database_count
    cdef KeyPattern *_patterns
    cdef int _pattern_count

    cdef int denies(self, Command command, Span *argv, int argc, int database, int *where) except -1
    cdef bint _lacks_database(self, Command command, Span *argv, int argc, int database, int *where) except -1
    cdef bint _lacks_named(self, Span word, bint *names_first) noexcept
    cdef bint _has_database(self, int database) noexcept
    cdef bint _has_command(self, Command command, Span *argv, int argc) except -1
    cdef bint _has_key(self, Span key, int access) noexcept
    cdef bint _has_channel(self, Span channel, bint literal) except -1


cdef class User:
    cdef readonly bytes name
    cdef readonly bint limited  # the user has at least one restriction
    cdef readonly tuple selectors
    cdef public bint open  # enabled and accepts any password, like `default` until a password is set
    cdef UserCounters counters
    cdef object rate_limit  # its RateLimit (rate_limits.pyx); None: it has none

    # Returns PERMITTED or a DENIED_* reason, and sets `where` to the offending argument. `database` is the selected database.
    cdef int denies(self, Command command, Span *argv, int argc, int database, int *where) except -1
