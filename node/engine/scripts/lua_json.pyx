"""`cjson` for scripts: encodes and decodes JSON, as in Redis.

A table with the keys 1, 2, 3 ... is an array, with null in any gap. Every other table, including the empty one, is an object.
null is decoded as cjson.null. A setting that a script changes (depth, digits) lasts until that script ends.

Source: https://kyne.au/~mark/software/lua-cjson-manual.html
"""

from libc.math cimport fabs, isfinite, isnan
from libc.stdint cimport int64_t, uint8_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod
from libc.string cimport memchr, memcmp, strlen, strncmp

from node.engine.memory.characters cimport UTF8_BYTES_MAX, hex_value, is_high_surrogate, is_low_surrogate, join_surrogates, write_utf8
from node.engine.memory.span cimport int64_to_bytes
from node.engine.scripts.lua cimport (
    LUA_TBOOLEAN,
    LUA_TLIGHTUSERDATA,
    LUA_TNIL,
    LUA_TNUMBER,
    LUA_TSTRING,
    LUA_TTABLE,
    LuaApi,
    lua_CFunction,
    lua_load,
    lua_State,
    lua_upvalue,
)
from node.engine.scripts.lua_sandbox cimport JsonRules, Text, machine_of, machine_poll
from node.engine.scripts.lua_text cimport raise_here, text_begin, text_push, text_put, text_put_byte

cdef extern from "strings.h":
    int strncasecmp(const char *left, const char *right, size_t len_bytes) noexcept

cdef enum:
    DIGITS_MAX = 14
    ESCAPE_COUNT = 8
    INT_MAX = 2147483647

cdef const char *ESCAPE_LETTERS = b'"\\/bfnrt'
cdef const char *ESCAPED_BYTES = b'"\\/\b\f\n\r\t'
cdef const char *ARRAY_MARK = b"__is_cjson_array"  # the metatable field that marks a table as an array

cdef LuaApi lua
lua_load(&lua)


# A copy from cjson.new() has its settings in an upvalue of each function.
cdef inline JsonRules *_rules(lua_State *L) noexcept:
    cdef JsonRules *own = <JsonRules *> lua.touserdata(L, lua_upvalue(1))
    return &machine_of(L).json if own == NULL else own


cdef int json_rules_begin(JsonRules *rules) noexcept:
    rules.digits = DIGITS_MAX
    rules.encode_depth_max = 1000
    rules.decode_depth_max = 1000
    rules.sparse_ratio = 2
    rules.sparse_safe = 10
    rules.sparse_convert = False
    rules.encode_invalid = 0
    rules.decode_invalid = True
    rules.marks_arrays = False
    return 0


# ------------------------------------------------------------------------------------------------ writing

cdef int _refuse(lua_State *L, int type, const char *why) noexcept:
    return raise_here(L, lua.pushfstring(L, b"Cannot serialise %s: %s", lua.type_name(L, type), why))


cdef int _put_string(lua_State *L, Text *text) noexcept:
    cdef size_t len_bytes = 0
    cdef const uint8_t *at = <const uint8_t *> lua.tolstring(L, -1, &len_bytes)
    cdef size_t begun = 0
    cdef size_t index
    cdef uint8_t byte
    cdef const char *known
    cdef char escaped[8]
    text_put_byte(L, text, 34)
    for index in range(len_bytes):
        byte = at[index]
        if byte >= 32 and byte != 34 and byte != 47 and byte != 92 and byte != 127:
            continue
        machine_poll(machine_of(L), L)
        text_put(L, text, at + begun, index - begun)
        begun = index + 1
        known = <const char *> memchr(ESCAPED_BYTES, byte, ESCAPE_COUNT)
        if known != NULL:
            text_put_byte(L, text, 92)
            text_put_byte(L, text, ESCAPE_LETTERS[known - ESCAPED_BYTES])
        else:
            snprintf(escaped, 8, b"\\u%04x", <int> byte)
            text_put(L, text, escaped, 6)
    text_put(L, text, at + begun, len_bytes - begun)
    return text_put_byte(L, text, 34)


