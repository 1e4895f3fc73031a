"""Tries the facilities of the kernel that have no fallback, before a start. It imports little."""

import ctypes
import errno
import os
import time
from typing import Final

_OWN_FILES: Final = ("/proc/self/stat", "/proc/self/statm", "/proc/self/maps", "/proc/self/fd")
_REFUSED: Final = (errno.ENOSYS, errno.EPERM, errno.EACCES)
_NO_CLOCK: Final = 1 << 20

_libc: Final = ctypes.CDLL(None, use_errno=True)


def missing_facility() -> str:
    """Why no node or router can run on this system, and what to do; '' if they can."""
    calls = {
        "epoll_create1": (0,),
        "eventfd": (0, 0),
        "timerfd_create": (time.CLOCK_BOOTTIME, 0),
        "accept4": (-1, None, None, 0),  # a kernel that has it answers EBADF
    }
    for name, arguments in calls.items():
        if (descriptor := _libc[name](*arguments)) >= 0:
            os.close(descriptor)
        elif (number := ctypes.get_errno()) in (*_REFUSED, errno.EINVAL):
            return (
                f"this system refuses the call {name} ({os.strerror(number)}): use Linux 3.17 or newer, and"
                " allow the call in the sandbox's profile"
            )

    for path in _OWN_FILES:
        try:
            os.close(os.open(path, os.O_RDONLY))
        except (FileNotFoundError, PermissionError) as error:
            return f"cannot read {path} ({error.strerror}): mount /proc, and let processes read it"
    return ""


def lost_features() -> list[str]:
    """A line for each feature that cannot work on this system, although the servers run."""
    calls = {
        "timer_create": ("scripts will fail", (_NO_CLOCK, None, ctypes.byref(ctypes.c_void_p()))),
        "getrandom": ("files cannot be encrypted", (None, ctypes.c_size_t(0), 1)),  # GRND_NONBLOCK
    }
    library = _libc if hasattr(_libc, "timer_create") else ctypes.CDLL("librt.so.1", use_errno=True)
    return [
        f"this system refuses the call {name}, so {loss}"
        for name, (loss, arguments) in calls.items()
        if library[name](*arguments) < 0 and ctypes.get_errno() in _REFUSED
    ]
