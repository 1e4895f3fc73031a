"""No command that applications send all day stops a pipeline, and none changes the order of its effects."""

import random
from contextlib import AsyncExitStack

import pytest
import trio

from bench.harness import calls
from bench.harness.samples import rows
from client.resp import encode_command
from node.commands import all_commands
from node.replication.failover_command import FOREVER_MS
from router.proxy import command_routing
from router.proxy.command_routing import routing_of, rule_of
from tests.node.replication.parts import Client
from tests.router.proxy.one_shard import proxy_for
from tests.support.in_process import pipeline, start_node
from tests.support.seeds import seeds
from tests.support.waiting import until

pytestmark = pytest.mark.slow

# The commands that wait for their client's earlier reads, by the reason. So does what is for administrators.
STOPS = {
    "a connection sends it once": "auth hello reset quit asking readonly readwrite client|prefix",
    "it takes a node connection of its own": "watch",
    "only a node can count the copies, once the earlier writes have run": "wait waitaof",
    "it changes every shard": (
        "flushdb flushall invalidate script|flush function|delete function|flush function|load"
        " function|restore auditlog|delete-by-pattern"
    ),
    "it must reach a busy node, or search the nodes": "script|kill script|show function|kill function|stats",
    "it is a long report": "memory|compression memory|doctor memory|malloc-stats memory|purge",
    "it is for routers": "memcached",
}
# Those whose requests in the benchmarks would not wait, or would also change the connection.
LINES = {
    "client|tracking": "CLIENT TRACKING ON OPTIN",
    "client|caching": "CLIENT CACHING YES|GET k",
    "xread": "XADD s * f v|XREAD BLOCK 1000 STREAMS s 0",
    "xreadgroup": "XADD s * f v|XREADGROUP GROUP g c BLOCK 1000 STREAMS s >",
}
FORWARDED = {getattr(command_routing, name) for name in ("ONE", "VALUES", "SUM", "PAIRS", "SCRIPT", "MERGED")}


def encoded(lines):
    return [encode_command(*line.split()) for line in lines.split("|")]


class Scene:
    def __init__(self, node, node_address, router, address, stack):
        self.node, self.node_address, self.router, self.address = node, node_address, router, address
        self._stack = stack

    async def connect(self, address=None):
        address = address or self.address
        stream = await trio.open_tcp_stream(address.host, address.port)
        return Client(await self._stack.enter_async_context(stream))

    async def session_of(self, client):
        return self.router.pump.sessions[await client(b"CLIENT", b"ID")]

    async def until_waiting(self):
        await until(lambda: any(each.blocked for each in self.node.pump.sessions.values()))


async def send(client, requests):
    await client.stream.send_all(b"".join(requests))


async def ask(client, requests):
    await send(client, requests)
    return [await client.reply() for _ in requests]


@pytest.fixture
async def scene(nursery, tmp_path):
    node, node_address = await start_node(nursery, tmp_path)
    async with proxy_for(node_address, tmp_path) as (router, address), AsyncExitStack() as stack:
        yield Scene(node, node_address, router, address, stack)


def is_served_apart(spec):
    """Whether the proxy does more than to forward it, or to refuse it."""
    if spec.group == "search":  # one primary gathers, on a borrowed connection
        return False
    return routing_of(spec) not in FORWARDED and "admin" not in spec.flags


async def goes_on(scene, spec):
    """Whether the router takes a read, the command and another read while the node answers nothing."""
    made = calls.make_calls(spec, 2, tag=b"{t}")
    first, second = [encoded(LINES[spec.name])] * 2 if spec.name in LINES else made.calls
    client = await scene.connect()
    session = await scene.session_of(client)

    opening = encoded("FLUSHALL|XGROUP CREATE s g 0 MKSTREAM")
    opening += encoded(LINES["client|tracking"]) * (spec.name == "client|caching")
    await ask(client, opening + made.model + made.copies)
    for _ in range(2):  # the router learns its way
        await ask(client, first)

    requests = [*encoded("GET k"), *second, *encoded("GET k")]
    end_bytes = session.input_bytes + sum(map(len, requests))
    scene.node.engine.pause(FOREVER_MS, True)
    await send(client, requests)
    with trio.move_on_after(2):
        await until(lambda: session.taken_bytes == end_bytes)
    has_taken_all = session.taken_bytes == end_bytes

    scene.node.engine.unpause()
    scene.node.pump.resume_stalled()
    assert len([await client.reply() for _ in requests]) == len(requests)
    return has_taken_all


