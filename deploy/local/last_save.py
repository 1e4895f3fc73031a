"""Knows which nodes of a local cluster save their data at a stop, and says afterwards what became of it."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import trio

from client.errors import Failed
from client.inspection.node_view import NodeView, observe_all
from client.save_request import save_now
from client.settings import parameters, settings_at
from client.text import some
from deploy.local.own_members import own_views
from deploy.local.process_command import with_present_conf
from deploy.local.stopping import Unsaved, find_unsaved, finds_data_again, saves_at_stop
from deploy.spec.plan import ClusterPlan, ProcessPlan
from node.config.config import ConfigError

ASK_MS: Final = 2_000  # timeout for reading the roles, and again for the parameters


@dataclass(slots=True)
class LastSave:
    """What the nodes said just before a stop. For those that did not answer, the configuration decides.

    Attributes:
        shutdown: the options of the SHUTDOWN that the nodes get, in lower case; None if they get SIGTERM.
        is_empty: all nodes have answered, and none has a key or a function.
        primaries: the ports of the nodes that said they are primaries.
        discarded: the names of the nodes that were stopped without their last save.
    """

    plan: ClusterPlan
    shutdown: Sequence[str] | None = None
    is_empty: bool = False
    primaries: set[int] = field(default_factory=set)
    discarded: set[str] = field(default_factory=set)
    _has_asked: bool = False  # False: no node was running, so none was asked
    _savers: set[int] = field(default_factory=set)  # ports of the nodes whose last save may be the only copy
    _orphans: set[int] = field(default_factory=set)  # ports of the replicas whose primary did not answer
    _in_memory: list[str] = field(default_factory=list)  # primaries whose data the next start does not find
    _snapshots: dict[Path, int | None] = field(default_factory=dict)  # that must be replaced; their mtime_ns
    _due: dict[ProcessPlan, NodeView] = field(default_factory=dict)  # the primaries that write those

    @classmethod
    async def ask(cls, plan: ClusterPlan, shutdown: Sequence[str] | None = None) -> LastSave:
        """Asks the nodes. It takes a few times ASK_MS at most."""
        found = cls(plan, shutdown, _has_asked=True)
        then = _next_parameters(plan)
        nodes = {plan.address_of(each.port): each for each in plan.nodes()}
        dump_name = then["dbfilename"] if then is not None else ""
        dumps = {at: plan.process_directory(node) / dump_name for at, node in nodes.items() if dump_name}
        written = {path: _written_ns(path) for path in dumps.values()}

        views: list[NodeView] = []
        with trio.move_on_after(ASK_MS / 1000 * 1.5):
            views = own_views(plan, await observe_all(nodes, ASK_MS))

        with trio.move_on_after(ASK_MS / 1000), suppress(Failed):  # else the configuration decides
            if then is not None and views:
                then |= await settings_at(views[0].address)
        starts_from_log = then is not None and then["appendonly"] == "yes"
        if starts_from_log and "save" not in (shutdown or ()):
            dumps = {}

        configured = plan.has_members and (then is None or saves_at_stop(then, shutdown))
        keeps = dict.fromkeys(nodes, configured)

        async def ask_one(view: NodeView) -> None:
            try:
                keeps[view.address] = await finds_data_again(view.address, then, shutdown)
            except Failed:  # it may refuse only the cluster's settings
                with suppress(Failed):  # the configuration decides
                    keeps[view.address] = saves_at_stop(await parameters(view.address), shutdown)

        with trio.move_on_after(ASK_MS / 1000):
            async with trio.open_nursery() as nursery:
                for view in views:
                    nursery.start_soon(ask_one, view)

        lines = [line for view in views for line in view.lines]
        owners = {line.address for line in lines if line.slots}
        without_slots = {line.address for line in lines} - owners
        slotless = {port for port, at in plan.listed_addresses(views).items() if at in without_slots}
        found.primaries = {nodes[view.address].port for view in views if view.role == "primary"}
        answering = {"", *(view.id for view in views)}
        found._orphans = {nodes[each.address].port for each in views if each.primary_id not in answering}
        slotless -= found._orphans
        found._savers = {node.port for at, node in nodes.items() if keeps[at] and node.port not in slotless}

        kept = {view.primary_id or view.id for view in views if keeps[view.address]}
        found._in_memory = [nodes[each.address].name for each in views if each.owned and each.id not in kept]
        due = [each for each in views if dumps and each.owned and keeps[each.address] and _will_save(each)]
        found._due = {nodes[each.address]: each for each in due}
        found._snapshots = {dumps[each.address]: written[dumps[each.address]] for each in due}
        found.is_empty = len(views) == len(nodes) and not any(map(_has_content, views))
        if not any(keeps.values()):
            found._in_memory = ["the nodes"]
        return found

    @property
    def saves(self) -> bool:
        """Whether this stop leaves the present data on disk, in snapshots or in logs."""
        return bool(self._savers)

    async def save_primaries(self, *, only_replicated: bool) -> list[str]:
        """Has the primaries write their snapshots now, if they will do so at their end. Returns the failures.

        Args:
            only_replicated: do nothing if no replica ends before them.
        """
        troubles: list[str] = []

        async def save(process: ProcessPlan, view: NodeView) -> None:
            if await save_now(view.address) is False:
                log = self.plan.process_directory(process) / "node.log"
                troubles.append(f"{process.name} cannot save its data (log: {log})")

        if only_replicated and len(self.primaries) == self.plan.node_count:
            return troubles
        async with trio.open_nursery() as nursery:
            for process, view in self._due.items():
                nursery.start_soon(save, process, view)
        return troubles

    def give_up(self, process: ProcessPlan) -> None:
        """The process is killed, whatever it has saved."""
        if self.may_save(process):
            self.discarded.add(process.name)

    def may_save(self, process: ProcessPlan) -> bool:
        """Whether the process's last save may be the only copy of some data."""
        return process.port in self._savers

    async def unsaved(self, process: ProcessPlan) -> Unsaved | None:
        """See `find_unsaved`."""
        if process.kind == "router" or not self.plan.has_members:
            return None
        address = self.plan.address_of(process.port)
        is_orphan = process.port in self._orphans
        return await find_unsaved(address, may_save=self.may_save(process), is_orphan=is_orphan)

    def missing_snapshots(self) -> list[str]:
        """Once all processes have ended: the primaries that did so without their last snapshot."""
        names = {path.parent.name for path, before in self._snapshots.items() if _written_ns(path) == before}
        return sorted(names - self.discarded)

    def lost(self) -> list[str]:
        """Once all processes have ended: the nodes that should have saved, and have not."""
        return sorted({*self.discarded, *self.missing_snapshots()})

    def outcome(self) -> str:
        """What became of the data, once all processes have ended."""
        if lost := self.lost():
            return f"the unsaved data of {some(lost)} is lost"
        return self.outlook()

    def outlook(self) -> str:
        """What becomes of the data if every last save succeeds."""
        if not self.plan.has_members:
            return "the nodes start empty next time"
        if self._in_memory and "nosave" in (self.shutdown or ()):
            return "the changes since the last snapshot are discarded"
        if self._in_memory:
            return f"{some(self._in_memory)} had the data in memory only (--set appendonly=yes keeps it)"
        return f"the data stays in {self.plan.directory}" if self._has_asked else "no node was running"

    def describe_wait(self, process: ProcessPlan, unsaved: Unsaved) -> str:
        """The message about a node that does not exit, and is not killed."""
        log = self.plan.process_directory(process) / "node.log"
        down = f"grapevine down --dir {self.plan.directory}"
        if unsaved is Unsaved.REFUSED:
            return (
                f"{process.name} cannot save its data and keeps running (log: {log}). Free disk space and run"
                f" {down} again, or add --force to discard unsaved data"
            )
        return (
            f"{process.name} keeps running, and cannot be asked whether it has saved its data (log: {log})."
            f" Send it SHUTDOWN with its present password, or discard unsaved data with {down} --force"
        )


def _will_save(view: NodeView) -> bool:
    """A node that got its own signal, as from systemd, may have its last snapshot already."""
    is_ending = view.info.get("grapevine_shutdown") == Unsaved.SAVING.value
    return not view.loading and not (is_ending and not view.number("rdb_bgsave_in_progress"))


def _has_content(view: NodeView) -> bool:
    has_keys = any(name.removeprefix("db").isdecimal() for name in view.info)
    return has_keys or view.loading or bool(view.number("number_of_libraries"))


def _written_ns(path: Path) -> int | None:
    try:
        return path.stat().st_mtime_ns
    except OSError:
        return None


def _next_parameters(plan: ClusterPlan) -> dict[str, str] | None:
    """The parameters with which the nodes start next time; None if they cannot be read."""
    try:
        return with_present_conf(plan).config.shown()
    except ConfigError:
        return None
