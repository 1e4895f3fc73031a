"""`grapevine follow` between real clusters and real peers."""

import json
import uuid
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
import redis
import trio

from bench.harness.writer import trio_writer
from chaos.checkers.losses import missing_writes
from chaos.workloads.writer_core import WriterCore
from client.connection import ClusterClient, EndpointClient, WriteOutcome
from client.ports import free_port
from deploy.following.sample import READS, choose, differences
from deploy.following.side import Side, survey
from tests.cluster.group import running_group
from tests.cluster.local import grapevine, kill_leftovers, running_cluster, up
from tests.deploy.following.sides import Peer, ask, at, url
from tests.support.foreign_module import foreign_module
from tests.support.module_values import SAMPLES
from tests.support.oracle import NodeServer
from tests.support.peers import SYSTEM, needs, peers
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, needs(SYSTEM), pytest.mark.extended]

# A value of each type, and a change that keeps its length.
VALUES = {
    b"string": ("SET string a", "SET string b"),
    b"list": ("RPUSH list a b", "LSET list 0 c"),
    b"set": ("SADD set c a b", "SREM set a; SADD set d"),
    b"hash": ("HSET hash b 1 a 2", "HSET hash b 2 a 1"),
    b"zset": ("ZADD zset 0.1 a inf b", "ZADD zset 0.2 a"),
    b"stream": ("XADD stream 1-1 a b", "XADD stream MAXLEN 1 1-2 a b"),
}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("new"), shards=2, replicas=1, secured=False) as cluster:
        yield cluster


@pytest.fixture
def new(shared, follow):
    """The router of an empty cluster that takes writes."""
    follow(shared.router_port, "--promote", "--force")
    with shared.client() as client:
        client.flushall()
    return shared.router_port


@contextmanager
def losing_nothing(old, new):
    """Writes to `old` until it refuses. Every acknowledged write must then be in `new`."""
    old.op_timeout_ms = new.op_timeout_ms = 20_000
    run = uuid.uuid4().hex.encode()
    core = WriterCore(every_ms=1, entry=lambda number: (b"%b:%d" % (run, number), b"1"))

    async def write(client, number):
        key, value = core.entry(number)
        return await client.write("SET", key, value, key=key)

    async def check():
        async with old, new:
            result = await write(old, core.number)
            assert result.detail.split()[1] in ("READONLY", "NOREPLICAS"), result
            written = list(core.history.acknowledged())
            assert missing_writes(written, await new.read_all([each.key for each in written])) == []
            assert (await write(new, core.number)).outcome is WriteOutcome.ACKNOWLEDGED

    with trio_writer(core, partial(write, old), [old]) as writing:
        wait_until(lambda: core.history.outcomes.acknowledged > 20 or writing.done())
        yield
    trio.run(check)


@pytest.mark.parametrize("name", peers())
def test_moving_in_from_a_server_loses_no_acknowledged_write(name, new, follow):
    with Peer(name=name) as old, Peer("--replicaof", "127.0.0.1", str(old.port), name=name) as replica:
        ask(old.port, ";".join(made for made, _ in VALUES.values()))
        wait_until(lambda: ask(replica.port, "INFO replication")["master_link_status"] == "up")
        with losing_nothing(EndpointClient(at(old.port)), ClusterClient([at(new)])):
            assert "in sync" in follow(new, url(old.port))
            assert "A rollback needs" in follow(new, "--finish")
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):  # as after a failover by Sentinel
            ask(replica.port, "REPLICAOF NO ONE; SET late 1")


def test_moving_in_from_redis_cluster_loses_no_acknowledged_write(new, follow):
    with ExitStack() as stack:
        ports = [stack.enter_context(Peer("--cluster-enabled", "yes")).port for _ in range(3)]
        for port, slots in zip(ports, ("0 4999", "5000 9999", "10000 16383"), strict=True):
            ask(port, f"CLUSTER ADDSLOTSRANGE {slots}; CLUSTER MEET 127.0.0.1 {ports[0]}")
        wait_until(lambda: all("state:ok" in str(ask(port, "CLUSTER INFO")) for port in ports))
        with losing_nothing(ClusterClient([at(ports[0])]), ClusterClient([at(new)])):
            follow(new, url(ports[0]))
            follow(new, "--finish")


def test_a_server_takes_the_writes_back_until_it_is_released(tmp_path, follow):
    with Peer() as old, running_group(tmp_path, replicas=1) as group:
        ask(old.port, "SET other 1; ACL SETUSER app on >secret", db=3)
        follow(group.primary, url(old.port))
        wait_until(lambda: b"app" in ask(group.primary, "ACL USERS"))
        assert "a rollback is possible" in follow(group.primary, "--finish")
        wait_until(lambda: ask(old.port, "INFO replication")["master_link_status"] == "up")
        with losing_nothing(EndpointClient(at(group.primary)), EndpointClient(at(old.port))):
            follow(group.primary, url(old.port), "--back")
        follow(group.primary, url(old.port))
        follow(group.primary, "--finish")
        wait_until(lambda: ask(old.port, "INFO replication")["master_link_status"] == "up")
        follow(group.primary, url(old.port), "--release")
        assert ask(old.port, "GET other", db=3) == b"1"
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            ask(old.port, "SET late 1")


