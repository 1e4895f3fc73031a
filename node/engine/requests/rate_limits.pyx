"""`user-rate-limits`: makes a user's clients wait in turn above a number of requests a second.

A limit is a token bucket with a queue. A request without a token stalls its client as a pause does: it stays in the input, and
the pump soon stops reading that socket, so TCP holds the client back. Every SERVE_MS the pump shares the new tokens among the
clients at the front. One that has used up its share goes to the back.

The requests of a client that has closed still run, up to a backlog. At a node it keeps its turn until all have, so that its retries on
another connection come behind them. The proxy orders those by key (proxy/departures.pyx).

Only MULTI waits for a transaction. Its other commands take their tokens on credit, for which the user's next requests wait.

Commands about the connection and the server have a second bucket, so that health checks, slot maps and the operator's tools do not
queue behind a flood of the same user. Logins and administrative commands never wait. Members send each other only those.
"""

from collections import OrderedDict

from libc.stdint cimport INT64_MAX, int64_t

from node.engine.memory.checkpoints cimport progress
from node.engine.memory.span cimport span_bytes
from node.engine.requests.acl cimport User
from node.engine.requests.authorization cimport must_log_in
from node.engine.requests.metering cimport is_own_traffic
from node.engine.requests.registry cimport FLAG_ADMIN, FLAG_ASKING, FLAG_NO_AUTH, FLAG_READONLY, FLAG_WHILE_FAILING_OVER, FLAG_WRITE
from node.engine.requests.replies cimport REPLIES_ON

cdef enum:
    TOKEN = 1000  # a bucket counts thousandths, so a rate per second is also its gain per ms
    SERVE_MS = 10  # each serving delays other users' requests a little, so there are few
    BURST_MS = 50  # a bucket holds the tokens of this time, and a round through its queue aims to take no longer
    CATCH_UP_MS = 250  # what it holds during a flood, which makes up for a stall of this process, a node or the client
    REST_MS = 500  # a flood is over when nobody has waited for this long
    SUSPENDED_MS = 2000
    CONTROL_PER_S_MIN = 1000
    BACKLOG_S = 10  # a user may have as many closed clients as its limit serves in this time, within the next two bounds
    BACKLOG_MIN = 100
    BACKLOG_MAX = 1000
    BACKLOG_BYTES_MAX = 16 * 1024 * 1024
    FLOOD_BYTES_MIN = 64 * 1024
    REQUEST_BYTES = 100  # of a usual request
    REQUEST_BYTES_MIN = 7  # of a write
    NEVER_WAITS = FLAG_NO_AUTH | FLAG_ADMIN | FLAG_WHILE_FAILING_OVER | FLAG_ASKING  # the last is MIGRATE's RESTORE-ASKING

BACKLOG_FULL = "it has left, and too many closed clients wait for its user's rate limit"
cdef str CLOSED_NOTE = "closed"
cdef frozenset CONTROL_GROUPS = frozenset({"connection", "cluster", "server"})


cdef inline bint _has_closed(Session session) except -1:
    return session.notes is not None and CLOSED_NOTE in session.notes


