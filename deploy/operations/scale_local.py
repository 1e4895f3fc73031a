"""`grapevine scale`: changes the number of shards and replicas of a cluster that `grapevine up` supervises.

The cluster stores the target shape and converges on it (node/slots/reconciler.py). Nodes cannot start or stop
processes, so this command asks the launcher to. An interruption or a failure withdraws the target and
leaves the cluster consistent; the next run resumes from there.

A node that is down at the start is replaced, if it was a replica or a replica has taken over from it.
"""

from __future__ import annotations

import contextlib
import fcntl
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from socket import SOCK_STREAM
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call_ok
from client.errors import Failed
from client.inspection.finding import Finding
from client.inspection.member_health import disk_trouble
from client.inspection.node_view import NodeView, observe_all
from client.ports import BUS_OFFSET, can_bind, is_free
from client.slot_moves import Interrupted, is_moving, repeated_failure
from client.text import many, some
from client.topology import Address
from deploy.advice.parameter_checks import check_parameters
from deploy.backups.hand_over import hand_over_backups, stranded_backups
from deploy.following.way_back import check_outside_replicas
from deploy.launch.read import read_scaling
from deploy.launch.resolve import resolve
from deploy.local.access.own_login import enter_own
from deploy.local.access.tls_files import ca_file
from deploy.local.node_directory import KEPT_FOLDER
from deploy.local.orders import WantedNodes, launcher_facts, reshape, supervised_record
from deploy.local.own_members import refuse_neighbours
from deploy.local.record import ClusterRecord, existing_record, read_record
from deploy.local.reshaping import (
    ScaleStep,
    dead_nodes,
    foresee,
    missed_replicas,
    next_step,
    nodes_of,
    shape_of,
)
from deploy.local.resizing import answering_port
from deploy.operations.consent import is_accepted
from deploy.operations.placement import repair_placement
from deploy.operations.rebalancing import check_copies, room_warning, see, show_moves
from deploy.operations.scale_memory import check_new_shape
from deploy.spec.options import UpOptions
from deploy.spec.plan import PORT_MAX, ClusterPlan, ProcessPlan
from gossip.pacing import pause_ms
from gossip.shape import Shape
from node.config.file_access import access_of, grant
from node.slots.shape_planner import PlannedNode
from node.slots.slot_balance import Move
lazy from deploy.local.access.certificates import certify_cluster  # slow, and only for TLS

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter, Reporter

ORDER_MS: Final = 15_000  # timeout of a command that needs a vote
POLL_INTERVAL_S: Final = 0.2
STALL_TIMEOUT_S: Final = 60.0  # the longest wait without progress; a replica's full sync has no limit
FULL_TIMEOUT_S: Final = 10.0  # the same while a shard with full memory or a full disk refuses slots


async def scale(
    directory: Path,
    shards: int | None,
    replicas: int | None,
    reporter: InteractiveReporter,
    stop: trio.Event,
    *,
    dry_run: bool,
    ending: Sequence[int] = (),
    may_lose: bool = True,
) -> int:
    """Returns 0 when the cluster has that shape. Setting `stop` interrupts it.

    Args:
        shards, replicas: None keeps the current number.
        ending: the ports of replicas to remove first, if they still exist.
        may_lose: False keeps the shards if fewer cannot hold the data, or if a backup would lose a part.
    """
    try:
        await _until_formed(directory, reporter, stop)
        Shape(1 if shards is None else shards, replicas or 0)  # refuses impossible numbers at once
        with scaling_alone(directory):  # first, because no other command may change the plan from here on
            record = scalable(directory)
            await launcher_facts(directory)  # slots must not move for an order that it would refuse
            plan = record.plan(directory)
            enter_own(plan)
            await refuse_neighbours(plan)

            there = shape_of((await _see(plan)).values(), shards, record.replicas)
            shape = Shape(
                there.shards if shards is None else shards, there.replicas if replicas is None else replicas
            )

            found = await forecast(plan, record, shape)
            reporter.note(f"there are {shape} already" if found is None else found.text)
            if found is not None:
                if found.moves:
                    await show_moves(reporter, found.nodes, found.moves, found.views)
                if not may_lose:
                    _refuse_loss(found, shrinks=shape.shards < there.shards)
                if not await is_accepted(reporter, found.findings, stop, has_warned=found.lacks_room):
                    return 1

            if found is not None and not dry_run:
                first, *later = found.shapes
                plan = await _Scaling(plan, first, reporter, found.down).run(stop, ending)
                for each in later:
                    plan = await _Scaling(plan, each, reporter).run(stop)
                reporter.note(f"the cluster has {shape}")
            if (found is None or not dry_run) and not _is_placed_on_purpose(plan):
                await repair_placement(
                    plan.address_of(await answering_port(plan)), reporter, stop, dry_run=dry_run
                )
    except Interrupted:
        reporter.note(
            "interrupted: the cluster is consistent. Run the same command to resume, or use --shards"
            f" {there.shards} --replicas {there.replicas} to go back"
        )
        return 130
    return 0


