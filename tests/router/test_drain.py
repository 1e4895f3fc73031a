"""The steps of a router's stop. The router is real, and the nodes are scripted."""

from __future__ import annotations

import math
import socket
from contextlib import ExitStack

import pytest
import trio

from client.ports import free_port
from client.resp import encode_command
from node.engine.proxy.forwarding import Client
from node.engine.proxy.pipeline import NOT_EXECUTED
from node.engine.proxy.pump import ProxyPump
from node.engine.proxy.tcp_relay import CarriedNode
from node.event_loop import drive_pump
from node.monitoring.readiness import why_not_ready
from router import drain
from router.endpoints import Endpoints
from tests.router.proxy.scripted_nodes import CLOSED, Cluster
from tests.router.scripted_cluster import ScriptedCluster
from tests.support.oracle import Ours
from tests.support.waiting import until

POPS, RECORD, PAUSE, LAST = range(4)
NOT_RUN = NOT_EXECUTED[1:-2].decode()
PIECE = "|".join(["INCR " + "k" * 1000] * 6)


class Steps:
    """Each step of a drain lasts until the test asks for the next."""

    def __init__(self, monkeypatch):
        self.after_look = lambda: None
        self._scopes, self._looks, self._is_over = [], 0, False
        repeat, close_sockets = drain.Drain._repeat, drain.Drain._close_sockets

        async def repeat_until_asked(running, treat, _duration_s):
            with trio.CancelScope() as scope:
                self._scopes.append(scope)
                await repeat(running, treat, math.inf)
                self._is_over = True

        def count_look(running):
            close_sockets(running)
            self._looks += 1
            self.after_look()

        monkeypatch.setattr(drain, "STEP_S", 0.002)
        monkeypatch.setattr(drain.Drain, "_repeat", repeat_until_asked)
        monkeypatch.setattr(drain.Drain, "_close_sockets", count_look)

    async def reach(self, step):
        """Returns when that step has looked at each client three more times, or none is left."""
        for number in range(step + 1):
            await until(lambda: len(self._scopes) > number)  # noqa: B023
            if number < step:
                self._scopes[number].cancel()
        looks = self._looks
        await until(lambda: self._looks >= looks + 3 or self._is_over)


@pytest.fixture
def steps(monkeypatch):
    return Steps(monkeypatch)


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    for step in ("POPS_S", "RECORD_S"):
        monkeypatch.setattr(drain, step, 0)
    made = Cluster()
    await made.start(nursery, tmp_path, "router-timeout-ms=600000", "shutdown-timeout=600")
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def stop_during(cluster, lines):
    """Stops the router while the node has these commands."""
    cluster.replies["a"] = [b""]
    await cluster.send(lines)
    await until(lambda: cluster.received)
    cluster.router.stop()
    await until(lambda: cluster.router.pump.on_hang_up or not cluster.router.pump.sessions)


def session_of(cluster):
    return next((each for each in cluster.router.pump.sessions.values() if isinstance(each, Client)), None)


async def has_stopped(cluster):
    await until(lambda: not cluster.router.pump.sessions, "the router has stopped")
    return await cluster.outcome() == CLOSED


@pytest.mark.parametrize("lines", ["LPOP k", "MULTI|LPOP k|EXEC", "EVAL return 1 k"])
async def test_new_clients_are_refused_and_the_reply_in_flight_arrives(cluster, lines):
    await stop_during(cluster, lines)
    assert why_not_ready(cluster.router) == "stopping"
    with pytest.raises(OSError, match="all attempts to connect"):
        await trio.open_tcp_stream("127.0.0.1", cluster.router.ports.port)
    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome(lines.count("|") + 1) == 7
    assert await has_stopped(cluster)


async def test_a_refused_write_is_still_resent(cluster):
    await stop_during(cluster, "LPUSH k job")
    await cluster.last_stream.send_all(b"-TRYAGAIN soon\r\n")
    assert await cluster.outcome() == 1
    assert await has_stopped(cluster)


async def test_a_waiting_pop_is_withdrawn(cluster):
    await stop_during(cluster, "BRPOP k 0")
    assert await has_stopped(cluster)
    assert cluster.received == ["a"]


