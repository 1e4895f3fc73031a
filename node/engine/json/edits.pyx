"""Changes a stored document.

A command only records splices. `plan` adds new heads for the containers around them and computes the new size, and `apply`
cannot fail. So a refused command changes nothing, and each byte moves at most once, however many values change.
"""

cimport cython
from libc.stdint cimport uint32_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy, memmove

from node.engine.json.layout cimport (
    DOCUMENT_BYTES_MAX, HEAD_BYTES_MAX, OBJECT, TAG_NULL, after, content_of, count_of, kind_of, skip, write_head,
)
from node.engine.json.paths cimport ABSENT
from node.engine.json.text cimport Names, close_value, names_of, open_value, refuse_size
from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint, checkpoint_quietly
from node.engine.requests.queries cimport count_peak
from node.engine.memory.span cimport Span


cdef const uint8_t *element_at(const uint8_t *array, int64_t index) noexcept:
    checkpoint_quietly(4 * index)
    return after(array) if index == count_of(array) else skip(content_of(array).at, index)


cdef (int64_t, int64_t) kept_by_trim(const uint8_t *array, int64_t start, int64_t stop) noexcept:
    cdef int64_t count = count_of(array), end = min(from_start(stop, count), count - 1) + 1
    return min(from_start(start, count), end), end


cdef inline Splice *_end_of(Buf *splices) noexcept:
    return <Splice *> (splices.data + splices.used_bytes)


# Counts the splices twice, because `plan` copies them.
cdef inline int _count_memory(Editor e) except -1:
    cdef int64_t planned_bytes = max(e.splices.used_bytes, e.planned.used_bytes)
    return count_peak(e.memory, &e.counted_bytes, e.data.used_bytes + e.splices.used_bytes + planned_bytes)


# At one offset, an inner container ends before the outer one continues, and an insertion precedes a replacement.
cdef int _compare(const void *one, const void *other) noexcept nogil:
    cdef const Splice *a = <const Splice *> one
    cdef const Splice *b = <const Splice *> other
    checkpoint_quietly(ITEM_WORK)
    return a.at - b.at or b.owner - a.owner or a.gone_bytes - b.gone_bytes


# Plans the splices within `content`, the items of `owner`. Returns the growth in bytes.
cdef int64_t _plan_items(Editor e, int32_t owner, Span content, int64_t *more_items) except? -1:
    cdef const uint8_t *item = content.at
    cdef Splice *last = _end_of(&e.splices)
    cdef Splice *splice
    cdef int64_t growth = 0
    while e.next < last and owner <= e.next.owner < content.at + content.len_bytes - e.document:
        checkpoint_quietly(ITEM_WORK)
        splice = e.next
        if splice.owner != owner:
            while after(item) <= e.document + splice.owner:
                item = after(item)
            growth += _plan_container(e, item)
            continue
        buf_append(&e.planned, splice, sizeof(Splice))
        growth += splice.new.len_bytes - splice.gone_bytes
        more_items[0] += splice.more_items
        e.next += 1
        while e.next < last and splice.at <= e.next.owner < splice.at + splice.gone_bytes:
            e.next += 1
    return growth


cdef int64_t _plan_container(Editor e, const uint8_t *container) except? -1:
    cdef Span content = content_of(container)
    cdef Splice splice = Splice(<int32_t> (container - e.document), <int32_t> (content.at - container), 0, 0, Piece(0, 0))
    cdef Py_ssize_t place = e.planned.used_bytes
    cdef uint8_t head[HEAD_BYTES_MAX]
    cdef int64_t growth, count = count_of(container)
    buf_append(&e.planned, &splice, sizeof(Splice))
    growth = _plan_items(e, splice.at, content, &count)
    if growth > DOCUMENT_BYTES_MAX:
        refuse_size()
    splice.new = e.add(head, write_head(head, kind_of(container), <uint32_t> (content.len_bytes + growth), <uint32_t> count))
    memcpy(e.planned.data + place, &splice, sizeof(Splice))
    return growth + splice.new.len_bytes - splice.gone_bytes


# Appends the patch's members that are neither null nor `merged`. Returns their number.
cdef int _add_members(Editor e, const uint8_t *patch, Names merged) except -1:
    cdef const uint8_t *name = content_of(patch).at
    cdef int count = 0
    while name < after(patch):
        checkpoint(LOOKUP_WORK)
        if after(name)[0] != TAG_NULL and (merged is None or not merged.find(patch, content_of(name))):
            e.add(name, after(name) - name)
            e.add_patch(after(name))
            count += 1
        name = skip(name, 2)
    return count