def _refuse_loss(found: Forecast, *, shrinks: bool) -> None:
    """Growing, too, removes a node that is down, with its files."""
    if shrinks and found.lacks_room:
        raise Failed("the shards stay, because fewer cannot hold the data")
    for finding in found.stranded:
        raise Failed(f"the shards stay: {finding}")


def _is_placed_on_purpose(plan: ClusterPlan) -> bool:
    """Whether it was started with zones and with pinned replicas, as a request to the manager can ask."""
    return bool(plan.zones) and not plan.config.flag("cluster-allow-replica-migration")


@dataclass(frozen=True, slots=True)
class Forecast:
    """The changes that a new shape needs.

    Attributes:
        text: a summary in one line. It ends with a warning if the data will not fit.
        nodes: all nodes after the change.
        moves: the slot migrations.
        views: the current state of the members.
        down: the ports of the nodes that are down.
        shapes: the shapes to reach in turn. The current one comes first if a shard needs a new replica before
            it may receive slots.
        lacks_room: `text` has that warning.
        stranded: about the backups that have a part at a node that is down.
        findings: all that needs consent besides the room, including `stranded`.
    """

    text: str
    nodes: Sequence[PlannedNode]
    moves: Sequence[Move]
    views: Mapping[Address, NodeView]
    down: Sequence[int]
    shapes: Sequence[Shape]
    lacks_room: bool
    stranded: Sequence[Finding]
    findings: Sequence[Finding]


async def forecast(plan: ClusterPlan, record: ClusterRecord, shape: Shape) -> Forecast | None:
    """Computes the changes without making them. None if the cluster has that shape already.

    Raises:
        Failed: the cluster is unhealthy, or cannot have this shape.
    """
    if record.plain and shape.shards != 1:
        raise Failed("cluster mode is disabled here, so there is one shard: see grapevine enable-cluster")
    views = await _see(plan)
    listed = plan.listed_addresses(views.values())
    there = {port: views[at] for port, at in listed.items() if at in views}
    dead = {line.address for line in dead_nodes(views.values())}
    down = [port for port, at in listed.items() if at in dead]
    nodes = nodes_of(there, _zones(plan))
    everybody, moves = foresee(nodes, shape)
    targets = {view.shape for view in there.values()} - {None}
    wanted = all(each is not None and (each.shards, each.replicas) == _numbers(shape) for each in targets)
    if (
        len(nodes) == shape.nodes
        and all(node.slots or node.primary_id for node in nodes)
        and sum(bool(node.slots) for node in nodes) == shape.shards
        and not moves
        and not down
        and len(there) == plan.node_count
        and (record.shards, record.replicas) == _numbers(shape)
        and wanted
    ):
        return None
    change = len(everybody) - len(nodes) or shape.nodes - len(nodes)
    verb = "start" if change > 0 else "stop"
    nodes_text = (
        f"{many(abs(change), 'node')} {verb}{'s' * (abs(change) == 1)}"
        if change
        else "no node starts or stops"
    )
    text = f"to {shape}: {nodes_text}, {sum(len(move.slots) for move in moves)} slots move"
    if down:
        text += f"; down, and removed with their files: {some([f'node-{port}' for port in down])}"
    if strangers := [f"node-{port}" for port in listed if port not in there and port not in down]:
        text += f"; no members, and removed with their files unless they join: {some(strangers)}"
    shapes = [shape]
    if missed_replicas(views.values(), moves, shape.replicas):
        current = shape_of(views.values(), None)
        check_copies(missed_replicas(views.values(), foresee(nodes, current)[1]))
        shapes.insert(0, current)
        text += "; new nodes replace them first"
    crowding = await check_new_shape(
        there.values(), everybody, moves, new_nodes=change, replicas=shape.replicas
    )
    if warning := await room_warning(everybody, moves, views.values()) or crowding:
        text += f"; {warning}"

    absent = [f"node-{port}" for port in listed if port not in there]
    folders = [plan.directory / name / KEPT_FOLDER for name in absent]
    stranded = await stranded_backups(views.values(), absent, folders)
    findings = [
        *await check_parameters(views, {}, replicas=shape.replicas),
        *check_outside_replicas(views, shape.shards),
        *stranded,
    ]
    return Forecast(text, everybody, moves, views, down, shapes, bool(warning), stranded, findings)


