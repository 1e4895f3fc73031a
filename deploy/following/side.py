"""One of the two clusters: how to reach it, and which nodes it has. Each has its own credentials."""

from __future__ import annotations

import ssl
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

import trio

from client.call import Refused, call_ok, connect
from client.connection import TIMEOUT_MS, NoAnswer
from client.errors import Failed
from client.inspection.databases import held_by, layout_of
from client.inspection.discovery import explain_closed_members, strangers_among
from client.inspection.node_view import NodeView, Views, observe_all
from client.login import Login, acting_as
from client.resp import Reply, encode_command
from client.tls import using_tls
from client.topology import Address
from deploy.activity.monitor import read_monitor
from foundation.slots import SLOT_COUNT
from node.engine.structures.whole_databases import prefix_of

Words = Sequence[bytes | str | int]

COMMAND_TIMEOUT_MS: Final = 20_000  # FOLLOW START probes the source, and waits for all nodes
SEAL: Final = Address("127.0.0.1", 0)  # the primary of a sealed server (fence.py); nothing can listen there
CHAIN_MAX: Final = 8


@dataclass(frozen=True, slots=True)
class Side:
    """A cluster, a replication group or a single server.

    Attributes:
        seeds: addresses to try in turn. Refused writers are sent to the first.
        tls: for our own connections; None: plain text.
        ca_file: the CA that the other side's nodes must trust; '': the system's.
    """

    seeds: tuple[Address, ...]
    login: Login = field(default_factory=Login, repr=False)
    tls: ssl.SSLContext | None = None
    ca_file: str = ""

    def __str__(self) -> str:
        return str(self.seeds[0])

    @contextmanager
    def entered(self) -> Iterator[None]:
        """New connections in the block use this side's login and TLS."""
        with acting_as(self.login), using_tls(self.tls):
            yield

    async def call(self, address: Address, *words: str | int) -> Reply:
        """As `call_ok`."""
        with self.entered():
            return await call_ok(address, *words, timeout_ms=COMMAND_TIMEOUT_MS)

    async def pipeline(
        self,
        address: Address,
        commands: Iterable[Words],
        then: Callable[[list[Reply]], Sequence[Words]] | None = None,
    ) -> list[Reply]:
        """The replies, including errors. Raises Refused if the node does not answer.

        Args:
            then: gets the replies, and returns more commands for the same connection.
        """
        commands = list(commands)
        votes = any(words[0] == "FOLLOW" and words[1] != "STATUS" for words in commands)
        try:
            with self.entered():
                async with connect(address) as node:
                    replies = await node.pipeline(
                        [encode_command(*words) for words in commands],
                        timeout_ms=COMMAND_TIMEOUT_MS if votes else None,
                    )
                    if more := then(replies) if then else ():
                        replies += await node.pipeline([encode_command(*words) for words in more])
                    return replies
        except NoAnswer as error:
            raise Refused(str(error)) from None

    async def monitor(self, address: Address, duration_s: float, bytes_max: int) -> list[bytes]:
        """The whole lines of MONITOR until either limit. Raises Refused."""
        with self.entered():
            lines, _ = await read_monitor(address, duration_s, bytes_max)
        return lines

    async def observe(self, addresses: Iterable[Address]) -> Views:
        """As `observe_all`."""
        with self.entered():
            return await observe_all(addresses, TIMEOUT_MS)


@dataclass(frozen=True, slots=True)
class Layout:
    """The data nodes of a side at one moment.

    Attributes:
        primaries: those that answer, in slot order.
        silent: the reason for each node that does not answer.
    """

    side: Side
    primaries: tuple[NodeView, ...]
    replicas: tuple[NodeView, ...] = ()
    silent: tuple[str, ...] = ()

    @property
    def nodes(self) -> tuple[NodeView, ...]:
        return (*self.primaries, *self.replicas)

    @property
    def is_grapevine(self) -> bool:
        """Whether it is a cluster or replication group that has the command FOLLOW."""
        return all(node.cluster and "grapevine_follow_mode" in node.info for node in self.nodes)

    @property
    def is_single(self) -> bool:
        """Whether it is one server with its replicas."""
        return not self.primaries[0].cluster

    @property
    def has_slots(self) -> bool:
        """Whether it is in cluster mode, even with one shard."""
        return not self.is_single and not self.primaries[0].plain

    def is_whole_database(self, number: int) -> bool:
        """Whether its nodes store this database under a prefix."""
        return self.has_slots and self.is_grapevine and layout_of(self.primaries[0]).is_whole(number)

    def selecting(self, number: int) -> list[Words]:
        """The commands that take a new connection to a node into this database."""
        if self.is_whole_database(number):
            return [("CLIENT", "PREFIX", prefix_of(number))]
        return [("SELECT", number)] if number else []

    @property
    def is_sealed(self) -> bool:
        """Whether it is a single server that a switch has made the replica of SEAL."""
        return primary_of(self.primaries[0]) == SEAL

    @property
    def is_whole(self) -> bool:
        """Whether the primary of every slot has answered."""
        owned = sum(last - first + 1 for node in self.primaries for first, last in node.owned)
        return self.is_single or owned == SLOT_COUNT

    def require_whole(self) -> None:
        """Raises Failed unless `is_whole`."""
        if not self.is_whole:
            reasons = "; ".join(self.silent) or "slots are moving or unassigned"
            raise Failed(f"some slots of {self.side} have no primary that answers ({reasons})")


