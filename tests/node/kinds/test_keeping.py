"""A change of kind goes on only when its writes would survive a failover and a power cut.

The nodes are real, and run on the simulator's clock, network and disks.
"""

from __future__ import annotations

from random import Random

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from client.resp import encode_command
from node.engine.requests.reply import CommandError
from node.engine.requests.session import Session
from node.kinds.keeping import Keeping, ShardSave
from tests.chaos.sim.scenes import process_of, role_of

SNAPSHOTS = ("save=900 1",)
UNFLUSHED_LOG = ("appendonly=yes", "appendfsync=no")
COPY = b"the copied value"
CATCHING_UP = "its replicas are catching up"
WRITING = "its shard is writing the copy to disk"


class Shard:
    """A primary with two replicas in sync."""

    def __init__(self, *settings, durability="async"):
        self.events = events = Events("keeping")
        self.cluster = Cluster(
            events, Network(events, Weather()), nodes=3, shards=1, voters=3, settings=settings,
            durability=durability, moving=True,
        )  # fmt: skip
        assert self.within(5_000, lambda: not self.cluster.trouble())

        self.primary = self.cluster.primary_of("s0")
        self.replicas = self.cluster.replicas_of(self.primary)
        self.node, self.role = process_of(self.primary).node, role_of(self.primary)
        self.until_in_sync(3)
        self.within(500)  # the first files are written

    def within(self, span_ms, condition=lambda: False):
        process_of(self.cluster.machines[0]).settle()  # the primary acts on what the test has done
        return self.events.run_until(self.events.now_ms + span_ms, condition)

    def until_in_sync(self, count):
        assert self.within(30_000, lambda: len(self.role.election.shard.in_sync) == count)

    def ends_within(self, span_ms, wait):
        return self.within(span_ms, lambda: not wait.pending())

    def write(self):
        self.node.update_time()
        Session(self.node.engine, address="client").feed(encode_command("SET", "key", COPY))

    def write_and_keep(self):
        self.write()
        return Keeping(self.node, self.role)

    def write_and_save(self):
        self.write()
        return ShardSave(self.role)

    def survives_power_cut(self, machine):
        """Whether its files have the write after the loss of all that was not flushed."""
        self.cluster.lose_power(machine, WorstLuck())
        files, snapshot = machine.data.names.items(), self.node.persistence.path
        return any(COPY in file.content for path, file in files if path == snapshot or path.suffix == ".aof")

    def refuse_questions(self, replica, error):
        """Returns the list of the times at which it is asked whether it has saved."""
        asked_ms = []

        def refuse(_offset, **_options):
            asked_ms.append(self.events.now_ms)
            raise CommandError(error)

        role_of(replica).migrations.imports.saved = refuse
        return asked_ms


class WorstLuck(Random):
    def choice(self, seq):
        return min(seq)


def test_every_replica_in_sync_must_have_the_write():
    shard = Shard()
    shard.cluster.pause(shard.replicas[1])
    keeping = shard.write_and_keep()

    assert not shard.ends_within(100, keeping)
    assert keeping.pending() == keeping.pending_at_replicas() == CATCHING_UP

    shard.cluster.resume(shard.replicas[1])
    assert shard.ends_within(100, keeping)
    assert [process_of(each).node.engine.keyspace.get(0, b"key") for each in shard.replicas] == [COPY] * 2


def test_the_replicas_are_asked_at_once():
    shard = Shard()

    # Their periodic reports could end one wait by chance, but not three.
    for _ in range(3):
        assert shard.ends_within(20, shard.write_and_keep())


def test_later_writes_are_not_waited_for():
    shard = Shard(*UNFLUSHED_LOG)
    keeping = shard.write_and_keep()
    assert shard.ends_within(100, keeping)

    shard.write()
    assert keeping.pending() == ""


def test_a_dead_replica_is_waited_for_until_it_cannot_be_promoted():
    shard = Shard()
    shard.cluster.kill(shard.replicas[0])

    assert shard.ends_within(30_000, shard.write_and_keep())
    assert len(shard.role.election.shard.in_sync) == 2


def test_with_fsync_durability_the_replicas_must_have_the_write_on_disk(monkeypatch):
    shard = Shard("appendonly=yes", durability="fsync")
    monkeypatch.setattr("chaos.sim.log_writer.SYNC_MS", (100, 100))
    keeping = shard.write_and_keep()

    assert shard.within(1_000, lambda: not keeping.pending_at_replicas())
    assert all(map(shard.survives_power_cut, shard.replicas))


