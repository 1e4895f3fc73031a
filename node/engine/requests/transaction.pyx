"""MULTI, EXEC and WATCH.

Source: https://redis.io/docs/latest/develop/interact/transactions/
"""

from libc.stdint cimport int64_t, uint32_t

from node.engine.data.hashes cimport hash_count, hash_members
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.checkpoints cimport checkpoint_quietly, progress
from node.engine.memory.entry cimport ENCODING_OBJECT, TYPE_HASH, Entry, entry_encoding, entry_type
from node.engine.memory.resident cimport forget_written, tidy_if_crowded
from node.engine.requests.call cimport EFFECTS_OPEN, EFFECTS_PENDING, EFFECTS_SINGLE, Call
from node.engine.requests.engine cimport Engine
from node.engine.requests.queued cimport UNPACKED_COUNT, packed_if_small, words_of
from node.engine.requests.registry cimport (
    FLAG_DENYOOM,
    FLAG_LOADING,
    FLAG_MAY_REPLICATE,
    FLAG_NOT_QUEUED,
    FLAG_STALE,
    FLAG_WRITE,
    Command,
)
from node.engine.memory.span cimport Span, span_of, span_to_int64
from node.engine.structures.members cimport Members, members_count

from node.engine.memory.resident import may_store
from node.engine.requests.reply import CommandError

cdef enum:
    COMMAND_WORK = 16384  # more than most commands cost, so that slow ones without checkpoints cannot add up unnoticed
    WATCH_WORK = 1024
    WORD_BYTES = 10  # about what a word takes besides its text, in the heap or in the stream
    UNJUDGED_BYTES = 1 << 20  # the reserve of memory-limit holds a smaller transaction
    FROM_ONE = FLAG_WRITE | FLAG_DENYOOM | FLAG_MAY_REPLICATE  # EXEC has these flags if any queued command has them
    FROM_ALL = FLAG_STALE | FLAG_LOADING  # EXEC has these flags only if all queued commands have them

cdef uint32_t last_flags = 0  # those that any command has of the transaction that runs, or has run last


def transaction_may_write():
    """Whether the transaction that runs, or has just ended, has a command that may change data."""
    return last_flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) != 0


cdef bint is_queued(Command command) except -1:
    return not command.flags & FLAG_NOT_QUEUED


cdef class Transaction:
    """The commands that a client has queued since MULTI."""

    def __cinit__(self):
        self.queued = []
        self.broken = False
        self.slot = NO_SLOT
        self.database = -1
        self.some_flags = 0
        self.every_flag = 0xFFFFFFFF

    cdef int queue(self, list words, uint32_t flags) except -1:
        cdef bytes word
        item = words if len(self.queued) < UNPACKED_COUNT else packed_if_small(words)
        self.queued.append(item)
        if item is words:
            self.word_count += len(words)
            for word in words:
                self.queued_bytes += len(word)
        else:
            self.queued_bytes += len(<bytes> item)
        self.some_flags |= flags
        self.every_flag &= flags
        return 0

    cdef uint32_t exec_flags(self, uint32_t flags) noexcept:
        """Returns the flags of this transaction's EXEC. The transaction is admitted as a whole or not at all."""
        return (flags | (self.some_flags & FROM_ONE)) & (self.every_flag | ~<uint32_t> FROM_ALL)

    cdef int note_slot(self, int slot) except -1:
        """Cluster mode: a command with keys of this slot is about to be queued."""
        if self.slot == NO_SLOT:
            self.slot = slot
        elif self.slot != slot:
            self.slot = SEVERAL_SLOTS
        return 0

    cdef int note_select(self, Span word, int database_count) except -1:
        """A SELECT was queued: users' rules for the commands behind it are checked in its database."""
        cdef int64_t number = 0
        if span_to_int64(word, &number) and 0 <= number < database_count:
            self.database = <int> number
        return 0

    cdef int run(self, Call call) except -1:
        """Runs the queued commands atomically, with one array reply and one transaction of effects."""
        global last_flags
        cdef Span *argv = call.argv
        cdef int argc = call.argc
        cdef Command command = call.command
        cdef list words
        cdef Py_ssize_t mark
        _require_room(self)

        last_flags = self.some_flags
        call.running_script_or_multi = True
        call.transaction_effects = EFFECTS_PENDING
        forget_written()
        call.reply_array(len(self.queued))
        self.queued.reverse()  # each command is freed when it has run, which leaves its memory to the stream
        try:
            while self.queued:
                words = words_of(self.queued.pop())
                checkpoint_quietly(COMMAND_WORK)
                tidy_if_crowded(call.keyspace.store.heap.held_bytes)
                mark = call.out.used_bytes
                try:
                    call.run_arguments(words)
                except Exception as error:  # this command gets an error, and the others still run
                    call.call_mark = mark
                    call.broke(error)
            call.end_ttls()
        except BaseException:  # the process is exiting: do not commit the effects of half a transaction
            if call.transaction_effects == EFFECTS_OPEN:
                call.engine.effects.end_history()
            call.transaction_effects = EFFECTS_SINGLE
            raise
        finally:
            call.running_script_or_multi = False
            call.argv = argv
            call.argc = argc
            call.command = command
            call.dirty = 0
            call.close_transaction_effects()
        return 0


