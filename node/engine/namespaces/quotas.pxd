# Eviction that respects namespaces. See quotas.pyx.
from libc.stdint cimport int64_t

from node.engine.data.victims cimport Victims
from node.engine.namespaces.accounts cimport Account, Accounts


cdef class Quotas(Accounts):
    cdef Victims _unprotected_victims
    cdef unsigned int _turn
    cdef int64_t _walk_count  # steps since `evict_excess` began

    cdef bint can_evict(self, Account account) noexcept
    cdef int evict_excess(self, int64_t count) except -1  # evicts at most `count` keys of namespaces above their quota
    cdef bint tidy(self) except -1  # background work on the key sets; True: there is more
