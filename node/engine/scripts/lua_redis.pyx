"""The table `redis` that scripts use.

Lua raises errors with longjmp, so a function that Lua calls must hold no Python object. It delegates such work to a helper,
which reports an exception by its return value and never calls Lua.
"""

import hashlib
import logging

from cpython.object cimport PyObject
from libc.math cimport isnan, signbit
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy, strlen

from node.engine.memory.buf cimport buf_reserve
from node.engine.memory.resident cimport forget_written, tidy_if_crowded, written
from node.engine.memory.scores cimport DOUBLE_TEXT_BYTES, double_to_bytes
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.requests.frame cimport Frame
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session
from node.engine.scripts.cache cimport DIGEST_CHARS, Script
from node.engine.scripts.shebang cimport UNKNOWN_FLAG, is_name, names_of_flags, read_flags
from node.engine.scripts.job cimport Job, job_of
from node.engine.scripts.lua cimport (
    LUA_GLOBALSINDEX,
    LUA_REGISTRYINDEX,
    LUA_TNUMBER,
    LUA_TSTRING,
    LuaApi,
    lua_load,
    lua_State,
)
from node.engine.scripts.lua_bits cimport open_bit
from node.engine.scripts.lua_compiler cimport keep_function, open_compiler
from node.engine.scripts.lua_coroutines cimport open_coroutines
from node.engine.scripts.lua_json cimport open_cjson
from node.engine.scripts.lua_msgpack cimport open_cmsgpack
from node.engine.scripts.lua_patterns cimport open_patterns
from node.engine.scripts.lua_replies cimport FIELD_COUNTED, field_names, lua_push_error, lua_push_reply
from node.engine.scripts.lua_sandbox cimport Machine, Text, machine_break, machine_of, machine_poll
from node.engine.scripts.lua_struct cimport open_struct
from node.engine.scripts.lua_tables cimport open_tables
from node.engine.scripts.lua_text cimport set_function, text_begin, text_put, text_put_byte

from node.engine.memory.resident import review_script
from node.engine.redis_version import REDIS_VERSION
from node.engine.requests.authorization import may_run

log = logging.getLogger("grapevine.scripts")
_LOG_LEVELS = (logging.DEBUG, logging.DEBUG, logging.INFO, logging.WARNING)  # Redis's debug, verbose, notice, warning

cdef enum:
    LOG_LEVEL_MAX = 3
    NO_SUCH_COMMAND = 2
    WRONG_ARITY = 3
    REVIEW_STEP_BYTES = 1 << 20  # a script that grows by this much has its limits computed again

cdef const char *BROKE = b"Python has raised"  # a sentinel, compared by address

# One script runs at a time.
cdef size_t reviewed_lua_bytes = 0

cdef LuaApi lua
lua_load(&lua)

# Casts for calling Python-using helpers from a function that Lua calls. -1 means that a Python exception is pending. `run` raises
# it after the pcall has returned, and no Python object may be touched until then.
ctypedef int (*perform_fn)(Job *, int) noexcept
ctypedef int (*command_fn)(Machine *, int) noexcept
ctypedef int (*digest_fn)(Span, char *) noexcept
ctypedef int (*register_fn)(Job *, const Span *, const char **) noexcept
ctypedef Py_ssize_t (*format_fn)(double, uint8_t *) noexcept
ctypedef int (*log_fn)(int, Span) noexcept


cdef int _raise(lua_State *L, const char *text) noexcept:
    # As in RESP, `text` begins with a dash and an error code.
    lua_push_error(L, text, <Py_ssize_t> strlen(text))
    return lua.error(L)


