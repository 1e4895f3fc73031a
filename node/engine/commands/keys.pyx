"""The commands on keys of any type: deleting, expiring, renaming, scanning and inspecting them."""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint8_t, uint32_t, uint64_t

from node.engine.commands.common cimport effect_delete, read_key
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.memory.checkpoints cimport CHECK_WORK, ITEM_WORK, LOOKUP_WORK, checkpoint, checkpoint_quietly
from node.engine.memory.entry cimport (
    ENCODING_INT,
    ENCODING_ITEM,
    ENCODING_OBJECT,
    ENTRY_EDITED,
    ENTRY_SORTED,
    TYPE_HASH,
    TYPE_LIST,
    TYPE_SET,
    TYPE_STREAM,
    TYPE_STRING,
    TYPE_ZSET,
    Entry,
    entry_encoding,
    entry_expiry_ms,
    entry_key,
    entry_string,
    entry_type,
    is_cold,
    is_module_type,
)
from node.engine.memory.glob cimport glob_matches_long, glob_matches_within
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.structures.recency cimport HEAT_FREQUENCY, HEAT_QUEUE, USE_READ, heat_frequency, heat_idle
from node.engine.data.entries cimport note_use
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.data.tag_metadata cimport attach_tag_meta, is_word, tag_meta_text
from node.engine.data.lists cimport list_is_quicklist
from node.engine.data.scope_counts cimport ScopeCounts, counts_of
from node.engine.structures.database cimport Database, Part, database_has_parts
from node.engine.structures.members cimport members_count, members_walk
from node.engine.structures.whole_databases cimport named_database
from node.engine.requests.databases cimport closed_refusal, is_foreign, layout_of, shares_database, whole_database, whole_scope
from node.engine.requests.registry cimport FLAG_WRITE, Registry
from node.engine.requests.routers cimport fence
from node.engine.commands.scan cimport SCANS_KEYS, Scan, scan_begin_keys, scan_cursor, scan_keys, scan_options, scan_reply
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_bytes, span_equal, span_is, span_of, span_to_int64
from node.engine.memory.table cimport GATHER_MAX, __builtin_prefetch, table_find, word_entry

from node.engine.data.flushing import count_of, random_name
from node.engine.requests.databases import is_own_number

from node.engine.data.keyspace import TYPE_NAMES, TYPE_NUMBERS

cdef enum:
    IF_NONE = 1  # NX
    IF_ANY = 2  # XX
    IF_LATER = 4  # GT
    IF_EARLIER = 8  # LT

cdef enum:
    EMBEDDED_BYTES_MAX = 44  # Redis reports strings up to this length as embstr
    DELETED_TOGETHER = 1000  # keys per replicated DEL
    EXPIRED_TRIES_MAX = 100  # then RANDOMKEY returns an expired key that this node may not delete, as Redis does

cdef list TYPE_WORDS = [TYPE_NAMES.get(number) for number in range(16)]


# --- deleting and counting -------------------------------------------------------------------------------

cdef int _del(Session s) except -1:
    cdef Key key
    cdef int index
    cdef int64_t removed = 0
    for index in range(1, s.argc):
        key = s.key_at(index)
        removed += s.keyspace.remove(s.database, &key)
    if removed > 0:
        s.changed(removed)
    return s.reply_int64(removed)


cdef int _exists(Session s) except -1:
    cdef Key key
    cdef int index
    cdef int64_t found = 0
    for index in range(1, s.argc):
        key = s.key_at(index)
        found += s.keyspace.peek_key(s.database, &key) != NULL
    return s.reply_int64(found)


cdef int _touch(Session s) except -1:
    cdef Key key
    cdef int index
    cdef int64_t found = 0
    cdef Span tag_meta
    cdef Entry *entry
    if s.apply_stream and s.argc == 3 and is_word(s.argv[2], "label", &tag_meta):
        key = s.key_at(1)
        attach_tag_meta(s.keyspace, s.database, &key, span_bytes(tag_meta))
        return s.reply_int64(1)
    for index in range(1, s.argc):
        key = s.key_at(index)
        entry = s.keyspace.peek_key(s.database, &key)
        if entry != NULL:
            note_use(s.keyspace, s.database, &key, entry, USE_READ)
            found += 1
    return s.reply_int64(found)


