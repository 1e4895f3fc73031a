"""Many members that form a cluster at once, under virtual time: real gossip cores, no data.

    python -m chaos.sim.formation --seeds 200

All join through the first. Then half of them found a shard and each proposes its own slots in the same
moment, as pods do; the others become replicas. The seed chooses how slow disks and network are, and whether
a voter dies first. The full simulator cannot do this: its checkers require an owner for every slot.
"""

from __future__ import annotations

import argparse
import statistics
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.events import Events
from chaos.sim.membership import meta_of
from chaos.sim.network import Network, Weather
from foundation.slots import SLOT_COUNT
from gossip.actions import Concluded, Deliver, ExchangeWith, FetchFrom, Persist, Send
from gossip.config import GossipConfig
from gossip.member_core import MemberCore
from gossip.messages import Address, Envelope
from gossip.register import Change
from gossip.saved_state import SavedState
from gossip.topology import SLOTS_REGISTER, shard_register
from node.slots.slot_register import assignment, founding

LIMIT_MS: Final = 10_000
POLL_INTERVAL_MS: Final = 50
DISKS_MS: Final = ((1, 4), (1, 20), (5, 40))
DELAYS_MS: Final = ((1, 3), (1, 10), (1, 20))


class _Member:
    """Drives one core, as gossip/service.py does."""

    def __init__(self, world: Formation, number: int) -> None:
        self._world, self._events, self._number = world, world.events, number
        self._rng = world.events.rng(f"member {number}")
        member_id = f"{self._rng.getrandbits(160):040x}"
        state = SavedState(True, member_id, member_id)
        self.core = MemberCore(state, meta_of(number), GossipConfig(), self._rng, world.events.now_ms)
        self.alive = True
        self._timer_ms: int | None = None
        self._when_decided: dict[int, Callable[[], None]] = {}

    def join(self, seed: _Member) -> None:
        self.core.start(self._events.now_ms)
        if seed is not self:
            other = seed.core
            self.core.move(other.cluster_id, other.half()[0], other.voting.voter_set, {}, self._events.now_ms)
            self._exchange(seed)
        self._carry_out()

    def enter_shard(self, shard_id: str) -> None:
        self.core.update_meta(replace(self.core.meta, shard_id=shard_id), self._events.now_ms)
        self._carry_out()

    def add_slots(self, slots: range) -> None:
        me = self.core.id
        assign = partial(self._propose, SLOTS_REGISTER, assignment(slots, me), partial(self.enter_shard, me))
        self._propose(shard_register(me), founding(me, me, 1), assign)

    def _propose(self, register: str, change: Change, then: Callable[[], None]) -> None:
        self._when_decided[self.core.propose(register, change, None, self._events.now_ms)] = then
        self._carry_out()

    def _later(self, delay_ms: int, event: Callable[[], None]) -> None:
        self._events.at(self._events.now_ms + delay_ms, event)

    def _carry_out(self) -> None:
        if not self.alive:
            return
        world, now_ms = self._world, self._events.now_ms
        for action in self.core.actions(now_ms):
            if isinstance(action, Send | Deliver):
                other = world.members[action.address]
                arrive = partial(other._receive, action.envelope, self.core.meta.bus_address)
                world.network.datagram(self._number, other._number, arrive)
            elif isinstance(action, ExchangeWith | FetchFrom):
                talk = self._exchange if isinstance(action, ExchangeWith) else self._fetch
                self._later(world.network.round_trip_ms(), partial(talk, world.members[action.address]))
            elif isinstance(action, Persist):
                self._later(self._rng.randint(*world.disk_ms), self._persisted)
            elif isinstance(action, Concluded) and action.proposal_id in self._when_decided:
                if action.error is not None:
                    raise Violation(f"progress: member {self._number}: {action.error}")
                self._later(0, self._when_decided.pop(action.proposal_id))
        due_ms = max(self.core.next_due_ms(), now_ms + 1)
        if self._timer_ms is None or due_ms < self._timer_ms:
            self._timer_ms = due_ms
            self._events.at(due_ms, self._ring)

    def _ring(self) -> None:
        if self._timer_ms == self._events.now_ms:
            self._timer_ms = None
            self.core.tick(self._events.now_ms)
            self._carry_out()

    def _receive(self, envelope: Envelope, source: Address) -> None:
        if self.alive:
            self.core.on_message(envelope, source, self._events.now_ms)
            self._carry_out()

    def _persisted(self) -> None:
        self.core.persisted(self._events.now_ms)
        self._carry_out()

    def _exchange(self, other: _Member) -> None:
        for teller, taker in ((self, other), (other, self)) if self.alive and other.alive else ():
            taker.core.take(teller.core.id, *teller.core.half(), self._events.now_ms)
            taker._carry_out()

    def _fetch(self, other: _Member) -> None:
        if other.alive:
            self.core.take(other.core.id, (), other.core.half()[1], self._events.now_ms)
            self._carry_out()


