"""What a process knows of the others that `grapevine up` has started with it.

It reads that from the cluster's directory, so it holds under a launcher of any version, and without one.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from os import listdir
from os.path import exists, isabs
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

if TYPE_CHECKING:
    from node.config.config import Config

LAUNCHER_LOCK: Final = "cluster.lock"
RESUMES_LOG: Final = "cluster.resumes-log"  # exists while a start undoes CONFIG SET appendonly no


@lru_cache(maxsize=1)  # each INFO of a drop-in asks, and pathlib is slow
def _places(own: str | Path) -> tuple[Path, str, str]:
    path = Path(own)
    return path.parent, path.name, str(path.parent / LAUNCHER_LOCK)


@dataclass(frozen=True, slots=True)
class Siblings:
    """The processes of the local cluster in `directory`. `own_name` is like `node-7000`."""

    directory: Path
    own_name: str

    @classmethod
    def of(cls, config: Config) -> Self | None:
        """None for a process that belongs to no local cluster."""
        own = config.text("dir")
        directory, own_name, lock = _places(own if isabs(own) else Path(own).absolute())
        return cls(directory, own_name) if exists(lock) else None

    def has(self, kind: str, port: int) -> bool:
        """Whether the cluster has a 'node' or a 'router' at this port."""
        return exists(self.directory / f"{kind}-{port}")

    def resumes_log(self) -> bool:
        """Whether the nodes must load their logs, although the cluster's setting still turns them off."""
        return exists(self.directory / RESUMES_LOG)

    def count_nodes(self) -> int:
        """At least 1. Raises OSError, which a glob would hide."""
        directory = str(self.directory)  # each beat of the memory budget asks, and pathlib is slow
        nodes = [name for name in listdir(directory) if name.startswith("node-")]
        return max(1, sum(exists(f"{directory}/{name}/node.log") for name in nodes))
