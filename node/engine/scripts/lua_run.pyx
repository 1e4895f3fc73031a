"""The C functions that run under one pcall: they pass a script its arguments, call it and write its reply.

Lua raises errors with longjmp, so a function that Lua calls must hold no Python object. It delegates such work to a helper,
which reports an exception by its return value and never calls Lua.
"""

from libc.string cimport strlen

from node.engine.memory.span cimport Span
from node.engine.scripts.job cimport Job, job_of
from node.engine.scripts.lua cimport LUA_REGISTRYINDEX, LuaApi, lua_load, lua_State, lua_upvalue
from node.engine.scripts.lua_compiler cimport compile_text, keep_function
from node.engine.scripts.lua_replies cimport FIELD_COUNTED, FIELDS, ReplyWriter, field_names, lua_write_reply
from node.engine.scripts.lua_sandbox cimport Machine, machine_checkpoint, machine_must_tidy, machine_note_place, machine_of, machine_tidy

cdef enum:
    # The upvalues of _run that follow the field names of replies.
    UP_KEYS = FIELDS + 1
    UP_ARGV = FIELDS + 2
    UP_ALL = FIELDS + 3

cdef Py_ssize_t REPLY_BYTES_MAX = 512 << 20

cdef LuaApi lua
lua_load(&lua)


cdef int _on_error(lua_State *L) noexcept:
    """The error handler: records the location of an error that the script does not catch."""
    cdef Machine *machine = machine_of(L)
    if not machine.killed:
        machine_note_place(machine, L)
    return 1


cdef int _push_words(lua_State *L, const Span *words, int count) noexcept:
    cdef int index
    lua.createtable(L, count, 0)
    for index in range(count):
        lua.pushlstring(L, <const char *> words[index].at, <size_t> words[index].len_bytes)
        lua.rawseti(L, -2, index + 1)
    return 0


cdef inline void _make_room(Machine *machine, lua_State *L) noexcept:
    while machine_must_tidy(machine) and machine_tidy(machine):
        machine_checkpoint(machine, L)


cdef int _run(lua_State *L) noexcept:
    """Passes the arguments, calls the script and writes its reply, all under one pcall."""
    cdef Machine *machine = machine_of(L)
    cdef Job *job = <Job *> machine.owner
    cdef ReplyWriter writer
    _make_room(machine, L)
    if job.with_arguments:
        lua.rawgeti(L, LUA_REGISTRYINDEX, job.reference)
        _push_words(L, job.keys, job.key_count)
        _push_words(L, job.args, job.arg_count)
        lua.call(L, 2, 1)
    else:
        lua.pushvalue(L, lua_upvalue(UP_ALL))
        lua.pushvalue(L, lua_upvalue(UP_KEYS))
        _push_words(L, job.keys, job.key_count)
        lua.rawset(L, -3)
        lua.pushvalue(L, lua_upvalue(UP_ARGV))
        _push_words(L, job.args, job.arg_count)
        lua.rawset(L, -3)
        lua.rawgeti(L, LUA_REGISTRYINDEX, job.reference)
        lua.call(L, 0, 1)
    writer.machine = machine
    writer.out = job.out
    writer.resp = job.resp
    writer.script_resp = job.script_resp
    writer.fields = lua_upvalue(1)
    writer.end_bytes = job.out.used_bytes + REPLY_BYTES_MAX
    # A Python exception (MemoryError) stays pending until the pcall has returned.
    job.outcome = (<int (*)(lua_State *, ReplyWriter *) noexcept> lua_write_reply)(L, &writer)
    return 0


cdef int _compile(lua_State *L) noexcept:
    """Compiles (code, source), two light userdata that point to Spans, and stores the function in the registry."""
    cdef const Span *code = <const Span *> lua.touserdata(L, 1)
    cdef const Span *source = <const Span *> lua.touserdata(L, 2)
    _make_room(machine_of(L), L)
    if compile_text(L, <const char *> code.at, <size_t> code.len_bytes, <const char *> source.at) != 0:
        return lua.error(L)
    job_of(L).reference = keep_function(L)
    return 0


cdef int make_bottom(lua_State *L) noexcept:
    """Creates the values for the bottom of the stack. The argument is an array that receives a registry reference to each."""
    cdef int *references = <int *> lua.touserdata(L, 1)
    cdef const char **names = field_names()
    cdef int index
    lua.pushcclosure(L, _on_error, 0)
    for index in range(FIELDS):
        lua.pushlstring(L, names[index], strlen(names[index]))
    lua.pushlstring(L, b"KEYS", 4)
    lua.pushlstring(L, b"ARGV", 4)
    lua.getfield(L, LUA_REGISTRYINDEX, b"all")
    lua.pushcclosure(L, _run, FIELDS + 3)
    lua.pushlstring(L, b"err", 3)
    lua.pushcclosure(L, _compile, 0)
    lua.pushlstring(L, names[FIELD_COUNTED], strlen(names[FIELD_COUNTED]))
    lua.getfield(L, LUA_REGISTRYINDEX, b"all")
    lua.pushstring(L, b"KEYS")
    lua.pushstring(L, b"ARGV")
    for index in range(BOTTOM - 1, -1, -1):
        references[index] = lua.ref(L, LUA_REGISTRYINDEX)
    return 0
