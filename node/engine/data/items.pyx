"""The memcached metadata of strings.

A memcached item has 32 bits of opaque client flags, and a cas value that changes with every write by any client. `gets` returns
the cas value, and `cas` stores only if it is unchanged.

Both are stored in the entry of a string that a memcached client has set (ENCODING_ITEM), or in the block of a large string. A
string that a Redis client has set has neither, so Redis clients pay nothing. Such a string gets a cas value when a client asks
for one, and loses it with the next write, which creates a new entry.

A new cas value must differ from those that clients hold for older values. That includes values that this process never hears of:
a failover can lose writes, and a restart everything. Only the clock outlasts that, so the values follow the clock, with 1,024 for
each ms. Some libraries keep only 32 bits, and write without a condition if a value has more. So the values are the low 32 bits of
that count, and go round in 70 minutes. For a client that waits longer, the chance that its item has the same value again is about
2^-32. That needs each ms to start at another of its values: a quiet node would otherwise use only one in 1,024.

In a snapshot, the metadata precedes the entry as an aux field, which other readers skip. In the replication stream, it precedes
its write as the argument of a PING, which every replica accepts (replica_apply.pyx).

Rejected: a separate table, which repeats the key (three times the memory for memcached users, and a second lookup); and storing
the metadata after the value, where every change of the string would have to move it.
"""

from libc.stdint cimport UINT32_MAX, UINT64_MAX
from libc.string cimport memcmp, memcpy

from node.engine.memory.alloc cimport heap_take
from node.engine.memory.entry cimport (
    ENTRY_EDITED,
    ENTRY_HAS_EXPIRY,
    ENTRY_ITEM_STATE,
    TYPE_STRING,
    entry_expiry_ms,
    entry_mutable_bytes,
    entry_need,
    entry_string,
    entry_write,
)
from node.engine.memory.table cimport table_find, word_entry
from node.engine.memory.value cimport VALUE_BYTES_MIN
from node.engine.structures.database cimport Database

cdef enum:
    IN_A_MS_BITS = 10
    LEAD_MS_MAX = 10000  # how far another process may be ahead of our clock, by its own clock or by a burst of writes

# A bit of Entries.last_cas. Another process was ahead of us, and has perhaps gone on to values that never arrived here.
cdef uint64_t OVERTAKEN = 1ULL << 63


cdef inline uint64_t _count_at(int64_t time_ms) noexcept:
    return <uint64_t> time_ms << IN_A_MS_BITS


# Multiplying by 2^64 over the golden ratio spreads the times evenly, and gives a ms another start in the next round.
cdef inline uint64_t _first_count_at(int64_t time_ms) noexcept:
    return _count_at(time_ms) + (<uint64_t> time_ms * 0x9E3779B97F4A7C15ULL >> (64 - IN_A_MS_BITS))


cdef uint64_t next_cas(Entries entries) noexcept:
    cdef int64_t lead_ms = LEAD_MS_MAX if entries.last_cas & OVERTAKEN else 0
    entries.last_cas = max((entries.last_cas & ~OVERTAKEN) + 1, _first_count_at(entries.now_ms + lead_ms))
    if <uint32_t> entries.last_cas == 0:  # 0 means that an item has none
        entries.last_cas += 1
    return <uint32_t> entries.last_cas


# Takes note of a cas value from another process. A value of more than 32 bits cannot collide with ours.
cdef void _advance_cas(Entries entries, uint64_t cas) noexcept:
    cdef uint64_t now = _count_at(entries.now_ms), lead = <uint32_t> (cas - now)
    if 0 < cas <= UINT32_MAX and lead < _count_at(LEAD_MS_MAX) and now + lead > entries.last_cas & ~OVERTAKEN:
        entries.last_cas = (now + lead) | OVERTAKEN


cdef Entry *put_item(
    Entries entries, int database, Key *key, Span text, Value *value, int64_t expire_ms, uint32_t client_flags, uint64_t cas
) except NULL:
    cdef Entry *entry
    if value != NULL or text.len_bytes >= VALUE_BYTES_MIN:
        if value != NULL:
            entry = entries.put_value(database, key, value, expire_ms)
        else:
            entry = entries.put_copied(database, key, text, expire_ms)
        entry_value(entry).client_flags = client_flags
        entry_value(entry).cas = cas
        return entry
    entry = entries.put_inline(database, key, ENCODING_ITEM, text, 0, expire_ms)
    entry.flags &= <uint8_t> ~ENTRY_ITEM_STATE  # the value may have been overwritten in place
    entry_item(entry).client_flags = client_flags
    entry_item(entry).cas = cas
    return entry


