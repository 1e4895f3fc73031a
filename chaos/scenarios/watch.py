"""Shared by the scenarios: waits for a healthy cluster, runs writers, and reads their writes back.

A scenario waits for full recovery between faults. Otherwise it would blame a fault for the previous one's
damage.
"""

import random
import re
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final, Protocol

import trio

from chaos.checkers.losses import Loss, ghosts, missing_writes
from chaos.workloads.history import History, Write
from chaos.workloads.writers import Load, SlotGroup, write_steadily
from client.call import connect
from client.connection import ClusterClient, EndpointClient, WriteOutcome
from client.inspection.cluster_view import ClusterView
from client.inspection.databases import selection_of
from client.inspection.health import CONVERGENCE, MEMBER_STATES, judge
from client.inspection.member_health import ProblemKind
from client.inspection.node_view import call_as_tool, observe_all
from client.topology import Address, parse_nodes

POLL_INTERVAL_S: Final = 0.2
POLL_TIMEOUT_MS: Final = 1_000  # a frozen node delays each poll, and so the measured recovery, by this much
NOT_HEALED: Final = (
    MEMBER_STATES - {ProblemKind.NOT_SERVING, ProblemKind.NO_SLOTS} | CONVERGENCE | {ProblemKind.NO_ANSWER}
)


class CannotBegin(Exception):
    """The cluster's state does not allow this scenario. No fault was injected."""


class NotWhole(Exception):
    """The cluster did not become healthy in time. `reasons`: the problems at the last poll."""

    def __init__(self, message: str, reasons: Sequence[str]) -> None:
        super().__init__(message + (": " + "; ".join(reasons[:6]) if reasons else ""))
        self.reasons = tuple(reasons)


class NobodyRestarted(NotWhole):
    """Nothing restarted a killed process."""


@dataclass(frozen=True, slots=True)
class Timeouts:
    """How long to wait, in milliseconds.

    whole_ms: for the cluster to be healthy. The default allows a full sync of a few GB and a slow supervisor.
    restart_ms: for a killed process to answer again, before we conclude that nothing restarts it. At most
    whole_ms. Supervisors back off for some seconds.
    """

    whole_ms: float = 60_000.0
    restart_ms: float = 20_000.0

    def __post_init__(self) -> None:
        if not 0 < self.restart_ms <= self.whole_ms:
            raise ValueError(
                f"restart_ms={self.restart_ms}: more than 0 and at most whole_ms={self.whole_ms}"
            )


async def members(entry: Address, timeout_ms: float) -> list[Address]:
    """The addresses of all nodes that serve slots or replicate one that does, as `entry` knows them.

    Routers and empty nodes are members too, but hold nothing that could be lost or missed.

    Raises:
        NotConnected, ConnectionLost, BadView: `entry` is not a reachable cluster member.
    """
    lines = parse_nodes(await call_as_tool(entry, "CLUSTER", "NODES", timeout_ms=timeout_ms), entry)
    owners = {line.id for line in lines if line.slot_count}
    return sorted(line.address for line in lines if line.id in owners or line.primary_id in owners)


@dataclass(frozen=True, slots=True)
class Way:
    """How the writers reach the cluster under test.

    Attributes:
        endpoint: a router's port that forwards to the primary; None: writers connect to `members` directly.
    """

    members: tuple[Address, ...]
    endpoint: Address | None = None

    def connect(self, op_timeout_ms: float) -> ClusterClient:
        if self.endpoint is not None:
            return EndpointClient(self.endpoint, op_timeout_ms=op_timeout_ms)
        return ClusterClient(self.members, op_timeout_ms=op_timeout_ms)


async def way_in(entry: Address, members: Sequence[Address], timeout_ms: float) -> Way:
    """Uses `entry` itself if it is an endpoint, so that the run measures what its clients see.

    Raises:
        NotConnected, ConnectionLost, BadView: as `members`.
    """
    lines = parse_nodes(await call_as_tool(entry, "CLUSTER", "NODES", timeout_ms=timeout_ms), entry)
    itself = any("myself" in line.flags and line.address.port == entry.port for line in lines)
    async with connect(entry, timeout_ms) as connection:
        now = await selection_of(connection)
    needs_proxy = now is not None and now.layout is not None and now.layout.is_whole(0)
    return Way(tuple(members), None if itself and not needs_proxy else entry)


async def poll(addresses: Sequence[Address]) -> ClusterView:
    """The current view of these members."""
    return ClusterView.of(await observe_all(addresses, POLL_TIMEOUT_MS))


