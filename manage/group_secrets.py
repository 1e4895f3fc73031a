"""The passwords with which the manager and a group's processes log in to each other.

DIR/secrets/GROUP    a group's own
DIR/secret           shared by the groups that a version before 0.7 has created
"""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Final

from manage.state import ManagerStateError
from node.config.config_file import replace_file

FOLDER: Final = "secrets"
SHARED_FILE: Final = "secret"


def read_shared_secret(directory: Path, *, in_use: bool) -> str:
    """Reads the shared secret, and generates it if there is none.

    Args:
        in_use: there are groups, which may run with what the file holds.

    Raises:
        ManagerStateError: the file is empty, and groups may accept the empty password.
        OSError: it cannot be read or written.
    """
    path = directory / SHARED_FILE
    if path.exists() and (secret := path.read_text()).strip():
        return secret
    if path.exists() and in_use:
        raise ManagerStateError(
            f"{path} is empty, so the user grapevine of its groups has no password: stop each with grapevine"
            f" down --dir {directory / 'groups'}/GROUP, delete the file, and start again"
        )
    return _generate(path)


def make_secret(directory: Path, group_id: str) -> None:
    """Gives a group without processes its own secret, unless it has one. Raises OSError."""
    if not read_secret(directory, group_id):
        (directory / FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
        _generate(directory / FOLDER / group_id)


def read_secret(directory: Path, group_id: str) -> str:
    """A group's own secret; '' if it has none. Raises OSError."""
    try:
        return (directory / FOLDER / group_id).read_text()
    except FileNotFoundError:
        return ""


def remove_secret(directory: Path, group_id: str) -> None:
    """Forgets the secret of an erased group, so that the next group of its name gets another."""
    (directory / FOLDER / group_id).unlink(missing_ok=True)


def _generate(path: Path) -> str:
    secret = secrets.token_hex(32)
    replace_file(path, secret.encode())
    return secret
