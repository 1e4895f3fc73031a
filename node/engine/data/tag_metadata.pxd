# Sets, replicates and sweeps the tag metadata of keys. structures/tags.pyx describes the format.
from libc.stdint cimport int64_t, uint64_t

from node.engine.data.entries cimport Entries, Key
from node.engine.memory.entry cimport Entry
from node.engine.memory.span cimport Span
from node.engine.structures.database cimport Database
from node.engine.structures.tags cimport TagMetadata


# Returns an entry's encoded tag metadata, or None if it has none.
cdef bytes tag_meta_text(Entries entries, Database *database, Entry *entry)
# Replaces the tag metadata of an existing key. Metadata with no tags and no freshness limit is removed.
cdef int set_tag_meta(Entries entries, int database, Key *key, const TagMetadata *tag_meta) except -1
# Raises our tag version to that of metadata from another node, so that later invalidations here apply to the key.
cdef void admit_version(Entries entries, TagMetadata *tag_meta) noexcept
# Call it for metadata that enters a database, because the sweep may have passed its place.
cdef void renew_as_swept(Entries entries, TagMetadata *tag_meta) noexcept
cdef int attach_tag_meta(Entries entries, int database, Key *key, bytes text) except -1
# Returns TAG_META_FRESH or TAG_META_STALE for an entry that `find` has returned.
cdef int state_of(Entries entries, int database, Entry *entry) noexcept
# Encodes a message for replicas and the AOF as a command argument, which servers that do not know it ignore.
cdef bytes as_word(const char *what, Span text)
cdef bint is_word(Span word, const char *what, Span *text) noexcept
cdef int take_invalidated(Entries entries, Span text) except -1
