"""Size classes in 8-byte steps, carved from arenas of 64 KiB.

A cache holds tens of millions of entries of 30 to 200 bytes. malloc adds 8 bytes to each and rounds up to 16. That wastes 12
bytes per key on average, more than our whole table costs. So blocks of up to 8,184 bytes come from arenas, each of which holds
blocks of one size:

    chunk: 4 MiB from mmap          arena: 64 KiB, aligned to 64 KiB
    +-------+-------+-- - --+       +-----------+---------+---------+- - -+---------+------+
    | arena | arena | x 64  |       | Arena, 64 | block   | block   |     | block   | rest |
    +-------+-------+-- - --+       +-----------+---------+---------+- - -+---------+------+

A block's arena is found by masking its address, so a block needs no header. Free blocks are chained through their first four
bytes. When its last block is freed, an arena can be reused at once for any size. Its pages are returned to the system in the
background (heap_trim, called by Keyspace.free_some), a few arenas at a time. Each takes 8 us, and a million entries that expire
together free thousands of arenas within milliseconds. 16 free arenas keep their pages, so that repeatedly setting and deleting
one entry needs no system call. A chunk without a used arena is unmapped.

Above 1,152 bytes, the size classes are those of which 8 to 56 blocks fill an arena. Rounding wastes at most 20 bytes of a
1,200-byte block, 270 of 4,000 (2 % on average up to there), and 900 of 8,000. List chunks (8,184 bytes, chunks.pyx) fill an arena
exactly. Larger blocks are extents, see extents.pyx.

The buckets of tables are runs of lines and have arenas of another kind, see lines.pyx.

Overhead: 64 bytes an arena (0.1 %), plus the tail that does not fit a block (0.9 % for 1,152-byte blocks,
less for smaller), plus what is free in partly used arenas. Compaction empties those (moves.pyx).

Rejected: jemalloc or mimalloc as a dependency (classes of 16 bytes and more, no exact count per slot);
a bump log with compaction as in memcached's extstore (entries are overwritten in place too often).
"""

from libc.stdint cimport uintptr_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcpy
from posix.mman cimport MADV_DONTNEED, MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, madvise, mmap, munmap

from node.engine.memory.extents cimport extent_bytes, extent_give, extent_resize, extent_room, extent_take, extents_delete, extents_trim

cdef extern from "sys/mman.h" nogil:
    const int MADV_NOHUGEPAGE

cdef extern from *:
    """
    #include <sys/mman.h>
    #ifndef MADV_POPULATE_WRITE
    #define MADV_POPULATE_WRITE 23
    #endif
    """
    const int MADV_POPULATE_WRITE  # a kernel before 5.14 refuses it, and then faults page by page

cdef extern from "malloc.h" nogil:
    int mallopt(int parameter, int value)
    const int M_TRIM_THRESHOLD
    const int M_TOP_PAD
    const int M_MMAP_THRESHOLD

cdef extern from *:
    # 1 in the sanitizer build (setup.py): every small block comes from malloc, which the sanitizer watches.
    const bint GRAPEVINE_PLAIN_MALLOC
    int __builtin_ctzll(unsigned long long word) nogil

cdef enum:
    ROOM_BYTES = ARENA_BYTES - ARENA_HEADER_BYTES
    POPULATED_ARENAS_MIN = 1024  # in a smaller heap, the unused pages of each class's last arena would matter
    KEPT_BYTES_MAX = 33554432  # how much free memory malloc may keep at the top of its heap
    RETURNED_BYTES = 2097152  # above that, malloc returns this much at a time
    MAPPED_BYTES_MIN = 16777216  # malloc maps larger blocks, and unmaps them when they are freed


cdef Heap *heap_new() except NULL:
    cdef Heap *heap = <Heap *> calloc(1, sizeof(Heap))
    if heap == NULL:
        raise MemoryError("no memory for a heap")
    return heap


cdef void heap_delete(Heap *heap) noexcept:
    while heap.chunks != NULL:
        _chunk_delete(heap, heap.chunks)
    extents_delete(heap)
    free(heap)


