"""JSON over real connections: redis-py, and the commands that run in steps."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import redis

from node.engine.requests.session import Session
from tests.support.oracle import NodeServer, Ours
from tests.support.protocol import request

LARGE = json.dumps([*range(150_000), "é\n" * 50_000], separators=(",", ":"), ensure_ascii=False)


@pytest.fixture
def client(node_server: NodeServer) -> Iterator[Any]:
    with redis.Redis("127.0.0.1", node_server.port, decode_responses=True, protocol=2) as client:
        client.flushall()  # other modules share the server
        yield client
        client.delete("doc", "other")


@pytest.mark.usefixtures("client")
@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_works_unmodified(node_server: NodeServer, protocol: int) -> None:
    with redis.Redis("127.0.0.1", node_server.port, decode_responses=True, protocol=protocol) as client:
        documents: Any = client.json()
        assert documents.mset([("doc", "$", {"n": 1, "tags": ["ä"], "on": False}), ("other", "$", {"n": 5})])
        assert documents.numincrby("doc", "$.n", 0.5) == [1.5]
        assert documents.arrappend("doc", "$.tags", "b", {"c": None}) == [3]
        assert documents.arrpop("doc", ".tags") == {"c": None}
        assert documents.toggle("doc", ".on") is True
        assert documents.type("doc", "$.n") == (["number"] if protocol == 2 else [["number"]])
        assert documents.merge("doc", "$", {"on": None})
        assert documents.get("doc") == {"n": 1.5, "tags": ["ä", "b"]}
        assert documents.mget(["doc", "none", "other"], "$.n") == [[1.5], None, [5]]


def test_large_documents_keep_the_order_of_a_pipeline(client: Any) -> None:
    pipeline = client.pipeline(transaction=False)
    pipeline.execute_command("JSON.SET", "doc", "$", LARGE)
    pipeline.execute_command("JSON.SET", "doc", "$", LARGE[:-1])
    pipeline.execute_command("JSON.GET", "doc", "$[*]")
    pipeline.execute_command("JSON.SET", "doc", "$[0]", LARGE)
    pipeline.execute_command("JSON.GET", "doc", "[0]")
    pipeline.execute_command("JSON.GET", "doc", "..none")
    stored, cut, whole, nested, part, missing = pipeline.execute(raise_on_error=False)
    assert [stored, whole == LARGE, nested, part == LARGE] == ["OK", True, "OK", True]
    assert "EOF while parsing" in str(cut)
    assert "Path does not exist" in str(missing)


def test_a_long_read_shows_one_moment_while_another_client_writes(client: Any) -> None:
    client.execute_command("JSON.SET", "doc", "$", LARGE)
    reader = client.connection_pool.get_connection()
    reader.send_command("JSON.GET", "doc")
    while not reader.can_read():
        client.execute_command("JSON.NUMINCRBY", "doc", "$[0,-2]", 1000)
    seen = json.loads(reader.read_response())
    assert seen[-2] - seen[0] == 149_999


def test_a_write_that_is_parsed_in_steps_obeys_a_pause_that_began_meanwhile(client: Any) -> None:
    writer = client.connection_pool.get_connection()
    with client.monitor() as monitor:
        writer.send_command("JSON.SET", "doc", "$", f"[{'0,' * 1_000_000}0]")
        monitor.connection.can_read(timeout=60)  # the command has begun
    client.client_pause(60_000, all=False)
    seen = {client.exists("doc") for _ in range(200)}  # more turns than the parser needs
    client.client_unpause()
    assert len(seen) == 1
    assert writer.read_response() == "OK"
    assert client.execute_command("JSON.ARRLEN", "doc") == 1_000_001


@contextmanager
def begun(ours: Ours, words: list[bytes]) -> Iterator[tuple[Session, socket.socket]]:
    """A client whose command has started to run in steps."""
    near, far = socket.socketpair()
    with near:
        near.settimeout(30)
        far.setblocking(False)
        session, data = ours.connect(), request(words)
        ours.pump.adopt(far.detach(), session)
        for at in range(0, len(data), 8192):
            near.sendall(data[at : at + 8192])
            ours.pump.run(0, 0)
        assert session.blocked
        yield session, near
        ours.pump.close(session)


def becomes_idle(ours: Ours) -> bool:
    return not all(ours.pump.run(0, 0) for _ in range(1000))


@pytest.mark.parametrize("words", [[b"JSON.GET", b"doc"], [b"JSON.SET", b"other", b"$", LARGE.encode()]])
def test_a_long_command_yields_and_frees_its_memory_if_the_client_leaves(
    ours: Ours, words: list[bytes]
) -> None:
    ours.call(b"JSON.SET", b"doc", b"$", LARGE.encode())
    with begun(ours, words):
        assert ours.value(b"DEL", b"doc", b"other") == 1
    ours.engine.keyspace.free_some(10_000)
    assert ours.engine.keyspace.memory()["loose_bytes"] == 0


def test_a_paused_write_in_steps_uses_no_processor(ours: Ours) -> None:
    with begun(ours, [b"JSON.SET", b"doc", b"$", LARGE.encode()]) as (session, near):
        ours.call(b"CLIENT", b"PAUSE", b"60000", b"WRITE")
        assert becomes_idle(ours)
        assert session.blocked
        ours.call(b"CLIENT", b"UNPAUSE")
        assert becomes_idle(ours)
        assert near.recv(100) == b"+OK\r\n"


def test_a_long_read_hides_an_unconfirmed_write_if_its_primary_steps_down(ours: Ours) -> None:
    ours.call(b"JSON.SET", b"doc", b"$", LARGE.encode())
    ours.engine.gate.close(1)
    with begun(ours, [b"JSON.GET", b"doc"]) as (_, near):
        ours.engine.gate.open()
        assert becomes_idle(ours)
        assert near.recv(100).startswith(b"-TRYAGAIN ")