cdef const char *_take_words(lua_State *L, Job *job, int argc) noexcept:
    """Reads a command from Lua's stack into `job.called`. Returns NULL, or the error message."""
    cdef size_t len_bytes = 0
    cdef const char *at
    cdef double number
    cdef Py_ssize_t text_bytes
    cdef Span *words
    cdef char *digits
    cdef int index
    cdef int type
    if argc == 0:
        return b"-ERR Please specify at least one argument for this redis lib call"
    if (<perform_fn> _make_room)(job, argc) == -1:
        return BROKE
    words = <Span *> job.called.data
    digits = <char *> job.digits.data
    for index in range(argc):
        type = lua.type(L, index + 1)
        if type == LUA_TSTRING:
            at = lua.tolstring(L, index + 1, &len_bytes)
            words[index] = span_of(at, <Py_ssize_t> len_bytes)
        elif type == LUA_TNUMBER:
            number = lua.tonumber(L, index + 1)
            # Lua's own conversion would lose digits. Adding 0 turns -0 into 0, which commands take as an integer.
            text_bytes = (<format_fn> double_to_bytes)(number + 0.0, <uint8_t *> digits)
            if text_bytes == -1:
                return BROKE
            words[index] = span_of(b"-nan", 4) if isnan(number) and signbit(number) else span_of(digits, text_bytes)
            digits += DOUBLE_TEXT_BYTES
        else:
            return b"-ERR Lua redis lib command arguments must be strings or integers"
    return NULL


cdef int _command(lua_State *L, bint raises) noexcept:
    cdef Machine *machine = machine_of(L)
    cdef Job *job = <Job *> machine.owner
    cdef int argc = lua.gettop(L)
    cdef const char *wrong = b"-ERR redis.call can only be called inside a script invocation"
    machine_poll(machine, L)
    if job.runs:
        wrong = _take_words(L, job, argc)
    if wrong == BROKE:
        return machine_break(machine, L)
    if wrong != NULL:
        lua_push_error(L, wrong, <Py_ssize_t> strlen(wrong))
        return lua.error(L) if raises else 1
    if (<command_fn> _perform)(machine, argc) == -1:
        return machine_break(machine, L)
    if job.reader.at[0] == 45:  # '-'
        lua_push_reply(machine, L, &job.reader)
        lua.pushboolean(L, 1)
        lua.setfield(L, -2, field_names()[FIELD_COUNTED])
        return lua.error(L) if raises else 1
    lua_push_reply(machine, L, &job.reader)
    return 1


cdef int _redis_call(lua_State *L) noexcept:
    return _command(L, True)


cdef int _redis_pcall(lua_State *L) noexcept:
    return _command(L, False)


cdef int _error_reply(lua_State *L) noexcept:
    cdef size_t len_bytes = 0
    cdef const char *text
    if lua.gettop(L) != 1 or lua.type(L, 1) != LUA_TSTRING:
        text = b"-ERR wrong number or type of arguments"
        lua_push_error(L, text, <Py_ssize_t> strlen(text))
        return 1
    text = lua.tolstring(L, 1, &len_bytes)
    lua_push_error(L, text, <Py_ssize_t> len_bytes)
    return 1


cdef int _status_reply(lua_State *L) noexcept:
    if lua.gettop(L) != 1 or lua.type(L, 1) != LUA_TSTRING:
        return _error_reply(L)
    lua.createtable(L, 0, 1)
    lua.pushvalue(L, 1)
    lua.setfield(L, -2, b"ok")
    return 1


cdef int _sha1hex(lua_State *L) noexcept:
    cdef size_t len_bytes = 0
    cdef const char *text
    cdef char digest[DIGEST_CHARS]
    if lua.gettop(L) != 1:
        return _raise(L, b"-ERR wrong number of arguments")
    text = lua.tolstring(L, 1, &len_bytes)
    if (<digest_fn> _write_digest)(span_of(text, <Py_ssize_t> len_bytes), digest) == -1:
        return machine_break(machine_of(L), L)
    lua.pushlstring(L, digest, DIGEST_CHARS)
    return 1


