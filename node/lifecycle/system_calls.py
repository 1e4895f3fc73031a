"""Linux system calls that the modules `os` and `signal` may lack.

Python has most of them only if the machine that built it had them.
conda-forge and others build on old systems.
"""

import ctypes
import os
from collections.abc import Mapping
from typing import Final
lazy import tempfile  # it would cost every server memory

from foundation.facilities import IfSupported

# The same on every architecture that we run on. glibc has functions for them only since 2.36.
_PIDFD_SEND_SIGNAL: Final = 424
_PIDFD_OPEN: Final = 434
_MFD_CLOEXEC: Final = 1
_SHARED_MEMORY: Final = "/dev/shm"
_PR_SET_MM: Final = 35
_PR_SET_MM_MAP: Final = 14  # unlike the other forms of PR_SET_MM, it needs no privilege
_ADDRESSES: Final = [
    "start_code",
    "end_code",
    "start_data",
    "end_data",
    "start_brk",
    "brk",
    "start_stack",
    "arg_start",
    "arg_end",
    "env_start",
    "env_end",
    "auxv",
]

_libc: Final = ctypes.CDLL(None, use_errno=True)
_libc.sbrk.restype = _libc.malloc.restype = ctypes.c_void_p


class _MemoryMap(ctypes.Structure):
    """The kernel's `struct prctl_mm_map`."""

    _fields_ = (
        *((name, ctypes.c_uint64) for name in _ADDRESSES),
        ("auxv_size", ctypes.c_uint32),
        ("exe_fd", ctypes.c_int32),
    )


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
    """The descriptor of a new file without a path, in memory if possible. Children do not inherit it."""
    with IfSupported():
        return _checked(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))

    with tempfile.TemporaryFile(dir=_SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None) as file:
        return os.dup(file.fileno())


def move_arguments(text: bytes, layout: Mapping[str, int]) -> None:
    """Makes /proc show this text as the command line of this process, which must have no other thread.

    Args:
        layout: the addresses from /proc/self/stat, by their names in `struct prctl_mm_map`.
    Raises:
        OSError: the kernel lacks this call, or a sandbox forbids it.
    """
    address = _libc.malloc(ctypes.c_size_t(len(text)))  # it is needed until the process ends
    ctypes.memmove(address, text, len(text))

    wanted = _MemoryMap(**layout, arg_start=address, arg_end=address + len(text), exe_fd=-1)
    words = (_PR_SET_MM, _PR_SET_MM_MAP, ctypes.addressof(wanted), ctypes.sizeof(wanted), 0)
    arguments, prctl = list(map(ctypes.c_ulong, words)), _libc.prctl
    wanted.brk = _libc.sbrk(ctypes.c_long(0))  # last, since an allocation may move it
    _checked(prctl(*arguments))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
