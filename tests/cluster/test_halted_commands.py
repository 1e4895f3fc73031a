"""Long requests in a cluster: no failover, and the right data after a snapshot, a sync or a slot move."""

import json
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from threading import Event

import pytest
import redis

from foundation.slots import slot_of
from tests.cluster.group import running_group
from tests.cluster.local import running_cluster
from tests.cluster.long_requests import encode
from tests.cluster.stall_figures import END, exchange, processor_ms
from tests.support.live_files import copy_files
from tests.support.long_commands import LONG, PATTERN, is_answered, peak_bytes, running
from tests.support.oracle import NodeServer, Wire
from tests.support.protocol import request
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

PATIENCE_S = 120
STALL_MS_MAX = 500  # of processor time
KEYS = [b"{w}k%d" % number for number in range(30_000)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = (
        "router-mode=proxy",
        f"router-timeout-ms={PATIENCE_S * 1000}",
        "lease-ms=5000",
        "busy-reply-threshold=10",
        "enable-debug-command=yes",
        "client-output-buffer-limit=normal 4mb 0 0",
    )
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(directory, shards=2, settings=settings, secured=False) as found:
        yield found


def node(cluster, port):
    return cluster.node(port, socket_timeout=PATIENCE_S, protocol=2, retry=None)


def shard_ports(cluster):
    """The primary and the replica that have the keys `{w}...`."""
    # Not from CLUSTER SLOTS: just after a failover, other shards may not list the new replica yet.
    view, slot = cluster.whole(PATIENCE_S), slot_of(b"w")
    (primary,) = (line for line in view.primaries() if any(low <= slot <= high for low, high in line.slots))
    (replica,) = view.replicas_of(primary.id)
    return primary.address.port, replica.address.port


@contextmanager
def sent(port, data):
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as connection:
        connection.sendall(data)
        yield connection


@pytest.mark.parametrize(
    ("values", "line", "reply"),
    [
        ("del @none", "eval <trim> 0 <spaces>", b"Script killed"),
        (
            "ft.create index on json prefix 1 @json schema $[0].a as a numeric; json.set @json $ <two_mb>",
            "ft.search index <query> timeout 100 return 128 <filters>",
            b"due to timeout",
        ),
        ("<vectors>", "vsim @vectors ele 0 count 64 filter <terms>", b"*0\r\n"),
        ("json.set @wide $ <wide_document>", "json.get @wide <long_filter>", b"[]"),
    ],
    ids=["trim", "search", "vsim", "json"],
)
def test_a_long_request_keeps_the_thread_free(cluster, values, line, reply):
    port, _ = shard_ports(cluster)
    primary, pid = node(cluster, port), cluster.pid(port)
    assert b"\r\n-" not in b"\r\n" + exchange(port, encode(values, 1_000_000))
    with sent(port, encode(line, 1_000_000)) as slow:
        while not is_answered(slow):
            before_ms = processor_ms(pid)
            try:
                primary.ping()
            except redis.ResponseError:
                primary.script_kill()
                break
            finally:
                assert processor_ms(pid) - before_ms < STALL_MS_MAX
        assert reply in slow.recv(1000)
    assert shard_ports(cluster)[0] == port
    primary.flushall()


@contextmanager
def long_writes(cluster, port):
    """Runs long writes back to back, and transactions on other keys beside them.

    Each long write sets all its keys to one new number, so half of one would show.
    """
    done = Event()

    def write_long():
        with sent(port, b"") as connection, closing(Wire(connection)) as wire:
            number = 0
            while not done.is_set():
                number += 1
                pairs = [word for key in KEYS for word in (key, b"%d" % number)]
                reply = wire.call(b"MSETEX", b"%d" % len(KEYS), *pairs, b"EX", b"10000")
                if reply.startswith(b"-MOVED"):
                    return number - 1
                assert reply == b":1\r\n"
            return number

    def write_short():
        count = 0
        while not done.wait(0.005):
            count += 1
            assert router.pipeline().incr("{w}a").incr("{w}b").execute() == [count, count]
        return count

    router = node(cluster, cluster.router_port)
    router.delete("{w}a", "{w}b", KEYS[0])
    with ThreadPoolExecutor() as pool:
        long, short = pool.submit(write_long), pool.submit(write_short)
        try:
            wait_until(lambda: router.exists(KEYS[0], "{w}a") == 2, "the first writes", within_s=PATIENCE_S)
            yield
        finally:
            done.set()
    assert set(router.mget(KEYS)) == {b"%d" % long.result()}
    assert router.mget("{w}a", "{w}b") == [b"%d" % short.result()] * 2


def digest(client):
    return client.execute_command("DEBUG", "DIGEST")


def assert_replica_equal(cluster):
    assert_equal(*(node(cluster, port) for port in shard_ports(cluster)))


def assert_equal(primary, replica):
    wait_until(
        lambda: replica.info("replication")["slave_repl_offset"] == primary.info()["master_repl_offset"],
        "the replica has caught up",
        within_s=PATIENCE_S,
    )
    assert digest(replica) == digest(primary)


def run_in_background(primary, command, field):
    primary.execute_command(command)

    def is_over():
        info = primary.info("persistence")
        return not info[field] and not info["aof_rewrite_scheduled"]

    wait_until(is_over, command, within_s=PATIENCE_S)


def test_a_snapshot_and_a_rewritten_log_have_whole_writes(cluster, tmp_path):
    port, _ = shard_ports(cluster)
    primary = node(cluster, port)
    full_syncs = primary.info("stats")["sync_full"]
    with long_writes(cluster, port):
        run_in_background(primary, "BGSAVE", "rdb_bgsave_in_progress")
        run_in_background(primary, "BGREWRITEAOF", "aof_rewrite_in_progress")
    assert_replica_equal(cluster)
    info = primary.info()
    assert (info["rdb_last_bgsave_status"], info["aof_last_bgrewrite_status"]) == ("ok", "ok")
    assert info["sync_full"] == full_syncs
    primary.pipeline(False).set("{w}last", 1).execute_command("WAITAOF", 1, 0, 0).execute()
    shutil.copy(cluster.directory / f"node-{port}" / "dump.rdb", tmp_path)
    copy_files(cluster.directory / f"node-{port}" / "appendonlydir", tmp_path / "appendonlydir")
    for appendonly in ("no", "yes"):
        with (
            NodeServer("--dir", str(tmp_path), "--set", f"appendonly={appendonly}") as server,
            redis.Redis(port=server.port) as loaded,
        ):
            wait_until(lambda: not loaded.info("persistence")["loading"], "loading", within_s=PATIENCE_S)
            (number,) = set(loaded.mget(KEYS))
            assert number is not None
            assert loaded.get("{w}a") == loaded.get("{w}b")
            if appendonly == "yes":
                assert digest(loaded) == digest(primary)


def test_a_full_sync_has_whole_writes(cluster):
    port, _ = shard_ports(cluster)
    primary = node(cluster, port)
    with NodeServer() as server, redis.Redis(port=server.port, socket_timeout=PATIENCE_S) as replica:
        with long_writes(cluster, port):
            replica.replicaof("127.0.0.1", port)
            wait_until(lambda: replica.info()["master_link_status"] == "up", "the sync", within_s=PATIENCE_S)
        assert_equal(primary, replica)


@pytest.mark.alone  # a move is called off if its target needs more than a second for the last writes
def test_a_slot_moves_with_whole_writes(cluster):
    port, _ = shard_ports(cluster)
    source = node(cluster, port)
    target = next(each.port for each in cluster.primaries() if each.port != port)
    slot = source.execute_command("CLUSTER KEYSLOT", "w")
    target_id = node(cluster, target).execute_command("CLUSTER MYID")

    def state():
        row = source.execute_command("CLUSTER", "GETSLOTMIGRATIONS")[0]
        return row[row.index(b"state") + 1], row

    with long_writes(cluster, port):
        source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
        wait_until(
            lambda: state()[0] in (b"success", b"failed"), "the move", within_s=PATIENCE_S, describe=state
        )
    assert state()[0] == b"success", state()
    wait_until(lambda: shard_ports(cluster)[0] == target, "the new owner is known")
    assert_replica_equal(cluster)


def test_a_planned_failover_waits_for_a_halted_write(cluster):
    port, replica_port = shard_ports(cluster)
    primary, replica = node(cluster, port), node(cluster, replica_port)
    primary.delete("{w}a")
    primary.sadd("{w}long", LONG)
    endless = [b"sscan", b"{w}long", b"0", b"match", PATTERN]
    commands = [b"multi"], [b"incr", b"{w}a"], endless, [b"incr", b"{w}a"], [b"exec"]
    with sent(port, b"".join(map(request, commands))):
        slow_id = running(primary, "sscan")
        replica.execute_command("CLUSTER", "FAILOVER")
        for _ in range(100):
            assert primary.role()[0] == b"master"
        primary.client_kill_filter(_id=slow_id)
    wait_until(lambda: replica.role()[0] == b"master", "the failover", within_s=60, describe=cluster.logs)
    assert replica.get("{w}a") == b"2"
    assert_replica_equal(cluster)


def test_a_planned_failover_gets_through_between_long_writes(cluster):
    port, replica_port = shard_ports(cluster)
    replica = node(cluster, replica_port)
    with long_writes(cluster, port):
        replica.execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: replica.role()[0] == b"master", "the failover", within_s=60, describe=cluster.logs)
    assert_replica_equal(cluster)


