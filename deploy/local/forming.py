"""Polls a starting cluster, and sends the commands that form it: the I/O shell around formation.py."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import trio

from client.call import Refused, call_ok
from client.errors import Failed
from client.inspection.cluster_checks import open_bus
from client.inspection.node_view import POLL_TIMEOUT_MS, NodeView, observe_all
from client.topology import Address
from deploy.local.access.password import password_file
from deploy.local.child import now_ms
from deploy.local.crowding import crowded_settings, usable_cores
from deploy.local.formation import Command, Formation
from deploy.local.launched import Launched
from deploy.local.life import Stage
from deploy.processes import bytes_read
from deploy.spec.plan import ClusterPlan
from foundation.slots import SLOT_COUNT
from gossip.pacing import pause_ms

POLL_INTERVAL_MS: Final = 40  # between two polls of all processes
POLL_PER_PROCESS_MS: Final = 5  # each poll loads every member, so large clusters are polled less often
CROWDED_PAUSES: Final = 2  # between two polls of a crowded machine; see gossip/pacing.py
FORMATION_COMMAND_MS: Final = 10_000  # the machine may be busy starting the other processes
COMMANDS_AT_ONCE: Final = 32  # each leads to a vote, and the voters must still find time for leases
POLLS_AT_ONCE: Final = 24  # a member's time to answer must not include its wait for all the others
FORM_MS: Final = 60_000  # counts from the last progress in loading or copying data
FORM_PER_PROCESS_MS: Final = 1_000
TAKE_OVER_MS: Final = 20_000  # wait for an adopted cluster to be healthy, then report what is missing
LOCKED_OUT_S: Final = 5  # by then, every member knows the cluster's users
SETBACKS_MAX: Final = 4  # a node scans its files, loads them, and may then get a copy, each from byte 0


class Forming:
    """One wait for the processes of `plan` to be a ready cluster.

    Args:
        before_serving: called before any command that could let clients write, and when all is ready.
        on_writable: called after each poll in which all answer and clients can write, until it is ready.
        adopts: the processes ran before this launcher, so a replica may hold the only copy of some data.
    Attributes:
        seen: the last poll.
        waiting_for: what was missing in it; '' if nothing.
    """

    def __init__(
        self,
        cluster: Launched,
        plan: ClusterPlan,
        before_serving: Callable[[], None] = lambda: None,
        on_writable: Callable[[], None] = lambda: None,
        *,
        adopts: bool = False,
    ) -> None:
        self._cluster = cluster
        self._plan = plan
        self._before_serving = before_serving
        self._on_writable = on_writable
        self._adopts = adopts
        self._formation = Formation(plan, assign=not cluster.record.formed, empty=not self._adopts)
        # The plan's port, by address.
        self._ports = {plan.address_of(each.port): each.port for each in plan.processes()}
        self._is_crowded = bool(crowded_settings(cluster.plan, usable_cores()))
        self._refusals: dict[str, str] = {}  # the error of each command whose last try failed
        self._loaded: dict[int, int] = {}  # by port: how far it had loaded at the last poll
        self._setbacks = dict.fromkeys(self._ports.values(), 0)  # by port: how often its loading began anew
        self._admitted_s = trio.current_time()  # the last time that not all processes refused our login
        self.seen: dict[Address, NodeView | str] = dict.fromkeys(self._ports, "no answer")
        self.waiting_for = "the processes to answer"

    async def run(self) -> None:
        """Returns when the cluster is ready, or has stopped coming closer. Raises Failed without a login."""
        count = len(self._ports)
        limit_s = ((TAKE_OVER_MS if self._adopts else FORM_MS) + count * FORM_PER_PROCESS_MS) / 1000
        poll_timeout_ms = FORMATION_COMMAND_MS if self._is_crowded else POLL_TIMEOUT_MS
        with trio.move_on_after(limit_s) as limit:
            while True:
                self.seen = await _poll(list(self._ports), self.seen, poll_timeout_ms)
                if self._has_advanced() and not self._adopts:
                    limit.deadline = trio.current_time() + limit_s
                self._check_login()

                step = self._formation.next(self._views, now_ms())
                self.waiting_for = step.waiting_for
                if step.ready or step.commands:
                    self._before_serving()
                if step.ready:
                    return
                if self.all_answer and self.takes_writes:
                    self._on_writable()

                if self._cluster.stage is not Stage.SERVING:  # nothing would clear the line any more
                    self._cluster.reporter.progress(f"waiting for {self._awaited()}")
                await self._send_all(step.commands)
                rest_ms = (
                    CROWDED_PAUSES * pause_ms(count) if self._is_crowded else count * POLL_PER_PROCESS_MS
                )
                await trio.sleep((POLL_INTERVAL_MS + rest_ms) / 1000)

    @property
    def members(self) -> dict[Address, NodeView]:
        return {at: view for at, view in self.seen.items() if isinstance(view, NodeView) and not view.removed}

    @property
    def all_answer(self) -> bool:
        return len(self._views) == len(self._ports)

    @property
    def takes_writes(self) -> bool:
        """Whether clients can write to every slot, through every router. Replicas may be silent."""
        views = self._views
        routers = [views.get(each.port) for each in self._plan.router_processes()]
        if not all(view is not None and view.covers_all_slots for view in routers):
            return False

        writable = [view for view in views.values() if view.serving and not view.writes_refused]
        return sum(last - first + 1 for view in writable for first, last in view.owned) >= SLOT_COUNT

    def warnings(self) -> list[str]:
        """What is unusual about a cluster that serves."""
        found = self._formation.odd_ones(self._views) if self.all_answer else []
        found += map(str, open_bus(self._views.values()))
        if self.waiting_for:
            found.append(f"still waiting for {self._awaited()}; logs: {self._plan.directory}/*/node.log")
        return found

    def describe_failure(self) -> str:
        reasons = [view for view in self.seen.values() if isinstance(view, str)]
        reasons += [f"{command}: {text}" for command, text in self._refusals.items()]
        why = f" ({reasons[0]})" if reasons else ""
        directory = self._plan.directory
        return (
            f"the cluster in {directory} did not get ready: still waiting for {self.waiting_for}{why}; "
            f"logs: {directory}/*/node.log"
        )

    @property
    def _views(self) -> dict[int, NodeView]:
        return {self._ports[at]: view for at, view in self.seen.items() if isinstance(view, NodeView)}

    def _awaited(self) -> str:
        """`waiting_for`, but the owner of one shard need not know of slots and votes."""
        views = self._views.values()
        if self._plan.shards > 1 or len(views) < len(self._ports):
            return self.waiting_for
        if any(view.loading for view in views if view.role != "replica"):
            return "the data to load"
        if any(view.loading or not view.link_up for view in views if view.role == "replica"):
            return "a replica to get its copy"
        return "the processes to get ready"

    def _has_advanced(self) -> bool:
        """Whether a node has loaded more data. A copy that keeps beginning anew does not count."""
        views = self._views
        has_advanced = False
        for child in self._cluster.children:
            port = child.plan.port
            if child.process is None:
                continue
            if (view := views.get(port)) is not None:
                loaded = view.number("loading_loaded_bytes") + view.number("master_sync_read_bytes")
            else:  # it is silent while it scans its AOF
                loaded = bytes_read(child.process.pid) >> 20

            before = self._loaded.get(port, 0)
            self._loaded[port] = loaded
            self._setbacks[port] += view is not None and loaded < before
            has_advanced |= loaded != before and self._setbacks[port] <= SETBACKS_MAX
        return has_advanced

    def _check_login(self) -> None:
        if self._cluster.stage is not Stage.STARTING or not all(map(_refuses_login, self.seen.values())):
            self._admitted_s = trio.current_time()
        elif trio.current_time() - self._admitted_s > LOCKED_OUT_S:
            raise Failed(
                "the cluster's users have been changed, and its members have no valid login: write"
                f" the password of the user default into {password_file(self._plan.directory)}"
            )

    async def _send_all(self, commands: Sequence[Command]) -> None:
        """The last command goes after all the others, because the slot map needs their shards."""
        turns = trio.CapacityLimiter(COMMANDS_AT_ONCE)

        async def send_in_turn(command: Command) -> None:
            async with turns:
                await self._send(command)

        async with trio.open_nursery() as nursery:
            for command in commands[:-1]:
                nursery.start_soon(send_in_turn, command)
        for command in commands[-1:]:
            await self._send(command)

    async def _send(self, command: Command) -> None:
        """A refusal is only recorded: the next poll shows what remains to be done."""
        name = f"{' '.join(command.words)} to port {command.port}"
        address = self._plan.address_of(command.port)
        try:
            await call_ok(address, *command.words, timeout_ms=FORMATION_COMMAND_MS)
        except Refused as error:
            self._refusals[name] = str(error)
        else:
            self._refusals.pop(name, None)


async def _poll(
    addresses: Sequence[Address], last: dict[Address, NodeView | str], timeout_ms: int
) -> dict[Address, NodeView | str]:
    """Polls the processes in batches, the silent ones first, and stops after a batch with a silent one.

    Formation cannot go on while a process is silent, and a full poll would only slow it down.
    """
    found: dict[Address, NodeView | str] = {}
    silent_first = sorted(addresses, key=lambda where: isinstance(last[where], NodeView))
    for first in range(0, len(silent_first), POLLS_AT_ONCE):
        found |= await observe_all(silent_first[first : first + POLLS_AT_ONCE], timeout_ms)
        if any(isinstance(view, str) and not _refuses_login(view) for view in found.values()):
            break
    return last | found


def _refuses_login(view: NodeView | str) -> bool:
    return isinstance(view, str) and ("NOAUTH" in view or "WRONGPASS" in view)
