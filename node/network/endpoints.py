"""The addresses of members: for clients (MOVED, ASK, CLUSTER SLOTS and SHARDS) and for other members.

`preferred` is the parameter cluster-preferred-endpoint-type: ip, hostname or unknown-endpoint.
"""

from __future__ import annotations

from client.tls import present_tls
from client.topology import Address
from gossip.topology import MemberView


def client_port(member: MemberView, *, secure: bool) -> int:
    """The member's client port. With `secure` (the client uses TLS), its TLS port if it has one."""
    return (member.tls_port or member.port) if secure else member.port


def member_address(member: MemberView) -> Address:
    """The address at which this process connects to the member: the TLS port if members use TLS."""
    return Address(member.host, client_port(member, secure=present_tls() is not None))


def endpoint(member: MemberView, preferred: str) -> str | None:
    """The host to give clients for a member. None means that they keep the host they already use."""
    if preferred == "unknown-endpoint":
        return None
    return (member.hostname or "?") if preferred == "hostname" else member.host


def redirection(member: MemberView, preferred: str, *, secure: bool = False) -> bytes:
    """How MOVED and ASK name a member. Redis writes IPv6 without brackets, and clients split at the last
    colon."""
    return f"{endpoint(member, preferred) or ''}:{client_port(member, secure=secure)}".encode()
