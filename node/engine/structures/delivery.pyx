"""How a snapshot gets a collection of ten million elements without a pause, as it was when the snapshot began.

The keyspace's rule is that a write first delivers the old value to any snapshot that still needs it. That is quick for a key of a
hundred bytes, but for a large collection it would cause a pause in proportion to its size. So the same rule applies
again inside the collection, element by element.

Every element has one byte, with one bit for each of up to eight concurrent deliveries. The collection has such a byte too, called
its polarity. A delivery still needs an element if the delivery's bit differs between the two bytes:

    at rest                 every element's byte equals the polarity
    a delivery begins       one bit of the polarity is flipped, which marks all elements as undelivered in one step
    the walk takes one      the element's bit is flipped too
    a write changes one     each delivery that needs the element copies it and flips its bit; a new element gets the polarity
    the walk has ended      every element's byte equals the polarity again

An abandoned delivery leaves its bit inconsistent across the elements. That bit is "spoiled": it is not reused until another
delivery has walked over all elements and reset it, which costs no extra work.

For a list, the elements in this sense are its 8 KB chunks. Their order matters, so the delivery copies the list's directory when it
begins, and an undelivered chunk is copied on write (chunks.pyx). The nodes of a stream work the same way (stream.pyx).
stream_delivery.pyx describes how a stream's ids and groups are delivered.

Rejected: a snapshot epoch in each element, as keys have. Epochs run out and have to be reset, in this case in every
element of every collection. Here the bits never need a walk of their own.
"""

from libc.stdlib cimport free, realloc
from libc.string cimport memcpy

from node.engine.memory.entry cimport entry_bytes

from node.engine.memory.resident import may_hold

cdef size_t REVIEW_STEP_BYTES = 1 << 20  # copies that have grown by this much ask whether they still fit

# Of all deliveries together, because one request can change thousands of collections.
cdef size_t _room_bytes = 0  # that they hold for copies
cdef size_t _unreviewed_bytes = 0
cdef bint _has_room = True  # at the last review


cdef bint delivery_begin(Delivery *delivery, Object *value, size_t early_limit_bytes) noexcept nogil:
    cdef uint8_t free_bits = <uint8_t> ~(value.reading | value.spoiled)
    if free_bits == 0:
        return False
    delivery.bit = free_bits & -free_bits
    delivery.mends = value.spoiled
    delivery.failed = False
    delivery.blind = False
    delivery.early_limit_bytes = early_limit_bytes
    delivery.early = NULL
    delivery.early_bytes = 0
    delivery.early_room = 0
    delivery.next = value.deliveries
    value.deliveries = delivery
    value.reading |= delivery.bit
    value.polarity ^= delivery.bit
    return True


cdef void _leave(Delivery *delivery, Object *value) noexcept nogil:
    global _room_bytes
    cdef Delivery **link = &value.deliveries
    while link[0] != delivery:
        link = &link[0].next
    link[0] = delivery.next
    value.reading &= <uint8_t> ~delivery.bit
    _room_bytes -= delivery.early_room
    free(delivery.early)
    delivery.early = NULL
    delivery.early_bytes = 0


cdef void delivery_end(Delivery *delivery, Object *value) noexcept nogil:
    cdef Delivery *other
    _leave(delivery, value)
    value.spoiled &= <uint8_t> ~delivery.mends
    # The repaired bits may now be reused, so other deliveries must stop resetting them.
    other = value.deliveries
    while other != NULL:
        other.mends &= <uint8_t> ~delivery.mends
        other = other.next


cdef void delivery_abandon(Delivery *delivery, Object *value) noexcept nogil:
    _leave(delivery, value)
    value.spoiled |= delivery.bit


cdef bint _review(size_t coming_bytes) noexcept with gil:
    try:
        return may_hold(_room_bytes + coming_bytes, coming_bytes)
    except MemoryError:
        return False


# The limit was set when the snapshot began, and one request can take the memory that was free then.
cdef bint _may_copy(size_t size_bytes) noexcept nogil:
    global _unreviewed_bytes, _has_room
    _unreviewed_bytes += size_bytes
    if _unreviewed_bytes >= REVIEW_STEP_BYTES or not _has_room:
        _unreviewed_bytes = 0
        _has_room = _review(size_bytes)
    return _has_room


cdef bint _keep(Delivery *delivery, const Entry *element) noexcept nogil:
    global _room_bytes
    cdef size_t need = (entry_bytes(element) + 7) & ~(<size_t> 7)
    cdef size_t room
    cdef uint8_t *grown
    if delivery.early_bytes + need > delivery.early_limit_bytes or not _may_copy(need):
        return False

    if delivery.early_room - delivery.early_bytes < need:
        room = delivery.early_bytes + need + 4096
        if room < delivery.early_room * 2:
            room = delivery.early_room * 2
        grown = <uint8_t *> realloc(delivery.early, room)
        if grown == NULL:
            return False
        delivery.early = grown
        _room_bytes += room - delivery.early_room
        delivery.early_room = room
    memcpy(delivery.early + delivery.early_bytes, element, entry_bytes(element))
    delivery.early_bytes += need
    return True


cdef void delivery_keep(Object *value, Entry *element) noexcept nogil:
    cdef Delivery *delivery = value.deliveries
    while delivery != NULL:
        if delivery_take(delivery, value, element) and not delivery.failed and not _keep(delivery, element):
            delivery.failed = True
        delivery = delivery.next
