"""JSONPath and legacy paths, with the meaning that RedisJSON gives them.

A path compiles to linked operations. The selection keeps its own stack of (operation, value) frames, so it can stop after
any value. Its limits depend only on the path and the document.

A replayed path has valkey-json's meaning in five points: `$a` is `$.a`; an index before the start matches nothing; a filter on
anything but an array tests that value itself; `[*][?(...)]` is `[?(...)]`; and `!=` holds only between values of one type.
"""

cimport cython
from libc.stdint cimport INT64_MAX
from libc.stdlib cimport calloc, free, qsort
from libc.string cimport memcmp, memset

from node.engine.json.layout cimport ARRAY, NUMBER, NUMBER_BYTES_MAX, OBJECT, STRING, TAG_ARRAY, after, content_of, count_of, kind_of, skip
from node.engine.json.text cimport Names, double_of, is_integer, names_of, put_scalar
from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.characters cimport is_digit, is_letter
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint, checkpoint_quietly
from node.engine.requests.queries cimport count_peak
from node.engine.memory.span cimport span_equal, span_of, span_to_int64

from node.engine.requests.reply import CommandError

cdef enum:
    PATH_BYTES_MAX = 131072
    DESCENTS_MAX = 20
    NESTING_MAX = 64  # nested filters and parentheses
    MATCHES_MAX = 10000000
    # Work is counted in skipped values. A selection may do WORK_MIN, and WORK_PER_BYTE for each byte of the document.
    WORK_MIN = 4000000
    WORK_PER_BYTE = 32
    FRAME_WORK = 4
    NS_PER_WORK = 4
    SKIPPED_MAX = 1024  # values skipped between two checks of the budget
    INDEX_MAX = 1 << 30  # larger than any array's length
    OMITTED = INDEX_MAX + 1  # marks a missing bound of a slice
    UNKNOWN = -2

cdef enum:
    END, MEMBER, INDEX, SLICE, WILDCARD, DESCENT, FILTER  # steps
    LITERAL, FROM_CURRENT, FROM_ROOT, ANY_OF, ALL_OF, NEGATION, COMPARISON  # parts of a filter

# A comparison is the set of outcomes that it accepts. `!=` is the negation of `==`.
cdef enum:
    LESS = 1
    EQUAL = 2
    GREATER = 4

cdef struct Op:
    int kind
    int next  # the following step, or the following operand; 0: none
    int other  # the following selector of a union; 0: none
    int inner  # the first operand, or the first step of FROM_*
    int literal  # MEMBER, LITERAL: an offset into the literals
    int start  # INDEX, SLICE
    int stop
    int stride
    int outcomes  # COMPARISON
    int found  # FROM_ROOT: its match in this document, ABSENT or UNKNOWN
    bint is_list  # FROM_*: it is compared, and may have several values

cdef struct Frame:
    Match value
    int op
    int32_t at  # the next item of the container; 0: not started
    int32_t end
    int gap  # elements before the next one that a slice takes
    int left  # elements that the slice still takes


# --- compiling -------------------------------------------------------------------------------------------

# The pointer is valid until the next _add.
cdef inline Op *_op(Path p, int index) noexcept:
    return <Op *> p.ops.data + index


