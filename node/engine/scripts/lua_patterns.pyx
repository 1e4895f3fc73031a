"""Lua's patterns: `string.find`, `match`, `gmatch` and `gsub`, with the results and errors of Lua 5.1.

Lua's own matcher recurses once for each item of the pattern and cannot be interrupted. This one keeps its backtracking stack in
the machine's `text`, under the memory limit, and a script can be killed while it runs.

A pattern ends at its first zero byte. Lua's strings all end with one, so reading one byte past the subject is safe.

Source: https://www.lua.org/manual/5.1/manual.html#5.4.1
"""

from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memchr, memcmp, strpbrk

from node.engine.scripts.lua cimport (
    LUA_GLOBALSINDEX,
    LUA_TFUNCTION,
    LUA_TNUMBER,
    LUA_TSTRING,
    LUA_TTABLE,
    LuaApi,
    lua_load,
    lua_State,
    lua_upvalue,
    luaL_Buffer,
)
from node.engine.scripts.lua_sandbox cimport Machine, Text, machine_of, machine_poll
from node.engine.scripts.lua_text cimport raise_here, set_function, text_grow

cdef extern from "string.h":
    void *memmem(const void *text, size_t text_bytes, const void *wanted, size_t wanted_bytes) noexcept

ctypedef const uint8_t *Place

cdef enum:
    CAPTURES_MAX = 32
    # Special values for a capture's length.
    UNFINISHED = -1
    POSITION = -2

# What to do when the rest of the pattern fails.
cdef enum:
    GIVE_BACK  # `*`, `+`, `?`: try one character less, down to `limit`
    TAKE_MORE  # `-`: try one more of the item at `limit`
    UNDO_OPEN
    UNDO_CLOSE

cdef struct Choice:
    int kind
    int capture
    Place at  # the position in the subject
    Place rest  # the rest of the pattern
    Place limit

cdef struct Matcher:
    lua_State *L
    Machine *machine
    Place begin
    Place end
    int capture_count
    Place capture_at[CAPTURES_MAX]
    Py_ssize_t capture_bytes[CAPTURES_MAX]

cdef LuaApi lua
lua_load(&lua)

cdef uint16_t class_bits[256]  # indexed by the letter after `%`; 0: that character is a literal
cdef uint16_t classes_of[256]  # the class bits of each character


def _fill_classes():
    letters, digits, controls = bytes(range(97, 123)), b"0123456789", bytes([*range(32), 127])
    members = {
        "a": letters + letters.upper(), "c": controls, "d": digits, "l": letters, "s": b" \t\n\v\f\r",
        "p": bytes([byte for byte in range(33, 127) if not chr(byte).isalnum()]), "u": letters.upper(),
        "w": letters + letters.upper() + digits, "x": digits + b"abcdefABCDEF", "z": b"\0",
    }
    for number, (letter, characters) in enumerate(members.items()):
        class_bits[ord(letter)] = class_bits[ord(letter.upper())] = 1 << number
        for byte in characters:
            classes_of[byte] |= 1 << number


_fill_classes()


# ------------------------------------------------------------------------------------------ single items

cdef inline bint _in_class(uint8_t byte, uint8_t letter) noexcept:
    if class_bits[letter] == 0:
        return byte == letter
    return ((classes_of[byte] & class_bits[letter]) != 0) == (letter >= c'a')


cdef bint _in_set(uint8_t byte, Place item, Place close) noexcept:
    """`item` is at `[` and `close` at `]`."""
    cdef bint wanted = item[1] != c'^'
    item += 1 if wanted else 2
    while item < close:
        if item[0] == c'%':
            if _in_class(byte, item[1]):
                return wanted
            item += 2
        elif item[1] == c'-' and item + 2 < close:
            if item[0] <= byte <= item[2]:
                return wanted
            item += 3
        elif item[0] == byte:
            return wanted
        else:
            item += 1
    return not wanted


cdef inline bint _accepts(const Matcher *matcher, Place at, Place item, Place item_end) noexcept:
    if at >= matcher.end:
        return False
    if item[0] == c'%':
        return _in_class(at[0], item[1])
    if item[0] == c'[':
        return _in_set(at[0], item, item_end - 1)
    return item[0] == at[0] or item[0] == c'.'


cdef Place _set_end(lua_State *L, Place item) noexcept:
    item += 2 if item[1] == c'^' else 1
    while True:  # the first character may be `]`
        if item[0] == 0:
            raise_here(L, b"malformed pattern (missing ']')")
        item += 2 if item[0] == c'%' and item[1] != 0 else 1
        if item[0] == c']':
            return item + 1


cdef inline Place _item_end(lua_State *L, Place item) noexcept:
    if item[0] == c'[':
        return _set_end(L, item)
    if item[0] != c'%':
        return item + 1
    if item[1] == 0:
        raise_here(L, b"malformed pattern (ends with '%')")
    return item + 2


