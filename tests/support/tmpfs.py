"""A small file system for a test."""

import subprocess
import tempfile
from pathlib import Path


def mount_tmpfs(link: Path, options: str) -> None:
    """Makes `link` lead to a new tmpfs. Raises CalledProcessError, as without root.

    A killed test leaves the mount behind. Among pytest's directories it would fail the later run that
    tries to delete them, so it lies elsewhere.
    """
    place = Path(tempfile.mkdtemp(prefix="grapevine-tmpfs-"))
    try:
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", place], check=True)
    except subprocess.CalledProcessError:
        place.rmdir()
        raise
    link.symlink_to(place)


def unmount_tmpfs(link: Path) -> None:
    place = link.readlink()
    subprocess.run(["umount", "--lazy", place], check=True)
    place.rmdir()
    link.unlink()
