"""An old snapshot does not replace a copy that is only late."""

import pytest

from chaos.sim.cluster import MISSING_COPY_TIMEOUT_MS
from tests.chaos.sim.scenes import BusyShard, process_of, role_of, write

LATE_MS = MISSING_COPY_TIMEOUT_MS - 3_000


class Shard(BusyShard):
    """Every copy has `old` in its snapshot, and `new` in memory. The other shard's nodes are the voters."""

    def __init__(self, monkeypatch, replicas=1):
        super().__init__("save=3600 1000000", replicas=replicas)
        monkeypatch.setattr(self.cluster.terms, "begins", lambda *_, **__: None)  # no client has our writes
        self.key = next(key.name for key in self.cluster.keys if key.shard == "s0")
        self.copies = [self.primary, *self.replicas]

        self.write(b"old")
        for machine in self.copies:
            process_of(machine).node.persistence.save_beside()
        self.within(500)
        self.write(b"new")

    def write(self, value):
        write(self.primary, self.key, value)
        assert self.within(2_000, lambda: all(self.value_at(each) == value for each in self.copies))

    def value_at(self, machine):
        return process_of(machine).node.engine.keyspace.get(0, self.key)

    def crash(self, machine):
        self.cluster.kill(machine)
        self.cluster.restart(machine, lose_disk=False)

    def served(self, limit_ms):
        """The value with which the shard serves within this time, or None."""

        def serving():
            running = (each for each in self.copies if each.process and not each.paused)
            return [each for each in running if each.process.serves("s0")]

        return self.value_at(serving()[0]) if self.within(limit_ms, serving) else None

    def stop_in_order(self, machine):
        node, ended = process_of(machine).node, []

        async def finish():
            ended.append(await node.persistence.finish())

        assert node.jobs.start_own(finish, urgent=True)
        process_of(machine).settle()
        assert self.within(2_000, lambda: ended == [True])
        self.cluster.kill(machine)

    def has_given_up_file(self, machine):
        return any(path.name.startswith("given-up") for path in machine.data.names)


@pytest.mark.parametrize("crashed", ["the primary", "the replica"])
@pytest.mark.parametrize("is_back_in_time", [True, False], ids=["late", "too late"])
def test_a_crashed_node_waits_for_the_copy_that_stands_still(monkeypatch, crashed, is_back_in_time):
    shard = Shard(monkeypatch)
    restarted, late = shard.copies if crashed == "the primary" else reversed(shard.copies)
    shard.cluster.pause(late)
    shard.crash(restarted)
    assert shard.served(LATE_MS) is None
    assert process_of(late).id in role_of(restarted).election.why_not

    if not is_back_in_time:
        assert shard.served(MISSING_COPY_TIMEOUT_MS) == b"old"
    shard.cluster.resume(late)

    wanted = b"new" if is_back_in_time else b"old"
    assert shard.within(10_000, lambda: all(shard.value_at(each) == wanted for each in shard.copies))
    assert shard.served(5_000) == wanted
    assert shard.has_given_up_file(late) != is_back_in_time
    assert not role_of(restarted).election.why_not


def test_a_crashed_replica_waits_for_the_other_one_although_the_primary_is_gone(monkeypatch):
    shard = Shard(monkeypatch, replicas=2)
    restarted, late = shard.replicas
    shard.cluster.pause(late)
    shard.cluster.kill(shard.primary)
    shard.crash(restarted)
    assert shard.served(LATE_MS) is None

    shard.cluster.resume(late)
    assert shard.served(3_000) == b"new"


def test_only_the_snapshot_of_the_last_orderly_stop_needs_no_wait(monkeypatch):
    shard = Shard(monkeypatch)
    shard.cluster.kill(shard.replicas[0])
    shard.stop_in_order(shard.primary)
    shard.cluster.restart(shard.primary, lose_disk=False)
    assert shard.served(4_000) == b"new"

    # The record of that stop is still there.
    shard.crash(shard.primary)
    assert shard.served(LATE_MS) is None
    assert shard.served(MISSING_COPY_TIMEOUT_MS) == b"new"


def test_the_replica_with_the_later_snapshot_does_not_repeat_its_primarys_wait(monkeypatch):
    shard = Shard(monkeypatch, replicas=2)
    later, gone = shard.replicas
    process_of(later).node.persistence.save_beside()
    shard.within(500)

    shard.cluster.kill(gone)
    shard.crash(later)
    shard.crash(shard.primary)
    assert shard.served(LATE_MS) is None
    assert shard.served(8_000) == b"new"