class Formation:
    """One run with `size` members."""

    def __init__(self, seed: int, size: int = 40) -> None:
        self.events = Events(f"formation {seed}")
        self._rng = rng = self.events.rng("world")
        self.network = Network(self.events, Weather(rng.choice(DELAYS_MS), loss=rng.choice((0, 0.01))))
        self.disk_ms = rng.choice(DISKS_MS)
        self.members = {meta_of(number).bus_address: _Member(self, number) for number in range(size)}
        self._began_ms = self.events.now_ms

    def run(self) -> int:
        """Returns the virtual ms until every member knows the whole slot map and every member's shard.

        Raises:
            Violation: a proposal failed, or it takes longer than LIMIT_MS.
        """
        members = list(self.members.values())
        for member in members:
            member.join(members[0])
        self._wait("all members", lambda core: len(core.topology.members) == len(self.members))
        self._wait("the voters", lambda core: len(core.topology.voter_set.voters) > 1)
        if self._rng.random() < 1 / 3:
            voter = self._rng.choice([each for each in members if each.core.voting.registers.is_voter])
            voter.alive = False
            members.remove(voter)
        shards = len(self.members) // 2
        ranges = []
        for number, member in enumerate(members[:shards]):
            slots = range(number * SLOT_COUNT // shards, (number + 1) * SLOT_COUNT // shards)
            ranges.append((slots[0], slots[-1], member.core.id))
            member.add_slots(slots)
        self._wait("the map", lambda core: list(core.topology.ranges()) == ranges)
        for replica, primary in zip(members[shards:], members, strict=False):
            replica.enter_shard(primary.core.id)
        self._wait("the shards", lambda core: len(core.topology.shards) == shards)
        ids = [each.core.id for each in members]
        self._wait("the replicas", lambda core: all(core.topology.members[each].shard_id for each in ids))
        return self.events.now_ms - self._began_ms

    def _wait(self, what: str, knows: Callable[[MemberCore], bool]) -> None:
        while not all(knows(member.core) for member in self.members.values() if member.alive):
            if self.events.now_ms - self._began_ms >= LIMIT_MS:
                raise Violation(f"progress: after {LIMIT_MS} ms some members do not know {what}")
            self.events.run_until(self.events.now_ms + POLL_INTERVAL_MS)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=200, help="how many runs (%(default)s)")
    seeds = parser.parse_args().seeds
    times_ms = []
    for seed in range(seeds):
        try:
            times_ms.append(Formation(seed).run())
        except Violation as violation:
            print(f"seed {seed}: {violation}")
    print(f"{len(times_ms)} of {seeds} formed")
    if times_ms:
        print(f"median {statistics.median(times_ms):.0f} ms, longest {max(times_ms)} ms")
    return int(len(times_ms) < seeds)


if __name__ == "__main__":
    raise SystemExit(main())
