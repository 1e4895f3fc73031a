"""Carries out the steps of a stand-alone FAILOVER, which standalone_failover.py decides."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final, Protocol

from node.engine.reports.kept import keep_until_changed
from node.engine.requests.engine import Engine
from node.replication.feeder import Feeder
from node.replication.sessions import Sessions
from node.replication.standalone_failover import FailoverEvent, FailoverStep, Phase, StandaloneFailover

log = logging.getLogger("grapevine.replication")

FOREVER_MS: Final = 1 << 62  # for a pause that only `unpause` ends


class RoleSwitch(Protocol):
    """As in ReplicationManager."""

    wake: Callable[[], None]

    def replicate(self, host: str, port: int, *, promote: bool) -> None: ...

    def become_primary(self) -> None: ...


class FailoverCommand:
    """Makes one of our replicas the primary, and this node its replica."""

    def __init__(
        self, engine: Engine, pump: Sessions, feeder: Feeder, role: RoleSwitch, clock_ms: Callable[[], int]
    ) -> None:
        self._engine, self._pump, self._feeder = engine, pump, feeder
        self._role, self._clock_ms = role, clock_ms
        self._core = StandaloneFailover()

    @property
    def phase(self) -> Phase:
        keep_until_changed(self, self._core)  # INFO shows it
        return self._core.phase

    def start(self, successor: tuple[str, int] | None, *, timeout_ms: int, force: bool) -> bool:
        """Starts a handover to `successor`, or to the first replica that catches up.

        Args:
            timeout_ms: 0 for no limit.
            force: at the timeout the successor takes over even without the last writes.

        Returns:
            False if a handover is already in progress.
        """
        if self.phase is Phase.IDLE:
            deadline_ms = self._clock_ms() + timeout_ms if timeout_ms > 0 else None
            self._core = StandaloneFailover(successor=successor, deadline_ms=deadline_ms, force=force)
        return self.happened(FailoverEvent.START)

    def happened(self, event: FailoverEvent) -> bool:
        """Returns False if the event is not possible now."""
        return self._carry_out(self._core.happened(event))

    def overrule(self) -> None:
        """Ends the handover, if there is one, because REPLICAOF has set our role."""
        if self.phase is not Phase.IDLE:
            self._core = StandaloneFailover()
            self._carry_out(FailoverStep.FOLLOW)

    def tick(self, now_ms: int) -> int | None:
        """Returns the latest time for the next call, if there is one."""
        self._carry_out(self._core.tick(self._feeder.source.attached(), self._engine.effects.offset, now_ms))
        if self.phase is Phase.WAITING and self._core.deadline_ms is not None:
            return max(now_ms + 1, self._core.deadline_ms)
        return None

    def _carry_out(self, step: FailoverStep) -> bool:
        successor = self._core.successor
        self._feeder.watch_acknowledgements = self.phase is Phase.WAITING
        match step:
            case FailoverStep.COMPLAIN:
                return False
            case FailoverStep.PAUSE_WRITES:
                self._engine.pause(FOREVER_MS, False, "failover")
                self._feeder.ask_offsets()
                self._role.wake()  # the TIMEOUT may end before the next tick
            case FailoverStep.OFFER:
                assert successor is not None
                log.info("handing over to %s:%d", *successor)
                self._role.replicate(*successor, promote=True)
            case FailoverStep.RELEASE:
                log.warning("no replica caught up in time: this node stays the primary")
                self._release()
            case FailoverStep.FOLLOW:
                self._release()
            case FailoverStep.TAKE_BACK:
                log.warning("the replica did not take over: this node stays the primary")
                self._role.become_primary()
                self._release()
            case FailoverStep.NOTHING:
                pass
        return True

    def _release(self) -> None:
        self._engine.unpause("failover")
        self._pump.resume_stalled()
