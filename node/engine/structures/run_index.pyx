"""A temporary hash table over the names in a run: the fields of a hash, or the members of a set or sorted set.

A loaded collection must not hold a name twice. Scanning the run for each name would be quadratic.

A small table has a quick hash, against which somebody may find collisions. But they cost no more than scans of so few short names.
"""

from libc.stdint cimport uint8_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy

from node.engine.memory.hashing cimport hash_span
from node.engine.memory.run cimport Item, count_run_work, run_find, run_next, run_skip
from node.engine.memory.span cimport span_equal, span_of

cdef enum:
    SCANS_MAX = 5  # for so few names, a scan is cheaper than a table
    FIRST_SLOTS = 256
    GROWTH = 4
    QUICK_SLOTS_MAX = 1024
    QUICK_BYTES_MAX = 66  # an element with a text of 64 bytes

cdef uint64_t MIXER = 0x9E3779B97F4A7C15ULL  # 2**64 divided by the golden ratio


cdef inline Span _element_at(Span run, Py_ssize_t offset) noexcept nogil:
    return span_of(run.at + offset, run_skip(run.at + offset) - (run.at + offset))


cdef inline uint32_t _hash(const HashKey *key, Span name, size_t slot_count) noexcept nogil:
    cdef uint64_t mixed = 0, word = 0
    cdef uint32_t front, back
    cdef Py_ssize_t at = 0
    if slot_count > QUICK_SLOTS_MAX or name.len_bytes > QUICK_BYTES_MAX:
        return <uint32_t> hash_span(key, name)

    # The pieces may overlap. An element has at least one byte, which tells its length.
    if name.len_bytes < 4:
        word = name.at[0] | name.at[name.len_bytes // 2] << 8 | name.at[name.len_bytes - 1] << 16
    elif name.len_bytes < 8:
        memcpy(&front, name.at, 4)
        memcpy(&back, name.at + name.len_bytes - 4, 4)
        word = <uint64_t> front << 32 | back
    else:
        while at + 8 < name.len_bytes:
            memcpy(&word, name.at + at, 8)
            mixed = (mixed ^ word) * MIXER
            mixed ^= mixed >> 32
            at += 8
        memcpy(&word, name.at + name.len_bytes - 8, 8)

    mixed = (mixed ^ word) * MIXER
    return <uint32_t> ((mixed ^ mixed >> 32) * MIXER >> 32)


cdef int _grow(RunIndex *index, const HashKey *key, Span run) except -1:
    cdef size_t slot_count = max(index.slot_count * GROWTH, <size_t> FIRST_SLOTS)
    cdef IndexSlot *slots = <IndexSlot *> calloc(slot_count, sizeof(IndexSlot))
    cdef size_t old, at
    if slots == NULL:
        raise MemoryError(f"no memory to index {index.name_count} elements")

    for old in range(index.slot_count):
        if index.slots[old].place != 0:
            if index.slot_count <= QUICK_SLOTS_MAX < slot_count:
                index.slots[old].hash = _hash(key, _element_at(run, index.slots[old].place - 1), slot_count)
            at = index.slots[old].hash & (slot_count - 1)
            while slots[at].place != 0:
                at = (at + 1) & (slot_count - 1)
            slots[at] = index.slots[old]

    free(index.slots)
    index.slots = slots
    index.slot_count = slot_count
    return 0


# Gives a name in the run a slot. False: an equal name has one. Equal texts have equal elements, so bytes are compared.
cdef inline bint _add(RunIndex *index, const HashKey *key, Span run, Span name) except -1:
    if 2 * index.name_count >= index.slot_count:
        _grow(index, key, run)

    cdef uint32_t hash = _hash(key, name, index.slot_count)
    cdef size_t at = hash & (index.slot_count - 1)
    while index.slots[at].place != 0:
        if index.slots[at].hash == hash and span_equal(name, _element_at(run, index.slots[at].place - 1)):
            return False
        count_run_work(name.len_bytes)
        at = (at + 1) & (index.slot_count - 1)

    index.slots[at] = IndexSlot(hash, <uint32_t> (name.at - run.at) + 1)
    index.name_count += 1
    return True


cdef bint index_repeats(RunIndex *index, const HashKey *key, Span run, Py_ssize_t offset, int step) except -1:
    cdef Py_ssize_t found
    cdef Item name
    if index.scan_count < SCANS_MAX:
        index.scan_count += 1
        run_next(run.at + offset, run.at + run.len_bytes, &name)
        return run_find(span_of(run.at, offset), &name, 0, step, &found) != NULL
    return index_first_repeat(index, key, run, step) < run.len_bytes


cdef Py_ssize_t index_first_repeat(RunIndex *index, const HashKey *key, Span run, int step) except -1:
    cdef const uint8_t *at = run.at + index.covered_bytes
    cdef Span name
    if run.len_bytes >= 0xFFFFFFFFLL:
        raise OverflowError(f"a run of {run.len_bytes} bytes: 4 GiB is the limit")
    index.scan_count = SCANS_MAX
    count_run_work(run.len_bytes - index.covered_bytes)

    while at < run.at + run.len_bytes:
        name = _element_at(run, at - run.at)
        if not _add(index, key, run, name):
            break
        at = name.at + name.len_bytes if step == 1 else run_skip(name.at + name.len_bytes)
    index.covered_bytes = at - run.at
    return index.covered_bytes


cdef void index_clear(RunIndex *index) noexcept nogil:
    free(index.slots)
    index[0] = RunIndex(NULL, 0, 0, 0, 0)
