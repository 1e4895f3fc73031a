"""Starts the processes of a local cluster, forms the cluster, supervises it and shuts it down.

This is the I/O shell around supervision.py (starts and restarts) and formation.py (cluster commands). Its
tasks:

    run
    +- signals            SIGINT, SIGTERM: stop; a second one: kill. SIGHUP: keep running
    +- record             keeps DIR/cluster.json current
    +- resize             starts and stops nodes and routers for grapevine scale
    +- logs               rotates the processes' logs
    +- disk               reports a full disk, and notices that the directory is gone
    +- ports (per router) holds its listeners while it restarts
    +- keep (per process)
       +- watch           waits for its exit
       +- greet           waits until it answers

Each process has its own session, so Ctrl-C reaches only the launcher, which stops them in order: router,
replicas, primaries.

The processes hold the data, so no launcher failure stops a formed cluster. The launcher only reports a full
disk, and a new launcher adopts the processes of a dead one.
"""

import math
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.cluster_view import build_rows
from client.inspection.discovery import first_answering
from client.inspection.node_view import NodeView, observe_all
from client.ports import LOCAL_HOST
from client.resp import ErrorReply
from client.settings import settings_at
from client.topology import Address, parse_address
from deploy.local.adoption import Adopted, Running, find_running, running_as
from deploy.local.crowding import CATCH_UP_S, crowded_settings, until_caught_up, usable_cores
from deploy.local.fork_server import ForkServer, ForkServerDied
from deploy.local.formation import Formation, planned_role
from deploy.local.hints import hints_of
from deploy.local.kept_ports import KeptPorts
from deploy.local.last_save import LastSave
from deploy.local.logs import LOG_BYTES_MAX, shorten
from deploy.local.memcached import memcached_row
from deploy.local.node_directory import clear_directory, set_aside
from deploy.local.password import (
    password_file,
    shared_config,
)
from deploy.local.plan import (
    MEMCACHED,
    ClusterPlan,
    ProcessPlan,
    describe_data,
    last_settings,
)
from deploy.local.process_command import process_argv, process_words
from deploy.local.processes import bytes_read, identify, is_alive
from deploy.local.record import (
    ClusterRecord,
    RecordError,
    Started,
    WantedNodes,
    cannot_write,
    take_wanted,
    write_record,
)
from deploy.local.report import Reporter
from deploy.local.router_hints import repeat_hints
from deploy.local.seed import choose_seed
from deploy.local.spawn import describe_exit, last_line
from deploy.local.supervision import (
    TERMINATE_MS,
    Order,
    ProcessAction,
    ProcessEvent,
    ProcessState,
    Supervision,
)
from deploy.operations.stopping import Unsaved, stop_again
from gossip.pacing import pause_ms
from node.cluster.announcement import announced, is_loopback
from node.config.config import ConfigError, StartError
from node.lifecycle.stop_mark import mark_stopping

POLL_INTERVAL_MS: Final = 40  # between two polls of all processes during formation
POLL_PER_PROCESS_MS: Final = 5  # each poll loads every member, so large clusters are polled less often
FORMATION_COMMAND_MS: Final = 10_000  # the machine may be busy starting the other processes
COMMANDS_AT_ONCE: Final = 8  # each leads to a round of votes
STARTS_AT_ONCE: Final = 16  # on a crowded machine. The first ones should include the voters
SAMPLE: Final = 12
START_TURN_S: Final = 1  # the longest time that one starting process delays the next
GREET_MS: Final = 50
LOGS_S: Final = 1  # between two checks of the logs' sizes
FULL_BYTES: Final = 256 << 10  # a disk with less free space counts as full
FORM_MS: Final = 60_000  # counts from the last progress in loading or copying data
FORM_PER_PROCESS_MS: Final = 1_000
TAKE_OVER_MS: Final = 20_000  # wait for an adopted cluster to be healthy, then report what is missing
LOCKED_OUT_S: Final = 5  # by then, every member knows the cluster's users
RECORD_RETRY_S: Final = 1
SAVE_RETRY_S: Final = 2  # between two attempts to stop a primary that cannot save
ENABLE_CLUSTER: Final = signal.SIGUSR1  # from deploy/operations/cluster_mode.py
RESIZE: Final = signal.SIGUSR2  # from deploy/operations/scale_local.py
STRAY_S: Final = TERMINATE_MS / 1000

Argv = Callable[[ClusterPlan, ProcessPlan], list[str]]


class StartFailed(Exception):
    """The cluster did not become ready. The text gives the reason and the log to read."""


async def answering_port(plan: ClusterPlan, ports: Sequence[int] = ()) -> int:
    """The first of these nodes, or of all, that answers; the first one if none does."""
    by_address = {plan.address_of(port): port for port in ports or plan.node_ports}
    return by_address[await first_answering(list(by_address))]


def log_path(plan: ClusterPlan, process: ProcessPlan) -> Path:
    return plan.process_directory(process) / "node.log"


