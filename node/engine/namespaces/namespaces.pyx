"""What namespaces do to a client's write: they refuse it, or give its keys a TTL.

This class extends those of accounts.pyx (counting) and quotas.pyx (eviction). A primary's stream and a file that is being loaded
are counted, and never refused or changed.

A TTL is set at the end of the request, so that a transaction or script can give the key its own first. It reaches replicas and the
AOF as a PEXPIREAT in one transaction with the request's effects.
"""

cimport cython
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memcpy

from node.engine.data.backlog cimport backlog_after_step
from node.engine.data.entries cimport BEFORE_REFUSING, SPILL_LATER
from node.engine.data.evictor cimport EVICT_NOTHING, Evictor
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly, require_open
from node.engine.memory.entry cimport Entry, entry_expiry_ms
from node.engine.memory.span cimport Span, span_is, span_to_int64
from node.engine.namespaces.accounts cimport Account, account_of, account_of_name, note_excess
from node.engine.namespaces.quotas cimport Quotas
from node.engine.requests.call cimport EFFECTS_PENDING, EFFECTS_SINGLE
from node.engine.requests.engine cimport Engine
from node.engine.requests.frame cimport Frame
from node.engine.requests.key_positions cimport KeyPositions, find_keys, listed_keys
from node.engine.requests.registry cimport (
    DATABASES_COPY, DATABASES_MOVE, FLAG_ASKING, FLAG_DENYOOM, FLAG_HASHES, FLAG_PUSHES, FLAG_REPLACES, KEY_WRITE, Command, KeyRun,
)
from node.engine.requests.room cimport overdraws, waits_for_room
from node.engine.requests.session cimport Session
from node.engine.structures.reclaim cimport reclaim_waits

from node.engine.data.evictor import ADVICE

cdef enum:
    OVERDRAFT_PARTS = 32  # a write may exceed a quota by this part
    RESERVED_PARTS = 32  # this part of maxmemory stays for keys that can be evicted
    EVICTIONS_PER_STEP = 64
    INDEXED_EVICTIONS_PER_STEP = 12  # a key takes longer to leave a search index
    COUNTED_PER_WRITE = 256  # keys, so that a flood cannot outrun the count
    COUNTED_PER_STEP = 2048
    SHIFTED_KEYS_MAX = 131072  # counted at once when slots are handed over. With more, the database is counted again
    KEPT_BYTES = 4096
    OWED_BYTES_MAX = 1 << 20  # a script that has written more keys than this holds gets their TTLs early
    GIVEN_MS = 10_000  # for this long, EXPIRE NX takes the default TTL for none
    GIVEN_COUNT = 4096  # or until this many other keys have got one
    ADMITTED_BYTES = 65536  # more than a collection grows when it changes its form

cdef enum Verdict:
    FITS
    TOO_LARGE
    AT_QUOTA
    NODE_IS_FULL

# A key that needs a TTL. Its name follows it in the buffer.
cdef struct Owed:
    int database
    Key key


cdef inline int64_t _given_bytes(const Span *argv, int first, int end) noexcept:
    cdef int64_t total = 0
    cdef int index
    for index in range(first, end):
        total += argv[index].len_bytes
    return total


# A key that moves with its slot must arrive, or the slot would stay half moved.
cdef inline bint _is_arriving(Session s, Command command) noexcept:
    return command.flags & FLAG_ASKING and s.first_key_index > 0 and s.engine.cluster and s.engine.importing[s.first_key.slot]


cdef inline int _selected(Session s) noexcept:
    return s.database if s.transaction is None or s.transaction.database < 0 else s.transaction.database


# The database that MOVE or COPY writes to. The command itself refuses a wrong number.
cdef int _target_database(Session s, Command command) noexcept:
    cdef int64_t number = -1
    cdef int index
    for index in range(2, s.argc):
        if command.databases == DATABASES_MOVE or (index > 3 and span_is(s.argv[index - 1], "DB")):
            span_to_int64(s.argv[index], &number)
    return <int> number if 0 <= number < s.keyspace.shown_count else _selected(s)


# The most that the command could replace.
cdef int64_t _replaced_bytes(Session s, Command command, int database, int index) except -1:
    cdef Key key = s.keyspace.locate(s.argv[index])
    cdef Entry *entry = s.keyspace.find_key(database, &key)
    if entry == NULL or not command.flags & FLAG_REPLACES:
        return 0
    return <int64_t> s.keyspace.entry_size_bytes(entry)


