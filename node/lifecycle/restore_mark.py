"""Keeps a node's data from clients while its launcher has a backup to load at a start.

BACKUP ANNOUNCE would come too late, because a node answers before the launcher can reach it. So the launcher
locks a file before it starts the nodes. The lock ends with the launcher, so it cannot outlive a killed start.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.lifecycle.stop_mark import is_locked

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

MARK_FILE: Final = "restore.lock"
POLL_INTERVAL_S: Final = 0.01  # much less than the launcher's next steps take, before it reports the cluster


@contextmanager
def mark_restoring(directory: Path) -> Iterator[None]:
    """The nodes that start in this cluster's directory answer LOADING until the block ends."""
    with ExitStack() as stack:
        with suppress(OSError):  # the nodes cannot write there either, and will say so
            descriptor = os.open(directory / MARK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


async def withhold_while_marked(
    member_directory: Path, engine: Engine, *, task_status: trio.TaskStatus[None]
) -> None:
    """Start it before the node opens its ports."""
    engine.withholds_data = _is_marked(member_directory)
    task_status.started()

    while _is_marked(member_directory):  # noqa: ASYNC110 - another process
        await trio.sleep(POLL_INTERVAL_S)
    engine.withholds_data = False


def _is_marked(member_directory: Path) -> bool:
    """A node's directory may lie in a shared one, where another user's file must not count."""
    try:
        mark = member_directory.absolute().parent / MARK_FILE
        return mark.lstat().st_uid == os.geteuid() and is_locked(mark)
    except OSError:  # missing or unreadable, so no launcher's
        return False