# Its commands are judged one by one too, but that would leave half of it done, and does not count a replica's copies.
cdef int _require_room(Transaction transaction) except -1:
    cdef Py_ssize_t size_bytes = transaction.queued_bytes + transaction.word_count * WORD_BYTES
    if size_bytes > UNJUDGED_BYTES and transaction.some_flags & FLAG_DENYOOM and not may_store(size_bytes):
        raise CommandError(
            "EXECABORT Transaction discarded because of: OOM command not allowed: its writes do not fit into what 'memory-limit' leaves."
        )
    return 0


# 0 for a missing key. Otherwise 1, plus the number of live fields that have a TTL.
cdef int64_t _expirable_count(Keyspace keyspace, int database, bytes name) except -1:
    cdef Key key = keyspace.locate(span_of(<const char *> name, len(name)))
    cdef Entry *entry = keyspace.find_key(database, &key)
    cdef Members *fields
    cdef int64_t live_count
    if entry == NULL or entry_type(entry) != TYPE_HASH or entry_encoding(entry) != ENCODING_OBJECT:
        return entry != NULL
    fields, live_count = hash_members(entry), hash_count(keyspace, entry)
    return 0 if live_count == 0 else 1 + fields.expiry_count - (members_count(fields) - live_count)


cdef class Watch:
    """The keys that one client watches. The engine indexes the watch by each key, and breaks it when one changes.

    `places` records how much of each (database, key) can expire (`_expirable_count`). A key or field that has since expired counts
    as a change, even if no command touched it. Deleting a key that did not exist is not a change. While the watch is unbroken,
    only expiry can have lowered that number.
    """

    def __cinit__(self, Engine engine not None):
        self.engine = engine
        self.places = {}
        self.broken = False

    def __len__(self):
        return len(self.places)

    cdef int add(self, int database, bytes key) except -1:
        cdef tuple place = (database, key)
        if place not in self.places:
            self.name_bytes += len(key)
            self.engine.watched.setdefault(place, []).append(self)
            self.places[place] = _expirable_count(self.engine.keyspace, database, key)
        return 0

    def touch(self, tuple place, bint there, bint changed):
        """A command has written to one of the keys.

        Args:
            place: (database, key).
            there: the key exists now.
            changed: the write counts as a change, provided that the key existed before or exists now.
        """
        if not changed:
            self.places[place] = (self.places[place] or 1) if there else 0  # BITFIELD can create a key without signalling a change
        elif there or self.places[place]:
            self.broken = True

    def voids(self):
        """Whether EXEC will do nothing. Once true, it stays true even if the clock steps back to before a key's expiry, because
        commands sent meanwhile were not queued."""
        keyspace = self.engine.keyspace
        if not self.broken and not progress.halted:  # a lookup may delete an expired key
            self.broken = any(
                count and _expirable_count(keyspace, database, key) < count for (database, key), count in self.places.items()
            )
        return self.broken

    cdef int forget(self) except -1:
        """Removes this watch from the engine."""
        for place in self.places:
            checkpoint_quietly(WATCH_WORK)
            others = self.engine.watched[place]
            others.remove(self)
            if not others:
                del self.engine.watched[place]
        self.places.clear()
        return 0