async def whole_at_start(
    entry: Address, timeouts: Timeouts, say: Callable[[str], None]
) -> tuple[list[Address], ClusterView]:
    """The members and their view, once the cluster is healthy. Raises CannotBegin, or as `members`."""
    addresses = await members(entry, timeout_ms=1_000)
    if not addresses:
        raise CannotBegin(f"the cluster at {entry} serves no slots yet; create it first")
    try:
        return addresses, await wait_whole(addresses, timeouts, say=say)
    except NotWhole as error:
        raise CannotBegin(str(error)) from None


async def wait_whole(
    addresses: Sequence[Address],
    timeouts: Timeouts,
    *,
    killed: Address | None = None,
    say: Callable[[str], None] = lambda _: None,
) -> ClusterView:
    """Polls until the cluster is healthy, and returns that view.

    Args:
        killed: a node whose process was killed; if it never answers within timeouts.restart_ms, we give up.
        say: gets the first remaining problem, whenever it changes.
    Raises:
        NobodyRestarted, NotWhole: with the last reasons.
    """
    began = trio.current_time()
    offsets: dict[Address, int] = {}
    returned = killed is None
    last_reported = ""
    while True:
        views = await observe_all(addresses, POLL_TIMEOUT_MS)
        view = ClusterView.of(views)
        reasons = [each.text for each in judge(views, NOT_HEALED, offsets_before=offsets)]
        if not reasons:
            return view
        offsets = {address: node.offset for address, node in view.nodes.items()}
        returned = returned or killed in view.nodes
        waited_ms = (trio.current_time() - began) * 1000
        if not returned and waited_ms >= timeouts.restart_ms:
            raise NobodyRestarted(
                f"nothing restarted the killed node {killed} within {timeouts.restart_ms / 1000:.0f} s",
                reasons,
            )
        if waited_ms >= timeouts.whole_ms:
            raise NotWhole(f"the cluster is not healthy after {timeouts.whole_ms / 1000:.0f} s", reasons)
        # Do not report a lag again just because its size changed.
        kind = re.sub(r"\d+ bytes", "bytes", reasons[0])
        if kind != last_reported and waited_ms > 1_000:
            last_reported = kind
            say(f"waiting: {reasons[0]}")
        await trio.sleep(POLL_INTERVAL_S)


class Writes(Protocol):
    """The fields of a plan that configure its writers."""

    @property
    def seed(self) -> int: ...
    @property
    def load(self) -> Load: ...
    @property
    def timeouts(self) -> Timeouts: ...
    @property
    def op_timeout_ms(self) -> float: ...


@asynccontextmanager
async def writing(
    plan: Writes,
    groups: Sequence[SlotGroup],
    way: Way,
    history: History,
    clock_ms: Callable[[], float],
) -> AsyncGenerator[None]:
    """Runs writers on every shard during the block, which begins once each shard has acknowledged a write.

    Raises:
        CannotBegin: some shard acknowledges none within timeouts.whole_ms.
    """
    async with trio.open_nursery() as nursery:

        async def writers(task_status: trio.TaskStatus[None]) -> None:
            await write_steadily(
                groups,
                way.connect,
                plan.load,
                history,
                # Not derived from the seed: a repeated run would find the first run's writes, and miss its
                # own losses.
                run=f"{random.SystemRandom().getrandbits(48):012x}",
                rng=random.Random(plan.seed + 1),
                op_timeout_ms=plan.op_timeout_ms,
                clock_ms=clock_ms,
                task_status=task_status,
            )

        with trio.move_on_after(plan.timeouts.whole_ms / 1000) as first_writes:
            await nursery.start(writers)
        if first_writes.cancelled_caught:
            raise CannotBegin("some shard acknowledges no write at all")
        yield
        nursery.cancel_scope.cancel()


async def read_back(
    way: Way, writes: Sequence[Write], timeouts: Timeouts, op_timeout_ms: float
) -> tuple[list[Loss], tuple[Write, ...], str]:
    """Reads back the acknowledged and the refused writes.

    Returns the missing writes, the refused writes that exist, and an error text. The text is '' unless the
    reads did not finish within timeouts.restart_ms.
    """
    keys = [each.key for each in writes if each.outcome is not WriteOutcome.UNKNOWN]
    async with way.connect(max(op_timeout_ms, 1_000)) as client:
        try:
            found = await client.read_all(keys, limit_ms=timeouts.restart_ms)
        except TimeoutError as error:
            return [], (), str(error)
    return missing_writes(writes, found), tuple(ghosts(writes, found)), ""
