# Pub/sub subscriptions.
from libc.stdint cimport int64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.requests.engine cimport Engine
from node.engine.requests.session cimport Session

cdef enum:
    CHANNELS = 0
    PATTERNS = 1
    SHARD_CHANNELS = 2
    KINDS = 3

cdef enum:
    SUBSCRIPTIONS_MAX = 8388608  # (session, name) pairs in total; each costs about 150 bytes


cdef class Subscriptions:
    """One client's subscriptions."""

    cdef readonly tuple names  # by kind: dicts whose keys are names, in the order of subscribing
    cdef Py_ssize_t held_bytes  # memory used by the names and their table entries
    cdef readonly bint are_shared  # they stand for those of a router's clients, and are in PubSub.of_routers

    cdef int64_t count(self, int kind) except -1  # the count in replies: channels and patterns count together


cdef inline bint has_own_subscriptions(Session session) noexcept:
    return session.subscriptions is not None and not (<Subscriptions> session.subscriptions).are_shared


# Whether this node only repeats the writes and events of its primary, where routers have heard of them.
cdef inline bint repeats_primary(Engine engine) noexcept:
    return not engine.is_primary if engine.cluster else engine.read_only


cdef class PubSub:
    cdef tuple receivers  # by kind: name -> {session: the clients that it stands for}, in the order of subscribing
    cdef readonly PubSub of_routers  # the shared subscriptions; None within that one
    cdef readonly int64_t subscription_count
    cdef Buf message  # owned; the message being sent
    cdef Buf for_members  # owned; messages to relay to all other members of the cluster
    cdef Buf for_shard  # owned; messages to relay within our shard
    cdef readonly object withheld  # its WithheldChannels; None within `of_routers`
    cdef readonly double first_subscribed_s  # when this node got its first own subscriber, on time.monotonic; 0: never
    cdef list relayers  # the links of other members that keep their messages until then
    cdef public bint is_replicated  # the stream has had a replica, or came from a primary: some replica may resume it
    cdef public object on_outgoing  # callable(), called after a turn that has filled `take_outgoing`; None: nothing is relayed

    # Sends to clients of this process; returns how many got it.
    cdef int64_t publish(self, Span channel, Span payload) except -1
    cdef int64_t publish_in_shard(self, Span channel, Span payload) except -1
    # Queues the message for all other members, or only for those of our shard.
    cdef int relay(self, Span channel, Span payload, bint in_shard, bint to_all) except -1
    cdef int forget(self, Session session) except -1
    cdef int _check_room(self, Py_ssize_t count) except -1
    cdef int _add(self, Session session, int kind, bytes name, object client_count) except -1
    cdef int _remove(self, Session session, int kind, bytes name) except -1
    cdef int _confirm(self, Session session, str word, bytes name, int64_t count, bint as_reply) except -1
    cdef int64_t _send(self, dict sessions) except -1
    cdef int _begin(self, int64_t count, const char *word, Py_ssize_t word_bytes) except -1
    cdef int _end(self) noexcept
