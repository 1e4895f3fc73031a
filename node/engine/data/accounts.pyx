"""Tells apart what the keyspace's heap and its snapshots hold, for the memory budget (node/memory/)."""

from libc.stdint cimport uint64_t

from node.engine.data.keyspace cimport SLOT_COUNT, Database, Keyspace
from node.engine.data.rdb cimport SnapshotWriter
from node.engine.data.snapshot cimport _Large
from node.engine.structures.reclaim cimport reclaim_pinned_bytes

cdef extern from "malloc.h" nogil:
    int malloc_trim(size_t kept_bytes)


cdef class HeapAccounts:
    """The heap at one moment, in bytes. `indexes` and `old_copy` are parts of `wanted`."""

    cdef readonly uint64_t held, used, wanted, indexes, old_copy, loose, kept_for_snapshots

    def __cinit__(self, Keyspace keyspace not None):
        cdef Database *database
        cdef int number, slot
        self.held = keyspace.held_bytes()
        self.used = keyspace.used_bytes()
        self.wanted = keyspace.wanted_bytes()
        self.loose = keyspace.store.values.loose_bytes
        self.kept_for_snapshots = reclaim_pinned_bytes(&keyspace.reclaim)
        if keyspace.indexer is not None:
            self.indexes = keyspace.indexer.used_bytes() - keyspace.indexer.condemned_bytes()
        for number in range(keyspace.database_count):
            database = keyspace.databases[keyspace.database_count + number]
            if database != NULL:
                for slot in range(SLOT_COUNT):
                    self.old_copy += database.table[slot].used_bytes


def waiting_bytes(SnapshotWriter writer not None):
    """What a snapshot has encoded or set aside, and its reader has not taken."""
    cdef _Large large
    cdef Py_ssize_t total = writer._sink.out.used_bytes + writer._sink.aside.used_bytes
    for large in writer._snapshot.larges or ():
        total += <Py_ssize_t> large.delivery.early_bytes
    return total


def trim_malloc():
    """Returns malloc's free pages to the system, also those between blocks. It concerns the whole process."""
    malloc_trim(0)
