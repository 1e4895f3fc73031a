"""Eviction that respects namespaces.

The policy is the node's (victims.pyx). Only the samples differ:

- Keys that make up a quarter of all keys or more are sampled as always, and the others are passed over.
- For fewer keys that would take too long. Their namespace gets a key set, which costs about 14 bytes for each of its keys while it
  evicts. A walk finds the keys that it has already.

Rejected: a list or a mark in each entry, which every key of every node would pay for.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdlib cimport calloc

from node.engine.data.evictor cimport EVICT_NOTHING
from node.engine.data.key_sampler cimport KeySampler, Sampled
from node.engine.data.keyspace cimport SLOT_COUNT, Database, Key
from node.engine.data.victims cimport BATCH_SAMPLES, sample_size, word_by_hash
from node.engine.memory.entry cimport entry_key
from node.engine.memory.table cimport Table, __builtin_prefetch, table_prefetch, word_entry, word_has_expiry
from node.engine.namespaces.accounts cimport Tally, account_of, account_of_name, is_counted, note_excess
from node.engine.namespaces.key_set cimport KeySet, key_set_free, key_set_next, key_set_remove, key_set_resize
from node.engine.structures.recency cimport HEAT_QUEUE, Heat, heat_remember

cdef enum:
    SPARSE_PARTS = 4  # below this part of the keys a key set is made
    DENSE_PARTS = 3  # and above this part it is freed
    IDLE_MS = 600_000  # or after this time without an eviction
    PASSED_KEYS_MAX = 2048  # in one sample
    WALK_KEYS = 1024  # in one step
    WALKS_MAX = 64  # steps for one write
    FAIR_KEYS = 4096  # with fewer known keys, eviction waits for the walk
    WAITS_MAX = 31  # but for at most this many steps


cdef inline int64_t _eligible(Accounts accounts, const Tally *tally) noexcept:
    return tally.expiring if accounts.evictor.volatile_only else tally.keys


cdef inline int64_t _eligible_in(Accounts accounts, int first, int end) noexcept:
    cdef int64_t total = 0
    cdef Database *database
    cdef int number
    for number in range(first, end):
        database = accounts.keyspace.databases[number]
        if database != NULL:
            total += database.expiry_count if accounts.evictor.volatile_only else database.count
    return total


cdef inline bint _lacks_keys(Accounts accounts, Account account) noexcept:
    cdef int64_t count = _eligible(accounts, &account.tally)
    return account.key_set.count < count - count // 4096  # among very many keys, two may have one locator


# Evicts the keys of one account, or with None those of all accounts that allow it.
cdef class _SomeVictims(Victims):
    cdef Accounts accounts
    cdef Account account
    cdef int wait_count

    cdef inline bint _includes(self, void *account) noexcept:
        return (<Account> account).evicts if self.account is None else account == <void *> self.account

    cdef int take(self, int samples) except -1:
        cdef KeySampler sampler = self.sampler
        cdef int index, taken, wanted, count = 0, passed = 0
        cdef Sampled *sampled
        self.key_count = _eligible(self.accounts, &self.accounts.unprotected if self.account is None else &self.account.tally)
        if self.account is not None and self.account.key_set.locators != NULL:
            return self._take_listed(sample_size(samples, self.account.key_set.count))
        if self.account is None and self.accounts.uncounted_count > 0:
            self.key_count = _eligible_in(self.accounts, 0, self.keyspace.shown_count)
        wanted = sample_size(samples, self.key_count)
        while count < wanted and passed < PASSED_KEYS_MAX:
            taken = sampler.take_several(<uint32_t> (self.keyspace.random() >> 32), BATCH_SAMPLES, &self.found[count])
            if taken == 0 or (self.key_count == sampler.key_count and self.accounts.uncounted_count == 0):
                return taken
            passed += taken
            sampled = &self.found[count]
            for index in range(taken):
                self.found[count] = sampled[index]
                count += self._includes(account_of_name(self.accounts, sampled[index].place, entry_key(word_entry(sampled[index].word))))
            if count == 0 and self.accounts.uncounted_count == 0:  # few hands may all stand in another's database or slot
                sampler.restart()
        return count

    # Each loop needs the cache lines that the one before has asked for.
    cdef int _take_listed(self, int wanted) noexcept:
        cdef KeySet *keys = &self.account.key_set
        cdef Table *tables = self.keyspace.databases[self.account.database].table
        cdef Sampled *found = self.found
        cdef uint64_t locator
        cdef uint64_t *word
        cdef int index, count = 0
        for index in range(wanted):
            locator = key_set_next(keys)
            found[index] = Sampled(locator, self.account.database, locator % SLOT_COUNT)
            __builtin_prefetch(&tables[found[index].slot])
        for index in range(wanted):
            table_prefetch(&tables[found[index].slot], found[index].word)
        for index in range(wanted):
            word = word_by_hash(&tables[found[index].slot], found[index].word, 0)
            if word == NULL:
                key_set_remove(keys, found[index].word)
            elif word_has_expiry(word[0]) or not self.accounts.evictor.volatile_only:
                __builtin_prefetch(word_entry(word[0]))
                found[count].word, found[count].slot = word[0], found[index].slot
                count += 1
        return count

    cdef bint claim(self, int database, const Key *key, bint leaves_ghost) noexcept:
        cdef Account account = <Account> account_of(self.accounts, database, key)
        if not self._includes(<void *> account):
            return False
        if leaves_ghost and account.ghosts == NULL:
            account.ghosts = <Heat *> calloc(1, sizeof(Heat))
        if leaves_ghost and account.ghosts != NULL:  # eviction works without ghosts, at a lower hit ratio
            account.ghosts.kind = HEAT_QUEUE
            heat_remember(account.ghosts, key.hash, _eligible(self.accounts, &account.tally))
        return True


cdef _SomeVictims _new_victims(Accounts accounts, Account account, int first, int end):
    cdef _SomeVictims victims = _SomeVictims(accounts.evictor, first, end)
    victims.accounts, victims.account = accounts, account
    return victims


# Evicts a key of an account that is counted and has eligible keys, or looks for some. 0: neither is possible.
cdef bint _evict_from(Quotas accounts, Account account) except -1:
    cdef int64_t count = _eligible(accounts, &account.tally), total = _eligible_in(accounts, account.database, account.database + 1)
    cdef KeySet *keys = &account.key_set
    cdef _SomeVictims victims
    if account.victims is None:
        account.victims = _new_victims(accounts, account, account.database, account.database + 1)
    victims = <_SomeVictims> account.victims
    account.evicted_ms = accounts.keyspace.now_ms
    if keys.locators == NULL and count * SPARSE_PARTS < total:
        key_set_resize(keys, 0)
    if keys.locators != NULL and _lacks_keys(accounts, account):
        accounts.list_some(account.database, WALK_KEYS)
        accounts._walk_count += 1
        if keys.count == 0 or (keys.count < min(count, <int64_t> FAIR_KEYS) and victims.wait_count < WAITS_MAX):
            victims.wait_count += 1
            return True
        victims.wait_count = 0
    return victims.evict_one(accounts.evictor)


# Evicts from the accounts above their quota, in turn. 0: there is none that can.
cdef bint _evict_over(Quotas quotas) except -1:
    cdef Account account
    quotas.count_indexes()
    while quotas.over_count > 0:
        quotas._turn = quotas._turn + 1 if <int> quotas._turn + 1 < quotas.over_count else 0
        account = <Account> quotas.over[quotas._turn]
        if account.tally.used_bytes > account.quota_bytes and is_counted(quotas, account) and quotas.can_evict(account):
            if _evict_from(quotas, account):
                return True
        account.is_listed = False
        quotas.over_count -= 1
        quotas.over[quotas._turn] = quotas.over[quotas.over_count]
    return False


cdef class Quotas(Accounts):
    cdef int policy_changed(self) except -1:
        cdef Account account
        self._unprotected_victims = _new_victims(self, None, 0, self.keyspace.shown_count)
        for account in self.accounts:
            account.victims = None
            key_set_free(&account.key_set)
            note_excess(self, account)
        return 0

    cdef bint can_evict(self, Account account) noexcept:
        if not account.evicts or self.evictor.named_policy == EVICT_NOTHING:
            return False
        return _eligible(self, &account.tally) > 0 or not is_counted(self, account)

    cdef int evict_excess(self, int64_t count) except -1:
        self._walk_count = 0
        while count > 0 and self._walk_count < WALKS_MAX and _evict_over(self):
            count -= 1
        return 0

    cdef bint evict_one(self) except -1:
        cdef int64_t count = _eligible(self, &self.unprotected)
        cdef Account account
        if _evict_over(self):
            return True
        if self.uncounted_count > 0:
            if not self._unprotected_victims.evict_one(self.evictor):
                self.count_some(WALK_KEYS)
            return True
        if count == 0:
            return False
        if count * SPARSE_PARTS >= _eligible_in(self, 0, self.keyspace.shown_count):
            return self._unprotected_victims.evict_one(self.evictor)
        # Most keys are protected. The other namespaces lose keys in proportion to what they have.
        count = <int64_t> (self.keyspace.random() % <uint64_t> count)
        for account in self.accounts:
            count -= _eligible(self, &account.tally) if account.evicts else 0
            if count < 0:
                return _evict_from(self, account)
        raise RuntimeError("the keys of the namespaces do not add up")

    cdef bint tidy(self) except -1:
        cdef Account account
        cdef int unlisted = -1
        for account in self.accounts:
            note_excess(self, account)
            if account.key_set.locators == NULL:
                continue
            if (
                self.keyspace.now_ms - account.evicted_ms > IDLE_MS
                or _eligible(self, &account.tally) * DENSE_PARTS > _eligible_in(self, account.database, account.database + 1)
            ):
                key_set_free(&account.key_set)
            elif _lacks_keys(self, account):
                unlisted = account.database
        if unlisted >= 0:
            self.list_some(unlisted, WALK_KEYS)
        return unlisted >= 0
