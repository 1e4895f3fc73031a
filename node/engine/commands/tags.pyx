"""TAG, and the tag helpers for SET. structures/tags.pyx explains tags; INVALIDATE is in node/commands/tags.py."""

from node.engine.data.tag_metadata cimport as_word, set_tag_meta, state_of
from node.engine.data.keyspace cimport Key
from node.engine.memory.entry cimport ENTRY_TAGGED, Entry, entry_key
from node.engine.memory.span cimport span_of
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.structures.tags cimport TAG_META_STALE, TAGS_MAX, TagMetadata, tag_meta_bytes, tag_meta_find, tag_of

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE


cdef bint read_tags(Session s, int index, int count, TagMetadata *into) except -1:
    cdef int which
    if count > TAGS_MAX:
        s.reply_error_bytes(b"ERR a key has at most %d tags" % TAGS_MAX)
        return False
    for which in range(count):
        into.tag[which] = tag_of(s.argv[index + which])
    into.tag_count = count
    return True


cdef int write_tag_meta(Session s, Key *key, const TagMetadata *tag_meta) except -1:
    try:
        set_tag_meta(s.keyspace, s.database, key, tag_meta)
    except MemoryError:  # without its tags, the new value would outlive their invalidation
        s.keyspace.remove(s.database, key)
        raise
    return _effect_tag_meta(s, key, tag_meta)


cdef int _effect_tag_meta(Session s, Key *key, const TagMetadata *tag_meta) except -1:
    cdef bytes word = as_word("label", tag_meta_bytes(tag_meta))
    s.effect(3)
    s.effect_arg_word("TOUCH")
    s.effect_arg(key.name)
    return s.effect_arg(span_of(PyBytes_AS_STRING(word), PyBytes_GET_SIZE(word)))


cdef int _tag(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find_key(s.database, &key)
    cdef TagMetadata tag_meta
    if entry == NULL:
        return s.reply_int64(0)
    tag_meta.fresh_until_ms = -1
    if entry.flags & ENTRY_TAGGED:
        tag_meta_find(&s.keyspace.store, s.keyspace.databases[s.database], entry_key(entry), &tag_meta)
        if state_of(s.keyspace, s.database, entry) == TAG_META_STALE:  # a stale value stays stale under its new tags
            tag_meta.fresh_until_ms = 0
    if not read_tags(s, 2, s.argc - 2, &tag_meta):
        return 0
    tag_meta.version = s.keyspace.tags.version
    set_tag_meta(s.keyspace, s.database, &key, &tag_meta)
    _effect_tag_meta(s, &key, &tag_meta)
    s.changed_unwatched(1)
    return s.reply_int64(1)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"tag", <void *> _tag)
