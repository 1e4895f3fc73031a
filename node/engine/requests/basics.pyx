"""PING, ECHO, SELECT, TIME, WAIT and the transaction commands, compiled for speed."""

from libc.limits cimport INT_MAX, INT_MIN
from libc.stdint cimport int64_t, uint8_t

from node.engine.requests.databases cimport whole_database, whole_refusal
from node.engine.requests.hot_keys cimport HotKeys
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.data.tag_metadata cimport is_word, take_invalidated
from node.engine.memory.span cimport Span, int64_to_bytes, span_bytes, span_of, span_to_int64

from node.engine.data.hidden_databases import own_database
from node.engine.requests.databases import is_own_number
from node.engine.requests.refused_select import forget_refused_select, note_refused_select
from node.engine.requests.reply import BLOCKED, NO_REPLY, CommandError, Failure

cdef tuple DISK_FAILURES = (b"MISCONF Redis is configured", b"MISCONF Errors writing")


# As in Redis, a health check then fails. A member answers, because the others would take it for failed.
cdef bint _reports_disk_failure(Session s) except -1:
    if s.apply_stream or s.running_script_or_multi or s.engine.read_only:
        return False
    return s.engine.write_refusal.startswith(DISK_FAILURES) and s.engine.context.cluster is None


cdef int _ping(Session s) except -1:
    cdef Span text
    if s.argc > 2:
        return s.reply_error("ERR wrong number of arguments for 'ping' command")
    if s.engine.write_refusal is not None and _reports_disk_failure(s):
        return s.reply_error_bytes(s.engine.write_refusal)

    if s.subscriptions is not None and s.resp == 2:  # subscribed RESP2 clients expect the reply in the form of a message
        s.reply_array(2)
        s.reply_bulk(span_of(<const char *> b"pong", 4))
        return s.reply_bulk(s.argv[1] if s.argc == 2 else span_of(NULL, 0))
    if s.argc == 2:
        if s.apply_stream and is_word(s.argv[1], "invalidated", &text):
            take_invalidated(s.keyspace, text)
        elif s.apply_stream and is_word(s.argv[1], "hot", &text):
            (<HotKeys> s.engine.observer).learn(text, s.keyspace.now_ms)
        return s.reply_bulk(s.argv[1])
    return s.reply_simple("PONG")


cdef int _echo(Session s) except -1:
    return s.reply_bulk(s.argv[1])


