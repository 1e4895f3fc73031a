"""Counts and finds the keys of a FlushScope by the counters of a node database, without reading a key.

A whole database has a counter of its own. The spread database around the whole ones is what remains of each other counter.
"""

from functools import lru_cache

from cpython.bytes cimport PyBytes_AS_STRING

from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.structures.database cimport GROUP_COUNT, GROUP_SLOTS, database_plain_count, database_whole_part
from node.engine.structures.whole_databases cimport NO_DATABASE, WHOLE_DATABASES_MAX

SCOPES_KEPT = 16


@lru_cache(maxsize=SCOPES_KEPT)
def _bytes_of(frozenset wholes):
    is_named = bytearray(WHOLE_DATABASES_MAX)
    for number in wholes:
        if 0 <= number < WHOLE_DATABASES_MAX:
            is_named[number] = 1
    return bytes(is_named)


cdef ScopeCounts counts_of(object scope):
    cdef ScopeCounts counts = ScopeCounts()
    counts.spares = scope.spares
    counts._only = min(scope.wholes) if not scope.spares and len(scope.wholes) == 1 else NO_DATABASE
    if counts._only == NO_DATABASE:
        counts._is_named = _bytes_of(scope.wholes)
    return counts


# What this whole database's keys add to the scope. Around the wholes, they take away.
cdef inline int64_t _share(ScopeCounts counts, const Part *part) noexcept:
    if counts._only != NO_DATABASE:
        return part.count if part.whole == counts._only else 0
    if not PyBytes_AS_STRING(counts._is_named)[part.whole]:
        return 0
    return -part.count if counts.spares else part.count


cdef inline Part *_first_part(ScopeCounts counts, Database *database) noexcept:
    return database.plain.next if counts._only == NO_DATABASE else database_whole_part(database, counts._only)


cdef inline Part *_next_part(ScopeCounts counts, Part *part) noexcept:
    return part.next if counts._only == NO_DATABASE else NULL


cdef class ScopeCounts:
    cdef int64_t in_database(self, Database *database) noexcept:
        if database == NULL:
            return 0

        cdef int64_t count = database.count if self.spares else 0
        cdef Part *part = _first_part(self, database)
        while part != NULL:
            count += _share(self, part)
            part = _next_part(self, part)
        return count

    cdef int64_t in_slot(self, Database *database, uint32_t slot) noexcept:
        cdef int64_t count = database.table[slot].root.count if self.spares else 0
        cdef Part *part = database.slot_parts[slot]
        while part != NULL:
            count += _share(self, part)
            part = part.next_in_slot
        return count

    cdef void in_groups(self, Database *database, int64_t *counts) noexcept:
        cdef Part *part = _first_part(self, database)
        cdef uint32_t group
        for group in range(GROUP_COUNT):
            counts[group] = database.group_count[group] if self.spares else 0
        while part != NULL:
            counts[part.slot // GROUP_SLOTS] += _share(self, part)
            part = _next_part(self, part)

    cdef uint32_t next_slot(self, Database *database, uint32_t slot) noexcept:
        cdef int64_t counts[GROUP_COUNT]
        if database == NULL:
            return SLOT_COUNT

        # In a database with many keys, the search ends in this group, and needs no look at every part.
        while slot % GROUP_SLOTS != 0:
            if self.in_slot(database, slot) > 0:
                return slot
            slot += 1

        self.in_groups(database, counts)
        while slot < SLOT_COUNT and counts[slot // GROUP_SLOTS] == 0:
            slot += GROUP_SLOTS
        while slot < SLOT_COUNT and self.in_slot(database, slot) == 0:
            slot += 1
        return slot

    cdef Part *lister(self, Database *database, uint32_t slot) noexcept:
        cdef Part *part = database.slot_parts[slot]
        if not self.spares or self.in_slot(database, slot) != database_plain_count(database, slot):
            return NULL
        while part != NULL and (part.is_crowded or part.neighbours == NULL):
            part = part.next_in_slot
        return part
