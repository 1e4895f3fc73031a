"""What a node does for a proxy's connection, which carries the requests of many clients and has the name ROUTER_NAME.

A proxy resends a request that was refused with MOVED, TRYAGAIN or the like. Two rules make that safe:

- A script can return any error. If that looks like a refusal, the node puts EXECUTED in front, and the proxy removes it.
- After a refusal, the node *fences* the slot on this connection: it refuses the later requests for it too, so that none overtakes
  the refused one. It also refuses all that may publish, so that no message tells of a write that has not run.
  The proxy lifts the fences with HELLO ROUTER RESUME, once it sends nothing behind a refused request.

Only the proxy knows which client sent a request. When a request enters the slow log, the node pushes a notice behind its reply,
and the proxy answers with HELLO ROUTER CLIENT. HELLO carries these words because every user may send it. Another notice tells the
proxy of an audited command in a script or a transaction, which the proxy then logs with its client.

A write that is throttled holds up the requests of all clients behind it. So a primary that throttles its writers, or soon may, keeps
pushing a third notice, and the proxy then sends reads over a second connection.

ROUTER-SELECT number WHOLE|SPREAD takes the connection into another database, until ROUTER-SELECT BACK (proxy/selection.pyx). It is no
command of the table, because it must never be refused: the request behind it would run in the wrong database. If the user may not
select that database, the node fences the connection instead.

A node can also fence a whole connection, whose requests may be late. node/cluster/proxy_connections.py says when and why.

Fences and notices begin with the first RESUME, so a router that does not know them gets none.
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t

from node.engine.memory.span cimport span_is, span_of, span_to_int64
from node.engine.requests.authorization cimport must_log_in
from node.engine.requests.key_prefix cimport KeyPrefix
from node.engine.requests.registry cimport FLAG_BLOCKING, FLAG_MAY_REPLICATE, FLAG_MOVABLEKEYS, FLAG_READONLY, FLAG_WRITE, Command
from node.engine.requests.session cimport Session
from node.engine.structures.whole_databases cimport WHOLE_DATABASES_MAX

import enum
from functools import cache

from node.engine.requests.reply import ROUTER_NAME, Failure
from node.engine.structures.whole_databases import prefix_of

NOTICE = b">3\r\n+logged\r\n"  # followed by the entry's token, and by how many replies came after the logged request's
AUDIT_NOTICE = b">5\r\n+audited\r\n"  # followed by the command's name, the user in hexadecimal, the database and the text
THROTTLE_NOTICE = b">1\r\n+throttles\r\n"
FLUSH_NOTICE = b">2\r\n+flushed\r\n:"  # followed by the flush mark (scripts/shard_scripts.pyx)
NO_LEASE_NOTICE = b">1\r\n+no lease\r\n"
CRASH_NOTICE = b">1\r\n+crashes\r\n"  # in a request of this connection (sockets/fatal_signals.pyx)

FENCE_NOTE = "fence"  # in Session.notes. dispatch.pyx reads it, and cannot import this module
cdef str HOME_NOTE = "home"  # in Session.notes: the database and the prefix before ROUTER-SELECT
cdef bytes LATE = b"TRYAGAIN The request may be late: this node was out of reach"
cdef bytes UNHEARD = b"TRYAGAIN The pop was withdrawn: the cluster did not hear its router"

cdef enum:
    SPARE_PREFIXES_MAX = 64

cdef dict _spare_prefixes = {}  # by their text
cdef object _prefix_of = cache(prefix_of)


class Fence(enum.Enum):
    """What a fenced connection is refused."""

    ARMED = "its next write, which closes the fence"
    CLOSED = "all requests for data, until RESUME"
    RECALLED = "all requests, for ever"
    POPS = "blocking writes, until RESUME"

    def refusal(self, Session session not None, Command command not None):
        """The error for a request on a fenced connection; None if it may run."""
        # A refusal of EXEC would not look like one. It aborts by itself if one of its commands was refused.
        if session.running_script_or_multi or command.name == "exec":
            return None
        if self is Fence.RECALLED:
            return LATE
        if self is Fence.POPS:
            return UNHEARD if _is_pop(command) and session.transaction is None else None

        if command.flags & (FLAG_WRITE | FLAG_MAY_REPLICATE):
            session.notes[FENCE_NOTE] = Fence.CLOSED
            return LATE
        return LATE if self is Fence.CLOSED and command.flags & (FLAG_READONLY | FLAG_MOVABLEKEYS) else None


cdef int select_for_router(Session session) except -1:
    """ROUTER-SELECT."""
    if session.argc == 2:
        _go_back(session)
        return session.reply_ok()

    if session.notes is None:
        session.notes = {}
    session.notes.setdefault(HOME_NOTE, (session.database, session.key_prefix))

    cdef bint is_whole = span_is(session.argv[2], "WHOLE")
    cdef int64_t count = WHOLE_DATABASES_MAX if is_whole else min(session.engine.usable_databases, session.keyspace.shown_count)
    cdef int64_t number = 0
    if span_to_int64(session.argv[1], &number) and 0 <= number < count and _may_select(session):
        session.key_prefix = _take_prefix(_prefix_of(number)) if is_whole else None
        session.database = 0 if is_whole else <int> number
    elif session.notes.get(FENCE_NOTE) is not Fence.RECALLED:
        session.notes[FENCE_NOTE] = Fence.CLOSED
    return session.reply_ok()


# A prefix has buffers for the running command, so only one connection may have it at a time.
cdef KeyPrefix _take_prefix(bytes text):
    return _spare_prefixes.pop(text, None) or KeyPrefix(text)


cdef int _go_back(Session session) except -1:
    cdef KeyPrefix prefix = session.key_prefix
    if session.notes is None or HOME_NOTE not in session.notes:
        return 0

    session.database, session.key_prefix = session.notes.pop(HOME_NOTE)
    session.notes = session.notes or None
    if prefix is not None and prefix is not session.key_prefix and len(_spare_prefixes) < SPARE_PREFIXES_MAX:
        _spare_prefixes[prefix.text] = prefix
    return 0


cdef bint _may_select(Session session) except -1:
    if must_log_in(session):
        return False
    return not session.user.limited or not session.user.check(session.engine.registry.get("select"), session.arguments()[:2])[0]


def arm_fence(Session session not None):
    """Has the router decide again about the writes that are on their way."""
    if session.notes is None:
        session.notes = {}
    session.notes.setdefault(FENCE_NOTE, Fence.ARMED)


cdef inline bint _is_pop(Command command) noexcept:
    return command.flags & FLAG_BLOCKING != 0 and command.flags & FLAG_WRITE != 0


def withdraw_pops(Session session not None):
    """Refuses the blocking write that waits on this connection, or else the next one, which may be held or on its way."""
    if session.waiting is not None and _is_pop(session.command):
        session.unblock(Failure(UNHEARD))
        return

    if session.notes is None:
        session.notes = {}
    session.notes.setdefault(FENCE_NOTE, Fence.POPS)


def recall(Session session not None):
    """Returns how many bytes have arrived on this connection. No request that begins behind them will run."""
    arm_fence(session)
    session.notes[FENCE_NOTE] = Fence.RECALLED
    return session.input_bytes


def send_no_lease_notice(Session session not None):
    """Tells a router that its requests wait for a lease."""
    cdef bytes notice = NO_LEASE_NOTICE
    if session.engine.has_room_to_push(len(notice)):
        session.push(span_of(<const char *> notice, len(notice)))


def resume(Session session not None):
    """HELLO ROUTER RESUME: lifts the fences."""
    session.library_name = ROUTER_NAME
    if session.notes is not None:
        session.notes.pop("fenced slots", None)
        if session.notes.get(FENCE_NOTE) in (Fence.ARMED, Fence.CLOSED, Fence.POPS):
            del session.notes[FENCE_NOTE]
        if not session.notes:
            session.notes = None  # the hot path looks no further


def send_notice(Session session not None, Command command not None, long long token):
    """Asks the router for the client of the command that has just been timed. Does nothing if the router would not understand."""
    cdef bint is_behind = False
    if session.library_name != ROUTER_NAME:
        return
    if command.brief and not session.running_script_or_multi and session.command is command:
        # The time of a brief command may be taken only when the next command begins.
        is_behind = session.engine.registry.find(session.argv[0]) != <void *> <PyObject *> command
    _push(session, b"%b:%d\r\n:%d\r\n" % (NOTICE, token, is_behind))


def send_audit_notice(Session session not None, Command command not None, int database, str text not None):
    """Tells the router that the running request has run an audited command. `text` is printable ASCII."""
    if session.library_name == ROUTER_NAME:
        _push(session, AUDIT_NOTICE + f"+{command.name}\r\n+{session.user.name.hex()}\r\n+{database}\r\n+{text}\r\n".encode("ascii"))


# A router heeds notices only on the connections that its clients share. One that waits is lent to a single client.
cdef inline bint _may_be_shared(Session session) except -1:
    return session.waiting is None and session.library_name == ROUTER_NAME


def send_throttle_notices(sessions):
    """Tells the routers among these sessions that their writes may have to wait."""
    cdef Session session
    cdef bytes notice = THROTTLE_NOTICE
    for session in sessions:
        if _may_be_shared(session) and session.engine.has_room_to_push(len(notice)):
            session.push(span_of(<const char *> notice, len(notice)))


def send_flush_notices(sessions, dict owners not None, long long mark):
    """Tells the routers among these sessions of a SCRIPT FLUSH.

    A router has connections for each login and database in use. Only the one that was used last gets the notice.

    Args:
        owners: ProxyConnections.owners. A connection that is not in it stands for a router of its own.
    """
    cdef Session session, other
    cdef dict receivers = {}
    for session in sessions:
        if not _may_be_shared(session):
            continue
        router = owners.get(session.id, session)
        other = receivers.get(router)
        if other is None or other.active_ms <= session.active_ms:
            receivers[router] = session

    cdef bytes notice = b"%b%d\r\n" % (FLUSH_NOTICE, mark)
    for session in receivers.values():
        _push(session, notice)


cdef _push(Session session, bytes notice):
    if session.engine.has_room_to_push(len(notice)):
        session.postponed_bytes += len(notice)  # not at once, where it could become a part of a held reply
        session.pushed_bytes += len(notice)
        session.engine.observer.postpone(session, notice)
        session.engine.waiters.due = True
