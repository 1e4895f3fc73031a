"""A primary dies while the disks of all voters are busy: one of three is dead, so both others write."""

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from chaos.sim.process import BUSY_DISK_MS
from gossip.config import GossipConfig

VOTE_MS = 2 * BUSY_DISK_MS
"""Two writes, the promise and the vote."""
OTHERWISE_MS = 150
"""Messages, and a voter that declined is asked again now and then."""


def replaced_after_ms(seed: int, *, one_machine: bool) -> int:
    """From the death of its primary until the shard is served again."""
    events = Events(str(seed))
    network = Network(events, Weather())
    cluster = Cluster(events, network, nodes=3, shards=1, voters=3, one_machine=one_machine)
    assert events.run_until(events.now_ms + 5_000, lambda: not cluster.trouble())
    events.run_until(events.now_ms + 2_000 + 37 * seed)
    for machine in cluster.machines:
        machine.busy_disk = True
    events.run_until(events.now_ms + 1_000)
    primary = cluster.primary_of("s0")
    assert primary is not None
    cluster.kill(primary)
    killed_ms = events.now_ms
    assert events.run_until(
        killed_ms + 10_000, lambda: any(each.serves("s0") for each in cluster.processes())
    )
    return events.now_ms - killed_ms


@pytest.mark.slow
@pytest.mark.parametrize("one_machine", [True, False])
@pytest.mark.long
def test_a_failover_takes_no_longer_than_the_lease_and_the_writes_of_a_vote(one_machine: bool) -> None:
    taken_ms = sorted(replaced_after_ms(seed, one_machine=one_machine) for seed in range(60))
    print(taken_ms)
    lease_ms = 0 if one_machine else GossipConfig().lease_ms
    assert taken_ms[-1] <= lease_ms + VOTE_MS + OTHERWISE_MS
