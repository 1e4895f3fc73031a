"""Kill, freeze and thaw a server that a test or a benchmark has started. The scenarios use hand.py.

The node reports its own process id (INFO server, process_id). That is no proof: the address may be a port
forwarded into a container, whose process 7 is not our process 7. So a signal is sent only if three conditions
hold. A refusal names the one that fails.

1. the address is a loopback address;
2. a process with that id exists here and may be inspected by us;
3. that very process holds the socket that listens on the node's port.
"""

import os
import signal
from dataclasses import dataclass

from chaos.faults.agent import sockets_of
from client.topology import Address, is_loopback


class Refused(Exception):
    """The target is not provably the process that was meant; nothing was done to it."""


@dataclass(frozen=True, slots=True)
class Target:
    """A process that was proven to serve `address` at the time."""

    address: Address
    pid: int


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
    try:
        held = sockets_of(pid)
    except FileNotFoundError:
        raise Refused(f"{address} reports the process id {pid}, but there is no such process here") from None
    except PermissionError:
        raise Refused(
            f"process {pid} of {address} belongs to another user; it may not be inspected"
        ) from None
    if not any((each.local[1], each.remote[1]) == (address.port, 0) for each in held):
        raise Refused(
            f"{address} reports the process id {pid}, but that process does not listen on port {address.port}"
        )
    return Target(address, pid)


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
