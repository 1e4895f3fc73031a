"""On a tiered node, no single command empties the cache or overfills the RAM, and hot values stay in it."""

import pytest
import redis

from tests.support.tiering import MB, fill, is_cold, tiered_node, tiering
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
COUNT = 1_000
PAD = "x" * 20_000
IDS = range(COUNT)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with tiered_node(tmp_path_factory.mktemp("tiering"), "tiering-max-bytes=400mb") as client:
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
