"""Handovers, restarts and changes of shard, where a disk has failed or a process ends."""

from functools import partial

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from client.resp import encode_command
from node.cluster import manual_failover
from node.cluster.shard_change import leave_shard
from node.engine.requests.session import Session
from tests.chaos.sim.scenes import process_of


class Shard:
    """A shard with two copies in sync."""

    def __init__(self, seed, *settings):
        self.events = events = Events(str(seed))
        self.cluster = Cluster(
            events, Network(events, Weather()), nodes=6, shards=3, voters=5, settings=settings
        )
        assert self.until(lambda: not self.cluster.trouble())
        self.primary = self.cluster.primary_of("s0")
        (self.replica,) = self.cluster.replicas_of(self.primary)
        assert self.until(lambda: len(role(self.primary).election.shard.in_sync) == 2)

    def write(self):
        """Gives both copies a key. The checkers do not know it, so no failover may follow."""
        key = next(key.name for key in self.cluster.keys if key.shard == "s0")
        process = process_of(self.primary)
        process.node.update_time()
        Session(process.node.engine, address="client").feed(encode_command(b"SET", key, b"v"))
        process.settle()
        assert self.until(role(self.replica).copy.has_keys)

    def until(self, condition, limit_ms=15_000):
        return self.events.run_until(self.events.now_ms + limit_ms, condition)

    def start(self, machine, job):
        assert role(machine).background_jobs.start_own(job)
        process_of(machine).settle()


def role(machine):
    return process_of(machine).node.cluster


@pytest.mark.parametrize("cause", ["CLUSTER FAILOVER", "tiering"])
def test_a_primary_that_cannot_write_its_state_file_hands_over(cause):
    shard = Shard(1)
    shard.primary.disk_fails = True
    if cause == "tiering":
        role(shard.primary).fitness.note_disk(failed=True)
    else:
        shard.start(shard.replica, partial(manual_failover.fail_over, role(shard.replica), ""))
    assert shard.until(lambda: process_of(shard.replica).serves("s0") and role(shard.primary).is_replica)


@pytest.mark.parametrize("primary", ["hands over", "exits"])
def test_a_replica_that_is_shutting_down_is_not_promoted(primary):
    shard = Shard(2)
    process_of(shard.replica).node.replication.freeze()
    if primary == "exits":
        shard.cluster.kill(shard.primary)
    else:
        old = role(shard.primary)
        shard.start(shard.primary, partial(old.duties.nominate, role(shard.replica).id, old.election.shard))
    assert not shard.until(lambda: role(shard.replica).election.leads, 5_000)
    assert primary == "exits" or process_of(shard.primary).serves("s0")


@pytest.mark.parametrize("setting", ["appendonly=yes", "save=3600 1000"])
def test_a_replica_that_leaves_its_shard_deletes_its_copy_on_disk_too(setting):
    shard = Shard(3, setting)
    shard.write()
    process_of(shard.replica).node.persistence.save_beside()
    shard.until(lambda: False, 1_500)
    shard.start(shard.replica, partial(leave_shard, role(shard.replica)))
    shard.until(lambda: False, 1_000)
    shard.cluster.kill(shard.replica)
    shard.cluster.restart(shard.replica, lose_disk=False)
    assert shard.until(lambda: not role(shard.replica).copy.is_loading)
    assert not role(shard.replica).copy.has_keys()


def saved_and_killed() -> Shard:
    shard = Shard(1)
    shard.write()
    process_of(shard.replica).node.persistence.save_beside()
    process_of(shard.replica).settle()
    shard.until(lambda: False, 200)
    shard.cluster.kill(shard.replica)
    return shard


def test_a_restarted_replica_keeps_its_keys_and_its_history_above_maxmemory():
    shard = saved_and_killed()
    feeder = role(shard.primary).replication.feeder
    full_syncs = feeder.full_sync_count
    shard.replica.overrides = ("maxmemory=1", "maxmemory-policy=allkeys-lru")
    shard.cluster.restart(shard.replica, lose_disk=False)
    assert shard.until(lambda: role(shard.replica).copy.is_current)
    assert (role(shard.replica).engine.keyspace.evicted, feeder.full_sync_count) == (0, full_syncs)


def test_a_restarted_replica_redirects_for_slots_that_its_snapshot_lacks_until_it_has_caught_up():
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
