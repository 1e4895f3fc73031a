"""Stops the cluster of a file, so that the next `grapevine apply` finds every acknowledged write.

1. The cluster comes to rest, with all writes on disk and at the replicas (standstill.py).
2. The routers and the replicas end, so that none is left to start an election.
3. The primaries end.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.discovery import BUSY_TIMEOUT_MS
from client.inspection.node_view import NodeView, observe_all
from client.text import some
from client.topology import Address
from deploy.apply.access import access_in
from deploy.apply.cluster_file import read_outline
from deploy.apply.host_files import host_folders, is_node, port_of
from deploy.apply.hosts import Hosts, reached
from deploy.apply.installations import NOT_RUNNING, on_hosts
from deploy.apply.ssh import Unreachable, lines_after
from deploy.apply.standstill import Standstill, object_to_stop
from deploy.local.interrupts import until_interrupted
from deploy.local.stopping import finds_data_again
from node.config.config import Config

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter


@dataclass(frozen=True, slots=True)
class Installed:
    """A process that a host has."""

    host: str
    unit: str
    address: Address
    runs: bool


def stop(path: Path, reporter: InteractiveReporter, *, force: bool, dry_run: bool) -> int:
    """`force`: also if that loses data. Raises Failed or OSError."""
    reporter.progress("looking at the hosts")
    with reached(read_outline(path), locks=not dry_run) as hosts:
        if not force:
            hosts.require_majority()
        hosts.require_current()

        access = access_in(hosts.file.directory)
        assert access is not None
        with access.side().entered():
            return trio.run(_Stop(hosts, reporter, force=force).run, dry_run)


async def installed_on(hosts: Hosts) -> list[Installed]:
    """The processes of the hosts that answer. Raises Failed."""
    folders = {
        name: each for name, each in host_folders(hosts.file.directory).items() if name in hosts.sessions
    }
    outputs, failures = await on_hosts(hosts.file, dict.fromkeys(folders, ()))
    if failures:
        raise Failed("\n".join([*failures, "nothing was changed"]))

    return [
        Installed(host, unit, Address(folder.address, port_of(unit)), runs=NOT_RUNNING.isdisjoint(state))
        for host, folder in folders.items()
        for unit, *state in map(str.split, lines_after("unit", outputs[host]))
    ]


class _Stop:
    def __init__(self, hosts: Hosts, reporter: InteractiveReporter, *, force: bool) -> None:
        self._hosts = hosts
        self._reporter = reporter
        self._force = force

    async def run(self, dry_run: bool) -> int:
        reporter, path = self._reporter, self._hosts.file.path
        began_s = trio.current_time()
        installed = await installed_on(self._hosts)
        nodes = {each.address: each for each in installed if each.runs and is_node(each.unit)}
        seen = await observe_all(nodes, BUSY_TIMEOUT_MS)
        reporter.quiet()

        silent = (
            f"{at} cannot be asked for its data: {view}" for at, view in seen.items() if isinstance(view, str)
        )
        self._object([*await self._left_out(), *silent])
        views = [each for each in seen.values() if isinstance(each, NodeView)]
        primaries = [each.address for each in views if each.owned]
        forgetful = [each for each in primaries if not await self._keeps_data(nodes[each])]
        if forgetful:
            names = some([str(each) for each in forgetful])
            reporter.warn(f"{names} would not find the data again: set save or appendonly to keep it")

        running = sum(each.runs for each in installed)
        reporter.note(f"{'would stop' if dry_run else 'stopping'} {running} processes of {path}")
        if dry_run:
            return 0
        if forgetful and not self._force and not reporter.goes_on(destroys=True):
            return 1

        await self._mark_hosts()
        standstill = Standstill(views, reporter, force=self._force)
        status = await until_interrupted(partial(standstill.run, partial(self._stop, installed, primaries)))
        reporter.quiet()
        if status:
            reporter.note("interrupted: run the same command to go on")
            return status
        reporter.note(
            f"stopped in {trio.current_time() - began_s:.1f} s. To start it: grapevine apply {path}"
        )
        return 0

    async def _left_out(self) -> list[str]:
        """Warns of the hosts that are off. Returns the objections to the others that ssh cannot reach."""
        folders = host_folders(self._hosts.file.directory)
        obstacles = {host: error for host, error in self._hosts.obstacles.items() if host in folders}
        seen = await observe_all(folders[host].router for host in obstacles)

        objections = []
        for host, error in obstacles.items():
            if (
                isinstance(error, Unreachable)
                and error.is_off
                and isinstance(seen[folders[host].router], str)
            ):
                self._reporter.warn(f"{host} is off. Its processes start when it boots")
            else:
                objections.append(f"{host}: {error}")
        return objections

    def _object(self, objections: Sequence[str]) -> None:
        object_to_stop(objections, self._reporter, force=self._force)

    async def _keeps_data(self, node: Installed) -> bool:
        """Its next process starts with the host's file."""
        conf = self._hosts.file.directory / node.host / f"etc/{node.address.port}.conf"
        then = Config.load(conf).shown() if conf.exists() else None
        try:
            return await finds_data_again(node.address, then)
        except Failed as error:  # as when the file disables CONFIG
            self._object([f"{node.address} does not tell whether it keeps its data: {error}"])
            return True

    async def _mark_hosts(self) -> None:
        """It precedes the snapshots, which the primaries then need not repeat as they end."""
        for host, session in self._hosts.sessions.items():
            try:
                await trio.to_thread.run_sync(session.mark_stop)
            except Failed as error:
                raise Failed(f"{host}: {error}\nnothing was stopped") from None

    async def _stop(self, installed: Sequence[Installed], primaries: Collection[Address]) -> None:
        self._reporter.begin_changes()
        self._reporter.progress("stopping the routers and the replicas")
        failures = await self._end([each for each in installed if each.address not in primaries])
        self._reporter.progress("stopping the primaries")
        failures += await self._end([each for each in installed if each.address in primaries])
        if failures:
            raise Failed("\n".join([*failures, "the stop is not complete: run this again"]))

    async def _end(self, processes: Sequence[Installed]) -> list[str]:
        words: dict[str, list[str]] = {}
        for each in processes:
            words.setdefault(each.host, ["stop"]).append(each.unit)
        _, failures = await on_hosts(self._hosts.file, words)
        return failures
