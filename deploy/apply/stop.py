"""Stops the cluster of a file, so that the next `grapevine apply` finds every acknowledged write.

1. The primaries hold writes back, until the end.
2. Their replicas catch up. So it does not matter which copy comes back first.
3. The primaries save. If one cannot, the stop is called off, and the cluster serves on.
4. The routers and the replicas end, so that none is left to start an election.
5. The primaries end.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call_ok
from client.errors import Failed
from client.inspection.discovery import BUSY_TIMEOUT_MS
from client.inspection.node_view import NodeView, observe_all
from client.settings import set_at_process
from client.text import some
from client.topology import Address
from deploy.apply.access import access_in
from deploy.apply.cluster_file import read_outline
from deploy.apply.host_files import host_folders, is_node, port_of
from deploy.apply.hosts import Hosts, reached
from deploy.apply.installations import NOT_RUNNING, on_hosts
from deploy.apply.ssh import Unreachable, lines_after
from deploy.local.stopping import AT_SIGTERM, fails_last_snapshot, finds_data_again
from deploy.operations.rolling import POLL_S
from node.config.config import Config

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

PAUSE_MS: Final = 15_000  # it is renewed, so that writes go on soon after a command that was killed
RENEW_S: Final = 2
STALLED_S: Final = 30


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
        primaries = [each for each in seen.values() if isinstance(each, NodeView) and each.owned]
        forgetful = [each.address for each in primaries if not await self._keeps_data(nodes[each.address])]
        if forgetful:
            names = some([str(each) for each in forgetful])
            reporter.warn(f"{names} would not find the data again: set save or appendonly to keep it")

        running = sum(each.runs for each in installed)
        reporter.note(f"{'would stop' if dry_run else 'stopping'} {running} processes of {path}")
        if dry_run:
            return 0
        if forgetful and not self._force and not reporter.goes_on(destroys=True):
            return 1

        await self._stop(installed, [each.address for each in primaries])
        reporter.quiet()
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
        if objections and not self._force:
            raise Failed("\n".join([*objections, "nothing was stopped. To risk the data, add --force"]))
        for each in objections:
            self._reporter.warn(each)

    async def _keeps_data(self, node: Installed) -> bool:
        """Its next process starts with the host's file."""
        conf = self._hosts.file.directory / node.host / f"etc/{node.address.port}.conf"
        return await finds_data_again(node.address, Config.load(conf).shown() if conf.exists() else None)

    async def _stop(self, installed: Sequence[Installed], primaries: Sequence[Address]) -> None:
        nodes = [each.address for each in installed if each.runs and is_node(each.unit)]
        async with self._holding_writes(primaries):
            self._reporter.progress("waiting for the replicas")
            self._object(await _catch_up(nodes, primaries))
            self._reporter.progress("saving the data")
            await self._save(primaries)

            self._reporter.begin_changes()
            for session in self._hosts.sessions.values():
                await trio.to_thread.run_sync(session.mark_stop)
            self._reporter.progress("stopping the routers and the replicas")
            failures = await self._end([each for each in installed if each.address not in primaries])
            self._reporter.progress("stopping the primaries")
            failures += await self._end([each for each in installed if each.address in primaries])
        if failures:
            raise Failed("\n".join(failures))

    @asynccontextmanager
    async def _holding_writes(self, primaries: Sequence[Address]) -> AsyncIterator[None]:
        async def pause(address: Address) -> None:
            await call_ok(address, "CLIENT", "PAUSE", PAUSE_MS, "WRITE")

        async def renew(address: Address) -> None:
            while True:
                await trio.sleep(RENEW_S)
                with suppress(Refused):  # it has ended, or is busy and gets the next one in time
                    await pause(address)

        failure = None
        async with trio.open_nursery() as nursery:
            try:
                for address in primaries:
                    nursery.start_soon(renew, address)
                    try:
                        await pause(address)
                    except Refused as error:
                        self._object([str(error)])
                yield
            except Failed as error:  # the nursery would wrap it
                failure = error
            nursery.cancel_scope.cancel("the stop is over")

        if failure is not None:
            for address in primaries:
                with suppress(Refused):  # the pause ends by itself
                    await call_ok(address, "CLIENT", "UNPAUSE")
            raise failure

    async def _save(self, primaries: Sequence[Address]) -> None:
        """systemd would kill a primary that stays because it cannot save."""
        unable: list[Address] = []

        async def save(address: Address) -> None:
            if await fails_last_snapshot(address):
                unable.append(address)

        async with trio.open_nursery() as nursery:
            for address in primaries:
                nursery.start_soon(save, address)

        self._object([f"{each} cannot save its data: free space on its disk" for each in unable])
        for address in unable:
            await set_at_process(address, [(AT_SIGTERM, "force")])

    async def _end(self, processes: Sequence[Installed]) -> list[str]:
        words: dict[str, list[str]] = {}
        for each in processes:
            words.setdefault(each.host, ["stop"]).append(each.unit)
        _, failures = await on_hosts(self._hosts.file, words)
        return failures


async def _catch_up(nodes: Collection[Address], primaries: Collection[Address]) -> list[str]:
    """Waits until the running replicas have all writes of these primaries. Returns objections."""
    views = [
        each for each in (await observe_all(nodes, BUSY_TIMEOUT_MS)).values() if isinstance(each, NodeView)
    ]
    if {each.address for each in views if each.owned} != set(primaries):
        return ["a shard has just changed its primary: run this again"]

    ends = {each.id: each.offset for each in views if each.owned}
    behind = {each.address: each for each in views if each.primary_id in ends}
    deadline_s = trio.current_time() + STALLED_S
    while behind := {at: each for at, each in behind.items() if _lags(each, ends)}:
        if trio.current_time() > deadline_s:
            break
        await trio.sleep(POLL_S)
        for at, view in (await observe_all(behind)).items():
            if isinstance(view, NodeView):
                if (view.offset, view.keys) != (behind[at].offset, behind[at].keys):
                    deadline_s = trio.current_time() + STALLED_S
                behind[at] = view
    return [f"the replica {each} does not catch up: see grapevine status" for each in behind]


def _lags(replica: NodeView, ends: Mapping[str, int]) -> bool:
    end = ends.get(replica.primary_id)
    return end is None or not replica.link_up or replica.offset < end
