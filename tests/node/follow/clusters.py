"""Clusters of real nodes in the test's process, and Redis or Valkey servers as their sources."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

import trio

from client.connection import Connection
from client.follow_status import FollowStatus
from client.resp import ErrorReply, Reply
from client.topology import Address, parse_address
from node.engine.data.digest import digest
from node.server import Node
from tests.support.in_process import TIMEOUT_MS, call, start_node
from tests.support.oracle import RedisServer
from tests.support.waiting import until

LIBRARY = """#!lua name=lib
redis.register_function{function_name='f', callback=function() return 7 end, flags={'no-writes'}}"""


class Peer(RedisServer):
    def __init__(self, name: str, *options: str) -> None:
        super().__init__("--repl-diskless-sync-delay", "0", "--shutdown-timeout", "0", *options, peer=name)

    @property
    def address(self) -> Address:
        return Address("127.0.0.1", self.port)


async def ask(address: Address, *words: str | bytes | int) -> Reply:
    """Sends one command, and follows MOVED."""
    connection = await Connection.open(address, TIMEOUT_MS)
    try:
        reply = await connection.request(*words, timeout_ms=TIMEOUT_MS)
    finally:
        connection.abandon()
    if isinstance(reply, ErrorReply) and reply.code == "MOVED":
        return await ask(parse_address(reply.text.split()[2]), *words)
    return reply


async def run(address: Address, *lines: str) -> None:
    for line in lines:
        reply = await ask(address, *line.split())
        assert not isinstance(reply, ErrorReply), (line, reply)


@dataclass
class Ours:
    nodes: list[Node]
    addresses: list[Address]

    @property
    def address(self) -> Address:
        return self.addresses[0]

    def statuses(self) -> list[FollowStatus]:
        return [node.follow.status() for node in self.nodes if not node.is_replica]

    def full_syncs(self) -> int:
        return sum(link.full_syncs for status in self.statuses() for link in status.links)

    def keys(self) -> int:
        return sum(status.keys for status in self.statuses())

    def digest(self) -> int:
        return sum(digest(node.engine.keyspace) for node in self.nodes if not node.is_replica) % 2**64

    async def caught_up(self) -> None:
        """Waits until the status claims all earlier writes."""
        now_ms = time.time() * 1000
        await until(
            lambda: all(each.in_sync and each.complete_until_ms > now_ms for each in self.statuses()),
            describe=self.statuses,
        )

    async def reports(self, text: str) -> None:
        await until(lambda: any(text in each.error for each in self.statuses()), text, describe=self.statuses)


async def start_ours(
    nursery: trio.Nursery,
    directory: Path,
    shards: int,
    *settings: str,
    replica: bool = False,
    group: bool = False,
) -> Ours:
    """`replica`: the first shard gets one."""
    mode = "replication-group=yes" if group else "cluster-enabled=yes"
    started = [await start_node(nursery, directory, mode, *settings) for _ in range(shards + replica)]
    ours = Ours([node for node, _ in started], [address for _, address in started])
    for address in ours.addresses[1:]:
        await run(address, f"GRAPEVINE CLUSTER MEET 127.0.0.1 {ours.address.port}")
    await until(lambda: all(len(node.service.topology.members) == len(started) for node in ours.nodes))
    for number, address in enumerate(ours.addresses[:shards]):
        first, end = 16384 * number // shards, 16384 * (number + 1) // shards
        await run(address, f"GRAPEVINE CLUSTER ADDSLOTSRANGE {first} {end - 1}")
    await until(lambda: all(node.cluster.health.ok for node in ours.nodes))
    if replica:
        await run(ours.addresses[-1], f"GRAPEVINE CLUSTER REPLICATE {ours.nodes[0].service.id}")
        await until(lambda: ours.nodes[-1].replication.link_up)
    return ours


async def refusal(address: Address, line: str) -> str:
    reply = await call(address, line)
    assert isinstance(reply, ErrorReply), (line, reply)
    return reply.text


async def until_reply(peer: Peer, line: str, text: bytes) -> None:
    async def shows() -> bool:
        return text in await call(peer.address, line)

    await until(shows, f"{line} shows {text!r}")
