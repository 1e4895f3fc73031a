"""An interpreter for untrusted scripts.

A script gets the same libraries as in Redis: base, string, table, math, coroutine, `redis` and its companions. There is no
package, io or debug, no bytecode, and os has only the clock. A script can change nothing that the next script would
see, because each library and the global table is behind a guard: a read-only userdata proxy.

    script's globals    an empty table that refuses writes
        __index         all: functions, KEYS, ARGV, a guard for each library
        __index         raises an error: there is no such variable

Memory is counted, and a script that keeps more than the limit is killed. Lua 5.1 cannot collect within an allocation, and its
collector falls behind large strings. So a script collects all garbage whenever it has used up a part of the room that was left
(`_plan_collection`), and may exceed the limit by a sixteenth until its next instruction.

What a script leaves behind is collected in steps between the clients' turns. Until that is done, allocations may exceed the limit,
so small scripts run at once. A script that then exceeds the limit by more than a sixteenth collects at its next instruction.

A timer (lua_timer.pyx) measures the time. Counting instructions would not work, because one instruction may compare 100 MB. The timer
sets `due`, and the script then yields to the rest of the process at the first of these places:

    the next instruction       through a hook; a killed script ends here
    machine_poll               in the loops of library functions; a killed script ends here
    the allocator              a killed script gets no more memory
    the timer's next signal    if it interrupts Lua's own code, which holds no lock: a collection, a table that is resized

In the last two places Lua is in the middle of a change, so nothing may touch the interpreter while a script is halted.
The hook of a killed script raises at every instruction: neither `pcall` in a loop nor new coroutines keep it alive.
"""

from libc.math cimport floor, trunc
from libc.stdint cimport uint64_t
from libc.stdlib cimport free, realloc
from libc.string cimport memcpy, strlen, strncpy

from node.engine.memory.truncation cimport truncate_to_int64
from node.engine.scripts.lua cimport (
    LUA_GCRESTART,
    LUA_GLOBALSINDEX,
    LUA_MASKCOUNT,
    LUA_MULTRET,
    LUA_TNIL,
    LUA_TSTRING,
    LUA_TTABLE,
    LUA_TUSERDATA,
    LuaApi,
    lua_Debug,
    lua_load,
    lua_State,
    lua_upvalue,
)
from node.engine.scripts.lua_image cimport is_lua_code, prepare_image
from node.engine.scripts.lua_timer cimport timer_start, timer_stop

cdef enum:
    TEXT_KEPT_BYTES = 65536
    TIDY_STEPS = 4  # collector steps per slice; each frees about 200 objects

cdef uint64_t RANDOM_MULTIPLIER = 0x5DEECE66D
cdef uint64_t RANDOM_MASK = (<uint64_t> 1 << 48) - 1

cdef LuaApi lua
lua_load(&lua)