cdef int _type(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.peek_key(s.database, &key)
    return s.reply_simple(b"none" if entry == NULL else <bytes> TYPE_WORDS[entry_type(entry)])


# The FlushScope of the session's keys. None: it sees all of its node database, or has a prefix that is no database's.
cdef object _scope_of(Session s):
    if s.key_prefix is not None:
        return whole_scope(s)
    cdef Database *database = s.keyspace.databases[s.database]
    if not shares_database(s) or database == NULL or not database_has_parts(database):
        return None
    return layout_of(s).around_wholes()


cdef int _dbsize(Session s) except -1:
    scope = _scope_of(s)
    if scope is not None:
        return s.reply_int64(count_of(s.keyspace, s.database, scope))
    if s.key_prefix is not None:
        return s.reply_int64(sum(map(len, own_names(s))))
    return s.reply_int64(s.keyspace.count(s.database))


# --- expiring --------------------------------------------------------------------------------------------

cdef int _reply_expiry(Session s, bint left, bint seconds) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.peek_key(s.database, &key)
    cdef int64_t when_ms
    if entry == NULL:
        return s.reply_int64(-2)
    when_ms = entry_expiry_ms(entry)
    if when_ms == EXPIRY_NONE:
        return s.reply_int64(-1)
    if left:
        when_ms = max(when_ms - s.keyspace.now_ms, <int64_t> 0)
    if seconds:
        when_ms = when_ms // 1000 + (when_ms % 1000 >= 500)
    return s.reply_int64(when_ms)


cdef int _ttl(Session s) except -1:
    return _reply_expiry(s, True, True)


cdef int _pttl(Session s) except -1:
    return _reply_expiry(s, True, False)


cdef int _expiretime(Session s) except -1:
    return _reply_expiry(s, False, True)


cdef int _pexpiretime(Session s) except -1:
    return _reply_expiry(s, False, False)


# Parses the conditions from argv[3] on. On failure the error is written and 0 returned.
cdef bint _parse_conditions(Session s, int *conditions) except -1:
    cdef int index
    cdef int found = 0
    cdef Span word
    for index in range(3, s.argc):
        word = s.argv[index]
        if span_is(word, "NX"):
            found |= IF_NONE
        elif span_is(word, "XX"):
            found |= IF_ANY
        elif span_is(word, "GT"):
            found |= IF_LATER
        elif span_is(word, "LT"):
            found |= IF_EARLIER
        else:
            s.reply_error_bytes((b"ERR Unsupported option " + span_bytes(word).partition(b"\0")[0]).rstrip(b"\r\n"))
            return False
    if found & IF_NONE and found & ~IF_NONE:
        s.reply_error("ERR NX and XX, GT or LT options at the same time are not compatible")
        return False
    if found & IF_LATER and found & IF_EARLIER:
        s.reply_error("ERR GT and LT options at the same time are not compatible")
        return False
    conditions[0] = found
    return True


cdef int _expire_at(Session s, int64_t base_ms, bint seconds, bytes name) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int conditions = 0
    cdef int64_t when_ms = 0
    cdef int64_t present_ms
    if not _parse_conditions(s, &conditions) or not s.int64_at(2, &when_ms):
        return 0
    if (seconds and (when_ms > INT64_MAX // 1000 or when_ms < INT64_MIN // 1000)):
        return s.reply_error_bytes(b"ERR invalid expire time in '%s' command" % name)
    if seconds:
        when_ms *= 1000
    if when_ms > INT64_MAX - base_ms:
        return s.reply_error_bytes(b"ERR invalid expire time in '%s' command" % name)
    when_ms += base_ms
    entry = s.keyspace.find_key(s.database, &key)
    if entry == NULL:
        if when_ms <= s.keyspace.now_ms:
            s.keyspace.remove(s.database, &key)  # ends a lease
        return s.reply_int64(0)
    present_ms = entry_expiry_ms(entry)
    if conditions & IF_NONE and present_ms != EXPIRY_NONE and s.keyspace.namespaces is not None and not s.apply_stream:
        if s.keyspace.namespaces.has_given_ttl(s.database, &key, present_ms):  # the client takes the key to have none
            present_ms = EXPIRY_NONE
    if (
        (conditions & IF_NONE and present_ms != EXPIRY_NONE)
        or (conditions & IF_ANY and present_ms == EXPIRY_NONE)
        # A key without an expiry counts as expiring later than any time.
        or (conditions & IF_LATER and (present_ms == EXPIRY_NONE or when_ms <= present_ms))
        or (conditions & IF_EARLIER and present_ms != EXPIRY_NONE and when_ms >= present_ms)
    ):
        return s.reply_int64(0)
    if when_ms <= s.keyspace.now_ms and not s.keyspace.replica_mode and not s.keyspace.keeps_expired:
        s.keyspace.remove(s.database, &key)
        s.changed(1)
        effect_delete(s, key.name)
        return s.reply_int64(1)
    # A replica that receives a time in the past keeps the key, hidden, until its primary deletes it.
    # Clamp the time to 1: -1 would mean no expiry, and so would 0 in the RESTORE of a slot migration.
    s.keyspace.set_expiry(s.database, &key, entry, max(when_ms, <int64_t> 1))
    s.changed(1)
    s.effect(3)
    s.effect_arg_word("PEXPIREAT")
    s.effect_arg(key.name)
    s.effect_arg_int64(when_ms)
    return s.reply_int64(1)


cdef int _expire(Session s) except -1:
    return _expire_at(s, s.keyspace.now_ms, True, b"expire")


cdef int _pexpire(Session s) except -1:
    return _expire_at(s, s.keyspace.now_ms, False, b"pexpire")


cdef int _expireat(Session s) except -1:
    return _expire_at(s, 0, True, b"expireat")


cdef int _pexpireat(Session s) except -1:
    return _expire_at(s, 0, False, b"pexpireat")


cdef int _persist(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find_key(s.database, &key)
    if entry == NULL or entry_expiry_ms(entry) == EXPIRY_NONE:
        return s.reply_int64(0)
    s.keyspace.set_expiry(s.database, &key, entry, EXPIRY_NONE)
    s.changed(1)
    return s.reply_int64(1)


# --- other names, other databases ------------------------------------------------------------------------

cdef int _rename_to(Session s, bint only_free) except -1:
    cdef Key key = s.key_at(1)
    cdef Key target = s.key_at(2)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_error("ERR no such key")
    if span_equal(key.name, target.name):
        return s.reply_int64(0) if only_free else s.reply_ok()
    if only_free and s.keyspace.find_key(s.database, &target) != NULL:
        return s.reply_int64(0)
    s.keyspace._rename(s.database, &key, s.database, &target)
    s.changed(1)
    return s.reply_int64(1) if only_free else s.reply_ok()


cdef int _rename(Session s) except -1:
    return _rename_to(s, False)


cdef int _renamenx(Session s) except -1:
    return _rename_to(s, True)


# Parses a database number with Redis's checks: it must be an integer, and fit an int. A number out of range gives -1.
cdef bint _database_at(Session s, int index, const char *not_integer, int *database) except -1:
    cdef int64_t number = 0
    if not span_to_int64(s.argv[index], &number):
        if not_integer == NULL:
            s.reply_not_integer()
        else:
            s.reply_error(not_integer)
        return False
    if number < -2147483648LL or number > 2147483647LL:
        if not_integer == NULL:
            s.reply_error("ERR value is out of range, value must between -2147483648 and 2147483647")
        else:
            s.reply_error(not_integer)
        return False
    if number < 0 or number >= (s.keyspace.shown_count if s.apply_stream else s.engine.usable_databases):
        database[0] = -1
        return True
    database[0] = <int> number
    # A key of a slot that is being imported stays in its stage (data/hidden_databases.py).
    if s.engine.cluster:
        database[0] += s.database - s.database % s.keyspace.shown_count
    elif s.engine.log_databases:
        database[0] += s.database - s.database % s.engine.log_databases
        if database[0] >= s.keyspace.database_count:
            database[0] = -1
    return True


cdef bytes STAYS_IN_WHOLE = b"ERR keys cannot move or be copied into or out of a whole database"


# Replies with the error for a target other than the client's own whole database. Returns whether it has.
cdef bint _refused_as_leaving(Session s, int index) except -1:
    cdef int64_t number = 0
    span_to_int64(s.argv[index], &number)
    if is_own_number(s, number):
        return False
    s.reply_error_bytes(STAYS_IN_WHOLE if 0 <= number < layout_of(s).count else b"ERR DB index is out of range")
    return True


cdef bint _has_one_database(Session s) except -1:
    if s.apply_stream:
        return s.engine.cluster and s.keyspace.shown_count == 1
    if s.key_prefix is not None:
        return s.engine.cluster or s.proxy_layout is not None
    return (s.engine.cluster or s.proxy_layout is not None) and len(_layout_for_moves(s).spread) <= 1


cdef object _layout_for_moves(Session s):
    return s.engine.database_layout if s.engine.cluster else s.proxy_layout


# MOVE and COPY reach spread databases only, and must not carry a key into the names of a whole one.
cdef bint _refused_as_target(Session s, int database, Span name) except -1:
    cdef int selected = s.database
    if s.apply_stream or not (s.engine.cluster or s.proxy_layout is not None):
        return False
    s.database = database
    try:
        refusal = closed_refusal(s, FLAG_WRITE) if database in s.engine.changing_databases else None
        if refusal is None and (database not in _layout_for_moves(s).spread or is_foreign(s, name)):
            refusal = STAYS_IN_WHOLE
    finally:
        s.database = selected
    if refusal is not None:
        _refuse_target(s, refusal)
    return refusal is not None


# While a slot moves key by key, the other node may hold the key of the destination database.
cdef bint _refused_as_moving(Session s, uint32_t slot) except -1:
    if not s.engine.cluster or s.apply_stream or (s.engine.migrating_to[slot] < 0 and not s.engine.importing[slot]):
        return False
    _refuse_target(s, b"TRYAGAIN Multiple keys request during rehashing of slot")
    return True


# A proxy may resend the command, so nothing behind it may overtake it (requests/routers.pyx).
cdef int _refuse_target(Session s, bytes refusal) except -1:
    if not s.running_script_or_multi:
        fence(s, refusal)
    return s.reply_error_bytes(refusal)


cdef int _copy(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Key target = s.key_at(2)
    cdef int database = s.database
    cdef bint replace = False
    cdef int index = 3
    cdef Entry *entry
    cdef bytes tag_meta
    cdef int whole = whole_database(s) if s.engine.cluster or s.proxy_layout is not None else -1
    while index < s.argc:
        if span_is(s.argv[index], "REPLACE"):
            replace = True
        elif span_is(s.argv[index], "DB") and index + 1 < s.argc:
            index += 1
            if not _database_at(s, index, NULL, &database):
                return 0
            if whole >= 0:
                if _refused_as_leaving(s, index):
                    return 0
                database = s.database  # its own number means the node database that it is stored in
            if database < 0 and not _has_one_database(s):  # with one database, the check below refuses any other number
                return s.reply_error("ERR DB index is out of range")
        else:
            return s.reply_syntax_error()
        index += 1
    if database != s.database:
        if _has_one_database(s):
            return s.reply_error("ERR Copying to another database is not allowed in cluster mode")
        if _refused_as_moving(s, key.slot) or _refused_as_target(s, database, target.name):
            return 0
    if database == s.database and span_equal(key.name, target.name):
        return s.reply_error("ERR source and destination objects are the same")
    entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if s.keyspace.find_key(database, &target) != NULL and not replace:
        return s.reply_int64(0)
    tag_meta = tag_meta_text(s.keyspace, s.keyspace.databases[s.database], entry)
    s.keyspace.put_copy(database, &target, entry)
    if tag_meta is not None:
        try:
            attach_tag_meta(s.keyspace, database, &target, tag_meta)
        except MemoryError:  # without its tags, the copy would outlive their invalidation
            s.keyspace.remove(database, &target)
            raise
    if database == s.database:
        s.changed(1)
        if whole > 0:  # a replica would take the option DB for one of its own databases
            s.effect(4)
            s.effect_arg_word("COPY")
            s.effect_arg(key.name)
            s.effect_arg(target.name)
            s.effect_arg_word("REPLACE")
    else:
        s.touched_elsewhere(database, target.name)
        s.changed_unwatched(1)
    return s.reply_int64(1)


cdef int _move(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef int database = 0
    cdef Entry *entry
    if whole_database(s) >= 0 and (s.engine.cluster or s.proxy_layout is not None):
        if _database_at(s, 2, NULL, &database) and not _refused_as_leaving(s, 2):
            s.reply_error("ERR source and destination objects are the same")
        return 0
    if _has_one_database(s):
        return s.reply_error("ERR MOVE is not allowed in cluster mode")
    if _refused_as_moving(s, key.slot) or not _database_at(s, 2, NULL, &database):
        return 0
    if database < 0:
        return s.reply_error("ERR DB index is out of range")
    if database == s.database:
        return s.reply_error("ERR source and destination objects are the same")
    if _refused_as_target(s, database, key.name):
        return 0
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL or s.keyspace.find_key(database, &key) != NULL:
        return s.reply_int64(0)
    s.keyspace._rename(s.database, &key, database, &key)
    s.touched_elsewhere(database, key.name)
    s.changed(1)
    return s.reply_int64(1)


cdef int _swapdb(Session s) except -1:
    cdef int left = 0, right = 0
    if s.engine.cluster:
        return s.reply_error("ERR SWAPDB is not allowed in cluster mode")
    if not _database_at(s, 1, "ERR invalid first DB index", &left):
        return 0
    if not _database_at(s, 2, "ERR invalid second DB index", &right):
        return 0
    if left < 0 or right < 0:
        return s.reply_error("ERR DB index is out of range")
    if left != right:
        s.end_ttls()  # while the keys that this request has written are still in their databases
        s.engine.touch_swapped(left, right)
        if s.engine.leases is not None:
            s.engine.leases.end_all(left)
            s.engine.leases.end_all(right)
        s.keyspace.swap(left, right)
        if s.engine.search is not None:
            s.engine.search.on_swap(left, right)
    s.changed(1)
    return s.reply_ok()


def propagate_deletions(Session s not None, dict names not None):
    """Lets a Python handler replicate that it deleted keys: as one DEL, or as a transaction of several.

    Args:
        names: a list of key names for each database number.
    """
    cdef int selected = s.database
    parts = [
        (number, keys[at : at + DELETED_TOGETHER]) for number, keys in names.items() for at in range(0, len(keys), DELETED_TOGETHER)
    ]
    cdef bint begun = len(parts) > 1 and begin_effects(s)
    try:
        for s.database, part in parts:
            s.propagate([b"DEL", *part])
    finally:
        if begun:  # while the last database is still selected
            s.close_transaction_effects()
        s.database = selected


# --- walking ---------------------------------------------------------------------------------------------

# Like Keyspace.walk. If one slot holds all keys with the client's prefix, it walks only that.
cdef uint32_t _walk(Session s, uint64_t *cursor, Entry **found) except? 0xFFFFFFFF:
    cdef uint32_t count
    cdef uint64_t slot
    if s.key_prefix is None or not (s.engine.cluster or s.key_prefix.database >= 0):
        return s.keyspace.walk(s.database, cursor, found)
    slot = s.key_prefix.slot
    if cursor[0] >> 32 != slot:
        cursor[0] = slot << 32
    count = s.keyspace.walk(s.database, cursor, found)
    if cursor[0] >> 32 != slot:
        cursor[0] = 0
    return count


# Whether this stored name is one of the client's keys. If so, it is shortened to the name that the client knows.
cdef inline bint _is_own(Session s, Span *name) except -1:
    if named_database(name[0]) >= 0 and is_foreign(s, name[0]):
        return False
    return s.key_prefix is None or s.key_prefix.shows(name)


# Sets `name` to the key as this client sees it. False: the key has expired, or belongs to others.
cdef bint _shown(Session s, Entry *entry, Span *name) except -1:
    name[0] = entry_key(entry)
    return _is_own(s, name) and not s.keyspace.is_over(s.keyspace.databases[s.database], entry)


def own_names(Session s not None):
    """Yields the stored names of the keys of a session with a prefix, in lists of about 1,000. Expired keys are among them."""
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t cursor = 0
    cdef uint32_t index
    cdef Span name
    cdef list names = []
    while True:
        for index in range(_walk(s, &cursor, found)):
            name = entry_key(found[index])
            if _is_own(s, &name):
                names.append(span_bytes(entry_key(found[index])))
        checkpoint(LOOKUP_WORK)

        if names and (cursor == 0 or len(names) >= DELETED_TOGETHER):
            yield names
            names = []
        if cursor == 0:
            return


# Adds the names that match. `pattern` and `type` may be NULL.
cdef int _collect(Session s, Entry **found, uint32_t count, const Span *pattern, const int *type, list names) except -1:
    cdef int64_t work = ITEM_WORK, steps = CHECK_WORK
    cdef uint32_t index
    cdef Span name
    for index in range(count):
        work += LOOKUP_WORK
        if not _shown(s, found[index], &name) or (type != NULL and entry_type(found[index]) != type[0]):
            continue
        work += name.len_bytes
        if pattern == NULL or (steps >= 0 and glob_matches_within(pattern[0], name, &steps)):
            names.append(span_bytes(name))
        elif steps < 0 and glob_matches_long(pattern[0], name):  # the quick matcher has given up, and this one can halt
            names.append(span_bytes(name))
    return checkpoint(work + CHECK_WORK - steps)


# The keys that a search of a spread database 0 may list. None: it hides no whole database.
cdef ScopeCounts _listed_keys(Session s):
    scope = _scope_of(s) if s.key_prefix is None else None
    return None if scope is None else counts_of(scope)


# Whether most keys of this slot are hidden, and the others can be found without a walk.
cdef inline bint _is_passed(Session s, ScopeCounts listed, uint32_t slot) noexcept:
    cdef Database *database = s.keyspace.databases[s.database]
    if listed is None or database == NULL or database.slot_parts[slot] == NULL:
        return False

    cdef int64_t count = listed.in_slot(database, slot)
    return count == 0 or (2 * count < database.table[slot].root.count and listed.lister(database, slot) != NULL)


# Like `_collect`, for all listed keys of a slot that `_is_passed`. Returns their number.
cdef Py_ssize_t _collect_passed(Session s, ScopeCounts listed, uint32_t slot, const Span *pattern, const int *type, list names) except -1:
    cdef Database *database = s.keyspace.databases[s.database]
    if listed.in_slot(database, slot) == 0:
        return 0

    cdef Part *part = listed.lister(database, slot)
    cdef bytearray room = bytearray((members_count(part.neighbours) + GATHER_MAX) * sizeof(Entry *))
    cdef Entry **found = <Entry **> <char *> room
    cdef uint64_t cursor = 0
    cdef uint32_t index, count = members_walk(part.neighbours, &cursor, found)
    cdef Key key
    while cursor != 0:
        count += members_walk(part.neighbours, &cursor, found + count)

    for index in range(count):
        key = s.keyspace.locate(entry_key(found[index]))
        found[index] = word_entry(table_find(&database.table[slot], key.hash, key.name)[0])
    _collect(s, found, count, pattern, type, names)
    return count


# The cursor for the first slot behind this one that has a listed key; 0 if there is none.
cdef uint64_t _cursor_behind(Session s, ScopeCounts listed, uint32_t slot) noexcept:
    return <uint64_t> (listed.next_slot(s.keyspace.databases[s.database], slot + 1) % SLOT_COUNT) << 32


cdef enum:
    KEYS_TOGETHER = 32  # KEYS prefetches this many entries before it reads the first


cdef int _keys(Session s) except -1:
    cdef list names = _matching_names(s, s.argv[1])
    s.reply_array(len(names))
    return _write_names(s, names)


cdef list _matching_names(Session s, Span pattern):
    cdef Entry *found[GATHER_MAX + KEYS_TOGETHER]
    cdef uint32_t count, index, _bucket
    cdef uint64_t cursor = 0
    cdef const Span *wanted = NULL if pattern.len_bytes == 1 and pattern.at[0] == 42 else &pattern
    cdef ScopeCounts listed = _listed_keys(s)
    names = []
    while True:
        if _is_passed(s, listed, cursor >> 32):
            _collect_passed(s, listed, cursor >> 32, wanted, NULL, names)
            cursor = _cursor_behind(s, listed, cursor >> 32)
        else:
            count = 0
            for _bucket in range(KEYS_TOGETHER):
                count += _walk(s, &cursor, found + count)
                if cursor == 0 or count >= KEYS_TOGETHER or _is_passed(s, listed, cursor >> 32):
                    break
            for index in range(count):
                __builtin_prefetch(found[index])
            _collect(s, found, count, wanted, NULL, names)
        if cursor == 0:
            return names


cdef int _write_names(Session s, list names) except -1:
    cdef bytes name
    for name in names:
        s.reply_bulk(span_of(<const char *> name, len(name)))
    return 0


# Takes the scan to the next slot with a listed key, by the last step before it. That step's entries are not needed.
cdef int _pass_slots(Session s, Scan *scan, ScopeCounts listed, Entry **found) except -1:
    cdef uint64_t following = listed.next_slot(s.keyspace.databases[s.database], (scan.cursor >> 32) + 1)
    scan.cursor = min(following - 1, <uint64_t> scan.last_slot) << 32 | 0xFFFFFFFFULL
    scan_keys(s, scan, found)
    return 0


cdef int _scan(Session s) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef uint32_t gathered
    cdef int wanted_type = -1
    cdef Scan scan
    if not scan_cursor(s, 1, &scan) or not scan_options(s, 2, SCANS_KEYS, &scan) or not scan_begin_keys(s, &scan):
        return 0
    if not scan.any_type:
        word = span_bytes(scan.type).lower()
        wanted_type = TYPE_NUMBERS.get(word, -1)

    cdef const Span *pattern = NULL if scan.any_name else &scan.pattern
    cdef const int *type = NULL if scan.any_type else &wanted_type
    cdef ScopeCounts listed = _listed_keys(s)
    names = []
    while not scan.is_done:
        if _is_passed(s, listed, scan.cursor >> 32):
            scan.count -= _collect_passed(s, listed, scan.cursor >> 32, pattern, type, names)
            _pass_slots(s, &scan, listed, found)
        else:
            gathered = scan_keys(s, &scan, found)
            _collect(s, found, gathered, pattern, type, names)
    scan_reply(s, &scan, len(names))
    return _write_names(s, names)


def scan_listed(Session s not None, uint64_t cursor, int64_t count, bytes text not None):
    """As `Keyspace.scan`, for the names that match a pattern. Like SCAN, it passes over the keys of whole databases."""
    cdef Entry *found[GATHER_MAX]
    cdef uint32_t gathered
    cdef Span pattern = span_of(<const char *> text, len(text))
    cdef const Span *wanted = NULL if text == b"*" else &pattern
    cdef ScopeCounts listed = _listed_keys(s)
    names = []
    while True:
        if _is_passed(s, listed, cursor >> 32):
            count -= _collect_passed(s, listed, cursor >> 32, wanted, NULL, names)
            cursor = _cursor_behind(s, listed, cursor >> 32)
        else:
            gathered = _walk(s, &cursor, found)
            _collect(s, found, gathered, wanted, NULL, names)
            count -= gathered
        if cursor == 0 or count <= 0:
            return cursor, names


# RANDOMKEY with a prefix that is no database's: walks from a random position to the end, and then from the beginning.
cdef int _random_own(Session s) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t cursor = s.keyspace.random() % (<uint64_t> SLOT_COUNT << 32)
    cdef uint32_t index, count, first
    cdef int _round
    cdef Span name
    if s.engine.cluster or s.key_prefix.database >= 0:
        cursor = <uint64_t> s.key_prefix.slot << 32 | cursor & 0xFFFFFFFF
    for _round in range(2):
        while True:
            count = _walk(s, &cursor, found)
            first = <uint32_t> s.keyspace.random() >> 1  # one step may find all keys of a small database
            for index in range(count):
                if _shown(s, found[(first + index) % count], &name):
                    return s.reply_bulk(name)
            if cursor == 0:
                break
            checkpoint(LOOKUP_WORK)
    return s.reply_null()


cdef int _random_in_scope(Session s, object scope) except -1:
    cdef bint deletes_expired = not (s.keyspace.replica_mode or s.keyspace.keeps_expired)
    cdef int tries = 0
    cdef bytes name
    cdef Key key
    while True:
        name = random_name(s.keyspace, s.database, scope)
        if name is None:
            return s.reply_null()

        key = s.keyspace.locate(span_of(<const char *> name, len(name)))
        tries += not deletes_expired
        if s.keyspace.find_key(s.database, &key) != NULL or tries == EXPIRED_TRIES_MAX:
            _is_own(s, &key.name)
            return s.reply_bulk(key.name)
        checkpoint_quietly(16 * LOOKUP_WORK)  # millions of keys may have expired together


cdef int _randomkey(Session s) except -1:
    scope = _scope_of(s)
    if scope is not None:
        return _random_in_scope(s, scope)
    if s.key_prefix is not None:
        return _random_own(s)

    cdef Entry *entry = s.keyspace.random_entry(s.database)
    return s.reply_null() if entry == NULL else s.reply_bulk(entry_key(entry))


# --- inspecting values -------------------------------------------------------------------------------------

# The OBJECT ENCODING names of small and of large collections, by type.
cdef dict RUN_NAMES = {TYPE_SET: b"listpack", TYPE_ZSET: b"listpack", TYPE_HASH: b"listpack"}
cdef dict OBJECT_NAMES = {
    TYPE_SET: b"hashtable",
    TYPE_ZSET: b"skiplist",
    TYPE_HASH: b"hashtable",
    TYPE_STREAM: b"stream",
}


# Returns the encoding that Redis 7.2 would report for this value. Grapevine's own structures are similar, but not the same.
cdef bytes _encoding_name(Entry *entry):
    cdef uint8_t scratch[24]
    cdef int64_t number
    if is_module_type(entry_type(entry)):
        return b"raw"
    if entry_type(entry) == TYPE_LIST:
        return b"quicklist" if list_is_quicklist(entry) else b"listpack"
    if entry_encoding(entry) == ENCODING_OBJECT:
        return OBJECT_NAMES[entry_type(entry)]
    if entry_type(entry) != TYPE_STRING:
        return b"intset" if entry.flags & ENTRY_SORTED else <bytes> RUN_NAMES[entry_type(entry)]
    if entry_encoding(entry) == ENCODING_INT:
        return b"int"
    if entry.flags & ENTRY_EDITED or entry_string(entry, scratch).len_bytes > EMBEDDED_BYTES_MAX:
        return b"raw"
    if entry_encoding(entry) == ENCODING_ITEM and span_to_int64(entry_string(entry, scratch), &number):
        return b"int"
    return b"embstr"


cdef int _object_encoding(Session s) except -1:
    cdef Key key = s.key_at(2)
    cdef Entry *entry = s.keyspace.peek(s.database, &key)
    cdef bytes name
    if entry == NULL:
        return s.reply_null()
    name = _encoding_name(entry)
    return s.reply_bulk(span_of(<const char *> name, len(name)))


cdef int _object_refcount(Session s) except -1:
    cdef Key key = s.key_at(2)
    if s.keyspace.peek_key(s.database, &key) == NULL:
        return s.reply_null()
    return s.reply_int64(1)


cdef int _object_tier(Session s) except -1:
    cdef Key key = s.key_at(2)
    cdef Entry *entry = s.keyspace.find_key(s.database, &key)
    if entry == NULL:
        return s.reply_null()
    return s.reply_value(b"disk" if is_cold(entry) else b"memory")


cdef int _object_idletime(Session s) except -1:
    cdef Key key = s.key_at(2)
    cdef Entry *entry = s.keyspace.peek_key(s.database, &key)
    cdef int64_t units
    if entry == NULL:
        return s.reply_null()
    if s.keyspace.heat.kind == HEAT_FREQUENCY:
        return s.reply_error(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching"
            " between policies at runtime LRU and LFU data will take some time to adjust."
        )
    if s.keyspace.heat.kind == HEAT_QUEUE:
        return s.reply_error(
            "ERR An S3-FIFO maxmemory policy is selected, idle time not tracked. Please note that when switching"
            " between policies at runtime the data will take some time to adjust."
        )
    units = heat_idle(&s.keyspace.heat, entry)
    return s.reply_int64((units * 1024 + 500) // 1000)


cdef int _object_freq(Session s) except -1:
    cdef Key key = s.key_at(2)
    cdef Entry *entry = s.keyspace.peek_key(s.database, &key)
    if entry == NULL:
        return s.reply_null()
    if s.keyspace.heat.kind == HEAT_FREQUENCY:
        return s.reply_int64(heat_frequency(&s.keyspace.heat, entry))
    return s.reply_error(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching"
        " between policies at runtime LRU and LFU data will take some time to adjust."
    )


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"del", <void *> _del)
    registry.add_compiled(b"unlink", <void *> _del)
    registry.add_compiled(b"exists", <void *> _exists)
    registry.add_compiled(b"touch", <void *> _touch)
    registry.add_compiled(b"type", <void *> _type)
    registry.add_compiled(b"dbsize", <void *> _dbsize)
    registry.add_compiled(b"ttl", <void *> _ttl)
    registry.add_compiled(b"pttl", <void *> _pttl)
    registry.add_compiled(b"expiretime", <void *> _expiretime)
    registry.add_compiled(b"pexpiretime", <void *> _pexpiretime)
    registry.add_compiled(b"expire", <void *> _expire)
    registry.add_compiled(b"pexpire", <void *> _pexpire)
    registry.add_compiled(b"expireat", <void *> _expireat)
    registry.add_compiled(b"pexpireat", <void *> _pexpireat)
    registry.add_compiled(b"persist", <void *> _persist)
    registry.add_compiled(b"rename", <void *> _rename)
    registry.add_compiled(b"renamenx", <void *> _renamenx)
    registry.add_compiled(b"copy", <void *> _copy)
    registry.add_compiled(b"move", <void *> _move)
    registry.add_compiled(b"swapdb", <void *> _swapdb)
    registry.add_compiled(b"keys", <void *> _keys)
    registry.add_compiled(b"scan", <void *> _scan)
    registry.add_compiled(b"randomkey", <void *> _randomkey)
    registry.add_compiled(b"object|encoding", <void *> _object_encoding)
    registry.add_compiled(b"object|refcount", <void *> _object_refcount)
    registry.add_compiled(b"object|idletime", <void *> _object_idletime)
    registry.add_compiled(b"object|freq", <void *> _object_freq)
    registry.add_compiled(b"object|tier", <void *> _object_tier)
