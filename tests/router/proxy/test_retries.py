"""A write whose outcome is unknown does not run twice. The router is real, and the nodes are scripted."""

from __future__ import annotations

import pytest
import trio

from bench.harness.samples import rows, sample
from client.ports import free_port
from client.topology import Address
from foundation.slots import slot_of
from node.engine.proxy.messages import ListeningBackend
from node.engine.proxy.pipeline import after_loss
from node.engine.requests.pubsub import HANDOVER_NOTICE
from router.proxy.refusals import MAX_CLIENTS, NO_DESCRIPTOR, NO_HANDSHAKE, Refusals
from router.proxy.retries import Retries
from router.time_limits import REFUSAL_LASTS_MS
from tests.node.replication.parts import Client
from tests.router.proxy.scripted_nodes import CLOSED, Cluster
from tests.support.views import topology_of
from tests.support.waiting import until


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    made = Cluster()
    await made.start(nursery, tmp_path)
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def after_ask(cluster, lines, *there):
    """The outcome of commands that the owner redirects to b, where they get these replies."""
    cluster.replies = {"a": [b"-ASK 1 127.0.0.1:%d\r\n" % cluster.ports["b"]] * 3, "b": list(there)}
    await cluster.send(lines)
    return await cluster.outcome(lines.count("|") + 1)


@pytest.mark.parametrize("lines", ["INCR k", "MULTI|INCR k|EXEC", "XREADGROUP GROUP g c STREAMS k >"])
@pytest.mark.parametrize("reply", [None, b""], ids=["broken", "silent"])
@pytest.mark.extended
async def test_a_write_is_not_resent_after_ask(cluster, lines, reply):
    outcome = await after_ask(cluster, lines, reply)
    assert outcome == CLOSED
    assert cluster.received == ["a", "b"]


@pytest.mark.parametrize("lines", ["GET k", "SET k v", "MULTI|SET k v|EXEC"])
async def test_a_repeatable_request_is_resent_once_after_ask(cluster, lines):
    assert await after_ask(cluster, lines, None) == 1
    assert "for the second time" in str(await after_ask(cluster, lines, None, None))


async def test_a_request_that_breaks_two_connections_gets_an_error(cluster):
    cluster.replies["a"] = [None, None, None]
    await cluster.send("GET k")
    assert "for the second time" in str(await cluster.outcome())
    await cluster.send("GET k")
    assert await cluster.outcome() == 1


async def test_a_refused_message_is_resent_only_after_the_write_ahead_of_it(cluster):
    await cluster.send("GET k")
    await cluster.outcome()
    cluster.router.proxy.states.all_links()[0].pool.backend(0).fences_messages = True

    busy, fenced = (
        b"-TRYAGAIN not yet\r\n",
        b"-TRYAGAIN An earlier request on this connection was refused\r\n",
    )
    cluster.replies["a"] = [busy, fenced, busy]
    await cluster.send("SET k v|PUBLISH news 1")
    assert await cluster.outcome(2) == 1
    assert cluster.commands["a"][1:] == [b"SET", b"PUBLISH", b"SET", b"SET", b"PUBLISH"]


def blocking_lines(*, writes):
    specs = [spec for spec in rows() if "blocking" in spec.flags and ("write" in spec.flags) == writes]
    lines = [b" ".join(sample(spec)).decode() for spec in specs if spec.key_specs]
    return [line.replace("STREAMS", "BLOCK 0 STREAMS") for line in lines]


@pytest.mark.parametrize("line", blocking_lines(writes=True))
async def test_a_blocking_write_is_not_resent_to_a_node_that_lives(cluster, line):
    cluster.replies["a"] = [None]
    await cluster.send(line)
    assert (await cluster.outcome(), cluster.received) == (CLOSED, ["a"])


@pytest.mark.parametrize("line", blocking_lines(writes=False))
async def test_a_blocking_read_is_always_resent(cluster, line):
    cluster.replies["a"] = [None]
    await cluster.send(line)
    assert (await cluster.outcome(), cluster.received) == (1, ["a", "a"])