cdef inline size_t _class_bytes(size_t len_bytes) noexcept nogil:
    # Blocks have at least 16 bytes, enough for the free-list link and for more than an entry header.
    if len_bytes <= SMALL_BYTES_MAX:
        return 16 if len_bytes <= 16 else (len_bytes + 7) & ~(<size_t> 7)
    return (ROOM_BYTES // (ROOM_BYTES // ((len_bytes + 7) & ~(<size_t> 7)))) & ~(<size_t> 7)


# --- chunks ------------------------------------------------------------------------------------------

cdef void *map_aligned(size_t len_bytes, size_t align_bytes) noexcept nogil:
    cdef uint8_t *mapped = <uint8_t *> mmap(NULL, len_bytes + align_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    cdef uint8_t *base
    if <void *> mapped == MAP_FAILED:
        return NULL
    # Align upward, so that the mapping adjoins the previous one and the kernel merges them. It allows only 65,530 mappings.
    base = <uint8_t *> ((<uintptr_t> mapped + align_bytes) & ~(<uintptr_t> align_bytes - 1))
    munmap(mapped, base - mapped)
    if base < mapped + align_bytes:
        munmap(base + len_bytes, mapped + align_bytes - base)
    madvise(base, len_bytes, MADV_NOHUGEPAGE)  # to form a huge page, the kernel would refill the pages that we return
    return base


cdef void _chunk_delete(Heap *heap, Chunk *chunk) noexcept nogil:
    _chunk_unlink(chunk)
    if heap.chunk_cursor == chunk:
        heap.chunk_cursor = chunk.next_mapped
    if chunk.previous_mapped != NULL:
        chunk.previous_mapped.next_mapped = chunk.next_mapped
    else:
        heap.chunks = chunk.next_mapped
    if chunk.next_mapped != NULL:
        chunk.next_mapped.previous_mapped = chunk.previous_mapped
    munmap(chunk.base, CHUNK_ARENAS * ARENA_BYTES)
    free(chunk)


cdef Chunk *_chunk_new(Heap *heap) noexcept nogil:
    cdef Chunk *chunk = <Chunk *> calloc(1, sizeof(Chunk))
    if chunk == NULL:
        return NULL
    chunk.base = <uint8_t *> map_aligned(CHUNK_ARENAS * ARENA_BYTES, ARENA_BYTES)
    if chunk.base == NULL:
        free(chunk)
        return NULL
    chunk.next_mapped = heap.chunks
    if heap.chunks != NULL:
        heap.chunks.previous_mapped = chunk
    heap.chunks = chunk
    chunk.free_mask = ~(<uint64_t> 0)
    _chunk_relist(heap, chunk)
    return chunk


# Moves a chunk to the list that matches its state.
cdef inline void _chunk_relist(Heap *heap, Chunk *chunk) noexcept nogil:
    cdef Chunk **wanted = NULL
    if chunk.dirty_mask != 0:
        wanted = &heap.dirty
    elif chunk.free_mask != 0:
        wanted = &heap.roomy
    if chunk.listed == wanted:
        return
    _chunk_unlink(chunk)
    if wanted != NULL:
        chunk.listed = wanted
        chunk.previous = NULL
        chunk.next = wanted[0]
        if wanted[0] != NULL:
            wanted[0].previous = chunk
        wanted[0] = chunk


cdef inline void _chunk_unlink(Chunk *chunk) noexcept nogil:
    if chunk.listed == NULL:
        return
    if chunk.previous != NULL:
        chunk.previous.next = chunk.next
    else:
        chunk.listed[0] = chunk.next
    if chunk.next != NULL:
        chunk.next.previous = chunk.previous
    chunk.listed = NULL


# --- arenas ------------------------------------------------------------------------------------------

cdef inline size_t _size_class(uint32_t block_bytes) noexcept nogil:
    return block_bytes >> 3 if block_bytes <= SMALL_BYTES_MAX else SMALL_CLASSES + ROOM_BYTES // block_bytes - PER_ARENA_MIN


cdef inline void _arena_link(Heap *heap, Arena *arena) noexcept nogil:
    # Insert it second, so that allocation keeps filling the first arena and the others can empty.
    cdef size_t size_class = _size_class(arena.block_bytes)
    cdef Arena *first = heap.partial[size_class]
    arena.listed = 1
    if first == NULL:
        arena.next = NULL
        arena.previous = NULL
        heap.partial[size_class] = arena
        return
    arena.previous = first
    arena.next = first.next
    if first.next != NULL:
        first.next.previous = arena
    first.next = arena


cdef inline void _arena_unlink(Heap *heap, Arena *arena) noexcept nogil:
    arena.listed = 0
    if arena.previous != NULL:
        arena.previous.next = arena.next
    else:
        heap.partial[_size_class(arena.block_bytes)] = arena.next
    if arena.next != NULL:
        arena.next.previous = arena.previous


cdef size_t arena_class(const Arena *arena) noexcept nogil:
    return _size_class(arena.block_bytes)


cdef void arena_set_evacuating(Heap *heap, Arena *arena, bint evacuating) noexcept nogil:
    arena.evacuating = evacuating
    if evacuating:  # it has room, so it is listed
        _arena_unlink(heap, arena)
        arena.listed = 1  # keeps `_give` from listing it
    else:
        _arena_link(heap, arena)


cdef Arena *arena_map(Heap *heap) noexcept nogil:
    cdef Chunk *chunk = heap.dirty if heap.dirty != NULL else heap.roomy
    cdef Arena *arena
    cdef uint64_t bit
    cdef int index
    if not heap_admits(heap, 0, ARENA_BYTES):
        return NULL
    if chunk == NULL:
        chunk = _chunk_new(heap)
        if chunk == NULL:
            return NULL
    index = __builtin_ctzll(chunk.dirty_mask if chunk.dirty_mask != 0 else chunk.free_mask)
    bit = (<uint64_t> 1) << index
    if chunk.dirty_mask & bit:
        chunk.dirty_mask &= ~bit
        heap.dirty_count -= 1
    else:
        heap.held_bytes += ARENA_BYTES
    chunk.free_mask &= ~bit
    _chunk_relist(heap, chunk)
    arena = <Arena *> (chunk.base + <size_t> index * ARENA_BYTES)
    arena.chunk = chunk
    arena.index = <uint16_t> index
    arena.evacuating = False
    arena.block_bytes = 0
    arena.listed = 0
    heap.arena_count += 1
    return arena


cdef Arena *_arena_new(Heap *heap, uint32_t block_bytes) noexcept nogil:
    cdef bint lacks_pages = heap.dirty == NULL
    cdef Arena *arena = arena_map(heap)
    if arena == NULL:
        return NULL
    if lacks_pages and heap.arena_count >= POPULATED_ARENAS_MIN:
        madvise(arena, ARENA_BYTES, MADV_POPULATE_WRITE)  # one call is cheaper than a fault for each page
    arena.block_bytes = block_bytes
    arena.used_count = 0
    arena.free_offset = 0
    arena.fresh_offset = ARENA_HEADER_BYTES
    _arena_link(heap, arena)
    return arena


cdef void arena_release(Heap *heap, Arena *arena) noexcept nogil:
    cdef Chunk *chunk = arena.chunk
    cdef uint64_t bit = (<uint64_t> 1) << arena.index
    chunk.free_mask |= bit
    chunk.dirty_mask |= bit
    heap.evacuated_count += arena.evacuating
    heap.arena_count -= 1
    heap.dirty_count += 1
    _chunk_relist(heap, chunk)


cdef bint heap_trim(Heap *heap, uint64_t keep_count, uint64_t budget_arenas) noexcept nogil:
    cdef Chunk *chunk
    cdef int index
    while heap_dirty_bytes(heap) > keep_count * ARENA_BYTES:
        if budget_arenas == 0:
            return True
        budget_arenas -= 1
        if heap.dirty_extent_bytes > heap.dirty_count * ARENA_BYTES:
            extents_trim(heap)
            continue
        chunk = heap.dirty
        index = __builtin_ctzll(chunk.dirty_mask)
        madvise(chunk.base + <size_t> index * ARENA_BYTES, ARENA_BYTES, MADV_DONTNEED)
        chunk.dirty_mask &= chunk.dirty_mask - 1
        heap.dirty_count -= 1
        heap.held_bytes -= ARENA_BYTES
        _chunk_relist(heap, chunk)
        # Keep one chunk with free arenas, so that the next arena needs no mmap.
        if ~chunk.free_mask == 0 and chunk.dirty_mask == 0 and (chunk.next != NULL or chunk.previous != NULL):
            _chunk_delete(heap, chunk)
    return False


# --- blocks ------------------------------------------------------------------------------------------

cdef void *heap_take(Heap *heap, size_t len_bytes) noexcept nogil:
    if len_bytes > BLOCK_BYTES_MAX:
        return extent_take(heap, len_bytes) if heap_admits(heap, len_bytes, len_bytes) else NULL
    return _take(heap, _class_bytes(len_bytes))


cdef inline void *_take(Heap *heap, size_t block_bytes) noexcept nogil:
    cdef Arena *arena
    cdef uint8_t *block
    if GRAPEVINE_PLAIN_MALLOC:
        heap.used_bytes += block_bytes
        heap.held_bytes += block_bytes
        return malloc(block_bytes)
    arena = heap.partial[_size_class(<uint32_t> block_bytes)]
    if arena == NULL:
        arena = _arena_new(heap, <uint32_t> block_bytes)
        if arena == NULL:
            return NULL
    if arena.free_offset != 0:
        block = <uint8_t *> arena + arena.free_offset
        arena.free_offset = (<uint32_t *> block)[0]
    else:
        block = <uint8_t *> arena + arena.fresh_offset
        arena.fresh_offset += <uint32_t> block_bytes
    arena.used_count += 1
    heap.used_bytes += block_bytes
    if arena.free_offset == 0 and arena.fresh_offset + block_bytes > ARENA_BYTES:
        _arena_unlink(heap, arena)
    return block


cdef void heap_give(Heap *heap, void *block, size_t len_bytes) noexcept nogil:
    if len_bytes > BLOCK_BYTES_MAX:
        extent_give(heap, block)
    else:
        _give(heap, block, _class_bytes(len_bytes))


cdef inline void _give(Heap *heap, void *block, size_t block_bytes) noexcept nogil:
    cdef Arena *arena
    if GRAPEVINE_PLAIN_MALLOC:
        heap.used_bytes -= block_bytes
        heap.held_bytes -= block_bytes
        free(block)
        return
    arena = block_arena(block)
    (<uint32_t *> block)[0] = arena.free_offset
    arena.free_offset = <uint32_t> (<uint8_t *> block - <uint8_t *> arena)
    arena.used_count -= 1
    heap.used_bytes -= arena.block_bytes
    if arena.used_count == 0:
        if arena.listed and not arena.evacuating:
            _arena_unlink(heap, arena)
        arena_release(heap, arena)
    elif not arena.listed:
        _arena_link(heap, arena)


cdef void *heap_resize(Heap *heap, void *block, size_t old_bytes, size_t new_bytes, size_t spare_bytes) noexcept nogil:
    cdef void *moved
    cdef size_t taken
    if old_bytes > BLOCK_BYTES_MAX and new_bytes > BLOCK_BYTES_MAX:
        taken = extent_room(block)
        # Keep the block if the new size fits and uses at least half of it.
        if new_bytes <= taken and new_bytes >= taken // 2:
            return block
        if new_bytes > taken and not heap_admits(heap, new_bytes, new_bytes - taken):
            return NULL
        return extent_resize(heap, block, min(old_bytes, new_bytes), new_bytes + spare_bytes)
    if old_bytes <= BLOCK_BYTES_MAX and new_bytes <= BLOCK_BYTES_MAX and _class_bytes(old_bytes) == _class_bytes(new_bytes):
        return block
    moved = heap_take(heap, new_bytes + (spare_bytes if new_bytes > BLOCK_BYTES_MAX else 0))
    if moved == NULL:
        return NULL
    memcpy(moved, block, old_bytes if old_bytes < new_bytes else new_bytes)
    heap_give(heap, block, old_bytes)
    return moved


cdef size_t heap_block_bytes(const void *block, size_t len_bytes) noexcept nogil:
    if len_bytes > BLOCK_BYTES_MAX:
        return extent_bytes(block)
    return _class_bytes(len_bytes)


cdef size_t heap_block_room(const void *block, size_t len_bytes) noexcept nogil:
    if len_bytes > BLOCK_BYTES_MAX:
        return extent_room(block)
    return _class_bytes(len_bytes)


def keep_pages():
    """Lets malloc keep pages that it would return to the system after each large reply.

    A 64 KB reply buffer is allocated and freed thousands of times a second. By default, malloc then grows and shrinks its heap
    each time, so every page faults and is zeroed again. That allowed 24,600 such replies a second, against 44,000 with this
    setting. It affects the whole process, so call it at startup.

    Above the trim threshold, malloc returns all free memory at the top of its heap in one step, and 32 MB take 2 to 4 ms. It
    keeps M_TOP_PAD, though, so with this setting it returns 2 MB at a time.
    """
    mallopt(M_TRIM_THRESHOLD, KEPT_BYTES_MAX)
    mallopt(M_TOP_PAD, KEPT_BYTES_MAX - RETURNED_BYTES)
    mallopt(M_MMAP_THRESHOLD, MAPPED_BYTES_MIN)
