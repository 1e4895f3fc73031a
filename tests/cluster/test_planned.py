"""CLUSTER FAILOVER with real processes under writers: nobody sees an error, and the pause is short."""

import statistics
import time

import pytest
import trio

from chaos.scenarios import stutter
from chaos.scenarios.hurt_primary import Fault, Plan, run
from chaos.workloads.writers import Load
from client.connection import WriteOutcome
from client.topology import Address
from foundation.slots import slot_of
from tests.cluster.access import logged_in, open_socket
from tests.cluster.local import LocalCluster, running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]  # the pauses are those of the default lease

ROUNDS = 5
PAUSE_LIMIT_MS = 50.0  # on a machine that is not busy, where a vote takes some 10 ms
VOTES_MAX = 3  # elsewhere: so many plain votes, measured in the same run, come on top


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """The limits are those of the default settings: a TLS handshake or an AOF's flush would add to them."""
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(directory, settings=("appendonly=no",), secured=False) as running:
        running.whole()
        yield running


def vote_ms(cluster: LocalCluster) -> float:
    """What a change of a register costs here and now: CLUSTER BUMPEPOCH is one and nothing else."""
    client = cluster.node(cluster.primaries()[1].port)
    took = []
    for _ in range(5):
        began = time.monotonic()
        client.execute_command("CLUSTER", "BUMPEPOCH")
        took.append((time.monotonic() - began) * 1000)
    return statistics.median(took)


@pytest.mark.long
@pytest.mark.alone
def test_a_planned_failover_shows_no_error_and_pauses_shortly(cluster: LocalCluster) -> None:
    pause_ms, limit_ms = pause_and_limit_ms(cluster)
    assert pause_ms < limit_ms, cluster.logs()


def pause_and_limit_ms(cluster: LocalCluster) -> tuple[float, float]:
    """The median pause of some failovers, and its limit. Fails at any error or lost write."""
    cluster.whole()
    votes_ms = vote_ms(cluster)
    plan = Plan(
        Address("127.0.0.1", cluster.port),
        Fault.HAND_OVER,
        rounds=ROUNDS,
        seed=2,
        load=Load(rate=400.0, writers=4),
        op_timeout_ms=2_000,
        warm_up_ms=300,
        settle_ms=300,
    )
    with logged_in(cluster.port):
        result = trio.run(run, plan, print)
    votes_ms = max(votes_ms, vote_ms(cluster))
    assert (result.ended_early, result.unread, len(result.rounds)) == ("", "", ROUNDS), cluster.logs()
    for each in result.rounds:
        assert each.promoted not in (None, each.victim)
        assert each.counts[WriteOutcome.ACKNOWLEDGED] > 100
        assert (each.counts[WriteOutcome.NOT_APPLIED], each.counts[WriteOutcome.UNKNOWN]) == (0, 0), (
            cluster.logs()
        )
    assert result.losses == ()
    gaps_ms = [each.victim_gap.length_ms for each in result.rounds]
    return statistics.median(gaps_ms), PAUSE_LIMIT_MS + VOTES_MAX * votes_ms


def test_who_waits_for_copies_is_told_that_the_office_went(cluster: LocalCluster) -> None:
    view = cluster.whole()
    old = view.primaries()[0]
    successor = view.replicas_of(old.id)[0].address
    key = next(
        b"w%d" % n for n in range(100_000) if 0 <= slot_of(b"w%d" % n) - old.first_slot < old.slot_count
    )
    with open_socket(old.address.port, 10) as client:
        client.sendall(b"SET %b v\r\nWAIT 5 0\r\n" % key)
        assert client.recv(100) == b"+OK\r\n"
        assert cluster.node(successor.port).execute_command("CLUSTER", "FAILOVER")
        assert client.recv(200).startswith(b"-UNBLOCKED "), "nobody will acknowledge that to it any more"
    cluster.whole()
    successor = cluster.node(successor.port)
    assert successor.get(key) == b"v"
    assert successor.set(key, "w")
    assert successor.execute_command("WAIT", 1, 5_000) == 1


def test_members_that_stand_still_for_moments_are_not_replaced(cluster: LocalCluster) -> None:
    """A second process for each core wants it all the while. `grapevine chaos stutter` runs for longer."""
    plan = stutter.Plan(Address("127.0.0.1", cluster.port), seconds=8.0, pause_ms=300.0, seed=5)
    with logged_in(cluster.port):
        result = trio.run(stutter.run, plan, print)
    assert (result.ended_early, result.unread) == ("", "")
    assert result.freezes >= 5
    assert result.failovers == (), cluster.logs()
    assert result.epochs[0] == result.epochs[1]
    assert result.losses == ()
    assert result.counts[WriteOutcome.ACKNOWLEDGED] > 500
