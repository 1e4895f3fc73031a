"""The steps from a launcher's first stage to a ready cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.topology import Address
from deploy.local.crowding import CATCH_UP_S, crowded_settings, until_caught_up, usable_cores
from deploy.local.first_start import mark_opened
from deploy.local.forming import Forming
from deploy.local.life import LifeEvent, Stage
from deploy.local.ready_report import report_data, report_ready
from deploy.local.record import cannot_write
from deploy.local.witness import end_witness, run_witness
from deploy.spec.plan import ClusterPlan
from node.lifecycle.restore_mark import end_restoring, mark_restoring

if TYPE_CHECKING:
    from deploy.local.child import Child, Spawner
    from deploy.local.companion import Companion
    from deploy.local.last_save import LastSave
    from deploy.local.launched import Launched

STARTS_AT_ONCE: Final = 16  # on a crowded machine. The first ones should include the voters
START_TURN_S: Final = 1  # the longest time that one starting process delays the next

type Confirm = Callable[[Sequence[Address]], Awaitable[Sequence[str]]]


class Startup:
    """One start.

    Args:
        restored: the backup that --restore names for the new cluster; '' for none.
        confirm: gets the members' addresses before the cluster counts as ready. It returns more hints, or
            raises Failed.
    """

    def __init__(
        self,
        cluster: Launched,
        spawner: Spawner,
        companions: Sequence[Companion],
        restored: str,
        confirm: Confirm | None,
    ) -> None:
        self._cluster = cluster
        self._spawner = spawner
        self._companions = companions
        self._restored = restored
        self._confirm = None if not cluster.plan.has_members else confirm
        self._origin = cluster.stage  # the stage in which the launcher began
        self._adopts = self._origin is Stage.ADOPTING
        self._holders = [each for each in companions if each.holds_clients]  # these act before any client may
        self._has_reported = False  # that the cluster is ready
        # Whether clients may have written since this start began.
        self.has_admitted_clients = self._origin is not Stage.CREATING and not self._holders

    async def run(self) -> None:
        """Returns in the stage SERVING, or after the start has failed."""
        try:
            await self._start()
        except Failed as error:
            self._cluster.fail(str(error))

    async def resume(self) -> None:
        """Completes the start, if a stop has interrupted it and was called off."""
        if self._has_reported:
            return

        forming = Forming(self._cluster, self._cluster.plan, adopts=self._adopts)
        try:
            await forming.run()
            if forming.waiting_for and self._confirm is not None:
                # It must not serve without the given password.
                await self._confirm(list(forming.members or forming.seen))
            await self._conclude(forming, is_taken_over=True)
        except Failed as error:
            self._cluster.fail(str(error))

    @property
    def is_restoring(self) -> bool:
        """Whether the nodes are getting a backup, which the next start would load again."""
        return any(each.loads_backup for each in self._holders) and not self.has_admitted_clients

    def is_unused(self, last_save: LastSave) -> bool:
        """After the stop: whether this was an incomplete first start, and no client has left data in it."""
        if self._origin is not Stage.CREATING or self._cluster.record.formed:
            return False
        if not self.has_admitted_clients:
            return True
        if not self._holders:
            return last_save.is_empty

        routers = self._cluster.children_of("router")
        return bool(routers) and all(each.has_failed and not each.answered.is_set() for each in routers)

    async def _start(self) -> None:
        cluster = self._cluster
        await end_witness(cluster)
        self._withhold_data(self.is_restoring)

        if self._holders:  # the routers' clients would miss their keys, and their writes would fail a restore
            plan = self._plan_without_clients()
            await self._prepare_without_clients(plan)
            self._open()
            for child in cluster.children:
                if child.plan not in plan.nodes():
                    child.start()
        else:
            await self._start_processes(cluster.children)

        forming = Forming(cluster, cluster.plan, self._open, self._keep_for_clients, adopts=self._adopts)
        await self._conclude(await self._form(forming), is_taken_over=cluster.stage is Stage.ADOPTING)

    async def _conclude(self, forming: Forming, *, is_taken_over: bool) -> None:
        cluster = self._cluster
        if forming.waiting_for and is_taken_over:
            cluster.reporter.note(
                f"the cluster is supervised again, but is still waiting for {forming.waiting_for}"
            )
            cluster.handle(LifeEvent.READY)
            await report_ready(cluster, forming.seen)
            self._has_reported = True
            if not cluster.record.formed:
                await self._finish_first_start()
        else:
            await self._become_ready(forming)

    async def _finish_first_start(self) -> None:
        """A replica's first copy may take longer than an adoption waits, and `scale` waits for the record."""
        cluster = self._cluster
        forming = Forming(cluster, cluster.plan)
        await forming.run()
        if not forming.waiting_for or forming.takes_writes:
            cluster.set_record(replace(cluster.record, formed=True))

    async def _prepare_without_clients(self, plan: ClusterPlan) -> None:
        cluster = self._cluster
        async with trio.open_nursery() as nursery:
            await nursery.start(run_witness, cluster, self._spawner)
            try:
                await self._start_processes([each for each in cluster.children if each.plan in plan.nodes()])
                await self._form(Forming(cluster, plan, adopts=self._adopts))
                for companion in self._holders:
                    await companion.before_clients(cluster)
            except Failed as error:  # the nursery would wrap it
                cluster.fail(str(error))
            nursery.cancel_scope.cancel("the witness may end")
        await end_witness(cluster)

    def _plan_without_clients(self) -> ClusterPlan:
        """A deferred replica does not start yet. With a copy of the empty shard, it could win an election."""
        plan = replace(self._cluster.plan, router_port=0, memcached_port=0, own_ports=())
        if any(each.defers_replicas for each in self._holders):
            return replace(plan, replicas=0, ports=plan.ports[: plan.shards])
        return plan

    def _open(self) -> None:
        """From here on, no later start sets the data aside. Raises Failed."""
        cluster = self._cluster
        if cluster.stage is Stage.CREATING:
            try:
                mark_opened(cluster.plan.directory, self._restored)
            except OSError as error:
                raise Failed(str(cannot_write(cluster.plan.directory, error))) from None
            cluster.handle(LifeEvent.OPEN)
        if cluster.stage.is_ending:
            raise Failed("it was stopped")

        for companion in self._companions:
            companion.on_open(cluster)
        self.has_admitted_clients = True
        self._withhold_data(False)

    def _withhold_data(self, is_withheld: bool) -> None:
        """Decides whether the nodes answer LOADING, whatever an earlier start has left. Raises Failed."""
        directory = self._cluster.plan.directory
        try:
            (mark_restoring if is_withheld else end_restoring)(directory)
        except OSError as error:
            raise Failed(str(cannot_write(directory, error))) from None

    def _keep_for_clients(self) -> None:
        """A replica that dies or gets no copy is no reason to take the data from its clients."""
        if self._restored or self._cluster.plan.hides_cluster:
            self._cluster.handle(LifeEvent.WRITABLE)

    async def _form(self, forming: Forming) -> Forming:
        """Raises Failed, unless the cluster is ready or is worth keeping as it is."""
        await forming.run()

        stage = self._cluster.stage
        may_stay = stage is Stage.ADOPTING or (stage is Stage.SYNCING and forming.takes_writes)
        if forming.waiting_for and not may_stay:
            raise Failed(forming.describe_failure())
        return forming

    async def _become_ready(self, forming: Forming) -> None:
        cluster = self._cluster
        for companion in self._companions:
            await companion.before_ready(cluster)

        members = forming.members
        hints: Sequence[str] = ()
        if self._confirm is not None:
            hints = await self._confirm(list(members))

        cluster.handle(LifeEvent.READY)
        cluster.set_record(replace(cluster.record, formed=True))

        if cluster.plan.has_members:
            await report_data(cluster, next(iter(members)))
            for text in forming.warnings():
                cluster.reporter.note(f"warning: {text}")
        await report_ready(cluster, members, hints)
        self._has_reported = True

    async def _start_processes(self, children: Sequence[Child]) -> None:
        cluster = self._cluster
        if slower := crowded_settings(cluster.plan, usable_cores()):
            cluster.reporter.note(
                f"{cluster.plan.node_count} nodes share {usable_cores()} cores, so they start with"
                f" {', '.join(slower)}; --set one of these to override them"
            )

        if self._origin is Stage.STARTING:
            await self._start_by_shard(children, pauses=bool(slower))
        elif self._origin is Stage.CREATING and self._spawner.fork_server is not None:
            await _start_in_turns(children)
        else:
            for child in children:
                child.start()

    async def _start_by_shard(self, children: Sequence[Child], *, pauses: bool) -> None:
        """A replica would replace a primary that starts much later. The usual voters begin."""
        starting: list[Child] = []
        for child in sorted(children, key=lambda each: (each.plan.shard, not each.plan.primary)):
            is_batch_full = pauses and len(starting) >= STARTS_AT_ONCE
            if is_batch_full and child.plan.shard != starting[-1].plan.shard:
                with trio.move_on_after(CATCH_UP_S):
                    for each in starting:
                        await each.answered.wait()
                    await until_caught_up([each.process.pid for each in children if each.process is not None])
                starting.clear()

            starting.append(child)
            child.start()
            await trio.lowlevel.checkpoint()  # trio may run tasks that wake together in reverse order


async def _start_in_turns(children: Sequence[Child]) -> None:
    """A hundred forked processes at once would starve, and suspect each other."""
    turns = trio.Semaphore(4 * usable_cores())

    async def wait_for(child: Child) -> None:
        with trio.move_on_after(START_TURN_S):
            await child.answered.wait()
        turns.release()

    async with trio.open_nursery() as nursery:
        for child in children:
            await turns.acquire()
            nursery.start_soon(wait_for, child)
            child.start()
