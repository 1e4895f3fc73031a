"""Runs scripts and functions, and halts them between their slices.

All scripts share one interpreter (lua_sandbox.pyx), created on first use. Commands that a script calls run in a frame
(frame.pyx); their replies become Lua values, and what the script returns becomes the caller's reply (lua_replies.pyx).

Replicas receive the effects of those commands as one transaction. They never receive a script.
"""

from cpython.object cimport PyObject
from libc.stdint cimport uint32_t, uint64_t

from node.engine.memory.buf cimport buf_free
from node.engine.memory.checkpoints cimport CHECK_WORK, checkpoint, progress
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.requests.engine cimport Engine
from node.engine.requests.frame cimport Frame
from node.engine.requests.registry cimport FLAG_DENYOOM, FLAG_MAY_REPLICATE, FLAG_WRITE, Command
from node.engine.requests.resp cimport resp_line
from node.engine.requests.routers cimport is_router, mark_executed
from node.engine.requests.session cimport Session
from node.engine.scripts.cache cimport Script, ScriptCache
from node.engine.scripts.shebang cimport (
    SCRIPT_ALLOW_CROSS_SLOT_KEYS,
    SCRIPT_ALLOW_OOM,
    SCRIPT_ALLOW_STALE,
    SCRIPT_NO_CLUSTER,
    SCRIPT_NO_WRITES,
    SCRIPT_PLAIN,
    read_script_head,
)
from node.engine.scripts.job cimport Job
from node.engine.scripts.lua cimport (
    LUA_ERRMEM,
    LUA_REGISTRYINDEX,
    LUA_TBOOLEAN,
    LUA_TNIL,
    LUA_TSTRING,
    LUA_TTABLE,
    LuaApi,
    lua_load,
    lua_State,
)
from node.engine.scripts.lua_json cimport json_rules_begin
from node.engine.scripts.lua_redis cimport make_redis
from node.engine.scripts.lua_replies cimport TOO_DEEP, WRITTEN, count_script_error
from node.engine.scripts.lua_run cimport (
    AT_ALL, AT_ARGV, AT_COUNTED, AT_ERR, AT_HANDLER, AT_KEYS, AT_RUN, BOTTOM, REPLY_BYTES_MAX, make_bottom,
)
from node.engine.scripts.lua_sandbox cimport (
    Machine,
    machine_begin,
    machine_close,
    machine_end,
    machine_note_garbage,
    machine_open,
    machine_seed,
    machine_tidy,
)
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us

from node.engine.requests.reply import NO_DATA, CommandError
from node.engine.scripts.publishing import text_may_publish

cdef enum:
    LITTER_BYTES = 16777216  # if the interpreter holds more after a script, its garbage is collected in idle time

MEMORY_LIMIT_BYTES = 256 << 20
cdef bytes OUT_OF_MEMORY = b"ERR not enough memory for the script: it may use %d bytes"
cdef bytes NOT_READ_ONLY = b"ERR Can not execute a script with write flag using *_ro command."
SLICE_US = 5_000
BUSY_AFTER_MS = 5_000
cdef int LOAD_MS = 500  # the time limit for a library to register its functions

cdef LuaApi lua
lua_load(&lua)


cdef int _breathe(Machine *machine) except -1:
    return (<Scripts> (<Job *> machine.owner).scripts).breathe()


