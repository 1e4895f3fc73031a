"""A successor dies at each step of its promotion. Its predecessor leads again, unless that loses writes."""

import pytest

from tests.chaos.sim.scenes import BusyShard, ask_to_lead, process_of, role_of

pytestmark = pytest.mark.slow


def acceptances(shard: BusyShard) -> int:
    """How many members have accepted or learned the promotion of the first replica."""
    successor = process_of(shard.replicas[0]).id
    return sum(each.core.voting.newest_shard("s0").primary == successor for each in shard.cluster.processes())


@pytest.mark.parametrize("accepted", [1, 2])
@pytest.mark.parametrize("cause", ["handover", "cut"])
def test_a_successor_that_never_had_a_lease_leaves_the_shard_up(cause: str, accepted: int) -> None:
    shard = BusyShard()
    shard.start_clients(1)
    if cause == "handover":
        ask_to_lead(shard)
    else:
        shard.network.part([shard.primary.number], range(4))
    assert shard.within(8_000, lambda: acceptances(shard) >= accepted)
    shard.cluster.kill(shard.replicas[0])
    shard.network.heal()
    shard.within(3_000)
    assert shard.within(3_000, lambda: shard.takes_writes(shard.primary))
    assert shard.cluster.terms.lost == 0
    assert not any(each.missing for each in role_of(shard.primary).election.failover_records)


@pytest.mark.parametrize("voters_restart", [False, True])
def test_a_successor_that_has_served_is_waited_for(voters_restart: bool) -> None:
    shard = BusyShard("failover-patience-ms=0")
    cluster, (successor,) = shard.cluster, shard.replicas
    cluster.pause(shard.primary)
    assert shard.within(3_000, lambda: shard.takes_writes(successor))
    shard.within(2_000)
    cluster.kill(successor)
    for machine in cluster.machines:
        if voters_restart and machine not in (shard.primary, successor):
            cluster.kill(machine)
            cluster.restart(machine, lose_disk=False)
    cluster.resume(shard.primary)
    assert not shard.within(8_000, lambda: shard.takes_writes(shard.primary))
    assert role_of(shard.primary).copy.is_deposed
    assert process_of(shard.primary).core.voting.pre_vote is None


@pytest.mark.parametrize("away", ["paused", "cut off"])
@pytest.mark.parametrize("state", ["waiting", "standing"])
def test_a_proof_ends_when_the_successor_serves_after_all(state: str, away: str) -> None:
    shard = BusyShard("failover-patience-ms=0")
    cluster, successor = shard.cluster, shard.replicas[0]
    ask_to_lead(shard)
    assert shard.within(1_000, lambda: acceptances(shard) >= 1)
    cluster.pause(successor)
    assert shard.within(20_000, lambda: role_of(shard.primary).election.state == state)

    if away == "paused":
        cluster.pause(shard.primary)
    else:
        shard.network.part([shard.primary.number], range(4))
    cluster.resume(successor)
    assert shard.within(1_000, lambda: shard.takes_writes(successor))
    shard.within(3_000)
    cluster.kill(successor)
    shard.within(1_100)  # its lease ends
    shard.network.heal()
    cluster.resume(shard.primary)
    assert not shard.within(8_000, lambda: shard.takes_writes(shard.primary))
