"""Blocked clients, by the keys that they wait for. A blocking command uses this interface:

A blocking command is an ordinary handler. If it finds nothing to take, it names the keys to wait for:

    def blpop(session, args):
        wait_ms = session.wait_ms(args[-1])               # or s.wait_ms_at(index, &wait_ms) in a compiled one
        for key in args[1:-1]:
            item = ...                                    # as LPOP would
            if item is not None:
                session.propagate([b"LPOP", key])         # the effect is the command that does not wait
                return [key, item]
        return session.block_on(args[1:-1], wait_ms, TYPE_LIST)

- `block_on` returns BLOCKED. Where blocking is not allowed (EXEC, scripts, a replication stream), it returns the timeout reply at
  once. A compiled command uses `return s.wait_for(first, last, wait_ms, TYPE_LIST)` with indices in argv.
- When a key changes and holds a value of that type, the same handler runs again, for each client in order of arrival.
  `session.ready_key` then names the key. The handler tries all its keys in order again, as in Redis since 7.2. It either replies,
  or calls `block_on` again and keeps its place and its deadline.
- `words` replaces the command that is retried. XREAD uses it to replace `$` with an id.
- `on_timeout` is the reply on timeout, by default NULL_ARRAY.
- Commands need not signal that a key is ready. Reporting the change (`changed`, `mark_changed`, `propagate`, `touch_key`) does
  that, and costs nothing while no client waits.

This module and the session do the rest. A wait ends on timeout, on disconnect and on CLIENT UNBLOCK. It ends with MOVED or
UNBLOCKED when the slot moves or the node stops being primary, and with NOPERM if the user has lost the permission by the time a
key is ready. A waiting client is served right after the command or transaction that changed the key, before any other command.

This file is the bookkeeping only:

    (database, key) -> Queue   first <-> ... <-> last     one QueueNode for each session that waits for the key
    Wait               _links: its QueueNodes in all queues; leaving takes one step for each key
    _touched           queues to serve, in the order in which their keys were changed
    _deadlines         a heap; entries of ended waits are dropped when they reach the top or become too many

Rejected: a list of sessions for each key (leaving costs its length: 10,000 workers at one queue are common); a
callback that serves instead of the handler (a second way to write the same command); timers by polling.
"""

from node.engine.memory cimport entry

from heapq import heapify, heappop, heappush

# The types that a client can wait for, with the values from entry.pxd.
TYPE_LIST = entry.TYPE_LIST
TYPE_ZSET = entry.TYPE_ZSET
TYPE_STREAM = entry.TYPE_STREAM

# The deadline heap is rebuilt once it has about this many entries of ended waits.
STALE_DEADLINES_MAX = 1024
# A timer of touch_later outlives the waits that asked for it, but by no more than this.
cdef int64_t TOUCH_DELAY_MS_MAX = 10_000


cdef class Wait:
    """One session's wait for keys."""

    def __cinit__(
        self, session, int64_t deadline_ms, int database, int type, bint also_when_gone, list words, on_timeout
    ):
        self.session = session
        self.deadline_ms = deadline_ms
        self.database = database
        self.type = type
        self.also_when_gone = also_when_gone
        self.words = words
        self.on_timeout = on_timeout
        self._links = []
        self._over = False

    @property
    def keys(self):
        """The keys, as bytes."""
        cdef QueueNode link
        return [link.queue.place[1] for link in self._links]


