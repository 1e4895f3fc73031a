# Finds the longest prefix of a name. See prefixes.pyx.
cimport cython

from node.engine.memory.span cimport Span, same_short

cdef struct Branch:
    Span text  # what all prefixes below have in common
    void *owner  # of the longest prefix of `text`; borrowed
    Branch *parent
    Branch **children  # by the byte after `text`, minus `first_byte`
    unsigned int first_byte
    unsigned int child_count


@cython.final
cdef class PrefixTree:
    cdef Branch *root
    cdef list _kept  # the objects that the branches point to, and their own memory
    cdef readonly Py_ssize_t held_bytes


cdef inline void *owner_of(Branch *branch, Span name) noexcept:
    cdef unsigned int index
    while branch.child_count > 0 and branch.text.len_bytes < name.len_bytes:
        index = name.at[branch.text.len_bytes] - branch.first_byte
        if index >= branch.child_count or branch.children[index] == NULL:
            break
        branch = branch.children[index]
    while branch.text.len_bytes > name.len_bytes or not same_short(branch.text.at, name.at, <size_t> branch.text.len_bytes):
        branch = branch.parent
    return branch.owner
