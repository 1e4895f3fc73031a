"""SCAN through the proxy. Its cursor (commands/scan.pyx) has a slot, whose owner takes the next step."""

cimport cython

from foundation.slots import SLOT_COUNT
from node.engine.structures.whole_databases import home_of

SLOT_BITS = 32  # the cursor has its slot above these
AT_TARGET = 1 << 52  # the slot moves key by key, and its owner sends this cursor on with ASK
cdef object IN_WHOLE = 1 << 51  # ours, among the passes, which no node counts for a proxy's SCAN
cdef object WITHOUT_MARKS = ~(AT_TARGET | IN_WHOLE)

cdef enum:
    DIGITS_MAX = 20


@cython.final
cdef class ScanStep:
    """One SCAN: where it goes, and what the node gets."""

    cdef readonly int slot
    cdef readonly bytes request
    cdef object links  # None: the database is whole
    cdef bint is_at_target

    def __call__(self, list replies not None):
        """The client's reply, given the node's one."""
        cdef bytes reply = replies[0]
        if self.links is None:
            return _marked_as_whole(reply)

        for first, last, _ in () if self.is_at_target else self.links.routes.ranges:
            if first <= self.slot <= last:
                return scanned(reply, last)
        return scanned(reply, self.slot)


cpdef ScanStep scan_step(object links, list words):
    """The step for a client with these NodeConnections; None if the cursor is invalid."""
    cdef bytes cursor = words[1]
    cdef bint is_whole = links.identity.whole
    slot = scan_slot(cursor)
    if slot is None and not is_whole:  # in a whole one, the node refuses it
        return None

    if slot is not None and int(cursor) & IN_WHOLE:
        if is_whole:
            cursor = b"%d" % (int(cursor) - IN_WHOLE)
        else:  # the database has been spread since, so the keys that are still due lie in all slots
            cursor, slot = b"0", 0

    # With the sign, a node refuses a slot that has left it, and the retries find the new owner.
    cdef ScanStep step = ScanStep.__new__(ScanStep)
    step.request = _encoded([words[0], b"+" + cursor if cursor.isdigit() else cursor, *words[2:]])
    if is_whole:
        step.slot = home_of(links.identity.database)
    else:
        step.slot, step.links, step.is_at_target = slot, links, bool(int(cursor) & AT_TARGET)
    return step


def gather_scan(client, list words not None):
    """The gatherer of SCAN."""
    cdef ScanStep step = scan_step(client.pool.links, words)
    return step is not None and client.gather((step.slot,), step, step.request)


cdef bytes _encoded(list words):
    return b"*%d\r\n%b" % (len(words), b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words]))


cdef bytes _with_cursor(object cursor, bytes keys):
    cdef bytes digits = b"%d" % cursor
    return b"*2\r\n$%d\r\n%b\r\n%b" % (len(digits), digits, keys)


cdef bytes _marked_as_whole(bytes reply):
    if reply.startswith(b"-"):
        return reply
    _, _, digits, keys = reply.split(b"\r\n", 3)
    return reply if digits == b"0" else _with_cursor(int(digits) | IN_WHOLE, keys)


cpdef object scan_slot(bytes cursor):
    """The slot at which this cursor continues; None if the cursor is invalid."""
    if not cursor.isdigit() or len(cursor) > DIGITS_MAX:
        return None
    slot = _slot_in(int(cursor))
    return slot if slot < SLOT_COUNT else None


cdef object _slot_in(object cursor):
    return (cursor & WITHOUT_MARKS) >> SLOT_BITS


cpdef bytes scanned(bytes reply, object last):
    """Adjusts the cursor in a node's reply, so that the scan visits all slots in order.

    If the node has no more keys in the current range, the scan goes on at the next slot, which another node owns.

    Args:
        last: the last slot of the current range. Keys beyond it may be returned again, as SCAN allows.
    """
    if reply.startswith(b"-"):
        return reply

    _, _, digits, keys = reply.split(b"\r\n", 3)
    if digits != b"0" and _slot_in(int(digits)) <= last:
        return reply
    return _with_cursor((last + 1) % SLOT_COUNT << SLOT_BITS, keys)
