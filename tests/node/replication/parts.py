"""A node made of its real parts (engine, pump, replication), in this process, on a free port."""

from __future__ import annotations

import random
import socket
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import trio

from client.resp import encode_command
from node.commands import all_commands
from node.config.config import Config
from node.engine.data.digest import digest
from node.engine.reports.info_sections import Sources
from node.engine.sockets.pump import Pump, boottime_ms
from node.engine_factory import assemble_engine
from node.network.background_jobs import BackgroundJobs
from node.replication.actions import Cause, Report, Target
from node.replication.events import ReplicationListener
from node.replication.local_copy import Freshness
from node.replication.manager import ReplicationManager
from node.replication.report import info_fields
from node.replication.spool import Spool
from node.replication.wire import Sockets
from node.snapshots.disk import Files
from tests.support.waiting import until

PATIENCE_S = 20


class Client:
    """One connection; commands as bytes, replies as Python values; errors as RedisError."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self._held = b""

    async def send(self, *args: bytes) -> None:
        await self.stream.send_all(encode_command(*args))

    async def __call__(self, *args: bytes) -> object:
        with trio.fail_after(PATIENCE_S):
            await self.send(*args)
            return await self.reply()

    async def line(self) -> bytes:
        while b"\r\n" not in self._held:
            await self._more()
        line, self._held = self._held.split(b"\r\n", 1)
        return line

    async def exactly(self, count: int) -> bytes:
        while len(self._held) < count:
            await self._more()
        data, self._held = self._held[:count], self._held[count:]
        return data

    async def reply(self) -> object:
        line = await self.line()
        kind, rest = line[:1], line[1:]
        if kind in b"+-":
            return rest if kind == b"+" else RuntimeError(rest.decode())
        if kind == b":":
            return int(rest)
        if kind in (b"$", b"="):
            return None if rest == b"-1" else (await self.exactly(int(rest) + 2))[:-2]
        assert kind in (b"*", b">"), line
        return [await self.reply() for _ in range(int(rest))]

    async def _more(self) -> None:
        data = await self.stream.receive_some(65536)
        if not data:
            raise trio.BrokenResourceError("the node closed the connection")
        self._held += data


class Heard(ReplicationListener):
    """What replication tells: links that failed, and the state of the copy at each failure."""

    def __init__(self, replication: ReplicationManager) -> None:
        self.reports: list[Report] = []
        self.states: list[Freshness] = []
        self._replication = replication
        replication.report_to(self)

    @property
    def causes(self) -> list[Cause]:
        return [report.cause for report in self.reports]

    def link_broken(self, target: Target, report: Report) -> None:
        del target
        self.reports.append(report)
        self.states.append(self._replication.copy.freshness)


class PartsNode:
    """One running node."""

    def __init__(self, settings: tuple[str, ...], *, cluster: bool = False) -> None:
        self.active_expiry = True
        self.persistence = None
        self.cluster = None
        self.config = Config.load(None, (f"dir={tempfile.gettempdir()}", *settings))
        self.broken: list[BaseException] = []
        self.engine = assemble_engine(
            self,
            all_commands(),
            cluster=cluster,
            hash_key=bytes(16),
            clock_ms=time.time_ns() // 1_000_000,
            on_error=self.broken.append,
        )
        self.pump = Pump(self.engine)
        self._wire = Sockets(self.pump)
        self._jobs, self.files = BackgroundJobs(), Files()
        spool = Spool(self.config, self._jobs, self.files, trio.to_thread.run_sync, boottime_ms)
        self.replication = ReplicationManager(
            self.engine, self.pump, self._wire, spool, self.config, random.Random(7)
        )
        self.pump.on_close = self.replication.on_close
        self.info_sources: Sources | None = None
        self.info_sections = {
            "replication": lambda: info_fields(self.replication, self.replication._clock_ms)
        }
        self.listener = socket.socket()
        self.listener.setblocking(False)
        self.listener.bind(("127.0.0.1", 0))
        self.listener.listen(100)
        self.port: int = self.listener.getsockname()[1]
        self.replication.port = self.port
        self._scope = trio.CancelScope()

    @property
    def is_replica(self) -> bool:
        return self.replication.is_replica

    @property
    def digest(self) -> int:
        return digest(self.engine.keyspace)

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        with self._scope:
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._wire.run, self.replication.replicator)
                    await nursery.start(self._jobs.run)
                    await nursery.start(self.replication.run)
                    nursery.start_soon(self._drive)
                    nursery.start_soon(self._beat)
                    self.pump.listen(self.listener.fileno())
                    task_status.started()
            finally:
                self.pump.close_all()
                self.listener.close()

    def kill(self) -> None:
        """As if the process had died: every socket closes, nothing is said."""
        self._scope.cancel()

    async def _drive(self) -> None:
        while True:
            await trio.lowlevel.wait_readable(self.pump.fileno())
            while self.pump.run(1000, 0):
                await trio.lowlevel.checkpoint()

    async def _beat(self) -> None:
        while True:
            await trio.sleep(0.02)  # the beat, as node/server.py has one
            self.pump.tick()

    async def replicate(self, other: PartsNode | int) -> None:
        """REPLICAOF, and wait until the link is up."""
        self.replication.replicate("127.0.0.1", other if isinstance(other, int) else other.port)
        await until(lambda: self.replication.link_up)

    def cut_link(self) -> None:
        """Cuts the connection to the primary as a network fault would."""
        session = self.replication.replicator.session
        assert session is not None
        self.pump.close(session, "cut by the test")


@asynccontextmanager
async def running(count: int, *settings: str) -> AsyncIterator[list[PartsNode]]:
    """So many nodes."""
    async with trio.open_nursery() as nursery:
        nodes = [PartsNode(settings) for _ in range(count)]
        for node in nodes:
            await nursery.start(node.run)
        try:
            yield nodes
        finally:
            for node in nodes:
                node.kill()
    for node in nodes:
        if node.broken:
            raise node.broken[0]


@asynccontextmanager
async def clients(*nodes: PartsNode | int) -> AsyncIterator[list[Client]]:
    """A connection to each."""
    async with AsyncExitStack() as stack:
        opened = []
        for node in nodes:
            port = node if isinstance(node, int) else node.port
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            opened.append(Client(await stack.enter_async_context(stream)))
        yield opened


async def caught_up(primary: PartsNode, *replicas: PartsNode) -> None:
    """Waits until the replicas have applied all that the primary wrote so far; their data must be equal."""
    offset = primary.replication.offset
    await until(lambda: all(replica.replication.offset >= offset for replica in replicas))
    assert {replica.replication.offset for replica in replicas} == {primary.replication.offset}
    assert {replica.digest for replica in replicas} == {primary.digest}
