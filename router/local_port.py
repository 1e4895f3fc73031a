"""The ports and the Unix socket for the applications on a router's own host.

The server that this router replaces may still have them. The router then starts without them, and takes each
as soon as it is free. So the applications move without a new address, and do not wait for a router's start.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from client.ports import BUS_OFFSET
from node.config.config import Config, StartError
from node.config.local_config import read_local_config
from node.config.service_parameters import LOCAL_CONFIG, LOCAL_PORT, OWN_PORT
from node.engine.reports.kept import checked, keep_until_changed
from node.network.client_ports import listener_context
from node.network.listeners import PortTaken, listening
from node.network.member_tls import watch_tls_files
from node.network.unix_socket import listening_at_path

if TYPE_CHECKING:
    import socket

    from node.engine.sockets.pump import Pump
    from node.engine.sockets.tls import TlsContext

log = logging.getLogger("grapevine.router")

LOOPBACK: Final = "127.0.0.1 -::1"  # `localhost` may mean either
RETRY_S: Final = 0.05  # the kernel has no event for a port that becomes free


class _Entrance(NamedTuple):
    name: str
    bound: Callable[[], AbstractContextManager[list[socket.socket]]]
    is_secure: bool = False


class LocalPort:
    """Opens LOCAL_PORT, and what the file LOCAL_CONFIG names."""

    def __init__(self, config: Config, pump: Pump) -> None:
        """Raises StartError if the router has no proxy or a certificate is unusable, or ConfigError."""
        is_proxy = config.text("router-mode") == "proxy"
        if config.integer(LOCAL_PORT) and not (is_proxy or config.integer("router-proxy-port")):
            raise StartError(f"{LOCAL_PORT} needs router-mode proxy or router-proxy-port")
        if (file := config.text(LOCAL_CONFIG)) and not (is_proxy and config.flag("router-hide-cluster")):
            raise StartError(f"{LOCAL_CONFIG} needs router-mode proxy and router-hide-cluster yes")

        # The first router of a host serves alone: the kernel would also share a port with the old server.
        is_further = config.integer("cluster-port") - BUS_OFFSET == config.integer(OWN_PORT) > 0
        self._lines = read_local_config(Path(file)) if file and not is_further else None
        self._port = config.integer(LOCAL_PORT) or (self._lines.integer("port") if self._lines else 0)
        self._closed = [] if is_further else list(_entrances(config, self._lines))

        self._pump = pump
        self._secure: list[socket.socket] = []
        self._tls: TlsContext | None = None
        if self._lines and self._lines.integer("tls-port"):
            self._lines.watch(["tls-cert-file"], partial(self._renew_tls, self._lines))

    def info_fields(self) -> Iterable[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        keep_until_changed(self)
        if self._port or self._lines:
            checked(len, self._closed)  # it only shrinks
            yield "grapevine_local_port", self._port
            yield "grapevine_local_taken", ",".join(each.name for each in self._closed)

    async def run(
        self,
        protocol: Any,
        stack: ExitStack,
        stop: trio.Event,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Reports `started` after the first attempt, and tries until `stop`. With TLS, it never returns.

        Args:
            protocol: as for Pump.listen.
            stack: closes the listeners.
        Raises:
            StartError: an address is free, but cannot be bound.
        """
        self._open_free(protocol, stack)
        task_status.started()
        for each in self._closed:
            log.warning("another server has %s: this router takes it when it is free", each.name)

        async with trio.open_nursery() as nursery:
            if self._lines and self._tls:
                nursery.start_soon(watch_tls_files, self._lines)
            while self._closed and not stop.is_set():
                self._open_free(protocol, stack)
                await trio.sleep(RETRY_S)

    def _open_free(self, protocol: Any, stack: ExitStack) -> None:
        for entrance in list(self._closed):
            try:
                listeners = stack.enter_context(entrance.bound())
            except PortTaken:
                continue

            self._closed.remove(entrance)
            for listener in listeners:
                self._pump.listen(listener.fileno(), self._tls if entrance.is_secure else None, protocol)
            if entrance.is_secure:
                self._secure = listeners
            log.info("serving this host's applications at %s", entrance.name)

    def _renew_tls(self, lines: Config) -> None:
        self._tls = listener_context(lines)
        for listener in self._secure:
            self._pump.renew_tls(listener.fileno(), self._tls)


def _entrances(config: Config, lines: Config | None) -> Iterator[_Entrance]:
    if port := config.integer(LOCAL_PORT):
        yield _Entrance(f"127.0.0.1:{port}", partial(listening, config, LOCAL_PORT, bind=LOOPBACK))
    if lines is None:
        return

    if lines.integer("port") not in (0, port):
        yield _Entrance(f"127.0.0.1:{lines.integer('port')}", partial(listening, lines, bind=LOOPBACK))
    if tls_port := lines.integer("tls-port"):
        # Its clients dial the name in the certificate, which need not mean the loopback.
        yield _Entrance(f"port {tls_port}", partial(listening, lines, "tls-port"), is_secure=True)
    if path := lines.text("unixsocket"):
        yield _Entrance(path, partial(listening_at_path, lines, "unixsocket"))
