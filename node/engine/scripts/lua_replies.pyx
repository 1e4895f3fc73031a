"""Converts replies to Lua values and back.

    reply                     Lua value                       reply                        Lua value
    $3 foo                    "foo"                           %1 ... (RESP3)               {map = {...}}
    :5                        5                               ~1 ...                       {set = {x = true}}
    +OK                       {ok = "OK"}                     ,1.5                         {double = 1.5}
    -ERR no                   {err = "ERR no"}                (123                         {big_number = "123"}
    *2 ...                    {..., ...}                      =7 txt:foo                   {verbatim_string = {...}}
    $-1, *-1                  false                           _                            nil
                                                              #t                           true

From Lua to a reply, a number loses its fraction, an array ends at its first nil, and an unsupported value
(a function) becomes null. Source: https://redis.io/docs/latest/develop/interact/programmability/lua-api/

Nothing here holds a Python object while Lua may raise (lua.pxd says why).
"""

import re

from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport strtod
from libc.string cimport memchr, memmove

from node.engine.memory.buf cimport buf_append
from node.engine.memory.checkpoints cimport checkpoint_reply
from node.engine.memory.truncation cimport truncate_to_int64
from node.engine.requests.frame cimport Frame, ReplyReader, reader_bulk, reader_int64, reader_line
from node.engine.requests.metering cimport count_failure
from node.engine.requests.session cimport Session
from node.engine.scripts.job cimport Job
from node.engine.scripts.lua cimport (
    LUA_TBOOLEAN,
    LUA_TNIL,
    LUA_TNUMBER,
    LUA_TSTRING,
    LUA_TTABLE,
    LuaApi,
    lua_load,
    lua_State,
)
from node.engine.scripts.lua_sandbox cimport Machine, machine_poll
from node.engine.scripts.lua_text cimport raise_here
from node.engine.requests.resp cimport resp_bulk, resp_double, resp_line, resp_prefixed
from node.engine.memory.span cimport Span, span_bytes, span_of

from node.engine.memory.checkpoints import Stopped

cdef object ERROR_CODE = re.compile(rb"([\w.-]+) ")  # the code becomes a field name in INFO

cdef LuaApi lua
lua_load(&lua)

cdef const char *names[FIELDS]
names[:] = [
    b"err", b"ok", b"double", b"map", b"set", b"big_number", b"verbatim_string", b"string", b"format", b"ignore_error_stats_update",
]


cdef const char **field_names() noexcept:
    return names


# ------------------------------------------------------------------------------------------------ to Lua

cdef inline int _push(lua_State *L, Span text) noexcept:
    lua.pushlstring(L, <const char *> text.at, <size_t> text.len_bytes)
    return 0


cdef int lua_push_error(lua_State *L, const char *text, Py_ssize_t len_bytes) noexcept:
    lua.createtable(L, 0, 4)  # with spare slots for fields that are added later
    if len_bytes > 0 and text[0] == 45:  # '-'
        text += 1
        len_bytes -= 1
    while len_bytes > 0 and text[len_bytes - 1] in b"\r\n":
        len_bytes -= 1
    if len_bytes == 0 or memchr(text, 32, <size_t> len_bytes) == NULL:
        lua.pushlstring(L, b"ERR ", 4)
        lua.pushlstring(L, text, <size_t> len_bytes)
        lua.concat(L, 2)
    else:
        lua.pushlstring(L, text, <size_t> len_bytes)
    lua.setfield(L, -2, b"err")
    return 0


cdef inline int _descend(lua_State *L) noexcept:
    return 0 if lua.checkstack(L, 8) else raise_here(L, b"reached lua stack limit")


