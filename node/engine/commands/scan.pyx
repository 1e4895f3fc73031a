"""The cursor, options, walk and reply of SCAN, HSCAN, SSCAN and ZSCAN.

A cursor is a position in hash order (table.pyx), so it stays valid while the table grows and shrinks. But each process and each
collection has its own order, so the cursor also has a *stamp* of that order. Its 53 bits fit a JavaScript number:

           52      51      46 45                          32 31        16 15      0
    | at target |   passes   | SCAN: slot; others: restarts |  position  |  stamp  |

A foreign stamp means that the data has another copy, or had one. The scan then starts its slot or collection again, so it repeats
names and skips none. A client that alternates between replicas would restart for ever. So a node first *passes*: it returns the
cursor without names, which gives the cursor's own copy the chance to get the next call.

The stamp takes the place of the position's low bits, so nodes and routers that know no stamps accept the cursor.
"""

from libc.stdint cimport INT64_MAX

from node.engine.memory.entry cimport entry_key
from node.engine.memory.glob cimport glob_matches_long
from node.engine.memory.hashing cimport SLOT_COUNT, hash_span
from node.engine.memory.span cimport span_is, span_of
from node.engine.requests.engine cimport LEAVING, Engine
from node.engine.requests.routers cimport begins, is_router
from node.engine.structures.members cimport members_count, members_walk
from node.engine.structures.salt cimport salted

from node.engine.requests.dialled_host import DIALLED

cdef extern from "stdio.h" nogil:
    int snprintf(char *into, size_t room, const char *format, ...)

cdef enum:
    COUNT_USUAL = 10
    STEPS_PER_COUNT = 10  # as in Redis, a call also ends after COUNT times this many buckets
    SLOT_SHIFT = 32
    RESTARTS_MAX = 7
    CURSOR_BITS = 53

cdef uint64_t STAMP = 0xFFFF
cdef uint64_t POSITION = STAMP << 16
cdef uint64_t ONE_SLOT = 1ULL << SLOT_SHIFT
cdef uint64_t SLOT = (SLOT_COUNT - 1) * ONE_SLOT
cdef uint64_t ONE_PASS = 1ULL << 46
cdef uint64_t PASSES = 63 * ONE_PASS  # of 100,000 calls that go to six copies at random, one is passed that often
cdef uint64_t AT_TARGET = 1ULL << 52  # the slot moves key by key, and its owner's part has been scanned


# Parses like strtoul: stops at a zero byte, accepts a leading sign (minus wraps around), and reads an empty string as 0.
cdef bint _parse_cursor(Span text, uint64_t *cursor) noexcept nogil:
    cdef Py_ssize_t index = 0
    cdef uint64_t total = 0, digit
    cdef bint negative = False
    if text.len_bytes == 0 or text.at[0] == 0:
        cursor[0] = 0
        return True
    if text.at[0] == 43 or text.at[0] == 45:
        negative = text.at[0] == 45
        index = 1
        if text.len_bytes == 1 or text.at[1] == 0:
            return False
    while index < text.len_bytes and text.at[index] != 0:
        if text.at[index] < 48 or text.at[index] > 57:
            return False
        digit = text.at[index] - 48
        if total > (0xFFFFFFFFFFFFFFFFULL - digit) // 10:
            return False
        total = total * 10 + digit
        index += 1
    cursor[0] = (<uint64_t> 0) - total if negative else total
    return True


cdef bint scan_cursor(Session s, int index, Scan *scan) except -1:
    if _parse_cursor(s.argv[index], &scan.cursor):
        return True
    s.reply_error("ERR invalid cursor")
    return False


