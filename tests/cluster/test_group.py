"""A group without cluster mode, with real processes and redis-py: what clients see that know no cluster."""

import json
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from operator import ge

import pytest
import redis
from redis.backoff import NoBackoff
from redis.exceptions import ReadOnlyError, ResponseError
from redis.retry import Retry
from redis.sentinel import MasterNotFoundError, Sentinel

from bench.harness.writer import Writer
from client.ports import free_ports
from deploy.processes import send_signal
from tests.cluster.group import Group, running_group
from tests.cluster.local import bus_key_of, grapevine, process
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

NAME = "mymaster"


@pytest.fixture(scope="module")
def group(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Group]:
    with running_group(tmp_path_factory.mktemp("group")) as running:
        yield running


@contextmanager
def writing(client: redis.Redis, name: str) -> Iterator[Writer]:
    """Writes new keys from before the block until after it. All acknowledged ones must be there then."""

    def more() -> None:
        wanted = writer.count + 50
        wait_until(lambda: writer.count >= wanted, "writes go on", describe=lambda: writer.errors[-3:])

    with Writer(
        lambda number: client.set(f"{name}:{number}", number), survives=(redis.RedisError,)
    ) as writer:
        more()
        yield writer
        more()
    assert all(client.get(f"{name}:{number + 1}") is not None for number in range(writer.count))


def test_replicas_redirect_capable_clients_to_the_primary(group: Group) -> None:
    (primary,) = (port for port in group.nodes if group.info(port)["role"] == "master")
    wait_until(lambda: group.info(group.reader)["role"] == "slave", "the router knows a replica in sync")
    with group.client(group.reader, single_connection_client=True) as client:
        client.execute_command("CLIENT", "CAPA", "redirect")
        with pytest.raises(redis.ResponseError, match=f"REDIRECT 127.0.0.1:{primary}$"):
            client.set("k", "v")


def test_clients_see_a_plain_redis(group: Group) -> None:
    with group.client(group.primary, db=7) as client:
        client.mset({"a": 1, "b": 2})
        assert client.mget("a", "b") == [b"1", b"2"]
        assert client.info("cluster")["cluster_enabled"] == 0
        assert client.info("server")["redis_mode"] == "standalone"
        for words in (("CLUSTER", "SLOTS"), ("CLUSTER", "INFO"), ("CLUSTER", "KEYSLOT", "a"), ("READONLY",)):
            with pytest.raises(ResponseError, match="This instance has cluster support disabled"):
                client.execute_command(*words)
        with pytest.raises(ResponseError, match="not allowed in a replication group"):
            client.execute_command("REPLICAOF", "NO", "ONE")
        assert client.wait(2, 5_000) == 2
        # The router hears a moment later who is in sync; until then the primary answers those who read.
        wait_until(lambda: group.info(group.reader)["role"] == "slave", "a replica for those who read")
        with group.client(group.reader, db=7) as reader:
            assert reader.mget("a", "b") == [b"1", b"2"]
            assert reader.info("replication")["role"] == "slave"
            with pytest.raises(ReadOnlyError):
                reader.set("a", 3)


def test_tools_find_the_group_behind_its_ports(group: Group) -> None:
    group.whole()
    for port in (group.nodes[1], group.router, group.primary, group.reader):
        output = json.loads(grapevine("status", "--port", str(port), "--json").stdout)
        assert sorted(int(each["address"].partition(":")[2]) for each in output["members"]) == sorted(
            [*group.nodes, group.router]
        )
        assert output["cluster_mode"] == "disabled"
        (endpoints,) = output["endpoints"]
        assert endpoints == {
            "host": "127.0.0.1", "primary": group.primary, "reader": group.reader, "sentinel": group.sentinel
        }  # fmt: skip
    refused = grapevine("status", "--port", str(group.sentinel))
    assert refused.returncode == 1
    assert "is a Sentinel port" in refused.stderr

    described = grapevine("chaos", "kill-primary", "--dir", str(group.directory), "--dry-run", "--json")
    assert described.returncode == 0, described.stderr
    assert json.loads(described.stdout)["nodes"] == [f"127.0.0.1:{port}" for port in sorted(group.nodes)]

    hurt = grapevine("chaos", "hand-over", "--port", str(group.primary), "--rounds", "1", "--json")
    assert hurt.returncode == 0, hurt.stdout + hurt.stderr
    assert f"writes go through 127.0.0.1:{group.primary}" in hurt.stderr
    assert json.loads(hurt.stdout)["rounds"][0]["promoted"] != json.loads(hurt.stdout)["rounds"][0]["victim"]


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
def test_the_primary_port_leads_to_the_next_primary(group: Group, number: signal.Signals) -> None:
    group.whole()
    with group.client(group.primary) as client:
        with writing(client, f"endpoint:{number}") as writer:
            before, _ = group.hurt_primary(number)
            wait_until(lambda: group.info(group.primary)["tcp_port"] != before, "another primary serves")
        assert writer.errors == []  # redis-py connects anew and tries again


