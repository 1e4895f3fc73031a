"""The commands on several sets: intersection, union and difference.

A result that is returned goes into a buffer or a table first, because the reply starts with the count. A result that is stored
is built as a new table of members, which then replaces the target in one step. That works whatever the target held, and
even if it is one of the operands. Intsets are merged as numbers, without a table.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t
from libc.stdlib cimport free, malloc, qsort

from node.engine.commands.temporary cimport free_temporary
from node.engine.commands.common cimport read_key
from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint, checkpoint_draft, checkpoint_reply
from node.engine.memory.entry cimport TYPE_SET, Entry, entry_type
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.structures.intset cimport Intset, intset_at, intset_seek, sort_numbers
from node.engine.structures.members cimport Members, members_count, members_find, members_prefetch, members_remove, members_reserve
from node.engine.requests.registry cimport Registry
from node.engine.requests.resp cimport resp_bulk
from node.engine.requests.session cimport Session
from node.engine.data.sets cimport (
    Elements,
    elements_begin,
    elements_begin_members,
    elements_next,
    set_begin,
    set_count,
    set_has,
    set_intset,
    set_members,
    set_put,
    set_store,
    set_store_numbers,
)
from node.engine.memory.span cimport Span, int64_to_bytes, span_is, span_of, span_to_int64

cdef struct Operand:
    Entry *entry  # NULL: no such key, or `cold_index` is set
    int64_t count
    int cold_index  # in argv, of a value that stays on disk until its turn; 0: none
    Intset intset  # empty for a missing key
    Py_ssize_t rank  # how far a merge of intsets has come


cdef enum:
    COPIED_BYTES = 262144
    SORTED_TOGETHER = 4096  # a union drops its repeated numbers when it has at least so many more
    COPY_LOOKUPS = 4  # copying a member and freeing it again counts as so many lookups

# The destination of the result: a table of members if there is one, or else a buffer of bulk strings, or only the count.
cdef struct Results:
    int64_t count
    int64_t limit  # stop after this many results
    Buf *buf
    Members *members
    Buf *numbers  # for a result that is stored; a merge of intsets puts it here instead of into `members`


cdef int _add(Session s, Results *results, Span member) except -1:
    if results.members != NULL:
        return set_put(s.keyspace, results.members, member)
    results.count += 1
    if results.buf != NULL:
        checkpoint_draft(member.len_bytes, results.buf.used_bytes)
        return resp_bulk(results.buf, member)
    return 0


cdef inline int _add_number(Session s, Results *results, int64_t number) except -1:
    cdef uint8_t digits[24]
    if results.buf != NULL:
        return _add(s, results, span_of(digits, int64_to_bytes(number, digits)))
    results.count += 1
    return 0 if results.numbers == NULL else buf_append(results.numbers, &number, sizeof(int64_t))


# --- operands ------------------------------------------------------------------------------------------

# Looks up the `count` sets from argv[first] on. The caller frees the array. NULL: wrong type, and the error is written.
# `in_turn`: the caller needs one at a time, so values that do not fit into RAM stay on disk.
cdef Operand *_operands(Session s, int first, int count, bint in_turn) except? NULL:
    cdef Operand *operands = <Operand *> malloc(<size_t> count * sizeof(Operand))
    cdef Entry *entry
    cdef Entry *copy = NULL
    cdef bint is_set
    cdef Key key
    cdef int index
    if operands == NULL:
        raise MemoryError(f"no memory for {count} operands")
    try:
        for index in range(count):
            key = s.key_at(first + index)
            # A lookup may delete an expired key, but never an entry that an earlier lookup has returned.
            if in_turn:
                entry = s.keyspace.read_briefly(s.database, &key, not s.no_touch, &copy)
            else:
                entry = read_key(s, &key)
            is_set = entry == NULL or entry_type(entry) == TYPE_SET
            operands[index] = Operand(entry, set_count(entry) if is_set and entry != NULL else 0, 0, Intset(NULL, 0, 1), 0)
            if copy != NULL:
                s.keyspace.free_copy(copy)
                operands[index].entry, operands[index].cold_index = NULL, first + index
            if not is_set:
                s.reply_wrong_type()
                free(operands)
                return NULL
    except BaseException:
        free(operands)
        raise
    return operands


cdef int _compare_operands(const void *left, const void *right) noexcept nogil:
    cdef int64_t first = (<const Operand *> left).count
    cdef int64_t second = (<const Operand *> right).count
    return (first > second) - (first < second)


# --- intsets ---------------------------------------------------------------------------------------------

# Whether every operand is an intset or missing. Opens them.
cdef bint _open_intsets(Operand *operands, int count) noexcept:
    cdef int index
    for index in range(count):
        if operands[index].cold_index > 0:
            return False
        if operands[index].entry != NULL and not set_intset(operands[index].entry, &operands[index].intset):
            return False
    return True


# Keeps the numbers of the first operand that all others have, or else those that none has.
cdef int _filter_numbers(Session s, Operand *operands, int count, bint in_all, Results *results) except -1:
    cdef Py_ssize_t rank
    cdef int64_t number
    cdef int other
    for rank in range(operands[0].intset.count):
        if results.count == results.limit:
            break
        checkpoint(ITEM_WORK)
        number = intset_at(&operands[0].intset, rank)

        for other in range(1, count):
            checkpoint(ITEM_WORK)
            if intset_seek(&operands[other].intset, number, &operands[other].rank) != in_all:
                break
        else:
            _add_number(s, results, number)
    return 0


# Sorts whenever the numbers have doubled, so that a thousand equal operands need no more memory than a few.
cdef int _unite_numbers(Session s, Operand *operands, int count, Results *results) except -1:
    cdef Buf numbers = Buf(NULL, 0, 0)
    cdef Py_ssize_t rank, total = 0, distinct = 0
    cdef int64_t number
    cdef int index
    try:
        for index in range(count):
            for rank in range(operands[index].intset.count):
                checkpoint(ITEM_WORK)
                number = intset_at(&operands[index].intset, rank)
                buf_append(&numbers, &number, sizeof(int64_t))
            total += operands[index].intset.count

            if index == count - 1 or total > 2 * distinct + SORTED_TOGETHER:
                total = distinct = sort_numbers(<int64_t *> numbers.data, total)
                numbers.used_bytes = distinct * sizeof(int64_t)

        for rank in range(distinct):
            checkpoint(ITEM_WORK)
            _add_number(s, results, (<int64_t *> numbers.data)[rank])
    finally:
        buf_free(&numbers)
    return 0


# --- the three operations --------------------------------------------------------------------------------

# At the start of each batch of members, prefetches their lookups in the second set.
cdef inline void _prefetch(Session s, Elements *elements, Operand *operands, int count) noexcept:
    cdef Members *others
    if elements.members == NULL or elements.index != 1 or count == 1 or operands[1].entry == NULL:
        return
    others = set_members(operands[1].entry)
    if others != NULL:
        members_prefetch(&s.keyspace.store, others, elements.found, elements.count)


cdef int _intersect(Session s, Operand *operands, int count, Results *results) except -1:
    cdef Elements elements
    cdef Span member
    cdef int other
    qsort(operands, count, sizeof(Operand), _compare_operands)
    if operands[0].entry == NULL:
        return 0
    if _open_intsets(operands, count):
        return _filter_numbers(s, operands, count, True, results)

    elements_begin(operands[0].entry, &elements)
    while results.count < results.limit and elements_next(&elements, &member):
        checkpoint(LOOKUP_WORK + member.len_bytes)
        _prefetch(s, &elements, operands, count)
        for other in range(1, count):
            checkpoint(LOOKUP_WORK + member.len_bytes)
            if operands[other].entry != operands[0].entry and not set_has(s.keyspace, operands[other].entry, member):
                break
        else:
            _add(s, results, member)
    return 0


cdef int _add_operand(Session s, const Operand *operand, Results *results) except -1:
    cdef Entry *entry = operand.entry
    cdef Entry *copy = NULL
    cdef Elements elements
    cdef Span member
    cdef Key key
    if operand.cold_index > 0:
        key = s.key_at(operand.cold_index)
        entry = s.keyspace.tier.fetch(s.keyspace, s.database, &key, &copy)
    if entry == NULL:
        return 0
    try:
        elements_begin(entry, &elements)
        while elements_next(&elements, &member):
            checkpoint(LOOKUP_WORK + member.len_bytes)
            _add(s, results, member)
    finally:
        if copy != NULL:
            s.keyspace.free_copy(copy)
    return 0


# A single operand has no duplicates, so a table is needed only for two or more.
cdef int _unite(Session s, Operand *operands, int count, Results *results) except -1:
    cdef int index, present = 0
    cdef int64_t largest_count = 0
    if _open_intsets(operands, count):
        return _unite_numbers(s, operands, count, results)

    for index in range(count):
        present += operands[index].count > 0
        largest_count = max(largest_count, operands[index].count)
    if results.members == NULL and present > 1:
        results.members = set_begin(s.keyspace)
    if results.members != NULL:
        members_reserve(&s.keyspace.store, results.members, largest_count)

    for index in range(count):
        _add_operand(s, &operands[index], results)
    return 0


cdef int _subtract(Session s, Operand *operands, int count, Results *results) except -1:
    cdef Elements elements
    cdef Span member
    cdef int other
    cdef int64_t total = 0
    if operands[0].entry == NULL:
        return 0
    for other in range(1, count):
        checkpoint(LOOKUP_WORK)
        if operands[other].entry == operands[0].entry:
            return 0
        total += operands[other].count
    # Choose the cheaper way: look up each member in all other sets, or remove the others' members from a copy of the first.
    # A reply needs no copy otherwise.
    if results.members == NULL:
        total += COPY_LOOKUPS * operands[0].count
    if total < operands[0].count * (count - 1) // 2:
        if results.members == NULL and set_members(operands[0].entry) == NULL:
            return _subtract_in_order(s, operands, count, results)
        return _subtract_from_copy(s, operands, count, results)
    if _open_intsets(operands, count):
        return _filter_numbers(s, operands, count, False, results)

    elements_begin(operands[0].entry, &elements)
    while elements_next(&elements, &member):
        checkpoint(LOOKUP_WORK + member.len_bytes)
        _prefetch(s, &elements, operands, count)
        for other in range(1, count):
            checkpoint(LOOKUP_WORK + member.len_bytes)
            if operands[other].entry != NULL and set_has(s.keyspace, operands[other].entry, member):
                break
        else:
            _add(s, results, member)
    return 0


cdef int _subtract_from_copy(Session s, Operand *operands, int count, Results *results) except -1:
    cdef Elements elements
    cdef Span member
    cdef int other
    if results.members == NULL:
        results.members = set_begin(s.keyspace)
    _add_operand(s, &operands[0], results)
    for other in range(1, count):
        if operands[other].entry == NULL:
            continue
        elements_begin(operands[other].entry, &elements)
        while elements_next(&elements, &member):
            checkpoint(LOOKUP_WORK + member.len_bytes)
            members_remove(&s.keyspace.store, results.members, member)
    return 0


# The reply for a small set keeps the set's order, so the copy only tells which members remain.
cdef int _subtract_in_order(Session s, Operand *operands, int count, Results *results) except -1:
    cdef Results rest = Results(0, INT64_MAX, NULL, set_begin(s.keyspace), NULL)
    cdef Elements elements
    cdef Span member
    try:
        _subtract_from_copy(s, operands, count, &rest)

        elements_begin(operands[0].entry, &elements)
        while elements_next(&elements, &member):
            checkpoint(LOOKUP_WORK + member.len_bytes)
            if members_find(&s.keyspace.store, rest.members, member) != NULL:
                _add(s, results, member)
    finally:
        free_temporary(&s.keyspace.store, &rest.members.head)
    return 0


ctypedef int (*algebra_fn)(Session s, Operand *operands, int count, Results *results) except -1


# --- commands ------------------------------------------------------------------------------------------

cdef int _answer(Session s, algebra_fn function) except -1:
    cdef Operand *operands = _operands(s, 1, s.argc - 1, function == _unite)
    cdef Buf buf = Buf(NULL, 0, 0)
    cdef Results results = Results(0, INT64_MAX, &buf, NULL, NULL)
    cdef Elements elements
    cdef Span member
    cdef Py_ssize_t at
    if operands == NULL:
        return 0
    try:
        function(s, operands, s.argc - 1, &results)
        if results.members != NULL:
            s.reply_set(members_count(results.members))
            elements_begin_members(results.members, &elements)
            while elements_next(&elements, &member):
                s.reply_bulk(member)
            return 0
        s.reply_set(results.count)
        for at in range(0, buf.used_bytes, COPIED_BYTES):  # copy in pieces, because the reply may exceed its size limit
            if not checkpoint_reply(min(buf.used_bytes - at, <Py_ssize_t> COPIED_BYTES)):
                buf_append(&s.out, buf.data + at, min(buf.used_bytes - at, <Py_ssize_t> COPIED_BYTES))
    finally:
        if results.members != NULL:
            free_temporary(&s.keyspace.store, &results.members.head)
        buf_free(&buf)
        free(operands)
    return 0


# Stores the result unless it is empty, and returns its size.
cdef int64_t _store_results(Session s, Key *key, Results *results) except -1:
    cdef int64_t *numbers = <int64_t *> results.numbers.data
    cdef Members *members = results.members
    cdef uint8_t digits[24]
    cdef int64_t index, count
    if 0 < results.count <= s.keyspace.limits.set_sorted_members:
        set_store_numbers(s.keyspace, s.database, key, numbers, results.count, EXPIRY_NONE)
        return results.count

    if results.count > 0:
        members_reserve(&s.keyspace.store, members, results.count)
    for index in range(results.count):
        checkpoint(LOOKUP_WORK)
        set_put(s.keyspace, members, span_of(digits, int64_to_bytes(numbers[index], digits)))

    count = members_count(members)
    if count > 0:
        results.members = NULL
        set_store(s.keyspace, s.database, key, members)
    return count


cdef int _store(Session s, algebra_fn function) except -1:
    cdef Key key = s.key_at(1)
    cdef Operand *operands = _operands(s, 2, s.argc - 2, function == _unite)
    cdef Buf numbers = Buf(NULL, 0, 0)
    cdef Results results = Results(0, INT64_MAX, NULL, NULL, &numbers)
    cdef int64_t count
    if operands == NULL:
        return 0

    try:
        results.members = set_begin(s.keyspace)
        function(s, operands, s.argc - 2, &results)
        count = _store_results(s, &key, &results)
        if count > 0 or s.keyspace.remove(s.database, &key):
            s.changed(1)
    finally:
        if results.members != NULL:
            free_temporary(&s.keyspace.store, &results.members.head)
        buf_free(&numbers)
        free(operands)
    return s.reply_int64(count)


cdef int _sinter(Session s) except -1:
    return _answer(s, _intersect)


cdef int _sunion(Session s) except -1:
    return _answer(s, _unite)


cdef int _sdiff(Session s) except -1:
    return _answer(s, _subtract)


cdef int _sinterstore(Session s) except -1:
    return _store(s, _intersect)


cdef int _sunionstore(Session s) except -1:
    return _store(s, _unite)


cdef int _sdiffstore(Session s) except -1:
    return _store(s, _subtract)


cdef int _sintercard(Session s) except -1:
    cdef int64_t key_count = 0, limit = 0
    cdef Operand *operands
    cdef Results results
    cdef int index
    if not span_to_int64(s.argv[1], &key_count) or key_count < 1:
        return s.reply_error("ERR numkeys should be greater than 0")
    if key_count > s.argc - 2:
        return s.reply_error("ERR Number of keys can't be greater than number of args")
    index = <int> key_count + 2
    while index < s.argc:
        if not span_is(s.argv[index], "LIMIT") or index + 1 == s.argc:
            return s.reply_syntax_error()
        if not span_to_int64(s.argv[index + 1], &limit) or limit < 0:
            return s.reply_error("ERR LIMIT can't be negative")
        index += 2
    operands = _operands(s, 2, <int> key_count, False)
    if operands == NULL:
        return 0
    results = Results(0, limit if limit > 0 else INT64_MAX, NULL, NULL, NULL)
    try:
        _intersect(s, operands, <int> key_count, &results)
    finally:
        free(operands)
    return s.reply_int64(results.count)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"sinter", <void *> _sinter)
    registry.add_compiled(b"sinterstore", <void *> _sinterstore)
    registry.add_compiled(b"sintercard", <void *> _sintercard)
    registry.add_compiled(b"sunion", <void *> _sunion)
    registry.add_compiled(b"sunionstore", <void *> _sunionstore)
    registry.add_compiled(b"sdiff", <void *> _sdiff)
    registry.add_compiled(b"sdiffstore", <void *> _sdiffstore)
