"""A connection's line in CLIENT LIST and CLIENT INFO. Monitors list thousands of them every few seconds."""

from libc.stdint cimport int64_t

from node.engine.requests.call cimport receives_stream
from node.engine.requests.info_lines cimport Lines
from node.engine.requests.session cimport Session

from sys import getsizeof

from node.engine.requests.connection_state import ConnectionState
from node.engine.requests.reply import ROUTER_NAME
from node.engine.sockets.census import memory_of

# In Session.notes of a client that a router relays: the port by which the node knows it.
RELAY_PORT_NOTE = "relay port"

cdef object PLAIN = ConnectionState((0, 0, 0), False, 0, False, -1, False, False)


cpdef object state_of(Session session):
    """Its ConnectionState. For a client of a proxy, that is the state of its node connections."""
    at_nodes = getattr(session, "state_at_nodes", None)
    if at_nodes is not None:
        return at_nodes

    cdef bint is_blocked = session.blocked and session.steps is None
    tracker = session.tracking
    if session.subscriptions is None and session.watching is None and tracker is None:
        if not (session.monitors or is_blocked or session.import_source):
            return PLAIN

    return ConnectionState(
        (0, 0, 0) if session.subscriptions is None else session.subscriptions.counts(),
        session.monitors,
        session.watching_count,
        is_blocked,
        -1 if tracker is None else tracker.redirect_id,
        tracker is not None and tracker.prefixes is not None,
        session.import_source,
        tracker is not None and tracker.broken,
    )


cpdef str flags_of(Session session, object state):
    """The field `flags`."""
    cdef str flags = "O" if state.monitors else ""
    if receives_stream(session):
        flags += "S"
    if session.apply_stream:
        flags += "M"
    if state is not PLAIN and any(state.subscriptions):
        flags += "P"
    if session.transaction is not None:
        flags += "x"
    if state.is_blocked:
        flags += "b"
    if state.redirect_id >= 0:
        flags += "t" + "R" * state.is_redirect_broken + "B" * state.broadcasts
    if session.watching is not None and session.watch_broken:
        flags += "d"
    if session.closing:
        flags += "c"
    if session.address.startswith(("unixsocket", "/")):
        flags += "U"
    if session.readonly_mode:
        flags += "r"
    if session.no_evict:
        flags += "e"
    if session.no_touch:
        flags += "T"
    if state.imports:
        flags += "I"
    return flags or "N"


cpdef str capa_of(Session session):
    """What the client has announced with CLIENT CAPA. A proxy's connection is redirected without that."""
    return "" if session.redirect is None or session.name == ROUTER_NAME else "r"


cpdef str relay_field(Session session):
    """The last field of a relayed client; '' for other clients."""
    port = session.notes and session.notes.get(RELAY_PORT_NOTE)
    return f" relay-port={port}" if port else ""


def client_line(Session session not None, int64_t now_ms, Session asker=None):
    """The line, with its end.

    Args:
        now_ms: the engine's monotonic clock.
        asker: the client whose command is running.
    """
    cdef Lines line = Lines()
    state = state_of(session)
    channels, patterns, shard_channels = state.subscriptions

    line.count("id=", session.id)
    line.word(" addr=", session.address)
    line.word(" laddr=", session.local_address)
    line.count(" fd=", session.fd)
    line.word(" name=", session.name)
    line.count(" age=", max(0, now_ms - session.created_ms) // 1000)
    line.count(" idle=", max(0, now_ms - session.active_ms) // 1000)
    line.word(" flags=", flags_of(session, state))
    line.count(" db=", session.database_number)
    line.count(" sub=", channels)
    line.count(" psub=", patterns)
    line.count(" ssub=", shard_channels)
    line.count(" multi=", session.queued_count)
    line.count(" watch=", state.watched_count)

    _add_buffers(line, session)
    line.word(" cmd=", session.last_command)
    line.word(" user=", (<object> session.user).name)
    line.count(" redir=", state.redirect_id)
    line.count(" resp=", session.resp)
    line.word(" lib-name=", session.library_name)
    line.word(" lib-ver=", session.library_version)

    line.count(" io-thread=0 tot-net-in=", session.input_bytes)
    line.count(" tot-net-out=", session.output_bytes)
    line.count(" tot-cmds=", session.command_count - (session is asker or session.blocked))

    # Some clients refuse fields that they do not know, so these two appear only where they apply.
    line.word("", relay_field(session))
    line.word("", " capa=r\n" if capa_of(session) else "\n")
    return line.text()


cdef int _add_buffers(Lines line, Session session) except -1:
    cdef int64_t query_bytes = session.query_buffered_bytes
    cdef int64_t pending_bytes = session.output_pending_bytes
    line.count(" qbuf=", query_bytes)
    line.count(" qbuf-free=", <int64_t> session.query_capacity_bytes - query_bytes)
    line.count(" argv-mem=", session.argument_bytes)
    line.count(" multi-mem=", session.queued_bytes)
    line.count(" rbs=", session.output_capacity_bytes)
    line.count(" rbp=", pending_bytes)
    line.count(" obl=", pending_bytes)
    line.count(" oll=0 omem=0 tot-mem=", getsizeof(session) + memory_of(session))
    return line.word(" events=", "rw" if pending_bytes and session.fd >= 0 else "r")
