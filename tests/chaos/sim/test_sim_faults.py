"""Each kind of simulated fault does something: what members notice of it, and do not notice without it."""

from collections.abc import Callable, Mapping
from dataclasses import replace

import pytest

from chaos.sim.cluster import Cluster, Machine
from chaos.sim.events import Events
from chaos.sim.faults import SNAPSHOT, Faults
from chaos.sim.network import Network, Weather
from chaos.sim.process import CLUSTER_ID
from chaos.sim.run import options_of, run
from chaos.sim.scenario import KINDS, Fault
from gossip.former_members import LEAP
from gossip.members import MemberStatus
from gossip.topology import SLOTS_REGISTER

WITHIN_MS = 12_000
LONG_WRITE_MS = 40


class Scene:
    """A cluster that works, with clients, and what it was like before anything happened."""

    def __init__(self) -> None:
        self.events = Events("faults")
        self.network = Network(self.events, Weather())
        settings = ("appendonly=yes", "appendfsync=always")
        self.cluster = Cluster(self.events, self.network, nodes=6, shards=3, voters=5, settings=settings)
        assert self.events.run_until(self.events.now_ms + 5_000, lambda: not self.cluster.trouble())
        self.events.run_until(self.events.now_ms + 2_000)
        self.cluster.start_clients(replace(options_of("storm", 1), rest_ms=(5, 20)))
        self.events.run_until(self.events.now_ms + 500)
        self.members = {machine.number: machine.disk.member_id for machine in self.cluster.machines}
        self.addresses = {process.id: process.address for process in self.cluster.processes()}
        self.voters = self.cluster.processes()[0].topology.voter_set.version
        self.failed_over = self.cluster.failed_over
        self.owners = self._owners()
        self._writing_since_ms: dict[str, int] = {}
        self._keep_writing()

    def _keep_writing(self) -> None:
        """Votes, so that disks have something to do; with room for those of others in between."""
        process = self.cluster.processes()[0]
        process.at_once(lambda: process.ask(SLOTS_REGISTER, lambda data: data))
        self.events.at(self.events.now_ms + 300, self._keep_writing)

    def writes_long(self) -> bool:
        """Somebody waits for its disk for longer than a healthy one takes."""
        for process in self.cluster.processes():
            if process.core._after_disk is None:
                self._writing_since_ms.pop(process.life, None)
            elif self.events.now_ms - self._writing_since_ms.setdefault(process.life, self.events.now_ms) > (
                LONG_WRITE_MS
            ):
                return True
        return False

    def disks_fail(self) -> bool:
        """Somebody refuses writes, because the log cannot be written."""
        return any(process.node.persistence.log.trouble for process in self.cluster.processes())

    def down(self) -> int:
        return sum(machine.process is None for machine in self.cluster.machines)

    def cut(self, one: Machine, other: Machine) -> bool:
        """In both directions."""
        there = self.network.passes(one.number, other.number)
        return not there and not self.network.passes(other.number, one.number)

    def pairs_cut(self) -> list[tuple[Machine, Machine]]:
        machines = self.cluster.machines
        return [
            (one, other)
            for one in machines
            for other in machines
            if one is not other and self.cut(one, other)
        ]

    def one_way(self) -> bool:
        machines = self.cluster.machines
        return any(
            self.network.passes(one.number, other.number)
            and not self.network.passes(other.number, one.number)
            for one in machines
            for other in machines
        )

    def copy_apart(self) -> bool:
        """A primary and its replica do not reach each other, and everybody else reaches both."""
        pairs = self.pairs_cut()
        return len(pairs) == 2 and any(other in self.cluster.replicas_of(one) for one, other in pairs)

    def voters_apart(self) -> bool:
        """A primary reaches its replica and nobody else."""
        pairs = self.pairs_cut()
        for one in self.cluster.machines:
            missing = [other for each, other in pairs if each is one]
            copies = self.cluster.replicas_of(one)
            if copies and len(missing) == 4 and not any(copy in missing for copy in copies):
                return True
        return False

    def leaseless(self) -> bool:
        """A primary that runs and reaches everybody has no lease."""
        for process in self.cluster.processes():
            if process.leadership is not None and not process.serves(process.leadership[0]):
                return not process.machine.paused and not self.pairs_cut()
        return False

    def unlinked(self) -> bool:
        """Nobody is down, and a replica has lost its primary."""
        processes = self.cluster.processes()
        lost = (each for each in processes if each.leadership is None and not each.node.replication.link_up)
        return not self.down() and any(lost)

    def says(self, status: str) -> bool:
        """Somebody says so of a member."""
        views = (view for each in self.cluster.processes() for view in each.topology.members.values())
        return any(view.status == status for view in views)

    def removed(self) -> bool:
        """Somebody said farewell in a member's name."""
        lists = (process.core.detector.members for process in self.cluster.processes())
        return any(
            member.status is MemberStatus.LEFT and member.incarnation > LEAP
            for each in lists
            for member in each
        )

    def moved(self) -> bool:
        """A member is there as before, at another address."""
        return any(
            self.addresses.get(each.id, each.address) != each.address for each in self.cluster.processes()
        )

    def _owners(self) -> list[str | None]:
        topology = self.cluster.processes()[0].topology
        return [topology.slot_owner(key.slot) for key in self.cluster.keys]

    def migrated(self) -> bool:
        """A slot has another shard than before."""
        return self._owners() != self.owners

    def renewed(self) -> bool:
        """A machine has another member, because the old one was not let in again."""
        return any(
            machine.process is not None and machine.process.id != self.members[machine.number]
            for machine in self.cluster.machines
        )


