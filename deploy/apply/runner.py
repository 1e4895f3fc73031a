"""Takes the steps of a plan. Each starts from what it finds, and is one of the other commands' operations."""

from __future__ import annotations

import shutil
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.call import call_ok
from client.errors import Failed, NotYet
from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, observe_all
from client.settings import DECIDE_MS, reload_at, reset_in_cluster, set_at_process, set_in_cluster
from client.slot_moves import Interrupted
from client.topology import Address
from deploy.apply.access import member_of
from deploy.apply.cluster_file import ClusterFile
from deploy.apply.facts import CERTIFICATES, GOSSIP_KEYS, Cluster
from deploy.apply.host_files import files_to_install, host_folders
from deploy.apply.installations import on_hosts
from deploy.apply.look import look_at_hosts
from deploy.apply.source_host import order_files
from deploy.apply.ssh import Ssh, Unreachable, lines_after
from deploy.apply.steps import (
    Clear,
    DropFolder,
    Follow,
    ForgetRouters,
    Provision,
    Relieve,
    RelieveSettings,
    Reload,
    RemoveHost,
    RemoveNodes,
    ResetSettings,
    Restart,
    Scale,
    SetUsers,
    Start,
    Step,
    StopSource,
    Switch,
)
from deploy.following.progress import await_copy
from deploy.following.side import Side, survey
from deploy.following.switch_core import SwitchOptions
from deploy.machines.layout import Member
from deploy.machines.removal import remove
from deploy.operations.following import FollowAction, FollowOptions
from deploy.operations.restart_remote import restart_remote
from deploy.operations.rolling import HEALTHY_S, POLL_S, SETTLE_S, Unhealthy, is_loading, wait_healthy
from deploy.operations.scale_remote import want
from deploy.operations.scale_routers import settle_routers

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

SAMPLE_KEYS: Final = 100  # writers wait while they are compared
# A process reads a file again when it gets the parameter that names it.
_PARAMETER_OF: Final = {GOSSIP_KEYS: "gossip-key-file", CERTIFICATES: "tls-cert-file"}


