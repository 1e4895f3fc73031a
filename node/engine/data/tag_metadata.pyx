"""The tag metadata of keys, and the handling of invalidated tags.

A lookup deletes a key with an invalidated tag like an expired key, and propagates a DEL. `sweep_tag_metadata` visits the other
keys in steps. It renews the version of each live key, so that older invalidations can be forgotten. A key that is stale because
of a tag is marked as stale by age instead. A replica sweeps too, but leaves deletion to its primary.

No invalidation is forgotten before a sweep has passed it. The background may be too slow for that, and does not run while the AOF
is replayed. So while old invalidations wait for the sweep, each new one does its share of the renewing (`_make_room`).

Replicas, the AOF and slot moves carry commands, and older members and Redis must tolerate the ones that they do not understand.
So tag metadata is sent as the second argument of a TOUCH, and invalidations as the argument of a PING:

    TOUCH key "\\0label ..."        other servers see a missing key
    PING "\\0invalidated ..."       other servers see a plain PING

In a snapshot, tag metadata precedes its entry, and the invalidations precede all entries. Both are aux fields, which other readers skip.
"""

from libc.stdint cimport uint32_t
from libc.string cimport memcmp, memcpy, strlen

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE

from node.engine.structures.whole_databases cimport NO_DATABASE
from node.engine.memory.entry cimport ENTRY_TAGGED, entry_key, entry_mutable_bytes, entry_run
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.table cimport GATHER_MAX, table_find, word_entry
from node.engine.structures.database cimport Part, database_first_part
from node.engine.structures.members cimport members_count, members_walk
from node.engine.structures.tags cimport (
    GENERATION_TAGS,
    TAG_META_FRESH,
    TAG_META_GONE,
    TAG_META_HEAD_BYTES,
    TAG_META_STALE,
    Generation,
    Invalidated,
    tag_meta_bytes,
    tag_meta_find,
    tag_meta_put,
    tag_meta_read,
    tag_meta_state,
    tag_of,
    tags_discard_former,
    tags_find,
    tags_free,
    tags_invalidate,
)

cdef enum:
    RESTS = 4  # after a sweep, pause this many times its duration, because clients may invalidate tags constantly
    REST_MS_MAX = 600000  # a longer pause is ignored, so that a clock jump cannot stop the sweep
    A_DAY_MS = 86400000
    SWEPT_AT_ONCE_MAX = 100000  # keys for one batch of invalidations: about 10 ms

cdef uint64_t VERSION_MAX = <uint64_t> 1 << 62  # no clock or counter gets here; members exchange versions as signed numbers


cdef inline Span _span(bytes text) noexcept:
    return span_of(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))


cdef bytes tag_meta_text(Entries entries, Database *database, Entry *entry):
    cdef TagMetadata tag_meta
    if not entry.flags & ENTRY_TAGGED or not tag_meta_find(&entries.store, database, entry_key(entry), &tag_meta):
        return None
    return span_bytes(tag_meta_bytes(&tag_meta))


cdef int set_tag_meta(Entries entries, int database, Key *key, const TagMetadata *tag_meta) except -1:
    cdef Database *opened = entries.databases[database]
    cdef uint64_t *word = NULL if opened == NULL else table_find(&opened.table[key.slot], key.hash, key.name)
    cdef Entry *entry
    cdef TagMetadata renewed
    if word == NULL:
        return 0
    entry = word_entry(word[0])
    entries.before_change(opened, key.slot, entry)
    if tag_meta.tag_count == 0 and tag_meta.fresh_until_ms < 0:
        if entry.flags & ENTRY_TAGGED:
            entries.remove_tag_meta(opened, entry)
        return 0
    if tag_meta.version < max(entries.tag_sweep_done, entries.tag_sweep_target):
        renewed = tag_meta[0]
        renew_as_swept(entries, &renewed)
        tag_meta = &renewed
    tag_meta_put(&entries.store, opened, key.name, tag_meta)
    entry.flags |= ENTRY_TAGGED
    return 0


