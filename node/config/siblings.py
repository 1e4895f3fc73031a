"""What a process knows of the others that `grapevine up` has started with it.

It reads that from the cluster's directory, so it holds under a launcher of any version, and without one.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import lru_cache
from os import listdir
from os.path import exists, isabs
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from foundation.durable_files import replace_file
from node.config.json_record import read_json_record, write_json_record

if TYPE_CHECKING:
    from node.config.config import Config

LAUNCHER_LOCK: Final = "cluster.lock"
CONF_RECORD: Final = "redis-conf.json"
OWN_CONF_RECORD: Final = "drop-in-conf.json"  # 0.13 would take the other name for a redis.conf
ENDED_FILE: Final = "ended-settings.json"
ENDED_FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class EndedSettings:
    """The cluster's settings that a drop-in's start is about to reset, as decided up to this revision."""

    names: list[str] = field(default_factory=list)
    revision: int = 0

    def covers(self, name: str, revision: int) -> bool:
        return name in self.names and revision <= self.revision


def write_ended_settings(directory: Path, ended: EndedSettings) -> None:
    """A file without names keeps the room for the next one, in case the disk fills. Raises OSError."""
    try:
        write_json_record(directory / ENDED_FILE, ended, ENDED_FORMAT, replace_file)
    except OSError:
        if ended.names:
            raise
        (directory / ENDED_FILE).unlink(missing_ok=True)  # no file says the same


@lru_cache(maxsize=1)  # pathlib is slow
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

    def follow_conf(self) -> bool:
        """Whether they are a drop-in with a file, whose next start ends what CONFIG SET has changed."""
        return exists(self.directory / CONF_RECORD) or exists(self.directory / OWN_CONF_RECORD)

    def ended_settings(self) -> EndedSettings:
        """Raises Failed if their file cannot be read."""
        found = read_json_record(self.directory / ENDED_FILE, EndedSettings, ENDED_FORMAT, "start again")
        return found or EndedSettings()

    def count_nodes(self) -> int:
        """At least 1. Raises OSError, which a glob would hide."""
        directory = str(self.directory)  # each beat of the memory budget asks, and pathlib is slow
        nodes = [name for name in listdir(directory) if name.startswith("node-")]
        return max(1, sum(exists(f"{directory}/{name}/node.log") for name in nodes))