cdef int _put_number(lua_State *L, Text *text, const JsonRules *rules, double number) noexcept:
    cdef char digits[32]
    cdef Py_ssize_t len_bytes
    if not isfinite(number):
        if rules.encode_invalid == 0:
            return _refuse(L, LUA_TNUMBER, b"must not be NaN or Inf")
        if rules.encode_invalid == 2:
            return text_put(L, text, b"null", 4)
        if isnan(number):
            return text_put(L, text, b"nan", 3)
    if 0 < fabs(number) < 1e14 and <double> <int64_t> number == number:
        len_bytes = int64_to_bytes(<int64_t> number, <uint8_t *> digits)
        if len_bytes <= rules.digits:
            return text_put(L, text, digits, len_bytes)
    snprintf(digits, 32, b"%.*g", rules.digits, number)
    return text_put(L, text, digits, strlen(digits))


cdef int _array_length(lua_State *L, const JsonRules *rules) noexcept:
    """Returns the array length of the table on top of the stack; -1: the table is an object."""
    cdef double highest = 0
    cdef double key
    cdef int items = 0
    lua.pushnil(L)
    while lua.next(L, -2):
        lua.settop(L, -2)
        key = lua.tonumber(L, -1) if lua.type(L, -1) == LUA_TNUMBER else 0
        if not 1 <= key <= INT_MAX or <double> <long long> key != key:
            lua.settop(L, -2)
            return -1
        highest = max(highest, key)
        items += 1
    if rules.sparse_ratio > 0 and highest > <double> items * rules.sparse_ratio and highest > rules.sparse_safe:
        if not rules.sparse_convert:
            return _refuse(L, LUA_TTABLE, b"excessively sparse array")
        return -1
    return <int> highest


cdef bint _is_marked_array(lua_State *L) noexcept:
    cdef bint marked
    if not lua.getmetatable(L, -1):
        return False
    lua.pushlstring(L, ARRAY_MARK, strlen(ARRAY_MARK))
    lua.rawget(L, -2)
    marked = lua.toboolean(L, -1)
    lua.settop(L, -3)
    return marked


cdef int _put_table(lua_State *L, Text *text, const JsonRules *rules, int depth) noexcept:
    cdef int length
    cdef bint marked
    cdef long long index  # the length may be INT_MAX
    cdef int type
    if depth > rules.encode_depth_max or not lua.checkstack(L, 6):
        return raise_here(L, lua.pushfstring(L, b"Cannot serialise, excessive nesting (%d)", depth))
    marked = _is_marked_array(L)
    length = <int> lua.objlen(L, -1) if marked else _array_length(L, rules)
    if marked or length > 0:
        text_put_byte(L, text, 91)
        for index in range(1, <long long> length + 1):
            if index > 1:
                text_put_byte(L, text, 44)
            lua.rawgeti(L, -1, <int> index)
            _put(L, text, rules, depth)
            lua.settop(L, -2)
        return text_put_byte(L, text, 93)
    text_put_byte(L, text, 123)
    index = 0
    lua.pushnil(L)
    while lua.next(L, -2):
        if index:
            text_put_byte(L, text, 44)
        index = 1
        type = lua.type(L, -2)
        if type == LUA_TNUMBER:
            text_put_byte(L, text, 34)
            _put_number(L, text, rules, lua.tonumber(L, -2))
            text_put_byte(L, text, 34)
        elif type == LUA_TSTRING:
            lua.pushvalue(L, -2)
            _put_string(L, text)
            lua.settop(L, -2)
        else:
            return _refuse(L, type, b"table key must be a number or string")
        text_put_byte(L, text, 58)
        _put(L, text, rules, depth)
        lua.settop(L, -2)
    return text_put_byte(L, text, 125)


