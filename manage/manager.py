"""Runs the reconciler on trio: one task per group, and API requests that change the desired state.

run
+- tend (per group)     observes the group, executes the next step, repeats
+- keep                 scheduled snapshots, maintenance, removal of deleted snapshots
+- export               uploads snapshots to buckets, one at a time
+- monitor              collects metrics each minute, evaluates alarms and scaling policies
+- deliver              delivers SNS messages
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import trio

from client.call import Refused
from client.errors import Failed
from manage.buckets import check_store, export_snapshot, names_store
from manage.follow_executor import with_link
from manage.group_reconciler import GroupReconciler
from manage.groups import plan_of
from manage.maintenance import maintain
from manage.metrics_collector import MetricsCollector, ring
from manage.metrics_store import PERIOD_S, MetricsStore
from manage.observed_group import ObservedGroup
from manage.operations import perform
from manage.operations.group_checks import NeedsFigures
from manage.operations.request import Request
from manage.scaling import Scaler
from manage.settings import ACCOUNT, ManagerSettings
from manage.snapshots import copy_files, keep_automatic, removable_folders, remove_files
from manage.state import Group, ManagerState, decode, encode, save
from manage.step_executor import StepExecutor
from manage.steps import ApplyConfig, Stop
from manage.topics import TopicDelivery
from manage.wire.faults import Fault
from manage.wire.model import Values
from node.network.boundary import boundary

log = logging.getLogger("grapevine.manage")

POLL_S: Final = 0.2  # for a group that is changing
POLL_SETTLED_S: Final = 2.0
POLL_PER_GROUP_S: Final = 0.05  # with many groups, poll settled ones less often
RETRY_S: Final = 1.0  # after a step that did not work
KEEP_S: Final = 20.0


class Manager:
    """Manages all groups of a directory.

    Args:
        state: as loaded.
    """

    def __init__(
        self, state: ManagerState, settings: ManagerSettings, executor: StepExecutor, samples: MetricsStore
    ) -> None:
        self.reconciler = GroupReconciler(state, settings, executor.platform, samples)
        self._meter = MetricsCollector(settings, executor)
        self._scaler = Scaler()
        self.courier = TopicDelivery(
            settings.directory / "topics", f"arn:aws:sns:{settings.region}:{ACCOUNT}:", settings.url
        )
        self._settings = settings
        self._executor = executor
        self._on_disk = encode(state)
        self._changing = trio.Lock()
        self._changed = trio.Event()
        self._tended: set[str] = set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs until cancelled. It has started once every group has been observed."""
        async with trio.open_nursery() as nursery:
            async with trio.open_nursery() as first:
                for group_id in self.reconciler.state.groups:
                    first.start_soon(self._observe, group_id)
            task_status.started()
            nursery.start_soon(self._keep)
            nursery.start_soon(self._export)
            nursery.start_soon(self._monitor)
            nursery.start_soon(self._deliver)
            while True:
                for group_id in self.reconciler.state.groups.keys() - self._tended:
                    self._tended.add(group_id)
                    nursery.start_soon(self._tend, group_id)
                await self._changed.wait()

    async def stop_clusters(self) -> None:
        """Ends all processes, when `run` has ended. The next manager starts them again."""
        async with trio.open_nursery() as nursery:
            for group in self.reconciler.state.groups.values():
                nursery.start_soon(self._executor.perform, Stop(plan_of(group, self._settings)))

    async def perform(
        self, service: str, operation: str, arguments: Values, region: str = ""
    ) -> Values | None:
        """Executes a request, and saves the state before it returns.

        Raises:
            Fault: it was refused, and nothing has changed.
        """
        if self._settings.s3 and names_store(operation, arguments):  # outside the lock: a store can be slow
            await trio.to_thread.run_sync(check_store, operation, arguments, abandon_on_cancel=True)
        figures: dict[str, ObservedGroup] = {}

        async def measure(group: Group) -> None:
            figures[group.id] = await self._executor.observe(plan_of(group, self._settings))

        while True:
            try:
                return await self._change(
                    lambda: perform(
                        self.reconciler, service, operation, arguments, time.time(), region, figures
                    )
                )
            except NeedsFigures as needed:
                async with trio.open_nursery() as nursery:  # the task that observes takes the group's login
                    nursery.start_soon(measure, self.reconciler.state.groups[needed.group_id])

    def dry_run(self, service: str, requests: Sequence[tuple[str, Values]]) -> list[str]:
        """Tries operations in turn on a copy of the state, and returns the warnings among their events.

        Raises:
            Fault: one would be refused now.
        """
        reconciler = GroupReconciler(
            decode(encode(self.reconciler.state)),
            self._settings,
            self._executor.platform,
            self.reconciler.samples,
        )
        reconciler.observed, reconciler.failed = dict(self.reconciler.observed), self.reconciler.failed
        now_s = time.time()
        for operation, arguments in requests:
            perform(reconciler, service, operation, arguments, now_s)

        news = (each.message for each in reconciler.state.events if each.at_s == now_s)
        return [text for text in news if text.startswith("Warning:")]

    async def _change[T](self, act: Callable[[], T]) -> T:
        """Applies `act` to the state and saves it, or rolls back."""
        async with self._changing:
            try:
                result = act()
                text = encode(self.reconciler.state)
                if text == self._on_disk:
                    return result
                await trio.to_thread.run_sync(save, self._settings.directory, text)
            except BaseException as error:
                self.reconciler.state = decode(self._on_disk)
                if isinstance(error, OSError):
                    why = f"{self._settings.directory} cannot be written ({error.strerror})"
                    raise Fault("InsufficientStorage", f"{why}, so nothing has changed", 507) from None
                raise
            self._on_disk = text
            self._changed.set()
            self._changed = trio.Event()
            return result

    # --- one group -----------------------------------------------------------------------------------

    async def _tend(self, group_id: str) -> None:
        keys_due_s = trio.current_time()
        while group_id in self.reconciler.state.groups:
            with boundary(f"a step of {group_id}"):
                if trio.current_time() >= keys_due_s:
                    keys_due_s = trio.current_time() + KEEP_S
                    await self._renew_token_keys(self.reconciler.state.groups[group_id])
                await self._advance(group_id)
                continue
            await trio.sleep(RETRY_S)
        self._tended.discard(group_id)

    async def _renew_token_keys(self, group: Group) -> None:
        """Call it only between steps: in Kubernetes it writes all of `told`, which a step may replace."""
        if group.told is not None and group.told.token_users and not group.deleting:
            try:
                await self._executor.platform.renew_token_keys(plan_of(group, self._settings), group.told)
            except (Refused, OSError) as error:
                log.warning("%s: cannot renew its IAM keys: %s", group.id, error)

    async def _advance(self, group_id: str) -> None:
        """Observes a group. Then executes its next step, or waits until the next poll is due."""
        await self._observe(group_id)
        async with self._changing:  # a change that is still being saved may be taken back
            group = self.reconciler.state.groups[group_id]
            step = self.reconciler.next_step(group)
        if step is None:
            pause_s = POLL_S
            if group.status in ("available", "create-failed"):
                pause_s = POLL_SETTLED_S + POLL_PER_GROUP_S * len(self.reconciler.state.groups)
            status = group.status
            with trio.move_on_after(pause_s):  # changes to other groups do not trigger a poll
                while self._is_unchanged(group_id, status):
                    await self._changed.wait()
            return
        if isinstance(step, ApplyConfig):
            await self._take_down(group_id, partial(self.reconciler.begin, step=step))
        outcome = await self._executor.perform(step)
        if outcome.error:
            log.warning("%s: %s", group_id, outcome.error)
        await self._take_down(group_id, partial(self.reconciler.done, step=step, outcome=outcome))
        if outcome.error:
            await trio.sleep(RETRY_S)

    def _is_unchanged(self, group_id: str, status: str) -> bool:
        group = self.reconciler.state.groups.get(group_id)
        return group is not None and group.status == status

    async def _observe(self, group_id: str) -> None:
        group = self.reconciler.state.groups[group_id]
        plan = plan_of(group, self._settings)
        observed = await self._executor.observe(plan)
        if group.follows and observed.nodes:
            observed = await with_link(plan, observed, self._settings)
        await self._take_down(group_id, partial(self.reconciler.on_observed, observed=observed))

    async def _take_down(self, group_id: str, act: Callable[..., None]) -> None:
        """Records an observation or outcome. If saving fails, the next poll repeats it."""

        def change() -> None:
            group = self.reconciler.state.groups.get(group_id)
            if group is not None:
                act(group, now_s=time.time())

        try:
            await self._change(change)
        except Fault as fault:
            log.warning("%s", fault.message)
            await trio.sleep(RETRY_S)

    # --- by the clock --------------------------------------------------------------------------------

    async def _keep(self) -> None:
        while True:
            changed = self._changed
            try:
                await self._change(partial(self._keep_windows, time.time()))
                await self._tidy()
            except (Fault, OSError) as error:
                log.warning("%s", error)
                await trio.sleep(RETRY_S)
            with trio.move_on_after(KEEP_S):
                await changed.wait()

    def _keep_windows(self, now_s: float) -> None:
        keep_automatic(self.reconciler, now_s)
        maintain(self.reconciler, now_s)

    async def _tidy(self) -> None:
        """Makes pending snapshot copies, and removes the files of deleted snapshots."""
        for snapshot in list(self.reconciler.state.snapshots.values()):
            if snapshot.copy_of and snapshot.status == "creating":
                outcome = await trio.to_thread.run_sync(copy_files, self._settings, snapshot)
                await self._change(partial(self.reconciler.copied, snapshot.name, outcome, time.time()))
        async with self._changing:  # a deletion that is still being saved may be taken back
            folders = removable_folders(self.reconciler.state)
        for folder in folders:
            await trio.to_thread.run_sync(remove_files, self._settings.snapshot_directory(folder))
            await self._change(partial(self._removed, folder))

    def _removed(self, folder: str) -> None:
        self.reconciler.state.discarded.remove(folder)

    async def _export(self) -> None:
        while True:
            changed = self._changed
            snapshot = next((each for each in self.reconciler.state.snapshots.values() if each.export), None)
            if snapshot is None:
                await changed.wait()
                continue
            error = "" if self._settings.s3 else "the manager was restarted without --s3"
            try:
                if not error:
                    await trio.to_thread.run_sync(
                        export_snapshot, self._settings, snapshot, abandon_on_cancel=True
                    )
            except Failed as failure:
                error = str(failure)
            except OSError as failure:
                error = f"cannot read {failure.filename or snapshot.name}: {failure.strerror}"
            while True:  # a full disk must not repeat the upload
                try:
                    await self._change(partial(self.reconciler.exported, snapshot.name, error, time.time()))
                    break
                except Fault as fault:
                    log.warning("%s", fault.message)
                    await trio.sleep(RETRY_S)

    async def _monitor(self) -> None:
        """Collects and evaluates metrics at the start of each minute."""
        while True:
            now_s = time.time()
            await trio.sleep(PERIOD_S - now_s % PERIOD_S)
            with boundary("this minute's metrics and alarms"):
                await self._meter.measure(self.reconciler, int(now_s // PERIOD_S))
                try:
                    await self._change(partial(self._judge, time.time()))
                except Fault as fault:
                    log.warning("%s", fault.message)

    def _judge(self, now_s: float) -> None:
        ring(Request(self.reconciler, {}, now_s))
        self._scaler.decide(self.reconciler, now_s)

    async def _deliver(self) -> None:
        while True:
            changed = self._changed
            for message in list(self.reconciler.state.messages):
                topic = self.reconciler.state.topics.get(message.topic)
                with boundary(f"a delivery for topic {message.topic}"):
                    try:
                        if await trio.to_thread.run_sync(self.courier.deliver, message, topic):
                            await self._change(partial(self._delivered, message.id))
                    except (OSError, Fault) as error:
                        log.warning("topic %s: %s", message.topic, error)
            if self.reconciler.state.messages:
                await trio.sleep(RETRY_S)
            else:
                await changed.wait()

    def _delivered(self, message_id: str) -> None:
        state = self.reconciler.state
        state.messages = [each for each in state.messages if each.id != message_id]
