"""What the tasks of one launcher share: the cluster's plan and record, its processes, and the stage."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import trio

from deploy.local.life import LifeEvent, Stage, next_stage
from deploy.local.record import ClusterRecord, cannot_write, write_record

if TYPE_CHECKING:
    from deploy.local.child import Child
    from deploy.local.report import Reporter
    from deploy.spec.plan import ClusterPlan, Kind
    from deploy.spec.settings import SharedSettings

RECORD_RETRY_S: Final = 1
RECORD_PAUSE_S: Final = 0.05  # one write for all processes that start together


class Launched:
    """A local cluster under its launcher.

    Attributes:
        plan: `grapevine scale` replaces it, so read it anew for each use.
        failure: why the start has failed; '' if it has not.
    """

    def __init__(self, plan: ClusterPlan, record: ClusterRecord, reporter: Reporter, stage: Stage) -> None:
        self.plan = plan
        self.record = record  # may be newer than cluster.json, until `keep_record` has written it
        self.reporter = reporter
        self.stage = stage
        self.children: list[Child] = []  # one for each process of the plan, running or not
        self.failure = ""
        self._stage_changed = trio.Event()  # set, and replaced by a new one, at each event
        self._record_changed = trio.Event()  # set while the record has changes that are not written

    def children_of(self, kind: Kind) -> list[Child]:
        return [each for each in self.children if each.plan.kind == kind]

    # ---- the stage ---------------------------------------------------------------------------------------

    def handle(self, event: LifeEvent) -> None:
        self.stage = next_stage(self.stage, event)
        self._stage_changed.set()
        self._stage_changed = trio.Event()

    def fail(self, text: str) -> None:
        """Ends the start with this message, unless the launcher is ending anyway."""
        if not self.stage.is_ending:
            self.failure = text
            self.handle(LifeEvent.STOP)

    async def wait_for(self, is_reached: Callable[[Stage], bool]) -> None:
        while not is_reached(self.stage):
            await self._stage_changed.wait()

    async def run_until(
        self, is_reached: Callable[[Stage], bool], work: Callable[[], Awaitable[object]]
    ) -> None:
        """Awaits `work`, but cancels it in such a stage."""

        async def run() -> None:
            await work()
            nursery.cancel_scope.cancel("the work is done")

        async with trio.open_nursery() as nursery:
            if not is_reached(self.stage):
                nursery.start_soon(run)
            await self.wait_for(is_reached)
            nursery.cancel_scope.cancel(self.stage.value)

    # ---- the record --------------------------------------------------------------------------------------

    def change(self, **fields: Any) -> None:
        """Changes fields that the plan and the record share. They apply from each process's next start."""
        self.plan = replace(self.plan, **fields)
        self.set_record(replace(self.record, **fields))

    def set_settings(self, settings: SharedSettings) -> None:
        """A client is told of this change, so the record does not wait."""
        self.change(settings=settings)
        with suppress(OSError):  # `keep_record` reports that, and tries again
            write_record(self.plan.directory, self.record)

    def set_record(self, record: ClusterRecord) -> None:
        """`keep_record` writes it soon."""
        self.record = record
        self._record_changed.set()

    async def keep_record(self) -> None:
        """Keeps DIR/cluster.json current, until it is cancelled."""
        directory = self.plan.directory
        is_troubled = False
        while True:
            await self._record_changed.wait()
            self._record_changed = trio.Event()
            try:
                write_record(directory, self.record)
            except OSError as error:
                if not is_troubled:
                    self.reporter.note(f"{cannot_write(directory, error)}; the cluster keeps running")
                is_troubled = True
                self._record_changed.set()
                await trio.sleep(RECORD_RETRY_S)
                continue

            if is_troubled:
                self.reporter.note(f"{directory} can be written again")
            is_troubled = False
            await trio.sleep(RECORD_PAUSE_S)

    def forget_processes(self) -> None:
        """Writes the last record, once all processes have ended."""
        self.record = replace(self.record, launcher=None, started=())
        try:
            write_record(self.plan.directory, self.record)
        except OSError as error:  # a stale process key never matches a new process
            self.reporter.note(f"{cannot_write(self.plan.directory, error)}; this is harmless")
