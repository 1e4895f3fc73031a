"""Runs a local cluster from its start to its end. life.py has the stages. The tasks:

    run                   startup.py, and at the end orderly_stop.py, until a stop is not called off
    +- signals            SIGINT, SIGTERM: stop; a second SIGINT: kill. Others: keep running
    +- requests           the orders of commands, and of a drop-in's clients (owner_requests.py)
    +- record             keeps DIR/cluster.json current (launched.py)
    +- logs, disk         rotate the logs, report a full disk, notice that the directory is gone (upkeep.py)
    +- companions         (companion.py)
    +- ports (per router) holds its listeners while it restarts (kept_ports.py)
    +- keep (per process) starts and restarts it (child.py)

The processes hold the data, so no launcher failure stops a ready cluster. The launcher only reports a full
disk, and a new launcher adopts the processes of a dead one.
"""

import signal
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import trio

from client.errors import Failed
from deploy.local.adoption import running_as
from deploy.local.child import Child, Spawner
from deploy.local.companion import Companion
from deploy.local.first_start import forget_members
from deploy.local.launched import Launched
from deploy.local.life import LifeEvent, Stage, next_stage
from deploy.local.logs import LOG_BYTES_MAX
from deploy.local.orderly_stop import OrderlyStop
from deploy.local.owner_requests import OwnerRequests
from deploy.local.ready_report import report_missing_copies
from deploy.local.refused_stop import describe_refusal
from deploy.local.resizing import Resizing
from deploy.local.seed import choose_seed
from deploy.local.startup import Confirm, Startup
from deploy.local.upkeep import keep_logs_short, watch_disk
from deploy.processes import is_alive

_IGNORED: Final = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)  # by default, each would end the launcher


class StartFailed(Failed):
    """The cluster did not become ready. The text gives the reason and the log to read."""


