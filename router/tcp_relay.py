"""Relays bytes between pairs of TCP connections without parsing them.

The pump moves the bytes (node/engine/proxy/tcp_relay.pyx). This module records each pair's destination.
"""

from __future__ import annotations

import socket
from collections import Counter
from collections.abc import Callable, Container
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from client.topology import Address
from node.engine.proxy.pump import discard_at_close, undelivered_bytes
from node.engine.proxy.tcp_relay import Carried, CarriedNode
from node.engine.sockets.client_lines import RELAY_PORT_NOTE

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from router.tunnels import ChannelEnd


def _address_of(client: socket.socket) -> str:
    """For CLIENT LIST, because the node sees only the router's address. '' if it has none."""
    with suppress(OSError):  # the client has left, as the pump will notice
        if client.family != socket.AF_UNIX:
            return str(Address(*client.getpeername()[:2]))
    return ""


class TcpRelay[Label]:
    """The relayed pairs of connections. They work as long as the pump runs.

    Attributes:
        load: the number of open pairs by label. A label is the caller's description of the destination.
    """

    def __init__(self, pump: Pump) -> None:
        self.load: Counter[Label] = Counter()
        self._pump = pump
        self._pairs: dict[Carried, tuple[Label, CarriedNode]] = {}  # client's end -> (label, node's end)

    @property
    def count(self) -> int:
        """How many pairs are open."""
        return len(self._pairs)

    @property
    def closed_count(self) -> int:
        """How many of their clients have closed, and are still being served by their node."""
        return sum(client.input_ended for client in self._pairs)

    def carry(self, client: socket.socket, server: socket.socket | ChannelEnd, label: Label) -> None:
        """Starts to relay between two connections. The pump takes them over and closes them.

        Raises:
            OSError: the pump cannot watch them. Both are closed.
        """
        engine = self._pump.engine
        address = _address_of(client)
        ends = Carried(engine, address=address or "carried"), CarriedNode(engine, address="carried")
        ends[0].pair(self._pump, ends[1])

        self.load[label] += 1
        self._pairs[ends[0]] = label, ends[1]
        for end, sock in zip(ends, (client, server), strict=True):
            if isinstance(sock, socket.socket):
                sock.setblocking(False)
            end.on_resume = partial(self._ended, ends[0])

        try:
            self._pump.adopt(client.detach(), ends[0])
            self._pump.adopt(server.detach(), ends[1])
            if address:
                ends[0].notes = {RELAY_PORT_NOTE: ends[1].port}
        except OSError:
            server.close()
            self._pump.close(ends[0], "there is no capacity for it")
            self._ended(ends[0], ends[0])
            raise

    def clients_at(self, ports: Container[int]) -> set[Carried]:
        """The clients that their nodes know by one of these ports."""
        return {client for client, (_, node) in self._pairs.items() if node.port in ports}

    def unfinished(self, label: Label) -> list[Carried]:
        """The clients with this label that their node has not closed."""
        return [each for each, (its, node) in self._pairs.items() if its == label and not node.input_ended]

    def cut(self, chosen: Callable[[Label], bool]) -> None:
        """Closes the pairs whose label is `chosen`. Clients still get the replies received so far.

        They may repeat their other requests, so a connection of their own discards those that it still holds.
        In a tunnel, the node drops those that a cut has held.
        """
        for node in [node for label, node in self._pairs.values() if chosen(label)]:
            if undelivered_bytes(node.fd):  # otherwise close it plainly, because TCP repeats no reset
                discard_at_close(node.fd)
            self._pump.close(node, "its clients are led elsewhere")

    def cut_half_closed(self) -> None:
        """Closes the pairs that the node has closed, as a client that never reads would hold its slot."""
        for node in [node for _, node in self._pairs.values() if node.input_ended]:
            self._pump.close(node, "the node has closed it")

    def _ended(self, client: Carried, session: Session) -> None:
        """Called by the pump when one end of a pair has closed."""
        if client in self._pairs:
            label, _ = self._pairs.pop(client)
            self.load[label] -= 1
            if not self.load[label]:
                del self.load[label]
        assert isinstance(session, Carried)
        session.part()
