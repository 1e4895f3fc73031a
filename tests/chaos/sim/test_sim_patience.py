"""How soon a primary on another machine is replaced, with the product's default patience."""

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from client.resp import encode_command
from node.config.config import Config
from node.engine.requests.session import Session
from tests.chaos.sim.scenes import process_of

pytestmark = pytest.mark.slow
PATIENCE = f"failover-patience-ms={Config.load(None, []).integer('failover-patience-ms')}"


class Scene:
    def __init__(self, *settings, durability="async"):
        self.events = Events("patience")
        self.network = Network(self.events, Weather())
        self.cluster = Cluster(
            self.events, self.network, nodes=5, shards=2, voters=5, settings=(PATIENCE, *settings),
            durability=durability, one_machine=False,
        )  # fmt: skip
        assert self.within(5_000, lambda: not self.cluster.trouble())
        self.within(1_500)
        self.primary = self.cluster.primary_of("s1")
        (self.replica,) = self.cluster.replicas_of(self.primary)

    def within(self, span_ms, condition=lambda: False):
        return self.events.run_until(self.events.now_ms + span_ms, condition)

    def kill(self):
        self.cluster.kill(self.primary)

    def pause(self):
        self.cluster.pause(self.primary)

    def cut(self):
        self.network.part([self.primary.number], range(5))

    def cut_voters(self):
        self.network.part([self.primary.number], set(range(5)) - {self.replica.number})

    def kill_in_pause(self):
        self.pause()
        self.within(2_000)
        self.kill()


@pytest.mark.parametrize(
    ("trouble", "durability", "least_ms", "most_ms"),
    [
        ("kill", "async", 0, 1_500),
        ("kill_in_pause", "async", 0, 200),
        ("pause", "async", 3_500, 5_000),
        ("cut", "async", 3_500, 5_000),
        ("cut_voters", "async", 3_500, 6_000),
        ("cut", "quorum", 0, 1_500),
    ],
)
def test_silence_gets_patience_and_death_does_not(trouble, durability, least_ms, most_ms):
    scene = Scene(durability=durability)
    getattr(scene, trouble)()
    began_ms = scene.events.now_ms
    assert scene.within(most_ms, lambda: process_of(scene.replica).serves("s1"))
    assert scene.events.now_ms - began_ms >= least_ms


def test_a_long_blip_holds_clients_then_refuses_them_and_ends_without_a_failover():
    scene = Scene("cluster-node-timeout=6000")
    key = next(each.name for each in scene.cluster.keys if each.shard == "s1")

    def answers():
        found = set()
        for node in (process_of(scene.primary).node, process_of(scene.replica).node):
            node.update_time()
            session = Session(node.engine)
            assert session.feed(encode_command(b"READONLY")) == b"+OK\r\n"
            found.add(session.feed(encode_command(b"GET", key))[:12])
        return found

    scene.network.part(range(5), range(5))
    scene.within(4_000)
    assert answers() == {b""}
    scene.within(4_000)
    assert answers() == {b"-CLUSTERDOWN"}
    scene.network.heal()
    scene.within(4_000)
    assert answers() == {b"$-1\r\n"}
    assert process_of(scene.primary).serves("s1")