@pytest.mark.parametrize("recorded_in", [RECORD, PAUSE])
async def test_a_worker_records_its_job_and_gets_no_other(cluster, steps, recorded_in):
    await stop_during(cluster, "BRPOP k 0")
    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome() == 7
    await steps.reach(RECORD)
    cluster.replies["a"] = [b""]
    await cluster.send("SET running 7|BRPOP k 0")
    await until(lambda: len(cluster.received) == 2)
    await steps.reach(recorded_in)
    await cluster.last_stream.send_all(b":8\r\n")
    assert await cluster.outcome() == 8
    await steps.reach(recorded_in)
    await steps.reach(PAUSE)
    assert str(await cluster.outcome()) == NOT_RUN  # after a close, the worker would repeat its write
    assert await has_stopped(cluster)
    assert cluster.received == ["a", "a"]


async def test_a_write_ahead_of_a_held_pop_is_still_resent(cluster, steps):
    await stop_during(cluster, "LPUSH done 7")
    await steps.reach(POPS)
    await cluster.send("BRPOP k 0")
    await steps.reach(PAUSE)
    cluster.replies["a"] = [b"-TRYAGAIN soon\r\n"] * 3
    await cluster.last_stream.send_all(b"-TRYAGAIN soon\r\n")
    assert await cluster.outcome() == 1
    assert str(await cluster.outcome()) == NOT_RUN
    assert await has_stopped(cluster)


@pytest.mark.parametrize("last_piece", ["INCR k", PIECE], ids=["small", "large"])
async def test_a_pipeline_in_pieces_is_answered_whole_and_no_other_begins(
    cluster, steps, monkeypatch, last_piece
):
    def has_large_input(_drain, client):
        """The gap between two pieces is not timed, because the machine may stall for longer."""
        return not has_ended and client.input_bytes > len(PIECE)

    has_ended = False
    await cluster.send(PIECE)
    assert await cluster.outcome(PIECE.count("|") + 1) == 1
    monkeypatch.setattr(drain.Drain, "_awaits_piece", has_large_input)
    cluster.router.stop()
    await steps.reach(PAUSE)

    session = session_of(cluster)
    output_bytes, command_count = session.output_bytes, session.command_count
    await cluster.send(last_piece)
    await until(lambda: session.command_count > command_count and not cluster.router.pump.works_for(session))
    await steps.reach(PAUSE)
    assert (session.output_bytes, session.closing) == (output_bytes, False)

    has_ended = True
    assert await cluster.outcome(last_piece.count("|") + 1) == 1
    assert await has_stopped(cluster)


async def test_a_waiting_pop_behind_a_write_ends_as_at_its_timeout(cluster, steps):
    cluster.replies["a"] = [b":1\r\n", b"", b""]
    await cluster.send("INCR k|BRPOP k 0")
    assert await cluster.outcome() == 1
    await until(lambda: len(cluster.received) == 2)

    cluster.router.stop()
    await steps.reach(RECORD)
    await until(lambda: len(cluster.received) == 3)  # it is sent again, to time out at once
    await steps.reach(RECORD)
    await cluster.last_stream.send_all(b":0\r\n")
    assert await cluster.outcome() == 0


async def test_a_wait_for_replicas_is_not_withdrawn_before_the_last_step(cluster, steps):
    await cluster.send("INCR k")
    assert await cluster.outcome() == 1
    cluster.received.clear()
    await stop_during(cluster, "WAIT 1 0")
    await steps.reach(PAUSE)
    session = session_of(cluster)
    assert not session.leaves
    await steps.reach(LAST)
    assert session.leaves


async def test_a_pipeline_that_waits_for_its_rate_limit_is_answered_whole(cluster, steps):
    cluster.router.config.set_many([("user-rate-limits", "default=1")])
    await cluster.send("|".join(["INCR k"] * 100))
    await until(lambda: (session := session_of(cluster)) and session.waits_for_limit)
    cluster.router.stop()
    await steps.reach(PAUSE)
    assert await cluster.outcome(100) == 1
    assert await has_stopped(cluster)


@pytest.mark.parametrize(("line", "step"), [("BRPOP k 0", RECORD), ("XREAD BLOCK 0 STREAMS k $", PAUSE)])
async def test_each_kind_of_wait_ends_in_its_step(cluster, steps, line, step):
    await stop_during(cluster, line)
    await steps.reach(step - 1)
    assert not session_of(cluster).leaves
    await steps.reach(step)
    assert await has_stopped(cluster)


