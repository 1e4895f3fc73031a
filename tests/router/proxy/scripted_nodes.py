"""A real router in the test's process, in front of two scripted nodes."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial

import trio

from client.ports import free_port
from client.resp import encode_array
from gossip.topology import ShardView
from router.routes import redirections_of
from router.server import build_parser, make_router
from tests.node.replication.parts import Client
from tests.support.views import topology_of

CLOSED = "the client's connection was closed"
LOADING_QUESTION = [b"INFO", b"persistence", b"replication"]
SETUP = {b"HELLO", b"CLIENT", b"PING", b"ASKING", b"MULTI", b"EXISTS"}


class Cluster:
    """The nodes a and b behind a router. The node a owns all slots.

    Attributes:
        replies: for each node, its next replies. None closes the connection, and b"" leaves it waiting.
        received: the node of each command that is not in SETUP.
        commands: for each node, the names of these commands.
        last_stream: the connection of the last such command.
        frozen: the nodes that answer nothing.
    """

    def __init__(self):
        self.replies, self.received, self.frozen = {"a": [], "b": []}, [], set()
        self.ports, self._scopes = {}, {}
        self.commands, self._shard = {"a": [], "b": []}, ShardView("s")
        self._ranges = []

    async def start(self, nursery, directory, *more):
        for name in "ab":
            self._scopes[name] = trio.CancelScope()
            self.ports[name] = (await nursery.start(self._serve, name))[0].socket.getsockname()[1]
        port = free_port()
        settings = [f"--set={each}" for each in ("router-mode=proxy", "router-timeout-ms=1000", *more)]
        alone = [f"--port={port}", f"--join=127.0.0.1:{port}", f"--dir={directory}"]
        self.router = make_router(build_parser().parse_args([*alone, *settings]))
        await nursery.start(self.router.run)
        self.promote("a")
        self.client = Client(await trio.open_tcp_stream("127.0.0.1", port))

    async def _serve(self, name, task_status):
        with self._scopes[name]:
            await trio.serve_tcp(partial(self._converse, name), 0, host="127.0.0.1", task_status=task_status)

    async def _converse(self, name, stream):
        reader, queues = Client(stream), False
        with suppress(trio.BrokenResourceError):
            while True:
                words = await reader.reply()
                command, reply = words[0].upper(), b"+OK\r\n"
                if words == [b"HELLO", b"ROUTER", b"EPOCH"]:
                    reply = b"*3\r\n:%d\r\n:0\r\n*0\r\n" % self._shard.epoch
                if words == [b"HELLO", b"ROUTER", b"SLOTS"]:
                    bounds = [each for *pair, owner in self._ranges if owner == name for each in pair]
                    reply = encode_array([b":%d\r\n" % each for each in (0, *bounds)])
                if words == LOADING_QUESTION:  # it must use up no reply of the script
                    await stream.send_all(b"$11\r\nloading:0\r\n\r\n")
                    continue
                queues = command == b"MULTI" or (queues and command != b"EXEC")
                if command not in SETUP and not queues:
                    self.received.append(name)
                    self.commands[name].append(command)
                    self.last_stream = stream
                    reply = self.replies[name].pop(0) if self.replies[name] else b":1\r\n"
                if reply is None:
                    return
                # Even an empty send holds the stream, on which the test may be sending a late reply.
                if reply and name not in self.frozen:
                    await stream.send_all(reply)

    def promote(self, name, *, by_plan=False, **facts):
        members = {name: {"host": "127.0.0.1", "port": self.ports[name], **facts}}
        self._ranges = [(0, 16_383, name)]
        self.router.engine.set_owners([b"127.0.0.1:%d" % self.ports[name]])
        self.router.engine.set_slot_range(0, 16_383, 0)
        copies = name + self._shard.primary * by_plan
        members |= {each: {"host": "127.0.0.1", "port": self.ports[each]} for each in copies[1:]}
        topology = topology_of({"s": copies}, [(0, 16_383, "s")], voters=name, **members)
        if name != self._shard.primary:
            self._shard = replace(self._shard, primary=name, in_sync=(name,)).in_epoch(
                self._shard.epoch + 1, intact=by_plan
            )
        self.router.proxy.apply_topology(replace(topology, shards={"s": self._shard}))

    def share(self, ranges, *, unknown="", dead="", **ports):
        """Makes a and b two shards.

        Args:
            ranges: (first slot, last slot, node).
            unknown: a primary that gossip has not told the router of.
            dead: a primary that gossip holds dead.
            ports: other addresses.
        """
        members = {name: {"host": "127.0.0.1", "port": port} for name, port in (self.ports | ports).items()}
        if dead:
            members[dead]["status"] = "dead"
        self._ranges = ranges
        slots = [(first, last, {"a": "s", "b": "t"}[name]) for first, last, name in ranges]
        topology = topology_of({"s": "a", "t": "b"}, slots, voters="a", **members)
        known = {name: each for name, each in topology.members.items() if name != unknown}
        topology = replace(topology, members=known)
        redirections_of(topology).install(self.router.engine)
        self.router.proxy.apply_topology(topology)

    def kill(self, name):
        self._scopes[name].cancel()

    async def send(self, lines):
        await self.client.stream.send_all(lines.replace("|", "\r\n").encode() + b"\r\n")

    async def outcome(self, replies=1):
        """The last of so many replies, or CLOSED."""
        try:
            with trio.fail_after(10):
                return [await self.client.reply() for _ in range(replies)][-1]
        except trio.BrokenResourceError:
            return CLOSED
