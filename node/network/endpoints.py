"""The addresses of members: for clients (MOVED, ASK, CLUSTER SLOTS and SHARDS) and for other members.

`preferred` is the parameter cluster-preferred-endpoint-type: ip, hostname or unknown-endpoint.
"""

from __future__ import annotations

import re
from dataclasses import replace
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from client.tls import present_tls
from client.topology import Address
from gossip.topology import MemberView, Topology
from node.engine.requests.dialled_host import DIALLED, LOOPBACK

if TYPE_CHECKING:
    from node.engine.requests.session import Session

# A title precedes the first field. A pattern that begins with `^` would be tried at every byte.
_INFO_WITH_HOSTS: Final = re.compile(rb"\n(?:master_host|slave\d+|grapevine_(?:routers|voters_down)\w*):.*")
_LOOPBACK: Final = re.compile(rb"\b127\.0\.0\.1\b")


def topology_for(session: Session | None, topology: Topology) -> Topology:
    """The topology with the hosts at which this client reaches the members. None stands for any client."""
    if DIALLED.host_for(session) == LOOPBACK:
        return topology
    members = {each.id: member_for(session, each) for each in topology.members.values()}
    return replace(topology, members=MappingProxyType(members), _replicas={})


def member_for(session: Session | None, member: MemberView) -> MemberView:
    """The same for one member."""
    return replace(member, host=DIALLED.host_for(session)) if member.host == LOOPBACK else member


def info_for(session: Session, text: bytes) -> bytes:
    """The same for the text of INFO."""
    host = DIALLED.host_for(session)
    if host == LOOPBACK:
        return text
    return _INFO_WITH_HOSTS.sub(lambda line: _LOOPBACK.sub(host.encode(), line[0]), text)


def client_port(member: MemberView, *, secure: bool) -> int:
    """The member's client port. With `secure` (the client uses TLS), its TLS port if it has one."""
    return (member.tls_port or member.port) if secure else member.port


def member_address(member: MemberView) -> Address:
    """The address at which this process connects to the member: the TLS port if members use TLS."""
    return Address(member.host, client_port(member, secure=present_tls() is not None))


def endpoint(member: MemberView, preferred: str) -> str | None:
    """The host to give clients for a member. None means that they keep the host they already use.

    For a member without a host name, Redis gives `?`, which no client can reach.
    """
    if preferred == "unknown-endpoint":
        return None
    return (member.hostname or member.host) if preferred == "hostname" else member.host


def redirection(member: MemberView, preferred: str, *, secure: bool = False) -> bytes:
    """How MOVED and ASK name a member. Redis writes IPv6 without brackets, and clients split at the last
    colon."""
    return f"{endpoint(member, preferred) or ''}:{client_port(member, secure=secure)}".encode()