cdef int _put(lua_State *L, Text *text, const JsonRules *rules, int depth) noexcept:
    """Encodes the value on top of the stack without popping it."""
    cdef int type = lua.type(L, -1)
    machine_poll(machine_of(L), L)
    if type == LUA_TSTRING:
        return _put_string(L, text)
    if type == LUA_TNUMBER:
        return _put_number(L, text, rules, lua.tonumber(L, -1))
    if type == LUA_TBOOLEAN:
        return text_put(L, text, b"true", 4) if lua.toboolean(L, -1) else text_put(L, text, b"false", 5)
    if type == LUA_TTABLE:
        return _put_table(L, text, rules, depth + 1)
    if type == LUA_TNIL or (type == LUA_TLIGHTUSERDATA and lua.touserdata(L, -1) == NULL):
        return text_put(L, text, b"null", 4)
    return _refuse(L, type, b"type not supported")


cdef int _encode(lua_State *L) noexcept:
    cdef Text *text
    if lua.gettop(L) != 1:
        return lua.argerror(L, 1, b"expected 1 argument")
    text = text_begin(L)
    _put(L, text, _rules(L), 0)
    text_push(L, text)
    return 1


# ------------------------------------------------------------------------------------------------ reading

cdef enum:
    T_OBJ_BEGIN
    T_OBJ_END
    T_ARR_BEGIN
    T_ARR_END
    T_STRING
    T_NUMBER
    T_BOOLEAN
    T_NULL
    T_COLON
    T_COMMA
    T_END
    T_ERROR

cdef const char *token_names[11]
token_names[:] = [
    b"T_OBJ_BEGIN", b"T_OBJ_END", b"T_ARR_BEGIN", b"T_ARR_END", b"T_STRING", b"T_NUMBER", b"T_BOOLEAN", b"T_NULL",
    b"T_COLON", b"T_COMMA", b"T_END",
]

# The input ends with a zero byte, as all Lua strings do.
cdef struct Reader:
    const char *data
    const char *at
    const JsonRules *rules
    Text *text  # the string that was read last
    int depth
    int token
    const char *token_at
    const char *error  # the message for a T_ERROR
    double number
    bint truth


cdef int _wrong(Reader *reader, const char *at, const char *error) noexcept:
    reader.token = T_ERROR
    reader.token_at = at
    reader.error = error
    return 0


cdef int _hex(const char *at) noexcept:
    """Parses four hexadecimal digits; -1: invalid."""
    cdef int value = 0
    cdef int index
    cdef int digit
    for index in range(4):
        digit = hex_value(at[index])
        if digit < 0:
            return -1
        value = value * 16 + digit
    return value


cdef int _read_string(lua_State *L, Reader *reader) noexcept:
    cdef const char *at = reader.at + 1
    cdef const char *begun
    cdef const char *letter
    cdef uint8_t encoded[UTF8_BYTES_MAX]
    cdef int code
    cdef int low
    reader.text.used_bytes = 0
    while True:
        begun = at
        while at[0] and at[0] != 34 and at[0] != 92:
            at += 1
        text_put(L, reader.text, begun, <size_t> (at - begun))
        if at[0] == 0:
            return _wrong(reader, at, b"unexpected end of string")
        if at[0] == 34:
            reader.at = at + 1
            return 0
        machine_poll(machine_of(L), L)
        if at[1] == c'u':
            code = _hex(at + 2)
            if is_high_surrogate(code):
                low = _hex(at + 8) if at[6] == 92 and at[7] == 117 else -1
                code = join_surrogates(code, low) if is_low_surrogate(low) else -1
                begun = at + 12
            else:
                begun = at + 6
                if is_low_surrogate(code):
                    code = -1
            if code < 0:
                return _wrong(reader, at, b"invalid unicode escape code")
            text_put(L, reader.text, encoded, write_utf8(encoded, code))
            at = begun
            continue
        letter = <const char *> memchr(ESCAPE_LETTERS, at[1], ESCAPE_COUNT)
        if letter == NULL:
            return _wrong(reader, at, b"invalid escape code")
        text_put_byte(L, reader.text, ESCAPED_BYTES[letter - ESCAPE_LETTERS])
        at += 2


