"""SORT: orders the elements of a list, set or sorted set by their own values or by those of other keys.

It is the only command that reads keys whose names come from data. In cluster mode those keys may be on another node. So, as in
Redis, BY and GET are refused there unless a hash tag keeps those keys in the slot of the sorted key.

Source: https://redis.io/docs/latest/commands/sort/
"""

cimport cython
from libc cimport errno
from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memcpy

from node.engine.commands.common cimport effect_delete, read_key
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.data.builder cimport Builder
from node.engine.data.contents cimport Contents, Element, contents_count, contents_next, contents_open
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport (
    TYPE_HASH,
    TYPE_LIST,
    TYPE_SET,
    TYPE_STRING,
    TYPE_ZSET,
    Entry,
    entry_string,
    entry_type,
)
from node.engine.data.hashes cimport hash_get
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.requests.authorization cimport acl_database
from node.engine.requests.databases cimport hides_keys, is_foreign
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of, span_to_int64
from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_free, buf_reserve
from node.engine.memory.table cimport __builtin_prefetch
from node.engine.structures.sorting cimport Sortable, key_of_double, sort_items

from node.engine.structures.whole_databases import may_begin_stored_name

cdef enum:
    PUSHED_TOGETHER = 1024  # elements per replicated RPUSH

cdef extern from "stdlib.h" nogil:
    double strtod(const char *text, char **end)

cdef enum:
    STORED_ITEM_BYTES = 2  # the overhead of one list element


@cython.final
cdef class _Pattern:
    """The argument of BY or GET, such as `weight:*->field`."""

    cdef bint is_element  # #
    cdef bint has_star
    cdef bytes before
    cdef bytes behind
    cdef bytes field  # empty: the value is a string
    cdef Buf name  # of the key that was looked up last

    def __cinit__(self, bytes text):
        self.is_element = text == b"#"
        self.before, star, self.behind = text.partition(b"*")
        self.has_star = bool(star)

        rest, _, self.field = self.behind.partition(b"->")
        if self.field:
            self.behind = rest

    def __dealloc__(self):
        buf_free(&self.name)


cdef class _Sorting:
    """The parsed arguments."""

    cdef bint descending
    cdef bint alphabetic
    cdef bint unsorted  # BY a pattern without a star
    cdef _Pattern by  # None: by the elements themselves
    cdef list gets
    cdef int64_t limit_start
    cdef int64_t limit_count
    cdef int store_index  # 0: the result is the reply


cdef inline Span _span(bytes text) except *:
    return span_of(<const char *> text, len(text))


# Returns whether every key that the pattern can produce is in the slot of the sorted key.
cdef bint _stays(Session s, bytes pattern) except -1:
    cdef bytes before, tag, closing
    if not s.engine.cluster:
        return True
    before = pattern.partition(b"*")[0]
    tag, closing, _ = before.partition(b"{")[2].partition(b"}")
    return bool(tag and closing) and slot_of_span(_span(before)) == s.key_at(1).slot


cdef bint _may_read(Session s, bytes pattern) except -1:
    cdef bytes head = pattern.partition(b"*")[0] + b":"  # an element could supply the colon of a prefix
    if s.apply_stream:  # a followed Redis replicates SORT itself, and its patterns arrive with stored names
        return True
    if is_foreign(s, span_of(<const char *> head, len(head))):
        return False
    if not s.engine.cluster and hides_keys(s) and may_begin_stored_name(head[:-1]):  # in a cluster, the pattern has a hash tag
        return False
    return not s.user.limited or s.user.reads_by_pattern(acl_database(s, s.command, s.database), pattern)


# None when an error was written.
cdef _Sorting _parse(Session s, bint may_store):
    cdef _Sorting asked = _Sorting()
    cdef int index = 2
    cdef int left
    asked.gets = []
    asked.limit_count = -1
    while index < s.argc:
        left = s.argc - index - 1
        if span_is(s.argv[index], "ASC"):
            asked.descending = False
        elif span_is(s.argv[index], "DESC"):
            asked.descending = True
        elif span_is(s.argv[index], "ALPHA"):
            asked.alphabetic = True
        elif span_is(s.argv[index], "LIMIT") and left >= 2:
            if not s.int64_at(index + 1, &asked.limit_start) or not s.int64_at(index + 2, &asked.limit_count):
                return None
            index += 2
        elif may_store and span_is(s.argv[index], "STORE") and left >= 1:
            asked.store_index = index + 1
            index += 1
        elif span_is(s.argv[index], "BY") and left >= 1:
            text = span_bytes(s.argv[index + 1])
            asked.by = _Pattern(text)
            # Like Redis, search for the star only up to the first zero byte.
            if b"*" not in text.partition(b"\0")[0]:
                asked.unsorted = True
            elif not _stays(s, text):
                s.reply_error(
                    "ERR BY option of SORT denied in cluster mode when keys formed by the pattern may be in different slots."
                )
                return None
            elif not _may_read(s, text):
                s.reply_error("ERR BY option of SORT denied due to insufficient ACL permissions.")
                return None
            index += 1
        elif span_is(s.argv[index], "GET") and left >= 1:
            if not span_is(s.argv[index + 1], "#") and not _stays(s, span_bytes(s.argv[index + 1])):
                s.reply_error(
                    "ERR GET option of SORT denied in cluster mode when keys formed by the pattern may be in different slots."
                )
                return None
            if not _may_read(s, span_bytes(s.argv[index + 1])):
                s.reply_error("ERR GET option of SORT denied due to insufficient ACL permissions.")
                return None
            asked.gets.append(_Pattern(span_bytes(s.argv[index + 1])))
            index += 1
        else:
            s.reply_syntax_error()
            return None
        index += 1
    return asked