@pytest.mark.parametrize("goes_on", [True, False])
@pytest.mark.parametrize(
    ("begun", "rest"),
    [(b"MULTI\r\nLPOP k\r\n", "EXEC"), (b"WATCH k\r\n", "MULTI|LPOP k|EXEC"), (b"LPOP ", "k")],
)
async def test_what_a_client_has_begun_may_end_until_the_last_step(cluster, steps, begun, rest, goes_on):
    cluster.replies["a"] = [b"+OK\r\n"] * begun.count(b"WATCH")
    await cluster.client.stream.send_all(b"PING\r\n" + begun)
    await cluster.outcome(1 + begun.count(b"\n"))
    cluster.router.stop()
    await steps.reach(PAUSE if goes_on else LAST)
    if goes_on:
        await cluster.send(rest)
        assert await cluster.outcome(1 + rest.count("|")) == 1
    assert await has_stopped(cluster)


async def test_a_client_that_sends_on_gets_all_of_a_large_reply(cluster, steps, monkeypatch):
    monkeypatch.setattr(drain, "READ_S", 0)
    await stop_during(cluster, "LPOP k")
    await steps.reach(LAST)
    await cluster.send("LPOP k")
    await cluster.last_stream.send_all(b"$500000\r\n%b\r\n" % bytes(500_000))
    await until(lambda: (session := session_of(cluster)) is None or session.closing)
    await steps.reach(LAST)
    assert await cluster.outcome() == bytes(500_000)
    assert await has_stopped(cluster)
    assert cluster.received == ["a"]


async def test_a_relayed_worker_ends_first_and_a_busy_client_last(nursery, steps, monkeypatch):
    monkeypatch.setattr("router.endpoints.DIAL_S", 60)
    nodes, port = await ScriptedCluster().start(nursery), free_port()
    process = Ours(f"router-primary-port={port}")
    pump = ProxyPump(process.engine)
    endpoints = Endpoints(nodes, process.config, pump, process.users)
    await nursery.start(endpoints.run)
    await nursery.start(drive_pump, pump)
    await until(lambda: endpoints.watch.serves)
    with ExitStack() as stack:
        stack.callback(pump.close_all)
        socks = [stack.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(3)]
        await until(lambda: len(pump.sessions) == 2 * len(socks))
        sessions = {each.address: each for each in pump.sessions.values()}
        worker, idle, busy = (sessions[f"127.0.0.1:{each.getsockname()[1]}"] for each in socks)
        ports = [each.port for each in pump.sessions.values() if isinstance(each, CarriedNode)]
        (port_at_node,) = (each for each in ports if endpoints.carrier.clients_at({each}) == {worker})
        nodes.replies["a"]["CLIENT LIST"] = f"id=1 addr=127.0.0.1:{port_at_node} db=0 cmd=brpop"
        steps.after_look = lambda: busy.input_ended or socks[2].sendall(encode_command("PING"))
        socks[2].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        nursery.start_soon(drain.Drain(pump, endpoints).run, 600)
        for step in (POPS, RECORD, PAUSE, LAST):
            await steps.reach(step)
            have_ended = [each.input_ended for each in (worker, idle, busy)]
            assert have_ended == [step >= RECORD, step >= PAUSE, step >= LAST]


async def test_a_second_stop_does_not_wait(cluster):
    await stop_during(cluster, "LPOP k")
    cluster.router.stop(now=True)
    assert await has_stopped(cluster)


async def test_the_wait_has_a_limit(cluster, caplog):
    cluster.router.config.set_many([("shutdown-timeout", "0")])
    await stop_during(cluster, "LPOP k")
    assert await has_stopped(cluster)
    assert "await replies" in caplog.text


async def test_at_the_limit_a_pipeline_with_an_answered_write_gets_errors(cluster):
    cluster.router.config.set_many([("shutdown-timeout", "0")])
    cluster.replies["a"] = [b":1\r\n", b""]
    await cluster.send("INCR k|LPOP k")
    assert await cluster.outcome() == 1
    cluster.router.stop()
    assert "unknown" in str(await cluster.outcome())
    assert await has_stopped(cluster)


async def test_shutdown_does_not_wait_for_its_own_client(cluster):
    await cluster.send("SHUTDOWN")
    assert await cluster.outcome() == CLOSED
