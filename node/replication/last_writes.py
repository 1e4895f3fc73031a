"""Tracks whether a primary that shuts down has passed its last writes on to a replica. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from node.replication.source import Replica, SyncStage
from node.replication.write_throttle import Lag


class LastWrites:
    """The stream up to `offset`, and the replicas (*heirs*) of which one has to get it.

    A replica that connects later is no heir, so a full sync that fails and starts again ends the wait.
    """

    def __init__(self, heirs: Iterable[Replica], offset: int) -> None:
        self.heirs = list(heirs)
        self._offset = offset
        self._positions: dict[int, tuple[int, int]] = {}

    @property
    def are_safe(self) -> bool:
        return any(each.stage is SyncStage.ONLINE and each.ack_offset >= self._offset for each in self.heirs)

    def have_advanced(self, lags: Mapping[object, Lag]) -> bool:
        """Whether a heir has come closer since the last call. `lags`: see `Feeder.lags`."""
        before = dict(self._positions)
        for heir in self.heirs:
            if (lag := lags.get(heir.session_id)) is not None:
                # Pings go on behind the last write, and the socket of a frozen replica takes them.
                taken_bytes = min(lag.taken_bytes, self._offset) if lag.copied is None else lag.taken_bytes
                self._positions[heir.session_id] = (heir.ack_offset, taken_bytes)
        return any(self._positions[key] != position for key, position in before.items())

    def loss(self, written_offset: int) -> str:
        """What the best heir lacks of the writes up to this offset; '' for nothing, or without a heir."""
        if not self.heirs:
            return ""
        best = max(self.heirs, key=lambda each: (each.stage is SyncStage.ONLINE, each.ack_offset))
        name, lacking_bytes = f"replica {best.address}:{best.port}", written_offset - best.ack_offset
        if best.stage is not SyncStage.ONLINE:
            return f"{name} has not finished its full sync"
        return f"{name} has not confirmed the last {lacking_bytes} bytes" if lacking_bytes > 0 else ""
