"""Decides which changes of the settings would hide stored keys from the next start.

Such an edit of a file takes no effect (edits.py). With --set it does, and gets a warning.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from deploy.spec.settings import SharedSettings
from node.config.redis_conf import BY_ANY_NAME


@dataclass(frozen=True, slots=True)
class Stored:
    """What is known about the files of stopped nodes.

    Attributes:
        has_snapshot, has_log: a node has such a file, by the name that it has used so far.
        is_snapshot_current: the last stop has left snapshots with all that the logs have.
        follows_names: the start renames the files after `dbfilename` and `appenddirname`.
        skips_old_log: the nodes skip a log that a snapshot has overtaken.
        appendonly: the cluster's setting, which overrides the configuration; '' if it has none.
    """

    has_snapshot: bool = False
    has_log: bool = False
    is_snapshot_current: bool = True
    follows_names: bool = True
    skips_old_log: bool = False
    appendonly: str = ""


RUNNING: Final = Stored()  # in a rolling restart, each node gets its data from another


def hiding_changes(before: SharedSettings, after: SharedSettings, stored: Stored) -> dict[str, str]:
    """The parameters whose change would hide keys, each with what would happen."""
    found = {}
    old_count, count = (_value(each, "databases") for each in (before, after))
    if old_count.isdecimal() and count.isdecimal() and int(count) < int(old_count):
        found["databases"] = f"any keys in databases {count} and above would be out of reach"

    had_log, wants_log = (
        (stored.appendonly or _value(each, "appendonly")).lower() == "yes" for each in (before, after)
    )
    if stored.has_log and had_log and not wants_log and not stored.is_snapshot_current:
        found["appendonly"] = "the writes that only the log has would be lost"
    elif stored.has_log and stored.has_snapshot and wants_log and not had_log and not stored.skips_old_log:
        found["appendonly"] = "a log from an earlier time would be loaded in place of the snapshot"

    if stored.has_log and had_log and wants_log:
        names = ["appendfilename"] if stored.follows_names else ["appendfilename", "appenddirname"]
    else:
        is_renamed = stored.follows_names and _value(after, "dbfilename")
        names = ["dbfilename"] if stored.has_snapshot and not is_renamed else []
    for name in names:
        if _value(before, name) != _value(after, name):
            found[name] = f"the data in {_value(before, name)} would not be loaded"
    return found


def hiding_warnings(before: SharedSettings, after: SharedSettings, stored: Stored) -> list[str]:
    """A line for each such change that does take effect."""
    return [
        f"warning: {name} changes from {_value(before, name)!r} to {_value(after, name)!r}:"
        f" {harm.replace('would', 'will')}"
        for name, harm in hiding_changes(before, after, stored).items()
    ]


def _value(settings: SharedSettings, name: str) -> str:
    parameter = BY_ANY_NAME[name]
    return settings.get(name, parameter.kind.show(parameter.default)).strip()
