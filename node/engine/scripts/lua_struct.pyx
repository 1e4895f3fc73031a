"""`struct` for scripts: packs and unpacks binary data by a format string, as in Redis.

    > <     big endian, little endian from here on       b B  h H  l L  T    integers of 1, 2, 8, 8 bytes
    !n      alignment to at most n from here on          in In               integers of n bytes, 4 without n
    x       a zero byte                                  f d                 float, double
    s       a zero-terminated string                     cn                  n characters; c0: the previous value is the length

Source: https://www.inf.puc-rio.br/~roberto/struct/
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memchr, memcpy

from node.engine.memory.characters cimport is_digit
from node.engine.memory.truncation cimport truncate_to_int64, truncate_to_uint64
from node.engine.scripts.lua cimport LuaApi, lua_load, lua_State
from node.engine.scripts.lua_sandbox cimport Text, machine_of, machine_poll
from node.engine.scripts.lua_text cimport raise_here, set_function, text_begin, text_push, text_put, text_put_byte

cdef enum:
    INTEGER_BYTES_MAX = 32
    ALIGNMENT = 8

cdef LuaApi lua
lua_load(&lua)

cdef struct Layout:
    const char *at  # the rest of the format, which ends with a zero byte
    bint little
    size_t alignment
    char option
    size_t size


cdef size_t _number(lua_State *L, Layout *layout, size_t otherwise) noexcept:
    cdef uint64_t value = 0
    if not is_digit(layout.at[0]):
        return otherwise
    while is_digit(layout.at[0]):
        value = value * 10 + <uint64_t> (layout.at[0] - 48)
        layout.at += 1
        if value > 0x7FFFFFFF:
            raise_here(L, b"integral size overflow")
    return <size_t> value


cdef bint _next(lua_State *L, Layout *layout) noexcept:
    """Reads the next option that describes data, and applies any control options before it. False: the format has ended."""
    cdef char option
    while layout.at[0]:
        machine_poll(machine_of(L), L)
        option = layout.at[0]
        layout.at += 1
        layout.option = option
        layout.size = 0
        if option == 62 or option == 60:  # '>', '<'
            layout.little = option == 60
        elif option == 33:  # '!'
            layout.alignment = _number(L, layout, ALIGNMENT)
            if layout.alignment == 0 or layout.alignment & (layout.alignment - 1):
                raise_here(L, lua.pushfstring(L, b"alignment %d is not a power of 2", <int> layout.alignment))
        elif option != 32:
            if option in (98, 66, 120):  # b B x
                layout.size = 1
            elif option in (104, 72):  # h H
                layout.size = 2
            elif option in (108, 76, 84, 100):  # l L T d
                layout.size = 8
            elif option == 102:  # f
                layout.size = 4
            elif option == 99:  # c
                layout.size = _number(L, layout, 1)
            elif option in (105, 73):  # i I
                layout.size = _number(L, layout, 4)
                if layout.size > INTEGER_BYTES_MAX:
                    raise_here(L, lua.pushfstring(L, b"integral size %d is larger than limit of %d", <int> layout.size, INTEGER_BYTES_MAX))
            elif option != 115:  # s
                lua.argerror(L, 1, lua.pushfstring(L, b"invalid format option '%c'", option))
            return True
    return False


cdef size_t _padding(const Layout *layout, size_t at_bytes) noexcept:
    cdef size_t size = min(layout.size, layout.alignment)
    if size <= 1 or layout.option == 99:
        return 0
    return (size - (at_bytes & (size - 1))) & (size - 1)


cdef int _begin(lua_State *L, Layout *layout) noexcept:
    layout.at = lua.checklstring(L, 1, NULL)
    layout.little = True  # the native order of all supported machines
    layout.alignment = 1
    return 0


cdef int _put_swapped(lua_State *L, Text *text, const uint8_t *data, size_t size, bint little) noexcept:
    cdef size_t index
    for index in range(size):
        text_put_byte(L, text, data[index] if little else data[size - 1 - index])
    return 0


cdef int _pack(lua_State *L) noexcept:
    cdef Layout layout
    cdef Text *text = text_begin(L)
    cdef int given = 1
    cdef size_t len_bytes = 0
    cdef const char *at
    cdef double number
    cdef float small
    cdef uint64_t integer
    cdef uint8_t bytes[INTEGER_BYTES_MAX]
    cdef size_t index, _padded
    _begin(L, &layout)
    lua.pushnil(L)  # a sentinel, so that a missing argument reads as nil
    while _next(L, &layout):
        for _padded in range(_padding(&layout, text.used_bytes)):
            text_put_byte(L, text, 0)
        if layout.option == 120:  # x
            text_put_byte(L, text, 0)
            continue
        given += 1
        if layout.option == 115 or layout.option == 99:  # s c
            at = lua.checklstring(L, given, &len_bytes)
            if layout.size == 0:
                layout.size = len_bytes
            if len_bytes < layout.size:
                return lua.argerror(L, given + 1, b"string too short")
            text_put(L, text, at, layout.size)
            if layout.option == 115:
                text_put_byte(L, text, 0)
            continue
        number = lua.checknumber(L, given)
        if layout.option == 100:  # d
            _put_swapped(L, text, <const uint8_t *> &number, 8, layout.little)
        elif layout.option == 102:  # f
            small = <float> number
            _put_swapped(L, text, <const uint8_t *> &small, 4, layout.little)
        else:
            integer = truncate_to_uint64(number)
            for index in range(layout.size):
                bytes[index] = <uint8_t> integer
                integer >>= 8
            _put_swapped(L, text, bytes, layout.size, layout.little)
    text_push(L, text)
    return 1


cdef double _integer(const uint8_t *at, const Layout *layout) noexcept:
    cdef uint64_t value = 0
    cdef uint64_t sign
    cdef size_t index
    for index in range(layout.size):
        value = (value << 8) | (at[layout.size - 1 - index] if layout.little else at[index])
    if layout.option in (98, 104, 108, 105) and layout.size > 0:  # b h l i
        sign = <uint64_t> 1 << (min(layout.size, <size_t> 8) * 8 - 1)
        return <double> <int64_t> ((value ^ sign) - sign)
    return <double> value


cdef int _unpack(lua_State *L) noexcept:
    cdef Layout layout
    cdef size_t len_bytes = 0
    cdef const uint8_t *data
    cdef const uint8_t *end
    cdef size_t at
    cdef size_t index
    cdef int found = 0
    cdef double number
    cdef float small
    cdef uint8_t bytes[8]
    _begin(L, &layout)
    data = <const uint8_t *> lua.checklstring(L, 2, &len_bytes)
    at = 1 if lua.type(L, 3) <= 0 else <size_t> truncate_to_int64(lua.checknumber(L, 3))
    if at == 0:
        return lua.argerror(L, 3, b"offset must be 1 or greater")
    at -= 1
    while _next(L, &layout):
        at += _padding(&layout, at)
        if layout.option == 99 and layout.size == 0:
            if found == 0 or not lua.isnumber(L, -1):
                return raise_here(L, b"format 'c0' needs a previous size")
            layout.size = <size_t> truncate_to_int64(lua.tonumber(L, -1))
            lua.settop(L, -2)
            found -= 1
        if layout.size > len_bytes or at > len_bytes - layout.size:
            return lua.argerror(L, 2, b"data string too short")
        if not lua.checkstack(L, 8):
            return raise_here(L, b"too many results")
        if layout.option == 120:  # x
            at += 1
            continue
        found += 1
        if layout.option == 99:  # c
            lua.pushlstring(L, <const char *> data + at, layout.size)
        elif layout.option == 115:  # s
            end = <const uint8_t *> memchr(data + at, 0, len_bytes - at)
            if end == NULL:
                return raise_here(L, b"unfinished string in data")
            layout.size = <size_t> (end - data) - at
            lua.pushlstring(L, <const char *> data + at, layout.size)
            at += 1
        elif layout.option == 100 or layout.option == 102:  # d f
            for index in range(layout.size):
                bytes[index] = data[at + (index if layout.little else layout.size - 1 - index)]
            if layout.option == 100:
                memcpy(&number, bytes, 8)
            else:
                memcpy(&small, bytes, 4)
                number = small
            lua.pushnumber(L, number)
        else:
            lua.pushnumber(L, _integer(data + at, &layout))
        at += layout.size
    lua.pushnumber(L, <double> (at + 1))
    return found + 1


cdef int _size(lua_State *L) noexcept:
    cdef Layout layout
    cdef size_t whole = 0
    _begin(L, &layout)
    while _next(L, &layout):
        whole += _padding(&layout, whole)
        if layout.option == 115:
            return lua.argerror(L, 1, b"option 's' has no fixed size")
        if layout.option == 99 and layout.size == 0:
            return lua.argerror(L, 1, b"option 'c0' has no fixed size")
        whole += layout.size
    lua.pushnumber(L, <double> whole)
    return 1


cdef int open_struct(lua_State *L) noexcept:
    lua.createtable(L, 0, 3)
    set_function(L, b"pack", _pack)
    set_function(L, b"unpack", _unpack)
    set_function(L, b"size", _size)
    return 1
