# How the keys of whole databases are stored. whole_databases.pyx describes it.
from node.engine.memory.span cimport Span

cdef enum:
    NO_DATABASE = -1
    WHOLE_DATABASES_MAX = 16384  # the highest value of `databases`
    CLOSED_AS_WHOLE = 2  # in Engine.closed_spread; a spread database that is changing has 1


# False for most names that `named_database` rejects, at the cost of one comparison.
cdef inline bint may_name_database(Span name) noexcept nogil:
    return name.len_bytes > 0 and name.at[0] == c'{'


# N for a name that begins with `{dbN}:`; otherwise NO_DATABASE.
cdef inline int named_database(Span name) noexcept nogil:
    cdef Py_ssize_t at = 3
    cdef int number = 0
    if name.len_bytes < 6 or name.at[0] != c'{' or name.at[1] != c'd' or name.at[2] != c'b':
        return NO_DATABASE
    while at < min(name.len_bytes - 2, 12) and c'0' <= name.at[at] <= c'9':
        number = number * 10 + name.at[at] - c'0'
        at += 1
    if at == 3 or (name.at[3] == c'0' and at > 4) or name.at[at] != c'}' or name.at[at + 1] != c':':
        return NO_DATABASE
    return number
