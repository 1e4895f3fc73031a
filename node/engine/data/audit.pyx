"""A consistency check that recounts the whole keyspace and reports where the running counters are wrong.

The keyspace updates its counts, byte totals, overflow counts and lower bounds on expiries with every change. Normal operation
never verifies them. This module checks that:

- every word leads to an entry whose key hashes to that slot, segment, window and tag, and a search for
  the key finds that very word;
- entries, expiries and bytes add up per segment, table, group and database, and (when nothing cleared
  waits to be freed) to what the heap has given out;
- every large collection holds the bytes that it records, and every run is well-formed;
- no entry expires before the bounds that let active expiry skip it, and no hash field expires before the
  scheduled check of its hash;
- every bucket's overflow count matches the entries that probed past it, unless the count is saturated;
- each whole database counts its keys, and lists its neighbours;
- the tallies of the namespaces, the sums of the forecast, and the bytes and values on disk are those of the keys.

A segment with impossible counts is reported but not entered, because reading it would be unsafe.
"""

from collections import Counter

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp

from node.engine.memory.alloc cimport heap_block_bytes
from node.engine.memory.entry cimport (
    ENCODING_COLD,
    ENCODING_COMPRESSED,
    ENCODING_COMPRESSED_ITEM,
    ENCODING_COMPRESSED_OBJECT,
    ENCODING_INT,
    ENCODING_ITEM,
    ENCODING_LARGE,
    ENCODING_OBJECT,
    ENCODING_RAW,
    ENTRY_HAS_EXPIRY,
    ENTRY_SORTED,
    ENTRY_TAGGED,
    TYPE_HASH,
    TYPE_JSON,
    TYPE_LIST,
    TYPE_SET,
    TYPE_STREAM,
    TYPE_STRING,
    TYPE_ZSET,
    Entry,
    entry_bytes,
    entry_cold,
    entry_encoding,
    entry_expiry_ms,
    entry_key,
    entry_object,
    entry_run,
    entry_type,
    entry_value,
    is_compressed,
    is_module_type,
)
from node.engine.data.keyspace cimport GROUP_COUNT, GROUP_SLOTS, Database, Key, Keyspace
from node.engine.structures.whole_databases cimport WHOLE_DATABASES_MAX, named_database
from node.engine.structures.compressed cimport CompressedCounts, count_compressed
from node.engine.structures.database cimport Part, database_part
from node.engine.structures.large cimport object_held_bytes
from node.engine.memory.lines cimport heap_lines_bytes
from node.engine.structures.members cimport Members, members_count, members_find, members_held_bytes, members_walk
from node.engine.structures.object cimport Object
from node.engine.memory.run cimport RUN_INTEGER, Item, run_next, run_skip
from node.engine.structures.stream cimport Stream
from node.engine.structures.tier_space cimport TierSpace
from node.engine.memory.span cimport Span
from node.engine.memory.table cimport (
    BUCKET_WAYS,
    DEPTH_MAX,
    DIRECTORY,
    GATHER_MAX,
    Bucket,
    Segment,
    Table,
    entry_bits,
    hash_tag,
    table_find,
    table_segment,
    word_entry,
)
from node.engine.memory.value cimport value_held_bytes
from node.engine.structures.module_type cimport module_type

cdef enum:
    PROBLEMS_MAX = 50


cdef bint _is_known(int type, int encoding) noexcept:
    if encoding == ENCODING_COLD:
        return True
    if type == TYPE_STRING:
        return encoding in (ENCODING_RAW, ENCODING_INT, ENCODING_LARGE, ENCODING_ITEM, ENCODING_COMPRESSED, ENCODING_COMPRESSED_ITEM)
    if encoding in (ENCODING_COMPRESSED, ENCODING_COMPRESSED_OBJECT):
        return type in (TYPE_HASH, TYPE_JSON)
    if type == TYPE_STREAM:
        return encoding == ENCODING_OBJECT
    if is_module_type(type):
        return encoding == ENCODING_OBJECT or (encoding == ENCODING_RAW and module_type(type).save_run != NULL)
    return type in (TYPE_LIST, TYPE_SET, TYPE_ZSET, TYPE_HASH) and encoding in (ENCODING_RAW, ENCODING_OBJECT)


