# The allocator for entries and buckets. Small blocks come from arenas and have no header, so the caller passes a block's size
# when it frees the block.
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t, uintptr_t

cdef enum:
    ARENA_BYTES = 65536
    ARENA_HEADER_BYTES = 64
    SMALL_BYTES_MAX = 1152  # a 1 KB value with a 32-byte key and an expiry still fits
    BLOCK_BYTES_MAX = 8184  # the largest block in an arena; larger ones are extents (extents.pyx)
    PER_ARENA_MIN = 8  # how many blocks of BLOCK_BYTES_MAX fit into an arena
    SMALL_CLASSES = 145  # SMALL_BYTES_MAX / 8 + 1; class 0 and 1 (8 bytes) are not used
    CLASS_COUNT = 194  # SMALL_CLASSES, plus one class for each count of larger blocks per arena, 8 to 56
    CHUNK_ARENAS = 64
    DIRTY_ARENAS_KEPT = 16
    LINE_BINS = 10
    HOLE_BINS = 104  # eight for each power of two from 8 KiB to 64 MiB

cdef struct Chunk:
    uint8_t *base  # 64 arenas, aligned to ARENA_BYTES; mapped by this chunk, unmapped with it
    uint64_t free_mask  # bit i: arena i is not in use
    uint64_t dirty_mask  # bit i: arena i is free, but its pages are still resident
    Chunk **listed  # the heap list that holds this chunk: `dirty` or `roomy`; NULL when it is full
    Chunk *next
    Chunk *previous
    Chunk *next_mapped  # in Heap.chunks
    Chunk *previous_mapped

cdef struct Arena:
    Arena *next  # in Heap.partial[class] while it has room
    Arena *previous
    Chunk *chunk
    uint32_t block_bytes  # 0 in an arena of lines
    uint32_t used_count
    uint32_t free_offset  # offset of the first block in the free list; 0: none
    uint32_t fresh_offset  # blocks from here on were never handed out
    uint16_t index  # within its chunk
    uint16_t evacuating  # compaction is emptying it (moves.pyx); it is in no list
    uint32_t listed  # nonzero while it is in a heap list; also set in an evacuating arena of blocks

# Both are private to extents.pyx.
cdef struct Region:
    Region *next
    Region *previous
    uint64_t used_bytes
    uint64_t held_bytes  # bytes in resident pages
    uint64_t dirty_bytes  # the part of held_bytes in pages that can be returned
    uint32_t pool
    bint evacuating

cdef struct Hole:
    uint64_t word
    Region *region
    Hole *next  # in its bin
    Hole *previous
    Hole *older  # the queue of holes with dirty bytes
    Hole *newer
    uint64_t dirty_bytes

cdef struct Heap:
    uint64_t used_bytes  # in blocks handed out, rounding and headers included
    uint64_t held_bytes  # the process's real cost: whole arenas, and the resident pages of regions
    # Until a client's write has changed something (Evictor.guard), the heap takes no memory from the system beyond these. 0: no limit.
    uint64_t used_bytes_max
    uint64_t block_bytes_max
    bint refused  # one of these limits has refused an allocation
    uint64_t arena_count  # in use
    uint64_t dirty_count  # free arenas whose pages were not returned yet
    Chunk *dirty  # chunks with free arenas that still have their pages
    Chunk *roomy  # other chunks with free arenas
    Arena *partial[CLASS_COUNT]  # arenas with free blocks, by size class
    Arena *line_bins[LINE_BINS]  # arenas of lines (lines.pyx) by the logarithm of their longest hole
    Chunk *chunks  # all chunks
    Region *regions
    Hole *holes[2][HOLE_BINS]  # by pool and size
    Hole *oldest_dirty
    Hole *newest_dirty
    uint64_t dirty_extent_bytes  # in free pages of regions, not returned yet
    # Where compaction's sweep continues. Unmapping advances them.
    Chunk *chunk_cursor
    Region *region_cursor
    uint64_t evacuated_count  # arenas and regions that became empty while they were evacuating
    uint32_t salt_count  # see Members.salt


# Returns the arena of a small block. For any other block the result is meaningless.
cdef inline Arena *block_arena(const void *block) noexcept nogil:
    return <Arena *> (<uintptr_t> block & ~(<uintptr_t> ARENA_BYTES - 1))


# Free memory that `heap_trim` can return.
cdef inline uint64_t heap_dirty_bytes(const Heap *heap) noexcept nogil:
    return heap.dirty_count * ARENA_BYTES + heap.dirty_extent_bytes


# Whether a block may have `block_bytes`, of which `more_bytes` are new.
cdef inline bint heap_admits(Heap *heap, size_t block_bytes, size_t more_bytes) noexcept nogil:
    if heap.used_bytes_max == 0 or (block_bytes <= heap.block_bytes_max and heap.used_bytes + more_bytes <= heap.used_bytes_max):
        return True
    heap.refused = True
    return False


cdef Heap *heap_new() except NULL
cdef void heap_delete(Heap *heap) noexcept  # every block must have been freed
# NULL when there is no memory. Blocks are aligned to 8.
cdef void *heap_take(Heap *heap, size_t len_bytes) noexcept nogil
cdef void heap_give(Heap *heap, void *block, size_t len_bytes) noexcept nogil
# Like realloc: keeps the first min(old, new) bytes. Without memory, returns NULL and leaves the old block intact. A large block
# may get `spare_bytes` of extra capacity.
cdef void *heap_resize(Heap *heap, void *block, size_t old_bytes, size_t new_bytes, size_t spare_bytes) noexcept nogil
# The allocated size of a block of len_bytes, and its usable size.
cdef size_t heap_block_bytes(const void *block, size_t len_bytes) noexcept nogil
cdef size_t heap_block_room(const void *block, size_t len_bytes) noexcept nogil
# arena_map returns an unused arena, with `chunk` and `index` set. arena_release frees it.
cdef Arena *arena_map(Heap *heap) noexcept nogil
cdef void arena_release(Heap *heap, Arena *arena) noexcept nogil
cdef size_t arena_class(const Arena *arena) noexcept nogil
cdef void arena_set_evacuating(Heap *heap, Arena *arena, bint evacuating) noexcept nogil  # `evacuating` must differ from the current state
# Zeroed pages at a multiple of `align_bytes`, a power of two. NULL: no memory.
cdef void *map_aligned(size_t len_bytes, size_t align_bytes) noexcept nogil
# Returns free pages to the system until at most keep_count arenas' worth is left. True: the budget ran out first.
cdef bint heap_trim(Heap *heap, uint64_t keep_count, uint64_t budget_arenas) noexcept nogil
