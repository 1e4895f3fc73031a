"""A planned failover with slow disks or a starved successor: clients wait, nobody is refused."""

from functools import partial

import pytest

from chaos.sim.cluster import Cluster, Machine
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from client.resp import encode_command
from node.cluster import manual_failover
from node.engine.requests.session import Session
from node.lifecycle.graceful_shutdown import Departure
from tests.chaos.sim.scenes import BusyShard, ask_to_lead, process_of, role_of
from tests.support.seeds import seeds

STALL_MS = 1_300
"""Of all disks at once, as when they are one; it begins when clients are held."""


def reported(machine: Machine, key: bytes) -> bytes:
    """What a client reads on a new connection; nothing while it is held."""
    process = process_of(machine)
    process.node.update_time()
    reply = Session(process.node.engine, address="client").feed(encode_command(b"GET", key))
    process.settle()
    return reply


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
def test_stalled_disks_make_clients_wait_and_refuse_none(seed: int) -> None:
    events = Events(str(seed))
    cluster = Cluster(events, Network(events, Weather()), nodes=6, shards=3, voters=5)
    assert events.run_until(events.now_ms + 5_000, lambda: not cluster.trouble())
    old = cluster.primary_of("s0")
    assert old is not None
    (successor,) = cluster.replicas_of(old)
    node = process_of(successor).node
    assert events.run_until(
        events.now_ms + 2_000, lambda: len(process_of(old).node.cluster.election.shard.in_sync) == 2
    )
    key = next(key.name for key in cluster.keys if key.shard == "s0")
    assert node.cluster.background_jobs.start_own(partial(manual_failover.fail_over, node.cluster, ""))
    replies: list[bytes] = []
    held_ms: list[int] = []

    def stall(span_ms: tuple[int, int] | None) -> None:
        for machine in cluster.machines:
            machine.slow_disk = span_ms

    def done() -> bool:
        reply = reported(old, key)
        replies.append(reply)
        if not reply and not held_ms:
            stall((STALL_MS, STALL_MS))
            events.at(events.now_ms + 100, lambda: stall(None))
        if not reply:
            held_ms.append(events.now_ms)
        return reply.startswith(b"-MOVED ")

    assert events.run_until(events.now_ms + 10_000, done), set(replies)
    assert reported(successor, key)[:2] in (b"$-", b""), "it may await its first lease"
    assert events.run_until(events.now_ms + 250, lambda: process_of(successor).serves("s0"))
    assert {reply[:2] for reply in replies[:-1]} == {b"$-", b""}, set(replies)
    assert STALL_MS <= held_ms[-1] - held_ms[0] <= 2 * STALL_MS


def slow_down(shard: BusyShard, write_ms: int) -> None:
    for machine in shard.cluster.machines:
        machine.slow_disk = (write_ms, write_ms)


@pytest.mark.slow
@pytest.mark.parametrize(("write_ms", "hands_over"), [(1_000, True), (1_800, True), (6_000, False)])
def test_a_primary_that_stops_hands_over_while_slow_voters_answer(write_ms: int, hands_over: bool) -> None:
    shard = BusyShard()
    shard.start_clients(1)
    slow_down(shard, write_ms)
    assert not shard.shut_down(5_000).loss
    assert role_of(shard.replicas[0]).election.leads == hands_over
    slow_down(shard, 1)
    assert shard.within(20_000, lambda: shard.takes_writes(shard.replicas[0]))
    assert shard.cluster.terms.lost == 0


@pytest.mark.slow
@pytest.mark.parametrize("durability", ["async", "quorum"])
def test_a_successor_that_stalls_for_a_moment_still_takes_over(durability: str) -> None:
    shard = BusyShard(durability=durability)
    shard.start_clients(1)
    ask_to_lead(shard)
    assert shard.within(1_000, lambda: role_of(shard.primary).handing_over)
    shard.cluster.pause(shard.replicas[0])
    shard.within(700)
    shard.cluster.resume(shard.replicas[0])
    assert shard.within(1_000, lambda: shard.takes_writes(shard.replicas[0]))
    assert shard.cluster.terms.lost == 0


@pytest.mark.slow
def test_a_successor_that_dies_holds_no_client() -> None:
    shard = BusyShard()
    ask_to_lead(shard)
    assert shard.within(1_000, lambda: role_of(shard.primary).handing_over)
    shard.cluster.kill(shard.replicas[0])
    assert shard.within(50, lambda: not role_of(shard.primary).handing_over)
    assert shard.takes_writes(shard.primary)


