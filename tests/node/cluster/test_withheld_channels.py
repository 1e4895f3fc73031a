"""A node asks a router for its channels before it publishes, in whatever way. The test plays the router."""

from contextlib import asynccontextmanager
from hashlib import sha1

import pytest
import trio

from foundation.slots import SLOT_COUNT, slot_of
from node.cluster import messages
from tests.node.cluster.parts import members
from tests.node.replication.parts import clients
from tests.support.oracle import Ours

pytestmark = [pytest.mark.slow, pytest.mark.extended]

SHARE = (b"HELLO", b"ROUTER", b"SUBSCRIBERS")
SCRIPT = b"return redis.call('publish', 'news', 'm')"
LIBRARY = b"#!lua name=lib\nredis.register_function('tell', function() %b end)" % SCRIPT
REQUESTS = {
    "publish": (b"PUBLISH", b"news", b"m"),
    "eval": (b"EVAL", SCRIPT, b"0"),
    "shebang": (b"EVAL", b"#!lua\n" + SCRIPT, b"0"),
    "evalsha": (b"EVALSHA", sha1(SCRIPT).hexdigest().encode(), b"0"),
    "fcall": (b"FCALL", b"tell", b"0"),
}
# What comes before the router connects, and so asks for nothing.
PREPARATIONS = ("none", "readonly", "queued")


@asynccontextmanager
async def lone_primary(directory, *settings):
    async with members(directory, *settings) as cluster:
        (member,) = await cluster.shard(0)
        async with clients(member.port, member.port, member.port) as connections:
            yield member, *connections


async def offer(router):
    await router.send(b"CLIENT", b"REPLY", b"SKIP")
    await router.send(b"HELLO", b"3", b"SETNAME", b"grapevine-router")
    return await router(*SHARE, b"ON-DEMAND")


async def await_ask(router):
    word, slots = await router.reply()
    assert (word, slots[slot_of(b"news")]) == (b"publishes", 1)


async def answer_ask(router):
    assert await router(*SHARE, b"subscribe", b"news", b"3") == b"OK"
    assert await router(*SHARE, b"TOLD") == b"OK"


@pytest.mark.parametrize("way", REQUESTS)
@pytest.mark.parametrize("preparation", PREPARATIONS)
async def test_the_first_message_counts_the_routers_clients(tmp_path, monkeypatch, way, preparation):
    monkeypatch.setattr(messages, "withheld_ms", lambda _: 60_000)
    async with lone_primary(tmp_path) as (_, client, router, late_router):
        await client(b"SCRIPT", b"LOAD", SCRIPT)
        await client(b"FUNCTION", b"LOAD", LIBRARY)
        request = REQUESTS[way]
        if preparation == "readonly":
            await client(b"READONLY")
        elif preparation == "queued":
            await client(b"MULTI")
            assert await client(*request) == b"QUEUED"
            request = (b"EXEC",)
        assert await offer(router) == bytes(SLOT_COUNT)

        await client.send(*request)
        await await_ask(router)
        await answer_ask(router)
        assert await client.reply() == ([3] if preparation == "queued" else 3)
        assert await router.reply() == [b"message", b"news", b"m"]
        assert await offer(late_router) == b"\1" * SLOT_COUNT  # the node's shard has all slots


@pytest.mark.parametrize("way", REQUESTS)
async def test_a_late_router_learns_that_it_may_have_missed_a_message(tmp_path, way):
    async with lone_primary(tmp_path) as (_, client, router, _):
        await client(b"SCRIPT", b"LOAD", SCRIPT)
        await client(b"FUNCTION", b"LOAD", LIBRARY)
        assert await client(*REQUESTS[way]) == 0
        assert (await offer(router))[slot_of(b"news")] == 1


async def test_a_script_that_calls_a_renamed_publish_asks_too(tmp_path, monkeypatch):
    monkeypatch.setattr(messages, "withheld_ms", lambda _: 60_000)
    async with lone_primary(tmp_path, "rename-commands=publish tell") as (_, client, router, _):
        await offer(router)
        await client.send(b"EVAL", SCRIPT.replace(b"publish", b"tell"), b"0")
        await await_ask(router)
        await answer_ask(router)
        assert await client.reply() == 3


async def test_a_long_script_does_not_use_up_the_wait_for_a_router(tmp_path, monkeypatch):
    monkeypatch.setattr(messages, "withheld_ms", lambda _: 2_000)
    async with lone_primary(tmp_path) as (member, client, router, other):
        await client(b"CONFIG", b"SET", b"busy-reply-threshold", b"1")
        await offer(router)
        await client.send(*REQUESTS["publish"])
        await await_ask(router)
        await other.send(b"EVAL", b"while true do end", b"0")
        await trio.sleep(2)  # the timer must have its chance
        assert await member.call("SCRIPT", "KILL") == b"OK"
        await other.reply()

        await answer_ask(router)
        assert await client.reply() == 3


async def test_a_silent_router_gets_the_messages_but_is_not_counted(tmp_path):
    async with lone_primary(tmp_path) as (_, client, router, _):
        await offer(router)
        for _ in range(2):
            assert await client(*REQUESTS["publish"]) == 0
        await await_ask(router)
        for _ in range(2):
            assert await router.reply() == [b"message", b"news", b"m"]


def test_a_node_keeps_its_slots_until_no_router_is_left():
    ours = Ours("cluster-enabled=yes")
    withheld = ours.engine.observer.pubsub.withheld
    withheld.on_asked = lambda _give_up: None
    first, second = ours.connect(), ours.connect()
    assert withheld.offer(first) == bytes(SLOT_COUNT)
    ours.call(*REQUESTS["publish"])

    ours.engine.set_clock_ms(ours.engine.now_ms, ours.engine.monotonic_now_ms + 3_600_000)
    assert withheld.offer(second)[slot_of(b"news")]
    withheld.forget(first)
    withheld.forget(second)
    assert withheld.offer(first) == bytes(SLOT_COUNT)
