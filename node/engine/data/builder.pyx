"""Builds a collection element by element, from a snapshot, from RESTORE or from another collection.

A collection begins as a run and becomes a structure when it outgrows the limits, just as under normal commands. So a loaded key
has the same encoding as a written one.
"""

cimport cython
from libc.math cimport INFINITY, signbit
from libc.stdint cimport uint8_t

from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.entry cimport (
    ENCODING_FIELD,
    ENCODING_NONE,
    ENCODING_RAW,
    FIELD_BYTES_MAX,
    TYPE_HASH,
    TYPE_LIST,
    TYPE_SET,
    TYPE_STREAM,
    TYPE_ZSET,
)
from node.engine.structures.chunks cimport list_fill
from node.engine.structures.large cimport object_count, object_free_some
from node.engine.data.lists cimport list_making, list_making_add, list_making_drop, list_making_put
from node.engine.structures.members cimport Members, members_count, members_new, members_put, members_reserve
from node.engine.memory.run cimport (
    RUN_INTEGER,
    RUN_TEXT,
    Item,
    item_bytes,
    item_of,
    item_of_double,
    item_of_int64,
    item_text,
    item_write,
    run_append,
    run_count,
    run_next,
)
from node.engine.structures.run_index cimport index_clear, index_first_repeat, index_repeats
from node.engine.data.sets cimport set_store_numbers
from node.engine.memory.span cimport span_of
from node.engine.structures.stream cimport Stream, stream_new, stream_shrink
from node.engine.structures.zset cimport (
    Zset,
    pair_place,
    zset_add,
    zset_append,
    zset_find,
    zset_from_run,
    zset_to_run,
)

cdef enum:
    FREED_AT_ONCE_MAX = 100000  # elements: a few milliseconds
    NUMBER_BYTES_MAX = 20  # as text
    RESERVED_MAX = 1 << 16  # members: their table takes under a millisecond


cdef inline double _score_in(const Item *item) noexcept:
    return <double> item.integer if item.kind == RUN_INTEGER else item.real