def last_reply(port, line):
    with sent(port, encode(line, 10) + END[0]) as connection:
        received = b""
        while not received.endswith(END[1]) and (piece := connection.recv(1 << 20)):
            received = received[-1000:] + piece
        return received


@pytest.mark.parametrize(
    "line",
    [
        "srandmember @one -500000",
        "mget" + " @big" * 2000,
        "mget elsewhere" + " @big" * 2000,
        "json.get @text" + " $" * 2000,
        "multi" + "; get @big" * 2000 + "; exec",
    ],
    ids=["srandmember", "mget", "split", "json", "multi"],
)
def test_the_proxy_limits_a_reply_and_spares_other_clients(cluster, line):
    port, _ = shard_ports(cluster)
    router, primary = node(cluster, cluster.router_port), node(cluster, port)
    router.sadd("{w}one", "x" * 1000)
    router.set("{w}big", "x" * 100_000)
    router.execute_command("json.set", "{w}text", "$", json.dumps("x" * 100_000))
    shared = {each["id"] for each in primary.client_list() if each["name"] == "grapevine-router"}
    pids = cluster.pid(port), cluster.pid(cluster.router_port)
    before = [peak_bytes(pid, reset=True) for pid in pids]
    assert b"client-output-buffer-limit" in last_reply(cluster.router_port, line)
    assert max(peak_bytes(pid) - each for pid, each in zip(pids, before, strict=True)) < 50 << 20
    assert shared
    assert shared <= {each["id"] for each in primary.client_list()}
    assert router.scard("{w}one") == 1


