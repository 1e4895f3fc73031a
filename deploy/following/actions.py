"""The actions of the switch's core, and the way to run it. No I/O.

A procedure is a generator. It yields an action, and gets the result, or the Failed that the action raised.
switch.py performs the actions over sockets, and chaos/sim/switches.py in the simulator.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from client.call import Refused
from client.errors import Failed
from client.resp import ErrorReply, Reply
from client.topology import Address
from deploy.following.follower import RETRY_S, FollowProgress, progress_of, require_follow
from deploy.following.sample import SampledKey
from deploy.following.side import Layout, Side, Words

RETRY_PAUSE_MS: Final = 100


class Expired(Failed):
    """An action has not ended by `Core.deadline_ms`."""


@dataclass(frozen=True, slots=True)
class Survey:
    """Result: the side's Layout."""

    side: Side
    ascend: bool = True


@dataclass(frozen=True, slots=True)
class Request:
    """One pipeline. `then` gets its replies, and returns more commands for the same connection."""

    address: Address
    commands: Sequence[Words]
    then: Callable[[list[Reply]], Sequence[Words]] | None = None


@dataclass(frozen=True, slots=True)
class Send:
    """Sends the requests at the same time. Result: for each, all its replies, or a Failed."""

    side: Side
    requests: Sequence[Request]


@dataclass(frozen=True, slots=True)
class Sleep:
    duration_ms: int


@dataclass(frozen=True, slots=True)
class Inspect:
    """Result: the findings of `check.before_switch`."""

    old: Layout
    new: Layout


@dataclass(frozen=True, slots=True)
class Choose:
    """Result: the keys of `sample.choose`."""

    old: Layout
    count: int


@dataclass(frozen=True, slots=True)
class Compare:
    """Result: the texts of `sample.differences`."""

    old: Layout
    new: Layout
    keys: Sequence[SampledKey]


type Action = Survey | Send | Sleep | Inspect | Choose | Compare
type Steps[T] = Generator[Action, Any, T]


@dataclass(frozen=True, slots=True)
class Done[T]:
    result: T


class Core[T]:
    """Runs a procedure one action at a time.

    Attributes:
        deadline_ms: at this time the shell cancels the action and passes Expired. None: only the action's own
            timeouts apply.
    """

    def __init__(self, steps: Steps[T]) -> None:
        self._steps = steps
        self.now_ms = 0
        self.deadline_ms: int | None = None

    def step(self, outcome: object, now_ms: int) -> Action | Done[T]:
        """Takes the outcome of the last action, at first None. Raises the procedure's Failed."""
        self.now_ms = now_ms
        try:
            return self._steps.throw(outcome) if isinstance(outcome, Failed) else self._steps.send(outcome)
        except StopIteration as end:
            return Done(end.value)


def send(side: Side, requests: Iterable[Request]) -> Steps[list[list[Reply]]]:
    """The replies to each request, including errors. Raises Failed if a node does not answer."""
    results: list[list[Reply]] = []
    for each in (yield Send(side, list(requests))):
        if isinstance(each, Failed):
            raise each
        results.append(each)
    return results


def call(side: Side, addresses: Sequence[Address], *words: str | int) -> Steps[list[Reply]]:
    """Sends one command to each address. Raises Refused after an error reply, or without a reply."""
    replies = [each[0] for each in (yield from send(side, (Request(each, [words]) for each in addresses)))]
    for address, reply in zip(addresses, replies, strict=True):
        if isinstance(reply, ErrorReply):
            raise Refused(f"{address} answers {' '.join(map(str, words[:2]))} with: {reply.text}")
    return replies


def read_progress(cluster: Layout) -> Steps[FollowProgress]:
    """Asks each primary. Raises Failed if one does not answer."""
    require_follow(cluster)
    addresses = [node.address for node in cluster.primaries]
    return progress_of(cluster, (yield from call(cluster.side, addresses, "FOLLOW", "STATUS")))


def send_follow(cluster: Layout, *words: str) -> Steps[Reply]:
    """Sends an idempotent FOLLOW subcommand. If a node does not reply, it tries the next one.

    Raises:
        Failed: the nodes refuse it, or none answers.
    """
    untried, retries = [node.address for node in cluster.nodes], int(RETRY_S * 1000) // RETRY_PAUSE_MS
    while True:
        (result,) = yield Send(cluster.side, [Request(untried[0], [("FOLLOW", *words)])])
        if isinstance(result, Failed):
            del untried[0]
            if not untried:
                raise result
            continue
        reply: Reply = result[0]
        if not isinstance(reply, ErrorReply):
            return reply
        if reply.code != "TRYAGAIN" or not retries:
            raise Refused(f"{untried[0]} answers FOLLOW {words[0]} with: {reply.text}")
        retries -= 1
        yield Sleep(RETRY_PAUSE_MS)
