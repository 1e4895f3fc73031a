"""During a halt, held tasks wait, the others run, and the engine is closed to both."""

import inspect
import itertools
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress

import pytest
import redis
import trio

from client.ports import free_port
from node.commands.client import describe
from node.engine.memory.checkpoints import EngineClosed, Job, is_halted, when_open, with_checkpoints
from node.engine.requests.waiters import TYPE_LIST
from node.engine.scripts.long_work import LongWork
from node.event_loop import drive_pump
from node.halting import despite_halts, hold_during_halts, run_as_request
from tests.support.certificates import Authority
from tests.support.long_commands import LONG, PATTERN, running
from tests.support.oracle import NodeServer, Ours
from tests.support.peers import SYSTEM, needs
from tests.support.protocol import request
from tests.support.pumps import make
from tests.support.waiting import until, wait_until


async def let_others_run():
    """The pump never blocks, so `wait_all_tasks_blocked` would not return."""
    for _ in range(50):
        await trio.lowlevel.checkpoint()


@asynccontextmanager
async def halted(ours):
    """The block runs in the middle of a job."""
    leave = trio.Event()

    def work():
        for _ in with_checkpoints(iter(leave.is_set, True)):
            pass

    async with trio.open_nursery() as nursery:
        await nursery.start(drive_pump, ours.pump)
        job = Job(work)
        assert is_halted()
        yield
        leave.set()
        while not job.done:
            await trio.lowlevel.checkpoint()
        await let_others_run()
        nursery.cancel_scope.cancel()


async def test_only_tasks_that_ask_for_it_run_during_a_halt():
    ran, go, scope = [], trio.Event(), trio.CancelScope()

    async def note(name, wait):
        try:
            await wait()
        finally:
            ran.append((name, is_halted()))

    async def family(name, task_status):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(note, name, go.wait)
            task_status.started()

    async def cancelled():
        with scope:
            await note("cancelled", trio.sleep_forever)

    async def node(task_status):
        hold_during_halts()
        async with trio.open_nursery() as nursery:
            await nursery.start(family, "held child")
            await nursery.start(despite_halts, family, "free child")
            nursery.start_soon(cancelled)
            nursery.start_soon(note, "thread", lambda: trio.to_thread.run_sync(trio.from_thread.run, go.wait))
            task_status.started()
            await note("root", go.wait)

    async with trio.open_nursery() as nursery:
        await nursery.start(node)
        await until(lambda: go.statistics().tasks_waiting == 4)
        async with halted(Ours()):
            go.set()
            scope.cancel()
            when_open(lambda: ran.append(("callback", is_halted())))
            await until(lambda: ran)
            await let_others_run()
            assert ran == [("free child", True)]
    assert ran[1] == ("callback", False)
    assert sorted(ran[2:]) == [(name, False) for name in ("cancelled", "held child", "root", "thread")]


async def test_a_job_returns_or_raises_after_its_halts():
    def work():
        for count, _ in enumerate(with_checkpoints(iter(int, 1))):
            if halts > 2:
                raise LookupError(count)

    def count_halt():
        nonlocal halts
        halts += 1

    ours, halts = Ours(), 0
    async with trio.open_nursery() as nursery:
        await nursery.start(drive_pump, ours.pump, count_halt)
        assert await run_as_request(lambda: 7) == 7
        with pytest.raises(LookupError):
            await run_as_request(work)
        nursery.cancel_scope.cancel()


# The methods that may be called during a halt. They read counters, or change nothing that a request uses.
OPEN = {
    "Keyspace": "check_slot database_bytes expiring filled_slots memory reset_statistics set_collection_limit"
    " size slot_bytes slot_of slot_size",
    "Effects": "can_continue_from keep_for_feeds keep_for_log keep_for_syncs limit_growth",
    "Gate": "commit log take_released",
    "Evictor": "reset_statistics set_frequency set_samples",
}


def _calls():
    """Argument lists, of which some have the types that the compiled method wants."""
    for count in range(5):
        yield from itertools.product((0, b"a", [b"a"], "lru"), repeat=count)


async def test_every_method_that_reaches_data_raises_during_a_halt():
    ours, entered = Ours(), []
    engine = ours.engine
    async with halted(ours):
        for part in (engine.keyspace, engine.effects, engine.gate, engine.evictor):
            allowed = OPEN[type(part).__name__].split()
            for name, method in inspect.getmembers(part, callable):
                if not name.startswith("_") and name not in allowed and not _is_closed(method):
                    entered.append(f"{type(part).__name__}.{name}")
        for name in ("feed", "write", "unblock", "end_held", "take_output", "start_feed", "acknowledge"):
            assert _is_closed(getattr(ours.session, name)), name
    assert entered == []


