"""PUBLISH, SPUBLISH, and RELAY, with which cluster members forward published messages to each other."""

from libc.stdint cimport int64_t

from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_is
from node.engine.structures.effects cimport NOBODY_READS, READER_FEEDS, READER_LOG
from node.engine.requests.call cimport EFFECTS_PENDING
from node.engine.requests.engine cimport Engine
from node.engine.requests.listeners cimport Listeners
from node.engine.requests.pubsub cimport PubSub, repeats_primary
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session

from time import monotonic

from node.engine.memory.resident import may_hold

cdef enum:
    REVIEW_STEP_BYTES = 1 << 20  # the messages for other members ask for room whenever they have grown by this much
    RELAY_BYTES = 64  # at most, around a channel and its message

cdef str SKIPS_NOTE = "skips relayed"  # in Session.notes of a member's link: its messages are older than the first subscription
cdef bytes NO_ROOM = b"OOM command not allowed: the messages for other nodes do not fit into what 'memory-limit' leaves."
cdef Py_ssize_t full_bytes = -1  # the size at which the messages of a script have last run out of room


# Messages wait in `pubsub` for the end of the turn, and are then copied once. One script can publish any amount.
# It must not fail half way, so the other members then miss messages, as they do when they are slow.
cdef bint _has_room(Session s, PubSub pubsub) except -1:
    global full_bytes
    cdef Py_ssize_t before_bytes = pubsub.for_members.used_bytes + pubsub.for_shard.used_bytes
    cdef Py_ssize_t size_bytes = s.argv[1].len_bytes + s.argv[2].len_bytes + RELAY_BYTES
    cdef Py_ssize_t after_bytes = before_bytes + size_bytes
    if before_bytes == full_bytes and s.running_script_or_multi:
        return False

    full_bytes = -1
    if after_bytes // REVIEW_STEP_BYTES == before_bytes // REVIEW_STEP_BYTES or pubsub.on_outgoing is None or s.apply_stream:
        return True
    if may_hold(after_bytes, size_bytes + after_bytes):
        return True

    if before_bytes >= REVIEW_STEP_BYTES:  # asking again for each further message would take minutes
        full_bytes = before_bytes
    return False


# Forwards the message to other nodes' subscribers: to the cluster's members, or on a stand-alone node to its replicas.
cdef int _pass_on(Session s, PubSub pubsub, bint in_shard) except -1:
    cdef Engine engine = s.engine
    cdef int index
    if engine.cluster:
        engine.observer.due = True
        engine.turn_pushed_bytes += 2 * s.argv[2].len_bytes  # the subscribers' messages need the same free memory
        is_ours = in_shard and engine.slot_owner[slot_of_span(s.argv[1])] == engine.self_owner
        return pubsub.relay(s.argv[1], s.argv[2], in_shard, not is_ours)
    if s.apply_stream or s.keyspace.replica_mode:
        return 0
    # A replica that is away gets the message from the backlog. The AOF does not need it.
    if not engine.effects.active or (not pubsub.is_replicated and engine.effects.needed[READER_LOG] != NOBODY_READS):
        return 0
    # No reply depends on a message, so it leaves `gate.written` alone. An EXEC would not, and reads would await the replica.
    if s.transaction_effects == EFFECTS_PENDING and engine.effects.needed[READER_FEEDS] == NOBODY_READS and engine.gate.closed:
        engine.effects.begin(s.database, s.argc)
    else:
        s.effect(s.argc)
    for index in range(s.argc):
        s.effect_arg(s.argv[index])
    return 0


# Whether the message comes from the AOF. Subscribers have had it in an earlier run.
cdef inline bint _is_old(Session s) noexcept:
    return s.apply_stream and s.engine.loading


cdef inline bint _begins_here(Session s) noexcept:
    return not (s.apply_stream and repeats_primary(s.engine))


cdef inline bint _routers_listen(Session s, PubSub pubsub) noexcept:
    return pubsub.of_routers.subscription_count > 0 and _begins_here(s)


cdef int64_t _publish_to_routers(Session s, PubSub pubsub, int first) except -1:
    if s.engine.cluster and _begins_here(s):
        pubsub.withheld.send_unasked(s, first)
    return pubsub.of_routers.publish(s.argv[first], s.argv[first + 1]) if _routers_listen(s, pubsub) else 0


cdef int _publish(Session s) except -1:
    cdef PubSub pubsub = (<Listeners> s.engine.observer).pubsub
    cdef int64_t count
    if _is_old(s):
        return 0
    cdef bint has_room = _has_room(s, pubsub)
    if not has_room and not s.running_script_or_multi:
        return s.reply_error_bytes(NO_ROOM)

    count = pubsub.publish(s.argv[1], s.argv[2])
    count += _publish_to_routers(s, pubsub, 1)
    if has_room:
        _pass_on(s, pubsub, False)
    return s.reply_int64(count)


cdef int _spublish(Session s) except -1:
    cdef PubSub pubsub = (<Listeners> s.engine.observer).pubsub
    cdef int64_t count
    if _is_old(s):
        return 0
    cdef bint has_room = _has_room(s, pubsub)
    if not has_room and not s.running_script_or_multi:
        return s.reply_error_bytes(NO_ROOM)

    count = pubsub.publish_in_shard(s.argv[1], s.argv[2])
    if _routers_listen(s, pubsub):
        count += pubsub.of_routers.publish_in_shard(s.argv[1], s.argv[2])
    if has_room:
        _pass_on(s, pubsub, True)
    return s.reply_int64(count)


# RELAY AGE: the next messages were published at least so many microseconds ago.
cdef int _note_age(Session s, PubSub pubsub) except -1:
    cdef int64_t age_us = 0
    if not s.int64_at(2, &age_us):
        return 0
    if s.notes is None:
        s.notes = {}
    s.notes[SKIPS_NOTE] = monotonic() - age_us / 1e6 < pubsub.first_subscribed_s
    return s.reply_ok()


cdef int _relay(Session s) except -1:
    cdef PubSub pubsub = (<Listeners> s.engine.observer).pubsub
    if s.argc == 1:  # a probe for whether this node supports RELAY
        return s.reply_ok()
    if s.argc == 2 and span_is(s.argv[1], "PROBE"):
        pubsub.answer_probe(s)
        return s.reply_ok()
    if s.argc == 3 and span_is(s.argv[1], "AGE"):
        return _note_age(s, pubsub)
    if s.argc != 4:
        return s.reply_syntax_error()
    skips = s.notes is not None and s.notes.get(SKIPS_NOTE)
    if span_is(s.argv[1], "PUBLISH"):
        return s.reply_int64(0 if skips else pubsub.publish(s.argv[2], s.argv[3]))
    if span_is(s.argv[1], "SPUBLISH"):
        return s.reply_int64(0 if skips else pubsub.publish_in_shard(s.argv[2], s.argv[3]))
    if span_is(s.argv[1], "ROUTERS"):  # from a removed node, where no router listens
        return s.reply_int64(_publish_to_routers(s, pubsub, 2))
    return s.reply_syntax_error()


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"publish", <void *> _publish)
    registry.add_compiled(b"spublish", <void *> _spublish)
    registry.add_compiled(b"relay", <void *> _relay)
