"""A replica with `replica-priority 0` or `cluster-replica-no-failover` leads only if an operator says so."""

from functools import partial

import pytest

from chaos.sim.cluster import MISSING_COPY_TIMEOUT_MS, Cluster, Machine
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from node.cluster import manual_failover
from node.cluster.election import NOT_PROMOTABLE
from node.lifecycle.graceful_shutdown import hand_over
from tests.chaos.sim.scenes import process_of

pytestmark = pytest.mark.slow

BARS = (("replica-priority", "0"), ("cluster-replica-no-failover", "yes"))


class Scene:
    """One shard of a primary and two replicas, all in sync."""

    def __init__(self, seed: int, durability: str = "async") -> None:
        self.events = events = Events(str(seed))
        self.network = network = Network(events, Weather())
        self.cluster = Cluster(events, network, nodes=3, shards=1, voters=3, durability=durability)
        assert self.within(5_000, lambda: not self.cluster.trouble())
        self.primary = self.cluster.primary_of("s0")
        assert self.within(5_000, lambda: len(role_of(self.primary).election.shard.in_sync) == 3)
        self.replicas = self.cluster.replicas_of(self.primary)

    def within(self, span_ms: int, condition) -> bool:
        return self.events.run_until(self.events.now_ms + span_ms, condition)

    def bar(self, *machines: Machine, setting: tuple[str, str] = BARS[0]) -> None:
        for machine in machines:
            process_of(machine).node.config.set_many([setting])
        self.within(1_000, lambda: False)

    def start(self, machine: Machine, job) -> None:
        assert role_of(machine).background_jobs.start_own(job)


def role_of(machine: Machine):
    return process_of(machine).node.cluster


def leads(*machines: Machine) -> bool:
    return any(role_of(each).election.leads for each in machines)


@pytest.mark.parametrize("durability", ["async", "quorum"])
@pytest.mark.parametrize("barred", [0, 1])
@pytest.mark.parametrize("end", ["killed", "restarted", "shut down"])
def test_the_other_replica_takes_over(end: str, barred: int, durability: str) -> None:
    scene = Scene(barred, durability)
    never, other = scene.replicas[barred], scene.replicas[1 - barred]
    scene.bar(never, setting=BARS[barred])
    if end == "shut down":
        scene.start(scene.primary, partial(hand_over, role_of(scene.primary)))
    else:
        scene.cluster.kill(scene.primary)
    if end == "restarted":
        scene.cluster.restart(scene.primary, lose_disk=False)
    assert scene.within(5_000, lambda: leads(never, other))
    assert leads(other)
    assert not role_of(never).election.failover_records


def test_a_shard_waits_until_its_replica_may_be_promoted() -> None:
    scene = Scene(0)
    scene.bar(*scene.replicas)
    scene.cluster.kill(scene.primary)
    assert not scene.within(10_000, lambda: leads(*scene.replicas))
    first = scene.replicas[0]
    assert role_of(first).election.why_not == NOT_PROMOTABLE
    process_of(first).node.config.set_many([("replica-priority", "100")])
    assert scene.within(3_000, lambda: process_of(first).serves("s0"))


@pytest.mark.parametrize("durability", ["async", "quorum"])
def test_an_empty_primary_leaves_the_data_to_the_operator(durability: str) -> None:
    scene = Scene(0, durability)
    scene.bar(*scene.replicas)
    scene.cluster.kill(scene.primary)
    scene.cluster.restart(scene.primary, lose_disk=False)
    assert not scene.within(5_000, lambda: leads(scene.primary, *scene.replicas))
    assert "CLUSTER FAILOVER FORCE" in role_of(scene.primary).election.why_not
    first = scene.replicas[0]
    scene.start(first, partial(manual_failover.fail_over, role_of(first), "force"))
    assert scene.within(3_000, lambda: process_of(first).serves("s0"))
    assert not scene.within(5_000, lambda: not leads(first))


@pytest.mark.parametrize("durability", ["async", "quorum"])
def test_only_with_async_does_an_empty_primary_give_up_waiting(durability: str) -> None:
    scene = Scene(0, durability)
    scene.bar(*scene.replicas)
    scene.cluster.kill(scene.primary)
    scene.cluster.restart(scene.primary, lose_disk=False)
    scene.within(MISSING_COPY_TIMEOUT_MS + 3_000, lambda: leads(scene.primary, *scene.replicas))
    assert (leads(scene.primary), leads(*scene.replicas)) == (durability == "async", False)


def test_an_operator_may_promote_it() -> None:
    scene = Scene(0)
    never = scene.replicas[0]
    scene.bar(never)
    scene.start(never, partial(manual_failover.fail_over, role_of(never), ""))
    assert scene.within(3_000, lambda: process_of(never).serves("s0"))
    assert not scene.within(5_000, lambda: not leads(never))


@pytest.mark.parametrize("barred", [0, 1])
def test_a_primary_without_links_to_its_replicas_hands_over_to_the_other(barred: int, caplog) -> None:
    scene = Scene(barred, "quorum")
    never, other = scene.replicas[barred], scene.replicas[1 - barred]
    scene.bar(never)
    for replica in scene.replicas:
        scene.network.cut(replica.number, scene.primary.number, ["replication"])
        scene.network.cut(scene.primary.number, replica.number, ["replication"])
    assert scene.within(20_000, lambda: leads(never, other))
    assert leads(other)
    assert f"cannot reach this primary; handing over to {process_of(other).id}" in caplog.text


def fail_disks(scene: Scene, *machines: Machine) -> None:
    for machine in machines:
        role_of(machine).fitness.note_disk(failed=True)
    scene.within(1_000, lambda: False)


@pytest.mark.parametrize("durability", ["async", "quorum"])
def test_members_with_failed_disks_hand_over_once_each(durability: str) -> None:
    scene = Scene(0, durability)
    failed, healthy = scene.replicas
    fail_disks(scene, failed)
    fail_disks(scene, scene.primary)
    assert scene.within(5_000, lambda: leads(healthy))
    for machine in (failed, scene.primary):  # replicas read nothing, so their errors end
        role_of(machine).fitness.note_disk(failed=False)
    fail_disks(scene, healthy)
    assert not scene.within(5_000, lambda: not leads(healthy))


@pytest.mark.parametrize("failed_numbers", [{0}, {1}, {0, 1}])
def test_a_replica_with_a_failed_disk_is_the_last_choice(failed_numbers: set[int]) -> None:
    scene = Scene(0)
    failed = [scene.replicas[number] for number in sorted(failed_numbers)]
    fail_disks(scene, *failed)
    scene.cluster.kill(scene.primary)
    assert scene.within(5_000, lambda: leads(*scene.replicas))
    assert leads(*failed) == (len(failed) == 2)