# Runs once in a new interpreter, before any script. Its arguments are the table `redis` and `natives`, the C functions below.
cdef bytes PRELUDE = rb"""
local redis, natives = ...
local all = _G
local error, getmetatable, newproxy, setmetatable = error, getmetatable, newproxy, setmetatable
local tostring, type, concat = tostring, type, table.concat
local ipairs, pairs, select = ipairs, pairs, select
local collect, compile, clock = collectgarbage, loadstring, os.clock

-- Lua makes these texts where no pcall catches a lack of memory. Strings that exist already need none.
natives.texts = {"error in error handling", "C stack overflow", "cannot resume non-suspended coroutine"}

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

local function guard(library)
  local shown = newproxy(true)
  local rules = getmetatable(shown)
  rules.__index, rules.__newindex, rules.__metatable = library, refuse, false
  return shown
end

for _, name in ipairs({"dofile", "loadfile", "newproxy", "print", "getfenv", "setfenv", "module", "require"}) do
  all[name] = nil
end
all.os = {clock = clock}
redis.register = nil
all.redis = redis
for _, name in ipairs({"pcall", "xpcall", "type", "next", "pairs", "rawget", "rawset", "setmetatable"}) do
  all[name] = natives[name]
end
string.rep = natives.rep
math.random, math.randomseed = natives.random, natives.randomseed

-- Functions are registered while their library is loaded. natives.register takes what has been checked here.
local named = {function_name = "string", callback = "function", flags = "table", description = "string"}

local function fail(text)
  error({err = "ERR " .. text})
end

function redis.register_function(...)
  local given, first, callback = select("#", ...), ...
  if given == 0 or given > 2 then
    fail("wrong number of arguments to redis.register_function")
  end
  local wanted = {function_name = first, callback = callback}
  if given == 1 then
    if type(first) ~= "table" then
      fail("calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).")
    end
    wanted = {}
    for name, value in pairs(first) do
      name = type(name) == "string" and name:lower()
      if name == "description" and type(value) == "number" then
        value = tostring(value)
      elseif not named[name] then
        fail("unknown argument given to redis.register_function")
      elseif name == "flags" and type(value) ~= "table" then
        fail("flags argument to redis.register_function must be a table representing function flags")
      elseif name ~= "function_name" and type(value) ~= named[name] then
        fail(name .. " argument given to redis.register_function must be a " .. named[name])
      end
      wanted[name] = value
    end
    if wanted.function_name == nil then
      fail("redis.register_function must get a function name argument")
    elseif wanted.callback == nil then
      fail("redis.register_function must get a callback argument")
    end
  end
  if type(wanted.function_name) ~= "string" and type(wanted.function_name) ~= "number" then
    fail("first argument to redis.register_function must be a string")
  elseif type(wanted.callback) ~= "function" then
    fail("second argument to redis.register_function must be a function")
  end
  local flags = {}
  for _, flag in ipairs(wanted.flags or {}) do
    if type(flag) ~= "string" then
      fail("unknown flag given")
    end
    flags[#flags + 1] = flag
  end
  natives.register(wanted.callback, tostring(wanted.function_name), concat(flags, ","), wanted.description)
end

function all.collectgarbage(wanted, argument)
  if wanted == nil or wanted == "collect" or wanted == "count" or wanted == "step" then
    return collect(wanted, argument)
  end
  return 0
end

function all.load(read, name)
  local parts = {}
  while true do
    local part = read()
    if part == nil or part == "" then
      break
    end
    parts[#parts + 1] = part
  end
  return compile(concat(parts), name or "=(load)")
end

local libraries = {}
for name, value in pairs(all) do
  if type(value) == "table" and value ~= all then
    libraries[name] = value
  end
end
for name, library in pairs(libraries) do
  all[name] = guard(library)
end
all.server = all.redis  -- Valkey's name
all._G = guard(all)
getmetatable("").__metatable = false
setmetatable(all, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})
return setmetatable({}, {__index = all, __newindex = refuse, __metatable = false}), all
"""


# ------------------------------------------------------------------------------------------------ memory

cdef inline size_t _tolerated_bytes(const Machine *machine) noexcept:
    return machine.limit_bytes + machine.limit_bytes // 16


cdef void _end_over_limit(Machine *machine) noexcept:
    machine.over_limit = True
    machine.killed = True
    _interrupt(machine)


