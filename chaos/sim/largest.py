"""A large cluster in three zones forms, gains a shard, restarts and loses a zone, under virtual time.

Each member has one core (processor.py), so a flood of messages delays the voters as it would real ones.
The cluster has the default parameters and no clients. `grapevine bench largest` prints the figures.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.cluster import Cluster, Machine
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from chaos.sim.process import Process
from chaos.sim.processor import Processor
from foundation.slots import SLOT_COUNT
from foundation.timer_alignment import IDLE_BEAT_MS
from gossip.shape import SHAPE_REGISTER, Shape, wanting
from gossip.topology import SLOTS_REGISTER
from gossip.votes import Plain, VoterSet
from node.slots.shape_planner import first_slots

ZONES: Final = ("a", "b", "c")
SETTINGS: Final = ("failover-patience-ms=3000",)  # the default, which other simulations turn off
START_GAP_MS: Final = 20  # between the starts of two processes
POLL_INTERVAL_MS: Final = 100
LIMIT_MS: Final = 120_000  # for each wait
REST_MS: Final = 3_000


@dataclass(frozen=True, slots=True)
class StepResult:
    """The figures of one step.

    Attributes:
        took_ms: until all slots were served and the step was complete.
        voter_datagrams_per_s: those that the busiest voter got in its busiest second.
        failovers: how many shards got another primary or epoch.
    """

    name: str
    took_ms: int
    voter_datagrams_per_s: int
    failovers: int


class LargeCluster(Cluster):
    """A cluster of `shape` whose processes start one by one. The last shard's nodes wait for `scale`.

    Args:
        shape: at least 4 shards, with 0 or 1 replica each.
    """

    beat_ms = IDLE_BEAT_MS
    has_processors = True

    def __init__(self, shape: Shape, seed: int, trace_to: Callable[[str], None] | None = None) -> None:
        self.shape = shape
        events = Events(f"largest {shape} {seed}", trace_to)
        super().__init__(
            events,
            Network(events, Weather()),
            nodes=shape.nodes,
            shards=shape.shards - 1,
            voters=1,
            settings=SETTINGS,
            moving=True,
            reshaping=True,
        )

    def _begin(self, nodes: int, voters: int) -> None:
        """Places the machines: each replica in the zone after its primary's. `form` starts them."""
        del nodes, voters
        for machine in self.machines:
            copy, shard = divmod(machine.number, self.shape.shards)
            machine.zone = ZONES[(shard + copy) % len(ZONES)]

    # -- the steps

    def routine(self) -> Iterator[StepResult]:
        """Runs all steps. Raises Violation if a checker fails, or a step does not end."""
        yield self.measure("form", self.form)
        yield self.measure("scale", self.scale)
        yield self.measure("restart", self.restart_all)
        self.rest()
        yield self.measure("rest", self.rest)
        if self.shape.replicas:
            yield self.measure("lose a zone", self.lose_zone)

    def measure(self, name: str, step: Callable[[], None]) -> StepResult:
        """Runs one step."""
        began_ms, failovers_before = self.events.now_ms, self.failed_over
        for process in self.processes():
            processor_of(process.machine).arrivals.clear()

        step()

        voters = [processor_of(each) for each in self.voters() if each.process is not None]
        busiest = max(count for each in voters for count in each.arrivals.values())
        return StepResult(name, self.events.now_ms - began_ms, busiest, self.failed_over - failovers_before)

    def form(self) -> None:
        """As the launcher does: all join, the primaries found their shards, and then the replicas follow."""
        first_machine, *others = [each for each in self.machines if self._shard_of(each)]
        first = self._boot(first_machine, self._blank(first_machine))
        first.enter(VoterSet(1, (first.id,)), (), {})
        first.start()
        self._in_turns(others, partial(self._start_new, first))

        founders = [each for each in self.processes() if each.machine.number < len(self.shards)]
        self._until("the shards", lambda: self._found_shards(founders))
        self._until("the slot map", lambda: self._assign_slots(first))

        for process in self.processes()[len(founders) :]:
            process.update_self(shard_id=self._shard_of(process.machine))
            process.settle()
        self._until("all slots and copies", self._is_whole)

    def scale(self) -> None:
        """Starts the last shard's nodes, and sets the wanted shape."""
        first = self.processes()[0]
        self._in_turns(
            [each for each in self.machines if each.process is None], partial(self._start_new, first)
        )
        first.ask(SHAPE_REGISTER, wanting(self.shape))

        def has_settled() -> bool:
            wish = first.topology.wish
            return wish is not None and wish.settled and self._is_whole()

        self._until("the new shard", has_settled)

    def restart_all(self) -> None:
        """Kills all processes at once, and starts them again shard by shard."""
        self._until("all state files", lambda: all(each.disk.shard_id for each in self.machines))
        for machine in self.machines:
            self.kill(machine)

        by_shard = sorted(self.machines, key=lambda each: each.number % self.shape.shards)
        self._in_turns(by_shard, partial(self.restart, lose_disk=False))
        self._until("all slots and copies", self._is_whole)

    def rest(self) -> None:
        """Lets some time pass."""
        self.events.run_until(self.events.now_ms + REST_MS)

    def lose_zone(self) -> None:
        """The zone with the most voters falls silent: not even a connection is reset."""
        zones = [machine.zone for machine in self.voters()]
        zone = max(ZONES, key=zones.count)
        lost = [each for each in self.machines if each.zone == zone]
        left = [each for each in self.machines if each.zone != zone]

        self.network.part([each.number for each in lost], [each.number for each in left])
        for machine in lost:
            self.kill(machine)
        self._until("all slots", self.serves_all_slots)

    # -- their parts

    def _shard_of(self, machine: Machine) -> str:
        """The shard that `form` gives this machine; '' for the nodes of the last shard."""
        number = machine.number % self.shape.shards
        return self.shards[number] if number < len(self.shards) else ""

    def _in_turns(self, machines: list[Machine], start: Callable[[Machine], None]) -> None:
        for machine in machines:
            self.events.run_until(self.events.now_ms + START_GAP_MS)
            start(machine)

    def _start_new(self, seed: Process, machine: Machine) -> None:
        process = self._boot(machine, self._blank(machine))
        process.start()
        process.join(seed)
        process.exchange_with(seed)

    def _found_shards(self, founders: list[Process]) -> bool:
        """Lets each that has no shard and no running proposal propose one. Returns whether all have one."""
        waiting = [each for each in founders if each.leadership is None]
        for process in waiting:
            if not process.core.voting.registers.proposal_count:
                process.found(self._shard_of(process.machine))
        return not waiting

    def _assign_slots(self, first: Process) -> bool:
        """Proposes the slot map, unless a proposal runs. Returns whether it is decided."""
        is_decided = bool(first.topology.ranges())
        if not is_decided and not first.core.voting.registers.proposal_count:
            first.ask(SLOTS_REGISTER, self._share_slots)
        return is_decided

    def _share_slots(self, data: Plain) -> Plain:
        """In equal shares, as the launcher does. Any other would make `scale` move more than it must."""
        shares = zip(first_slots(len(self.shards)), self.shards, strict=True)
        return data or tuple((slots[0], slots[-1], shard) for slots, shard in shares)

    def serves_all_slots(self) -> bool:
        """Whether each slot's primary would execute a write, and knows the newest slot map."""
        newest = self.newest_topology()
        serving = {
            process.leadership[0]
            for process in self.processes()
            if process.leadership is not None
            and process.serves(process.leadership[0])
            and process.core.topology.slots_version == newest.slots_version
        }
        is_covered = newest.slots_assigned() == SLOT_COUNT
        return is_covered and serving.issuperset(shard for _, _, shard in newest.ranges())

    def _is_whole(self) -> bool:
        """Whether all slots are served, and each shard has all its copies in its in-sync set."""
        elections = (each.node.cluster.election for each in self.processes())
        has_copies = all(len(each.shard.in_sync) > self.shape.replicas for each in elections if each.leads)
        is_linked = all(each.leadership or each.node.replication.link_up for each in self.processes())
        return has_copies and is_linked and self.serves_all_slots()

    def _until(self, what: str, is_done: Callable[[], bool]) -> None:
        end_ms = self.events.now_ms + LIMIT_MS
        while not is_done():
            if self.events.now_ms >= end_ms:
                raise Violation(f"liveness: still waiting for {what} after {LIMIT_MS} ms")
            self.events.run_until(self.events.now_ms + POLL_INTERVAL_MS)


def processor_of(machine: Machine) -> Processor:
    """The core of the process that runs on a LargeCluster's machine."""
    assert machine.process is not None
    assert machine.process.processor is not None
    return machine.process.processor
