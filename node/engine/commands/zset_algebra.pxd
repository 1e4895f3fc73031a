from node.engine.data.keyspace cimport Key
from node.engine.requests.session cimport Session

# Replicates a stored sorted set as one transaction of DEL and ZADD, in place of the command.
# Does nothing if the command has changed nothing.
cdef int replicate_sorted(Session s, Key *target) except -1
