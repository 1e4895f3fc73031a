from node.engine.memory.span cimport Span
from node.engine.scripts.lua_sandbox cimport Machine

cdef enum:
    DIGEST_CHARS = 40
    NEAR = 64  # a power of two


cdef class Script:
    cdef readonly bytes name  # for a script: its SHA-1 as 40 lower-case hexadecimal digits
    cdef readonly bytes body
    cdef int reference  # the compiled function's reference in Lua's registry
    cdef int flags  # SCRIPT_*
    cdef object may_publish  # by publishing.py; None: nobody has asked yet
    cdef long long last_use  # ScriptCache.use_count at its last use
    cdef readonly bytes description  # only for a function; None: it has none
    cdef readonly tuple flag_names  # a function's flags; None: this is a script


cdef class ScriptCache:
    cdef Machine *machine  # borrowed
    cdef dict by_name
    cdef dict evaled  # name -> Script, for scripts loaded only by EVAL; the others stay until SCRIPT FLUSH
    cdef readonly size_t text_bytes  # the length of all texts; the memory budget reads it often
    cdef size_t evaled_bytes  # the share of `evaled` in text_bytes
    cdef long long use_count
    cdef public long long evicted  # scripts dropped to make room for newer ones
    cdef readonly long long flush_mark  # see shard_scripts.pyx
    cdef void *near_names[NEAR]  # a small cache of borrowed Scripts, checked before the dictionaries
    cdef void *near_bodies[NEAR]

    # Returns the script with this text, and compiles it if it is new. Raises CommandError if compiling fails.
    cdef Script script_of(self, Span body)
    cdef Script find_text(self, bytes body)  # None: not found
    cdef Script find(self, Span name)  # by digest, in upper or lower case; None: not found
    cdef Script add(self, bytes body, bint kept)
    cdef int forget(self, Script script) except -1
    cdef int compile(self, Script script, bytes code, bytes source) except -1
    cdef int release(self, Script script) except -1  # frees the script's compiled function
