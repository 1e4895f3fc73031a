"""The router's tunnels to the nodes behind its endpoints (node/engine/sockets/tunnels.pyx).

A tunnel only saves system calls. A client is relayed over a connection of its own if the node has no tunnels
or refuses one, or if the tunnel loses its packets. A slow node is no reason: it would serve that connection
no sooner, and would run the two ways in any order.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.login import present_login
from client.resp import ErrorReply, ProtocolError, Reply, ReplyParser, encode_command
from node.cluster.time_limits import DIAL_S
from node.engine.sockets.channels import close_channel
from node.engine.sockets.tls import TlsStream
from node.network.boundary import boundary
from node.network.client_ports import TUNNEL_VERSION
from node.network.member_connection import MemberConnection
from node.network.member_tls import present_context
from node.network.tcp_health import reset_at_close, socket_retransmissions
from router.relay_sockets import dial
from router.time_limits import TUNNEL_S

if TYPE_CHECKING:
    from node.engine.sockets.pump import Pump
    from node.engine.sockets.tunnels import Tunnel
    from router.single_shard import PrimaryAddress

log = logging.getLogger("grapevine.router")

CHECK_S: Final = 0.25  # without an answer for this long, we look for lost packets or a halt
REFUSED_S: Final = 10.0  # the pause after a node has refused a tunnel


class ChannelEnd:
    """The router's end of a channel, until the pump takes it over. Its methods are those of a socket."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def detach(self) -> int:
        fd = self._fd
        self._fd = -1
        return fd

    def close(self) -> None:
        close_channel(self.detach())


@dataclass(slots=True)
class _Request:
    """A client's request for a channel."""

    answered: trio.Event = field(default_factory=trio.Event)
    accepted: bool = False
    finished: trio.Event = field(default_factory=trio.Event)


class _NodeTunnel:
    """One tunnel, and the clients that wait for a channel in it."""

    def __init__(self, tunnel: Tunnel, fd: int, family: socket.AddressFamily, host: str) -> None:
        self.tunnel = tunnel
        self.fd = fd
        self._family = family
        self._host = host
        self._requests: dict[int, _Request] = {}  # by the channel's descriptor
        self._last: _Request | None = None  # the newest, which the next one must not overtake
        self._silent_at_bytes = -1  # what had arrived when a request last went unanswered
        tunnel.on_answer = self._answer

    def _answer(self, fd: int, accepted: bool) -> None:
        self._requests[fd].accepted = accepted
        self._requests[fd].answered.set()

    def refuse_all(self) -> None:
        for fd in self._requests:
            self._answer(fd, False)

    def _ask(self, secure: bool) -> int | None:
        # A bound port makes the client's address at the node unique, which CLIENT KILL relies on.
        try:
            with socket.socket(self._family) as reserved:
                reserved.bind((self._host, 0))
                return self.tunnel.open(reserved.getsockname()[1], reserved.detach(), secure)
        except OSError:  # no port or descriptor is left
            return None

    async def open(self, secure: bool) -> ChannelEnd | None:
        """Waits for the node's answer, as a connect would. After a wait without one, it returns None at once
        until the node sends something again."""
        if self._silent_at_bytes == self.tunnel.received_bytes or (fd := self._ask(secure)) is None:
            return None
        request = self._requests[fd] = _Request()
        previous = self._last
        self._last = request
        try:
            await self._until_answered_or_lost(request)
            # Trio wakes tasks in any order, but clients must reach the node in the order of their arrival.
            if previous is not None and not previous.finished.is_set():
                await previous.finished.wait()
        except BaseException:
            request.accepted = False
            raise
        finally:
            if not request.answered.is_set():
                self._silent_at_bytes = self.tunnel.received_bytes
            del self._requests[fd]
            request.finished.set()
            if not request.accepted:
                close_channel(fd)
        return ChannelEnd(fd) if request.accepted else None

    async def _until_answered_or_lost(self, request: _Request) -> None:
        while True:
            with trio.move_on_after(CHECK_S):
                await request.answered.wait()
            # The tunnel's end answers all requests, so its socket is open here.
            if request.answered.is_set() or socket_retransmissions(self.fd):
                return


