"""A replica behind a slow or long link harms nobody, and counts only while it keeps up."""

import random

import pytest

from chaos.sim.network import Uplink
from client.resp import encode_command
from foundation.slots import slot_of
from node.engine.requests.session import Session
from tests.chaos.sim.scenes import BusyShard, process_of, role_of

pytestmark = pytest.mark.slow
SLOW = Uplink(bytes_per_s=50_000)  # the clients write about four times as much
SMALL_BUFFER = ("client-output-buffer-limit=replica 1048576 0 0", "repl-backlog-size=16384")


@pytest.fixture
def small_writes(monkeypatch):
    """A socket takes the stream in pieces that suit the slow link, as a kernel's would."""
    monkeypatch.setattr("chaos.sim.node.FEED_BYTES", 16 << 10)


def overloaded(*settings, replicas=1):
    """A shard whose last replica cannot keep up."""
    shard = BusyShard(*settings, replicas=replicas)
    shard.network.uplinks[shard.replicas[-1].number] = SLOW
    shard.start_clients(1, value_bytes=30_000)
    return shard


def call(machine, *words):
    process = process_of(machine)
    process.node.update_time()
    session = Session(process.node.engine, address="client")
    session.feed(encode_command("READONLY"))
    return session.feed(encode_command(*words))


@pytest.mark.parametrize(("replicas", "waited_s"), [(1, 3), (2, 0)])
@pytest.mark.extended
def test_writers_wait_only_for_the_last_replica_and_not_for_ever(replicas, waited_s, small_writes):
    shard = overloaded(*SMALL_BUFFER, "repl-timeout=3", replicas=replicas)
    shard.within(20_000)
    throttle = process_of(shard.primary).node.replication.throttling.throttle
    assert throttle.waited_ms == pytest.approx(1000 * waited_s, rel=0.01)


@pytest.mark.extended
def test_it_is_in_sync_only_while_it_keeps_up(small_writes):
    shard = overloaded()
    (slow,) = shard.replicas
    assert shard.within(10_000, lambda: not shard.is_in_sync(slow))
    assert not shard.within(3_000, lambda: shard.is_in_sync(slow))
    shard.network.uplinks.clear()
    assert shard.within(25_000, lambda: shard.is_in_sync(slow))


@pytest.mark.parametrize("lagging_ms", [1_500, pytest.param(8_000, marks=pytest.mark.extended)])
def test_a_shutdown_waits_while_it_makes_progress(lagging_ms):
    shard = overloaded()
    shard.within(lagging_ms)
    began_ms = shard.events.now_ms
    departure = shard.shut_down(2_000)
    assert shard.events.now_ms - began_ms > 2_000
    assert shard.takes_writes(shard.replicas[0])
    assert (departure.loss, shard.cluster.terms.lost) == ("", 0)


def test_a_shutdown_waits_for_the_full_sync_of_the_only_replica():
    shard = overloaded("rdbcompression=no")
    (slow,) = shard.replicas
    shard.cluster.kill(slow)
    shard.within(2_000)
    shard.cluster.restart(slow, lose_disk=False)
    assert shard.within(5_000, process_of(shard.primary).node.replication.feeder.source.syncing)
    shard.shut_down(5_000)
    assert shard.takes_writes(slow)
    assert shard.cluster.terms.lost == 0


def test_a_shutdown_beside_a_good_replica_does_not_wait_for_it():
    shard = overloaded(replicas=2)
    shard.within(2_000)
    began_ms = shard.events.now_ms
    shard.shut_down(5_000)
    assert shard.events.now_ms - began_ms < 1_000
    assert shard.takes_writes(shard.replicas[0])


def test_a_shutdown_reports_the_writes_that_a_lost_replica_lacks():
    shard = overloaded()
    shard.within(2_000)
    shard.events.at(shard.events.now_ms + 2_000, lambda: shard.cluster.kill(shard.replicas[0]))
    assert "has not confirmed the last" in shard.shut_down(5_000).loss


@pytest.mark.parametrize(("delay_ms", "rejoins"), [(150, True), (400, False)])
@pytest.mark.extended
def test_with_quorum_a_far_replica_rejoins_if_it_can_answer_in_time(delay_ms, rejoins):
    shard = BusyShard("lease-ms=4000", replicas=2, durability="quorum")
    far = shard.replicas[1]
    shard.start_clients(8)
    shard.cluster.pause(far)
    assert shard.within(5_000, lambda: len(role_of(shard.primary).election.shard.in_sync) == 2)
    shard.network.uplinks[far.number] = Uplink(delay_ms=delay_ms)
    shard.cluster.resume(far)
    assert shard.within(12_000, lambda: shard.is_in_sync(far)) == rejoins
    assert process_of(far).node.replication.link_up


@pytest.mark.parametrize("uplink", [Uplink(bytes_per_s=500_000), Uplink(delay_ms=50)])
def test_slots_move_at_its_pace_and_no_replica_misses_a_key(uplink):
    shard = BusyShard("save=900 1", moving=True)
    source, (replica,), slot = shard.cluster.primary_of("s1"), shard.replicas, slot_of(b"a")
    value, readers = random.Random(0).randbytes(20_000), (replica, *shard.cluster.replicas_of(source))
    for number in range(100):
        assert call(source, "SET", f"{{a}}{number}", value) == b"+OK\r\n"
    shard.within(1_000)
    shard.network.uplinks[replica.number] = uplink
    (move,) = role_of(source).migrations.begin([("move", ((slot, slot),), process_of(shard.primary).id)])

    def has_arrived():
        replies = [call(each, "EXISTS", "{a}99") for each in readers]
        assert b":0\r\n" not in replies
        assert shard.is_in_sync(replica)
        return replies[0] == b":1\r\n"

    assert shard.within(8_000, has_arrived), move.message
    assert shard.within(4_000, lambda: any(value in each.content for each in replica.data.names.values()))


@pytest.mark.extended
def test_with_quorum_it_leaves_the_set_beside_a_good_replica():
    shard = BusyShard(replicas=2, durability="quorum")
    good, slow = shard.replicas
    shard.network.uplinks[slow.number] = Uplink(bytes_per_s=300_000)
    shard.start_clients(4, value_bytes=30_000)
    assert shard.within(12_000, lambda: not shard.is_in_sync(slow))
    assert shard.is_in_sync(good)


@pytest.mark.parametrize("returns", [True, False])
def test_a_shutdown_waits_for_a_running_replica_to_connect(returns):
    shard = BusyShard()
    (replica,) = shard.replicas
    replication = process_of(shard.primary).node.replication
    feeder = replication.feeder
    shard.start_clients()
    feeder.may_be_deposed = lambda: not (returns and replication.ending)  # it refuses PSYNC meanwhile
    feeder.drop_all("a test")
    assert shard.within(5_000, lambda: not shard.is_in_sync(replica))
    departure = shard.shut_down(5_000)
    assert ("is not connected" in departure.loss, shard.takes_writes(replica)) == (not returns, returns)
