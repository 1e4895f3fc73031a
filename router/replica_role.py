"""The role that a router shows to cluster clients, in INFO, HELLO and ROLE as in CLUSTER NODES.

It is a replica, because clients add up the replies of all masters. Where a reply must name a primary, that is
the owner of slot 0, at which the router publishes.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from node.commands import connection, server
from node.commands.reports import report
from node.context import process_of
from node.engine.proxy.forwarding import is_plain
from node.engine.requests.reply import Reply, Verbatim
from node.network.endpoints import client_port

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.engine.requests.steps import Steps

ROLE_LINE: Final = re.compile(rb"^role:\w+", re.MULTILINE)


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

    def steps() -> Steps[Reply]:
        text = yield from server.info_text(session, args)
        host, port, is_up = _primary(session)
        link = b"up" if is_up else b"down"
        lines = b"role:slave\r\nmaster_host:%b\r\nmaster_port:%d\r\nmaster_link_status:%b" % (
            host,
            port,
            link,
        )
        return Verbatim(b"txt", ROLE_LINE.sub(lambda _: lines, text, count=1))

    return report(session, steps())


def _primary(session: Session) -> tuple[bytes, int, bool]:
    """Its host and port, and whether it lives. Until the cluster has one, the router names itself."""
    member = process_of(session).cluster
    assert member is not None
    topology = member.topology
    primary = topology.primary_of(topology.slot_owner(0))
    named = primary or topology.members[member.id]
    is_up = primary is not None and primary.usable
    return named.host.encode(), client_port(named, secure=session.secure), is_up
