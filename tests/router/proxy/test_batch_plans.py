"""How a batch is divided and joined. tests/cluster/test_batches.py compares whole clusters with Redis."""

import pytest
import trio

from client.ports import free_port
from client.resp import encode_command
from node.engine.proxy.batches import Plan
from router.proxy.batches import new_plan
from router.proxy.unconfirmed_writes import SLOT_GROUP
from tests.node.replication.parts import Client
from tests.router.proxy.scripted_nodes import Cluster


def plan_of(lines: str) -> Plan:
    plan = new_plan()
    for line in lines.split("|"):
        assert plan.add(line.encode().split())
    return plan


def encoded(lines: str) -> bytes:
    return b"".join(encode_command(*line.split()) for line in lines.split("|"))


def test_what_depends_on_another_key_is_no_batch():
    after_a_write = (
        "GET b",
        "INCR b",
        "SET b 1 NX",
        "EXPIRE b 9 GT",
        "MSETEX 2 a 1 b 1 NX",
        "SET b",
        "NONE b",
    )
    after_a_read = ("DEL b", "EVAL_RO return 1 b", "XREAD BLOCK 0 STREAMS b $", "SUNION a b", "DBSIZE")
    for first, others in (("SET a 1", after_a_write), ("GET a", after_a_read)):
        for other in others:
            assert not plan_of(first).add(other.encode().split())


def test_a_value_and_its_ttl_change_in_one_transaction():
    plan = plan_of("MSET a 1 b 2|EXPIRE a 9")
    requests, counts = plan.requests(None)
    assert requests == [(15495, encoded("MULTI|MSET a 1|EXPIRE a 9|EXEC")), (3300, encoded("MSET b 2"))]
    assert (counts, plan.written_keys) == ([4, 1], [b"a", b"b", b"a"])


def test_keys_and_values_may_look_like_conditions():
    assert plan_of("MSETEX 2 a 1 nx xx EX 9").written_keys == [b"a", b"nx"]


def test_each_slot_learns_that_the_client_caches():
    plan = plan_of("GET a|GET b")
    requests, counts = plan.requests(encoded("CLIENT CACHING yes"))
    assert [sent for _, sent in requests] == [encoded(f"CLIENT CACHING yes|GET {key}") for key in "ab"]
    assert (counts, plan.written_keys) == ([2, 2], [])


def test_replies_of_any_form_return_to_their_commands():
    for reply in (
        *(b"$4\r\n*2\r\n\r\n", b"$0\r\n\r\n", b"$-1\r\n", b"=5\r\ntxt:a\r\n", b"_\r\n", b"-ERR no\r\n"),
        *(b"*-1\r\n", b"*0\r\n", b"*2\r\n*2\r\n:1\r\n:2\r\n~1\r\n:3\r\n", b"*2\r\n%2\r\n" + 5 * b":1\r\n"),
    ):
        results = plan_of("GET a|GET b|GET a").results([b"*2\r\n%b:9\r\n" % reply, b":8\r\n"])
        assert [*results] == [reply, b":8\r\n", b":9\r\n"]


def test_a_refused_slot_fails_each_command_that_has_a_key_there():
    refusal = b"-EXECABORT Transaction discarded because of: OOM full\r\n"
    plan = plan_of("MSET b 1 a 1|EXPIRE a 9|EXPIRE b 9|MSET a 1 b")
    joined = b"".join(plan.results([b"*2\r\n+OK\r\n:1\r\n", refusal]))
    assert joined.startswith(b"-OOM full\r\n-OOM full\r\n:1\r\n-ERR wrong number")


@pytest.fixture
async def cluster(nursery, tmp_path):
    made, port = Cluster(), free_port()
    await made.start(
        nursery, tmp_path, "router-timeout-ms=600000", "router-split-batches=yes", f"router-proxy-port={port}"
    )
    await made.client.stream.aclose()
    made.client = Client(await trio.open_tcp_stream("127.0.0.1", port))  # here, databases are kept apart
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def test_a_refused_batch_reaches_no_node(cluster):
    cluster.router.config.set_many([("router-split-batches", "no")])
    await cluster.send("MULTI|DEL a|DEL b|EXEC")
    assert "CROSSSLOT" in str(await cluster.outcome(4))
    cluster.router.config.set_many([("router-split-batches", "yes")])
    await cluster.send("MULTI|SET a 1|SET {db1}:a 1|EXEC")
    assert "EXECABORT" in str(await cluster.outcome(4))
    assert cluster.received == []


@pytest.mark.parametrize("name", ["DEL", "STRLEN"])
async def test_wait_will_cover_each_slot_that_a_batch_wrote_to(cluster, name):
    await cluster.send(f"MULTI|{name} a|{name} b|EXEC")
    assert await cluster.outcome(4) == [1, 1]
    (session,) = (each for each in cluster.router.pump.sessions.values() if each.last_command == "exec")
    assert session.take_written() == sum(1 << slot // SLOT_GROUP for slot in (15495, 3300) if name == "DEL")


async def connected_to_two_shards(cluster):
    cluster.share([(0, 8_191, "b"), (8_192, 16_383, "a")])  # each node has the key of its name
    await cluster.send("GET a|GET b")
    assert await cluster.outcome(2) == 1
    for commands in cluster.commands.values():
        commands.clear()


async def test_a_batch_does_not_wait_for_the_one_before_it(cluster):
    await connected_to_two_shards(cluster)
    cluster.replies["a"] = [b"", b":2\r\n:3\r\n"]
    await cluster.send("MULTI|DEL a|DEL b|EXEC|MULTI|DEL b|DEL a|EXEC|PING")
    assert [await cluster.outcome(count) for count in (4, 4, 1)] == [[2, 1], [1, 3], b"PONG"]


async def test_only_the_refused_part_of_a_batch_is_sent_again(cluster):
    await connected_to_two_shards(cluster)
    cluster.replies["a"] = [b"-TRYAGAIN later\r\n", b"*2\r\n:5\r\n:6\r\n"]
    await cluster.send("MULTI|DEL a|DEL b|UNLINK a|EXEC")
    assert await cluster.outcome(5) == [5, 1, 6]
    assert cluster.commands == {"a": [b"EXEC", b"EXEC"], "b": [b"DEL"]}


@pytest.mark.slow
async def test_a_shard_that_stays_down_fails_only_its_commands(cluster):
    await connected_to_two_shards(cluster)
    cluster.router.config.set_many([("router-timeout-ms", "200")])
    cluster.replies["a"] = [b"-CLUSTERDOWN no lease\r\n"] * 1_000
    await cluster.send("MULTI|DEL a|DEL b|EXEC")
    refusal, deleted = await cluster.outcome(4)
    assert ("CLUSTERDOWN" in str(refusal), deleted) == (True, 1)