cdef inline int _add(Path p, int kind, int inner) except -1:
    cdef int index = <int> (<size_t> p.ops.used_bytes // sizeof(Op))
    buf_reserve(&p.ops, sizeof(Op))
    p.ops.used_bytes += sizeof(Op)
    memset(_op(p, index), 0, sizeof(Op))
    _op(p, index).kind = kind
    _op(p, index).inner = inner
    _op(p, index).literal = <int> p.literals.out.used_bytes
    return index


cdef int _invalid(Path p, const char *reason) except -1:
    raise CommandError(b"Error occurred at position %d, %b" % (p.at, reason))


cdef int _refuse(const char *text) except -1:
    raise CommandError(text)


cdef inline int _peek(Path p) noexcept:
    return p.text.at[p.at] if p.at < p.text.len_bytes else -1


cdef inline bint _accept(Path p, int byte) noexcept:
    if _peek(p) != byte:
        return False
    p.at += 1
    return True


cdef int _skip_blanks(Path p) noexcept:
    while _accept(p, c' '):
        pass
    return _peek(p)


cdef bint _token(Path p, int byte) noexcept:
    _skip_blanks(p)
    return _accept(p, byte)


cdef inline bint _ends_name(int byte) noexcept:
    return byte < 0 or <uint8_t> byte in b".[]()<>=!'\" |&"


cdef inline bint _needs_quotes(uint8_t byte) noexcept:
    return byte < 128 and not (is_letter(byte) or is_digit(byte) or byte in b"-_`~+#%$^/:")


cdef int _constant(Path p, Span text, Py_ssize_t start, const char *reason) except -1:
    try:
        return p.literals.parse(text)
    except CommandError:
        p.at = start
    return _invalid(p, reason)


cdef int _quoted(Path p, int kind) except -1:
    cdef int op = _add(p, kind, 0), quote = _peek(p)
    cdef Py_ssize_t start = p.at
    cdef Buf *text = &p.frames  # unused while compiling, so it serves as scratch for the string in double quotes
    cdef bint escaped, plain = True
    text.used_bytes = 0
    buf_append(text, b'"', 1)
    p.at += 1
    while not _accept(p, quote):
        escaped = _accept(p, c'\\')
        plain = plain and not escaped
        if _peek(p) < 0:
            _invalid(p, "expected the closing quote")
        if escaped and quote == c"'" and <uint8_t> _peek(p) not in b"'\"\\/bfnrtu":  # a literal backslash
            buf_append(text, b"\\", 1)
        if _peek(p) == c'"' or (escaped and _peek(p) != c"'"):
            buf_append(text, b"\\", 1)
        buf_append(text, p.text.at + p.at, 1)
        p.at += 1
    buf_append(text, b'"', 1)
    if plain:
        put_scalar(&p.literals.out, STRING, span_of(p.text.at + start + 1, p.at - start - 2))
    else:
        _constant(p, span_of(text.data, text.used_bytes), start, "invalid escape in this string")
    return op


cdef int _integer(Path p) except? -1:
    cdef bint negative = _token(p, c'-'), has_sign = negative or (not p.is_strict and _accept(p, c'+'))
    cdef int64_t number = 0
    if not c'0' <= _peek(p) <= c'9':
        return _invalid(p, "expected a digit") if has_sign else <int> OMITTED
    if p.is_strict and _accept(p, c'0'):  # no digit may follow
        return 0

    while c'0' <= _peek(p) <= c'9':
        number = min(number * 10 + _peek(p) - c'0', <int64_t> INDEX_MAX)
        p.at += 1
    return <int> (-number if negative else number)


cdef int _selector(Path p) except -1:
    cdef int index, byte = _skip_blanks(p)
    if byte == c'"' or byte == c"'":
        return _quoted(p, MEMBER)
    if _accept(p, c'*'):
        return _add(p, WILDCARD, 0)
    if _accept(p, c'?'):
        p.may_repeat |= p.is_replayed
        return _add(p, FILTER, _junction(p, ANY_OF))
    index = _add(p, INDEX, 0)
    cdef Op *op = _op(p, index)
    op.start = _integer(p)
    op.stride = OMITTED
    if _token(p, c':'):
        op.kind = SLICE
        op.stop = _integer(p)
        if _token(p, c':'):
            op.stride = _integer(p)
    elif op.start == OMITTED:
        _invalid(p, "expected an index, a slice, a quoted name, * or ?")
    if op.stride == 0:
        p.at -= 1
        _invalid(p, "the step of a slice cannot be zero")
    if op.stride == OMITTED:
        op.stride = 1
    return index


cdef int _bare_name(Path p) except -1:
    cdef Py_ssize_t start = p.at
    while not _ends_name(_peek(p)):
        if p.is_strict and _needs_quotes(<uint8_t> _peek(p)):
            _invalid(p, "a name with this character needs brackets and quotes, as in $['a@b']")
        p.at += 1
    if p.at == start:
        _invalid(p, "expected a name, * or [")

    cdef int op = _add(p, MEMBER, 0)
    put_scalar(&p.literals.out, STRING, span_of(p.text.at + start, p.at - start))
    return op


cdef int _segment(Path p) except -1:
    cdef int first, last, other
    if _accept(p, c'*'):
        return _add(p, WILDCARD, 0)
    if not _accept(p, c'['):
        return _bare_name(p)
    first = last = _selector(p)
    while _token(p, c','):
        other = _selector(p)
        _op(p, last).other = other
        last = other
        p.may_repeat = True
    if not _token(p, c']'):
        _invalid(p, "expected ]")
    _skip_blanks(p)
    return first


cdef inline bint _is_single(Op *op) noexcept:
    return op.kind <= INDEX and op.other == 0


cdef bint _are_single(Path p, int step) noexcept:
    while step != 0 and _is_single(_op(p, step)):
        step = _op(p, step).next
    return step == 0


# Compiles a chain of steps and returns the first. Within a filter, the chain ends at a character that cannot start a step.
cdef int _steps(Path p, bint main) except -1:
    cdef int first = 0, last = 0, step
    cdef bint descending = False
    while _peek(p) >= 0 if main else descending or _peek(p) in (c'.', c'['):
        if p.is_strict and first != 0 and not descending and _peek(p) not in (c'.', c'['):
            _invalid(p, "expected . or [")

        descending = not descending and _accept(p, c'.') and _accept(p, c'.')
        p.descents += descending
        step = _add(p, DESCENT, 0) if descending else _segment(p)
        if p.is_replayed and _op(p, step).kind == FILTER and _op(p, last).kind == WILDCARD and not _op(p, last).other | _op(p, step).other:
            _op(p, last).kind, _op(p, last).inner = FILTER, _op(p, step).inner
            continue
        first = first or step
        while last != 0:
            _op(p, last).next = step
            last = _op(p, last).other
        last = step

    if p.is_strict and (descending or p.text.len_bytes == 0):  # an application has left out a name
        _invalid(p, "expected a name, * or [")
    p.last = last
    return first


cdef int _operand(Path p) except -1:
    cdef int op, byte = _skip_blanks(p)
    cdef Py_ssize_t start = p.at
    if _accept(p, c'@') or _accept(p, c'$'):
        return _add(p, FROM_CURRENT if byte == c'@' else FROM_ROOT, _steps(p, False))
    if byte == c'"' or byte == c"'":
        return _quoted(p, LITERAL)
    op = _add(p, LITERAL, 0)
    while _peek(p) == c'.' or not (_ends_name(_peek(p)) or _peek(p) == c','):
        p.at += 1
    _constant(p, span_of(p.text.at + start, p.at - start), start, "expected @, $, a number, a string, true, false or null")
    return op


cdef int _comparison(Path p) except -1:
    cdef int left = _operand(p), byte = _skip_blanks(p), right, outcomes = EQUAL, op
    if _accept(p, c'<') or _accept(p, c'>'):
        outcomes = (LESS if byte == c'<' else GREATER) | (EQUAL if _accept(p, c'=') else 0)
    elif not (_accept(p, c'=') or _accept(p, c'!')):
        return left
    elif not _accept(p, c'='):
        p.at -= 1
        _invalid(p, "expected ==, !=, <, <=, > or >=")

    right = _operand(p)
    _op(p, left).next = right
    _op(p, left).is_list = not _are_single(p, _op(p, left).inner)
    _op(p, right).is_list = not _are_single(p, _op(p, right).inner)

    op = _add(p, COMPARISON, left)
    _op(p, op).outcomes = LESS | GREATER if byte == c'!' and p.is_replayed else outcomes
    return _add(p, NEGATION, op) if byte == c'!' and not p.is_replayed else op


cdef int _condition(Path p) except -1:
    cdef int op
    p.nesting += 1
    if p.nesting > NESTING_MAX:
        _refuse("LIMIT Parser recursion depth is exceeded")
    if _token(p, c'!'):
        op = _add(p, NEGATION, _condition(p))
    elif _accept(p, c'('):
        op = _junction(p, ANY_OF)
        if not _token(p, c')'):
            _invalid(p, "expected )")
    else:
        op = _comparison(p)
    p.nesting -= 1
    return op


cdef int _junction(Path p, int kind) except -1:
    cdef int first = 0, last = 0, operand, sign = c'|' if kind == ANY_OF else c'&'
    while True:
        operand = _junction(p, ALL_OF) if kind == ANY_OF else _condition(p)
        if last != 0:
            _op(p, last).next = operand
        first = first or operand
        last = operand
        if not _token(p, sign):
            return first if first == last else _add(p, kind, first)
        if not _accept(p, sign):
            p.at -= 1
            _invalid(p, "expected && or ||")


# --- comparing -------------------------------------------------------------------------------------------

# LESS, EQUAL or GREATER, for scalars of the same kind.
cdef int _order(const uint8_t *left, const uint8_t *right) noexcept:
    cdef Span one = content_of(left), other = content_of(right)
    cdef int64_t a = left[0], b = right[0]
    cdef double x, y
    if kind_of(left) == STRING:
        a = memcmp(one.at, other.at, <size_t> min(one.len_bytes, other.len_bytes))
        b = 0 if a else other.len_bytes - one.len_bytes
    elif kind_of(left) == NUMBER and not (span_to_int64(one, &a) and span_to_int64(other, &b)):
        x, y = double_of(left, True), double_of(right, True)
        a, b = x > y, y > x
    return LESS if a < b else GREATER if a > b else EQUAL


cdef bint values_equal(const uint8_t *left, const uint8_t *right, bint typed) except -1:
    cdef int kind = kind_of(left)
    cdef const uint8_t *one = content_of(left).at
    cdef const uint8_t *other = content_of(right).at
    cdef Names names = None
    if kind != kind_of(right) or (typed and kind == NUMBER and is_integer(left) != is_integer(right)):
        return False
    if typed and kind == NUMBER and is_integer(left):  # `_order` rounds those above 2**63
        return span_equal(content_of(left), content_of(right))
    if kind < ARRAY:
        return _order(left, right) == EQUAL
    if count_of(left) != count_of(right):
        return False
    while one < after(left):
        checkpoint(ITEM_WORK)
        if kind == OBJECT:
            if names is None and not span_equal(content_of(one), content_of(other)):
                if after(right) - right > (after(left) - left) * NUMBER_BYTES_MAX:  # too long to be equal; this bounds the time
                    return False
                names = names_of(right)
            if names is not None:
                other = right + names.find(right, content_of(one))
                if other == right:
                    return False
            one, other = after(one), after(other)
        if not values_equal(one, other, typed):
            return False
        one, other = after(one), after(other)
    return True


# The next value of the selection whose frames lie above `base`; NULL at its end.
cdef const uint8_t *_next_value(Path p, Py_ssize_t base) except? NULL:
    cdef int32_t at
    while p.frames.used_bytes > base:
        if _top(p).op == 0:
            at = _top(p).value.at
            p.frames.used_bytes -= sizeof(Frame)
            return p.document + at
        _advance(p)
    return NULL


# The operand's first value; NULL if it has none. Of a list, the frames stay for `_next_value`.
cdef const uint8_t *_first_value(Path p, Op *op, int32_t current) except? NULL:
    cdef Py_ssize_t base = p.frames.used_bytes
    cdef const uint8_t *value
    if op.kind == LITERAL:
        return p.literals.out.data + op.literal
    if op.kind == FROM_ROOT and op.found != UNKNOWN:
        return NULL if op.found == ABSENT else p.document + op.found

    _push(p, op.inner, Match(current if op.kind == FROM_CURRENT else 0, 0, ABSENT, 0))
    value = _next_value(p, base)
    if not op.is_list:
        p.frames.used_bytes = base
        op.found = ABSENT if value == NULL else <int32_t> (value - p.document)
    return value


cdef bint _pair_holds(Path p, Op *op, const uint8_t *left, const uint8_t *right) except -1:
    if kind_of(left) != kind_of(right):
        return False
    _spend(p, FRAME_WORK + (after(left) - left + (after(right) - right)) // 8)
    if kind_of(left) < ARRAY:
        return _order(left, right) & op.outcomes != 0
    if p.is_replayed:
        return op.outcomes & EQUAL != 0 if values_equal(left, right, False) else op.outcomes == LESS | GREATER
    return op.outcomes == EQUAL and values_equal(left, right, False)  # containers have no order


# Whether the comparison holds for any pair of its operands' values. `left`: the first of the pair; NULL to try each.
cdef bint _compares(Path p, Op *op, int32_t current, const uint8_t *left) except -1:
    cdef Py_ssize_t base = p.frames.used_bytes
    cdef Op *operand = _op(p, op.inner if left == NULL else _op(p, op.inner).next)
    cdef const uint8_t *value = _first_value(p, operand, current)
    while value != NULL:
        if _compares(p, op, current, value) if left == NULL else _pair_holds(p, op, left, value):
            p.frames.used_bytes = base
            return True
        value = _next_value(p, base)
    return False


cdef bint _holds(Path p, Op *op, int32_t current) except -1:
    cdef Op *operand = _op(p, op.inner)
    _spend(p, 1)
    if op.kind == NEGATION:
        return not _holds(p, operand, current)
    if op.kind == ANY_OF or op.kind == ALL_OF:
        while operand.kind != END:
            if _holds(p, operand, current) == (op.kind == ANY_OF):
                return op.kind == ANY_OF
            operand = _op(p, operand.next)
        return op.kind == ALL_OF
    return _compares(p, op, current, NULL) if op.kind == COMPARISON else _first_value(p, op, current) != NULL


# --- selecting -------------------------------------------------------------------------------------------

cdef inline int _spend(Path p, int64_t work) except -1:
    checkpoint(NS_PER_WORK * work)
    count_peak(p.memory, &p.counted_bytes, p.frames.used_bytes + p.matches.used_bytes)
    p.work_left -= work
    if p.work_left < 0:
        _refuse("LIMIT The path visits the same values too often: use fewer unions, filters or recursive descents")
    return 0


# The pointer is valid until the next _push or _holds.
cdef inline Frame *_top(Path p) noexcept:
    return <Frame *> (p.frames.data + p.frames.used_bytes) - 1


cdef inline int _push(Path p, int op, Match value) except -1:
    buf_reserve(&p.frames, sizeof(Frame))
    p.frames.used_bytes += sizeof(Frame)
    cdef Frame *frame = _top(p)
    frame.value = value
    frame.op = op
    frame.at = 0
    return 0


# The top frame continues with the next selector of its union, or ends.
cdef inline int _finish(Path p, Op *op) noexcept:
    if op.other == 0:
        p.frames.used_bytes -= sizeof(Frame)
    else:
        _top(p).op = op.other
        _top(p).at = 0
    return 0


# Takes the frame's next item.
cdef inline Match _take(Path p, Frame *frame, int kind) noexcept:
    cdef Match item = Match(frame.at, frame.at, frame.value.at, frame.value.depth + 1)
    if kind == OBJECT:
        item.at = <int32_t> (after(p.document + item.start) - p.document)
    frame.at = <int32_t> (after(p.document + item.at) - p.document)
    return item


# Skipping a long value misses the cache, and counts as more work.
cdef inline void _skip_to(Path p, Frame *frame, const uint8_t *at, int skipped) noexcept:
    p.work_left -= skipped + min((at - p.document - frame.at) >> 4, 16 * skipped)
    frame.at = <int32_t> (at - p.document)
    checkpoint_quietly(NS_PER_WORK * skipped)


cdef inline int _find_member(Path p, Frame *frame, Op *op) except -1:
    cdef const uint8_t *name = p.literals.out.data + op.literal
    cdef Span text = content_of(name)
    cdef const uint8_t *at = p.document + frame.at
    cdef const uint8_t *end = p.document + frame.end
    cdef const uint8_t *value
    cdef uint8_t last = (after(name) - 1)[0]
    cdef int skipped = 0
    cdef Match item
    while at < end and skipped < SKIPPED_MAX:
        value = after(at)
        if (value - 1)[0] == last and at[0] == name[0]:
            if span_equal(content_of(at), text):
                break
            skipped += <int> (text.len_bytes >> 5)
        at = after(value)
        skipped += 2
    _skip_to(p, frame, at, skipped + <int> (text.len_bytes >> 5))
    if skipped >= SKIPPED_MAX:
        return 0
    if at < end:
        item = _take(p, frame, OBJECT)
    elif p.purpose == UPSERT and frame.op == p.last and op.other == 0 and p.descents == 0:
        item = Match(ABSENT, frame.end, frame.value.at, frame.value.depth + 1)
    else:
        return _finish(p, op)
    _finish(p, op)
    return _push(p, op.next, item)


cdef inline int _bound(int index, int omitted, int count, int lowest) noexcept:
    if index == OMITTED:
        return omitted
    return max(lowest, min(index + count if index < 0 else index, count + lowest))


# Sets `gap` and `left` for a walk in ascending order.
cdef void _start_slice(Frame *frame, Op *op, int count) noexcept:
    cdef int start
    if op.kind == INDEX:
        frame.gap = _bound(op.start, 0, count, 0)  # as in RedisJSON, an index before the start means the first element
        frame.left = frame.gap < count
    elif op.stride > 0:
        frame.gap = _bound(op.start, 0, count, 0)
        frame.left = (max(_bound(op.stop, count, count, 0) - frame.gap, 0) + op.stride - 1) // op.stride
    else:
        start = _bound(op.start, count - 1, count, -1)
        frame.left = (max(start - _bound(op.stop, -1, count, -1), 0) - op.stride - 1) // -op.stride
        frame.gap = start + (frame.left - 1) * op.stride


cdef int _find_elements(Path p, Frame *frame, Op *op) except -1:
    cdef int skipped = min(frame.gap, SKIPPED_MAX)
    cdef Frame walk
    if frame.left == 0:
        return _finish(p, op)
    _skip_to(p, frame, skip(p.document + frame.at, skipped), skipped)
    frame.gap -= skipped
    if frame.gap > 0:
        return 0
    if op.stride > 0:
        frame.left -= 1
        frame.gap = op.stride - 1
        return _push(p, op.next, _take(p, frame, ARRAY))
    # Elements can only be read forwards. The stack reverses them.
    walk = frame[0]
    _finish(p, op)
    if walk.left > MATCHES_MAX:
        _refuse_matches()
    while True:
        _push(p, op.next, _take(p, &walk, ARRAY))
        walk.left -= 1
        if walk.left == 0:
            return 0
        _spend(p, -op.stride)
        walk.at = <int32_t> (skip(p.document + walk.at, -op.stride - 1) - p.document)


# Does a short piece of the top frame's work.
cdef int _advance(Path p) except -1:
    cdef Frame *frame = _top(p)
    cdef Op *op = _op(p, frame.op)
    cdef const uint8_t *value = p.document + frame.value.at
    cdef int count, kind = kind_of(value)
    cdef bint fresh = frame.at == 0
    cdef Match item
    _spend(p, FRAME_WORK)
    if fresh:
        frame.at = <int32_t> (content_of(value).at - p.document)
        frame.end = <int32_t> (after(value) - p.document)
    if op.kind == MEMBER:
        return _find_member(p, frame, op) if kind == OBJECT else _finish(p, op)
    if op.kind == INDEX or op.kind == SLICE:
        if kind != ARRAY:
            return _finish(p, op)
        if fresh:
            count = <int> count_of(value)
            p.is_portable &= op.start >= -count
            if p.is_replayed and op.kind == INDEX and op.start < -count:
                return _finish(p, op)
            _start_slice(frame, op, count)
        return _find_elements(p, frame, op)
    if kind >= ARRAY and op.kind == DESCENT and fresh:
        return _push(p, op.next, frame.value)

    if p.is_replayed and op.kind == FILTER and kind != ARRAY:
        item = frame.value
        _finish(p, op)
    elif kind < ARRAY or frame.at == frame.end:
        return _finish(p, op)
    else:
        item = _take(p, frame, kind)

    if op.kind == DESCENT:
        return _push(p, frame.op, item) if p.document[item.at] >= TAG_ARRAY else 0
    return _push(p, op.next, item) if op.kind == WILDCARD or _holds(p, _op(p, op.inner), item.at) else 0


cdef int _refuse_matches() except -1:
    return _refuse("LIMIT The path selects more than 10000000 values")


cdef inline int _collect(Path p, Match *found) except -1:
    cdef int32_t bit = found.parent + 1 if found.at == ABSENT else found.at  # parent + 1 is inside a head, so no value has that bit
    if p.seen != NULL:
        if p.seen[bit >> 3] >> (bit & 7) & 1:
            p.has_repeated = True
            return 0
        p.seen[bit >> 3] |= 1 << (bit & 7)
    if p.count == MATCHES_MAX:
        _refuse_matches()
    p.count += 1
    count_peak(p.memory, &p.counted_bytes, p.frames.used_bytes + p.matches.used_bytes)
    return buf_append(&p.matches, found, sizeof(Match))


@cython.final
cdef class Path:
    def __cinit__(self):
        self.literals = Parser()

    def __dealloc__(self):
        buf_free(&self.ops)
        buf_free(&self.frames)
        buf_free(&self.matches)
        free(self.seen)

    cdef int compile(self, Span text) except -1:
        if text.len_bytes > PATH_BYTES_MAX:
            _refuse("LIMIT Query string size limit is exceeded")
        self.text = text
        self.at = self.ops.used_bytes = self.literals.out.used_bytes = self.nesting = self.descents = 0
        self.may_repeat = False
        cdef bint is_dollar_name = _peek(self) == c'$' and not is_jsonpath(text)
        self.legacy = not (is_jsonpath(text) or (is_dollar_name and self.is_replayed))
        self.at = not self.legacy
        if text.len_bytes == 1:
            _accept(self, c'.')
        _add(self, END, 0)
        self.first = _steps(self, True)
        self.is_static = _are_single(self, self.first)
        self.is_portable = self.is_static and not is_dollar_name
        self.ends_with_index = _op(self, self.last).kind == INDEX
        if self.descents > DESCENTS_MAX:
            _refuse("LIMIT Total number of recursive descent tokens in the query string exceeds the limit")
        return 0

    cdef int begin(self, const uint8_t *document, int purpose) except -1:
        cdef Py_ssize_t len_bytes = after(document) - document
        cdef Op *op = _op(self, 0)
        while <uint8_t *> op < self.ops.data + self.ops.used_bytes:
            op.found = UNKNOWN
            op += 1
        self.document = document
        self.purpose = purpose
        self.has_repeated = False
        self.count = self.frames.used_bytes = self.matches.used_bytes = 0
        self.work_left = WORK_MIN + WORK_PER_BYTE * <int64_t> len_bytes
        _forget_seen(self)
        cdef bint matches_once = purpose != READ or (self.is_replayed and self.descents > 0)
        if matches_once and (self.descents > 1 or self.may_repeat):
            count_peak(self.memory, &self.counted_bytes, len_bytes // 8)
            self.seen = <uint8_t *> calloc(<size_t> len_bytes // 8 + 1, 1)
            if self.seen == NULL:
                raise MemoryError("no memory to select from a JSON document")
        return _push(self, self.first, Match(0, 0, ABSENT, 0))

    cdef bint step(self, int64_t *budget) except -1:
        cdef int64_t before = self.work_left
        while self.frames.used_bytes > 0 and before - self.work_left < budget[0]:
            if _top(self).op == 0:
                _collect(self, &_top(self).value)
                self.frames.used_bytes -= sizeof(Frame)
                self.work_left -= 1
            else:
                _advance(self)
        budget[0] -= before - self.work_left
        if self.frames.used_bytes == 0:
            _forget_seen(self)
        return self.frames.used_bytes > 0

    cdef int select(self, const uint8_t *document, int purpose) except -1:
        cdef int64_t budget = INT64_MAX
        self.begin(document, purpose)
        return self.step(&budget)

    cdef const uint8_t *last_name(self) noexcept:
        return self.literals.out.data + _op(self, self.last).literal


cdef int _by_position(const void *one, const void *other) noexcept nogil:
    cdef const Match *a = <const Match *> one
    cdef const Match *b = <const Match *> other
    return a.start - b.start or b.parent - a.parent


cdef void sort_matches(Path path) noexcept:
    if path.count > 1:
        qsort(match_at(path, 0), <size_t> path.count, sizeof(Match), _by_position)


cdef inline void _forget_seen(Path p) noexcept:
    if p.seen != NULL:
        free(p.seen)
        p.seen = NULL
