"""A client with the habits of ioredis and Lettuce.

All its callers share one connection to each server, and it has no timeout. After a close it sends every
unanswered request again. It reloads the slot map only after MOVED, CLUSTERDOWN or a close.
"""

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import trio

from chaos.hiccups.ledger import Failure, Job
from chaos.hiccups.producers import RETRIED_CODES, RETRY_PAUSE_S, Producer
from chaos.scenarios.watch import Way
from client.resp import ErrorReply, Reply, ReplyParser, encode_command
from client.topology import Address
from foundation.slots import slot_of

ATTEMPTS: Final = 16
RELOAD_TIMEOUT_MS: Final = 1_000
UNSENT_MAX: Final = 1_000


@dataclass(slots=True)
class _Request:
    reply: Reply = None
    ended: trio.Event = field(default_factory=trio.Event)


class _Link:
    """One shared connection. Cancelling `scope` closes it."""

    def __init__(self) -> None:
        self.scope = trio.CancelScope()
        self._unanswered: deque[_Request] = deque()
        self._outbox, self._unsent = trio.open_memory_channel[bytes](UNSENT_MAX)

    async def request(self, data: bytes) -> Reply:
        """The reply, or None if the connection ends first."""
        request = _Request()
        try:
            self._outbox.send_nowait(data)
        except trio.WouldBlock:
            return ErrorReply("ERR the client's own queue is full")
        self._unanswered.append(request)
        await request.ended.wait()
        return request.reply

    async def run(self, address: Address) -> None:
        """Returns when the connection has ended or was refused, which its callers learn by their reply."""
        with self.scope, suppress(OSError):
            async with await trio.open_tcp_stream(*address) as stream, trio.open_nursery() as nursery:
                nursery.start_soon(self._send, stream)
                await self._receive(stream)
                nursery.cancel_scope.cancel()

        for request in self._unanswered:
            request.ended.set()

    async def _send(self, stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):  # the receiver reads the last replies, and ends the link
            async for data in self._unsent:
                await stream.send_all(data)

    async def _receive(self, stream: trio.SocketStream) -> None:
        parser = ReplyParser()
        with suppress(trio.BrokenResourceError):  # a reset is a close
            async for data in stream:
                for reply in parser.feed(data):
                    request = self._unanswered.popleft()
                    request.reply = reply
                    request.ended.set()


class Sharer(Producer):
    """Each job has a caller of its own, so jobs go on arriving while others wait."""

    def __init__(self, way: Way, keys: Sequence[bytes]) -> None:
        super().__init__(way, keys)
        self._map = way.connect(RELOAD_TIMEOUT_MS)
        self._map_is_stale = trio.Event()
        self._links: dict[Address, _Link] = {}

    async def _produce(self) -> None:
        async with self._map, trio.open_nursery() as background:
            await self._map.refresh()
            background.start_soon(self._reload_map)
            async with trio.open_nursery() as fillers:
                for shard in range(len(self._keys)):
                    fillers.start_soon(self._fill, shard, background)
            background.cancel_scope.cancel()

    async def _reload_map(self) -> None:
        while True:
            await self._map_is_stale.wait()
            await self._map.refresh()
            self._map_is_stale = trio.Event()
            for address in self._links.keys() - self._map.slots.known:
                self._links[address].scope.cancel()

    async def _fill(self, shard: int, background: trio.Nursery) -> None:
        async with trio.open_nursery() as callers:
            async for job in self._jobs(shard):
                callers.start_soon(self._push, job, background)

    async def _push(self, job: Job, background: trio.Nursery) -> None:
        for _ in range(ATTEMPTS):
            reply = await self._link(job.shard, background).request(encode_command(*self._words(job)))
            if isinstance(reply, int):
                self._ledger.succeed(job, trio.current_time())
                return
            if isinstance(reply, ErrorReply) and (self._way.endpoint or reply.code not in RETRIED_CODES):
                break
            self._map_is_stale.set()
            await trio.sleep(RETRY_PAUSE_S)

        if isinstance(reply, ErrorReply):
            self._ledger.fail(job, Failure.ERROR, reply.text)
        else:
            self._ledger.fail(job, Failure.CLOSED, f"no reply in {ATTEMPTS} attempts")

    def _link(self, shard: int, background: trio.Nursery) -> _Link:
        slots = self._map.slots
        address = slots.owner(slot_of(self._keys[shard])) or (slots.known or self._map.seeds)[0]
        if address not in self._links:
            self._links[address] = _Link()
            background.start_soon(self._keep_link, address)
        return self._links[address]

    async def _keep_link(self, address: Address) -> None:
        await self._links[address].run(address)
        del self._links[address]
        self._map_is_stale.set()
