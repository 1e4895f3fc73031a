from node.engine.scripts.lua cimport lua_State

# Replaces the stock functions in the global libraries.
cdef int open_tables(lua_State *L) noexcept