def _is_closed(method):
    for arguments in _calls():
        try:
            method(*arguments)
        except TypeError, ValueError:
            continue
        except EngineClosed:
            return True
        return False
    return False


async def test_describing_a_client_during_a_halt_looks_up_no_watched_key():
    """A lookup would delete the expired key from a table that the halted request is using."""
    ours = Ours()
    ours.engine.set_clock_ms(1000)
    ours.session.feed(b"SET k 1 PX 1\r\nWATCH k\r\n")
    ours.pump.tick()
    async with halted(ours):
        describe(ours.session, 0)
        assert ours.engine.keyspace.expired == 0
    assert " flags=d " in describe(ours.session, 0)


def test_many_short_commands_that_one_write_wakes_halt_as_one_request():
    def wait(session, _args):
        if session.ready_key is None:
            return session.block_on([b"list"], 0, TYPE_LIST)
        end_s = time.monotonic() + 0.0002
        while time.monotonic() < end_s:
            pass
        return 1

    ours = Ours()
    ours.engine.add_command(make("await", 1, wait))
    sessions = [ours.connect() for _ in range(300)]
    for session in sessions:
        session.feed(b"AWAIT\r\n")
    with begun(ours, b"RPUSH list a\r\n") as turns:
        assert turns.halted
        while turns.halted:
            turns.run(0, 0)
    assert {session.take_output() for session in sessions} == {b":1\r\n"}


def test_half_a_transaction_is_not_committed_when_the_process_ends():
    ours = Ours()
    ours.call(b"SADD", b"long", LONG)
    effects = ours.engine.effects
    effects.activate()
    with begun(ours, b"MULTI\nDECR a\nSSCAN long 0 MATCH *%by\nINCR b\nEXEC\n" % LONG[:8000]) as turns:
        assert turns.halted
    assert b"EXEC" not in (effects.read(0, 1000) or b"")


@contextmanager
def begun(ours, data):
    """The block begins at the first halt of a client's requests. What is halted at its end is abandoned."""
    wait_until(ours.pump.measure_ticks)
    near, far = socket.socketpair()
    far.setblocking(False)
    session = ours.connect()
    ours.pump.adopt(far.detach(), session)
    with near, closing(LongWork(ours.pump)) as turns:
        near.sendall(data)
        turns.run(0, 0)
        while session.query_buffered_bytes and not turns.halted:
            turns.run(0, 0)
        yield turns
    ours.pump.close_all()


ENDLESS = {
    "read": [b"sscan", b"long", b"0", b"match", PATTERN],
    "script": [b"eval", b"while true do end", b"0"],
    "writing script": [b"eval", b"redis.call('set', 'half', 1) while true do end", b"0"],
}


@pytest.mark.slow
@pytest.mark.parametrize("name", ENDLESS)
@pytest.mark.extended
def test_an_endless_request_does_not_prevent_a_shutdown(name, tmp_path):
    options = ("--dir", str(tmp_path), "--set=appendonly=yes", "--set=busy-reply-threshold=10")
    with NodeServer(*options) as server, server.connect() as wire:
        assert wire.call(b"SADD", b"long", LONG) == b":1\r\n"
        with socket.create_connection(("127.0.0.1", server.port), timeout=60) as slow:
            slow.sendall(request(ENDLESS[name]))
            wait_until(lambda: re.search(b"cmd=sscan|^-BUSY", wire.call(b"CLIENT", b"LIST")), "the halt")
            if name == "writing script":
                assert wire.converse(b"SHUTDOWN NOSAVE\r\n") == b""
            else:
                os.kill(server.pid, signal.SIGTERM)
                assert slow.recv(1000).startswith(b"-TRYAGAIN the request was stopped: the node shuts down")
            assert server.wait_ended() == 0
    with NodeServer(*options) as server, server.connect() as wire:
        assert wire.call(b"KEYS", b"*") == b"*1\r\n$4\r\nlong\r\n"


