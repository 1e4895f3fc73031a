"""FAILOVER: a stand-alone primary hands its leadership to a replica, without losing a write. A core.

    IDLE --start--> WAITING --a replica has everything--> OFFERING --it accepted--> IDLE
                       |  (time, and not FORCE)              |
                       +------------> IDLE <--- it refused --+

Writes are paused throughout. The offer is the old primary's PSYNC with the argument FAILOVER. The replica
becomes a primary before it answers.
In a cluster the register of the shard decides instead (CLUSTER FAILOVER).
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from node.replication.source import Replica, SyncStage


class Phase(enum.Enum):
    """The phase of a FAILOVER. The value is `master_failover_state` of INFO."""

    IDLE = "no-failover"
    WAITING = "waiting-for-sync"
    OFFERING = "failover-in-progress"


class FailoverEvent(enum.Enum):
    """The events of a FAILOVER."""

    START = "FAILOVER"
    ABORT = "FAILOVER ABORT"
    CAUGHT_UP = "a replica has everything"
    TIME_IS_UP = "the TIMEOUT ended"
    ACCEPTED = "the replica follows no more: it leads"
    REFUSED = "the replica said no, or is gone"


class FailoverStep(enum.Enum):
    """The actions of a FAILOVER."""

    NOTHING = "nothing"
    PAUSE_WRITES = "pause writes"
    OFFER = "ask the replica to take over"
    RELEASE = "let writes go on: we stay the primary"
    FOLLOW = "let clients go on: we are a replica"
    TAKE_BACK = "be the primary again"
    COMPLAIN = "answer that this is not possible now"


P, E = Phase, FailoverEvent
TABLE: Mapping[tuple[Phase, FailoverEvent], tuple[Phase, FailoverStep]] = {
    (P.IDLE, E.START): (P.WAITING, FailoverStep.PAUSE_WRITES),
    (P.IDLE, E.ABORT): (P.IDLE, FailoverStep.COMPLAIN),
    (P.IDLE, E.CAUGHT_UP): (P.IDLE, FailoverStep.NOTHING),
    (P.IDLE, E.TIME_IS_UP): (P.IDLE, FailoverStep.NOTHING),
    (P.IDLE, E.ACCEPTED): (P.IDLE, FailoverStep.NOTHING),  # an ordinary link came up
    (P.IDLE, E.REFUSED): (P.IDLE, FailoverStep.NOTHING),
    (P.WAITING, E.START): (P.WAITING, FailoverStep.COMPLAIN),
    (P.WAITING, E.ABORT): (P.IDLE, FailoverStep.RELEASE),
    (P.WAITING, E.CAUGHT_UP): (P.OFFERING, FailoverStep.OFFER),
    (P.WAITING, E.TIME_IS_UP): (P.IDLE, FailoverStep.RELEASE),  # with FORCE: see `tick`
    (P.WAITING, E.ACCEPTED): (P.WAITING, FailoverStep.NOTHING),
    (P.WAITING, E.REFUSED): (P.WAITING, FailoverStep.NOTHING),
    (P.OFFERING, E.START): (P.OFFERING, FailoverStep.COMPLAIN),
    (P.OFFERING, E.ABORT): (P.IDLE, FailoverStep.TAKE_BACK),
    (P.OFFERING, E.CAUGHT_UP): (P.OFFERING, FailoverStep.NOTHING),
    (P.OFFERING, E.TIME_IS_UP): (P.OFFERING, FailoverStep.NOTHING),  # only the link's own timeouts apply now
    (P.OFFERING, E.ACCEPTED): (P.IDLE, FailoverStep.FOLLOW),
    (P.OFFERING, E.REFUSED): (P.IDLE, FailoverStep.TAKE_BACK),
}


@dataclass  # without slots, so that INFO can watch it
class StandaloneFailover:
    """The state of one FAILOVER.

    Attributes:
        successor: (host, port) of the replica; None until one is chosen.
        deadline_ms: the end of the WAITING phase; None for no limit.
        force: at the deadline the successor takes over even if it lacks writes, which are then lost.
    """

    phase: Phase = Phase.IDLE
    successor: tuple[str, int] | None = None
    deadline_ms: int | None = None
    force: bool = False

    def happened(self, event: FailoverEvent) -> FailoverStep:
        """Applies an event according to TABLE, and returns the step to carry out."""
        self.phase, step = TABLE[self.phase, event]
        return step

    def tick(self, replicas: Iterable[Replica], offset: int, now_ms: int) -> FailoverStep:
        """Checks whether a replica has caught up or the time is up. Call it on each ACK and on a timer.

        Args:
            offset: the end of the stream, which is fixed while writes are paused.
        """
        if self.phase is not Phase.WAITING:
            return FailoverStep.NOTHING
        for replica in replicas:
            where = (replica.address, replica.port)
            if (
                self.successor in (None, where)
                and replica.port
                and replica.stage is SyncStage.ONLINE
                and replica.ack_offset >= offset
            ):
                self.successor = where
                return self.happened(FailoverEvent.CAUGHT_UP)
        if self.deadline_ms is None or now_ms < self.deadline_ms:
            return FailoverStep.NOTHING
        # FORCE requires a named successor, so at the deadline we treat it as caught up.
        return self.happened(FailoverEvent.CAUGHT_UP if self.force else FailoverEvent.TIME_IS_UP)
