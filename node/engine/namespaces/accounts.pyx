"""What the keys of each namespace use.

An entry does not record its namespace: the name says it. The keyspace reports each change of a key, and the difference goes to
the key's account. A key's size is that of MEMORY USAGE, so it includes a value on disk. A search index is shared among the accounts
of its keys.

Keys that exist already are counted by a walk in steps. A change counts only if the walk has passed the key, so the tallies are
exact at the end of the walk, and too low before. Only the clients' databases count: a slot joins when it is handed over.

An account also knows what each whole database adds to it. So the flush of one needs no walk, and the other quotas stay in force.
"""

cimport cython
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from libc.stdint cimport INT64_MAX, uint32_t
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memset

from node.engine.data.entries cimport GONE_EVICTED, GONE_EXPIRED, KeyIndexer
from node.engine.structures.whole_databases cimport NO_DATABASE, WHOLE_DATABASES_MAX, may_name_database, named_database
from node.engine.memory.entry cimport ENTRY_HAS_EXPIRY, TYPE_LIST, Entry, entry_key, entry_recency, entry_type, is_compressed
from node.engine.memory.hashing cimport hash_span
from node.engine.memory.table cimport GATHER_MAX, __builtin_prefetch
from node.engine.namespaces.key_set cimport key_set_add, key_set_free, key_set_remove, locator_of
from node.engine.namespaces.prefixes cimport PrefixTree
from node.engine.structures.compressed cimport compressed_saved_bytes
from node.engine.structures.recency cimport HEAT_QUEUE, QUEUE_MAIN, heat_begin, heat_free, heat_join

from node.engine.namespaces.limits import DEFAULT


@cython.final
cdef class Account:
    def __cinit__(self, str name, int number, int database, bint evicts):
        self.name, self.number, self.database, self.evicts = name, number, database, evicts
        self.quota_bytes = INT64_MAX

    def __dealloc__(self):
        key_set_free(&self.key_set)
        free(self.shares)
        if self.ghosts != NULL:
            heat_free(self.ghosts)
            free(self.ghosts)


cdef inline void _add(Accounts accounts, Account account, int64_t keys, int64_t expiring, int64_t used_bytes) noexcept:
    account.tally.keys += keys
    account.tally.expiring += expiring
    account.tally.used_bytes += used_bytes
    if account.evicts:
        accounts.unprotected.keys += keys
        accounts.unprotected.expiring += expiring
        accounts.unprotected.used_bytes += used_bytes
        note_excess(accounts, account)


cdef inline int64_t _size_bytes(Accounts accounts, Entry *entry) noexcept:
    return <int64_t> (accounts.keyspace.entry_size_bytes(entry) + sizeof(uint64_t))


cdef inline void _add_saved(Accounts accounts, Account account, int64_t saved_bytes) noexcept:
    account.saved_bytes += saved_bytes
    if account.evicts:
        accounts.unprotected_saved_bytes += saved_bytes


cdef inline void _add_to_share(Share *total, const Share *more, int64_t sign) noexcept:
    total.tally.keys += sign * more.tally.keys
    total.tally.expiring += sign * more.tally.expiring
    total.tally.used_bytes += sign * more.tally.used_bytes
    total.saved_bytes += sign * more.saved_bytes
    total.list_count += sign * more.list_count


cdef inline void _add_to_account(Accounts accounts, Account account, const Share *more, int64_t sign) noexcept:
    account.list_count += sign * more.list_count
    if more.saved_bytes != 0:
        _add_saved(accounts, account, sign * more.saved_bytes)
    _add(accounts, account, sign * more.tally.keys, sign * more.tally.expiring, sign * more.tally.used_bytes)


# Adds to the share of the key's whole database, if it has one.
cdef void _add_to_whole(Account account, Span name, const Share *more, int64_t sign) noexcept:
    cdef int whole = named_database(name)
    cdef Share *grown
    if not 0 <= whole < WHOLE_DATABASES_MAX:
        return

    if whole >= account.share_count:
        grown = <Share *> realloc(account.shares, (whole + 1) * sizeof(Share))
        if grown == NULL:
            account.lacks_shares = True
            return
        memset(grown + account.share_count, 0, (whole + 1 - account.share_count) * sizeof(Share))
        account.shares = grown
        account.share_count = whole + 1
    _add_to_share(&account.shares[whole], more, sign)


