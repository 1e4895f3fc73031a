"""Clients that know no cluster, through a router that carries: three shards look like one server."""

from __future__ import annotations

import re
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from itertools import groupby

import pytest
import redis
from redis.cache import CacheConfig

from node.commands import all_commands
from tests.cluster.access import PASSWORD, cli_options, open_socket
from tests.cluster.local import LocalCluster, running_cluster
from tests.support.collections_oracle import Rolled, families
from tests.support.oracle import RedisServer, Wire, compare, decoded, same
from tests.support.protocol import parse_reply
from tests.support.seeds import seeds
from tests.support.strategies import Command
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

CARRIES = ("router-mode=proxy", "router-timeout-ms=8000", "hot-key-replica-ms=200")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster"), settings=CARRIES) as running:
        yield running


@pytest.fixture
def client(cluster: LocalCluster) -> redis.Redis:
    found = cluster.node(cluster.router_port, decode_responses=True)
    found.flushall()
    return found


@contextmanager
def wire(port: int) -> Iterator[Wire]:
    with open_socket(port, 30) as link, closing(Wire(link)) as made:
        yield made


def test_keys_of_all_slots(client: redis.Redis) -> None:
    values = {f"key:{number}": str(number) for number in range(1_000)}
    assert client.mset(values)
    assert client.mget(list(values)) == list(values.values())
    assert client.dbsize() == len(values)
    assert sorted(client.keys("*")) == sorted(values)
    assert sorted(client.scan_iter(count=7)) == sorted(values)
    assert client.randomkey() in values
    with client.pipeline(transaction=False) as pipeline:
        for name in values:
            pipeline.get(name)
        assert pipeline.execute() == list(values.values())
    assert client.delete(*values) == len(values)


def test_the_router_frees_a_very_large_argument(client: redis.Redis) -> None:
    def resident_bytes() -> int:
        return int(client.info("memory", "local")["used_memory_rss"])

    before_bytes, value = resident_bytes(), "x" * (20 << 20)
    for _ in range(3):
        assert client.set("large", value)
    assert client.strlen("large") == len(value)
    wait_until(lambda: resident_bytes() < before_bytes + len(value))


def test_conditional_writes_and_script_show(client: redis.Redis) -> None:
    run = client.execute_command
    for key in "abc":  # one on each shard
        assert run("SET", key, "mine", "IFNE", "x")
        assert not run("SET", key, "yours", "IFEQ", "x")
        assert run("DELIFEQ", key, "x") == 0
        assert run("DELEX", key, "IFDEQ", run("DIGEST", key)) == 1
    assert run("SCRIPT", "SHOW", client.script_load("return 7")) == "return 7"


def test_the_commands_and_field_events_of_redis_8_8(client: redis.Redis) -> None:
    run = client.execute_command
    client.config_set("notify-keyspace-events", "hT")
    with client.pubsub(ignore_subscribe_messages=True) as listener:
        listener.subscribe("__subkeyevent@0__:hset")
        listener.get_message(timeout=30)
        for key in "abc":  # one on each shard
            assert run("INCREX", key, "BYINT", 9, "UBOUND", 5, "SATURATE", "EX", 900) == [5, 5]
            client.xadd(f"{{{key}}}s", {"f": "v"}, id="1-1")
            client.xgroup_create(f"{{{key}}}s", "g")
            assert run("XNACK", f"{{{key}}}s", "g", "FAIL", "IDS", 1, "1-1", "FORCE") == 1
            client.zadd(f"{{{key}}}z", {"m": 7})
            assert client.zunionstore(f"{{{key}}}z", [f"{{{key}}}z"] * 2, aggregate="COUNT") == 1
            assert client.zscore(f"{{{key}}}z", "m") == 2
            client.hset(f"{{{key}}}h", "f", "v")
            assert listener.get_message(timeout=30)["data"] == f"4:{{{key}}}h|1:f"
    client.config_set("notify-keyspace-events", "")


def test_a_subscriber_of_key_events_gets_the_refusal_of_a_node(cluster: LocalCluster) -> None:
    node = cluster.node(cluster.primaries()[0][1])
    node.config_set("rename-commands", "SUBSCRIBE LISTEN")
    try:
        with pytest.raises(redis.ResponseError, match="disabled"):
            cluster.node(cluster.router_port).execute_command("SUBSCRIBE", "__keyevent@0__:expired")
    finally:
        node.config_set("rename-commands", "")


