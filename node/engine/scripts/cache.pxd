from node.engine.memory.span cimport Span
from node.engine.scripts.lua_sandbox cimport Machine

cdef enum:
    DIGEST_CHARS = 40
    NEAR = 64  # a power of two


cdef class Script:
    cdef readonly bytes name  # of a script 40 lower-case hexadecimal digits
    cdef readonly bytes body
    cdef int reference  # of the compiled function in Lua's registry
    cdef int flags  # SCRIPT_*
    cdef bint kept  # SCRIPT LOAD brought it: it stays until SCRIPT FLUSH
    cdef readonly bytes description  # of a function; None: it has none
    cdef readonly tuple flag_names  # of a function; None: it is a script


cdef class ScriptCache:
    cdef Machine *machine  # borrowed
    cdef dict by_name
    cdef dict evaled  # name -> Script: those that only EVAL has brought, oldest first
    cdef public long long evicted  # scripts dropped to make room for newer ones
    cdef void *near_names[NEAR]  # borrowed Scripts, for a look before the dictionaries
    cdef void *near_bodies[NEAR]

    # The script with this text, compiled if it is new. Raises CommandError when it cannot be.
    cdef Script script_of(self, Span body)
    cdef Script find(self, Span name)  # by its digest, in either case; None: there is none
    cdef Script add(self, bytes body, bint kept)
    cdef int forget(self, Script script) except -1
    cdef int compile(self, Script script, bytes code, bytes source) except -1
    cdef list released  # references to free when the halted script has ended
    cdef int release(self, Script script) except -1  # its compiled function