cdef inline void _add_entry(Accounts accounts, Account account, Entry *entry, int64_t sign) noexcept:
    cdef Share share
    share.tally = Tally(1, entry.flags & ENTRY_HAS_EXPIRY != 0, _size_bytes(accounts, entry))
    share.saved_bytes = compressed_saved_bytes(entry) if is_compressed(entry) else 0
    share.list_count = entry_type(entry) == TYPE_LIST

    _add_to_account(accounts, account, &share, sign)
    if may_name_database(entry_key(entry)):
        _add_to_whole(account, entry_key(entry), &share, sign)


# Takes the keys of a FlushScope out of an account.
cdef int _subtract_flushed(Accounts accounts, Account account, object scope) except -1:
    cdef Share plain = Share(account.tally, account.saved_bytes, account.list_count)
    cdef int64_t key_count = account.tally.keys
    cdef int whole
    plain.tally.used_bytes -= account.index_bytes

    for whole in range(account.share_count):
        _add_to_share(&plain, &account.shares[whole], -1)
        if account.shares[whole].tally.keys != 0 and scope.covers(whole):
            _add_to_account(accounts, account, &account.shares[whole], -1)
            memset(&account.shares[whole], 0, sizeof(Share))
    if scope.covers(NO_DATABASE):
        _add_to_account(accounts, account, &plain, -1)

    if account.tally.keys != key_count:
        key_set_free(&account.key_set)
    return 0


cdef inline bint _is_passed(Accounts accounts, int database, const Key *key) noexcept:
    return <uint64_t> key.slot << 32 | key.hash >> 32 < accounts.scopes[database].counted_cursor


cdef inline bint _is_eligible(Accounts accounts, const Entry *entry) noexcept:
    return entry != NULL and (entry.flags & ENTRY_HAS_EXPIRY != 0 or not accounts.evictor.volatile_only)


cdef inline uint64_t _hash_of(Accounts accounts, const Entry *entry) noexcept:
    return hash_span(&accounts.keyspace.store.hash_key, entry_key(entry))


cdef inline uint32_t _walk(Keyspace keyspace, int place, uint64_t *cursor, Entry **found) except? 0xFFFFFFFF:
    cdef uint32_t index, count = keyspace.walk(place, cursor, found)
    for index in range(count):
        __builtin_prefetch(found[index])
    return count


# Adds a slot, which lies at `place` now, to the accounts of a database, or takes it out of them.
cdef int _add_slot(Accounts accounts, int database, int place, uint32_t slot, int64_t sign) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t cursor = <uint64_t> slot << 32, counted_cursor = accounts.scopes[database].counted_cursor
    cdef int64_t count = accounts.keyspace.count_in_slot(place, slot)
    cdef uint32_t index
    cdef Account account
    if counted_cursor <= cursor:
        return 0
    if counted_cursor >> 32 == slot or count > accounts.shift_budget_keys:
        accounts.database_changes(database)
        return 0
    accounts.shift_budget_keys -= count
    while True:
        for index in range(_walk(accounts.keyspace, place, &cursor, found)):
            account = <Account> account_of_name(accounts, database, entry_key(found[index]))
            _add_entry(accounts, account, found[index], sign)
            if account.key_set.locators != NULL and _is_eligible(accounts, found[index]):
                if sign > 0:
                    key_set_add(&account.key_set, locator_of(_hash_of(accounts, found[index]), slot))
                else:
                    key_set_remove(&account.key_set, locator_of(_hash_of(accounts, found[index]), slot))
        if cursor == 0 or cursor >> 32 != slot:
            return 0


