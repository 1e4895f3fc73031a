"""In a well-filled container, a request completes or is refused. The kernel kills nothing."""

import random
import resource
import socket
from contextlib import ExitStack, nullcontext, suppress
from math import inf

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.drop_in_container import DropIn, has_caught_up, surviving
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

MB = 1 << 20
BY_PATTERN = "for _, key in ipairs(redis.call('KEYS', '*:*')) do redis.call('DEL', key) end"
BY_SCAN = """
local cursor = '0'
repeat
    local found = redis.call('SCAN', cursor, 'MATCH', '*:*', 'COUNT', 1000)
    cursor = found[1]
    for _, key in ipairs(found[2]) do redis.call('UNLINK', key) end
until cursor == '0'
"""


@pytest.fixture
def drop_in(tmp_path):
    made = DropIn(None, tmp_path / "cluster")
    made.up += " --set save="
    made.client.set_retry(Retry(NoBackoff(), 0))
    with made.client:
        yield made


def fill_up(drop_in, value_bytes, prefix="", count_max=inf):
    """Writes until the drop-in refuses. Returns the number of keys."""
    value, count, step = random.Random(0).randbytes(value_bytes), 0, 100_000 // (value_bytes + 50)
    assert drop_in.client.wait(1, 30_000) == 1
    with suppress(redis.OutOfMemoryError):
        while count < count_max:
            drop_in.client.mset({f"{prefix}:{count + number}": value for number in range(step)})
            count += step
    wait_until(lambda: has_caught_up(drop_in), "the replica has caught up")
    return count


def full_syncs(drop_in):
    with ExitStack() as stack:
        nodes = [stack.enter_context(redis.Redis(port=port)) for port in drop_in.node_ports]
        return sum(node.info("stats")["sync_full"] for node in nodes)


def test_the_usual_script_deletes_by_pattern_and_the_replica_follows(drop_in):
    with surviving(drop_in, 512):
        assert fill_up(drop_in, 100, "cache", 700_000) >= 700_000
        syncs = full_syncs(drop_in)

        drop_in.client.eval(BY_PATTERN, 0)

        wait_until(lambda: has_caught_up(drop_in), "the replica has caught up")
        assert (drop_in.client.dbsize(), full_syncs(drop_in)) == (1, syncs)


def test_a_script_deletes_keys_whose_names_are_most_of_the_data(drop_in):
    with surviving(drop_in):
        fill_up(drop_in, 1, "long" * 100)
        drop_in.client.eval(BY_SCAN, 0)
        assert drop_in.client.dbsize() == 1


def test_a_script_that_overwrites_most_keys_leaves_no_gap_in_the_log(drop_in):
    drop_in.up += " --set appendonly=yes --set appendfsync=always --set auto-aof-rewrite-percentage=0"
    overwriting = "for n = 0, 7999 do redis.call('SET', ':' .. n, ARGV[1]) end"
    with surviving(drop_in, 512), redis.Redis(port=drop_in.node_ports[0]) as node:
        fill_up(drop_in, 10_000, count_max=12_000)
        rewrites = node.info("persistence")["aof_rewrites"]

        drop_in.client.eval(overwriting, 0, bytes(10_000))
        drop_in.client.set("later", 1)

        found = node.info("persistence")
        assert (found["aof_rewrites"], found["aof_rewrite_in_progress"]) == (rewrites, 0)


@pytest.mark.parametrize("form", ["transaction", "script"])
def test_all_keys_get_a_ttl_and_so_a_larger_block(drop_in, form):
    with surviving(drop_in, 512), redis.Redis(port=drop_in.node_ports[0]) as node:
        keys = [f"small:{number}" for number in range(fill_up(drop_in, 430, "small", 230_000))]
        random.Random(0).shuffle(keys)
        transaction = drop_in.client.pipeline()
        if form == "script":
            transaction.eval(BY_PATTERN.replace("'DEL', key", "'EXPIRE', key, 9999"), 0)
        else:
            for key in keys:
                transaction.expire(key, 9999)

        transaction.execute()
        assert node.info("keyspace")["db0"]["expires"] == len(keys)


def test_a_script_appends_to_all_keys_in_scattered_order(drop_in):
    with surviving(drop_in, 512):
        count = fill_up(drop_in, 400, "key", 220_000)
        drop_in.client.eval(BY_PATTERN.replace("'DEL', key", "'APPEND', key, ARGV[1]"), 0, bytes(60))
        assert {drop_in.client.strlen(f"key:{number}") for number in range(0, count, 100)} == {460}