@pytest.mark.parametrize("dies", [True, False], ids=["dead", "frozen"])
@pytest.mark.parametrize("was_waiting", [True, False], ids=["waiting", "in flight"])
async def test_only_a_waiting_write_moves_to_the_successor(cluster, monkeypatch, dies, was_waiting):
    monkeypatch.setattr("router.proxy.spare_connections.REPLACED_MS", 50)
    await cluster.send("BLPOP k 0")  # leaves a spare connection
    assert await cluster.outcome() == 1
    cluster.replies["a"], cluster.frozen = [b""], set() if was_waiting else {"a"}
    await cluster.send("BRPOP k 0")
    await until(lambda: len(cluster.received) == 2, "the node has the command")
    cluster.frozen = {"a"}
    if dies:
        cluster.kill("a")
    cluster.promote("b")
    assert await cluster.outcome() == (1 if was_waiting else CLOSED)
    assert cluster.received.count("b") == was_waiting


@pytest.mark.parametrize("line", blocking_lines(writes=True))
async def test_a_pop_that_leaves_a_trace_is_not_resent_to_the_successor(cluster, line):
    cluster.replies["a"] = [b""]
    await cluster.send(line)
    await until(lambda: cluster.received, "the node has the command")
    cluster.kill("a")
    cluster.promote("b")

    leaves_trace = line.upper().startswith(("BLMOVE", "BRPOPLPUSH", "XREADGROUP"))
    expected = (CLOSED, ["a"]) if leaves_trace else (1, ["a", "b"])
    assert (await cluster.outcome(), cluster.received) == expected


async def test_a_worker_awaits_no_redirect_from_a_primary_that_was_suspect(cluster, monkeypatch):
    monkeypatch.setattr("router.proxy.spare_connections.REPLACED_MS", 600_000)
    cluster.replies["a"] = [b""]
    await cluster.send("BLPOP k 0")
    await until(lambda: cluster.received, "the node has the command")
    cluster.frozen = {"a"}
    cluster.promote("a", status="suspect")
    cluster.promote("b")
    assert (await cluster.outcome(), cluster.received) == (1, ["a", "b"])


@pytest.mark.parametrize(
    "lines", ["SET k v", "MULTI|SET k v|EXEC", "SCRIPT FLUSH", "GET k", "MULTI|GET k|EXEC"]
)
@pytest.mark.parametrize("code", ["NOREPLICAS", "OOM", "MISCONF", "NOPERM", "NOAUTH", "BUSY"])
async def test_a_refusal_of_the_second_attempt_does_not_deny_the_first(cluster, lines, code):
    error = f"-{code} not now\r\n".encode()
    for replies in ([None, error], [error]):
        cluster.replies["a"] = list(replies)
        await cluster.send(lines)
        outcome = str(await cluster.outcome(lines.count("|") + 1))
        assert ("is unknown" in outcome) == (None in replies and "GET" not in lines)


@pytest.mark.parametrize("reason", [NO_DESCRIPTOR, NO_HANDSHAKE, MAX_CLIENTS[1:].decode(), "DENIED no"])
def test_a_refused_connection_does_not_deny_the_first_attempt(reason):
    refusals, node = Refusals(), Address("127.0.0.1", 1)
    *_, error = (refusals.record(node, reason, now_ms) for now_ms in (0, REFUSAL_LASTS_MS))
    assert after_loss(after_loss(error)).count(b"is unknown") == 1


async def test_a_subscriber_that_leaves_does_not_wait_for_a_dead_node(cluster):
    cluster.kill("a")
    await cluster.send("SUBSCRIBE news")
    await cluster.client.stream.send_eof()
    assert await cluster.outcome() == CLOSED


async def test_the_requests_for_a_moving_slot_share_one_timeout(cluster):
    cluster.replies["a"] = [b"-TRYAGAIN Multiple keys request during rehashing of slot\r\n"] * 10_000
    await cluster.send("|".join(["GET k"] * 30))
    assert await cluster.outcome(30) == CLOSED  # 30 timeouts would exceed its patience


def calls_of(monkeypatch, name):
    """A list that grows with each call of this method of Retries."""
    calls, method = [], getattr(Retries, name)
    monkeypatch.setattr(Retries, name, lambda *args, **more: calls.append(1) or method(*args, **more))
    return calls


