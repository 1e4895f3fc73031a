from libc.stdint cimport uint8_t
from libc.stdlib cimport realloc
from libc.string cimport strlen

from node.engine.scripts.lua cimport LuaApi, lua_CFunction, lua_load, lua_State
from node.engine.scripts.lua_sandbox cimport Machine, Text, machine_of, machine_release_text

cdef enum:
    ROOM_MIN = 256

cdef LuaApi lua
lua_load(&lua)


cdef Text *text_begin(lua_State *L) noexcept:
    cdef Text *text = &machine_of(L).text
    text.used_bytes = 0
    return text


cdef int text_grow(lua_State *L, Text *text, size_t more_bytes) noexcept:
    cdef Machine *machine = machine_of(L)
    cdef size_t room = max(min(text.room_bytes * 2, machine.limit_bytes), text.used_bytes + more_bytes, <size_t> ROOM_MIN)
    cdef uint8_t *moved = NULL
    if room <= machine.limit_bytes:
        moved = <uint8_t *> realloc(text.at, room)
    if moved == NULL:
        lua.pushlstring(L, b"not enough memory", 17)
        return lua.error(L)
    text.at = moved
    text.room_bytes = room
    return 0


cdef int text_push(lua_State *L, Text *text) noexcept:
    lua.pushlstring(L, <const char *> text.at if text.used_bytes else <const char *> b"", text.used_bytes)
    machine_release_text(machine_of(L))
    return 0


cdef int raise_here(lua_State *L, const char *words) noexcept:
    lua.where(L, 1)
    lua.pushlstring(L, words, strlen(words))
    lua.concat(L, 2)
    return lua.error(L)


cdef int set_function(lua_State *L, const char *name, lua_CFunction function) noexcept:
    lua.pushcclosure(L, function, 0)
    lua.setfield(L, -2, name)
    return 0
