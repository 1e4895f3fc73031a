"""`cmsgpack` for scripts: encodes and decodes MessagePack, as in Redis.

An unsupported value (a function) is encoded as nil, and so is a table nested more than 16 deep. Source of the format:
https://github.com/msgpack/msgpack/blob/master/spec.md
"""

from libc.stdint cimport int16_t, int32_t, int64_t, int8_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.memory.truncation cimport truncate_to_int64
from node.engine.scripts.lua cimport (
    LUA_TBOOLEAN,
    LUA_TNUMBER,
    LUA_TSTRING,
    LUA_TTABLE,
    LuaApi,
    lua_load,
    lua_State,
)
from node.engine.scripts.lua_sandbox cimport Text, machine_of, machine_poll
from node.engine.scripts.lua_text cimport raise_here, set_function, text_begin, text_push, text_put, text_put_byte

cdef enum:
    NESTED_MAX = 16

cdef LuaApi lua
lua_load(&lua)

# The unread input. Every read is checked against `end`.
cdef struct Source:
    const uint8_t *at
    const uint8_t *end


# ------------------------------------------------------------------------------------------------ writing

cdef int _put_head(lua_State *L, Text *text, uint8_t kind, uint64_t value, int size) noexcept:
    """Writes a type byte and a big-endian number of `size` bytes."""
    cdef int shift
    text_put_byte(L, text, kind)
    for shift in range(size * 8 - 8, -8, -8):
        text_put_byte(L, text, <uint8_t> (value >> shift))
    return 0


cdef int _put_number(lua_State *L, Text *text, double number) noexcept:
    cdef int64_t integer
    cdef uint64_t bits = 0
    cdef uint32_t small_bits = 0
    cdef float small
    if -9223372036854775808.0 <= number < 9223372036854775808.0 and <double> <int64_t> number == number:
        integer = <int64_t> number
        if integer >= 0:
            if integer <= 0x7F:
                return text_put_byte(L, text, <uint8_t> integer)
            if integer <= 0xFF:
                return _put_head(L, text, 0xCC, integer, 1)
            if integer <= 0xFFFF:
                return _put_head(L, text, 0xCD, integer, 2)
            if integer <= 0xFFFFFFFFLL:
                return _put_head(L, text, 0xCE, integer, 4)
            return _put_head(L, text, 0xCF, integer, 8)
        if integer >= -32:
            return text_put_byte(L, text, <uint8_t> integer)
        if integer >= -128:
            return _put_head(L, text, 0xD0, <uint64_t> integer, 1)
        if integer >= -32768:
            return _put_head(L, text, 0xD1, <uint64_t> integer, 2)
        if integer >= -2147483648LL:
            return _put_head(L, text, 0xD2, <uint64_t> integer, 4)
        return _put_head(L, text, 0xD3, <uint64_t> integer, 8)
    small = <float> number
    if <double> small == number:
        memcpy(&small_bits, &small, 4)
        return _put_head(L, text, 0xCA, small_bits, 4)
    memcpy(&bits, &number, 8)
    return _put_head(L, text, 0xCB, bits, 8)


cdef int _put_string(lua_State *L, Text *text) noexcept:
    cdef size_t len_bytes = 0
    cdef const char *at = lua.tolstring(L, -1, &len_bytes)
    if len_bytes < 32:
        text_put_byte(L, text, <uint8_t> (0xA0 | len_bytes))
    elif len_bytes <= 0xFF:
        _put_head(L, text, 0xD9, len_bytes, 1)
    elif len_bytes <= 0xFFFF:
        _put_head(L, text, 0xDA, len_bytes, 2)
    else:
        _put_head(L, text, 0xDB, len_bytes, 4)
    return text_put(L, text, at, len_bytes)


cdef int64_t _count(lua_State *L, bint *is_list) noexcept:
    """Counts the entries of the table on top of the stack. Sets `is_list` if its keys are 1 to that count."""
    cdef int64_t count = 0
    cdef double highest = 0
    cdef double key
    is_list[0] = True
    lua.pushnil(L)
    while lua.next(L, -2):
        lua.settop(L, -2)
        count += 1
        if is_list[0]:
            key = lua.tonumber(L, -1) if lua.type(L, -1) == LUA_TNUMBER else 0
            is_list[0] = key > 0 and <double> <int64_t> key == key
            highest = max(highest, key)
    is_list[0] = is_list[0] and highest == <double> count
    return count