@pytest.mark.parametrize(
    "name", [b"client-allow", b"http-allow", b"cluster-allow", b"Protected-Mode", b"tls-auth-clients"]
)
def test_a_guard_cannot_be_set_in_a_transaction(cluster: LocalCluster, name: bytes) -> None:
    with wire(cluster.router_port) as link:
        assert link.call(b"MULTI") == b"+OK\r\n"
        assert link.call(b"CONFIG", b"SET", b"timeout", name) == b"+QUEUED\r\n"
        assert b"inside MULTI does not work" in link.call(b"CONFIG", b"SET", b"timeout", b"0", name, b"")
        assert link.call(b"EXEC").startswith(b"-EXECABORT")


def test_hotkeys_and_the_command_log_cover_all_primaries(client: redis.Redis) -> None:
    run = client.execute_command
    assert run("HOTKEYS", "GET") is None
    run("COMMANDLOG", "RESET", "large-request")
    for slots, keys in (((), "abc"), (("SLOTS", 1, 3300), "b")):
        run("HOTKEYS", "START", "METRICS", 1, "NET", *slots)
        client.mset(dict.fromkeys("abc", "x" * (1 << 20)))
        assert run("HOTKEYS", "STOP") == "OK"
        assert sorted(re.findall(r"'([abc])'", repr(run("HOTKEYS", "GET")))) == list(keys)
        run("HOTKEYS", "RESET")
    assert run("COMMANDLOG", "LEN", "large-request") == 6
    assert sorted(entry[3][1] for entry in run("COMMANDLOG", "GET", 6, "large-request")) == list("aabbcc")


def test_only_an_import_source_sees_expired_keys(cluster: LocalCluster, client: redis.Redis) -> None:
    with wire(cluster.router_port) as source:
        assert source.call(b"CLIENT", b"IMPORT-SOURCE", b"ON") == b"-ERR Server is not in import mode\r\n"
        client.config_set("import-mode", "yes")
        try:
            source.pipeline([[b"CLIENT", b"IMPORT-SOURCE", b"ON"], [b"SET", b"k", b"1", b"PXAT", b"1"]])
            assert client.get("k") is None
            assert source.call(b"INCR", b"k") == b":2\r\n"
        finally:
            client.config_set("import-mode", "no")


def test_transactions(client: redis.Redis) -> None:
    with client.pipeline() as pipeline:
        pipeline.set("{t}a", 1).incr("{t}a").get("{t}a")
        assert pipeline.execute() == [True, 2, "2"]
        pipeline.set("a", 1).incr("b")
        with pytest.raises(redis.ResponseError, match="same slot"):
            pipeline.execute()
    with client.pipeline() as pipeline:
        pipeline.watch("{t}a")
        client.set("{t}a", "changed")
        pipeline.multi()
        pipeline.set("{t}a", "mine")
        with pytest.raises(redis.WatchError):
            pipeline.execute()
        pipeline.watch("{t}a")
        pipeline.multi()
        pipeline.set("{t}a", "mine")
        assert pipeline.execute() == [True]


def test_scripts(client: redis.Redis) -> None:
    double = client.register_script("return redis.call('GET', KEYS[1]) * 2")
    for number in range(10):
        client.set(f"n{number}", number)
        assert double(keys=[f"n{number}"]) == 2 * number
    assert client.script_exists(double.sha) == [True]


def test_who_waits_holds_up_nobody(cluster: LocalCluster, client: redis.Redis) -> None:
    answers: list[object] = []
    waiting = threading.Thread(target=lambda: answers.append(client.blpop(["queue"], 20)))
    waiting.start()
    other = cluster.node(cluster.router_port)
    for number in range(100):
        assert other.set(f"k{number}", number)
    other.rpush("queue", "x")
    waiting.join(30)
    assert answers == [("queue", "x")]
    assert client.blpop(["queue"], 0.01) is None


