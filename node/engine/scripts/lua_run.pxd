# The values that stay permanently at the bottom of the interpreter's stack.
from node.engine.scripts.lua cimport lua_State

cdef enum:
    AT_HANDLER = 1
    AT_RUN = 2  # a function without arguments that runs the current Job
    AT_ERR = 3  # the string "err"
    AT_COMPILE = 4  # a function that compiles (code, source), two Spans, and sets job.reference
    AT_COUNTED = 5  # the field name of FIELD_COUNTED, as a string
    AT_ALL = 6  # the table of global variables
    AT_KEYS = 7  # the string "KEYS"
    AT_ARGV = 8  # the string "ARGV"
    BOTTOM = 8

cdef Py_ssize_t REPLY_BYTES_MAX

cdef int make_bottom(lua_State *L) noexcept  # its argument is an array that receives BOTTOM registry references
