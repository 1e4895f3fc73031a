"""Lets routers withhold the channels on which a node does not publish, so that SUBSCRIBE need not go to every node.

A node names the channels that it wants by their slots, with one byte for each slot.

    router                                   node
    HELLO ROUTER SUBSCRIBERS ON-DEMAND  ->   the slots that it wants so far, or 0 if it would never ask
                                        <-   PUBLISHES_NOTICE with more slots: a request would publish there, and waits
    their channels, and then TOLD       ->   the request runs. The router tells of each change in those slots from now on

COMPLETE takes the place of TOLD once the router withholds nothing.

Job queues and locks name a channel after its key. So a node that publishes in a slot of its shard asks for all slots of the shard,
and a SUBSCRIBE goes to one such node. Other slots are asked for one by one, up to a limit. A script may publish on any channel.

So PUBLISH finds and counts all subscribers. If a router is silent, the request runs without its answer. That router then gets every
message that its user may read, until it has answered: only the count lacks its clients.

Patterns, shard channels and the channels of keyspace events are never withheld.
"""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr, memcpy, memset

from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.requests.engine cimport Engine
from node.engine.requests.queued cimport words_of
from node.engine.requests.session cimport Session

from functools import partial

cdef enum:
    SLOTS = 16384
    FOREIGN_SLOTS_MAX = 16  # each makes a publisher wait for the routers, so beyond these the node asks for all
    ASKS_HOLD_MS = 60000  # after the last ask, the wanted slots stay at least this long, so that reconnecting causes no new waits
    CHANNELS = 0  # as in pubsub.pxd, which imports this module

PUBLISHES_NOTICE = b">2\r\n+publishes\r\n"  # the slots follow
TOPIC_OF_ALL = SLOTS

cdef frozenset RUN_SCRIPTS = frozenset({"eval", "evalsha", "fcall"})  # their read-only forms cannot publish


cdef inline int _topic(Span channel) noexcept:
    if channel.len_bytes >= 2 and channel.at[0] == c'_' and channel.at[1] == c'_':
        return SLOTS
    return <int> slot_of_span(channel)


def topic_of(int kind, bytes name not None):
    """The slot by which nodes ask for this subscription, or TOPIC_OF_ALL if it is never withheld."""
    return _topic(span_of(<const char *> name, len(name))) if kind == CHANNELS else SLOTS


def among(bytes topics not None, int kind, dict counts not None):
    """The entries of `counts` whose names have one of these topics. `topics` has a byte for each, up to TOPIC_OF_ALL."""
    cdef bytes name
    if kind != CHANNELS:
        return counts if topics[SLOTS] else {}
    return {name: count for name, count in counts.items() if topics[_topic(span_of(<const char *> name, len(name)))]}


cdef inline bint _script_may_publish(Engine engine, str command, bytes word) except -1:
    if engine.registry.scripts is None or (engine.renamed and b"publish" in engine.renamed):
        return True
    return engine.registry.scripts.may_publish(command, word)


