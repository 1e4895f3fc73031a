"""In a container, one client's request harms only that client, and what was saved loads again."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from bench.harness.cgroups import kill_count
from tests.cluster.local import grapevine, kill_leftovers
from tests.support.container import real_container
from tests.support.drop_in_container import DropIn, has_caught_up, surviving
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

MB = 1 << 20
LIMIT_MB = 512
ELEMENT = random.Random(0).randbytes(4000)
QUEUED = 20_000  # 80 MB


@pytest.fixture
def drop_in(tmp_path):
    made = DropIn(None, tmp_path / "cluster")
    made.client.set_retry(Retry(NoBackoff(), 0))
    with made.client:
        yield made


def connected(drop_in):
    port = drop_in.client.get_connection_kwargs()["port"]
    return redis.Redis(port=port, protocol=2, socket_timeout=60, retry=Retry(NoBackoff(), 0))


@contextmanager
def beside_others(drop_in):
    """Four other clients count meanwhile. None may get an error or lose its connection."""
    ended = threading.Event()

    def count(key):
        with connected(drop_in) as client:
            calls = 0
            while not ended.wait(0.005):
                calls += 1
                assert client.incr(key) == calls

    drop_in.up += " --set save="
    with surviving(drop_in, LIMIT_MB), ThreadPoolExecutor() as pool:
        assert drop_in.client.wait(1, 30_000) == 1
        counting = [pool.submit(count, f"counter:{number}") for number in range(4)]
        try:
            yield
        finally:
            ended.set()
        for each in counting:
            each.result()


def fill_queue(client, count=QUEUED):
    for _ in range(count // 100):
        client.rpush("queue", *[ELEMENT] * 100)


# --- large replies ----------------------------------------------------------------------------------------

POPS = {
    "LPOP": lambda client: client.lpop("queue", QUEUED),
    "BLMPOP": lambda client: client.blmpop(1, 1, "queue", direction="LEFT", count=QUEUED)[1],
    "EXEC": lambda client: client.pipeline().lpop("queue", QUEUED).execute()[0],
}


@pytest.mark.parametrize("pop", POPS)
def test_a_long_queue_is_read_and_popped(drop_in, pop):
    with beside_others(drop_in):
        fill_queue(drop_in.client)
        for _ in range(2):
            assert drop_in.client.lrange("queue", 0, -1) == [ELEMENT] * QUEUED

        assert POPS[pop](drop_in.client) == [ELEMENT] * QUEUED
        assert not drop_in.client.exists("queue")


def test_a_large_string_is_read_and_deleted(drop_in):
    with beside_others(drop_in):
        for _ in range(80):
            drop_in.client.append("large", ELEMENT * 250)
        assert drop_in.client.get("large") == drop_in.client.getdel("large") == ELEMENT * QUEUED


def test_a_reply_without_room_fails_only_its_command_and_changes_nothing(drop_in):
    with beside_others(drop_in), connected(drop_in) as client:
        fill_queue(client, count := 28_000)
        identity = client.client_id()

        pipeline = client.pipeline(transaction=False).incr("n").lpop("queue", count).incr("n")
        first, popped, second = pipeline.execute(raise_on_error=False)
        assert (first, second) == (1, 2)
        assert "the reply is too large" in str(popped)

        transaction = client.pipeline().incr("n").lrange("queue", 0, -1).incr("n")
        first, read, second = transaction.execute(raise_on_error=False)
        assert (first, second) == (3, 4)
        assert "the reply is too large" in str(read)
        assert (client.llen("queue"), client.client_id()) == (count, identity)


def test_a_reply_that_only_the_router_must_copy_is_refused(drop_in):
    with beside_others(drop_in):
        drop_in.client.set("large", ELEMENT * 2500)
        with pytest.raises(redis.ResponseError, match="too large"):
            drop_in.client.mget(["large"] * 60)
        assert drop_in.client.get("large") == ELEMENT * 2500


def test_a_script_that_has_written_gets_no_error_for_its_reply(drop_in):
    replying = "local t, s = {}, string.rep('x', 1e6) for n = 1, 480 do t[n] = s end return t"
    with beside_others(drop_in):
        with pytest.raises(redis.ResponseError, match="the reply is too large"):
            drop_in.client.eval(replying, 0)
        with pytest.raises(redis.ConnectionError):
            drop_in.client.eval(f"redis.call('INCR', 'n') {replying}", 0)
        assert drop_in.client.get("n") == b"1"


def test_a_burst_of_large_values_is_stored_or_fails_for_its_senders(drop_in):
    def send(_):
        with connected(drop_in) as client, suppress(redis.ResponseError, redis.ConnectionError):
            return client.set("large", ELEMENT * 2500) and client.get("large") == ELEMENT * 2500
        return False

    with beside_others(drop_in), ThreadPoolExecutor(8) as pool:
        assert any(list(pool.map(send, range(32))))


def test_a_transaction_near_the_limit_keeps_its_connection(drop_in):
    with beside_others(drop_in):
        transaction = drop_in.client.pipeline()
        for number in range(5500):
            transaction.set(number, bytes(MB // 100))

        with suppress(redis.OutOfMemoryError):
            assert all(transaction.execute())
        assert drop_in.client.exists(*range(5500)) in (0, 5500)


# --- very many arguments ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "count", "error"),
    [
        ("BLPOP", 1_000_000, "more than 256000 arguments"),
        ("SUBSCRIBE", 300_000, "more than 256000 arguments"),
        ("WATCH", 300_000, "more than 256000 arguments"),
        ("PSUBSCRIBE", 250_000, "its arguments do not fit"),
        ("DEL", 4_000_000, "its arguments do not fit"),
    ],
)
def test_too_many_arguments_are_refused(drop_in, words, count, error):
    with beside_others(drop_in), connected(drop_in) as client:
        with pytest.raises(redis.ResponseError, match=error):
            client.execute_command(words, *(b"%08d" % number for number in range(count)), 1)
        assert client.ping()


# --- Lua --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("step", ["t[n] = 'x' .. n", "t['x' .. n] = true", "t = {t, tostring(n)}"])
def test_a_script_that_keeps_small_values_for_ever_is_ended(drop_in, step):
    with surviving(drop_in, LIMIT_MB):
        fill_queue(drop_in.client)
        with pytest.raises(redis.ResponseError, match="not enough memory"):
            drop_in.client.eval(f"local t = {{}} for n = 1, 1e12 do {step} end", 0)


# --- loading ----------------------------------------------------------------------------------------------


def leave_pending(client):
    reading = """for n = 1, 2000 do redis.call('XADD', KEYS[1], '*', 'job', n) end
    redis.call('XREADGROUP', 'GROUP', 'workers', 'one', 'COUNT', 2000, 'STREAMS', KEYS[1], '>')"""
    client.xgroup_create("large", "workers", mkstream=True)
    for _ in range(400):
        client.eval(reading, 1, "large")
    return lambda: client.xpending("large", "workers")["pending"] == 800_000


def grow_string(client):
    for number in range(112):
        client.append("large", random.Random(number).randbytes(MB))
    return lambda: client.getrange("large", -MB, -1) == random.Random(111).randbytes(MB)


@pytest.mark.parametrize("write", [leave_pending, grow_string])
def test_what_was_saved_loads_again(drop_in, write):
    with real_container(LIMIT_MB) as group:
        try:
            assert drop_in.up_in(group).returncode == 0
            is_whole = write(drop_in.client)
            wait_until(lambda: has_caught_up(drop_in), "the replica has caught up")
            assert drop_in.client.save()
            kill_leftovers(drop_in.directory)
            drop_in.client.close()

            done = drop_in.up_in(group)
            assert done.returncode == 0, done.stderr
            assert is_whole()
        finally:
            kill_leftovers(drop_in.directory)
        assert kill_count(group) == 0


def test_a_large_value_moves_to_a_new_shard(drop_in):
    port, first = drop_in.client.get_connection_kwargs()["port"], drop_in.node_ports[0]
    drop_in.up = f"up --detach --shards 1 --replicas 0 --port {first} --router-port {port}"
    drop_in.up += " --set router-mode=proxy"
    with real_container(LIMIT_MB) as group:
        try:
            done = drop_in.up_in(group)
            assert done.returncode == 0, done.stderr
            for _ in range(50):
                drop_in.client.append("a", ELEMENT * 250)

            done = grapevine("scale", "--dir", str(drop_in.directory), "--shards", "2", "--yes")
            assert done.returncode == 0, done.stderr
            assert drop_in.client.get("a") == ELEMENT * 12_500
            with redis.Redis(port=first) as source:
                assert source.dbsize() == 0
        finally:
            kill_leftovers(drop_in.directory)
        assert kill_count(group) == 0
