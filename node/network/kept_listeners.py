"""A router's side of the ports that stay open while it restarts. deploy/local/kept_ports.py is the other.

    router --- connects -------------------------------> launcher
           <-- the listeners of the previous router ----
           --- all its listeners, after each change --->

The launcher only holds copies, so the kernel queues new clients until the next router accepts them. The
router still binds by its own configuration. Without a launcher nothing is kept.

`shutdown` acts on all copies of a socket, so a kept listener may only be closed.
"""

from __future__ import annotations

import logging
import os
import socket
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

log = logging.getLogger("grapevine.router")

MESSAGE: Final = b"listeners-1"
LISTENERS_MAX: Final = 253  # the kernel's limit for one message
ANSWER_S: Final = 10.0
_CREDENTIALS: Final = struct.Struct("iII")  # pid, uid, gid


def meeting_point(cluster_directory: Path, name: str) -> str:
    """The launcher's address for the router of this name. Raises OSError.

    It is abstract, because a path could be too long, or on a volume that takes no sockets.
    """
    found = cluster_directory.stat()
    return f"\0grapevine-listeners-{found.st_dev}-{found.st_ino}-{name}"


def check_same_user(link: socket.socket, *other_uids: int) -> None:
    """Raises PermissionError for a stranger's process. Anybody can reach or take an abstract address."""
    _, uid, _ = _CREDENTIALS.unpack(link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    if uid not in (os.geteuid(), *other_uids):
        raise PermissionError(f"the other process belongs to user {uid}")


def send_listeners(link: socket.socket, listeners: Sequence[socket.socket]) -> None:
    """Raises OSError."""
    socket.send_fds(link, [MESSAGE], [each.fileno() for each in listeners])


def receive_listeners(link: socket.socket) -> list[socket.socket]:
    """Raises OSError; ConnectionError if the other side has gone."""
    message, descriptors, _, _ = socket.recv_fds(link, len(MESSAGE), LISTENERS_MAX)
    if not message:
        raise ConnectionResetError("the other process has closed the connection")
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    return [socket.socket(fileno=each) for each in descriptors]


class KeptListeners:
    """The listeners of this process that outlive it. Without `inherit` there are none."""

    def __init__(self) -> None:
        self._meeting_point = ""
        self._link: socket.socket | None = None
        self._inherited: list[socket.socket] = []
        self._own: list[socket.socket] = []
        self._sent: list[socket.socket] = []

    def inherit(self, cluster_directory: Path, name: str) -> None:
        """Fetches the previous router's listeners. It blocks. Call it with the router's directory locked."""
        self._meeting_point = meeting_point(cluster_directory, name)
        self._connect()
        if self._link is None:
            return
        self._link.settimeout(ANSWER_S)
        try:
            self._inherited = receive_listeners(self._link)
        except OSError as error:
            log.warning("the launcher has not handed over the ports: %s", error)
        self._link.setblocking(False)

    def take(self, is_wanted: Callable[[Any], bool]) -> socket.socket | None:
        """An inherited listener. `is_wanted` gets what `getsockname` returns."""
        for listener in self._inherited:
            if is_wanted(listener.getsockname()):
                self._inherited.remove(listener)
                listener.setblocking(False)
                return listener
        return None

    def discard(self, is_unwanted: Callable[[Any], bool] = lambda _: True) -> None:
        """Ends inherited listeners, with the launcher's copies. Their addresses are free at once."""
        while listener := self.take(is_unwanted):
            with listener, suppress(OSError):  # it was shut down before
                listener.shutdown(socket.SHUT_RDWR)

    def add(self, listener: socket.socket) -> None:
        """Keeps this listener from the next `deposit` on, until one that finds it closed."""
        if self._meeting_point:
            self._own.append(listener)

    def deposit(self) -> None:
        """Brings the launcher's copies up to date. Call it regularly, because a new launcher has none."""
        self._own = [each for each in self._own if each.fileno() >= 0]
        if self._meeting_point and not self._has_launcher():
            self._connect()
        if self._link is None or self._own == self._sent:
            return
        try:
            send_listeners(self._link, self._own)
        except OSError as error:
            log.debug("cannot give the ports to the launcher yet: %s", error)
        else:
            self._sent = list(self._own)

    def held(self) -> Sequence[socket.socket]:
        """The listeners of which a launcher has copies now."""
        return self._sent if self._has_launcher() else ()

    def _has_launcher(self) -> bool:
        if self._link is None:
            return False
        try:
            while self._link.recv(len(MESSAGE)):  # the greeting of a new launcher
                pass
        except BlockingIOError:
            return True
        except ConnectionError:
            log.debug("the launcher has died")
        self._link.close()
        self._link, self._sent = None, []
        return False

    def _connect(self) -> None:
        # A failure is the usual state under a launcher that is dead, older, or restarts nothing.
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as link:
            link.setblocking(False)
            link.connect(self._meeting_point)
            check_same_user(link)
            self._link = link.dup()


KEPT: Final = KeptListeners()