class NodeTunnels:
    """One tunnel to each node that clients need, opened for the first of them. Start `run` first."""

    _nursery: trio.Nursery

    def __init__(self, pump: Pump) -> None:
        self._pump = pump
        self._open: dict[PrimaryAddress, _NodeTunnel] = {}
        self._attempts: dict[PrimaryAddress, trio.Event] = {}  # set when it ends; a refusal stays a while

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """The parent of the tasks that open tunnels. Runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    @property
    def channel_count(self) -> int:
        return sum(each.tunnel.channel_count for each in self._open.values())

    async def channel_to(self, node: PrimaryAddress, *, secure: bool) -> ChannelEnd | None:
        """Returns a channel to the node's TLS port (`secure`) or plain port, or None within TUNNEL_S."""
        with trio.move_on_after(TUNNEL_S):
            if node not in self._open:
                if node not in self._attempts:
                    self._attempts[node] = trio.Event()
                    self._nursery.start_soon(self._attempt, node)
                if not self._attempts[node].is_set():
                    await self._attempts[node].wait()
            if node in self._open:
                return await self._open[node].open(secure)
        return None

    def close_unless(self, needed: Callable[[PrimaryAddress], bool]) -> None:
        """Closes the tunnels to the other nodes, with their channels. No client waits for one of them."""
        for node, attempt in self._attempts.items():
            if not needed(node):
                attempt.set()
        for node in [node for node in self._open if not needed(node)]:
            self._open[node].tunnel.close("no client needs this node")

    async def _attempt(self, node: PrimaryAddress) -> None:
        try:
            refusal = "an internal error"
            with boundary("the opening of a tunnel"):
                refusal = await self._connect(node)
            self._attempts[node].set()
            if refusal:
                log.info("no tunnel to %s:%d, so each client connects: %s", node.host, node.port, refusal)
                await trio.sleep(REFUSED_S)
        finally:
            del self._attempts[node]

    async def _connect(self, node: PrimaryAddress) -> str:
        """Opens a tunnel if the node can be reached. Returns the reason if it can, but there is no tunnel."""
        context = present_context()
        connected = await dial(node.host, node.port_for(secure=context is not None), DIAL_S)
        if connected is None:
            return ""
        try:
            with trio.socket.from_stdlib_socket(connected) as sock, trio.fail_after(TUNNEL_S):
                tls = None if context is None else TlsStream(context, sock.fileno())
                if refusal := await self._ask_for_tunnel(node, MemberConnection(sock, tls)):
                    return refusal
                fd = sock.fileno()
                reset_at_close(fd)  # its end closes all its clients, which then repeat their requests
                family = sock.family
                host = sock.getsockname()[0]
                tunnel = self._pump.tunnels.adopt(self._pump, sock.detach(), tls)
        except (OSError, ProtocolError, trio.TooSlowError) as error:
            return str(error) or "it does not answer"
        self._open[node] = _NodeTunnel(tunnel, fd, family, host)
        tunnel.on_close = partial(self._closed, node)
        return ""

    def _closed(self, node: PrimaryAddress, reason: str) -> None:
        log.info("the tunnel to %s:%d has ended: %s", node.host, node.port, reason)
        self._open.pop(node).refuse_all()

    async def _ask_for_tunnel(self, node: PrimaryAddress, connection: MemberConnection) -> str:
        """Returns the node's refusal; empty if it agrees. Raises: OSError, ProtocolError."""
        login = present_login().words()
        greeting = [*([login] if login else []), ("PING",)]  # without a password AUTH fails, and does no harm
        await connection.begin()
        await connection.send(b"".join(encode_command(*words) for words in greeting))
        await _last_reply(connection, len(greeting))

        await connection.send(encode_command("GRAPEVINE", "TUNNEL", TUNNEL_VERSION))
        with trio.move_on_after(CHECK_S) as wait:
            await trio.lowlevel.wait_readable(connection.plain)
        if wait.cancelled_caught:  # a long command halts the node, which still serves new connections
            self._attempts[node].set()
        answer = await _last_reply(connection, 1)
        if isinstance(answer, ErrorReply):
            return answer.text
        return "" if answer == b"OK" else f"it answers {answer!r}"


async def _last_reply(connection: MemberConnection, count: int) -> Reply:
    parser = ReplyParser()
    replies: list[Reply] = []
    while len(replies) < count:
        if not (data := await connection.receive()):
            raise ConnectionError("it closed the connection")
        replies += parser.feed(data)
    return replies[-1]