# Whether the run has elements, and all can be read. Those of an intset must also ascend, and have one size.
cdef bint _is_sound_run(const Entry *entry) noexcept:
    cdef Span run = entry_run(entry)
    cdef const uint8_t *at = run.at
    cdef const uint8_t *end = run.at + run.len_bytes
    cdef const uint8_t *following
    cdef int64_t previous = 0
    cdef Item item
    while at != end:
        following = run_next(at, end, &item)
        if following == NULL:
            return False

        if entry_type(entry) == TYPE_SET and entry.flags & ENTRY_SORTED:
            if item.kind != RUN_INTEGER or following - at != run_skip(run.at) - run.at:
                return False
            if at != run.at and item.integer <= previous:
                return False
            previous = item.integer
        at = following
    return run.len_bytes > 0


cdef class _Audit:
    cdef Keyspace keyspace
    cdef list problems
    cdef Database *database
    cdef uint32_t slot
    # Totals of the current table.
    cdef uint64_t table_bytes
    cdef int64_t table_expiries
    cdef object part_counts  # a Counter for the current database, by (Part.whole, what is counted)
    # The total that the heap should have allocated.
    cdef uint64_t heap_bytes
    cdef uint64_t cold_bytes
    cdef int64_t cold_count
    cdef CompressedCounts compressed

    cdef int report(self, str what) except -1:
        if len(self.problems) < PROBLEMS_MAX:
            self.problems.append(f"database {self.database.number}, slot {self.slot}: {what}")
        return 0

    cdef int check_database(self, Database *database) except -1:
        cdef int64_t count = 0
        cdef int64_t expiries = 0
        cdef int64_t group_entries, group_expiries
        cdef uint32_t group
        self.database = database
        self.part_counts = Counter()
        for group in range(GROUP_COUNT):
            group_entries = group_expiries = 0
            for self.slot in range(group * GROUP_SLOTS, (group + 1) * GROUP_SLOTS):
                self.table_expiries = 0
                if database.table[self.slot].root.count != 0 or database.table[self.slot].used_bytes != 0:
                    self.check_table(&database.table[self.slot])
                if self.table_expiries != database.slot_expiry_count[self.slot]:
                    self.report(f"it counts {database.slot_expiry_count[self.slot]} expiries, there are {self.table_expiries}")
                group_entries += database.table[self.slot].root.count
                group_expiries += self.table_expiries
            if group_expiries != database.group_expiry_count[group]:
                self.report(f"its group counts {database.group_expiry_count[group]} expiries, there are {group_expiries}")
            expiries += group_expiries
            if group_entries != database.group_count[group]:
                self.report(f"its group counts {database.group_count[group]} entries, its tables {group_entries}")
            count += group_entries

        cdef Part *part = &database.plain
        while part != NULL:
            self.check_part(part)
            part = part.next

        if count != database.count:
            self.report(f"the database counts {database.count} entries, its tables {count}")
        if expiries != database.expiry_count:
            self.report(f"the database counts {database.expiry_count} expiries, there are {expiries}")
        return 0

    cdef int check_part(self, Part *part) except -1:
        cdef int64_t idempotent = self.count_names(part.idempotent)
        cdef int64_t tagged = self.count_names(part.tag_metadata)
        cdef int64_t neighbours = self.count_names(part.neighbours)
        cdef int64_t lapsing = self.count_names(part.hashes_with_expiry)

        counts = self.part_counts
        if counts[part.whole, "idempotent"] < idempotent:
            self.report(f"{counts[part.whole, 'idempotent']} streams have idempotency data, and more are listed")
        if counts[part.whole, "lapsing"] != lapsing:
            self.report(f"{counts[part.whole, 'lapsing']} hashes have fields that expire, but {lapsing} are listed")
        if counts[part.whole, "tagged"] != tagged:
            self.report(f"{counts[part.whole, 'tagged']} entries are tagged, but the table of tag metadata has another count")
        if part.whole < 0:
            return 0

        found = (counts[part.whole, "keys"], counts[part.whole, "expiries"], counts[part.whole, "neighbours"])
        if found != (part.count, part.expiry_count, neighbours):
            self.report(
                f"whole database {part.whole} counts {part.count} keys, {part.expiry_count} expiries and {neighbours} neighbours;"
                f" there are {found}"
            )
        return 0

    cdef int64_t count_names(self, Members *names) noexcept:
        if names == NULL:
            return 0
        self.heap_bytes += members_held_bytes(&self.keyspace.store, names, sizeof(Members))
        return members_count(names)

    cdef inline bint lists(self, Members *names, Entry *entry) noexcept:
        return names != NULL and members_find(&self.keyspace.store, names, entry_key(entry)) != NULL

    cdef int count_in_part(self, Part *part, Entry *entry) except -1:
        if part.whole >= 0:
            self.part_counts[part.whole, "keys"] += 1
            self.part_counts[part.whole, "expiries"] += entry.flags & ENTRY_HAS_EXPIRY != 0
            return 0
        if 0 <= named_database(entry_key(entry)) < WHOLE_DATABASES_MAX:
            return self.report("a key of a whole database that has no part")

        part = self.database.slot_parts[self.slot]
        while part != NULL:
            if self.lists(part.neighbours, entry):
                self.part_counts[part.whole, "neighbours"] += 1
            elif not part.is_crowded:
                self.report(f"whole database {part.whole} does not list a neighbour")
            part = part.next_in_slot
        return 0

    cdef int check_table(self, Table *table) except -1:
        cdef Segment **places
        cdef Segment *segment
        cdef uint32_t place, width, index
        cdef int64_t count = 0
        cdef size_t directory_bytes
        self.table_bytes = 0
        self.table_expiries = 0
        if table.root.bucket_count != DIRECTORY:
            count = self.check_segment(table, &table.root)
        else:
            if not 1 <= table.root.depth <= DEPTH_MAX:
                return self.report(f"a directory of depth {table.root.depth}")
            places = <Segment **> table.root.line
            directory_bytes = sizeof(Segment *) << table.root.depth
            self.table_bytes += heap_block_bytes(places, directory_bytes)
            self.heap_bytes += heap_block_bytes(places, directory_bytes)
            place = 0
            while place < (<uint32_t> 1) << table.root.depth:
                segment = places[place]
                if segment.depth > table.root.depth:
                    return self.report(f"a segment of depth {segment.depth} under one of {table.root.depth}")
                width = (<uint32_t> 1) << (table.root.depth - segment.depth)
                for index in range(width):
                    if place % width != 0 or places[place + index] != segment:
                        return self.report(f"place {place} of the directory is torn")
                self.table_bytes += heap_block_bytes(segment, sizeof(Segment))
                self.heap_bytes += heap_block_bytes(segment, sizeof(Segment))
                count += self.check_segment(table, segment)
                place += width
        if count != table.root.count:
            self.report(f"the table counts {table.root.count} entries, its segments {count}")
        if self.table_bytes != table.used_bytes:
            self.report(f"the table says {table.used_bytes} bytes, what is in it takes {self.table_bytes}")
        return 0

    cdef int64_t check_segment(self, Table *table, Segment *segment) except -1:
        cdef uint32_t *passed
        cdef uint32_t index, home, at
        cdef int way
        cdef int64_t count = 0
        cdef uint64_t tag, line_bytes
        cdef Bucket *bucket
        if segment.bucket_count == 0:
            if segment.count > 1 or (segment.count == 0) != (segment.line == NULL):
                self.report(f"a segment without buckets and {segment.count} entries")
            elif segment.count == 1:
                self.check_word(table, segment, <uint64_t *> &segment.line, 0)
            return segment.count
        line_bytes = heap_lines_bytes(segment.line, segment.bucket_count)
        self.table_bytes += line_bytes
        self.heap_bytes += line_bytes
        passed = <uint32_t *> calloc(segment.bucket_count, sizeof(uint32_t))
        if passed == NULL:
            raise MemoryError("no memory to audit a segment")
        try:
            for index in range(segment.bucket_count):
                bucket = &segment.line[index]
                for way in range(BUCKET_WAYS):
                    tag = (bucket.control >> (8 * way)) & 0xFF
                    if tag == 0:
                        continue
                    count += 1
                    self.check_word(table, segment, &bucket.word[way], tag)
                    home = <uint32_t> (((bucket.word[way] >> 48) * segment.bucket_count) >> 16)
                    while home != index:
                        passed[home] += 1
                        home = home + 1 if home + 1 < segment.bucket_count else 0
            for at in range(segment.bucket_count):
                if segment.line[at].control >> 56 != 255 and segment.line[at].control >> 56 != passed[at]:
                    self.report(f"bucket {at} says {segment.line[at].control >> 56} went on, {passed[at]} did")
        finally:
            free(passed)
        if count != segment.count:
            self.report(f"a segment says {segment.count} entries, its buckets hold {count}")
        return count

    # `tag` is 0 for a segment without buckets, which stores no tags.
    cdef int check_word(self, Table *table, Segment *segment, uint64_t *word, uint64_t tag) except -1:
        cdef Entry *entry = word_entry(word[0])
        cdef Key key = self.keyspace.locate(entry_key(entry))
        cdef uint64_t block_bytes = heap_block_bytes(entry, entry_bytes(entry))
        cdef Part *part = database_part(self.database, key.name)
        cdef int64_t bound
        cdef Object *value
        self.count_in_part(part, entry)
        if entry_encoding(entry) == ENCODING_OBJECT:
            value = <Object *> entry_object(entry)
            if value.type != entry_type(entry):
                return self.report(f"an entry of type {entry_type(entry)} with a structure of type {value.type}")
            if object_held_bytes(&self.keyspace.store, value) != value.used_bytes:
                self.report(
                    f"a structure of type {value.type} says {value.used_bytes} bytes, "
                    f"it holds {object_held_bytes(&self.keyspace.store, value)}"
                )
            block_bytes += value.used_bytes
            if value.type == TYPE_HASH:
                self.check_fields(key.name, <Members *> value)
                self.part_counts[part.whole, "lapsing"] += (<Members *> value).expiry_count > 0
            self.part_counts[part.whole, "idempotent"] += value.type == TYPE_STREAM and (<Stream *> value).idempotency != NULL
        elif entry_encoding(entry) == ENCODING_LARGE:
            block_bytes += value_held_bytes(entry_value(entry))
            if not entry_value(entry).stored or entry_value(entry).len_bytes > entry_value(entry).room_bytes:
                self.report("a large string that no entry owns, or longer than its block")
        elif entry_encoding(entry) == ENCODING_COLD:
            self.cold_bytes += entry_cold(entry).record_bytes
            self.cold_count += 1
        elif is_compressed(entry):
            count_compressed(&self.compressed, entry, 1)
        self.table_bytes += block_bytes
        self.heap_bytes += block_bytes
        if key.slot != self.slot:
            self.report(f"an entry of slot {key.slot}")
        elif table_segment(table, key.hash) != segment or table_find(table, key.hash, key.name) != word:
            self.report("an entry that a search does not find where it is")
        if word[0] >> 48 != (key.hash << segment.depth) >> 48 or (tag != 0 and tag != hash_tag(key.hash)):
            self.report("an entry whose window or tag is not its hash's")
        if not _is_known(entry_type(entry), entry_encoding(entry)):
            self.report(f"an entry of type {entry_type(entry)}, encoding {entry_encoding(entry)}")
        elif entry_encoding(entry) == ENCODING_RAW and TYPE_LIST <= entry_type(entry) <= TYPE_HASH and not _is_sound_run(entry):
            self.report(f"an entry of type {entry_type(entry)} whose run is empty or damaged")
        if word[0] & 0xFFFFFFFFFFFFULL != entry_bits(entry):
            self.report("a word and its entry disagree about an expiry or a pointer")
        if entry.flags & ENTRY_TAGGED:
            self.part_counts[part.whole, "tagged"] += 1
            if not self.lists(part.tag_metadata, entry):
                self.report("an entry whose tag metadata is missing")
        if entry.flags & ENTRY_HAS_EXPIRY:
            self.table_expiries += 1
            bound = max(<int64_t> 1, entry_expiry_ms(entry))
            for kept in (
                segment.next_expiry_ms,
                table.root.next_expiry_ms,
                self.database.group_expiry_ms[self.slot // GROUP_SLOTS],
            ):
                if kept == 0 or kept > bound:
                    self.report(f"an entry expires at {bound}, before {kept}, when something is first to expire")
        return 0

    # Checks a large hash's field expiries against its counters, its bound and Part.hashes_with_expiry.
    cdef int check_fields(self, Span name, Members *members) except -1:
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t cursor = 0
        cdef uint32_t count, index
        cdef int64_t expiries = 0, first_ms = 0, bound
        cdef Members *hashes = database_part(self.database, name).hashes_with_expiry
        cdef Entry *noted = NULL
        while True:
            count = members_walk(members, &cursor, found)
            for index in range(count):
                if found[index].flags & ENTRY_HAS_EXPIRY:
                    expiries += 1
                    bound = max(<int64_t> 1, entry_expiry_ms(found[index]))
                    first_ms = bound if first_ms == 0 else min(first_ms, bound)
            if cursor == 0:
                break
        if expiries != members.expiry_count:
            self.report(f"a hash counts {members.expiry_count} fields with an expiry, there are {expiries}")
        if expiries == 0:
            return 0
        if members.table.root.next_expiry_ms == 0 or members.table.root.next_expiry_ms > first_ms:
            self.report(f"a field expires at {first_ms}, before {members.table.root.next_expiry_ms}, when the first is to")
        if hashes != NULL:
            noted = members_find(&self.keyspace.store, hashes, name)
        if noted == NULL or entry_expiry_ms(noted) > first_ms:
            self.report(f"a field expires at {first_ms}, and nobody will look at its hash then")
        return 0


def audit(Keyspace keyspace not None):
    cdef _Audit auditor = _Audit()
    cdef TierSpace *space = keyspace.reclaim.tier_space
    cdef int number
    auditor.keyspace = keyspace
    auditor.problems = []
    for number in range(2 * keyspace.database_count):
        if keyspace.databases[number] != NULL:
            auditor.check_database(keyspace.databases[number])
    auditor.heap_bytes += keyspace.store.values.loose_bytes + keyspace.store.values.condemned_bytes
    if keyspace.indexer is not None:
        auditor.heap_bytes += keyspace.indexer.used_bytes()
    if keyspace.reclaim.cleared == NULL and keyspace.reclaim.condemned == NULL and auditor.heap_bytes != keyspace.store.heap.used_bytes:
        auditor.problems.append(
            f"the heap has given out {keyspace.store.heap.used_bytes} bytes, tables, replies and arguments hold {auditor.heap_bytes}"
        )
    # The tier's file and the keyspace own the space. A further owner is a snapshot, or a copy that is being loaded.
    if space != NULL and space.owners == 2 and keyspace.reclaim.cleared == NULL:
        if (space.live_bytes, space.value_count) != (auditor.cold_bytes, auditor.cold_count):
            auditor.problems.append(
                f"the disk counts {space.value_count} values, {space.live_bytes} bytes; the keys {auditor.cold_count}, {auditor.cold_bytes}"
            )
    if keyspace.reclaim.cleared == NULL and memcmp(&auditor.compressed, &keyspace.reclaim.compressed, sizeof(CompressedCounts)) != 0:
        auditor.problems.append(f"the counts of the {auditor.compressed.value_count} compressed values are wrong")
    for part in (keyspace.namespaces, keyspace.forecast) if not auditor.problems else ():  # they rely on sound tables
        auditor.problems += [] if part is None else part.problems()
    return auditor.problems
