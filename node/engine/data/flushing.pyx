"""Flushes one of the databases that share a node database: a whole one, or the spread database 0 around them.

A FlushScope names the keys (database_layout.py). Their tables move to a new database, which is freed in the background like any
flushed one (structures/reclaim.pyx). Only the neighbours of whole databases (structures/database.pyx) are handled one by one:

    a whole database     its slot's table moves. The neighbours stay, in a new table
    the spread one       the tables of all other slots move. The neighbours are deleted

A few keys are simply deleted, which is as quick. So are the keys of a slot that two whole databases share, or that has
too many neighbours.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from node.engine.data.entries cimport GONE_DELETED, EntryObserver, Key
from node.engine.data.keyspace cimport Keyspace
from node.engine.data.scope_counts cimport ScopeCounts, counts_of
from node.engine.structures.whole_databases cimport NO_DATABASE, named_database
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly, require_open
from node.engine.memory.entry cimport ENTRY_HAS_EXPIRY, Entry, entry_expiry_ms, entry_key
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.memory.table cimport (
    GATHER_MAX,
    Table,
    table_dismantle,
    table_find,
    table_gather,
    table_insert,
    table_note_expiry,
    table_random,
    table_take_out,
    word_entry,
)
from node.engine.structures.database cimport (
    GROUP_COUNT,
    GROUP_SLOTS,
    Database,
    Part,
    database_add_part,
    database_first_part,
    database_forget_table,
    database_move_slot,
    database_new,
    database_plain_count,
    database_put_table,
    database_whole_part,
)
from node.engine.structures.members cimport members_random, members_walk
from node.engine.structures.reclaim cimport reclaim_database

FEW_KEYS = 2048  # deleting so many takes about half a millisecond

cdef enum:
    NAMES_TOGETHER = 1000


# --- the keys of a scope -------------------------------------------------------------------------------------

# The slots that have keys outside of the scope, in whole databases.
cdef set _spared_slots(Database *database, object scope):
    cdef Part *part = database.plain.next
    cdef set slots = set()
    while part != NULL:
        if part.count > 0 and not scope.covers(part.whole):
            slots.add(part.slot)
        part = part.next
    return slots


# The slots that have keys of the scope, in ascending order.
cdef list _slots_of(Database *database, ScopeCounts counts):
    cdef list slots = []
    cdef uint32_t slot = counts.next_slot(database, 0)
    while slot < SLOT_COUNT:
        slots.append(slot)
        slot = counts.next_slot(database, slot + 1)
    return slots


# Adds the scope's names among the next entries of a slot, or of a part's neighbours. The position starts and ends at 0.
cdef int _gather(Database *database, uint32_t slot, Part *lister, object scope, uint64_t *position, list names) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t count, index, following = 0
    cdef Span name
    if lister != NULL:
        count = members_walk(lister.neighbours, position, found)
        names += [span_bytes(entry_key(found[index])) for index in range(count)]
        return 0

    cdef frozenset wholes = scope.wholes
    cdef bint spares = scope.spares
    count = table_gather(&database.table[slot], <uint32_t> position[0], words, GATHER_MAX, &following)
    position[0] = following
    for index in range(min(count, <uint32_t> GATHER_MAX)):
        name = entry_key(word_entry(words[index]))
        if (named_database(name) in wholes) != spares:
            names.append(span_bytes(name))
    return 0


def _names_in_slot(Keyspace keyspace, int number, uint32_t slot, scope):
    cdef Database *database = keyspace.databases[number]
    cdef ScopeCounts counts = counts_of(scope)
    cdef Part *lister = counts.lister(database, slot)
    cdef uint64_t position = 0
    cdef list names = []
    cdef bint is_done = counts.in_slot(database, slot) == 0
    while not is_done:
        _gather(database, slot, lister, scope, &position, names)
        checkpoint_quietly(8 * LOOKUP_WORK)
        is_done = position == 0
        if names and (is_done or len(names) >= NAMES_TOGETHER):
            yield names
            names = []


def names_of(Keyspace keyspace not None, int number, scope):
    """Yields the stored names of a FlushScope's keys, in lists of about 1,000 that keep to one slot.

    Use it within one command, which may only delete keys meanwhile. A name may then come twice.
    """
    keyspace.check_database(number)
    for slot in _slots_of(keyspace.databases[number], counts_of(scope)):
        yield from _names_in_slot(keyspace, number, slot, scope)


def count_of(Keyspace keyspace not None, int number, scope):
    """The number of keys in a FlushScope. Expired keys count until they are deleted."""
    keyspace.check_database(number)
    return counts_of(scope).in_database(keyspace.databases[number])


def random_name(Keyspace keyspace not None, int number, scope):
    """The stored name of a random key in a FlushScope, which may have expired; None if it has no key."""
    cdef int64_t count = count_of(keyspace, number, scope)
    if count == 0:
        return None

    cdef Database *database = keyspace.databases[number]
    cdef ScopeCounts counts = counts_of(scope)
    cdef uint32_t slot = _slot_of_rank(database, counts, <int64_t> (keyspace.random() % <uint64_t> count))
    if counts.in_slot(database, slot) == database.table[slot].root.count:
        return span_bytes(entry_key(word_entry(table_random(&database.table[slot], keyspace.random()))))

    cdef Part *lister = counts.lister(database, slot)
    if lister != NULL:
        return span_bytes(entry_key(members_random(lister.neighbours, keyspace.random())))

    cdef uint64_t position = keyspace.random() >> 32
    cdef list names = []
    while not names:  # at the end of the table, the position returns to 0
        _gather(database, slot, NULL, scope, &position, names)
        checkpoint_quietly(8 * LOOKUP_WORK)
    return names[keyspace.random() % <uint64_t> len(names)]


# The slot of the scope's key that has `rank` others before it.
cdef uint32_t _slot_of_rank(Database *database, ScopeCounts scope, int64_t rank) noexcept:
    cdef int64_t counts[GROUP_COUNT]
    cdef uint32_t group, slot
    scope.in_groups(database, counts)

    group = 0
    while rank >= counts[group]:
        rank -= counts[group]
        group += 1

    slot = group * GROUP_SLOTS
    while True:
        rank -= scope.in_slot(database, slot)
        if rank < 0:
            return slot
        slot += 1


# --- flushing ------------------------------------------------------------------------------------------------

def needs_walk(Keyspace keyspace not None, int number, scope):
    """Whether `flush` would have to walk a large slot, in which the scope's keys are mixed with others."""
    keyspace.check_database(number)
    cdef Database *database = keyspace.databases[number]
    cdef Part *part = database_first_part(database)
    while part != NULL:
        if part.count > 0 and (scope.spares or scope.covers(part.whole)) and not _is_separable(database, part):
            return True
        part = part.next
    return False


