"""Elections of whole shards under lost messages and wrong gossip, and planted bugs that must be found."""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.register import ChangeRefused
from gossip.topology import ShardView, Topology
from gossip.votes import Plain
from node.cluster.election import (
    Election,
    ElectionEvent,
    Lead,
    Propose,
)
from tests.node.cluster.elections import POLICY, current_epoch, member, synced, topology

# -- whole shards --------------------------------------------------------------------------------------------


@dataclass
class Node:
    election: Election
    up: bool = True
    writes: int = 0  # how much of the shard's history it holds
    term: int = 0
    pending: list[tuple[int, Propose]] = field(default_factory=list)


class ShardWorld:
    """Replicas, a register that decides atomically but late or never, and gossip that is late for all."""

    def __init__(self, seed: int, size: int) -> None:
        self.random = random.Random(seed)
        self.now_ms = 0
        self.names = [letter * 40 for letter in "abcdef"[:size]]
        self.value: Plain = ShardView("s", self.names[0], tuple(self.names), 1).to_data()
        self.winners: dict[int, str] = {1: self.names[0]}
        self.nodes = {
            name: Node(Election(name, random.Random(self.random.random()), POLICY)) for name in self.names
        }
        self.nodes[self.names[0]].election.found("s")
        self.believed: dict[str, tuple[ShardView, set[str]]] = {
            name: (ShardView.from_data("s", self.value), set(self.names)) for name in self.names
        }
        self.loss = 0.0

    def view(self, name: str) -> Topology:
        shard, alive = self.believed[name]
        return topology(
            shard,
            *(
                member(
                    other,
                    status="alive" if other in alive or other == name else "dead",
                    offset=self.nodes[other].election.announced_offset,
                    epoch_seen=self.believed[other][0].epoch,
                    stored_epoch=self.nodes[other].election.announced_stored[0],
                    stored_offset=self.nodes[other].election.announced_stored[1],
                )
                for other in self.names
            ),
        )

    def act(self, name: str, actions: list[object]) -> None:
        node = self.nodes[name]
        for action in actions:
            if isinstance(action, Propose):
                node.pending.append((self.now_ms + self.random.randint(1, 400), action))
            elif isinstance(action, Lead):
                known = self.winners.setdefault(action.epoch, name)
                assert known == name, f"epoch {action.epoch} led by {known[0]} and {name[0]}"

    def step(self) -> None:
        self.now_ms += self.random.randint(1, 60)
        for name in self.names:
            node = self.nodes[name]
            if not node.up:
                continue
            election = node.election
            if self.random.random() < 0.5:  # gossip arrives, as it is now
                self.believed[name] = (
                    ShardView.from_data("s", self.value),
                    {
                        other
                        for other in self.names
                        if self.nodes[other].up and self.random.random() >= self.loss
                    },
                )
                self.act(name, election.observe(self.view(name), self.now_ms))
            self.act(name, election.tick(self.now_ms))
            for due in [item for item in node.pending if item[0] <= self.now_ms]:
                node.pending.remove(due)
                self.settle(name, due[1])
            shard, _ = self.believed[name]
            source = self.nodes.get(shard.primary)
            if election.state == "following" and source is not None and source.up and source.election.leads:
                if current_epoch(election) != shard.epoch and source.election.shard.epoch == shard.epoch:
                    synced(election, shard.epoch)
                election.copy.offset = source.election.copy.offset
            elif election.state == "following" and source is not None and not source.up:
                self.act(name, election.link_refused(self.now_ms))
            if election.leads:
                election.copy.offset += 1

    def settle(self, name: str, proposal: Propose) -> None:
        election = self.nodes[name].election
        draw = self.random.random()
        if draw < self.loss:
            self.act(name, election.failed("no majority", self.now_ms))
            if draw > self.loss / 2:
                return
        try:
            self.value = proposal.change(self.value)
        except ChangeRefused as refusal:
            self.act(name, election.failed(str(refusal), self.now_ms))
            return
        if draw >= self.loss:
            self.act(name, election.won(ShardView.from_data("s", self.value), self.now_ms))

    def stop(self, name: str) -> None:
        self.nodes[name].up = False

    def restart(self, name: str) -> None:
        """With its place in the register, without its data."""
        self.nodes[name] = Node(Election(name, random.Random(self.random.random()), POLICY))