@cython.final
cdef class Editor:
    def __dealloc__(self):
        buf_free(&self.data)
        buf_free(&self.splices)
        buf_free(&self.planned)

    cdef void begin(self, const uint8_t *document) noexcept:
        self.document = document
        self.data.used_bytes = self.splices.used_bytes = self.planned.used_bytes = 0

    cdef Piece add(self, const uint8_t *at, Py_ssize_t len_bytes) except *:
        buf_append(&self.data, at, len_bytes)
        return self.since(self.data.used_bytes - len_bytes)

    cdef Piece since(self, Py_ssize_t mark) except *:
        if self.data.used_bytes > 2 * DOCUMENT_BYTES_MAX:
            refuse_size()
        _count_memory(self)
        return Piece(<int32_t> mark, <int32_t> (self.data.used_bytes - mark))

    cdef int splice(self, int32_t owner, const uint8_t *at, const uint8_t *end, Piece new, Py_ssize_t more_items) except -1:
        cdef Splice splice = Splice(<int32_t> (at - self.document), <int32_t> (end - at), owner, <int32_t> more_items, new)
        _count_memory(self)
        return buf_append(&self.splices, &splice, sizeof(Splice)) if at < end or new.len_bytes else 0

    cdef int replace(self, const Match *match, Piece new) except -1:
        return self.splice(match.parent, self.document + match.at, after(self.document + match.at), new, 0)

    cdef int remove(self, const Match *match) except -1:
        return self.splice(match.parent, self.document + match.start, after(self.document + match.at), Piece(0, 0), -1)

    cdef int trim(self, const Match *match, int64_t start, int64_t end) except -1:
        cdef const uint8_t *array = self.document + match.at
        self.splice(match.at, content_of(array).at, element_at(array, start), Piece(0, 0), -start)
        return self.splice(match.at, element_at(array, end), after(array), Piece(0, 0), end - count_of(array))

    cdef int merge(self, const Match *match, const uint8_t *patch) except -1:
        cdef const uint8_t *target = self.document + match.at
        cdef const uint8_t *name = content_of(target).at
        cdef const uint8_t *change
        cdef Py_ssize_t mark = self.data.used_bytes
        cdef Match member
        if patch[0] == TAG_NULL and match.start != match.at:
            return self.remove(match)
        if kind_of(patch) != OBJECT or kind_of(target) != OBJECT:
            self.add_patch(patch)
            return self.replace(match, self.since(mark))
        cdef Names changes = names_of(patch), merged = Names.__new__(Names)
        while name < after(target) and merged.count < changes.count:
            checkpoint(LOOKUP_WORK)
            change = patch + changes.find(patch, content_of(name))
            if change != patch:
                merged.put(patch, change)
                member = Match(<int32_t> (after(name) - self.document), <int32_t> (name - self.document), match.at, 0)
                self.merge(&member, after(change))
            name = skip(name, 2)
        mark = self.data.used_bytes
        cdef int count = _add_members(self, patch, merged)
        return self.splice(match.at, after(target), after(target), self.since(mark), count)

    cdef int add_patch(self, const uint8_t *patch) except -1:
        if kind_of(patch) != OBJECT:
            return buf_append(&self.data, patch, after(patch) - patch)
        cdef Py_ssize_t start = open_value(&self.data, OBJECT)
        close_value(&self.data, start, OBJECT, _add_members(self, patch, None))
        return 0

    cdef int plan(self) except -1:
        cdef Splice *first = <Splice *> self.splices.data
        cdef size_t index, count = <size_t> self.splices.used_bytes // sizeof(Splice)
        cdef int64_t roots = 1
        for index in range(1, count):
            if _compare(first + index - 1, first + index) > 0:
                qsort(first, count, sizeof(Splice), _compare)
                break
        self.next = first
        self.old_bytes = after(self.document) - self.document
        self.new_bytes = self.old_bytes + _plan_items(self, ABSENT, Span(self.document, self.old_bytes), &roots)
        return 0

    cdef void apply(self, const uint8_t *old, uint8_t *into) noexcept:
        cdef Splice *splices = <Splice *> self.planned.data
        cdef Py_ssize_t index, count = _end_of(&self.planned) - splices
        cdef int64_t start, end, shift = 0
        # Move the bytes between splices: first those that move down, in ascending order, then those that move up, in descending order.
        # No bytes precede the first splice, which is always the root or its head.
        for index in range(count):
            shift += splices[index].new.len_bytes - splices[index].gone_bytes
            start = splices[index].at + splices[index].gone_bytes
            end = splices[index + 1].at if index + 1 < count else self.old_bytes
            if shift < 0 or (shift == 0 and old != into):
                memmove(into + start + shift, old + start, <size_t> (end - start))
        end = self.old_bytes
        for index in range(count - 1, -1, -1):
            start = splices[index].at + splices[index].gone_bytes
            if shift > 0:
                memmove(into + start + shift, old + start, <size_t> (end - start))
            shift -= splices[index].new.len_bytes - splices[index].gone_bytes
            end = splices[index].at
        for index in range(count):
            memcpy(into + splices[index].at + shift, self.data.data + splices[index].new.at, splices[index].new.len_bytes)
            shift += splices[index].new.len_bytes - splices[index].gone_bytes
