"""Leases against cache stampedes: only the first client that asks recomputes a stale or missing value.

    GETEX report LEASE 10000        value, "stale", token      the first client
    GETEX report LEASE 10000        value, "stale", nothing    other clients, until the value is stored or the lease expires
    SET report ... LEASE token      stores the value, unless the lease was lost

A lease is lost when it expires, or when any client changes or deletes the key, because the holder's data may then be outdated.
A deletion or a flush counts even if the key is missing, as it usually is during a lease.
The stored value counts as written when the lease was granted, so a tag invalidated since then also invalidates the value.

Leases exist only in the primary's memory. A failover costs at most one more recomputation. So does a lease that makes way for
newer ones, when together they take too much memory.
"""

from collections import OrderedDict

from libc.stdint cimport INT64_MAX

from node.engine.memory.span cimport span_is

cdef enum:
    SWEPT_PER_CALL = 2  # how many of the oldest leases are checked for each new one
    LEASE_BYTES = 900  # with its watch, and without its key
    LIMIT_PARTS = 16  # all leases may take this part of the limit for keys
    HELD_BYTES_MIN = 4 << 20
    HELD_BYTES_MAX = 256 << 20


cdef class Lease:
    pass


cdef class Leases:
    def __cinit__(self, Engine engine not None):
        self.engine = engine
        self.held = OrderedDict()  # a dict finds its first item slowly after many were removed

    def __len__(self):
        return len(self.held)

    cdef bytes take(self, int database, bytes key, int64_t life_ms):
        cdef tuple place = (database, key)
        cdef Lease lease = self.held.get(place)
        if lease is not None:
            if not lease.watch.broken and self.engine.monotonic_ms < lease.until_ms:
                return None
            self.end(database, key)
        self._tidy()
        lease = Lease()
        lease.token = b"%016x" % self.engine.keyspace.random()
        lease.until_ms = self.engine.monotonic_ms + min(life_ms, INT64_MAX - self.engine.monotonic_ms)
        lease.version = self.engine.keyspace.tags.version
        lease.watch = Watch(self.engine)
        lease.watch.add(database, key)
        self.held[place] = lease
        self.held_bytes += LEASE_BYTES + len(key)
        self.engine.keyspace.on_nothing_removed = self._end_on_missing
        return lease.token

    cdef Lease give_back(self, int database, bytes key, bytes token):
        cdef Lease lease = self.held.get((database, key))
        cdef bint lost
        if lease is None or lease.token != token:
            return None
        lost = lease.watch.broken or self.engine.monotonic_ms >= lease.until_ms
        self.end(database, key)
        return None if lost else lease

    cdef int end(self, int database, bytes key) except -1:
        cdef Lease lease = self.held.pop((database, key), None)
        if lease is not None:
            lease.watch.forget()
            self.held_bytes -= LEASE_BYTES + len(key)
            if not self.held:
                self.engine.keyspace.on_nothing_removed = None
        return 0

    def _end_on_missing(self, int database, bytes key):
        self.end(database, key)

    def end_all(self, int database, is_flushed=None):
        """Ends the leases of a database (-1: all), or only those whose key `is_flushed` returns True for."""
        cdef Lease lease
        for (number, key), lease in self.held.items():
            if (database < 0 or number == database) and (is_flushed is None or is_flushed(key)):
                lease.watch.broken = True  # `_tidy` drops it

    cdef int _tidy(self) except -1:
        """Drops a few of the oldest leases if they have ended, so that abandoned leases do not use up memory."""
        cdef Lease lease
        cdef int _swept
        cdef int64_t share_bytes = self.engine.evictor.limit_bytes // LIMIT_PARTS or HELD_BYTES_MAX
        while self.held_bytes > min(max(share_bytes, <int64_t> HELD_BYTES_MIN), <int64_t> HELD_BYTES_MAX):
            place = next(iter(self.held))
            self.end(place[0], place[1])
        for _swept in range(min(SWEPT_PER_CALL, len(self.held))):
            place = next(iter(self.held))
            lease = self.held[place]
            if lease.watch.broken or self.engine.monotonic_ms >= lease.until_ms:
                self.end(place[0], place[1])
            else:  # still valid: move it to the end, to be checked after the others
                self.held.move_to_end(place)
        return 0


cdef Leases leases_of(Engine engine):
    if engine.leases is None:
        engine.leases = Leases(engine)
    return engine.leases


cdef Command with_lease(Engine engine, Command command, const Span *argv, int argc):
    if argc == 4 and command.name == "get" and (span_is(argv[2], "LEASE") or span_is(argv[2], "RELEASE")):
        return engine.registry.get("getex")
    return None