async def _see(plan: ClusterPlan) -> dict[Address, NodeView]:
    return await see(plan.address_of(await answering_port(plan)), needs_slots=False, needs_all=False)


def _numbers(shape: Shape) -> tuple[int, int]:
    return shape.shards, shape.replicas


async def _until_formed(directory: Path, reporter: InteractiveReporter, stop: trio.Event) -> None:
    """A new cluster serves, and so passes a container's health check, before its replicas are ready."""
    while not stop.is_set():
        record = read_record(directory)
        if record is None or record.formed or not record.is_supervised():
            return
        reporter.progress("waiting for the cluster to finish its start")
        await trio.sleep(POLL_INTERVAL_S)


def scalable(directory: Path) -> ClusterRecord:
    """The record of a cluster that can be scaled.

    Raises:
        Failed, RecordError: it cannot be scaled; the text gives the reason.
    """
    if not existing_record(directory).has_members:
        raise Failed(
            "memcached nodes are independent of each other: change their number with --nodes"
            " (docs/use/memcached.md)"
        )
    return supervised_record(directory)


@contextlib.contextmanager
def scaling_alone(directory: Path) -> Iterator[None]:
    """Locks the cluster for one scale or restart command. Raises Failed if another holds the lock."""
    existing_record(directory)  # its error names the remedy
    with (directory / "scale.lock").open("w") as lock:
        if access := access_of(directory / "cluster.json"):
            grant(Path(lock.name), access)  # or root would lock the cluster's user out
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failed(
                f"the cluster in {directory} is being scaled already, or restarted: wait until that is done"
            ) from None
        yield