cdef inline int _call_limited(Scripts scripts) except -1:
    """Calls the function on top of the stack; returns Lua's status."""
    cdef Machine *machine = &scripts.machine
    cdef int status, name
    json_rules_begin(&machine.json)
    machine_begin(machine)
    status = lua.pcall(machine.L, 0, 0, AT_HANDLER)
    machine_end(machine)
    for name in range(AT_KEYS, AT_ARGV + 1):  # the next client's code must not read them, or lack the memory that they hold
        lua.pushvalue(machine.L, name)
        lua.pushnil(machine.L)
        lua.rawset(machine.L, AT_ALL)
    if machine.used_bytes > min(<size_t> LITTER_BYTES, machine.limit_bytes // 4):
        machine_note_garbage(machine)
    if machine.over_limit:
        machine.over_limit = False
        if not machine.broke:
            scripts.verdict = OUT_OF_MEMORY % machine.limit_bytes
        return LUA_ERRMEM  # even if the script caught the error
    return status


cdef inline void _begin_slice(Scripts scripts) noexcept:
    cdef Engine engine = scripts.engine
    if scripts.halt is not None and engine.tick_source != NULL:
        # The engine's clock stands still within a request, so it is behind once a transaction has halted.
        scripts.began_ms = clock_us(CLOCK_BOOTTIME) // 1000 if progress.noted else engine.monotonic_ms
        scripts.machine.ticks = engine.tick_source
        scripts.machine.slice_end = engine.ticks_mark + <uint64_t> (scripts.slice_us * engine.ticks_per_us)


cdef bint _is_counted(lua_State *L) noexcept:
    """Whether the error on top of the stack comes from a command, which has already counted it in the statistics."""
    cdef bint counted
    if lua.type(L, -1) != LUA_TTABLE:
        return False
    lua.pushvalue(L, AT_COUNTED)
    lua.rawget(L, -2)
    counted = lua.toboolean(L, -1)
    lua.settop(L, -2)
    return counted


cdef bint _is_out_of_service(Engine engine) noexcept:
    if engine.read_only or engine.keyspace.replica_mode or engine.stale or engine.write_refusal is not None:
        return True
    return 0 < engine.lease_until_ms <= engine.monotonic_ms


cdef class Compiling:
    """A context manager for compiling or loading a client's code. That counts as a running script: it can halt and be killed.

    Args:
        function: FUNCTION KILL ends it, not SCRIPT KILL.
    """

    cdef Scripts scripts
    cdef Session caller
    cdef bint function

    def __cinit__(self, Session caller not None, bint function):
        self.scripts = scripts_of(caller.engine)
        self.caller = caller
        self.function = function

    def __enter__(self):
        cdef Scripts scripts = self.scripts
        if scripts.running is None:
            _begin_slice(scripts)
        if scripts.running is not None or self.caller.apply_stream:
            self.caller = None
            return
        scripts.running = Script()
        scripts.running.name = b""
        scripts.frame.caller = self.caller
        scripts.frame.wrote = False
        scripts.job.with_arguments = self.function

    def __exit__(self, _kind, error, _traceback):
        cdef Scripts scripts = self.scripts
        cdef bytes verdict = scripts.verdict
        if self.caller is None:
            return
        scripts.running = scripts.frame.caller = scripts.verdict = None
        if verdict is not None and isinstance(error, CommandError):
            raise CommandError(verdict) from None


cdef class Scripts:
    def __cinit__(self, Engine engine not None):
        self.engine = engine
        self.frame = Frame(engine)
        self.cache = ScriptCache()
        self.cache.machine = &self.machine
        self.functions = {}
        self.libraries = {}
        self.job.scripts = <void *> <PyObject *> self
        self.job.frame = <void *> <PyObject *> self.frame
        self.machine.owner = &self.job
        self.slice_us = SLICE_US
        self.busy_after_ms = BUSY_AFTER_MS
        self.machine.limit_bytes = MEMORY_LIMIT_BYTES

    cdef int open(self) except -1:
        """Creates the interpreter. Called for the first script."""
        cdef int references[BOTTOM]
        cdef int index
        self.machine.breathe = <int (*)(Machine *) noexcept> _breathe
        machine_seed(&self.machine, 0)
        machine_open(&self.machine, make_redis)
        if not lua.checkstack(self.machine.L, 64) or lua.cpcall(self.machine.L, make_bottom, references) != 0:
            raise MemoryError("no memory for an interpreter of scripts")
        for index in range(BOTTOM):
            lua.rawgeti(self.machine.L, LUA_REGISTRYINDEX, references[index])
        return 0

    def __dealloc__(self):
        machine_close(&self.machine)
        buf_free(&self.job.called)
        buf_free(&self.job.digits)

    cdef list load(self, Script code, bint limited):
        """Runs a library's code and returns the functions that it registers.

        Args:
            limited: apply the time limit LOAD_MS. Pass False for a library that the primary or an earlier run has already
                accepted, because this machine may be slower or busier.

        Raises:
            CommandError: the code failed or timed out; nothing is registered then.
        """
        cdef lua_State *L = self.machine.L
        cdef dict found = {}  # by lower-case name
        cdef int status
        self.load_end_ticks = ~<uint64_t> 0
        if limited and self.engine.tick_source != NULL:
            self.machine.ticks = self.engine.tick_source
            self.machine.slice_end = 0
            self.load_end_ticks = self.engine.tick_source() + <uint64_t> (LOAD_MS * 1000 * self.engine.ticks_per_us)
        self.job.registered = <void *> <PyObject *> found
        lua.rawgeti(L, LUA_REGISTRYINDEX, code.reference)
        status = _call_limited(self)
        self.job.registered = NULL
        self.machine.line = 0
        if self.machine.broke:
            self.machine.broke = False
            try:
                _raise_pending()
            finally:
                self._revive()
        if status == 0 and not self.machine.killed:
            lua.settop(L, BOTTOM)
            return list(found.values())
        if self.machine.killed:
            message = self.verdict
        else:
            message = self._error(status)
        self._revive()
        for function in found.values():
            self.cache.release(function)
        raise CommandError(b"ERR Error registering functions: " + message)

    @property
    def memory_limit_bytes(self):
        """The interpreter's memory limit, including all that scripts allocate. A limit below the current use only stops growth."""
        return self.machine.limit_bytes

    @memory_limit_bytes.setter
    def memory_limit_bytes(self, size_t limit_bytes):
        self.machine.limit_bytes = limit_bytes

    @property
    def used_bytes(self):
        """The memory that the interpreter uses."""
        return self.machine.used_bytes

    def command_flags(self, Session caller not None, Command command not None):
        """The flags of the caller's EVAL, EVALSHA or FCALL, adjusted by what its script declares (`no-writes`, `allow-oom`)."""
        cdef uint32_t flags = command.flags & ~<uint32_t> FLAG_MAY_REPLICATE
        cdef int declared = SCRIPT_PLAIN
        cdef Script script = None
        if command.name == "fcall":
            script = self.functions.get(span_bytes(caller.argv[1]).lower())
        elif command.name == "evalsha":
            script = self.cache.find(caller.argv[1])
        elif caller.argv[1].len_bytes > 2 and caller.argv[1].at[0] == 35 and caller.argv[1].at[1] == 33:  # "#!"
            try:
                declared = read_script_head(span_bytes(caller.argv[1]).partition(b"\n")[0])
            except CommandError:  # EVAL itself reports it
                return command.flags
        if script is not None:
            declared = script.flags
        if declared & SCRIPT_PLAIN:
            return command.flags
        if declared & SCRIPT_NO_WRITES:
            return flags
        return flags | FLAG_WRITE | (0 if declared & SCRIPT_ALLOW_OOM else FLAG_DENYOOM)

    def may_publish(self, str command not None, bytes word not None):
        """Whether `eval`, `evalsha` or `fcall` may publish. `word` is its text, its digest or the function's name."""
        cdef Script script
        if command == "evalsha":
            script = self.cache.find(span_of(<const char *> word, len(word)))
        elif command == "fcall":
            script = self.functions.get(word.lower())
        else:
            script = self.cache.find_text(word)
        if script is None:
            return command == "eval" and text_may_publish(word)
        if script.may_publish is None:
            script.may_publish = text_may_publish(script.body)
        return not script.flags & SCRIPT_NO_WRITES and script.may_publish

    # -------------------------------------------------------------------------------------------- running

    cdef int run(self, Session caller, Script script, int first, int key_count, bint read_only) except -1:
        cdef lua_State *L = self.machine.L
        cdef Job *job = &self.job
        cdef Frame frame = self.frame
        cdef Py_ssize_t mark = caller.out.used_bytes
        cdef bytes refusal = None
        cdef int status
        if script.flags & SCRIPT_NO_CLUSTER and self.engine.cluster and caller.key_prefix is None:  # a prefix has all keys in one slot
            refusal = b"ERR Can not run script on cluster, 'no-cluster' flag is set."
        elif script.flags != SCRIPT_PLAIN or self.machine.running:
            refusal = self._refusal(caller, script, read_only)
        if refusal is not None:
            return caller.reply_error_bytes(refusal)

        frame.enter(caller)
        frame.read_only = read_only or (script.flags & SCRIPT_NO_WRITES)
        frame.allow_past_limit = script.flags & SCRIPT_ALLOW_OOM
        frame.any_slots = script.flags & (SCRIPT_PLAIN | SCRIPT_ALLOW_CROSS_SLOT_KEYS)
        self.running = script
        job.reference = script.reference
        job.with_arguments = script.flag_names is not None
        job.keys = caller.argv + first
        if caller.key_prefix is not None:
            job.keys = caller.key_prefix.take(job.keys, key_count)
        job.key_count = key_count
        job.args = caller.argv + first + key_count
        job.arg_count = caller.argc - first - key_count
        job.out = &caller.out
        job.resp = caller.resp
        job.script_resp = 2
        job.outcome = WRITTEN
        job.runs = True
        _begin_slice(self)
        lua.pushvalue(L, AT_RUN)
        status = _call_limited(self)
        job.runs = False
        self.running = None
        if self.machine.broke or job.outcome == -1:
            self.machine.broke = False
            self.machine.line = 0
            try:
                _raise_pending()
            except Exception:
                self._revive()
                frame.leave()
                raise
            except BaseException:  # the process is exiting: do not commit the effects of half a script
                self._revive()
                frame.abandon()
                raise
        try:
            # If the node has stopped it or refused its command before it had written, the script can run elsewhere.
            was_refused = status != 0 and not frame.wrote and (
                self.machine.killed or (_is_out_of_service(self.engine) and _is_counted(L))
            )
            if status != 0 or job.outcome != WRITTEN:
                self._fail(caller, script, status, mark)
            if not was_refused:
                mark_executed(caller, mark)
        finally:
            if self.machine.killed:
                self._revive()
            frame.leave()
        return 0

    cdef int _revive(self) except -1:
        """Resets the interpreter after a script was killed."""
        self.machine.killed = False
        self.verdict = None
        lua.settop(self.machine.L, BOTTOM)
        return 0

    def tidy(self):
        """Collects some of the scripts' garbage. True: more may remain."""
        return self.machine.L != NULL and not self.machine.running and machine_tidy(&self.machine)

    # ------------------------------------------------------------------------------------ while it runs

    cdef int breathe(self) except -1:
        """Ends a slice."""
        cdef Engine engine = self.engine
        if self.job.registered != NULL and engine.tick_source() >= self.load_end_ticks:
            self.verdict = b"ERR FUNCTION LOAD timeout"
            self.machine.killed = True
            return 0
        if self.running is None or self.halt is None:  # code from a file or a primary: it halts as any command does
            checkpoint(CHECK_WORK + 1)
        else:
            self.halt()
            self.machine.killed |= self.verdict is not None
        self.machine.slice_end = engine.tick_source() + <uint64_t> (self.slice_us * engine.ticks_per_us)
        return 0

    def running_words(self):
        """Returns (name, the caller's arguments, elapsed ms) for the running script, or None."""
        cdef Session caller
        cdef int index
        if self.running is None:
            return None
        caller = self.frame.caller
        words = [span_bytes(caller.argv[index]) for index in range(caller.argc)]
        return self.running.name, words, self.engine.monotonic_ms - self.began_ms

    def busy_error(self):
        """The error for other clients while the running script is past busy-reply-threshold."""
        return b"BUSY Redis is busy running a script. You can only call %b KILL or SHUTDOWN NOSAVE." % (
            b"FUNCTION" if self.job.with_arguments else b"SCRIPT"
        )

    def kill(self, bint function):
        """SCRIPT KILL, or FUNCTION KILL: ends the script that runs, unless it has written.

        Raises:
            CommandError: no script is running, or the script has written.
        """
        if self.running is None:
            raise CommandError("NOTBUSY No scripts in execution right now.")
        if self.job.with_arguments != function:
            raise CommandError(self.busy_error())
        if self.frame.wrote:
            raise CommandError(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait "
                "the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command."
            )
        self.verdict = (
            b"ERR Error running script: Script killed by user with " + (b"FUNCTION" if function else b"SCRIPT") + b" KILL."
        )

    cdef int _fail(self, Session caller, Script script, int status, Py_ssize_t mark) except -1:
        """Writes the error reply of a script that failed."""
        cdef lua_State *L = self.machine.L
        cdef int outcome = self.job.outcome
        cdef bint counted = False
        cdef bytes message
        caller.rewind(mark)
        if self.machine.killed:
            message = self.verdict
        elif status == 0:
            lua.settop(L, BOTTOM)
            if outcome == TOO_DEEP:
                return caller.reply_error("ERR reached lua stack limit")
            return caller.reply_error_bytes(b"ERR the script's reply is larger than %d bytes" % REPLY_BYTES_MAX)
        else:
            counted = _is_counted(L)
            message = self._error(status)
        lua.settop(L, BOTTOM)
        if self.machine.line > 0:
            message += b" script: %b, on %b:%d." % (script.name, self.machine.source, self.machine.line)
        elif self.machine.killed:  # killed in an allocation, so no line is known
            message += b" script: %b." % script.name
        self.machine.line = 0
        count_script_error(&self.machine, span_of(<const char *> message, len(message)), counted)
        caller.close_if_readonly(message)
        return resp_line(&caller.out, 45, span_of(<const char *> message, len(message)))

    cdef bytes _error(self, int status):
        """Returns the message of the error on top of the stack."""
        cdef lua_State *L = self.machine.L
        cdef size_t len_bytes = 0
        cdef const char *text
        if lua.type(L, -1) == LUA_TTABLE:
            lua.pushvalue(L, AT_ERR)
            lua.rawget(L, -2)
            if lua.type(L, -1) != LUA_TSTRING:
                return b"ERR an error was raised with a table that has no field err"
            text = lua.tolstring(L, -1, &len_bytes)
            return text[:len_bytes]
        if status == LUA_ERRMEM:
            return OUT_OF_MEMORY % self.machine.limit_bytes
        if lua.type(L, -1) == LUA_TNIL:
            return b"ERR nil"
        if lua.type(L, -1) == LUA_TBOOLEAN:
            return b"ERR true" if lua.toboolean(L, -1) else b"ERR false"
        text = lua.tolstring(L, -1, &len_bytes)
        return b"ERR " + (text[:len_bytes] if text != NULL else b"an error without a text")

    cdef bytes _refusal(self, Session caller, Script script, bint read_only):
        """Returns the error if a script with flags may not begin, else None (scriptPrepareForRun in Redis's script.c)."""
        cdef Engine engine = self.engine
        cdef int flags = script.flags
        if self.machine.running:
            return b"ERR a script is running"
        if engine.stale and not flags & SCRIPT_ALLOW_STALE:
            return NO_DATA
        if not flags & SCRIPT_NO_WRITES:
            if read_only and is_router(caller):  # a router would take a replica's READONLY for a failover, and try again
                return NOT_READ_ONLY
            if engine.read_only or (engine.keyspace.replica_mode and engine.write_refusal is None):
                return b"READONLY You can't write against a read only replica."
            if engine.write_refusal is not None:
                return engine.write_refusal
            if read_only:
                return NOT_READ_ONLY
            if not flags & SCRIPT_ALLOW_OOM and engine.evictor.refuses_writes():
                return b"OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
        return None


cdef extern from "Python.h":
    int _always "(-1)"


cdef int _pending() except? -1:
    return _always


cdef int _raise_pending() except -1:
    """Raises the Python exception that stayed pending while Lua unwound."""
    _pending()
    raise RuntimeError("a script's reply could not be written")


cdef Scripts scripts_of(Engine engine):
    if engine.registry.scripts is None:
        engine.registry.scripts = Scripts(engine)
    return <Scripts> engine.registry.scripts


cdef Scripts scripts_opened(Engine engine):
    cdef Scripts scripts = scripts_of(engine)
    if scripts.machine.L == NULL:
        scripts.open()
    return scripts


def scripts_in(Engine engine not None):
    """The scripts of an engine."""
    return scripts_of(engine)