# Gives a live key a later version, and so makes it independent of the invalidations up to that one. 0: the key is invalidated.
cdef bint _renew(Entries entries, TagMetadata *tag_meta, uint64_t version) noexcept:
    cdef int state
    if tag_meta.tag_count == 0 or tag_meta.version >= version:
        return True
    state = tag_meta_state(&entries.tags, tag_meta, entries.now_ms)
    if state == TAG_META_GONE:
        return False
    if state == TAG_META_STALE and not 0 <= tag_meta.fresh_until_ms < entries.now_ms:
        tag_meta.fresh_until_ms = 0
    tag_meta.version = version
    return True


cdef void renew_as_swept(Entries entries, TagMetadata *tag_meta) noexcept:
    _renew(entries, tag_meta, max(entries.tag_sweep_done, entries.tag_sweep_target))


# A client can send any version with RESTORE, so cap it before it exhausts the range. That is safe for a key, which only needs a
# version that none of our invalidations exceeds. An invalidation must exceed every key's, however far that is ahead of the clock.
cdef void admit_version(Entries entries, TagMetadata *tag_meta) noexcept:
    tag_meta.version = min(tag_meta.version, max(entries.tags.version, <uint64_t> max(entries.now_ms, <int64_t> 0) + A_DAY_MS))
    entries.tags.version = max(entries.tags.version, tag_meta.version)


# Keeps the version of a damaged or forged invalidation from exhausting the range.
cdef inline uint64_t _plausible(Entries entries, uint64_t version) noexcept:
    return min(version, max(entries.tags.version + 1, VERSION_MAX))


cdef int attach_tag_meta(Entries entries, int database, Key *key, bytes text) except -1:
    cdef TagMetadata tag_meta
    if not tag_meta_read(_span(text), &tag_meta):
        return 0
    admit_version(entries, &tag_meta)
    return set_tag_meta(entries, database, key, &tag_meta)


cdef int state_of(Entries entries, int database, Entry *entry) noexcept:
    cdef TagMetadata tag_meta
    if not entry.flags & ENTRY_TAGGED:
        return TAG_META_FRESH
    if not tag_meta_find(&entries.store, entries.databases[database], entry_key(entry), &tag_meta):
        return TAG_META_FRESH
    return tag_meta_state(&entries.tags, &tag_meta, entries.now_ms)


# --- as arguments ------------------------------------------------------------------------------------------

cdef bytes as_word(const char *what, Span text):
    return b"\0" + <bytes> what + b" " + span_bytes(text)


cdef bint is_word(Span word, const char *what, Span *text) noexcept:
    cdef Py_ssize_t what_bytes = <Py_ssize_t> strlen(what)
    if word.len_bytes < what_bytes + 2 or word.at[0] != 0 or memcmp(word.at + 1, what, <size_t> what_bytes) != 0:
        return False
    text[0] = span_of(word.at + what_bytes + 2, word.len_bytes - what_bytes - 2)
    return True


# --- invalidating ------------------------------------------------------------------------------------------

cdef int _invalidate(Entries entries, uint64_t tag, uint64_t gone, uint64_t stale) except -1:
    if not tags_invalidate(&entries.tags, tag, _plausible(entries, gone), _plausible(entries, stale)):
        raise MemoryError("no memory to remember a tag that was invalidated")
    return 0


# Whether the former generation is kept only until the sweep has passed it.
cdef inline bint _waits_for_sweep(Entries entries) noexcept:
    return entries.tags.former.last > entries.tag_sweep_done