cdef bint scan_options(Session s, int index, Scanned scanned, Scan *scan) except -1:
    scan.count = COUNT_USUAL
    scan.pattern = span_of(NULL, 0)
    scan.any_name = True
    scan.type = span_of(NULL, 0)
    scan.any_type = True
    scan.names_only = False
    while index < s.argc:
        if span_is(s.argv[index], "NOVALUES"):
            if scanned != SCANS_HASH:
                s.reply_error("ERR NOVALUES option can only be used in HSCAN")
                return False
            scan.names_only = True
            index += 1
            continue
        if scanned == SCANS_ZSET and span_is(s.argv[index], "NOSCORES"):
            scan.names_only = True
            index += 1
            continue
        if index + 1 == s.argc:
            s.reply_syntax_error()
            return False
        if span_is(s.argv[index], "COUNT"):
            if not s.int64_at(index + 1, &scan.count):
                return False
            if scan.count < 1:
                s.reply_syntax_error()
                return False
        elif span_is(s.argv[index], "MATCH"):
            scan.pattern = s.argv[index + 1]
            scan.any_name = scan.pattern.len_bytes == 1 and scan.pattern.at[0] == 42
        elif scanned == SCANS_KEYS and span_is(s.argv[index], "TYPE"):
            scan.type = s.argv[index + 1]
            scan.any_type = False
        else:
            s.reply_syntax_error()
            return False
        index += 2
    scan.steps_left = scan.count * STEPS_PER_COUNT if scan.count < INT64_MAX // STEPS_PER_COUNT else INT64_MAX
    return True


cdef bint scan_wants(const Scan *scan, Span name) except -1:
    return scan.any_name or glob_matches_long(scan.pattern, name)


cdef void _begin(Scan *scan, HashKey order) noexcept:
    scan.order = order
    scan.marks = hash_span(&order, span_of(b"cursor", 6)) % STAMP + 1
    scan.is_done = scan.cursor >> CURSOR_BITS != 0  # it is beyond the end
    if scan.is_done:
        scan.cursor = 0


# Whether the cursor is from another order. `ordered` has its fields that depend on the order.
cdef inline bint _is_foreign(const Scan *scan, uint64_t ordered) noexcept:
    return scan.cursor & ordered != 0 and scan.cursor & STAMP != scan.marks & STAMP


# Leaves a foreign cursor to its own copy, unless that seems to be gone, or this call can return all `size` names.
cdef bint _pass_on(Scan *scan, int64_t size) noexcept:
    if size < scan.count or scan.cursor & PASSES == PASSES:
        return False
    scan.cursor += ONE_PASS
    scan.is_done = True
    return True


cdef void scan_begin_members(Session s, Scan *scan, Members *members) noexcept:
    cdef uint64_t restarts = (scan.cursor & SLOT) >> SLOT_SHIFT
    _begin(scan, salted(s.keyspace.store.hash_key, members.salt))
    if _is_foreign(scan, POSITION):
        # A proxy that asks a primary sends all calls there.
        if (s.keyspace.replica_mode or s.proxy_layout is None) and _pass_on(scan, members_count(members)):
            return
        if restarts == RESTARTS_MAX:  # the collection is replaced faster than it is scanned, so only one call can finish it
            scan.count = scan.steps_left = INT64_MAX
        scan.cursor = 0
        restarts += 1
    scan.marks |= restarts % (RESTARTS_MAX + 1) << SLOT_SHIFT
    scan.start = scan.cursor = scan.cursor & POSITION


cdef bint scan_begin_keys(Session s, Scan *scan) except -1:
    cdef uint64_t ordered = POSITION if s.engine.cluster else SLOT | POSITION  # without a cluster, the hash decides the slot too
    cdef bint at_target = scan.cursor & AT_TARGET != 0
    _begin(scan, s.keyspace.store.hash_key)
    if _is_foreign(scan, ordered):
        # A cluster client names the node that it scans, and a proxy takes the primary.
        if not s.engine.cluster and not is_router(s) and _pass_on(scan, s.keyspace.size(s.database)):
            return True
        scan.cursor &= ~ordered
    scan.cursor &= SLOT | POSITION
    scan.last_slot, scan.after_last = SLOT_COUNT - 1, 0
    if s.engine.cluster and not scan.is_done:
        if s.key_prefix is not None:  # one slot has all of the client's keys
            scan.last_slot = s.key_prefix.slot
            if scan.cursor >> SLOT_SHIFT != scan.last_slot:
                scan.cursor = scan.last_slot << SLOT_SHIFT
        if begins(s.argv[1], b"+", 1) and is_router(s) and not s.running_script_or_multi:
            refusal = _keep_to_own_slots(s, scan, at_target)
            if refusal is not None:
                s.reply_error(refusal)
                return False
    scan.start = scan.cursor
    return True


