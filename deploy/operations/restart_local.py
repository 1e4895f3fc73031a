"""`grapevine restart`: a rolling restart of a cluster that `grapevine up` supervises.

One process at a time gets SIGTERM, and the launcher starts it again: replicas, then primaries, which hand
their shard over before they end, then routers. The next one follows when every replica is in sync.

New parameters that fail on the way are taken back, also at the processes that have them already. They may
also be the remedy for an unhealthy cluster. Then every process must answer before another is stopped, and a
primary needs a replica in sync or its files, but other troubles are borne until they end.
"""

from __future__ import annotations

import signal
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.connection import TIMEOUT_MS
from client.errors import Failed
from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, observe_all
from client.settings import own_parameters, reset_in_cluster, settings_at
from client.text import some
from client.topology import Address
from deploy.advice.parameter_checks import check_parameters, overridden
from deploy.drop_in.older_dump import keeps_older_dump
from deploy.drop_in.overrides import forget_overrides, mark_lasting
from deploy.launch.disk_space import check_disk
from deploy.launch.read import read_given_file, read_restart
from deploy.launch.resolve import resolve
from deploy.local.access.default_user import takes_password
from deploy.local.access.own_login import enter_own
from deploy.local.adoption import Adopted
from deploy.local.child import log_path
from deploy.local.followed_file import read_followed_file, with_rewrites_since, write_followed_file
from deploy.local.interrupts import until_interrupted
from deploy.local.orders import LauncherFacts, WantedNodes, launcher_facts, reshape
from deploy.local.own_members import refuse_neighbours
from deploy.local.ports import check_ports
from deploy.local.record import ClusterRecord, existing_record
from deploy.local.resizing import answering_port
from deploy.local.spawn import last_line
from deploy.local.stopping import Unsaved, find_unsaved, refuse_data_loss
from deploy.local.supervision import BACKOFF_MOST_MS
from deploy.local.user_edits import UserVotes
from deploy.operations.restart_memory import check_memory
from deploy.operations.rolling import (
    END_S,
    ORDER,
    Unhealthy,
    describe_changes,
    is_in_sync,
    is_led,
    wait_healthy,
    wait_out_leases,
)
from deploy.operations.scale_local import scaling_alone
from deploy.processes import ProcessKey, is_alive, send_signal
from deploy.spec.edits import belongs_in_file
from deploy.spec.listeners import FOR_CLIENTS, ports_of
from deploy.spec.member_login import NEEDS_LOGIN
from deploy.spec.options import UpOptions
from deploy.spec.settings import NO_SETTINGS, SharedSettings
from gossip.releases import release_conflict
from node.version import GRAPEVINE_VERSION, numbers_of

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter, Reporter
    from deploy.spec.facts import Facts
    from deploy.spec.plan import ClusterPlan, ProcessPlan
    from deploy.spec.spec import Spec

REFUSAL_S: Final = 2.0  # between two checks whether a process has failed to save
PATIENCE_S: Final = 5.0  # for troubles to pass by themselves, before they are borne
REVIVE_S: Final = 2.5 * BACKOFF_MOST_MS / 1000  # for the launcher to start a dead process again


def restart(
    directory: Path,
    file: Path | None,
    settings: Sequence[str],
    reporter: InteractiveReporter,
    *,
    force: bool,
    dry_run: bool,
) -> int:
    """Returns 0 when every process has restarted and the cluster is healthy.

    Args:
        file, settings: the parameters to change during the restart. All others stay.
        force: also restart a node whose data would be lost, or that lacks room.
    """
    with scaling_alone(directory):
        rolling = plan_restart(directory, reporter, file, SharedSettings(settings))
        trio.run(partial(rolling.check_cluster, force=force))
        if not reporter.accepts(trio.run(rolling.find_harm)):
            return 1
        if dry_run:
            trio.run(partial(rolling.describe, force=force))
            return 0
        return trio.run(until_interrupted, partial(rolling.run, force=force))


def plan_restart(
    directory: Path, reporter: Reporter, file: Path | None = None, typed: SharedSettings = NO_SETTINGS
) -> RollingRestart:
    """Reads and resolves, and logs in as the cluster's members. Raises Failed, ConfigError or OSError."""
    launcher = trio.run(launcher_facts, directory)
    record = existing_record(directory)
    _refuse_unfit(directory, record, launcher)
    known = record.plan(directory)

    options = UpOptions(
        directory, settings=typed, file=None if file is None else read_given_file(file, typed)
    )
    facts = read_restart(options, known)
    spec = resolve(facts)
    for text in spec.notes:
        reporter.note(text)

    enter_own(known)
    return RollingRestart(facts, spec, record, launcher, reporter)


