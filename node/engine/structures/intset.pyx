"""The small form of a set of integers.

It is a run (run.pyx) in ascending order, in which every element takes the size that the widest one needs. So it is counted by a
division and searched by halving, and whoever only iterates reads it like any other run. `run_find` cannot search it, because
that expects the shortest form of each element. As in Redis, the elements do not narrow again when the widest is removed.
"""

from libc.stdint cimport uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memmove

from node.engine.memory.buf cimport buf_reserve
from node.engine.memory.run cimport Item, count_run_work, integer_write, item_bytes, item_of_int64, run_skip
from node.engine.memory.span cimport span_of
from node.engine.structures.sorting cimport Sortable, sort_items


# --- reading ----------------------------------------------------------------------------------------------

cdef Intset intset_of(Span run) noexcept nogil:
    cdef Py_ssize_t element_bytes = run_skip(run.at) - run.at if run.len_bytes > 0 else 1
    return Intset(run.at, run.len_bytes // element_bytes, element_bytes)


# Returns the first of `count` ranks from `first` on whose element is not below the number, or the rank after them.
cdef inline Py_ssize_t _rank_among(const Intset *intset, int64_t number, Py_ssize_t first, Py_ssize_t count) noexcept nogil:
    cdef Py_ssize_t half
    if count == 0:
        return first

    while count > 1:
        half = count >> 1
        first += half & -<Py_ssize_t> (intset_at(intset, first + half - 1) < number)  # a branch would be guessed wrong half the time
        count -= half
    return first + (intset_at(intset, first) < number)


cdef bint intset_find(const Intset *intset, int64_t number, Py_ssize_t *rank) noexcept nogil:
    rank[0] = _rank_among(intset, number, 0, intset.count)
    return rank[0] < intset.count and intset_at(intset, rank[0]) == number


cdef bint intset_seek(const Intset *intset, int64_t number, Py_ssize_t *rank) noexcept nogil:
    cdef Py_ssize_t first = rank[0], step = 1
    while first + step <= intset.count and intset_at(intset, first + step - 1) < number:
        first += step
        step *= 2

    rank[0] = _rank_among(intset, number, first, min(step - 1, intset.count - first))
    return rank[0] < intset.count and intset_at(intset, rank[0]) == number


# --- writing ----------------------------------------------------------------------------------------------

cdef Py_ssize_t _element_bytes(const int64_t *numbers, Py_ssize_t count) noexcept nogil:
    cdef Item lowest = item_of_int64(numbers[0])
    cdef Item highest = item_of_int64(numbers[count - 1])
    return max(item_bytes(&lowest), item_bytes(&highest))


cdef Py_ssize_t intset_merged_bytes(const Intset *intset, const int64_t *numbers, Py_ssize_t count) noexcept nogil:
    return (intset.count + count) * max(intset.element_bytes, _element_bytes(numbers, count))


cdef void intset_merge(uint8_t *run, Py_ssize_t old_bytes, const int64_t *numbers, Py_ssize_t count) noexcept nogil:
    cdef Intset old = intset_of(span_of(run, old_bytes))
    cdef Py_ssize_t size = max(old.element_bytes, _element_bytes(numbers, count))
    cdef Py_ssize_t rank, index
    count_run_work(old_bytes)

    # Both steps go from the back, so that nothing is overwritten before it has moved.
    if size > old.element_bytes:
        for rank in reversed(range(old.count)):
            integer_write(run + rank * size, intset_at(&old, rank), size)
        old.element_bytes = size

    for index in reversed(range(count)):
        rank = _rank_among(&old, numbers[index], 0, old.count)
        if rank < old.count:
            memmove(run + (rank + index + 1) * size, run + rank * size, <size_t> ((old.count - rank) * size))
        integer_write(run + (rank + index) * size, numbers[index], size)
        old.count = rank


cdef int intset_write(Buf *run, const int64_t *numbers, Py_ssize_t count) except -1:
    cdef Py_ssize_t size = _element_bytes(numbers, count)
    buf_reserve(run, count * size)
    count_run_work(count * size)

    # With a constant size, the loop has no branch.
    if size == 3:
        _write_all(run.data, numbers, count, 3)
    elif size == 4:
        _write_all(run.data, numbers, count, 4)
    elif size == 5:
        _write_all(run.data, numbers, count, 5)
    else:
        _write_all(run.data, numbers, count, size)
    run.used_bytes = count * size
    return 0


cdef inline void _write_all(uint8_t *at, const int64_t *numbers, Py_ssize_t count, Py_ssize_t size) noexcept nogil:
    cdef Py_ssize_t rank
    for rank in range(count):
        integer_write(at + rank * size, numbers[rank], size)


# --- sorting ----------------------------------------------------------------------------------------------

cdef bint _ascend(const int64_t *numbers, Py_ssize_t count) noexcept nogil:
    cdef Py_ssize_t index
    for index in range(1, count):
        if numbers[index - 1] >= numbers[index]:
            return False
    return True


cdef Span _no_text(const void *_item) noexcept nogil:
    return span_of(NULL, 0)


cdef Py_ssize_t sort_numbers(int64_t *numbers, Py_ssize_t count) except -1:
    cdef Sortable *items
    cdef Py_ssize_t index, distinct = 0
    count_run_work(count * sizeof(int64_t))
    if _ascend(numbers, count):
        return count

    items = <Sortable *> malloc(<size_t> count * sizeof(Sortable))
    if items == NULL:
        raise MemoryError(f"no memory to sort {count} integers")
    try:
        # The sort overwrites equal keys, so each number also travels as its item.
        for index in range(count):
            items[index] = Sortable(<uint64_t> numbers[index] ^ (<uint64_t> 1 << 63), <void *> numbers[index])
        sort_items(items, count, _no_text)

        for index in range(count):
            if index == 0 or items[index].item != items[index - 1].item:
                numbers[distinct] = <int64_t> items[index].item
                distinct += 1
    finally:
        free(items)
    return distinct