async def test_each_command_of_the_table_joins_a_pipeline_or_has_a_reason(scene):
    registry = scene.router.engine.registry
    routings = command_routing.routings_of(registry, all_commands())
    served = [
        spec
        for spec in rows()
        if is_served_apart(spec) and routings[registry.get(spec.name).number] != command_routing.REFUSED
    ]
    stops = {name for names in STOPS.values() for name in names.split()}
    assert stops <= {spec.name for spec in served}

    others = [spec for spec in served if spec.name not in stops]
    assert {"blocking", "subscription", "connection"} <= set(map(rule_of, others))
    assert [spec.name for spec in others if not await goes_on(scene, spec)] == []


async def test_pops_that_find_their_jobs_borrow_no_connection(scene):
    client = await scene.connect()
    await ask(client, encoded("SELECT 1|GET k"))
    connections = set(scene.node.pump.sessions)

    replies = await ask(client, encoded("|".join(f"RPUSH q {n}|BLPOP q 0|LLEN q" for n in range(200))))
    assert replies == [each for n in range(200) for each in (1, [b"q", b"%d" % n], 0)]
    assert set(scene.node.pump.sessions) == connections


@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize(
    ("wait", "push"),
    [
        ("BLPOP {k}q 0", "RPUSH {k}q job"),
        ("BLMOVE {k}q {k}r LEFT LEFT 0", "RPUSH {k}q job"),
        ("BZMPOP 0 1 {k}q MIN", "ZADD {k}q 1 job"),
        ("XREAD BLOCK 0 STREAMS {k}q $", "XADD {k}q * f job"),
    ],
)
async def test_nothing_behind_a_pop_runs_while_that_waits(scene, database, wait, push):
    client, other = await scene.connect(), await scene.connect()
    for each in (client, other):
        await ask(each, encoded(f"SELECT {database}|GET k"))

    requests = encoded(f"RPUSH l a b|BLPOP l 0|INCR n|{wait}|GET n|INCR n|BLPOP l 0|PING")
    await send(client, requests)
    await scene.until_waiting()
    assert await ask(other, encoded("GET n|LLEN l|INCRBY n 10")) == [b"1", 1, 11]
    await ask(other, encoded(push))

    replies = [await client.reply() for _ in requests]
    assert "job" in str(replies.pop(3))
    assert replies == [2, [b"l", b"a"], 1, b"11", 12, [b"l", b"b"], b"PONG"]
    [errors] = await pipeline(scene.node_address, "INFO errorstats")
    assert "SKIPPED" not in str(errors)


@pytest.mark.parametrize("seed", seeds(3))
async def test_pops_in_any_pieces_equal_those_at_a_node(scene, seed):
    chance = random.Random(seed)
    lines = (
        "RPUSH q a b",
        "BLPOP q 0.001",
        "BLPOP q 0.001",
        "BLPOP n 1",
        "INCR n",
        "LLEN q",
        "PING",
        "BLPOP q -1",
    )
    large = encode_command("APPEND", "text", "x" * 70_000)
    requests = [large if chance.random() < 0.03 else encoded(chance.choice(lines))[0] for _ in range(150)]
    requests = [*encoded("FLUSHALL|INCR n"), *requests]
    expected = [repr(each) for each in await ask(await scene.connect(scene.node_address), requests)]

    client, rest = await scene.connect(), b"".join(requests)
    while rest:
        size = chance.choice((7, 300, 20_000))
        await client.stream.send_all(rest[:size])
        rest = rest[size:]
    assert [repr(await client.reply()) for _ in requests] == expected