@pytest.mark.oracle
@pytest.mark.extended
@needs(SYSTEM)
def test_random_sequences_agree_with_redis_when_they_halt_at_every_checkpoint():
    """With all values encrypted on disk. docs/internals/halting.md has the command for a long run."""
    modes = {"GRAPEVINE_DEBUG_HALTS": "1", "GRAPEVINE_DEBUG_TIERING": "1"}
    command = [sys.executable, "-m", "tests.support.collections_oracle", "--sequences", "2", "--seed", "1"]
    done = subprocess.run(command, env=os.environ | modes, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def spin(duration_ms):
    return (
        b"local function now() local t = redis.call('TIME') return t[1] * 1e3 + t[2] / 1e3 end"
        b" local stop = now() + %d while now() < stop do end return 1" % duration_ms
    )


@pytest.mark.slow
@pytest.mark.alone
def test_the_time_of_a_halt_counts_against_neither_replicas_nor_clients():
    with NodeServer() as primary, primary.connect() as wire, ExitStack() as stack:
        stack.enter_context(NodeServer(f"--set=replicaof=127.0.0.1 {primary.port}"))
        assert wire.pipeline([[b"SET", b"a", b"1"], [b"WAIT", b"1", b"0"]])[1] == b":1\r\n"
        limits = b"min-replicas-to-write 1 min-replicas-max-lag 2 timeout 2 repl-timeout 2"
        wait_until(lambda: b"lag=0" in wire.call(b"INFO", b"replication"))
        assert wire.call(b"CONFIG", b"SET", *limits.split()) == b"+OK\r\n"
        other = stack.enter_context(primary.connect())
        assert other.call(b"PING") == b"+PONG\r\n"
        assert wire.pipeline([[b"EVAL", spin(3200), b"0"], [b"SET", b"a", b"2"]]) == [b":1\r\n", b"+OK\r\n"]
        assert other.call(b"SET", b"a", b"3") == b"+OK\r\n"


@pytest.mark.extended
def test_a_short_script_does_not_cut_a_shutdown_short():
    with (
        NodeServer("--set=shutdown-timeout=60") as primary,
        NodeServer(f"--set=replicaof=127.0.0.1 {primary.port}") as replica,
        primary.connect() as wire,
        socket.create_connection(("127.0.0.1", primary.port)) as ending,
    ):
        assert wire.pipeline([[b"SET", b"a", b"1"], [b"WAIT", b"1", b"0"]])[1] == b":1\r\n"
        os.kill(replica.pid, signal.SIGSTOP)
        try:
            wire.call(b"SET", b"a", b"2")
            ending.sendall(b"SHUTDOWN NOSAVE\r\n")
            for _ in range(20):
                assert wire.call(b"EVAL_RO", spin(100), b"0") == b":1\r\n"
        finally:
            os.kill(replica.pid, signal.SIGCONT)
        assert primary.wait_ended() == 0


@pytest.mark.slow
def test_the_first_command_of_a_tls_client_may_halt(tmp_path):
    port = free_port()
    certificate, key = Authority(tmp_path, "ca").vouch("server")
    settings = (
        f"tls-port={port}",
        f"tls-cert-file={certificate}",
        f"tls-key-file={key}",
        "tls-auth-clients=no",
    )
    with (
        NodeServer(*(f"--set={each}" for each in settings)) as server,
        redis.Redis(port=server.port, protocol=2) as client,
    ):
        client.sadd("long", LONG)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(incoming, outgoing)
        with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
            with suppress(ssl.SSLWantReadError):
                tls.do_handshake()
            connection.sendall(outgoing.read())
            while tls.version() is None:
                incoming.write(connection.recv(1 << 16))
                with suppress(ssl.SSLWantReadError):
                    tls.do_handshake()
            tls.write(request([b"sscan", b"long", b"0", b"match", b"*" + b"x" * 8000 + b"y"]))
            connection.sendall(outgoing.read())  # together with the end of the handshake
            slow_id = running(client, "sscan")
        for _ in range(3):
            client.ping()
        client.client_kill_filter(_id=slow_id)
        assert client.scard("long") == 1


def test_each_script_of_a_transaction_has_its_own_time_until_busy(node_server):
    endless = request([b"EVAL", b"while true do end", b"0"])
    with node_server.connect() as wire, socket.create_connection(("127.0.0.1", node_server.port), 30) as slow:
        wire.call(b"CONFIG", b"SET", b"busy-reply-threshold", b"200")
        slow.sendall(b"MULTI\r\n" + endless * 2 + b"EXEC\r\n")
        busy_at = []
        for _ in range(2):
            wait_until(lambda: wire.call(b"GET", b"k").startswith(b"-BUSY"), "the script")
            busy_at.append(time.monotonic())
            assert wire.call(b"SCRIPT", b"KILL") == b"+OK\r\n"
        assert wire.call(b"CONFIG", b"SET", b"busy-reply-threshold", b"5000") == b"+OK\r\n"
    assert busy_at[1] - busy_at[0] > 0.19  # a slow machine only makes it longer