cdef Place _balanced(Matcher *matcher, Place at, Place pair) noexcept:
    """`%bxy`: the end of the match, or NULL."""
    cdef Py_ssize_t depth = 1
    if pair[0] == 0 or pair[1] == 0:
        raise_here(matcher.L, b"unbalanced pattern")
    if at[0] != pair[0]:
        return NULL
    at += 1
    while at < matcher.end:
        machine_poll(matcher.machine, matcher.L)
        if at[0] == pair[1]:
            depth -= 1
            if depth == 0:
                return at + 1
        elif at[0] == pair[0]:
            depth += 1
        at += 1
    return NULL


cdef Place _repeated(const Matcher *matcher, Place at, int capture) noexcept:
    """`%1`: the end of the match, or NULL."""
    cdef Py_ssize_t len_bytes
    if not 0 <= capture < matcher.capture_count or matcher.capture_bytes[capture] == UNFINISHED:
        raise_here(matcher.L, b"invalid capture index")
    len_bytes = matcher.capture_bytes[capture]
    if 0 <= len_bytes <= matcher.end - at and memcmp(matcher.capture_at[capture], at, <size_t> len_bytes) == 0:
        return at + len_bytes
    return NULL


# ---------------------------------------------------------------------------------------------- matching

cdef inline Choice *_choose(Matcher *matcher, int kind, Place at, Place rest, Place limit) noexcept:
    cdef Text *choices = &matcher.machine.text
    cdef Choice *choice
    if choices.room_bytes - choices.used_bytes < sizeof(Choice):
        text_grow(matcher.L, choices, sizeof(Choice))
    choice = <Choice *> (choices.at + choices.used_bytes)
    choices.used_bytes += sizeof(Choice)
    choice.kind = kind
    choice.at = at
    choice.rest = rest
    choice.limit = limit
    return choice


cdef inline Choice *_backtrack(Matcher *matcher) noexcept:
    """Advances the latest choice that has an alternative left. NULL: none has."""
    cdef Text *choices = &matcher.machine.text
    cdef Choice *choice
    while choices.used_bytes > 0:
        choice = <Choice *> (choices.at + choices.used_bytes) - 1
        if choice.kind == GIVE_BACK:
            if choice.at > choice.limit:
                choice.at -= 1
                return choice
        elif choice.kind == TAKE_MORE:
            if _accepts(matcher, choice.at, choice.limit, choice.rest - 1):
                choice.at += 1
                return choice
        elif choice.kind == UNDO_OPEN:
            matcher.capture_count -= 1
        else:
            matcher.capture_bytes[choice.capture] = UNFINISHED
        choices.used_bytes -= sizeof(Choice)
    return NULL


cdef void _open_capture(Matcher *matcher, Place at, Py_ssize_t kind) noexcept:
    if matcher.capture_count == CAPTURES_MAX:
        raise_here(matcher.L, b"too many captures")
    matcher.capture_at[matcher.capture_count] = at
    matcher.capture_bytes[matcher.capture_count] = kind
    matcher.capture_count += 1
    _choose(matcher, UNDO_OPEN, NULL, NULL, NULL)


cdef void _close_capture(Matcher *matcher, Place at) noexcept:
    cdef int capture = matcher.capture_count - 1
    while capture >= 0 and matcher.capture_bytes[capture] != UNFINISHED:
        capture -= 1
    if capture < 0:
        raise_here(matcher.L, b"invalid pattern capture")
    matcher.capture_bytes[capture] = at - matcher.capture_at[capture]
    _choose(matcher, UNDO_CLOSE, NULL, NULL, NULL).capture = capture