@pytest.mark.long
def test_an_endpoint_passes_on_the_nodes_limit(tmp_path):
    limit = "client-output-buffer-limit=normal 4mb 0 0"
    with running_group(tmp_path, "--set", limit, replicas=1) as group, group.client(group.primary) as client:
        client.pipeline(False).sadd("{w}one", "x" * 1000).wait(1, 0).execute()
        for port in (group.primary, group.reader):
            assert b"client-output-buffer-limit" in last_reply(port, "srandmember @one -500000")
        assert client.scard("{w}one") == 1


@pytest.mark.long
@pytest.mark.failure_detection  # the limit follows from the default lease
def test_a_member_refuses_an_element_that_would_outlast_its_lease():
    with NodeServer("--cluster") as member, member.connect() as wire:
        assert b"above 256000000 bytes" in wire.call(b"RPUSH", b"k", bytes(256_000_001))


@pytest.mark.long
def test_a_member_refuses_too_many_arguments_and_watched_keys(cluster):
    client = node(cluster, shard_ports(cluster)[0])
    count_max = 256 * int(client.config_get("lease-ms")["lease-ms"])
    with pytest.raises(redis.ResponseError, match=f"more than {count_max} arguments"):
        client.execute_command("PUBSUB", "NUMSUB", *[b"a"] * count_max)
    with client.pipeline() as pipeline:
        pipeline.watch(*(b"{w}%d" % number for number in range(count_max)))
        with pytest.raises(redis.ResponseError, match=f"more than {count_max} arguments"):
            pipeline.watch("{w}another")


def test_an_index_that_is_created_during_a_halt_waits_for_its_end(cluster):
    port, _ = shard_ports(cluster)
    primary = node(cluster, port)
    other = next(row[2][1] for row in primary.execute_command("CLUSTER", "SLOTS") if row[2][1] != port)
    primary.sadd("{w}halting", LONG)
    with sent(port, request([b"sscan", b"{w}halting", b"0", b"match", PATTERN])):
        slow_id = running(primary, "sscan")
        try:
            node(cluster, other).execute_command(
                "FT.CREATE", "late", "PREFIX", 1, "late:", "SCHEMA", "t", "TAG"
            )
            assert primary.info()["role"] == "master"
        finally:
            primary.client_kill_filter(_id=slow_id)
    wait_until(lambda: b"late" in primary.execute_command("FT._LIST"), "the index")