@pytest.mark.parametrize("protocol", [2, 3])
def test_channels(cluster: LocalCluster, protocol: int) -> None:
    client = cluster.node(cluster.router_port, decode_responses=True, protocol=protocol)
    with client.pubsub() as heard:
        heard.subscribe("news", "other")
        heard.psubscribe("n*")
        assert [heard.get_message(timeout=30)["data"] for _ in range(3)] == [1, 2, 3]
        client.publish("news", "hello")
        kinds = {heard.get_message(timeout=30)["type"] for _ in range(2)}
        assert kinds == {"message", "pmessage"}
        heard.unsubscribe()
        assert [heard.get_message(timeout=30)["data"] for _ in range(2)] == [2, 1]


@pytest.mark.parametrize("protocol", [2, 3])
def test_what_happens_to_keys_of_all_shards(cluster: LocalCluster, protocol: int) -> None:
    client = cluster.node(cluster.router_port, decode_responses=True, protocol=protocol, db=protocol)
    client.config_set("notify-keyspace-events", "KEA")
    names = ["a", "b", "c", "d", "e"]
    other = cluster.node(cluster.router_port, db=0)
    try:
        with client.pubsub() as heard:
            heard.subscribe("news", "__keyevent@0__:set")
            heard.psubscribe(f"__keyspace@{protocol}__:*")
            assert [heard.get_message(timeout=30)["data"] for _ in range(3)] == [1, 2, 3]
            for name in names:
                other.set(name, 1)
            assert sorted(heard.get_message(timeout=30)["data"] for _ in names) == names
            client.incr("mine")
            assert heard.get_message(timeout=30)["channel"] == f"__keyspace@{protocol}__:mine"
            client.publish("news", "hello")
            assert heard.get_message(timeout=30)["data"] == "hello"
            heard.unsubscribe()
            assert [heard.get_message(timeout=30)["data"] for _ in range(2)] == [2, 1]
            other.set("a", 1)
            assert heard.get_message(timeout=0.2) is None
    finally:
        client.config_set("notify-keyspace-events", "")


def test_each_user_has_the_rights_that_the_nodes_give(cluster: LocalCluster, client: redis.Redis) -> None:
    client.acl_setuser(
        "bob", enabled=True, passwords=["+secret"], keys=["b*"], commands=["+get", "+set", "+mget"]
    )
    bob = cluster.node(cluster.router_port, username="bob", password="secret", decode_responses=True)
    try:
        wait_until(lambda: said(bob.set, "b", 1) is True, "all nodes know him")
        assert bob.get("b") == "1"
        for forbidden in (partial(bob.get, "a"), partial(bob.mget, "b", "a"), bob.dbsize):
            assert isinstance(said(forbidden), redis.exceptions.NoPermissionError)
        client.acl_setuser("bob", enabled=True, keys=["{db1}:c*"], commands=["+select", "+multi", "+exec"])
        first = cluster.node(cluster.router_port, username="bob", password="secret", db=1)
        wait_until(lambda: said(first.set, "c", 1) is True, "all nodes know his new rights")
        with first.pipeline() as pipeline:
            assert pipeline.set("c", 2).get("c").execute() == [True, b"2"]
            assert isinstance(said(pipeline.set("b", 1).execute), redis.exceptions.NoPermissionError)
    finally:
        client.acl_deluser("bob")


def said(ask: Callable[..., object], *words: object) -> object:
    """The answer, or the error."""
    try:
        return ask(*words)
    except redis.RedisError as error:
        return error


def test_copies_that_clients_keep_are_renewed(cluster: LocalCluster, client: redis.Redis) -> None:
    keeper = cluster.node(cluster.router_port, protocol=3, cache_config=CacheConfig(), decode_responses=True)
    for key in "abcdef":
        client.set(key, "old")
        assert keeper.get(key) == "old"
    assert keeper.get_cache().size == 6
    for key in "abcdef":
        client.set(key, "new")
    for key in "abcdef":
        wait_until(lambda key=key: keeper.get(key) == "new", "it hears of the change")


def test_distinct_items_of_several_nodes(client: redis.Redis) -> None:
    client.pfadd("a", *range(10))
    client.pfadd("b", *range(5, 15))
    assert client.pfcount("a", "b", "none") == 15

    client.setrange("a", 8, bytes(8))  # a cached count of 0, which only PFCOUNT of one key believes
    assert (client.pfcount("a"), client.pfcount("a", "none")) == (0, 10)


