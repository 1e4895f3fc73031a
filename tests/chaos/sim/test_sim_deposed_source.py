"""A member restarts with a state file from before a failover, and reaches only the deposed primary."""

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from client.resp import encode_command
from node.engine.requests.session import Session


@pytest.mark.slow
@pytest.mark.parametrize("durability", ["quorum", "fsync"])
@pytest.mark.parametrize("restarted", ["replica", "successor"])
@pytest.mark.extended
def test_it_does_not_copy_the_deposed_primary(durability, restarted, monkeypatch):
    events = Events("0")
    network = Network(events, Weather())
    settings = ("appendonly=yes",) if durability == "fsync" else ()
    cluster = Cluster(events, network, nodes=9, shards=3, voters=5, durability=durability, settings=settings)
    monkeypatch.setattr(cluster.terms, "begins", lambda *_, **__: None)  # the checker does not see our write

    def run(duration_ms, done=lambda: False):
        return events.run_until(events.now_ms + duration_ms, done)

    def isolate(*machines):
        others = [each.number for each in cluster.machines if each not in machines]
        network.part([each.number for each in machines], others)

    assert run(8_000, lambda: not cluster.trouble())
    deposed = cluster.primary_of("s0")
    assert run(5_000, lambda: len(deposed.process.node.cluster.election.shard.in_sync) == 3)
    run(3_000)
    replicas = cluster.replicas_of(deposed)
    old_registers = [dict(each.disk.registers["decided"]) for each in replicas]
    isolate(deposed)
    assert run(8_000, lambda: any(each.process.serves("s0") for each in replicas))
    successor, replica = sorted(replicas, key=lambda each: not each.process.serves("s0"))
    node = successor.process.node
    assert run(5_000, lambda: len(node.cluster.election.shard.in_sync) == 2 and not node.engine.write_refusal)
    key = next(key.name for key in cluster.keys if key.shard == "s0")
    node.update_time()
    Session(node.engine, address="client").feed(encode_command(b"SET", key, b"acknowledged"))
    successor.process.settle()
    written = node.engine.effects.offset
    assert run(1_000, lambda: node.engine.gate.copied >= written)

    victim, survivor = (replica, successor) if restarted == "replica" else (successor, replica)
    cluster.kill(victim)
    victim.disk.registers["decided"] = old_registers[replicas.index(victim)]  # decisions are saved lazily
    network.heal()
    isolate(survivor)
    isolate(deposed, victim)
    cluster.restart(victim, lose_disk=False)
    assert not run(3_000, lambda: victim.process.node.replication.link_up)
    cluster.kill(deposed)
    network.heal()
    isolate(survivor)
    run(5_000)
    network.heal()
    assert run(15_000, lambda: cluster.primary_of("s0") and cluster.primary_of("s0").process.serves("s0"))
    assert cluster.primary_of("s0").process.node.engine.keyspace.get(0, key) == b"acknowledged"
