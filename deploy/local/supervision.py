"""Decides when to start and restart one supervised process. No I/O.

Events go in, actions come out; child.py owns the process and the clock. To stop a process, orderly_stop.py
first releases it from here.

A process that dies is restarted after a back-off. The back-off doubles while its runs are short, and is reset
after a long run. The first pause is deliberately not zero: a replica should be able to take over before its
old primary returns without data and has to be refused.
"""

from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

BACKOFF_FIRST_MS: Final = 500
BACKOFF_MOST_MS: Final = 10_000
LONG_LIFE_MS: Final = 10_000  # a run of this length resets the back-off
TERMINATE_MS: Final = 10_000  # time to flush the state and exit; usually it takes far less


class ProcessState(Enum):
    IDLE = "idle"
    STARTING = "starting"
    RUNNING = "running"
    WAITING = "waiting"  # for the back-off to pass
    ENDED = "ended"  # the supervision; a released process may still run


class ProcessEvent(Enum):
    START = "start"
    READY = "ready"  # it answers on its port
    EXIT_AGAIN = "exited, may live again"
    EXIT_FINAL = "exited, may not live again"
    TIMER = "timer"
    RELEASE = "release"


class ProcessAction(Enum):
    SPAWN = "spawn"
    ARM_BACKOFF = "arm the back-off timer"  # any event disarms it


# Pairs that cannot occur are not in the table, and `handle` raises for them.
# IDLE and WAITING have no process that could exit or become ready. Only WAITING has a timer.
TABLE: Final[dict[tuple[ProcessState, ProcessEvent], tuple[ProcessState, tuple[ProcessAction, ...]]]] = {
    (ProcessState.IDLE, ProcessEvent.START): (ProcessState.STARTING, (ProcessAction.SPAWN,)),
    (ProcessState.STARTING, ProcessEvent.READY): (ProcessState.RUNNING, ()),
    (ProcessState.STARTING, ProcessEvent.EXIT_AGAIN): (ProcessState.WAITING, (ProcessAction.ARM_BACKOFF,)),
    (ProcessState.STARTING, ProcessEvent.EXIT_FINAL): (ProcessState.ENDED, ()),
    (ProcessState.RUNNING, ProcessEvent.READY): (ProcessState.RUNNING, ()),
    (ProcessState.RUNNING, ProcessEvent.EXIT_AGAIN): (ProcessState.WAITING, (ProcessAction.ARM_BACKOFF,)),
    (ProcessState.RUNNING, ProcessEvent.EXIT_FINAL): (ProcessState.ENDED, ()),
    (ProcessState.WAITING, ProcessEvent.TIMER): (ProcessState.STARTING, (ProcessAction.SPAWN,)),
    **{(state, ProcessEvent.RELEASE): (ProcessState.ENDED, ()) for state in ProcessState},
}


class ImpossibleEvent(AssertionError):
    """The launcher reported an event that is impossible in this state. This is a bug in the launcher."""


@dataclass(frozen=True, slots=True)
class Order:
    """An action for the launcher; `timer_ms` is the length of a timer to arm, else 0."""

    action: ProcessAction
    timer_ms: int = 0


class Supervision:
    """The state machine of one supervised process, across its restarts."""

    def __init__(self) -> None:
        self.state = ProcessState.IDLE
        self.lives = 0  # how often it was started
        self._spawned_ms = 0  # when its latest run began
        self._backoff_ms = BACKOFF_FIRST_MS  # the pause after its next exit

    def exited(self, now_ms: int, *, restarts: bool, hurries: bool = False) -> list[Order]:
        """The process has ended. `hurries`: skip the first pause, because its clients wait."""
        if now_ms - self._spawned_ms >= LONG_LIFE_MS:
            self._backoff_ms = BACKOFF_FIRST_MS
        skips_pause = hurries and self._backoff_ms == BACKOFF_FIRST_MS

        orders = self.handle(ProcessEvent.EXIT_AGAIN if restarts else ProcessEvent.EXIT_FINAL, now_ms)
        return [replace(each, timer_ms=0) for each in orders] if skips_pause else orders

    def handle(self, event: ProcessEvent, now_ms: int) -> list[Order]:
        """Applies an event, and returns the actions to perform, in order.

        Args:
            now_ms: a monotonic time.
        Raises:
            ImpossibleEvent: the pair is not in TABLE.
        """
        row = TABLE.get((self.state, event))
        if row is None:
            raise ImpossibleEvent(f"{event.value!r} in state {self.state.value!r}")
        self.state, actions = row
        return [self._order(action, now_ms) for action in actions]

    def _order(self, action: ProcessAction, now_ms: int) -> Order:
        if action is ProcessAction.SPAWN:
            self.lives += 1
            self._spawned_ms = now_ms
        elif action is ProcessAction.ARM_BACKOFF:
            wait_ms = self._backoff_ms
            self._backoff_ms = min(2 * self._backoff_ms, BACKOFF_MOST_MS)
            return Order(action, wait_ms)
        return Order(action)
