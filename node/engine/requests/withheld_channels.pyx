"""Lets routers withhold their clients' channels from a node that publishes nothing, so that SUBSCRIBE need not go to every node.

    router                                   node
    HELLO ROUTER SUBSCRIBERS ON-DEMAND  ->   1: agreed, because nothing was published here lately
                                        <-   PUBLISHES_NOTICE: a request that may publish has arrived, and waits
    all channels, and then COMPLETE     ->   the request runs. The router tells of each change from now on

So PUBLISH finds and counts all subscribers. If a router is silent, the request runs without its answer. That router then gets every
message that its user may read, until it has answered: only the count lacks its clients.

Patterns, shard channels and the channels of keyspace events are never withheld.
"""

from node.engine.memory.span cimport span_of
from node.engine.requests.session cimport Session

cdef enum:
    QUIET_MS = 60000  # without a request that may publish. So such requests wait at most once in this time
    CHANNELS = 0  # as in pubsub.pxd, which imports this module

PUBLISHES_NOTICE = b">1\r\n+publishes\r\n"


cpdef bint may_withhold(bytes channel):
    """Whether a router may withhold this ordinary channel."""
    return not channel.startswith(b"__")


cdef class WithheldChannels:
    """The routers that withhold channels from this node, and the requests that wait for them."""

    cdef readonly dict routers  # connection -> whether it has been asked
    cdef public object on_asked  # callable(), which must lead to `give_up`; None: no router may withhold
    cdef set _awaited
    cdef dict _publishers  # the waiting sessions, in order; values are None
    cdef long long _quiet_from_ms

    def __cinit__(self):
        self.routers = {}
        self._awaited = set()
        self._publishers = {}

    def offer(self, Session router not None):
        """A router would withhold its channels. Returns whether it may. Without cluster mode no request would ask for them."""
        if not router.engine.cluster or self.on_asked is None or router.engine.monotonic_ms < self._quiet_from_ms:
            return False
        self.routers[router] = False
        return True

    def forget(self, Session router not None):
        """The router has told all its channels, or has gone."""
        self.routers.pop(router, None)
        self._awaited.discard(router)
        if not self._awaited:
            self.give_up()

    def holds(self, Session session not None):
        """Whether a request that needs all channels must wait. If so, its session is resumed later."""
        self._ask(session)
        if not self._awaited or session.fd < 0 or session in self.routers:
            return False
        self._publishers[session] = None
        session.waits_for_halt = True  # the wait is as brief as one behind a halt, so the request outlasts its client's close too
        return True

    def give_up(self):
        """Lets the waiting requests run."""
        publishers, self._publishers = self._publishers, {}
        self._awaited.clear()
        for session in publishers:
            session.resume()

    def send_unasked(self, Session publisher not None, bytes channel not None, bytes payload not None):
        """Sends a message to the routers that have yet to say whether they want it."""
        cdef Session router
        self._ask(publisher)
        if not may_withhold(channel):
            return
        shared, subscribe = publisher.engine.observer.pubsub.of_routers, publisher.engine.registry.get("subscribe")
        unasked = []
        for router in self.routers:
            is_denied = router.user.check(subscribe, [b"subscribe", channel], router.database)[0]
            if not is_denied and not shared.has_receiver(CHANNELS, channel, router):
                unasked.append(router)
        shared.send_to(unasked, channel, payload)

    cdef int _ask(self, Session publisher) except -1:
        cdef Session router
        self._quiet_from_ms = publisher.engine.monotonic_ms + QUIET_MS
        if not self.routers or all(self.routers.values()):
            return 0
        for router in self.routers:
            if not self.routers[router]:
                self.routers[router] = True
                self._awaited.add(router)
                router.push(span_of(<const char *> PUBLISHES_NOTICE, len(PUBLISHES_NOTICE)))
        self.on_asked()
        return 0