cdef class WithheldChannels:
    """The routers that withhold channels from this node, and the requests that wait for them."""

    cdef readonly dict routers  # connection -> the number of asks that it has not answered
    cdef public object on_asked  # callable(give_up), which must call that after a while; None: no router may withhold
    cdef uint8_t _wanted[SLOTS + 1]  # by topic. Each of the routers has been asked for at least these
    cdef uint8_t _settled[SLOTS + 1]  # those of them for which no router is awaited
    cdef int _foreign_count
    cdef bint _wants_all
    cdef int64_t _asked_ms
    cdef int64_t _ask_count
    cdef dict _awaited  # router -> the number of the ask since which it is awaited
    cdef dict _publishers  # the waiting sessions, in order; values are None

    def __cinit__(self):
        self.routers = {}
        self._wanted[SLOTS] = self._settled[SLOTS] = True
        self._awaited = {}
        self._publishers = {}

    def offer(self, Session router not None):
        """A router would withhold channels. Returns the slots that it must not withhold, or 0 for all of them."""
        if not router.engine.cluster or self.on_asked is None:  # no request would ask for them
            return 0
        if not self.routers and router.engine.monotonic_ms >= self._asked_ms + ASKS_HOLD_MS:
            self._foreign_count, self._wants_all = 0, False
            memset(self._wanted, False, SLOTS)
            memset(self._settled, False, SLOTS)
        if not self._wants_all:
            self.routers[router] = 0
        return self._wanted[:SLOTS]

    def note_answer(self, Session router not None):
        """The router has told the channels of its oldest open ask."""
        if self.routers.get(router):
            self.routers[router] -= 1
            if not self.routers[router]:
                self._awaited.pop(router, None)
                self._end_wait()

    def forget(self, Session router not None):
        """The router has told all its channels, or has gone."""
        self.routers.pop(router, None)
        self._awaited.pop(router, None)
        self._end_wait()

    def holds(self, Session session not None, str command not None):
        """Whether the request in argv needs channels that have yet to arrive. If so, its session is resumed later."""
        if not self.routers:
            return False
        if command == "publish":
            is_concerned = self._ask_for_channel(session.engine, session.argv[1])
        elif command == "exec":
            is_concerned = self._ask_for_queued(session)
        elif command in RUN_SCRIPTS:
            word = span_bytes(session.argv[1])
            is_concerned = _script_may_publish(session.engine, command, word) and self._ask_for_all(session.engine)
        else:  # PUBSUB
            is_concerned = self._ask_for_all(session.engine)

        if not is_concerned or not self._awaited or session.fd < 0 or session in self.routers:
            return False
        self._publishers[session] = None
        session.waits_for_halt = True  # the wait is as brief as one behind a halt, so the request outlasts its client's close too
        return True

    def send_unasked(self, Session publisher not None, int first):
        """Sends the channel and the message from argv[first] on to the routers that have yet to say whether they want it."""
        cdef Session router
        if self.on_asked is None:
            return

        # Also without routers: one that connects later learns from it that its subscribers may have missed a message.
        self._ask_for_channel(publisher.engine, publisher.argv[first])
        if not self.routers or not any(self.routers.values()) or _topic(publisher.argv[first]) == SLOTS:
            return
        channel = span_bytes(publisher.argv[first])
        shared, subscribe = publisher.engine.observer.pubsub.of_routers, publisher.engine.registry.get("subscribe")
        unasked = []
        for router, open_asks in self.routers.items():
            if open_asks and not shared.has_receiver(CHANNELS, channel, router):
                is_denied = router.user.check(subscribe, [b"subscribe", channel], router.database)[0]
                if not is_denied:
                    unasked.append(router)
        shared.send_to(unasked, channel, span_bytes(publisher.argv[first + 1]))

    # Each `_ask_for_` returns whether the request may use a channel that an awaited router withholds.
    cdef bint _ask_for_channel(self, Engine engine, Span channel) except -1:
        cdef int slot, topic = _topic(channel)
        if self._wanted[topic]:
            return not self._settled[topic]
        if 0 <= engine.self_owner == engine.slot_owner[topic]:
            for slot in range(SLOTS):
                self._wanted[slot] |= engine.slot_owner[slot] == engine.self_owner
        elif self._foreign_count < FOREIGN_SLOTS_MAX:
            self._foreign_count += 1
            self._wanted[topic] = True
        else:
            return self._ask_for_all(engine)
        self._ask(engine)
        return True

    cdef bint _ask_for_queued(self, Session session) except -1:
        cdef bint is_concerned = False, loads_script = False
        cdef bytes word
        for item in session.transaction.queued:
            words = words_of(item)
            command = words[0].lower().decode("latin-1")
            loads_script |= command in ("script", "function")
            if command == "publish":
                word = words[1]
                is_concerned |= self._ask_for_channel(session.engine, span_of(<const char *> word, len(word)))
            elif command in RUN_SCRIPTS and (loads_script or _script_may_publish(session.engine, command, words[1])):
                return self._ask_for_all(session.engine)
        return is_concerned

    cdef bint _ask_for_all(self, Engine engine) except -1:
        if not self._wants_all:
            memset(self._wanted, True, SLOTS)
            self._ask(engine)
        return True

    cdef int _ask(self, Engine engine) except -1:
        cdef Session router
        cdef bytes notice = b"%b$%d\r\n%b\r\n" % (PUBLISHES_NOTICE, SLOTS, self._wanted[:SLOTS])
        self._wants_all = memchr(self._wanted, False, SLOTS) == NULL
        self._ask_count += 1
        self._asked_ms = engine.monotonic_ms
        for router in list(self.routers):
            if not self.routers[router]:  # otherwise it is awaited already, or has let a request wait in vain
                self._awaited[router] = self._ask_count
            self.routers[router] += 1
            router.push(span_of(<const char *> notice, len(notice)))
        self.on_asked(partial(self._give_up, self._ask_count))
        return 0

    def _give_up(self, int64_t ask_number):
        for router in [each for each, since in self._awaited.items() if since == ask_number]:
            del self._awaited[router]
        self._end_wait()

    cdef int _end_wait(self) except -1:
        """Lets the waiting requests run, unless a router is awaited."""
        if not self._awaited:
            memcpy(self._settled, self._wanted, SLOTS)
            publishers, self._publishers = self._publishers, {}
            for session in publishers:
                session.resume()
        return 0
