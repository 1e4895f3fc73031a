"""A replica restarts from its snapshot."""

from client.resp import encode_command
from node.engine.requests.session import Session
from tests.chaos.sim.scenes import process_of
from tests.chaos.sim.test_sim_last_copy import Shard, role


def saved_and_killed() -> Shard:
    shard = Shard(1)
    shard.write()
    process_of(shard.replica).node.persistence.save_beside()
    process_of(shard.replica).settle()
    shard.until(lambda: False, 200)
    shard.cluster.kill(shard.replica)
    return shard


def test_it_keeps_its_keys_and_its_history_above_maxmemory():
    shard = saved_and_killed()
    feeder = role(shard.primary).replication.feeder
    full_syncs = feeder.full_sync_count
    shard.replica.overrides = ("maxmemory=1", "maxmemory-policy=allkeys-lru")
    shard.cluster.restart(shard.replica, lose_disk=False)
    assert shard.until(lambda: role(shard.replica).copy.is_current)
    assert (role(shard.replica).engine.keyspace.evicted, feeder.full_sync_count) == (0, full_syncs)


def test_it_redirects_for_slots_that_its_snapshot_lacks_until_it_has_caught_up():
    shard = saved_and_killed()
    written, absent, *_ = (key.name for key in shard.cluster.keys if key.shard == "s0")

    def read(name):
        session = Session(role(shard.replica).engine)
        session.feed(encode_command(b"READONLY"))
        return session.feed(encode_command(b"GET", name))

    shard.cluster.network.cut(shard.replica.number, shard.primary.number)
    shard.cluster.restart(shard.replica, lose_disk=False)
    assert shard.until(lambda: read(written) == b"$1\r\nv\r\n")
    assert read(absent).startswith(b"-MOVED")
    shard.cluster.network.heal()
    assert shard.until(lambda: role(shard.replica).routes.replicated.stored is None)
    assert read(absent) == b"$-1\r\n"
