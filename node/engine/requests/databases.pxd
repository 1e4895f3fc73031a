# Keeps a session within its database. databases.pyx describes it.
from libc.stdint cimport uint32_t

from node.engine.memory.span cimport Span
from node.engine.requests.call cimport Call
from node.engine.requests.registry cimport Command


# The number of the whole database that the session is in, or -1.
cdef inline int whole_database(Call call) noexcept:
    return -1 if call.key_prefix is None or call.database != 0 else call.key_prefix.database


# Whether whole databases may lie within the node database that the session has selected.
cdef inline bint shares_database(Call call) noexcept:
    return call.database == 0 and (call.engine.cluster or call.proxy_layout is not None)


# The FlushScope of a session whose prefix is exactly a whole database's; otherwise None.
cdef object whole_scope(Call call)
# The DatabaseLayout that applies to this session.
cdef object layout_of(Call call)
# Whether some keys of the selected node database belong to another database, and are hidden from this session.
cdef bint hides_keys(Call call) except -1
# Whether this stored name, or any name that begins with it, is that of such a key.
cdef bint is_foreign(Call call, Span name) except -1
# The error for a command with these flags in the session's database; None if that is open.
cdef bytes closed_refusal(Call call, uint32_t flags)
# The error for the command in argv, if its database is closed or it names a key of another one; otherwise None.
cdef bytes database_refusal(Call call, Command command)
# The error for a cluster client that wants this whole database.
cdef bytes whole_refusal(Call call, bytes beginning, int number)
