"""What a client gets for a script that was lost with its node. The router is real, the nodes scripted."""

import hashlib

import pytest
import trio

from node.engine.requests.routers import CRASH_NOTICE
from router.proxy.proven_scripts import LONG_REQUEST_KEPT_MS, LOST_KEPT_MS, PROVEN_MAX, ProvenScripts
from tests.node.replication.parts import Client
from tests.router.proxy.scripted_nodes import CLOSED, Cluster

BLAMED = "may have been the cause"
SUCCESS = b"*1\r\n:1\r\n"
CALLS = ["EVAL a 1 KEY", "EVALSHA a 1 KEY", "FCALL a 1 KEY", "MULTI|EVAL a 1 KEY|EXEC"]


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    monkeypatch.setattr("router.proxy.node_connections.FENCES_FIELD", b"+OK")  # the nodes send notices
    made = Cluster()
    await made.start(nursery, tmp_path)
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def call(cluster, lines, key, *replies):
    """The outcome on a new connection, if the node gives these replies."""
    await cluster.client.stream.aclose()
    cluster.client = Client(await trio.open_tcp_stream("127.0.0.1", cluster.router.config.integer("port")))
    cluster.replies["a"] = list(replies)
    await cluster.send(lines.replace("KEY", key))
    return str(await cluster.outcome(lines.count("|") + 1))


@pytest.mark.parametrize("lines", CALLS)
async def test_a_nodes_last_words_outweigh_a_success(cluster, lines):
    await call(cluster, lines, "k", SUCCESS)
    assert BLAMED in await call(cluster, lines, "bad", CRASH_NOTICE)


@pytest.mark.parametrize("lines", CALLS)
async def test_a_success_excuses_one_loss_of_each_call(cluster, lines):
    await call(cluster, lines, "k", b"*1\r\n-ERR no\r\n" if "EXEC" in lines else b"-ERR no\r\n")
    assert BLAMED in await call(cluster, lines, "k", None)

    await call(cluster, lines, "k", SUCCESS)
    assert await call(cluster, lines, "bad", None) == CLOSED
    await call(cluster, lines, "k", SUCCESS)
    assert BLAMED in await call(cluster, lines, "bad", None)

    await call(cluster, lines, "bad", SUCCESS)
    assert await call(cluster, lines, "bad", None) == CLOSED


async def test_a_proven_read_is_resent_once(cluster):
    await call(cluster, "EVAL_RO a 1 KEY", "k", SUCCESS)
    assert await call(cluster, "EVAL_RO a 1 KEY", "k", None, SUCCESS) == "[1]"
    assert BLAMED in await call(cluster, "EVAL_RO a 1 KEY", "k", None, None)


def test_a_text_proves_its_digest_except_just_after_a_long_request():
    proven, calls = ProvenScripts(), [[b"EVALSHA", hashlib.sha1(b"a").hexdigest().encode(), b"0"]]
    proven.note_success([b"EVAL", b"a", b"0"])
    assert proven.excuse(calls, 5 + LONG_REQUEST_KEPT_MS, busy_ms=5) == calls
    assert proven.excuse(calls, 6 + LONG_REQUEST_KEPT_MS, busy_ms=5) == []


def test_what_it_keeps_is_bounded():
    proven = ProvenScripts()
    for number in range(PROVEN_MAX + 1):
        proven.note_success([b"FCALL", b"%d" % number, b"0"])
    assert len(proven.names) == PROVEN_MAX

    assert proven.excuse([[b"FCALL", b"1", b"0"]], 0, busy_ms=0) == []
    assert not proven.note_sent([b"FCALL", b"2", b"0"], LOST_KEPT_MS + 1)
    assert not proven.lost


def test_a_call_that_comes_back_with_its_text_is_the_same_call():
    proven, by_text = ProvenScripts(), [b"EVAL", b"a", b"0", b"bad"]
    by_digest = [b"evalsha", hashlib.sha1(b"a").hexdigest().encode(), b"0", b"bad"]
    proven.note_success([b"EVAL", b"a", b"0"])
    assert proven.excuse([by_digest], 0, busy_ms=0) == []

    proven.note_sent(by_text, 1)
    assert proven.excuse([by_text], 2, busy_ms=0) == [by_text]


@pytest.mark.parametrize(
    "change", ["FUNCTION LOAD REPLACE new", "FUNCTION RESTORE new", "MULTI|FUNCTION LOAD REPLACE new|EXEC"]
)
async def test_a_replaced_function_must_succeed_again(cluster, change):
    for lines in ("FCALL f 1 KEY", "EVAL a 1 KEY"):
        await call(cluster, lines, "k", SUCCESS)
    assert await call(cluster, change, "", SUCCESS) == "[1]"

    assert BLAMED in await call(cluster, "FCALL f 1 KEY", "k", None)
    assert await call(cluster, "EVAL a 1 KEY", "k", None) == CLOSED
