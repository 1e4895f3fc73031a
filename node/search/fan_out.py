"""Sends a request to a database's shards and waits for the answers: the trio shell around gathering.py."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import msgspec
import trio
from msgspec.structs import replace

from client.connection import ConnectionLost, NoAnswer
from client.resp import ErrorReply
from node.engine.requests.reply import CommandError, Reply
from node.engine.requests.steps import Steps
from node.follow.slot_set import from_ranges
from node.halting import run_as_request
from node.network.endpoints import member_address
from node.removed import unless_removed
from node.search.gathering import Gathering, ShardAnswer, ShardRequest, encode_request, unpack
from node.search.node_indexes import timed_out

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole
    from node.engine.requests.session import Session
    from node.network.background_jobs import BackgroundJobs
    from node.network.member_pool import MemberPool
    from node.search.shard import Shard

type Finish = Callable[[list[Gathering]], Steps[Reply]]

RETRY_FOR_S: Final = 8.0  # longer than the failover from a silent primary
PAUSE_S: Final = 0.02
UNREADABLE: Final = "ERR this node cannot read the search request"
TEMPORARY: Final = (b"TRYAGAIN ", b"CLUSTERDOWN ", b"LOADING ", b"BUSY ", b"MASTERDOWN ")


def member_refusal(who: str, reply: ErrorReply) -> CommandError:
    """Explains a member's error reply to FT._SHARD."""
    if reply.text.startswith("ERR unknown command"):
        return CommandError(f"ERR {who} lacks FT._SHARD, which searches need: check its rename-command")
    if reply.text.startswith(UNREADABLE):
        return CommandError(f"ERR {who} runs a version that cannot read this search: upgrade it first")
    if reply.code in ("NOAUTH", "NOPERM"):
        return CommandError(f"ERR {who} refuses this node: check masterauth, and give masteruser ~* +@search")
    return CommandError(reply.text)


