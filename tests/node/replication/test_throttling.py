"""Throttled writers on real sockets. The test turns the pump and the clock, and plays the replica."""

from __future__ import annotations

import fcntl
import random
import socket
import termios
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import pytest

from client.resp import encode_command
from node.engine.requests.reply import ROUTER_NAME
from node.engine.requests.routers import THROTTLE_NOTICE
from node.engine.requests.session import Session
from node.monitoring.info_metrics import add_field
from node.monitoring.prometheus_format import Exposition
from node.replication.failover_command import FOREVER_MS
from node.replication.manager import ReplicationManager
from node.replication.report import info_fields
from node.replication.write_throttle import STALL_MS
from tests.support.oracle import Ours

LIMIT_BYTES = 4 << 20
SET = encode_command("SET", "k", bytes(20_000))
OK = b"+OK\r\n"


def received(link: socket.socket, most_bytes: int = 1 << 16) -> bytes:
    with suppress(BlockingIOError):
        return link.recv(most_bytes)
    return b""


def is_read(link: socket.socket) -> bool:
    return fcntl.ioctl(link, termios.TIOCOUTQ, bytes(4)) == bytes(4)


class Primary:
    """A node with one replica, which reads only what `turn` says."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack, self.now_ms = stack, 0
        self.node = node = Ours(f"client-output-buffer-limit=replica {LIMIT_BYTES} 0 0")
        self.replication = ReplicationManager(
            node.engine, node.pump, None, None, node.config, random.Random(1), clock_ms=lambda: self.now_ms
        )
        self.throttle = self.replication.throttling.throttle
        node.pump.on_close = self.replication.on_close
        stack.callback(node.pump.close_all)
        node.engine.effects.activate()
        self.replica, self.feed = self.connect()
        self.replication.feeder.ask(self.feed, self.replication.history.id, self.replication.offset)

    def connect(self) -> tuple[socket.socket, Session]:
        ours, theirs = socket.socketpair()
        for end in (ours, theirs):
            end.setblocking(False)
        session = Session(self.node.engine, address="127.0.0.1:1")
        self.node.pump.adopt(ours.detach(), session)
        return self._stack.enter_context(theirs), session

    def turn(self, read_bytes: int) -> None:
        """A millisecond."""
        self.now_ms += 1
        if read_bytes:
            received(self.replica, read_bytes)
        self.node.pump.interrupt()
        self.node.pump.run(0, 0)
        if self.throttle.holds:
            self.replication.throttling.check(self.now_ms)

    def write(self, writer: socket.socket) -> None:
        """Returns when the node has read the request. A turn that loses its processor defers that."""
        writer.sendall(SET)
        self.turn(1)
        while not is_read(writer):
            self.turn(0)

    def line_up(self, writers: list[socket.socket], request: bytes) -> None:
        """Returns when each writer has its place in the line, which it gets when the node reads its request.

        That is not always the order of sending: a client whose last slice lost the processor counts as slow.
        """
        for writer in writers:
            writer.sendall(request)
        while not all(map(is_read, writers)):
            self.turn(0)

    def write_until_held(self, writer: socket.socket) -> None:
        while not self.throttle.holds:
            self.write(writer)
            assert received(writer) == OK


@pytest.fixture
def primary() -> Iterator[Primary]:
    with ExitStack() as stack:
        yield Primary(stack)


def test_writers_wait_in_turn_until_the_replica_has_caught_up(primary: Primary) -> None:
    """They are more than two turns of the pump serve, so new requests arrive while old ones are retried."""
    writers = [primary.connect()[0] for _ in range(200)]
    request, served = encode_command("SET", "k", bytes(1_000)), Counter[socket.socket]()
    primary.write_until_held(writers[0])
    idle = set(writers)
    while primary.replication.offset - primary.feed.feed_offset > LIMIT_BYTES // 8:
        # Between two holds nobody waits in turn, and the machine's speed decides how long that lasts.
        if primary.throttle.holds:
            for count in sorted({served[writer] for writer in idle}):
                primary.line_up([writer for writer in idle if served[writer] == count], request)
            idle.clear()
        primary.turn(30_000)
        for writer in writers:
            if reply := received(writer):
                assert reply == OK
                served[writer] += 1
                idle.add(writer)
    assert primary.feed.id in primary.node.pump.sessions
    assert min(served[writer] for writer in writers) >= max(served.values()) - 1 > 0


def test_reads_go_on_and_info_shows_it(primary: Primary) -> None:
    (writer, _), (reader, _) = primary.connect(), primary.connect()
    primary.write_until_held(writer)
    writer.sendall(SET)
    reader.sendall(encode_command("STRLEN", "k"))
    for _ in range(3):
        primary.turn(0)
    assert (received(writer), received(reader)) == (b"", b":20000\r\n")
    assert not primary.node.engine.paused, "MIGRATE and FT.DROPINDEX would fail"
    info = dict(info_fields(primary.replication, primary.replication._clock_ms))
    assert (info["repl_throttle_active"], info["repl_throttle_waited_ms"]) == (1, 3)
    assert info["repl_throttle_waits_for"] == "replica 127.0.0.1:0"
    metrics = Exposition()
    for name, value in info.items():
        add_field(metrics, name, str(value))
    assert "\ngrapevine_repl_throttle_active 1\n" in str(metrics)
    assert "\ngrapevine_repl_throttle_seconds_total 0.003\n" in str(metrics)


def test_a_bulk_load_stays_in_its_socket_and_survives_its_end(primary: Primary) -> None:
    """As `redis-cli --pipe` and `nc` send it: without waiting for replies."""
    primary.node.pump.query_buffer_limit_bytes = 1 << 20
    writer, _ = primary.connect()
    count, replies = 2 * LIMIT_BYTES // len(SET), b""
    rest = memoryview(SET * count)
    while writer.fileno() >= 0 and len(replies) < count * len(OK):
        if rest:
            with suppress(BlockingIOError):
                rest = rest[writer.send(rest) :]
            if not rest:
                writer.shutdown(socket.SHUT_WR)
        primary.turn(10_000)
        replies += received(writer)
        assert primary.now_ms < 5_000
    assert replies == OK * count
    assert primary.throttle.waited_ms > 0
    assert primary.feed.id in primary.node.pump.sessions


def test_a_frozen_replica_is_dropped_after_less_than_a_second_of_waiting(primary: Primary) -> None:
    writer, _ = primary.connect()
    writer.sendall(SET)
    while primary.feed.id in primary.node.pump.sessions:
        primary.turn(0)
        if received(writer):
            writer.sendall(SET)
    assert 0 < primary.throttle.waited_ms <= STALL_MS


@pytest.mark.parametrize("end", ["parameter", "disconnect"])
def test_writers_go_on_when_the_reason_is_gone(primary: Primary, end: str) -> None:
    writer, _ = primary.connect()
    primary.write_until_held(writer)
    writer.sendall(SET)
    primary.turn(0)
    if end == "parameter":
        primary.node.config.set_many([("repl-throttling-enabled", "no")])
    else:
        primary.node.pump.close(primary.feed)
    for _ in range(2):
        primary.turn(0)
    assert received(writer) == OK


def test_keys_expire_meanwhile_unless_another_pause_keeps_them(primary: Primary) -> None:
    engine = primary.node.engine
    primary.node.call(b"SET", b"k", b"v", b"PX", b"100000")
    engine.throttle(True)
    engine.pause(FOREVER_MS, False, "client")
    engine.set_clock_ms(engine.now_ms + 200_000, engine.monotonic_now_ms)
    reader = Session(engine)
    assert (reader.feed(b"GET k\r\n"), engine.keyspace.size(0)) == (b"$-1\r\n", 1)
    engine.unpause("client")
    assert (reader.feed(b"GET k\r\n"), engine.keyspace.size(0)) == (b"$-1\r\n", 0)
    assert reader.feed(SET) == b"", "writers still wait"


def test_its_end_does_not_end_the_pause_of_a_shutdown(primary: Primary) -> None:
    engine = primary.node.engine
    engine.throttle(True)
    engine.pause(FOREVER_MS, False, "shutdown")
    engine.throttle(True)
    engine.throttle(False)
    assert engine.paused


def test_routers_are_warned_before_writers_wait(primary: Primary) -> None:
    writer, router, tracking = (primary.connect()[0] for _ in range(3))
    tracks = b"CLIENT TRACKING ON\r\n"
    for link, greeting in (
        (router, b""),
        (tracking, tracks + b"HELLO ROUTER DATABASES 16 1 0 0\r\n"),
    ):
        link.sendall(b"HELLO 3 SETNAME %b\r\n%bHELLO ROUTER RESUME\r\nPING\r\n" % (ROUTER_NAME, greeting))
        replies = b""
        while not replies.endswith(b"+PONG\r\n"):
            primary.turn(0)
            replies += received(link)
    while not (notice := received(router)):
        primary.write(writer)
        primary.turn(1)
        assert received(writer) == OK
    assert primary.replication.offset < LIMIT_BYTES // 8
    while not (tracking_notice := received(tracking)):
        primary.turn(0)
        assert primary.now_ms < 5_000
    assert (notice, tracking_notice) == (THROTTLE_NOTICE, THROTTLE_NOTICE)
