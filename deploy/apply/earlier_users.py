"""Keeps the users of earlier runs in a cluster's directory, while the members may still have them.

A run may replace the hosts' files and the directory before it can change the cluster's stored users. Without
this record, the next look would take those for an override, and would not know a user that the file has lost.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from client.errors import Failed
from deploy.apply.user_drift import FileUsers, User
from deploy.machines.directory import EARLIER_USERS_FILE
from node.config.config_file import replace_file

FORMAT: Final = 1


def read_earlier_users(directory: Path) -> list[FileUsers]:
    """Raises Failed or OSError."""
    path = directory / EARLIER_USERS_FILE
    if not path.exists():
        return []

    try:
        record = json.loads(path.read_bytes())
        if record["format"] != FORMAT:
            raise Failed(f"{path} is of a newer Grapevine: upgrade this one")
        return [
            FileUsers(
                {name: User.parse(line) for name, line in each["users"].items()}, each["describes_default"]
            )
            for each in record["files"]
        ]
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise Failed(f"{path} is damaged ({error!r}): delete it, and run this again") from None


def keep_earlier_users(directory: Path, files: Sequence[FileUsers]) -> None:
    """Replaces the record. It has only the digests of passwords. Raises OSError."""
    path = directory / EARLIER_USERS_FILE
    if not files:
        path.unlink(missing_ok=True)
        return

    described = [
        {
            "users": {name: user.line(name) for name, user in each.by_name.items()},
            "describes_default": each.describes_default,
        }
        for each in files
    ]
    replace_file(path, json.dumps({"format": FORMAT, "files": described}, indent=1).encode() + b"\n")
