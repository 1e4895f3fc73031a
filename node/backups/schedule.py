"""Schedule, names and retention of automatic backups. No I/O.

Daily, as ElastiCache has it: one at the beginning of `snapshot-window`, and so many days' are kept as
`snapshot-retention-limit` says. A backup is called after the day on which its window began, so whoever looks
at the names knows whether today's is there, also after another member has taken over the watch.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from datetime import UTC, datetime
from typing import Final

from node.config.backup_parameters import Window

RETRY_S: Final = 60  # after one that failed, while the window lasts
PREFIX: Final = "automatic-"


def name_of(begun_s: int) -> str:
    """The name of the automatic backup whose window began at `begun_s` (Unix time)."""
    return PREFIX + datetime.fromtimestamp(begun_s, UTC).strftime("%Y-%m-%d")


def wanted(window: Window, keep: int, names: Iterable[str], now_s: int) -> str | None:
    """The name of the backup that is due; None: it is there, or this is not the time.

    Args:
        keep: how many days' are kept; 0: there are no automatic backups.
        names: of those that are there.
    """
    begun_s = window.begun_s(now_s)
    if keep == 0 or begun_s is None or name_of(begun_s) in names:
        return None
    return name_of(begun_s)


def expendable(keep: int, names: Iterable[str]) -> list[str]:
    """Automatic backups beyond the newest `keep`."""
    automatic = sorted((name for name in names if name.startswith(PREFIX)), reverse=True)
    return automatic[max(1, keep) :]


def stored_name(name: str, cluster: str) -> str:
    """The name of an automatic backup in a store.

    It includes the cluster's id. So clusters can share a prefix, and a new, empty cluster with the
    configuration of a lost one never deletes the backups of that one.
    """
    return f"{name}-{cluster[:8]}" if cluster else name


def is_stored_name(name: str, cluster: str) -> bool:
    """Whether `stored_name` gives this name to a backup of this cluster."""
    day = re.match(rf"{PREFIX}\d{{4}}-\d\d-\d\d", name)
    return day is not None and name == stored_name(day[0], cluster)


def expendable_in_store(
    keep: int, names: Iterable[str], whole: Collection[str], unfinished: Collection[str]
) -> list[str]:
    """The backups to delete, oldest first. Only whole backups count towards `keep`.

    Args:
        names: of one cluster's automatic backups. Some are neither whole nor unfinished: damaged, or
            encrypted with an old key.
    """
    kept = sorted(whole)[-max(1, keep) :]
    if not kept:
        return []
    enough = len(kept) >= keep
    return sorted(
        name
        for name in names
        if name not in kept and ((enough and name < kept[0]) or (name in unfinished and name < kept[-1]))
    )
