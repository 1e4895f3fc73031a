"""Asks the launcher of a local cluster to stop it, for `grapevine down` and the manager.

If the launcher has died, `down` stops the processes in the same order. It signals only processes that
cluster.json identifies by pid and start time, or that hold the lock of a node directory.
"""

from __future__ import annotations

import contextlib
import signal
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from deploy.drop_in.older_dump import is_writing_older_dump, older_dump_trouble
from deploy.local.access.own_login import enter_own
from deploy.local.adoption import Adopted, find_running, holder
from deploy.local.child import Spawner
from deploy.local.last_save import LastSave
from deploy.local.launched import Launched
from deploy.local.launcher import Launcher
from deploy.local.life import Stage
from deploy.local.orders import stop
from deploy.local.record import DirectoryLock, RecordError, existing_record, read_record
from deploy.local.refused_stop import describe_refusal, find_unable_primary
from deploy.local.report import Reporter
from deploy.local.stopping import SaveProgress, Unsaved, stop_again
from deploy.local.supervision import TERMINATE_MS
from deploy.processes import ProcessKey, is_alive, send_signal
from deploy.spec.plan import ProcessPlan
from node.config.config import ConfigError

# The launcher stops three groups in turn, and each may take TERMINATE_MS before it is killed.
LAUNCHER_MS: Final = 3 * TERMINATE_MS + 12_000
LAST_MS: Final = 12_000  # the end of that time, in which nodes that cannot be asked are dealt with
POLL_INTERVAL_S: Final = 1


def down(directory: Path, reporter: Reporter, *, force: bool = False, dry_run: bool = False) -> int:
    """Returns 0 when nothing of this cluster runs any more, and no primary has missed its last snapshot.

    Args:
        force: also stop a primary that cannot save its data, or cannot be asked whether it has.
    """
    try:
        record = existing_record(directory)
    except RecordError as error:
        reporter.failed(str(error))
        return 1
    try:
        enter_own(record.plan(directory))
    except (ConfigError, OSError) as error:  # signals need no login
        reporter.note(f"cannot ask the nodes whether they save their data: {error}")
    began = time.monotonic()
    launcher = record.launcher
    plan = record.plan(directory)
    running = find_running(plan, record)
    last_save = trio.run(LastSave.ask, plan) if running else LastSave(plan)
    if dry_run:
        count = len(running)
        reporter.note(f"would stop {count} processes of the cluster in {directory}; {last_save.outlook()}")
        return 0

    watch = _SaveWatch(last_save, force=force)
    if launcher is not None and is_alive(launcher):
        reporter.progress(f"waiting for the launcher (process {launcher.pid}) to stop the cluster")
        if not trio.run(watch.stop_launcher, launcher):
            reporter.failed(
                watch.refusal
                or f"the launcher (process {launcher.pid}) has not exited after {LAUNCHER_MS // 1000} s: see"
                f" {directory / 'launcher.log'}"
            )
            return 1
        record = read_record(directory) or record
    plan = record.plan(directory)
    left = find_running(plan, record)
    if left:
        lock = DirectoryLock.take(directory)
        if lock is None:
            reporter.failed(f"the cluster in {directory} is being started or stopped: try again")
            return 1

        reporter.progress("checking that the primaries can save")
        if not force and (name := trio.run(partial(find_unable_primary, plan, doubts_all=True))):
            lock.release()
            reporter.failed(describe_refusal(directory, name))
            return 1

        reporter.note(f"{len(left)} processes of this cluster have no launcher; stopping them one by one")
        cluster = Launched(plan, record, reporter, Stage.STOPPING)
        ended = trio.run(watch.during, Launcher(cluster, Spawner()).end)
        lock.release()
        if not ended:
            reporter.failed(watch.refusal or f"not all processes have exited: see {directory}/*/node.log")
            return 1
    elif launcher is None:
        reporter.note(f"the cluster in {directory} is not running")
        return 0
    text = f"stopped in {time.monotonic() - began:.1f} s; {last_save.outcome()}"
    if last_save.missing_snapshots() and not force:
        reporter.failed(f"{text}: see {directory}/*/node.log")
        return 1
    if (trouble := older_dump_trouble(directory)) and not force:
        reporter.failed(f"{text}; {trouble}")
        return 1
    reporter.note(text)
    return 0


