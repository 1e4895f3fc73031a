"""How the routers of one machine take turns at the dump. The kernel frees the locks of a killed process."""

from __future__ import annotations

import enum
import fcntl
import os
import struct
from contextlib import ExitStack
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


class DumpLocks:
    """The locks of the cluster in `directory`. All methods may raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / LOCK_FILE

    def try_take(self, lock: Lock, stack: ExitStack) -> bool:
        """Takes the lock until `stack` closes. False if it is held, also by this process."""
        with ExitStack() as attempt:
            try:
                self._control(attempt, fcntl.F_OFD_SETLK, lock)
            except BlockingIOError:
                return False
            stack.push(attempt.pop_all())
        return True

    async def take(self, lock: Lock, stack: ExitStack) -> None:
        """Like `try_take`, but waits."""
        while not self.try_take(lock, stack):
            await self.wait_free(lock)

    def is_held(self, lock: Lock) -> bool:
        with ExitStack() as stack:
            return self._control(stack, fcntl.F_OFD_GETLK, lock) != fcntl.F_UNLCK

    async def wait_free(self, lock: Lock) -> None:
        while self.is_held(lock):  # noqa: ASYNC110 - the holder may be another process
            await trio.sleep(POLL_INTERVAL_S)

    def _control(self, stack: ExitStack, command: int, lock: Lock) -> int:
        descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT, 0o600)
        stack.callback(os.close, descriptor)
        reply = fcntl.fcntl(descriptor, command, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, lock, 1, 0))
        return int(_FLOCK.unpack(reply)[0])
