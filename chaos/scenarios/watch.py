"""Shared by the scenarios: waits for a healthy cluster, runs writers, and reads their writes back.

A scenario waits for full recovery between faults. Otherwise it would blame a fault for the previous one's
damage.
"""

import random
import re
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import batched
from typing import Final, Protocol

import trio

from chaos.checkers.losses import Loss, ghosts, missing_writes
from chaos.scenarios.timings import Timings, timings_of
from chaos.workloads.history import History, Write
from chaos.workloads.writers import Load, SlotGroup, tags_for, write_steadily
from client.call import connect
from client.connection import ClusterClient, EndpointClient, WriteOutcome
from client.inspection.cluster_view import ClusterView
from client.inspection.databases import selection_of
from client.inspection.health import CONVERGENCE, MEMBER_STATES, judge
from client.inspection.member_health import ProblemKind
from client.inspection.node_view import call_as_tool, observe_all
from client.resp import ErrorReply, encode_command
from client.topology import Address, NodeLine, parse_nodes
from foundation.slots import slot_of
from node.engine.structures.whole_databases import home_of

POLL_INTERVAL_S: Final = 0.2
WRITES_POLL_INTERVAL_S: Final = 0.02
POLL_TIMEOUT_MS: Final = 1_000  # a frozen node delays each poll, and so the measured recovery, by this much
ASK_TIMEOUT_MS: Final = 5_000
REDIRECT_PROBES: Final = 16
DELETED_AT_ONCE: Final = 500
PASSING_ERRORS: Final = ("CLUSTERDOWN", "TRYAGAIN", "LOADING", "NOREPLICAS")  # as of a new cluster
NOT_CHECKED: Final = "the run was broken off"
NOT_HEALED: Final = (
    MEMBER_STATES - {ProblemKind.NOT_SERVING, ProblemKind.NO_SLOTS} | CONVERGENCE | {ProblemKind.NO_ANSWER}
)


class CannotBegin(Exception):
    """The cluster's state does not allow this scenario. No fault was injected."""


class NoWrites(Exception):
    """A shard has acknowledged none of the first writes. Others may have."""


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
    return [line.address for line in await _member_lines(entry, timeout_ms)]


async def _member_lines(entry: Address, timeout_ms: float) -> list[NodeLine]:
    lines = parse_nodes(await call_as_tool(entry, "CLUSTER", "NODES", timeout_ms=timeout_ms), entry)
    owners = {line.id for line in lines if line.slot_count}
    holders = (line for line in lines if line.id in owners or line.primary_id in owners)
    return sorted(holders, key=lambda line: line.address)


@dataclass(frozen=True, slots=True)
class Way:
    """How the writers reach the cluster under test.

    Attributes:
        endpoint: a router's port that forwards to the primary; None: writers connect to `members` directly.
        only_slot: the slot of all keys, if database 0 is whole.
    """

    members: tuple[Address, ...]
    endpoint: Address | None = None
    only_slot: int | None = None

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
        probes = [encode_command("GET", f"chaos:{number}") for number in range(REDIRECT_PROBES)]
        replies = await connection.pipeline(probes)

    if now is not None and now.layout is not None and now.layout.is_whole(0):
        return Way(tuple(members), entry, home_of(0))
    # A load balancer or a forwarded port has another number than the member behind it.
    redirects = any(isinstance(each, ErrorReply) and each.code == "MOVED" for each in replies)
    return Way(tuple(members), None if itself or redirects else entry)


async def poll(addresses: Sequence[Address]) -> ClusterView:
    """The current view of these members."""
    return ClusterView.of(await observe_all(addresses, POLL_TIMEOUT_MS))


