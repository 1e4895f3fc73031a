"""Identifies a process by pid and start time, so that a reused pid is never signalled.

The start time is in clock ticks since boot. With the boot id, it is unique across reboots.
"""

import ctypes
import os
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from foundation.facilities import IfSupported
from node.lifecycle.system_calls import move_arguments, pidfd_open, pidfd_send_signal

PROC: Final = Path("/proc")
_ARG_START: Final = 48 - 3  # among `_stat_fields`; proc_pid_stat(5)
_FLAGS: Final = 9 - 3
_FORKED_WITHOUT_EXEC: Final = 0x40
_THREADS: Final = 20 - 3
_LAYOUT_FIELDS: Final = {
    "start_code": 26, "end_code": 27, "start_stack": 28, "start_data": 45, "end_data": 46, "start_brk": 47,
    "env_start": 50, "env_end": 51,
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class ProcessKey:
    """One process of one boot of this machine."""

    pid: int
    start_ticks: int
    boot_id: str


def _stat_fields(pid: int) -> list[str] | None:
    """/proc/PID/stat from its third field on (state first), or None when there is no such process.

    The second field is the program's name in parentheses. It may contain any character, so the split is at
    the last parenthesis.
    """
    try:
        text = (PROC / str(pid) / "stat").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return None
    return text.rpartition(")")[2].split()


def boot_id() -> str:
    """Differs after each boot. Empty if /proc shows only processes, as with systemd's ProcSubset=pid."""
    try:
        return (PROC / "sys/kernel/random/boot_id").read_text().strip()
    except FileNotFoundError, PermissionError:
        # gVisor has no such id, but each of its sandboxes mounts /proc anew.
        return f"mounted at {PROC.stat().st_ctime_ns}" if (PROC / "sys").exists() else ""


def identify(pid: int) -> ProcessKey | None:
    """The key of a process that runs now, or None."""
    fields = _stat_fields(pid)
    return None if fields is None else ProcessKey(pid, int(fields[19]), boot_id())


def is_alive(key: ProcessKey) -> bool:
    """Whether exactly this process still runs.

    A zombie does not count as running, once its last thread has ended and so has closed its files.
    """
    fields = _stat_fields(key.pid)
    if fields is None or (fields[0] in "ZX" and int(fields[_THREADS]) <= 1):
        return False

    known_boots = {boot_id(), key.boot_id} - {""}
    return int(fields[19]) == key.start_ticks and len(known_boots) <= 1


def is_runnable(pid: int) -> bool:
    """Whether the process's main thread is running, or waits for a core."""
    fields = _stat_fields(pid)
    return fields is not None and fields[0] == "R"


def is_halted(pid: int) -> bool:
    """Whether the process is stopped by a signal, or has exited."""
    fields = _stat_fields(pid)
    return fields is None or fields[0] in "TZX"


def is_forked(pid: int) -> bool:
    """Whether the process still runs the program of its parent, and so shares memory with it."""
    fields = _stat_fields(pid)
    return fields is not None and bool(int(fields[_FLAGS]) & _FORKED_WITHOUT_EXEC)


def children_of(pid: int) -> list[ProcessKey]:
    """The running children of a process."""
    found = []
    for other in (int(each.name) for each in PROC.iterdir() if each.name.isdecimal()):
        with suppress(PermissionError):  # /proc may hide the processes of other users
            if (fields := _stat_fields(other)) and int(fields[1]) == pid:
                found.append(identify(other))
    return [each for each in found if each is not None and is_alive(each)]


def bytes_read(pid: int) -> int:
    """How much the process has read from files so far; 0 if that is not known."""
    try:
        return int((PROC / str(pid) / "io").read_text().split()[1])
    except OSError:
        return 0


@contextmanager
def pidfd_of(pid: int) -> Iterator[int | None]:
    """A descriptor for the process that has this pid now. None if none has, or the kernel has no pidfds."""
    descriptor = None
    with suppress(ProcessLookupError), IfSupported():
        descriptor = pidfd_open(pid)
    try:
        yield descriptor
    finally:
        if descriptor is not None:
            os.close(descriptor)


def send_signal(key: ProcessKey, number: signal.Signals) -> bool:
    """Signals exactly this process. Returns False if it has exited.

    The key is compared after the pidfd is opened, so the signal cannot reach a reused pid. Without pidfds it
    could, if the process ended and its pid came round again between the comparison and the signal.
    """
    with pidfd_of(key.pid) as descriptor, suppress(ProcessLookupError):
        if is_alive(key):
            _deliver(key.pid, descriptor, number)
            return True
    return False


def _deliver(pid: int, descriptor: int | None, number: signal.Signals) -> None:
    if descriptor is not None:
        with IfSupported():  # for another user's process, `kill` raises the error again
            pidfd_send_signal(descriptor, number)
            return
    os.kill(pid, number)


def open_files(key: ProcessKey, name: str) -> list[os.stat_result]:
    """The process's open files of this name. Empty if it has exited, or belongs to another user."""
    found = []
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
        for descriptor in (PROC / str(key.pid) / "fd").iterdir() if is_alive(key) else ():
            with suppress(FileNotFoundError):  # closed meanwhile
                if descriptor.readlink().name == name:
                    found.append(descriptor.stat())
    return found


def overwrite_own_arguments(change: Callable[[list[bytes]], list[bytes]]) -> None:
    """Changes the command line that others see of this process. `change` must keep each word's length."""
    shown = _arguments(os.getpid())
    changed = b"\0".join(change(shown.split(b"\0")))
    fields = _stat_fields(os.getpid())
    if changed != shown and fields and (address := int(fields[_ARG_START])):  # some sandboxes report 0
        (ctypes.c_char * len(shown)).from_address(address).raw = changed


def show_own_arguments(words: Sequence[str]) -> None:
    """Replaces the command line that others see of this process, which must have no other thread.

    Raises:
        OSError: the kernel does not allow it, as in some sandboxes.
    """
    fields = _stat_fields(os.getpid())
    if fields is not None:
        layout = {name: int(fields[number - 3]) for name, number in _LAYOUT_FIELDS.items()}
        move_arguments(b"".join(os.fsencode(word) + b"\0" for word in words), layout)


def command_line(pid: int) -> list[str]:
    """A process's command line; empty if it has exited, belongs to another user, or has none."""
    return _arguments(pid).decode("utf-8", "replace").split("\0")[:-1]


def _arguments(pid: int) -> bytes:
    try:
        return (PROC / str(pid) / "cmdline").read_bytes()
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return b""
