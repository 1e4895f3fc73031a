"""The role that a router shows to cluster clients, in INFO, HELLO, ROLE and CLUSTER NODES.

It is a replica, because clients add up the replies of all masters. Where a reply must name a primary, that is
the owner of slot 0, at which the router publishes.

It does not list itself. Its port has the events and subscribers of all nodes, so a client that visits every
listed address would count each twice. Clients need a line with `myself`, so they get the view of a node, as
from a load balancer.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from node.commands import connection, server
from node.commands.reports import report
from node.config.service_parameters import OWN_PORT
from node.context import process_of
from node.engine.proxy.forwarding import is_plain
from node.engine.proxy.redirecting import RedirectedClient
from node.engine.requests.reply import POLL_NAME, Reply, Verbatim
from node.monitoring.info import LOCAL
from node.network.endpoints import client_port
from router.proxy.slot_map import is_tool, show_members_to

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.engine.requests.steps import Steps

ROLE_LINE: Final = re.compile(rb"^role:\w+", re.MULTILINE)
OWN_SECTIONS: Final = frozenset({"server", "replication", "cluster"})  # of INFO: they show the role


def speaks_to_router(session: Session) -> bool:
    """Whether a client of the redirecting port means this process: by its name, or at the own port."""
    own_port = process_of(session).config.integer(OWN_PORT)
    is_at_own_port = own_port != 0 and session.local_address.endswith(f":{own_port}")
    return session.name == POLL_NAME or is_at_own_port


def listed_as_myself(session: Session) -> str:
    """The id of the member whose view this client gets in CLUSTER NODES."""
    member = process_of(session).cluster
    assert member is not None
    if not isinstance(session, RedirectedClient) or is_tool(session) or speaks_to_router(session):
        return member.id

    # `redis-cli --cluster` begins so. It would send this router what is meant for that node, even SHUTDOWN.
    if session.previous_command == "info" and not session.library_name:
        return member.id

    topology = member.topology
    shard_id = topology.slot_owner(0)
    nodes = [*topology.replicas_of(shard_id), topology.primary_of(shard_id)] if shard_id else []
    nodes += [each for each in topology.members.values() if each.kind == "node"]
    return next((each.id for each in nodes if each is not None and each.usable), member.id)


def hello(session: Session, args: list[bytes]) -> Reply:
    """HELLO. To a plain client, the proxy is a single server."""
    greeting = connection.hello(session, args)
    if not isinstance(greeting, dict):
        return greeting
    return greeting | ({b"mode": b"standalone"} if is_plain(session) else {b"role": b"replica"})


def role(session: Session, _args: list[bytes]) -> Reply:
    """ROLE. To a plain client, the proxy is a primary without replicas."""
    if is_plain(session):
        return [b"master", 0, []]
    host, port, is_up = _primary(session)
    return [b"slave", host, port, b"connected" if is_up else b"connect", 0]


def info(session: Session, args: list[bytes]) -> Reply:
    """INFO of the router alone. The proxy has its own (router/proxy/monitoring.py)."""
    if LOCAL.encode() in map(bytes.lower, args):
        show_members_to(session)

    def steps() -> Steps[Reply]:
        text = yield from server.info_text(session, args)
        return Verbatim(b"txt", with_role(session, text))

    return report(session, steps())


def with_role(session: Session, text: bytes) -> bytes:
    """The text of INFO with the role of a replica."""
    host, port, is_up = _primary(session)
    link = b"up" if is_up else b"down"
    lines = b"role:slave\r\nmaster_host:%b\r\nmaster_port:%d\r\nmaster_link_status:%b" % (host, port, link)
    return ROLE_LINE.sub(lambda _: lines, text, count=1)


def _primary(session: Session) -> tuple[bytes, int, bool]:
    """Its host and port, and whether it lives. Until the cluster has one, the router names itself."""
    member = process_of(session).cluster
    assert member is not None
    topology = member.topology
    primary = topology.primary_of(topology.slot_owner(0))
    named = primary or topology.members[member.id]
    is_up = primary is not None and primary.usable
    return named.host.encode(), client_port(named, secure=session.secure), is_up
