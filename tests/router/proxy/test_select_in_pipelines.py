"""A pipeline goes on through SELECT, and each request runs in its own database and in its order."""

import pytest
import trio

from node.replication.failover_command import FOREVER_MS
from tests.node.replication.parts import Client
from tests.router.proxy.one_shard import proxy_for
from tests.support.in_process import pipeline, start_node
from tests.support.waiting import until

pytestmark = pytest.mark.slow

WRITES = ["SET k 0", "SELECT 1", "SET k 1", "SELECT 2", "SET k 2", "GET k", "SELECT 0", "GET k", "SELECT 1"]
REPLIES = [b"OK"] * 5 + [b"2", b"OK", b"0", b"OK"]


class Scene:
    def __init__(self, node, node_address, router, address):
        self.node, self.node_address, self.router, self.address = node, node_address, router, address

    async def connect(self, *opening):
        """A client that knows its way between the databases, and its session at the router."""
        client = Client(await trio.open_tcp_stream(self.address.host, self.address.port))
        for _ in range(2):
            for line in (*opening, "SELECT 1", "SELECT 2", "SELECT 0", "GET k"):
                await client(*line.encode().split())
        return client, self.router.pump.sessions[await client(b"CLIENT", b"ID")]

    async def send_in_pause(self, client, session, lines, in_flight):
        self.node.engine.pause(FOREVER_MS, True)
        await client.stream.send_all("".join(f"{line}\r\n" for line in lines).encode())
        await until(lambda: session.in_flight >= in_flight)

    def go_on(self):
        self.node.engine.unpause()
        self.node.pump.resume_stalled()

    async def values(self):
        return [(await pipeline(self.address, f"SELECT {number}", "GET k"))[1] for number in range(3)]


@pytest.fixture
async def scene(nursery, tmp_path):
    node, node_address = await start_node(nursery, tmp_path)
    async with proxy_for(node_address, tmp_path) as (router, address):
        yield Scene(node, node_address, router, address)


async def test_the_requests_share_one_connection_and_leave_it_in_its_database(scene):
    client, session = await scene.connect()
    async with client.stream:
        await scene.send_in_pause(client, session, WRITES, 5)
        await until(lambda: any(each.stalled for each in scene.node.pump.sessions.values()))
        assert sum(each.stalled for each in scene.node.pump.sessions.values()) == 1

        scene.go_on()
        assert [await client.reply() for _ in WRITES] == REPLIES
        assert await client(b"GET", b"k") == b"1"
    assert await scene.values() == [b"0", b"1", b"2"]


async def test_after_a_broken_connection_each_request_is_resent_to_its_database(scene):
    client, session = await scene.connect()
    async with client.stream:
        await scene.send_in_pause(client, session, WRITES, 5)
        await until(lambda: any(each.stalled for each in scene.node.pump.sessions.values()))
        [held] = [each for each in scene.node.pump.sessions.values() if each.stalled]
        scene.node.pump.close(held, "a test")

        scene.go_on()
        assert [await client.reply() for _ in WRITES] == REPLIES
    assert await scene.values() == [b"0", b"1", b"2"]


async def test_a_later_write_follows_that_of_a_closed_client_in_a_database_that_it_has_left(scene):
    client, session = await scene.connect()
    other, other_session = await scene.connect()
    async with other.stream:
        assert await other(b"SELECT", b"1") == b"OK"
        await scene.send_in_pause(client, session, ["GET k", "SELECT 1", "SET k old", "SELECT 2"], 2)
        await client.stream.send_eof()
        await until(lambda: session.leaves)

        await other.send(b"SET", b"k", b"new")
        await until(lambda: other_session.waits_ms)
        assert other_session.in_flight == 0
        scene.go_on()
        assert await other.reply() == b"OK"
    await client.stream.aclose()
    assert await scene.values() == [None, b"new", None]