@pytest.mark.parametrize(
    ("settings", "reason"), [(SNAPSHOTS, "it is saving a snapshot"), (UNFLUSHED_LOG, "it is writing its AOF")]
)
def test_a_kept_write_survives_a_power_cut_of_the_primary(settings, reason):
    shard = Shard(*settings)
    keeping = shard.write_and_keep()
    assert keeping.pending() == reason

    assert shard.ends_within(1_000, keeping)
    assert shard.survives_power_cut(shard.primary)


@pytest.mark.parametrize("settings", [SNAPSHOTS, UNFLUSHED_LOG])
def test_a_broken_disk_keeps_nothing_but_the_replicas_do(settings):
    shard = Shard(*settings)
    shard.primary.data.broken = True
    keeping = shard.write_and_keep()

    assert not shard.ends_within(300, keeping)
    assert keeping.pending_at_replicas() == ""


def test_a_running_snapshot_begins_again_because_it_lacks_the_write():
    shard = Shard(*SNAPSHOTS)
    files = shard.node.persistence
    saves = dict(files.info_fields())["rdb_saves"]
    files.save_beside()
    process_of(shard.primary).settle()
    assert files.is_saving

    assert shard.ends_within(1_000, shard.write_and_keep())
    assert dict(files.info_fields())["rdb_saves"] == saves + 1
    assert shard.survives_power_cut(shard.primary)


def test_discounted_changes_make_no_rule_due():
    shard = Shard("save=1 1")
    files = shard.node.persistence
    shard.write()
    files.discount(shard.node.engine.keyspace.changes)
    assert not shard.within(2_000, lambda: files.is_saving)

    shard.write()
    assert shard.within(2_000, lambda: files.is_saving)


def test_a_log_that_could_not_be_started_keeps_nothing():
    shard = Shard()
    shard.write()
    shard.primary.data.broken = True
    shard.node.config.set_many([("appendonly", "yes")])
    keeping = Keeping(shard.node, shard.role)

    assert keeping.pending() == "it is writing its AOF"
    assert not shard.ends_within(300, keeping)


def test_with_a_log_no_snapshot_is_asked_for_or_waited_for():
    shard = Shard(*UNFLUSHED_LOG, *SNAPSHOTS)
    keeping = shard.write_and_keep()
    assert not shard.node.persistence.is_save_due

    shard.node.persistence.save_soon(quiet_ms=60_000)
    assert shard.ends_within(100, keeping)


@pytest.mark.parametrize("settings", [SNAPSHOTS, UNFLUSHED_LOG])
def test_a_saved_write_survives_a_power_cut_of_the_whole_shard(settings):
    shard = Shard(*settings)
    save = shard.write_and_save()
    assert save.pending() == WRITING

    assert shard.ends_within(1_000, save)
    assert all(map(shard.survives_power_cut, shard.cluster.machines))


def test_a_replica_that_gets_in_sync_after_the_save_must_save_too():
    shard = Shard(*SNAPSHOTS)
    late = shard.replicas[0]
    shard.cluster.pause(late)
    shard.until_in_sync(2)
    save = shard.write_and_save()
    assert shard.ends_within(1_000, save)

    shard.cluster.resume(late)
    shard.until_in_sync(3)
    assert shard.ends_within(1_000, save)
    assert shard.survives_power_cut(late)


def test_a_replica_that_cannot_be_asked_fails_the_save(monkeypatch):
    monkeypatch.setattr("node.slots.saved_first.UNHEARD_MS", 200)
    shard = Shard(*SNAPSHOTS)
    shard.refuse_questions(shard.replicas[0], "ERR max number of clients reached")

    with pytest.raises(CommandError, match=r"ERR cannot ask .* max number of clients"):
        shard.ends_within(1_000, shard.write_and_save())


def test_a_slow_replica_is_asked_at_a_steady_pace_until_the_change_ends():
    shard = Shard(*SNAPSHOTS)
    asked_ms = shard.refuse_questions(shard.replicas[0], "TRYAGAIN not yet")
    save = shard.write_and_save()

    assert not shard.ends_within(500, save)
    assert 5 <= len(asked_ms) <= 11

    save.close()
    closed_ms = shard.events.now_ms
    shard.within(500)
    assert asked_ms[-1] < closed_ms + 50
    with pytest.raises(CommandError, match="the change has ended"):
        save.pending()


def test_a_save_that_meets_the_job_limit_begins_later(monkeypatch):
    shard = Shard(*SNAPSHOTS)
    save = shard.write_and_save()
    with monkeypatch.context() as full:  # simulated jobs have no limit
        full.setattr(shard.role.background_jobs, "start_own", lambda _: False)
        assert save.pending() == WRITING

    assert shard.ends_within(1_000, save)
