"""Clients tell a script to one server: whichever node they are led to has it before it is asked to run it."""

from __future__ import annotations

import hashlib

import pytest

from client.resp import encode_command
from router.proxy import scripts
from router.proxy.repeats import commands_of
from router.proxy.scripts import Scripts
from tests.support.proxy_nodes import OWNERS, Nodes, keys_of_all

TEXT = b"return redis.call('GET', KEYS[1])"
DIGEST = hashlib.sha1(TEXT, usedforsecurity=False).hexdigest().encode()
LOAD = [b"SCRIPT", b"LOAD", TEXT]


@pytest.fixture
def nodes() -> Nodes:
    made = Nodes()
    made.pool.scripts = Scripts()
    return made


def heard(nodes: Nodes, owner: int) -> list[list[bytes]]:
    """What this node was asked since the last time."""
    return list(commands_of(nodes.backends[owner].take_output()))


@pytest.mark.parametrize("digest", [DIGEST, DIGEST.upper()])
def test_each_node_receives_the_text_once_before_the_digest(nodes: Nodes, digest: bytes) -> None:
    client, keys = nodes.client(), keys_of_all()
    client.feed(encode_command("EVAL", TEXT, 1, keys[0]))
    heard(nodes, 0)
    nodes.backends[0].feed(b"$-1\r\n")
    for owner in range(OWNERS):
        run = [b"EVALSHA", digest, b"1", keys[owner]]
        client.feed(encode_command(*run) * 2)
        assert heard(nodes, owner) == [LOAD, run, run]
        nodes.backends[owner].feed(b"$40\r\n%b\r\n$1\r\nx\r\n$1\r\ny\r\n" % DIGEST)
    assert client.take_output().endswith(b"$1\r\nx\r\n$1\r\ny\r\n")


def test_a_node_that_refused_the_text_receives_it_again(nodes: Nodes) -> None:
    client, key = nodes.client(), keys_of_all()[0]
    nodes.pool.scripts.load(TEXT)
    run = encode_command("EVALSHA", DIGEST, 1, key)
    client.feed(run)
    nodes.backends[0].feed(b"-LOADING wait\r\n-LOADING wait\r\n")
    assert nodes.refused == [client]
    heard(nodes, 0)
    nodes.pool.scripts.ensure_scripts(nodes.backends[0], run)
    assert heard(nodes, 0) == [LOAD]


def test_an_unknown_digest_is_forwarded(nodes: Nodes) -> None:
    client, key = nodes.client(), keys_of_all()[0]
    client.feed(encode_command("EVALSHA", DIGEST, 1, key))
    assert heard(nodes, 0) == [[b"EVALSHA", DIGEST, b"1", key]]


def test_script_flush_forgets_who_has_it(nodes: Nodes) -> None:
    known: Scripts = nodes.pool.scripts
    run = encode_command("EVALSHA", DIGEST, 1, "k")
    known.answer(LOAD, b"$40\r\n%b\r\n" % DIGEST)
    known.ensure_scripts(nodes.backends[0], run)
    assert (
        known.answer([b"SCRIPT", b"EXISTS", DIGEST, b"0" * 40], b"*2\r\n:0\r\n:0\r\n")
        == b"*2\r\n:1\r\n:0\r\n"
    )
    known.ensure_scripts(nodes.backends[0], run)  # somebody else had flushed them
    known.answer([b"SCRIPT", b"FLUSH"], b"+OK\r\n")
    assert known.answer([b"SCRIPT", b"EXISTS", DIGEST], b"*1\r\n:0\r\n") == b"*1\r\n:0\r\n"
    known.ensure_scripts(nodes.backends[0], run)
    known.load(TEXT)
    known.ensure_scripts(nodes.backends[0], run)
    assert heard(nodes, 0) == [LOAD] * 3


def test_texts_do_not_fill_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scripts, "LOADED_BYTES_MAX", 100)
    known = Scripts()
    known.load(TEXT)
    for number in range(2 * scripts.EVALED_MAX):
        known.run(b"return %d" % number)
    assert known.find(DIGEST) is not None, "EVAL makes nobody forget what was loaded"
    assert len(known._evaled) == scripts.EVALED_MAX
    known.load(b"return '%b'" % (b"x" * 90))
    assert known.find(DIGEST) is None


def test_a_connection_does_not_keep_the_scripts_that_the_proxy_has_dropped(nodes: Nodes) -> None:
    for _ in range(10):
        nodes.pool.scripts.flush()
        nodes.pool.scripts.load(TEXT)
        nodes.pool.scripts.asked_for(nodes.backends[0], "evalsha", DIGEST)
    assert len(nodes.backends[0].scripts) <= 3
