"""The port without TLS for the applications on a router's own host.

The server that this router replaces may still have that port. The router then starts without it, and takes it
as soon as it is free. So the applications move without a new address, and do not wait for a router's start.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

import trio

from node.config.config import Config, StartError
from node.config.service_parameters import LOCAL_PORT
from node.network.listeners import PortTaken, listening

if TYPE_CHECKING:
    import socket

log = logging.getLogger("grapevine.router")

LOOPBACK: Final = "127.0.0.1 -::1"  # `localhost` may mean either
RETRY_S: Final = 0.05  # the kernel has no event for a port that becomes free


class LocalPort:
    """Opens LOCAL_PORT, if it is set."""

    def __init__(self, config: Config) -> None:
        """Raises StartError if the router has no proxy."""
        self._config = config
        self._port = config.integer(LOCAL_PORT)
        self._is_taken = False

        is_proxy = config.text("router-mode") == "proxy"
        if self._port and not (is_proxy or config.integer("router-proxy-port")):
            raise StartError(f"{LOCAL_PORT} needs router-mode proxy or router-proxy-port")

    def info_fields(self) -> Iterable[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        if self._port:
            yield "grapevine_local_port", self._port
            yield "grapevine_local_port_taken", int(self._is_taken)

    async def open(
        self,
        serve: Callable[[socket.socket], None],
        stack: ExitStack,
        stop: trio.Event,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Reports `started` after the first attempt, and returns when it has the port, or at `stop`.

        Args:
            serve: gets each listener.
            stack: closes them.
        Raises:
            StartError: the port is free, but cannot be bound.
        """
        if self._port:
            self._try_to_open(serve, stack)
        task_status.started()
        if not self._is_taken:
            return

        log.warning("another server has 127.0.0.1:%d: this router takes it when it is free", self._port)
        while self._is_taken and not stop.is_set():
            self._try_to_open(serve, stack)
            await trio.sleep(RETRY_S)

    def _try_to_open(self, serve: Callable[[socket.socket], None], stack: ExitStack) -> None:
        try:
            listeners = stack.enter_context(listening(self._config, LOCAL_PORT, bind=LOOPBACK))
        except PortTaken:
            self._is_taken = True
            return

        self._is_taken = False
        for listener in listeners:
            serve(listener)
        log.info("serving this host's applications at 127.0.0.1:%d", self._port)
