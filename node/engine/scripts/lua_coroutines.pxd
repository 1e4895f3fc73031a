from node.engine.scripts.lua cimport lua_State

# Replaces the stock functions in the global libraries.
cdef int open_coroutines(lua_State *L) noexcept
