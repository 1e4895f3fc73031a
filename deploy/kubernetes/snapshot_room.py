"""Gives a node's pod Redis's `save` rules, as long as its volume has room for the snapshots.

A node refuses writes while its snapshot fails, and Kubernetes cannot change the size in a StatefulSet. So on
a smaller volume, as older releases have, the default is no rules, and last_copy.py saves at a stop.
An owner's `save` applies whatever the room is.
"""

from __future__ import annotations

import logging
import os
import shutil
from pathlib import Path
from typing import Final

import trio

from deploy.kubernetes.events import Record
from deploy.kubernetes.memory_limit import container_limit_bytes
from node.config.compression_parameters import COMPRESSION_FACTOR_MAX
from node.config.config import Config
from node.config.parameter_kinds import Value
from node.config.persistence_parameters import DEFAULT_SAVE_RULES

log = logging.getLogger("grapevine.pod")

COPIES: Final = 2  # the old file stays until the new one is whole
POLL_INTERVAL_S: Final = 10.0  # a volume can be expanded while its pod runs
_SIZES: Final = ("maxmemory", "tiering-max-bytes", "value-compression", "appendonly")


class SnapshotRoom:
    """Chooses the default of `save`. Create it before the node runs."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._directory = Path(config.text("dir"))
        self._is_owners = "save" in config.given
        self._needed_bytes = 0  # at the last decision
        self._has_room = True
        self._is_reported = False

        self._follow_sizes()
        for name in _SIZES:
            config.after_change(name, self._follow_sizes)

    async def run(self, record: Record) -> None:
        """Reports a volume that is too small, and turns the rules on once it has grown."""
        while True:
            if not self._has_room:
                self._decide(await trio.to_thread.run_sync(self._room_bytes))

            keeps_nothing = not (self._has_room or self._config.text("save") or self._has_log)
            if keeps_nothing and not self._is_reported:
                text = (
                    f"Saves no snapshots, so a crash of all copies loses the data. They need"
                    f" {self._needed_bytes >> 20} MB on the volume: enlarge it"
                )
                log.warning("%s", text)
                record("VolumeTooSmall", text)
            self._is_reported = keeps_nothing
            await trio.sleep(POLL_INTERVAL_S)

    def follow_owner(self, rules: Value, *, is_owners: bool) -> None:
        """Call it after the configuration's `save` has changed. `is_owners`: it has such a line."""
        self._is_owners, self._has_room = is_owners, True
        self._config.reconfigure("save", rules)  # a size in the same change may have made us replace them
        self._decide(self._room_bytes())

    @property
    def _has_log(self) -> bool:
        return self._config.flag("appendonly")

    def _follow_sizes(self) -> None:
        """Only a greater need ends the saves. A disk that others have filled is a failure, as in Redis."""
        before_bytes = self._needed_bytes
        self._needed_bytes = COPIES * snapshot_bytes_max(self._config) * (2 if self._has_log else 1)
        if self._needed_bytes > before_bytes or not self._has_room:
            self._decide(self._room_bytes())

    def _decide(self, room_bytes: int) -> None:
        has_room = self._is_owners or room_bytes >= self._needed_bytes
        if has_room != self._has_room and self._config.held("save").source != "local":
            self._has_room = has_room
            self._config.reconfigure("save", DEFAULT_SAVE_RULES if has_room else "")

    def _room_bytes(self) -> int:
        """The free space, and that of the files which new ones replace."""
        config, directory = self._config, self._directory
        name = config.text("dbfilename")
        paths = [directory / name, directory / f"{name}.new"]
        paths += (directory / config.text("appenddirname")).glob("*") if self._has_log else ()

        existing = next(each for each in (directory, *directory.absolute().parents) if each.is_dir())
        return shutil.disk_usage(existing).free + sum(map(_size_bytes, paths))


def snapshot_bytes_max(config: Config) -> int:
    """The size of a full node's snapshot."""
    data_bytes = config.integer("maxmemory") or _memory_bytes()
    if config.text("tiering-dir"):
        data_bytes += config.integer("tiering-max-bytes")
    return data_bytes * (COMPRESSION_FACTOR_MAX if config.flag("value-compression") else 1)


def _size_bytes(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:  # there is none, or a save has just renamed it
        return 0


def _memory_bytes() -> int:
    """What a node without maxmemory can fill."""
    return container_limit_bytes() or os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