cdef class Waiters:
    def __cinit__(self):
        self._queues = {}
        self._touched = []
        self._deadlines = []
        self._touch_ms = {}
        self._touches = []

    cdef Wait add(self, Wait wait, list keys):
        """Queues the wait once for each distinct key. Returns None and changes nothing if that would exceed PAIRS_MAX."""
        cdef Queue queue
        cdef QueueNode link
        if self.pair_count + len(keys) > PAIRS_MAX:
            return None
        for key in dict.fromkeys(keys):
            place = (wait.database, key)
            queue = self._queues.get(place)
            if queue is None:
                queue = Queue.__new__(Queue)
                queue.place = place
                self._queues[place] = queue
            link = QueueNode.__new__(QueueNode)
            link.wait = wait
            link.queue = queue
            link.before = queue.last
            if queue.last is None:
                queue.first = link
            else:
                queue.last.after = link
            queue.last = link
            self.gone_key_count += wait.also_when_gone and queue.gone_count == 0
            queue.gone_count += wait.also_when_gone
            wait._links.append(link)
        self.count += 1
        self.pair_count += len(wait._links)
        self.gone_count += wait.also_when_gone
        if wait.deadline_ms > 0:
            self._number += 1
            heappush(self._deadlines, (wait.deadline_ms, self._number, wait))
            self._update_next_deadline()
        return wait

    cdef int remove(self, Wait wait) except -1:
        """Ends a wait in all its queues. Harmless when it is over already."""
        cdef QueueNode link
        cdef Queue queue
        if wait._over:
            return 0
        wait._over = True
        self.count -= 1
        self.pair_count -= len(wait._links)
        self.gone_count -= wait.also_when_gone
        for link in wait._links:
            queue = link.queue
            if link.before is None:
                queue.first = link.after
            else:
                link.before.after = link.after
            if link.after is None:
                queue.last = link.before
            else:
                link.after.before = link.before
            link.wait = None
            queue.gone_count -= wait.also_when_gone
            self.gone_key_count -= wait.also_when_gone and queue.gone_count == 0
            if queue.first is None:
                del self._queues[queue.place]
        wait._links = []
        if len(self._deadlines) > 2 * self.count + STALE_DEADLINES_MAX:
            self._deadlines = [item for item in self._deadlines if not (<Wait> item[2])._over]
            heapify(self._deadlines)
        return 0

    cdef int touch(self, int database, bytes key) except -1:
        """Marks a changed key's queue for serving."""
        cdef Queue queue = self._queues.get((database, key))
        if queue is not None and not queue.touched:
            queue.touched = True
            self._touched.append(queue)
            self.due = True
        return 0

    cdef int touch_later(self, int database, bytes key, int64_t now_ms, int64_t delay_ms) except -1:
        """Touches a key after `delay_ms` or sooner. A key has one timer, so a command asks again each time it runs."""
        cdef int64_t when_ms = now_ms + min(delay_ms, TOUCH_DELAY_MS_MAX)
        place = (database, key)
        if place not in self._touch_ms or when_ms < self._touch_ms[place]:
            self._touch_ms[place] = when_ms
            heappush(self._touches, (when_ms, place))
            self._update_next_deadline()
        return 0

    cdef int _update_next_deadline(self) except -1:
        self.next_deadline_ms = self._deadlines[0][0] if self._deadlines else 0
        if self._touches and (self.next_deadline_ms == 0 or self._touches[0][0] < self.next_deadline_ms):
            self.next_deadline_ms = self._touches[0][0]
        return 0

    cdef int touch_all(self, int database) except -1:
        """Every key of a database (-1: of all) may have changed."""
        cdef tuple place
        for place in self._queues:
            if database < 0 or <int> place[0] == database:
                self.touch(place[0], place[1])
        return 0

    cdef list take_touched(self):
        """Returns and clears the touched queues. Queues that are touched later are returned by the next call."""
        cdef Queue queue
        taken = self._touched
        self._touched = []
        self.due = False
        for queue in taken:
            queue.touched = False
        return taken

    cdef list take_expired(self, int64_t now_ms):
        """Returns the waits that timed out, which the caller must remove. Also fires the timers of touch_later."""
        expired = []
        while self._deadlines:
            deadline_ms, _number, wait = self._deadlines[0]
            if deadline_ms > now_ms and not (<Wait> wait)._over:
                break
            heappop(self._deadlines)
            if not (<Wait> wait)._over:
                expired.append(wait)
        while self._touches and self._touches[0][0] <= now_ms:
            when_ms, place = heappop(self._touches)
            if self._touch_ms.get(place) == when_ms:
                del self._touch_ms[place]
                self.touch(place[0], place[1])
        self._update_next_deadline()
        return expired

    cdef list all_waits(self):
        """Every wait that has a key, once."""
        cdef Queue queue
        cdef QueueNode link
        found = {}
        for queue in self._queues.values():
            link = queue.first
            while link is not None:
                found[id(link.wait)] = link.wait
                link = link.after
        return list(found.values())

    @property
    def key_count(self):
        """Keys that at least one client waits for."""
        return len(self._queues)

    @property
    def deadline_count(self):
        """The size of the deadline heap, including the entries of ended waits."""
        return len(self._deadlines)

    def waiting_for(self, int database, bytes key):
        """Ids of the sessions that wait for a key, in order of arrival."""
        cdef Queue queue = self._queues.get((database, key))
        cdef QueueNode link = None if queue is None else queue.first
        found = []
        while link is not None:
            found.append(link.wait.session.id)
            link = link.after
        return found
