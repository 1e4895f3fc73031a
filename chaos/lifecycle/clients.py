"""The clients that write all the time, and report each outcome to the model."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from random import Random
from typing import Final

import trio

from chaos.lifecycle.clock import CLOCK
from chaos.lifecycle.kinds import KINDS, SEARCHED_DATABASE, SEARCHED_PREFIX
from chaos.lifecycle.model import Failure, Item, Model, Write
from chaos.lifecycle.region import APP, PATIENCE_S, POLL_S, Region, until
from client.connection import REFUSALS, Connection, ConnectionLost, NotConnected, WriteOutcome
from client.resp import ErrorReply, Reply, encode_command
from client.tls import Stream, close_at_once, open_stream
from client.topology import Address, moved_target
from deploy.local.spawn import grapevine_argv
from foundation.slots import slot_of

WRITERS: Final = 4
REST_S: Final = 0.01
TEMPORARY: Final = REFUSALS - {"WRONGTYPE", "CROSSSLOT", "NOPERM", "NOAUTH"}
ALREADY_DONE: Final = ("already exists", "not found", "no such index", "unknown index", "does not exist")
TOO_RECENT: Final = ("unknown command", "unknown subcommand", "upgrade it first")


async def memcached(region: Region, request: bytes, end: bytes = b"\r\n") -> bytes:
    """The reply to one request at the router's memcached port. Raises NoAnswer."""

    async def exchange(stream: Stream, data: bytes, last: bytes) -> bytes:
        await stream.send_all(data)
        reply = b""
        while not reply.endswith(last) and not (b"ERROR" in reply and reply.endswith(b"\r\n")):
            if not (more := await stream.receive_some()):
                raise ConnectionLost(f"{region.memcached} closed the connection")
            reply += more
        return reply

    try:
        with region.entered():
            stream = await open_stream(*region.memcached)
    except OSError as error:
        raise NotConnected(f"{region.memcached}: {error}") from None
    login = f"{APP.user} {APP.password}".encode()
    try:
        with trio.fail_after(PATIENCE_S):
            if (
                await exchange(stream, b"set login 0 0 %d\r\n%b\r\n" % (len(login), login), b"\r\n")
                != b"STORED\r\n"
            ):
                raise NotConnected(f"{region.memcached} refuses the login")
            return await exchange(stream, request, end)
    except (trio.BrokenResourceError, trio.TooSlowError) as error:
        raise ConnectionLost(f"{region.memcached}: {error!r}") from None
    finally:
        close_at_once(stream)


def memcached_outcome(item: Item, reply: bytes) -> WriteOutcome:
    """The outcome of a `set`. Raises Failure for an error that no event explains."""
    if reply == b"STORED\r\n":
        return WriteOutcome.ACKNOWLEDGED
    text = reply.decode(errors="replace").removeprefix("SERVER_ERROR ")
    # In memcached's wording, a refusal does not always say that an earlier attempt may have run.
    if text.startswith((*TEMPORARY, "UNKNOWN", "out of memory")) or "is unknown" in text:
        return WriteOutcome.UNKNOWN
    raise Failure(f"{item}: set answered {reply!r}")