cdef int _put(lua_State *L, Text *text, int depth) noexcept:
    """Encodes the value on top of the stack without popping it."""
    cdef int type = lua.type(L, -1)
    cdef int64_t count
    cdef int64_t index
    cdef bint is_list = False
    machine_poll(machine_of(L), L)
    if type == LUA_TNUMBER:
        return _put_number(L, text, lua.tonumber(L, -1))
    if type == LUA_TSTRING:
        return _put_string(L, text)
    if type == LUA_TBOOLEAN:
        return text_put_byte(L, text, 0xC3 if lua.toboolean(L, -1) else 0xC2)
    if type != LUA_TTABLE or depth == NESTED_MAX:
        return text_put_byte(L, text, 0xC0)
    if not lua.checkstack(L, 6):
        return raise_here(L, b"too many nested tables")
    count = _count(L, &is_list)
    if count <= 15:
        text_put_byte(L, text, <uint8_t> ((0x90 if is_list else 0x80) | count))
    elif count <= 0xFFFF:
        _put_head(L, text, 0xDC if is_list else 0xDE, <uint64_t> count, 2)
    else:
        _put_head(L, text, 0xDD if is_list else 0xDF, <uint64_t> count, 4)
    if is_list:
        for index in range(1, count + 1):
            lua.rawgeti(L, -1, <int> index)
            _put(L, text, depth + 1)
            lua.settop(L, -2)
        return 0
    lua.pushnil(L)
    while lua.next(L, -2):
        lua.pushvalue(L, -2)  # encode a copy: converting the key itself to a string would break `next`
        _put(L, text, depth + 1)
        lua.settop(L, -2)
        _put(L, text, depth + 1)
        lua.settop(L, -2)
    return 0


cdef int _pack(lua_State *L) noexcept:
    cdef Text *text = text_begin(L)
    cdef int given = lua.gettop(L)
    cdef int index
    if given == 0:
        return lua.argerror(L, 0, b"MessagePack pack needs input.")
    if not lua.checkstack(L, 2):
        return lua.argerror(L, 0, b"Too many arguments for MessagePack pack.")
    for index in range(1, given + 1):
        lua.pushvalue(L, index)
        _put(L, text, 0)
        lua.settop(L, -2)
    text_push(L, text)
    return 1


# ------------------------------------------------------------------------------------------------ reading

cdef uint64_t _take(lua_State *L, Source *source, int size) noexcept:
    """Reads a big-endian number of `size` bytes."""
    cdef uint64_t value = 0
    cdef int index
    if source.end - source.at < size:
        raise_here(L, b"Missing bytes in input.")
    for index in range(size):
        value = (value << 8) | source.at[index]
    source.at += size
    return value


cdef int _push_text(lua_State *L, Source *source, uint64_t len_bytes) noexcept:
    if <uint64_t> (source.end - source.at) < len_bytes:
        return raise_here(L, b"Missing bytes in input.")
    lua.pushlstring(L, <const char *> source.at, len_bytes)
    source.at += len_bytes
    return 0


cdef int _push_items(lua_State *L, Source *source, uint64_t count, bint is_map) noexcept:
    cdef uint64_t index
    if not lua.checkstack(L, 6):
        return raise_here(L, b"too many nested tables")
    lua.createtable(L, 0, 0)  # do not preallocate, because the count is untrusted
    for index in range(1, count + 1):
        _push(L, source)
        if is_map:
            _push(L, source)
            lua.rawset(L, -3)  # raises if the key is nil
        else:
            lua.rawseti(L, -2, <int> index)
    return 0


