"""Whichever node a client is led to has its script first, and no message overtakes a write."""

from __future__ import annotations

import hashlib

import pytest

from client.resp import encode_command
from node.engine.requests.routers import FLUSH_NOTICE
from node.engine.scripts.shard_scripts import EVALED, KEPT
from router.proxy import scripts
from router.proxy.repeats import commands_of
from router.proxy.scripts import Script, Scripts
from tests.support.proxy_nodes import OWNERS, Nodes, keys_of_all

TEXT = b"return redis.call('GET', KEYS[1])"
DIGEST = hashlib.sha1(TEXT, usedforsecurity=False).hexdigest().encode()
OFFER = [b"HELLO", b"ROUTER", b"OFFER", b"5", KEPT, TEXT]
GREETING = b"*2\r\n$10\r\nflush_mark\r\n:%d\r\n"
RUN = [b"EVALSHA", DIGEST, b"1", keys_of_all()[0]]


@pytest.fixture
def nodes() -> Nodes:
    made = Nodes()
    made.pool.scripts = Scripts()
    made.pool.scripts.add(DIGEST, Script(TEXT, KEPT))
    made.pool.scripts.on_greeting(made.backends[0].address, GREETING % 5)
    return made


def heard(nodes: Nodes, owner: int) -> list[list[bytes]]:
    """What this node was asked since the last time."""
    return list(commands_of(nodes.backends[owner].take_output()))


@pytest.mark.parametrize("digest", [DIGEST, DIGEST.upper()])
def test_each_node_receives_the_text_once_before_the_digest(nodes: Nodes, digest: bytes) -> None:
    client, keys = nodes.client(), keys_of_all()
    for owner in range(OWNERS):
        run = [b"EVALSHA", digest, b"1", keys[owner]]
        client.feed(encode_command(*run) * 2)
        assert heard(nodes, owner) == [OFFER, run, run]
        nodes.backends[owner].feed(b":5\r\n$1\r\nx\r\n$1\r\ny\r\n")
    assert client.take_output().endswith(b"$1\r\nx\r\n$1\r\ny\r\n")


@pytest.mark.parametrize("replies", [b"-LOADING wait\r\n" * 2, b":5\r\n-NOSCRIPT none\r\n"])
def test_a_node_that_lacks_the_text_receives_it_again(nodes: Nodes, replies: bytes) -> None:
    nodes.client().feed(encode_command(*RUN))
    heard(nodes, 0)
    nodes.backends[0].feed(replies)
    nodes.pool.scripts.ensure_scripts(nodes.backends[0], encode_command(*RUN))
    assert heard(nodes, 0) == [OFFER]


@pytest.mark.parametrize("mark", [0, 5, 6])
@pytest.mark.parametrize("way", ["notice", "greeting", "offer"])
def test_only_a_higher_flush_mark_drops_the_copies(nodes: Nodes, way: str, mark: int) -> None:
    backend, known = nodes.backends[0], nodes.pool.scripts
    if way == "notice":
        backend.resume()
        backend.feed(b"%b%d\r\n" % (FLUSH_NOTICE, mark))
    elif way == "greeting":
        known.on_greeting(backend.address, GREETING % mark)
    else:
        known.offer(backend, DIGEST)
        backend.feed(b":%d\r\n" % mark)
    assert (DIGEST in known.copies) == (mark <= 5)


def test_texts_do_not_fill_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scripts, "BYTES_MAX", 1_000)
    known = Scripts()
    known.add(DIGEST, Script(TEXT, KEPT))
    for number in range(2 * scripts.EVALED_MAX):
        known.add(b"%d" % number, Script(b"x", EVALED))
    assert DIGEST in known.copies, "EVAL makes nobody forget what was loaded"
    assert len(known.copies) == 1 + scripts.EVALED_MAX
    known.add(b"large", Script(b"x" * 990, KEPT))
    assert list(known.copies) == [b"large"]


def test_a_connection_does_not_keep_the_scripts_that_the_proxy_has_dropped(nodes: Nodes) -> None:
    for _ in range(10):
        nodes.pool.scripts.doubt([DIGEST])
        nodes.pool.scripts.offer(nodes.backends[0], DIGEST)
    assert len(nodes.backends[0].scripts) <= 3


@pytest.mark.parametrize(
    ("earlier", "line", "waits"),
    [
        ("SET a 1", "PUBLISH news 1", True),
        ("MSET a 1 b 1", "SPUBLISH b 1", True),
        ("FCALL f 1 a", "PUBLISH news 1", True),
        ("SET a 1", "FCALL f 1 b", True),
        ("SET a 1|SET b 1", "EVAL redis.call('Publish',1,1) 1 b", True),
        ("SET a 1", "EVAL redis.call(unpack(ARGV)) 1 b publish news 1", True),
        ("SET a 1", "EVAL_RO redis.call('GET',KEYS[1]) 1 b", False),
        ("SET b 1", "EVAL redis.call('Publish',1,1) 1 b", False),
        ("SET a 1", f"EVALSHA {DIGEST.decode()} 1 b", False),
        ("FCALL f 1 a", "FCALL f 1 b", False),
        ("GET a|PUBLISH news 0", "PUBLISH news 1", False),
    ],
)
def test_only_what_may_publish_waits_for_writes_to_other_slots(
    nodes: Nodes, earlier: str, line: str, waits: bool
) -> None:
    nodes.client().feed(b"".join(encode_command(*each.split()) for each in (*earlier.split("|"), line)))
    assert (line.encode().split() not in heard(nodes, 0)) == waits
