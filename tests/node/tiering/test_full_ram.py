"""On a tiered node, no single command empties the cache or overfills the RAM, and hot values stay in it."""

import socket

import pytest
import redis

from client.ports import free_port
from tests.support.tiering import MB, fill, is_cold, tiered_node, tiering
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended
COUNT = 1_000
PAD = "x" * 20_000
IDS = range(COUNT)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    port = free_port()
    settings = ("tiering-max-bytes=400mb", f"memcached-port={port}")
    with tiered_node(tmp_path_factory.mktemp("tiering"), *settings) as client:
        client.memcached_port = port
        pipeline = client.pipeline(transaction=False)
        for number in IDS:
            pipeline.hset(f"hash:{number}", mapping={"weight": -number, "tag": "a", "pad": PAD})
            pipeline.execute_command("JSON.SET", f"json:{number}", "$", f'{{"n":{number},"pad":"{PAD}"}}')
            pipeline.set(f"text:{number}", PAD)
        pipeline.rpush("ids", *IDS)
        pipeline.execute()
        yield client


@pytest.mark.parametrize(
    ("words", "last"),
    [
        (("SORT", "ids", "BY", "hash:*->weight"), b"0"),
        (("SORT", "ids", "BY", "nosort", "GET", "hash:*->weight"), b"%d" % (1 - COUNT)),
        (("MGET", *(f"text:{number}" for number in IDS)), PAD.encode()),
        (("JSON.MGET", *(f"json:{number}" for number in IDS), "$.n"), b"[%d]" % (COUNT - 1)),
    ],
    ids=["SORT BY", "SORT GET", "MGET", "JSON.MGET"],
)
def test_a_command_over_many_cold_values_does_not_bring_them_all_in(node, words, last):
    node.config_resetstat()
    connection = node.connection_pool.get_connection()
    connection.send_command(*words)
    reply = connection.read_response()
    node.connection_pool.release(connection)
    assert (len(reply), reply[-1]) == (COUNT, last)
    assert tiering(node)["fetched_values"] * len(PAD) < 8 * MB  # of 20 MB; reads ahead take 1 MB at a time
    assert node.info("stats")["evicted_keys"] == 0


@pytest.mark.parametrize("command", ["PFCOUNT", "PFMERGE"])
def test_nor_does_one_over_many_sketches(node, command):
    node.pfadd("sketch", *range(9_000))
    sketch, names = node.get("sketch"), [f"sketch:{number}" for number in range(2 * COUNT)]
    pipeline = node.pipeline(transaction=False)
    for name in names:
        pipeline.set(name, sketch)
    pipeline.execute()
    node.config_resetstat()
    reply = node.execute_command(command, "merged", *names)
    assert tiering(node)["fetched_values"] * len(sketch) < 8 * MB  # of 24 MB
    assert (reply if command == "PFCOUNT" else node.pfcount("merged")) == node.pfcount("sketch")
    node.delete("merged", *names)


@pytest.mark.parametrize("kind", ["S", "Z"])
def test_nor_does_a_union(node, kind):
    shared, names = [b"%d" % number * 100 for number in range(100, 150)], [f"part:{number}" for number in IDS]
    pipeline = node.pipeline(transaction=False)
    for name in names:
        if kind == "S":
            pipeline.sadd(name, name, *shared)
        else:
            pipeline.zadd(name, dict.fromkeys([name, *shared], 1))
    pipeline.execute()
    node.config_resetstat()
    if kind == "S":
        assert node.sunion(names) == {*shared, *map(str.encode, names)}
    else:
        wanted = dict.fromkeys(shared, COUNT) | dict.fromkeys(map(str.encode, names), 1)
        assert dict(node.zunion(names, withscores=True)) == wanted
    assert tiering(node)["fetched_values"] * 15_000 < 8 * MB  # of 15 MB
    unite = node.sunionstore if kind == "S" else node.zunionstore
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        unite(names[0], [*names, "text:1"])
    assert unite(names[0], [*names, "none", *names[:9]]) == COUNT + len(shared)
    node.delete(*names)


def test_nor_does_memcacheds_get(node):
    with (
        socket.create_connection(("127.0.0.1", node.memcached_port), 60) as connection,
        connection.makefile("rb") as file,
    ):

        def heads(verb):
            connection.sendall(b"%b %b ids\r\n" % (verb, b" ".join(b"text:%d" % number for number in IDS)))
            found = []
            for head in iter(file.readline, b"END\r\n"):
                assert file.read(len(PAD) + 2) == PAD.encode() + b"\r\n"
                found.append(head)
            return found

        with_cas = heads(b"gets")  # this one stores their first cas values
        for verb in (b"get", b"gets"):
            node.config_resetstat()
            found = heads(verb)
            assert len(found) == COUNT
            assert tiering(node)["fetched_values"] * len(PAD) < 12 * MB  # of 20 MB
        assert found == with_cas


def test_an_index_that_does_not_fit_evicts_nothing_and_completes_with_more_memory(node):
    def found():
        try:
            reply = node.execute_command("FT.SEARCH", "i", "@tag:{a}", "LIMIT", 0, 0)
        except redis.OutOfMemoryError as error:
            return str(error)
        return reply[0] if isinstance(reply, list) else reply[b"total_results"]

    key_count = node.dbsize()
    node.execute_command("FT.CREATE", "i", "PREFIX", 1, "hash:", "SCHEMA", "tag", "TAG")
    wait_until(lambda: "must stay in RAM" in str(found()), "the backfill stops")
    fill(node, range(500))
    assert node.dbsize() == key_count + 500
    node.config_set("maxmemory", "64mb")
    wait_until(lambda: found() == COUNT, "the backfill completes")
    node.execute_command("FT.DROPINDEX", "i")
    node.config_set("maxmemory", "4mb")


@pytest.mark.parametrize("policy", ["allkeys-s3fifo", pytest.param("allkeys-lru", marks=pytest.mark.long)])
def test_hot_values_stay_in_ram_beside_a_slot_of_dead_ones(node, policy):
    node.flushall()
    node.config_set("maxmemory-policy", policy)
    hot = [f"key:{number}" for number in range(500)]
    fill(node, range(500))
    for turn in range(24):
        pipeline = node.pipeline(transaction=False)
        for at, key in enumerate(hot):
            pipeline.get(key).set(f"{{tenant}}{turn}:{at}", PAD[:1000])
        pipeline.execute()
        if turn == 11:
            node.config_resetstat()
    assert tiering(node)["spilled_values"] > 4_000
    assert tiering(node)["fetched_values"] < 60  # of 6,000 reads
    assert is_cold(node, "{tenant}0:0")