async def wait_whole(
    addresses: Sequence[Address],
    timeouts: Timeouts,
    *,
    ids: Sequence[str] = (),
    killed: str = "",
    say: Callable[[str], None] = lambda _: None,
) -> ClusterView:
    """Polls until the cluster is healthy, and returns that view.

    Args:
        ids: those of the members at `addresses`. With them, a member is followed to a new address.
        killed: the id of a killed node; if it never answers within timeouts.restart_ms, we give up.
        say: gets the first remaining problem, whenever it changes.
    Raises:
        NobodyRestarted, NotWhole: with the last reasons.
    """
    began = trio.current_time()
    offsets: dict[Address, int] = {}
    returned = not killed
    last_reported = ""
    while True:
        views = await observe_all(addresses, POLL_TIMEOUT_MS)
        view = ClusterView.of(views)
        reasons = [each.text for each in judge(views, NOT_HEALED, offsets_before=offsets)]
        if ids and (moved := relocated(addresses, ids, view)) != list(addresses):
            addresses, reasons = moved, [*reasons, "a member has another address"]
        if not reasons:
            return view

        offsets = {address: node.offset for address, node in view.nodes.items()}
        returned = returned or any(node.id == killed for node in view.nodes.values())
        waited_ms = (trio.current_time() - began) * 1000
        if not returned and waited_ms >= timeouts.restart_ms:
            raise NobodyRestarted(
                f"nothing restarted the killed node {addresses[ids.index(killed)]} within"
                f" {timeouts.restart_ms / 1000:.0f} s",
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


def relocated(addresses: Sequence[Address], ids: Sequence[str], view: ClusterView) -> list[Address]:
    """Where to ask each member next. The others may know a new address of one that has not answered."""

    def address_of(member_id: str, last: Address) -> Address:
        if last in view.nodes and view.nodes[last].id == member_id:
            return last
        listed = (line for node in view.nodes.values() for line in node.lines if line.id == member_id)
        return next((line.address for line in listed if line.address != last), last)

    return [address_of(*each) for each in zip(ids, addresses, strict=True)]


def slot_groups(view: ClusterView) -> list[SlotGroup]:
    """The slots of each primary, in slot order."""
    ranges = next(iter(view.nodes.values())).ranges
    slots: dict[Address, set[int]] = {}
    for each in ranges:
        slots.setdefault(each.primary, set()).update(range(each.first, each.last + 1))
    return [
        SlotGroup(index, address, frozenset(held))
        for index, (address, held) in enumerate(sorted(slots.items(), key=lambda item: min(item[1])))
    ]


def owner_of(view: ClusterView, slot: int) -> Address | None:
    """The primary of `slot`, according to the first node that answered."""
    for node in view.nodes.values():
        return next((each.primary for each in node.ranges if each.first <= slot <= each.last), None)
    return None


class Writes(Protocol):
    """The fields of a plan that configure its writers."""

    @property
    def entry(self) -> Address: ...
    @property
    def max_gap_ms(self) -> float | None: ...
    @property
    def seed(self) -> int: ...
    @property
    def load(self) -> Load: ...
    @property
    def timeouts(self) -> Timeouts: ...
    @property
    def op_timeout_ms(self) -> float: ...


@dataclass(slots=True)
class Subject:
    """The cluster under test.

    Attributes:
        view: from the last time that it was healthy.
        groups: the shards that get writes.
        evicted_before: how many keys the members had evicted at the start.
    """

    view: ClusterView
    way: Way
    groups: Sequence[SlotGroup]
    timings: Timings
    evicted_before: int = field(init=False)
    _evicted_by_run: dict[str, int] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self._note_evictions(self.view)
        self.evicted_before = sum(self._evicted_by_run.values())

    @property
    def evicted(self) -> int:
        """How many keys the members have evicted since the start, as of the last `look`."""
        return sum(self._evicted_by_run.values()) - self.evicted_before

    async def look(self) -> ClusterView:
        """The current view."""
        view = await poll(self.way.members)
        self._note_evictions(view)
        return view

    def _note_evictions(self, view: ClusterView) -> None:
        """A restarted member counts from 0 again."""
        for node in view.nodes.values():
            self._evicted_by_run[node.info.get("run_id", node.id)] = node.number("evicted_keys")

    async def heal(self, timeouts: Timeouts, say: Callable[[str], None], *, killed: str = "") -> None:
        """Waits until it is healthy, and notes where its members are by then. Raises NotWhole."""
        ids = [node.id for node in self.view.nodes.values()]
        self.view = await wait_whole(self.way.members, timeouts, ids=ids, killed=killed, say=say)
        self.way = replace(self.way, members=tuple(self.view.nodes))


async def examine(plan: Writes, say: Callable[[str], None]) -> Subject:
    """The checks with which every scenario begins. They change nothing.

    Raises:
        CannotBegin: the cluster is out of reach or unhealthy, or would refuse the writes or reads.
        NoAnswer, BadView: plan.entry is not a member of a cluster.
    """
    view = await _whole_at_start(plan.entry, plan.timeouts, say)
    way = await way_in(plan.entry, list(view.nodes), ASK_TIMEOUT_MS)
    groups = [each for each in slot_groups(view) if way.only_slot is None or way.only_slot in each.slots]
    await _check_usable(way, groups, plan.timeouts)
    return Subject(view, way, groups, await timings_of(view, plan.op_timeout_ms, plan.max_gap_ms))


async def _whole_at_start(entry: Address, timeouts: Timeouts, say: Callable[[str], None]) -> ClusterView:
    lines = await _member_lines(entry, ASK_TIMEOUT_MS)
    if not lines:
        raise CannotBegin(f"the cluster at {entry} serves no slots yet; create it first")
    addresses, ids = [line.address for line in lines], [line.id for line in lines]

    # Behind a forwarded port, the members' addresses may lead nowhere, or to another cluster.
    views = await observe_all(addresses, ASK_TIMEOUT_MS)
    if not any(node.id in ids for node in ClusterView.of(views).nodes.values()):
        first = views[addresses[0]]
        reason = first if isinstance(first, str) else f"another server is at {addresses[0]}"
        raise CannotBegin(
            f"{entry} answers, but none of its nodes does ({reason}). The harness must reach each node:"
            " run it in their network, or for pods add --kubernetes NAME"
        )

    try:
        view = await wait_whole(addresses, timeouts, ids=ids, say=say)
    except NotWhole as error:
        raise CannotBegin(str(error)) from None
    if strangers := [str(address) for address, node in view.nodes.items() if node.id not in ids]:
        raise CannotBegin(f"a member of another cluster is at {', '.join(strangers)}")
    return view


async def _check_usable(way: Way, groups: Sequence[SlotGroup], timeouts: Timeouts) -> None:
    """SET XX of a key that does not exist meets all that refuses a write, and writes nothing."""
    deadline_s = trio.current_time() + timeouts.whole_ms / 1000

    async def probe(kind: str, command: str, key: bytes, *more: str) -> None:
        send = partial(client.write, command, key, *more, key=key)
        while (result := await send()).outcome is not WriteOutcome.ACKNOWLEDGED:
            stays = isinstance(result.reply, ErrorReply) and result.reply.code not in PASSING_ERRORS
            if stays or trio.current_time() > deadline_s:
                raise CannotBegin(f"the cluster takes no {kind} keys such as chaos:*: {result.detail}")
            await trio.sleep(POLL_INTERVAL_S)

    async with way.connect(ASK_TIMEOUT_MS) as client:
        for (tag,) in tags_for(groups, random.SystemRandom(), wanted=1):
            key = b"chaos:{%b}:probe" % tag
            await probe("write to", "SET", key, "", "XX")
            await probe("read of", "GET", key)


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
        NoWrites: some shard acknowledges none within timeouts.whole_ms.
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
            raise NoWrites("some shard acknowledges no write at all")
        yield
        nursery.cancel_scope.cancel()


async def await_writes(groups: Sequence[SlotGroup], history: History, timeouts: Timeouts) -> None:
    """Waits until each shard acknowledges another write, so that no measurement ends within a gap.

    Raises:
        NotWhole: some shard does not, although its members may look healthy.
    """
    reasons = {each.index: "no reply" for each in groups}
    with trio.move_on_after(timeouts.whole_ms / 1000):
        while reasons:
            seen = len(history)
            await trio.sleep(WRITES_POLL_INTERVAL_S)
            for write in history.since(seen):
                if write.outcome is WriteOutcome.ACKNOWLEDGED:
                    reasons.pop(write.group, None)
                elif write.group in reasons:
                    reasons[write.group] = write.detail

    if reasons:
        raise NotWhole(
            f"no write is acknowledged for {timeouts.whole_ms / 1000:.0f} s",
            [f"shard {index + 1}: {reason}" for index, reason in reasons.items()],
        )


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


async def delete_keys(way: Way, history: History, timeouts: Timeouts) -> str:
    """Deletes the key of each write, whatever its outcome was. Returns why some are left, or ''."""
    by_place: defaultdict[tuple[int, int], list[bytes]] = defaultdict(list)
    for write in history.since(0):
        by_place[write.group, slot_of(write.key)].append(write.key)

    reasons: dict[int, str] = {}  # by shard, so that one that is down costs one timeout and spares no other
    with trio.move_on_after(timeouts.whole_ms / 1000):
        async with way.connect(ASK_TIMEOUT_MS) as client:
            for (group, _), keys in by_place.items():
                for part in batched(keys, DELETED_AT_ONCE, strict=False):
                    if group in reasons:
                        break
                    result = await client.write("DEL", *part, key=part[0])
                    if result.outcome is not WriteOutcome.ACKNOWLEDGED:
                        reasons[group] = result.detail
        return next(iter(reasons.values()), "")
    return f"deleting them took more than {timeouts.whole_ms / 1000:.0f} s"
