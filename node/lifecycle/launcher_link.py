"""The connection on which a router asks its launcher to act on the whole server.

Each message is a JSON list of words, and a connection carries one request, which begins with the router's
login. The answer is empty, or has the text of an error. deploy/local/owner_requests.py serves them.
"""

from __future__ import annotations

import json
import socket
from pathlib import Path
from typing import Final, Self

import trio

from client.login import Login
from node.network.kept_listeners import check_same_user, meeting_point

MESSAGE_BYTES_MAX: Final = 1 << 16


def launcher_address(cluster_directory: Path) -> str:
    """The name has the protocol's version. Raises OSError."""
    return meeting_point(cluster_directory, "requests-1")


class LauncherLink:
    """Either end of such a connection. All methods raise OSError."""

    def __init__(self, sock: socket.socket) -> None:
        """Uses a copy of the socket, unless another user's process is at its other end."""
        check_same_user(sock)
        self._socket = trio.socket.from_stdlib_socket(sock.dup())

    @classmethod
    def connect(cls, cluster_directory: Path) -> Self:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as sock:
            sock.connect(launcher_address(cluster_directory))
            return cls(sock)

    async def ask(self, login: Login, *words: str) -> list[str]:
        """Sends the request, and returns the answer. `login`: the router's at the nodes."""
        await self.send(login.user, login.password, *words)
        return await self.receive()

    async def send(self, *words: str) -> None:
        await self._socket.send(json.dumps(words).encode())

    async def receive(self) -> list[str]:
        message = await self._socket.recv(MESSAGE_BYTES_MAX)
        try:
            return [str(word) for word in json.loads(message)]
        except (ValueError, TypeError):
            raise ConnectionResetError("the other process has ended the conversation") from None

    def close(self) -> None:
        self._socket.close()