@dataclass(frozen=True, slots=True)
class Runner:
    """
    Attributes:
        cluster: its seeds are the routers of the file's machines.
        found: as the plan has seen it.
        agreed: the harms that the user has accepted with the plan. No step asks about them again.
    """

    file: ClusterFile
    cluster: Side
    source: Side | None
    found: Cluster | None
    agreed: Collection[Finding]
    reporter: InteractiveReporter
    stop: trio.Event

    async def take(self, step: Step) -> int:
        """Returns 0, or the exit status if the user has declined or interrupted it. Raises Failed."""
        match step:
            case Start():
                await self._start(step)
            case Provision(host):
                await self._provision(host)
            case Restart(addresses):
                return await self._restart(addresses)
            case Reload() | Relieve() | RelieveSettings() | SetUsers() | ResetSettings():
                await self._change_live(step)

            case RemoveHost(host):
                return await self._remove(host, ())
            case RemoveNodes(addresses):
                return await self._remove(", ".join(map(str, addresses)), addresses)
            case ForgetRouters():
                await self._forget_routers()

            case Clear(host, units):
                await self._on(host, "installed.sh", "clear", *units)
            case DropFolder(host):
                (self.file.directory / host / "units").unlink()  # from here on it is no host's folder
                shutil.rmtree(self.file.directory / host)

            case Scale(shape):
                address = await member_of(self.cluster)
                return await want(
                    address, shape.shards, shape.replicas, self.reporter, self.stop, dry_run=False,
                    agreed=self.agreed,
                )  # fmt: skip

            case Follow():
                return await self._follow("start", FollowOptions(no_wait=True)) or await self._await_copy()
            case Switch():
                return await self._switch()
            case StopSource():
                assert self.source is not None
                await self._on_source_host(self.source, self.cluster, None)
        return 0

    async def _on(
        self, host: str, script: str, *words: str, files: Mapping[str, bytes] | None = None
    ) -> list[str]:
        ssh = Ssh(self.file.ssh_user, self.file.variables)
        try:
            return await ssh.run(self.file.directory / host, script, *words, files=files)
        except Unreachable as error:
            raise Failed(f"{host}: {error}. A step that had begun goes on there: run this again") from None
        except Failed as error:
            raise Failed(f"{host}: {error}") from None

    async def _start(self, step: Start) -> None:
        words: dict[str, list[str]] = {}
        for host, unit in step.units:
            words.setdefault(host, ["start"]).append(unit)
        _, failures = await on_hosts(self.file, words)
        if failures:
            raise Failed("\n".join(failures))

        self.reporter.progress("waiting until the cluster is healthy")
        started = [each.own_address for each in self.file.members if (each.host, each.unit) in step.units]
        seen = await observe_all(each.own_address for each in self.file.members)  # a stop may have broken off
        try:
            await wait_healthy({*started, *(at for at, view in seen.items() if isinstance(view, NodeView))})
        except Unhealthy as error:  # the file may have the remedy
            self.reporter.warn(f"the cluster is not healthy yet: {error.troubles}")

    async def _provision(self, host: str) -> None:
        self.reporter.progress(f"provisioning {host}")
        files = files_to_install(self.file.directory / host, self.file.wheel)
        await self._on(host, "provision.sh", "install", files=files)

        is_late = host == self.file.source_host and host not in self.file.layout.voting_hosts
        if self.found or is_late:  # else forming waits for them
            await self._await_joined(host)

    async def _await_joined(self, host: str) -> None:
        addresses = [each.address for each in self.file.members if each.host == host]
        deadline_s = trio.current_time() + HEALTHY_S
        while outside := [at for at, view in (await observe_all(addresses)).items() if not _has_joined(view)]:
            if trio.current_time() > deadline_s:
                raise Failed(
                    f"{outside[0]} has not joined the cluster: open the ports between the hosts for TCP and"
                    " UDP (docs/operate/several-machines.md), or see journalctl -u 'grapevine*' there"
                )
            self.reporter.progress(f"waiting for {outside[0]} to join")
            await trio.sleep(POLL_S)

    async def _change_live(self, step: Reload | Relieve | RelieveSettings | SetUsers | ResetSettings) -> None:
        match step:
            case Reload():
                await self._reload(step)
            case Relieve(addresses, changes):
                for address in addresses:
                    await set_at_process(address, {(each.name, each.after) for each in changes})

            case SetUsers(users):
                address = await member_of(self.cluster)
                for user in users:
                    await call_ok(address, "ACL", *user.command, timeout_ms=DECIDE_MS)

            case RelieveSettings(settings):
                members = await observe_all([await member_of(self.cluster)])
                for line in await set_in_cluster(members, [(each.name, each.after) for each in settings]):
                    self.reporter.note(line)
            case ResetSettings(settings):
                members = await observe_all([await member_of(self.cluster)])
                for line in await reset_in_cluster(members, [each.name for each in settings]):
                    self.reporter.note(line)

    async def _reload(self, step: Reload) -> None:
        """One member at a time, so that a value which a member refuses goes no further."""
        names = sorted({_PARAMETER_OF.get(each.name, each.name) for each in step.changes})
        for each in self.file.members:
            if each.address in step.addresses:
                self.reporter.progress(f"reloading {each.address}")
                await reload_at(each.own_address, names)

        if self.found and self.found.no_majority:  # the next look must see whether that has mended it
            with suppress(Unhealthy):
                await wait_healthy(
                    [at for at, each in self.found.members.items() if each.votes], limit_s=SETTLE_S
                )

    async def _restart(self, addresses: Collection[Address]) -> int:
        names = {each.host for each in self.file.members if each.address in addresses}
        folders = host_folders(self.file.directory)
        hosts, _ = await look_at_hosts(self.file, {name: folders[name] for name in sorted(names)})
        stale = {(name, each.name) for name, host in hosts.items() for each in host.units if each.is_stale}
        only = [each.own_address for each in self.file.members if (each.host, each.unit) in stale]
        if not only:
            return 0

        on_host = {
            each.own_address: partial(self._restart_on_host, each)
            for each in self.file.members
            if each.local_port and each.index == 0
        }
        address = await member_of(self.cluster)
        return await restart_remote(
            address, (), self.reporter, self.stop, force=False, dry_run=False, only=only, own_ways=on_host,
            then=self.file.shared.shown(),
        )  # fmt: skip

    async def _restart_on_host(self, router: Member) -> None:
        await self._on(router.host, "restart_router.sh", router.unit)

    async def _remove(self, name: str, nodes: tuple[Address, ...]) -> int:
        shape = self.file.shape
        return await remove(
            await member_of(self.cluster), name, self.reporter, self.stop, shards=shape.shards,
            replicas=shape.replicas, dry_run=False, nodes=nodes, agreed=self.agreed,
        )  # fmt: skip

    async def _forget_routers(self) -> None:
        deadline_s = trio.current_time() + HEALTHY_S
        while not self.stop.is_set():
            try:
                address = await member_of(self.cluster)
                return await settle_routers(address, self.file.layout.routers, self.reporter, dry_run=False)
            except NotYet:
                if trio.current_time() > deadline_s:
                    raise
            self.reporter.progress("waiting for the members to notice the stopped routers")
            await trio.sleep(POLL_S)
        raise Interrupted

    async def _follow(self, action: str, options: FollowOptions) -> int:
        source = self.source
        assert source is not None
        cluster = replace(self.cluster, seeds=(await member_of(self.cluster),))
        elsewhere = self._on_source_host if self.file.source_host else None
        command = FollowAction(action, cluster, lambda _: source, None, options, self.reporter, elsewhere)
        return await command.run(self.stop)

    async def _await_copy(self) -> int:
        return 0 if await await_copy(self.cluster, self.reporter, self.stop) else 130

    async def _switch(self) -> int:
        assert self.source is not None
        named = await survey(self.source, ascend=False)

        # The switch stops the server on that host, so it must be the primary, and the router must be ready.
        if host := self.file.source_host:
            if named.primaries[0].role == "replica" and not named.is_sealed:
                raise Failed(f"the source on {host} is a replica: name its primary in source")
            await self._await_joined(host)

        # A source that an interrupted switch has sealed feeds no copy any more.
        if not named.is_sealed and (status := await self._await_copy()):
            return status
        return await self._follow("finish", FollowOptions(sample=SAMPLE_KEYS))

    async def _on_source_host(self, source: Side, cluster: Side, options: SwitchOptions | None) -> None:
        """Switches, unless `options` is None, and stops the source."""
        host = self.file.source_host
        options = options and replace(options, source_stops=True)
        files = order_files(self.file.directory / host, source, cluster, options)
        for text in lines_after("warning", await self._on(host, "source_host.sh", files=files)):
            self.reporter.warn(text)
        await self._await_applications_port(host)

    async def _await_applications_port(self, host: str) -> None:
        routers = [each.own_address for each in self.file.members if each.host == host and each.local_port]
        deadline_s = trio.current_time() + HEALTHY_S
        while not all(map(_serves_applications, (await observe_all(routers)).values())):
            if trio.current_time() > deadline_s:
                raise Failed(
                    f"the router on {host} has not got the applications' port: stop the source there"
                )
            await trio.sleep(POLL_S)
        self.reporter.note(f"the applications on {host} now use the cluster")


def _has_joined(view: NodeView | str) -> bool:
    return is_loading(view) or (isinstance(view, NodeView) and bool(view.ranges))


def _serves_applications(view: NodeView | str) -> bool:
    return isinstance(view, NodeView) and not view.info.get("grapevine_local_taken")
