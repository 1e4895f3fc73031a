"""Clients of a primary whose lease has lapsed wait for the next lease, a successor or the timeout."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from node.cluster.serving import TABLE, State
from node.command_table import command
from tests.node.cluster.parts import error, fields, members
from tests.node.replication.parts import Client
from tests.support.waiting import until

READS = {"GET k": b"v", "MGET k": [b"v"], "WATCH k": b"OK", "EVAL_RO return(redis.call('get','k')) 0": b"v"}
WRITES = {"INCR n": 1, "FUNCTION FLUSH": b"OK", "PUBLISH c m": 0}


class Scene:
    def __init__(self, primary, stack):
        self.primary, self.node, self._stack = primary, primary.node, stack

    async def connect(self):
        stream = await trio.open_tcp_stream("127.0.0.1", self.primary.port)
        return await self._stack.enter_async_context(stream)

    def holds(self, stream):
        address = "{}:{}".format(*stream.socket.getsockname())
        sessions = self.node.pump.sessions.values()
        return any(each.stalled or each.blocked for each in sessions if each.address == address)

    async def held(self, line, stream=None):
        """Sends a request, and returns its stream once the node holds it."""
        stream = stream or await self.connect()
        await Client(stream).send(*line.encode().split())
        await until(lambda: self.holds(stream))
        return stream

    async def lapse(self, pipeline=b""):
        """Ends the lease before the replies of a pipeline leave. Returns that client's stream."""

        def give_up(_session, _args):
            self.primary.cluster.service.release_lease()
            return 1

        row = command("lapse", 1, "readonly", group="test", summary="-", since="1.0.0", handler=give_up)
        self.node.engine.add_command(row)
        stream = await self.connect()
        await stream.send_all(pipeline + b"LAPSE\r\n")
        await until(lambda: self.primary.cluster.shard_role.serving.state is State.LAPSED)
        return stream


@asynccontextmanager
async def scene_of(directory, *settings, replicas=0):
    async with members(directory, *settings) as cluster, AsyncExitStack() as stack:
        primary, *others = await cluster.shard(replicas)
        assert await primary.call("SET", "k", "v") == b"OK"
        yield Scene(primary, stack), *others


def test_every_state_has_a_row():
    assert set(TABLE) == set(State)


async def test_a_new_lease_releases_every_kind_of_client(tmp_path):
    async with scene_of(tmp_path) as (scene,):
        worker, reader = await scene.held("BRPOP jobs 0"), await scene.connect()
        assert [await Client(reader)(*words) for words in ([b"MULTI"], [b"GET", b"k"])] == [b"OK", b"QUEUED"]
        unanswered = await scene.lapse()
        changes = scene.node.engine.keyspace.changes

        expected = {await scene.held(line): reply for line, reply in (READS | WRITES).items()}
        expected |= {await scene.held("EXEC", reader): [b"v"], await scene.held("LPUSH jobs j"): 1}
        relayed = await scene.connect()
        memcached = Client(relayed)
        await memcached.send(b"MEMCACHED", b"get k\r\n", b"k")  # as a router passes it on
        await until(lambda: scene.holds(relayed))
        scene.node.pump.tick()
        assert await scene.primary.call("PING") == b"PONG"
        assert fields(await scene.primary.call("INFO", "cluster"))["grapevine_has_lease"] == "0"
        assert scene.node.engine.keyspace.changes == changes

        scene.primary.cluster.service.lease_wanted = True
        for stream, reply in (expected | {worker: [b"jobs", b"j"], unanswered: 1}).items():
            assert await Client(stream).reply() == reply
        assert await memcached.reply() == b"VALUE k 0 1\r\nv\r\nEND\r\n"


async def test_held_writes_run_in_their_order_even_if_their_clients_have_closed(tmp_path):
    async with scene_of(tmp_path) as (scene,):
        streams = [await scene.connect() for _ in range(5)]
        await scene.lapse()
        for number, stream in enumerate(reversed(streams)):
            await scene.held(f"APPEND k {number}", stream)
            await stream.aclose()
            scene.node.pump.resume_stalled()  # as a tick may, after the end of an earlier pause
        reader = await scene.held("GET k")
        scene.primary.cluster.service.lease_wanted = True
        assert await Client(reader).reply() == b"v01234"


@pytest.mark.parametrize(("end", "code"), [("timeout", "CLUSTERDOWN"), ("successor", "MOVED")])
async def test_without_a_new_lease_nothing_runs_and_no_reply_leaves(tmp_path, end, code):
    short_lease = (
        ("lease-ms=1000", "probe-interval-ms=400", "probe-timeout-ms=100") if end == "timeout" else ()
    )
    async with scene_of(tmp_path, *short_lease, replicas=int(end == "successor")) as (scene, *replicas):
        worker = await scene.held("BRPOP jobs 0")
        woken = await scene.held("BRPOP others 0")
        unanswered = await scene.lapse(b"LPUSH others j\r\n")
        streams = [worker, await scene.held("GET k"), await scene.held("SET k w")]
        if end == "timeout":
            assert await scene.primary.call("CONFIG", "SET", "cluster-node-timeout", "1") == b"OK"
        else:
            assert await replicas[0].call("CLUSTER", "FAILOVER", "FORCE", "RELEASED") == b"OK"
        for stream in streams:
            assert error(await Client(stream).reply()).startswith(code)
        assert await unanswered.receive_some() == await woken.receive_some() == b""
        assert scene.node.engine.keyspace.get(0, b"k") == b"v"


async def test_reads_need_not_wait_if_the_operator_allows_them_when_down(tmp_path):
    async with scene_of(tmp_path, "cluster-allow-reads-when-down=yes") as (scene,):
        await scene.lapse()
        await scene.held("SET k w")
        assert await scene.primary.call("GET", "k") == b"v"


async def test_a_script_that_outlasts_the_lease_wakes_no_client_before_the_next(tmp_path, monkeypatch):
    script = b"""local function now() local t = redis.call('TIME') return t[1] * 1e3 + t[2] / 1e3 end
        local stop = now() + 200 while now() < stop do end return redis.call('LPUSH', KEYS[1], 'j')"""
    async with scene_of(tmp_path) as (scene,):
        role = scene.primary.cluster.shard_role
        worker, pusher = await scene.held("BRPOP jobs 0"), Client(await scene.connect())
        with monkeypatch.context() as patch:
            end_ms = role.service.now_ms() + 100
            patch.setattr(role.service, "lease_valid_until_ms", lambda: end_ms)
            role.serving.serve_or_not()
            await pusher.send(b"EVAL", script, b"1", b"jobs")
            await until(lambda: role.serving.state is State.LAPSED)
            assert scene.node.engine.waiters.count == 1
        assert await pusher.reply() == 1
        assert await Client(worker).reply() == [b"jobs", b"j"]
