"""CLUSTER SLOTS, SHARDS and NODES at the ports for plain clients: one primary, the proxy, has all slots.

Some clients take any server that answers these commands for a cluster. Given the nodes' addresses, they would
leave the proxy, and lose the whole databases and the commands that cover all shards.

Tools need the members. They get them with GRAPEVINE CLUSTER, on a connection named POLL_NAME, or after
INFO LOCAL, with which the tools of every version begin their questions.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from client.topology import Address, BadView, parse_address
from foundation.slots import SLOT_COUNT
from node.commands.cluster import MEMBER_NOTE
from node.context import process_of
from node.engine.proxy.forwarding import is_plain
from node.engine.requests.reply import POLL_NAME, Reply, Verbatim
from node.network.endpoints import client_port

if TYPE_CHECKING:
    from gossip.topology import MemberView
    from node.command_table import CommandSpec
    from node.config.config import Config
    from node.engine.requests.session import Session

_LOOPBACKS: Final = ("127.0.0.1", "::1")
_TOOL_NOTE: Final = "tool"  # in Session.notes
# These libraries enter cluster mode unasked, and take an empty host for the one that they have dialled. That
# also works behind a published port or a load balancer. Not every cluster client understands an empty host.
_DETECT_CLUSTERS: Final = frozenset({b"rueidis", b"valkey"})
# This one understands it too. Given a router's IP address, it would forget the name that it has dialled, and
# never find the router that replaces this one.
_FORGETS_ITS_SEEDS: Final = b"redis-py"


class _Primary(NamedTuple):
    """The proxy as one client sees it. An empty host means the one that the client has dialled."""

    member: MemberView
    address: Address
    secure: bool


def show_members_to(session: Session) -> None:
    """Marks a connection as a tool's."""
    session.notes = {**(session.notes or {}), _TOOL_NOTE: True}


def is_tool(session: Session) -> bool:
    """Whether this is one of our tools, or a member."""
    return session.name == POLL_NAME or not {MEMBER_NOTE, _TOOL_NOTE}.isdisjoint(session.notes or ())


def is_application(session: Session) -> bool:
    """Whether this is a client of the proxy, and none of our tools."""
    return is_plain(session) and not is_tool(session)


def naming_the_proxy(spec: CommandSpec) -> CommandSpec:
    """A router's row for a subcommand of CLUSTER."""
    as_member = spec.handler
    as_proxy = _REPLIES.get(spec.word)
    if as_member is None or as_proxy is None:
        return spec

    def answer(session: Session, args: list[bytes]) -> Reply:
        primary = _seen_by(session)
        if primary is None or args[2:] not in ([], [primary.member.id.encode()]):  # REPLICAS of a node
            return as_member(session, args)
        return as_proxy(primary)

    return replace(spec, handler=answer)


def _seen_by(session: Session) -> _Primary | None:
    """None if this client gets the members."""
    if not is_application(session):
        return None
    process = process_of(session)
    assert process.cluster is not None
    member = process.cluster.topology.members[process.cluster.id]
    try:
        dialled = parse_address(session.local_address)
    except BadView:  # a Unix socket, which no slot map can name
        dialled = Address(member.host, client_port(member, secure=False))
    address = address_for(process.config, member, dialled, session.library_name, secure=session.secure)
    return None if address is None else _Primary(member, address, session.secure)


def address_for(
    config: Config, member: MemberView, dialled: Address, library: bytes, *, secure: bool
) -> Address | None:
    """Where a client reaches again the port that it is connected to; None if that port names the nodes.

    Args:
        member: the router.
        dialled: the router's end of the connection.
        library: from CLIENT SETINFO.
        secure: the client uses TLS.
    """
    if dialled.port == config.integer("router-local-port") and not secure and dialled.host in _LOOPBACKS:
        return dialled  # any other address would need TLS, or lie on another machine

    proxy_port = config.integer("router-proxy-port")
    reader_port = config.integer("router-reader-port")
    is_first_port = dialled.port not in (proxy_port, reader_port)
    is_for_cluster_clients = is_first_port and proxy_port
    if is_for_cluster_clients and library not in _DETECT_CLUSTERS:
        return None  # plain clients have a port of their own

    if text := config.text("router-proxy-address"):
        announced = parse_address(text)
        return Address(announced.host, reader_port) if dialled.port == reader_port else announced

    preferred = config.text("cluster-preferred-endpoint-type")
    if dialled.port == proxy_port and library in _DETECT_CLUSTERS:
        return Address("", proxy_port)

    is_local = dialled.host == member.host or ip_address(dialled.host).is_loopback
    if not is_local and _is_behind_nat(member.host):
        dialled = Address(member.host, client_port(member, secure=secure) if is_first_port else dialled.port)
    if preferred == "hostname" and member.hostname:
        return Address(member.hostname, dialled.port)
    keeps_host = dialled.port == proxy_port and library.startswith(_FORGETS_ITS_SEEDS)
    return Address("", dialled.port) if keeps_host or preferred == "unknown-endpoint" else dialled


def _is_behind_nat(announced_host: str) -> bool:
    """Whether the router announces something else than an IP address of its machine."""
    try:
        family = socket.AF_INET if ip_address(announced_host).version == 4 else socket.AF_INET6
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((announced_host, 0))
    except ValueError, OSError:
        return True
    return False


def _slots(primary: _Primary) -> Reply:
    member, address, _ = primary
    return [[0, SLOT_COUNT - 1, [address.host.encode(), address.port, member.id.encode(), {}]]]


def _shards(primary: _Primary) -> Reply:
    member, address, secure = primary
    node: dict[bytes, Reply] = {
        b"id": member.id.encode(),
        b"tls-port" if secure else b"port": address.port,
        b"ip": address.host.encode(),
        b"endpoint": address.host.encode(),
        b"role": b"master",
        b"replication-offset": 0,
        b"health": b"online",
    }
    return [{b"slots": [0, SLOT_COUNT - 1], b"nodes": [node]}]


def _nodes(primary: _Primary) -> Reply:
    member, address, _ = primary
    where = f"{address.host or member.host}:{address.port}@{member.bus_port}"
    line = f"{member.id} {where} myself,master - 0 0 0 connected 0-{SLOT_COUNT - 1}\n"
    return Verbatim(b"txt", line.encode())


_REPLIES: Final[dict[str, Callable[[_Primary], Reply]]] = {
    "slots": _slots,
    "shards": _shards,
    "nodes": _nodes,
    "replicas": lambda _: [],
    "slaves": lambda _: [],
}
