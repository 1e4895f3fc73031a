"""A stop that cannot save is called off, and the cluster serves on, as Redis does.

The launcher and `grapevine down` tell each other of that with locks on single bytes of the cluster's
directory. Those need no disk space, end with their process, and mean nothing to an older version.

    byte 0    `down --force` runs, so the stop is not called off
    byte N    the launcher's present or next stop is its Nth, and may be called off
"""

from __future__ import annotations

import fcntl
import os
import struct
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.inspection.node_view import observe_all
from deploy.local.own_members import own_views
from deploy.local.upkeep import FULL_BYTES
from deploy.operations.stopping import fails_last_snapshot
from router.dump.room import free_bytes_at

if TYPE_CHECKING:
    from deploy.local.plan import ClusterPlan

NOT_SAVED: Final = "ERR Errors trying to SHUTDOWN. Check logs."
ASK_MS: Final = 500  # short, because the stop itself finds a failure that is missed here
_FLOCK: Final = struct.Struct("hhqqi4x")  # struct flock: type, whence, start, length, pid
_TO_THE_END: Final = 0


async def find_unable_primary(
    plan: ClusterPlan, shutdown: Sequence[str] | None = None, *, doubts_all: bool = False
) -> str:
    """The name of a primary that would refuse to end; '' if none is known.

    Only after a failed save, or on a full disk, does a primary try a snapshot for this.

    Args:
        shutdown: the options, if the nodes will get SHUTDOWN in place of SIGTERM.
        doubts_all: each primary tries one. For a caller that cannot start again what it has ended.
    """
    doubts_all = doubts_all or _is_full(plan.directory)
    names = {plan.address_of(each.port): each.name for each in plan.nodes()}
    for view in own_views(plan, await observe_all(names, ASK_MS)):
        if not view.owned:
            continue
        is_doubted = doubts_all or view.info.get("rdb_last_bgsave_status") == "err"
        if is_doubted and await fails_last_snapshot(view.address, shutdown):
            return names[view.address]
    return ""


def describe_refusal(directory: Path, name: str = "") -> str:
    """What has happened, and what the owner can do. `name`: the node, if it is known."""
    return (
        f"{name or 'a primary'} cannot save its data and keeps running, so the cluster serves on (log:"
        f" {directory / (name or 'node-*') / 'node.log'}). Free disk space, and run grapevine down --dir"
        f" {directory}. Or copy the data to another disk with grapevine backup, and add --force to discard"
        " what is unsaved"
    )


def mark_forced(directory: Path) -> AbstractContextManager[None]:
    """Makes `is_forced` true."""
    return _locking(directory, 0)


def is_forced(directory: Path) -> bool:
    """Whether `grapevine down --force` waits for this cluster."""
    return _locked_byte(directory, 0, 1) is not None


def mark_attempt(directory: Path, number: int) -> AbstractContextManager[None]:
    """Makes `present_attempt` return this number, which counts from 1."""
    return _locking(directory, number)


def present_attempt(directory: Path) -> int:
    """A number that grows when a stop is called off; 0 if no launcher would call one off."""
    return _locked_byte(directory, 1, _TO_THE_END) or 0


@contextmanager
def _locking(directory: Path, byte: int) -> Iterator[None]:
    with ExitStack() as stack:
        with suppress(OSError):  # the directory is deleted or cannot be locked; stop anyway
            request = _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, byte, 1, 0)
            fcntl.fcntl(_open(directory, stack), fcntl.F_OFD_SETLK, request)
        yield


def _locked_byte(directory: Path, first: int, count: int) -> int | None:
    request = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, first, count, 0)
    try:
        with ExitStack() as stack:
            kind, _, byte, _, _ = _FLOCK.unpack(
                fcntl.fcntl(_open(directory, stack), fcntl.F_OFD_GETLK, request)
            )
    except OSError:  # then nobody could lock it either
        return None
    return None if kind == fcntl.F_UNLCK else int(byte)


def _open(directory: Path, stack: ExitStack) -> int:
    descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    stack.callback(os.close, descriptor)
    return descriptor


def _is_full(directory: Path) -> bool:
    try:
        return free_bytes_at(directory, with_reserve=False) < FULL_BYTES
    except OSError:  # upkeep.py reports that
        return False