cdef bytes _refuse(Evictor evictor, Account account, Verdict verdict):
    cdef bytes name = account.name.encode()
    account.events.refusals += 1
    if verdict == TOO_LARGE:
        return b"OOM command not allowed: the value does not fit into the quota of namespace '%b' (%d bytes)." % (name, account.quota_bytes)

    cdef bytes advice = ADVICE.get(evictor.policy_name, b"") if account.evicts else b""
    if verdict == AT_QUOTA:
        return b"OOM command not allowed: namespace '%b' is at its quota (%d bytes), and cannot evict.%b" % (
            name, account.quota_bytes, advice
        )
    return b"OOM command not allowed: memory is full, and nothing is left to evict for namespace '%b'.%b" % (name, advice)


# The expiry that the namespace gives a key which has this one.
cdef inline int64_t _limited_expiry_ms(Account account, int64_t now_ms, int64_t expiry_ms) noexcept:
    if expiry_ms == EXPIRY_NONE:
        return now_ms + account.default_ttl_ms
    return min(expiry_ms, now_ms + account.max_ttl_ms) if account.max_ttl_ms else expiry_ms


cdef inline uint64_t _mark(int database, const Key *key, int64_t expiry_ms) noexcept:
    return key.hash + <uint64_t> expiry_ms + (<uint64_t> database << 48)


