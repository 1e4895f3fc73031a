"""Gives a new file the owner and the permissions of the one that it replaces, as far as this user may."""

from __future__ import annotations

import errno
import stat
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from node.config.system_call_filter import chown


class Access(NamedTuple):
    """Who may use a file. Redis and the backup job may run as other users."""

    user: int
    group: int
    mode: int


def access_of(path: Path) -> Access | None:
    """None if there is no such file. Raises OSError."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return Access(status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode))


def grant(path: Path, access: Access) -> None:
    mode = access.mode | stat.S_IRUSR | stat.S_IWUSR
    status = path.stat()
    if status.st_gid != access.group and not _if_allowed(lambda: chown(path, -1, access.group)):
        mode = (mode & ~stat.S_IRWXG) | (mode & stat.S_IRWXO) << 3  # our own group was among the others
    _if_allowed(lambda: path.chmod(mode))
    if status.st_uid != access.user:
        _if_allowed(lambda: chown(path, access.user, -1))


def _if_allowed(change: Callable[[], None]) -> bool:
    """Only root may give a file away, a container may not know its owner, and a disk may have no modes."""
    try:
        change()
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOTSUP):
            raise
        return False
    return True