# Whether a whole database lists all other keys of its slot. The plain part has no slot, and is never in the way.
cdef bint _is_separable(Database *database, Part *part) noexcept:
    if part == &database.plain:
        return True
    return not part.is_crowded and part.count + database_plain_count(database, part.slot) == database.table[part.slot].root.count


def flush(Keyspace keyspace not None, int number, scope):
    """Deletes the keys of a FlushScope from a node database. It tells no client, replica or AOF."""
    require_open()
    if keyspace.compressor is not None and number < keyspace.shown_count:
        for whole in (NO_DATABASE,) if scope.spares else scope.wholes:
            keyspace.compressor.database_changes(number, whole)

    if count_of(keyspace, number, scope) <= FEW_KEYS or not _detach(keyspace, number, scope):
        _delete(keyspace, number, names_of(keyspace, number, scope))


cdef int _delete(Keyspace keyspace, int number, object lists) except -1:
    cdef Database *database = keyspace.databases[number]
    cdef uint64_t *word
    cdef bytes name
    cdef Key key
    for names in lists:
        for name in names:
            key = keyspace.locate(span_of(<const char *> name, len(name)))
            word = table_find(&database.table[key.slot], key.hash, key.name)
            if word != NULL:
                keyspace.drop(database, &key, word, GONE_DELETED)
        checkpoint_quietly(LOOKUP_WORK * len(names))
    return 0


# Hands the scope's keys over for freeing. 0: that is not possible, and nothing has changed.
cdef bint _detach(Keyspace keyspace, int number, object scope) except -1:
    cdef Database *database = keyspace.databases[number]
    cdef Database *flushed = database_new(-1)
    cdef EntryObserver observer
    if flushed == NULL:
        return False

    cdef Part *part = NULL if scope.spares or len(scope.wholes) != 1 else database_whole_part(database, min(scope.wholes))
    try:
        if scope.spares:
            _move_around_wholes(keyspace, database, flushed, scope)
        elif part == NULL or not _move_whole(keyspace, database, flushed, part):
            return False

        for observer in keyspace.observers:
            observer.keys_flushed(database, flushed, scope)
    finally:
        keyspace.changes += flushed.count  # the `save` rules count keys
        reclaim_database(&keyspace.reclaim, flushed)

    if keyspace.indexer is not None:
        keyspace.indexer.keys_flushed(number, scope)
    if keyspace.namespaces is not None and number < keyspace.shown_count:
        (<object> keyspace.namespaces).keys_flushed(number, scope)
    if keyspace.forecast is not None and number < keyspace.shown_count:
        if part == NULL:
            keyspace.forecast.database_changes(number)
        else:
            keyspace.forecast.slot_shifted(number, number, part.slot)
    return True


