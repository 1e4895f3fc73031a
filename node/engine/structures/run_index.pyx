"""A temporary hash table over the names in a run: the fields of a hash, or the members of a set or sorted set.

A loaded collection must not hold a name twice. Scanning the run for each name would be quadratic.
"""

from libc.stdint cimport uint8_t
from libc.stdlib cimport calloc, free

from node.engine.memory.hashing cimport hash_span
from node.engine.memory.run cimport Item, count_run_work, run_find, run_next, run_skip
from node.engine.memory.span cimport span_equal, span_of

cdef enum:
    SCANS_MAX = 12  # for so few names, a scan is cheaper than a table
    FIRST_SLOTS = 128
    GROWTH = 4


cdef inline Span _element_at(Span run, Py_ssize_t offset) noexcept nogil:
    return span_of(run.at + offset, run_skip(run.at + offset) - (run.at + offset))


cdef int _grow(RunIndex *index) except -1:
    cdef size_t slot_count = max(index.slot_count * GROWTH, <size_t> FIRST_SLOTS)
    cdef IndexSlot *slots = <IndexSlot *> calloc(slot_count, sizeof(IndexSlot))
    cdef size_t old, at
    if slots == NULL:
        raise MemoryError(f"no memory to index {index.name_count} elements")

    for old in range(index.slot_count):
        if index.slots[old].place != 0:
            at = index.slots[old].hash & (slot_count - 1)
            while slots[at].place != 0:
                at = (at + 1) & (slot_count - 1)
            slots[at] = index.slots[old]

    free(index.slots)
    index.slots = slots
    index.slot_count = slot_count
    return 0


# Gives the name at `offset` a slot. False: an equal name has one. Equal texts have equal elements, so bytes are compared.
cdef bint _add(RunIndex *index, const HashKey *key, Span run, Py_ssize_t offset) except -1:
    cdef Span name = _element_at(run, offset)
    cdef uint32_t hash = <uint32_t> hash_span(key, name)
    cdef size_t at
    if 2 * index.name_count >= index.slot_count:
        _grow(index)

    at = hash & (index.slot_count - 1)
    while index.slots[at].place != 0:
        if index.slots[at].hash == hash and span_equal(name, _element_at(run, index.slots[at].place - 1)):
            return False
        at = (at + 1) & (index.slot_count - 1)

    index.slots[at] = IndexSlot(hash, <uint32_t> offset + 1)
    index.name_count += 1
    return True


cdef bint index_repeats(RunIndex *index, const HashKey *key, Span run, Py_ssize_t offset, int step) except -1:
    cdef const uint8_t *at = run.at + index.covered_bytes
    cdef Py_ssize_t found
    cdef Item name
    cdef int _element
    if index.scan_count < SCANS_MAX:
        index.scan_count += 1
        run_next(run.at + offset, run.at + run.len_bytes, &name)
        return run_find(span_of(run.at, offset), &name, 0, step, &found) != NULL
    if offset >= 0xFFFFFFFFLL:
        raise OverflowError(f"a run of {run.len_bytes} bytes: 4 GiB is the limit")

    # The names that nobody has asked about yet.
    count_run_work(offset - index.covered_bytes)
    while at < run.at + offset:
        _add(index, key, run, at - run.at)
        for _element in range(step):
            at = run_skip(at)

    index.covered_bytes = offset
    if not _add(index, key, run, offset):
        return True
    index.covered_bytes = run.len_bytes
    return False


cdef void index_clear(RunIndex *index) noexcept nogil:
    free(index.slots)
    index[0] = RunIndex(NULL, 0, 0, 0, 0)