@cython.final
cdef class Namespaces(Quotas):
    cdef Engine engine
    cdef readonly tuple limits
    cdef Buf _owed
    cdef Py_ssize_t _earlier_bytes  # the part of `_owed` from the request's earlier commands
    cdef bint _lacks_memory  # for `_owed`
    cdef uint64_t _written  # the last key and command that were counted as a write
    cdef uint64_t _last_owed
    cdef uint64_t _given[GIVEN_COUNT]  # a ring with a `_mark` for each default TTL. No bit of an entry is free for that
    cdef unsigned int _given_count
    cdef int64_t _backlog_bytes  # of all quotas (data/backlog.pxd)
    cdef int64_t _coming_bytes  # the arguments of the next write, while values are compressed
    cdef bint _is_compressing  # `is_behind` for the keys that cannot be evicted

    def __dealloc__(self):
        buf_free(&self._owed)

    # --- admission ---------------------------------------------------------------------------------------

    cdef int make_room(self) except -1:
        self.is_behind = self._is_compressing = False
        if self.uncounted_count > 0:
            self._count(COUNTED_PER_WRITE)
        if self.keyspace.indexer is not None:
            self.count_indexes()
        if self.over_count > 0 and not self.keyspace.keeps_expired:
            self._evict_some()
        if self.keyspace.compressor is not None:
            self._compress_protected()
        return 0

    cdef int64_t _excess_bytes(self) noexcept:
        cdef int64_t total = 0
        cdef int index
        for index in range(self.over_count):
            total += max((<Account> self.over[index]).tally.used_bytes - (<Account> self.over[index]).quota_bytes, <int64_t> 0)
        return total

    cdef int _count(self, int64_t budget_keys) except -1:
        self.count_some(budget_keys)
        self._accept_excess()
        return 0

    # What is above the quotas now is no writer's.
    cdef int _accept_excess(self) except -1:
        cdef Account account
        if self.uncounted_count == 0:  # `_evict_over` drops an account from the list while it is counted
            for account in self.accounts:
                note_excess(self, account)
        self._backlog_bytes, self.is_behind = self._excess_bytes(), False
        return 0

    cdef int _evict_some(self) except -1:
        cdef int64_t freed_bytes = self.unprotected.used_bytes, excess_bytes
        self.evict_excess(EVICTIONS_PER_STEP if self.keyspace.indexer is None else INDEXED_EVICTIONS_PER_STEP)
        freed_bytes -= self.unprotected.used_bytes
        excess_bytes = self._excess_bytes()
        self._backlog_bytes = backlog_after_step(self._backlog_bytes, excess_bytes, freed_bytes)
        self.is_behind = freed_bytes > 0 and excess_bytes > self._backlog_bytes
        return 0

    cdef bytes admit(self, object session, object command):
        cdef Session s = <Session> session
        cdef Command row = <Command> command
        if self.engine.loading:
            return None
        if self.keyspace.compressor is not None:
            self._coming_bytes = max(_given_bytes(s.argv, 1, s.argc), self._coming_bytes if self.engine.waiting_for_room else 0)
        self.make_room()
        if self.is_behind and (self._is_compressing or self._may_add_to_excess(s, row)):
            if waits_for_room(s, row, row.flags if s.transaction is None else FLAG_DENYOOM):
                return b""
        return None if self._plainly_fits(s, row) else self.refusal(session, command, False)

    # Whether it may write to a namespace above its quota. Others must not wait for that one's evictions.
    cdef bint _may_add_to_excess(self, Session s, Command command) except -1:
        cdef list positions
        cdef Account account
        cdef int index
        if command.name == "exec":  # its commands have waited
            return False
        positions = listed_keys(command, s.argv, s.argc)
        for index in positions:
            account = <Account> account_of_name(self, _selected(s), s.argv[index])
            if account.is_listed and account.tally.used_bytes > account.quota_bytes:
                return True
        return not positions or command.databases == DATABASES_COPY or command.databases == DATABASES_MOVE

    # The memory that no eviction can free.
    cdef inline int64_t _protected_bytes(self) noexcept:
        return <int64_t> self.keyspace.wanted_bytes() - self.unprotected.used_bytes + self.unprotected_saved_bytes

    # Keys that cannot be evicted are refused before the node is full, so their compression must begin earlier too.
    cdef int _compress_protected(self) except -1:
        cdef int64_t limit_bytes = self.evictor.limit_bytes
        cdef int64_t excess_bytes = self._protected_bytes() + 2 * (limit_bytes // RESERVED_PARTS) - limit_bytes
        cdef int64_t in_reach_bytes = self._coming_bytes + 2 * (limit_bytes // RESERVED_PARTS)
        cdef int outcome
        if self.evictor.policy != EVICT_NOTHING and self.uncounted_count == 0 and not reclaim_waits(&self.keyspace.reclaim):
            excess_bytes += min(self._coming_bytes, limit_bytes // 4)
            if excess_bytes > 0:
                outcome = self.keyspace.compressor.make_room(<int64_t> self.keyspace.wanted_bytes() - excess_bytes, BEFORE_REFUSING)
                # Further above, the limit was lowered, and nobody waits for that.
                self._is_compressing = outcome == SPILL_LATER and limit_bytes // RESERVED_PARTS // 2 < excess_bytes <= in_reach_bytes
                self.is_behind |= self._is_compressing
        return 0

    # The usual case of `refusal`, at a fraction of its cost: one key that stores its arguments, and has room.
    cdef inline bint _plainly_fits(self, Session s, Command command) noexcept:
        cdef void *account
        cdef int64_t value_bytes
        if s.first_key_index != 1 or command.last_key != 1 or s.transaction is not None or command.databases == DATABASES_MOVE:
            return False
        if command.key_run_count > 1 or command.get_keys is not None:
            return False
        account, value_bytes = account_of(self, s.database, &s.first_key), _given_bytes(s.argv, 1, s.argc)
        return value_bytes <= (<Account> account).quota_bytes and self._verdict(<Account> account, value_bytes) == FITS

    cdef bytes refusal(self, object session, object command, bint is_full):
        cdef Session s = <Session> session
        cdef Command row = <Command> command
        cdef int database = _selected(s), target = database, first = row.first_key, last
        cdef bint grows = row.flags & FLAG_DENYOOM != 0
        cdef KeyRun *run = row.key_runs
        cdef Account account
        if row.get_keys is not None:
            return self._moving_refusal(s, row, is_full) if grows else None
        if first == row.last_key and row.databases != DATABASES_MOVE:
            if row.growth and 0 < first < s.argc:
                account = <Account> account_of_name(self, database, s.argv[first])
                grows = overdraws(s, row, account.tally.used_bytes, account.quota_bytes)
            return self._run_refusal(s, row, database, first, first, 1, is_full) if grows and 0 < first < s.argc else None
        if row.databases == DATABASES_MOVE or row.databases == DATABASES_COPY:
            target = _target_database(s, row)
        if row.key_run_count == 2 and run[1].access & KEY_WRITE:
            run += 1
        if row.databases == DATABASES_MOVE or (run != row.key_runs and row.key_runs.access & KEY_WRITE):
            # It moves data. Within a namespace that adds nothing, and a worker needs it to empty a full queue.
            grows = account_of_name(self, database, s.argv[first]) != account_of_name(self, target, s.argv[run.begin])
        if not grows:
            return None
        if run == NULL:
            return self._moving_refusal(s, row, is_full)
        last = min(run.last if run.last >= 0 else s.argc + run.last, s.argc - 1)
        return self._run_refusal(s, row, target, run.begin, last, run.step, is_full)

    # For a command whose keys have no fixed places.
    cdef bytes _moving_refusal(self, Session s, Command command, bint is_full):
        for run in command.spec.key_specs:
            if not run.access.startswith("RO"):
                keys = run.among(s.arguments()) if run.moves else run.positions(s.argc)
                refusal = self._run_refusal(s, command, _selected(s), keys.start, keys.stop - 1, keys.step, is_full)
                if refusal is not None:
                    return refusal
        return None

    cdef bytes _run_refusal(self, Session s, Command command, int database, int index, int last, int step, bint is_full):
        cdef void *account = NULL
        cdef void *previous
        cdef int64_t value_bytes, grown_bytes = 0
        cdef bint hashes = command.flags & FLAG_HASHES != 0
        while index <= last:
            previous = account
            account = account_of_name(self, database, s.argv[index])
            if is_full:
                return _refuse(self.evictor, <Account> account, NODE_IS_FULL)
            if (<Account> account).quota_bytes != INT64_MAX or not (<Account> account).evicts:
                value_bytes = _given_bytes(s.argv, index, index + 1 if hashes else index + step if index + step <= last else s.argc)
                grown_bytes = value_bytes + (grown_bytes if account == previous else 0)
                if value_bytes > (<Account> account).quota_bytes and not _is_arriving(s, command):
                    return _refuse(self.evictor, <Account> account, TOO_LARGE)
                if self._verdict(<Account> account, grown_bytes) != FITS:
                    grown_bytes = max(grown_bytes - _replaced_bytes(s, command, database, index), <int64_t> 0)
                    refusal = self._growth_refusal(s, command, <Account> account, grown_bytes, 0)
                    if refusal is not None:
                        return refusal
            index += step
        return None

    cdef bytes _growth_refusal(self, Session s, Command command, Account account, int64_t grown_bytes, int64_t held_bytes):
        # Where a queue is full, its workers must still be able to note what they take. Its producers push, or run scripts.
        cdef bint may_overdraw = account.list_count > 0 and not command.flags & FLAG_PUSHES and s.id >= 0
        cdef Verdict verdict = FITS if _is_arriving(s, command) else self._quota_verdict(account, grown_bytes, may_overdraw)
        if verdict == FITS:
            verdict = self._node_verdict(account, grown_bytes - held_bytes)
        return None if verdict == FITS else _refuse(self.evictor, account, verdict)

    cdef bytes value_refusal(self, int database, const Key *key, int64_t size_bytes, int64_t grown_bytes, int64_t held_bytes):
        cdef Account account = <Account> account_of(self, database, key)
        cdef Session s
        if self.writer == NULL or self.engine.loading:
            return None
        s = <Session> self.writer
        if grown_bytes > account.quota_bytes // OVERDRAFT_PARTS and size_bytes > account.quota_bytes and not _is_arriving(s, s.command):
            return _refuse(self.evictor, account, TOO_LARGE)
        if s.id < 0 and s.running_script_or_multi and (<Frame> s.engine.registry.scripts.frame).allow_past_limit:
            return None
        # A transaction was admitted as a whole, by its arguments. Only a result far beyond those is news.
        if s.running_script_or_multi and s.id >= 0 and grown_bytes <= 2 * _given_bytes(s.argv, 1, s.argc) + ADMITTED_BYTES:
            return None
        return self._growth_refusal(s, s.command, account, grown_bytes, held_bytes)

    cdef inline Verdict _verdict(self, Account account, int64_t grown_bytes) noexcept:
        return AT_QUOTA if self._quota_verdict(account, grown_bytes, False) != FITS else self._node_verdict(account, grown_bytes)

    cdef inline Verdict _quota_verdict(self, Account account, int64_t grown_bytes, bint may_overdraw) noexcept:
        cdef int64_t excess_bytes = account.tally.used_bytes - account.quota_bytes
        cdef int64_t overdraft_bytes = account.quota_bytes // OVERDRAFT_PARTS
        if excess_bytes > (overdraft_bytes - overdraft_bytes // 4 if may_overdraw else 0) or excess_bytes + grown_bytes > overdraft_bytes:
            return FITS if self.can_evict(account) else AT_QUOTA
        return FITS

    cdef inline Verdict _node_verdict(self, Account account, int64_t grown_bytes) noexcept:
        cdef int64_t limit_bytes = self.evictor.limit_bytes
        # With a tier, the tallies do not say what is in RAM.
        if account.evicts or self.evictor.policy == EVICT_NOTHING or self.uncounted_count > 0 or self.keyspace.tier is not None:
            return FITS
        if self._protected_bytes() + grown_bytes > limit_bytes - limit_bytes // RESERVED_PARTS:
            return FITS if reclaim_waits(&self.keyspace.reclaim) else NODE_IS_FULL  # flushed keys still count as used
        return FITS

    cdef bytes declared_refusal(self, object session):
        cdef Session s = <Session> session
        cdef KeyPositions keys
        cdef Account account
        cdef Verdict verdict
        find_keys(s.command, s.argv, s.argc, &keys)
        while keys.first <= keys.last:
            account = <Account> account_of_name(self, s.database, s.argv[keys.first])
            verdict = self._verdict(account, 0)
            if verdict != FITS:
                return _refuse(self.evictor, account, verdict)
            keys.first += keys.step
        return None

    # --- TTLs --------------------------------------------------------------------------------------------

    cdef void written(self, int database, const Key *key, const Entry *entry) noexcept:
        cdef void *account = account_of(self, database, key)
        cdef uint64_t written = self._last_hash ^ <uint64_t> self.engine.counters.commands << 32
        (<Account> account).events.writes += written != self._written
        self._written = written
        if (<Account> account).default_ttl_ms != 0 and entry != NULL and (written != self._last_owed or self._owed.used_bytes == 0):
            if _limited_expiry_ms(<Account> account, self.keyspace.now_ms, entry_expiry_ms(entry)) != entry_expiry_ms(entry):
                self._owe(<Session> self.writer, Owed(database, key[0]))

    cdef void _owe(self, Session s, Owed owed) noexcept:
        if s.apply_stream or s.command.flags & FLAG_ASKING:  # a key that moves with its slot is no new key
            return
        self.owes_ttls, self._last_owed = True, self._written
        if s.transaction_effects == EFFECTS_SINGLE:
            s.transaction_effects = EFFECTS_PENDING
        try:
            buf_reserve(&self._owed, <Py_ssize_t> sizeof(Owed) + owed.key.name.len_bytes)
            buf_append(&self._owed, &owed, sizeof(Owed))
            buf_append(&self._owed, owed.key.name.at, owed.key.name.len_bytes)
        except MemoryError:  # the keyspace is in the middle of a change, so `end_write` raises it
            self._lacks_memory = True

    cdef int end_write(self, object session, bint ends_request) except -1:
        cdef Py_ssize_t at = 0
        cdef Owed owed
        if (<Session> session).dirty == 0:
            self._owed.used_bytes, self._lacks_memory = self._earlier_bytes, False
        self._earlier_bytes = self._owed.used_bytes
        if not ends_request and self._owed.used_bytes < OWED_BYTES_MAX and not self._lacks_memory:
            return 0
        try:
            while at < self._owed.used_bytes:
                memcpy(&owed, self._owed.data + at, sizeof(Owed))
                owed.key.name.at = self._owed.data + at + sizeof(Owed)
                at += <Py_ssize_t> sizeof(Owed) + owed.key.name.len_bytes
                self._limit_expiry(<Session> session, owed.database, &owed.key)
                checkpoint_quietly(4 * LOOKUP_WORK + owed.key.name.len_bytes)
            if self._lacks_memory:
                raise MemoryError("no memory to give a key the TTL of its namespace")
        finally:
            self.owes_ttls = self._lacks_memory = False
            self._owed.used_bytes = self._earlier_bytes = 0
            if self._owed.cap_bytes > KEPT_BYTES:
                buf_free(&self._owed)
        return 0

    cdef bint has_given_ttl(self, int database, const Key *key, int64_t expiry_ms) noexcept:
        cdef int64_t ttl_ms = (<Account> account_of(self, database, key)).default_ttl_ms
        cdef uint64_t mark = _mark(database, key, expiry_ms)
        cdef unsigned int age
        if ttl_ms != 0 and 0 <= self.keyspace.now_ms + ttl_ms - expiry_ms <= GIVEN_MS:
            for age in range(1, GIVEN_COUNT + 1):
                if self._given[(self._given_count - age) % GIVEN_COUNT] == mark:
                    self._given[(self._given_count - age) % GIVEN_COUNT] = 0  # the client's own TTL may be the same
                    return True
        return False

    cdef int _limit_expiry(self, Session s, int database, Key *key) except -1:
        cdef Entry *entry = self.keyspace.find_key(database, key)
        cdef int64_t expiry_ms
        if entry == NULL:
            return 0
        expiry_ms = _limited_expiry_ms(<Account> account_of(self, database, key), self.keyspace.now_ms, entry_expiry_ms(entry))
        if expiry_ms == entry_expiry_ms(entry):
            return 0
        if entry_expiry_ms(entry) == EXPIRY_NONE:
            self._given[self._given_count % GIVEN_COUNT] = _mark(database, key, expiry_ms)
            self._given_count += 1
        self.keyspace.used_hash = key.hash  # it is no second use of the key
        self.keyspace.set_expiry(database, key, entry, expiry_ms)
        if self.engine.effects.active:
            self.engine.effects.begin(database, 3)
            self.engine.effects.arg_word("PEXPIREAT")
            self.engine.effects.arg(key.name)
            self.engine.effects.arg_int64(expiry_ms)
            self.engine.gate.written = self.engine.effects.offset
        return 0

    # --- the Python interface ----------------------------------------------------------------------------

    def work_some(self):
        cdef bint more
        require_open()
        self.shift_budget_keys = SHIFTED_KEYS_MAX
        if self.uncounted_count > 0:
            self._count(COUNTED_PER_STEP)
        self.count_indexes()
        more = self.tidy() or self.uncounted_count > 0
        if self.keyspace.replica_mode or self.keyspace.keeps_expired or self.engine.loading:
            self._accept_excess()
            return more
        self._evict_some()
        return more or self.over_count > 0


cdef list _layout(tuple limits):
    return [(each.name, each.database, each.prefixes, each.evicts) for each in limits]


cdef Namespaces _successor(Engine engine, Namespaces old, tuple limits):
    cdef Namespaces fresh = Namespaces(engine.evictor, limits)
    cdef Account account
    fresh.engine = engine
    fresh.policy_changed()
    if old is not None:
        events = {(account.name, account.database): account.events for account in old.accounts}
        for account in fresh.accounts:
            account.events = events.get((account.name, account.database), account.events)
    return fresh


def set_namespaces(Engine engine not None, limits):
    cdef Namespaces old = <Namespaces> engine.keyspace.namespaces, namespaces = old
    cdef Account account
    require_open()
    limits = tuple(limits)
    if limits == (() if old is None else old.limits):
        return
    if not limits:
        namespaces = None
    elif old is None or _layout(limits) != _layout(old.limits):
        namespaces = _successor(engine, old, limits)
    if namespaces is not None:
        namespaces.limits = limits
        for account in namespaces.accounts[engine.keyspace.shown_count:]:
            each = limits[account.number - 1]
            account.quota_bytes = each.quota_bytes or INT64_MAX
            account.max_ttl_ms = each.max_ttl_ms
            account.default_ttl_ms = min(each.default_ttl_ms or each.max_ttl_ms, each.max_ttl_ms or each.default_ttl_ms)
            note_excess(namespaces, account)
        namespaces._count(COUNTED_PER_STEP)
    if old is not None and old is not namespaces:
        old.policy_changed()  # frees its key sets now, and not when the garbage collector comes
    engine.keyspace.namespaces = namespaces
    engine.keyspace.choose_reported()
    engine.evictor.set_has_quotas(any([each.quota_bytes for each in limits]))
