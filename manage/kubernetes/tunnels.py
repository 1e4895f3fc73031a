"""Connections to pods through the API of Kubernetes, as `kubectl port-forward` makes them.

For a manager that is not in the network of the pods.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

import httpx_ws
import trio

from deploy.kubernetes.retry import ApiError
from manage.kubernetes.api import NETWORK_FAILURES, KubernetesApi

log = logging.getLogger("grapevine.manage")

PIECE_BYTES: Final = 32 << 10  # a message, well below what either side takes
DATA: Final = 0  # the first channel; errors come on the second


class Tunnels:
    """Opens tunnels to pods. Start `run` as a task first.

    Args:
        pod_at: returns the name of the managed pod with an address, or ''.
    """

    def __init__(self, api: KubernetesApi, pod_at: Callable[[str], str]) -> None:
        self._api = api
        self._pod_at = pod_at
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Until cancelled, and all connections with it."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    async def connect(self, host: str, port: int) -> trio.SocketStream:
        """Our end of a connection, closed if the pod refuses. Raises OSError if no pod has this address."""
        pod = self._pod_at(host)
        if not pod or self._nursery is None:
            raise ConnectionError(f"no pod of this manager is at {host}")
        near, far = trio.socket.socketpair()
        self._nursery.start_soon(self._carry, pod, port, trio.SocketStream(far))
        return trio.SocketStream(near)

    async def _carry(self, pod: str, port: int, stream: trio.SocketStream) -> None:
        try:
            async with stream, self._api.forward(pod, port) as socket, trio.open_nursery() as nursery:
                nursery.start_soon(partial(_to_pod, stream, socket, nursery.cancel_scope))
                await _from_pod(stream, socket)
                nursery.cancel_scope.cancel("the pod has closed the connection")
        except* (
            *NETWORK_FAILURES,
            ApiError,
            OSError,
            ValueError,
            httpx_ws.HTTPXWSException,
            trio.BrokenResourceError,
            trio.ClosedResourceError,
        ) as group:
            log.debug("the connection to %s:%d has ended: %r", pod, port, group.exceptions)


async def _to_pod(
    stream: trio.SocketStream, socket: httpx_ws.AsyncWebSocketSession, scope: trio.CancelScope
) -> None:
    while piece := await stream.receive_some(PIECE_BYTES):
        await socket.send_bytes(bytes([DATA]) + piece)
    scope.cancel("the local end is closed")


async def _from_pod(stream: trio.SocketStream, socket: httpx_ws.AsyncWebSocketSession) -> None:
    """Each channel begins with the number of the port."""
    begun: set[int] = set()
    while True:
        message = await socket.receive_bytes()
        channel, piece = message[0], message[1:]
        if channel not in begun:
            begun.add(channel)
        elif channel != DATA:
            raise ConnectionError(piece.decode("utf-8", "replace"))
        else:
            await stream.send_all(piece)