def test_a_script_that_fills_the_container_leaves_room_for_the_replica(drop_in):
    filling = "for n = 1, 1e9 do redis.call('SET', ARGV[1] .. n, string.rep('x', 1000)) end"
    with surviving(drop_in, 512):
        fill_up(drop_in, 1000, count_max=100_000)
        for attempt in range(8):
            with pytest.raises(redis.OutOfMemoryError):
                drop_in.client.eval(f"redis.call('DEL', 'other') {filling}", 0, f"{attempt}:")
        fill_up(drop_in, 1000, "later")

        with redis.Redis(port=drop_in.node_ports[1]) as replica:
            assert replica.info("keyspace")["db0"]["keys"] == drop_in.client.dbsize()


@pytest.mark.parametrize("form", ["transaction", "script", "command"])
def test_all_keys_are_deleted_beside_a_save(drop_in, form):
    with surviving(drop_in, 512), redis.Redis(port=drop_in.node_ports[0]) as node:
        keys = [f":{number}" for number in range(fill_up(drop_in, 2000))]
        transaction = drop_in.client.pipeline()
        if form == "transaction":
            for key in keys:
                transaction.delete(key)
        elif form == "script":
            transaction.eval(BY_PATTERN, 0)
        else:
            transaction.delete(*keys)

        node.bgsave()
        transaction.execute()

        wait_until(lambda: not node.info("persistence")["rdb_bgsave_in_progress"], "the save has ended")
        assert (drop_in.client.dbsize(), node.info("persistence")["rdb_last_bgsave_status"]) == (1, "ok")


