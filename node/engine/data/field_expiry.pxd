# Fields whose time has come go.
from node.engine.memory.entry cimport Entry
from node.engine.data.keyspace cimport Key, Keyspace

# After a change of the expiries of a large hash: it will be looked at when the first of its fields can have expired.
cdef int lapse_note(Keyspace keyspace, int database, Key *key, Entry *entry) except -1
