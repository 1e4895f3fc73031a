# The chunked list. chunks.pyx has a diagram of the layout.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.alloc cimport Heap
from node.engine.memory.directory cimport Directory, directory_at, word_block
from node.engine.structures.object cimport Delivery, Object
from node.engine.memory.run cimport Item, run_next
from node.engine.memory.moves cimport Mover, Progress

cdef enum:
    CHUNK_HEAD_BYTES = 16
    CHUNK_ROOM_MAX = 8168  # with the header, this is the largest block that the heap's arenas hold: eight fill one arena

cdef struct ListChunk:
    uint32_t first  # offset of the first element, counted from the end of this header
    uint32_t end  # offset of the end of the last element
    uint32_t room  # capacity in bytes, without this header
    uint8_t bits  # one bit per delivery; a delivery needs the chunk if its bit differs from the list's polarity (delivery.pyx)
    uint8_t owed  # after the chunk has left the list: the bits of the deliveries that still need it
    uint8_t left  # 1: the chunk has left the list
    uint8_t spare

cdef struct List:
    Object head
    int64_t count
    uint64_t item_bytes  # total size of the elements, including their heads and back lengths
    Directory directory
    bint is_quicklist  # for OBJECT ENCODING: set when the list exceeds list-max-listpack-size, cleared when it shrinks to half of that

# The position of an element. Any change to the list invalidates it, unless the changing function documents otherwise.
cdef struct ListCursor:
    uint32_t chunk  # counted from the directory's first word
    uint32_t at  # offset in the chunk's bytes


# Returns the size of the back length that follows an element of len_bytes.
cdef inline uint32_t back_bytes(Py_ssize_t len_bytes) noexcept nogil:
    if len_bytes < 1 << 7:
        return 1
    if len_bytes < 1 << 14:
        return 2
    if len_bytes < 1 << 21:
        return 3
    return 4 if len_bytes < 1 << 28 else 5


cdef inline ListChunk *list_chunk(const List *l, uint32_t index) noexcept nogil:
    return <ListChunk *> word_block(directory_at(&l.directory, index)[0])


cdef inline uint8_t *chunk_bytes(ListChunk *chunk) noexcept nogil:
    return <uint8_t *> chunk + CHUNK_HEAD_BYTES


# --- snapshots. A chunk that a delivery still needs is copied on write. The deliveries own the old chunk until the last one
# releases it. ------------------------------------------------------------------------------------------------
cdef uint64_t *list_words(const List *l) noexcept nogil  # returns a malloc'ed copy of the directory's words; NULL: no memory
cdef void list_release(Heap *heap, List *l, const Delivery *delivery, ListChunk *chunk) noexcept nogil

# --- making and freeing ------------------------------------------------------------------------------
cdef List *list_new(Heap *heap) noexcept nogil  # NULL: no memory
# Frees chunks while the budget lasts and subtracts their cost from it. Frees the list itself last. 1: more remains.
cdef bint list_free_some(Heap *heap, List *l, int64_t *budget) noexcept nogil
cdef List *list_copy(Heap *heap, const List *l) noexcept nogil  # NULL: no memory
cdef bint list_compact(Mover *mover, List **place, Progress *progress) noexcept nogil  # see large.pxd
# Recounts the list and returns the bytes that it really holds; -1: a counter or a frame is wrong.
cdef int64_t list_audit(const List *l) noexcept nogil

# --- reading -----------------------------------------------------------------------------------------
# Puts the cursor on the first or last element. 0: the list is empty.
cdef bint list_end(const List *l, bint front, ListCursor *cursor) noexcept nogil
# Puts the cursor on the element at a zero-based index. 0: the index is out of range.
cdef bint list_seek(const List *l, int64_t index, ListCursor *cursor) noexcept nogil
cdef bint list_next(const List *l, ListCursor *cursor) noexcept nogil
cdef bint list_previous(const List *l, ListCursor *cursor) noexcept nogil


# Reads the element; its text borrows from the list.
cdef inline void list_item(const List *l, const ListCursor *cursor, Item *item) noexcept nogil:
    cdef ListChunk *chunk = list_chunk(l, cursor.chunk)
    run_next(chunk_bytes(chunk) + cursor.at, chunk_bytes(chunk) + chunk.end, item)


# --- changing. 0: no memory, nothing changed. An element's text must be shorter than 4 GiB - 64. -----------------
cdef bint list_push(Heap *heap, List *l, const Item *item, bint front) noexcept nogil
# Appends the first items, as long as the last chunk has room for them. Returns how many. It allocates nothing.
cdef Py_ssize_t list_fill(List *l, const Item *items, Py_ssize_t count) noexcept nogil
# Inserts before or after the element at the cursor, and puts the cursor on the new element.
cdef bint list_insert(Heap *heap, List *l, ListCursor *cursor, const Item *item, bint behind) noexcept nogil
# The cursor stays on the element.
cdef bint list_replace(Heap *heap, List *l, ListCursor *cursor, const Item *item) noexcept nogil
# Moves the cursor to the next element. 0: there is no next element.
cdef bint list_remove(Heap *heap, List *l, ListCursor *cursor) noexcept nogil
# Removes `count` elements from one end. `count` must not exceed the length of the list.
cdef void list_drop(Heap *heap, List *l, int64_t count, bint front) noexcept nogil
# Merges a chunk with its predecessor if the two fit well into one. 1: merged, so later chunk indexes are lower by one.
cdef bint list_join(Heap *heap, List *l, uint32_t index) noexcept nogil
# Moves `count` chunks to an empty list of the same heap. Takes O(count) time.
cdef bint list_adopt(Heap *heap, List *into, List *l, uint32_t index, uint32_t count) noexcept nogil
