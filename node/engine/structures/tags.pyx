"""Tags: many keys can share a tag, and one command invalidates them all.

    SET page:7 ... TAGS 2 user:1 product:9         metadata of page:7   version 41, user:1, product:9
    INVALIDATE GONE product:9                      product:9            gone before 42

Invalidation does not visit the keys. A tag records the version at which it was invalidated, a key records the version at which it
was written, and each access to the key compares the two. So a million keys cost as much as one. Their memory is freed in the background
(data/tag_metadata.pyx).

Storage. Each part of a database has a table of tag metadata by key name, and a bit in the entry marks a key that has some. Other keys
pay nothing. A tag is stored as a 64-bit fingerprint. It is the same in every process and release, because metadata is saved and
replicated. If two tags collided, invalidating one would also invalidate the other's keys, which costs a cache only a few misses.

Invalidations. Only invalidated tags are recorded, in a table of GENERATION_TAGS. When that table is full, it replaces the former
table, whose contents are discarded. That waits until the sweep has given all live keys a later version (data/tag_metadata.pyx).
The other keys are below `floor` and count as deleted, so discarding an invalidation never revives a key.

Rejected: a set of key names per tag (invalidation would take time in proportion to the keys, and every write of a tagged key would
update each of its tags); the version in the entry (every access to any key would have to work out where its value begins).
"""

from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset

from node.engine.memory.entry cimport ENCODING_FIELD, TYPE_HASH, Entry, entry_run
from node.engine.memory.hashing cimport HashKey, hash_span
from node.engine.structures.database cimport Part, database_open_part, database_part
from node.engine.structures.members cimport Members, members_find, members_new, members_put, members_remove

cdef enum:
    FIRST_ROOM = 64


cdef uint64_t tag_of(Span name) noexcept nogil:
    cdef HashKey key
    cdef uint64_t found
    key.first = 0x7461677320706F69ULL  # part of the format of files and messages
    key.second = 0x6E7420746F206974ULL
    found = hash_span(&key, name)
    return found if found != 0 else 1


# --- what was invalidated ----------------------------------------------------------------------------------

cdef Invalidated *_place(const Generation *generation, uint64_t tag) noexcept nogil:
    cdef uint64_t at = tag & (generation.room - 1)
    while generation.place[at].tag != 0 and generation.place[at].tag != tag:
        at = (at + 1) & (generation.room - 1)
    return &generation.place[at]


cdef bint _grow(Generation *generation) noexcept nogil:
    cdef Generation wider
    cdef uint64_t at
    wider = generation[0]
    wider.room = FIRST_ROOM if generation.room == 0 else 2 * generation.room
    wider.place = <Invalidated *> calloc(wider.room, sizeof(Invalidated))
    if wider.place == NULL:
        return False
    for at in range(generation.room):
        if generation.place[at].tag != 0:
            _place(&wider, generation.place[at].tag)[0] = generation.place[at]
    free(generation.place)
    generation[0] = wider
    return True


cdef Invalidated tags_find(const Tags *tags, uint64_t tag) noexcept nogil:
    cdef Invalidated found
    cdef Invalidated *former
    memset(&found, 0, sizeof(Invalidated))
    if tags.present.room > 0:
        found = _place(&tags.present, tag)[0]
    if tags.former.room > 0:
        former = _place(&tags.former, tag)
        found.gone = max(found.gone, former.gone)
        found.stale = max(found.stale, former.stale)
    return found


cdef bint tags_invalidate(Tags *tags, uint64_t tag, uint64_t gone, uint64_t stale) noexcept nogil:
    cdef Generation *present = &tags.present
    cdef Invalidated *place
    if present.room == 0 and not _grow(present):
        return False
    place = _place(present, tag)
    if place.tag == 0:
        if present.count >= GENERATION_TAGS and tags.former.room == 0:
            tags.former = present[0]
            memset(present, 0, sizeof(Generation))
        if 2 * (present.count + 1) > present.room and not _grow(present):
            return False
        place = _place(present, tag)
        place.tag = tag
        present.count += 1
    place.gone = max(place.gone, gone)
    place.stale = max(place.stale, stale)
    present.last = max(present.last, max(gone, stale))
    tags.version = max(tags.version, present.last)
    return True


cdef void tags_discard_former(Tags *tags) noexcept nogil:
    tags.floor = max(tags.floor, tags.former.last)
    free(tags.former.place)
    memset(&tags.former, 0, sizeof(Generation))


cdef void tags_free(Tags *tags) noexcept nogil:
    free(tags.present.place)
    free(tags.former.place)
    memset(tags, 0, sizeof(Tags))


# --- tag metadata ------------------------------------------------------------------------------------------

cdef int tag_meta_state(const Tags *tags, const TagMetadata *tag_meta, int64_t now_ms) noexcept nogil:
    cdef int state = TAG_META_STALE if 0 <= tag_meta.fresh_until_ms < now_ms else TAG_META_FRESH
    cdef Invalidated found
    cdef int index
    if tag_meta.version >= tags.version or tag_meta.tag_count == 0:
        return state
    if tag_meta.version < tags.floor:
        return TAG_META_GONE
    for index in range(tag_meta.tag_count):
        found = tags_find(tags, tag_meta.tag[index])
        if found.gone > tag_meta.version:
            return TAG_META_GONE
        if found.stale > tag_meta.version:
            state = TAG_META_STALE
    return state


cdef bint tag_meta_read(Span text, TagMetadata *into) noexcept nogil:
    if text.len_bytes < TAG_META_HEAD_BYTES or text.len_bytes > TAG_META_BYTES_MAX or text.len_bytes % 8 != 0:
        return False
    memcpy(into, text.at, <size_t> text.len_bytes)
    into.tag_count = <int> (text.len_bytes - TAG_META_HEAD_BYTES) // 8
    return True


cdef bint tag_meta_find(Store *store, Database *database, Span name, TagMetadata *into) noexcept nogil:
    cdef Members *table = database_part(database, name).tag_metadata
    cdef Entry *found = NULL if table == NULL else members_find(store, table, name)
    return found != NULL and tag_meta_read(entry_run(found), into)


cdef int tag_meta_put(Store *store, Database *database, Span name, const TagMetadata *tag_meta) except -1:
    cdef Part *part = database_open_part(store, database, name)
    if part.tag_metadata == NULL:
        part.tag_metadata = members_new(store, TYPE_HASH, sizeof(Members))
        if part.tag_metadata == NULL:
            raise MemoryError("no memory for the tag metadata of keys")
    if members_put(store, part.tag_metadata, name, ENCODING_FIELD, tag_meta_bytes(tag_meta), 0, -1) == NULL:
        raise MemoryError(f"no memory for the tag metadata of a key of {name.len_bytes} bytes")
    return 0


cdef void tag_meta_remove(Store *store, Database *database, Span name) noexcept nogil:
    cdef Members *table = database_part(database, name).tag_metadata
    if table != NULL:
        members_remove(store, table, name)