def test_msetex_reaches_all_shards_unless_it_is_conditional(client: redis.Redis) -> None:
    keys = [f"key{number}" for number in range(200)]
    assert client.execute_command("MSETEX", 200, *(word for key in keys for word in (key, key)), "EX", 900)
    assert client.mget(keys) == keys
    assert all(0 < client.ttl(key) <= 900 for key in keys[:10])
    with pytest.raises(redis.ResponseError, match="same slot"):
        client.execute_command("MSETEX", 2, "a", 1, "b", 2, "NX")
    with pytest.raises(redis.ResponseError, match="invalid expire time"):
        client.execute_command("MSETEX", 2, "a", 1, "b", 2, "EX", 0)
    assert client.exists("a", "b") == 0
    assert client.execute_command("MSETEX", 2, keys[0], "nx", keys[1], "xx", "KEEPTTL") == 1
    assert (client.mget(keys[:2]), client.ttl(keys[1]) > 0) == (["nx", "xx"], True)
    assert [client.execute_command("MSETEX", 2, "{a}1", 1, "{a}2", 2, "NX") for _ in range(2)] == [1, 0]


def test_json_mset_and_mget_reach_all_shards(client: redis.Redis) -> None:
    keys = [f"doc{number}" for number in range(200)]
    assert client.json().mset([(key, "$", {"name": key}) for key in keys])
    assert client.json().mget([*keys, "none"], ".name") == [*keys, None]
    with pytest.raises(redis.ResponseError, match="Error occurred at position"):
        client.json().mget(keys, "$[")
    with pytest.raises(redis.ResponseError, match="wrong number of arguments"):
        client.execute_command("JSON.MSET", "a", "$", 1, "b", "$")


def test_what_all_nodes_execute(client: redis.Redis) -> None:
    with client.monitor() as heard:
        for key in "abc":
            client.set(key, 1)
        missing = {"SET a 1", "SET b 1", "SET c 1"}
        while missing:  # in between it hears how the router comes in
            missing.discard(heard.next_command()["command"])


# --- databases beyond 0: any keys go together --------------------------------------------------------------

# As task queues empty theirs: the names of other keys come from values.
EMPTY = """
local count = 0
while true do
    local job = redis.call("lpop", KEYS[1])
    if not job then return count end
    count = count + redis.call("del", "job:" .. job)
end
"""


def test_a_database_of_its_own_is_like_one_server(cluster: LocalCluster, client: redis.Redis) -> None:
    queues = cluster.node(cluster.router_port, db=1, decode_responses=True)
    with queues.pipeline() as pipeline:
        pipeline.sadd("queues", "mail").hset("job:7", "state", "new").rpush("queue:mail", "7", "8")
        assert pipeline.execute() == [1, 1, 2]
        pipeline.watch("queues", "job:7")
        pipeline.multi()
        pipeline.mget("a", "b")
        assert pipeline.execute() == [[None, None]]
    assert queues.brpop(["queue:other", "queue:mail"], 5) == ("queue:mail", "8")
    assert queues.eval(EMPTY, 1, "queue:mail") == 1
    assert queues.keys() == ["queues"]
    assert (client.keys(), client.keys("{db1}*")) == ([], [])


def test_each_database_is_emptied_for_itself(cluster: LocalCluster, client: redis.Redis) -> None:
    others = [cluster.node(cluster.router_port, db=number, decode_responses=True) for number in (1, 2)]
    names = {f"key:{number}": 1 for number in range(100)}
    for each in (client, *others):
        each.mset(names)
    assert [each.dbsize() for each in others] == [100, 100]
    assert others[0].flushdb()
    assert sorted(others[1].scan_iter()) == sorted(names)
    assert client.flushdb()
    assert [each.dbsize() for each in (client, *others)] == [0, 0, 100]
    others[1].mset({f"more:{number}": 1 for number in range(25_000)})
    assert others[1].flushdb()
    assert others[1].dbsize() == 0
    others[1].set("a", 1)
    assert others[0].flushall()
    assert others[1].dbsize() == 0
    with pytest.raises(redis.ResponseError, match="DB index is out of range"):
        cluster.node(cluster.router_port, db=16).get("a")