# The next collection comes when memory has doubled, or half of the room is used up, whichever is first.
cdef inline void _plan_collection(Machine *machine) noexcept:
    cdef size_t used_bytes = min(machine.used_bytes, machine.limit_bytes), limit_bytes = machine.limit_bytes
    machine.collects = False
    machine.collect_bytes = used_bytes + max(min(max(used_bytes, limit_bytes // 8), (limit_bytes - used_bytes) // 2), limit_bytes // 16)


cdef bint _may_grow(Machine *machine, size_t more_bytes) noexcept:
    cdef size_t wanted_bytes = machine.used_bytes + more_bytes
    if machine.unlimited or not machine.running:  # outside a pcall, Lua would answer a refusal with exit()
        return True
    if machine.killed:
        return False
    if machine.cycles_due > 0 and not machine.collects:  # earlier scripts have left garbage
        if more_bytes < machine.limit_bytes and wanted_bytes // 2 <= _tolerated_bytes(machine):
            if wanted_bytes > _tolerated_bytes(machine):
                _interrupt(machine)  # the hook will collect garbage
            return True
    if wanted_bytes > _tolerated_bytes(machine):
        _end_over_limit(machine)
        return False
    if not machine.collects:
        machine.collects = True
        machine_note_garbage(machine)
        _interrupt(machine)
    return True


# What malloc takes for a block. For a short string, that is up to twice what Lua asks for.
cdef inline size_t _held_bytes(size_t asked_bytes) noexcept:
    return 0 if asked_bytes == 0 else max((asked_bytes + 23) & ~<size_t> 15, <size_t> 32)


cdef void *_allocate(void *owner, void *block, size_t old_asked_bytes, size_t asked_bytes) noexcept:
    cdef Machine *machine = <Machine *> owner
    cdef size_t old_bytes = _held_bytes(old_asked_bytes), new_bytes = _held_bytes(asked_bytes)
    cdef void *moved
    if machine.due and machine.running:
        _leave_if_late(machine)
    if new_bytes == 0:
        free(block)
        machine.used_bytes -= old_bytes
        return NULL
    if new_bytes > old_bytes and (
        machine.killed or machine.used_bytes + (new_bytes - old_bytes) > min(machine.collect_bytes, machine.limit_bytes)
    ):
        if not _may_grow(machine, new_bytes - old_bytes):
            return NULL
    moved = realloc(block, asked_bytes)
    if moved == NULL:
        return block if asked_bytes <= old_asked_bytes else NULL  # Lua assumes that shrinking never fails
    machine.used_bytes += new_bytes - old_bytes
    return moved


cdef Machine *machine_of(lua_State *L) noexcept:
    cdef void *owner = NULL
    lua.getallocf(L, &owner)
    return <Machine *> owner


# -------------------------------------------------------------------------------------------------- time

cdef void _interrupt(Machine *machine) noexcept:
    """Safe in a signal handler, as lua_sethook is."""
    machine.due = True
    lua.sethook(machine.current, _hook, LUA_MASKCOUNT, 1)


cdef void _leave_if_late(Machine *machine) noexcept:
    if machine.ticks == NULL or machine.broke or machine.ticks() < machine.slice_end:
        return
    if machine.breathe(machine) == -1:
        machine.broke = True
        machine.killed = True
    if machine.killed:
        _interrupt(machine)


cdef void _on_timer(void *owner, const void *instruction) noexcept:
    """Runs in a signal handler."""
    cdef Machine *machine = <Machine *> owner
    if machine.due and is_lua_code(instruction):
        _leave_if_late(machine)
    _interrupt(machine)


cdef int machine_begin(Machine *machine) except -1:
    if machine.ticks != NULL:
        timer_start(_on_timer, machine)
    _plan_collection(machine)
    machine.running = True
    return 0


cdef void machine_end(Machine *machine) noexcept:
    timer_stop(machine)
    machine.running = False
    machine_release_text(machine)


cdef void machine_switch(Machine *machine, lua_State *L) noexcept:
    machine.current = L
    if machine.due or machine.killed or machine.collects:
        _interrupt(machine)


cdef void _hook(lua_State *L, lua_Debug *_where) noexcept:
    cdef Machine *machine = machine_of(L)
    while machine_must_tidy(machine):
        machine_checkpoint(machine, L)
        if not _collect(machine, L) and machine.used_bytes > machine.limit_bytes:
            _end_over_limit(machine)
    if machine.collects:
        _plan_collection(machine)
    lua.sethook(L, NULL, 0, 0)  # any hook slows every instruction down
    machine_checkpoint(machine, L)


cdef int machine_checkpoint(Machine *machine, lua_State *L) noexcept:
    machine.due = False
    if not machine.killed:
        _leave_if_late(machine)
    if machine.killed:
        if machine.line == 0:
            machine_note_place(machine, L)
        _interrupt(machine)
        lua.pushlightuserdata(L, machine)  # an error value that needs no allocation
        lua.error(L)
    return 0


cdef int machine_break(Machine *machine, lua_State *L) noexcept:
    machine.broke = True
    machine.killed = True
    return machine_checkpoint(machine, L)


cdef int machine_note_place(Machine *machine, lua_State *L) noexcept:
    cdef lua_Debug where
    cdef int level = 0
    machine.line = 0
    machine.source[0] = 0
    while lua.getstack(L, level, &where) and level < 16:
        lua.getinfo(L, b"Sl", &where)
        if where.source[0] == 64 and where.currentline > 0:  # '@' marks a script, not the prelude or a C function
            strncpy(machine.source, where.source, SOURCE_BYTES - 1)
            machine.source[SOURCE_BYTES - 1] = 0
            machine.line = where.currentline
            return 0
        level += 1
    return 0


# --------------------------------------------------------------------------------------------- functions

cdef int _raise(lua_State *L, const char *text) noexcept:
    lua.pushlstring(L, text, strlen(text))
    return lua.error(L)


cdef int _pcall(lua_State *L) noexcept:
    """Like Lua's pcall, but returns an error table from `redis` as its text, which existing scripts expect."""
    cdef int status
    if lua.gettop(L) == 0:
        return lua.argerror(L, 1, b"value expected")
    status = lua.pcall(L, lua.gettop(L) - 1, LUA_MULTRET, 0)
    if status != 0 and lua.type(L, -1) == LUA_TTABLE:
        lua.pushlstring(L, b"err", 3)
        lua.rawget(L, -2)
        if lua.type(L, -1) == LUA_TSTRING:
            lua.replace(L, -2)
        else:
            lua.settop(L, -2)
    lua.pushboolean(L, status == 0)
    lua.insert(L, 1)
    return lua.gettop(L)


cdef int _xpcall(lua_State *L) noexcept:
    """Like Lua's xpcall, but calls the handler after unwinding. A handler that runs before unwinding could not be interrupted."""
    cdef int status
    if lua.gettop(L) < 2:
        return lua.argerror(L, 2, b"value expected")
    lua.settop(L, 2)
    lua.insert(L, 1)
    status = lua.pcall(L, 0, LUA_MULTRET, 0)
    if status != 0:
        lua.pushvalue(L, 1)
        lua.insert(L, -2)
        lua.pcall(L, 1, 1, 0)
    lua.pushboolean(L, status == 0)
    lua.replace(L, 1)
    return lua.gettop(L)


cdef int _rep(lua_State *L) noexcept:
    """string.rep. Lua's own version copies character by character before it finds that memory is short."""
    cdef size_t len_bytes = 0
    cdef const char *text = lua.checklstring(L, 1, &len_bytes)
    cdef double wanted = lua.checknumber(L, 2)
    cdef char *room
    cdef size_t whole
    cdef size_t done
    if not wanted >= 1 or len_bytes == 0:
        lua.pushlstring(L, b"", 0)
        return 1
    if wanted * <double> len_bytes > <double> machine_of(L).limit_bytes:
        return _raise(L, b"not enough memory")
    whole = <size_t> wanted * len_bytes
    room = <char *> lua.newuserdata(L, whole)
    memcpy(room, text, len_bytes)
    done = len_bytes
    while done < whole:
        memcpy(room + done, room, min(done, whole - done))
        done += min(done, whole - done)
    lua.pushlstring(L, room, whole)
    return 1


cdef bint _is_guard(lua_State *L, int index) noexcept:
    """Returns whether the value is a library's guard, which must look like a table. No other userdata has a metatable."""
    if lua.type(L, index) != LUA_TUSERDATA or not lua.getmetatable(L, index):
        return False
    lua.settop(L, -2)
    return True


cdef int _check_table(lua_State *L) noexcept:
    if not _is_guard(L, 1):
        lua.checktype(L, 1, LUA_TTABLE)
    return 0


cdef int _open_guard(lua_State *L) noexcept:
    """Replaces a guard in argument 1 with its library. The calling function must not return the library to the script."""
    _check_table(L)
    if lua.type(L, 1) == LUA_TUSERDATA:
        lua.getmetatable(L, 1)
        lua.getfield(L, -1, b"__index")
        lua.replace(L, 1)
        lua.settop(L, -2)
    return 0


cdef int _type(lua_State *L) noexcept:
    if lua.gettop(L) == 0:
        return lua.argerror(L, 1, b"value expected")
    lua.pushstring(L, lua.type_name(L, LUA_TTABLE if _is_guard(L, 1) else lua.type(L, 1)))
    return 1


cdef int _next(lua_State *L) noexcept:
    _open_guard(L)
    lua.settop(L, 2)
    if lua.next(L, 1):
        return 2
    lua.pushnil(L)
    return 1


cdef int _pairs(lua_State *L) noexcept:
    _check_table(L)
    lua.pushvalue(L, lua_upvalue(1))
    lua.pushvalue(L, 1)
    lua.pushnil(L)
    return 3


cdef int _setmetatable(lua_State *L) noexcept:
    cdef int type = lua.type(L, 2)
    _check_table(L)
    if lua.type(L, 1) == LUA_TUSERDATA:
        return _raise(L, b"Attempt to modify a readonly table")
    if type != LUA_TNIL and type != LUA_TTABLE:
        return lua.argerror(L, 2, b"nil or table expected")
    if lua.getmetatable(L, 1):
        lua.pushlstring(L, b"__metatable", 11)
        lua.rawget(L, -2)
        if lua.type(L, -1) != LUA_TNIL:
            lua.where(L, 1)
            lua.pushlstring(L, b"cannot change a protected metatable", 35)
            lua.concat(L, 2)
            return lua.error(L)
    lua.settop(L, 2)
    lua.setmetatable(L, 1)
    return 1


cdef int _rawset(lua_State *L) noexcept:
    _check_table(L)
    if lua.type(L, 1) == LUA_TUSERDATA:
        return _raise(L, b"Attempt to modify a readonly table")
    if lua.gettop(L) < 3:
        return lua.argerror(L, lua.gettop(L) + 1, b"value expected")
    lua.settop(L, 3)
    lua.rawset(L, 1)
    return 1


cdef int _rawget(lua_State *L) noexcept:
    _open_guard(L)
    if lua.gettop(L) < 2:
        return lua.argerror(L, 2, b"value expected")
    lua.settop(L, 2)
    lua.rawget(L, 1)
    return 1


cdef double _next_random(Machine *machine) noexcept:
    """Returns a number in [0, 1) from drand48's generator, as in Redis, so that a seed gives the same numbers on every machine."""
    machine.random = (machine.random * RANDOM_MULTIPLIER + 0xB) & RANDOM_MASK
    return <double> ((machine.random >> 17) % 0x7FFFFFFF) / <double> 0x7FFFFFFF


cdef int _random(lua_State *L) noexcept:
    cdef double drawn = _next_random(machine_of(L))
    cdef int given = lua.gettop(L)
    cdef double low = 1
    cdef double high
    if given == 0:
        lua.pushnumber(L, drawn)
        return 1
    if given > 2:
        return _raise(L, b"wrong number of arguments")
    if given == 2:
        low = trunc(lua.checknumber(L, 1))
    high = trunc(lua.checknumber(L, given))
    if not low <= high:
        return lua.argerror(L, given, b"interval is empty")
    lua.pushnumber(L, floor(drawn * (high - low + 1)) + low)
    return 1


cdef int _randomseed(lua_State *L) noexcept:
    machine_seed(machine_of(L), <unsigned int> truncate_to_int64(lua.checknumber(L, 1)))
    return 0


cdef int machine_seed(Machine *machine, unsigned int seed) noexcept:
    machine.random = (<uint64_t> seed << 16) | 0x330E
    return 0


# ----------------------------------------------------------------------------------------------- opening

cdef int _open(lua_State *L) noexcept:
    """Runs under a pcall. Its argument is the C function that makes the table `redis`."""
    cdef lua_CFunction libraries[5]
    cdef const char *names[5]
    cdef int index
    libraries = [lua.open_base, lua.open_string, lua.open_table, lua.open_math, lua.open_os]
    names = [b"", b"string", b"table", b"math", b"os"]
    for index in range(5):
        lua.pushcclosure(L, libraries[index], 0)
        lua.pushlstring(L, names[index], strlen(names[index]))
        lua.call(L, 1, 0)
    if lua.loadbuffer(L, PRELUDE_AT, PRELUDE_BYTES, b"=sandbox") != 0:
        return lua.error(L)
    lua.pushcclosure(L, (<lua_CFunction *> lua.touserdata(L, 1))[0], 0)
    lua.call(L, 0, 1)
    lua.createtable(L, 0, 12)
    lua.getfield(L, -2, b"register")
    lua.setfield(L, -2, b"register")
    lua.pushcclosure(L, _pcall, 0)
    lua.setfield(L, -2, b"pcall")
    lua.pushcclosure(L, _xpcall, 0)
    lua.setfield(L, -2, b"xpcall")
    lua.pushcclosure(L, _type, 0)
    lua.setfield(L, -2, b"type")
    lua.pushcclosure(L, _next, 0)
    lua.pushvalue(L, -1)
    lua.pushcclosure(L, _pairs, 1)
    lua.setfield(L, -3, b"pairs")
    lua.setfield(L, -2, b"next")
    lua.pushcclosure(L, _rawget, 0)
    lua.setfield(L, -2, b"rawget")
    lua.pushcclosure(L, _rawset, 0)
    lua.setfield(L, -2, b"rawset")
    lua.pushcclosure(L, _setmetatable, 0)
    lua.setfield(L, -2, b"setmetatable")
    lua.pushcclosure(L, _rep, 0)
    lua.setfield(L, -2, b"rep")
    lua.pushcclosure(L, _random, 0)
    lua.setfield(L, -2, b"random")
    lua.pushcclosure(L, _randomseed, 0)
    lua.setfield(L, -2, b"randomseed")
    lua.call(L, 2, 2)
    lua.setfield(L, -10000, b"all")  # in the registry
    lua.replace(L, LUA_GLOBALSINDEX)
    return 0


cdef const char *PRELUDE_AT = PRELUDE
cdef size_t PRELUDE_BYTES = len(PRELUDE)


cdef int machine_open(Machine *machine, lua_CFunction natives) except -1:
    prepare_image()
    machine.L = machine.current = lua.newstate(_allocate, machine)
    if machine.L == NULL:
        raise MemoryError("no memory for an interpreter of scripts")
    if lua.cpcall(machine.L, _open, &natives) != 0:
        text = lua.tolstring(machine.L, -1, NULL)
        reason = <bytes> text if text != NULL else b"?"  # a copy, because closing frees the text
        machine_close(machine)
        raise RuntimeError(f"cannot open the interpreter of scripts: {reason}")
    lua.settop(machine.L, 0)
    return 0


cdef void machine_release_text(Machine *machine) noexcept:
    if machine.text.room_bytes > TEXT_KEPT_BYTES:
        free(machine.text.at)
        machine.text.at = NULL
        machine.text.room_bytes = 0


# ----------------------------------------------------------------------------------------------- garbage

cdef void machine_note_garbage(Machine *machine) noexcept:
    machine.cycles_due = 2  # two, because the current cycle may already have marked the garbage as live


cdef bint machine_must_tidy(const Machine *machine) noexcept:
    return machine.cycles_due > 0 and (machine.collects or machine.used_bytes > _tolerated_bytes(machine))


cdef int _cycle_ended(lua_State *L) noexcept:
    cdef Machine *machine = machine_of(L)
    machine.cycle_watched = False
    machine.cycles_due = max(machine.cycles_due - 1, 0)
    return 0


cdef int _collect_steps(lua_State *L) noexcept:
    """Does a few collector steps. LUA_GCSTEP would first work off the collector's debt, a whole cycle after a large allocation."""
    cdef Machine *machine = machine_of(L)
    cdef int _step
    if not machine.cycle_watched:  # create a garbage object whose finalizer signals the end of the cycle
        lua.newuserdata(L, 0)
        lua.createtable(L, 0, 1)
        lua.pushcclosure(L, _cycle_ended, 0)
        lua.setfield(L, -2, b"__gc")
        lua.setmetatable(L, -2)
        machine.cycle_watched = True
    for _step in range(TIDY_STEPS):
        lua.settop(L, 0)
        lua.gc(L, LUA_GCRESTART, 0)  # makes one step due; pushing a string then runs it
        lua.pushlstring(L, b"", 0)
    return 0


cdef bint _collect(Machine *machine, lua_State *L) noexcept:
    machine.unlimited = True  # the collector replaces its table of strings with a smaller one
    if lua.cpcall(L, _collect_steps, NULL) != 0:  # no memory or stack; the next script's end schedules it again
        lua.settop(L, -2)
        machine.cycles_due = 0
    machine.unlimited = False
    return machine.cycles_due > 0


cdef bint machine_tidy(Machine *machine) noexcept:
    return machine.cycles_due > 0 and _collect(machine, machine.L)


cdef int machine_close(Machine *machine) noexcept:
    if machine.L != NULL:
        machine.killed = False
        lua.close(machine.L)
        machine.L = NULL
    free(machine.text.at)
    machine.text.at = NULL
    machine.text.room_bytes = 0
    return 0
