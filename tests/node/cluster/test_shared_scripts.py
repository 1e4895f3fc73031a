"""A kept script reaches the replicas once, whether a client loads it or a router offers it."""

import hashlib

import pytest
import trio

from node.engine.requests.reply import ROUTER_NAME
from node.engine.scripts.shard_scripts import KEPT
from tests.node.cluster.parts import members
from tests.node.replication.parts import Client
from tests.support.waiting import until

TEXT = b"return 'a text that no other message of the stream has'"
DIGEST = hashlib.sha1(TEXT, usedforsecurity=False).hexdigest()
LOAD = [b"SCRIPT", b"LOAD", TEXT]
OFFER = [b"HELLO", b"ROUTER", b"OFFER", b"0", KEPT, TEXT]


@pytest.mark.parametrize("first", [LOAD, OFFER, [b"EVAL", TEXT, b"0"]], ids=["load", "offer", "eval"])
async def test_the_stream_has_it_once(tmp_path, monkeypatch, first):
    async with members(tmp_path) as cluster:
        primary, replica = await cluster.shard(1)
        feeder, messages = primary.node.replication.feeder, []
        append = feeder.append
        monkeypatch.setattr(feeder, "append", lambda words: messages.append(words[-1]) or append(words))

        async with await trio.open_tcp_stream("127.0.0.1", primary.port) as stream:
            client = Client(stream)
            for words in ([b"CLIENT", b"SETNAME", ROUTER_NAME], first, LOAD, OFFER, LOAD):
                assert not isinstance(await client(*words), RuntimeError)

        async def is_at_replica():
            return await replica.call("SCRIPT", "EXISTS", DIGEST) == [1]

        await until(is_at_replica)
        assert messages.count(KEPT + TEXT) == 1
