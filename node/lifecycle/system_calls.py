"""Linux system calls that the modules `os` and `signal` may lack.

Python has them only if the machine that built it had them. conda-forge and others build on old systems.
"""

import ctypes
import os
from typing import Final

# The same on every architecture that we run on. glibc has functions for them only since 2.36.
_PIDFD_SEND_SIGNAL: Final = 424
_PIDFD_OPEN: Final = 434
_MFD_CLOEXEC: Final = 1

_libc: Final = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """A descriptor that refers to this process, and becomes readable when it ends.

    Raises:
        ProcessLookupError: there is no such process.
    """
    return _checked(_libc.syscall(*map(ctypes.c_long, (_PIDFD_OPEN, pid, 0))))


def pidfd_send_signal(descriptor: int, number: int) -> None:
    """Signals the process of a descriptor from `pidfd_open`.

    Raises:
        ProcessLookupError: it has ended.
        PermissionError: it belongs to another user.
    """
    _checked(_libc.syscall(*map(ctypes.c_long, (_PIDFD_SEND_SIGNAL, descriptor, number, 0, 0))))


def memfd_create(name: str) -> int:
    """The descriptor of a new file in memory. Child processes do not inherit it."""
    return _checked(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
