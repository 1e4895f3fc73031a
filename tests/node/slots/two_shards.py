"""Two primaries with real engines and real slot moves. The test plays voters, replicas and network.

The simulator finds races by chance. Here a test puts one event at one exact step of a move.
"""

from __future__ import annotations

import random
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from foundation.slots import slot_of
from gossip.register import NoMajority
from gossip.topology import SLOTS_REGISTER, ShardView, ranges_from_data, shard_register
from node.cluster.shard_role import ShardRole
from node.network.background_jobs import BackgroundJobs
from node.persistence.data_files import DataFiles
from node.replication.local_copy import LocalCopy
from node.replication.manager import ReplicationManager
from node.slots.misplaced_keys import MisplacedKeys
from node.slots.routes import Routes
from node.slots.setslot import ManualMoves
from node.slots.slot_migrations import SlotMigrations
from tests.support.oracle import Ours
from tests.support.protocol import parse_reply, request
from tests.support.views import topology_of

SHARDS = {"s": "acd", "t": "bef"}
SLOT, OTHER_SLOT = slot_of(b"k"), slot_of(b"j")
BEFORE = ((0, 16382, "s"), (16383, 16383, "t"))
AFTER = ((0, SLOT - 1, "s"), (SLOT, SLOT, "t"), (SLOT + 1, 16382, "s"), BEFORE[1])
GIVING = f"move t {SLOT}-{SLOT}"
SILENCE = b"(no answer)"


class Voters:
    """
    Attributes:
        registers: what is decided. Members see it after `publish`.
        steps: what happened: registers that were proposed, `ACCEPT` and `DECIDED` around the decision of a
            move, and the words after CLUSTER SYNCSLOTS.
        lagging: replicas that acknowledge nothing.
    """

    def __init__(self):
        self.topology = topology_of(SHARDS, BEFORE)
        self.registers = {shard_register(name): each.to_data() for name, each in self.topology.shards.items()}
        self.registers[SLOTS_REGISTER] = BEFORE
        self.steps, self.lagging, self._hooks = [], set(), {}
        self.majority, self.notify = True, Mock()
        self.source, self.target = Primary(self, "s"), Primary(self, "t")
        self.publish()

    def at(self, step, action):
        """Runs `action` once, before the next such step. If it returns bytes, they are the answer."""
        self._hooks.setdefault(step, []).append(action)

    def reach(self, step):
        self.steps.append(step)
        assert len(self.steps) < 1_000, "a retry without a pause"
        return self._hooks[step].pop(0)() if self._hooks.get(step) else None

    def now_ms(self):
        return (1 << 40) + round(
            trio.current_time() * 1000
        )  # ahead of the engines' clocks: no hold times out

    def no_majority(self, *, unknown=False):
        raise NoMajority(SLOTS_REGISTER, self.topology.voter_set, (), {}, unknown=unknown)

    async def propose(self, register, change, *, timeout_ms=0, half_way=None):
        await trio.lowlevel.checkpoint()
        self.reach(register)
        if not self.majority:
            self.no_majority()
        data = change(self.registers[register])
        if half_way is not None:
            await half_way()
            self.reach("ACCEPT")
        self.registers[register] = data
        if half_way is not None:
            self.reach("DECIDED")
        self.publish()
        return data

    def change_shard(self, name, **changes):
        self.registers[shard_register(name)] = replace(self.topology.shards[name], **changes).to_data()
        self.publish()

    def change_slots(self, ranges):
        self.registers[SLOTS_REGISTER] = ranges
        self.publish()

    def publish(self):
        shards = {name: ShardView.from_data(name, self.registers[shard_register(name)]) for name in SHARDS}
        ranges = ranges_from_data(self.registers[SLOTS_REGISTER])
        self.topology = replace(topology_of(SHARDS, ranges), shards=shards)
        self.client_topology = self.topology
        for node in (self.source, self.target):
            node.election.shard = shards[node.election.shard.id]
            node.observe()


class Primary:
    """As much of a ShardRole as slot moves use."""

    login = ShardRole.login
    observe = route = ShardRole.route
    _tell_slots = ShardRole._tell_slots
    _leads_slots = ShardRole._leads_slots

    def _announce_takeover(self):
        """No router subscribes here."""

    def __init__(self, voters, shard):
        self.id, self.service, self.node = SHARDS[shard][0], voters, Ours("cluster-enabled=yes")
        self.engine, self.has_lease, self.handing_over = self.node.engine, True, False
        self.election = SimpleNamespace(
            shard=ShardView(shard), leads=True, follows=False, is_candidate=False, state="leading"
        )
        self.copy = LocalCopy()
        self.wake = Mock()
        self.serving = SimpleNamespace(
            proxies=SimpleNamespace(withdraw_unheard_pops=lambda _topology: None),
            serve_or_not=lambda: self.engine.set_serving(True),
        )
        self.on_route = lambda: None
        self.files, self.why_not_keeping = DataFiles(), ""
        self.replication = ReplicationManager(
            self.engine,
            self.node.pump,
            None,
            None,
            self.node.config,
            random.Random(1),
            clock_ms=voters.now_ms,
        )
        self.replication.feeder.is_drained = lambda offset, member, on_disk=False: (
            member not in {self.id, *voters.lagging}
        )
        self.background_jobs = BackgroundJobs()
        self.background_jobs.dial = self._dial
        self.routes, self.migrations = Routes(self.engine), SlotMigrations(self)
        self.misplaced_keys = MisplacedKeys(self, self.migrations)
        self.manual_moves = ManualMoves(self, self.migrations, self.misplaced_keys)
        self.imports, self.lines = self.migrations.imports, []

    @property
    def topology(self):
        return self.service.topology

    async def _dial(self, *_):
        self.service.reach("DIAL")
        self.lines.append(Line(self.service))
        return self.lines[-1]

    def call(self, command):
        """The reply's last line, for a new client; '' if the client has to wait."""
        reply = self.node.connect().feed(request(command.encode().split()))
        return reply.decode().strip().rpartition("\n")[2]

    def key_counts(self):
        """Served, arriving, arrived."""
        return tuple(self.engine.keyspace.size(number) for number in range(3))

    async def tend(self):
        self.imports.tend(self.service.now_ms())
        await trio.sleep(0.01)


class Line:
    """A connection to the target."""

    def __init__(self, voters):
        self._voters, self.session, self.closed = voters, voters.target.node.connect(), False

    async def ask(self, data, last, count=1):
        await trio.lowlevel.checkpoint()
        words = parse_reply(data)[0]
        answer = self._voters.reach(words[2 if words[0] == b"CLUSTER" else 0].decode())
        if not isinstance(answer, bytes):
            answer = self.session.feed(data)
        if answer in (SILENCE, b""):
            await trio.sleep_forever()
        return answer

    async def close(self):
        self.closed = True
        self._voters.target.imports.on_close(self.session)

    def abandon(self):
        self.closed = True


@pytest.fixture
async def shards(nursery, monkeypatch):
    """The source has the keys `k` (in SLOT) and `j`. Tests also need `autojump_clock`."""
    voters = Voters()
    monkeypatch.setattr("node.commands.slot_migration.shard_role_of", lambda session: voters.target)
    for node in (voters.source, voters.target):
        await nursery.start(node.background_jobs.run)
    assert voters.source.call("SET k old") == voters.source.call("SET j old") == "+OK"
    yield voters
    assert voters.source.node.errors == voters.target.node.errors == []
