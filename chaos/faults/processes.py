"""Kill, freeze and thaw the process behind a node's address.

The node reports its own process id (INFO server, process_id). That is no proof: the address may be a port
forwarded into a container, whose process 7 is not our process 7. So a signal is sent only if three conditions
hold. A refusal names the one that fails.

1. the address is a loopback address;
2. a process with that id exists here and may be inspected by us;
3. that very process holds the socket that listens on the node's port.

The third is read from /proc: /proc/net/tcp{,6} names the inode of each listening socket, and the descriptors
of the process link to `socket:[inode]`.
"""

import os
import signal
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from client.topology import Address, is_loopback

LISTEN_STATE: Final = "0A"  # TCP_LISTEN in the kernel's table


class Refused(Exception):
    """The target is not provably the process that was meant; nothing was done to it."""


@dataclass(frozen=True, slots=True)
class Target:
    """A process that was proven to serve `address` at the time."""

    address: Address
    pid: int


def listening_inodes(table: str, port: int) -> set[str]:
    """The inodes of the sockets that listen on `port`, from the text of /proc/net/tcp or tcp6.

    sl  local_address rem_address   st tx_queue:rx_queue tr:tm->when retrnsmt uid timeout inode
    0:  0100007F:1B58 00000000:0000 0A 00000000:00000000 00:00000000 00000000 1000 0      81923
    """
    inodes = set()
    for line in table.splitlines()[1:]:
        fields = line.split()
        if len(fields) > 9 and fields[3] == LISTEN_STATE and int(fields[1].rpartition(":")[2], 16) == port:
            inodes.add(fields[9])
    return inodes


def prove(address: Address, pid: int) -> Target:
    """The process as a target, once it is certain that it is the one serving `address`.

    Raises:
        Refused: naming what could not be proven.
    """
    if not is_loopback(address.host):
        raise Refused(
            f"{address} is not a loopback address; faults are injected only into nodes on this machine. "
            "Start a cluster here with `grapevine up` and point --port at it."
        )
    if pid <= 1 or pid == os.getpid():
        raise Refused(f"{address} reports the process id {pid}, which is never a target")
    inodes: set[str] = set()
    for name in ("tcp", "tcp6"):
        table = Path("/proc/net", name)
        if table.exists():
            inodes |= listening_inodes(table.read_text(), address.port)
    if not inodes:
        raise Refused(
            f"no process of this machine listens on port {address.port}; is {address} forwarded elsewhere?"
        )
    try:
        held = set(_open_files(pid))
    except FileNotFoundError:
        raise Refused(f"{address} reports the process id {pid}, but there is no such process here") from None
    except PermissionError:
        raise Refused(
            f"process {pid} of {address} belongs to another user; it may not be inspected"
        ) from None
    if not any(f"socket:[{inode}]" in held for inode in inodes):
        raise Refused(
            f"{address} reports the process id {pid}, but that process does not listen on port {address.port}"
        )
    return Target(address, pid)


def _open_files(pid: int) -> Iterable[str]:
    for entry in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # a descriptor may be closed after the listing
            yield os.readlink(entry)


def kill(target: Target) -> None:
    """Sends SIGKILL, which acts like a crash or the kernel's out-of-memory killer. Raises Refused."""
    _signal(target, signal.SIGKILL)


def freeze(target: Target) -> None:
    """Sends SIGSTOP. The process is suspended, and its connections stay open. Raises Refused."""
    _signal(target, signal.SIGSTOP)


def thaw(target: Target) -> None:
    """Sends SIGCONT. The frozen process continues, unaware of the pause. Raises Refused."""
    _signal(target, signal.SIGCONT)


def _signal(target: Target, number: signal.Signals) -> None:
    try:
        os.kill(target.pid, number)
    except ProcessLookupError:
        raise Refused(f"process {target.pid} of {target.address} has already ended by itself") from None
    except PermissionError:
        raise Refused(
            f"process {target.pid} of {target.address} belongs to another user; {number.name} is not allowed"
        ) from None
