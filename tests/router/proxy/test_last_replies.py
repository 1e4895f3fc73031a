"""Whyever the router closes a client, a pipeline with a write that has run is first answered whole."""

import socket
import time
from itertools import product

import pytest

from node.engine.proxy.pipeline import NOT_EXECUTED, OUTCOME_UNKNOWN
from tests.router.proxy.counting_shards import CLOSED, HANG_UP, HOLD, Shards
from tests.support.waiting import until

UNKNOWN = OUTCOME_UNKNOWN[1:-2].decode()
NOT_RUN = NOT_EXECUTED[1:-2].decode()
LOST = ["MULTI", "INCR s", "EXEC"]
# The primary of `s` is silent, and that of `t` answers.
PIPELINES = ["".join(keys) for keys in product("st", repeat=3) if "s" in keys]


@pytest.fixture
async def shards(nursery, tmp_path, monkeypatch):
    made = Shards(monkeypatch)
    await made.start(nursery, tmp_path)
    yield made
    await made.close()


@pytest.mark.parametrize("end", ["failover", "give_up", "dismiss"])
async def test_a_pipeline_with_a_write_that_has_run_is_answered_whole(shards, end):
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
        stays = end == "failover" and "t" in keys
        expected = [UNKNOWN if key == "s" else 1 for key in keys if "t" in keys]
        assert [await client.read() for _ in expected] == expected, keys
        assert await client("INCR t") == 1 if stays else await client.read() == CLOSED


async def test_a_dismissed_client_gets_its_replies_and_runs_nothing_more(shards):
    client = await shards.client("GET t")
    session = shards.session_of(client)
    shards.b.otherwise = b":1\r\n"
    assert session.feed(b"INCR t\r\nTIME\r\nINCR t\r\n") == b""

    shards.router.pump.dismiss(session, "a test")

    assert [await client.read() for _ in range(4)] == [1, NOT_RUN, NOT_RUN, CLOSED]


@pytest.mark.parametrize(("before", "lines"), [("PING", ["INCR s"]), ("PING", LOST), ("WATCH s", LOST)])
@pytest.mark.parametrize("is_one_pipeline", [True, False])
async def test_only_a_write_of_the_same_pipeline_replaces_the_close(shards, before, lines, is_one_pipeline):
    client = await shards.client("GET s", "GET t", before)
    session = shards.session_of(client)
    shards.b.otherwise = b":1\r\n"
    if not is_one_pipeline:
        assert await client("INCR t") == 1

    shards.a.otherwise = HANG_UP
    await client.send(*["INCR t"] * is_one_pipeline, *lines)

    if is_one_pipeline:
        replies = [await client.read() for _ in range(1 + len(lines))]
        assert (replies[0], replies[-1], session.closing) == (1, UNKNOWN, False)
    else:
        assert await client.read() == CLOSED


@pytest.mark.parametrize("large_piece", [0, 1])
@pytest.mark.parametrize("pipelines", [True, False])
async def test_large_input_continues_only_the_pipeline_of_a_client_that_has_some(
    shards, large_piece, pipelines
):
    client = await shards.client("GET s", *["SET t 1"] * pipelines, "GET t")
    pieces = [f"RPUSH {key} {'v' * (6_000 if at == large_piece else 1)}" for at, key in enumerate("ts")]
    shards.a.otherwise, shards.b.otherwise = HANG_UP, b":1\r\n"

    began_s = time.monotonic()
    assert await client(pieces[0]) == 1
    outcome = await client(pieces[1])
    has_stalled = time.monotonic() - began_s > 0.25
    assert outcome == (UNKNOWN if pipelines else CLOSED) or has_stalled


@pytest.mark.parametrize(("before", "ahead"), [("PING", []), ("PING", ["GET t"]), ("WATCH s", [])])
@pytest.mark.parametrize("commands_per_turn", [1, 1000])
async def test_a_lost_transaction_is_not_answered_in_part(shards, before, ahead, commands_per_turn):
    client = await shards.client("GET s", "GET t", before)
    shards.router.pump.commands_per_turn = commands_per_turn
    shards.a.otherwise, shards.b.otherwise = HANG_UP, b":1\r\n"

    await client.send(*ahead, *LOST)
    assert [await client.read() for _ in range(len(ahead) + 1)] == [1] * len(ahead) + [CLOSED]


async def test_a_crowd_gets_all_its_long_replies(shards):
    clients = [await shards.client("GET s", "GET t") for _ in range(30)]
    sessions = [shards.session_of(each) for each in clients]
    shards.a.otherwise, shards.b.otherwise = HOLD, "v" * 200_000
    for client in clients:
        await client.send("INCR s", "LPOP t")
    await until(lambda: all(each.would_repeat_write for each in sessions))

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