class Child:
    """One process of the cluster and its supervision state."""

    def __init__(self, process: ProcessPlan, *, restart: bool) -> None:
        self.plan = process
        self.core = Supervision(restart=restart)
        self.answered = trio.Event()
        self.ended = trio.Event()
        # There are four kinds of events, and a few of each per run. A full channel would be a bug.
        self.events, self.arriving = trio.open_memory_channel[ProcessEvent | None](
            64
        )  # None: the process has exited
        self.process: Running | None = None
        self.trouble = ""  # why the process could not be spawned
        self.greeting = trio.CancelScope()
        self.ports = KeptPorts()  # only a router uses them
        self.hints = trio.CancelScope()  # the same
        self.leaves = False  # it is being removed from a cluster that keeps running


class Launcher:
    """Runs one local cluster from start to end.

    Args:
        record: the directory's existing record, or a new one for a first start.
        restart: start processes again that die.
        log_bytes_max: the size at which a process's log is rotated (deploy/local/logs.py); 0: never.
        argv: returns the command line of a process.
        fill: loads data into the new cluster before it counts as ready.
        confirm: gets the members' addresses just before that. It returns more hints, or raises Failed.
        fork_server: forks the processes; else each is started by its command line.
        fork_later: also fork those that start after the cluster is ready. They would miss an upgrade.
    """

    def __init__(
        self,
        plan: ClusterPlan,
        record: ClusterRecord,
        reporter: Reporter,
        *,
        restart: bool,
        log_bytes_max: int = LOG_BYTES_MAX,
        argv: Argv = process_argv,
        fill: Callable[[], Awaitable[None]] | None = None,
        confirm: Callable[[Sequence[Address]], Awaitable[Sequence[str]]] | None = None,
        fork_server: ForkServer | None = None,
        fork_later: bool = True,
    ) -> None:
        self.plan = replace(plan, seed=choose_seed(plan))
        self.record = record
        self.reporter = reporter
        self._log_bytes_max = log_bytes_max
        self._argv = argv
        self._fill = fill
        self._confirm = confirm
        self._restart = restart
        self._fork_server = fork_server
        self._fork_later = fork_later
        self._children = [Child(process, restart=restart) for process in plan.processes()]
        self._changed = trio.Event()  # the record is newer than the file
        self._resized = trio.Event()  # a resize was requested
        self._stop = trio.Event()
        self._ready = False
        self._stopping = False
        self._hurry = trio.Event()
        self._stopping_since = 0.0
        self._last_save = LastSave(self.plan)
        self._taken_over = False  # the cluster was already running when this launcher started
        self._let_go = False  # this launcher exits and leaves the cluster running
        self._forming = trio.CancelScope()
        self._lost = ""  # the message about a directory that is gone
        self._failure: str | None = None

    async def run(self) -> None:
        """Runs the cluster until a stop is requested, then stops its processes in order.

        If it is cancelled before the cluster is formed, it stops the processes in any order. After that, a
        cancellation leaves them running. So does a SIGINT during the adoption of a running cluster.

        Raises:
            StartFailed: the cluster never became ready. All started processes have been stopped.
            Failed: its directory is gone. That acts like a cancellation.
        """
        if find_running(self.plan, self.record):
            self._taken_over = True
            for child in self._children:
                child.core.formed()
        async with trio.open_nursery() as nursery:
            await nursery.start(self._signals)
            if self._fork_server is not None:
                nursery.start_soon(self._fork_server.run)
            nursery.start_soon(self._keep_record)
            nursery.start_soon(self._keep_logs_short)
            nursery.start_soon(self._watch_disk, nursery.cancel_scope)
            nursery.start_soon(self._resize_on_request, nursery)
            for child in self._children:
                if child.plan.kind == "router":
                    await self._attend_router(child, nursery)
                nursery.start_soon(self._keep, child)
            formed = False
            with self._forming:
                await self._start_all()
                formed = await self._form()
            if not self._fork_later:
                self._fork_server = None
            if formed and not self._let_go:
                await self._stop.wait()
            elif self._stop.is_set():
                self.reporter.note("stopped before it was ready")
            if not self._let_go:
                with mark_stopping(self.plan.directory):
                    await self._end_all(formed or self._taken_over)
            nursery.cancel_scope.cancel("the launcher ends")
        if self._lost:
            pids = " ".join(str(each.key.pid) for each in self.record.started if is_alive(each.key))
            advice = (
                f"the processes {pids} keep running without supervision. Move the directory back and run"
                " grapevine up, or save the data with grapevine backup and kill them"
            )
            raise Failed(f"{self._lost}: {advice if pids else 'all processes have stopped'}")
        if self._let_go:
            self.reporter.note("interrupted: the processes keep running without supervision")
            return
        self._forget_processes()
        if formed:
            seconds = trio.current_time() - self._stopping_since
            self.reporter.note(f"stopped in {seconds:.1f} s; {self._last_save.outcome()}")
        if self._failure is not None:
            raise StartFailed(self._failure)

    async def end(self) -> None:
        """Stops, in order, the processes of a cluster whose launcher has died. Call it instead of `run`."""
        for child in self._children:
            child.ended.set()
        with mark_stopping(self.plan.directory):
            await self._end_all(True)
        self._forget_processes()

    def _forget_processes(self) -> None:
        self.record = replace(self.record, launcher=None, started=())
        try:
            write_record(self.plan.directory, self.record)
        except OSError as error:  # harmless: a stale process key never matches a new process
            self.reporter.note(f"{cannot_write(self.plan.directory, error)}; this is harmless")

    async def _signals(self, task_status: trio.TaskStatus[None]) -> None:
        with trio.open_signal_receiver(
            signal.SIGINT, signal.SIGTERM, signal.SIGHUP, ENABLE_CLUSTER, RESIZE
        ) as arriving:
            task_status.started()
            async for number in arriving:
                if number == ENABLE_CLUSTER:  # applies to each node from its next start on
                    self.plan = replace(self.plan, plain=False)
                    self._set_record(replace(self.record, plain=False))
                    continue
                if number == RESIZE:
                    self._resized.set()
                    continue
                if number == signal.SIGHUP:
                    self.reporter.note(
                        f"SIGHUP: the cluster keeps running; grapevine down --dir {self.plan.directory}"
                        " stops it"
                    )
                    continue
                if number == signal.SIGINT and self._taken_over and not self._ready:
                    self._let_go = True  # interrupting an adoption must not lose the cluster's data
                    self._forming.cancel("interrupted")
                    continue
                if self._stopping:
                    self.reporter.note("killing all processes")
                    self._hurry.set()
                    for child in self._children:
                        if not child.ended.is_set():
                            child.events.send_nowait(ProcessEvent.STOP)
                            child.events.send_nowait(ProcessEvent.STOP)  # a second STOP means kill
                self._stop.set()
                self._forming.cancel("stop requested")

    async def _keep_record(self) -> None:
        troubled = False
        while True:
            await self._changed.wait()
            self._changed = trio.Event()
            try:
                write_record(self.plan.directory, self.record)
            except OSError as error:
                if not troubled:
                    self.reporter.note(
                        f"{cannot_write(self.plan.directory, error)}; the cluster keeps running"
                    )
                troubled = True
                self._changed.set()
                await trio.sleep(RECORD_RETRY_S)
                continue
            if troubled:
                self.reporter.note(f"{self.plan.directory} can be written again")
            troubled = False
            await trio.sleep(0.05)  # one write for all that start together

    async def _resize_on_request(self, nursery: trio.Nursery) -> None:
        while True:
            await self._resized.wait()
            self._resized = trio.Event()
            try:
                wanted = take_wanted(self.plan.directory)
            except RecordError as error:
                self.reporter.note(str(error))
                continue
            if wanted is None or not self._ready or self._stopping:
                continue
            if wanted.own_ports:
                await self._resize_routers(wanted.own_ports, nursery)
            else:
                await self._resize(wanted, nursery)

    async def _attend_router(self, child: Child, nursery: trio.Nursery) -> None:
        """Starts the tasks that hold a router's ports, and repeat its hints."""

        async def repeat(log: Path) -> None:
            with child.hints:
                await repeat_hints(log, self.reporter)

        nursery.start_soon(repeat, log_path(self.plan, child.plan))
        if self._restart:
            await nursery.start(child.ports.run, self.plan.directory, child.plan.name, self.reporter.note)

    async def _resize_routers(self, own_ports: tuple[int, ...], nursery: trio.Nursery) -> None:
        """Changes one router at a time, so that the record names all that run, and the others serve."""
        for child in [each for each in self._children if self.plan.is_further_router(each.plan)]:
            if child.plan.port not in own_ports:
                await self._remove_router(child)
        if not self.plan.own_ports:
            await self._share_first_router(own_ports[0], nursery)
        for port in own_ports:
            if port not in self.plan.own_ports:
                await self._add_router(port, nursery)

    async def _remove_router(self, child: Child) -> None:
        await self._end_child(child)
        child.ports.stop()
        child.hints.cancel()
        await self._clear(child.plan)
        self._children.remove(child)
        self.record = replace(
            self.record, started=tuple(each for each in self.record.started if each.name != child.plan.name)
        )
        self._set_own_ports(tuple(port for port in self.plan.own_ports if port != child.plan.port))
        self.reporter.note(f"scaled: {child.plan.name} ended")

    async def _share_first_router(self, own_port: int, nursery: trio.Nursery) -> None:
        """Restarts the lone router with a port of its own. Its new clients wait meanwhile."""
        before = next(each for each in self._children if each.plan.kind == "router")
        await self._end_child(before)
        if self._stopping:
            return
        self._set_own_ports((own_port,))
        child = Child(replace(before.plan, port=own_port), restart=self._restart)
        child.ports, child.hints = before.ports, before.hints
        self._children.remove(before)
        self._begin_child(child, nursery)
        with trio.move_on_after(FORM_MS / 1000):  # no other router can bind its ports before
            await child.answered.wait()

    async def _add_router(self, own_port: int, nursery: trio.Nursery) -> None:
        *_, process = replace(self.plan, own_ports=(*self.plan.own_ports, own_port)).router_processes()
        child = Child(process, restart=self._restart)
        await self._make_room(process)
        seed = await answering_port(self.plan)
        await self._attend_router(child, nursery)
        if self._stopping:
            return
        self.plan = replace(self.plan, seed=seed)
        self._set_own_ports((*self.plan.own_ports, own_port))
        self._begin_child(child, nursery)
        self.reporter.note(f"scaled: {process.name} started")

    def _set_own_ports(self, own_ports: tuple[int, ...]) -> None:
        self.plan = replace(self.plan, own_ports=own_ports)
        self._set_record(replace(self.record, own_ports=own_ports))

    async def _end_child(self, child: Child) -> None:
        child.leaves = True
        if not child.ended.is_set():
            child.events.send_nowait(ProcessEvent.STOP)
        await child.ended.wait()

    def _begin_child(self, child: Child, nursery: trio.Nursery) -> None:
        """Adds a process to the running cluster."""
        self._children.append(child)
        child.core.formed()
        nursery.start_soon(self._keep, child)
        child.events.send_nowait(ProcessEvent.START)

    async def _resize(self, wanted: WantedNodes, nursery: trio.Nursery) -> None:
        """Stops all nodes that are no longer wanted at once, then starts the new ones."""
        has_pages = self.plan.router_port and last_settings(self.plan.settings).get("http-port", "0") != "0"
        plan = replace(
            self.plan,
            shards=wanted.shards,
            replicas=wanted.replicas,
            ports=wanted.ports,
            settings=self.plan.settings if wanted.settings is None else wanted.settings,
            first_shards=self.plan.first_shards or self.plan.shards,
            router_index=self.plan.first_router_index if has_pages else self.plan.router_index,
        )
        nodes = {child.plan.port: child for child in self._children if child.plan.kind == "node"}
        staying = [port for port in wanted.ports if port in nodes]
        plan = replace(plan, seed=await answering_port(plan, staying) if staying else 0)
        going = [child for port, child in nodes.items() if port not in wanted.ports]
        for child in going:
            child.leaves = True
            if not child.ended.is_set():
                child.events.send_nowait(ProcessEvent.STOP)
        for child in going:
            await child.ended.wait()
            await self._clear(child.plan)
        coming = [each for each in plan.nodes() if each.port not in nodes]
        for process in coming:
            await self._make_room(process)
        self.plan = plan
        names = {child.plan.name for child in going}
        started = tuple(each for each in self.record.started if each.name not in names)
        record = replace(self.record, shards=plan.shards, replicas=plan.replicas, ports=plan.ports)
        record = replace(record, router_index=plan.router_index)
        self._set_record(
            replace(record, first_shards=plan.first_shards, settings=plan.settings, started=started)
        )
        self._children = [child for child in self._children if child not in going]
        for process in coming:
            self._begin_child(Child(process, restart=self._restart), nursery)
        for verb, names_of in (
            ("ended", [each.plan.name for each in going]),
            ("started", [p.name for p in coming]),
        ):
            if names_of:
                self.reporter.note(f"scaled: {', '.join(names_of)} {verb}")

    async def _clear(self, process: ProcessPlan) -> None:
        directory = self.plan.process_directory(process)
        try:
            await trio.to_thread.run_sync(clear_directory, directory)
        except OSError as error:
            self.reporter.note(f"{directory} cannot be removed: {error.strerror}")

    async def _make_room(self, process: ProcessPlan) -> None:
        directory = self.plan.process_directory(process)
        try:
            if aside := await trio.to_thread.run_sync(set_aside, directory):
                self.reporter.note(f"{directory} was not empty: its files are in {aside}")
        except OSError as error:
            self.reporter.note(f"{directory} cannot be emptied: {error.strerror}")

    async def _keep_logs_short(self) -> None:
        reported: set[Path] = set()
        while True:
            await trio.sleep(LOGS_S)
            paths = [log_path(self.plan, child.plan) for child in self._children]
            for path, error in await trio.to_thread.run_sync(_shorten_all, paths, self._log_bytes_max):
                if path not in reported:
                    self.reporter.note(f"{path} cannot be rotated and keeps growing: {error}")
                reported.add(path)

    async def _watch_disk(self, launcher: trio.CancelScope) -> None:
        """Reports a full disk. The cluster keeps running, but its processes cannot log the problem."""
        full = False
        while True:
            try:
                disk = os.statvfs(self.plan.directory)
            except OSError as error:
                self._lost = f"{self.plan.directory} is gone ({error.strerror})"
                launcher.cancel("a restarted process would lack its files and its password")
                return
            free_bytes = disk.f_bavail * disk.f_frsize
            if disk.f_blocks and not full and free_bytes < FULL_BYTES:
                full = True
                self.reporter.note(
                    f"the disk of {self.plan.directory} is full: the cluster keeps serving, but logs are"
                    " lost and votes may fail; free some space"
                )
            elif full and free_bytes > 2 * FULL_BYTES:
                full = False
                self.reporter.note(f"the disk of {self.plan.directory} has free space again")
            await trio.sleep(LOGS_S)

    def _set_record(self, record: ClusterRecord) -> None:
        self.record = record
        self._changed.set()

    # ---- one process -------------------------------------------------------------------------------------

    async def _keep(self, child: Child) -> None:
        try:
            async with trio.open_nursery() as nursery:
                deadline = math.inf
                while child.core.state is not ProcessState.ENDED:
                    orders: list[Order] = []
                    with trio.move_on_at(deadline) as waiting:
                        event = await child.arriving.receive()
                        orders = self._exited(child) if event is None else child.core.handle(event, _now_ms())
                    if waiting.cancelled_caught:
                        deadline = math.inf
                        orders = child.core.handle(ProcessEvent.TIMER, _now_ms())
                    for order in orders:
                        if order.action in (ProcessAction.ARM_BACKOFF, ProcessAction.ARM_KILL):
                            deadline = trio.current_time() + order.timer_ms / 1000
                        elif order.action is ProcessAction.DISARM:
                            deadline = math.inf
                        else:
                            await self._perform(child, order.action, nursery)
                nursery.cancel_scope.cancel("ended")
        finally:
            if self._stopping or not child.core.is_formed:
                with trio.CancelScope(shield=True):
                    await _end_now(child.process, kills=not child.core.is_formed)
            child.ended.set()

    async def _perform(self, child: Child, action: ProcessAction, nursery: trio.Nursery) -> None:
        if action is ProcessAction.SPAWN:
            await self._spawn(child, nursery)
        elif action is ProcessAction.TERMINATE and child.process is not None:
            child.process.terminate()
        elif action is ProcessAction.KILL and child.process is not None:
            nursery.start_soon(self._kill, child, child.process)
        elif action is ProcessAction.GIVE_UP and not child.core.is_formed:
            self._failure = self._account(child)
            self._forming.cancel("a process exited during startup")

    async def _kill(self, child: Child, process: Running) -> None:
        """Kills a process that did not exit in time, unless it holds the last copy of unsaved data."""
        with trio.CancelScope() as patience:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_in_hurry, patience)
                if self._stopping:
                    await self._wait_for_save(child, process)
                patience.cancel("it saves nothing")
        with trio.move_on_after(0 if self._hurry.is_set() else SAVE_RETRY_S):  # it may have just saved
            await process.wait()
            return
        if self._hurry.is_set() and self._last_save.may_save(child.plan):
            self._last_save.discarded.add(child.plan.name)
        self.reporter.note(f"{child.plan.name} did not exit in time and was killed")
        process.kill()

    async def _wait_for_save(self, child: Child, process: Running) -> None:
        reported: set[Unsaved] = {Unsaved.SAVING, Unsaved.SERVING}
        while (unsaved := await self._last_save.unsaved(child.plan)) is not None:
            if unsaved in (Unsaved.REFUSED, Unsaved.SERVING):
                await stop_again(self.plan.address_of(child.plan.port))
            with trio.move_on_after(SAVE_RETRY_S):
                await process.wait()
                return
            if unsaved not in reported:
                self.reporter.note(self._last_save.describe_wait(child.plan, unsaved))
                reported.add(unsaved)

    async def _spawn(self, child: Child, nursery: trio.Nursery) -> None:
        plan = child.plan
        key = running_as(self.plan, plan, self.record)
        try:
            child.process = await self._start(plan) if key is None else Adopted(key)
        except OSError as error:
            child.process, child.trouble = None, f"{error.strerror}: {error.filename or self.plan.directory}"
            child.events.send_nowait(None)
            return
        key = key or identify(child.process.pid)
        if key is not None:  # None: it has already exited, and `_watch` will report that
            started = Started(plan.name, plan.kind, plan.port, planned_role(plan), key)
            self._set_record(self.record.with_started(started))
        child.greeting = trio.CancelScope()
        nursery.start_soon(self._watch, child, child.process)
        nursery.start_soon(self._greet, child, child.greeting)

    async def _start(self, plan: ProcessPlan) -> Running:
        path = log_path(self.plan, plan)
        path.parent.mkdir(exist_ok=True)  # not the cluster's directory: a new one would have no password
        if self._fork_server is not None:
            try:
                return await self._fork_server.start(process_words(self.plan, plan), path)
            except ForkServerDied as error:
                self.reporter.note(f"{error}: new processes start without it")
                self._fork_server = None
        with path.open("ab") as log:
            return await trio.lowlevel.open_process(
                self._argv(self.plan, plan),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    async def _watch(self, child: Child, process: Running) -> None:
        await process.wait()
        child.greeting.cancel("it has ended")
        await child.events.send(None)

    async def _greet(self, child: Child, scope: trio.CancelScope) -> None:
        """Waits until the process answers. Any reply counts, even LOADING."""
        address = self.plan.address_of(child.plan.port)
        with scope:
            while True:
                try:
                    await call(address, "PING")
                    break
                except NoAnswer:
                    await trio.sleep(GREET_MS / 1000)
            child.answered.set()
            if child.core.lives > 1:
                self.reporter.note(
                    f"{child.plan.name} is back (pid {child.process.pid if child.process else 0})"
                )
            await child.events.send(ProcessEvent.READY)

    def _exited(self, child: Child) -> list[Order]:
        account = self._account(child)
        has_failed = child.process is None or (child.process.returncode or 0) > 0
        if has_failed and child.core.state is ProcessState.STARTING:
            child.ports.release()  # clients would wait in vain, and an older version binds them itself
        orders = child.core.exited(_now_ms())
        if child.core.is_formed and not self._stopping and not child.leaves:
            wait_ms = next(
                (each.timer_ms for each in orders if each.action is ProcessAction.ARM_BACKOFF), None
            )
            then = "it is not restarted" if wait_ms is None else f"restarting it in {wait_ms / 1000:g} s"
            self.reporter.note(f"{account}: {then}")
        return orders

    def _account(self, child: Child) -> str:
        process = child.process
        if process is None:
            return f"{child.plan.name} cannot be started ({child.trouble})"
        status = process.returncode
        if status is None:
            return f"{child.plan.name} has exited"
        text = f"{child.plan.name} {describe_exit(status)}"
        if status > 0:
            path = log_path(self.plan, child.plan)
            text += f": {last_line(path) or 'it logged nothing'} (log: {path})"
        return text

    # ---- the cluster -------------------------------------------------------------------------------------

    async def _start_all(self) -> None:
        """Starts all processes.

        Forked processes of a new cluster start a few at a time, because a hundred at once would starve and
        suspect each other. A later start goes shard by shard, because a replica would replace a primary that
        starts much later. It pauses only on a crowded machine. The router and the first nodes begin, as they
        are the usual voters.
        """
        if slower := crowded_settings(self.plan, usable_cores()):
            self.reporter.note(
                f"{self.plan.node_count} nodes share {usable_cores()} cores, so they start with"
                f" {', '.join(slower)}; --set one of these to override them"
            )
        turns = trio.Semaphore(4 * usable_cores())

        async def wait_for(child: Child) -> None:
            with trio.move_on_after(START_TURN_S):
                await child.answered.wait()
            turns.release()

        if self.record.formed and not self._taken_over:
            starting: list[Child] = []
            for child in sorted(self._children, key=lambda each: (each.plan.shard, not each.plan.primary)):
                if slower and len(starting) >= STARTS_AT_ONCE and child.plan.shard != starting[-1].plan.shard:
                    with trio.move_on_after(CATCH_UP_S):
                        for each in starting:
                            await each.answered.wait()
                        await self._let_members_catch_up()
                    starting.clear()
                starting.append(child)
                child.events.send_nowait(ProcessEvent.START)
                await trio.lowlevel.checkpoint()  # trio may run tasks that wake together in reverse order
            return
        async with trio.open_nursery() as nursery:
            for child in self._children:
                if child.plan.kind == "router" and self._fill is not None:
                    continue  # its clients would miss their keys, and their writes would fail the restore
                if self._fork_server is not None and not self._taken_over:
                    await turns.acquire()
                    nursery.start_soon(wait_for, child)
                child.events.send_nowait(ProcessEvent.START)

    async def _let_members_catch_up(self) -> None:
        await until_caught_up([each.process.pid for each in self._children if each.process is not None])

    async def _form(self, *, is_filled: bool = False) -> bool:
        """Forms the cluster. Returns False if that failed; `_failure` then has the reason."""
        plan = (
            self.plan
            if self._fill is None
            else replace(self.plan, router_port=0, memcached_port=0, own_ports=())
        )
        formation = Formation(plan, assign=not self.record.formed, empty=not self._taken_over)
        ports = {plan.address_of(each.port): each.port for each in plan.processes()}
        addresses = list(ports)
        count = len(addresses)
        slower = bool(crowded_settings(self.plan, usable_cores()))
        refusals: dict[str, str] = {}
        waiting_for = ""
        seen: dict[Address, NodeView | str] = {}
        limit_ms = (TAKE_OVER_MS if self._taken_over else FORM_MS) + count * FORM_PER_PROCESS_MS
        progress: object = None
        admitted_s = trio.current_time()
        # The replicas' sync of restored data has no time limit.
        with trio.move_on_after(math.inf if is_filled else limit_ms / 1000) as limit:
            while True:
                began_ms = _now_ms()
                seen = await _poll(addresses, seen)
                rest_ms = _now_ms() - began_ms + pause_ms(count) if slower else count * POLL_PER_PROCESS_MS
                views = {ports[where]: view for where, view in seen.items() if isinstance(view, NodeView)}
                if progress != (progress := self._loaded_so_far(views)) and not self._taken_over:
                    limit.deadline = max(limit.deadline, trio.current_time() + limit_ms / 1000)
                if self._taken_over or not self.record.formed or not all(map(_refuses_login, seen.values())):
                    admitted_s = trio.current_time()
                elif trio.current_time() - admitted_s > LOCKED_OUT_S:
                    self._failure = (
                        "the cluster's users have been changed, and its members have no valid login: write"
                        f" the password of the user default into {password_file(self.plan.directory)}"
                    )
                    return False
                step = formation.next(views, _now_ms())
                if step.ready and self._fill is not None:
                    limit.deadline = math.inf
                    return await self._fill_and_open(self._fill)
                if step.ready:
                    limit.deadline = math.inf
                    return await self._become_ready(seen, formation.odd_ones(views))
                waiting_for = step.waiting_for
                self.reporter.progress(f"waiting for {waiting_for}")
                for first in range(0, len(step.commands), COMMANDS_AT_ONCE):
                    async with trio.open_nursery() as nursery:
                        for command in step.commands[first : first + COMMANDS_AT_ONCE]:
                            nursery.start_soon(self._send, command.port, command.words, refusals)
                    if slower:
                        await self._let_members_catch_up()
                await trio.sleep((POLL_INTERVAL_MS + rest_ms) / 1000)
                if slower:
                    await self._let_members_catch_up()
        if self._taken_over:
            self.reporter.note(f"the cluster is supervised again, but is still waiting for {waiting_for}")
            self._ready = True
            self._report_ready(seen or dict.fromkeys(addresses, "no answer"))
            return True
        reasons = [view for view in seen.values() if isinstance(view, str)]
        reasons += [f"{command}: {text}" for command, text in refusals.items()]
        why = f" ({reasons[0]})" if reasons else ""
        self._failure = (
            f"the cluster in {self.plan.directory} did not get ready: still waiting for {waiting_for}{why}; "
            f"logs: {self.plan.directory}/*/node.log"
        )
        return False

    async def _fill_and_open(self, fill: Callable[[], Awaitable[None]]) -> bool:
        """Loads the data into the nodes, and then adds the routers. Returns as `_form`."""
        self._fill = None
        try:
            await fill()
        except Failed as error:
            self._failure = str(error)
            return False
        for child in self._children:
            if child.plan.kind == "router":
                child.events.send_nowait(ProcessEvent.START)
        return await self._form(is_filled=True)

    async def _become_ready(self, seen: Mapping[Address, NodeView | str], odd_ones: Sequence[str]) -> bool:
        members = {at: view for at, view in seen.items() if isinstance(view, NodeView) and not view.removed}
        hints: Sequence[str] = ()
        if self._confirm is not None and self.plan.engine != MEMCACHED:
            try:
                hints = await self._confirm(list(members))
            except Failed as error:
                self._failure = str(error)
                return False
        for child in self._children:
            child.core.formed()
        self._ready = True
        self._set_record(replace(self.record, formed=True))
        if self.plan.engine != MEMCACHED:
            with suppress(ConfigError):  # the file has changed since the processes read it
                config = shared_config(self.plan.directory, self.plan.settings)
                settings = {}
                with suppress(Failed):  # the launcher's user may lack the permission
                    settings = await settings_at(next(iter(members)))
                self.reporter.note(describe_data([*config.shared(), *map("=".join, settings.items())]))
            for text in odd_ones:
                self.reporter.note(f"warning: {text}")
        self._report_ready(members, hints)
        return True

    def _loaded_so_far(self, views: Mapping[int, NodeView]) -> list[int]:
        """Figures that change while a node loads or copies data. It is silent while it scans its AOF."""
        return [
            view.number("loading_loaded_bytes") + view.number("master_sync_read_bytes")
            if (view := views.get(child.plan.port)) is not None
            else bytes_read(child.process.pid) >> 20
            for child in self._children
            if child.process is not None
        ]

    def _report_ready(self, seen: Mapping[Address, NodeView | str], first_hints: Sequence[str] = ()) -> None:
        rows = build_rows(seen)
        independent = self.plan.engine == MEMCACHED
        if independent:
            rows = [memcached_row(row) for row in rows]
        ports = tuple(port for port in self.plan.node_ports if self.plan.address_of(port) in seen)
        hints = (*first_hints, *hints_of(replace(self.plan, ports=ports)))
        if host := self._announced_host():
            rows = [replace(row, address=str(parse_address(row.address)._replace(host=host))) for row in rows]
            hints = (*hints, f"remote   clients on other machines use {host} in place of {LOCAL_HOST}")
        self.reporter.ready(rows, hints, plain=independent or self.plan.plain)

    def _announced_host(self) -> str:
        """The address for other machines, if `bind` admits them; else ''. The launcher uses the loopback."""
        try:
            host = announced(shared_config(self.plan.directory, self.plan.settings), "node").host
        except (ConfigError, StartError):  # the file has changed since the processes read it
            return ""
        return "" if self.plan.host or is_loopback(host) else host

    async def _send(self, port: int, words: Sequence[str], refusals: dict[str, str]) -> None:
        """Sends one command of the formation.

        A refusal is only recorded: the next poll shows what remains to be done.
        """
        command = f"{' '.join(words)} to port {port}"
        try:
            reply = await call(self.plan.address_of(port), *words, timeout_ms=FORMATION_COMMAND_MS)
        except NoAnswer as error:
            refusals[command] = str(error)
            return
        if isinstance(reply, ErrorReply):
            refusals[command] = reply.text
        else:
            refusals.pop(command, None)

    async def _end_all(self, formed: bool) -> None:
        """Stops the router, then the replicas, then the primaries. Each group exits before the next begins.

        In this order, no replica is left to start an election when its primary stops. Until a replica exits,
        it receives its primary's last writes.
        """
        self._stopping = True
        self._stopping_since = trio.current_time()
        for child in self._children:
            child.ports.stop()
        self._last_save = await LastSave.ask(self.plan)
        planned = {each.port for each in self.plan.nodes() if each.primary}
        primaries = self._last_save.primaries if formed and self._last_save.primaries else planned
        strays = {
            child: Adopted(key)
            for child in self._children
            if child.ended.is_set() and (key := running_as(self.plan, child.plan, self.record)) is not None
        }
        groups = {
            "router": [each for each in self._children if each.plan.kind == "router"],
            "replicas": [
                each
                for each in self._children
                if each.plan.kind == "node" and each.plan.port not in primaries
            ],
            "primaries": [each for each in self._children if each.plan.port in primaries],
        }
        for name, children in groups.items():
            if children:
                self.reporter.progress(f"stopping: {name}")
            async with trio.open_nursery() as nursery:
                for child in children:
                    if child in strays:
                        nursery.start_soon(self._end_stray, child, strays[child])
                    elif not child.ended.is_set():
                        child.events.send_nowait(ProcessEvent.STOP)
                for child in children:
                    await child.ended.wait()

    async def _end_stray(self, child: Child, process: Adopted) -> None:
        """Stops a process that we do not supervise: it was started by hand, or by an earlier launcher."""
        process.terminate()
        with trio.move_on_after(STRAY_S) as limit:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_in_hurry, limit)
                await process.wait()
                nursery.cancel_scope.cancel("it has ended")
        if limit.cancelled_caught:
            await self._kill(child, process)
            await process.wait()

    async def _cancel_in_hurry(self, limit: trio.CancelScope) -> None:
        await self._hurry.wait()
        limit.cancel("killing all processes")