cdef int _log(lua_State *L) noexcept:
    cdef int count = lua.gettop(L)
    cdef size_t len_bytes = 0
    cdef const char *text
    cdef Text *line = text_begin(L)
    cdef int level
    cdef int index
    if count < 2:
        return _raise(L, b"-ERR redis.log() requires two arguments or more.")
    if not lua.isnumber(L, 1):
        return _raise(L, b"-ERR First argument must be a number (log level).")
    if not -1 < lua.tonumber(L, 1) < LOG_LEVEL_MAX + 1:
        return _raise(L, b"-ERR Invalid debug level.")
    level = <int> lua.tonumber(L, 1)
    for index in range(2, count + 1):
        machine_poll(machine_of(L), L)
        text = lua.tolstring(L, index, &len_bytes)
        if text != NULL:
            text_put_byte(L, line, c' ')
            text_put(L, line, text, len_bytes)
    if line.used_bytes > 0 and (<log_fn> _log_line)(level, span_of(line.at + 1, <Py_ssize_t> line.used_bytes - 1)) == -1:
        return machine_break(machine_of(L), L)
    return 0


cdef int _setresp(lua_State *L) noexcept:
    cdef double wanted
    if lua.gettop(L) != 1:
        return _raise(L, b"-ERR redis.setresp() requires one argument.")
    wanted = lua.tonumber(L, 1)
    if wanted != 2 and wanted != 3:
        return _raise(L, b"-ERR RESP version must be 2 or 3.")
    _speak(job_of(L), <int> wanted)
    return 0


cdef int _set_repl(lua_State *L) noexcept:
    if lua.gettop(L) != 1:
        return _raise(L, b"-ERR redis.set_repl() requires two arguments.")
    if lua.tonumber(L, 1) != 3:
        return _raise(
            L, b"-ERR redis.set_repl(): only REPL_ALL is supported, replicas here have the same data as their primary."
        )
    return 0


cdef int _replicate_commands(lua_State *L) noexcept:
    lua.pushboolean(L, 1)  # scripts are always replicated as their effects
    return 1


cdef int _breakpoint(lua_State *L) noexcept:
    lua.pushboolean(L, 0)  # there is no debugger
    return 1


cdef int _debug(lua_State *_L) noexcept:
    return 0


cdef int _acl_check_cmd(lua_State *L) noexcept:
    """Whether the user who called the script may run this command."""
    cdef Job *job = job_of(L)
    cdef int argc = lua.gettop(L)
    cdef int found
    cdef const char *wrong = b"-ERR redis.acl_check_cmd can only be called inside a script invocation"
    if job.runs:
        wrong = _take_words(L, job, argc)
    if wrong != NULL and wrong != BROKE:
        return _raise(L, wrong)
    found = -1 if wrong == BROKE else (<perform_fn> _permission)(job, argc)
    if found == -1:
        return machine_break(machine_of(L), L)
    if found == NO_SUCH_COMMAND:
        return _raise(L, b"-ERR Invalid command passed to redis.acl_check_cmd()")
    if found == WRONG_ARITY:
        return _raise(L, b"-ERR Wrong number of args for redis.acl_check_cmd()")
    lua.pushboolean(L, found)
    return 1


cdef int _register(lua_State *L) noexcept:
    """Registers a function: (callback, name, flags, description). The prelude has checked the arguments."""
    cdef Machine *machine = machine_of(L)
    cdef Job *job = <Job *> machine.owner
    cdef Span words[3]
    cdef size_t len_bytes
    cdef int index
    cdef const char *wrong = NULL
    for index in range(3):
        len_bytes = 0
        words[index].at = <const uint8_t *> lua.tolstring(L, index + 2, &len_bytes)
        words[index].len_bytes = <Py_ssize_t> len_bytes
    if job.registered == NULL:
        return _raise(L, b"-ERR redis.register_function can only be called on FUNCTION LOAD command")
    lua.pushvalue(L, 1)
    job.reference = keep_function(L)
    if (<register_fn> _note_function)(job, words, &wrong) == -1:
        return machine_break(machine, L)
    if wrong != NULL:
        lua.unref(L, LUA_REGISTRYINDEX, job.reference)
        return _raise(L, wrong)
    return 0


