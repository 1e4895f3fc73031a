# Parses the `#!` line of scripts and libraries.
cdef enum:
    SCRIPT_NO_WRITES = 1
    SCRIPT_ALLOW_OOM = 2
    SCRIPT_ALLOW_STALE = 4
    SCRIPT_NO_CLUSTER = 8
    SCRIPT_ALLOW_CROSS_SLOT_KEYS = 16
    SCRIPT_PLAIN = 32  # no `#!` line: each command is checked when it runs, as before Redis 7.0
    UNKNOWN_FLAG = 1 << 30

cdef bint is_name(bytes name) except -1  # whether this is a valid name for a library or a function
cdef int read_flags(names) except -1  # SCRIPT_*, or UNKNOWN_FLAG
cdef tuple names_of_flags(int flags)  # in the order of FUNCTION LIST
# Both raise CommandError with Redis's messages.
cdef int read_script_head(bytes line) except -1  # SCRIPT_*
cdef tuple read_library_head(bytes code)  # (name, code with the first line blanked, so that line numbers stay the same)
