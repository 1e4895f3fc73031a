"""No message overtakes a write of its client, and a pipeline of both stays a pipeline."""

from __future__ import annotations

import random

import pytest

from client.resp import encode_command
from node.engine.proxy.hot import Hot
from node.engine.structures.whole_databases import prefix_of
from router.proxy.repeats import commands_of
from tests.support.proxy_nodes import OWNERS, Nodes, keys_of_all
from tests.support.seeds import seeds

PAIRS = 300
PUBLISHING_SCRIPT = "EVAL redis.call('publish',1,1) 1 b#"
WRITES = ("SET a# 1", "MSET a# 1 c# 1", "DEL a# c#", "XADD a# * f v", "EVAL return 1 a#")
NEXT_REQUESTS = ("SET b# 1", "GET b#", "MGET b# d#", "EVAL return 1 b#", "PUBLISH news 1", "SPUBLISH b# 1")


def cluster(shape: str) -> Nodes:
    nodes = Nodes()
    for backend in nodes.backends:
        backend.fences_messages = True
    if shape == "one shard":
        nodes.engine.set_slot_range(0, 16_383, 0)
        nodes.pool.connect(nodes.backends[:1], None, True)
    elif shape != "three shards":
        nodes.pool.prefix = prefix_of(int(shape.removeprefix("whole database ")))
    return nodes


def round_trips(nodes: Nodes, *lines: str) -> int:
    """For a pipeline that repeats these lines, with other keys each time."""
    requests = [encode_command(*line.replace("#", str(at)).split()) for at in range(PAIRS) for line in lines]
    client = nodes.client()
    client.feed(b"".join(requests))

    count = 0
    unread = [b""] * OWNERS
    while client.has_request_under_way:
        count += 1
        asked = [before + each.take_output() for before, each in zip(unread, nodes.backends, strict=True)]
        replies = [b"".join(map(reply_to, commands_of(each))) for each in asked]
        unread = [backend.feed(each) for backend, each in zip(nodes.backends, replies, strict=True)]
        client.feed(b"")
        assert count <= len(requests)
    assert client.command_count == len(requests)
    return count


def reply_to(words: list[bytes]) -> bytes:
    return b"+OK\r\n" if words[0].upper() in (b"SET", b"MSET") else b":1\r\n"


@pytest.mark.parametrize(
    "shape", ["one shard", "three shards", *(f"whole database {each}" for each in (1, 2, 3))]
)
def test_no_pair_of_a_write_and_a_forwarded_request_takes_a_round_trip_of_its_own(shape: str) -> None:
    for write in WRITES:
        plain = round_trips(cluster(shape), write, "SET b# 1")
        assert plain < PAIRS // 8
        for line in NEXT_REQUESTS:
            assert round_trips(cluster(shape), write, line) <= 2 * plain + 2, (write, line)


@pytest.mark.parametrize("shape", ["one shard", "whole database 1"])
@pytest.mark.parametrize("script", [PUBLISHING_SCRIPT, "FCALL f 1 b#"])
def test_a_script_that_may_publish_follows_the_writes_to_its_node_at_once(shape: str, script: str) -> None:
    assert round_trips(cluster(shape), "SET a# 1", script) == round_trips(
        cluster(shape), "SET a# 1", "SET b# 1"
    )


@pytest.mark.parametrize("reason", ["a node of 0.10", "hot keys"])
@pytest.mark.parametrize("key", ["a", "{06S}"], ids=["any slot", "slot 0"])
def test_a_message_stays_behind_where_the_node_alone_cannot_keep_the_order(reason: str, key: str) -> None:
    nodes = cluster("one shard")
    if reason == "hot keys":
        nodes.pool.hot = Hot()
        nodes.pool.hot.keep_ms = 100
    else:
        nodes.backends[0].fences_messages = False

    nodes.client().feed(encode_command("SET", key, 1) + encode_command("PUBLISH", "news", 1))
    assert nodes.backends[0].take_output() == encode_command("SET", key, 1)


def test_a_script_that_may_publish_does_not_overtake_a_deferred_message() -> None:
    nodes, key = cluster("three shards"), keys_of_all()[1].decode()
    lines = (f"SET {key} 1", "PUBLISH news 1", PUBLISHING_SCRIPT.replace("b#", key))
    nodes.client().feed(b"".join(encode_command(*line.split()) for line in lines))
    assert [each.owed for each in nodes.backends] == [0, 1, 0]


@pytest.mark.parametrize("seed", seeds(20))
def test_each_message_runs_once_in_order_and_after_the_writes_ahead_of_it(seed: int) -> None:
    """The nodes answer at random, refuse, and lose their connections. The test resends as retries.py does."""
    rng, nodes, keys = random.Random(seed), cluster("three shards"), keys_of_all()
    sent = [
        [b"PUBLISH", b"news", b"%d" % at] if rng.random() < 0.4 else [b"APPEND", rng.choice(keys), b"%d" % at]
        for at in range(200)
    ]
    has_run: set[int] = set()
    asked: list[list[list[bytes]]] = [[] for _ in range(OWNERS)]
    is_fenced = [False] * OWNERS

    def run(words: list[bytes]) -> bytes:
        at = int(words[2])
        assert at not in has_run
        assert words[0] != b"PUBLISH" or has_run >= set(range(at))
        has_run.add(at)
        return b":%d\r\n" % at

    client = nodes.client()
    output = client.feed(b"".join(encode_command(*words) for words in sent))
    for _ in range(100_000):
        owner = rng.randrange(OWNERS)
        backend = nodes.backends[owner]
        if rng.random() < 0.01 and not asked[owner]:
            backend.fail()
            nodes.backends[owner] = nodes.connected()
            nodes.backends[owner].fences_messages = True
            nodes.pool.connect([None] * OWNERS)  # for the next reply
        else:
            asked[owner] += commands_of(backend.take_output())
            if asked[owner]:
                is_fenced[owner] |= rng.random() < 0.02
                words = asked[owner].pop(0)
                reply = b"-TRYAGAIN no\r\n" if is_fenced[owner] else run(words)
                asked[owner] += commands_of(backend.feed(reply))
            nodes.pool.connect(list(nodes.backends), None, rng.random() < 0.02)

        if client.retry_count and not client.in_flight:
            is_fenced = [False] * OWNERS
            for number, _, _, request, _ in client.to_resend():
                client.answer(number, run(next(commands_of(request))))
        output += client.feed(b"")
        if len(has_run) == len(sent) and not client.has_request_under_way:
            break
    assert output == b"".join(b":%d\r\n" % at for at in range(len(sent)))
