"""The meaning of JSON writes in streams and logs, where it differs from a client's. It must never change.

Releases up to 0.12 followed valkey-json, and logged and replicated their clients' commands as they came. Later ones send only
what both readings agree on (effects.pyx). So every stream but Redis's is read as 0.12 read it, whichever release wrote it.
The rest of that reading is behind `Path.is_replayed` and `Parser.keeps_spelling`.
"""

from cpython.conversion cimport PyOS_double_to_string
from cpython.mem cimport PyMem_Free
from libc.math cimport fabs, isinf
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport strlen

from node.engine.json.layout cimport (
    ARRAY, HEAD_BYTES_MAX, NUMBER, STRING, TAG_FALSE, TAG_NULL, TAG_TRUE, after, content_of, count_of, kind_of, write_head,
)
from node.engine.json.paths cimport ABSENT, Match, match_at
from node.engine.json.request cimport refuse
from node.engine.json.text cimport EXACT, double_of, put_exact_result, put_scalar, refuse_depth
from node.engine.memory.buf cimport Buf
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint
from node.engine.memory.span cimport int64_to_bytes, span_of, span_to_int64


# A null deletes the member at the path, and new members lose the nulls within them.
cdef int merge_matches(Request r) except -1:
    cdef Py_ssize_t index, mark
    cdef Match *match
    for index in range(r.path.count):
        match, mark = match_at(r.path, index), r.editor.data.used_bytes
        checkpoint(ITEM_WORK + (after(r.operand) - r.operand))
        if <int64_t> match.depth + r.depth > r.parser.depth_max:
            refuse_depth()
        if match.at != ABSENT:
            checkpoint(content_of(r.document + match.at).len_bytes)
            r.editor.merge(match, r.operand)
        elif r.operand[0] != TAG_NULL:
            r.editor.add(r.path.last_name(), after(r.path.last_name()) - r.path.last_name())
            r.editor.add_patch(r.operand)
            r.editor.splice(match.parent, r.document + match.start, r.document + match.start, r.editor.since(mark), 1)
    return 0


# The key stays, also if a filter matches the root or the document becomes empty.
cdef int remove_matches(Request r) except -1:
    cdef Py_ssize_t index
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        if match_at(r.path, index).parent != ABSENT:
            r.editor.remove(match_at(r.path, index))
    return 0


# Strings and booleans are cleared too, and a number that was no integer becomes 0.0.
cdef int clear_matches(Request r) except -1:
    cdef uint8_t head[HEAD_BYTES_MAX]
    cdef const uint8_t *value
    cdef Py_ssize_t index, mark
    cdef int64_t ignored
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        value, mark = r.document + match_at(r.path, index).at, r.editor.data.used_bytes
        if value[0] == TAG_TRUE:
            head[0] = TAG_FALSE
            r.editor.add(head, 1)
        elif kind_of(value) == NUMBER and double_of(value, True) != 0:
            put_scalar(&r.editor.data, NUMBER, span_of(b"0.0", 1 if span_to_int64(content_of(value), &ignored) else 3))
        elif kind_of(value) >= STRING and content_of(value).len_bytes > 0:
            r.editor.add(head, write_head(head, kind_of(value), 0, 0))
        else:
            continue
        r.editor.replace(match_at(r.path, index), r.editor.since(mark))
    return 0


# Integers overflow into doubles, and a whole result has no point.
cdef int _put_rounded_result(Buf *out, double x, double y, bint multiply) except -1:
    cdef double result = x * y if multiply else x + y
    cdef uint8_t text[24]
    if isinf(result):
        refuse("ERR result is not a number")
    if 1e16 <= fabs(result) < 1e17 or (multiply and fabs(result) < 9223372036854775808.0 and <double> <int64_t> result == result):
        return put_scalar(out, NUMBER, span_of(text, int64_to_bytes(<int64_t> result, text)))

    cdef char *shortest = PyOS_double_to_string(result, c'r', 0, 0, NULL)
    try:
        return put_scalar(out, NUMBER, span_of(shortest, <Py_ssize_t> strlen(shortest)))
    finally:
        PyMem_Free(shortest)


cdef int calculate_matches(Request r, bint multiply) except -1:
    cdef const uint8_t *value
    cdef Py_ssize_t index, mark
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        value, mark = r.document + match_at(r.path, index).at, r.editor.data.used_bytes
        if kind_of(value) != NUMBER:
            continue
        if put_exact_result(&r.editor.data, value, r.operand, multiply) != EXACT:
            _put_rounded_result(&r.editor.data, double_of(value, True), double_of(r.operand, True), multiply)
        r.editor.replace(match_at(r.path, index), r.editor.since(mark))
    return 0


# A negative start counts from the end only if the stop does, and a stop before the first element leaves none.
cdef int trim_matches(Request r) except -1:
    cdef int64_t count, start, end
    cdef Py_ssize_t index
    cdef Match *match
    for index in range(r.path.count):
        checkpoint(ITEM_WORK)
        match = match_at(r.path, index)
        if kind_of(r.document + match.at) != ARRAY:
            continue
        count = count_of(r.document + match.at)
        end = max(r.stop + count + 1, 0) if r.stop < 0 else min(r.stop, count - 1) + 1
        start = max(0, min(r.start + count if r.start < 0 and r.stop < 0 else r.start, end))
        r.editor.trim(match, start, end)
    return 0