cdef Place _match(Matcher *matcher, Place at, Place item) noexcept:
    """The end of a match that begins at `at`, or NULL."""
    cdef lua_State *L = matcher.L
    cdef Machine *machine = matcher.machine
    cdef Place rest
    cdef Place shortest
    cdef Choice *choice
    cdef uint8_t sign
    matcher.capture_count = 0
    machine.text.used_bytes = 0
    while True:
        machine_poll(machine, L)
        sign = item[0]
        if sign == 0:
            return at
        if sign == c'(':
            _open_capture(matcher, at, POSITION if item[1] == c')' else UNFINISHED)
            rest = item + (2 if item[1] == c')' else 1)
        elif sign == c')':
            _close_capture(matcher, at)
            rest = item + 1
        elif sign == c'$' and item[1] == 0:
            rest = item + 1
            if at != matcher.end:
                at = NULL
        elif sign == c'%' and item[1] == c'b':
            at = _balanced(matcher, at, item + 2)
            rest = item + 4
        elif sign == c'%' and item[1] == c'f':
            if item[2] != c'[':
                raise_here(L, b"missing '[' after '%f' in pattern")
            rest = _set_end(L, item + 2)
            if _in_set(0 if at == matcher.begin else at[-1], item + 2, rest - 1) or not _in_set(at[0], item + 2, rest - 1):
                at = NULL
        elif sign == c'%' and c'0' <= item[1] <= c'9':
            at = _repeated(matcher, at, item[1] - c'1')
            rest = item + 2
        else:
            rest = _item_end(L, item)
            sign = rest[0]
            if sign == c'*' or sign == c'+':
                shortest = at + (sign == c'+')
                if item[0] == c'.':
                    at = matcher.end
                while _accepts(matcher, at, item, rest):
                    machine_poll(machine, L)
                    at += 1
                rest += 1
                if at > shortest:
                    _choose(matcher, GIVE_BACK, at, rest, shortest)
                elif at < shortest:
                    at = NULL
            elif sign == c'?':
                if _accepts(matcher, at, item, rest):
                    _choose(matcher, GIVE_BACK, at + 1, rest + 1, at)
                    at += 1
                rest += 1
            elif sign == c'-':
                rest += 1
                _choose(matcher, TAKE_MORE, at, rest, item)
            elif _accepts(matcher, at, item, rest):
                at += 1
            else:
                at = NULL
        item = rest
        if at == NULL:
            choice = _backtrack(matcher)
            if choice == NULL:
                return NULL
            at = choice.at
            item = choice.rest


cdef inline void _begin(Matcher *matcher, lua_State *L, int subject) noexcept:
    cdef size_t len_bytes = 0
    matcher.L = L
    matcher.machine = machine_of(L)
    matcher.begin = <Place> lua.checklstring(L, subject, &len_bytes)
    matcher.end = matcher.begin + len_bytes


cdef void _push_capture(const Matcher *matcher, int capture, Place at, Place end) noexcept:
    """Pushes one capture. If the pattern has no captures, the first one is the whole match."""
    cdef lua_State *L = matcher.L
    if capture >= matcher.capture_count:
        if capture > 0:
            raise_here(L, b"invalid capture index")
        lua.pushlstring(L, <const char *> at, <size_t> (end - at))
    elif matcher.capture_bytes[capture] == UNFINISHED:
        raise_here(L, b"unfinished capture")
    elif matcher.capture_bytes[capture] == POSITION:
        lua.pushnumber(L, matcher.capture_at[capture] - matcher.begin + 1)
    else:
        lua.pushlstring(L, <const char *> matcher.capture_at[capture], <size_t> matcher.capture_bytes[capture])


cdef int _push_captures(const Matcher *matcher, Place at, Place end, int count_min) noexcept:
    cdef int count = max(matcher.capture_count, count_min)
    cdef int capture
    if not lua.checkstack(matcher.L, count):
        raise_here(matcher.L, b"stack overflow (too many captures)")
    for capture in range(count):
        _push_capture(matcher, capture, at, end)
    return count


# --------------------------------------------------------------------------------------------- functions

cdef int _search(lua_State *L, bint positions) noexcept:
    cdef Matcher matcher
    cdef size_t pattern_bytes = 0
    cdef Place pattern, at, end
    cdef Py_ssize_t first
    cdef bint anchored
    _begin(&matcher, L, 1)
    pattern = <Place> lua.checklstring(L, 2, &pattern_bytes)
    first = lua.optinteger(L, 3, 1)
    if first < 0:
        first += matcher.end - matcher.begin + 1
    at = matcher.begin + min(max(first, 1) - 1, matcher.end - matcher.begin)
    if positions and (lua.toboolean(L, 4) or strpbrk(<const char *> pattern, b"^$*+?.([%-") == NULL):
        at = <Place> memmem(at, <size_t> (matcher.end - at), pattern, pattern_bytes)
        if at == NULL:
            lua.pushnil(L)
            return 1
        lua.pushnumber(L, at - matcher.begin + 1)
        lua.pushnumber(L, at - matcher.begin + pattern_bytes)
        return 2
    anchored = pattern[0] == c'^'
    while True:
        end = _match(&matcher, at, pattern + anchored)
        if end != NULL:
            break
        if anchored or at == matcher.end:
            lua.pushnil(L)
            return 1
        at += 1
    if not positions:
        return _push_captures(&matcher, at, end, 1)
    lua.pushnumber(L, at - matcher.begin + 1)
    lua.pushnumber(L, end - matcher.begin)
    return 2 + _push_captures(&matcher, at, end, 0)


cdef int _find(lua_State *L) noexcept:
    return _search(L, True)


cdef int _match_once(lua_State *L) noexcept:
    return _search(L, False)


