"""The applications' connections in a whole cluster, from each member's CLIENT LIST. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from client.resp import Reply
from client.topology import split_address
from node.engine.requests.reply import POLL_NAME, ROUTER_NAME
from node.network.overflow import MEMBER_COMMANDS
from node.recorders.closed_clients import NAME_BYTES_MAX

_OWN_NAMES: Final = (POLL_NAME, ROUTER_NAME, b"grapevine-messages")
_OWN_COMMANDS: Final = MEMBER_COMMANDS | {"grapevine"}  # members keep their connections after asking with it


class Client(NamedTuple):
    """What the connections of one application on one machine have in common."""

    address: str
    name: bytes
    library: bytes
    user: bytes


class Listed(NamedTuple):
    """One connection, with its counts since it began.

    Attributes:
        number: its place among the member's closed connections, from 1; 0 while it is open.
        relay_port: a router only relays it, and a node lists it again with this port. Otherwise 0.
    """

    id: int
    number: int
    client: Client
    port: int
    relay_port: int
    requests: int
    input_bytes: int
    output_bytes: int
    memory_bytes: int
    idle_s: int
    last_command: bytes

    @property
    def is_open(self) -> bool:
        return not self.number


def parse_connections(reply: Reply) -> Iterator[Listed]:
    """The lines of CLIENT LIST [CLOSED], without those of members and tools. An error has none."""
    for line in reply.split(b"\n") if isinstance(reply, bytes) else ():
        fields = dict(part.partition(b"=")[::2] for part in line.split(b" "))
        if _is_application(fields):
            yield _listed(fields)


def _is_application(fields: Mapping[bytes, bytes]) -> bool:
    return (
        bool(fields.get(b"laddr") or fields.get(b"relay-port"))  # the member itself has opened the others
        and set(b"MS").isdisjoint(fields.get(b"flags", b""))
        and fields.get(b"name") not in _OWN_NAMES
        and fields.get(b"cmd", b"").decode("latin-1") not in _OWN_COMMANDS
    )


def _listed(fields: Mapping[bytes, bytes]) -> Listed:
    def number(name: bytes) -> int:
        return max(0, int(fields.get(name, 0)))

    def word(name: bytes) -> bytes:
        return fields.get(name, b"")[:NAME_BYTES_MAX]

    host, port = split_address(word(b"addr").decode(errors="replace"))
    library = b" ".join(filter(None, (word(b"lib-name"), word(b"lib-ver"))))
    return Listed(
        id=number(b"id"),
        number=number(b"number"),
        client=Client(host, word(b"name"), library, fields.get(b"user", b"")),
        port=int(port) if port.isdecimal() else 0,
        relay_port=number(b"relay-port"),
        requests=number(b"tot-cmds"),
        input_bytes=number(b"tot-net-in"),
        output_bytes=number(b"tot-net-out"),
        memory_bytes=number(b"tot-mem"),
        idle_s=number(b"idle"),
        last_command=word(b"cmd"),
    )


class Relays:
    """Finds the addresses of the clients that routers relay. A node knows them by the router's address."""

    def __init__(self) -> None:
        self._addresses: dict[tuple[str, int, bool], str] = {}

    def add(self, router_hosts: Iterable[str], relayed: Listed) -> None:
        """Takes a router's connection that has a `relay_port`."""
        for host in router_hosts:
            self._addresses[host, relayed.relay_port, relayed.is_open] = relayed.client.address

    def traced(self, listed: Listed) -> Listed:
        """A node's connection with its client's own address."""
        place = listed.client.address, listed.port
        # Ports are used again, so a closed connection says nothing about an open one.
        address = self._addresses.get((*place, listed.is_open)) or self._addresses.get((*place, True))
        return listed._replace(client=listed.client._replace(address=address)) if address else listed
