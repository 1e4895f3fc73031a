"""The router's tunnels to the nodes behind its endpoints (node/engine/sockets/tunnels.pyx).

A tunnel saves system calls, and lets the node drop a write that arrives after its client has given up.
A client is relayed over a connection of its own if the node has no tunnels or refuses one.

After a cut, a tunnel can stay silent until its next retransmission, so new clients get another one. A slow
node is no reason for that: it would serve the other one no sooner, and would run the two ways in any order.

The clients that are in the silent tunnel must get their replies before they time out, or they would repeat
writes that have run. So the router fetches what the cut has caught (node/engine/sockets/kept_replies.pyx).
"""

from __future__ import annotations

import logging
import secrets
import socket
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.login import present_login
from client.resp import ErrorReply, ProtocolError, Reply, ReplyParser, encode_command
from node.cluster.time_limits import DIAL_S
from node.engine.proxy.pump import discard_at_close
from node.engine.proxy.tcp_relay import has_client_left
from node.engine.sockets.channels import close_channel
from node.engine.sockets.tls import TlsStream
from node.network.boundary import boundary
from node.network.client_ports import OTHER_VERSION, TUNNEL_VERSIONS
from node.network.member_connection import MemberConnection
from node.network.member_tls import present_context
from node.network.tcp_health import LOST_RETRANSMISSIONS, socket_retransmissions
from router.relay_sockets import dial_eagerly
from router.time_limits import FETCH_EVERY_S, REDIAL_S, TUNNEL_S

if TYPE_CHECKING:
    from node.engine.sockets.pump import Pump
    from node.engine.sockets.tunnels import Tunnel
    from router.single_shard import PrimaryAddress

log = logging.getLogger("grapevine.router")

CHECK_S: Final = 0.25  # without an answer for this long, we look for lost packets or a halt
REFUSED_S: Final = 10.0  # the pause after a node has refused a tunnel
TUNNELS_PER_NODE: Final = 4  # each cut can add one, which stays as long as it has clients


class OutOfReach(Exception):
    """The node's machine has not answered a connect."""


class _Refused(Exception):
    """The node can be reached, but there is no tunnel. The text is the reason."""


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


@dataclass(slots=True)
class _Attempt:
    """The opening of a tunnel. Clients wait for it until it is `settled`."""

    settled: trio.Event = field(default_factory=trio.Event)
    is_out_of_reach: bool = False


