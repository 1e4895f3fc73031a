"""Snapshot housekeeping: copies, automatic snapshots, and removal of orphaned files."""

from __future__ import annotations

import copy
import os
import shutil
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal

from manage.group_reconciler import GroupReconciler
from manage.settings import ManagerSettings
from manage.state import Group, Snapshot
from manage.steps import Saved, StepOutcome
from manage.windows import in_daily_window

DAY_S: Final = 86_400
UNFINISHED: Final = ".partial"


class Snapshots:
    """The directories of snapshots."""

    def __init__(self, settings: ManagerSettings) -> None:
        self._settings = settings

    def leftovers(self) -> list[str]:
        """Folders that there are."""
        root = self._settings.snapshot_directory("")
        return [each.name for each in root.iterdir()] if root.exists() else []

    def remove(self, folder: str) -> None:
        """
        Raises:
            OSError: it cannot be removed.
        """
        shutil.rmtree(self._settings.snapshot_directory(folder))

    def copy(self, snapshot: Snapshot) -> StepOutcome:
        """The files of a snapshot never change: a copy has the same ones, in a folder of its own."""
        target = self._settings.snapshot_directory(snapshot.folder)
        try:
            if not target.exists():
                link_all(self._settings.snapshot_directory(snapshot.copy_of), target)
        except OSError as error:
            return StepOutcome(f"{error.filename}: {error.strerror}", final=True)
        return StepOutcome(
            saved=Saved(snapshot.taken_s, tuple(snapshot.shard_bytes), tuple(snapshot.shard_slots))
        )


def link_all(source: Path, target: Path) -> None:
    """A second directory with the same files; there when it has all of them."""
    beside = target.with_name(target.name + UNFINISHED)
    shutil.rmtree(beside, ignore_errors=True)
    shutil.copytree(source, beside, copy_function=os.link)
    beside.rename(target)


def keep_automatic(reconciler: GroupReconciler, now_s: float) -> None:
    """Requests each group's daily snapshot in its window, and drops the oldest."""
    for group in reconciler.state.groups.values():
        if (
            group.status == "available"
            and group.snapshot_days
            and in_daily_window(group.snapshot_window, now_s)
        ):
            day = datetime.fromtimestamp(now_s, UTC)
            name = f"automatic.{group.id}-{day:%Y-%m-%d}"
            if name not in reconciler.state.snapshots:
                reconciler.state.snapshots[name] = new_snapshot(name, group, now_s, "automated")
                reconciler.settle(group)
    for name, snapshot in list(reconciler.state.snapshots.items()):
        owner = reconciler.state.groups.get(snapshot.group.id)
        days = owner.snapshot_days if owner is not None else 0
        is_old = owner is None or snapshot.asked_s < now_s - max(1, days) * DAY_S
        if (
            is_old
            and snapshot.source == "automated"
            and snapshot.status != "creating"
            and not snapshot.export
        ):
            del reconciler.state.snapshots[name]
            reconciler.state.tags.pop(f"snapshot:{name}", None)


def new_snapshot(
    name: str, group: Group, now_s: float, source: Literal["manual", "automated"] = "manual"
) -> Snapshot:
    """A pending snapshot of a group. It is taken once the group is healthy."""
    return Snapshot(name, new_folder(name, now_s), copy.deepcopy(group), source, now_s)


def new_folder(name: str, now_s: float) -> str:
    return f"{name}.{int(now_s * 1000)}"
