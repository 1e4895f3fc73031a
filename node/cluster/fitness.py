"""Tells the election and the other members how fit this node is to lead. No I/O."""

from __future__ import annotations

from collections.abc import Callable

from gossip.membership import Membership
from node.cluster.disk_health import DISTRUST_MAX_MS, DiskHealth
from node.cluster.election import Election
from node.config.config import Config
from node.persistence.data_files import DataFiles


class Fitness:
    """Follows `replica-priority`, `cluster-replica-no-failover` and the health of our disks.

    Args:
        on_change: called when the election must look at the topology again.
    """

    def __init__(
        self, election: Election, service: Membership, config: Config, on_change: Callable[[], None]
    ) -> None:
        self._election = election
        self._service = service
        self._config = config
        self._on_change = on_change

        self.data_disk = DiskHealth()
        self.tier_disk = DiskHealth(DISTRUST_MAX_MS)  # a replica reads little, so it soon looks healthy

        for name in ("replica-priority", "cluster-replica-no-failover"):
            config.after_change(name, self._reconsider_promotion)
        self._announce_promotable()

    def note_disk(self, *, failed: bool) -> None:
        """Takes the state of the disk that has our cold values. A primary hands over while it is failed."""
        self.tier_disk.note(
            "the disk of its tiering-dir has failed" if failed else "", self._service.now_ms()
        )

    def tick(self, files: DataFiles, now_ms: int) -> None:
        self.data_disk.note(files.failure, now_ms)
        last_choice = not (self.data_disk.is_trusted(now_ms) and self.tier_disk.is_trusted(now_ms))
        if self._election.last_choice != last_choice:
            self._election.last_choice = last_choice
            self._reconsider_promotion()

    def _announce_promotable(self) -> None:
        config = self._config
        promotable = config.integer("replica-priority") > 0 and not config.flag("cluster-replica-no-failover")
        self._election.promotable = promotable
        self._service.update_self(promotable=promotable, last_choice=self._election.last_choice)

    def _reconsider_promotion(self) -> None:
        self._announce_promotable()
        self._on_change()