class Launcher:
    """Runs one local cluster from start to end.

    Args:
        log_bytes_max: the size at which a process's log is rotated (deploy/local/logs.py); 0: never.
        restored, confirm: see Startup.
    """

    def __init__(
        self,
        cluster: Launched,
        spawner: Spawner,
        *,
        log_bytes_max: int = LOG_BYTES_MAX,
        companions: Sequence[Companion] = (),
        restored: str = "",
        confirm: Confirm | None = None,
    ) -> None:
        cluster.plan = replace(cluster.plan, seed=choose_seed(cluster.plan))
        cluster.children = [Child(cluster, process, spawner) for process in cluster.plan.processes()]
        self.cluster = cluster
        self._spawner = spawner
        self._log_bytes_max = log_bytes_max
        self._companions = companions
        self._startup = Startup(cluster, spawner, companions, restored, confirm)
        self._requests = OwnerRequests(cluster, spawner, companions)
        self._trouble = ""  # the message of an end that was not in order

    def run_as_process(self) -> None:
        """`run`, as the last work of this process. SIGTERM cannot kill it on its way in or out."""

        def stop(_number: int, _frame: object) -> None:
            self.cluster.stage = next_stage(self.cluster.stage, LifeEvent.STOP)

        async def run() -> None:
            try:
                await self.run()
            finally:  # trio then closes the socket that a handler writes to, and Python removes the handlers
                signal.signal(signal.SIGTERM, signal.SIG_IGN)

        signal.signal(signal.SIGTERM, stop)
        trio.run(run)

    async def run(self) -> None:
        """Runs the cluster until a stop is requested, then stops its processes in order.

        If it is cancelled, the stage decides whether the processes keep running, or stop in any order.

        Raises:
            StartFailed: the cluster never became ready. All started processes have been stopped.
            Failed: the stop has lost data, or the directory is gone. The latter acts like a cancellation.
        """
        cluster = self.cluster
        if cluster.stage is Stage.CREATING:
            report_missing_copies(cluster)
        try:
            async with trio.open_nursery() as nursery:
                await self._start_tasks(nursery)
                await cluster.run_until(lambda stage: stage.is_ending, self._startup.run)

                if cluster.stage is Stage.LEAVING:
                    cluster.reporter.note("interrupted: the processes keep running without supervision")
                else:
                    await self._serve(nursery)
                nursery.cancel_scope.cancel("the launcher ends")
        finally:
            if not cluster.stage.keeps_processes:
                await self._abandon_children()

        if cluster.failure:
            raise StartFailed(cluster.failure)
        if self._trouble:
            raise Failed(self._trouble)

    async def end(self) -> None:
        """Stops, in order, the processes of a cluster whose launcher has died. Call it instead of `run`."""
        stop = OrderlyStop(self.cluster, self._companions)
        async with trio.open_nursery() as nursery:
            for child in self.cluster.children:
                nursery.start_soon(child.keep)
            await stop.run()

        self.cluster.forget_processes()
        for trouble in stop.troubles:
            self.cluster.reporter.note(f"warning: {trouble}")

    async def _start_tasks(self, nursery: trio.Nursery) -> None:
        cluster = self.cluster
        await nursery.start(self._signals)
        if self._spawner.fork_server is not None:
            nursery.start_soon(self._spawner.fork_server.run)

        nursery.start_soon(self._requests.run, Resizing(cluster, self._spawner, nursery), nursery)
        nursery.start_soon(cluster.keep_record)
        nursery.start_soon(keep_logs_short, cluster, self._log_bytes_max)
        nursery.start_soon(self._end_without_directory, nursery.cancel_scope)
        for companion in self._companions:
            nursery.start_soon(companion.run, cluster)

        for child in cluster.children_of("router"):
            await child.attend_router(nursery)
        for child in cluster.children:
            nursery.start_soon(child.keep)

    async def _serve(self, nursery: trio.Nursery) -> None:
        """Returns when the cluster has stopped. Any stop can be called off, if there are clients to serve."""
        cluster = self.cluster
        while True:
            await cluster.run_until(lambda stage: stage.is_ending, self._startup.resume)
            await cluster.wait_for(lambda stage: stage.is_ending)
            stop = await self._stop()
            if not stop.refused_by:
                return

            refusal = describe_refusal(cluster.plan.directory, stop.refused_by)
            cluster.reporter.note(f"the stop is called off: {refusal}")
            cluster.handle(LifeEvent.REFUSED)
            for child in [each for each in cluster.children if self._has_stop_ended(each, stop)]:
                await self._supervise_again(child, nursery)

    def _may_refuse(self) -> bool:
        has_clients = self._startup.has_admitted_clients and not self.cluster.failure
        return has_clients and self.cluster.plan.has_members and not self._requests.forcing

    def _has_stop_ended(self, child: Child, stop: OrderlyStop) -> bool:
        """A process may have got its own SIGTERM. One that a scaling removes is left to that."""
        cluster = self.cluster
        if child.plan.name not in {each.name for each in cluster.plan.processes()}:
            return False
        if child in stop.released:
            return True
        return not child.is_released and running_as(cluster.plan, child.plan, cluster.record) is None

    async def _supervise_again(self, former: Child, nursery: trio.Nursery) -> None:
        """Starts the process, or adopts it if it still runs."""
        children = self.cluster.children
        child = children[children.index(former)] = Child(self.cluster, former.plan, self._spawner)
        former.ports.stop()
        former.hints.cancel()
        await former.release()

        if child.plan.kind == "router":
            await child.attend_router(nursery)
        nursery.start_soon(child.keep)
        child.start()

    async def _stop(self) -> OrderlyStop:
        cluster = self.cluster
        began_s = trio.current_time()
        companions = self._companions if self._startup.has_admitted_clients else ()
        stop = OrderlyStop(
            cluster,
            companions,
            self._requests.shutdown,
            may_refuse=self._may_refuse,
            discards=self._startup.is_restoring,
        )
        await stop.run()
        if not stop.refused_by:
            self._conclude(stop, began_s)
        return stop

    def _conclude(self, stop: OrderlyStop, began_s: float) -> None:
        cluster = self.cluster
        cluster.forget_processes()

        if self._startup.is_unused(stop.last_save):
            self._forget_first_start()
            return

        outcome = f"stopped in {trio.current_time() - began_s:.1f} s; {stop.last_save.outcome()}"
        if stop.troubles or stop.last_save.lost():
            self._trouble = "; ".join([outcome, *stop.troubles])
        elif not cluster.failure:
            cluster.reporter.note(outcome)

    def _forget_first_start(self) -> None:
        """The next start may then have another shape, other settings and newer data."""
        cluster = self.cluster
        try:
            for companion in self._companions:
                companion.undo_first_start(cluster)
            forget_members(cluster.plan)
        except OSError as error:
            cluster.reporter.note(f"cannot remove {error.filename}: {error.strerror}")
        if not cluster.failure:
            cluster.reporter.note("stopped before it was ready")

    async def _abandon_children(self) -> None:
        with trio.CancelScope(shield=True):
            async with trio.open_nursery() as listening:
                if self._spawner.fork_server is not None:  # only it reports the exits
                    listening.start_soon(self._spawner.fork_server.run)

                async with trio.open_nursery() as nursery:
                    for child in self.cluster.children:
                        nursery.start_soon(child.abandon)
                listening.cancel_scope.cancel("all are abandoned")

    async def _end_without_directory(self, launcher: trio.CancelScope) -> None:
        cluster = self.cluster
        error = await watch_disk(cluster)

        pids = " ".join(str(each.key.pid) for each in cluster.record.started if is_alive(each.key))
        advice = "its processes were told to stop"
        if pids and cluster.stage.keeps_processes:
            advice = (
                f"the processes {pids} keep running without supervision. Move the directory back and run"
                " grapevine up, or save the data with grapevine backup and kill them"
            )
        self._trouble = f"{cluster.plan.directory} is gone ({error.strerror}): {advice}"
        launcher.cancel("a restarted process would lack its files and its password")

    async def _signals(self, task_status: trio.TaskStatus[None]) -> None:
        cluster = self.cluster
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, *_IGNORED) as arriving:
            task_status.started()
            async for number in arriving:
                if number == signal.SIGTERM:
                    cluster.handle(LifeEvent.STOP)
                elif number == signal.SIGINT:
                    self._interrupt()
                else:
                    down = f"grapevine down --dir {cluster.plan.directory}"
                    name = signal.Signals(number).name
                    cluster.reporter.note(f"{name}: the cluster keeps running; {down} stops it")

    def _interrupt(self) -> None:
        cluster = self.cluster
        if cluster.stage is Stage.STOPPING:
            cluster.reporter.note("the cluster is stopping; another Ctrl-C discards its unsaved data")
        elif cluster.stage is Stage.INTERRUPTED:
            cluster.reporter.note("killing all processes")
        cluster.handle(LifeEvent.INTERRUPT)
