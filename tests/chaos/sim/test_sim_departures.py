"""Members leave for good, as the pods of a smaller StatefulSet do, and some return with their volumes."""

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from tests.support.seeds import seeds

pytestmark = [pytest.mark.slow, pytest.mark.extended]

NODES, ROUTERS = 3, 4
STEPS = 12
SETTLE_MS = 5_000


class Departures:
    """The routers come and go. The nodes only restart."""

    def __init__(self, seed):
        self.events = Events(f"departures {seed}")
        self.rng = self.events.rng("operator")
        network = Network(self.events, Weather((1, 3)))
        self.cluster = Cluster(self.events, network, nodes=NODES, shards=1, voters=3, routers=ROUTERS)
        self.away = []  # machines
        self.run(SETTLE_MS)

    def run(self, duration_ms):
        self.events.run_until(self.events.now_ms + duration_ms)

    def one_leaves(self):
        voters = self.cluster.voters()
        able = [each for each in self.cluster.machines[NODES:] if each.process and each not in voters]
        if able:
            machine = self.rng.choice(able)
            self.away.append(machine)
            machine.process.leave()
            self.run(50)
            self.cluster.kill(machine)

    def one_returns(self):
        if self.away:
            machine = self.rng.choice(self.away)
            self.away.remove(machine)
            self.cluster.restart(machine, lose_disk=False)

    def all_restart_in_turn(self):
        for process in self.cluster.processes():
            self.cluster.kill(process.machine)
            self.cluster.restart(process.machine, lose_disk=False)
            self.run(500)

    def listed_wrongly(self):
        running = {each.id for each in self.cluster.processes()}
        for process in self.cluster.processes():
            listed = {each.id: each.status for each in process.topology.members.values()}
            present = {member: status for member, status in listed.items() if status != "left"}
            if present != dict.fromkeys(running, "alive"):
                yield process.life, {self.cluster.name(member): status for member, status in present.items()}


@pytest.mark.parametrize("seed", seeds(4))
def test_all_list_exactly_the_members_that_run(seed):
    world, steps = Departures(seed), []
    for _ in range(STEPS):
        step = world.rng.choice([world.one_leaves, world.one_returns, world.all_restart_in_turn])
        steps.append(step.__name__)
        step()
        world.run(SETTLE_MS)

        assert list(world.listed_wrongly()) == [], steps
