# What the keys of each namespace use. See accounts.pyx.
cimport cython
from libc.stdint cimport int64_t, uint64_t

from node.engine.data.entries cimport BaseNamespaces
from node.engine.data.evictor cimport Evictor
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.span cimport Span
from node.engine.namespaces.key_set cimport KeySet
from node.engine.namespaces.prefixes cimport Branch, owner_of
from node.engine.structures.recency cimport Heat

cdef struct Tally:
    int64_t keys
    int64_t expiring
    int64_t used_bytes

# What some keys add to an account.
cdef struct Share:
    Tally tally
    int64_t saved_bytes
    int64_t list_count

cdef struct Events:
    int64_t hits
    int64_t misses
    int64_t writes
    int64_t evictions
    int64_t expirations
    int64_t refusals

cdef extern from *:
    const uint64_t ALL_COUNTED "UINT64_MAX"

# The state of one of the clients' databases. Its cursors are those of Keyspace.walk.
cdef struct Scope:
    Branch *prefixes  # their owners are accounts
    uint64_t counted_cursor  # the keys before it are in the tallies; ALL_COUNTED at the end
    uint64_t listed_cursor  # where the search for the keys of key sets goes on


# The keys of one namespace in one database. Only the default namespace has several accounts.
@cython.final
cdef class Account:
    cdef str name
    cdef int number  # see BaseNamespaces.number_of
    cdef int database
    cdef bint evicts
    cdef int64_t quota_bytes  # INT64_MAX: none
    cdef int64_t default_ttl_ms  # 0: none; at most max_ttl_ms
    cdef int64_t max_ttl_ms  # 0: none
    cdef Tally tally
    cdef int64_t index_bytes  # the part of tally.used_bytes that is in search indexes
    cdef int64_t saved_bytes  # the part of tally.used_bytes that compression saves
    cdef int64_t list_count
    cdef Share *shares  # owned; of the keys with a whole database's prefix, by its number
    cdef int share_count
    cdef bint lacks_shares  # there was no memory for one
    cdef Events events
    cdef bint is_listed  # in Accounts.over
    # These exist only once keys are evicted (quotas.pyx).
    cdef object victims
    cdef KeySet key_set  # the keys that the policy may evict, as far as they are known
    cdef int64_t evicted_ms
    cdef Heat *ghosts  # owned. S3-FIFO: a flood in another namespace must not displace them


cdef class Accounts(BaseNamespaces):
    cdef Keyspace keyspace
    cdef Evictor evictor
    cdef list accounts
    cdef list trees
    cdef Scope *scopes  # owned
    cdef int uncounted_count  # databases
    cdef Tally unprotected  # the sum of the accounts that evict
    cdef readonly int64_t unprotected_saved_bytes
    cdef void **over  # owned; the accounts that may have to evict, borrowed
    cdef int over_count
    cdef int64_t shift_budget_keys
    # A request asks for the same key several times.
    cdef uint64_t _last_hash
    cdef void *_last_account
    cdef int64_t _indexed_bytes  # the size of all indexes at the last `count_indexes`; -1: count them again
    cdef list _indexed_accounts

    cdef int count_indexes(self) except -1  # it is cheap if they have not changed
    cdef int count_some(self, int64_t budget_keys) except -1
    cdef int list_some(self, int database, int64_t budget_keys) except -1  # adds keys to the key sets that exist


cdef inline void *account_of_name(Accounts accounts, int database, Span name) noexcept:
    return owner_of(accounts.scopes[database].prefixes, name)


cdef inline void *account_of(Accounts accounts, int database, const Key *key) noexcept:
    if accounts._last_hash != key.hash + <uint64_t> database:
        accounts._last_hash = key.hash + <uint64_t> database
        accounts._last_account = account_of_name(accounts, database, key.name)
    return accounts._last_account


cdef inline void note_excess(Accounts accounts, Account account) noexcept:
    if account.tally.used_bytes > account.quota_bytes and account.evicts and not account.is_listed:
        account.is_listed = True
        accounts.over[accounts.over_count] = <void *> account
        accounts.over_count += 1


cdef inline bint is_counted(Accounts accounts, Account account) noexcept:
    return accounts.scopes[account.database].counted_cursor == ALL_COUNTED