async def survey(side: Side, *, ascend: bool = True) -> Layout:
    """Finds the data nodes of a side.

    Args:
        ascend: if the seed is a single server's replica, survey its primary. False: treat it as the primary.
    Raises:
        Failed: no seed answers, or no primary.
    """
    entry = await _first_answer(side, side.seeds)
    for _ in range(CHAIN_MAX * ascend):
        if entry.cluster or entry.role != "replica" or primary_of(entry) == SEAL:
            break
        entry = await _first_answer(side, [primary_of(entry)])
    views = await side.observe(
        (line.address for line in entry.lines) if entry.cluster else _replicas_of(entry)
    )
    views = {**views, **strangers_among(views, entry)}

    nodes = [view for view in views.values() if isinstance(view, NodeView)]
    silent = tuple(view for view in views.values() if isinstance(view, str))
    owners = sorted((node for node in nodes if node.owned), key=lambda node: node.owned)
    if entry.cluster and not owners:
        reasons = explain_closed_members(entry, views) or "; ".join(silent) or "no slot is assigned"
        raise Failed(f"no primary of {side} answers ({reasons})")
    replicas = tuple(node for node in nodes if node.role == "replica" and not node.owned)
    return Layout(side, tuple(owners) if entry.cluster else (entry,), replicas, silent)


async def _first_answer(side: Side, addresses: Sequence[Address]) -> NodeView:
    reasons = []
    for batch in (addresses[:1], addresses[1:]):
        for view in (await side.observe(batch)).values():
            if isinstance(view, NodeView):
                return view
            reasons.append(view)
    raise Failed(f"cannot use {addresses[0]} ({reasons[0]}): check the address, the password and TLS")


def primary_of(replica: NodeView) -> Address:
    """The address that a single server replicates."""
    return Address(replica.info.get("master_host", ""), replica.number("master_port"))


def _replicas_of(primary: NodeView) -> Iterator[Address]:
    for number in range(primary.number("connected_slaves")):
        found = pairs(primary.info.get(f"slave{number}", ""))
        if (port := found.get("port", "")).isdecimal() and int(port):  # a following node announces no port
            yield Address(found.get("ip", ""), int(port))


def pairs(text: str) -> dict[str, str]:
    """Parses a value of INFO such as `keys=1,expires=0`."""
    return {name: value for name, _, value in (each.partition("=") for each in text.split(","))}


def databases(node: NodeView) -> dict[int, dict[str, str]]:
    """The figures of each database that has keys."""
    return {
        int(name[2:]): pairs(text)
        for name, text in node.info.items()
        if name.startswith("db") and name[2:].isdecimal()
    }


def used_databases(side: Layout, node: NodeView) -> list[int]:
    """The databases, as clients number them, of which this node may have keys."""
    spread = {number for number in databases(node) if not side.is_whole_database(number)}
    whole = {each.number for each in held_by(node) if each.kind == "whole"}
    return sorted(spread | set(filter(side.is_whole_database, whole)))


async def for_each[T, R](items: Iterable[T], work: Callable[[T], Awaitable[R]]) -> list[R]:
    """Runs `work` on all items concurrently, each to its end. Then raises the first Failed, if any."""
    results: dict[int, R] = {}
    errors: list[Failed] = []

    async def run(index: int, item: T) -> None:
        try:
            results[index] = await work(item)
        except Failed as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for index, item in enumerate(items):
            nursery.start_soon(run, index, item)
    if errors:
        raise errors[0]
    return [results[index] for index in sorted(results)]