cdef void _move_names(Part *source, Part *target) noexcept:
    target.hashes_with_expiry = source.hashes_with_expiry
    target.idempotent = source.idempotent
    target.tag_metadata = source.tag_metadata
    source.hashes_with_expiry = source.idempotent = source.tag_metadata = NULL


cdef int _move_around_wholes(Keyspace keyspace, Database *database, Database *flushed, object scope) except -1:
    cdef set spared_slots = _spared_slots(database, scope)
    cdef uint32_t slot
    for slot in spared_slots:
        _delete(keyspace, database.number, _names_in_slot(keyspace, database.number, slot, scope))

    for slot in range(SLOT_COUNT):
        if database.table[slot].root.count > 0 and (database.slot_parts[slot] == NULL or slot not in spared_slots):
            database_move_slot(database, flushed, slot)
    _move_names(&database.plain, &flushed.plain)
    return 0


cdef bint _move_whole(Keyspace keyspace, Database *database, Database *flushed, Part *part) noexcept:
    cdef uint32_t slot = part.slot
    cdef Table kept
    if not _is_separable(database, part):
        return False

    cdef Part *flushed_part = <Part *> calloc(1, sizeof(Part))
    if flushed_part == NULL or not _take_neighbours(keyspace, &database.table[slot], part, &kept):
        free(flushed_part)
        return False

    cdef int64_t kept_expiry_count = database.slot_expiry_count[slot] - part.expiry_count
    database_put_table(flushed, slot, &database.table[slot], part.expiry_count)
    database.count -= kept.root.count
    database.group_count[slot // GROUP_SLOTS] -= kept.root.count
    database_forget_table(database, slot)
    database_put_table(database, slot, &kept, kept_expiry_count)

    flushed_part.whole = part.whole
    flushed_part.slot = slot
    _move_names(part, flushed_part)
    database_add_part(flushed, flushed_part)
    part.count = part.expiry_count = 0
    return True


# Moves a part's neighbours from its slot's table into a new one. 0: no memory, and nothing has changed.
cdef bint _take_neighbours(Keyspace keyspace, Table *table, Part *part, Table *kept) noexcept:
    memset(kept, 0, sizeof(Table))
    if not _visit_neighbours(keyspace, table, part, kept, _add_to_kept):
        table_dismantle(&keyspace.store, kept)
        return False
    return _visit_neighbours(keyspace, table, part, kept, _take_out)


ctypedef bint (*neighbour_fn)(Keyspace keyspace, Table *table, Table *kept, Key *key, uint64_t *word) noexcept


cdef bint _visit_neighbours(Keyspace keyspace, Table *table, Part *part, Table *kept, neighbour_fn visit) noexcept:
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t cursor = 0
    cdef uint32_t index
    cdef Key key
    while part.neighbours != NULL:
        for index in range(members_walk(part.neighbours, &cursor, found)):
            key = keyspace.locate(entry_key(found[index]))
            if not visit(keyspace, table, kept, &key, table_find(table, key.hash, key.name)):
                return False
        if cursor == 0:
            break
    return True


cdef bint _add_to_kept(Keyspace keyspace, Table *table, Table *kept, Key *key, uint64_t *word) noexcept:
    cdef Entry *entry = word_entry(word[0])
    if table_insert(&keyspace.store, kept, key.hash, entry) == NULL:
        return False
    if entry.flags & ENTRY_HAS_EXPIRY:
        table_note_expiry(kept, key.hash, max(entry_expiry_ms(entry), <int64_t> 1))
    return True


cdef bint _take_out(Keyspace keyspace, Table *table, Table *kept, Key *key, uint64_t *word) noexcept:
    cdef uint64_t held_bytes = keyspace.entry_held_bytes(word_entry(word[0]))
    table.used_bytes -= held_bytes
    kept.used_bytes += held_bytes
    table_take_out(&keyspace.store, table, key.hash, word)
    return True
