"""Finds the longest prefix of a name, in a Patricia tree.

The way down reads only the bytes at which prefixes differ. The way back compares the name with each branch's text, until one
matches. The root's text is empty, so it always does.
"""

cimport cython
from cpython.bytearray cimport PyByteArray_AS_STRING

from node.engine.memory.span cimport span_of


cdef bytes _common_start(list prefixes):
    cdef bytes first = min(prefixes), last = max(prefixes)
    cdef Py_ssize_t length = 0
    while length < len(first) and first[length] == last[length]:
        length += 1
    return first[:length]


cdef Branch *_grow(PrefixTree tree, dict owners, list prefixes, Branch *parent) except NULL:
    cdef bytes prefix, text = _common_start(prefixes)
    cdef dict below = {}
    cdef Branch *branch
    for prefix in prefixes:
        if prefix != text:
            below.setdefault(prefix[len(text)], []).append(prefix)
    first_byte = min(below, default=0)
    child_count = max(below, default=-1) + 1 - first_byte
    memory = bytearray(sizeof(Branch) + child_count * sizeof(Branch *))
    tree._kept += [memory, text]
    tree.held_bytes += len(memory) + len(text)
    owner = owners[text] if text in owners else <object> parent.owner
    branch = <Branch *> PyByteArray_AS_STRING(memory)
    branch[0] = Branch(span_of(<const char *> text, len(text)), <void *> owner, parent, <Branch **> (branch + 1), first_byte, child_count)
    for byte, longer in below.items():
        branch.children[<int> (byte - first_byte)] = _grow(tree, owners, longer, branch)
    return branch


@cython.final
cdef class PrefixTree:
    """Maps prefixes to objects.

    Args:
        owners: by prefix.
        otherwise: the owner of names that have none of the prefixes.
    """

    def __cinit__(self, dict owners not None, otherwise):
        owners = {b"": otherwise, **owners}
        self._kept = [owners]
        self.root = _grow(self, owners, list(owners), NULL)