cdef int _set_number(lua_State *L, const char *name, double value) noexcept:
    lua.pushnumber(L, value)
    lua.setfield(L, -2, name)
    return 0


cdef int make_redis(lua_State *L) noexcept:
    """Pushes the table `redis`, and installs the other libraries as globals."""
    open_compiler(L)
    open_coroutines(L)
    open_patterns(L)
    open_tables(L)
    open_cjson(L)
    lua.setfield(L, LUA_GLOBALSINDEX, b"cjson")
    open_cmsgpack(L)
    lua.setfield(L, LUA_GLOBALSINDEX, b"cmsgpack")
    open_struct(L)
    lua.setfield(L, LUA_GLOBALSINDEX, b"struct")
    open_bit(L)
    lua.setfield(L, LUA_GLOBALSINDEX, b"bit")
    lua.createtable(L, 0, 24)
    set_function(L, b"call", _redis_call)
    set_function(L, b"pcall", _redis_pcall)
    set_function(L, b"error_reply", _error_reply)
    set_function(L, b"status_reply", _status_reply)
    set_function(L, b"sha1hex", _sha1hex)
    set_function(L, b"log", _log)
    set_function(L, b"setresp", _setresp)
    set_function(L, b"set_repl", _set_repl)
    set_function(L, b"replicate_commands", _replicate_commands)
    set_function(L, b"breakpoint", _breakpoint)
    set_function(L, b"debug", _debug)
    set_function(L, b"acl_check_cmd", _acl_check_cmd)
    set_function(L, b"register", _register)  # for the prelude
    _set_number(L, b"LOG_DEBUG", 0)
    _set_number(L, b"LOG_VERBOSE", 1)
    _set_number(L, b"LOG_NOTICE", 2)
    _set_number(L, b"LOG_WARNING", 3)
    _set_number(L, b"REPL_NONE", 0)
    _set_number(L, b"REPL_AOF", 1)
    _set_number(L, b"REPL_SLAVE", 2)
    _set_number(L, b"REPL_REPLICA", 2)
    _set_number(L, b"REPL_ALL", 3)
    lua.pushstring(L, VERSION_AT)
    lua.setfield(L, -2, b"REDIS_VERSION")
    _set_number(L, b"REDIS_VERSION_NUM", VERSION_NUMBER)
    return 1


cdef bytes _VERSION = REDIS_VERSION.encode()
cdef const char *VERSION_AT = _VERSION
cdef int VERSION_NUMBER = int.from_bytes(bytes(int(part) for part in REDIS_VERSION.split(".")), "big")


# ------------------------------------------------------------------------------- helpers that use Python

cdef int _make_room(Job *job, int argc) except -1:
    buf_reserve(&job.called, argc * sizeof(Span))
    return buf_reserve(&job.digits, argc * DOUBLE_TEXT_BYTES)


cdef int _perform(Machine *machine, int argc) except -1:
    cdef Job *job = <Job *> machine.owner
    cdef Frame frame = <Frame> job.frame
    if frame.session.engine.evictor.held_bytes_max and not frame.read_only:
        _run_within_budget(frame, <Span *> job.called.data, argc, machine.used_bytes)
    else:
        frame.run(<Span *> job.called.data, argc)
    return frame.read(&job.reader)


