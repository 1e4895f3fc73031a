"""The files of a running server as they were at one moment, which is what a kill would leave.

A server renames and deletes files while a test walks its directory. A plain walk then fails, or pairs a
manifest with files of another time. A signal cannot stop a node in the test's own process, so this reads
until nothing has changed from before the first file to after the last.
"""

import os
import stat
from pathlib import Path
from typing import NamedTuple

from tests.support.waiting import wait_until


class File(NamedTuple):
    data: bytes
    status: os.stat_result


def read_files(directory: Path | str) -> dict[Path, File]:
    """The regular files below `directory`, in the order of their paths."""
    files: dict[Path, File] = {}

    def stood_still() -> bool:
        files.clear()
        try:
            before = _statuses(Path(directory))
            for path, status in before.items():
                if stat.S_ISREG(status.st_mode):
                    files[path] = File(path.read_bytes(), status)
            return _versions(_statuses(Path(directory))) == _versions(before)
        except FileNotFoundError:
            assert Path(directory).is_dir(), f"{directory} does not exist"
            return False

    wait_until(stood_still, f"a moment without changes in {directory}")
    return files


def copy_files(directory: Path | str, target: Path) -> Path:
    """Copies them with their modes and times into `target`, which may exist. Returns `target`."""
    target.mkdir(parents=True, exist_ok=True)
    for path, (data, status) in read_files(directory).items():
        copy = target / path.relative_to(directory)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(data)
        copy.chmod(status.st_mode)
        os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))
    return target


def _statuses(path: Path) -> dict[Path, os.stat_result]:
    found = {path: path.lstat()}
    if stat.S_ISDIR(found[path].st_mode):
        for child in sorted(path.iterdir()):
            found |= _statuses(child)
    return found


def _versions(statuses: dict[Path, os.stat_result]) -> list[tuple]:
    return [(path, each.st_ino, each.st_size, each.st_ctime_ns) for path, each in statuses.items()]
