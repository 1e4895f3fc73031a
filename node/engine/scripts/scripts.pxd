# The Lua interpreter that scripts share, and the running script.
from libc.stdint cimport int64_t, uint64_t

from node.engine.requests.engine cimport Engine
from node.engine.requests.frame cimport Frame
from node.engine.requests.session cimport Session
from node.engine.scripts.cache cimport Script, ScriptCache
from node.engine.scripts.job cimport Job
from node.engine.scripts.lua_sandbox cimport Machine


cdef class Scripts:
    cdef readonly Engine engine
    cdef Machine machine
    cdef Job job
    cdef readonly Frame frame
    cdef readonly ScriptCache cache
    cdef readonly dict functions  # lower-case name -> Script (functions.pyx)
    cdef readonly dict libraries  # name -> Library
    cdef readonly size_t library_bytes  # the length of all their code; the memory budget reads it often
    cdef readonly Script running  # None: no script is running
    # Time slicing. `halt()` halts the script, and returns when it may continue.
    # Without it (in tests and the simulator) a script runs to its end.
    cdef public object halt
    cdef public int64_t slice_us  # how long a script runs before it yields
    cdef public int64_t busy_after_ms  # busy-reply-threshold: after this time other clients get BUSY; 0: never
    cdef readonly int64_t began_ms  # on the monotonic clock
    cdef uint64_t load_end_ticks  # the deadline for loading the current library
    cdef bytes verdict  # the error with which the script must end; None: it may continue

    cdef int open(self) except -1
    cdef int breathe(self) except -1
    cdef int _revive(self) except -1
    # Runs a compiled library once, and returns the functions that it registers.
    cdef list load(self, Script code, bint limited)
    # Runs a script with argv[first : first + key_count] as KEYS and the rest as ARGV, and writes the caller's reply.
    cdef int run(self, Session caller, Script script, int first, int key_count, bint read_only) except -1
    cdef int _fail(self, Session caller, Script script, int status, Py_ssize_t mark) except -1
    cdef bytes _error(self, int status)
    cdef bytes _refusal(self, Session caller, Script script, bint read_only)


cdef Scripts scripts_of(Engine engine)
cdef Scripts scripts_opened(Engine engine)  # like scripts_of, and creates the interpreter if necessary