# Lua, the heap and the backlog may each take the free memory until the next check, and one script can fill all three.
# So a command must know what Lua has taken before it, and Lua must know what the command has taken.
cdef int _run_within_budget(Frame frame, Span *argv, int argc, size_t lua_bytes) except -1:
    cdef int64_t given_bytes = 0, held_bytes, offset
    cdef int index
    if not frame.wrote and not frame.caller.running_script_or_multi:
        forget_written()

    tidy_if_crowded(_held_bytes(frame))
    for index in range(argc):
        given_bytes += argv[index].len_bytes
    if given_bytes >= REVIEW_STEP_BYTES or lua_bytes >= reviewed_lua_bytes + REVIEW_STEP_BYTES:
        _review(given_bytes)

    held_bytes, offset = _held_bytes(frame), _offset(frame)
    frame.run(argv, argc)
    written.stored_bytes += _held_bytes(frame) - held_bytes
    written.stream_bytes += _offset(frame) - offset

    if max(given_bytes, written.stored_bytes + written.stream_bytes - written.reviewed_bytes) >= REVIEW_STEP_BYTES:
        _review(0)
    return 0


cdef inline int64_t _held_bytes(Frame frame) noexcept:
    return <int64_t> frame.session.keyspace.store.heap.held_bytes


cdef inline int64_t _offset(Frame frame) noexcept:
    return <int64_t> frame.session.engine.effects.offset


cdef int _review(int64_t given_bytes) except -1:
    if not review_script(max(written.stored_bytes, 0), written.stream_bytes, given_bytes):
        written.stream_bytes = 0
    written.reviewed_bytes = written.stored_bytes + written.stream_bytes
    return 0


def note_lua_size(size_t used_bytes):
    """Says how much Lua held when the memory limits were computed."""
    global reviewed_lua_bytes
    reviewed_lua_bytes = used_bytes


cdef int _permission(Job *job, int argc) except -1:
    cdef Session session = (<Frame> job.frame).session
    cdef Span *words = <Span *> job.called.data
    cdef void *found = session.engine.registry.find(words[0])
    cdef Command command = None if found == NULL else <Command> <PyObject *> found
    cdef Span *own_words = session.argv
    cdef int own_count = session.argc
    if command is not None and command.children is not None and argc > 1:
        command = command.children.get(span_bytes(words[1]).lower())
    if command is None:
        return NO_SUCH_COMMAND
    if (command.arity > 0 and argc != command.arity) or argc < -command.arity:
        return WRONG_ARITY
    session.argv = words if session.key_prefix is None else session.key_prefix.put(command, words, argc)
    session.argc = argc
    try:
        return may_run(session, command)
    finally:
        session.argv = own_words
        session.argc = own_count


cdef int _note_function(Job *job, const Span *words, const char **wrong) except -1:
    """Adds a function to the library, or sets `wrong` to the error message."""
    cdef Script function = Script()
    function.name = span_bytes(words[0])
    function.reference = job.reference
    function.flags = read_flags(filter(None, span_bytes(words[1]).lower().split(b",")))
    function.flag_names = names_of_flags(function.flags)
    function.description = None if words[2].at == NULL else span_bytes(words[2])
    if not is_name(function.name):
        wrong[0] = b"-ERR Function names can only contain letters, numbers, or underscores(_) and must be at least one character long"
    elif function.flags == UNKNOWN_FLAG:
        wrong[0] = b"-ERR unknown flag given"
    elif (<dict> <PyObject *> job.registered).setdefault(function.name.lower(), function) is not function:
        wrong[0] = b"-ERR Function already exists in the library"
    return 0


cdef int _speak(Job *job, int resp) noexcept:
    job.script_resp = resp
    (<Frame> job.frame).session.resp = resp
    return 0


cdef int _write_digest(Span text, char *into) except -1:
    cdef bytes digest = hashlib.sha1(span_bytes(text), usedforsecurity=False).hexdigest().encode()
    memcpy(into, <const char *> digest, DIGEST_CHARS)
    return 0


cdef int _log_line(int level, Span text) except -1:
    log.log(_LOG_LEVELS[level], "script: %s", span_bytes(text).decode("utf-8", "backslashreplace"))
    return 0