class _SaveWatch:
    """Watches the primaries' last saves while a cluster stops.

    Attributes:
        refusal: the message about a node that does not exit and is not killed; '' if there is none.
    """

    def __init__(self, last_save: LastSave, *, force: bool) -> None:
        self.refusal = ""
        self._last_save = last_save
        self._plan = last_save.plan
        self._force = force
        self._progress = SaveProgress()
        self._may_be_called_off = False

    async def stop_launcher(self, launcher: ProcessKey) -> bool:
        """Has the launcher stop the cluster. Returns whether it has exited."""

        async def order_stop() -> None:
            await stop(self._plan.directory, launcher, force=self._force)
            self.refusal = describe_refusal(self._plan.directory)
            nursery.cancel_scope.cancel("the launcher has called the stop off")

        has_exited = False
        self._may_be_called_off = not self._force
        async with trio.open_nursery() as nursery:
            nursery.start_soon(order_stop)
            has_exited = await self.during(Adopted(launcher).wait)
            nursery.cancel_scope.cancel("the launcher has had its time")
        self._may_be_called_off = False
        return has_exited

    async def during(self, stopping: Callable[[], Awaitable[object]]) -> bool:
        """Whether `stopping` has ended in time. The time that a node takes to save does not count."""
        with trio.move_on_after(LAUNCHER_MS / 1000) as limit:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._watch, limit)
                await stopping()
                nursery.cancel_scope.cancel("the cluster has stopped")
        return not limit.cancelled_caught

    async def _watch(self, limit: trio.CancelScope) -> None:
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            if is_writing_older_dump(self._plan.directory):
                limit.deadline = trio.current_time() + LAUNCHER_MS / 1000
            async with trio.open_nursery() as nursery:
                for process in self._plan.nodes():
                    nursery.start_soon(self._poll, process, limit)

    async def _poll(self, process: ProcessPlan, limit: trio.CancelScope) -> None:
        address, last_save = self._plan.address_of(process.port), self._last_save
        unsaved = await last_save.unsaved(process)
        if unsaved is Unsaved.REFUSED and self._may_be_called_off:
            return  # that may be left from an earlier stop, and the launcher finds out
        if unsaved is Unsaved.REFUSED:  # the disk may have free space by now
            await stop_again(address)
            unsaved = await last_save.unsaved(process)
        is_stuck = unsaved is Unsaved.UNKNOWN or (unsaved is Unsaved.SERVING and self._force)
        if unsaved is Unsaved.SAVING or (unsaved is None and await self._progress.has_advanced(address)):
            limit.deadline = trio.current_time() + LAUNCHER_MS / 1000
        elif unsaved is Unsaved.REFUSED and self._force:
            last_save.discarded.add(process.name)
            with contextlib.suppress(NoAnswer):  # it exits without a reply
                await call(address, "SHUTDOWN", "NOSAVE")
        elif unsaved is Unsaved.REFUSED:
            self.refusal = last_save.describe_wait(process, unsaved)
            limit.cancel("a primary cannot save")
        elif is_stuck and limit.deadline - trio.current_time() < LAST_MS / 1000:
            self._give_up_on(process, limit)

    def _give_up_on(self, process: ProcessPlan, limit: trio.CancelScope) -> None:
        """Handles a node that cannot be asked, once it has had its time to save and exit."""
        key = holder(self._plan.process_directory(process))
        if key is None:
            return
        if self._force:
            self._last_save.discarded.add(process.name)
            send_signal(key, signal.SIGKILL)
            limit.deadline += TERMINATE_MS / 1000
        else:
            self.refusal = self._last_save.describe_wait(process, Unsaved.UNKNOWN)
            limit.cancel("a node cannot be asked")
