"""Decides how the flush of a database that shares its node database reaches the readers of the stream.

It is one command (node/engine/commands/flush.pyx), which Redis, a following cluster and a slot migration
cannot apply. While there is such a reader, the stream gets the names of the keys instead.
Too many names would hold the thread and overrun the backlog. Then the stream gets the one command, and those
readers start again: a replica or follower takes a full sync, and a migration is repeated.
"""

from __future__ import annotations

from collections.abc import Sized
from typing import TYPE_CHECKING, Final

from node.replication.link import FLUSH_CAPABILITY

if TYPE_CHECKING:
    from node.engine.structures.effects import Effects
    from node.replication.sessions import Sessions
    from node.replication.source import Replica, Source

NAMES_MAX: Final = 250_000  # about 0.1 s


def _lacks_command(replica: Replica) -> bool:
    is_follower = replica.port == 0  # it takes only some slots, and may rename their keys
    return not replica.rdb_only and (is_follower or FLUSH_CAPABILITY not in replica.capabilities)


class SharedFlushes:
    """
    Args:
        other_readers: the followers and slot migrations that read the stream now.
    """

    def __init__(self, effects: Effects, pump: Sessions, source: Source, other_readers: Sized) -> None:
        self._effects = effects
        self._pump = pump
        self._source = source
        self._other_readers = other_readers
        self._last_end = 0
        self._last_breaks = effects.breaks  # `_last_end` counts only until the stream's next break

    @property
    def last_end(self) -> int:
        """The offset after the last such command, or 0. A reader that lacks it cannot continue before."""
        return self._last_end if self._last_breaks == self._effects.breaks else 0

    def readable_from(self, replica: Replica) -> int:
        """The lowest offset from which this replica may continue."""
        return self.last_end if _lacks_command(replica) else 0

    @property
    def are_understood(self) -> bool:
        """Whether every reader of the stream can apply the one command."""
        return len(self._other_readers) == 0 and not any(map(_lacks_command, self._source.attached()))

    def need_names(self, key_count: int) -> bool:
        """Whether the stream must get the names for a flush of so many keys."""
        return not self.are_understood and key_count <= NAMES_MAX

    def note_replicated(self) -> None:
        """Call it when the stream has got the one command, from this node or from its primary."""
        self._last_end = self._effects.offset
        self._last_breaks = self._effects.breaks

        for replica in filter(_lacks_command, list(self._source.attached())):
            if (session := self._pump.sessions.get(replica.session_id)) is not None:
                self._pump.close(session, "it cannot apply a FLUSHDB that spares other databases")
