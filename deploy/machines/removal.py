"""Takes a machine out of a cluster for good, whether it runs or is lost.

    forget dead members -> drain -> hand over data and votes -> forget the rest -> spread the primaries

The members hand over by themselves, once the wanted shape names them as spare (node/slots/shape_planner.py).
Each step starts from what the cluster reports, so the same command resumes after an interruption.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call, call_ok
from client.connection import ConnectionLost, NoAnswer
from client.errors import Failed
from client.inspection.app_hosts import app_routers
from client.inspection.finding import Finding
from client.inspection.member_health import disk_trouble
from client.inspection.node_view import NodeView, call_as_tool, observe_all
from client.resp import ErrorReply
from client.slot_moves import Interrupted, is_moving, repeated_failure
from client.topology import Address
from deploy.advice.parameter_checks import check_parameters
from deploy.backups.hand_over import hand_over_backups, stranded_backups
from deploy.local.reshaping import foresee, shape_of
from deploy.machines.survey import Survey, survey_when_ready
from deploy.operations.consent import is_accepted
from deploy.operations.failovers import fail_over, spread_primaries
from deploy.operations.placement import repair_placement
from deploy.operations.primaries import failovers_to_drain
from deploy.operations.rebalancing import room_warning
from deploy.operations.roles import planned_nodes
from deploy.operations.rolling import HEALTHY_S, POLL_S, LoadingWatch
from deploy.operations.scale_remote import MORE, SHAPE_TIMEOUT_MS
from gossip.shape import Shape

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

MACHINES_MIN: Final = 3  # with fewer, one machine holds a majority of the voters
CALM_S: Final = 1.0  # for the members' reports to show a new shape
ASKED_MAX: Final = 3  # nodes for the last command; each can cost a timeout


async def remove(
    address: Address,
    machine: str,
    reporter: InteractiveReporter,
    stop: trio.Event,
    *,
    shards: int | None,
    replicas: int | None,
    dry_run: bool,
    nodes: Collection[Address] = (),
    agreed: Collection[Finding] = (),
) -> int:
    """Returns 0 when the machine is removed, and 1 if the user declines.

    Args:
        shards, replicas: the shape afterwards; None keeps the current number.
        nodes: remove only these. `machine` is then their name in messages.
        agreed: see `is_accepted`.
    Raises:
        Failed, ShapeError, NoAnswer: the cluster cannot do without the machine, or a step has failed.
        Interrupted: `stop` was set.
    """
    found = await survey_when_ready(address, machine, reporter, stop, even_former=True, nodes=nodes)
    before = shape_of([each for each in found.views if each.owned or each.primary_id] or found.views, None)
    after = Shape(
        before.shards if shards is None else shards, before.replicas if replicas is None else replicas
    )
    removal = _Removal(machine, found, _member_to_ask(found), before, after, reporter, stop)
    if not await removal.propose(agreed):
        return 1
    if not dry_run:
        await removal.carry_out()
    return 0


def _member_to_ask(found: Survey) -> NodeView:
    """A node that stays."""
    able = [each for each in found.elsewhere if each.role != "router"]
    if not able:
        raise Failed("no node on another machine answers")
    return min(able, key=lambda each: (not each.owned, each.loading))


@dataclass(frozen=True, slots=True)
class _Removal:
    """One run. `before` and `after` are the cluster's shapes, and `asked` takes the commands."""

    machine: str
    found: Survey
    asked: NodeView
    before: Shape
    after: Shape
    reporter: InteractiveReporter
    stop: trio.Event

    @property
    def _nodes_left(self) -> int:
        return sum(each.role != "router" for each in self.found.elsewhere)

    async def propose(self, agreed: Collection[Finding]) -> bool:
        """Shows the plan and its harm. Returns whether the user accepts it. Raises Failed if nodes lack."""
        found, after = self.found, self.after
        has_copies = any(each.owned or each.primary_id for each in found.here)
        if self._nodes_left < after.nodes and (has_copies or after != self.before):
            shards = self._nodes_left // (1 + after.replicas)
            fitting = f"--shards {shards}" if shards else f"--shards 1 --replicas {self._nodes_left - 1}"
            raise Failed(
                f"without {self.machine}, {self._nodes_left} of the {after.nodes} nodes for {after} are"
                " left, so nothing has changed. Start its replacement first, or shrink the cluster with"
                f" {fitting}"
            )
        members = [
            *(str(each.address) for each in found.here),
            *(f"{at} (down)" for at in (found.dead | found.lost).values()),
        ]
        self.reporter.note(f"to {after}, without {', '.join(sorted(members)) or self.machine}")
        if warning := await self._room_warning():
            self.reporter.note(warning)
        findings = await check_parameters(
            {each.address: each for each in found.views}, {}, replicas=after.replicas
        )
        findings += await stranded_backups(found.views, sorted(map(str, found.down_nodes)))
        of_apps = app_routers({each.address: each for each in found.views})
        voting = {each.place.machine for each in found.elsewhere if each.address not in of_apps}
        if any(each.address not in of_apps for each in found.here) and len(voting) < MACHINES_MIN:
            findings.append(
                Finding(f"with fewer than {MACHINES_MIN} machines, the loss of one can stop the cluster")
            )
        if found.has_all_routers:
            findings.append(Finding("no router is left to serve clients"))
        return await is_accepted(self.reporter, findings, self.stop, has_warned=bool(warning), agreed=agreed)

    async def _room_warning(self) -> str:
        leaving = {each.id for each in self.found.here}
        nodes = [replace(each, spare=each.id in leaving) for each in planned_nodes(self.found.views)]
        return await room_warning(*foresee(nodes, self.after), self.found.views)

    async def carry_out(self) -> None:
        """Raises Failed, NoAnswer or Interrupted. The cluster then returns to its shape."""
        leaving = {await _id_of(each): each for each in self.found.here}
        await self._want(self.before, ())  # a cluster of pods refuses this, before anything has changed

        try:
            for member_id, address in self.found.dead.items():
                await self._forget(member_id, address)
            for member_id in self.found.lost:
                for view in self.found.remembering(member_id):
                    await call_ok(view.address, "CLUSTER", "FORGET", member_id, timeout_ms=SHAPE_TIMEOUT_MS)

            # The members would fail over too, but while the voters change: clients may then wait a lease.
            for machine in {each.place.machine for each in self.found.here}:
                failovers = [
                    each
                    for each in failovers_to_drain(self.found.views, machine)
                    if each.primary.id in leaving and each.successor.id not in leaving
                ]
                await fail_over(failovers, self.reporter, self.stop, dry_run=False)

            await self._want(self.after, list(leaving))
            views = await self._wait_for_shape()
            await hand_over_backups(
                [each for each in views if each.id in leaving],
                [each for each in views if each.id not in leaving],
                self.reporter,
            )
        except Failed, Interrupted:
            await self._end_with(self.before)
            raise

        try:
            for member_id, view in sorted(leaving.items(), key=lambda each: each[1].role != "router"):
                await self._forget(member_id, view.address)
                if view.role == "router":
                    await self._drain_router(view.address)
        finally:
            await self._end_with(self.after)

        self.reporter.note(
            f"{self.machine} is removed{': you can shut it down' if self.found.is_whole_machine else ''}"
        )
        if (missing := self.after.nodes - self._nodes_left) > 0:
            self.reporter.warn(f"replicas missing: {missing}. Add a machine, and run grapevine scale")

        with suppress(Interrupted):  # the machine is gone, and `grapevine rebalance` does the rest
            await repair_placement(self.asked.address, self.reporter, self.stop, dry_run=False)
            await spread_primaries(self.asked.address, self.reporter, self.stop, dry_run=False)

    async def _send(self, *words: str | int) -> None:
        await call_ok(self.asked.address, "CLUSTER", *words, timeout_ms=SHAPE_TIMEOUT_MS)

    async def _want(self, shape: Shape, spare: Sequence[str]) -> None:
        await self._send("SHAPE", shape.shards, shape.replicas, "WITHOUT", *spare)

    async def _end_with(self, shape: Shape) -> None:
        """Leaves no member marked as spare, and no wanted shape where there was none."""
        words = ("NONE",) if self.asked.shape is None else (shape.shards, shape.replicas, "WITHOUT")
        staying = [each.address for each in self.found.elsewhere if each.role != "router"]
        *first, last = list(dict.fromkeys([self.asked.address, *staying]))[:ASKED_MAX]
        for address in first:
            with suppress(Refused):  # its crashes may be why the removal ends, and any node can do this
                await call_ok(address, "CLUSTER", "SHAPE", *words, timeout_ms=SHAPE_TIMEOUT_MS)
                return
        await call_ok(last, "CLUSTER", "SHAPE", *words, timeout_ms=SHAPE_TIMEOUT_MS)

    async def _wait_for_shape(self) -> list[NodeView]:
        """Returns the views of the nodes, once they have nothing left to do."""
        addresses = [each.address for each in self.found.views if each.role != "router"]
        loading = LoadingWatch()
        last = ""
        earlier = set[str]()
        changed_s = progressed_s = trio.current_time()

        while not self.stop.is_set():
            seen = await observe_all(addresses)
            views = [each for each in seen.values() if isinstance(each, NodeView)]
            pending = self._pending(views)
            now_s = trio.current_time()

            if is_loading := loading.sees_progress(seen):
                changed_s = progressed_s = now_s
            crashing = loading.crashing()
            if pending != last:
                if not crashing or pending not in earlier:  # each crash brings the same steps back
                    progressed_s = now_s
                last = pending
                changed_s = now_s
                earlier.add(pending)

            if not pending and now_s - changed_s >= CALM_S:
                return views
            if pending and now_s - progressed_s > HEALTHY_S:
                hints = (f"{at} keeps restarting: see its log" for at in crashing)
                await self._check_progress(views, "; ".join([pending, *hints]))
                progressed_s = trio.current_time()
            last_step = "waits for a leaving node to load its data" if is_loading else "final check"
            self.reporter.progress(f"removing {self.machine}: {pending or last_step}")
            await trio.sleep(CALM_S)  # each poll costs every node a TLS handshake
        raise Interrupted

    def _pending(self, views: Sequence[NodeView]) -> str:
        """What must still happen before the machine's members may go; '' if nothing."""
        answered = {each.id: each for each in views}
        for each in self.found.elsewhere:
            if each.role != "router" and each.id not in answered:
                return f"waits for {each.address} to answer"
        shape, leaving = answered[self.asked.id].shape, answered[self.asked.id].leaving
        are_marked = all(each.id in leaving for each in self.found.here if each.role != "router")
        if shape is None or Shape(shape.shards, shape.replicas) != self.after or not are_marked:
            return "another client has changed the target topology"
        if shape.to_do and not (shape.to_do.endswith(MORE) and self._nodes_left < self.after.nodes):
            return shape.to_do
        if loading := [each.address for each in views if each.loading and each.id not in leaving]:
            return f"waits for {loading[0]} to load its data"
        unsaved = (each for each in views if each.owned and each.number("grapevine_rdb_save_due"))
        return next((f"waits for {each.address} to save the slots that have arrived" for each in unsaved), "")

    async def _check_progress(self, views: Sequence[NodeView], pending: str) -> None:
        """Raises Failed, unless a large slot or snapshot explains the wait."""
        primaries = [each for each in views if each.owned]
        leaving = {each.id for each in self.found.here}
        if trouble := disk_trouble(each for each in primaries if each.id not in leaving):
            raise Failed(f"{self.machine} is not removed, because the slots cannot be saved: {trouble}")
        for each in primaries:
            if why := await repeated_failure(each.address):
                raise Failed(f"{self.machine} is not removed, because slots cannot be moved: {why}")
        if not any(
            [each.number("rdb_bgsave_in_progress") or await is_moving(each.address) for each in primaries]
        ):
            raise Failed(f"the removal of {self.machine} makes no progress, and has stopped: {pending}")

    async def _forget(self, member_id: str, address: Address) -> None:
        self.reporter.progress(f"removing {address}")
        deadline_s = trio.current_time() + HEALTHY_S
        while True:
            try:
                return await self._send("FORGET", member_id)
            except Refused as error:  # the voters may be changing
                if "Unknown node" in str(error):
                    return None
                if self.stop.is_set():
                    raise Interrupted from None
                if trio.current_time() > deadline_s:
                    raise Failed(f"{address} is still a member: {error}") from None
            await trio.sleep(POLL_S)

    async def _drain_router(self, address: Address) -> None:
        """Sends its clients to other routers, because a removed one hears of no failover."""
        with trio.move_on_after(SHAPE_TIMEOUT_MS / 1000):
            while isinstance(view := (await observe_all([address]))[address], NodeView) and not view.removed:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        try:
            reply = await call(address, "SHUTDOWN", timeout_ms=SHAPE_TIMEOUT_MS)
        except ConnectionLost:  # it exits without a reply
            return
        except NoAnswer as error:
            reply = ErrorReply(str(error))
        if isinstance(reply, ErrorReply):
            self.reporter.warn(f"the router {address} may still have clients, so stop it now: {reply.text}")


async def _id_of(view: NodeView) -> str:
    """The view of a router has no id."""
    if view.id:
        return view.id
    if not isinstance(reply := await call_as_tool(view.address, "CLUSTER", "MYID"), bytes):
        raise Failed(f"{view.address} does not tell its id: {reply!r:.200}")
    return reply.decode()