EFFECTS: Mapping[str, Callable[[Scene], bool]] = {
    "kill": lambda scene: scene.down() > 0,
    "freeze": lambda scene: any(machine.paused for machine in scene.cluster.machines),
    "freeze-all": lambda scene: all(machine.paused for machine in scene.cluster.machines),
    "hiccup": lambda scene: bool(scene.pairs_cut()) or any(each.paused for each in scene.cluster.machines),
    "kill-in-turn": lambda scene: scene.down() > 0,
    "freeze-in-turn": lambda scene: any(machine.paused for machine in scene.cluster.machines),
    "kill-many": lambda scene: scene.down() > 0,
    "kill-voters": lambda scene: scene.down() >= 3,
    "kill-all": lambda scene: scene.down() == 6,
    "power": lambda scene: scene.down() == 6,
    "power-of-shard": lambda scene: scene.down() == 2,
    "data-full": Scene.disks_fail,
    "data-errors": Scene.disks_fail,
    "data-lies": lambda scene: any(machine.data.lied for machine in scene.cluster.machines),
    "rot": lambda scene: any(machine.rotten for machine in scene.cluster.machines),
    "partition": lambda scene: bool(scene.pairs_cut()),
    "one-way": Scene.one_way,
    "blip": lambda scene: len(scene.pairs_cut()) == 6 * 5,
    "swizzle": lambda scene: len(scene.pairs_cut()) > 10,
    "cut-link": Scene.copy_apart,
    "cut-voters": Scene.voters_apart,
    "cut": Scene.copy_apart,
    "restart-empty": lambda scene: scene.down() > 0 and bool(scene.pairs_cut()),
    "slow-processors": lambda scene: all(machine.paused for machine in scene.cluster.machines),
    "firewall": Scene.leaseless,
    "reset": Scene.unlinked,
    "set-clock": lambda scene: len({machine.clock.wall_ms for machine in scene.cluster.machines}) > 1,
    "slow-disk": Scene.writes_long,
    "busy-disks": Scene.writes_long,
    "disk-errors": Scene.writes_long,
    "old-disk": Scene.renewed,
    "lost-fsync": lambda scene: any(machine.restored for machine in scene.cluster.machines),
    "change-voters": lambda scene: scene.cluster.processes()[0].topology.voter_set.version > scene.voters,
    "leave": lambda scene: scene.says("left"),
    "replace": Scene.removed,
    "remove": lambda scene: any(each.cluster_id != CLUSTER_ID for each in scene.cluster.processes()),
    "hand-over": lambda scene: not scene.down() and scene.cluster.failed_over > scene.failed_over,
    "give-back": Scene.leaseless,
    "force": Scene.unlinked,
    "move": Scene.moved,
    "migrate": Scene.migrated,
    "reshape": lambda scene: scene.cluster.processes()[0].topology.wish is not None,
    "setting": lambda scene: scene.cluster.processes()[0].topology.settings.revision > 0,
    "reshard": Scene.migrated,
    "reshard-partly": lambda scene: any(
        each.node.cluster.routes.importing for each in scene.cluster.processes()
    ),
    "save": lambda scene: any(SNAPSHOT in machine.data.names for machine in scene.cluster.machines),
    "restart-changed": lambda scene: any(machine.overrides for machine in scene.cluster.machines),
    "restart-shard": lambda scene: scene.down() == 2,
    "slow-feed": lambda scene: any(machine.feed_bytes for machine in scene.cluster.machines),
    "slow-link": lambda scene: any(each.bytes_per_s for each in scene.network.uplinks.values()),
    "far-link": lambda scene: any(each.delay_ms for each in scene.network.uplinks.values()),
    "restart-smaller": lambda scene: any(
        each.node.engine.evictor.limit_bytes for each in scene.cluster.processes()
    ),
    "overload": lambda scene: scene.cluster.value_bytes_min > 0,
    "durability": lambda scene: any(
        each.node.cluster.election.shard.quorum for each in scene.cluster.processes()
    ),
}


