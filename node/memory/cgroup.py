"""Finds the memory limit of this process's cgroup (version 1 or 2), and what counts against it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

LIMIT_BYTES_MAX: Final = 1 << 60  # version 1 shows "no limit" as a huge number
_STAT: Final = "memory.stat"
_V1_LIMIT: Final = "memory.limit_in_bytes"
# Above memory.high the kernel slows a process down until it loses its lease, so that is a limit too.
_LIMIT_FILES: Final = ("memory.max", "memory.high", _V1_LIMIT)
# The lines of memory.stat that the kernel cannot reclaim. It drops the page cache before it kills.
_UNRECLAIMABLE_V1: Final = frozenset({b"total_rss", b"total_shmem"})
_UNRECLAIMABLE_V2: Final = frozenset(
    {b"anon", b"shmem", b"sock", b"kernel_stack", b"pagetables", b"slab_unreclaimable"}
)
_V1_KERNEL: Final = "memory.kmem.usage_in_bytes"
_SOCKET_BYTES: Final = 4 << 10  # of the kernel's objects, without buffers
_SOCKET_FILE_BYTES: Final = 1 << 10  # its inode and dentry, which version 2 calls reclaimable


@dataclass(frozen=True, slots=True)
class CgroupLimit:
    """A limit, and the cgroup that has it."""

    limit_bytes: int
    directory: Path

    def used_bytes(self, socket_count: int = 0) -> int:
        """The memory of all processes in the cgroup that the kernel cannot reclaim.

        Args:
            socket_count: they have at most so many. The kernel counts open sockets together with its caches
                of files, which can be huge and cost nothing.
        Raises:
            OSError: it cannot be read now.
        """
        counts = _statistics(self.directory)
        if b"total_rss" in counts:
            names = _UNRECLAIMABLE_V1
            socket_bytes = min(socket_count * _SOCKET_BYTES, self._v1_kernel_bytes())
        else:
            names = _UNRECLAIMABLE_V2
            socket_bytes = min(socket_count * _SOCKET_FILE_BYTES, int(counts.get(b"slab_reclaimable", 0)))
        return sum(int(counts.get(name, 0)) for name in names) + socket_bytes

    def _v1_kernel_bytes(self) -> int:
        try:
            return int((self.directory / _V1_KERNEL).read_bytes())
        except FileNotFoundError:  # this kernel charges none of its memory to cgroups
            return 0


class Cgroup:
    """The memory cgroup of this process, and its visible ancestors.

    Args:
        proc: this process's directory in /proc.
    """

    def __init__(self, proc: Path = Path("/proc/self")) -> None:
        directories = cgroup_directories(proc, "memory")
        files = (directory / name for directory in directories for name in _LIMIT_FILES)
        self._files = [file for file in files if file.exists()]
        # Version 1 reports the limits of ancestors that are not mounted, such as that of an ECS task.
        of_v1 = [each.parent for each in self._files if each.name == _V1_LIMIT]
        self._topmost_v1 = of_v1[-1] if of_v1 and (of_v1[-1] / _STAT).exists() else None

    def limit(self) -> CgroupLimit | None:
        """The lowest current limit of these cgroups; None if there is none.

        Raises:
            OSError: a limit cannot be read now.
        """
        found = [(file.read_bytes().strip(), file.parent) for file in self._files]
        if (top := self._topmost_v1) is not None:
            found.append((_statistics(top).get(b"hierarchical_memory_limit", b""), top))
        limits = [
            CgroupLimit(int(text), directory)
            for text, directory in found
            if text.isdigit() and 0 < int(text) <= LIMIT_BYTES_MAX
        ]
        return min(limits, key=lambda each: each.limit_bytes, default=None)


def _statistics(directory: Path) -> dict[bytes, bytes]:
    words = (directory / _STAT).read_bytes().split()
    return dict(zip(words[::2], words[1::2], strict=False))


def cgroup_directories(proc: Path, controller: str) -> list[Path]:
    """The directories from our cgroup up to the mount point, in each hierarchy that may have `controller`.

    Args:
        proc: this process's directory in /proc.
    """
    try:
        return list(_directories(proc, controller))
    except FileNotFoundError:  # a kernel without cgroups
        return []


def _directories(proc: Path, controller: str) -> Iterator[Path]:
    own = {}  # our cgroup's path, by file system type
    for line in (proc / "cgroup").read_text(errors="replace").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            own["cgroup" if controllers else "cgroup2"] = PurePosixPath(path)
    for line in (proc / "mountinfo").read_text(errors="replace").splitlines():
        mount, _, source = line.partition(" - ")
        kind, options = source.split(" ")[0], source.split(" ")[-1].split(",")
        if kind in own and (kind == "cgroup2" or controller in options):
            root, point = mount.split(" ")[3:5]
            # A container may have its own cgroup mounted, and still see the host's name for it.
            inside = own[kind].is_relative_to(root) and ".." not in own[kind].parts
            below = own[kind].relative_to(root) if inside else PurePosixPath()
            yield from (Path(point, each) for each in (below, *below.parents))