class _NodeTunnel:
    """One tunnel, and the clients that wait for a channel in it.

    Attributes:
        token: the secret by which another connection names it to the node.
        has_met_cut: packets may have been lost since its replies were last fetched.
    """

    def __init__(self, tunnel: Tunnel, fd: int, family: socket.AddressFamily, host: str, token: str) -> None:
        self.tunnel = tunnel
        self.fd = fd
        self.token = token
        self.has_met_cut = False
        self.is_fetching = False
        self._family = family
        self._host = host
        self._requests: dict[int, _Request] = {}  # by the channel's descriptor
        self._last: _Request | None = None  # the newest, which the next one must not overtake
        self._silent_at_bytes = -1  # what had arrived when a request last went unanswered
        tunnel.on_answer = self._answer
        tunnel.has_left = has_client_left

    @property
    def is_silent(self) -> bool:
        """Whether a request went unanswered, and the node has sent nothing since."""
        return self._silent_at_bytes == self.tunnel.received_bytes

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
        """Waits for the node's answer, as a connect would. None if it refuses, or the packets are lost."""
        if (fd := self._ask(secure)) is None:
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
    """The tunnels to each node that clients need, opened for the first of them. Start `run` first."""

    _nursery: trio.Nursery

    def __init__(self, pump: Pump, on_silence: Callable[[PrimaryAddress], None]) -> None:
        """
        Args:
            on_silence: called again and again while a node is out of reach for new clients.
        """
        self._pump = pump
        self._on_silence = on_silence
        self._open: dict[_NodeTunnel, PrimaryAddress] = {}  # the oldest first
        self._attempts: dict[PrimaryAddress, _Attempt] = {}  # a refused one stays a while

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """The parent of the tasks that open and watch tunnels. Runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    @property
    def channel_count(self) -> int:
        return sum([each.tunnel.channel_count for each in self._open])

    async def channel_to(self, node: PrimaryAddress, *, secure: bool) -> ChannelEnd | None:
        """Returns a channel to the node's TLS port (`secure`) or plain port, or None within TUNNEL_S.

        Raises:
            OutOfReach: a connection of the client's own would fail too.
        """
        with trio.move_on_after(TUNNEL_S):
            while chosen := self._first_choice(node) or await self._another_to(node):
                channel = await chosen.open(secure)
                if channel is not None or not chosen.is_silent:
                    return channel
        return None

    def close_unless(self, needed: Callable[[PrimaryAddress], bool]) -> None:
        """Closes the tunnels to the other nodes, with their channels. No client waits for one of them."""
        for node, attempt in self._attempts.items():
            if not needed(node):
                attempt.settled.set()
        for each in [each for each, node in self._open.items() if not needed(node)]:
            each.tunnel.close("no client needs this node")

    def note_unheard(self, member_ids: Collection[str]) -> None:
        """The bus has lost these members. It shows a cut even if a tunnel's clients only wait."""
        for each, node in self._open.items():
            if node.member_id in member_ids:
                self._note_cut(each)

    def _first_choice(self, node: PrimaryAddress) -> _NodeTunnel | None:
        return next((each for each, its in self._open.items() if its == node and not each.is_silent), None)

    async def _another_to(self, node: PrimaryAddress) -> _NodeTunnel | None:
        if list(self._open.values()).count(node) >= TUNNELS_PER_NODE:
            return None
        if node not in self._attempts:
            self._attempts[node] = _Attempt()
            self._nursery.start_soon(self._attempt, node)

        attempt = self._attempts[node]
        if not attempt.settled.is_set():
            await attempt.settled.wait()
        chosen = self._first_choice(node)
        if chosen is None and attempt.is_out_of_reach:
            raise OutOfReach
        return chosen

    async def _attempt(self, node: PrimaryAddress) -> None:
        attempt = self._attempts[node]
        try:
            refusal = "an internal error"
            with boundary("the opening of a tunnel"):
                try:
                    await self._connect(node, attempt)
                    refusal = ""
                except (_Refused, OSError, ProtocolError, trio.TooSlowError) as error:
                    refusal = str(error) or "it does not answer"
            attempt.settled.set()
            if refusal:
                log.info("no tunnel to %s:%d, so each client connects: %s", node.host, node.port, refusal)
                await trio.sleep(REFUSED_S)
        finally:
            del self._attempts[node]

    async def _connect(self, node: PrimaryAddress, attempt: _Attempt) -> None:
        """Opens a tunnel if the node can be reached.

        Raises:
            _Refused, OSError, ProtocolError, trio.TooSlowError: it can, but there is no tunnel.
        """
        context = present_context()
        began_s = trio.current_time()
        port = node.port_for(secure=context is not None)
        connected = await dial_eagerly(node.host, port, DIAL_S, partial(self._on_silence, node))
        if connected is None:
            attempt.is_out_of_reach = trio.current_time() >= began_s + DIAL_S
            return

        with trio.socket.from_stdlib_socket(connected) as sock, trio.fail_after(TUNNEL_S):
            tls = None if context is None else TlsStream(context, sock.fileno())
            token = secrets.token_hex(16)
            version = await _ask_for_tunnel(MemberConnection(sock, tls), attempt, token)
            fd = sock.fileno()
            discard_at_close(fd)  # its end closes all its clients, which then repeat their requests
            family = sock.family
            host = sock.getsockname()[0]
            tunnel = self._pump.tunnels.adopt(self._pump, sock.detach(), version, tls)

        opened = _NodeTunnel(tunnel, fd, family, host, token)
        self._open[opened] = node
        tunnel.on_close = partial(self._closed, opened)
        self._nursery.start_soon(self._watch, opened, node)

    async def _watch(self, opened: _NodeTunnel, node: PrimaryAddress) -> None:
        """Tells a tunnel when it loses its packets, and closes it once another has taken its place."""
        while True:
            await trio.sleep(CHECK_S)
            if opened not in self._open:
                return
            if socket_retransmissions(opened.fd) >= LOST_RETRANSMISSIONS:
                opened.tunnel.note_cut()
                self._note_cut(opened)
                if self._first_choice(node) in (None, opened):
                    self._on_silence(node)
            if not opened.tunnel.channel_count and self._first_choice(node) is not opened:
                opened.tunnel.close("new clients use another")

    def _note_cut(self, opened: _NodeTunnel) -> None:
        opened.has_met_cut = True
        if not opened.is_fetching:
            opened.is_fetching = True
            self._nursery.start_soon(self._fetch_after_cuts, opened, self._open[opened])

    async def _fetch_after_cuts(self, opened: _NodeTunnel, node: PrimaryAddress) -> None:
        with boundary("the fetch of a tunnel's replies"):
            while opened.has_met_cut and opened in self._open:
                try:
                    await _fetch_caught(opened, node)
                except OutOfReach:
                    await trio.sleep(REDIAL_S)
                except (OSError, ProtocolError, trio.TooSlowError) as error:  # TCP will still deliver them
                    log.debug("cannot fetch replies from %s:%d: %r", node.host, node.port, error)
        opened.is_fetching = False

    def _closed(self, opened: _NodeTunnel, reason: str) -> None:
        node = self._open.pop(opened)
        log.info("the tunnel to %s:%d has ended: %s", node.host, node.port, reason)
        opened.refuse_all()


