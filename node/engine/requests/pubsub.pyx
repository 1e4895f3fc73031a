"""Pub/sub: subscriptions, and messages on their way to clients.

    (kind, name) -> sessions     for PUBLISH: one lookup for the channel, and one match for each subscribed pattern
    session -> names by kind     for UNSUBSCRIBE without names, and for the end of a connection

A message is encoded once and copied into each receiver's output (`Session.push`). RESP2 and RESP3 differ only in the first byte.
Messages for other members are buffered once, as RELAY commands, until the links (node/cluster/messages.py) take them.

A proxy subscribes once for all its clients, at every node (router/proxy/pubsub.py). These *shared* subscriptions have a table of
their own, which gets only what begins at this node: no relayed message, and no event of a replica. A node need not know the
channels on which it does not publish (withheld_channels.pyx).

Source: https://redis.io/docs/latest/develop/interact/pubsub/
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint_quietly, progress
from node.engine.memory.glob cimport glob_matches_long, glob_matches_within
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, span_of, span_to_int64
from node.engine.requests.engine cimport Engine
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport resp_bulk, resp_prefixed
from node.engine.requests.session cimport Session

from time import monotonic

from node.engine.requests.authorization import forbids_like
from node.engine.requests.reply import CommandError
from node.engine.requests.withheld_channels import WithheldChannels

cdef enum:
    MATCH_STEPS_MAX = 4000000  # for one message without checkpoints: about 10 ms
    PATTERN_STEPS = 256  # steps that each pattern may use for a notification, in addition to the shared budget
    SPARSE_BYTES = 512  # a dictionary is rebuilt above this many bytes per entry; a full one uses about 40
    KEPT_BYTES = 65536  # buffers up to this size are kept for the next message
    SHARERS_MAX = 1 << 24  # the clients of one router
    SHARED_UNREAD_BYTES = 256 * 1024 * 1024  # up to here, no limit for one subscriber applies to a router
    SUBSCRIPTION_BYTES = 320  # overhead besides the name: two dictionary entries, and a dictionary of receivers

BY_WORD = {"channels": CHANNELS, "patterns": PATTERNS, "shard channels": SHARD_CHANNELS}
HANDOVER_NOTICE = b">1\r\n+handed over\r\n"
TAKEOVER_NOTICE = b">2\r\n+takes over\r\n:"  # followed by its rank
# What a node tells the links of other members (node/cluster/messages.py).
QUIET_NOTICE = b"+quiet\r\n"
LISTENS_NOTICE = b"+listens\r\n"

cdef str SLOW_PATTERN = "a pattern of PSUBSCRIBE takes too long to match a keyspace notification: use a simpler one"
cdef str MIXED = "ERR a connection has either its own subscriptions, or shared ones after HELLO ROUTER SUBSCRIBERS"
cdef tuple BEGUN = ("subscribe", "psubscribe", "ssubscribe")
cdef tuple ENDED = ("unsubscribe", "punsubscribe", "sunsubscribe")


cdef inline Span _span(bytes text) noexcept:
    return span_of(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))


cdef bytes _take(Buf *buf):
    taken = buf.data[:buf.used_bytes] if buf.used_bytes else b""
    buf.used_bytes = 0
    if buf.cap_bytes > KEPT_BYTES:
        buf_free(buf)
    return taken


cdef class Subscriptions:
    def __cinit__(self):
        self.names = ({}, {}, {})

    cdef int64_t count(self, int kind) except -1:
        if kind == SHARD_CHANNELS:
            return len(<dict> self.names[SHARD_CHANNELS])
        return len(<dict> self.names[CHANNELS]) + len(<dict> self.names[PATTERNS])

    def counts(self):
        """How many channels, patterns and shard channels."""
        return tuple(len(names) for names in self.names)


cdef Subscriptions _own_subscriptions(Session session):
    if session.subscriptions is not None and not has_own_subscriptions(session):
        raise CommandError(MIXED)
    return session.subscriptions


cdef int64_t _send_to_pattern(PubSub pubsub, bytes pattern, object sessions, Span channel, Span payload) except -1:
    pubsub._begin(4, "pmessage", 8)
    resp_bulk(&pubsub.message, _span(pattern))
    resp_bulk(&pubsub.message, channel)
    resp_bulk(&pubsub.message, payload)
    return pubsub._send(sessions)


cdef int64_t _send_to_channel(PubSub pubsub, Span channel, Span payload) except -1:
    cdef dict channels = pubsub.receivers[CHANNELS]
    sessions = channels.get(channel.at[:channel.len_bytes]) if channels else None
    return 0 if sessions is None else _send_message(pubsub, sessions, channel, payload)


cdef inline int64_t _send_message(PubSub pubsub, dict sessions, Span channel, Span payload) except -1:
    pubsub._begin(3, "message", 7)
    resp_bulk(&pubsub.message, channel)
    resp_bulk(&pubsub.message, payload)
    return pubsub._send(sessions)


# Each message walks all patterns, and a dictionary walks its deleted entries too.
cdef int _shrink(dict patterns) except -1:
    if patterns.__sizeof__() > SPARSE_BYTES * (len(patterns) + 8):
        kept = list(patterns.items())
        patterns.clear()
        patterns.update(kept)
    return 0


def publish_notification(PubSub pubsub not None, bytes channel not None, bytes payload not None):
    """Publishes a keyspace notification. That happens in the middle of a change, where no command may halt.

    So the subscribers of a pattern that takes too many steps are disconnected. A pattern may use
    half of the steps that are left, so one slow pattern does not starve the others.
    """
    cdef int64_t shared_steps = MATCH_STEPS_MAX, granted, steps
    cdef bytes pattern
    cdef Session session
    _send_to_channel(pubsub, _span(channel), _span(payload))
    for pattern, sessions in (<dict> pubsub.receivers[PATTERNS]).items():
        steps = granted = PATTERN_STEPS + shared_steps // 2
        if glob_matches_within(_span(pattern), _span(channel), &steps):
            _send_to_pattern(pubsub, pattern, sessions, _span(channel), _span(payload))
        elif steps < 0:
            for session in sessions:
                session.push(_span(b"-ERR closing the connection: %b\r\n" % SLOW_PATTERN.encode()))
                session.close_after_reply(SLOW_PATTERN)
        shared_steps -= max(granted - steps - PATTERN_STEPS, 0)
        progress.work_left -= ITEM_WORK + granted - steps
    pubsub._end()


def announce_handover(sessions):
    """Tells routers that their subscribers lose nothing if this node stops. They may learn of its successor only afterwards."""
    _tell_routers(sessions, HANDOVER_NOTICE)


def close_with_handover(pump):
    """At the end of a node that leads no shard: the same last notice, to the routers that have got all its messages."""
    cdef Session session
    for session in list(pump.sessions.values()):
        if _subscribes_for_router(session) and not session.output_pending_bytes:
            pump.close(session, "the server is stopping", HANDOVER_NOTICE)


def announce_takeover(sessions, long long rank):
    """Tells routers that our next messages follow those of another node (router/proxy/message_order.py).

    Args:
        rank: higher for a later takeover.
    """
    _tell_routers(sessions, b"%b%d\r\n" % (TAKEOVER_NOTICE, rank))


cdef inline bint _subscribes_for_router(Session session) except -1:
    return session.subscriptions is not None and not has_own_subscriptions(session)


cdef int _tell_routers(object sessions, bytes notice) except -1:
    cdef Session session
    for session in sessions:
        if _subscribes_for_router(session):
            session.push(_span(notice))
    return 0


# Reads the pairs of a name and its number of clients, from words[1] on.
cdef dict _client_counts(list words):
    cdef dict counts = {}
    cdef int64_t count = 0
    cdef Py_ssize_t at
    for at in range(1, len(words), 2):
        if at + 1 == len(words) or not span_to_int64(_span(words[at + 1]), &count) or not 0 <= count <= SHARERS_MAX:
            raise CommandError(f"ERR each name needs its number of clients, from 0 to {SHARERS_MAX}")
        counts[words[at]] = count
        checkpoint_quietly(LOOKUP_WORK)
    return counts


cdef int _begin_listening(PubSub pubsub) except -1:
    cdef Session link
    pubsub.first_subscribed_s = monotonic()
    for link in pubsub.relayers:
        link.push(_span(LISTENS_NOTICE))
    pubsub.relayers = []
    return 0


def reports_shared(Session session not None, int kind, bytes name not None):
    """Whether PUBSUB shows this shared subscription here.

    All nodes have it, and a sum over them must count it once. Nobody adds up what the script of a proxy's client gets.
    """
    cdef Engine engine = session.engine
    cdef int slot = <int> slot_of_span(_span(name)) if kind == SHARD_CHANNELS else 0
    cdef bint is_alone = not engine.cluster or (session.id < 0 and session.proxy_layout is not None)
    return not repeats_primary(engine) and (is_alone or engine.slot_owner[slot] == engine.self_owner)


cdef class PubSub:
    def __cinit__(self, PubSub of_routers=None):
        self.receivers = ({}, {}, {})
        self.of_routers = of_routers
        self.withheld = None if of_routers is None else WithheldChannels()
        self.relayers = []

    def __dealloc__(self):
        buf_free(&self.message)
        buf_free(&self.for_members)
        buf_free(&self.for_shard)

    # ---------------------------------------------------------------------------------------- subscribing

    def subscribe(self, Session session not None, int kind, list names not None):
        """Subscribes the client of the running command, and writes the replies.

        Args:
            kind: one of BY_WORD's values.

        Raises:
            CommandError: clients already have too many subscriptions in total. Nothing has changed.
        """
        cdef Subscriptions own = _own_subscriptions(session)
        self._check_room(len(names))
        if own is None:
            session.subscriptions = own = Subscriptions()
        if not self.first_subscribed_s:
            _begin_listening(self)
        for name in names:
            self._add(session, kind, name, 1)
            self._confirm(session, BEGUN[kind], name, own.count(kind), True)
            checkpoint_quietly(8 * LOOKUP_WORK)

    def unsubscribe(self, Session session not None, int kind, list names not None):
        """Unsubscribes the client of the running command, and writes the replies. Without names, ends all of this kind."""
        cdef Subscriptions own = _own_subscriptions(session)
        if not names and own is not None:
            names = list(own.names[kind])
        if not names:
            self._confirm(session, ENDED[kind], None, 0 if own is None else own.count(kind), True)
        for name in names:
            self._remove(session, kind, name)
            self._confirm(session, ENDED[kind], name, 0 if own is None else own.count(kind), True)
            checkpoint_quietly(8 * LOOKUP_WORK)

    def begin_sharing(self, Session session not None):
        """Makes a router's connection the subscriber for its clients. From now on its requests wait for the end of a halt."""
        cdef Subscriptions shared = Subscriptions()
        if session.subscriptions is not None:
            raise CommandError(MIXED)
        shared.are_shared = True
        session.subscriptions = shared

    def share(self, Session session not None, list words not None):
        """Sets for how many clients a router subscribes to some names.

        Args:
            words: `subscribe`, `psubscribe` or `ssubscribe`, whose permissions apply. Then pairs of a name and its number of
                clients. 0 ends the subscription.
        Raises:
            CommandError: the words are wrong or forbidden, there is no room, or `begin_sharing` is missing. Nothing has changed.
        """
        cdef str word = (<bytes> words[0]).decode("latin-1")
        if session.subscriptions is None or has_own_subscriptions(session):
            raise CommandError(MIXED)
        if word not in BEGUN:
            raise CommandError("ERR syntax error")
        kind, client_counts = BEGUN.index(word), _client_counts(words)
        wanted = [name for name, count in client_counts.items() if count]
        refusal = forbids_like(session, word, wanted) if wanted else None
        if refusal is not None:
            raise CommandError(refusal)
        self.of_routers._check_room(len(wanted))
        for name, count in client_counts.items():
            if count:
                self.of_routers._add(session, kind, name, count)
            else:
                self.of_routers._remove(session, kind, name)
            checkpoint_quietly(8 * LOOKUP_WORK)

    def keep_shard_channels(self, stays):
        """Ends the subscriptions to shard channels whose slot has moved away, and notifies the clients.

        Args:
            stays: callable(channel) that returns whether this shard still serves the channel.
        """
        cdef Subscriptions own
        for name in [name for name in self.receivers[SHARD_CHANNELS] if not stays(name)]:
            for session in list(self.receivers[SHARD_CHANNELS][name]):
                own = session.subscriptions
                self._remove(session, SHARD_CHANNELS, name)
                self._confirm(session, ENDED[SHARD_CHANNELS], name, own.count(SHARD_CHANNELS), False)

    cdef int forget(self, Session session) except -1:
        """Removes all subscriptions of a client that disconnected or was reset."""
        cdef Subscriptions own = session.subscriptions
        cdef int kind
        if own is not None:
            for kind in range(KINDS):
                for name in list(own.names[kind]):
                    (self.of_routers if own.are_shared else self)._remove(session, kind, name)
            session.subscriptions = None
            if own.are_shared:
                self.withheld.forget(session)
        return 0

    cdef int _check_room(self, Py_ssize_t count) except -1:
        if self.subscription_count + count > SUBSCRIPTIONS_MAX:
            raise CommandError(f"ERR clients of this node have {SUBSCRIPTIONS_MAX} subscriptions: try again later")
        return 0

    cdef int _add(self, Session session, int kind, bytes name, object client_count) except -1:
        cdef Subscriptions own = session.subscriptions
        (<dict> self.receivers[kind]).setdefault(name, {})[session] = client_count
        if name not in <dict> own.names[kind]:
            (<dict> own.names[kind])[name] = None
            self.subscription_count += 1
            own.held_bytes += len(name) + SUBSCRIPTION_BYTES
        return 0

    cdef int _remove(self, Session session, int kind, bytes name) except -1:
        cdef Subscriptions own = session.subscriptions
        cdef dict sessions
        if own is None or name not in <dict> own.names[kind]:
            return 0
        del (<dict> own.names[kind])[name]
        sessions = (<dict> self.receivers[kind])[name]
        del sessions[session]
        if not sessions:
            del (<dict> self.receivers[kind])[name]
            if kind == PATTERNS:
                _shrink(self.receivers[kind])
        self.subscription_count -= 1
        own.held_bytes -= len(name) + SUBSCRIPTION_BYTES
        if not own.are_shared and not any(own.names):
            session.subscriptions = None
        return 0

    cdef int _confirm(self, Session session, str word, bytes name, int64_t count, bint as_reply) except -1:
        """Sends the confirmation for one name. Like other messages, it is sent even with CLIENT REPLY OFF."""
        cdef bytes text = word.encode("ascii")
        self._begin(3, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
        if session.resp >= 3:
            self.message.data[0] = 62
        if name is not None:
            resp_bulk(&self.message, _span(name))
        elif session.resp >= 3:
            buf_append(&self.message, b"_\r\n", 3)
        else:
            buf_append(&self.message, b"$-1\r\n", 5)
        resp_prefixed(&self.message, 58, count)
        if as_reply and session.reply_mode == REPLIES_ON:
            buf_append(&session.out, self.message.data, self.message.used_bytes)
        else:
            session.push(span_of(self.message.data, self.message.used_bytes))
        return self._end()

    # ----------------------------------------------------------------------------------------- publishing

    cdef int64_t publish(self, Span channel, Span payload) except -1:
        cdef dict patterns = self.receivers[PATTERNS]
        cdef int64_t count = _send_to_channel(self, channel, payload), steps = MATCH_STEPS_MAX
        cdef list deferred = None
        cdef bytes pattern
        if patterns:
            for pattern, sessions in patterns.items():
                if steps >= 0 and glob_matches_within(_span(pattern), channel, &steps):
                    count += _send_to_pattern(self, pattern, sessions, channel, payload)
                elif steps < 0:
                    if deferred is None:
                        deferred = []
                    deferred.append(pattern)
            progress.work_left -= ITEM_WORK * len(patterns) + MATCH_STEPS_MAX - steps
        self._end()
        if deferred is not None:  # these matches may be stopped, so they come after the others are sent
            for pattern in [pattern for pattern in deferred if glob_matches_long(_span(pattern), channel)]:
                count += _send_to_pattern(self, pattern, patterns[pattern], channel, payload)
            self._end()
        return count

    def publish_locally(self, bytes channel not None, bytes payload not None):
        """Publishes to this process's clients only, without relaying. Returns the number of receivers."""
        return self.publish(_span(channel), _span(payload))

    def send_to(self, list sessions not None, bytes channel not None, bytes payload not None):
        """Sends a message to these connections as if they subscribed to its channel, and within the same limits."""
        _send_message(self, dict.fromkeys(sessions, 0), _span(channel), _span(payload))
        self._end()

    cdef int64_t publish_in_shard(self, Span channel, Span payload) except -1:
        cdef int64_t count = 0
        sessions = (<dict> self.receivers[SHARD_CHANNELS]).get(channel.at[:channel.len_bytes])
        if sessions is not None:
            self._begin(3, "smessage", 8)
            resp_bulk(&self.message, channel)
            resp_bulk(&self.message, payload)
            count = self._send(sessions)
            self._end()
        return count

    cdef int _begin(self, int64_t count, const char *word, Py_ssize_t word_bytes) except -1:
        self.message.used_bytes = 0
        resp_prefixed(&self.message, 42, count)
        return resp_bulk(&self.message, span_of(word, word_bytes))

    cdef int64_t _send(self, dict sessions) except -1:
        cdef Span message = span_of(self.message.data, self.message.used_bytes)
        cdef Session session
        cdef int64_t client_count, total = 0
        for session, client_count in sessions.items():
            self.message.data[0] = 62 if session.resp >= 3 else 42
            if self.of_routers is None and session.out.used_bytes - session.out_sent < SHARED_UNREAD_BYTES:
                session.pushed_bytes = 0
            session.push(message)
            total += client_count
        progress.work_left -= (ITEM_WORK + message.len_bytes) * len(sessions)
        return total

    cdef int _end(self) noexcept:
        if self.message.cap_bytes > KEPT_BYTES:
            buf_free(&self.message)
        return 0

    # -------------------------------------------------------------------------------------- other members

    cdef int relay(self, Span channel, Span payload, bint in_shard, bint to_all) except -1:
        cdef Buf *out = &self.for_members if to_all else &self.for_shard
        if self.on_outgoing is None:
            return 0
        buf_append(out, b"*4\r\n$5\r\nRELAY\r\n", 15)
        if in_shard:
            buf_append(out, b"$8\r\nSPUBLISH\r\n", 14)
        else:
            buf_append(out, b"$7\r\nPUBLISH\r\n", 13)
        resp_bulk(out, channel)
        resp_bulk(out, payload)
        return 0

    def answer_probe(self, Session link not None):
        """Tells a member's link if no client has ever subscribed here. It then also learns of the first one that does."""
        if not self.first_subscribed_s:
            self.relayers = [link, *[each for each in self.relayers if each is not link and each.fd >= 0]]
            link.push(_span(QUIET_NOTICE))

    def take_outgoing(self):
        """Returns and clears the encoded RELAY commands, as (for all other members, for our shard)."""
        return _take(&self.for_members), _take(&self.for_shard)

    # --------------------------------------------------------------------------------------- introspection

    def names(self, int kind, bytes pattern=None):
        """Returns the subscribed names of this kind, filtered by `pattern` if it is given."""
        names = list(self.receivers[kind])
        return names if pattern is None else [name for name in names if glob_matches_long(_span(pattern), _span(name))]

    def has_receiver(self, int kind, bytes name not None, Session session):
        """Whether this connection subscribes to the name."""
        return session in self.receivers[kind].get(name, ())

    def receiver_count(self, int kind, bytes name not None):
        """The number of clients subscribed to this name."""
        sessions = self.receivers[kind].get(name, {})
        return sum(sessions.values()) if self.of_routers is None else len(sessions)

    def name_count(self, int kind):
        """The number of channels or patterns that have a subscriber."""
        return len(self.receivers[kind])