cdef int _push(lua_State *L, Source *source) noexcept:
    cdef uint8_t head = <uint8_t> _take(L, source, 1)
    cdef uint64_t bits
    cdef uint32_t small_bits
    cdef float small = 0
    cdef double number = 0
    machine_poll(machine_of(L), L)
    if head <= 0x7F:
        lua.pushnumber(L, head)
    elif head <= 0x8F:
        _push_items(L, source, head & 15, True)
    elif head <= 0x9F:
        _push_items(L, source, head & 15, False)
    elif head <= 0xBF:
        _push_text(L, source, head & 31)
    elif head >= 0xE0:
        lua.pushnumber(L, <int8_t> head)
    elif head == 0xC0:
        lua.pushnil(L)
    elif head == 0xC2 or head == 0xC3:
        lua.pushboolean(L, head & 1)
    elif head == 0xCA:
        small_bits = <uint32_t> _take(L, source, 4)
        memcpy(&small, &small_bits, 4)
        lua.pushnumber(L, small)
    elif head == 0xCB:
        bits = _take(L, source, 8)
        memcpy(&number, &bits, 8)
        lua.pushnumber(L, number)
    elif 0xCC <= head <= 0xCF:
        lua.pushnumber(L, <double> <int64_t> _take(L, source, 1 << (head - 0xCC)))
    elif head == 0xD0:
        lua.pushnumber(L, <int8_t> _take(L, source, 1))
    elif head == 0xD1:
        lua.pushnumber(L, <int16_t> _take(L, source, 2))
    elif head == 0xD2:
        lua.pushnumber(L, <int32_t> _take(L, source, 4))
    elif head == 0xD3:
        lua.pushnumber(L, <double> <int64_t> _take(L, source, 8))
    elif 0xD9 <= head <= 0xDB:
        _push_text(L, source, _take(L, source, 1 << (head - 0xD9)))
    elif head == 0xDC or head == 0xDD:
        _push_items(L, source, _take(L, source, 2 << (head - 0xDC)), False)
    elif head == 0xDE or head == 0xDF:
        _push_items(L, source, _take(L, source, 2 << (head - 0xDE)), True)
    else:
        return raise_here(L, b"Bad data format in input.")
    return 0


cdef int _read(lua_State *L, int64_t limit, int64_t offset) noexcept:
    """Pushes the values from `offset` on. With a limit, the offset of the next value (-1 at the end) precedes them."""
    cdef size_t len_bytes = 0
    cdef const uint8_t *data = <const uint8_t *> lua.checklstring(L, 1, &len_bytes)
    cdef Source source
    cdef bint whole = limit == 0 and offset == 0
    cdef int found = 0
    cdef const char *message
    if offset < 0 or limit < 0:
        message = lua.pushfstring(L, b"Invalid request to unpack with offset of %d and limit of %d.", <int> offset, <int> len_bytes)
        return raise_here(L, message)
    if offset > <int64_t> len_bytes:
        message = lua.pushfstring(L, b"Start offset %d greater than input length %d.", <int> offset, <int> len_bytes)
        return raise_here(L, message)
    source.at = data + offset
    source.end = data + len_bytes
    while source.at < source.end and (whole or found < limit):
        if not lua.checkstack(L, 8):
            return raise_here(L, b"too many values to unpack")
        _push(L, &source)
        found += 1
    if whole:
        return found
    lua.pushnumber(L, <double> (source.at - data) if source.at < source.end else -1)
    lua.insert(L, -found - 1)
    return found + 1


cdef int _unpack(lua_State *L) noexcept:
    return _read(L, 0, 0)


cdef int _unpack_one(lua_State *L) noexcept:
    return _read(L, 1, lua.optinteger(L, 2, 0))


cdef int _unpack_limit(lua_State *L) noexcept:
    return _read(L, truncate_to_int64(lua.checknumber(L, 2)), lua.optinteger(L, 3, 0))


cdef int open_cmsgpack(lua_State *L) noexcept:
    lua.createtable(L, 0, 5)
    set_function(L, b"pack", _pack)
    set_function(L, b"unpack", _unpack)
    set_function(L, b"unpack_one", _unpack_one)
    set_function(L, b"unpack_limit", _unpack_limit)
    lua.pushlstring(L, b"cmsgpack", 8)
    lua.setfield(L, -2, b"_NAME")
    return 1