class _Scaling:
    """Takes the cluster from its current shape to the wanted one. For `down` see `next_step`."""

    def __init__(self, plan: ClusterPlan, shape: Shape, reporter: Reporter, down: Sequence[int] = ()) -> None:
        self._down = down
        self._plan = plan  # the launcher has this one
        self._shape = shape
        self._reporter = reporter
        self._refusal = ""
        self._slots_moving = 0

    async def run(self, stop: trio.Event, ending: Sequence[int] = ()) -> ClusterPlan:
        """Returns the new plan."""
        plan = self._plan
        if going := [port for port in ending if port in plan.node_ports]:
            views = await self._poll(plan)
            if owners := [f"node-{port}" for port in going if port in views and views[port].owned]:
                raise Failed(f"--ending: only replicas can be removed, not {some(owners)}")
            # Remove them before the shape is set. Afterwards, the members would choose by themselves.
            await self._retire(going, plan, views)
            if self._refusal:
                raise Failed(f"--ending: only replicas can be removed{self._refusal}")
        await self._want(str(self._shape.shards), str(self._shape.replicas))
        try:
            await self._change(stop)
        except Interrupted:
            await self._withdraw()
            raise
        except Failed as error:
            try:
                await self._withdraw()
            except Failed as second:
                raise Failed(f"{error}. The cluster may go on scaling: {second}") from None
            raise Failed(f"{error}. Scaling has stopped: run the same command to resume") from None
        return self._plan

    async def _withdraw(self) -> None:
        """Withdraws the target, so that the cluster does not go on by itself, and lets migrations end."""
        await self._want("NONE")
        with trio.move_on_after(ORDER_MS / 1000):  # migrations that await a vote end within seconds
            while await self._any_moving(self._plan):  # noqa: ASYNC110 (it polls other processes)
                await trio.sleep(POLL_INTERVAL_S)

    async def _want(self, *words: str) -> None:
        """Sends CLUSTER SHAPE. Raises Failed if the voters do not accept it."""
        plan = self._plan
        await self._send(plan, await answering_port(plan), "SHAPE", *words)
        if self._refusal:
            raise Failed(f"cannot set the target topology{self._refusal}")

    async def _any_moving(self, plan: ClusterPlan) -> bool:
        return any([await is_moving(plan.address_of(port)) for port in plan.node_ports])

    async def _change(self, stop: trio.Event) -> None:
        waiting, since = "", trio.current_time()
        while True:
            if stop.is_set():
                raise Interrupted
            plan = self._plan
            views = await self._poll(plan)
            listed = plan.listed_addresses(views.values())
            step = next_step(views, listed, self._shape, _zones(plan), self._down)
            if step.done and self._settled(views):
                self._plan = await resize(plan, self._shape, plan.node_ports)
                return
            waits = self._waits(step, views)
            if any(views[port].removed for port in step.retire if port in views):
                waits = ""  # the cluster has no say about them
            going = some([f"node-{port}" for port in step.retire])  # a refused removal is a wait too
            pending = waits or (f"{going} to be removed" if going else "")
            if pending != waiting or not waiting:
                waiting, since = pending, trio.current_time()
            trouble = _disk_trouble(step, views)
            if trouble and trio.current_time() - since > FULL_TIMEOUT_S:
                raise Failed(f"the slots cannot be saved: {trouble}")
            busy = any(
                view.loading or (_has_to_save(view) and view.number("rdb_bgsave_in_progress"))
                for view in views.values()
            )
            stalled_s = trio.current_time() - since if waiting and not busy else 0.0
            sources = [view.address for view in views.values() if view.id in {m.source for m in step.moves}]
            for source in sources if stalled_s > FULL_TIMEOUT_S else ():
                if "OOM " in (why := await repeated_failure(source, time.time() - stalled_s)):
                    raise Failed(f"slots cannot be moved: {why}")
            if stalled_s > STALL_TIMEOUT_S:
                if why := next(filter(None, [await repeated_failure(each) for each in sources]), ""):
                    raise Failed(f"slots cannot be moved: {why}")
                if step.moves and await self._any_moving(plan):
                    since = trio.current_time()  # large slots have no time limit
                    continue
                raise Failed(f"timed out: {waiting}; logs: {plan.directory}/*/node.log{self._refusal}")
            if waits:
                self._show(step, f"{waits}; {trouble}" if trouble else waits)
                await trio.sleep(
                    POLL_INTERVAL_S + 6 * pause_ms(plan.node_count) / 1000
                )  # each poll loads every node
            else:
                await self._start_or_stop(step, plan, views)

    def _settled(self, views: Mapping[int, NodeView]) -> bool:
        """Whether the members report that the shape is reached. A removed member reports no shape."""
        reported = [view.shape for view in views.values() if view.shape is not None]
        reached = all(_numbers(self._shape) == (each.shards, each.replicas) for each in reported)
        return bool(reported) and reached and not any(each.to_do for each in reported)

    def _waits(self, step: ScaleStep, views: Mapping[int, NodeView]) -> str:
        """Describes what we are waiting for; '' if this command must take the next step."""
        unsaved = [f"node-{port}" for port, view in views.items() if view.owned and _has_to_save(view)]
        if step.retire and unsaved:  # the files of the nodes that go are deleted
            return f"{some(unsaved)} to save the slots that have arrived"
        if step.waiting_for or step.start:
            return step.waiting_for
        if step.retire and self._settled(views):
            return ""
        reported = [view.shape.to_do for view in views.values() if view.shape is not None]
        return next(filter(None, reported), "the voters to decide")

    def _show(self, step: ScaleStep, waits: str) -> None:
        moving = sum(len(move.slots) for move in step.moves)
        self._slots_moving = max(self._slots_moving, moving)
        part = 1 - moving / self._slots_moving if moving else None
        self._reporter.progress(f"scaling to {self._shape}: {waits}", part)

    async def _start_or_stop(self, step: ScaleStep, plan: ClusterPlan, views: dict[int, NodeView]) -> None:
        if step.start:
            ports = ports_for_new_nodes(plan, step.start)
            self._reporter.progress(f"starting {many(step.start, 'node')}")
            self._plan = await resize(plan, self._shape, sorted([*plan.node_ports, *ports]))
        elif step.retire:
            self._reporter.progress(f"stopping {many(len(step.retire), 'node')}")
            await self._retire(step.retire, plan, views)

    async def _poll(self, plan: ClusterPlan) -> dict[int, NodeView]:
        places = {port: plan.address_of(port) for port in plan.node_ports}
        seen = await observe_all(places.values())
        return {port: view for port, at in places.items() if isinstance(view := seen[at], NodeView)}

    async def _send(self, plan: ClusterPlan, port: int, *words: str) -> None:
        """Sends a CLUSTER command. A refusal is only recorded: the next poll shows what remains to do."""
        try:
            await call_ok(plan.address_of(port), "CLUSTER", *words, timeout_ms=ORDER_MS)
            self._refusal = ""
        except Refused as error:
            self._refusal = f" ({error})"

    async def _retire(self, going: Sequence[int], plan: ClusterPlan, views: dict[int, NodeView]) -> None:
        """Removes nodes from the cluster and stops them.

        CLUSTER FORGET comes first, so their votes pass to other members. They redirect clients until they
        stop.
        """
        staying = [port for port in plan.node_ports if port not in going]
        asked = next((port for port in staying if port in views and not views[port].removed), None)
        if asked is None:  # without a view, a node with slots would pass for one that is forgotten already
            self._refusal = " (none of the other nodes answers)"
            await trio.sleep(POLL_INTERVAL_S)
            return
        self._refusal = ""  # an earlier FORGET may have succeeded without an answer
        members = {port: view for port, view in views.items() if not view.removed}
        await hand_over_backups(
            [views[port] for port in going if port in views and not views[port].owned],
            [members[port] for port in staying if port in members],
            self._reporter,
        )
        ids = {line.address: line.id for view in members.values() for line in view.lines}
        listed = plan.listed_addresses(views.values())
        for port in going:
            if member_id := members[port].id if port in members else ids.get(listed[port]):
                await self._send(plan, asked, "FORGET", member_id)
            if self._refusal and "Unknown node" not in self._refusal:
                await trio.sleep(POLL_INTERVAL_S)
                return  # the next poll retries
        self._refusal = ""
        self._down = [port for port in self._down if port in staying]  # a new node may get a freed port
        self._plan = await resize(plan, self._shape, staying)


