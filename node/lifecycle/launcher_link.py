"""The connection on which a router or a command asks a launcher to act on the whole cluster.

Each message is a JSON list of words, and a connection carries one request, which begins with the router's
login. The answer to an order is empty, or has the text of an error. See owner_requests.py.
A long message takes several packets, of which only the last is shorter than PACKET_BYTES.
"""

from __future__ import annotations

import json
import os
import socket
from pathlib import Path
from typing import Final, Self

import trio

from client.login import Login
from node.network.kept_listeners import check_same_user, meeting_point

PACKET_BYTES: Final = 1 << 16


def launcher_address(cluster_directory: Path) -> str:
    """The name has the protocol's version. Raises OSError."""
    return meeting_point(cluster_directory, "requests-1")


class LauncherLink:
    """Either end of such a connection. All methods raise OSError."""

    def __init__(self, sock: socket.socket, other_uid: int = 0) -> None:
        """Uses a copy of the socket, if a process of our user or of `other_uid` is at its other end."""
        check_same_user(sock, other_uid)
        self._socket = trio.socket.from_stdlib_socket(sock.dup())

    @classmethod
    def connect(cls, cluster_directory: Path) -> Self:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as sock:
            sock.connect(launcher_address(cluster_directory))
            # Root may act for the launcher's user, who has written that file.
            return cls(sock, os.geteuid() or (cluster_directory / "cluster.json").stat().st_uid)

    async def ask(self, login: Login, *words: str) -> list[str]:
        """Sends the request, and returns the answer. `login`: the router's at the nodes."""
        await self.send(login.user, login.password, *words)
        return await self.receive()

    async def send(self, *words: str) -> None:
        message = json.dumps(words).encode()
        if len(message) % PACKET_BYTES == 0:
            message += b" "
        for start in range(0, len(message), PACKET_BYTES):
            await self._socket.send(message[start : start + PACKET_BYTES])

    async def receive(self) -> list[str]:
        message = packet = await self._socket.recv(PACKET_BYTES)
        while len(packet) == PACKET_BYTES:
            message += (packet := await self._socket.recv(PACKET_BYTES))

        try:
            return [str(word) for word in json.loads(message)]
        except ValueError, TypeError:
            raise ConnectionResetError("the other process has ended the conversation") from None

    def close(self) -> None:
        self._socket.close()