class FanOut:
    """`requests`, `retries`, `failures` and `partial_results` are counters for INFO."""

    def __init__(self, role: ShardRole, shard: Shard, connections: MemberPool, jobs: BackgroundJobs) -> None:
        self._role, self._shard, self._connections, self._jobs = role, shard, connections, jobs
        self.requests = self.retries = self.failures = self.partial_results = 0
        self._turn = trio.Lock()

    def reply(self, session: Session, requests: list[ShardRequest], finish: Finish) -> Reply:
        """Answers a client with what `finish` makes of each request's answers. Return it from the handler."""
        role, local = self._role, None
        as_replica = session.readonly_mode and self._shard.replica_can_answer
        if self._shard.has_all_keys(requests[0]) and (role.election.leads or as_replica):
            local = self._alone(requests, as_replica, finish)
            if not session.may_block:
                return session.reply_in_steps(local)
            try:
                next(local)  # most searches end in their first step, and need no task
            except StopIteration as end:
                return cast("Reply", end.value)
            except CommandError as error:
                if not error.text.startswith(TEMPORARY):
                    raise
                local = None

        async def job() -> Reply:
            with trio.CancelScope() as scope:
                session.on_resume = lambda _: scope.cancel()  # the client has gone
                try:
                    if local is not None:
                        return await self._run(local)
                except CommandError as error:
                    if not error.text.startswith(TEMPORARY):
                        raise
                gatherings = [await self._gather_scored(request, as_replica) for request in requests]
                return await self._compute(finish(gatherings))
            return None

        if not session.may_block:
            raise CommandError("ERR a search that needs other nodes cannot run inside MULTI or a script")
        if self._jobs.full:
            raise CommandError("TRYAGAIN too many searches are running on this node")
        return self._jobs.start(session, unless_removed(session, job))

    def _alone(self, requests: list[ShardRequest], as_replica: bool, finish: Finish) -> Steps[Reply]:
        gatherings = []
        for request in requests:
            answer = yield from self._shard.answer(request, as_replica=as_replica)
            if answer.targets:
                raise CommandError("TRYAGAIN a slot has started to move")
            gatherings.append(Gathering())
            gatherings[-1].record({"": answer})
        return (yield from finish(gatherings))

    async def _gather_scored(self, request: ShardRequest, as_replica: bool) -> Gathering:
        """Shards score with the statistics of the whole index, so that their number does not matter."""
        if request.query.scorer:
            counted = await self.gather(replace(request, action="words"), as_replica=as_replica)
            statistics = await self._compute(counted.word_statistics())
            request = replace(request, query=replace(request.query, statistics=statistics))
        return await self.gather(request, as_replica=as_replica)

    async def gather(self, request: ShardRequest, *, as_replica: bool = False) -> Gathering:
        """The answers of all shards, or with `request.partial` of at least one. Raises CommandError."""
        self.requests += 1
        try:
            return await self._gather(request, as_replica)
        except CommandError:
            self.failures += 1
            raise

    async def _gather(self, request: ShardRequest, as_replica: bool) -> Gathering:
        deadline_s = trio.current_time() + (request.timeout_ms / 1000 or float("inf"))
        retry_until_s = deadline_s
        slots = request.slots
        gathering, errors = Gathering(), dict[str, CommandError]()
        while True:
            ranges = self._role.topology.ranges()
            owners = {owner for first, last, owner in ranges if first <= slots[-1] and slots[0] <= last}
            if not owners:
                raise CommandError("CLUSTERDOWN Hash slot not served")
            while shards := [each for each in gathering.unanswered(owners) if each not in errors]:
                gathering.record(await self._round(shards, request, as_replica, deadline_s, errors))
            if not errors and gathering.covers(from_ranges(request.concerned(each[:2] for each in ranges))):
                return gathering
            if request.partial and gathering.answers:
                self.partial_results += 1
                return gathering
            reason = "slots kept moving"
            for shard_id, error in errors.items():
                if not error.text.startswith(TEMPORARY):
                    raise CommandError(error.text)  # its traceback must not lead back to `errors`
                detail = error.text.decode("utf-8", "replace").partition(" ")[2]
                reason = f"shard {shard_id} did not answer ({detail})"
            retry_until_s = min(retry_until_s, trio.current_time() + RETRY_FOR_S)
            if trio.current_time() + PAUSE_S >= retry_until_s:
                raise CommandError(f"ERR the result would be incomplete: {reason}")
            if not errors:
                gathering = Gathering()
            errors, as_replica = {}, False
            self.retries += 1
            await trio.sleep(PAUSE_S)

    async def _round(
        self,
        shards: list[str],
        request: ShardRequest,
        as_replica: bool,
        deadline_s: float,
        errors: dict[str, CommandError],
    ) -> dict[str, ShardAnswer]:
        """Asks these shards at once. Each ends up in the result or in `errors`."""
        answers: dict[str, ShardAnswer] = {}

        async def ask(shard_id: str) -> None:
            try:
                answers[shard_id] = await self._ask(shard_id, request, as_replica)
            except CommandError as error:
                errors[shard_id] = CommandError(error.text)  # a traceback would keep the hits alive

        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = deadline_s
            for shard_id in shards:
                nursery.start_soon(ask, shard_id)
        for shard_id in shards:
            if shard_id not in answers:
                errors.setdefault(shard_id, timed_out(request.timeout_ms, f" in shard {shard_id}"))
        return answers

    async def _ask(self, shard_id: str, request: ShardRequest, as_replica: bool) -> ShardAnswer:
        role = self._role
        if shard_id == role.election.shard.id and (role.election.leads or as_replica):
            return await self._run(self._shard.answer(request, as_replica=as_replica))
        primary = role.topology.primary_of(shard_id)
        if primary is None or not primary.usable:
            raise CommandError("TRYAGAIN its primary is down")
        address = member_address(primary)
        try:
            reply = await self._connections.ask(address, b"FT._SHARD", encode_request(request))
            if isinstance(reply, ErrorReply):
                raise member_refusal(str(address), reply)
            return await self._compute(unpack(reply if isinstance(reply, bytes) else b""))
        except NoAnswer as error:
            if isinstance(error, ConnectionLost) and request.action in ("search", "words", "tags"):
                raise CommandError(
                    f"ERR the primary of shard {shard_id} failed before it answered ({error}). This query may"
                    " have been the cause, so it is not sent to another copy"
                ) from None
            raise CommandError(f"TRYAGAIN {error}") from None
        except msgspec.DecodeError as error:
            raise CommandError(f"ERR the answer of {address} cannot be read: {error}") from None

    async def _compute[T](self, steps: Steps[T]) -> T:
        """Like `_run`, for steps that read no keys. The first is usually the last, and does not wait."""
        is_done, result = await run_as_request(partial(_take_step, steps))
        return cast("T", result) if is_done else await self._run(steps)

    async def _run[T](self, steps: Steps[T]) -> T:
        """Runs the steps. Only one search takes a step per turn, however many are running."""
        with contextlib.closing(steps):
            while True:
                async with self._turn:
                    is_done, result = await run_as_request(partial(_take_step, steps))
                    if is_done:
                        return cast("T", result)


def _take_step[T](steps: Steps[T]) -> tuple[bool, T | None]:
    """Returns whether that was the last step, and then the result."""
    try:
        next(steps)
    except StopIteration as end:
        return True, end.value
    return False, None