# Call it before a batch of invalidations. Within one, a sweep would renew keys that the rest of the batch applies to.
cdef int _make_room(Entries entries, uint64_t tag_count) except -1:
    cdef int64_t key_count
    if _waits_for_sweep(entries):
        key_count = _all_tagged_count(entries)
        if entries.tag_sweep_target < entries.tags.former.last:
            entries.tag_sweep_target = 0  # begin again, with a version that suffices
        # At this pace the sweep ends before the present generation is full. Otherwise that generation grows a little more.
        _sweep(entries, min(2 * key_count * <int64_t> tag_count // GENERATION_TAGS + 1, <int64_t> SWEPT_AT_ONCE_MAX), False)
    if entries.tags.present.count + tag_count > GENERATION_TAGS and not _waits_for_sweep(entries):
        tags_discard_former(&entries.tags)
    return 0


cdef void _forget_invalidated(Entries entries) noexcept:
    tags_free(&entries.tags)
    entries.tag_sweep_done = entries.tag_sweep_target = 0


# Applies records of a tag and its two versions. A record with tag 0 carries the floor of forgotten invalidations.
# A record of zeros discards all earlier invalidations. Version 0.5 ignores it.
cdef int take_invalidated(Entries entries, Span text) except -1:
    cdef Invalidated found
    cdef Py_ssize_t at = 0
    _make_room(entries, <size_t> text.len_bytes // sizeof(Invalidated))
    while text.len_bytes - at >= <Py_ssize_t> sizeof(Invalidated):
        memcpy(&found, text.at + at, sizeof(Invalidated))
        at += sizeof(Invalidated)
        if found.tag != 0:
            _invalidate(entries, found.tag, found.gone, found.stale)
        elif found.gone == 0 and found.stale == 0:
            _forget_invalidated(entries)
        else:
            entries.tags.version = max(entries.tags.version, _plausible(entries, max(found.gone, found.stale)))
            entries.tags.floor = max(entries.tags.floor, min(found.gone, entries.tags.version))
    return 0


def invalidate(Entries entries not None, list tags not None, bint stale, uint64_t version=0, bint settled=False):
    """Invalidates all keys written so far with one of these tags, or marks them as stale.

    Args:
        version: the minimum version to assign; 0: use the clock.
        settled: use exactly this version. We assigned one before, and another member assigned a later one.

    Returns:
        The version, which is higher than that of every key written here.
    """
    cdef bytes tag
    cdef uint64_t mark
    _make_room(entries, len(tags))
    if not settled:
        version = max(entries.tags.version + 1, version if version > 0 else <uint64_t> max(entries.now_ms, <int64_t> 1))
    version = _plausible(entries, version)
    for tag in tags:
        mark = tag_of(_span(tag))
        _invalidate(entries, mark, 0 if stale else version, version if stale else 0)
    return version


cdef bytes _all_of(const Generation *generation):
    cdef uint64_t at
    cdef bytes found = PyBytes_FromStringAndSize(NULL, <Py_ssize_t> (generation.count * sizeof(Invalidated)))
    cdef char *into = PyBytes_AS_STRING(found)
    for at in range(generation.room):
        if generation.place[at].tag != 0:
            memcpy(into, &generation.place[at], sizeof(Invalidated))
            into += sizeof(Invalidated)
    return found


cdef inline int64_t _tagged_count(Entries entries, int number) noexcept:
    cdef Part *part = database_first_part(entries.databases[number])
    cdef int64_t key_count = 0
    while part != NULL:
        key_count += 0 if part.tag_metadata == NULL else members_count(part.tag_metadata)
        part = part.next
    return key_count


# Includes the hidden keys of slots that are being imported.
cdef int64_t _all_tagged_count(Entries entries) noexcept:
    cdef int64_t key_count = 0
    cdef int number
    for number in range(entries.database_count):
        key_count += _tagged_count(entries, number)
    return key_count


def has_tag_metadata(Entries entries not None):
    """Whether any key has tags or a freshness limit."""
    cdef int number
    for number in range(entries.shown_count):
        if _tagged_count(entries, number) > 0:
            return True
    return False


def tag_meta_of(Entries entries not None, int database, bytes name not None):
    """Returns a key's tag metadata for a RESTORE on another server, or None if it has none."""
    cdef Key key = entries.locate(_span(name))
    cdef TagMetadata tag_meta
    entries.check_database(database)
    if entries.find_key(database, &key) == NULL or not tag_meta_find(&entries.store, entries.databases[database], key.name, &tag_meta):
        return None
    _renew(entries, &tag_meta, entries.tags.version)  # the other server may not know our invalidations, or may have discarded them
    return span_bytes(tag_meta_bytes(&tag_meta))


def invalidated(Entries entries not None):
    """Encodes all remembered invalidations for `learn_invalidated`. Empty if there were none."""
    cdef Invalidated first
    if entries.tags.version == 0:
        return b""
    first.tag = 0
    first.gone = entries.tags.floor
    first.stale = entries.tags.version
    head = span_bytes(span_of(&first, sizeof(Invalidated)))
    return head + _all_of(&entries.tags.former) + _all_of(&entries.tags.present)


def replace_invalidated(Entries entries not None, bytes text not None):
    """Replaces all invalidations with these, as returned by `invalidated`.

    Invalidations belong to one data set. Applied to another one, they would remove live keys."""
    _forget_invalidated(entries)
    take_invalidated(entries, _span(text))


def replacing_word(Entries entries not None):
    """Returns the PING argument that replaces the receiver's invalidations with ours."""
    return as_word("invalidated", _span(bytes(sizeof(Invalidated)) + invalidated(entries)))


def invalidated_word(Entries entries not None, list tags not None):
    """Returns the PING argument that sends these tags' invalidations to replicas and the AOF."""
    cdef bytes tag
    cdef Invalidated found
    cdef list reported = []
    for tag in tags:
        found = tags_find(&entries.tags, tag_of(_span(tag)))
        found.tag = tag_of(_span(tag))
        reported.append(span_bytes(span_of(&found, sizeof(Invalidated))))
    return as_word("invalidated", _span(b"".join(reported)))


def learn_invalidated(Entries entries not None, bytes text not None, bint has_leases=False):
    """Applies the invalidations from another member that we have missed.

    They count as made now, because our keys may have been written under later versions since. Without tagged keys or leases
    they keep their versions: a later one would also remove valid keys that move here from other shards.

    Args:
        has_leases: clients hold leases, whose values will count as written when the lease began.

    Returns:
        The PING argument for replicas and the AOF; empty if nothing was new.
    """
    cdef const Invalidated *records = <const Invalidated *> PyBytes_AS_STRING(text)
    cdef Py_ssize_t at, count = len(text) // <Py_ssize_t> sizeof(Invalidated)
    cdef Invalidated found
    cdef Invalidated known
    cdef uint64_t now = entries.tags.version + 1, floor = 0, version = 0
    cdef uint64_t earliest = now if has_leases or _all_tagged_count(entries) > 0 else 0
    cdef list missed = [], learned = []
    for at in range(count):
        memcpy(&found, records + at, sizeof(Invalidated))
        if found.tag == 0:
            version = _plausible(entries, found.stale)
            floor = min(found.gone, version)
        elif max(found.gone, found.stale) > entries.tags.floor:  # otherwise we have already applied and forgotten it
            known = tags_find(&entries.tags, found.tag)
            if found.gone > known.gone or found.stale > known.stale:
                missed.append(at)
    _make_room(entries, len(missed))
    if floor >= now:  # the member has forgotten invalidations that we never saw
        entries.tags.floor = floor
        found = Invalidated(0, floor, version)
        learned.append(span_bytes(span_of(&found, sizeof(Invalidated))))
    entries.tags.version = max(entries.tags.version, version)
    for at in missed:
        memcpy(&found, records + at, sizeof(Invalidated))
        known = tags_find(&entries.tags, found.tag)
        found.gone = max(found.gone, earliest) if found.gone > known.gone else known.gone
        found.stale = max(found.stale, earliest) if found.stale > known.stale else known.stale
        _invalidate(entries, found.tag, found.gone, found.stale)
        learned.append(span_bytes(span_of(&found, sizeof(Invalidated))))
    return as_word("invalidated", _span(b"".join(learned))) if learned else b""


def sweep_tag_metadata(Entries entries not None, int64_t budget_keys):
    """Checks about budget_keys keys and deletes those with invalidated tags. Returns True if the budget ran out."""
    if entries.keeps_expired or (entries.tag_sweep_done == entries.tags.version and entries.tag_sweep_target == 0):
        return False
    if 0 < entries.tag_sweep_due_ms - entries.now_ms < REST_MS_MAX and not _waits_for_sweep(entries):
        return False
    return _sweep(entries, budget_keys, not entries.replica_mode)


def sweep_again(Entries entries not None):
    """Begins a sweep of all keys. Call it when this node starts to delete keys by itself."""
    _begin_sweep(entries)
    entries.tag_sweep_due_ms = 0


cdef void _begin_sweep(Entries entries) noexcept:
    entries.tag_sweep_begun_ms = entries.now_ms
    entries.tag_sweep_target = entries.tags.version
    entries.tag_sweep_database = 0
    entries.tag_sweep_whole = NO_DATABASE
    entries.tag_sweep_cursor = 0


# Moves the sweep's position to the next part with tagged keys, unless it is in one. NULL: there is none.
cdef Part *_part_to_sweep(Entries entries) noexcept:
    cdef Part *part
    while entries.tag_sweep_database < entries.database_count:
        part = database_first_part(entries.databases[entries.tag_sweep_database])
        while part != NULL:
            if part.whole >= entries.tag_sweep_whole and part.tag_metadata != NULL and members_count(part.tag_metadata) > 0:
                if part.whole > entries.tag_sweep_whole:
                    entries.tag_sweep_whole = part.whole
                    entries.tag_sweep_cursor = 0
                return part
            part = part.next

        entries.tag_sweep_database += 1
        entries.tag_sweep_whole = NO_DATABASE
        entries.tag_sweep_cursor = 0
    return NULL


# Begins or continues a sweep. Returns 1 if the budget ran out.
cdef bint _sweep(Entries entries, int64_t budget_keys, bint deletes) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef Database *database
    cdef uint32_t count, index
    if entries.tag_sweep_target == 0:
        _begin_sweep(entries)

    cdef Part *part = _part_to_sweep(entries)
    while part != NULL:
        if budget_keys <= 0:
            return True
        database = entries.databases[entries.tag_sweep_database]
        count = members_walk(part.tag_metadata, &entries.tag_sweep_cursor, found)
        for index in range(count):
            # Keys of slots being imported are deleted by the sending shard.
            _visit(entries, database, found[index], deletes and database.number < entries.shown_count)
        budget_keys -= count + 1
        entries.tag_sweep_whole += entries.tag_sweep_cursor == 0
        part = _part_to_sweep(entries)

    entries.tag_sweep_done = entries.tag_sweep_target
    entries.tag_sweep_target = 0
    entries.tag_sweep_due_ms = entries.now_ms + RESTS * (entries.now_ms - entries.tag_sweep_begun_ms)
    return False


cdef int _visit(Entries entries, Database *database, Entry *kept, bint deletes) except -1:
    cdef TagMetadata tag_meta
    cdef Key key
    if not tag_meta_read(entry_run(kept), &tag_meta):
        return 0
    if _renew(entries, &tag_meta, entries.tag_sweep_target):
        memcpy(entry_mutable_bytes(kept), &tag_meta, TAG_META_HEAD_BYTES)
    elif deletes:
        key = entries.locate(entry_key(kept))
        entries.find_key(database.number, &key)
    return 0
