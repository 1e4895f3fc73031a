"""A cluster as a router's endpoints and its Sentinel port see it. The test decides every change."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import trio

from gossip.topology import ShardView
from node.network.background_jobs import BackgroundJobs
from tests.support.in_process import start_scripted
from tests.support.views import topology_of

PROBE = "HELLO 2 SETNAME grapevine-shared SETNAME grapevine-router"


class ScriptedCluster:
    """One shard: the primary a, the replicas b and c. A member answers unknown commands with its name.

    Attributes:
        replies: by member and command.
        received: (member, command), in order.
    """

    id, preferred_endpoint, reaches_majority, is_cut_off = "r", "ip", True, False

    def __init__(self):
        self.service = self.health = self
        self.background_jobs, self._changed, self.received = BackgroundJobs(), trio.Event(), []
        self.replies = {
            name: {"CLUSTER INFO": "cluster_state:ok", PROBE: ["role", "master"]} for name in "abcx"
        }
        self._identity = {}
        self._view = {"shards": {"s": "abc"}, "ranges": ((0, 16383, "s"),), "voters": "abc", "version": 0}

    async def start(self, nursery):
        await nursery.start(self.background_jobs.run)
        self.ports = {
            name: (await start_scripted(nursery, partial(self._answer, name))).port for name in "abcx"
        }
        self.change()
        return self

    def as_shown(self, topology):
        """A dead member has ended, so it gets no patience."""
        return topology

    def _answer(self, name, command):
        self.received.append((name, command))
        return self.replies[name].get(command, name)

    def change(self, cluster_id="", **changes):
        """Arguments as for `topology_of`. `cluster_id`: that of a real node that stands in for one."""
        self._identity = {"cluster_id": cluster_id} if cluster_id else self._identity
        self._view |= {**changes, "version": self._view["version"] + 1}
        members = {
            name: {"host": "127.0.0.1", "port": port} | self._view.get(name, {})
            for name, port in self.ports.items()
        }
        self.topology = replace(topology_of(**self._view | members), **self._identity)
        self._changed.set()
        self._changed = trio.Event()

    async def wait_changed(self, version):
        if version == self.topology.version:
            await self._changed.wait()
        return self.topology

    async def propose(self, register, change):
        decided = ShardView.from_data("s", change(self.topology.shards["s"].to_data()))
        self.topology = replace(self.topology, shards={"s": decided})

    def hosts(self):
        return ()

    def links(self):
        return ()

    def now_ms(self):
        return 1_000