# --- what was read, and who has what was written -----------------------------------------------------------


def test_copies_of_writes_are_counted(client: redis.Redis) -> None:
    for key in "abc":
        client.set(key, 1)
    assert client.wait(1, 5_000) == 1
    assert client.wait(2, 50) == 1
    assert client.waitaof(1, 1, 4_500) == [1, 1]


INVALIDATE = b"__redis__:invalidate"
TRACKED: tuple[tuple[list[bytes], list[bytes]], ...] = (
    ([], []),
    ([b"OPTIN"], []),
    ([b"OPTIN"], [b"YES"]),
    ([b"OPTOUT"], []),
    ([b"OPTOUT"], [b"NO"]),
    ([b"NOLOOP"], []),
    ([b"BCAST", b"PREFIX", b"b", b"PREFIX", b"c"], []),
    ([b"BCAST", b"NOLOOP"], []),
)


def keys_called_old(port: int, options: list[bytes], caching: list[bytes], owed: int = 0) -> list[bytes]:
    """Of which keys a client that speaks RESP2 hears, on its other connection. It awaits `owed` of them."""
    heard: list[bytes] = []
    with wire(port) as receiver, wire(port) as reads, wire(port) as writes:
        number = receiver.call(b"CLIENT", b"ID")[1:-2]
        receiver.call(b"SUBSCRIBE", INVALIDATE)
        tracking = [b"CLIENT", b"TRACKING", b"ON", b"REDIRECT", number, *options]
        assert reads.call(*tracking) == b"+OK\r\n"
        assert b":" + number in reads.call(b"CLIENT", b"TRACKINGINFO")
        for word in caching:
            assert reads.call(b"CLIENT", b"CACHING", word) == b"+OK\r\n"
        reads.pipeline([[b"MGET", b"a", b"b"], [b"GET", b"c"]])
        for key in (b"a", b"b", b"c", b"d"):
            (reads if key == b"c" else writes).call(b"SET", key, b"1")
        while len(heard) < owed or not receiver.quiet():
            heard += parse_reply(receiver.receive())[0][2]  # type: ignore[index, operator]
    return sorted(heard)


@pytest.mark.oracle
@pytest.mark.parametrize(("options", "caching"), TRACKED)
def test_whose_copies_are_old(
    cluster: LocalCluster, client: redis.Redis, options: list[bytes], caching: list[bytes]
) -> None:
    with RedisServer() as server:
        expected = keys_called_old(server.port, options, caching)
    assert keys_called_old(cluster.router_port, options, caching, len(expected)) == expected


# What differs by design is left out: lives that end in the middle, other databases, and what needs several
# keys of one node.
FAMILIES = ("strings", "hashes", "lists", "sets", "sorted sets", "bits")
ROWS = {spec.name.encode(): spec for spec in all_commands()}
SPLIT = {b"mget", b"mset", b"del", b"exists", b"unlink", b"touch"}
LEFT_OUT = re.compile(rb"(?i).*(expire|ttl|getex|setex)|move$|copy$|wait|object$|debug$|(ex|px)(at)?$")


def is_comparable(words: object, database: int) -> bool:
    """Whether one server and three shards answer this alike."""
    if not isinstance(words, list) or not words or any(LEFT_OUT.match(word) for word in words):
        return False
    spec = ROWS.get(words[0].lower())
    if database or spec is None or not spec.accepts(len(words)) or words[0].lower() in SPLIT:
        return True
    return len({words[at] for at in spec.key_positions(words) if at < len(words)}) <= 1


def compare_with_our_choices(ours: Wire, theirs: Wire, commands: list[Command]) -> None:
    """Where a server chooses at random, as in SPOP, Redis is told to remove what we have chosen."""
    instead = {name: swap for each in FAMILIES for name, swap in families()[each].instead.items()}
    for swap, stretch in groupby(commands, key=lambda words: instead.get(words[0].lower())):
        if swap is None:
            compare(ours, theirs, list(stretch))
            continue

        for words in stretch:
            own = ours.call(*words)
            if other := swap(words, decoded(own)):
                assert decoded(theirs.call(*other[0])) == other[1], (words, own)
            else:
                assert same(words, own, theirs.call(*words)), (words, own)


