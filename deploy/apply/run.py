"""One run of `grapevine apply`: look, plan, ask, take the steps, and look again."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator, Set
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.login import Login
from client.slot_moves import Interrupted
from client.tls import trusting
from client.topology import Address
from deploy.apply.access import Access, access_in
from deploy.apply.cluster_file import WHEELS, ClusterFile
from deploy.apply.conversion import drop_options
from deploy.apply.earlier_users import keep_earlier_users
from deploy.apply.facts import GOSSIP_KEY, Fleet, Goal
from deploy.apply.host_files import host_folders, write_hosts, write_targets
from deploy.apply.hosts import Hosts
from deploy.apply.installations import prune
from deploy.apply.look import look
from deploy.apply.planner import Plan, make_plan
from deploy.apply.rotation import Rotation, unfinished_rotations
from deploy.apply.runner import Runner
from deploy.apply.steps import Clear, Provision, Reload, Step
from deploy.following.side import Side
from deploy.local.access.password import password_file, read_password
from deploy.local.access.tls_files import ca_file
from deploy.local.interrupts import until_interrupted
from deploy.machines.member_config import hints_for_clients
from deploy.spec.plan import PlanError

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

DRIFT: Final = 3  # the exit status of a dry run that finds steps


@dataclass(frozen=True, slots=True)
class ApplyOptions:
    """`source_password`: from the environment, or ''."""

    dry_run: bool = False
    switch: bool = False
    renew: bool = False
    source_password: str = ""
    reset: bool = False
    rotation: Rotation = field(default_factory=Rotation)


class Apply:
    """The methods raise Failed or OSError. `proposed`: the first plan, once it has been shown."""

    def __init__(
        self, file: ClusterFile, hosts: Hosts, options: ApplyOptions, reporter: InteractiveReporter
    ) -> None:
        self.proposed = Plan()
        self._file = file
        self._hosts = hosts
        self._options = options
        self._reporter = reporter
        self._goal = Goal(
            file.members,
            file.shape,
            file.source_host,
            options.switch,
            options.reset,
            options.rotation.secret,
        )

    def run(self) -> int:
        """Returns 0 when the hosts match the file."""
        fleet, plan = self._propose()
        self.proposed = plan
        if self._options.dry_run:
            return DRIFT if plan.steps else 0
        if not self._is_agreed(fleet, plan):
            return 1

        self._reporter.begin_changes()
        drop_options(self._file.directory)
        keep_earlier_users(self._file.directory, fleet.earlier_users)
        self._begin_rotation(self._file.directory)
        for note in self._write(self._file.directory):
            if not note.startswith("warning"):
                self._reporter.note(note)

        is_new = fleet.cluster is None
        has_steps = bool(plan.steps)
        status, plan = self._converge(fleet, plan)
        while not status and self._options.rotation.advance(self._file.directory):
            write_hosts(self._file, self._file.directory)
            fleet, plan = self._look_again(set())
            is_announced = not fleet.harms and all(
                isinstance(each, Provision | Reload) for each in plan.steps
            )
            if not is_announced and not self._is_agreed(fleet, plan):
                return 1
            status, plan = self._converge(fleet, plan)
        if status:
            return status

        self._hosts.publish()
        if has_steps:
            trio.run(prune, self._file, self._hosts.sessions, self._reporter)
        self._conclude(plan, is_new=is_new)
        return 0

    def _converge(self, fleet: Fleet, plan: Plan) -> tuple[int, Plan]:
        """Takes steps until none is left. Returns the exit status, and the last plan."""
        taken: set[Step] = set()
        while plan.steps:
            if status := self._carry_out(fleet, plan):
                return status, plan
            taken.update(plan.steps)
            fleet, plan = self._look_again(taken)
            if not self._is_agreed(fleet, plan):
                return 1, plan
        return 0, plan

    def _begin_rotation(self, directory: Path) -> None:
        last = access_in(directory)
        self._options.rotation.begin(directory, last.config if last else None)

    def _is_agreed(self, fleet: Fleet, plan: Plan) -> bool:
        clears = any(isinstance(each, Clear) for each in plan.steps)
        evicts = any(each.destroys for each in fleet.harms)
        return not plan.steps or self._reporter.goes_on(destroys=clears or evicts)

    def _look_again(self, taken: Set[Step]) -> tuple[Fleet, Plan]:
        """Shows the steps that have turned up. Raises Failed if one that was taken has had no effect."""
        self._reporter.progress("looking at the hosts again")
        fleet, _ = trio.run(self._look, self._file.directory)
        self._reporter.quiet()

        plan = make_plan(self._goal, fleet)
        if rest := [*plan.refusals, *(f"still to do: {each}" for each in plan.steps if each in taken)]:
            raise Failed("\n".join([*rest, "the hosts do not match the file yet: see grapevine status"]))
        keep_earlier_users(self._file.directory, fleet.earlier_users)
        for each in fleet.harms if plan.steps else ():
            self._reporter.warn(str(each))
        self._show(plan)
        return fleet, plan

    def _show(self, plan: Plan) -> None:
        for number, step in enumerate(plan.steps, start=1):
            self._reporter.note(f"{number}. {step}")

    def _propose(self) -> tuple[Fleet, Plan]:
        """Shows the plan. It comes from a copy of the directory, so that a refusal changes nothing."""
        directory, reporter = self._file.directory, self._reporter
        reporter.progress("looking at the hosts")
        with tempfile.TemporaryDirectory() as scratch:
            draft = Path(scratch, directory.name)
            if directory.exists():
                shutil.copytree(directory, draft, ignore=shutil.ignore_patterns(WHEELS))
            try:
                self._begin_rotation(draft)
                warnings = [each for each in self._write(draft) if each.startswith("warning")]
                fleet, notes = trio.run(self._look, draft)
            except (PlanError, OSError) as error:
                raise Failed(str(error).replace(str(draft), str(directory))) from None
        reporter.quiet()

        plan = make_plan(self._goal, fleet)
        if plan.refusals:
            raise Failed("\n".join([*plan.refusals, "nothing was changed"]))
        for each in (*notes, *warnings):
            reporter.note(each.replace(str(draft), str(directory)))
        for each in (*plan.warnings, *map(str, fleet.harms)):
            reporter.warn(each)
        self._show(plan)
        if self._options.rotation.secret == GOSSIP_KEY:
            reporter.note("then the further stages follow: use the new gossip key, and drop the old one")
        elif not plan.steps:
            reporter.note(f"nothing to do: the hosts match {self._file.path}")
        return fleet, plan

    def _write(self, directory: Path) -> list[str]:
        """A new cluster takes its source's password, which the applications have."""
        source = self._file.source
        is_default = source is not None and source.user in ("", "default")
        password = (source.password or self._options.source_password) if source and is_default else ""
        return write_hosts(self._file, directory, password, renew=self._options.renew)

    async def _look(self, directory: Path) -> tuple[Fleet, list[str]]:
        earlier = access_in(self._file.directory)
        before = earlier.config if earlier else None
        access = _existing_access(directory)
        with access.side().entered():
            source = await self._source(directory, access)
            return await look(self._file, host_folders(directory), source, before, access.config)

    async def _source(self, directory: Path, access: Access) -> Side | None:
        """It gets a machine's certificate if it asks for one, as it does from the nodes."""
        url, ca = self._file.source, self._file.source_ca_file
        if url is None:
            return None

        password = url.password or self._options.source_password
        try:
            tls = (
                trusting(ca, cert_file=access.cert_file, key_file=access.key_file) if url.tls or ca else None
            )
        except ValueError as error:
            raise PlanError(f"source-cacert: {error}") from None
        side = Side((Address(url.host, url.port),), Login(url.user, password), tls, ca)

        (view,) = (await side.observe(side.seeds)).values()
        if isinstance(view, str) and "NOAUTH" in view:  # the cluster may have got its password from there
            return replace(side, login=Login(url.user, read_password(directory)))
        return side

    def _carry_out(self, fleet: Fleet, plan: Plan) -> int:
        try:
            status = trio.run(until_interrupted, partial(self._take_steps, fleet, plan))
        except Interrupted:
            status = 130
        if status == 130:
            self._reporter.note("interrupted: run the same command to go on")
        return status

    async def _take_steps(self, fleet: Fleet, plan: Plan, stop: trio.Event) -> int:
        file, reporter = self._file, self._reporter
        access = _existing_access(file.directory)
        routers = (each for each in file.members if each.host in file.layout.zones and each.index == 0)
        cluster = replace(access.side(), seeds=tuple(each.address for each in routers))
        source = await self._source(file.directory, access)
        runner = Runner(file, cluster, source, fleet.cluster, fleet.harms, reporter, stop)

        with cluster.entered():
            for number, step in enumerate(plan.steps, start=1):
                if stop.is_set():
                    return 130
                await trio.to_thread.run_sync(self._hosts.publish)  # the last step may have changed a file
                reporter.quiet()
                reporter.note(f"step {number} of {len(plan.steps)}: {step}")
                if status := await runner.take(step):
                    return status
        return 0

    def _conclude(self, plan: Plan, *, is_new: bool) -> None:
        file, note = self._file, self._reporter.note
        if targets := write_targets(file, plan.waiting):
            note(f"metrics  {targets} lists all members, for file_sd_configs of Prometheus")
        if is_new:
            for line in _hints_for_clients(file):
                note(line)
        for line in unfinished_rotations(file.directory):
            note(line)
        if plan.awaits_switch:
            note(f"the cluster follows its source. To move the writes: grapevine apply {file.path} --switch")


def _existing_access(directory: Path) -> Access:
    access = access_in(directory)
    assert access is not None
    return access


def _hints_for_clients(file: ClusterFile) -> Iterator[str]:
    layout = file.layout
    yield f"secrets  clients need {password_file(file.directory)} and {ca_file(file.directory)}"
    yield from hints_for_clients(file.shared, layout.router_port)
    if plain := [host for host in layout.app_hosts if host not in file.app_files]:
        yield f"apps     use 127.0.0.1:{layout.app_port} without TLS on {', '.join(plain)}"