cdef bint _is_odd_number(const char *at) noexcept:
    """Returns whether a number is invalid in JSON: it has a plus sign or leading zeros, or is hexadecimal, inf or nan."""
    if at[0] == 43:  # '+'
        return True
    if at[0] == 45:
        at += 1
    if at[0] == 48:
        return (at[1] | 32) == 120 or 48 <= at[1] <= 57
    return strncasecmp(at, b"inf", 3) == 0 or strncasecmp(at, b"nan", 3) == 0


cdef int _read_number(Reader *reader) noexcept:
    cdef char *end = NULL
    reader.token = T_NUMBER
    reader.number = strtod(reader.at, &end)
    if end == reader.at:
        return _wrong(reader, reader.at, b"invalid number")
    reader.at = end
    return 0


cdef bint _is_word(Reader *reader, const char *word, int token) noexcept:
    if strncmp(reader.at, word, strlen(word)) != 0:
        return False
    reader.at += strlen(word)
    reader.token = token
    return True


cdef int _next(lua_State *L, Reader *reader) noexcept:
    cdef char byte
    while reader.at[0] in (32, 9, 10, 13):
        reader.at += 1
    reader.token_at = reader.at
    byte = reader.at[0]
    if byte == 34:
        reader.token = T_STRING
        return _read_string(L, reader)
    if byte == 45 or 48 <= byte <= 57:
        if not reader.rules.decode_invalid and _is_odd_number(reader.at):
            return _wrong(reader, reader.at, b"invalid number")
        return _read_number(reader)
    reader.token = (
        T_OBJ_BEGIN if byte == 123 else T_OBJ_END if byte == 125 else T_ARR_BEGIN if byte == 91
        else T_ARR_END if byte == 93 else T_COLON if byte == 58 else T_COMMA if byte == 44
        else T_END if byte == 0 else T_ERROR
    )
    if reader.token == T_END:
        return 0
    if reader.token != T_ERROR:
        reader.at += 1
        return 0
    reader.truth = byte == 116
    if _is_word(reader, b"true", T_BOOLEAN) or _is_word(reader, b"false", T_BOOLEAN) or _is_word(reader, b"null", T_NULL):
        return 0
    if reader.rules.decode_invalid and _is_odd_number(reader.at):
        return _read_number(reader)
    return _wrong(reader, reader.at, b"invalid token")


cdef int _expected(lua_State *L, Reader *reader, const char *wanted) noexcept:
    cdef const char *found = reader.error if reader.token == T_ERROR else token_names[reader.token]
    cdef int position = <int> (reader.token_at - reader.data) + 1
    return raise_here(L, lua.pushfstring(L, b"Expected %s but found %s at character %d", wanted, found, position))


cdef int _descend(lua_State *L, Reader *reader) noexcept:
    cdef int position = <int> (reader.at - reader.data)
    reader.depth += 1
    if reader.depth <= reader.rules.decode_depth_max and lua.checkstack(L, 6):
        return 0
    return raise_here(L, lua.pushfstring(L, b"Found too many nested data structures (%d) at character %d", reader.depth, position))


cdef int _push_object(lua_State *L, Reader *reader) noexcept:
    _descend(L, reader)
    lua.createtable(L, 0, 0)
    _next(L, reader)
    if reader.token != T_OBJ_END:
        while True:
            if reader.token != T_STRING:
                return _expected(L, reader, b"object key string")
            lua.pushlstring(L, <const char *> reader.text.at, reader.text.used_bytes)
            _next(L, reader)
            if reader.token != T_COLON:
                return _expected(L, reader, b"colon")
            _next(L, reader)
            _push(L, reader)
            lua.rawset(L, -3)
            _next(L, reader)
            if reader.token == T_OBJ_END:
                break
            if reader.token != T_COMMA:
                return _expected(L, reader, b"comma or object end")
            _next(L, reader)
    reader.depth -= 1
    return 0


