"""A launcher's care of its directory: the sizes of the logs, and the free space."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from deploy.local.child import log_path
from deploy.local.disk import free_bytes_at
from deploy.local.launched import Launched
from deploy.local.logs import shorten

LOGS_S: Final = 1  # between two checks of the logs' sizes
FULL_BYTES: Final = 256 << 10  # a disk with less free space counts as full


async def keep_logs_short(cluster: Launched, bytes_max: int) -> None:
    """Rotates each log at this size, until it is cancelled."""
    reported: set[Path] = set()
    while True:
        await trio.sleep(LOGS_S)
        paths = [log_path(cluster.plan, child.plan) for child in cluster.children]
        for path, error in await trio.to_thread.run_sync(_shorten_all, paths, bytes_max):
            if path not in reported:
                cluster.reporter.note(f"{path} cannot be rotated and keeps growing: {error}")
            reported.add(path)


async def watch_disk(cluster: Launched) -> OSError:
    """Reports a full disk, which the processes cannot log. Returns when the directory is gone."""
    full = False
    while True:
        try:
            free_bytes = free_bytes_at(cluster.plan.directory, with_reserve=False)
        except OSError as error:
            return error

        if free_bytes < FULL_BYTES and not full:
            full = True
            cluster.reporter.note(
                f"the disk of {cluster.plan.directory} is full: the cluster keeps serving, but logs are"
                " lost and votes may fail; free some space"
            )
        elif full and free_bytes > 2 * FULL_BYTES:
            full = False
            cluster.reporter.note(f"the disk of {cluster.plan.directory} has free space again")
        await trio.sleep(LOGS_S)


def _shorten_all(paths: Sequence[Path], bytes_max: int) -> list[tuple[Path, OSError]]:
    """Rotates the logs that are too large. Returns those that failed, with their errors."""
    failed = []
    for path in paths:
        try:
            shorten(path, bytes_max)
        except OSError as error:
            failed.append((path, error))
    return failed