def _refuse_unfit(directory: Path, record: ClusterRecord, launcher: LauncherFacts) -> None:
    """Raises Failed if the cluster's launcher would not restart the processes without a loss."""
    if not launcher.restarts:
        raise Failed("the cluster runs with --no-restart: a stopped process would not restart")
    if not record.has_members:
        raise Failed("memcached nodes have no replicas to take over: use grapevine down and grapevine up")
    if keeps_older_dump(directory):
        raise Failed(
            "a drop-in of an earlier version counts on its dump, which this version does not write. Stop"
            " it, and start it again (CHANGELOG.md has the steps)"
        )


class RollingRestart:
    """Restarts the processes of a cluster, to take it from `facts.known` to the spec."""

    def __init__(
        self, facts: Facts, spec: Spec, record: ClusterRecord, launcher: LauncherFacts, reporter: Reporter
    ) -> None:
        assert facts.known is not None
        assert spec.users is not None
        self.directory = spec.plan.directory
        self.record = record
        self._facts = facts
        self._spec = spec
        self._users = spec.users
        self._reporter = reporter
        self._launcher = launcher
        self._plan = self._in_use = facts.known  # the latter has the launcher's present settings
        self._processes = {self._plan.address_of(each.port): each for each in self._plan.processes()}
        self._names = {address: process.name for address, process in self._processes.items()}
        self._bears_troubles = False

        # Those of --set count even if the launcher has them: an interrupted run has left them there.
        wanted = spec.plan.settings
        keys = {*wanted.differences(self._plan.settings), *facts.options.settings.values}
        ended = {name: value for name, value in spec.plan.config.shown().items() if name in keys}
        self._changes = SharedSettings.of(ended).replaced(wanted.only(keys))  # a deleted line counts too

    async def check_cluster(self, *, force: bool) -> None:
        """Raises Failed for what the running cluster or its machine would not bear."""
        await self._refuse_far_releases()
        await refuse_neighbours(self._plan)
        await self._refuse_lockout()
        await self._refuse_taken_ports()
        await self._check_room(force=force)

    async def _refuse_lockout(self) -> None:
        """Members that log in as `default` can only go on to a password that it has already."""
        password = self._spec.plan.config.text("requirepass")
        if self._users.has_new_password and password and _shares_login(self._spec.plan):
            node = self._plan.address_of(await answering_port(self._plan))
            if not await takes_password(node, password):
                raise Failed(f"requirepass: {NEEDS_LOGIN}")

    async def _refuse_far_releases(self) -> None:
        """Raises Failed if the first new process would refuse to start beside the old ones."""
        for view in (await observe_all(self._names, TIMEOUT_MS)).values():
            if not isinstance(view, NodeView):
                continue
            if conflict := release_conflict(GRAPEVINE_VERSION, view.version, *view.address):
                raise Failed(f"nothing was restarted: {conflict}")

    async def _refuse_taken_ports(self) -> None:
        """Raises PortTaken if the new settings would make the routers share another program's port."""
        plan = self._spec.plan
        if not plan.own_ports:  # a lone router fails to bind it
            return

        held = ports_of(self._plan)
        routers = await observe_all(plan.address_of(each.port) for each in plan.router_processes())
        for view in routers.values():  # after an interruption, some still have earlier settings
            values = {} if isinstance(view, str) else await own_parameters(view)
            held.update(int(values.get(name, 0)) for name in (*FOR_CLIENTS, "http-port"))
        await check_ports(plan, [each.name for each in plan.nodes()], held)

    async def _check_room(self, *, force: bool) -> None:
        """Raises Failed if the new processes would lack room. With `force`, it only warns."""
        members = await observe_all(self._names, TIMEOUT_MS)
        views = [each for each in members.values() if isinstance(each, NodeView)]
        then = self._spec.plan.config

        nodes = {self._processes[each.address]: each for each in views if each.role != "router"}
        try:
            warnings = [
                await check_memory(views, self._launcher.forking, self.directory, then, force=force),
                await check_disk(self._plan, nodes, then, force=force),
            ]
        except Failed:  # it offers --force, which would accept this greater loss too
            await self.refuse_data_loss(views, {each.address: each for each in views}, self._spec.plan)
            raise

        for warning in filter(None, warnings):
            self._reporter.note(warning)

    async def find_harm(self) -> list[Finding]:
        """What the new settings would do to the data or the clients."""
        if not (values := self._changes.parameters):
            return []
        members = await observe_all(self._names)
        with suppress(Failed, StopIteration):
            decided = await settings_at(
                next(at for at, each in members.items() if isinstance(each, NodeView))
            )
            staying = decided.keys() - self._ended_settings(decided)
            values = {name: value for name, value in values.items() if name not in staying}
        return await check_parameters(members, values)

    def _ended_settings(self, decided: Collection[str]) -> list[str]:
        """Those of the cluster's settings that give way to a drop-in's edits."""
        keys = self._spec.displaced
        return [name for name in decided if name in keys and belongs_in_file(name, keys)]

    async def describe(self, *, force: bool) -> None:
        """Says what `run` would do. Raises Failed where that would refuse at once."""
        views = {
            at: view for at, view in (await observe_all(self._names)).items() if isinstance(view, NodeView)
        }
        try:
            views = await wait_healthy(self._names, limit_s=PATIENCE_S)
        except Unhealthy as error:
            if not self._changes:
                raise
            self._reporter.note(f"the cluster is not healthy, which the change may fix: {error.troubles}")
        await self.refuse_data_loss(() if force else views.values(), views, self._spec.plan)
        names = [self._names[each.address] for each in sorted(views.values(), key=_order)]
        changed = ", ".join(self._changes.parameters) or "no parameter"
        self._reporter.note(f"would restart {', '.join(names)}, and change {changed}")

    async def run(self, stop: trio.Event, *, force: bool) -> int:
        """Restarts all processes with the new settings, unless `stop` is set. Returns the exit status."""
        votes = UserVotes(self.directory, self._users)
        touched: list[Address] = []  # may have started with the new settings
        try:
            views = await (self._prepare(touched) if self._changes else self.wait_healthy())
            await self.refuse_data_loss(() if force else views.values(), views, self._spec.plan)
            if not _shares_login(self._plan):
                await votes.hold(min(views))
            await self._use(self._spec.plan)
            if left := await self._roll(set(views), views, touched, stop, force=force):
                self._reporter.note(f"interrupted: {left} processes have not restarted")
                return 130
            views = await self.wait_healthy()
        except Failed as error:
            if self._in_use.settings == self._plan.settings:
                raise
            self._reporter.note(f"{error}. Going back to the old parameters")
            raise Failed(f"{error}. {await self._go_back(touched, stop, force=force)}") from None
        if others := {view.version for view in views.values()} - {GRAPEVINE_VERSION}:
            oldest = min(others, key=numbers_of)
            self._reporter.note(f"the launcher still starts version {oldest}, not {GRAPEVINE_VERSION}")

        # The edits of users take effect last, everywhere at once.
        await votes.apply(list(views), self._reporter.note, replaces=not _shares_login(self._spec.plan))
        votes.finish()
        self._record_file()
        if names := self._ended_settings(await settings_at(min(views))):
            await reset_in_cluster(views, names)

        for text in await overridden(min(views), self._changes):
            self._reporter.note(f"warning: {text}")
        self._reporter.note(f"all {len(views)} processes have restarted, and the cluster is healthy")
        return 0

    def _record_file(self) -> None:
        """Raises Failed or OSError."""
        plan, wanted, found = self._spec.plan, self._spec.file, self._facts.file.last
        if plan.hides_cluster != self._plan.hides_cluster:  # its next start finds out what file it has
            write_followed_file(plan, None)
            forget_overrides(self.directory)
        elif wanted is not None:
            now = read_followed_file(plan)
            mark_lasting(self.directory, self._spec.displaced)
            write_followed_file(plan, with_rewrites_since(wanted, found, now) if found and now else wanted)

    async def _prepare(self, touched: list[Address]) -> dict[Address, NodeView]:
        """The views of all members. Processes that do not start get the new settings first."""
        try:
            return await wait_healthy(self._names, limit_s=PATIENCE_S)
        except Unhealthy as error:
            self._reporter.note(f"the cluster is not healthy, which the change may fix: {error.troubles}")
        self._bears_troubles = True
        touched += (at for at, view in (await observe_all(self._names)).items() if isinstance(view, str))
        if touched:
            await self._use(self._spec.plan)
            await wait_healthy(self._names, limit_s=REVIVE_S, only_answers=True)
        return await self._settle()

    async def _roll(
        self,
        waiting: set[Address],
        views: Mapping[Address, NodeView],
        touched: list[Address],
        stop: trio.Event,
        *,
        force: bool,
    ) -> int:
        """Restarts these processes, and adds each to `touched`. Returns how many `stop` has spared."""
        while (waiting := waiting & views.keys()) and not stop.is_set():
            view = min((views[at] for at in waiting), key=_order)
            before = await own_parameters(view)
            await self.refuse_data_loss(() if force else [view], views)  # its replicas may have changed
            touched.append(view.address)
            views = await self.restart_one(view)
            waiting.remove(view.address)
            changes = describe_changes(before, await own_parameters(views.get(view.address, view)))
            self._reporter.note(f"{self._names[view.address]} restarted{changes}")
        return len(waiting)

    async def _go_back(self, touched: Sequence[Address], stop: trio.Event, *, force: bool) -> str:
        """Gives these processes the old settings again. Returns a sentence on how far that has worked."""
        await self._use(self._plan)
        self._bears_troubles = True
        silent = {at for at, view in (await observe_all(touched)).items() if isinstance(view, str)}
        for address in silent.intersection(touched[-1:]):  # it may run, and be out of reach
            if (key := self._key_of(self._processes[address])) is not None:
                send_signal(key, signal.SIGTERM)
        waiting, restarted = set(touched) - silent, list[Address]()
        try:
            await wait_healthy(self._names, limit_s=REVIVE_S, only_answers=True)
            await self._roll(set(waiting), await self._settle(), restarted, stop, force=force)
        except Failed as error:
            self._reporter.note(str(error))
            del restarted[-1:]
        if names := [self._names[at] for at in sorted(waiting.difference(restarted))]:
            return f"The old parameters stay, but {some(names)} will have them only after grapevine restart"
        return "It restarts with the old parameters, which stay"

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
        await self._settle((process, key))
        await wait_out_leases(view.address)
        return await self._settle()

    async def _settle(self, ended: tuple[ProcessPlan, ProcessKey] | None = None) -> dict[Address, NodeView]:
        """As `wait_healthy`. While troubles are borne, it is enough that all processes answer.

        Args:
            ended: a process that is restarting, and the key of its previous run. Failed if it does not start.
        """
        if not self._bears_troubles:
            return await wait_healthy(self._names, partial(self._check_started, ended))
        await wait_healthy(self._names, partial(self._check_started, ended), only_answers=True)
        with suppress(Unhealthy):
            return await wait_healthy(self._names, limit_s=PATIENCE_S)
        return await wait_healthy(self._names, only_answers=True)

    async def wait_healthy(self) -> dict[Address, NodeView]:
        """The views of all members, once each replica could take over. Raises Unhealthy."""
        return await wait_healthy(self._names)

    def _key_of(self, process: ProcessPlan) -> ProcessKey | None:
        started = existing_record(self.directory).started
        return next((each.key for each in started if each.name == process.name), None)

    def _check_started(self, ended: tuple[ProcessPlan, ProcessKey] | None) -> None:
        if ended is None:
            return
        process, before = ended
        key = self._key_of(process)
        if key is not None and key != before and not is_alive(key):
            raise Failed(f"{process.name} does not start: {last_line(log_path(self._plan, process))}")

    async def refuse_data_loss(
        self,
        restarting: Iterable[NodeView],
        views: Mapping[Address, NodeView],
        plan: ClusterPlan | None = None,
    ) -> None:
        """Raises Failed if one of these nodes would lose data.

        Args:
            plan: that of the next processes; None for the launcher's.
        """
        then = (plan or self._in_use).config.shown()
        able = [
            each
            for each in views.values()
            if not self._bears_troubles
            or (each.role == "replica" and each.link_up and await is_in_sync(each))
        ]
        for view in restarting:
            await refuse_data_loss(view, able, self._processes[view.address].name, then)
            if self._bears_troubles and view.role == "replica" and view.keys and not is_led(view, views):
                raise Failed(
                    f"{self._names[view.address]} may have its shard's only copy: accept that with --force"
                )

    async def _use(self, plan: ClusterPlan) -> None:
        """Makes the launcher start processes with this plan's settings."""
        if plan.settings != self._in_use.settings:
            self._in_use = plan  # first, because an order that times out may still take effect
            wanted = WantedNodes(plan.shards, plan.replicas, tuple(plan.node_ports), plan.settings)
            await reshape(self.directory, wanted)


def _shares_login(plan: ClusterPlan) -> bool:
    return plan.config.text("masteruser") in ("", "default")


def _order(view: NodeView) -> tuple[int, int]:
    return ORDER.index(view.role), view.pid