@pytest.mark.parametrize("last_slot", [15_999, 8_000], ids=["another slot", "their slots"])
async def test_parts_that_wait_for_a_node_stay_together_when_slots_move(cluster, monkeypatch, last_slot):
    waits, asked_alone = calls_of(monkeypatch, "_await_backend"), calls_of(monkeypatch, "ask")
    keys = [f"k{number}" for number in range(20)]
    cluster.router.config.set_many([("router-timeout-ms", "10000"), ("router-split-batches", "yes")])
    cluster.replies = {name: [b"*1\r\n+OK\r\n"] * len(keys) for name in "ab"}
    nobody = free_port()
    cluster.share([(0, 16_000, "a"), (16_001, 16_383, "b")], a=nobody)
    await cluster.send("|".join(["MULTI", *(f"SET {key} v" for key in keys), "EXEC"]))
    await until(lambda: waits)

    waits.clear()
    moved = [(0, last_slot, "a"), (last_slot + 1, 16_383, "b")]
    cluster.share(moved, a=nobody)
    await until(lambda: waits or asked_alone)
    cluster.share(moved)

    assert len(await cluster.outcome(len(keys) + 2)) == len(keys)
    assert sorted(cluster.received) == sorted("ab"[slot_of(key.encode()) > last_slot] for key in keys)
    assert not asked_alone, "each part would pause before its attempt, so a large batch would time out"


@pytest.mark.parametrize("line", ["FLUSHALL", "DBSIZE", "FUNCTION FLUSH"])
@pytest.mark.parametrize("is_sent", [False, True], ids=["waiting", "refused"])
async def test_each_primary_gets_a_command_for_all_while_slots_move(cluster, monkeypatch, line, is_sent):
    waits = calls_of(monkeypatch, "_await_backend")
    cluster.router.config.set_many([("router-timeout-ms", "10000")])
    cluster.replies["a"] = [b"-LOADING now\r\n"] * 10_000 * is_sent
    cluster.share([(0, 8_000, "a"), (8_001, 16_383, "b")], **({} if is_sent else {"a": free_port()}))
    await cluster.send(line)
    is_held = line == "FLUSHALL" and not is_sent  # a flush goes to nobody until all have named their slots
    await until(
        lambda: (is_held or "b" in cluster.received) and (cluster.commands["a"] if is_sent else waits)
    )

    refused = len(cluster.commands["a"])
    cluster.replies["a"].clear()
    cluster.share([(0, 0, "b"), (1, 8_000, "a"), (8_001, 16_383, "b")])
    await cluster.outcome()
    asked = (len(cluster.commands["a"]) - refused, len(cluster.commands["b"]))
    runs_once = is_held or line == "FUNCTION FLUSH"  # else slot 0 was at neither in the first round
    assert asked == ((1, 1) if runs_once else (2, 2))


HALVES = [(0, 8_000, "a"), (8_001, 16_383, "b")]


@pytest.mark.parametrize("line", ["FLUSHALL", "DBSIZE", "FUNCTION FLUSH", "CLIENT UNPAUSE"])
async def test_a_command_for_all_fails_while_a_shard_has_no_known_primary(cluster, line):
    cluster.router.config.set_many([("router-timeout-ms", "200")])
    cluster.share(HALVES, unknown="a")
    await cluster.send(line)
    outcome = await cluster.outcome()
    assert "CLUSTERDOWN" in str(outcome) if line == "CLIENT UNPAUSE" else outcome == CLOSED


@pytest.mark.parametrize("line", ["PING", "INFO", "CONFIG GET maxmemory", "SLOWLOG LEN"])
async def test_monitoring_does_not_wait_for_a_shard_without_a_known_primary(cluster, line):
    cluster.router.config.set_many([("router-timeout-ms", "60000")])
    cluster.replies["b"] = {"INFO": [b"$0\r\n\r\n"], "CONFIG GET maxmemory": [b"*0\r\n"]}.get(line, [])
    cluster.share(HALVES, unknown="a")
    await cluster.send(line)
    reply = await cluster.outcome()
    assert reply != CLOSED
    assert isinstance(reply, bytes | int | list), reply


async def test_a_command_for_all_waits_until_a_shards_primary_is_known(cluster):
    cluster.router.config.set_many([("router-timeout-ms", "10000")])
    cluster.share(HALVES, unknown="a")
    await cluster.send("DBSIZE")
    await until(lambda: cluster.received)

    cluster.share(HALVES)
    assert (await cluster.outcome(), cluster.received) == (2, ["b", "a"])