@pytest.mark.parametrize(
    "line", ["EVAL return(redis.call([[get]],[[k]])) 0", "DBSIZE", "MULTI\r\nGET k\r\nEXEC"]
)
async def test_other_requests_wait_and_then_run_in_the_new_database(scene, line):
    client, session = await scene.connect()
    lines = ["SET k 0", "SELECT 1", *line.split("\r\n")]
    async with client.stream:
        await scene.send_in_pause(client, session, lines, 1)
        scene.go_on()
        assert [await client.reply() for _ in lines][-1] in (None, 0, [None])


async def test_a_long_pipeline_leaves_the_connections_of_its_former_database(scene):
    client, session = await scene.connect()
    async with client.stream:
        await scene.send_in_pause(client, session, ["GET k", "SELECT 1", *["INCR n"] * 5000], 2)
        backend = session.carrier.backend(0)
        scene.go_on()
        assert [await client.reply() for _ in range(5002)][-1] == 5000
    assert backend.output_bytes < 1100 * len(session.pool.selection) * 3


@pytest.mark.parametrize("question", ["INFO server", "PING", "DBSIZE"])
async def test_a_question_does_not_end_the_pipeline_of_a_client_that_has_closed(scene, question):
    client, session = await scene.connect()
    lines = ["SET k first", "CLIENT SETNAME late", question, "SET k last"]
    async with client.stream:
        await scene.send_in_pause(client, session, lines, 1)
        await client.stream.send_eof()
        await until(lambda: session.leaves)
        scene.go_on()
        assert [await client.reply() for _ in lines][-1] == b"OK"
        assert await client.stream.receive_some() == b""
    assert await scene.values() == [b"last", None, None]


async def test_pong_waits_for_no_later_request(scene):
    client, session = await scene.connect()
    async with client.stream:
        await scene.send_in_pause(client, session, ["PING", "GET k"], 1)
        await until(lambda: session.output_pending_bytes == 0)
        assert await client.reply() == b"PONG"


async def test_a_reply_that_is_built_in_steps_keeps_its_place(scene):
    client, session = await scene.connect()
    async with client.stream:
        await scene.send_in_pause(client, session, ["GET k", "COMMAND DOCS", "ECHO end"], 1)
        await until(lambda: session.last_command == "command|docs")
        scene.go_on()
        value, docs, end = [await client.reply() for _ in range(3)]
    assert (value, b"get" in docs, end) == (None, True, b"end")


@pytest.mark.parametrize(
    ("opening", "line"),
    [
        ([], "ROUTER-SELECT 16 SPREAD"),
        ([], "ROUTER-SELECT -1 WHOLE"),
        (["ACL SETUSER narrow on nopass ~* +@all -select", "AUTH narrow x"], "ROUTER-SELECT 1 WHOLE"),
    ],
)
async def test_a_node_refuses_the_request_rather_than_run_it_in_the_wrong_database(scene, opening, line):
    lines = [*opening, "CLIENT SETNAME grapevine-router", line, "SET k 1", "ROUTER-SELECT BACK"]
    *_, refusal, _, _, reply = await pipeline(scene.node_address, *lines, "HELLO ROUTER RESUME", "SET k 0")
    assert ("TRYAGAIN" in str(refusal), reply) == (True, b"OK")
    assert await scene.values() == [b"0", None, None]


async def test_a_user_that_loses_select_meanwhile_keeps_its_connections(scene):
    await pipeline(scene.node_address, "ACL SETUSER default -select +client|prefix")
    client, session = await scene.connect()
    other, other_session = await scene.connect()
    async with client.stream, other.stream:
        await scene.send_in_pause(client, session, ["SET k 0", "SELECT 1", "INCR k"], 2)
        await scene.send_in_pause(other, other_session, ["INCR n"], 1)
        scene.go_on()
        *first, last = [await client.reply() for _ in range(3)]
        assert (first, last, await other.reply()) == ([b"OK", b"OK"], 1, 1)
    assert await scene.values() == [b"0", b"1", None]


async def test_only_a_routers_connection_at_a_node_knows_that_command(scene):
    named = ["CLIENT SETNAME grapevine-router"]
    for address, opening in ((scene.node_address, []), (scene.address, named)):
        assert "unknown command" in str((await pipeline(address, *opening, "ROUTER-SELECT 1 WHOLE"))[-1])