cdef Entry *put_notes(Entries entries, int database, Key *key, uint32_t client_flags, uint64_t cas, uint8_t state) except NULL:
    cdef bint is_sealed = entries.is_sealed
    cdef Database *opened = entries.open_database(database)
    cdef uint64_t *word = table_find(&opened.table[key.slot], key.hash, key.name)
    cdef Entry *entry
    cdef Entry *fresh
    cdef uint8_t scratch[24]
    cdef Span text
    cdef size_t need
    if word == NULL:
        raise KeyError("notes for a string that is not there")
    entry = word_entry(word[0])
    entries.is_sealed = False  # a read gives a string its first cas, on each copy by itself
    try:
        entries.before_change(opened, key.slot, entry)
    finally:
        entries.is_sealed = is_sealed
    _advance_cas(entries, cas)
    if entry_encoding(entry) == ENCODING_LARGE:
        entry_value(entry).client_flags = client_flags
        entry_value(entry).cas = cas
    elif entry_encoding(entry) == ENCODING_ITEM:
        entry_item(entry).client_flags = client_flags
        entry_item(entry).cas = cas
    else:
        text = entry_string(entry, scratch)
        need = entry_need(ENCODING_ITEM, entry.flags & ENTRY_HAS_EXPIRY != 0, key.name.len_bytes, text.len_bytes)
        fresh = <Entry *> heap_take(entries.store.heap, need)
        if fresh == NULL:
            raise entries.no_memory(need, True)
        entry_write(fresh, TYPE_STRING, ENCODING_ITEM, key.name, entry_expiry_ms(entry), text.len_bytes)
        fresh.flags |= entry.flags & ENTRY_EDITED
        entry_item(fresh).client_flags = client_flags
        entry_item(fresh).cas = cas
        if text.len_bytes > 0:
            memcpy(entry_mutable_bytes(fresh), text.at, <size_t> text.len_bytes)
        entry = entries.put_new(opened, key, fresh, word)
    entry.flags = <uint8_t> (entry.flags & ~ENTRY_ITEM_STATE | state & ENTRY_ITEM_STATE)
    return entry


cdef uint64_t settle_cas(Entries entries, int database, Key *key, Entry **entry) except 0:
    cdef uint64_t cas = cas_of(entry[0])
    if cas == 0:
        cas = next_cas(entries)
        entry[0] = put_notes(entries, database, key, client_flags_of(entry[0]), cas, entry[0].flags)
    return cas


# --- as text -----------------------------------------------------------------------------------------------

cdef uint8_t *write_uint64(uint64_t value, uint8_t *into) noexcept nogil:
    cdef uint8_t digits[20]
    cdef int count = 0
    if value < 10:
        into[0] = <uint8_t> (48 + value)
        return into + 1
    while value > 0:
        digits[count] = <uint8_t> (48 + value % 10)
        value //= 10
        count += 1
    while count > 0:
        count -= 1
        into[0] = digits[count]
        into += 1
    return into


cdef Py_ssize_t write_notes(const Entry *entry, uint8_t *into) noexcept nogil:
    cdef uint8_t *at = write_uint64(client_flags_of(entry), into)
    at[0] = 32
    at = write_uint64(cas_of(entry), at + 1)
    at[0] = 32
    return write_uint64(entry.flags & ENTRY_ITEM_STATE, at + 1) - into


cdef Py_ssize_t write_note(const Entry *entry, uint8_t *into) noexcept nogil:
    memcpy(into, b"memcached ", 10)
    return 10 + write_notes(entry, into + 10)


cdef bint is_note(Span text) noexcept nogil:
    return text.len_bytes > 10 and memcmp(text.at, b"memcached ", 10) == 0


cdef bint read_notes(Span text, uint32_t *client_flags, uint64_t *cas, uint8_t *state) noexcept nogil:
    cdef uint64_t value[3]
    cdef int which = 0
    cdef Py_ssize_t index
    cdef uint8_t digit
    value[0] = value[1] = value[2] = 0
    if text.len_bytes > NOTES_BYTES_MAX:
        return False
    for index in range(text.len_bytes):
        if text.at[index] == 32:
            which += 1
            if which == 3:
                return False
            continue
        digit = <uint8_t> (text.at[index] - 48)
        if digit > 9 or value[which] > (UINT64_MAX - digit) // 10:
            return False
        value[which] = value[which] * 10 + digit
    if which != 2 or value[0] > 0xFFFFFFFFULL:
        return False
    client_flags[0] = <uint32_t> value[0]
    cas[0] = value[1]
    state[0] = <uint8_t> (value[2] & ENTRY_ITEM_STATE)
    return True