@pytest.mark.parametrize(
    ("before", "after"),
    [([(0, 16_383, "a")], HALVES), (HALVES, [(0, 16_383, "b")])],
    ids=["appears", "empties"],
)
async def test_keys_are_counted_once_while_a_shard_appears_or_empties(cluster, before, after):
    cluster.router.config.set_many([("router-timeout-ms", "10000")])
    cluster.replies["a"] = [b"-LOADING now\r\n"] * 10_000
    cluster.share(before)
    await cluster.send("DBSIZE")
    await until(lambda: len(set(cluster.received)) == len(before))

    cluster.share(after)
    if after == HALVES:
        cluster.replies["a"].clear()
    assert await cluster.outcome() == len(after)  # each node counts 1


async def test_a_request_waits_for_a_dead_node_for_the_whole_timeout(cluster):
    await cluster.send("GET k")
    await cluster.outcome()
    begun_s = trio.current_time()
    cluster.kill("a")
    await cluster.send("GET k")
    assert await cluster.outcome() == CLOSED
    assert trio.current_time() - begun_s > 0.95


async def test_a_subscriber_waits_for_a_dead_node_until_the_timeout(cluster):
    cluster.router.config.set_many([("router-timeout-ms", "100")])
    cluster.kill("a")
    await cluster.send("SUBSCRIBE news")
    assert await cluster.outcome() == CLOSED


@pytest.mark.parametrize("dies", [True, False], ids=["dead", "replaced"])
@pytest.mark.parametrize("line", ["SUBSCRIBE c", "PSUBSCRIBE c", "SSUBSCRIBE c", "MONITOR"])
async def test_a_listener_does_not_stay_with_a_failed_primary(cluster, line, dies):
    await cluster.send(line)
    assert await cluster.outcome() != CLOSED
    if dies:
        cluster.kill("a")
    else:
        cluster.promote("b")
    assert await cluster.outcome() == CLOSED


async def test_a_subscriber_goes_on_at_the_successor_of_a_silent_node(cluster):
    cluster.router.config.set_many([("router-timeout-ms", "60000")])
    cluster.frozen = {"a"}
    await cluster.send("SUBSCRIBE c")
    await until(lambda: any(each.blocked for each in cluster.router.proxy.states.clients()))
    cluster.promote("b")
    assert await cluster.outcome() == [b"subscribe", b"c", 1]


async def test_a_subscriber_outlives_a_primary_that_has_handed_over(cluster):
    def route(*names):
        members = {name: {"host": "127.0.0.1", "port": cluster.ports[name]} for name in names}
        topology = topology_of({"s": "".join(names)}, [(0, 16_383, "s")], voters="b", **members)
        cluster.router.proxy.apply_topology(topology)

    def uplinks():
        return [each for each in cluster.router.pump.sessions.values() if isinstance(each, ListeningBackend)]

    route("a", "b")
    await cluster.send("SUBSCRIBE c")
    await cluster.outcome()
    await until(lambda: len(uplinks()) == 2)
    old = next(each for each in uplinks() if each.address.endswith(f":{cluster.ports['a']}"))
    old.feed(HANDOVER_NOTICE)
    cluster.kill("a")
    await until(lambda: old.closing)
    route("b")
    await cluster.send("SUBSCRIBE d")
    assert await cluster.outcome() == [b"subscribe", b"d", 2]


async def test_a_client_cannot_share_subscriptions(cluster):
    await cluster.send("CLIENT SETNAME grapevine-router|HELLO ROUTER SUBSCRIBERS")
    assert "only a node" in str(await cluster.outcome(2))
    await cluster.send("UNSUBSCRIBE c")
    assert await cluster.outcome() == [b"unsubscribe", b"c", 0]


async def test_idle_node_connections_expire(cluster, monkeypatch):
    await cluster.send("GET k")
    await cluster.outcome()
    sessions = cluster.router.pump.sessions
    before = len(sessions)
    await cluster.send("|".join(["BLPOP k 0|SUBSCRIBE c|PING|UNSUBSCRIBE c"] * 2))
    await cluster.outcome(8)
    assert len(sessions) == before + 2
    for module in ("spare_connections", "client_state"):
        monkeypatch.setattr(f"router.proxy.{module}.IDLE_MS", 0)
    await until(lambda: len(sessions) == before, "only the shared connection is left")


