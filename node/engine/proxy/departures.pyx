"""What the proxy has received runs, whether its client is still there or not, unless its primary has failed or is out of reach.

A *leaver* is a client that has closed with requests under way. It may have timed out, and may write again on another connection. So:

    1. A later request for a key that a leaver writes, in the same database, waits for that leaver, unless it follows on the same node
       connection.
    2. A leaver is dropped if the primary of one of its writes has failed since the write arrived. Its client may have gone on at
       another router, and a dying server would have dropped the write too.
    3. Nothing more of a leaver is sent if the primary of one of its writes is out of reach, unless it has asked for no reply. Its client
       has probably timed out, and repeats. It keeps its place until its requests in flight return, because they may still run.
    4. The same holds for a leaver that has waited in vain before it closed, if the cluster has other routers. Rule 1 cannot hold its
       retry there. A client that sends and closes at once has not waited.

A leaver waits only for earlier leavers, so the waits form no cycle.
"""

from libc.stdint cimport int64_t

from node.engine.memory.span cimport span_of
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.pipeline cimport ANSWERED, Request, whole_request
from node.engine.proxy.request_keys cimport EVERY_DATABASE
from node.engine.sockets.leaving cimport begins_with_pop, outlasts_close, wants_no_reply
from node.engine.sockets.poller cimport EPOLLOUT
from node.engine.sockets.tcp_state cimport TCP_CLOSE_WAIT, read_tcp_info, tcp_info
from node.engine.sockets.tls cimport tls_ended_silently

from node.engine.requests.rate_limits import BACKLOG_FULL, beyond_backlog
from node.engine.sockets.leaving import asks_for_no_reply

cdef enum:
    STANDSTILL_MS = 250  # between two reviews, which come every 100 ms
    KERNEL_TICK_MS = 10  # the times of tcp_info are no finer

cdef str GAVE_UP = "it has given up, and may have written again at another router"
PRIMARY_FAILED = "it has left, and the primary of its writes has failed"
cdef str OUT_OF_REACH = "it has left while the primary of its writes was out of reach"
cdef str WITHDRAWN = "it has left while CLIENT PAUSE held it, or a rate limit or a closed client its blocking command"


cdef inline bint _is_withdrawn(Pipeline client) except -1:
    if client.last_leaver != 0 and client.first == client.next and begins_with_pop(client):  # nobody would get what it takes
        return True
    return client.stalled and not outlasts_close(client)


# A client that has closed only its sending side could hold up others for ever, by leaving its replies unread.
cdef inline bint _is_slow_reader(Pipeline client) noexcept:
    return client.interest & EPOLLOUT != 0 and not client.is_gone


# Whether all its requests are on the connections that the next requests of its pool will take.
cdef bint _is_all_sent(Pipeline client) except -1:
    cdef Backend backend
    if client.waiting_bytes() > 0 or client.retry_count or client.routes != client.pool.version or client.pool.bypasses is not None:
        return False
    if client.deferred_count or client.tried_end > client.first:
        return False
    if client.blocked and (client.attempt is None or client.attempt.has_failed or client.attempt.backend.pool is None):
        return False
    for backend in client.pool.backends:
        if backend is not None and backend.lanes is not None:
            return False
    return True


cdef bint _must_follow(Pipeline client, Leaver leaver, bint is_shared) except -1:
    cdef Pipeline ahead = leaver.client
    if ahead.user is not client.user and ahead.user.rate_limit is not None:  # its limit must not slow other users
        return False
    if ahead.user is not client.user and ahead.user.limited and leaver.writes.flushes:  # nor a flush that it may not send
        return False
    if _is_slow_reader(ahead):
        return False
    return not (is_shared and ahead.pool is client.pool and _is_all_sent(ahead))


cdef int _wake_followers(Leaver leaver) except -1:
    followers, leaver.followers = leaver.followers, []
    for wake in followers:
        wake()
    return 0


# The quiet forms of memcached's meta and binary commands have a reply if they fail, so they are not muted.
cdef bint _is_quiet(Pipeline client, Request *request) except -1:
    if request.muted or request.reads or request.value != NULL:
        return request.muted
    lines = whole_request(client, request).split(b"\r\n", 4)
    return len(lines) == 5 and lines[2] == b"memcached" and asks_for_no_reply(lines[4])


