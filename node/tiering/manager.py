"""Runs data tiering for a node: applies the parameters, reports the state, and reacts to a failing disk."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.config.config import Config
from node.config.tiering_parameters import check_tiering
from node.engine.reports.kept import keep_until_changed
from node.persistence.file_keys import PARAMETER as KEY_PARAMETER
from node.persistence.file_keys import FileKeys
from node.tiering.file import TierFile, open_tier_file

if TYPE_CHECKING:
    from node.engine.sockets.pump import Pump
    from node.engine.tiering.disk import Disk
    from node.engine.tiering.tier import Tier
    from node.replication.manager import ReplicationManager

REMOVE_S: Final = 2.0  # a hanging disk must not keep the process from ending

log = logging.getLogger("grapevine.tiering")


class Tiering:
    """Data tiering of one node. It does nothing unless `tiering-dir` is set.

    Raises:
        StartError: the parameters do not fit together.
    """

    def __init__(self, config: Config, pump: Pump, replication: ReplicationManager, keys: FileKeys) -> None:
        self._config, self._pump, self._replication, self._keys = config, pump, replication, keys
        self._tier: Tier | None = None
        self._disk: Disk | None = None
        self._file: TierFile | None = None
        self._logged = ""
        config.require(("tiering-max-bytes", "maxmemory", "debug-tiering"), lambda: check_tiering(config))

    @contextlib.asynccontextmanager
    async def opened(self) -> AsyncIterator[None]:
        """Opens the file for as long as the context lasts. Enter it before any data is loaded.

        Raises:
            StartError: the directory cannot be used.
        """
        config = self._config
        if not config.text("tiering-dir"):
            yield
            return
        from node.engine.tiering.disk import Disk  # noqa: PLC0415  only nodes with tiering load these
        from node.engine.tiering.tier import Tier  # noqa: PLC0415

        self._file = file = open_tier_file(Path(config.text("dir"), config.text("tiering-dir")))
        try:
            self._disk = Disk(file.fd, align_bytes=file.align_bytes, wake_fd=self._pump.wake_fd)
            self._tier = Tier(self._pump.engine, self._disk, config.integer("tiering-max-bytes"))
            for name in ("tiering-max-bytes", "debug-tiering", "debug-tiering-delay-ms", KEY_PARAMETER):
                config.on_change(name, self._apply)
            self._announce(file)
            yield
        finally:
            with trio.move_on_after(REMOVE_S, shield=True):
                await trio.to_thread.run_sync(file.remove, abandon_on_cancel=True)

    @property
    def is_on(self) -> bool:
        return self._tier is not None

    @property
    def problem(self) -> str:
        """Why the disk counts as failed; empty if it works, or tiering is off."""
        return "" if self._tier is None else self._tier.problem

    def tick(self) -> None:
        """Call it on each beat."""
        tier = self._tier
        if tier is None:
            return
        self._log_state(tier)
        if not self._replication.copy.is_syncing:
            ram_bytes = self._pump.engine.keyspace.memory()["used_bytes"]
            self._replication.replicator.second_copy.fits_tier = (
                2 * (tier.stored_bytes + ram_bytes) <= tier.capacity_bytes
            )
        if tier.has_damaged_copy:
            tier.has_damaged_copy = False
            if self._replication.is_replica:
                self._replication.replicator.differs("a value in tiering-dir is damaged")

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """The section `tiering` of INFO."""
        tier = self._tier
        yield "tiering_enabled", int(tier is not None)
        if tier is None or self._file is None:
            keep_until_changed(self)
            return

        yield "tiering_state", "failed" if tier.problem else "full" if tier.is_full else "ok"
        yield "tiering_problem", tier.problem
        yield "tiering_file_system_full", int(tier.is_file_system_full)
        yield "tiering_direct_io", int(self._file.is_direct)
        yield "tiering_dir_in_memory", int(self._file.is_in_memory)
        yield "tiering_max_bytes", self._config.integer("tiering-max-bytes")
        for name, value in tier.statistics().items():
            yield f"tiering_{name}", value

    def _apply(self, _value: object) -> None:
        config, tier = self._config, self._tier
        assert tier is not None
        assert self._disk is not None
        tier.set_limit(config.integer("tiering-max-bytes"))
        tier.set_moves_all(config.flag("debug-tiering"))
        tier.log.set_encrypted(self._keys.keyring.keys[0] is not None)
        self._disk.set_delay(config.integer("debug-tiering-delay-ms"))

    def _announce(self, file: TierFile) -> None:
        limit_bytes = self._config.integer("tiering-max-bytes")
        log.info("values that do not fit into maxmemory go to %s, up to %d MB", file.path, limit_bytes >> 20)
        if file.is_in_memory:
            log.warning(
                "tiering-dir is on a file system in RAM, such as tmpfs, so tiering saves no memory and its"
                " values count towards the memory limit: choose a directory on an SSD"
            )
        elif not file.is_direct:
            log.warning(
                "the file system of tiering-dir lacks direct I/O, so the page cache holds the values too"
            )
        if file.free_bytes < limit_bytes:
            log.warning("tiering-dir has only %d MB free, less than tiering-max-bytes", file.free_bytes >> 20)

    def _log_state(self, tier: Tier) -> None:
        state = tier.problem or ("its file system is full" if tier.is_file_system_full else "")
        if state and state != self._logged:
            log.error("tiering-dir: %s (INFO tiering; docs/operate/tiering.md)", state)
        elif self._logged and not state:
            log.info("tiering-dir reports no more errors")
        self._logged = state