async def test_a_request_that_times_out_leaves_no_connection(cluster):
    await cluster.send("GET k")
    await cluster.outcome()
    cluster.router.config.set_many([("router-timeout-ms", "100")])
    cluster.frozen, before = {"a"}, set(cluster.router.pump.sessions)
    await cluster.send("BLPOP k 0")
    assert await cluster.outcome() == CLOSED
    assert set(cluster.router.pump.sessions) <= before


@pytest.mark.parametrize("line", ["GET k", "MGET k", "XREAD STREAMS k 0", "XREAD BLOCK 0 STREAMS k 0"])
async def test_an_invalidation_stays_behind_the_reply_that_it_has_followed(cluster, line):
    cluster.replies["a"] = [b"*1\r\n$3\r\nold\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"]
    await cluster.send(f"HELLO 3|CLIENT TRACKING ON|{line}")
    heard = b""
    with trio.fail_after(10):
        while b"invalidate\r\n*1\r\n$1\r\nk" not in heard:
            heard += await cluster.client.stream.receive_some()
    assert b"old" in heard.partition(b"invalidate\r\n*1")[0]


async def test_a_readers_cache_is_invalidated_when_its_replica_is_given_up(nursery, tmp_path, monkeypatch):
    def route(**replica):
        members = {name: {"host": "127.0.0.1", "port": port} for name, port in cluster.ports.items()}
        members["b"] |= replica
        cluster.router.proxy.apply_topology(topology_of({"s": "ab"}, [(0, 16_383, "s")], **members))

    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    cluster, port = Cluster(), free_port()
    await cluster.start(nursery, tmp_path, f"router-reader-port={port}", "router-timeout-ms=600000")
    route()
    async with cluster.client.stream, await trio.open_tcp_stream("127.0.0.1", port) as stream:
        reader = Client(stream)
        await stream.send_all(b"HELLO 3\r\nCLIENT TRACKING ON\r\n")
        cluster.replies["b"] = [b"+replica\r\n"] * 10
        with trio.fail_after(60):
            while (line := await reader.line()) != b"+OK":
                pass
            while line != b"+replica":  # the primary answers until the replica is connected
                await reader.send(b"GET", b"k")
                while (line := await reader.line()) not in (b":1", b"+replica"):
                    pass
            route(status="dead")
            assert [await reader.line() for _ in range(4)] == [b">2", b"$10", b"invalidate", b"_"]
    cluster.router.pump.close_all()


@pytest.mark.parametrize(
    "lines",
    [
        "MULTI|SET k v|EXEC", "MULTI|INCR k|EXEC", "WATCH k|WATCH {k}2|MULTI|INCR k|EXEC", "BRPOP k 0",
        "XREAD BLOCK 0 STREAMS k 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS k >",
    ],
)  # fmt: skip
async def test_a_compiled_first_attempt_fails_as_one_of_python_does(cluster, lines):
    port = cluster.client.stream.socket.getpeername()[1]

    async def outcome(replies, *, is_compiled):
        await cluster.client.stream.aclose()
        cluster.client = Client(await trio.open_tcp_stream("127.0.0.1", port))
        cluster.replies["a"] = []
        await cluster.send("GET k|BLPOP k 0")  # leaves an idle connection
        await cluster.outcome(2)
        [links] = cluster.router.proxy.states.all_links()
        links.pool.tracks = not is_compiled
        cluster.replies["a"], cluster.received = [*replies, *[b"+OK\r\n"] * 3], []
        cluster.replies["b"] = [b"+OK\r\n"] * 3
        await cluster.send(lines)
        return str(await cluster.outcome(lines.count("|") + 1)), list(cluster.received)

    ask = b"-ASK 1 127.0.0.1:%d\r\n" % cluster.ports["b"]
    for fault in (None, ask, b"-TRYAGAIN later\r\n", b"-OOM full\r\n"):
        for answered in range(lines.count("WATCH") + 1):
            replies = [b"+OK\r\n"] * answered + [fault]
            assert await outcome(replies, is_compiled=True) == await outcome(replies, is_compiled=False), (
                replies
            )