# Whether it awaits the reply to a write in one of these ranges of slots.
cdef bint _may_repeat_in(Leaver leaver, object ranges) except -1:
    cdef Pipeline client = leaver.client
    cdef set slots = set(leaver.writes.slots)
    cdef Request *request
    cdef uint64_t number
    if client.in_waiting:  # this and the ring cover the writes without a key
        slots.add(client.waits_slot)
    for number in range(client.first, client.next):
        request = &client.requests[number & (client.room - 1)]
        if _is_quiet(client, request):
            return False
        if request.state != ANSWERED and not request.reads:
            slots.add(request.slot)

    is_concerned = leaver.writes.has_all_slots or any([first <= slot <= last for slot in slots for first, last in ranges])
    return is_concerned and not wants_no_reply(client)


cdef class Leaver:
    def __cinit__(self, Pipeline client not None, uint64_t number):
        self.client, self.number = client, number
        self.writes = client.pending_writes()
        self.followers = []


cdef class Departures:
    """The leavers of one pump."""

    def __cinit__(self, Pump pump not None):
        self._pump = pump
        self.leavers = {}
        self._by_name = {}

    cdef bint add(self, Pipeline client) except -1:
        """Takes a client whose input has ended. Returns False if it is to be closed at once."""
        cdef Leaver leaver
        if client in self.leavers or not client.has_work():
            return client.leave()

        leaver = Leaver(client, self.count + 1)
        if _is_withdrawn(client) or self.has_met_failure(client, leaver.writes):
            client.close_reason = WITHDRAWN if _is_withdrawn(client) else PRIMARY_FAILED
            return False

        self.count += 1
        self.leavers[client] = leaver
        for name in leaver.writes.names:
            self._by_name.setdefault(name, []).append(leaver)

        if leaver.writes.names and self.may_have_gone_on(client) and _may_repeat_in(leaver, ((0, 16383),)):
            return client.dismiss(GAVE_UP)
        return client.leave()

    cdef bint may_have_gone_on(self, Pipeline client) except -1:
        """Whether a client that has closed may have timed out, and retried at another router."""
        cdef tcp_info info
        if not self.has_other_routers or not read_tcp_info(client.fd, &info):  # only one router listens at a path
            return False

        cdef int64_t quiet_ms = info.tcpi_last_data_recv
        cdef bint may_end_with_alert = client.tls != NULL and not tls_ended_silently(client.tls)
        if not may_end_with_alert and info.tcpi_state == TCP_CLOSE_WAIT:
            return quiet_ms - <int64_t> info.tcpi_last_ack_recv >= GIVES_UP_MS
        if not may_end_with_alert and quiet_ms < GIVES_UP_MS:
            return False

        # The kernel keeps no time of a reset, and takes TLS's close_notify for the last request. So our own delay must tell.
        cdef int64_t now_ms = client.engine.monotonic_ms
        cdef int64_t held_ms = now_ms - min(client.waits_ms or now_ms, client.retry_ms or now_ms)
        cdef bint has_stood_still = self._has_missed_review() or now_ms - quiet_ms <= self._resumed_ms + KERNEL_TICK_MS
        if self._reviewed_ms == 0:  # an idle router has no reviews, but it reads at once
            has_stood_still = quiet_ms >= STANDSTILL_MS
        return held_ms >= GIVES_UP_MS or has_stood_still

    cdef int remove(self, Pipeline client) except -1:
        """Call it for each client whose connection has ended."""
        cdef Leaver leaver = self.leavers.pop(client, None)
        cdef list writers
        if leaver is None:
            return 0
        for name in leaver.writes.names:
            writers = self._by_name[name]
            writers.remove(leaver)
            if not writers:
                del self._by_name[name]
        return _wake_followers(leaver)

    cdef int note_progress(self, Pipeline client) except -1:
        """Call it when a leaver has sent requests on."""
        cdef Leaver leaver = self.leavers.get(client)
        if leaver is not None and leaver.followers and _is_all_sent(client):
            _wake_followers(leaver)
        return 0

    cdef bint _has_missed_review(self) noexcept:
        return self._reviewed_ms != 0 and self._pump.engine.monotonic_ms - self._reviewed_ms > STANDSTILL_MS

    def pause_reviews(self):
        """The proxy has no clients, so the time until the next review is no standstill."""
        self._reviewed_ms = 0

    cdef int review(self) except -1:
        """Call it several times a second."""
        cdef Leaver leaver
        if self._has_missed_review():
            self._resumed_ms = self._pump.engine.monotonic_ms
        self._reviewed_ms = self._pump.engine.monotonic_ms

        for leaver in list(self.leavers.values()):
            if _is_withdrawn(leaver.client):
                self._pump.close(leaver.client, WITHDRAWN)
            elif _is_slow_reader(leaver.client) or leaver.client.waits_for_limit:  # it may not have been so when they came
                _wake_followers(leaver)
        for client in beyond_backlog(self.leavers):
            self._pump.close(client, BACKLOG_FULL)
        return 0

    # ----------------------------------------------------------------------------------------------- order

    cdef bint holds(self, Pipeline client, RequestKeys keys, bint is_shared) except -1:
        """Whether the client's next request must wait. If so, the client goes on by itself later.

        Args:
            is_shared: the request would go to a shared connection at once.
        """
        cdef uint64_t last_number = client.last_leaver or self.count
        cdef Leaver ahead = self._last_ahead(client, keys, last_number, is_shared)
        client.last_leaver = 0 if ahead is None else last_number
        if ahead is None:
            return False
        if client.waits_ms == 0:  # if the node is missing, this wait counts towards the timeout
            client.waits_ms, client.pending_error = max(client.engine.monotonic_ms, 1), None
        ahead.followers.append(client.go_on)
        return True

    def holds_resend(self, Pipeline client not None, bytes requests not None, uint64_t last_number, wake):
        """Whether Python must wait before it sends these encoded requests. If so, `wake` is called when it should ask again.

        Args:
            last_number: `count` when it first asked. Later leavers do not hold it, or it might wait for ever.
        """
        cdef RequestKeys keys
        cdef Leaver ahead
        if not self._by_name:
            return False
        keys = RequestKeys(client, False)
        keys.add_encoded(span_of(<const char *> requests, len(requests)))
        ahead = self._last_ahead(client, keys, last_number, False)
        if ahead is not None:
            ahead.followers.append(wake)
        return ahead is not None

    # The items of `_by_name` that may stand for one of these keys.
    cdef list _names_in_common(self, RequestKeys keys):
        cdef set flushed = {database for database, name in keys.names if name is None}
        cdef list names = [*keys.names, *{(database, None) for database, _name in keys.names}, (EVERY_DATABASE, None)]
        if flushed:
            names += [each for each in self._by_name if EVERY_DATABASE in flushed or each[0] in flushed]
        return names

    # Each waits for the last one, so that the end of a leaver wakes only the next in line.
    cdef Leaver _last_ahead(self, Pipeline client, RequestKeys keys, uint64_t last_number, bint is_shared):
        cdef Leaver leaver = self.leavers.get(client)
        if not keys.names:
            return None
        if leaver is not None:
            last_number = min(last_number, leaver.number - 1)
        for name in self._names_in_common(keys):
            for leaver in reversed(self._by_name.get(name, ())):
                if leaver.number <= last_number and _must_follow(client, leaver, is_shared):
                    return leaver
        return None

    # -------------------------------------------------------------------------------------------- failures

    cdef int note_failure(self, object ranges) except -1:
        """Drops the leavers that write to these ranges of slots."""
        cdef Leaver leaver
        cdef int slot
        for first, last in ranges:
            for slot in range(max(first, 0), min(last + 1, 16384)):
                self._failed_ms[slot] = self._pump.engine.monotonic_ms
        for leaver in list(self.leavers.values()):
            if self.has_met_failure(leaver.client, leaver.writes):
                self._pump.close(leaver.client, PRIMARY_FAILED)
        return 0

    cdef int note_out_of_reach(self, object ranges, object pool) except -1:
        """Dismisses the leavers that write to these ranges of slots through this pool, or through any if it is None."""
        cdef Leaver leaver
        for leaver in list(self.leavers.values()):
            if pool is not None and leaver.client.pool is not pool:
                continue
            if leaver.client.is_dismissed or not _may_repeat_in(leaver, ranges):
                continue
            # After WATCH it has a connection of its own, whose reset takes the transaction back.
            if not leaver.client.dismiss(OUT_OF_REACH) or (leaver.client.node_watch is not None and leaver.client.blocked):
                self._pump.close(leaver.client)
        return 0

    cdef bint has_met_failure(self, Pipeline client, RequestKeys writes) except -1:
        cdef int64_t arrived_ms = client.read_ms or client.engine.monotonic_ms
        cdef int slot
        arrived_ms = min(arrived_ms, client.waits_ms or arrived_ms, client.retry_ms or arrived_ms)
        for slot in range(16384) if writes.has_all_slots else writes.slots:
            if self._failed_ms[slot] >= arrived_ms:
                return True
        return False
