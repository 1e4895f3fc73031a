# The steps that commands of every data type share. They are inline, because the most frequent commands take them.
from node.engine.data.keyspace cimport Key
from node.engine.memory.entry cimport Entry, entry_type
from node.engine.memory.span cimport Span
from node.engine.requests.session cimport Session


# Returns the live entry. With CLIENT NO-TOUCH, the access does not update the key's recency.
cdef inline Entry *read_key(Session s, Key *key) except? NULL:
    return s.keyspace.peek(s.database, key) if s.no_touch else s.keyspace.read(s.database, key)


# Returns 1 for a value of this type or a missing key. Otherwise writes the error.
cdef inline bint check_type(Session s, const Entry *entry, int type) except -1:
    if entry != NULL and entry_type(entry) != type:
        s.reply_wrong_type()
        return False
    return True


# Looks up a value for reading; entry[0] is NULL for a missing key. 0: wrong type, and the error is written.
cdef inline bint read_typed(Session s, Key *key, int type, Entry **entry) except -1:
    entry[0] = read_key(s, key)
    return check_type(s, entry[0], type)


# Like read_typed, for writing.
cdef inline bint find_typed(Session s, Key *key, int type, Entry **entry) except -1:
    entry[0] = s.keyspace.find(s.database, key)
    return check_type(s, entry[0], type)


cdef inline int effect_delete(Session s, Span key) except -1:
    s.effect(2)
    s.effect_arg_word("DEL")
    return s.effect_arg(key)
