"""The HyperLogLog commands. To all other commands, a sketch is a plain string."""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.commands.common cimport check_type, read_key
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint
from node.engine.memory.entry cimport TYPE_STRING, Entry, entry_mutable_bytes, entry_string
from node.engine.structures.hll cimport (
    HLL_CHANGED,
    HLL_DAMAGED,
    HLL_DENSE_BYTES,
    HLL_HEADER_BYTES,
    HLL_REGISTERS,
    Sketch,
    hll_cache,
    hll_cached,
    hll_estimate,
    hll_invalidate_cache,
    hll_is_dense,
    hll_load,
    hll_looks_right,
    hll_make_dense,
    hll_merge,
    hll_new,
    hll_pack,
    hll_pattern,
    hll_raise,
)
from node.engine.data.keyspace cimport Key
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of

cdef bytes DAMAGED = b"INVALIDOBJ Corrupted HLL object detected"
cdef bytes NO_SKETCH = b"WRONGTYPE Key is not a valid HyperLogLog string value."


cdef int _damaged(Session s) except -1:
    return s.reply_error_bytes(DAMAGED)


# Returns 1 for a sketch or a missing key. Otherwise writes the error.
cdef bint _is_sketch(Session s, Entry *entry) except -1:
    cdef uint8_t scratch[24]
    if entry == NULL:
        return True
    if not check_type(s, entry, TYPE_STRING):
        return False
    if not hll_looks_right(entry_string(entry, scratch)):
        s.reply_error_bytes(NO_SKETCH)
        return False
    return True


cdef int _store(Session s, Key *key, Entry *entry, const Sketch *sketch) except -1:
    if entry == NULL:
        entry = s.keyspace.put_blank(s.database, key, sketch.len_bytes)
    else:
        entry = s.keyspace.resize_string(s.database, key, entry, sketch.len_bytes)
    memcpy(entry_mutable_bytes(entry), sketch.bytes, <size_t> sketch.len_bytes)
    return 0


# Loads the key's sketch, or starts a new one. 0: the sketch is damaged.
cdef bint _begin(Sketch *sketch, Entry *entry) noexcept:
    cdef uint8_t scratch[24]
    if entry == NULL:
        hll_new(sketch)
        return True
    return hll_load(sketch, entry_string(entry, scratch))