async def resize(plan: ClusterPlan, shape: Shape, ports: Sequence[int]) -> ClusterPlan:
    """Makes the launcher supervise exactly the nodes at these ports. Returns its new plan. Raises Failed."""
    directory = plan.directory
    options = UpOptions(directory, shape.shards, shape.replicas, node_ports=tuple(ports))
    then = resolve(read_scaling(options, plan)).plan
    try:
        if ca_file(directory).exists() and len(then.certified_hosts) > len(plan.certified_hosts):
            certify_cluster(then)
        await reshape(directory, WantedNodes(then.shards, then.replicas, then.ports))
    except OSError as error:
        raise Failed(f"cannot write to {directory}: {error.strerror}") from None
    return then


def _has_to_save(view: NodeView) -> bool:
    return bool(view.number("grapevine_rdb_save_due"))


def _disk_trouble(step: ScaleStep, views: Mapping[int, NodeView]) -> str:
    """`disk_trouble` of the nodes whose files the step waits for."""
    targets = {move.target for move in step.moves}
    return disk_trouble(
        view for view in views.values() if view.id in targets or (view.owned and _has_to_save(view))
    )


def _zones(plan: ClusterPlan) -> dict[int, str]:
    return {process.port: plan.zone_of(process) for process in plan.nodes()}


def ports_for_new_nodes(plan: ClusterPlan, count: int) -> list[int]:
    """The lowest free ports for `count` new nodes.

    Raises:
        Failed: too few ports are free.
    """
    pages = plan.config.integer("http-port")
    first = plan.port + bool(plan.host)  # with --host, the first address is reserved for a router
    found: list[int] = []
    for port in range(first, PORT_MAX - BUS_OFFSET + 1):
        if {port - BUS_OFFSET, port, port + BUS_OFFSET} & {*plan.router_ports, *plan.node_ports, *found}:
            continue
        at = plan.client_address_of(port)
        offset = plan.http_offset(ProcessPlan(f"node-{port}", "node", port))
        if is_free(at.port, at.host) and (not pages or can_bind(pages + offset, SOCK_STREAM, at.host)):
            found.append(port)
            if len(found) == count:
                return found
    raise Failed(
        f"{count} more nodes need as many free ports from {plan.port} on, each with its port + {BUS_OFFSET}"
    )
