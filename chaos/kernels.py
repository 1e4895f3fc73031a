"""Imitates older kernels and sandboxes with a seccomp filter.

A filter cannot be removed. It stays with the calling thread, and with all that it starts.
"""

import ctypes
import errno
import os
import platform
import socket
import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from node.network.tcp_health import TCP_RTO_MAX_MS

OWN_KERNEL_VARIABLE: Final = "GRAPEVINE_OWN_KERNEL"
_MACHINES: Final = ("x86_64", "aarch64")
CAN_REFUSE: Final = platform.machine() in _MACHINES
_NUMBERS: Final = {  # in the order of _MACHINES
    "accept4": (288, 242),
    "clone3": (435, 435),
    "close_range": (436, 436),
    "copy_file_range": (326, 285),
    "epoll_create1": (291, 20),
    "eventfd2": (290, 19),
    "faccessat2": (439, 439),
    "fallocate": (285, 47),
    "fcntl": (72, 25),
    "getrandom": (318, 278),
    "getsockopt": (55, 209),
    "madvise": (28, 233),
    "memfd_create": (319, 279),
    "pidfd_open": (434, 434),
    "pidfd_send_signal": (424, 424),
    "prctl": (157, 167),
    "preadv2": (327, 286),
    "rseq": (334, 293),
    "sched_setaffinity": (203, 122),
    "setsockopt": (54, 208),
    "statx": (332, 291),
    "timer_create": (222, 107),
    "timerfd_create": (283, 85),
}

_PR_SET_SECCOMP: Final = 22
_PR_SET_NO_NEW_PRIVS: Final = 38
_MODE_FILTER: Final = 2
_INSTRUCTION: Final = struct.Struct("HBBI")  # of classic BPF: code, two jumps, operand
_LOAD: Final = 0x20
_JUMP_IF_EQUAL: Final = 0x15
_RETURN: Final = 0x06
_ALLOW: Final = 0x7FFF_0000
_FAIL: Final = 0x0005_0000  # plus the error's number
_ARGUMENTS_AT: Final = 16  # in `struct seccomp_data`, which begins with the call's number


class Refusal(NamedTuple):
    """A system call fails with `error` if its first arguments are these. None stands for any value."""

    call: str
    arguments: tuple[int | None, ...] = ()
    error: int = errno.ENOSYS


def unknown_option(level: int, option: int, call: str = "setsockopt") -> Refusal:
    """How a kernel answers for a socket option that it lacks."""
    return Refusal(call, (None, level, option), errno.ENOPROTOOPT)


def refuse(refusals: Iterable[Refusal]) -> None:
    """Makes these calls fail from now on. It needs CAN_REFUSE, and no privilege. Raises OSError."""
    steps = [step for each in refusals for step in _instructions(each)]
    steps.append(_INSTRUCTION.pack(_RETURN, 0, 0, _ALLOW))
    code = ctypes.create_string_buffer(b"".join(steps))
    program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))

    try:
        _prctl(_PR_SET_SECCOMP, _MODE_FILTER, ctypes.addressof(program))
    except PermissionError:  # only now, because it also disables sudo
        _prctl(_PR_SET_NO_NEW_PRIVS, 1, 0)
        _prctl(_PR_SET_SECCOMP, _MODE_FILTER, ctypes.addressof(program))


def _instructions(refusal: Refusal) -> Iterator[bytes]:
    wanted = {0: _NUMBERS[refusal.call][_MACHINES.index(platform.machine())]}
    wanted |= {_ARGUMENTS_AT + 8 * at: each for at, each in enumerate(refusal.arguments) if each is not None}
    for done, (offset, value) in enumerate(wanted.items(), 1):
        to_next_refusal = 2 * (len(wanted) - done) + 1
        yield _INSTRUCTION.pack(_LOAD, 0, 0, offset)
        yield _INSTRUCTION.pack(_JUMP_IF_EQUAL, 0, to_next_refusal, value)
    yield _INSTRUCTION.pack(_RETURN, 0, 0, _FAIL | refusal.error)


def _prctl(*words: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(*map(ctypes.c_ulong, (*words, 0, 0))):
        number = ctypes.get_errno()
        raise OSError(number, f"cannot filter system calls: {os.strerror(number)}")


def limits_retransmission_pauses() -> bool:
    """Whether the processes that this thread starts have TCP_RTO_MAX_MS, which came with Linux 6.15."""
    with socket.socket() as probe:
        try:
            probe.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 1_000)
        except OSError:
            return False
    return True


def use_common_kernel() -> None:
    """Takes TCP_RTO_MAX_MS away, so that cuts last as long as on most servers. Raises OSError.

    With OWN_KERNEL_VARIABLE in the environment, it does nothing.
    """
    if CAN_REFUSE and not os.environ.get(OWN_KERNEL_VARIABLE) and limits_retransmission_pauses():
        refuse([unknown_option(socket.IPPROTO_TCP, TCP_RTO_MAX_MS)])
