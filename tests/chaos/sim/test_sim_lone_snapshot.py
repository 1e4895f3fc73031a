"""The snapshot of a primary that never had a replica says whose data it holds."""

from tests.chaos.sim.scenes import BusyShard, process_of, role_of


def test_it_comes_back_with_its_own_data():
    shard = BusyShard("save=900 1", replicas=0)
    process_of(shard.primary).node.persistence.save_beside()
    shard.within(3_000)
    shard.cluster.kill(shard.primary)
    shard.cluster.restart(shard.primary, lose_disk=False)
    assert shard.within(10_000, lambda: shard.takes_writes(shard.primary))
    assert "with what was on its disk" in role_of(shard.primary).election.failover_records[-1].reason