class Client:
    """One writer's connections. It waits as long as a reply may take, so no write is applied late."""

    def __init__(self, model: Model, rng: Random) -> None:
        self._model, self._rng = model, rng
        self._connections: dict[tuple[Address, int], Connection] = {}
        self._moved: dict[tuple[int, int], Address] = {}

    async def send(self, region: Region, write: Write) -> str:
        """Sends a write once. Returns why it was not acknowledged, or ''."""
        sent_ms, item = CLOCK.earliest_ms(), write.items[0]
        try:
            outcome, reply = await self._attempt(region, write)
        except NotConnected as error:
            outcome, reply = WriteOutcome.NOT_APPLIED, ErrorReply(str(error))
        except ConnectionLost as error:
            outcome, reply = WriteOutcome.UNKNOWN, ErrorReply(str(error))
        if outcome is WriteOutcome.ACKNOWLEDGED:
            self._model.acknowledged(write, reply, sent_ms, CLOCK.latest_ms())
            return ""
        may_be_refused = write.recent and region.running != grapevine_argv([])
        if may_be_refused and any(text in repr(reply) for text in TOO_RECENT):
            return ""
        self._moved.pop((region.port, slot_of(item.name.encode())), None)
        if outcome is WriteOutcome.UNKNOWN:
            self._model.unknown(write, sent_ms, CLOCK.latest_ms())
        return f"{item}: {write.words[0]!s} is not acknowledged: {reply!r}"

    async def _attempt(self, region: Region, write: Write) -> tuple[WriteOutcome, Reply]:
        item = write.items[0]
        if item.kind == "memcached":
            *head, text = write.words
            assert isinstance(text, bytes)
            stored = await memcached(region, b"%b\r\n%b\r\n" % (" ".join(map(str, head)).encode(), text))
            return memcached_outcome(item, stored), stored
        reply: Reply = None
        if KINDS[item.kind].scope == "shard":
            for primary in region.primaries:
                reply = await self._request(region, primary.address, write)
                if isinstance(reply, ErrorReply):
                    await region.healthy()
                    break
        elif write.through_proxy:
            reply = await self._request(region, region.router, write)
        else:
            reply = await self._follow_redirects(region, write)
        if not isinstance(reply, ErrorReply):
            return WriteOutcome.ACKNOWLEDGED, reply
        if write.idempotent:
            done = any(text in reply.text.lower() for text in ALREADY_DONE)
            return WriteOutcome.ACKNOWLEDGED if done else WriteOutcome.UNKNOWN, reply
        if reply.code == "UNKNOWN" or (write.through_proxy and "is unknown" in reply.text):
            return WriteOutcome.UNKNOWN, reply
        if reply.code not in TEMPORARY:
            raise Failure(f"{item}: {write.words[0]!s} answered {reply.text}")
        return WriteOutcome.NOT_APPLIED, reply

    async def _follow_redirects(self, region: Region, write: Write) -> Reply:
        slot = slot_of(write.items[0].name.encode())
        owners = (each for each in region.nodes if any(first <= slot <= last for first, last in each.owned))
        address = self._moved.get((region.port, slot)) or next(owners).address
        for _ in range(4):
            try:
                reply = await self._request(region, address, write)
            except NotConnected as error:
                reply, address = ErrorReply(f"TRYAGAIN {error}"), self._rng.choice(region.nodes).address
                continue
            if not (isinstance(reply, ErrorReply) and reply.code == "MOVED"):
                break
            address = self._moved[region.port, slot] = moved_target(reply.text, address)[1]
        return reply

    async def _request(self, region: Region, address: Address, write: Write) -> Reply:
        item = write.items[0]
        database = SEARCHED_DATABASE if item.name.startswith(SEARCHED_PREFIX) else item.database
        connection = self._connections.get((address, database))
        if connection is None or not connection.usable:
            connection = await region.connect(address, APP)
            is_whole = database == SEARCHED_DATABASE
            selection = ("CLIENT", "PREFIX", SEARCHED_PREFIX) if is_whole else ("SELECT", str(database))
            if isinstance(refusal := await connection.request(*selection), ErrorReply):
                connection.abandon()
                raise NotConnected(refusal.text)
            self._connections[address, database] = connection
        if not write.transaction:
            return await connection.request(*write.words)
        commands = [("MULTI",), *write.transaction, write.words, ("EXEC",)]
        replies = await connection.pipeline([encode_command(*words) for words in commands])
        last = replies[-1]
        if isinstance(last, ErrorReply) and last.code == "EXECABORT":
            reason = last.text.partition("because of: ")[2]
            return (
                ErrorReply(reason)
                if reason
                else next(each for each in replies if isinstance(each, ErrorReply))
            )
        return last

    def close(self) -> None:
        """Ends the connections; the next write makes new ones."""
        for connection in self._connections.values():
            connection.abandon()


class Writers:
    """Attributes:
    region: the region that the writers write to.
    """

    def __init__(self, model: Model, region: Region, seed: int) -> None:
        self.region = region
        self._model, self._rng = model, Random(seed)
        self._clients = [Client(model, self._rng) for _ in range(WRITERS + 1)]
        self._busy: set[Item] = set()
        self._holds = Counter[str]()  # by scope

    async def run(self) -> None:
        """Writes until cancelled."""
        async with trio.open_nursery() as nursery:
            for client in self._clients[1:]:
                nursery.start_soon(self._keep_writing, client)

    async def _keep_writing(self, client: Client) -> None:
        kinds = [kind for kind in KINDS.values() if kind.scope != "shard"]
        weights = [1 if kind.scope == "cluster" else 8 + min(kind.count, 90) for kind in kinds]
        items = {kind: kind.items() for kind in kinds}
        while True:
            await trio.sleep(REST_S)
            (kind,) = self._rng.choices(kinds, weights)
            write = kind.write(self._rng, self._rng.choice(items[kind]))
            free = self._busy.isdisjoint(write.items) and self._model.uncertain.isdisjoint(write.items)
            if (
                free
                and not (self._holds[kind.scope] or self._holds[kind.name])
                and await self._send(client, write)
            ):
                await trio.sleep(POLL_S)

    async def _send(self, client: Client, write: Write) -> str:
        self._busy.update(write.items)
        trouble = ""
        if write.idempotent:
            await until(lambda: client.send(self.region, write))
        else:
            trouble = await client.send(self.region, write)
        self._busy.difference_update(write.items)
        return trouble

    async def write(self, writes: Iterable[Write]) -> None:
        """Sends an event's own writes, during `held`."""
        for write in writes:
            assert self._holds["key"] or self._holds[write.items[0].kind]
            await self._send(self._clients[0], write)

    async def insist(self, write: Write) -> None:
        """Like `write`, but repeats it while it is refused. An unknown outcome is final."""

        async def refusal() -> str:
            trouble = await self._send(self._clients[0], write)
            return trouble if self._model.uncertain.isdisjoint(write.items) else ""

        await until(refusal)

    @asynccontextmanager
    async def held(self, scopes: tuple[str, ...] = ("key", "cluster")) -> AsyncIterator[None]:
        """Suspends random writes to these scopes or kinds during the block, after those in flight end."""
        self._holds.update(scopes)
        while any({each.kind, KINDS[each.kind].scope} & set(scopes) for each in self._busy):  # noqa: ASYNC110
            await trio.sleep(REST_S)
        yield
        self._holds.subtract(scopes)

    def reconnect(self) -> None:
        """During `held`: drops the connections, which an event may have broken unnoticed."""
        for client in self._clients:
            client.close()

    async def progress(self, count: int) -> None:
        """Waits until this many more writes are acknowledged."""
        wanted = self._model.outcomes.acknowledged + count

        async def lacking() -> str:
            await trio.lowlevel.checkpoint()
            return "too few writes are acknowledged" * (self._model.outcomes.acknowledged < wanted)

        await until(lacking)