cdef int lua_push_reply(Machine *machine, lua_State *L, ReplyReader *reader) noexcept:
    cdef uint8_t kind = reader.at[0]
    cdef Span line = reader_line(reader)
    cdef int64_t count
    cdef int64_t index, _index
    machine_poll(machine, L)
    if kind == 36:  # '$'
        count = reader_int64(line)
        if count < 0:
            lua.pushboolean(L, 0)
        else:
            _push(L, reader_bulk(reader, count))
    elif kind == 58:  # ':'
        lua.pushnumber(L, <double> reader_int64(line))
    elif kind == 43:  # '+'
        lua.createtable(L, 0, 1)
        _push(L, line)
        lua.setfield(L, -2, b"ok")
    elif kind == 45:  # '-'
        lua_push_error(L, <const char *> line.at, line.len_bytes)
    elif kind == 42 or kind == 62:  # '*', '>'
        count = reader_int64(line)
        if count < 0:
            lua.pushboolean(L, 0)
            return 0
        _descend(L)
        lua.createtable(L, <int> count, 0)
        for index in range(1, count + 1):
            lua_push_reply(machine, L, reader)
            lua.rawseti(L, -2, <int> index)
    elif kind == 37 or kind == 126:  # '%', '~'
        count = reader_int64(line)
        _descend(L)
        lua.createtable(L, 0, 1)
        lua.createtable(L, 0, <int> count)
        for _index in range(count):
            lua_push_reply(machine, L, reader)
            if kind == 37:
                lua_push_reply(machine, L, reader)
            else:
                lua.pushboolean(L, 1)
            lua.rawset(L, -3)
        lua.setfield(L, -2, names[<int> (FIELD_MAP if kind == 37 else FIELD_SET)])
    elif kind == 44:  # ','
        lua.createtable(L, 0, 1)
        lua.pushnumber(L, strtod(<const char *> line.at, NULL))
        lua.setfield(L, -2, b"double")
    elif kind == 35:  # '#'
        lua.pushboolean(L, line.at[0] == 116)
    elif kind == 40:  # '('
        lua.createtable(L, 0, 1)
        _push(L, line)
        lua.setfield(L, -2, b"big_number")
    elif kind == 61:  # '='
        line = reader_bulk(reader, reader_int64(line))
        lua.createtable(L, 0, 1)
        lua.createtable(L, 0, 2)
        _push(L, span_of(line.at + 4, line.len_bytes - 4))
        lua.setfield(L, -2, b"string")
        _push(L, span_of(line.at, 3))
        lua.setfield(L, -2, b"format")
        lua.setfield(L, -2, b"verbatim_string")
    else:  # '_'
        lua.pushnil(L)
    return 0


# ---------------------------------------------------------------------------------------------- from Lua

# Pushes t[name] of the table on top.
cdef inline int _field(lua_State *L, ReplyWriter *writer, int field) noexcept:
    lua.pushvalue(L, writer.fields - field)
    lua.rawget(L, -2)
    return lua.type(L, -1)


cdef inline Span _text(lua_State *L) noexcept:
    cdef size_t len_bytes = 0
    cdef const char *at = lua.tolstring(L, -1, &len_bytes)  # the value is a string, so this does not allocate
    return span_of(at, <Py_ssize_t> len_bytes)


# Reads t[name] of the table on top, if it is a string. The text stays valid, because the table refers to it.
cdef inline bint _text_field(lua_State *L, ReplyWriter *writer, int field, Span *text) noexcept:
    cdef bint found = _field(L, writer, field) == LUA_TSTRING
    if found:
        text[0] = _text(L)
    lua.settop(L, -2)
    return found


cdef int _write_null(ReplyWriter *writer) except -1:
    if writer.resp >= 3:
        return buf_append(writer.out, b"_\r\n", 3)
    return buf_append(writer.out, b"$-1\r\n", 5)


cdef bint _passes_output_limit(Py_ssize_t more_bytes) except -1:
    """True: the reply is dropped and the connection will close. The script still ends normally, because it may have written."""
    try:
        return checkpoint_reply(more_bytes)
    except Stopped:
        return True


cdef int lua_write_reply(lua_State *L, ReplyWriter *writer) except -1:
    cdef int top, outcome, type = lua.type(L, -1)
    machine_poll(writer.machine, L)
    if writer.out.used_bytes > writer.end_bytes:
        return TOO_LARGE
    if _passes_output_limit(<Py_ssize_t> lua.objlen(L, -1) if type == LUA_TSTRING else 0):
        return TOO_LARGE
    if type == LUA_TSTRING:
        return resp_bulk(writer.out, _text(L))
    if type == LUA_TNUMBER:
        return resp_prefixed(writer.out, 58, truncate_to_int64(lua.tonumber(L, -1)))
    if type == LUA_TBOOLEAN:
        if writer.script_resp >= 3:
            if writer.resp >= 3:
                return buf_append(writer.out, b"#t\r\n" if lua.toboolean(L, -1) else b"#f\r\n", 4)
            return resp_prefixed(writer.out, 58, 1 if lua.toboolean(L, -1) else 0)
        if lua.toboolean(L, -1):
            return buf_append(writer.out, b":1\r\n", 4)
        return _write_null(writer)
    if type == LUA_TTABLE:
        if not lua.checkstack(L, 6):
            return TOO_DEEP
        top = lua.gettop(L)
        outcome = _write_table(L, writer)
        lua.settop(L, top)
        return outcome
    return _write_null(writer)