cdef class LimitQueue:
    """A token bucket, and the sessions that wait for it."""

    cdef int64_t per_s
    cdef int64_t balance  # in thousandths of a token; negative after requests on credit
    cdef int64_t filled_ms
    cdef int64_t served_ms
    cdef int64_t open_until_ms  # until then, requests need no token
    cdef object waiting  # its keys are the sessions, the longest waiting first
    cdef bint is_listed  # in Engine.limit_queues

    def __cinit__(self, int64_t now_ms):
        self.balance, self.filled_ms = TOKEN, now_ms - BURST_MS
        self.waiting = OrderedDict()

    def forget(self, Session session not None):
        """Takes a session out of the queue."""
        del self.waiting[session]
        session.waits_for_limit = False

    cdef int64_t tokens(self, int64_t now_ms, int64_t held_ms) noexcept:
        cdef double gained = <double> (now_ms - self.filled_ms) * self.per_s  # an integer could overflow after a long rest
        self.balance += <int64_t> min(gained, <double> (TOKEN + self.per_s * held_ms - self.balance))
        self.filled_ms = now_ms
        return self.balance // <int64_t> TOKEN

    cdef bint admits(self, Session session) except -1:
        cdef int64_t now_ms = session.engine.monotonic_ms
        cdef bint is_flood = self.is_listed or (session.limit_queue is self and now_ms - self.served_ms < REST_MS)
        cdef int64_t tokens = self.tokens(now_ms, CATCH_UP_MS if is_flood else BURST_MS)
        if now_ms < self.open_until_ms:
            return True
        if session.limit_queue is self and session.limit_share > 0 and tokens > 0:
            session.limit_share -= 1
        elif session.transaction is None and (tokens <= 0 or self.waiting):
            return False
        self.balance -= TOKEN
        return True

    cdef int add(self, Session session) except -1:
        cdef Engine engine = session.engine
        if not self.is_listed:
            engine.limit_queues.append(self)
            self.is_listed = True
        if engine.limits_due_ms == 0:
            engine.limits_due_ms = engine.monotonic_ms + SERVE_MS
        self.waiting[session] = None
        if session.limit_queue is self and _has_closed(session):
            self.waiting.move_to_end(session, last=False)
        session.limit_queue, session.limit_share, session.waits_for_limit = self, 0, True
        session.user.counters.waits += 1
        return 0

    cdef int serve(self, int64_t now_ms) except -1:
        """A share is paid as it is used, so what a client without a pipeline leaves goes to the next ones.

        Only its first token is certain, and paid here. Otherwise old shares could add up to a long debt.
        """
        cdef Session session
        cdef int64_t count = len(self.waiting)
        cdef int64_t tokens = self.tokens(now_ms, CATCH_UP_MS)
        cdef int64_t share = max(1, self.per_s * BURST_MS // (TOKEN * max(count, 1)))
        cdef int64_t own_share
        cdef bint is_open = now_ms < self.open_until_ms
        self.served_ms = now_ms
        if is_open:
            tokens, share = count, 1
        while tokens > 0 and self.waiting:
            session = next(iter(self.waiting))
            self.forget(session)
            own_share = 1 + session.waiting_bytes() // REQUEST_BYTES_MIN if _has_closed(session) and not is_open else share
            session.has_token, session.limit_share = True, min(own_share, tokens) - 1
            if not is_open:
                self.balance -= TOKEN
            tokens -= own_share
            session.active_ms = now_ms  # it has not been idle
            session.resume()
        return 0


cdef class RateLimit:
    cdef LimitQueue data
    cdef LimitQueue control

    def __cinit__(self, int64_t now_ms):
        self.data, self.control = LimitQueue(now_ms), LimitQueue(now_ms)


cdef bint command_must_wait(Session session, Command command) except -1:
    cdef bint uses_data = session.transaction is not None
    if command is not None and command.children is not None and session.argc > 1:
        command = command.children.get(span_bytes(session.argv[1]).lower())
    if command is not None:
        if command.flags & NEVER_WAITS:
            return False
        uses_data = uses_data or command.flags & (FLAG_READONLY | FLAG_WRITE) != 0 or command.spec.group not in CONTROL_GROUPS
    return must_wait(session, uses_data)


cdef bint must_wait(Session session, bint uses_data) except -1:
    cdef RateLimit limit = <RateLimit> session.user.rate_limit
    cdef LimitQueue queue = limit.data if uses_data else limit.control
    if not session.waits_for_limit:  # the end of any pause resumes all stalled clients
        # No queue is served during a halt. A request that waits for its end comes here again.
        if session.has_token or not is_own_traffic(session) or must_log_in(session) or progress.halted:
            return False
        if queue.admits(session):
            session.has_token = True  # it may yet have to wait for something else
            return False
        queue.add(session)
    session.stalled = True
    return True


cdef int note_closed(Session session) except -1:
    """Lets a client that has closed keep its turn."""
    if session.user.rate_limit is not None:
        session.notes = {**(session.notes or {}), CLOSED_NOTE: True}
    return 0


def is_dead_flood(Session session not None):
    """Whether a client whose connection was reset has left more requests than its user's other clients should wait for."""
    cdef RateLimit limit = session.user.rate_limit
    if limit is None or session.reply_mode != REPLIES_ON:
        return False
    return session.inbuf.used_bytes - session.in_at > max(limit.data.per_s * BACKLOG_S * REQUEST_BYTES, <int64_t> FLOOD_BYTES_MIN)


def beyond_backlog(closed):
    """Those of these closed clients, given in the order of their closes, for which their user's backlog has no room."""
    cdef Session session
    cdef RateLimit limit
    cdef dict backlogs = {}
    cdef list surplus = []
    for session in closed:
        limit = session.user.rate_limit
        if limit is None or session.waiting_bytes() == 0:
            continue
        count, held_bytes = backlogs.get(limit, (0, 0))
        count_max = min(max(limit.data.per_s * BACKLOG_S, <int64_t> BACKLOG_MIN), <int64_t> BACKLOG_MAX)
        if count >= count_max or held_bytes >= BACKLOG_BYTES_MAX:
            surplus.append(session)
        else:
            backlogs[limit] = count + 1, held_bytes + session.waiting_bytes()
    return surplus


cpdef int serve_limit_queues(Engine engine) except -1:
    """Resumes the clients whose turn has come. The pump calls it at `limits_due_ms`."""
    cdef LimitQueue queue
    for queue in engine.limit_queues:
        queue.serve(engine.monotonic_ms)
        queue.is_listed = len(queue.waiting) > 0
    engine.limit_queues = [queue for queue in engine.limit_queues if queue.is_listed]
    engine.limits_due_ms = engine.monotonic_ms + SERVE_MS if engine.limit_queues else 0
    return 0


def suspend_limits(Engine engine not None):
    """Suspends the limits that have a queue, so that a stopping process can answer whole pipelines."""
    cdef LimitQueue queue
    for queue in engine.limit_queues:
        queue.open_until_ms = max(queue.open_until_ms, engine.monotonic_ms + SUSPENDED_MS)


def set_rate_limit(Engine engine not None, User user not None, int64_t per_s):
    """Sets the user's requests a second, at most a billion; 0: no limit. It holds for the waiting clients too."""
    cdef RateLimit limit = user.rate_limit
    if per_s > 0:
        if limit is None:
            limit = RateLimit(engine.monotonic_ms)
            user.rate_limit = limit
        limit.data.per_s, limit.control.per_s = per_s, max(per_s, <int64_t> CONTROL_PER_S_MIN)
    elif limit is not None:
        user.rate_limit = None
        limit.data.open_until_ms = limit.control.open_until_ms = INT64_MAX


def rate_limit_of(User user not None):
    """Its requests a second (0: no limit), and how many of its clients wait."""
    cdef RateLimit limit = user.rate_limit
    if limit is None:
        return 0, 0
    return limit.data.per_s, len(limit.data.waiting) + len(limit.control.waiting)
