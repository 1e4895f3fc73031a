"""Executes the reconciler's steps, and observes groups.

This module sends commands to running nodes. The platform (platform.py) starts and stops them.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final

import trio

from client.call import Refused, call_ok, promote
from client.errors import Failed
from client.inspection.cluster_view import Row, build_rows
from client.inspection.discovery import first_answering
from client.inspection.health import UNFIT, UNWRITABLE, judge, summarize
from client.inspection.member_health import ProblemKind
from client.inspection.node_view import NodeView, Views, observe_all
from client.login import log_in_task_as
from client.settings import set_at_process
from client.tls import present_tls, speak_tls_in_task, trusting
from client.topology import Address
from deploy.backups.backup import save
from deploy.backups.backup_files import files_with
from deploy.local.access.tls_files import ca_file
from deploy.spec.plan import MEMCACHED, ClusterPlan
from manage.encryption import offered
from manage.follow_executor import perform_follow_step
from manage.group_secrets import make_secret, remove_secret
from manage.groups import TOKEN_PARAMETER, login_of
from manage.observed_group import ObservedGroup, ObservedNode
from manage.platform import Platform
from manage.settings import ManagerSettings
from manage.state import AppliedConfig
from manage.steps import (
    ApplyConfig,
    Encrypt,
    End,
    Erase,
    Promote,
    Relaunch,
    Save,
    Saved,
    Scale,
    Start,
    Step,
    StepOutcome,
    Stop,
)
from node.backups.manifest import BYTES_MAX, MANIFEST, Manifest, parse_manifest

log = logging.getLogger("grapevine.manage")

APPLY_S: Final = 10.0  # for one process to take its parameters


class StepExecutor:
    """Performs the reconciler's I/O on a `platform`."""

    def __init__(self, settings: ManagerSettings, platform: Platform) -> None:
        self._settings = settings
        self._trusting: ssl.SSLContext | None = None
        self.platform = platform

    # --- looking -------------------------------------------------------------------------------------

    async def observe(self, plan: ClusterPlan) -> ObservedGroup:
        """Returns the current state of a group."""
        self.use_access_of(plan)
        found = await self.platform.find(plan)
        if not found.processes:
            return ObservedGroup(found.there, found.launched, found.running, troubles=found.troubles)
        known = {str(each.address): each for each in found.processes}
        views = await observe_all([each.address for each in found.processes])
        plainly = await self._ask_plainly(plan, [at for at, view in views.items() if isinstance(view, str)])
        views = {**views, **plainly}
        rows = build_rows(views)
        seen = {str(at): view for at, view in views.items() if isinstance(view, NodeView)}
        plain = {str(at) for at in plainly}
        secure = present_tls() is not None
        nodes = {
            known[row.address].host: ObservedNode(
                known[row.address].number or row.pid, row.role, row.shard - 1, row.slots,
                seen[row.address].version, secure and row.address not in plain, known[row.address].zone,
                seen[row.address].number("evicted_keys") > 0 or seen[row.address].fullness > 1,
                int(seen[row.address].fullness * seen[row.address].number("maxmemory")),
            )
            for row in rows
            if row.role != "unknown"
        }  # fmt: skip
        routers = {host: nodes.pop(host) for host in list(nodes) if nodes[host].role == "router"}
        troubles = (*found.troubles, *_troubles(plan, views))
        unfit = tuple(each.text for each in judge(views, UNFIT))
        return ObservedGroup(found.there, found.launched, True, nodes, troubles, routers, unfit=unfit)

    async def _ask_plainly(self, plan: ClusterPlan, silent: Sequence[Address]) -> dict[Address, NodeView]:
        """Retries unreachable nodes without TLS, while their group switches to TLS."""
        if not silent or not offered(plan.directory).exists() or present_tls() is None:
            return {}
        speak_tls_in_task(None)
        found = await observe_all(silent)
        self.use_access_of(plan)
        return {at: view for at, view in found.items() if isinstance(view, NodeView)}

    def use_access_of(self, plan: ClusterPlan) -> None:
        """Sets this task's login and TLS context to the group's."""
        log_in_task_as(login_of(plan, self._settings))
        if not ca_file(plan.directory).exists():
            speak_tls_in_task(None)
            return
        if self._trusting is None:
            self._trusting = trusting(str(self._settings.ca_file()))
        speak_tls_in_task(self._trusting)

    # --- doing ---------------------------------------------------------------------------------------

    async def perform(self, step: Step) -> StepOutcome:
        """Executes a step. Errors are returned in the outcome."""
        platform = self.platform
        try:
            if isinstance(step, Start) and step.is_first:
                make_secret(self._settings.directory, step.plan.directory.name)
            if not isinstance(step, End | Promote):
                self.use_access_of(step.plan)
            match step:
                case Start():
                    return await platform.start(step, partial(self.observe, step.plan))
                case ApplyConfig():
                    return await self._apply_config(step)
                case End():
                    await platform.end(step.restart)
                case Relaunch():
                    await platform.relaunch(step.plan)
                case Encrypt():
                    await platform.encrypt(step, partial(self.observe, step.plan))
                case Promote():
                    await promote(platform.reach(step.address))
                case Save():
                    return await self._save(step)
                case Scale():
                    return await platform.scale(step)
                case Stop():
                    return await platform.stop(step.plan, discards=step.discards)
                case Erase():
                    await platform.erase(step.plan)
                    remove_secret(self._settings.directory, step.plan.directory.name)
                case _:
                    return await perform_follow_step(step, self._settings, LogReporter())
        except (Failed, OSError) as error:
            return StepOutcome(self._why(error), final=isinstance(step, Save) and isinstance(error, Failed))
        return StepOutcome()

    def _why(self, error: Failed | OSError) -> str:
        if isinstance(error, Failed):
            return str(error)
        return f"{error.filename or self._settings.directory}: {error.strerror}"

    async def _apply_config(self, step: ApplyConfig) -> StepOutcome:
        """One failed item blocks no other. Users come first, because the platform may take long."""
        plan, platform, failures = step.plan, self.platform, dict[str, str]()

        async def attempt(item: str, act: Callable[..., Awaitable[object]], *arguments: object) -> None:
            try:
                await act(*arguments)
            except (Failed, OSError) as error:
                failures[item] = self._why(error)

        found = await platform.find(plan)
        if step.users:
            # The members of a cluster decide on users together. Memcached nodes do not know each other.
            everybody = [each.address for each in found.processes]
            for address in everybody if plan.engine == MEMCACHED else [await self._any_node(plan)]:
                for name, rules in step.users.items():
                    words = ("DELUSER", name) if rules is None else ("SETUSER", name, "reset", *rules.split())
                    await attempt(f"user {name}", call_ok, address, "ACL", *words)
        await attempt("file", platform.configure, plan, step.config)
        parameters, found = dict(step.parameters), await platform.find(plan)
        if "file" in failures and parameters.pop("maxmemory", "") != "":  # a pod may lack the memory for it
            failures["parameter maxmemory"] = failures["file"]
        if step.config.token_users:
            parameters[TOKEN_PARAMETER] = platform.token_file(plan)
        async with trio.open_nursery() as nursery:
            for process in found.processes if parameters else ():  # clients use the router, too
                nursery.start_soon(_set_parameters, process.address, parameters, step.config, failures)
        if found.troubles or not found.processes:  # one that is starting may have read the old file
            why = "; ".join(("cannot find all processes", *found.troubles))
            failures = {f"parameter {name}": why for name in parameters} | failures
        if why := failures.get(f"parameter {TOKEN_PARAMETER}", ""):
            failures.setdefault("file", why)
        reasons = {why: item for item, why in reversed(failures.items())}
        error = "; ".join(f"{item}: {why}" for why, item in reversed(reasons.items()))
        return StepOutcome(
            error, applied=tuple(each for each in step.items if error and each not in failures)
        )

    async def _any_node(self, plan: ClusterPlan) -> Address:
        return await first_answering([self.platform.reach(plan.address_of(port)) for port in plan.node_ports])

    async def _save(self, step: Save) -> StepOutcome:
        directory = self._settings.snapshot_directory(step.folder)
        keys = str(self._settings.encryption_keys()) if step.encrypts else ""
        if (directory / MANIFEST).exists():  # a previous manager finished it
            manifest = parse_manifest(files_with(keys).content(directory / MANIFEST, BYTES_MAX))
        else:
            directory.parent.mkdir(parents=True, exist_ok=True)
            manifest = await save(await self._any_node(step.plan), directory, LogReporter(), keys)
        return StepOutcome(saved=_saved(manifest))


