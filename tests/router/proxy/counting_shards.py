"""A real router in front of shards whose answers to WAIT, failovers and slot moves the test decides.

The nodes are scripted, because a real one cannot be made to answer between two steps of a failover.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import trio

from client.ports import free_port
from gossip.topology import ShardView
from router.proxy import confirmations
from router.proxy.attempts import Attempts
from router.routes import redirections_of
from router.server import build_parser, make_router
from tests.node.replication.parts import Client
from tests.support.views import topology_of
from tests.support.waiting import LIMIT_S

TIMEOUT_MS = 60_000
CLOSED = "the connection was closed"
HOLD, HANG_UP = b"", None
HALVES = ((0, 8191, "s"), (8192, 16_383, "t"))


def encoded(reply):
    match reply:
        case int():
            return b":%d\r\n" % reply
        case list():
            return b"*%d\r\n" % len(reply) + b"".join(map(encoded, reply))
        case str():
            return f"${len(reply)}\r\n{reply}\r\n".encode()
    return reply


class HeldClock:
    """The time as WAIT sees it. Trio's mock clock would not do, because timeouts read the engine's."""

    def __init__(self, monkeypatch):
        self.monotonic_now_ms = 5_000
        held_trio = vars(trio) | {"current_time": lambda: self.monotonic_now_ms / 1000}
        monkeypatch.setattr(confirmations, "trio", SimpleNamespace(**held_trio))
        monkeypatch.setattr(confirmations, "Attempts", self._attempts)

    def waited_ms(self, since_ms, *, limit_ms):
        return self.monotonic_now_ms - since_ms

    def _attempts(self, links, timeout_ms):
        held = SimpleNamespace(pool=SimpleNamespace(engine=self), clock=self, wait_changed=links.wait_changed)
        return Attempts(held, timeout_ms, pauses_ms=(1, 1))


class Node:
    """
    Attributes:
        counts: its next replies to WAIT and WAITAOF, or HOLD or HANG_UP. The last one repeats.
        standings: its next replies to HELLO ROUTER EPOCH. After them it agrees with the router.
        moves: [slot, shard] for the slots that leave it key by key.
        otherwise: its reply to all other commands but EXEC.
        parting: a reply that crosses the router's half-close. The connection then stays open.
        asked, asked_on: each WAIT and WAITAOF so far, and its connection.
    """

    def __init__(self):
        self.counts, self.standings, self.moves = [1], [], []
        self.otherwise, self.parting = b"+OK\r\n", None
        self.asked, self.asked_on = [], []
        self.epoch = self.slots_version = 0
        self._holding = trio.Semaphore(0)
        self._sending = trio.Lock()  # the router's next request may come before `answer` has returned

    async def holds(self):
        """Waits until it has reached its next HOLD."""
        with trio.fail_after(LIMIT_S):
            await self._holding.acquire()

    async def answer(self, reply):
        """Ends a HOLD."""
        await self._send(self.asked_on[-1], reply)

    async def _send(self, stream, reply):
        async with self._sending:
            await stream.send_all(encoded(reply))

    async def converse(self, stream):
        reader = Client(stream)
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while (reply := self._reply(b" ".join(await reader.reply()).decode(), stream)) is not HANG_UP:
                if reply != HOLD:
                    await self._send(stream, reply)

        if (parting := self.parting) is not None:
            self.parting = None
            await self._send(stream, parting)
            await trio.sleep_forever()

    def _reply(self, line, stream):
        if line == "HELLO ROUTER EPOCH":
            return self.standings.pop(0) if self.standings else [self.epoch, self.slots_version, self.moves]
        if not line.startswith("WAIT"):
            return ["ran"] if line == "EXEC" else self.otherwise

        self.asked.append(line)
        self.asked_on.append(stream)
        reply = self.counts.pop(0) if len(self.counts) > 1 else self.counts[0]
        if reply == HOLD:
            self._holding.release()
        return reply


class Caller:
    """A client of the router. An error reply is returned as its text."""

    def __init__(self, stream):
        self.stream, self._reader = stream, Client(stream)

    async def __call__(self, *lines):
        """The reply to the last of these commands."""
        await self.send(*lines)
        return [await self.read() for _ in lines][-1]

    async def send(self, *lines):
        await self.stream.send_all("".join(f"{line}\r\n" for line in lines).encode())

    async def read(self):
        try:
            with trio.fail_after(LIMIT_S):
                reply = await self._reader.reply()
        except trio.BrokenResourceError:
            return CLOSED
        return str(reply) if isinstance(reply, RuntimeError) else reply

    async def skip_to(self, line):
        with trio.fail_after(LIMIT_S):
            while await self._reader.line() != line:
                pass


class Shards:
    """The nodes a and b lead the shards s and t, which have the keys `s` and `t`. The node c is spare."""

    def __init__(self, monkeypatch):
        monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
        self._nodes = {name: Node() for name in "abc"}
        self.a, self.b, self.c = self._nodes.values()
        self._shards = {"s": ShardView("s", "a", ("a",), 1), "t": ShardView("t", "b", ("b",), 1)}
        self._ranges, self._slots_version = HALVES, 1
        self._clock, self._members, self._callers = HeldClock(monkeypatch), {}, []

    async def start(self, nursery, directory):
        for name, node in self._nodes.items():
            [listener] = await nursery.start(partial(trio.serve_tcp, node.converse, 0, host="127.0.0.1"))
            self._members[name] = {"host": "127.0.0.1", "port": listener.socket.getsockname()[1]}

        port = free_port()
        alone = [f"--port={port}", f"--join=127.0.0.1:{port}", f"--dir={directory}"]
        settings = ["--set=router-mode=proxy", f"--set=router-timeout-ms={TIMEOUT_MS}"]
        self.router = make_router(build_parser().parse_args([*alone, *settings]))
        await nursery.start(self.router.run)
        self._announce()

    async def close(self):
        for each in self._callers:
            await each.stream.aclose()
        self.router.pump.close_all()

    async def client(self, *lines):
        """A new client that has run these commands."""
        caller = Caller(await trio.open_tcp_stream("127.0.0.1", self.router.ports.port))
        self._callers.append(caller)
        caller.id = await caller(*lines, "CLIENT ID")
        return caller

    def session_of(self, caller):
        return self.router.pump.sessions[caller.id]

    def begin_epoch(self, shard_id, name, *, by_plan=False):
        """The router hears of it with the next change. With the same primary, it is a restart."""
        shard = replace(self._shards.get(shard_id, ShardView(shard_id)), primary=name, in_sync=(name,))
        self._shards[shard_id] = shard.in_epoch(shard.epoch + 1, intact=by_plan)

    def promote(self, shard_id, name, *, by_plan=False):
        self.begin_epoch(shard_id, name, by_plan=by_plan)
        self._announce()

    def assign(self, ranges, *, dissolve=""):
        self._shards.pop(dissolve, None)
        self._slots_version += ranges != self._ranges
        self._ranges = ranges
        self._announce()

    def let_pass(self, span_ms):
        """Moves the clock, and has the router look for late replies as it does every second."""
        self._clock.monotonic_now_ms += span_ms
        self.router.proxy._confirmations.end_overdue()

    def _announce(self):
        for shard in self._shards.values():
            node = self._nodes[shard.primary]
            node.epoch, node.slots_version = shard.epoch, self._slots_version

        primaries = {shard.id: shard.primary for shard in self._shards.values()}
        free = set(self._nodes).difference(primaries.values())
        topology = topology_of(primaries, self._ranges, free=free, **self._members)
        topology = replace(topology, shards=dict(self._shards), slots_version=self._slots_version)
        redirections_of(topology).install(self.router.engine)
        self.router.proxy.apply_topology(topology)
