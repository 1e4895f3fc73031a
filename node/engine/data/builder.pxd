# Builds a collection element by element.
cimport cython
from libc.stdint cimport int64_t

from node.engine.memory.buf cimport Buf
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.data.lists cimport ListMaking
from node.engine.structures.object cimport Object
from node.engine.memory.run cimport Item
from node.engine.structures.run_index cimport RunIndex
from node.engine.memory.span cimport Span
from node.engine.structures.module_type cimport ModuleLoader


@cython.final
cdef class Builder:
    cdef Keyspace keyspace
    cdef readonly int64_t count  # elements so far
    cdef int64_t expected  # it will have at least so many in the end
    cdef int type
    cdef Buf run  # the elements, while the collection is small
    cdef RunIndex names  # of `run`
    cdef Buf numbers  # sets: the members as int64, while all are integers. While they also ascend, `run` stays empty
    cdef bint has_text  # sets: not all members are integers
    cdef Object *object  # owned; the structure, once the collection is large
    cdef double highest_score  # sorted sets: the highest score so far
    cdef Py_ssize_t last_pair_offset  # sorted sets: in `run`
    cdef bint is_unordered  # sorted sets: small, but in a structure because the members came out of order
    cdef ListMaking items  # lists: the items, as a run or as chunks
    cdef ModuleLoader loader  # module types: holds the value; otherwise None

    cdef int begin(self, int type) except -1
    # Each returns 0 if the element is a duplicate.
    cdef bint add_field(self, Span field, Span value, int64_t expiry_ms) except -1
    cdef bint add_member(self, Span member) except -1
    cdef bint add_item(self, Span item) except -1
    # Fastest in (score, member) order, but any order works.
    cdef bint add_scored(self, Span member, double score) except -1
    # For several elements at once. add_numbers returns how many it has added: it stops at a duplicate.
    cdef Py_ssize_t add_numbers(self, const int64_t *members, Py_ssize_t count) except -1
    cdef int add_items(self, const Item *items, Py_ssize_t count) except -1  # as item_of gives them
    # Adds the first members of a small hash, set or sorted set, as far as that is simple, and returns how many. Their items are
    # those of the run. Each field or scored member has two.
    cdef Py_ssize_t add_to_run(self, const Item *items, Py_ssize_t count) except -1
    cdef Py_ssize_t run_room(self) noexcept  # the most that it might take
    # Stores the collection under this key, replacing any old value. Returns 0 if the collection is empty.
    cdef bint finish(self, int database, Key *key, int64_t expire_ms) except -1
    cdef int drop(self) noexcept
    cdef bint _append(self, const Item *name, const Item *value) except -1
    cdef bint _put(self, Span name, int encoding, Span value, int64_t expiry_ms) except -1
    cdef bint _stays_within(self, int64_t limit) noexcept
    cdef void _reserve(self) noexcept
    cdef int _grow_up(self) except -1
    cdef Py_ssize_t _add_ascending(self, const int64_t *members, Py_ssize_t count) except -1
    cdef bint _add_to_set(self, Span member, const Item *item) except -1
    cdef Py_ssize_t _fitting_count(self, const Item *items, Py_ssize_t count) noexcept
    cdef bint _follows_last_pair(self, Span member, double score) noexcept
