"""Whyever the router closes a client, that client first gets the reply to everything that has run."""

import socket
from itertools import product

import pytest

from node.engine.proxy.pipeline import OUTCOME_UNKNOWN
from tests.router.proxy.counting_shards import CLOSED, HOLD, Shards
from tests.support.waiting import until

UNKNOWN = OUTCOME_UNKNOWN[1:-2].decode()
# The primary of `s` is silent, and that of `t` answers.
PIPELINES = ["".join(keys) for keys in product("st", repeat=3) if "s" in keys]


@pytest.fixture
async def shards(nursery, tmp_path, monkeypatch):
    made = Shards(monkeypatch)
    await made.start(nursery, tmp_path)
    yield made
    await made.close()


@pytest.mark.parametrize("end", ["failover", "give_up", "dismiss"])
async def test_no_reply_stays_behind_a_missing_one(shards, end):
    clients = {keys: await shards.client("GET s", "GET t") for keys in PIPELINES}
    sessions = {keys: shards.session_of(client) for keys, client in clients.items()}
    counts = {keys: session.command_count for keys, session in sessions.items()}
    shards.a.otherwise, shards.b.otherwise = HOLD, b":1\r\n"
    for keys, client in clients.items():
        await client.send(*(f"INCR {key}" for key in keys))
    await until(lambda: all(each.command_count == counts[keys] + 3 for keys, each in sessions.items()))
    await until(lambda: all(each.in_flight == keys.count("s") for keys, each in sessions.items()))

    if end == "failover":
        shards.promote("s", "c")
    else:
        for session in sessions.values():
            getattr(shards.router.pump, end)(session, "a test")

    for keys, client in clients.items():
        stays = end == "failover" and "st" in keys
        expected = [UNKNOWN if key == "s" else 1 for key in (keys if stays else keys.rstrip("s"))]
        assert [await client.read() for _ in expected] == expected, keys
        assert await client("INCR t") == 1 if stays else await client.read() == CLOSED


async def test_a_dismissed_client_gets_its_replies_and_runs_nothing_more(shards):
    client = await shards.client("GET t")
    session = shards.session_of(client)
    shards.b.otherwise = b":1\r\n"
    assert session.feed(b"INCR t\r\nCLIENT INFO\r\nINCR t\r\n") == b""

    shards.router.pump.dismiss(session, "a test")

    assert [await client.read(), await client.read()] == [1, CLOSED]


async def test_a_crowd_gets_all_its_long_replies(shards):
    clients = [await shards.client("GET s", "GET t") for _ in range(30)]
    sessions = [shards.session_of(each) for each in clients]
    shards.a.otherwise, shards.b.otherwise = HOLD, "v" * 200_000
    for client in clients:
        await client.send("INCR s", "LPOP t")
    await until(lambda: all(each.has_waiting_replies for each in sessions))

    killer = await shards.client()
    assert [await killer("CLIENT KILL TYPE normal") for _ in range(2)] == [30, 0]

    for client in clients:
        assert [await client.read() for _ in range(3)] == [UNKNOWN, b"v" * 200_000, CLOSED]


async def test_an_idle_client_sees_its_dismissal_at_once(shards):
    client = await shards.client()
    shards.router.pump.dismiss(shards.session_of(client), "a test")

    with socket.socket(fileno=client.stream.socket.dup().detach()) as sock:
        sock.settimeout(5)  # the router cannot run meanwhile
        assert sock.recv(1) == b""


async def test_a_worker_that_gives_up_behind_a_closed_producer_takes_no_job(shards):
    producer, worker = await shards.client("GET s"), await shards.client()
    pushing, popping = shards.session_of(producer), shards.session_of(worker)
    shards.a.otherwise, shards.c.otherwise = HOLD, ["s", "job"]
    await producer.send("LPUSH s job")
    await producer.stream.send_eof()
    await until(lambda: pushing.leaves)
    await worker.send("BRPOP s 0")
    await worker.stream.send_eof()
    await until(lambda: popping.leaves or popping.closing)

    shards.promote("s", "c")

    assert await worker.read() == CLOSED