@pytest.mark.parametrize("hurt", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_failover_under_load_loses_and_repeats_no_write(group: Group, hurt: signal.Signals) -> None:
    def push(client: redis.Redis, name: int, _number: int) -> None:
        number = next(attempts[name])
        client.rpush(f"pushed:{hurt}:{name}", number)
        acknowledged[name].append(number)

    def more() -> None:
        wanted = [len(each) + 50 for each in acknowledged]
        wait_until(lambda: all(map(ge, map(len, acknowledged), wanted, strict=False)), "every client writes")

    group.whole()
    attempts, acknowledged = [count() for _ in range(8)], [[] for _ in range(8)]
    with ExitStack() as stack:
        for name in range(8):
            client = stack.enter_context(group.client(group.primary, retry=Retry(NoBackoff(), 0)))
            stack.enter_context(Writer(partial(push, client, name), survives=(redis.RedisError,)))
        more()
        before, key = group.hurt_primary(hurt)
        try:
            more()
            wait_until(lambda: group.info(group.primary)["tcp_port"] != before, "another primary serves")
        finally:
            send_signal(key, signal.SIGCONT)  # it finds old writes in its tunnel
        more()
    with group.client(group.primary) as client:
        for name, numbers in enumerate(acknowledged):
            stored = [int(each) for each in client.lrange(f"pushed:{hurt}:{name}", 0, -1)]
            assert (stored, set(numbers) - set(stored)) == (sorted(set(stored)), set())


def test_every_database_outlives_the_primary(group: Group) -> None:
    group.whole()
    numbers = range(16)
    for number in numbers:
        with group.client(group.primary, db=number) as client:
            client.mset({f"key:{each}": number for each in range(100)})
            assert client.wait(2, 5_000) == 2
    before, _ = group.hurt_primary(signal.SIGKILL)
    wait_until(lambda: group.info(group.primary)["tcp_port"] != before, "another primary serves")
    for number in numbers:
        with group.client(group.primary, db=number) as client:
            assert set(client.mget([f"key:{each}" for each in range(100)])) == {b"%d" % number}
            client.flushdb()
    group.whole()


def test_clients_of_sentinel_follow_a_failover(group: Group) -> None:
    group.whole()
    # The router offers readers, and a failover, only replicas that the voters have recorded as in sync.
    wait_until(lambda: group.info(group.reader)["role"] == "slave", "the router knows a replica in sync")
    sentinel = Sentinel([("127.0.0.1", group.sentinel)], socket_timeout=30)
    before = sentinel.discover_master(NAME)
    assert before == ("127.0.0.1", group.info(group.primary)["tcp_port"])
    assert {port for _, port in sentinel.discover_slaves(NAME)} == {*group.nodes} - {before[1]}
    with pytest.raises(MasterNotFoundError):
        sentinel.discover_master("nobody")
    asked = sentinel.sentinels[0]
    with asked.pubsub(ignore_subscribe_messages=True) as news, sentinel.master_for(NAME) as client:
        news.subscribe("+switch-master")
        news.get_message(timeout=1)
        with writing(client, "sentinel"):
            assert asked.execute_command("SENTINEL", "FAILOVER", NAME)
            message = wait_until(lambda: news.get_message(timeout=1), "the message arrives")
        after = sentinel.discover_master(NAME)
        assert message["data"].decode() == f"{NAME} {before[0]} {before[1]} {after[0]} {after[1]}"
        assert after != before
    asked.close()


def test_scripts_and_messages_reach_replicas(group: Group) -> None:
    group.whole()
    with group.client(group.primary, db=5) as client, group.client(group.reader, db=5) as reader:
        copy = "redis.call('SET', KEYS[2], redis.call('GET', KEYS[1])); return redis.call('GET', KEYS[2])"
        client.set("a", "1")
        assert client.eval(copy, 2, "a", "b") == b"1"  # keys of two slots
        client.function_load(
            "#!lua name=here\nredis.register_function{function_name='here', flags={'no-writes'},"
            " callback=function() return 'yes' end}"
        )
        with reader.pubsub(ignore_subscribe_messages=True) as news:
            news.subscribe("shop")
            news.get_message(timeout=30)
            client.publish("shop", "open")
            assert wait_until(lambda: news.get_message(timeout=1), "the message arrives")["data"] == b"open"
        assert client.wait(2, 5_000) == 2
        assert reader.get("b") == b"1"
        assert reader.execute_command("FCALL_RO", "here", 0) == b"yes"
        client.flushdb()


def test_data_outlives_all_processes(group: Group) -> None:
    group.whole()
    with group.client(group.primary, db=9) as client:
        client.set("kept", "yes")
        client.save()
    words = ("--dir", str(group.directory))
    assert grapevine("down", *words).returncode == 0
    started = grapevine("up", "--detach", "--fork", *words)
    assert started.returncode == 0, started.stdout + started.stderr
    with group.client(group.primary, db=9) as client:
        assert client.get("kept") == b"yes"
        assert client.delete("kept") == 1


@pytest.mark.long
def test_it_becomes_a_cluster_while_it_serves(group: Group) -> None:
    group.whole()
    words = ("enable-cluster", "--dir", str(group.directory), "--yes")
    with group.client(group.primary, db=3) as other:
        other.set("stray", 1)
        refused = grapevine(*words)
        assert refused.returncode == 1
        assert "keys in db3 (keys=1)" in refused.stderr
        other.flushdb()
    with group.client(group.primary, db=7) as other:
        other.flushdb()
    with group.client(group.primary) as client:
        with writing(client, "change") as writer:
            changed = grapevine(*words)
            assert changed.returncode == 0, changed.stdout + changed.stderr
        assert writer.errors == []
        assert client.info("cluster")["cluster_enabled"] == 1
        with pytest.raises(ResponseError, match="hash to the same slot"):
            client.mget("a", "b")
    with redis.RedisCluster("127.0.0.1", group.nodes[0]) as cluster:
        assert cluster.get("change:1") == b"1"

    grow(group)
    with (
        group.client(group.primary, retry=None) as client,
        pytest.raises(ResponseError, match="and this one has 2"),
    ):
        client.ping()


def answers(client: redis.Redis) -> bool:
    try:
        return client.ping()
    except redis.ConnectionError:
        return False


def grow(group: Group) -> None:
    """Another node becomes the second shard, with an empty slot of the first."""
    port = free_ports(1).start
    words = ("node", "--cluster", "--port", str(port), "--join", f"127.0.0.1:{group.nodes[0]}")
    words += (bus_key_of(group.directory),)
    more = process(*words, "--dir", str(group.directory / "more"), log=group.directory / "more.log")
    with more, group.client(port) as client, group.client(group.router) as router:
        wait_until(lambda: answers(client), "the new node answers")
        member = client.execute_command("CLUSTER", "MYID").decode()
        wait_until(lambda: member.encode() in router.execute_command("CLUSTER", "NODES"), "all know it")
        client.execute_command("CLUSTER", "SETSLOT", 77, "NODE", member)
        wait_until(
            lambda: len(router.execute_command("CLUSTER", "SLOTS")) > 1,
            "the router knows of the move",
        )