cdef int _push_array(lua_State *L, Reader *reader) noexcept:
    cdef int index = 1
    _descend(L, reader)
    lua.createtable(L, 0, 0)
    if reader.rules.marks_arrays:
        lua.createtable(L, 0, 1)  # each array gets its own metatable, because a script can change it
        lua.pushboolean(L, 1)
        lua.setfield(L, -2, ARRAY_MARK)
        lua.setmetatable(L, -2)
    _next(L, reader)
    if reader.token != T_ARR_END:
        while True:
            _push(L, reader)
            lua.rawseti(L, -2, index)
            index += 1
            _next(L, reader)
            if reader.token == T_ARR_END:
                break
            if reader.token != T_COMMA:
                return _expected(L, reader, b"comma or array end")
            _next(L, reader)
    reader.depth -= 1
    return 0


cdef int _push(lua_State *L, Reader *reader) noexcept:
    """Decodes and pushes the value that begins with the current token."""
    machine_poll(machine_of(L), L)
    if reader.token == T_STRING:
        lua.pushlstring(L, <const char *> reader.text.at, reader.text.used_bytes)
    elif reader.token == T_NUMBER:
        lua.pushnumber(L, reader.number)
    elif reader.token == T_BOOLEAN:
        lua.pushboolean(L, reader.truth)
    elif reader.token == T_NULL:
        lua.pushlightuserdata(L, NULL)
    elif reader.token == T_OBJ_BEGIN:
        _push_object(L, reader)
    elif reader.token == T_ARR_BEGIN:
        _push_array(L, reader)
    else:
        _expected(L, reader, b"value")
    return 0


cdef int _decode(lua_State *L) noexcept:
    cdef Reader reader
    cdef size_t len_bytes = 0
    if lua.gettop(L) != 1:
        return lua.argerror(L, 1, b"expected 1 argument")
    reader.data = lua.checklstring(L, 1, &len_bytes)
    if len_bytes >= 2 and (reader.data[0] == 0 or reader.data[1] == 0):
        return raise_here(L, b"JSON parser does not support UTF-16 or UTF-32")
    reader.at = reader.data
    reader.rules = _rules(L)
    reader.text = text_begin(L)
    reader.depth = 0
    _next(L, &reader)
    _push(L, &reader)
    _next(L, &reader)
    if reader.token != T_END:
        return _expected(L, &reader, b"the end")
    return 1


# ---------------------------------------------------------------------------------------------- settings

cdef int _integer_rule(lua_State *L, int index, int *rule, int low, int high) noexcept:
    """Updates an integer setting if the argument is given, and pushes its current value."""
    cdef double wanted
    if lua.type(L, index) > LUA_TNIL:
        wanted = lua.checknumber(L, index)
        if not low <= wanted <= high:
            return lua.argerror(L, 1, lua.pushfstring(L, b"expected integer between %d and %d", low, high))
        rule[0] = <int> wanted
    lua.pushnumber(L, rule[0])
    return 1


cdef int _choice(lua_State *L, int index, int rule, bint with_null) noexcept:
    """Parses a setting: 0 for off, 1 for on, 2 for "null" (if `with_null`). Returns `rule` if the argument is missing."""
    cdef size_t len_bytes = 0
    cdef const char *word
    if lua.type(L, index) <= LUA_TNIL:
        return rule
    if lua.type(L, index) == LUA_TBOOLEAN:
        return lua.toboolean(L, index)
    word = lua.checklstring(L, index, &len_bytes)
    if len_bytes == 3 and memcmp(word, b"off", 3) == 0:
        return 0
    if len_bytes == 2 and memcmp(word, b"on", 2) == 0:
        return 1
    if with_null and len_bytes == 4 and memcmp(word, b"null", 4) == 0:
        return 2
    return lua.argerror(L, index, lua.pushfstring(L, b"invalid option '%s'", word))


