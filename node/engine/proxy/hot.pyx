"""A router's cache of replies for hot keys, kept for some milliseconds (router-hot-key-ms).

One very popular key overloads one node, and more shards do not help. So when a key is read HOT times within the cache time, the
router forwards one request and answers the others itself.

A client may see a value that is stale by up to the cache time, if it was changed through another route. A client always sees its
own writes. Each write through this router drops the cached replies of its slot, and prevents caching of replies that were
requested before it. Another client's read may pass a write that waits, so the cache does not answer the writer until its reply.

The cache is direct-mapped with PLACES entries. If two hot keys collide, only one is served from it. Replies are cached separately
for each user and protocol, because users may have different permissions.

Alternatively, reads are spread round robin over the shard's primary and replicas (hot-key-replica-ms). Replicas serve the keys
that their primary has announced as hot, with data no older than that time (requests/hot_keys.pyx). So for that long after a write
through this router, only the primary is used, and clients see their own writes.
"""

from node.engine.memory.buf cimport buf_append_span, buf_free
from node.engine.memory.hashing cimport HashKey, hash_span
from node.engine.memory.span cimport span_of

cdef enum:
    HOT = 16
    ANSWER_BYTES_MAX = 65536
    WANTED = 64  # reads per WINDOW_MS that make a key hot, as on a primary (node/cluster/hot_keys.py)
    WINDOW_MS = 100
    WRITE_MS = 1000  # the time after which a forwarded write is assumed to be executed
    REFUSED_MS = 100  # the time after a refusal until replicas are tried again


# Counts a read, and returns whether its key is hot. The first key that is read after a window takes over the place.
cdef inline bint _count_read(Hot hot, HotKey *key, uint64_t hash, int slot, int64_t now_ms, int64_t window_ms, uint32_t wanted) noexcept:
    if now_ms - key.since_ms >= window_ms or now_ms < key.since_ms:
        key.was_hot = key.hash == hash and key.read_count >= wanted and now_ms - key.since_ms < 2 * window_ms
        key.read_count = 0
        key.since_ms = now_ms
        if key.hash != hash:
            if key.until_ms != 0:
                hot.kept -= 1
            key.until_ms = key.alone_until_ms = 0
            key.writes = 0
            key.hash = hash
            key.slot = slot
    if key.hash != hash:
        return False
    key.read_count += 1
    return key.read_count >= wanted or key.was_hot


cdef class Hot:
    def __dealloc__(self):
        cdef int place
        for place in range(PLACES):
            buf_free(&self.key[place].answer)

    cdef uint64_t _hash(self, const void *readers, Span name) noexcept:
        cdef HashKey secret
        secret.first = <uint64_t> readers
        secret.second = <uint64_t> <void *> self  # addresses serve as the secret, so clients cannot choose colliding names
        return hash_span(&secret, name) | 1

    cdef bint lookup(self, const void *readers, Span name, int slot, int64_t now_ms, Span *answer, uint64_t *hash) noexcept:
        cdef uint64_t found = self._hash(readers, name)
        cdef HotKey *key = &self.key[(found >> 8) % PLACES]
        hash[0] = 0
        if key.hash == found and now_ms < key.until_ms:
            answer[0] = span_of(key.answer.data, key.answer.used_bytes)
            key.read_count += 1
            return True
        if _count_read(self, key, found, slot, now_ms, self.keep_ms, HOT):
            hash[0] = found
        return False

    cdef uint32_t turn(self, const void *readers, Span name, int slot, int64_t now_ms, uint64_t *hash) noexcept:
        cdef uint64_t found = self._hash(readers, name)
        cdef HotKey *key = &self.key[(found >> 8) % PLACES]
        if not _count_read(self, key, found, slot, now_ms, WINDOW_MS, WANTED):
            return 0
        if key.writes != self.writes_to(slot):
            key.writes = self.writes_to(slot)
            key.alone_until_ms = max(key.alone_until_ms, now_ms + WRITE_MS + self.replica_ms)
        if now_ms < key.alone_until_ms:
            return 0
        hash[0] = found
        return key.read_count

    cdef void refused(self, uint64_t hash, int64_t now_ms) noexcept:
        cdef HotKey *key = &self.key[(hash >> 8) % PLACES]
        if key.hash == hash:
            key.alone_until_ms = max(key.alone_until_ms, now_ms + REFUSED_MS)

    cdef uint32_t writes_to(self, int slot) noexcept:
        return self.writes[slot] + self.writes_anywhere

    cdef int fill(self, uint64_t hash, uint32_t writes, Span answer, int64_t now_ms) except -1:
        cdef HotKey *key = &self.key[(hash >> 8) % PLACES]
        if key.hash != hash or writes != self.writes_to(key.slot) or now_ms < key.until_ms:
            return 0
        if answer.len_bytes > ANSWER_BYTES_MAX or answer.at[0] == 45 or self.keep_ms == 0:  # an error begins with a minus
            return 0
        if key.until_ms == 0:
            self.kept += 1
        key.answer.used_bytes = 0
        buf_append_span(&key.answer, answer)
        key.until_ms = now_ms + self.keep_ms
        return 0

    def forget(self):
        """Drops all cached replies, because any key may have changed."""
        self.wrote(-1)

    cdef void wrote(self, int slot) noexcept:
        cdef int place
        if slot < 0:
            self.writes_anywhere += 1
        else:
            self.writes[slot] += 1
        if self.kept == 0:
            return
        for place in range(PLACES):
            if self.key[place].until_ms != 0 and (slot < 0 or self.key[place].slot == slot):
                self.key[place].until_ms = 0
                self.kept -= 1