@pytest.mark.oracle
@pytest.mark.parametrize("database", [0, 3])
def test_random_sequences_are_answered_as_by_one_server(cluster: LocalCluster, database: int) -> None:
    known = families()
    with RedisServer() as server, server.connect() as theirs, wire(cluster.router_port) as ours:
        for seed in seeds(60):
            chooser = Rolled(seed)
            commands: list[Command] = []
            while len(commands) < 60:
                words = known[chooser.pick(FAMILIES)].command(chooser)
                if is_comparable(words, database):
                    commands.append(words)
            resp = b"%d" % chooser.pick((2, 3))
            ours.pipeline([[b"RESET"], [b"AUTH", PASSWORD.encode()]])
            theirs.call(b"RESET")
            for side in (ours, theirs):
                side.pipeline([[b"FLUSHALL"], [b"HELLO", resp], [b"SELECT", b"%d" % database]])
            compare_with_our_choices(ours, theirs, commands)


def test_a_plain_benchmark_runs(cluster: LocalCluster) -> None:
    done = subprocess.run(
        ["redis-benchmark", "-p", str(cluster.router_port), "-t", "set,get,incr,lpush,mset", "-n", "2000",
         "-P", "8", "-q", *cli_options(cluster.port)],
        capture_output=True, text=True, check=False, timeout=60,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert "rror" not in done.stdout


def test_replicas_help_with_a_hot_key(cluster: LocalCluster, client: redis.Redis) -> None:
    key = "everybody's"
    client.set(key, "first")

    def everybody_asks() -> set[str | None]:
        with client.pipeline(transaction=False) as pipeline:
            for _ in range(500):
                pipeline.get(key)
            return set(pipeline.execute())

    nodes = {port: cluster.node(port) for port in cluster.ports}  # a handshake for each look cools the key

    def answers(port: int) -> int:
        return int(nodes[port].info("cluster")["grapevine_hot_key_answers"])

    def helped() -> bool:
        assert everybody_asks() == {"first"}
        return any(answers(port) > 100 for port in cluster.ports)

    wait_until(helped, "a replica answers, too", within_s=20)
    helper = max(cluster.ports, key=answers)
    assert cluster.node(helper).info("replication")["role"] == "slave"
    assert int(client.info("cluster")["grapevine_hot_key_spread"]) > 100
    for number in range(20):
        client.set(key, number)
        assert everybody_asks() == {str(number)}, "who has written sees it at once"
    plain = cluster.node(helper, decode_responses=True)

    def is_told_there() -> bool:
        everybody_asks()
        return said(plain.get, key) == "19"

    wait_until(is_told_there, "any client may ask it", within_s=20)
    wait_until(lambda: isinstance(said(plain.get, key), redis.exceptions.MovedError), "its time is over")


@pytest.mark.parametrize(
    ("blocks", "adds", "counts"),
    [
        ("BLPOP q 0", "RPUSH q a", "LLEN q"),
        ("BRPOP q 0", "RPUSH q a", "LLEN q"),
        ("BLMOVE q {q}to LEFT LEFT 0", "RPUSH q a", "LLEN q"),
        ("BRPOPLPUSH q {q}to 0", "RPUSH q a", "LLEN q"),
        ("BLMPOP 0 1 q LEFT", "RPUSH q a", "LLEN q"),
        ("BZPOPMIN q 0", "ZADD q 1 a", "ZCARD q"),
        ("BZPOPMAX q 0", "ZADD q 1 a", "ZCARD q"),
        ("BZMPOP 0 1 q MIN", "ZADD q 1 a", "ZCARD q"),
    ],
)
def test_a_client_that_has_gone_takes_no_element(cluster, client, blocks, adds, counts) -> None:
    primaries = [cluster.node(each.port) for each in cluster.primaries()]

    def blocked() -> int:
        return sum(each.info("clients")["blocked_clients"] for each in primaries)

    with open_socket(cluster.router_port) as link:
        link.sendall(f"{blocks}\r\n".encode())
        wait_until(lambda: blocked() == 1, "the command waits at its node")
    wait_until(lambda: blocked() == 0, "the router has ended the wait")
    client.execute_command(*adds.split())
    assert client.execute_command(*counts.split()) == 1