cdef int _push_choice(lua_State *L, int rule) noexcept:
    if rule == 2:
        lua.pushlstring(L, b"null", 4)
    else:
        lua.pushboolean(L, rule)
    return 1


cdef int _encode_sparse_array(lua_State *L) noexcept:
    cdef JsonRules *rules = _rules(L)
    lua.settop(L, 3)
    rules.sparse_convert = _choice(L, 1, rules.sparse_convert, False)
    lua.pushboolean(L, rules.sparse_convert)
    _integer_rule(L, 2, &rules.sparse_ratio, 0, INT_MAX)
    _integer_rule(L, 3, &rules.sparse_safe, 0, INT_MAX)
    return 3


cdef int _encode_max_depth(lua_State *L) noexcept:
    return _integer_rule(L, 1, &_rules(L).encode_depth_max, 1, INT_MAX)


cdef int _decode_max_depth(lua_State *L) noexcept:
    return _integer_rule(L, 1, &_rules(L).decode_depth_max, 1, INT_MAX)


cdef int _encode_number_precision(lua_State *L) noexcept:
    return _integer_rule(L, 1, &_rules(L).digits, 1, DIGITS_MAX)


cdef int _encode_keep_buffer(lua_State *L) noexcept:
    return _push_choice(L, _choice(L, 1, 1, False))  # accepted, but it has no effect


cdef int _encode_invalid_numbers(lua_State *L) noexcept:
    cdef JsonRules *rules = _rules(L)
    rules.encode_invalid = _choice(L, 1, rules.encode_invalid, True)
    return _push_choice(L, rules.encode_invalid)


cdef int _decode_invalid_numbers(lua_State *L) noexcept:
    cdef JsonRules *rules = _rules(L)
    rules.decode_invalid = _choice(L, 1, rules.decode_invalid, False)
    return _push_choice(L, rules.decode_invalid)


cdef int _decode_array_with_array_mt(lua_State *L) noexcept:
    cdef JsonRules *rules = _rules(L)
    rules.marks_arrays = _choice(L, 1, rules.marks_arrays, False)
    return _push_choice(L, rules.marks_arrays)


cdef int open_cjson(lua_State *L) noexcept:
    lua.pushnil(L)
    _push_module(L)
    lua.remove(L, -2)
    return 1


cdef int _new(lua_State *L) noexcept:
    json_rules_begin(<JsonRules *> lua.newuserdata(L, sizeof(JsonRules)))
    return _push_module(L)


cdef int _set_method(lua_State *L, const char *name, lua_CFunction function) noexcept:
    lua.pushvalue(L, -2)
    lua.pushcclosure(L, function, 1)
    lua.setfield(L, -2, name)
    return 0


# The settings are on top of the stack; nil stands for those of the running script.
cdef int _push_module(lua_State *L) noexcept:
    lua.createtable(L, 0, 16)
    _set_method(L, b"encode", _encode)
    _set_method(L, b"decode", _decode)
    _set_method(L, b"encode_sparse_array", _encode_sparse_array)
    _set_method(L, b"encode_max_depth", _encode_max_depth)
    _set_method(L, b"decode_max_depth", _decode_max_depth)
    _set_method(L, b"encode_number_precision", _encode_number_precision)
    _set_method(L, b"encode_keep_buffer", _encode_keep_buffer)
    _set_method(L, b"encode_invalid_numbers", _encode_invalid_numbers)
    _set_method(L, b"decode_invalid_numbers", _decode_invalid_numbers)
    _set_method(L, b"decode_array_with_array_mt", _decode_array_with_array_mt)
    _set_method(L, b"new", _new)
    lua.pushlightuserdata(L, NULL)
    lua.setfield(L, -2, b"null")
    lua.pushlstring(L, b"cjson", 5)
    lua.setfield(L, -2, b"_NAME")
    return 1