async def _set_parameters(
    address: Address, parameters: Mapping[str, str], config: AppliedConfig, failures: dict[str, str]
) -> None:
    """All at once, because some need each other, or else one by one. Adds to `failures`, by item.

    They are not settings of the cluster, which would override the files that we write later.
    """
    left = dict.fromkeys(parameters, f"{address} does not answer")
    with trio.move_on_after(APPLY_S):
        try:
            await set_at_process(address, parameters.items())
            return
        except Refused:
            for name, value in parameters.items():
                try:
                    await set_at_process(address, [(name, value)])
                    del left[name]
                except Refused as error:
                    left[name] = str(error)
                    if name not in config.parameters and "Unknown option" in str(error):
                        del left[name]  # an older process never had what is being reset
    failures.update({f"parameter {name}": why for name, why in left.items()})


def _saved(manifest: Manifest) -> Saved:
    return Saved(
        manifest.time_ms / 1000,
        tuple(shard.bytes for shard in manifest.shards),
        tuple(shard.slots for shard in manifest.shards),
    )


def _troubles(plan: ClusterPlan, views: Views) -> list[str]:
    """The problems that keep a group from being `available`."""
    if plan.engine == MEMCACHED:  # its nodes are independent
        return [each.text for each in judge(views, {ProblemKind.NO_ANSWER})]
    kinds = UNWRITABLE | {ProblemKind.REPLICAS_MISSING}
    problems = judge(views, kinds, plain=plan.plain, replicas_wanted=plan.shards * plan.replicas)
    return summarize(problems, len(views))


class LogReporter:
    """A Reporter that writes to the log."""

    def __init__(self) -> None:
        self.failure = ""
        self.notes: list[str] = []

    def progress(self, text: str, part: float | None = None) -> None:
        """Progress is not logged."""

    def note(self, text: str) -> None:
        self.notes.append(text)
        log.info("%s", text)

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        """Unused: the manager observes readiness itself."""

    def failed(self, text: str) -> None:
        self.failure = text
        log.warning("%s", text)
