"""Makes a database with keys spread or whole, in the stages of node/kinds/change.py.

It stores nothing itself: the cluster knows how far a change has come. After a passing trouble, such as a
failover, the attempt is aborted, so that clients go on, and another one begins.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from client.call import call, call_ok, connect
from client.connection import Connection, NoAnswer
from client.errors import Failed, NotYet, Occupied
from client.inspection.cluster_view import ClusterView
from client.inspection.databases import layout_of
from client.inspection.discovery import first_answering, members_at
from client.inspection.node_view import NodeView
from client.resp import ErrorReply, Reply
from client.topology import Address
from deploy.operations.kind_plan import KindPlan, ShardFacts
from foundation.slots import SLOT_COUNT
from node.backups.primaries import TRY_AGAIN, first_failure
from node.cluster.time_limits import FREEZE_S
from node.databases import SETTING
from node.engine.data.database_layout import Place
from node.engine.requests.phrases import Cause
from node.kinds.change import KindChange, Stage, Step

ATTEMPTS_MAX: Final = 3
REPLY_MS: Final = 15_000
READY_S: Final = 5.0  # for members to get ready while clients wait
HEALED_S: Final = 60.0  # for all shards to have a primary and their slots, while clients are served
SEALED_S: Final = 60.0  # for a shard's files and replicas while clients wait, plus the time for its size
SLOW_DISK_BYTES_PER_S: Final = 10_000_000
RENEW_S: Final = FREEZE_S / 4
POLL_S: Final = 0.02
LOOK_S: Final = 0.2
WORD_BYTES: Final = 1 << 19  # below the lowest `proto-max-bulk-len`, which one key may exceed
KIND: Final = ("CLUSTER", "SYNCSLOTS", "KIND")


class DatabaseChange:
    """Call `plan`, and then `run`. Both raise Failed, and use the task's login and TLS.

    Args:
        address: of any member.
        progress: gets each step before it begins, and what it waits for.

    Attributes:
        pause_s: for how long clients have waited in the last attempt.
    """

    def __init__(self, address: Address, target: Place, progress: Callable[[str], None]) -> None:
        self._members, self._target, self._progress = [address], target, progress
        self.pause_s = 0.0

    async def plan(self, *, waits: bool = True) -> KindPlan | None:
        """Returns None if the database has that kind.

        Args:
            waits: for the end of an earlier change. Otherwise that is a failure.
        """
        return await self._when_settled(self._plan_for, waits=waits)

    async def _when_settled[T](self, work: Callable[[Sequence[NodeView]], Awaitable[T]], *, waits: bool) -> T:
        deadline = trio.current_time() + HEALED_S
        while True:
            try:
                shards = await self._shards()
                if not (earlier := _unfinished(shards)):
                    return await work(shards)
                if not waits:
                    raise Failed(f"another change is under way ({earlier})")
                self._progress(earlier)
                deadline = trio.current_time() + HEALED_S
            except (NotYet, NoAnswer) as error:
                if trio.current_time() > deadline:
                    raise Failed(f"{error}; gave up after {HEALED_S:.0f} s") from None
                self._progress(f"waiting: {error}")
            await trio.sleep(LOOK_S)

    async def run(self, *, may_overfill: bool = False) -> None:
        """Returns when the database has its new kind, and the original keys are deleted.

        Args:
            may_overfill: switch even if the copy leaves a shard above `maxmemory`.
        """
        troubles: list[str] = []
        while (plan := await self.plan()) is not None:
            if len(troubles) == ATTEMPTS_MAX:
                raise Failed(f"{troubles[-1]}; gave up after {ATTEMPTS_MAX} attempts")
            if shortage := plan.shortage():
                raise Failed(shortage)
            await _set_layout(plan.shards[0].view)
            began = trio.current_time()
            try:
                await _Attempt(plan, self._progress, may_overfill=may_overfill).run()
            except (NotYet, NoAnswer) as error:
                if not isinstance(error, Occupied):
                    troubles.append(str(error))
                self._progress(f"beginning again: {error}")
                continue
            finally:
                self.pause_s = trio.current_time() - began

            # No new plan: it would undo a later command that has changed the database back.
            await self._when_settled(_nothing, waits=True)
            return

    async def _shards(self) -> list[NodeView]:
        members = await members_at(await first_answering(self._members))
        self._members = list(dict.fromkeys([*self._members, *members]))
        for view in (each for each in members.values() if isinstance(each, NodeView)):
            if not view.cluster or view.plain:
                raise Failed(f"{view.address} is not in cluster mode, so all its databases are on one shard")
        shards = [each for each in ClusterView.of(members).shards() if each.owned]
        if sum(last - first + 1 for each in shards for first, last in each.owned) != SLOT_COUNT:
            raise NotYet("some slots have no primary that answers, or are moving")
        if len({each.number("grapevine_settings_revision") for each in shards}) > 1:
            raise NotYet("the cluster's settings have not reached all primaries")
        return shards

    async def _plan_for(self, shards: Sequence[NodeView]) -> KindPlan | None:
        layout, target = layout_of(shards[0]), self._target
        if target.number >= layout.count:
            raise Failed(f"there is no database {target.number}: they are 0 to {layout.count - 1}")
        if layout.is_whole(target.number) == target.whole:
            return None

        async def facts_of(view: NodeView) -> ShardFacts:
            async with connect(view.address, REPLY_MS) as node:
                return ShardFacts.parse(view, await _ask(node, KindChange("-", target), "CHECK"))

        return KindPlan(target, await _together([partial(facts_of, each) for each in shards]))


async def _nothing(_shards: Sequence[NodeView]) -> None:
    await trio.lowlevel.checkpoint()


def _unfinished(shards: Sequence[NodeView]) -> str:
    """Describes the change that is under way; '' if there is none."""
    if not (text := shards[0].info.get("grapevine_databases_change")):
        return ""
    change = KindChange.parse(text)
    if change.surplus is None:
        return f"waiting for an earlier change of database {change.target.number} to end"
    for view in shards:
        if failure := view.info.get("grapevine_disk_failure"):
            raise NotYet(f"{view.address} cannot finish the change: {failure}")
    what = "original" if change.stage is Stage.COMMITTED else "unfinished copy"
    return f"database {change.target.number} is served; deleting its {what}"


async def _set_layout(view: NodeView) -> None:
    """Without the setting, routers may differ in their layouts."""
    if not view.info.get("grapevine_databases_setting"):
        words = ("GRAPEVINE", "CONFIG", "SET", SETTING, layout_of(view).text)
        await call_ok(view.address, *words, timeout_ms=REPLY_MS)


class _Attempt:
    """One way from `begin` to `commit`."""

    def __init__(self, plan: KindPlan, progress: Callable[[str], None], *, may_overfill: bool) -> None:
        self._plan, self._progress, self._may_overfill = plan, progress, may_overfill
        self._change = KindChange(secrets.token_hex(8), plan.target, plan.extra_bytes)
        self._addresses = [each.view.address for each in plan.shards]

    async def run(self) -> None:
        """Raises NotYet or NoAnswer if another attempt may work. The commit may have been decided then."""
        async with AsyncExitStack() as stack:

            async def open_to(addresses: Sequence[Address]) -> list[Connection]:
                return [await stack.enter_async_context(connect(each, REPLY_MS)) for each in addresses]

            readers, writers = await open_to(self._addresses), await open_to(self._addresses)
            voter, renewer = await open_to(self._addresses[:1] * 2)
            try:
                self._progress("holding the clients")
                await self._ask(voter, "STEP", Step.BEGIN)
                with first_failure():
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._renew, renewer)
                        await self._prepare(voter, readers, writers)
                        nursery.cancel_scope.cancel()
                self._progress("switching to the copy")
                await self._ask(voter, "STEP", Step.COMMIT)
            except BaseException:
                await self._abort()
                raise

    async def _prepare(self, voter: Connection, readers: list[Connection], writers: list[Connection]) -> None:
        """Returns when every shard has its part of the copy for good."""
        await self._until_ready(voter)
        slots = [each.slots for each in self._plan.shards]
        tags = await _together([partial(self._ask, each, "OPEN", *slots) for each in writers])

        self._progress("stopping the writes")
        await self._ask(voter, "STEP", Step.FREEZE)
        for text in {text for reply in tags for text in _strings(reply)}:
            await _together([partial(self._ask, each, "TAGS", text) for each in writers])
        self._check_fit(await self._copy(readers, writers))

        self._progress("securing the copy")
        await _together([partial(self._seal, each) for each in writers])
        await self._until_ready(voter)
        await _together([partial(self._seal, each) for each in writers])  # no shard has failed meanwhile

    def _check_fit(self, sent_bytes: list[int]) -> None:
        """Large keys and hash tags can bring a shard much more than the plan has foreseen."""
        finding = next(replace(self._plan, sent_bytes=sent_bytes).memory_findings(()), None)
        if finding is not None and not self._may_overfill:
            raise Failed(
                f"with its part of the copy, {finding.text}. Raise maxmemory, or add --accept memory"
            )

    async def _copy(self, readers: list[Connection], writers: list[Connection]) -> list[int]:
        """Returns the bytes that each writer got."""
        sent_bytes = dict.fromkeys(writers, 0)
        queues = [trio.open_memory_channel[bytes](1) for _ in writers]

        async def read(node: Connection) -> None:
            while shares := _strings(await self._ask(node, "READ")):
                self._progress("copying the keys")
                for share, (queue, _) in zip(shares, queues, strict=True):
                    if share:
                        await queue.send(share)

        async def write(node: Connection, queue: trio.MemoryReceiveChannel[bytes]) -> None:
            async for share in queue:
                words = (share[at : at + WORD_BYTES] for at in range(0, len(share), WORD_BYTES))
                await self._ask(node, "WRITE", *words)
                sent_bytes[node] += len(share)

        async with trio.open_nursery() as nursery:
            for node, (_, shares) in zip(writers, queues, strict=True):
                nursery.start_soon(write, node, shares)
            await _together([partial(read, each) for each in readers])
            for queue, _ in queues:
                queue.close()
        return list(sent_bytes.values())

    async def _seal(self, node: Connection) -> None:
        """Raises Failed if a disk hangs, because another attempt would only hold the clients again."""
        largest_bytes = max(map(self._plan.peak_bytes, self._plan.shards))
        limit_s = SEALED_S + largest_bytes / SLOW_DISK_BYTES_PER_S
        deadline = trio.current_time() + limit_s
        while reason := await self._ask(node, "SEAL"):
            if trio.current_time() > deadline:
                raise Failed(
                    f"{node.address}: {_text(reason)}; gave up after {limit_s:.0f} s."
                    " Check the disks and the replicas of that shard"
                )
            self._progress(f"waiting for {node.address}: {_text(reason)}")
            await trio.sleep(POLL_S)

    async def _until_ready(self, voter: Connection) -> None:
        deadline = trio.current_time() + READY_S
        while reason := await self._ask(voter, "PENDING"):
            if trio.current_time() > deadline:
                raise NotYet(_text(reason))
            await trio.sleep(POLL_S)

    async def _renew(self, node: Connection) -> None:
        while True:
            await trio.sleep(RENEW_S)
            await self._ask(node, "STEP", Step.RENEW)

    async def _abort(self) -> None:
        """Spares the clients the wait until the members do that by themselves."""
        with trio.move_on_after(READY_S, shield=True):
            for address in self._addresses:
                try:
                    reply = await call(address, *KIND, self._change.text, "STEP", Step.ABORT)
                except NoAnswer:
                    continue
                if not isinstance(reply, ErrorReply):
                    return

    async def _ask(self, node: Connection, *words: bytes | str) -> Reply:
        return await _ask(node, self._change, *words)


async def _ask(node: Connection, change: KindChange, *words: bytes | str) -> Reply:
    """One request of node/commands/database_kind.py. Raises NotYet for a passing trouble, or else Failed."""
    deadline = trio.current_time() + READY_S
    while True:
        try:
            reply = await node.request(*KIND, change.text, *words)
        except NoAnswer as error:
            raise NotYet(str(error)) from None
        if not isinstance(reply, ErrorReply):
            return reply
        if reply.code != "TRYAGAIN" or trio.current_time() > deadline:
            is_passing = reply.code in TRY_AGAIN or reply.code == "UNBLOCKED"
            passing = Occupied if Cause.KIND_CHANGING.is_in(reply.text) else NotYet
            raise (passing if is_passing else Failed)(f"{node.address}: {reply.text.partition(' ')[2]}")
        await trio.sleep(POLL_S)


async def _together[T](works: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    """The results in order. The first failure cancels the others."""
    results: dict[int, T] = {}

    async def run(index: int) -> None:
        try:
            results[index] = await works[index]()
        except NoAnswer as error:
            raise NotYet(str(error)) from None

    with first_failure():
        async with trio.open_nursery() as nursery:
            for index in range(len(works)):
                nursery.start_soon(run, index)
    return [results[index] for index in range(len(works))]


def _strings(reply: Reply) -> list[bytes]:
    if not isinstance(reply, list):
        raise Failed(f"a primary answers with {reply!r:.80}")
    return [each for each in reply if isinstance(each, bytes)]


def _text(reply: Reply) -> str:
    return reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)