cdef int count_script_error(Machine *machine, Span text, bint counted) except -1:
    cdef Session caller = (<Frame> (<Job *> machine.owner).frame).caller
    caller.command.failed += 1
    count_failure(caller)
    if counted:
        return 0
    code = ERROR_CODE.match(span_bytes(span_of(text.at, min(text.len_bytes, <Py_ssize_t> 32))))
    return caller.engine.count_error(b"ERR" if code is None else code[1])


# May leave values above the table, which the caller pops.
cdef int _write_table(lua_State *L, ReplyWriter *writer) except -1:
    cdef Span text
    if _text_field(L, writer, FIELD_ERR, &text):
        _field(L, writer, FIELD_COUNTED)
        count_script_error(writer.machine, text, lua.toboolean(L, -1))
        return resp_line(writer.out, 45, text)
    if _text_field(L, writer, FIELD_OK, &text):
        return resp_line(writer.out, 43, text)
    if _field(L, writer, FIELD_DOUBLE) == LUA_TNUMBER:
        return resp_double(writer.out, writer.resp, lua.tonumber(L, -1))
    lua.settop(L, -2)
    if _text_field(L, writer, FIELD_BIG_NUMBER, &text):
        return _write_number(writer, text)
    if _field(L, writer, FIELD_VERBATIM) == LUA_TTABLE and _write_verbatim(L, writer):
        return WRITTEN
    lua.settop(L, -2)
    if _field(L, writer, FIELD_MAP) == LUA_TTABLE:
        return _write_pairs(L, writer, True)
    lua.settop(L, -2)
    if _field(L, writer, FIELD_SET) == LUA_TTABLE:
        return _write_pairs(L, writer, False)
    lua.settop(L, -2)
    return _write_items(L, writer)


cdef int _write_number(ReplyWriter *writer, Span digits) except -1:
    """Writes a big number, which is a bulk string in RESP2. Line breaks in it become blanks."""
    cdef Py_ssize_t mark
    if writer.resp >= 3:
        return resp_line(writer.out, 40, digits)
    resp_prefixed(writer.out, 36, digits.len_bytes)
    mark = writer.out.used_bytes
    resp_line(writer.out, 40, digits)
    memmove(writer.out.data + mark, writer.out.data + mark + 1, <size_t> digits.len_bytes + 2)
    writer.out.used_bytes -= 1
    return 0


cdef bint _write_verbatim(lua_State *L, ReplyWriter *writer) except -1:
    """Writes the table {string = ..., format = ...} on top of the stack. False: it lacks one of these strings."""
    cdef Span text
    cdef Span format
    cdef uint8_t kind[4]
    cdef int index
    if not _text_field(L, writer, FIELD_STRING, &text) or not _text_field(L, writer, FIELD_FORMAT, &format):
        return False
    if writer.resp < 3:
        resp_bulk(writer.out, text)
        return True
    for index in range(3):
        kind[index] = format.at[index] if index < format.len_bytes else 32
    kind[3] = 58  # ':'
    resp_prefixed(writer.out, 61, text.len_bytes + 4)
    buf_append(writer.out, kind, 4)
    buf_append(writer.out, text.at, text.len_bytes)
    buf_append(writer.out, b"\r\n", 2)
    return True


cdef int _write_pairs(lua_State *L, ReplyWriter *writer, bint with_values) except -1:
    cdef int64_t count = 0
    cdef int outcome
    lua.pushnil(L)
    while lua.next(L, -2):
        lua.settop(L, -2)
        count += 1
    if writer.resp >= 3:
        resp_prefixed(writer.out, 37 if with_values else 126, count)
    else:
        resp_prefixed(writer.out, 42, count * 2 if with_values else count)
    lua.pushnil(L)
    while lua.next(L, -2):
        lua.pushvalue(L, -2)
        outcome = lua_write_reply(L, writer)
        lua.settop(L, -2)
        if outcome == WRITTEN and with_values:
            outcome = lua_write_reply(L, writer)
        lua.settop(L, -2)
        if outcome != WRITTEN:
            return outcome
    return 0


cdef int _write_items(lua_State *L, ReplyWriter *writer) except -1:
    cdef int count = 0
    cdef int index
    cdef int outcome
    while True:
        lua.rawgeti(L, -1, count + 1)
        index = lua.type(L, -1)
        lua.settop(L, -2)
        if index == LUA_TNIL:
            break
        count += 1
    resp_prefixed(writer.out, 42, count)
    for index in range(1, count + 1):
        lua.rawgeti(L, -1, index)
        outcome = lua_write_reply(L, writer)
        lua.settop(L, -2)
        if outcome != WRITTEN:
            return outcome
    return 0
