"""Decides when this node's clients must reload their slot map, after another shard's failover. No I/O.

A primary that has ended closes its connections, and one that hears of its successor answers MOVED. A silent
one does neither, so a client without a timeout would wait there for ever. The other primaries tell it
(node/engine/requests/map_refresh.pyx).

They do so several times, because the client asks a node of its own choice for the map. That node may not know
the new one yet, or may be cut off together with the old primary.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from gossip.topology import Topology

# After the failover. The first leaves time for gossip.
REMINDERS_MS: Final = (200, 1_000, 1_800, 2_600, 5_000, 10_000)


class Maps(enum.Enum):
    """What a tick has found out about the clients' slot maps."""

    NO_NEWS = enum.auto()
    STALE = "they may lead to a silent node"
    HARMLESS = "the last such node answers again, or refuses connections"


class SilentFailovers:
    """`has_ended` returns whether a member's machine reports the end of its process."""

    def __init__(self, me: str, has_ended: Callable[[str], bool]) -> None:
        self._me = me
        self._has_ended = has_ended
        self._primaries: dict[str, str] = {}  # by shard
        self._due_ms: dict[str, list[int]] = {}  # the reminders that are left, by former primary

    def observe(self, topology: Topology, now_ms: int) -> None:
        """Call it with each new topology."""
        before = self._primaries
        self._primaries = {shard.id: shard.primary for shard in topology.shards.values()}
        if before == self._primaries:
            return

        for shard_id, former in before.items():
            is_replaced = self._primaries.get(shard_id, "") not in (former, "", self._me)
            if is_replaced and topology.ranges_of(shard_id) and self._is_silent(topology, former):
                self._due_ms[former] = [now_ms + each for each in REMINDERS_MS]

    def tick(self, topology: Topology, now_ms: int) -> Maps:
        """Call it a few times a second."""
        if not self._due_ms:
            return Maps.NO_NEWS

        silent = {name: due_ms for name, due_ms in self._due_ms.items() if self._is_silent(topology, name)}
        self._due_ms = {name: [at for at in due_ms if at > now_ms] for name, due_ms in silent.items()}

        if not silent:
            return Maps.HARMLESS
        # A list has become shorter if one of its reminders is due.
        return Maps.NO_NEWS if silent == self._due_ms else Maps.STALE

    def _is_silent(self, topology: Topology, member_id: str) -> bool:
        member = topology.members.get(member_id)
        return member is not None and member.status != "alive" and not self._has_ended(member_id)
