"""How much space files take, and how much a disk has left. Both block, and may raise OSError."""

import os
import sys
from pathlib import Path


def free_bytes_at(path: Path, *, with_reserve: bool = True) -> int:
    """The space that this user can take on the disk of `path`. Root may have a reserve."""
    disk = os.statvfs(path)
    blocks = disk.f_bfree if with_reserve and os.geteuid() == 0 else disk.f_bavail
    return blocks * disk.f_frsize if disk.f_blocks else sys.maxsize  # some report no size


def bytes_in(path: Path) -> int:
    """The size of a file, or of all files below a directory; 0 if it is gone."""
    try:
        is_folder = path.is_dir() and not path.is_symlink()
        return sum(map(bytes_in, path.iterdir())) if is_folder else path.stat().st_size
    except FileNotFoundError:
        return 0
