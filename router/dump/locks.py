"""How the routers of one machine take turns at the dump. The kernel frees the locks of a killed process."""

from __future__ import annotations

import enum
import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import trio

LOCK_FILE: Final = "redis-dump.lock"
POLL_INTERVAL_S: Final = 0.01  # a wait in the kernel could not be cancelled
_FLOCK: Final = struct.Struct("hhqqi4x")


class Lock(enum.IntEnum):
    """Each is one byte of LOCK_FILE. Unlike `flock`, such a lock can be tested without being taken."""

    WRITING = 0
    REQUESTED = 1  # a client's save runs, or waits for an automatic one to give way
    FINISHING = 2  # the file is complete, and LASTSAVE is about to move
    CANCELLING = 3


class _OpenFile:
    """This process's only descriptor of a LOCK_FILE, and its locks there.

    POSIX locks belong to the process: the kernel hides its own from it, and frees them all when any of its
    descriptors of the file closes. Locks of an open file would be simpler, but gVisor may lack them.
    """

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.held: set[Lock] = set()

    def control(self, command: int, lock: Lock, kind: int = fcntl.F_WRLCK) -> int:
        """Returns the kind of lock in the kernel's answer."""
        reply = fcntl.fcntl(self.descriptor, command, _FLOCK.pack(kind, os.SEEK_SET, lock, 1, 0))
        return int(_FLOCK.unpack(reply)[0])


_open_files: Final[dict[str, _OpenFile]] = {}


class DumpLocks:
    """The locks of the cluster in `directory`. All methods may raise OSError. Use one thread."""

    def __init__(self, directory: Path) -> None:
        self._path = str(directory.resolve() / LOCK_FILE)

    def try_take(self, lock: Lock, stack: ExitStack) -> bool:
        """Takes the lock until `stack` closes. False if it is held, also by this process."""
        with self._opened() as file:
            if lock in file.held:
                return False
            try:
                file.control(fcntl.F_SETLK, lock)
            except BlockingIOError:
                return False
            file.held.add(lock)
        stack.callback(self._release, lock)
        return True

    async def take(self, lock: Lock, stack: ExitStack) -> None:
        """Like `try_take`, but waits."""
        while not self.try_take(lock, stack):
            await self.wait_free(lock)

    def is_held(self, *locks: Lock) -> bool:
        """Whether any process holds one of them."""
        file = self._open()  # each INFO asks, so without the cost of `_opened`
        try:
            for each in locks:
                if each in file.held or file.control(fcntl.F_GETLK, each) != fcntl.F_UNLCK:
                    return True
            return False
        finally:
            self._close_unless_held(file)

    async def wait_free(self, lock: Lock) -> None:
        while self.is_held(lock):  # noqa: ASYNC110 - the holder may be another process
            await trio.sleep(POLL_INTERVAL_S)

    @contextmanager
    def _opened(self) -> Iterator[_OpenFile]:
        file = self._open()
        try:
            yield file
        finally:
            self._close_unless_held(file)

    def _open(self) -> _OpenFile:
        if self._path not in _open_files:
            _open_files[self._path] = _OpenFile(os.open(self._path, os.O_RDWR | os.O_CREAT, 0o600))
        return _open_files[self._path]

    def _close_unless_held(self, file: _OpenFile) -> None:
        if not file.held:
            os.close(_open_files.pop(self._path).descriptor)

    def _release(self, lock: Lock) -> None:
        with self._opened() as file:
            file.held.remove(lock)
            file.control(fcntl.F_SETLK, lock, fcntl.F_UNLCK)