def test_a_second_region_takes_over_and_the_first_returns_as_follower(tmp_path, new, follow):
    with running_cluster(tmp_path, shards=1, replicas=0, secured=False) as first:
        old = first.router_port
        ask(first.port, "SET early 1")
        follow(new, url(old))
        shards = json.loads(grapevine("status", "--port", str(new), "--json").stdout)["follow"]
        assert [each["mode"] for each in shards] == ["following"] * 2
        assert "each other" in follow(old, url(new), "--replace", status=1)
        assert "still answers" in follow(new, "--promote", status=1)
        kill_leftovers(first.directory)
        wait_until(lambda: not kill_leftovers(first.directory))
        assert "UTC may be missing" in follow(new, "--promote")
        assert up(first).returncode == 0
        with losing_nothing(ClusterClient([at(new)]), ClusterClient([at(old)])):
            follow(old, url(new), "--replace")
            assert "a rollback is possible" in follow(old, "--finish")
        assert ask(first.port, "GET early") == b"1"
        follow(old, url(new), "--release")
        assert f"sends writers to {at(old)}" in follow(new)


def test_a_switch_that_is_called_off_leaves_the_source_writable(new, follow):
    with Peer() as old, Peer() as stranger:
        follow(new, url(old.port))
        assert "does not follow" in follow(new, url(stranger.port), "--finish", status=1)
        assert "does not follow" in follow(new, url(stranger.port), "--release", status=1)
        assert "called off" in follow(new, "--finish", "--timeout", "0", status=1)
        ask(old.port, "DEBUG POPULATE 3")  # which is not replicated
        assert "'key:0' differs" in follow(new, "--finish", status=1)
        assert ask(old.port, "SET still 1")
        assert ask(stranger.port, "SET still 1")
        assert "following" in follow(new)


def test_a_source_without_config_needs_its_writers_stopped(new, follow):
    with Peer("--rename-command", "CONFIG", "") as old:
        ask(old.port, "ACL SETUSER mover on >secret ~* +@all; ACL SETUSER default off")
        source = f"redis://mover:secret@{at(old.port)}"
        assert "password" in follow(new, url(old.port), status=1)
        assert "secret" not in follow(new, source, "--no-users")
        assert "stop its writers" in follow(new, source, "--finish", status=1)
        assert "still accepts writes" in follow(new, source, "--finish", "--writers-stopped")


@needs("redis-8")
def test_the_check_names_what_would_not_work(new, shared, follow, tmp_path):
    assert "itself" in follow(new, url(shared.port), "--check", status=1)
    assert "--replace" not in follow(new, url(shared.port), "--replace", status=1)
    assert "cannot use" in follow(new, url(free_port()), "--check", status=1)
    with (
        Peer(*foreign_module(tmp_path), "--databases", "30", name="redis-8") as old,
        shared.client() as client,
    ):
        ask(old.port, "VADD v VALUES 1 1 a; FOREIGN.SET f; RENAME v w; DEBUG POPULATE 30 k 1000000", db=20)
        ask(old.port, "ACL SETUSER default -psync")
        client.set("own", 1)
        client.config_set("maxmemory", "10mb", target_nodes="all")
        said = follow(new, url(old.port), status=1)
        client.config_set("maxmemory", "1gb", target_nodes="all")
        expected = ["lacks: FOREIGN.SET", "module foreign", "RENAME", "database 20", "PSYNC"]
        assert "--replace discards" in said
        expected += ["has 1 keys", "is 10.0 MB"]
        assert "VADD" not in said
        assert "vectorset" not in said
        assert [each for each in expected if each not in said] == []
        assert client.set("own", 2)


@pytest.mark.parametrize("words", ["--check", "--back", "--replace", "--promote --sample 0"])
def test_an_option_that_would_be_ignored_is_refused(words, follow):
    assert "--" in follow(free_port(), *words.split(), status=2)


def test_the_sample_finds_a_difference_in_every_type():
    assert VALUES.keys() | {name.encode() for name in SAMPLES} == READS.keys()
    with Peer() as one, NodeServer() as other:

        async def compare():
            old, new = [await survey(Side((at(each.port),))) for each in (one, other)]
            return await differences(old, new, await choose(old, 50))

        for made, change in [*VALUES.values(), ("SET k v EX 900", "EXPIRE k 100")]:
            for each in (one, other):
                ask(each.port, f"FLUSHALL; {made}")
            assert trio.run(compare) == []
            ask(other.port, change)
            assert len(trio.run(compare)) == 1, change
