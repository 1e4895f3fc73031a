"""Snapshot housekeeping: copies, automatic snapshots, and removal of deleted ones' files."""

from __future__ import annotations

import copy
import os
import shutil
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal

from manage.group_reconciler import GroupReconciler
from manage.settings import ManagerSettings
from manage.state import Group, ManagerState, Snapshot
from manage.steps import Saved, StepOutcome
from manage.windows import in_daily_window

DAY_S: Final = 86_400
RETRY_S: Final = 600  # after an automatic snapshot has failed, while the window lasts
UNFINISHED: Final = ".partial"


def remove_files(directory: Path) -> None:
    """Removes a snapshot's files, finished or not. Raises OSError."""
    for each in (directory, directory.with_name(directory.name + UNFINISHED)):
        if each.exists():
            shutil.rmtree(each)


def copy_files(settings: ManagerSettings, snapshot: Snapshot) -> StepOutcome:
    """The files of a snapshot never change: a copy has the same ones, in a folder of its own."""
    target = settings.snapshot_directory(snapshot.folder)
    beside = target.with_name(target.name + UNFINISHED)
    try:
        if not target.exists():  # it appears when it has all files
            remove_files(target)
            shutil.copytree(settings.snapshot_directory(snapshot.copy_of), beside, copy_function=os.link)
            beside.rename(target)
    except OSError as error:
        return StepOutcome(f"{error.filename}: {error.strerror}", final=True)
    return StepOutcome(
        saved=Saved(snapshot.taken_s, tuple(snapshot.shard_bytes), tuple(snapshot.shard_slots))
    )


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
            today = reconciler.state.snapshots.get(name)
            if today is not None and today.status == "failed" and now_s - today.asked_s >= RETRY_S:
                reconciler.state.forget_snapshot(name)
            if name not in reconciler.state.snapshots:
                reconciler.state.snapshots[name] = new_snapshot(name, group, now_s, "automated")
                reconciler.settle(group)
    state = reconciler.state
    for name in [name for name, each in state.snapshots.items() if _is_expired(each, state, now_s)]:
        state.forget_snapshot(name)


def _is_expired(snapshot: Snapshot, state: ManagerState, now_s: float) -> bool:
    """Whether retention deletes a snapshot. A whole one stays until enough newer ones are whole, too."""
    if snapshot.source != "automated" or snapshot.status == "creating" or snapshot.export:
        return False
    owner = state.groups.get(snapshot.group.id)
    if owner is None:
        return True
    if snapshot.asked_s >= now_s - max(1, owner.snapshot_days) * DAY_S:
        return False
    newer = sum(
        (each.group.id, each.source, each.status) == (owner.id, "automated", "available")
        for each in state.snapshots.values()
        if each.asked_s > snapshot.asked_s
    )
    return snapshot.status == "failed" or newer >= owner.snapshot_days


def removable_folders(state: ManagerState) -> list[str]:
    """The folders of deleted snapshots from which no copy and no new group is still being made."""
    needed = {each.folder for each in state.snapshots.values()}
    needed |= {each.copy_of for each in state.snapshots.values() if each.status == "creating"}
    needed |= {Path(path).name for each in state.groups.values() if not each.formed for path in each.restore}
    return [folder for folder in state.discarded if folder not in needed]


def new_snapshot(
    name: str, group: Group, now_s: float, source: Literal["manual", "automated"] = "manual"
) -> Snapshot:
    """A pending snapshot of a group. It is taken once the group is healthy."""
    return Snapshot(name, new_folder(name, now_s), copy.deepcopy(group), source, now_s)


def new_folder(name: str, now_s: float) -> str:
    return f"{name[:220]}.{int(now_s * 1000)}"  # a file name has at most 255 bytes
