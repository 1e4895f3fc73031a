"""DUMP and RESTORE: one value as a payload that current Redis and Valkey versions understand.

    type (1)  value, as in a snapshot  version (2, little endian)  crc64 (8, little endian)

DUMP writes the oldest version that supports the value's type, so that an older Redis can restore any value that uses no
newer feature. RESTORE recognizes Valkey's payloads by their version, 80 or above (rdb.pyx).

A replica may not understand the dialect of the client's payload. If that is newer than DUMP's, replicas receive the value as DUMP
writes it, without field expiries, which follow as HPEXPIREAT.

A standard payload cannot hold a string's memcached flags and cas (data/items.pyx). MIGRATE sends them as
IDLETIME flags IDLETIME cas IDLETIME 0. Redis and older Grapevine nodes use only the last IDLETIME.

Source: https://redis.io/docs/latest/commands/restore/
"""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.commands.common cimport effect_delete, read_key
from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.data.contents cimport Contents, Element, contents_next, contents_open
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.long_copy cimport PIECE_BYTES
from node.engine.memory.crc64 cimport crc64_update
from node.engine.memory.entry cimport TYPE_STRING, Entry, entry_type
from node.engine.commands.field_expiry cimport begin_effects, effect_field_expiry
from node.engine.commands.stream_ids cimport close_array
from node.engine.commands.tags cimport write_tag_meta
from node.engine.structures.recency cimport heat_set_frequency, heat_set_idle
from node.engine.structures.tags cimport TagMetadata, tag_meta_read
from node.engine.data.items cimport NOTE_BYTES_MAX, cas_of, client_flags_of, has_notes, put_notes, write_note
from node.engine.data.keyspace cimport EXPIRY_NONE, Key, Keyspace
from node.engine.data.tag_metadata cimport admit_version
from node.engine.data.rdb_values cimport PIECE_NONE, ValueReader
from node.engine.data.rdb_write cimport FIELDS_ALONE, FIELDS_REDIS, FIELDS_VALKEY, MAY_HALT, kind_lapses, value_kind, write_value
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_is, span_of

from node.engine.data.rdb_values import SnapshotError
from node.engine.data.tag_metadata import tag_meta_of

cdef enum:
    VERSION_OLDEST = 9
    VERSION_UNSUMMED = 15  # since Redis 8.10, HIMPORT is replicated as RESTORE without a checksum
    VERSION_VALKEY = 80
    FOOTER_BYTES = 10

# The payload version of each RDB type that version 9 lacks.
cdef dict VERSION_OF_KIND = {19: 10, 22: VERSION_VALKEY, 24: 12, 26: 13}


cdef struct RestoreOptions:
    bint replace
    bint absolute_ttl
    int64_t idle_s  # -1: not given
    int64_t frequency  # -1: not given
    bint has_note  # IDLETIME came three times, with the next two fields first
    int64_t client_flags
    int64_t cas
    bint tagged
    TagMetadata tag_meta


cdef class _Payload(ValueReader):
    # Reads the whole value; 0: it is corrupt or unsupported.
    cdef bint read(self, Span value, int version) except -1:
        self._valkey = version >= VERSION_VALKEY
        self._at = value.at + 1
        self._end = value.at + value.len_bytes
        self.offset = 1
        try:
            self.begin_value(value.at[0])
            while self._piece != PIECE_NONE:
                self._cursor = self._at
                if not self.value_piece():
                    return False
                checkpoint(LOOKUP_WORK + (self._cursor - self._at))
                self.offset += <uint64_t> (self._cursor - self._at)
                self._at = self._cursor
        except SnapshotError:
            return False
        return self._at == self._end