# Substitutes the element into the pattern and returns the value of that key or field, or None.
cdef bytes _look_up(Session s, _Pattern pattern, Span element):
    cdef Key key
    cdef Entry *entry
    cdef Entry *copy
    checkpoint(4 * LOOKUP_WORK + len(pattern.before) + element.len_bytes + len(pattern.behind) + len(pattern.field))
    if pattern.is_element:
        return span_bytes(element)
    if not pattern.has_star:
        return None

    pattern.name.used_bytes = 0
    buf_reserve(&pattern.name, 1)  # an empty name needs an address too
    buf_append_span(&pattern.name, _span(pattern.before))
    buf_append_span(&pattern.name, element)
    buf_append_span(&pattern.name, _span(pattern.behind))

    key = s.keyspace.locate(span_of(pattern.name.data, pattern.name.used_bytes))
    entry = s.keyspace.read_briefly(s.database, &key, not s.no_touch, &copy)
    try:
        return None if entry == NULL else _value_of(s, entry, pattern.field)
    finally:
        if copy != NULL:
            s.keyspace.free_copy(copy)


# Returns the hash's field, or without a field the string; None if there is none.
cdef bytes _value_of(Session s, Entry *entry, bytes field):
    cdef uint8_t scratch[24]
    cdef Span value
    if field:
        if entry_type(entry) != TYPE_HASH or not hash_get(s.keyspace, entry, _span(field), &value, scratch):
            return None
        return span_bytes(value)
    if entry_type(entry) != TYPE_STRING:
        return None
    return span_bytes(entry_string(entry, scratch))


# Parses with strtod, so a zero byte must follow the text. 0: the text is not a number.
cdef bint _number(Span text, double *value) noexcept:
    cdef char *end
    cdef int64_t whole
    if span_to_int64(text, &whole):
        value[0] = <double> whole
        return True
    errno.errno = 0
    value[0] = strtod(<const char *> text.at, &end)
    return end[0] == 0 and errno.errno != errno.ERANGE and value[0] == value[0]


# A text in _Rows.texts: its length, its bytes, a zero byte.
cdef Span _text_at(const void *at) noexcept nogil:
    cdef uint32_t len_bytes
    memcpy(&len_bytes, at, 4)
    return span_of(<const uint8_t *> at + 4, len_bytes)


cdef Span _second_text_at(const void *at) noexcept nogil:
    cdef Span first = _text_at(at)
    return _text_at(first.at + first.len_bytes + 1)