cdef int _next_match(lua_State *L) noexcept:
    """The iterator of gmatch. Its upvalues are the subject, the pattern and the offset at which to continue."""
    cdef Matcher matcher
    cdef Place pattern = <Place> lua.tolstring(L, lua_upvalue(2), NULL)
    cdef Place at, end
    _begin(&matcher, L, lua_upvalue(1))
    at = matcher.begin + <size_t> lua.tonumber(L, lua_upvalue(3))
    while at <= matcher.end:
        end = _match(&matcher, at, pattern)
        if end != NULL:
            lua.pushnumber(L, end - matcher.begin + (end == at))
            lua.replace(L, lua_upvalue(3))
            return _push_captures(&matcher, at, end, 1)
        at += 1
    return 0


cdef int _gmatch(lua_State *L) noexcept:
    lua.checklstring(L, 1, NULL)
    lua.checklstring(L, 2, NULL)
    lua.settop(L, 2)
    lua.pushnumber(L, 0)
    lua.pushcclosure(L, _next_match, 3)
    return 1


cdef void _add_template(const Matcher *matcher, luaL_Buffer *result, Place at, Place end) noexcept:
    cdef size_t len_bytes = 0
    cdef const char *text = lua.tolstring(matcher.L, 3, &len_bytes)
    cdef const char *text_end = text + len_bytes
    cdef const char *escape
    while text < text_end:
        machine_poll(matcher.machine, matcher.L)
        escape = <const char *> memchr(text, c'%', <size_t> (text_end - text))
        if escape == NULL:
            lua.addlstring(result, text, <size_t> (text_end - text))
            return
        lua.addlstring(result, text, <size_t> (escape - text))
        if escape[1] == c'0':
            lua.addlstring(result, <const char *> at, <size_t> (end - at))
        elif c'1' <= escape[1] <= c'9':
            _push_capture(matcher, escape[1] - c'1', at, end)
            lua.addvalue(result)
        else:
            lua.addlstring(result, escape + 1, 1)
        text = escape + 2


cdef void _add_value(const Matcher *matcher, luaL_Buffer *result, Place at, Place end, bint calls) noexcept:
    cdef lua_State *L = matcher.L
    if calls:
        lua.pushvalue(L, 3)
        lua.call(L, _push_captures(matcher, at, end, 1), 1)
    else:
        _push_capture(matcher, 0, at, end)
        lua.gettable(L, 3)
    if not lua.toboolean(L, -1):
        lua.settop(L, -2)
        lua.addlstring(result, <const char *> at, <size_t> (end - at))
    elif lua.type(L, -1) in (LUA_TSTRING, LUA_TNUMBER):
        lua.addvalue(result)
    else:
        raise_here(L, lua.pushfstring(L, b"invalid replacement value (a %s)", lua.type_name(L, lua.type(L, -1))))


cdef int _gsub(lua_State *L) noexcept:
    cdef Matcher matcher
    cdef luaL_Buffer result
    cdef Place pattern, at, end, copied
    cdef int replacement = lua.type(L, 3)
    cdef Py_ssize_t count_max
    cdef Py_ssize_t count = 0
    cdef bint anchored
    _begin(&matcher, L, 1)
    pattern = <Place> lua.checklstring(L, 2, NULL)
    count_max = <int> lua.optinteger(L, 4, min(matcher.end - matcher.begin + 1, 0x7FFFFFFF))
    if replacement not in (LUA_TSTRING, LUA_TNUMBER, LUA_TFUNCTION, LUA_TTABLE):
        return lua.argerror(L, 3, b"string/function/table expected")
    anchored = pattern[0] == c'^'
    lua.buffinit(L, &result)
    at = copied = matcher.begin
    while count < count_max:
        end = _match(&matcher, at, pattern + anchored)
        if end != NULL:
            count += 1
            lua.addlstring(&result, <const char *> copied, <size_t> (at - copied))
            copied = end
            if replacement in (LUA_TSTRING, LUA_TNUMBER):
                _add_template(&matcher, &result, at, end)
            else:
                _add_value(&matcher, &result, at, end, replacement == LUA_TFUNCTION)
        if end != NULL and end > at:
            at = end
        elif at < matcher.end:
            at += 1
        else:
            break
        if anchored:
            break
    if count == 0:
        lua.pushvalue(L, 1)
    else:
        lua.addlstring(&result, <const char *> copied, <size_t> (matcher.end - copied))
        lua.pushresult(&result)
    lua.pushnumber(L, count)
    return 2


cdef int open_patterns(lua_State *L) noexcept:
    lua.getfield(L, LUA_GLOBALSINDEX, b"string")
    set_function(L, b"find", _find)
    set_function(L, b"match", _match_once)
    set_function(L, b"gsub", _gsub)
    set_function(L, b"gmatch", _gmatch)
    lua.getfield(L, -1, b"gmatch")
    lua.setfield(L, -2, b"gfind")  # its name in Lua 5.0
    lua.settop(L, -2)
    return 0
