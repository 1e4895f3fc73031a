"""Keeps a node's data from clients until its launcher has loaded a backup at a start.

BACKUP ANNOUNCE would come too late, because a node answers before the launcher can reach it. So the launcher
creates a file before it starts the nodes. The file outlasts a launcher that is killed: its nodes then have
only a part of the data, and the next start discards what clients would write.
"""

from __future__ import annotations

import logging
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

log = logging.getLogger("grapevine.persistence")

MARK_FILE: Final = "cluster.restoring"
POLL_INTERVAL_S: Final = 0.01  # much less than the launcher's next steps take, before it reports the cluster


def mark_restoring(directory: Path) -> None:
    """The nodes that start in this cluster's directory answer LOADING until `end_restoring`.

    Raises OSError.
    """
    (directory / MARK_FILE).touch(0o600)


def end_restoring(directory: Path) -> None:
    """Raises OSError."""
    if is_restoring(directory):
        (directory / MARK_FILE).unlink()


def is_restoring(directory: Path) -> bool:
    """A node's directory may lie in a shared one, where another user's file must not count."""
    try:
        return (directory / MARK_FILE).lstat().st_uid == os.geteuid()
    except OSError:  # missing or unreadable, so no launcher's
        return False


async def withhold_while_marked(
    member_directory: Path, engine: Engine, *, task_status: trio.TaskStatus[None]
) -> None:
    """Start it before the node opens its ports."""
    directory = member_directory.absolute().parent  # noqa: ASYNC240 - it reads no disk
    engine.withholds_data = is_restoring(directory)
    if engine.withholds_data:
        log.info("clients get LOADING until grapevine up has restored the cluster in %s", directory)
    task_status.started()

    while is_restoring(directory):  # noqa: ASYNC110 - another process
        await trio.sleep(POLL_INTERVAL_S)
    engine.withholds_data = False