@cython.final
cdef class _Rows:
    """Copies of the elements, and their order."""

    cdef Buf texts  # each element; with BY and ALPHA its weight follows it
    cdef Buf order  # Sortables
    cdef Py_ssize_t count

    def __dealloc__(self):
        buf_free(&self.texts)
        buf_free(&self.order)

        # Appends a copy of `text` to `texts`. The returned span is valid until the next call.
    cdef Span _keep(self, Span text) except *:
        cdef uint32_t len_bytes = <uint32_t> text.len_bytes
        buf_append(&self.texts, &len_bytes, 4)
        buf_append(&self.texts, text.at, text.len_bytes)
        buf_append(&self.texts, b"\0", 1)
        return span_of(self.texts.data + self.texts.used_bytes - 1 - text.len_bytes, text.len_bytes)

    # Copies the elements and their weights. 0: a weight is not a number.
    cdef bint read(self, Session s, _Sorting asked, Entry *entry) except -1:
        cdef Contents contents
        cdef Element element
        cdef Sortable row
        cdef Span text
        cdef bytes weight
        cdef double number
        buf_reserve(&self.order, contents_count(entry) * <Py_ssize_t> sizeof(Sortable))
        contents_open(&contents, entry)
        element.score = 0
        while contents_next(&contents, &element):
            checkpoint(LOOKUP_WORK)
            row.item = <void *> self.texts.used_bytes  # an offset for now, because the buffer may still move
            text = self._keep(element.name)
            checkpoint(text.len_bytes)
            number = 0
            if asked.unsorted:
                number = element.score
            elif asked.by is not None:
                weight = _look_up(s, asked.by, text)
                if asked.alphabetic:
                    number = weight is not None
                    self._keep(_span(weight or b""))
                elif weight is not None and not _number(_span(weight), &number):
                    return False
            elif not asked.alphabetic and not _number(text, &number):
                return False
            row.key = key_of_double(number)
            buf_append(&self.order, &row, sizeof(Sortable))
            self.count += 1
        return True

    cdef int arrange(self, _Sorting asked, int type) except -1:
        cdef Sortable *rows = <Sortable *> self.order.data
        cdef Py_ssize_t index
        for index in range(self.count):
            rows[index].item = self.texts.data + <size_t> rows[index].item
        if asked.descending and not (asked.unsorted and type == TYPE_SET):
            self._reverse()  # reverse before and after sorting, so that equal elements keep their order
        if asked.unsorted and type != TYPE_ZSET:
            return 0
        if asked.alphabetic and asked.by is not None and not asked.unsorted:
            sort_items(rows, self.count, _second_text_at)
        else:
            sort_items(rows, self.count, _text_at)
        if asked.descending:
            self._reverse()
        return 0

    cdef void _reverse(self) noexcept:
        cdef Sortable *rows = <Sortable *> self.order.data
        cdef Py_ssize_t index
        for index in range(self.count // 2):
            rows[index], rows[self.count - 1 - index] = rows[self.count - 1 - index], rows[index]

    cdef Span element(self, Py_ssize_t index) noexcept:
        cdef Sortable *rows = <Sortable *> self.order.data
        __builtin_prefetch(rows[min(index + 8, self.count - 1)].item)
        return _text_at(rows[index].item)


# Replicates the result, not the command, because the result may depend on keys that change meanwhile.
cdef int _effect_list(Session s, Span key, list rows) except -1:
    cdef Py_ssize_t index
    cdef bytes value
    begin_effects(s)
    effect_delete(s, key)
    for index, value in enumerate(rows):
        checkpoint(LOOKUP_WORK)
        if index % PUSHED_TOGETHER == 0:
            s.effect(2 + <int> min(len(rows) - index, <Py_ssize_t> PUSHED_TOGETHER))
            s.effect_arg_word("RPUSH")
            s.effect_arg(key)
        s.effect_arg(_span(value if value is not None else b""))
    return 0


def _store(Session s, int index, list rows):
    """Stores the result as a list at argv[index]. An empty result deletes that key."""
    cdef Key key = s.key_at(index)
    cdef Builder builder
    cdef bytes value
    if rows:
        builder = Builder(s.keyspace)
        builder.begin(TYPE_LIST)
        for value in rows:
            checkpoint(LOOKUP_WORK)
            builder.add_item(_span(value if value is not None else b""))
        builder.finish(s.database, &key, EXPIRY_NONE)
        s.changed(len(rows))
        _effect_list(s, key.name, rows)
    elif s.keyspace.remove(s.database, &key):
        s.changed(1)
        effect_delete(s, key.name)
    s.reply_int64(len(rows))


cdef int _sort_generic(Session s, bint may_store) except -1:
    cdef _Sorting asked = _parse(s, may_store)
    cdef Key key
    cdef Entry *entry
    cdef _Rows rows = _Rows()
    cdef int64_t start, end, total, index, stored_bytes = 0, limit_bytes = 0 if s.apply_stream else s.engine.evictor.limit_bytes
    cdef bytes value
    if asked is None:
        return 0
    key = s.key_at(1)
    entry = read_key(s, &key)
    if entry != NULL and entry_type(entry) not in (TYPE_LIST, TYPE_SET, TYPE_ZSET):
        return s.reply_wrong_type()
    if asked.unsorted and (asked.store_index > 0 or s.id < 0) and entry != NULL and entry_type(entry) == TYPE_SET:
        # A set has no defined order, but what is stored or given to a script (whose session has no id) must be deterministic.
        asked.unsorted = False
        asked.alphabetic = True
        asked.by = None
    if entry != NULL:
        if not rows.read(s, asked, entry):
            return s.reply_error("ERR One or more scores can't be converted into double")
        rows.arrange(asked, entry_type(entry))
    total = rows.count
    start = min(max(asked.limit_start, <int64_t> 0), total)
    end = total if asked.limit_count < 0 else min(start + min(asked.limit_count, total), total)
    if not asked.gets and asked.store_index == 0:
        s.reply_array(end - start)
        for index in range(start, end):
            s.reply_bulk(rows.element(index))
        return 0
    if asked.store_index == 0:
        s.reply_array((end - start) * len(asked.gets))

    values = []
    patterns = asked.gets or [_Pattern(b"#")]
    for index in range(start, end):
        for pattern in patterns:
            value = _look_up(s, pattern, rows.element(index))
            if asked.store_index > 0:
                values.append(value)
                stored_bytes += STORED_ITEM_BYTES + (0 if value is None else len(value))
                if 0 < limit_bytes < stored_bytes:
                    return s.reply_error("OOM command not allowed: the value does not fit into 'maxmemory'")
            elif value is None:
                s.reply_null()
            else:
                s.reply_bulk(_span(value))
    if asked.store_index > 0:
        _store(s, asked.store_index, values)
    return 0


cdef int _sort(Session s) except -1:
    return _sort_generic(s, True)


cdef int _sort_ro(Session s) except -1:
    return _sort_generic(s, False)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"sort", <void *> _sort)
    registry.add_compiled(b"sort_ro", <void *> _sort_ro)