def _shorten_all(paths: Sequence[Path], bytes_max: int) -> list[tuple[Path, OSError]]:
    """Rotates the logs that are too large. Returns those that failed, with their errors."""
    failed = []
    for path in paths:
        try:
            shorten(path, bytes_max)
        except OSError as error:
            failed.append((path, error))
    return failed


async def _poll(
    addresses: Sequence[Address], last: dict[Address, NodeView | str]
) -> dict[Address, NodeView | str]:
    """Polls all processes, unless a sample of the lagging ones still lags.

    Formation cannot go on while a process is silent or knows too few members, and a full poll would only slow
    them down.
    """
    known = {where: 0 if isinstance(view, str) else len(view.lines) for where, view in last.items()}
    most = max(known.values(), default=0) - 1  # a router lists itself, too
    behind = sorted((where for where in known if known[where] < most), key=known.__getitem__)
    if len(behind) > SAMPLE:
        again = await observe_all(behind[:SAMPLE])
        if any(isinstance(view, str) or len(view.lines) < most for view in again.values()):
            return last | again
    return await observe_all(addresses)


def _refuses_login(view: NodeView | str) -> bool:
    return isinstance(view, str) and ("NOAUTH" in view or "WRONGPASS" in view)


def _now_ms() -> int:
    return int(trio.current_time() * 1000)


async def _end_now(process: Running | None, *, kills: bool) -> None:
    """Stops a process outside the orderly shutdown, after a cancellation or a bug.

    Args:
        kills: it has no data that it could be saving.
    """
    if process is None or process.returncode is not None:
        return
    process.terminate()
    with trio.move_on_after(2):
        await process.wait()
        return
    if kills:
        process.kill()
        await process.wait()