@pytest.mark.slow
def test_a_vote_without_an_outcome_is_repeated_before_any_client_is_served() -> None:
    shard = BusyShard()
    shard.start_clients(1)
    ask_to_lead(shard)
    old = role_of(shard.primary)
    assert shard.within(1_000, lambda: old.handing_over)
    for machine in shard.cluster.machines:
        shard.network.cut(shard.primary.number, machine.number, ["votes"])
    assert not shard.within(7_000, lambda: old.election.leads and not old.handing_over)
    shard.network.heal()
    assert shard.within(1_000, lambda: shard.takes_writes(shard.replicas[0]))
    assert shard.cluster.terms.lost == 0


@pytest.mark.slow
def test_replies_that_wait_for_the_log_leave_before_the_handover() -> None:
    shard = BusyShard()
    gate = process_of(shard.primary).node.engine.gate
    gate.log(gate.written)  # as an AOF whose disk stalls
    shard.start_clients(2, moved_only=True)
    assert shard.within(200, lambda: gate.waiting_count)
    ask_to_lead(shard)
    assert shard.within(1_000, lambda: role_of(shard.primary).handing_over)
    shard.within(200)
    gate.log(None)
    assert shard.within(100, lambda: shard.takes_writes(shard.replicas[0]))
    shard.within(100)  # the clients check their replies


@pytest.mark.slow
def test_a_successor_that_is_being_voted_into_the_set_takes_over() -> None:
    shard = BusyShard()
    (successor,) = shard.replicas
    shard.cluster.pause(successor)
    assert shard.within(6_000, lambda: not shard.is_in_sync(successor))
    shard.cluster.resume(successor)
    ask_to_lead(shard)
    assert shard.within(2_000, lambda: shard.takes_writes(successor))


@pytest.mark.slow
def test_the_nomination_of_a_successor_that_stays_outside_the_set_is_withdrawn() -> None:
    shard = BusyShard()
    (successor,) = shard.replicas
    shard.network.cut(shard.primary.number, successor.number, ["replication"])
    shard.start_clients(1, moved_only=True)
    assert shard.within(20_000, lambda: not shard.is_in_sync(successor))
    ask_to_lead(shard)
    assert shard.within(1_000, lambda: role_of(shard.primary).duties.successor)
    assert shard.within(6_000, lambda: not role_of(shard.primary).duties.successor)
    assert shard.takes_writes(shard.primary)


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("durability", ["async", "quorum"])
def test_no_handover_costs_a_full_sync(durability: str) -> None:
    """Whatever the old primary adds to its stream after the successor's promotion would fork the history."""
    shard = BusyShard("repl-ping-replica-period=1", replicas=2, durability=durability)
    copies = [shard.primary, *shard.replicas]
    feeders = [process_of(each).node.replication.feeder for each in copies]
    full_syncs = [each.full_sync_count for each in feeders]
    rng = shard.events.rng("handovers")
    for _ in range(12):
        shard.within(rng.randrange(1_000))
        shard.primary.slow_disk = (100, 300)
        ask_to_lead(shard)
        assert shard.within(10_000, lambda: shard.takes_writes(shard.replicas[0]))
        shard.primary.slow_disk = None
        shard.primary, shard.replicas = shard.replicas[0], [shard.replicas[1], shard.primary]
        assert shard.within(10_000, lambda: all(role_of(each).replication.in_sync for each in copies))
        assert shard.within(10_000, lambda: all(map(shard.is_in_sync, shard.replicas)))
        assert [each.full_sync_count for each in feeders] == full_syncs


@pytest.mark.slow
@pytest.mark.parametrize("event", ["shutdown", "durability"])
def test_a_primary_adds_nothing_to_its_stream_once_its_successor_may_lead(event: str) -> None:
    shard = BusyShard(replicas=2)
    old, successor = process_of(shard.primary), role_of(shard.replicas[0])
    shard.primary.slow_disk = (100, 300)
    ask_to_lead(shard)
    assert shard.within(5_000, lambda: successor.election.leads)
    assert old.node.cluster.handing_over
    if event == "shutdown":
        assert old.node.jobs.start_own(Departure(old.node.engine, old.node.replication, old.node.cluster).run)
    else:
        old.configure({"write-durability": "quorum"})
    shard.within(3_000)
    assert role_of(shard.replicas[1]).replication.in_sync
    assert successor.replication.feeder.full_sync_count == 0
