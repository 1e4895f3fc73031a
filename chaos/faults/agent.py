"""Runs beside a member, and kills or freezes it. hand.py sends this text to the Python of that place.

    python -c TEXT PID LOCAL REMOTE

A process id proves nothing, because every container has a process 7. So the harness keeps a connection to the
member open, and LOCAL and REMOTE are its two ends as the member sees them. The agent acts only on a process
that holds this very connection, and never on a later one with the same id.

It prints `agent ready`, and reads one order: `kill`, or `freeze MILLISECONDS`. A refusal goes to standard
error. It imports only the standard library, because the member may be of another release.
"""

import os
import select
import signal
import sys
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from typing import Final, NamedTuple

ORDER_S: Final = 120.0  # sshd takes hours to notice a workstation that has lost power
ENDING: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)

type End = tuple[str, int]


class Socket(NamedTuple):
    """A TCP socket. One that listens has the remote port 0."""

    local: End
    remote: End
    inode: str


def sockets_in(table: str) -> list[Socket]:
    """Parses /proc/net/tcp or tcp6.

    sl  local_address rem_address   st tx_queue:rx_queue tr:tm->when retrnsmt uid timeout inode
    0:  0100007F:1B58 00000000:0000 0A 00000000:00000000 00:00000000 00000000 1000 0      81923
    """
    rows = (line.split() for line in table.splitlines()[1:])
    return [Socket(_of_kernel(row[1]), _of_kernel(row[2]), row[9]) for row in rows]


def sockets_of(pid: int) -> list[Socket]:
    """Raises FileNotFoundError if there is no such process, and PermissionError if it is another user's."""
    held = set()
    for name in os.listdir(f"/proc/{pid}/fd"):
        with suppress(FileNotFoundError):  # a descriptor may be closed after the listing
            held.add(os.readlink(f"/proc/{pid}/fd/{name}"))

    found = []
    for name in ("tcp", "tcp6"):
        with suppress(FileNotFoundError), open(f"/proc/{pid}/net/{name}") as table:  # IPv6 may be off
            found += sockets_in(table.read())
    return [each for each in found if f"socket:[{each.inode}]" in held]


def _of_kernel(text: str) -> End:
    host, _, port = text.partition(":")
    words = (int(host[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(host), 8))
    return _usual(b"".join(words)), int(port, 16)


def _of_member(text: str) -> End:
    host, _, port = text.rpartition(":")
    return _usual(host.strip("[]").partition("%")[0]), int(port)


def _usual(host: bytes | str) -> str:
    address = ip_address(host)
    return str(address.ipv4_mapped or address if isinstance(address, IPv6Address) else address)


class Process:
    """Raises ProcessLookupError or FileNotFoundError once it has ended. Many a Python lacks pidfds."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._stat = os.open(f"/proc/{pid}/stat", os.O_RDONLY)

    def send(self, number: int) -> None:
        os.pread(self._stat, 1, 0)  # fails if the id has gone to another process
        os.kill(self._pid, number)


def _proven(pid: int, local: End, remote: End) -> Process:
    """Exits with the reason if it is not the member, or takes no signal."""
    try:
        process = Process(pid)
        if not any((each.local, each.remote) == (local, remote) for each in sockets_of(pid)):
            sys.exit(f"it reports the process id {pid}, which is another process there")
        process.send(0)
    except ProcessLookupError, FileNotFoundError:
        sys.exit(f"it reports the process id {pid}, but there is no such process there")
    except PermissionError:
        sys.exit(f"process {pid} belongs to another user")

    if pid == 1:
        sys.exit(
            "it is process 1 of its container, which ignores SIGKILL and SIGSTOP from inside. Give the pod"
            " shareProcessNamespace: true, as the chart does, or the container an init"
        )
    return process


def _say(word: str) -> None:
    # A login script may have printed half a line. If the harness is gone, the freeze must still end.
    with suppress(OSError):
        os.write(1, f"\nagent {word}\n".encode())


def _thaw(process: Process) -> None:
    with suppress(ProcessLookupError):  # a liveness probe has ended it
        process.send(signal.SIGCONT)


def _start_guard(process: Process, limit_s: float) -> tuple[int, int]:
    """Forks a process that thaws the member if the agent is killed or stopped.

    Returns its id, and a pipe whose end it waits for.
    """
    ended, alive = os.pipe()
    begun, begins = os.pipe()
    if guard := os.fork():
        os.close(begins)
        os.read(begun, 1)  # from now on, a signal to our process group spares it
        return guard, alive

    try:
        os.setsid()
        for number in ENDING:
            signal.signal(number, signal.SIG_IGN)
        for descriptor in (alive, begins, 0, 1, 2):
            os.close(descriptor)
        select.select([ended], [], [], limit_s)
        _thaw(process)
    finally:
        os._exit(0)


def _freeze(process: Process, duration_s: float) -> None:
    """The end of the input ends the freeze early."""
    guard, alive = _start_guard(process, duration_s + 1)
    try:
        process.send(signal.SIGSTOP)
        _say("frozen")
        select.select([0], [], [], duration_s)
    finally:
        _thaw(process)
        os.close(alive)
        os.waitpid(guard, 0)
    _say("thawed")


def main(pid: str, local: str, remote: str) -> None:
    process = _proven(int(pid), _of_member(local), _of_member(remote))
    _say("ready")

    if not select.select([0], [], [], ORDER_S)[0]:
        return
    try:
        match sys.stdin.readline().split():
            case ["kill"]:
                process.send(signal.SIGKILL)
                _say("killed")
            case ["freeze", duration_ms]:
                _freeze(process, float(duration_ms) / 1000)
    except ProcessLookupError:
        sys.exit(f"process {pid} has ended by itself")


if __name__ == "__main__":
    main(*sys.argv[1:])
