"""`grapevine restart`: a rolling restart of a cluster that `grapevine up` supervises.

One process at a time gets SIGTERM, and the launcher starts it again: replicas, then primaries, which hand
their shard over before they end, then routers. The next one follows when every replica is in sync.
"""

from __future__ import annotations

import signal
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.node_view import NodeView
from client.settings import settings_at
from client.topology import Address
from deploy.access import enter_own
from deploy.commands.scale import scaling_alone
from deploy.local.adoption import Adopted
from deploy.local.interrupts import until_interrupted
from deploy.local.launcher import RESIZE, log_path
from deploy.local.password import shared_config
from deploy.local.plan import MEMCACHED, OWN_TO_EACH, PlanError, ProcessPlan, last_settings
from deploy.local.processes import ProcessKey, command_line, is_alive, send_signal
from deploy.local.proxy_port import refuse_other_layout
from deploy.local.record import (
    ClusterRecord,
    RecordError,
    WantedNodes,
    existing_record,
    write_wanted,
)
from deploy.local.shared_settings import for_existing_cluster, settings_of, with_changes
from deploy.local.spawn import last_line
from deploy.rolling import (
    END_S,
    ORDER,
    POLL_S,
    describe_changes,
    parameters,
    wait_healthy,
    wait_out_leases,
)
from deploy.stopping import Unsaved, find_unsaved, refuse_data_loss
from node.config.config import Config, ConfigError
from node.config.redis_conf import BY_ANY_NAME
from node.version import GRAPEVINE_VERSION

if TYPE_CHECKING:
    from deploy.local.report import Reporter

REFUSAL_S: Final = 2.0  # between two checks whether a process has failed to save
LAUNCHER_S: Final = 10.0


def restart(
    directory: Path, file: Path | None, settings: Sequence[str], reporter: Reporter, *, force: bool
) -> int:
    """Returns 0 when every process has restarted and the cluster is healthy.

    Args:
        file, settings: the parameters to change during the restart. All others stay.
        force: also restart a node whose data would be lost.
    """
    try:
        rolling = RollingRestart(directory, reporter)
        with scaling_alone(directory):
            wanted = _merged(rolling.record.settings, file, settings, reporter)
            return trio.run(until_interrupted, partial(rolling.run, wanted, force=force))
    except (Failed, RecordError, ConfigError, OSError) as error:
        reporter.failed(str(error))
        return 1


def _merged(
    before: Sequence[str], file: Path | None, settings: Sequence[str], reporter: Reporter
) -> tuple[str, ...]:
    """The cluster's settings with these changes. Raises ConfigError."""
    changes = (*(settings_of(Config.load(file, settings)) if file else ()), *settings)
    for setting in changes:
        if setting.partition("=")[0].strip().lower() in OWN_TO_EACH:
            raise ConfigError(f"{setting}: each process has its own, so it cannot be set for all")
    try:
        refuse_other_layout(before, changes)
    except PlanError as error:
        raise ConfigError(str(error)) from None
    changes, left_out = for_existing_cluster(changes, before)
    if left_out:
        reporter.note(left_out)
    return with_changes(before, changes)