cdef int _pfadd(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef Sketch sketch
    cdef int index, register, value, done
    cdef int64_t updated = entry == NULL
    if not _is_sketch(s, entry):
        return 0
    if not _begin(&sketch, entry):
        return _damaged(s)
    for index in range(2, s.argc):
        checkpoint(ITEM_WORK + (0 if sketch.len_bytes == HLL_DENSE_BYTES else sketch.len_bytes))  # sparse runs are walked
        value = hll_pattern(s.argv[index], &register)
        done = hll_raise(&sketch, register, value, s.keyspace.limits.sketch_sparse_bytes)
        if done == HLL_DAMAGED:
            return _damaged(s)
        updated += done == HLL_CHANGED
    if updated > 0:
        hll_invalidate_cache(sketch.bytes)
        _store(s, &key, entry, &sketch)
        s.changed(updated)
    return s.reply_int64(updated > 0)


# Merges the sketch at argv[index] into the registers, and sets `dense` if it is. 0: the error is written.
cdef bint _merge_key(Session s, int index, bint touches, uint8_t *registers, bint *dense) except -1:
    cdef uint8_t scratch[24]
    cdef Key key = s.key_at(index)
    cdef Entry *entry
    cdef Entry *copy
    checkpoint(HLL_REGISTERS)
    entry = s.keyspace.read_briefly(s.database, &key, touches, &copy)
    try:
        if not _is_sketch(s, entry):
            return False
        if entry != NULL:
            dense[0] = dense[0] or hll_is_dense(entry_string(entry, scratch))
            if not hll_merge(registers, entry_string(entry, scratch)):
                _damaged(s)
                return False
        return True
    finally:
        if copy != NULL:
            s.keyspace.free_copy(copy)


cdef int _pfcount(Session s) except -1:
    cdef uint8_t registers[HLL_REGISTERS]
    cdef uint8_t scratch[24]
    cdef Key key
    cdef Entry *entry
    cdef Span value
    cdef uint64_t cardinality
    cdef bint valid = False, dense = False
    cdef int index
    if s.argc > 2:
        memset(registers, 0, HLL_REGISTERS)
        for index in range(1, s.argc):
            if not _merge_key(s, index, not s.no_touch, registers, &dense):
                return 0
        return s.reply_int64(<int64_t> hll_estimate(registers))
    checkpoint(HLL_REGISTERS)
    key = s.key_at(1)
    entry = read_key(s, &key)
    if not _is_sketch(s, entry):
        return 0
    if entry == NULL:
        return s.reply_int64(0)
    value = entry_string(entry, scratch)
    cardinality = hll_cached(value, &valid)
    if valid:
        return s.reply_int64(<int64_t> cardinality)
    memset(registers, 0, HLL_REGISTERS)
    if not hll_merge(registers, value):
        return _damaged(s)
    cardinality = hll_estimate(registers)
    if s.keyspace.replica_mode and not s.keyspace.applying:
        return s.reply_int64(<int64_t> cardinality)
    # Cache the cardinality in the value. This is a write, so it is replicated.
    entry = s.keyspace.resize_string(s.database, &key, entry, value.len_bytes)
    hll_cache(entry_mutable_bytes(entry), cardinality)
    s.changed(1)
    return s.reply_int64(<int64_t> cardinality)


def count_union(list values not None):
    """The encoded reply to PFCOUNT of keys with these values, for a router. None stands for a missing key."""
    cdef uint8_t registers[HLL_REGISTERS]
    cdef bytes value
    cdef Span sketch
    memset(registers, 0, HLL_REGISTERS)

    for value in values:
        if value is None:
            continue
        sketch = span_of(<const char *> value, len(value))
        if not hll_looks_right(sketch):
            return b"-%b\r\n" % NO_SKETCH
        if not hll_merge(registers, sketch):
            return b"-%b\r\n" % DAMAGED
    return b":%d\r\n" % <int64_t> hll_estimate(registers)


# Each change of a sparse sketch walks its runs, so only the registers that differ are raised. 0: the sketch is damaged.
cdef bint _raise_all(Sketch *sketch, const uint8_t *registers, int64_t sparse_bytes_max) noexcept:
    cdef uint8_t own[HLL_REGISTERS]
    cdef uint64_t have, want
    cdef int group, index
    memset(own, 0, HLL_REGISTERS)
    if not hll_merge(own, span_of(sketch.bytes, sketch.len_bytes)):
        return False
    for group in range(HLL_REGISTERS // 8):
        memcpy(&have, own + 8 * group, 8)
        memcpy(&want, registers + 8 * group, 8)
        if have == want:
            continue
        for index in range(8 * group, 8 * group + 8):
            if registers[index] > own[index] and hll_raise(sketch, index, registers[index], sparse_bytes_max) == HLL_DAMAGED:
                return False
    return True


cdef int _pfmerge(Session s) except -1:
    cdef uint8_t registers[HLL_REGISTERS]
    cdef Key key
    cdef Entry *entry
    cdef Sketch sketch
    cdef bint dense = False
    cdef int index
    memset(registers, 0, HLL_REGISTERS)
    for index in range(1, s.argc):
        # Only peek at the target: the write below counts as its access.
        if not _merge_key(s, index, index > 1 and not s.no_touch, registers, &dense):
            return 0
    key = s.key_at(1)
    entry = s.keyspace.find(s.database, &key)
    if not _begin(&sketch, entry):
        return _damaged(s)
    if dense:
        hll_pack(&sketch, registers)  # they include the target's own
    elif not _raise_all(&sketch, registers, s.keyspace.limits.sketch_sparse_bytes):
        return _damaged(s)
    hll_invalidate_cache(sketch.bytes)
    _store(s, &key, entry, &sketch)
    s.changed(1)
    return s.reply_ok()


# --- debugging commands -------------------------------------------------------------------------------------

cdef int _reply_runs(Session s, Span value) except -1:
    cdef const uint8_t *at = value.at + HLL_HEADER_BYTES
    cdef const uint8_t *end = value.at + value.len_bytes
    cdef bytes text
    words = []
    while at < end:
        if at[0] & 0x80:
            words.append(b"v:%d,%d" % (((at[0] >> 2) & 31) + 1, (at[0] & 3) + 1))
        elif at[0] & 0x40:
            if end - at < 2:
                break
            words.append(b"Z:%d" % ((((at[0] & 0x3F) << 8) | at[1]) + 1))
            at += 1
        else:
            words.append(b"z:%d" % (at[0] + 1))
        at += 1
    text = b" ".join(words)
    return s.reply_bulk(span_of(<const char *> text, len(text)))


cdef int _pfdebug(Session s) except -1:
    cdef uint8_t registers[HLL_REGISTERS]
    cdef uint8_t scratch[24]
    cdef Key key = s.key_at(2)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef Sketch sketch
    cdef Span value
    cdef int index
    cdef bint was_dense
    if entry == NULL:
        return s.reply_error("ERR The specified key does not exist")
    if not _is_sketch(s, entry):
        return 0
    value = entry_string(entry, scratch)
    was_dense = hll_is_dense(value)
    if span_is(s.argv[1], "ENCODING"):
        return s.reply_simple("dense" if was_dense else "sparse")
    if span_is(s.argv[1], "DECODE"):
        if was_dense:
            return s.reply_error("ERR HLL encoding is not sparse")
        return _reply_runs(s, value)
    if not span_is(s.argv[1], "GETREG") and not span_is(s.argv[1], "TODENSE"):
        return s.reply_error_bytes(b"ERR Unknown PFDEBUG subcommand '" + span_bytes(s.argv[1]) + b"'")
    if not was_dense:
        if not hll_load(&sketch, value) or not hll_make_dense(&sketch):
            return _damaged(s)
        _store(s, &key, entry, &sketch)
        s.changed_unwatched(1)
        entry = s.keyspace.find(s.database, &key)
    if span_is(s.argv[1], "TODENSE"):
        return s.reply_int64(not was_dense)
    memset(registers, 0, HLL_REGISTERS)
    hll_merge(registers, entry_string(entry, scratch))
    s.reply_array(HLL_REGISTERS)
    for index in range(HLL_REGISTERS):
        s.reply_int64(registers[index])
    return 0


cdef int _pfselftest(Session s) except -1:
    """Counts a hundred thousand elements: the estimate must stay within five standard errors all the way."""
    cdef Sketch sketch
    cdef uint8_t registers[HLL_REGISTERS]
    cdef int64_t element
    cdef int register, value
    cdef double error
    hll_new(&sketch)
    for element in range(1, 100001):
        value = hll_pattern(span_of(&element, 8), &register)
        hll_raise(&sketch, register, value, s.keyspace.limits.sketch_sparse_bytes)
        if element % 10000 == 0:
            memset(registers, 0, HLL_REGISTERS)
            hll_merge(registers, span_of(sketch.bytes, sketch.len_bytes))
            error = <double> hll_estimate(registers) / element - 1
            if error > 0.0407 or error < -0.0407:
                return s.reply_error("TESTFAILED the estimate is more than 4.07 % off")
    if sketch.len_bytes != HLL_DENSE_BYTES:
        return s.reply_error("TESTFAILED 100,000 elements left the sketch sparse")
    return s.reply_ok()


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"pfadd", <void *> _pfadd)
    registry.add_compiled(b"pfcount", <void *> _pfcount)
    registry.add_compiled(b"pfmerge", <void *> _pfmerge)
    registry.add_compiled(b"pfdebug", <void *> _pfdebug)
    registry.add_compiled(b"pfselftest", <void *> _pfselftest)