cdef int _dump(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    cdef Py_ssize_t mark = s.out.used_bytes
    if entry == NULL:
        return s.reply_null()
    # Encode directly into the output buffer: page faults in a second buffer would cost as much as the encoding.
    write_payload(&s.out, entry, (FIELDS_VALKEY if s.keyspace.valkey_dialect else FIELDS_REDIS) | MAY_HALT)
    close_array(s, mark, s.out.used_bytes - mark, c'$')
    return buf_append(&s.out, b"\r\n", 2)


cdef int write_payload(Buf *out, const Entry *entry, int form) except -1:
    cdef uint8_t kind = <uint8_t> value_kind(entry, form)
    cdef Py_ssize_t begin = out.used_bytes
    buf_append(out, &kind, 1)
    write_value(out, entry, form)
    return _end_payload(out, begin, VERSION_OF_KIND.get(kind, VERSION_OLDEST), form & MAY_HALT != 0)


cdef int end_payload(Buf *out, Py_ssize_t begin, int version) except -1:
    return _end_payload(out, begin, version, False)


cdef int _end_payload(Buf *out, Py_ssize_t begin, int version, bint may_halt) except -1:
    cdef uint16_t said = <uint16_t> version
    cdef uint64_t crc
    buf_append(out, &said, 2)
    crc = _checksum(span_of(out.data + begin, out.used_bytes - begin), may_halt)
    return buf_append(out, &crc, 8)


cdef uint64_t _checksum(Span data, bint may_halt) except? 0:
    cdef uint64_t crc = 0
    cdef Py_ssize_t at = 0
    while may_halt and data.len_bytes - at > PIECE_BYTES:
        crc = crc64_update(crc, data.at + at, PIECE_BYTES)
        at += PIECE_BYTES
        checkpoint(PIECE_BYTES // 4)
    return crc64_update(crc, data.at + at, data.len_bytes - at)


# Returns the payload's version; 0: it is too short, or its checksum is wrong. Its type decides whether we can read it.
cdef int _version_of(Span payload) except -1:
    cdef uint16_t version
    cdef uint64_t crc
    if payload.len_bytes < FOOTER_BYTES:
        return 0
    memcpy(&version, payload.at + payload.len_bytes - FOOTER_BYTES, 2)
    memcpy(&crc, payload.at + payload.len_bytes - 8, 8)
    if crc == 0 and VERSION_UNSUMMED <= version < VERSION_VALKEY:
        return version
    return version if crc == _checksum(span_of(payload.at, payload.len_bytes - 8), True) else 0


# Whether a payload of this RDB type and version is no newer than the one that `_effect_restored` would write for the entry.
cdef bint _suits_replicas(int kind, int version, const Entry *entry) except -1:
    return version <= VERSION_OLDEST or (kind == value_kind(entry, FIELDS_ALONE) and version <= VERSION_OF_KIND.get(kind, 0))


# Replicates the restored value in a form that the oldest supported replica can read.
cdef int _effect_restored(Session s, Key *key, const Entry *entry, int64_t expire_ms) except -1:
    cdef Contents contents
    cdef Element element
    cdef bint lapses = kind_lapses(value_kind(entry, FIELDS_REDIS))
    cdef Buf out = Buf(NULL, 0, 0)
    if lapses:
        begin_effects(s)
    try:
        write_payload(&out, entry, FIELDS_ALONE | MAY_HALT)
        _effect_restore(s, key, span_of(out.data, out.used_bytes), expire_ms)
    finally:
        buf_free(&out)
    if lapses:
        contents_open(&contents, entry)
        while contents_next(&contents, &element):
            checkpoint(LOOKUP_WORK)
            if element.expiry_ms >= 0:
                effect_field_expiry(s, key.name, element.name, element.expiry_ms)
    return 0


cdef int _effect_restore(Session s, Key *key, Span payload, int64_t expire_ms) except -1:
    s.effect(6 if expire_ms != EXPIRY_NONE else 5)
    s.effect_arg_word("RESTORE")
    s.effect_arg(key.name)
    s.effect_arg_int64(0 if expire_ms == EXPIRY_NONE else expire_ms)
    s.effect_arg(payload)
    s.effect_arg_word("REPLACE")
    return s.effect_arg_word("ABSTTL") if expire_ms != EXPIRY_NONE else 0


cdef int _restore(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Span value = s.argv[3]
    cdef RestoreOptions options
    cdef _Payload payload
    cdef int64_t ttl_ms = 0
    cdef int64_t expire_ms
    cdef int version

    # Check the arguments in Redis's order, which decides the error.
    if not _read_options(s, &options):
        return 0
    if s.keyspace.find_key(s.database, &key) != NULL and not options.replace:
        return s.reply_error("BUSYKEY Target key name already exists.")
    if not s.int64_at(2, &ttl_ms):
        return 0
    if ttl_ms < 0:
        return s.reply_error("ERR Invalid TTL value, must be >= 0")

    # Decode the whole value before anything changes.
    version = _version_of(value)
    if version == 0:
        return s.reply_error("ERR DUMP payload version or checksum are wrong")
    payload = _Payload(s.keyspace)
    if value.len_bytes <= FOOTER_BYTES or not payload.read(span_of(value.at, value.len_bytes - FOOTER_BYTES), version):
        if payload._unsupported is not None:
            return s.reply_error_bytes(f"ERR Bad data format: {payload._unsupported} is not supported".encode())
        return s.reply_error("ERR Bad data format")

    # A value that has expired only removes the one that it replaces.
    expire_ms = _expiry_of(ttl_ms, 0 if options.absolute_ttl else s.keyspace.now_ms)
    if ttl_ms > 0 and _expires_at_once(s.keyspace, expire_ms):
        if s.keyspace.remove(s.database, &key):
            s.changed(1)
            effect_delete(s, key.name)
        return s.reply_ok()

    if not payload.put_value(s.database, &key, expire_ms):
        return s.reply_error("ERR Bad data format")
    _annotate_and_replicate(s, &key, &options, version, expire_ms)
    return s.reply_ok()


# 0: an option is wrong, and the client has the error.
cdef bint _read_options(Session s, RestoreOptions *options) except -1:
    cdef int index = 4, idle_times = 0
    cdef bint has_value
    memset(options, 0, sizeof(RestoreOptions))
    options.idle_s = -1
    options.frequency = -1

    while index < s.argc:
        has_value = index + 1 < s.argc
        if span_is(s.argv[index], "REPLACE"):
            options.replace = True
        elif span_is(s.argv[index], "ABSTTL"):
            options.absolute_ttl = True
        elif span_is(s.argv[index], "IDLETIME") and has_value and options.frequency == -1:
            index += 1
            idle_times += 1
            options.client_flags = options.cas
            options.cas = options.idle_s
            if not _read_up_to(s, index, INT64_MAX, &options.idle_s, "ERR Invalid IDLETIME value, must be >= 0"):
                return False
        elif span_is(s.argv[index], "FREQ") and has_value and options.idle_s == -1:
            index += 1
            if not _read_up_to(s, index, 255, &options.frequency, "ERR Invalid FREQ value, must be >= 0 and <= 255"):
                return False
        elif span_is(s.argv[index], "LABEL") and has_value and tag_meta_read(s.argv[index + 1], &options.tag_meta):  # from MIGRATE
            index += 1
            options.tagged = True
        else:
            s.reply_syntax_error()
            return False
        index += 1

    options.has_note = idle_times == 3
    return True


cdef bint _read_up_to(Session s, int index, int64_t high, int64_t *number, const char *range_error) except -1:
    if not s.int64_at(index, number):
        return False
    if not 0 <= number[0] <= high:
        s.reply_error(range_error)
        return False
    return True


cdef inline int64_t _expiry_of(int64_t ttl_ms, int64_t from_ms) noexcept:
    if ttl_ms == 0:
        return EXPIRY_NONE
    return from_ms + ttl_ms if ttl_ms <= INT64_MAX - from_ms else INT64_MAX


cdef inline bint _expires_at_once(Keyspace keyspace, int64_t expire_ms) noexcept:
    return expire_ms <= keyspace.now_ms and not keyspace.replica_mode and not keyspace.keeps_expired


# Gives the stored value its heat, memcached note and tags. Replicas get the note before the value, and the tags after it.
cdef int _annotate_and_replicate(Session s, Key *key, RestoreOptions *options, int version, int64_t expire_ms) except -1:
    cdef Entry *entry = s.keyspace.find_key(s.database, key)
    cdef uint8_t note[NOTE_BYTES_MAX]
    cdef bint is_string = entry != NULL and entry_type(entry) == TYPE_STRING
    if entry != NULL:
        _set_heat(s.keyspace, entry, options)
    s.changed(1)

    if options.has_note and is_string and options.client_flags <= 0xFFFFFFFFLL:
        entry = put_notes(s.keyspace, s.database, key, <uint32_t> options.client_flags, <uint64_t> options.cas, 0)
        s.effect(2)
        s.effect_arg_word("PING")
        s.effect_arg(span_of(note, write_note(entry, note)))

    if options.tagged and not options.has_note:  # no MULTI may come between the memcached note and its RESTORE
        begin_effects(s)
    if entry == NULL or s.apply_stream or not s.engine.effects.active or _suits_replicas(s.argv[3].at[0], version, entry):
        _effect_restore(s, key, s.argv[3], expire_ms)
    else:
        _effect_restored(s, key, entry, expire_ms)

    if options.tagged:
        admit_version(s.keyspace, &options.tag_meta)
        write_tag_meta(s, key, &options.tag_meta)
    return 0


cdef int _set_heat(Keyspace keyspace, Entry *entry, const RestoreOptions *options) except -1:
    cdef int64_t idle_s = options.idle_s
    if idle_s >= 0:
        heat_set_idle(&keyspace.heat, entry, <uint32_t> min((idle_s * 1000 + 512) // 1024 if idle_s < 17000000 else 0xFFFFFF, 0xFFFFFF))
    elif options.frequency >= 0:
        heat_set_frequency(&keyspace.heat, entry, <uint32_t> options.frequency)
    return 0


def known_to_memcached(Keyspace keyspace not None, int database, bytes name not None):
    """Returns a string's memcached (flags, cas), or None if the key has no memcached metadata."""
    cdef Key key = keyspace.locate(span_of(PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)))
    cdef Entry *entry = keyspace.peek(database, &key)
    if entry == NULL or entry_type(entry) != TYPE_STRING or not has_notes(entry):
        return None
    return client_flags_of(entry), cas_of(entry)


def metadata_words(Keyspace keyspace not None, int database, bytes name not None):
    """Returns the options of RESTORE that carry what a payload lacks: memcached's flags and cas, and the tags."""
    words = []
    known = known_to_memcached(keyspace, database, name)
    if known is not None and max(known) <= INT64_MAX:
        words += [b"IDLETIME", b"%d" % known[0], b"IDLETIME", b"%d" % known[1], b"IDLETIME", b"0"]
    tag_meta = tag_meta_of(keyspace, database, name)
    if tag_meta is not None:
        words += [b"LABEL", tag_meta]
    return words


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"dump", <void *> _dump)
    registry.add_compiled(b"restore", <void *> _restore)
    registry.add_compiled(b"restore-asking", <void *> _restore)
