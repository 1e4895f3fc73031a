"""Accepts relayed clients and dials the nodes, as standard sockets that the pump can take over.

Some applications connect for each page. Trio's streams need several passes of its loop to open and close, and
that is most of the cost of such a connection. So these functions enter the loop only when they have to wait.
"""

import errno
import itertools
import logging
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, NoReturn

import trio

from client.host_names import resolving
from foundation.facilities import IfSupported
from node.network.boundary import boundary
from node.network.tcp_health import LOST_RETRANSMISSIONS, retransmit_every_second
from router.time_limits import NODE_DEADLINE_MS, NODE_KEEPALIVE_S, NODE_PROBES, REDIAL_S

log = logging.getLogger("grapevine.router")

TCP_NOTSENT_LOWAT: Final = (
    25  # a Python that was built on an old system, such as conda-forge's, lacks the name
)
NO_ROOM: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS)
NO_ROOM_PAUSE_S: Final = 0.1
UNSENT_BYTES_MAX: Final = 16 * 1024  # in the kernel; the rest waits in the router, where it is counted
KEEPALIVE_PROBES: Final = 3
KEEPALIVE_S_MAX: Final = 32_767  # the kernel refuses more


async def accept_clients(
    listener: socket.socket, welcome: Callable[[socket.socket], Awaitable[None]]
) -> NoReturn:
    """Runs `welcome` in a task of its own for each client of a non-blocking listener, until cancelled.

    The client's socket is closed when `welcome` ends, unless it was detached.
    """
    async with trio.open_nursery() as nursery:
        while True:
            # One client per pass of the loop, so that clients reach their node in the order of their arrival.
            await trio.lowlevel.wait_readable(listener)
            try:
                client, _ = listener.accept()
            except OSError as error:  # any other error concerns only the client that was next
                if error.errno == errno.EINVAL:  # the listener is shut down, and stays readable
                    await trio.sleep_forever()
                if error.errno in NO_ROOM:
                    log.error("cannot accept a client: %s", error.strerror)
                    await trio.sleep(NO_ROOM_PAUSE_S)
            else:
                nursery.start_soon(serve_client, client, welcome)


async def serve_client(client: socket.socket, welcome: Callable[[socket.socket], Awaitable[None]]) -> None:
    """Runs `welcome`, and then closes the socket unless it was detached."""
    with client, boundary("a relayed connection"):
        client.setblocking(False)
        _set_options(client)
        await welcome(client)


async def dial(host: str, port: int, timeout_s: float) -> socket.socket | None:
    """Connects to an address or a host name. Returns a non-blocking socket, or None on any failure."""
    family = _family_of(host)
    with suppress(OSError, trio.TooSlowError):
        if family is None:
            return await _dial_name(host, port, timeout_s)
        return await _dial_address(family, (host, port), timeout_s)
    await trio.lowlevel.checkpoint()  # a caller that tries again must not hold the thread
    return None


async def dial_eagerly(
    host: str, port: int, timeout_s: float, on_silence: Callable[[], None]
) -> socket.socket | None:
    """Like `dial`, but it notices the end of a cut at once. The kernel would try only once a second.

    Args:
        on_silence: called again and again while the machine does not answer. That of a stalled process does.
    """
    connected: list[socket.socket] = []

    async def redial(scope: trio.CancelScope) -> None:
        await trio.sleep(REDIAL_S)
        for count in itertools.count(1):
            with trio.move_on_after(REDIAL_S):
                if (sock := await dial(host, port, timeout_s)) is not None:
                    connected.append(sock)
                    scope.cancel()
                await trio.sleep_forever()
            if count >= LOST_RETRANSMISSIONS:
                on_silence()

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(redial, nursery.cancel_scope)
            if (first := await dial(host, port, timeout_s)) is not None:
                connected.append(first)
            nursery.cancel_scope.cancel()
        return connected.pop() if connected else None
    finally:
        for spare in connected:
            spare.close()


def _family_of(host: str) -> socket.AddressFamily | None:
    """None for a host that has to be resolved."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        socket.inet_pton(family, host)
    except OSError:
        return None
    return family


async def _dial_name(host: str, port: int, timeout_s: float) -> socket.socket:
    with trio.fail_after(timeout_s), resolving(host):
        stream = await trio.open_tcp_stream(host, port)
    server = socket.socket(fileno=stream.socket.detach())
    server.setblocking(False)
    _set_node_options(server)
    return server


async def _dial_address(
    family: socket.AddressFamily, address: tuple[str, int], timeout_s: float
) -> socket.socket:
    server = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        _set_node_options(server)
        result = server.connect_ex(address)
        if result == errno.EINPROGRESS:  # on the same machine, the outcome is known by now
            result = server.connect_ex(address)
        if result == errno.EALREADY:
            with trio.fail_after(timeout_s):
                await trio.lowlevel.wait_writable(server)
            result = server.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if result not in (0, errno.EISCONN):
            raise OSError(result, f"cannot connect to {address}")
    except BaseException:
        server.close()
        raise
    return server


def keep_alive(sock: socket.socket, idle_s: int, probes: int = KEEPALIVE_PROBES) -> None:
    """Makes the kernel probe the peer after `idle_s`, and give up after twice that time. 0: never."""
    if idle_s := min(idle_s, KEEPALIVE_S_MAX):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_s)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, max(idle_s // probes, 1))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)


def _set_node_options(sock: socket.socket) -> None:
    _set_options(sock)
    keep_alive(sock, NODE_KEEPALIVE_S, NODE_PROBES)
    with IfSupported():
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, NODE_DEADLINE_MS)
    retransmit_every_second(sock.fileno())


def _set_options(sock: socket.socket) -> None:
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with suppress(OSError):  # sandboxes such as gVisor lack it
        sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX)