cdef class Accounts(BaseNamespaces):
    def __init__(self, Evictor evictor not None, tuple limits not None):
        cdef int database, count = evictor.keyspace.shown_count
        self.keyspace, self.evictor = evictor.keyspace, evictor
        self.accounts = [Account(DEFAULT, 0, database, True) for database in range(count)]
        owners = [{} for _database in range(count)]
        for number, each in enumerate(limits, 1):
            if not 0 <= each.database < count:
                raise ValueError(f"namespace {each.name} is in database {each.database}, and this node has {count} databases")
            account = self.accounts[each.database]
            if each.name != DEFAULT:
                account = Account(each.name, number, each.database, each.evicts)
                self.accounts.append(account)
            owners[each.database].update(dict.fromkeys(each.prefixes, account))
        self.trees = [PrefixTree(owners[database], self.accounts[database]) for database in range(count)]
        self.scopes = <Scope *> calloc(count, sizeof(Scope))
        self.over = <void **> calloc(len(self.accounts), sizeof(void *))
        if self.scopes == NULL or self.over == NULL:
            raise MemoryError("no memory for the namespaces")
        for database in range(count):
            self.scopes[database].prefixes = (<PrefixTree> self.trees[database]).root
        self.uncounted_count, self._indexed_accounts = count, []
        self._last_account = account_of_name(self, 0, Span(NULL, 0))

    def __dealloc__(self):
        free(self.scopes)
        free(self.over)

    # --- what the keyspace reports -----------------------------------------------------------------------

    cdef int number_of(self, int database, const Key *key) noexcept:
        return (<Account> account_of(self, database, key)).number

    cdef void read(self, int database, const Key *key, bint hit) noexcept:
        cdef Events *events = &(<Account> account_of_name(self, database, key.name)).events
        if hit:
            events.hits += 1
        else:
            events.misses += 1

    cdef void replaced(self, int database, const Key *key, Entry *old, Entry *fresh, int why) noexcept:
        cdef Account account = <Account> account_of(self, database, key)
        cdef Heat *heat = &self.keyspace.heat
        cdef Entry twin
        account.events.evictions += why == GONE_EVICTED
        account.events.expirations += why == GONE_EXPIRED
        if _is_passed(self, database, key):
            if old != NULL:
                _add_entry(self, account, old, -1)
            if fresh != NULL:
                _add_entry(self, account, fresh, 1)
        if account.key_set.locators != NULL and _is_eligible(self, old) != _is_eligible(self, fresh):
            if _is_eligible(self, fresh):
                key_set_add(&account.key_set, locator_of(key.hash, key.slot))
            else:
                key_set_remove(&account.key_set, locator_of(key.hash, key.slot))
        if old == NULL and account.ghosts != NULL and heat.kind == HEAT_QUEUE:
            heat_begin(account.ghosts, &twin, key.hash, account.tally.keys)
            if entry_recency(&twin) & QUEUE_MAIN:
                heat_join(heat, fresh, True)

    cdef void resized(self, int database, const Key *key, int64_t grown_bytes) noexcept:
        cdef Share growth
        if not _is_passed(self, database, key):
            return

        _add(self, <Account> account_of(self, database, key), 0, 0, grown_bytes)
        if may_name_database(key.name):
            growth = Share(Tally(0, 0, grown_bytes), 0, 0)
            _add_to_whole(<Account> account_of(self, database, key), key.name, &growth, 1)

    def keys_flushed(self, int number, scope):
        """The keys of a FlushScope have left this database, without a report for each."""
        cdef Account account
        accounts = [account for account in self.accounts if account.database == number]
        if any([account.lacks_shares for account in accounts]):
            self.database_changes(number)
            return

        for account in accounts:
            _subtract_flushed(self, account, scope)

    cdef void database_changes(self, int number) noexcept:
        cdef Account account
        cdef Py_ssize_t index
        for index in range(PyList_GET_SIZE(self.accounts)):
            account = <Account> PyList_GET_ITEM(self.accounts, index)
            if account.database == number:
                _add(self, account, -account.tally.keys, -account.tally.expiring, -account.tally.used_bytes)
                _add_saved(self, account, -account.saved_bytes)
                key_set_free(&account.key_set)
                account.index_bytes = account.list_count = account.share_count = 0
                account.lacks_shares = False
        self._indexed_bytes = -1
        self.uncounted_count += self.scopes[number].counted_cursor == ALL_COUNTED
        self.scopes[number].counted_cursor = 0

    cdef int slot_shifted(self, int source, int target, uint32_t slot) except -1:
        if source < self.keyspace.shown_count:
            _add_slot(self, source, target, slot, -1)
        if target < self.keyspace.shown_count:
            _add_slot(self, target, target, slot, 1)
        return 0

    # --- walks -------------------------------------------------------------------------------------------

    cdef int count_indexes(self) except -1:
        cdef KeyIndexer indexer = self.keyspace.indexer
        cdef int64_t total_bytes = 0 if indexer is None else <int64_t> (indexer.used_bytes() - indexer.condemned_bytes())
        cdef Account account
        if total_bytes == self._indexed_bytes:
            return 0
        shares = {} if indexer is None else indexer.bytes_by_namespace()
        for account in self._indexed_accounts:
            _add(self, account, 0, 0, -account.index_bytes)
            account.index_bytes = 0
        self._indexed_bytes, self._indexed_accounts = total_bytes, []
        for (database, number), size_bytes in shares.items():
            account = self.accounts[database] if number == 0 else self.accounts[self.keyspace.shown_count + number - 1]
            account.index_bytes = size_bytes
            _add(self, account, 0, 0, account.index_bytes)
            self._indexed_accounts.append(account)
        return 0

    cdef int count_some(self, int64_t budget_keys) except -1:
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t *cursor
        cdef uint32_t count, index, resumed_at
        cdef int database
        cdef Account account
        for database in range(self.keyspace.shown_count):
            cursor = &self.scopes[database].counted_cursor
            resumed_at = <uint32_t> cursor[0]
            while cursor[0] != ALL_COUNTED:
                if budget_keys <= 0:
                    return 0
                count = _walk(self.keyspace, database, cursor, found)
                for index in range(count):
                    # The table may have been resized since the last step, so that this bucket begins before the cursor.
                    if resumed_at == 0 or _hash_of(self, found[index]) >> 32 >= resumed_at:
                        _add_entry(self, <Account> account_of_name(self, database, entry_key(found[index])), found[index], 1)
                budget_keys -= count + 1
                resumed_at = 0
                if cursor[0] == 0:
                    cursor[0] = ALL_COUNTED
                    self.uncounted_count -= 1
        for account in self.accounts:
            note_excess(self, account)
        return 0

    cdef int list_some(self, int database, int64_t budget_keys) except -1:
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t *cursor = &self.scopes[database].listed_cursor
        cdef uint32_t count, index, slot
        cdef KeySet *keys
        while budget_keys > 0:
            slot = <uint32_t> (cursor[0] >> 32)
            count = _walk(self.keyspace, database, cursor, found)
            for index in range(count):
                keys = &(<Account> account_of_name(self, database, entry_key(found[index]))).key_set
                if keys.locators != NULL and _is_eligible(self, found[index]):
                    key_set_add(keys, locator_of(_hash_of(self, found[index]), slot))
            budget_keys = 0 if cursor[0] == 0 else budget_keys - count - 1
        return 0

    # --- the Python interface ----------------------------------------------------------------------------

    def statistics(self):
        cdef Account account
        found = {}
        for account in self.accounts:
            figures = {"keys": account.tally.keys, "bytes": account.tally.used_bytes, **<object> account.events}
            before = found.get(account.name, {})
            found[account.name] = total = {name: before.get(name, 0) + value for name, value in figures.items()}
            total["counting"] = int(before.get("counting") or not is_counted(self, account))
        return found

    def problems(self):
        """Recounts the tallies, for DEBUG AUDIT."""
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t cursor = 0
        cdef uint32_t index
        cdef int database
        cdef Account account
        counted = {account: [0, 0, account.index_bytes, 0] for account in self.accounts}
        for database in range(self.keyspace.shown_count):
            while True:
                for index in range(_walk(self.keyspace, database, &cursor, found)):
                    sums = counted[<Account> account_of_name(self, database, entry_key(found[index]))]
                    sums[0] += 1
                    sums[1] += found[index].flags & ENTRY_HAS_EXPIRY != 0
                    sums[2] += _size_bytes(self, found[index])
                    sums[3] += entry_type(found[index]) == TYPE_LIST
                if cursor == 0:
                    break
        wrong, unprotected = [], [self.unprotected.keys, self.unprotected.expiring, self.unprotected.used_bytes]
        for account in self.accounts:
            kept = [account.tally.keys, account.tally.expiring, account.tally.used_bytes, account.list_count]
            if is_counted(self, account) and kept != counted[account]:
                wrong.append(f"namespace {account.name} counts {kept} keys, TTLs, bytes and lists; there are {counted[account]}")
            if account.evicts:
                unprotected = [total - own for total, own in zip(unprotected, kept)]
        return wrong + ([f"the sums of the namespaces that evict are off by {unprotected}"] if any(unprotected) else [])

    def reset_statistics(self):
        cdef Account account
        for account in self.accounts:
            account.events = Events(0, 0, 0, 0, 0, 0)

    @property
    def held_bytes(self):
        cdef Account account
        cdef uint64_t total = sum([tree.held_bytes for tree in self.trees])
        for account in self.accounts:
            total += account.key_set.room * sizeof(uint64_t) + account.share_count * sizeof(Share)
            if account.ghosts != NULL:
                total += sizeof(Heat) + account.ghosts.ghost_sets * 4 * sizeof(uint32_t)
        return total