@pytest.mark.extended
@settings(max_examples=80, deadline=None)
@given(seed=st.integers(0, 2**32), size=st.sampled_from([2, 3, 4, 6]))
def test_one_winner_per_epoch_and_always_one_in_the_end(seed: int, size: int) -> None:
    world = ShardWorld(seed, size)
    for _ in range(15):
        world.step()
    world.loss = 0.3
    for _ in range(60):
        world.step()
        name = world.random.choice(world.names)
        draw = world.random.random()
        if draw < 0.06 and sum(node.up for node in world.nodes.values()) > 1:
            world.stop(name)
        elif draw < 0.2 and not world.nodes[name].up:
            world.restart(name)
    world.loss = 0.0
    for name in world.names:
        if not world.nodes[name].up:
            world.restart(name)
    for _ in range(600):
        world.step()
        leaders = [name for name in world.names if world.nodes[name].election.leads]
        shard = ShardView.from_data("s", world.value)
        if leaders == [shard.primary] and all(
            node.election.leads or current_epoch(node.election) == shard.epoch
            for node in world.nodes.values()
        ):
            break
    else:
        states = {name[0]: node.election.state for name, node in world.nodes.items()}
        pytest.fail(f"no single leader with everyone in step: {shard} {states}")


@pytest.mark.extended
@settings(max_examples=60, deadline=None)
@given(seed=st.integers(0, 2**32), size=st.sampled_from([2, 3, 4]))
def test_data_survives_an_empty_restart_while_a_replica_has_it(seed: int, size: int) -> None:
    """The primary comes back empty, at once or after having been noticed: what was replicated remains."""
    world = ShardWorld(seed, size)
    for _ in range(30):
        world.step()
    old = ShardView.from_data("s", world.value).primary
    replicated = min(world.nodes[name].election.copy.offset for name in world.names)
    assert replicated > 0
    world.stop(old)
    for _ in range(world.random.randint(0, 30)):
        world.step()
    world.restart(old)
    for _ in range(300):
        world.step()
    shard = ShardView.from_data("s", world.value)
    leader = world.nodes[shard.primary].election
    assert leader.leads
    assert shard.primary != old
    assert leader.copy.offset >= replicated


@pytest.mark.extended
@settings(max_examples=40, deadline=None)
@given(seed=st.integers(0, 2**32))
def test_an_emptied_replica_is_never_elected(seed: int) -> None:
    """A replica loses its data, then the primary dies before it is copied again: the other must lead."""
    world = ShardWorld(seed, 3)
    for _ in range(30):
        world.step()
    primary = ShardView.from_data("s", world.value).primary
    emptied, whole = (name for name in world.names if name != primary)
    replicated = world.nodes[whole].election.copy.offset
    world.restart(emptied)
    world.stop(primary)
    world.loss = 0.4  # gossip may well tell the emptied one that nobody else is left
    for _ in range(200):
        world.step()
        leader = world.nodes[ShardView.from_data("s", world.value).primary].election
        assert leader.leads <= (leader.copy.offset >= replicated), (
            f"{leader.member_id[0]} leads without the data"
        )
    world.loss = 0.0
    for _ in range(100):
        world.step()
    leader = world.nodes[ShardView.from_data("s", world.value).primary].election
    assert leader.leads
    assert leader.copy.offset >= replicated


# -- planted bugs: the worlds above have to notice -----------------------------------------------------------


class CampaignsWithAnything(Election):
    """A replica that stands with whatever data it has."""

    def _reason_to_stand_back(self) -> str:
        return ""


class ServesEmptiness(Election):
    """A primary that comes back empty and carries on as if nothing had happened."""

    def _take_leadership(self, event: ElectionEvent) -> None:
        self._lead(event.shard)


SURVIVAL = test_data_survives_an_empty_restart_while_a_replica_has_it
EMPTIED = test_an_emptied_replica_is_never_elected


@pytest.mark.parametrize(
    ("kind", "scenario", "more"),
    [(CampaignsWithAnything, EMPTIED, {}), (ServesEmptiness, SURVIVAL, {"size": 3})],
)
@pytest.mark.extended
def test_planted_bug_is_found(
    kind: type[Election], scenario: Any, more: dict[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{__name__}.Election", kind)
    for seed in range(300):
        try:
            scenario.hypothesis.inner_test(seed=seed, **more)
        except AssertionError:
            return
    pytest.fail(f"{kind.__name__} was not found within 300 seeds")
