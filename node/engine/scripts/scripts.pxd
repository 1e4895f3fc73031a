# The Lua interpreter that scripts share, and the running script.
from libc.stdint cimport int64_t, uint64_t

from node.engine.requests.engine cimport Engine
from node.engine.requests.frame cimport Frame
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session
from node.engine.scripts.cache cimport Script, ScriptCache
from node.engine.scripts.job cimport Job
from node.engine.scripts.lua_sandbox cimport Machine


cdef class Scripts:
    cdef readonly Engine engine
    cdef Machine machine
    cdef Job job
    cdef Frame frame
    cdef readonly ScriptCache cache
    cdef readonly dict functions  # lower-case name -> Script (functions.pyx)
    cdef readonly dict libraries  # name -> Library
    cdef list postponed  # callables that need the interpreter, for when the halted script has ended
    cdef readonly Script running  # None: none
    # Time. Without `others` (tests, the simulator) a script runs to its end.
    # callable(): lets the rest of the process live, and returns when the script may go on: the monotonic clock's ms
    cdef public object others
    cdef public int64_t slice_us  # how long a script runs in one piece
    cdef public int64_t busy_after_ms  # busy-reply-threshold: then others are answered with BUSY; 0: never
    cdef readonly int64_t began_ms  # on the monotonic clock
    cdef uint64_t load_end_ticks  # while a library's code runs: when its time is up
    cdef readonly bint halted  # the script stands still: others live
    cdef bytes verdict  # it is to end, with this error; None: it is not
    cdef dict replaced  # while others are refused: container -> its own subcommands
    cdef public object busy_row  # the spec of what others find then
    cdef Command busy

    cdef int open(self) except -1
    cdef int breathe(self) except -1
    cdef int catch_up(self) except -1
    cdef int _revive(self) except -1
    cdef int refuse_others(self, bint refused) except -1
    # Runs a compiled library once, for it to register its functions: Scripts without a library.
    cdef list load(self, Script code, bint limited)
    # Runs it with argv[first : first + key_count] as KEYS and the rest as ARGV, and answers the caller.
    cdef int run(self, Session caller, Script script, int first, int key_count, bint read_only) except -1
    cdef int _fail(self, Session caller, Script script, int status, Py_ssize_t mark) except -1
    cdef bytes _error(self, int status)
    cdef bytes _refusal(self, Script script, bint read_only)


cdef Scripts scripts_of(Engine engine)
cdef Scripts scripts_opened(Engine engine)  # with its interpreter