@pytest.mark.parametrize("seed", seeds(5))
async def test_subscriptions_in_a_pipeline_equal_those_at_a_node(scene, seed):
    chance = random.Random(seed)
    ours, theirs = await scene.connect(), await scene.connect(scene.node_address)
    publisher = await scene.connect()

    async def frames(client, requests):
        await send(client, [*requests, encode_command("PING", "end")])
        found = []
        while (frame := await client.reply()) not in (b"end", [b"pong", b"end"]):
            found.append(repr(frame))
        return found

    for _ in range(20):
        kind = chance.choice(("", "P"))
        lines = [
            f"{kind}SUBSCRIBE {chance.choice(('a', 'b', 'c', 'a b', 'c c'))}",
            f"{kind}UNSUBSCRIBE {chance.choice(('a', 'b', 'c', 'b c'))}",
            *("SUBSCRIBE a", "UNSUBSCRIBE a", "SUBSCRIBE b", "UNSUBSCRIBE b", "PING", "GET k"),
        ]
        requests = encoded("|".join(chance.choices(lines, k=chance.randint(1, 12))))
        assert await frames(ours, requests) == await frames(theirs, requests)

        counts = await ask(publisher, encoded("PUBLISH a 1|PUBLISH b 2|PUBLISH c 3"))
        heard = await frames(theirs, [])
        assert sum(counts) == 2 * len(heard)
        assert [repr(await ours.reply()) for _ in heard] == heard


async def test_a_run_of_subscriptions_is_one_request_at_the_node(scene):
    client = await scene.connect()
    await ask(client, encoded("SUBSCRIBE first"))
    hello = scene.node.engine.registry.get("hello")
    before = hello.calls

    replies = await ask(client, encoded("|".join(f"SUBSCRIBE c{n}" for n in range(100))))
    assert [each[2] for each in replies] == list(range(2, 102))
    assert hello.calls - before == 1


async def test_a_setting_is_repeated_only_for_the_clients_that_have_it(scene):
    client, other = await scene.connect(), await scene.connect()
    for _ in range(3):
        assert await ask(other, encoded("CLIENT GETREDIR|CLIENT TRACKING OFF")) == [-1, b"OK"]
        lines = "CLIENT TRACKING ON|CLIENT TRACKING ON|CLIENT GETREDIR|CLIENT TRACKING OFF|CLIENT GETREDIR"
        assert await ask(client, encoded(lines)) == [b"OK", b"OK", 0, b"OK", -1]


async def lose_connection_under(scene, client, lines):
    """Sends a pipeline, and ends the router's connection before the node has run any of it."""
    scene.node.engine.pause(FOREVER_MS, True)
    await send(client, encoded(f"GET first|{lines}"))
    await until(lambda: any(each.stalled for each in scene.node.pump.sessions.values()))

    [shared] = [each for each in scene.node.pump.sessions.values() if each.stalled]
    scene.node.pump.close(shared)
    scene.node.engine.unpause()


async def test_a_stream_read_outlasts_a_broken_connection(scene):
    client, other = await scene.connect(), await scene.connect(scene.node_address)
    await ask(client, encoded("SET k 1"))
    await lose_connection_under(scene, client, "XREAD BLOCK 0 STREAMS s 0|GET k")

    await scene.until_waiting()
    await ask(other, encoded("SET k 2|XADD s 1-1 f v"))
    assert [await client.reply() for _ in range(3)] == [None, [[b"s", [[b"1-1", [b"f", b"v"]]]]], b"2"]


async def test_a_pop_that_may_have_run_is_not_sent_again(scene):
    client = await scene.connect()
    await ask(client, encoded("RPUSH q a b"))
    await lose_connection_under(scene, client, "BLPOP q 0|GET k")

    with pytest.raises(trio.BrokenResourceError):
        await client.reply()
    assert await pipeline(scene.address, "LLEN q") == [2]
