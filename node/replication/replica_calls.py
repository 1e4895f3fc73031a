"""The part of a node's `commandstats` that it has run as a replica.

The proxy adds up the calls of all primaries, also of former ones. It subtracts these, or each failover would
count the replicated writes again.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

type _Counts = Counter[tuple[str, str]]  # by command and figure


class ReplicaCalls:
    """It looks at the counters only when the role changes.

    Attributes:
        fields: the section `replicacalls` of INFO, as of the last promotion.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._as_primary: _Counts | None = None  # None while it is one
        self._as_replica: _Counts = Counter()
        self.fields: list[tuple[str, object]] = []

    def follow(self) -> None:
        """The node is a replica from now on."""
        if self._as_primary is None:
            self._as_primary = self._counts() - self._as_replica

    def lead(self) -> None:
        """The node is a primary from now on."""
        if self._as_primary is None:
            return

        counts = self._counts() - self._as_primary
        self._as_replica = counts
        self._as_primary = None

        names = sorted({name for name, _ in counts})
        self.fields = [
            (f"replica_{name}", f"calls={counts[name, 'calls']},usec={counts[name, 'usec']}")
            for name in names
        ]

    def reset(self) -> None:
        """CONFIG RESETSTAT has cleared the counters."""
        if self._as_primary is not None:
            self._as_primary.clear()
        self._as_replica.clear()
        self.fields = []

    def _counts(self) -> _Counts:
        ticks_per_us = self._engine.ticks_per_us
        counts: _Counts = Counter()
        for command in self._engine.registry.used():
            counts[command.name, "calls"] = command.calls
            counts[command.name, "usec"] = int(command.ticks / ticks_per_us) if ticks_per_us else 0
        return counts
