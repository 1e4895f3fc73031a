# Lua's machine code in this process.

cdef int prepare_image() except -1  # before the first interpreter is made
cdef bint is_lua_code(const void *instruction) noexcept