# The scenario whose clients it needs, the other faults, and what the trace then shows.
IN_COMPANY = {
    "flush": ("half-moved", (), "FLUSH"),
    "backup": ("half-moved", (), "a backup succeeded"),
    "take-slot": ("half-moved", (), "without its keys"),
    "reshard-undone": ("half-moved", (), "is called off"),
    "fix": ("half-moved", ("take-slot",), "is brought back"),
    "freeze-in-catch-up": ("old-snapshot", ("restart-changed",), "stands still"),
}


def test_every_kind_has_an_effect_to_look_for() -> None:
    assert set(EFFECTS) | set(IN_COMPANY) == set(KINDS)


@pytest.mark.long
@pytest.mark.parametrize("kind", IN_COMPANY)
def test_kinds_that_need_others_have_an_effect(kind: str) -> None:
    scenario, company, text = IN_COMPANY[kind]
    faults = tuple(Fault(each, "any", (200, 600), (500, 900), 0.0, torn=False) for each in (kind, *company))
    lines: list[str] = []
    outcome = run(
        replace(options_of(scenario, 1), faults=faults, nodes=5, clocks=(), safety_ms=8_000),
        1,
        trace_to=lines.append,
    )
    assert outcome.violation == ""
    healed = next(number for number, line in enumerate(lines) if "everything heals" in line)
    assert any(text in line for line in lines[:healed])


@pytest.mark.slow
@pytest.mark.extended
def test_without_faults_there_are_none_of_their_effects() -> None:
    scene = Scene()
    seen: set[str] = set()

    def poll() -> bool:
        seen.update(kind for kind, effect in EFFECTS.items() if effect(scene))
        return False

    scene.events.run_until(scene.events.now_ms + 1_500, poll)
    assert seen == set()


@pytest.mark.slow
@pytest.mark.parametrize("kind", EFFECTS)
@pytest.mark.long
def test_every_kind_of_fault_has_an_effect(kind: str) -> None:
    scene = Scene()
    target = "any" if kind in ("slow-disk", "disk-errors", "lost-fsync", "old-disk") else "primary"
    target = "replica" if kind == "remove" else target  # primaries know better, and stay
    fault = Fault(kind, target, (200, 600), (1_500, 3_000), lose_disk=0.0, torn=False)
    Faults(scene.cluster, (fault,)).start()
    assert scene.events.run_until(scene.events.now_ms + WITHIN_MS, lambda: EFFECTS[kind](scene))
