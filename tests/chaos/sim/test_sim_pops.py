"""A pop runs only if its reply can arrive: its router is heard, and a required replica can confirm it."""

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from client.resp import encode_command
from node.cluster.time_limits import absent_copy_ms
from node.engine.requests.routers import resume
from node.lifecycle.graceful_shutdown import Departure
from tests.chaos.sim.scenes import process_of, role_of

pytestmark = pytest.mark.slow

TIMEOUT_MS = 4_000
POPS = [
    "BLPOP {q}l 0",
    "BRPOP {q}l 0",
    "BLMPOP 0 1 {q}l LEFT",
    "BLMOVE {q}l {q}to LEFT LEFT 0",
    "BRPOPLPUSH {q}l {q}to 0",
    "BZPOPMIN {q}z 0",
    "BZPOPMAX {q}z 0",
    "BZMPOP 0 1 {q}z MIN",
    "XREADGROUP GROUP g c BLOCK 0 STREAMS {q}s >",
]


class Shard:
    """A primary, its replica and a router."""

    def __init__(self, durability):
        self.events = events = Events("pops")
        settings = [f"router-timeout-ms={TIMEOUT_MS}", *["appendonly=yes"] * (durability == "fsync")]
        self.cluster = cluster = Cluster(
            events, Network(events, Weather()), nodes=2, shards=1, voters=1, routers=1,
            durability=durability, settings=tuple(settings),
        )  # fmt: skip
        assert self.within(15_000, lambda: not cluster.trouble() and len(cluster.voters()) == 3)
        self.primary = cluster.primary_of("s0")
        [self.replica] = cluster.replicas_of(self.primary)
        self.router = cluster.machines[-1]
        assert self.within(5_000, lambda: len(role_of(self.primary).election.shard.in_sync) == 2)
        self.within(500)

    def within(self, span_ms, condition=lambda: False):
        return self.events.run_until(self.events.now_ms + span_ms, condition)

    def stop_replica(self):
        node, ended = process_of(self.replica).node, []

        async def depart():
            ended.append(await Departure(node.engine, node.replication, node.cluster).run())

        node.jobs.start_own(depart)
        assert self.within(900, lambda: ended)
        self.cluster.kill(self.replica)


class Caller:
    """A connection to the primary."""

    def __init__(self, shard):
        self._shard, self.replies, ends = shard, [], []
        primary = process_of(shard.primary)
        view, known = primary.topology.members[primary.id], set(primary.node.sessions)
        primary.dial(view.host, view.port, ends.append)
        assert shard.within(100, lambda: ends and primary.node.sessions.keys() - known)
        self.session = primary.node.sessions[max(primary.node.sessions)]
        [self._end] = ends
        self._end.on_message = self.replies.append

    def send(self, line):
        self._end.send(encode_command(*line.split()))

    def ask(self, line, within_ms=200):
        self.send(line)
        assert self._shard.within(within_ms, lambda: self.replies)
        return self.replies.pop()

    def pop_on_and_on(self):
        def on_reply(reply):
            self.replies.append(reply)
            if reply.startswith(b"$") and reply != b"$-1\r\n":
                self.send("LPOP jobs")

        self._end.on_message = on_reply
        self.send("LPOP jobs")


def test_an_unheard_router_gets_no_job_until_it_asks_again():
    shard = Shard("async")
    role, router_id = role_of(shard.primary), process_of(shard.router).id
    producer, direct, reader, late, *workers = (Caller(shard) for _ in range(4 + len(POPS)))
    producer.ask("XGROUP CREATE {q}s g $ MKSTREAM")
    for each in (reader, late, *workers):
        role.serving.proxies.add_lent(each.session, router_id.encode(), b"%d" % each.session.id)
    for worker, line in zip(workers, POPS, strict=True):
        worker.send(line)
    direct.send("BLPOP other 0")
    reader.send("XREAD BLOCK 0 STREAMS news $")
    shard.within(50)

    shard.cluster.pause(shard.router)
    assert shard.within(10_000, lambda: role.topology.members[router_id].status != "alive")
    for line in ("RPUSH {q}l job", "ZADD {q}z 1 job", "XADD {q}s * job 1"):
        producer.ask(line)

    assert [each.replies.pop()[:9] for each in workers] == [b"-TRYAGAIN"] * len(POPS)
    assert direct.replies == reader.replies == []
    assert late.ask("BLPOP {q}l 0").startswith(b"-TRYAGAIN ")
    assert producer.ask("EXISTS {q}l {q}z") == b":2\r\n"

    assert shard.within(10_000, lambda: role.topology.members[router_id].status == "dead")
    shard.within(50)
    resume(late.session)
    late.send("BLPOP {q}later 0")
    assert not shard.within(1_000, lambda: late.replies), "only the change of its status counts"


def busy_queue(shard):
    workers = [Caller(shard) for _ in range(3)]
    assert workers[0].ask("RPUSH jobs" + " job" * 200) == b":200\r\n"
    for worker in workers:
        worker.pop_on_and_on()
    assert shard.within(200, lambda: workers[0].replies)
    return lambda: [reply for each in workers for reply in each.replies]


@pytest.mark.parametrize("durability", ["quorum", "fsync"])
@pytest.mark.parametrize("is_killed", [False, True], ids=["stopped", "killed"])
def test_a_restart_of_the_required_replica_is_only_a_delay(durability, is_killed):
    shard = Shard(durability)
    replies = busy_queue(shard)

    shard.cluster.kill(shard.replica) if is_killed else shard.stop_replica()
    shard.within(1_500)
    assert len(replies()) < 200
    shard.cluster.restart(shard.replica, lose_disk=False)

    assert shard.within(10_000, lambda: len(replies()) == 203), replies()[-3:]
    assert replies().count(b"$3\r\njob\r\n") == 200


@pytest.mark.parametrize("durability", ["quorum", "fsync"])
def test_a_replica_that_stays_away_after_its_stop_costs_no_job(durability):
    shard = Shard(durability)
    reader, replies = Caller(shard), busy_queue(shard)

    def errors():
        return [each.split()[0] for each in replies() if each.startswith(b"-")]

    began_ms = shard.events.now_ms
    shard.stop_replica()
    assert reader.ask("LLEN jobs") == b":%d\r\n" % (200 - len(replies()))

    assert shard.within(TIMEOUT_MS, lambda: len(errors()) == 3)
    assert absent_copy_ms(TIMEOUT_MS) - 100 < shard.events.now_ms - began_ms < TIMEOUT_MS
    assert errors() == [b"-NOREPLICAS"] * 3
    assert reader.ask("LLEN jobs") == b":%d\r\n" % (203 - len(replies()))
    assert reader.ask("LPOP jobs").startswith(b"-NOREPLICAS "), "later writes do not wait"
