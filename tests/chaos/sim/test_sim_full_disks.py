"""A primary that cannot write its files hands over to a replica that can, without a loss or flapping."""

import pytest

from chaos.sim.disk import PLENTY_BYTES
from tests.chaos.sim.scenes import BusyShard, role_of

pytestmark = pytest.mark.slow
LOG = "appendonly=yes"


def fill(shard, *machines):
    for machine in machines:
        machine.data.room_bytes = 0
    assert shard.within(5_000, lambda: all(role_of(each).election.last_choice for each in machines))


@pytest.mark.parametrize(
    ("files", "durability", "replicas"),
    [(LOG, "async", 1), ("save=1 1", "async", 1), (LOG, "quorum", 1), (LOG, "fsync", 2)],
)
def test_a_replica_takes_the_writes(files, durability, replicas):
    shard = BusyShard(files, durability=durability, replicas=replicas)
    shard.start_clients()
    shard.within(500)
    fill(shard, shard.primary)
    assert shard.within(5_000, lambda: any(map(shard.takes_writes, shard.replicas)))
    shard.within(1_000)
    assert any(map(shard.takes_writes, shard.replicas))
    assert (shard.cluster.failed_over, shard.cluster.terms.lost) == (1, 0)


@pytest.mark.parametrize("event", ["full disk", "shut down", "killed"])
@pytest.mark.parametrize("full", [0, 1])
@pytest.mark.extended
def test_the_successor_is_the_one_with_a_working_disk(event, full):
    shard = BusyShard(LOG, replicas=2)
    shard.start_clients()
    fill(shard, shard.replicas[full])
    shard.within(1_000)
    if event == "full disk":
        fill(shard, shard.primary)
    elif event == "shut down":
        shard.shut_down(5_000)
    else:
        shard.cluster.kill(shard.primary)
    assert shard.within(5_000, lambda: shard.takes_writes(shard.replicas[1 - full]))
    assert shard.cluster.failed_over == 1


@pytest.mark.extended
def test_with_two_full_disks_the_shard_stays_until_one_has_worked_for_a_while():
    shard = BusyShard(LOG)
    (replica,) = shard.replicas
    shard.start_clients(1)
    fill(shard, replica)
    fill(shard, shard.primary)
    shard.within(3_000)
    replica.data.room_bytes = PLENTY_BYTES
    assert not shard.within(8_000, lambda: shard.cluster.failed_over)
    assert shard.within(10_000, lambda: shard.takes_writes(replica))


@pytest.mark.parametrize("event", ["shut down", "killed"])
def test_the_only_replica_keeps_the_data_despite_its_disk_and_gives_the_shard_back(event):
    shard = BusyShard("save=1 1")
    shard.start_clients()
    fill(shard, *shard.replicas)
    shard.within(500)
    if event == "shut down":
        shard.shut_down(5_000)
    shard.cluster.kill(shard.primary)
    shard.primary.data.wipe()
    shard.cluster.restart(shard.primary, lose_disk=False)
    assert shard.within(10_000, lambda: shard.takes_writes(shard.primary))
    assert (shard.cluster.failed_over, shard.cluster.terms.lost) == (2, 0)
