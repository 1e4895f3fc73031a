"""Background work in short steps between requests: freeing memory, active expiry and eviction.

All jobs (requests/chores.pyx) share one throttle (throttle.py). A step runs them until STEP_US have passed.
While clients are busy, steps take SHARE of the time. Rejected: bursts of 25 steps every 100 ms. Trio runs its
tasks in random order, so a request could wait for two steps in a row, and after 10 ms of work without a sleep
the kernel scheduled other processes first.

A client can replace large collections faster than that share frees them, so unfreed memory could grow without
limit. The pressure on the throttle therefore doubles with each beat in which memory grows while work is left.
In five beats, steps get all of the time. The pressure halves when memory does not grow. It does not make
steps longer.

This is a core without I/O: the caller passes in the times and requests each step.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from node.engine.requests.chores import Chores
from node.engine.requests.engine import Engine
from node.engine.scripts.scripts import scripts_in
from node.snapshots.throttle import OPEN_STEP_US, Throttle

STEP_US: Final = 200
SHARE: Final = 0.25
PRESSURE_LEAST: Final = 1 / 32


class Housekeeping:
    """Runs the background work of one engine.

    Args:
        work_us: processor time of this thread.
        clock_us: monotonic.
        expiring: returns whether active expiry is on.
        on_cycle: gets the LATENCY event name and the duration in us of each step's expiry and eviction. Redis
            reports a whole cycle, because it serves no client during one. Here, clients run after each step.
    """

    def __init__(
        self,
        engine: Engine,
        *,
        now_ms: int,
        work_us: Callable[[], int],
        clock_us: Callable[[], int],
        expiring: Callable[[], bool] = lambda: True,
        on_cycle: Callable[[str, int], None] = lambda _event, _took_us: None,
    ) -> None:
        self._engine = engine
        self._work_us = work_us
        self._chores = Chores(engine, scripts_in(engine).tidy, clock_us, expiring, on_cycle)
        self._pace = Throttle(STEP_US, SHARE, now_ms, engine.command_count)
        self._pressure = 0.0
        self._used_bytes = 0
        self._longest_us = 0
        self.more = False  # the last step left work undone

    def tick(self) -> None:
        """Call it on each beat. Raises the pressure if memory has grown while work was left, else lowers
        it."""
        used_bytes = self._engine.keyspace.memory()["used_bytes"]
        if self.more and used_bytes > self._used_bytes:
            self._pressure = min(1.0, max(PRESSURE_LEAST, 2 * self._pressure))
        else:
            self._pressure = self._pressure / 2 if self._pressure > PRESSURE_LEAST else 0.0
        self._used_bytes = used_bytes
        self._engine.compactor.tick()

    def rest_ms(self, now_ms: int) -> int:
        """Returns the ms to wait before the next step; 0 if a step may run now.

        Args:
            now_ms: monotonic.
        """
        return self._pace.rest_ms(now_ms, self._engine.command_count, self._pressure)

    def step(self) -> bool:
        """Runs one step. Returns whether work is left."""
        began_us = self._work_us()
        is_open = self._pace.is_open
        self.more = self._chores.run(OPEN_STEP_US if is_open else STEP_US)
        if is_open:  # while clients are busy, the pump compacts after each turn
            self.more |= self._engine.compactor.work_some()

        took_us = self._work_us() - began_us
        self._pace.spent(took_us)
        self._longest_us = max(self._longest_us, took_us)
        return self.more

    def take_longest_us(self) -> int:
        """Processor time of the longest step since the previous call."""
        longest_us, self._longest_us = self._longest_us, 0
        return longest_us