cdef inline bint _has_slot(Engine engine, uint64_t slot) noexcept:
    return engine.slot_owner[slot] == engine.self_owner >= 0 and engine.migrating_to[slot] > LEAVING


# A proxy's slot map may be old, and a slot that has left looks empty. So the proxy signs its cursor with a plus, which asks the node
# to walk no slot of another shard. Returns the refusal if the first one is such a slot; otherwise None.
cdef bytes _keep_to_own_slots(Session s, Scan *scan, bint at_target):
    cdef Engine engine = s.engine
    cdef uint64_t slot = scan.cursor >> SLOT_SHIFT
    if at_target and engine.importing[slot]:
        scan.marks |= AT_TARGET
    elif not _has_slot(engine, slot):
        return b"TRYAGAIN Slot %d of this scan goes to another shard" % slot
    elif at_target and engine.migrating_to[slot] >= 0:
        plain, secure = engine.owners[engine.migrating_to[slot]]
        return b"ASK %d %b" % (slot, DIALLED.address_for(s, plain if s.tls == NULL else secure))
    else:
        while slot < scan.last_slot and engine.migrating_to[slot] < 0 and _has_slot(engine, slot + 1):
            slot += 1
    if engine.migrating_to[slot] >= 0:  # keys only go to the target, so a scan that follows them there misses none
        scan.after_last = AT_TARGET | slot << SLOT_SHIFT
    elif slot < scan.last_slot:
        scan.after_last = (slot + 1) << SLOT_SHIFT
    scan.last_slot = slot
    return None


cdef uint32_t scan_members(Scan *scan, Members *members, Entry **found) noexcept:
    cdef uint64_t before = scan.cursor
    cdef uint32_t count = members_walk(members, &scan.cursor, found)
    return _end_step(scan, before, found, count)


cdef uint32_t scan_keys(Session s, Scan *scan, Entry **found) except? 0xFFFFFFFF:
    cdef uint64_t before = scan.cursor
    cdef uint32_t count = s.keyspace.walk(s.database, &scan.cursor, found)
    if scan.cursor >> SLOT_SHIFT > scan.last_slot:
        scan.cursor = 0
    count = _end_step(scan, before, found, count)
    if scan.cursor == 0:
        scan.cursor = scan.after_last
    return count


# Accounts for a step from `before` to the cursor, and returns how many of its entries belong to this call. A large table has more
# buckets than a cursor has positions, so a call may begin and end inside a bucket.
cdef uint32_t _end_step(Scan *scan, uint64_t before, Entry **found, uint32_t count) noexcept:
    cdef uint64_t end = scan.cursor & ~STAMP
    if before == scan.start and before & POSITION:
        count = _keep_between(scan, before & POSITION, ONE_SLOT, found, count)
    scan.count -= count
    scan.steps_left -= 1
    if scan.cursor == 0:
        scan.is_done = True
    elif (scan.count <= 0 or scan.steps_left <= 0) and end > before:
        if end != scan.cursor:
            count = _keep_between(scan, 0, end & POSITION, found, count)
        scan.cursor = end | scan.marks
        scan.is_done = True
    return count


# Keeps the entries whose hash begins with 32 bits from `low` to below `high`, and returns their number.
cdef uint32_t _keep_between(Scan *scan, uint64_t low, uint64_t high, Entry **found, uint32_t count) noexcept:
    cdef uint32_t kept = 0, index
    for index in range(count):
        if low <= hash_span(&scan.order, entry_key(found[index])) >> 32 < high:
            found[kept] = found[index]
            kept += 1
    return kept


cdef int scan_reply(Session s, const Scan *scan, int64_t word_count) except -1:
    cdef char digits[24]
    s.reply_array(2)
    s.reply_bulk(span_of(digits, snprintf(digits, sizeof(digits), "%llu", <unsigned long long> scan.cursor)))
    return s.reply_array(word_count)