@cython.final
@cython.no_gc_clear  # __dealloc__ needs the keyspace
cdef class Builder:
    def __cinit__(self, Keyspace keyspace not None):
        self.keyspace = keyspace
        list_making(&self.items, &keyspace.store)

    def __dealloc__(self):
        # The garbage collector may call this anywhere, so it cannot halt.
        self.drop()
        buf_free(&self.run)
        buf_free(&self.numbers)

    cdef int begin(self, int type) except -1:
        self.drop()
        self.type = type
        if type == TYPE_STREAM:  # the caller fills the stream directly
            self.object = <Object *> stream_new(self.keyspace.store.heap)
            if self.object == NULL:
                raise MemoryError("no memory for a stream")
        return 0

    # Discards the elements added so far.
    cdef int drop(self) noexcept:
        cdef int64_t budget = 0x7FFFFFFFFFFFFFFF
        if self.loader is not None:
            if self.loader.value != NULL:
                self.keyspace.release_value(self.loader.value)
            self.loader = None
        if self.object != NULL and object_count(self.object) > FREED_AT_ONCE_MAX:
            self.keyspace.release_value(self.object)
        elif self.object != NULL:
            object_free_some(&self.keyspace.store, self.object, &budget)
        self.object = NULL
        list_making_drop(&self.items)
        index_clear(&self.names)
        self.run.used_bytes = self.numbers.used_bytes = 0
        self.has_text = self.is_unordered = False
        self.count = self.expected = 0
        return 0

    # Adds a name to the run, and its value or score unless that is NULL. False: the run has the name already.
    cdef bint _append(self, const Item *name, const Item *value) except -1:
        cdef Py_ssize_t offset = self.run.used_bytes
        buf_reserve(&self.run, item_bytes(name) + (0 if value == NULL else item_bytes(value)))
        cdef uint8_t *end = item_write(self.run.data + offset, name)
        if value != NULL:
            end = item_write(end, value)
        self.run.used_bytes = end - self.run.data

        if index_repeats(
            &self.names, &self.keyspace.store.hash_key, span_of(self.run.data, self.run.used_bytes), offset, 1 + (value != NULL)
        ):
            self.run.used_bytes = offset
            return False
        self.count += 1
        return True

    # Adds a member to the table of a hash or set. False: it had one of that name, which is now overwritten.
    cdef bint _put(self, Span name, int encoding, Span value, int64_t expiry_ms) except -1:
        cdef Members *members = <Members *> self.object
        cdef int64_t before = members_count(members)
        if encoding == ENCODING_FIELD and value.len_bytes > FIELD_BYTES_MAX:
            encoding = ENCODING_RAW
        if members_put(&self.keyspace.store, members, name, encoding, value, 0, expiry_ms) == NULL:
            raise MemoryError("no memory for a member of a collection")

        self.count = members_count(members)
        return self.count > before

    # Whether it has at most so many elements with the next one, as far as is known.
    cdef bint _stays_within(self, int64_t limit) noexcept:
        return self.count < limit and self.expected <= limit

    # Spares an empty table its steps of growth.
    cdef void _reserve(self) noexcept:
        members_reserve(&self.keyspace.store, <Members *> self.object, min(self.expected, <int64_t> RESERVED_MAX))

    # Converts the run to a structure.
    cdef int _grow_up(self) except -1:
        cdef const uint8_t *at = self.run.data
        cdef const uint8_t *end = self.run.data + self.run.used_bytes
        cdef Item item
        cdef Item value
        cdef uint8_t scratch[24]
        cdef uint8_t value_scratch[24]
        self.object = <Object *> members_new(&self.keyspace.store, self.type, sizeof(Members))
        if self.object == NULL:
            raise MemoryError("no memory for a collection")
        self._reserve()

        while at != end:
            checkpoint_quietly(LOOKUP_WORK)
            at = run_next(at, end, &item)
            if self.type == TYPE_HASH:
                at = run_next(at, end, &value)
                self._put(item_text(&item, scratch), ENCODING_FIELD, item_text(&value, value_scratch), -1)
            else:
                self._put(item_text(&item, scratch), ENCODING_NONE, span_of(NULL, 0), -1)
        self.run.used_bytes = 0
        return 0

    cdef bint add_field(self, Span field, Span value, int64_t expiry_ms) except -1:
        cdef Item field_item, value_item
        if self.object == NULL:
            if (
                expiry_ms == -1
                and self._stays_within(self.keyspace.limits.hash_run_fields)
                and max(field.len_bytes, value.len_bytes) <= self.keyspace.limits.hash_run_value_bytes
            ):
                field_item = item_of(field)
                value_item = item_of(value)
                return self._append(&field_item, &value_item)
            self._grow_up()

        # A table's earliest expiry is at least 1, and snapshots store each field's expiry relative to it.
        return self._put(field, ENCODING_FIELD, value, expiry_ms or 1)

    cdef bint add_member(self, Span member) except -1:
        cdef Item item
        if self.object != NULL:
            return self._put(member, ENCODING_NONE, span_of(NULL, 0), -1)
        item = item_of(member)
        if item.kind == RUN_INTEGER and self._add_ascending(&item.integer, 1):
            return True
        return self._add_to_set(member, &item)

    cdef Py_ssize_t add_numbers(self, const int64_t *members, Py_ssize_t count) except -1:
        cdef uint8_t digits[24]
        cdef Py_ssize_t index
        cdef Item item
        for index in range(self._add_ascending(members, count), count):
            checkpoint_quietly(LOOKUP_WORK)
            item = item_of_int64(members[index])
            if not self._add_to_set(item_text(&item, digits), &item):
                return index
        return count

    # Adds the first members while the set stays a small one of ascending numbers, which cannot repeat. Returns how many.
    cdef Py_ssize_t _add_ascending(self, const int64_t *members, Py_ssize_t count) except -1:
        cdef Py_ssize_t taken = 1, most = min(count, self.keyspace.limits.set_sorted_members - self.count)
        if self.object != NULL or self.run.used_bytes != 0 or most <= 0:
            return 0
        if self.count > 0 and members[0] <= (<int64_t *> self.numbers.data)[self.count - 1]:
            return 0

        while taken < most and members[taken - 1] < members[taken]:
            taken += 1
        buf_append(&self.numbers, members, taken * sizeof(int64_t))
        self.count += taken
        return taken

    cdef bint _add_to_set(self, Span member, const Item *item) except -1:
        cdef Item number
        cdef int64_t index
        cdef bint fits
        if self.object != NULL:
            return self._put(member, ENCODING_NONE, span_of(NULL, 0), -1)

        if self.run.used_bytes == 0:
            for index in range(self.count):
                checkpoint_quietly(ITEM_WORK)
                number = item_of_int64((<int64_t *> self.numbers.data)[index])
                run_append(&self.run, &number)

        self.has_text = self.has_text or item.kind != RUN_INTEGER
        if self.has_text:
            fits = self._stays_within(self.keyspace.limits.set_run_members)
            fits &= member.len_bytes <= self.keyspace.limits.set_run_value_bytes
        else:
            fits = self.count < self.keyspace.limits.set_sorted_members
        if not fits:
            self._grow_up()
            return self._put(member, ENCODING_NONE, span_of(NULL, 0), -1)

        if not self._append(item, NULL):
            return False
        if not self.has_text:
            buf_append(&self.numbers, &item.integer, sizeof(int64_t))
        return True

    cdef bint add_item(self, Span item) except -1:
        cdef Item made = item_of(item)
        self.add_items(&made, 1)
        return True

    cdef int add_items(self, const Item *items, Py_ssize_t count) except -1:
        cdef Py_ssize_t added = 0
        while added < count:
            list_making_add(&self.items, &items[added], False)
            added += 1
            if added < count and self.items.chunks != NULL:
                added += list_fill(self.items.chunks, items + added, count - added)
        self.count += count
        return 0

    cdef bint _follows_last_pair(self, Span member, double score) noexcept:
        cdef Span last = span_of(self.run.data + self.last_pair_offset, self.run.used_bytes - self.last_pair_offset)
        return self.count == 0 or score > self.highest_score or pair_place(last, member, score) != last.at

    cdef bint add_scored(self, Span member, double score) except -1:
        cdef Py_ssize_t offset = self.run.used_bytes
        cdef Item member_item, score_item
        cdef bint fits = (
            self._stays_within(self.keyspace.limits.zset_run_members) and member.len_bytes <= self.keyspace.limits.zset_run_value_bytes
        )
        cdef bint is_minus_zero = score == 0 and signbit(score)

        # Only a large sorted set keeps the sign of -0, so that score waits in a structure until the size is known.
        if self.object == NULL and fits and not is_minus_zero and self._follows_last_pair(member, score):
            member_item = item_of(member)
            score_item = item_of_double(score)
            if not self._append(&member_item, &score_item):
                return False
            self.last_pair_offset = offset
            self.highest_score = score
            return True

        # Inserting into a run would be quadratic. So a structure sorts the members, and `finish` packs them if they still fit.
        self.is_unordered = fits and (self.object == NULL or self.is_unordered)
        if self.object == NULL:
            self.object = <Object *> zset_from_run(&self.keyspace.store, span_of(self.run.data, self.run.used_bytes))
            self.run.used_bytes = 0
            if self.count == 0:
                self._reserve()
        if zset_find(&self.keyspace.store, <Zset *> self.object, member) != NULL:
            return False

        if self.count == 0 or score > self.highest_score:
            zset_append(&self.keyspace.store, <Zset *> self.object, member, score)
            self.highest_score = score
        else:
            zset_add(&self.keyspace.store, <Zset *> self.object, member, score)
        self.count += 1
        return True

    cdef Py_ssize_t run_room(self) noexcept:
        cdef int64_t limit = 0
        if self.type == TYPE_HASH:
            limit = self.keyspace.limits.hash_run_fields
        elif self.type == TYPE_ZSET:
            limit = self.keyspace.limits.zset_run_members
        elif self.type == TYPE_SET and self.has_text:
            limit = self.keyspace.limits.set_run_members
        return limit - self.count if self.object == NULL and self._stays_within(limit) else 0

    # How many of the first members are short enough for the run, and have rising scores.
    cdef Py_ssize_t _fitting_count(self, const Item *items, Py_ssize_t count) noexcept:
        cdef Py_ssize_t index, step = 1 if self.type == TYPE_SET else 2
        cdef int64_t bytes_max = self.keyspace.limits.set_run_value_bytes
        cdef double score, highest = self.highest_score if self.count > 0 else -INFINITY
        if self.type != TYPE_SET:
            bytes_max = self.keyspace.limits.hash_run_value_bytes if self.type == TYPE_HASH else self.keyspace.limits.zset_run_value_bytes
        if bytes_max < NUMBER_BYTES_MAX:
            return 0

        for index in range(count * step):
            if items[index].kind == RUN_TEXT and items[index].text.len_bytes > bytes_max:
                count = index // step
                break
        for index in range(count if self.type == TYPE_ZSET else 0):
            score = _score_in(&items[2 * index + 1])
            if not score > highest or (score == 0 and signbit(score)):
                return index
            highest = score
        return count

    cdef Py_ssize_t add_to_run(self, const Item *items, Py_ssize_t count) except -1:
        cdef int step = 1 if self.type == TYPE_SET else 2
        cdef Py_ssize_t index, need_bytes = 0, offset = self.run.used_bytes
        count = self._fitting_count(items, min(count, self.run_room()))
        if count == 0:
            return 0

        for index in range(count * step):
            need_bytes += item_bytes(&items[index])
        buf_reserve(&self.run, need_bytes)
        cdef uint8_t *at = self.run.data + offset
        for index in range(count * step):
            at = item_write(at, &items[index])

        # The run ends before a repeated name.
        self.run.used_bytes = index_first_repeat(
            &self.names, &self.keyspace.store.hash_key, span_of(self.run.data, offset + need_bytes), step
        )
        if self.run.used_bytes < offset + need_bytes:
            count = run_count(span_of(self.run.data + offset, self.run.used_bytes - offset)) // step

        if self.type == TYPE_ZSET and count > 0:
            self.highest_score = _score_in(&items[2 * count - 1])
            self.last_pair_offset = self.run.used_bytes - item_bytes(&items[2 * count - 2]) - item_bytes(&items[2 * count - 1])
        self.count += count
        return count

    cdef bint finish(self, int database, Key *key, int64_t expire_ms) except -1:
        cdef Object *value = self.object
        if self.loader is not None:
            value, self.loader.value = self.loader.value, NULL
            self.run, self.loader.run = self.loader.run, self.run
        elif self.count == 0:
            return False
        if self.is_unordered and zset_to_run(<Zset *> value, self.keyspace.limits.zset_run_value_bytes, &self.run):
            value = NULL
        if self.type == TYPE_STREAM:
            stream_shrink(self.keyspace.store.heap, <Stream *> value)

        if self.type == TYPE_LIST:
            list_making_put(&self.items, self.keyspace, database, key, expire_ms)
        elif value != NULL:
            self.object = NULL
            self.keyspace.put_object(database, key, value, expire_ms)
        elif self.type == TYPE_SET and not self.has_text:
            set_store_numbers(self.keyspace, database, key, <int64_t *> self.numbers.data, self.count, expire_ms)
        else:
            self.keyspace.put_run(database, key, self.type, span_of(self.run.data, self.run.used_bytes), expire_ms)
        self.drop()
        return True