@pytest.mark.parametrize(("size_mb", "is_refused"), [(25, False), (48, True), (100, True)])
def test_a_large_transaction_writes_all_or_nothing(drop_in, size_mb, is_refused):
    with surviving(drop_in):
        assert drop_in.client.wait(1, 30_000) == 1
        transaction = drop_in.client.pipeline()
        for number in range(size_mb * 100):
            transaction.set(number, bytes(MB // 100))

        with pytest.raises(redis.OutOfMemoryError) if is_refused else nullcontext():
            transaction.execute()
        assert drop_in.client.dbsize() == 1 + (0 if is_refused else size_mb * 100)


# --- a crowd of workers -----------------------------------------------------------------------------------


@pytest.fixture
def workers():
    """A list for their sockets."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limits[1] < 20_000:
        pytest.skip("needs 20,000 open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    sockets = []
    yield sockets
    for each in sockets:
        each.close()
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def connect(drop_in, count):
    address = ("127.0.0.1", drop_in.client.get_connection_kwargs()["port"])
    return (socket.create_connection(address, 60) for _ in range(count))


def answer_of(worker):
    """What has arrived, or None. It stays there."""
    worker.setblocking(False)
    with suppress(BlockingIOError):
        return worker.recv(200, socket.MSG_PEEK)
    return None


def refusals_of(drop_in, workers):
    """Waits until each worker is blocked at a node or has an answer. Returns the answers."""

    def answers():
        return [answer for answer in map(answer_of, workers) if answer is not None]

    def blocked_count():
        return sum(node.info("clients")["blocked_clients"] for node in nodes)

    with ExitStack() as stack:
        nodes = [stack.enter_context(redis.Redis(port=port)) for port in drop_in.node_ports]
        wait_until(
            lambda: len(answers()) + blocked_count() == len(workers), "all have their place", within_s=60
        )
    return answers()


@pytest.mark.parametrize("are_connected", [False, True])
def test_the_workers_without_room_are_refused(drop_in, workers, are_connected):
    with surviving(drop_in, 512):
        key_count = fill_up(drop_in, 1000)
        crowd = connect(drop_in, 9900)
        for worker in list(crowd) if are_connected else crowd:
            workers.append(worker)
            worker.sendall(b"BRPOP jobs 0\r\n")

        refusals = refusals_of(drop_in, workers)

        # The router closes a worker whose node has taken no connection for router-timeout-ms.
        assert {each[:34] for each in refusals if each} == {b"-ERR max number of clients reached"}
        assert len(workers) - len(refusals) > 1000
        assert drop_in.client.dbsize() == 1 + key_count


@pytest.mark.parametrize("replica_count", [0, 1])
def test_a_full_cache_evicts_keys_for_its_workers(drop_in, workers, replica_count):
    drop_in.up += f" --replicas {replica_count} --set maxmemory=400mb --set maxmemory-policy=volatile-lru"
    drop_in.node_ports = drop_in.node_ports[: 1 + replica_count]
    with surviving(drop_in, 512):
        assert drop_in.client.wait(replica_count, 30_000) == replica_count
        value = random.Random(0).randbytes(4000)
        for first in range(0, 100_000, 100):
            pipeline = drop_in.client.pipeline(transaction=False)
            for number in range(first, first + 100):
                pipeline.set(number, value, ex=3600)
            pipeline.execute()
        assert drop_in.client.dbsize() < 100_000

        for worker in connect(drop_in, 9900):
            workers.append(worker)
            worker.sendall(b"BRPOP jobs 0\r\n")
        assert refusals_of(drop_in, workers) == []

        drop_in.client.lpush("jobs", *["job"] * len(workers))
        wait_until(lambda: all(map(answer_of, workers)), "each worker has a job")
        assert set(map(answer_of, workers)) == {b"*2\r\n$4\r\njobs\r\n$3\r\njob\r\n"}


def test_workers_that_leave_before_their_turn_take_no_job(drop_in, workers):
    with surviving(drop_in, 512):
        workers += connect(drop_in, 3000)
        for worker in workers:
            worker.sendall(b"BRPOP jobs 0\r\n")
        for worker in workers:
            worker.close()
        # It queues behind them, so its turn comes after all of theirs.
        assert drop_in.client.brpop(["other"], 0.1) is None
        with redis.Redis(port=drop_in.node_ports[0]) as node:
            wait_until(lambda: not node.info("clients")["blocked_clients"], "no worker waits")
            assert node.info("commandstats")["cmdstat_brpop"]["calls"] < 1500


# --- long transactions ------------------------------------------------------------------------------------


def test_a_long_transaction_frees_a_full_drop_in(drop_in):
    with surviving(drop_in, 512):
        key_count = fill_up(drop_in, 100, "cache")
        syncs = full_syncs(drop_in)
        transaction = drop_in.client.pipeline()
        for number in range(200_000):
            transaction.delete(f"cache:{number}")

        assert transaction.execute() == [1] * 200_000

        wait_until(lambda: has_caught_up(drop_in), "the replica has caught up")
        assert (drop_in.client.dbsize(), full_syncs(drop_in)) == (1 + key_count - 200_000, syncs)


@pytest.mark.parametrize("count", [150_000, 600_000])
def test_a_full_drop_in_refuses_a_long_transaction_of_writes(drop_in, count):
    with surviving(drop_in, 512):
        key_count = fill_up(drop_in, 100, "cache")
        transaction = drop_in.client.pipeline()
        for number in range(count):
            transaction.set(number, 1)

        with pytest.raises(redis.ResponseError, match="command not allowed"):
            transaction.execute()
        assert drop_in.client.dbsize() == 1 + key_count


# --- a script's messages ----------------------------------------------------------------------------------

PUBLISHING = """
local filling = string.rep('x', 10000)
for number = 0, ARGV[1] - 1 do
    redis.call('PUBLISH', 'news', number .. ' ' .. filling)
    redis.call('INCR', 'published')
end
"""


def heard_until_end(subscriber):
    """The numbers of its messages, and whether it was closed before the last."""
    numbers = []
    with suppress(redis.ConnectionError, redis.ResponseError):
        while (message := subscriber.read_response()[2]) != b"end":
            numbers.append(int(message.split()[0]))
        return numbers, False
    return numbers, True


@pytest.mark.parametrize("listens_at", [(), ("proxy",), ("replica",), ("proxy", "primary", "replica")])
def test_a_script_completes_though_its_messages_would_fill_the_container(drop_in, listens_at):
    ports = dict(zip(("primary", "replica"), drop_in.node_ports, strict=True))
    ports["proxy"] = drop_in.client.get_connection_kwargs()["port"]
    with surviving(drop_in, 512), ExitStack() as stack:
        fill_up(drop_in, 1000, count_max=50_000)
        subscribers = [
            redis.Connection(port=ports[each], protocol=2, socket_timeout=60) for each in listens_at
        ]
        for each in subscribers:
            stack.callback(each.disconnect)
            each.send_command("SUBSCRIBE", "news")
            each.read_response()

        drop_in.client.eval(PUBLISHING, 0, 60_000)
        drop_in.client.publish("news", "end")

        assert drop_in.client.get("published") == b"60000"
        for place, (numbers, was_closed) in zip(listens_at, map(heard_until_end, subscribers), strict=True):
            assert numbers == sorted(set(numbers))
            assert place == "replica" or numbers == list(range(len(numbers) if was_closed else 60_000))
