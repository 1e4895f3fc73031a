# Helpers that other commands use to replicate field expiries and to group effects.
from libc.stdint cimport int64_t

from node.engine.data.keyspace cimport Key
from node.engine.memory.entry cimport Entry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span

# Deletes the fields at argv[first:end:step] and replicates those that existed. Returns how many did.
cdef int delete_fields(Session s, Key *key, Entry *entry, int first, int end, int step) except -1
# Replicates a field's expiry as HPEXPIREAT. Call it after the effect that sets the field's value.
cdef int effect_field_expiry(Session s, Span key, Span field, int64_t when_ms) except -1
# Groups the command's further effects into one transaction, which ends with the command. 0: a transaction is already open.
cdef bint begin_effects(Session s) noexcept