async def _fetch_caught(opened: _NodeTunnel, node: PrimaryAddress) -> None:
    """Asks the node for the tunnel's replies again and again, until it says that TCP has recovered there.

    Raises:
        OutOfReach: the cut goes on.
        OSError, ProtocolError, trio.TooSlowError: the node does not answer.
    """
    context = present_context()
    connected = await dial_eagerly(node.host, node.port_for(secure=context is not None), DIAL_S, lambda: None)
    if connected is None:
        raise OutOfReach
    opened.has_met_cut = False

    with trio.socket.from_stdlib_socket(connected) as sock:
        tls = None if context is None else TlsStream(context, sock.fileno())
        with MemberConnection(sock, tls) as connection, trio.fail_after(DIAL_S) as limit:
            await _greet(connection)
            while True:
                offset_bytes = opened.tunnel.known_bytes
                await connection.send(
                    encode_command("GRAPEVINE", "TUNNEL-CAUGHT", opened.token, offset_bytes)
                )
                fetched = await _last_reply(connection, 1)
                if not isinstance(fetched, bytes) or not opened.tunnel.channel_count:
                    return

                opened.tunnel.note_cut()  # the node's socket has lost packets, even if this one has not
                opened.tunnel.add_fetched(offset_bytes, fetched)
                limit.deadline = trio.current_time() + DIAL_S
                await trio.sleep(FETCH_EVERY_S)


async def _greet(connection: MemberConnection) -> None:
    """Logs in. An error does no harm: AUTH fails at a node without a password."""
    login = present_login().words()
    greeting = [*([login] if login else []), ("PING",)]
    await connection.begin()
    await connection.send(b"".join(encode_command(*words) for words in greeting))
    await _last_reply(connection, len(greeting))


async def _ask_for_tunnel(connection: MemberConnection, attempt: _Attempt, token: str) -> int:
    """Returns the version that the node has agreed to. Raises: _Refused, OSError, ProtocolError."""

    async def ask(*words: str | bytes) -> Reply:
        await connection.send(encode_command("GRAPEVINE", *words))
        with trio.move_on_after(CHECK_S) as wait:
            await trio.lowlevel.wait_readable(connection.plain)
        if wait.cancelled_caught:  # a long command halts the node, which still serves new connections
            attempt.settled.set()
        return await _last_reply(connection, 1)

    await _greet(connection)
    await ask("TUNNEL-TOKEN", token)

    for version in TUNNEL_VERSIONS:
        answer = await ask("TUNNEL", version)
        if answer == b"OK":
            return int(version)
        refusal = answer.text if isinstance(answer, ErrorReply) else f"it answers {answer!r}"
        if OTHER_VERSION not in refusal:
            break
    raise _Refused(refusal)


async def _last_reply(connection: MemberConnection, count: int) -> Reply:
    parser = ReplyParser()
    replies: list[Reply] = []
    while len(replies) < count:
        if not (data := await connection.receive()):
            raise ConnectionError("it closed the connection")
        replies += parser.feed(data)
    return replies[-1]
