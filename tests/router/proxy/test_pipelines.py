"""No command that applications send all day stops a pipeline, and none changes the order of its effects."""

import random
from contextlib import AsyncExitStack

import pytest
import trio

from bench.harness import calls
from bench.harness.samples import rows
from client.resp import encode_command
from node.commands import all_commands, connection
from node.replication.failover_command import FOREVER_MS
from router.proxy import command_routing
from router.proxy.client_tracking import is_paused
from router.proxy.command_routing import routing_of, rule_of
from tests.node.replication.parts import Client
from tests.router.proxy.one_shard import proxy_for
from tests.support.in_process import pipeline, start_node
from tests.support.seeds import seeds
from tests.support.waiting import until

pytestmark = pytest.mark.slow

# The commands that wait for their client's earlier reads, by the reason. So does what is for administrators.
# The others do so only to wait for something themselves, to change the login or the protocol, or to get a
# node connection: a WATCH whose end has not arrived, and the first CLIENT TRACKING ON.
STOPS = {
    "a connection sends it once": "auth reset quit asking readonly readwrite client|prefix",
    "it changes every shard": (
        "flushdb flushall invalidate script|flush function|delete function|flush function|load"
        " function|restore auditlog|delete-by-pattern"
    ),
    "it must reach a busy node, or search the nodes": "script|kill script|show function|kill function|stats",
    "it is a long report": "memory|compression memory|doctor memory|malloc-stats memory|purge",
    "it is for routers": "memcached",
}
# Those whose requests in the benchmarks would not wait, or are not the usual ones.
LINES = {
    "watch": "WATCH k|UNWATCH|WATCH k|GET k|MULTI|SET k 1|EXEC",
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


async def test_a_run_of_subscriptions_is_one_request_at_the_node(scene, monkeypatch):
    client = await scene.connect()
    await ask(client, encoded("SUBSCRIBE first"))

    told, usual = [], connection._from_router

    def recording(session, words):
        told.append(words)
        return usual(session, words)

    monkeypatch.setattr(connection, "_from_router", recording)

    replies = await ask(client, encoded("|".join(f"SUBSCRIBE c{n}" for n in range(100))))
    assert [each[2] for each in replies] == list(range(2, 102))
    assert sum(b"c0" in words or b"c99" in words for words in told) == 1  # the router also asks other things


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


@pytest.mark.parametrize(("line", "reply"), [("GET k", b"2"), ("INCR k", 3), ("SET k 3", b"OK")])
async def test_a_stream_read_outlasts_a_broken_connection(scene, line, reply):
    client, other = await scene.connect(), await scene.connect(scene.node_address)
    await ask(client, encoded("SET k 1"))
    await lose_connection_under(scene, client, f"XREAD BLOCK 0 STREAMS s 0|{line}")

    await scene.until_waiting()
    await ask(other, encoded("SET k 2|XADD s 1-1 f v"))
    assert [await client.reply() for _ in range(3)] == [None, [[b"s", [[b"1-1", [b"f", b"v"]]]]], reply]


async def test_a_pop_that_may_have_run_is_not_sent_again(scene):
    client = await scene.connect()
    await ask(client, encoded("RPUSH q a b"))
    await lose_connection_under(scene, client, "BLPOP q 0|GET k")

    with pytest.raises(trio.BrokenResourceError):
        await client.reply()
    assert await pipeline(scene.address, "LLEN q") == [2]


async def test_a_watched_transaction_that_may_have_run_is_not_sent_again(scene):
    """Without its WATCH, this one could be repeated."""
    client = await scene.connect()
    await ask(client, encoded("SET k 1"))
    await lose_connection_under(scene, client, "WATCH k|MULTI|SET k 2|EXEC")

    with pytest.raises(trio.BrokenResourceError):
        [await client.reply() for _ in range(5)]
    assert await pipeline(scene.address, "GET k") == [b"1"]


async def test_a_watched_transaction_that_was_refused_fails_as_after_a_change(scene):
    client = await scene.connect()
    await ask(client, encoded("SET k 1"))
    run = encoded("WATCH k|MULTI|INCR k|EXEC")

    scene.node.engine.read_only = True
    assert await ask(client, run) == [b"OK", b"OK", b"QUEUED", []]
    scene.node.engine.read_only = False
    assert [(await ask(client, run))[-1] for _ in range(2)] == [[2], [3]]


@pytest.mark.parametrize("database", [0, 1])
async def test_no_watch_of_a_pipeline_meets_another_client(scene, database):
    """Each client breaks every second watch itself. Another client's writes must break none unseen."""

    async def count(client):
        run = "WATCH k|GET k|MULTI|INCR k|EXEC|WATCH k|SET k 0 NX|INCR k|MULTI|DEL k|EXEC|MULTI|INCR n|EXEC"
        for _ in range(20):
            replies = await ask(client, encoded(run) * 10)
            for at in range(0, len(replies), 14):
                _, before, _, _, after, *_, broken, _, _, plain = replies[at : at + 14]
                assert after in ([], [int(before) + 1])
                assert broken == []
                assert plain != []

    clients = [await scene.connect() for _ in range(3)]
    for client in clients:
        await ask(client, encoded(f"SELECT {database}|SET k 0"))
    connections = set(scene.node.pump.sessions)

    async with trio.open_nursery() as nursery:
        for client in clients:
            nursery.start_soon(count, client)
    assert set(scene.node.pump.sessions) == connections


async def test_hello_in_a_pipeline_has_the_protocol_that_is_in_force(scene):
    ours, theirs = await scene.connect(), await scene.connect(scene.node_address)
    requests = encoded("HELLO|GET k|HELLO 2|HELLO 3|HELLO|HELLO 3|HELLO 2|HELLO|HELLO 4|HELLO 3|RESET|HELLO")

    async def protocols(client):
        await send(client, [*requests, encode_command("ECHO", "end")])
        lines = []
        while (line := await client.line()) != b"end":
            lines.append(line)
        return [(lines[at - 10][:1], lines[at + 1]) for at, line in enumerate(lines) if line == b"proto"]

    assert await protocols(ours) == await protocols(theirs) != []


async def test_questions_that_no_write_concerns_go_on_among_writes(scene):
    client = await scene.connect()
    session = await scene.session_of(client)
    requests = encoded("INCR n|CONFIG GET maxmemory|INCR n|PUBSUB NUMSUB a|INCR n")
    await ask(client, requests)

    end_bytes = session.input_bytes + sum(map(len, requests))
    scene.node.engine.pause(FOREVER_MS, True)
    await send(client, requests)
    await until(lambda: session.taken_bytes == end_bytes)

    scene.node.engine.unpause()
    scene.node.pump.resume_stalled()
    assert [await client.reply() for _ in requests] == [4, [b"maxmemory", b"0"], 5, [b"a", 0], 6]


async def tracking_client(scene):
    """A client in RESP3 that has read `k` with tracking, and its session at the router."""
    client = await scene.connect()
    session = await scene.session_of(client)
    await ask(client, encoded("SET k 1"))
    await send(client, encoded("HELLO 3|CLIENT TRACKING ON|GET k|ECHO end"))
    while await client.line() != b"end":
        pass
    return client, session


async def test_tracking_that_is_off_sends_no_invalidation_until_it_is_on_again(scene, monkeypatch):
    monkeypatch.setattr(scene.router.proxy.states, "review_pauses", lambda: None)
    (client, session), writer = await tracking_client(scene), await scene.connect(scene.node_address)
    pool = session.pool

    await ask(client, encoded("CLIENT TRACKING OFF"))
    await ask(writer, encoded("SET k 2"))
    assert await ask(client, encoded("GET k")) == [b"2"]
    [line, info] = await ask(await scene.connect(), encoded(f"CLIENT LIST ID {session.id}|INFO clients"))
    assert b" redir=-1 " in line
    assert b"tracking_clients:0" in info

    assert await ask(client, encoded("CLIENT TRACKING ON|GET k")) == [b"OK", b"2"]
    await ask(writer, encoded("SET k 3"))
    assert await client.reply() == [b"invalidate", [b"k"]]
    assert session.pool is pool


async def test_the_invalidation_for_a_write_comes_before_tracking_is_off(scene):
    client, _ = await tracking_client(scene)
    await send(client, encoded("INCR k|CLIENT TRACKING OFF"))
    assert [await client.reply() for _ in range(3)] == [2, [b"invalidate", [b"k"]], b"OK"]


@pytest.mark.parametrize("line", ["", "AUTH app secret", "CLIENT GETREDIR", "CLIENT CACHING YES", "WATCH k"])
async def test_tracking_that_stays_off_gives_its_connections_up(scene, line):
    for users in (scene.node.users, scene.router.users):
        users.set_user("app", ["on", ">secret", "~*", "+get"])
    client, session = await tracking_client(scene)

    await ask(client, encoded(f"CLIENT TRACKING OFF|{line or 'PING'}"))
    if not line:
        await until(lambda: not is_paused(session))
    assert not session.pool.tracks
    assert await ask(client, encoded("GET k")) == [b"1"]


async def test_a_client_that_is_never_idle_gives_them_up_too(scene):
    client, session = await tracking_client(scene)
    scene.node.engine.pause(FOREVER_MS, True)
    await send(client, encoded("CLIENT TRACKING OFF|GET k"))
    await until(lambda: is_paused(session) and session.has_request_under_way)

    scene.router.proxy.states.review_pauses()
    await send(client, encoded("INCR k"))
    await until(lambda: session.taken_bytes < session.input_bytes)
    scene.node.engine.unpause()
    scene.node.pump.resume_stalled()

    assert [await client.reply() for _ in range(3)] == [b"OK", b"1", 2]
    assert not session.pool.tracks


@pytest.mark.parametrize(
    ("line", "is_held"),
    [("SET k 1", False), ("PUBLISH c m", True), ("PUBSUB NUMSUB c", True), ("EVAL return 0", True)],
)
async def test_a_subscription_holds_only_the_transactions_that_concern_it(scene, monkeypatch, line, is_held):
    monkeypatch.setattr("router.proxy.state_changes.OTHERS_WAIT_S", 60)
    listener, client = await scene.session_of(await scene.connect()), await scene.connect()
    session = await scene.session_of(client)
    await ask(client, encoded(f"GET k|MULTI|{line}"))

    changes = scene.router.proxy.states.changes
    changes.begin(listener, hears_writes=False)
    await send(client, encoded("EXEC"))
    await until(lambda: not session.in_transaction or session.taken_bytes < session.input_bytes)
    assert session.in_transaction == is_held

    changes.forget(listener)
    assert len(await client.reply()) == 1