cdef int _time(Session s) except -1:
    cdef int64_t now_us = s.engine.context.clock_us()
    cdef uint8_t digits[24]
    s.reply_array(2)
    s.reply_bulk(span_of(digits, int64_to_bytes(now_us // 1000000, digits)))
    return s.reply_bulk(span_of(digits, int64_to_bytes(now_us % 1000000, digits)))


def refusal_at_replica(bytes name not None):
    """A replica's reply to WAIT or WAITAOF."""
    return Failure(
        b"ERR %b cannot be used with replica instances. Please also note that writes to replicas are just local and are not "
        b"propagated." % name
    )


cdef int _wait(Session s) except -1:
    cdef int64_t wanted = 0, timeout_ms = 0, count
    manager = s.engine.context.replication
    if manager.is_replica:
        return s.reply_value(refusal_at_replica(b"WAIT"))
    if not s.int64_at(1, &wanted):
        return 0
    if not span_to_int64(s.argv[2], &timeout_ms):
        return s.reply_error("ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        return s.reply_error("ERR timeout is negative")
    source = manager.feeder.source
    count = source.count_at(s.engine.effects.offset) if source.replicas else 0
    reply = count if count >= wanted else manager.feeder.wait_for_replicas(s, wanted, timeout_ms)
    if reply is BLOCKED:
        s.blocked = True
        return 0
    return s.reply_value(reply)


# The error for SELECT in a cluster or behind a proxy, or None.
cdef bytes _select_refusal(Session s, int64_t database):
    layout = s.engine.database_layout if s.engine.cluster else s.proxy_layout
    if s.key_prefix is None and (database in layout.spread or database in s.engine.changing_databases):
        return None
    if s.key_prefix is None and layout.is_whole(database) and s.proxy_layout is not None:
        return b"ERR SELECT cannot enter database %d here, because it is whole" % database
    if s.key_prefix is None and layout.is_whole(database) and s.engine.plain_clients_hint is not None:
        return whole_refusal(s, b"ERR SELECT is not allowed in cluster mode:", <int> database)
    if s.key_prefix is not None or layout.spread == {0}:
        return b"ERR SELECT is not allowed in cluster mode"
    return b"ERR DB index is out of range"


# Whether a cluster client has asked for a whole database, which only the proxy serves. A script's session has a negative id.
cdef bint _exists_elsewhere(Session s, int64_t database) except -1:
    is_cluster_client = s.proxy_layout is None and s.key_prefix is None and s.id >= 0
    return is_cluster_client and s.engine.plain_clients_hint is not None and s.engine.database_layout.is_whole(database)


cdef int _select(Session s) except -1:
    cdef int64_t database = 0
    if not s.int64_at(1, &database):
        return 0
    if database > INT_MAX or database < INT_MIN:
        return s.reply_error("ERR value is out of range, value must between -2147483648 and 2147483647")
    if s.apply_stream:
        if s.engine.log_databases:
            own = own_database(s.keyspace, database, s.engine.log_databases)
            database = -1 if own is None else own
    elif whole_database(s) >= 0 and (s.engine.cluster or s.proxy_layout is not None):
        if not is_own_number(s, database):
            return s.reply_error_bytes(b"ERR SELECT cannot leave database %d here, because it is whole" % whole_database(s))
        return s.reply_ok()
    elif (s.proxy_layout is not None or (s.engine.cluster and database != 0)) and _select_refusal(s, database) is not None:
        if _exists_elsewhere(s, database):
            note_refused_select(s, span_bytes(s.argv[1]))
        return s.reply_error_bytes(_select_refusal(s, database))
    elif database >= s.keyspace.shown_count:
        database = -1
    elif database >= s.engine.usable_databases:
        return s.reply_error("ERR DB index is out of range on a replica of this node: raise its cluster-databases")
    if database < 0 or database >= s.keyspace.database_count:
        return s.reply_error("ERR DB index is out of range")

    s.database = <int> database
    if s.notes is not None:
        forget_refused_select(s)
    return s.reply_ok()


cdef int _guarded(Session s, call) except -1:
    try:
        value = call()
    except CommandError as error:
        value = error.failure
    if value is NO_REPLY:
        return 0
    if value is None:
        return s.reply_ok()
    return s.reply_value(value)


cdef int _multi(Session s) except -1:
    return _guarded(s, s.begin_transaction)


cdef int _exec(Session s) except -1:
    return _guarded(s, s.execute_transaction)


cdef int _discard(Session s) except -1:
    return _guarded(s, s.discard_transaction)


cdef int _watch(Session s) except -1:
    cdef int index
    keys = [span_bytes(s.argv[index]) for index in range(1, s.argc)]
    return _guarded(s, lambda: s.watch(keys))


cdef int _unwatch(Session s) except -1:
    s.unwatch()
    return s.reply_ok()


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"ping", <void *> _ping)
    registry.add_compiled(b"echo", <void *> _echo)
    registry.add_compiled(b"time", <void *> _time)
    registry.add_compiled(b"wait", <void *> _wait)
    registry.add_compiled(b"select", <void *> _select)
    registry.add_compiled(b"multi", <void *> _multi)
    registry.add_compiled(b"exec", <void *> _exec)
    registry.add_compiled(b"discard", <void *> _discard)
    registry.add_compiled(b"watch", <void *> _watch)
    registry.add_compiled(b"unwatch", <void *> _unwatch)
