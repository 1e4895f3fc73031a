"""Executes the reconciler's steps, and observes groups.

This module sends commands to running nodes. The platform (platform.py) starts and stops them.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Mapping, Sequence
from functools import partial

from client.call import Refused, call_ok, promote
from client.cluster_view import Row, build_rows
from client.discovery import first_answering
from client.errors import Failed
from client.health import STATUS, judge, summarize
from client.login import log_in_task_as
from client.node_view import NodeView, Views, observe_all
from client.problems import ProblemKind
from client.settings import set_at_process
from client.tls import present_tls, speak_tls_in_task, trusting
from client.topology import Address
from deploy.backups.backup_files import files_with
from deploy.commands.backup import save
from deploy.local.plan import MEMCACHED, ClusterPlan
from deploy.local.tls_files import ca_file
from manage.encryption import offered
from manage.follow_executor import perform_follow_step
from manage.group_secrets import make_secret, remove_secret
from manage.groups import TOKEN_PARAMETER, login_of
from manage.observed_group import ObservedGroup, ObservedNode
from manage.platform import Platform
from manage.settings import ManagerSettings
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
        versions = {str(at): view.version for at, view in views.items() if isinstance(view, NodeView)}
        plain = {str(at) for at in plainly}
        secure = present_tls() is not None
        nodes = {
            known[row.address].host: ObservedNode(
                known[row.address].number or row.pid, row.role, row.shard - 1, row.slots,
                versions[row.address], secure and row.address not in plain, known[row.address].zone,
            )
            for row in rows
            if row.role != "unknown"
        }  # fmt: skip
        routers = {host: nodes.pop(host) for host in list(nodes) if nodes[host].role == "router"}
        troubles = (*found.troubles, *_troubles(plan, views))
        return ObservedGroup(found.there, found.launched, True, nodes, troubles, routers)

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
                    await self._apply_config(step)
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
        except Failed as error:
            return StepOutcome(str(error), final=isinstance(step, Save))
        except OSError as error:
            return StepOutcome(f"{error.filename or self._settings.directory}: {error.strerror}")
        return StepOutcome()

    async def _apply_config(self, step: ApplyConfig) -> None:
        plan, platform = step.plan, self.platform
        await platform.configure(plan, step.config)
        found = await platform.find(plan)
        everybody = [each.address for each in found.processes]
        if not everybody:
            raise Refused("; ".join(("cannot find the processes to configure", *found.troubles)))
        if step.parameters:  # clients use the router, too
            # Not as settings of the cluster, which would override the files that we write later.
            for address in everybody:
                await set_at_process(address, step.parameters.items())
        if step.users:
            # The members of a cluster decide on users together. Memcached nodes do not know each other.
            for address in everybody if plan.engine == MEMCACHED else [await self._any_node(plan)]:
                await _set_users(address, step.users)
        if step.config.token_users and not step.only_users:
            for address in everybody:
                await set_at_process(address, [(TOKEN_PARAMETER, platform.token_file(plan))])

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


async def _set_users(address: Address, users: Mapping[str, str | None]) -> None:
    for name, rules in users.items():
        if rules is None:
            await call_ok(address, "ACL", "DELUSER", name)
        else:
            await call_ok(address, "ACL", "SETUSER", name, "reset", *rules.split())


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
    kinds = STATUS | {ProblemKind.REPLICAS_MISSING, ProblemKind.WRITES_REFUSED}
    problems = judge(views, kinds, plain=plan.plain, replicas_wanted=plan.shards * plan.replicas)
    # Clients write only to the owners of slots.
    relevant = [
        each
        for each in problems
        if each.kind is not ProblemKind.WRITES_REFUSED or (each.view and each.view.owned)
    ]
    return summarize(relevant, len(views))


class LogReporter:
    """A Reporter that writes to the log."""

    def __init__(self) -> None:
        self.failure = ""

    def progress(self, text: str, part: float | None = None) -> None:
        """Progress is not logged."""

    def note(self, text: str) -> None:
        log.info("%s", text)

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        """Unused: the manager observes readiness itself."""

    def failed(self, text: str) -> None:
        self.failure = text
        log.warning("%s", text)
