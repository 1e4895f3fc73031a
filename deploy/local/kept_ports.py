"""Holds a router's listeners while it restarts, so that its clients wait and are not refused.

node/network/kept_listeners.py has the protocol. Nodes' ports are not kept: their refusal tells replicas and
cluster clients to turn to another node.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import trio

from node.network.kept_listeners import check_same_user, meeting_point, receive_listeners, send_listeners


class KeptPorts:
    """The listeners of one router, from each of its runs to the next."""

    def __init__(self) -> None:
        self._listeners: list[socket.socket] = []  # copies of those that the router has sent last
        self._running = trio.CancelScope()  # `stop` cancels it

    async def run(
        self, directory: Path, name: str, note: Callable[[str], None], task_status: trio.TaskStatus[None]
    ) -> None:
        """Serves the router `name` of the cluster in `directory`, until `stop`. `note` gets a failure."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as door:
            task_status.started()  # the caller goes on only when this task waits
            try:
                door.bind(meeting_point(directory, name))
                door.listen()
                with self._running:
                    while True:
                        await trio.lowlevel.wait_readable(door)
                        await self._serve(door.accept()[0])
            except OSError as error:
                note(f"{name} will refuse clients while it restarts: cannot hold its ports ({error})")
            finally:
                self.release()

    async def _serve(self, link: socket.socket) -> None:
        """Returns when that router has exited."""
        with link, suppress(ConnectionError, PermissionError):
            check_same_user(link)
            send_listeners(link, self._listeners)
            while True:
                await trio.lowlevel.wait_readable(link)
                listeners = receive_listeners(link)
                self.release()
                self._listeners = listeners

    def release(self) -> None:
        """Closes the copies. If no router runs, its ports then refuse clients."""
        while self._listeners:
            self._listeners.pop().close()

    def stop(self) -> None:
        """Ends `run`, because no further router will start."""
        self._running.cancel()
