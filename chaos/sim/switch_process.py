"""A simulated `grapevine follow --finish`: the real core, in a process that may stall or die at any step."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from chaos.sim.events import Events
from chaos.sim.streams import End
from chaos.sim.tasks import Pending, SimulatedJobs
from client.errors import Failed
from client.inspection.node_view import NodeView, Views, read_view
from client.resp import Reply, ReplyParser, encode_command
from client.topology import Address, BadView
from deploy.following.actions import Action, Done, Expired, Request, Send, Sleep, Steps, Survey
from deploy.following.side import Side, Words, survey
from deploy.following.switch_core import Positions, SwitchCore, Switched

REPLY_MS: Final = 5_000
QUESTIONS: Final = (("INFO", "replication", "cluster"), ("CLUSTER", "INFO"), ("CLUSTER", "NODES"))


class _AnyLink(SwitchCore):
    """Planted: one link that has caught up is enough."""

    def _has_reached(self, positions: Positions, ends: Mapping[str, int]) -> bool:
        return any(offset >= ends[replid] for replid, offset in positions)


class _NoReplicaWait(SwitchCore):
    """Planted: the follower's replicas may lack the last writes."""

    def _await_replicas(self) -> Steps[None]:
        yield from ()


class _AnyFence(SwitchCore):
    """Planted: the switch accepts another follower's fence as its own."""

    def _switch(self) -> Steps[Switched]:
        self._accepted.add("fenced-source")
        return (yield from super()._switch())


CORES: Final[Mapping[str, type[SwitchCore]]] = {
    "any-link": _AnyLink,
    "no-replica-wait": _NoReplicaWait,
    "any-fence": _AnyFence,
}


class SwitchProcess:
    """Args:
    connect: returns a connection to an address; None if nothing listens there.
    """

    def __init__(self, events: Events, connect: Callable[[Address], End | None]) -> None:
        self._events, self._connect = events, connect
        self._ends: list[End] = []
        self.alive = True
        self.jobs = SimulatedJobs(self._later, lambda _host, _port, done: done(None))

    def _later(self, delay_ms: int, then: Callable[[], None]) -> None:
        self._events.at(self._events.now_ms + delay_ms, lambda: then() if self.alive else None)

    def kill(self) -> None:
        """Kills the process. Data that it has already sent still arrives."""
        self.alive = False
        for end in self._ends:
            end.close()

    def side(self, seeds: Iterable[Address]) -> Side:
        return _SimulatedSide(tuple(seeds), process=self)

    async def run(self, core: SwitchCore, before_step: Callable[[], Awaitable[None]]) -> None:
        """Performs the core's actions, as deploy/following/switch.py does. Raises the core's Failed."""
        outcome: list[object] = [None]

        async def perform(action: Action) -> None:
            try:
                outcome.append(await self._perform(action))
            except Failed as error:
                outcome.append(error)

        while not isinstance(action := core.step(outcome[-1], self._events.now_ms), Done):
            if not isinstance(action, Sleep):
                await before_step()
            outcome = [Expired("the time is up")]
            if core.deadline_ms is None:
                await perform(action)
            elif core.deadline_ms > self._events.now_ms:
                await self.jobs.within(core.deadline_ms - self._events.now_ms, perform(action))

    async def _perform(self, action: Action) -> object:
        match action:
            case Survey(side, ascend):
                return await survey(side, ascend=ascend)
            case Send(_, requests):
                return await self.send(list(requests))
            case Sleep(duration_ms):
                await self.jobs.pause(duration_ms)
        return []  # no findings, and no comparison that could hide a lost write from the checker

    async def send(self, requests: list[Request]) -> list[list[Reply] | Failed]:
        results: list[list[Reply] | Failed] = [Failed(f"{each.address} does not answer") for each in requests]

        async def exchange(at: int, request: Request) -> None:
            if (end := self._connect(request.address)) is None:
                return
            self._ends.append(end)
            replies = await self._pipeline(end, list(request.commands))
            if replies is not None and request.then is not None and (more := request.then(replies)):
                rest = await self._pipeline(end, list(more))
                replies = None if rest is None else replies + rest
            end.close()
            if replies is not None:
                results[at] = replies

        await self.jobs.together(exchange(at, each) for at, each in enumerate(requests))
        return results

    def _pipeline(self, end: End, commands: list[Words]) -> Pending[list[Reply] | None]:
        answer: Pending[list[Reply] | None] = Pending()
        parser, replies = ReplyParser(), list[Reply]()

        def settle(result: list[Reply] | None) -> None:
            if not answer.settled:
                answer.settle(result)

        def on_message(data: bytes) -> None:
            replies.extend(parser.feed(data))
            if len(replies) == len(commands):
                self._later(0, partial(settle, replies))

        end.on_message, end.gone = on_message, lambda _reset: self._later(0, partial(settle, None))
        end.send(b"".join(encode_command(*words) for words in commands))
        self._later(REPLY_MS, partial(settle, None))
        return answer


@dataclass(frozen=True, slots=True)
class _SimulatedSide(Side):
    process: SwitchProcess = field(kw_only=True)

    async def observe(self, addresses: Iterable[Address]) -> Views:
        requests = [Request(address, QUESTIONS) for address in addresses]
        views: dict[Address, NodeView | str] = {}
        for request, replies in zip(requests, await self.process.send(requests), strict=True):
            try:
                views[request.address] = (
                    str(replies) if isinstance(replies, Failed) else read_view(request.address, replies)
                )
            except BadView as error:
                views[request.address] = str(error)
        return views