class RollingRestart:
    """Restarts the processes of the cluster in a directory.

    Raises:
        Failed, RecordError, ConfigError: the cluster has no launcher that would restart the processes.
    """

    def __init__(self, directory: Path, reporter: Reporter) -> None:
        self._directory = directory
        self._reporter = reporter
        record = self.record
        if record.launcher is None or not is_alive(record.launcher):
            raise Failed(
                f"no launcher supervises the cluster in {directory}: start it with grapevine up --dir"
                f" {directory}"
            )
        if any(word.startswith("--no-re") for word in command_line(record.launcher.pid)):
            raise Failed("the cluster runs with --no-restart: a stopped process would not restart")
        if record.engine == MEMCACHED:
            raise Failed("memcached nodes have no replicas to take over: use grapevine down and grapevine up")
        enter_own(directory, record.settings)
        self._launcher = record.launcher
        self._plan = record.plan(directory)
        self._processes = {self._plan.address_of(each.port): each for each in self._plan.processes()}

    @property
    def record(self) -> ClusterRecord:
        """The launcher's latest record of the cluster."""
        return existing_record(self._directory)

    async def run(self, settings: tuple[str, ...], stop: trio.Event, *, force: bool) -> int:
        """Restarts all processes with these settings, unless `stop` is set. Returns the exit status."""
        views = await self.wait_healthy()
        await self.refuse_data_loss(() if force else views.values(), views, settings)
        old_settings = self.record.settings
        await self._use(settings)
        waiting = set(views)
        while waiting:
            if stop.is_set():
                self._reporter.note(f"interrupted: {len(waiting)} processes have not restarted")
                return 130
            view = min((views[at] for at in waiting), key=lambda each: (ORDER.index(each.role), each.pid))
            process = self._processes[view.address]
            before = await parameters(view.address)
            await self.refuse_data_loss(() if force else [view], views)  # its replicas may have changed
            try:
                views = await self.restart_one(view)
            except Failed as error:
                if settings == old_settings or len(waiting) < len(self._processes):
                    raise
                await self._use(old_settings)
                if (key := self._key_of(process)) is not None:
                    send_signal(key, signal.SIGTERM)
                raise Failed(f"{error}. It restarts with the old parameters, which stay") from None
            waiting.remove(view.address)
            self._reporter.note(
                f"{process.name} restarted{describe_changes(before, await parameters(view.address))}"
            )
        if others := {view.version for view in views.values()} - {GRAPEVINE_VERSION}:
            self._reporter.note(f"the launcher still starts version {min(others)}, not {GRAPEVINE_VERSION}")
        if given := last_settings([each for each in settings if each not in old_settings]):
            names = {BY_ANY_NAME[name].name for name in given if name in BY_ANY_NAME}
            for name in sorted(names & (await settings_at(min(views))).keys()):
                self._reporter.note(
                    f"warning: the cluster's setting of {name} overrides the new value, until you run"
                    f" grapevine config reset {name}"
                )
        self._reporter.note(f"all {len(views)} processes have restarted, and the cluster is healthy")
        return 0

    async def restart_one(self, view: NodeView) -> dict[Address, NodeView]:
        """Stops a process and waits for its restart. Returns the result of `wait_healthy`."""
        process = self._processes[view.address]
        self._reporter.progress(f"restarting {process.name}")
        key = self._key_of(process)
        if key is None or key.pid != view.pid or not send_signal(key, signal.SIGTERM):
            raise Failed(f"{process.name} is not supervised by the launcher: restart it by hand")
        with trio.move_on_after(END_S):
            while is_alive(key):
                with trio.move_on_after(REFUSAL_S):
                    await Adopted(key).wait()
                if is_alive(key) and await find_unsaved(view.address) is Unsaved.REFUSED:
                    break
        if is_alive(key):
            raise Failed(f"{process.name} does not exit, or cannot save: see {log_path(self._plan, process)}")
        await self.wait_healthy((process, key))
        await wait_out_leases(view.address)
        return await self.wait_healthy()

    async def wait_healthy(
        self, ended: tuple[ProcessPlan, ProcessKey] | None = None
    ) -> dict[Address, NodeView]:
        """Waits until all members answer and each replica could take over. Returns their views.

        Args:
            ended: a process that is restarting, and the key of its previous run.
        Raises:
            Failed: the cluster is not healthy within HEALTHY_S, or that process does not start.
        """
        names = {address: process.name for address, process in self._processes.items()}
        return await wait_healthy(names, lambda: None if ended is None else self._check_started(*ended))

    def _key_of(self, process: ProcessPlan) -> ProcessKey | None:
        return next((each.key for each in self.record.started if each.name == process.name), None)

    def _check_started(self, process: ProcessPlan, before: ProcessKey) -> None:
        key = self._key_of(process)
        if key is not None and key != before and not is_alive(key):
            raise Failed(f"{process.name} does not start: {last_line(log_path(self._plan, process))}")

    async def refuse_data_loss(
        self,
        restarting: Iterable[NodeView],
        views: Mapping[Address, NodeView],
        settings: Sequence[str] | None = None,
    ) -> None:
        """Raises Failed if one of these nodes would lose data, and ConfigError for a bad setting.

        Args:
            settings: those of the next processes; None for the launcher's.
        """
        settings = self.record.settings if settings is None else settings
        then = shared_config(self._directory, settings).shown()
        for view in restarting:
            await refuse_data_loss(view, views.values(), self._processes[view.address].name, then)

    async def _use(self, settings: tuple[str, ...]) -> None:
        """Makes the launcher start processes with these settings."""
        plan = self._plan
        if settings == self.record.settings:
            return
        write_wanted(
            self._directory, WantedNodes(plan.shards, plan.replicas, tuple(plan.node_ports), settings)
        )
        send_signal(self._launcher, RESIZE)
        deadline_s = trio.current_time() + LAUNCHER_S
        while self.record.settings != settings:
            if trio.current_time() > deadline_s:
                raise Failed(
                    "the launcher does not accept new parameters; if it runs an older version, replace it:"
                    f" kill -9 {self._launcher.pid}, then grapevine up --detach --dir {self._directory}"
                )
            await trio.sleep(POLL_S / 4)
