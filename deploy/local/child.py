"""Starts, watches and restarts one process of a local cluster. To stop it, orderly_stop.py releases it."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from deploy.local.adoption import Adopted, Running, running_as
from deploy.local.fork_server import ForkServer, ForkServerDied
from deploy.local.formation import planned_role
from deploy.local.kept_ports import KeptPorts
from deploy.local.launched import Launched
from deploy.local.life import Stage
from deploy.local.process_command import process_argv, process_words
from deploy.local.record import Started
from deploy.local.router_hints import repeat_hints
from deploy.local.spawn import describe_exit, last_line
from deploy.local.supervision import Backoff
from deploy.processes import identify
from deploy.spec.plan import ClusterPlan, ProcessPlan

GREET_MS: Final = 50
EXIT_S: Final = 2  # for a process that has nothing left to save


def log_path(plan: ClusterPlan, process: ProcessPlan) -> Path:
    return plan.process_directory(process) / "node.log"


def now_ms() -> int:
    return int(trio.current_time() * 1000)


def _may_fork(fork_server: ForkServer, stage: Stage) -> bool:
    """All processes of one start run the same code. Later ones get that of an upgrade."""
    return stage.is_starting or not fork_server.is_outdated()


@dataclass(slots=True)
class Spawner:
    """How the processes are started. Each gets its own session, so Ctrl-C reaches only the launcher.

    Attributes:
        restarts: start processes again that die.
        argv: returns the command line of a process.
        fork_server: forks the processes until an upgrade; else each is started by its command line.
    """

    restarts: bool = True
    argv: Callable[[ClusterPlan, ProcessPlan], list[str]] = process_argv
    fork_server: ForkServer | None = None

    async def spawn(self, cluster: Launched, process: ProcessPlan) -> Running:
        """Raises OSError."""
        path = log_path(cluster.plan, process)
        path.parent.mkdir(exist_ok=True)  # not the cluster's directory: a new one would have no password
        if self.fork_server is not None and _may_fork(self.fork_server, cluster.stage):
            try:
                return await self.fork_server.start(process_words(cluster.plan, process), path)
            except ForkServerDied as error:
                cluster.reporter.note(f"{error}: new processes start without it")
                self.fork_server = None

        with path.open("ab") as log:
            return await trio.lowlevel.open_process(
                self.argv(cluster.plan, process),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )


class Child:
    """One process of the cluster, across its restarts. `keep` must run."""

    def __init__(self, cluster: Launched, process: ProcessPlan, spawner: Spawner) -> None:
        self.plan = process
        self.process: Running | None = None  # the latest run; None before it, or if it could not be spawned
        self.answered = trio.Event()  # set at the first answer on its port, and never cleared
        self.ports = KeptPorts()  # only a router uses them
        self.hints = trio.CancelScope()  # ends the repetition of a router's hints
        self.is_released = False
        self._cluster = cluster
        self._spawner = spawner
        self._backoff = Backoff()
        self._runs = 0
        self._is_up = False  # the latest run has answered
        self._woken = trio.Event()  # by `start` or by `release`
        self._waiting = trio.CancelScope()  # of the present wait in `keep`
        self._ended = trio.Event()  # the supervision has ended; the process may still run
        self._trouble = ""  # why the process could not be spawned

    def start(self) -> None:
        if not self._cluster.stage.is_ending:
            self._woken.set()

    async def release(self) -> Running | None:
        """Ends the supervision. Returns the process if it runs, also one that was started by hand."""
        self.is_released = True
        self._woken.set()
        self._waiting.cancel("released")
        await self._ended.wait()

        key = running_as(self._cluster.plan, self.plan, self._cluster.record)
        if key is None:
            return None
        return self.process if self.process is not None and self.process.pid == key.pid else Adopted(key)

    async def attend_router(self, nursery: trio.Nursery) -> None:
        """Starts the tasks that hold a router's ports, and repeat its hints."""
        cluster = self._cluster

        async def repeat() -> None:
            with self.hints:
                await repeat_hints(log_path(cluster.plan, self.plan), cluster.reporter)

        nursery.start_soon(repeat)
        if self._spawner.restarts:
            await nursery.start(self.ports.run, cluster.plan.directory, self.plan.name, cluster.reporter.note)

    async def keep(self) -> None:
        """Supervises the process until it is released, or has ended for good."""
        await self._woken.wait()
        while not self.is_released:
            began_ms = now_ms()
            await self._spawn()  # a release waits for it, because the stop must find the process
            if self.is_released:
                break

            with trio.CancelScope() as self._waiting:
                await self._watch()
                if self.is_released or (pause_ms := self._exited(now_ms() - began_ms)) is None:
                    break
                await trio.sleep(pause_ms / 1000)
        self._ended.set()

    async def abandon(self) -> None:
        """Stops the process outside the orderly stop, after a cancellation or a bug."""
        if self.process is None or self.process.returncode is not None:
            return

        self.process.terminate()
        with trio.move_on_after(EXIT_S):
            await self.process.wait()
            return
        if self._cluster.stage is Stage.CREATING:
            self.process.kill()
            await self.process.wait()

    async def _spawn(self) -> None:
        cluster = self._cluster
        plan = self.plan
        self._runs += 1
        self._is_up = False

        key = running_as(cluster.plan, plan, cluster.record)
        try:
            self.process = await self._spawner.spawn(cluster, plan) if key is None else Adopted(key)
        except OSError as error:
            self.process = None
            self._trouble = f"{error.strerror}: {error.filename or cluster.plan.directory}"
            return

        key = key or identify(self.process.pid)
        if key is not None:  # None: it has already exited, and `_watch` will report that
            started = Started(plan.name, plan.kind, plan.port, planned_role(plan), key)
            cluster.set_record(cluster.record.with_started(started))

    async def _watch(self) -> None:
        """Returns when the latest run has ended."""
        if self.process is None:
            return
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._greet, self.process)
            await self.process.wait()
            nursery.cancel_scope.cancel("it has ended")

    async def _greet(self, process: Running) -> None:
        """Waits until the process answers. Any reply counts, even LOADING."""
        address = self._cluster.plan.address_of(self.plan.port)
        while True:
            try:
                await call(address, "PING")
                break
            except NoAnswer:
                await trio.sleep(GREET_MS / 1000)

        self.answered.set()
        self._is_up = True
        if self._runs > 1:
            self._cluster.reporter.note(f"{self.plan.name} is back (pid {process.pid})")

    @property
    def has_failed(self) -> bool:
        """Whether the process could not be spawned, or has exited with an error of its own."""
        return self.process is None or (self.process.returncode or 0) > 0

    def _exited(self, life_ms: int) -> int | None:
        """Reports the end of a run. Returns the pause before the next one; None if there is none."""
        stage = self._cluster.stage
        if self.has_failed and not self._is_up:
            self.ports.release()  # clients would wait in vain

        if stage.is_starting:
            self._cluster.fail(self._account())
        if not stage.keeps_processes:
            return None
        if not self._spawner.restarts:
            self._cluster.reporter.note(f"{self._account()}: it is not restarted")
            return None

        was_stopped = self.process is not None and self.process.returncode == 0
        pause_ms = self._backoff.pause_ms(life_ms, hurries=was_stopped and self.plan.kind == "router")
        self._cluster.reporter.note(f"{self._account()}: restarting it in {pause_ms / 1000:g} s")
        return pause_ms

    def _account(self) -> str:
        if self.process is None:
            return f"{self.plan.name} cannot be started ({self._trouble})"
        status = self.process.returncode
        if status is None:
            return f"{self.plan.name} has exited"

        text = f"{self.plan.name} {describe_exit(status)}"
        if status > 0:
            path = log_path(self._cluster.plan, self.plan)
            text += f": {last_line(path) or 'it logged nothing'} (log: {path})"
        return text
