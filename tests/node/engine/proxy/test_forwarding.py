"""Requests of many clients over few connections: each gets its replies in order, whatever the nodes do."""

from __future__ import annotations

import random
from itertools import accumulate, pairwise

import pytest

from client.resp import encode_command
from foundation.slots import slot_of
from node.engine.proxy.backends import UNSENT, Backend
from node.engine.proxy.forwarding import Client
from node.engine.proxy.hot import Hot
from node.engine.requests.phrases import reply_lost
from router.proxy.repeats import commands_of
from tests.support.protocol import split_replies
from tests.support.proxy_nodes import OWNERS, Nodes, bulk, keys_of_all
from tests.support.seeds import seeds


@pytest.fixture
def nodes() -> Nodes:
    return Nodes()


def test_replies_come_in_the_order_of_the_requests(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    nodes.data.update(zip(keys, (b"first", b"second", b"third"), strict=True))
    assert client.feed(b"".join(encode_command("GET", key) for key in keys)) == b""
    nodes.backends[2].feed(nodes.answer(2))
    nodes.backends[1].feed(nodes.answer(1))
    assert client.take_output() == b""
    nodes.backends[0].feed(nodes.answer(0))
    assert client.take_output() == b"$5\r\nfirst\r\n$6\r\nsecond\r\n$5\r\nthird\r\n"


def test_keys_of_several_nodes_are_asked_for_apart(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    client.feed(encode_command("MSET", *(word for key in keys for word in (key, b"v" + key))))
    client.feed(encode_command("MGET", *keys, "nobody's", *keys))
    client.feed(encode_command("DEL", *keys, "nobody's", keys[0]))
    nodes.tell_all()
    values = b"".join(bulk(b"v" + key) for key in keys)
    assert client.take_output() == b"+OK\r\n*7\r\n" + values + b"$-1\r\n" + values + b":3\r\n"
    assert nodes.data == {}


def test_an_error_of_one_part_is_the_answer(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    client.feed(encode_command("MGET", *keys) + encode_command("GET", keys[0]))
    nodes.backends[0].feed(nodes.answer(0))
    nodes.backends[1].feed(nodes.answer(1, refusal=b"-NOPERM no\r\n"))
    nodes.backends[2].feed(nodes.answer(2))
    assert client.take_output() == b"-NOPERM no\r\n$-1\r\n"


def test_unsplittable_commands_are_refused_across_slots(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    assert client.feed(encode_command("SINTER", *keys)).startswith(b"-CROSSSLOT ")
    assert client.feed(encode_command("MSET", *keys)) == (
        b"-ERR wrong number of arguments for 'mset' command\r\n"
    )


def test_the_router_answers_about_the_connection_itself_and_in_order(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    assert client.feed(encode_command("PING")) == b"+PONG\r\n"
    assert client.feed(encode_command("GET", keys[0]) + encode_command("ECHO", "x") + b"GET\r\n") == b""
    nodes.tell_all()
    assert client.feed(b"") == b"$-1\r\n$1\r\nx\r\n-ERR wrong number of arguments for 'get' command\r\n"


def test_a_line_typed_by_hand_is_passed_on_as_a_request(nodes: Nodes) -> None:
    client = nodes.client()
    client.feed(b'set k "a b"\r\n')
    nodes.tell_all()
    assert client.take_output() == b"+OK\r\n"
    assert nodes.data == {b"k": b"a b"}


def test_a_refused_request_is_sent_again_and_nothing_overtakes_it(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    client.feed(encode_command("APPEND", keys[0], "1") + encode_command("APPEND", keys[1], "1"))
    nodes.backends[0].feed(nodes.answer(0, refusal=b"-MOVED 1 node:2\r\n"))
    client.feed(encode_command("APPEND", keys[0], "2"))
    nodes.backends[1].feed(nodes.answer(1))
    assert nodes.refused == [client]
    assert nodes.answer(0) == b""
    [(number, slot, reads, request, why)] = client.to_resend()
    assert (slot, reads, why) == (slot_of(keys[0]), False, b"-MOVED 1 node:2\r\n")
    assert request == encode_command("APPEND", keys[0], "1")
    assert client.resend(number)
    nodes.tell_all()
    assert client.feed(b"") == b":1\r\n:1\r\n"
    nodes.tell_all()
    assert client.take_output() == b":2\r\n"
    assert nodes.data[keys[0]] == b"12"


def test_a_later_request_that_a_node_executed_before_is_sent_again_too(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    client.feed(encode_command("SET", keys[0], "1") + encode_command("SET", keys[0], "2"))
    refused = nodes.answer(0, 1, b"-CLUSTERDOWN not yet\r\n")
    nodes.backends[0].feed(refused + nodes.answer(0))
    assert [why for *_, why in client.to_resend()] == [refused, b"+OK\r\n"]
    for number, *_ in client.to_resend():
        client.resend(number)
    nodes.tell_all()
    assert client.take_output() == b"+OK\r\n+OK\r\n"
    assert nodes.data == {keys[0]: b"2"}


def test_what_a_broken_connection_had_not_sent_can_be_sent_again(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    client.feed(encode_command("APPEND", keys[0], "1"))
    nodes.backends[0].fail()
    [(number, _, _, _, why)] = client.to_resend()
    assert why == UNSENT
    nodes.backends[0] = nodes.connected()
    nodes.pool.connect(list(nodes.backends))
    assert client.resend(number)
    nodes.tell_all()
    assert client.take_output() == b":1\r\n"


@pytest.mark.parametrize("seed", seeds(20))
def test_large_arguments_reach_the_node_whole_and_their_memory_comes_back(nodes: Nodes, seed: int) -> None:
    """They are sent from the blocks that received them, also after a refusal or a broken connection."""
    rng, client, key = random.Random(seed), nodes.client(), keys_of_all()[0]
    empty_bytes = nodes.engine.keyspace.memory()["used_bytes"]
    requests = [
        encode_command("RPUSH", key, *(rng.randbytes(rng.choice([0, 9, 20_000, 70_000])) for _ in range(3)))
        for _ in range(4)
    ]
    rest = b"".join(requests)
    while rest:
        size = rng.choice([1, 5_000, 30_000])
        client.feed(rest[:size])
        rest = rest[size:]
    backend = nodes.backends[0]
    assert backend.take_output() == b"".join(requests)
    if rng.random() < 0.5:
        backend.feed(b"-CLUSTERDOWN not yet\r\n" * len(requests))
    else:
        backend.fail()
    assert [request for _, _, _, request, _ in client.to_resend()] == requests
    for number, *_ in client.to_resend():
        client.resend(number)
    assert backend.take_output() == b"".join(requests)
    if rng.random() < 0.5:
        backend.feed(b":3\r\n" * len(requests))
        assert client.take_output() == b":3\r\n" * len(requests)
    else:  # the client goes away with its requests unanswered
        backend.fail()
        nodes.refused.clear()
        del client
    assert nodes.engine.keyspace.memory()["used_bytes"] == empty_bytes


def test_a_client_without_a_node_waits_and_gets_a_reply(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    nodes.pool.connect([None, *nodes.backends[1:]])
    assert client.feed(encode_command("GET", keys[1]) + encode_command("GET", keys[0])) == b""
    assert client.waits_ms > 0
    assert nodes.pool.waiting == [client]
    client.refuse(b"CLUSTERDOWN nobody is there")
    nodes.tell_all()
    assert client.feed(b"") == b"$-1\r\n-CLUSTERDOWN nobody is there\r\n"


def test_a_client_has_only_so_many_requests_on_their_way(nodes: Nodes) -> None:
    client = nodes.client()
    client.feed(encode_command("GET", "k") * 10_000)
    out, most = b"", 0
    while client.in_flight:
        most = max(most, client.in_flight)
        nodes.tell_all()
        out += client.feed(b"")
    assert out == b"$-1\r\n" * 10_000
    assert most == 1_024


@pytest.mark.extended
def test_a_client_that_asks_for_large_values_has_few_requests_on_their_way(nodes: Nodes) -> None:
    nodes.data[b"k"] = b"v" * 1_000_000
    client = nodes.client()
    client.feed(encode_command("GET", "k") * 200)
    assert client.in_flight < 130
    nodes.tell_all()
    client.take_output()
    while client.in_flight:
        assert client.in_flight < 20
        nodes.tell_all()
        client.take_output()
        client.feed(b"")


def test_a_node_that_does_not_answer_takes_only_so_much(nodes: Nodes) -> None:
    value = b"v" * 100_000
    clients = [nodes.client() for _ in range(200)]
    for client in clients:
        client.feed(encode_command("SET", "k", value))
    [backend] = [each for each in nodes.backends if each.owed]
    assert 8 << 20 <= backend.output_pending_bytes < 9 << 20
    out = b""
    for _ in range(5):
        nodes.tell_all()
        out += b"".join(client.feed(b"") for client in clients)
    assert out == b"+OK\r\n" * 200


def test_transactions_are_queued_here(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    said = [["MULTI"], ["SET", keys[0], "1"], ["NOSUCH"], ["EXEC"]]
    out = client.feed(b"".join(encode_command(*words) for words in said))
    assert split_replies(out)[:2] == [b"+OK\r\n", b"+QUEUED\r\n"]
    assert client.transaction_aborted
    assert nodes.aside == [("exec", [b"EXEC"])]
    assert client.take_transaction() == (slot_of(keys[0]), [[b"SET", keys[0], b"1"]])


def test_a_long_transaction_keeps_its_words(nodes: Nodes) -> None:
    client, key = nodes.client(), keys_of_all()[0]
    said = [[b"RPUSH", key, b"", b"\r\n$1\r\n", bytes(size)] for size in range(0, 6000, 3)]
    client.feed(b"".join(encode_command(*words) for words in [[b"MULTI"], *said]))
    while len(client.queued) < len(said):
        client.feed(b"")

    _, queued = client.take_transaction()
    assert (list(queued), queued[1200]) == (said, said[1200])


@pytest.mark.parametrize("seed", seeds(40))
def test_whatever_happens_each_client_sees_one_server(nodes: Nodes, seed: int) -> None:
    """Random pipelines in random pieces; nodes answer some, refuse some, and some break the connection."""
    chance = random.Random(seed)
    clients = [nodes.client() for _ in range(3)]
    outs = [b""] * 3
    expected = [b""] * 3
    inputs = []
    for number in range(3):
        mine: dict[bytes, bytes] = {}
        stream = b""
        for _ in range(chance.randrange(80)):
            keys = [b"%d:%d" % (number, chance.randrange(6)) for _ in range(chance.randrange(1, 5))]
            match chance.randrange(5):
                case 0:
                    stream += encode_command("GET", keys[0])
                    expected[number] += bulk(mine.get(keys[0]))
                case 1:
                    stream += encode_command("MGET", *keys)
                    expected[number] += b"*%d\r\n" % len(keys) + b"".join(bulk(mine.get(key)) for key in keys)
                case 2 | 3:
                    mine[keys[0]] = mine.get(keys[0], b"") + b"x"
                    stream += encode_command("APPEND", keys[0], "x")
                    expected[number] += b":%d\r\n" % len(mine[keys[0]])
                case _:
                    stream += encode_command("DEL", *keys)
                    gone = sum(mine.pop(key, None) is not None for key in keys)
                    expected[number] += b":%d\r\n" % gone
        cuts = sorted({0, len(stream), *(chance.randrange(len(stream) + 1) for _ in range(5))})
        inputs.append([stream[begin:end] for begin, end in pairwise(cuts)])
    for _ in range(20_000):
        if all(len(out) == len(whole) for out, whole in zip(outs, expected, strict=True)):
            break
        number, owner = chance.randrange(3), chance.randrange(OWNERS)
        piece = inputs[number].pop(0) if inputs[number] and chance.randrange(2) else b""
        outs[number] += clients[number].feed(piece)
        match chance.randrange(12):
            case 0:
                nodes.backends[owner].feed(nodes.answer(owner, refusal=b"-TRYAGAIN later\r\n"))
            case 1 if not nodes.waiting[owner]:  # all that was sent is answered: the rest was never seen
                nodes.backends[owner].fail()
                nodes.backends[owner] = nodes.connected()
                nodes.pool.connect(list(nodes.backends))
            case _:
                replies = nodes.answer(owner, chance.randrange(1, 8))
                cut = chance.randrange(len(replies) + 1)
                nodes.backends[owner].feed(replies[:cut])
                nodes.backends[owner].feed(replies[cut:])
        for client in [*nodes.refused]:
            nodes.refused.remove(client)
            for again, *_ in client.to_resend():
                assert client.resend(again)
    assert outs == expected


# --- hot keys


def test_a_hot_key_is_answered_here_until_its_time_is_over(nodes: Nodes) -> None:
    client, other, [key, *_] = nodes.client(), nodes.client(), keys_of_all()
    nodes.pool.hot = Hot()
    nodes.pool.hot.keep_ms = 100
    nodes.data[key] = b"old"

    def get() -> tuple[bytes, bool]:
        """What the client gets, and whether a node was asked."""
        at_once = client.feed(encode_command("GET", key))
        nodes.listen()
        asked = any(nodes.waiting)
        nodes.tell_all()
        return at_once + client.feed(b""), asked

    nodes.engine.set_clock_ms(1_000, 1_000)
    assert [get()[1] for _ in range(30)] == [True] * 16 + [False] * 14
    nodes.data[key] = b"new"  # by another way than this router
    assert get() == (bulk(b"old"), False)
    nodes.engine.set_clock_ms(1_100, 1_100)
    assert get() == (bulk(b"new"), True)
    assert get() == (bulk(b"new"), False), "it is still hot"
    other.feed(encode_command("SET", key, "mine"))
    nodes.tell_all()
    assert get() == (bulk(b"mine"), True)
    nodes.engine.set_clock_ms(9_000, 9_000)
    assert get()[1]
    nodes.engine.set_clock_ms(9_900, 9_900)
    assert [get()[1] for _ in range(3)] == [True] * 3, "nobody wants it any more"


def test_an_answer_from_before_a_write_is_not_kept(nodes: Nodes) -> None:
    client, other, [key, *_] = nodes.client(), nodes.client(), keys_of_all()
    nodes.pool.hot = Hot()
    nodes.pool.hot.keep_ms = 100
    nodes.engine.set_clock_ms(1_000, 1_000)
    nodes.data[key] = b"old"
    client.feed(encode_command("GET", key) * 50)
    other.feed(encode_command("SET", key, "new"))
    nodes.tell_all()
    assert other.feed(encode_command("GET", key)) == b"+OK\r\n"
    nodes.tell_all()
    assert other.feed(b"") == bulk(b"new")


def test_answers_about_a_hot_key_keep_their_place(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()
    nodes.pool.hot = Hot()
    nodes.pool.hot.keep_ms = 100
    nodes.engine.set_clock_ms(1_000, 1_000)
    nodes.data.update({keys[0]: b"hot", keys[1]: b"cold"})
    client.feed(encode_command("GET", keys[0]) * 20)
    nodes.tell_all()
    client.take_output()
    asked = b"".join(encode_command("GET", key) for key in (keys[0], keys[1], keys[0], keys[2]))
    assert client.feed(asked) == bulk(b"hot")
    nodes.tell_all()
    assert client.feed(b"") == bulk(b"cold") + bulk(b"hot") + bulk(None)


@pytest.mark.parametrize(
    ("round_trip_ms", "request_ms", "sizes"),
    [(0, 0.001, range(1024, 1025)), (20, 0.001, range(1024, 1025)), (0, 0.1, range(8, 50))],
    ids=["quick commands", "a distant node", "slow commands"],
)
def test_a_pipeline_puts_only_a_few_ms_of_work_before_other_clients(
    nodes: Nodes, round_trip_ms: int, request_ms: float, sizes: range
) -> None:
    client, [key, *_] = nodes.client(), keys_of_all()
    backend = nodes.pool.backend(slot_of(key))
    assert backend is not None
    now_ms, bursts = 1_000.0, []
    nodes.engine.set_clock_ms(1_000, 1_000)
    client.feed(encode_command("GET", key) * 20_000)
    for _ in range(20):
        bursts.append(backend.owed)
        backend.take_output()
        now_ms += round_trip_ms
        for _ in range(bursts[-1]):
            now_ms += request_ms
            nodes.engine.set_clock_ms(int(now_ms), int(now_ms))
            backend.feed(bulk(None))
        client.feed(b"")
    assert all(size in sizes for size in bursts[-5:]), bursts


def helped(nodes: Nodes, key: bytes) -> tuple[Backend, int]:
    """A replica of the node that has this key; and that node."""
    owner = slot_of(key) * OWNERS // 16_384
    replica = nodes.connected()
    nodes.pool.hot = Hot()
    nodes.pool.hot.replica_ms = 50
    nodes.pool.helpers = [[replica] if each == owner else [] for each in range(OWNERS)]
    return replica, owner


def asked_of(nodes: Nodes, replica: Backend, reply: bytes) -> int:
    """How many requests the replica was sent, and answers so."""
    count = len(split_replies(replica.take_output()))
    replica.feed(reply * count)
    return count


def pipelining(nodes: Nodes) -> Client:
    """A client whose window has grown beyond the pipelines of these tests."""
    client = nodes.client()
    client.feed(encode_command("GET", "k") * 1_000)
    while client.in_flight:
        nodes.tell_all()
        client.feed(b"")
    return client


def test_replicas_and_their_primary_answer_for_a_hot_key_in_turn(nodes: Nodes) -> None:
    client, [key, cold, *_] = pipelining(nodes), keys_of_all()
    replica, _ = helped(nodes, key)
    nodes.data.update({key: b"v", cold: b"c"})
    nodes.engine.set_clock_ms(1_000, 1_000)
    client.feed(encode_command("GET", key) * 63 + encode_command("GET", cold))
    assert asked_of(nodes, replica, bulk(b"v")) == 0, "it is not hot yet"
    nodes.tell_all()
    assert client.feed(encode_command("GET", key) * 100) == bulk(b"v") * 63 + bulk(b"c")
    assert asked_of(nodes, replica, bulk(b"v")) == 50
    nodes.tell_all()
    assert client.feed(b"") == bulk(b"v") * 100
    assert nodes.pool.hot is not None
    assert nodes.pool.hot.spread == 50


def test_after_a_write_only_the_primary_answers_until_replicas_must_have_it(nodes: Nodes) -> None:
    client, other, [key, *_] = pipelining(nodes), pipelining(nodes), keys_of_all()
    replica, _ = helped(nodes, key)
    nodes.engine.set_clock_ms(1_000, 1_000)
    client.feed(encode_command("GET", key) * 100)
    assert asked_of(nodes, replica, bulk(None)) > 0
    nodes.client().feed(encode_command("CONFIG", "GET", "save"))
    client.feed(encode_command("GET", key) * 10)
    assert asked_of(nodes, replica, bulk(None)) > 0, "that writes nothing"
    other.feed(encode_command("SET", key, "mine") + encode_command("GET", key) * 100)
    assert asked_of(nodes, replica, bulk(None)) == 0
    nodes.tell_all()
    assert other.feed(b"") == b"+OK\r\n" + bulk(b"mine") * 100
    nodes.engine.set_clock_ms(1_049, 1_049)
    other.feed(encode_command("GET", key) * 100)
    assert asked_of(nodes, replica, bulk(None)) == 0
    nodes.tell_all()
    nodes.engine.set_clock_ms(3_000, 3_000)
    other.feed(encode_command("GET", key) * 100)
    assert asked_of(nodes, replica, bulk(b"mine")) > 0


def test_a_replica_that_will_not_answer_is_left_alone_for_a_while(nodes: Nodes) -> None:
    client, [key, *_] = pipelining(nodes), keys_of_all()
    replica, _ = helped(nodes, key)
    nodes.data[key] = b"v"
    nodes.engine.set_clock_ms(1_000, 1_000)
    client.feed(encode_command("GET", key) * 65)
    assert asked_of(nodes, replica, b"-MOVED 1 node:1\r\n") == 1
    nodes.tell_all()
    assert nodes.refused == [client]
    for number, *_ in client.to_resend():
        assert client.resend(number)
    nodes.tell_all()
    assert client.feed(encode_command("GET", key) * 100) == bulk(b"v") * 65
    assert asked_of(nodes, replica, b"") == 0
    nodes.tell_all()
    assert client.feed(b"") == bulk(b"v") * 100


def test_a_client_goes_on_when_a_full_connection_has_been_sent(nodes: Nodes) -> None:
    first, second, key = nodes.client(), nodes.client(), keys_of_all()[0]
    first.feed(encode_command("SET", key, b"x" * 9_000_000))
    second.feed(encode_command("SET", key, b"later"))
    assert nodes.pool.waiting == [second]
    nodes.tell_all()  # the queue is empty before the reply arrives
    assert nodes.pool.waiting == []


def test_a_key_that_takes_the_place_of_a_hot_key_does_not_get_its_value(nodes: Nodes) -> None:
    client, hot = nodes.client(), Hot()
    nodes.pool.hot, hot.keep_ms, hot.replica_ms = hot, 1_000, 50

    def ask(*words: str) -> bytes:
        at_once = client.feed(encode_command(*words))
        nodes.tell_all(bulk(words[1].encode()))
        return at_once + client.feed(b"")

    nodes.engine.set_clock_ms(1_000, 1_000)
    for number in range(50 * 20):
        ask("GET", f"hot{number % 50}")
    assert hot.answered
    nodes.engine.set_clock_ms(1_200, 1_200)
    for key in map(str, range(200)):
        ask("DUMP", key)
        assert ask("GET", key) == bulk(key.encode())


def test_a_timeout_does_not_fail_a_later_request(nodes: Nodes) -> None:
    client = nodes.client()
    for _ in range(2):
        nodes.pool.connect([None] * OWNERS)
        assert client.feed(encode_command("GET", "k")) == b""
        client.refuse(b"CLUSTERDOWN nobody is there")
        nodes.pool.connect(list(nodes.backends))
        client.feed(b"")
        nodes.tell_all()
        assert client.feed(b"") == bulk(None)


def test_a_first_request_for_a_hot_key_is_refused_while_its_node_is_down() -> None:
    nodes = Nodes()
    nodes.pool.hot = Hot()
    nodes.pool.hot.keep_ms = 100
    nodes.engine.set_clock_ms(1_000, 1_000)
    nodes.pool.connect([None] * OWNERS)
    nodes.pool.unavailable_reasons = [b"CLUSTERDOWN no node"] * OWNERS
    for _ in range(50):
        assert nodes.client().feed(b"GET k\r\n") == b"-CLUSTERDOWN no node\r\n"


@pytest.mark.parametrize("seed", seeds(20))
def test_a_client_keeps_its_order_while_bypasses_come_and_go(nodes: Nodes, seed: int) -> None:
    """The connections are served in any order. Each read must see exactly the client's earlier writes."""
    rng, client, keys = random.Random(seed), nodes.client(), keys_of_all()
    bypasses = [nodes.connected() for _ in range(OWNERS)]
    queues: dict[Backend, list[list[bytes]]] = {each: [] for each in nodes.backends + bypasses}
    values: dict[bytes, bytes] = {}
    expected = got = b""
    bypassed_count = 0

    def serve(owner: int, backend: Backend) -> bytes:
        queues[backend] += commands_of(backend.take_output())
        if queues[backend]:
            backend.feed(nodes.execute(owner, queues[backend].pop(0)))
        return client.feed(b"")

    for step in range(2_000):
        owner, chance = rng.randrange(OWNERS), rng.random()
        key, value = keys[owner], b"%d" % step
        if chance < 0.01:
            nodes.pool.connect(nodes.backends, bypasses=[rng.choice([each, each, None]) for each in bypasses])
        elif chance < 0.04:
            got += client.feed(encode_command("SET", key, value))
            values[key], expected = value, expected + b"+OK\r\n"
        elif chance < 0.05:
            got += client.feed(encode_command("MSET", *(word for each in keys for word in (each, value))))
            values, expected = dict.fromkeys(keys, value), expected + b"+OK\r\n"
        elif chance < 0.07:
            got += client.feed(encode_command("MGET", *keys))
            expected += b"*3\r\n" + b"".join(bulk(values.get(each)) for each in keys)
        elif chance < 0.15:
            got += client.feed(encode_command("GET", key))
            expected += bulk(values.get(key))
        else:
            got += serve(owner, rng.choice([nodes.backends, bypasses])[owner])
            bypassed_count += bypasses[owner].owed
    while len(got) < len(expected):
        assert expected.startswith(got)
        got += b"".join(serve(at % OWNERS, backend) for at, backend in enumerate(queues))
    assert got == expected
    assert bypassed_count > 0


def test_a_read_that_has_passed_a_write_is_not_served_to_the_writer(nodes: Nodes) -> None:
    writer, reader, [key, *_] = pipelining(nodes), pipelining(nodes), keys_of_all()
    nodes.pool.hot, bypass, get = Hot(), nodes.connected(), encode_command("GET", key)
    nodes.pool.hot.keep_ms = 100
    nodes.engine.set_clock_ms(1_000, 1_000)
    nodes.pool.connect(nodes.backends, bypasses=[bypass, None, None])
    writer.feed(encode_command("SET", key, "mine"))
    reader.feed(get * 20)
    assert asked_of(nodes, bypass, bulk(b"old")) == 20
    assert reader.feed(get) == bulk(b"old") * 21
    writer.feed(get)
    nodes.tell_all()
    assert writer.feed(b"") == b"+OK\r\n" + bulk(b"mine")


def test_no_replica_answers_a_client_whose_write_waits_for_long(nodes: Nodes) -> None:
    writer, reader, [key, *_] = pipelining(nodes), pipelining(nodes), keys_of_all()
    replica, _ = helped(nodes, key)
    get = encode_command("GET", key)
    writer.feed(encode_command("SET", key, "mine"))
    for now_ms in (1_000, 3_000):
        nodes.engine.set_clock_ms(now_ms, now_ms)
        reader.feed(get * 100)
    assert asked_of(nodes, replica, bulk(b"old")) > 0
    writer.feed(get * 4)
    asked_of(nodes, replica, bulk(b"old"))
    nodes.tell_all()
    assert writer.feed(b"") == b"+OK\r\n" + bulk(b"mine") * 4


@pytest.mark.parametrize("seed", seeds(30))
def test_a_recall_withdraws_the_pieces_of_which_no_byte_has_arrived(nodes, seed):
    rng, backend, request = random.Random(seed), nodes.backends[0], encode_command("INCR", "k")
    counts = [rng.randint(1, 3) for _ in range(6)]
    replies = [[] for _ in counts]
    for count, got in zip(counts, replies, strict=True):
        backend.ask(request * count, got.append, count)
    arrived = rng.randrange(sum(counts))
    received_bytes = arrived * len(request) + rng.randrange(2)
    backend.feed(b":1\r\n" * rng.randint(0, arrived))

    backend.withdraw_after(received_bytes)
    backend.feed(b":1\r\n" * backend.owed)

    for at, count in enumerate(counts):
        has_begun = sum(counts[:at]) * len(request) < received_bytes
        assert replies[at] == [b":1\r\n" if has_begun else UNSENT] * count


@pytest.mark.parametrize("seed", seeds(200))
def test_each_reply_comes_once_however_the_socket_and_fetches_share_the_bytes(nodes, seed):
    rng, backend = random.Random(seed), nodes.backends[0]
    shapes = (
        b":1\r\n",
        bulk(b"\r\n+OK\r\n" * 3),
        b"*2\r\n*1\r\n$0\r\n\r\n_\r\n",
        b"-ERR no\r\n",
        bulk(b"x" * 90),
    )
    replies, got = rng.choices(shapes, k=20), []
    backend.ask(encode_command("PING") * len(replies), got.append, len(replies))
    output, ends = b"".join(replies), list(accumulate(map(len, replies)))

    read_bytes = known_bytes = 0
    while read_bytes < len(output):
        if rng.random() < 0.4:
            piece = output[read_bytes : read_bytes + rng.randint(1, 60)]
            backend.feed(piece)
            read_bytes += len(piece)
            known_bytes = max(known_bytes, read_bytes)
        else:  # the answer to an older question may begin earlier, and one behind a gap is of no use
            offset_bytes = max(backend.received_bytes + rng.choice((-30, -1, 0, 0, 0, 1)), 0)
            piece = output[offset_bytes : offset_bytes + rng.randint(0, 150)]
            if offset_bytes <= backend.received_bytes:
                whole = [end for end in ends if end <= offset_bytes + len(piece)]
                known_bytes = max([known_bytes, *whole])
            backend.deliver_fetched(offset_bytes, piece)

        assert got == replies[: sum(end <= known_bytes for end in ends)]
        assert (backend.received_bytes, backend.is_ahead_of_socket) == (known_bytes, known_bytes > read_bytes)
    assert not backend.closing


def test_a_connection_takes_no_request_until_its_socket_has_brought_what_was_fetched(nodes):
    first, second, request = nodes.client(), nodes.client(), encode_command("GET", keys_of_all()[0])
    first.feed(request)
    nodes.backends[0].deliver_fetched(0, reply := nodes.answer(0))
    second.feed(request)
    assert (first.take_output(), second.in_flight) == (reply, 0)

    nodes.backends[0].feed(reply)
    second.feed(b"")
    assert (first.take_output(), second.in_flight) == (b"", 1)


def test_a_stuck_connection_takes_no_request_until_its_node_answers(nodes):
    first, second, request = nodes.client(), nodes.client(), encode_command("GET", keys_of_all()[0])
    first.feed(request)
    nodes.backends[0].mark_stuck()
    second.feed(request)
    assert second.in_flight == 0

    nodes.tell_all()
    second.feed(b"")
    assert second.in_flight == 1


LONG_REPLY = b"*3\r\n$12\r\nfirst\r\n\r\none\r\n*2\r\n:1\r\n$-1\r\n$4\r\nlast\r\n"


@pytest.mark.parametrize("piece_bytes", [1, 2, 7])
@pytest.mark.parametrize("command", ["GET", "GETDEL"])
def test_a_skipped_reply_concerns_only_its_client(nodes: Nodes, command: str, piece_bytes: int) -> None:
    key, backend = keys_of_all()[0], nodes.backends[0]
    for cut in range(1, len(LONG_REPLY)):
        asker, other = nodes.client(), nodes.client()
        asker.feed(encode_command(command, key))
        other.feed(encode_command("GET", key))

        backend.feed(LONG_REPLY[:cut])
        for at in range(cut, len(LONG_REPLY), piece_bytes):
            backend.skip_reply("no room")
            backend.feed(LONG_REPLY[at : at + piece_bytes])
        backend.feed(b"$2\r\nok\r\n")

        assert other.take_output() == b"$2\r\nok\r\n"
        assert asker.closing == (command == "GETDEL")
        if not asker.closing:
            assert asker.take_output() == b"-%b\r\n" % reply_lost("no room")


def test_large_replies_are_moved_unchanged_in_any_order(nodes: Nodes) -> None:
    client, keys = nodes.client(), keys_of_all()[:2]
    replies = [bulk(random.Random(number).randbytes(9 << 20)) for number in range(2)]
    client.feed(b"".join(encode_command("GET", key) for key in keys))

    for owner in (1, 0):
        nodes.backends[owner].feed(replies[owner][:100])
        nodes.backends[owner].feed(replies[owner][100:])
    assert client.take_output() == b"".join(replies)
