"""Tracking, keyspace events and channels at the proxy cross databases as they do in Redis.

A story is a list of steps, `CLIENT: COMMAND`. Redis plays it first. At the proxy, each step must then give
the same reply, and the same pushes to each client.
"""

from __future__ import annotations

import shlex
import socket
from contextlib import ExitStack, closing
from itertools import permutations
from types import SimpleNamespace

import pytest

from client.ports import free_port
from client.resp import ReplyParser, encode_command
from foundation.slots import slot_of
from node.engine.structures.whole_databases import home_of
from tests.cluster.group import running_group
from tests.cluster.local import running_cluster
from tests.support.oracle import RedisServer, Wire
from tests.support.peers import needs

pytestmark = [pytest.mark.slow, pytest.mark.oracle, needs("redis-8")]

EVENTS = "notify-keyspace-events=KEA"
DATABASES = range(4)
# The shards, and the settings. A group has no shards.
LAYOUTS = {
    "all whole": (1, ["spread-databases=none"]),
    "mixed, three shards": (3, ["spread-databases=0 2"]),
    "group": (0, []),
}


class Talk:
    """A RESP3 client that keeps its pushes apart from its replies."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), 10)
        self._wire = Wire(self.socket)
        self._pushes = []
        self("HELLO 3")

    def close(self):
        self.socket.close()

    def __call__(self, line):
        words = shlex.split(line)
        is_answered_by_push = words[0].endswith("SUBSCRIBE")
        self._wire.send(encode_command(*words) + encode_command("PING") * is_answered_by_push)
        while (frame := self._wire.receive()).startswith(b">"):
            self._pushes.append(frame)
        return frame

    def take_pushes(self, count=0):
        """All that have arrived, and at least this many."""
        self("PING")
        while len(self._pushes) < count:
            self._pushes.append(self._wire.receive())
        pushes, self._pushes = self._pushes, []
        return sorted(pushes)


@pytest.fixture(scope="module")
def redis_port():
    with RedisServer("--notify-keyspace-events", "KEA", peer="redis-8") as server:
        yield server.port


@pytest.fixture(scope="module", params=LAYOUTS)
def layout(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(layout, tmp_path_factory):
    shards, settings = LAYOUTS[layout]
    directory = tmp_path_factory.mktemp("cluster")
    if not shards:
        port = free_port()
        with running_group(directory, "--set", EVENTS, "--set", f"router-proxy-port={port}", replicas=0):
            yield SimpleNamespace(proxy_port=port)
        return
    settings = (EVENTS, "appendonly=no", *settings)
    with running_cluster(directory, shards=shards, replicas=0, settings=settings, secured=False) as made:
        yield made


@pytest.fixture
def port(cluster):
    return cluster.proxy_port


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: stack.enter_context(closing(Talk(port)))


@pytest.fixture
def play(redis_port, port):
    def run(*steps):
        with ExitStack() as stack:
            names = dict.fromkeys(step.partition(":")[0] for step in steps)
            theirs, ours = (
                {name: stack.enter_context(closing(Talk(each))) for name in names}
                for each in (redis_port, port)
            )
            for side in (theirs, ours):
                assert next(iter(side.values()))("FLUSHALL") == b"+OK\r\n"

            for number, step in enumerate(steps):
                name, _, line = step.partition(": ")
                expected = theirs[name](line)
                assert not expected.startswith(b"-"), step
                assert ours[name](line) == expected, steps[: number + 1]
                if expected == b"+QUEUED\r\n" or line == "MULTI":
                    continue
                for name in names:
                    pushes = theirs[name].take_pushes()
                    assert ours[name].take_pushes(len(pushes)) == pushes, steps[: number + 1]

    return run


def in_each_database(*lines):
    return [f"writer: {line}" for number in DATABASES for line in (f"SELECT {number}", *lines)]


def on_one_shard(layout, left, right):
    """A key that lies on the same shard in both databases; None if they are whole, and on different ones."""
    if LAYOUTS[layout][0] < 3:
        return "key"
    for key in map(str, range(100)):
        slots = (slot_of(key.encode()) if number in (0, 2) else home_of(number) for number in (left, right))
        if len({slot * 3 // 16384 for slot in slots}) == 1:
            return key
    return None


@pytest.mark.parametrize("options", ["", "PREFIX user:", "PREFIX user: PREFIX {db NOLOOP"])
@pytest.mark.parametrize("database", [0, 1])
def test_a_broadcast_covers_all_databases(play, database, options):
    play(
        f"listener: SELECT {database}",
        f"listener: CLIENT TRACKING ON BCAST {options}",
        "listener: CLIENT TRACKINGINFO",
        *in_each_database("SET user:1 a", "SET other a", "MSET {user:}1 a {user:}2 a", "DEL user:1"),
        "writer: SET {db1}:user:1 a",
        "listener: SET user:own a",
        "writer: SET user:last a",
    )


def test_a_read_is_invalidated_by_a_write_in_any_database(play, layout):
    steps = ["reader: CLIENT TRACKING ON"]
    for read, written in permutations(DATABASES, 2):
        if key := on_one_shard(layout, read, written):
            steps += [f"reader: SELECT {read}", f"reader: STRLEN {key}", f"writer: SELECT {written}"]
            steps += [f"writer: SET {key} 1", f"writer: SET {key} 2"]
    play(*steps)


@pytest.mark.parametrize("read", ["GET {}", "EVAL_RO \"return redis.call('get', KEYS[1])\" 1 {}"])
def test_select_loses_no_tracked_key(play, read):
    order = (1, 3, 2, 0, 2, 1, 0)
    reads = [(f"SELECT {number}", read.format(f"key{at}")) for at, number in enumerate(order)]
    writes = [(f"SELECT {number}", f"SET key{at} 1") for at, number in enumerate(order)]
    play(
        "reader: CLIENT TRACKING ON",
        *(f"reader: {line}" for pair in reads for line in pair),
        *(f"writer: {line}" for pair in writes for line in pair),
    )


@pytest.mark.parametrize("options", ["", "NOLOOP", "BCAST", "BCAST PREFIX k NOLOOP"])
def test_a_tracking_client_takes_all_its_connections_into_the_selected_database(play, options):
    steps = [f"client: CLIENT TRACKING ON {options}"]
    pop = "LPOP {}" if "BCAST" in options else "BLPOP {} 0"  # a borrowed connection repeats each broadcast
    for number in (1, 2, 3, 0, 1):
        lines = (f"SELECT {number}", f"LLEN k{number}", f"RPUSH k{number} a b", pop.format(f"k{number}"))
        steps += [f"client: {line}" for line in lines]
    play(*steps, *in_each_database("EXISTS k0", "EXISTS k1", "EXISTS k2", "EXISTS k3"))


def test_a_redirected_client_keeps_its_keys_through_select(connect, port):
    listener, reader, writer = (connect(port) for _ in range(3))
    lines = (f"CLIENT TRACKING ON REDIRECT {int(listener('CLIENT ID')[1:])}", "SELECT 3", "GET r", "SELECT 0")
    assert not any(reader(line).startswith(b"-") for line in lines)
    assert [writer("SELECT 3"), writer("SET r 1")] == [b"+OK\r\n"] * 2
    assert listener.take_pushes(1) == [b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nr\r\n"]


@pytest.mark.parametrize("layout", ["mixed, three shards"], indirect=True)
def test_a_user_without_database_zero_loses_its_cache_but_not_its_way(connect, port):
    """From a spread database into a whole one, a node connection passes through database 0."""
    client, writer = connect(port), connect(port)
    assert writer("ACL SETUSER some on nopass ~* +@all db=2,3") == b"+OK\r\n"
    for line in ("AUTH some x", "SELECT 2", "CLIENT TRACKING ON", "GET u", "SELECT 3", "SET v 3"):
        assert not client(line).startswith(b"-"), line

    assert [writer(line) for line in ("SELECT 3", "GETDEL v", "SELECT 2", "SET u 1")][1] == b"$1\r\n3\r\n"
    assert client.take_pushes(1)[0].startswith(b">2\r\n$10\r\ninvalidate\r\n")


@pytest.mark.parametrize("options", ["", "BCAST PREFIX none"])
@pytest.mark.parametrize("flushed", [0, 1, 2])
def test_a_flush_of_any_database_invalidates_everything(connect, port, layout, flushed, options):
    """Each shard that flushes says so, because the client may refill its cache from one that has yet to."""
    client, writer = connect(port), connect(port)
    for line in (f"CLIENT TRACKING ON {options}", "DBSIZE", "SELECT 3"):
        assert not client(line).startswith(b"-")
    assert [writer(f"SELECT {flushed}"), writer("FLUSHDB")] == [b"+OK\r\n"] * 2

    count = 3 if LAYOUTS[layout][0] == 3 and flushed != 1 else 1
    assert client.take_pushes(count) == [b">2\r\n$10\r\ninvalidate\r\n_\r\n"] * count


@pytest.mark.parametrize("database", [0, 1])
def test_events_reach_a_subscriber_in_any_database(play, database):
    play(
        f"listener: SELECT {database}",
        "listener: PSUBSCRIBE __keyspace@*__:k* __keyevent@3__:*",
        "listener: SUBSCRIBE __keyevent@0__:set __keyevent@1__:del __keyspace@2__:{k}b",
        "listener: SELECT 2",
        *in_each_database("SET k 1", "SET {k}a 1", "RENAME {k}a {k}b", "EXPIRE k 100", "DEL k"),
        "writer: SET {db1}:k 1",
    )


def test_a_flush_sends_no_events(play):
    play("listener: PSUBSCRIBE __key*", *in_each_database("SET k 1", "FLUSHDB", "SET k 2", "FLUSHDB ASYNC"))


def test_channels_ignore_the_database(play):
    channels = ("a", "b", "c")  # one on each of three shards
    script = "EVAL \"redis.call('set', KEYS[1], 1) return redis.call('publish', 'b', 'x')\" 1 k"
    play(
        "listener: SELECT 1",
        "listener: SUBSCRIBE a b",
        "listener: PSUBSCRIBE [bc]",
        "listener: SSUBSCRIBE a b",
        "listener: SELECT 2",
        "listener: SSUBSCRIBE c",
        *in_each_database(
            *(f"{word} {channel} x" for word in ("PUBLISH", "SPUBLISH") for channel in channels),
            *("MULTI", "SET k 1", "PUBLISH a x", "EXEC", script),
            *("PUBSUB NUMSUB a c", "PUBSUB SHARDNUMSUB a c", "PUBSUB SHARDCHANNELS b", "PUBSUB CHANNELS a"),
        ),
        "listener: SUNSUBSCRIBE a b c",
        "listener: UNSUBSCRIBE a b",
        "listener: PUNSUBSCRIBE",
    )


def test_a_whole_database_uses_any_shard_channel_beside_its_keys(play):
    script = "EVAL \"redis.call('set', KEYS[1], 1) return redis.call('spublish', ARGV[1], 'x')\" 1 k"
    lines = ["SELECT 3"]
    for channel in "abc":
        lines += [f"{script} {channel}", "MULTI", "INCR k", f"SPUBLISH {channel} x", "EXEC"]
        lines += ["WATCH k", "MULTI", f"SPUBLISH {channel} x", "EXEC"]
    lines += ["MULTI", "SPUBLISH a x", "SPUBLISH b x", "EXEC"]
    play("listener: SSUBSCRIBE a b c", *(f"writer: {line}" for line in lines), "listener: SUNSUBSCRIBE a b c")


@pytest.mark.parametrize("layout", ["mixed, three shards"], indirect=True)
def test_such_a_message_reaches_the_subscribers_at_the_channels_node(connect, cluster, port):
    writer = connect(port)
    writer("SELECT 3")
    for node, channel in zip(cluster.primaries(), "bca", strict=True):
        listener = connect(node.port)
        listener(f"SSUBSCRIBE {channel}")
        listener.take_pushes(1)
        assert writer(f"EVAL \"return redis.call('spublish', '{channel}', 'x')\" 0").startswith(b":")
        assert listener.take_pushes(1) == [b">" + encode_command("smessage", channel, "x")[1:]]


@pytest.mark.parametrize("layout", ["all whole"], indirect=True)
def test_a_client_at_a_node_is_told_of_a_whole_database_only_within_it(connect, cluster, port):
    outside, confined = connect(cluster.port), connect(cluster.port)
    outside("CLIENT TRACKING ON BCAST PREFIX {db1}:")
    confined("CLIENT PREFIX {db1}:app:")
    confined("CLIENT TRACKING ON BCAST")

    writer = connect(port)
    writer("SELECT 1")
    writer("SET app:s 1")
    assert ReplyParser().feed(b"*" + confined.take_pushes(1)[0][1:]) == [[b"invalidate", [b"s"]]]
    assert (outside("PING"), outside.take_pushes(0)) == (b"+PONG\r\n", [])
