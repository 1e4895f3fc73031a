"""Channels behave as sockets do. The tests run both ends of a tunnel turn by turn, so they are exact."""

import os
import random
import socket
import struct
import time
from contextlib import ExitStack, suppress

import pytest

from node.engine.proxy.pump import ProxyPump
from node.engine.proxy.tcp_relay import has_client_left
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.engine.sockets.census import memory_of
from router.tcp_relay import TcpRelay
from router.tunnels import ChannelEnd
from tests.support.seeds import seeds

OPEN, ACCEPT, DATA, CREDIT, END, CLOSE, LEFT, CLOCK, ASK, ANSWER = range(1, 11)
WINDOW_BYTES = 256 * 1024
TURNS_MAX = 100_000


def frame(kind: int, number: int = 0, value: int = 0) -> bytes:
    return struct.pack("<BBHI", kind, 0, number, value)


def data(payload: bytes, number: int = 0) -> bytes:
    return frame(DATA, number, len(payload)) + payload


class End(ExitStack):
    """One end of a tunnel. It relays each channel to a socket pair, whose other side is in `sockets`."""

    def __init__(self, sock: socket.socket, *, opens: bool, version: int = 2) -> None:
        super().__init__()
        self.pump = ProxyPump(Engine(hash_key=b"k" * 16, clock_ms=1))
        self.relay, self.sockets, self.reasons, self.accepts = TcpRelay(self.pump), [], [], True
        self.make_pair, self.clients = socket.socketpair, []
        self.callback(self.pump.close_all)
        sock.setblocking(False)
        if opens:
            self.tunnel = self.pump.tunnels.adopt(self.pump, sock.detach(), version)
            self.tunnel.has_left = has_client_left
        else:
            self.pump.adopt(sock.detach(), session := Session(self.pump.engine))
            self.tunnel = self.pump.tunnels.take_over(self.pump, session)
        self.tunnel.on_open = lambda fd, _secure: self.accepts and self._carry(fd)
        self.tunnel.on_answer = lambda fd, accepted: self._carry(fd) if accepted else ChannelEnd(fd).close()
        self.tunnel.on_close = self.reasons.append

    def _carry(self, fd: int) -> bool:
        outer, inner = self.make_pair()
        outer.setblocking(False)
        self.sockets.append(self.enter_context(outer))
        inner_fd = inner.fileno()
        self.relay.carry(inner, ChannelEnd(fd), "label")
        self.clients += [each for each in self.pump.sessions.values() if each.fd == inner_fd]
        return True

    def open(self) -> None:
        assert self.tunnel.open(1, os.open(os.devnull, os.O_RDONLY), False) is not None


def settle(*ends: End) -> None:
    """Runs turns until a few in a row find nothing to do."""
    quiet = 0
    for _ in range(TURNS_MAX):
        quiet = 0 if sum(end.pump.run(0, 0) for end in ends) else quiet + 1
        if quiet == 3:
            return
    pytest.fail("a pump never rests")


def connected(stack: ExitStack, channels: int, buffer_bytes: int = 200_000) -> tuple[End, End]:
    pair = socket.socketpair()
    for sock in pair:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, buffer_bytes)
    router, node = (stack.enter_context(End(sock, opens=sock is pair[0])) for sock in pair)
    for _ in range(channels):
        router.open()
    settle(router, node)
    return router, node


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


class Direction:
    """Random bytes from one socket to another, in random pieces, followed by a half-close."""

    def __init__(self, rng: random.Random, source: socket.socket, target: socket.socket) -> None:
        self.rng, self.source, self.target = rng, source, target
        self.wanted = rng.randbytes(rng.choice([0, 1, 5_000, 300_000, 1_200_000]))
        self.unsent, self.received, self.ended = memoryview(self.wanted), bytearray(), False
        self.reads = rng.choice([0.05, 1])

    def step(self) -> None:
        with suppress(BlockingIOError):
            if self.unsent is not None:
                piece = self.unsent[: self.rng.choice([1, 100, 4_000, 200_000])]
                self.unsent = self.unsent[self.source.send(piece) if piece else 0 :]
                if not self.unsent:
                    self.source.shutdown(socket.SHUT_WR)
                    self.unsent = None
        with suppress(BlockingIOError):
            if self.rng.random() < self.reads:
                self.received += (piece := self.target.recv(1 << 20))
                self.ended = not piece


@pytest.mark.parametrize("seed", seeds(20))
def test_each_byte_comes_once_however_the_socket_and_fetches_share_the_frames(stack, seed):
    rng, (node, sock) = random.Random(seed), socket.socketpair()
    router = stack.enter_context(End(sock, opens=True))
    stack.enter_context(node)
    router.open()
    payloads = [rng.randbytes(rng.choice([1, 50, 3_000])) for _ in range(30)]
    output, wanted, got = frame(ACCEPT) + b"".join(map(data, payloads)), b"".join(payloads), b""

    sent_bytes = 0
    while sent_bytes < len(output):
        known_bytes = router.tunnel.known_bytes
        if rng.random() < 0.4:
            sent_bytes += node.send(output[sent_bytes : sent_bytes + rng.choice([1, 20, 5_000])])
            known_bytes = max(known_bytes, sent_bytes)
        else:  # the answer to an older question may begin earlier, and one behind a gap is of no use
            offset_bytes = max(known_bytes + rng.choice([-300, -1, 0, 0, 0, 1]), 0)
            piece = output[offset_bytes : offset_bytes + rng.choice([0, 1, 20, 5_000])]
            router.tunnel.add_fetched(offset_bytes, piece)
            if offset_bytes <= known_bytes:
                known_bytes = max(known_bytes, offset_bytes + len(piece))
        settle(router)

        assert router.tunnel.known_bytes == known_bytes
        with suppress(BlockingIOError, IndexError):
            got += router.sockets[0].recv(1 << 20)
        assert known_bytes < len(output) or got == wanted
    assert not router.reasons


def test_a_fetched_question_is_answered_only_when_the_socket_has_brought_it(stack):
    node, sock = socket.socketpair()
    router = stack.enter_context(End(sock, opens=True))
    stack.enter_context(node).setblocking(False)

    router.tunnel.add_fetched(0, frame(ASK))
    settle(router)
    with pytest.raises(BlockingIOError):
        node.recv(100)

    node.send(frame(ASK))
    settle(router)
    assert node.recv(100)[::8].count(ANSWER) == 1


@pytest.mark.parametrize(("seed", "buffer_bytes"), [(1, 4096), (2, 30_000), (3, 200_000)])
def test_random_traffic_arrives_whole_and_channels_are_reused(stack, seed, buffer_bytes):
    rng, (router, node) = random.Random(seed), connected(stack, 0, buffer_bytes)
    directions, begun = [], 0
    for turn in range(TURNS_MAX):
        if turn % 10 == 0 and turn < 200:
            router.open()
        if begun < len(router.sockets):
            pair = router.sockets[begun], node.sockets[begun]
            directions += [Direction(rng, *pair), Direction(rng, *reversed(pair))]
            begun += 1
        for each in directions:
            each.step()
        rng.choice([router, node]).pump.run(0, 0)
        if begun == 20 and all(each.ended for each in directions):
            break
    assert [each.ended and each.received == each.wanted for each in directions] == [True] * 40
    settle(router, node)
    assert [(end.tunnel.channel_count, end.pump.sessions) for end in (router, node)] == [(0, {})] * 2


def flood(sock: socket.socket, *ends: End) -> int:
    """Sends until nothing more is taken. Returns the bytes sent."""
    total, before = 0, -1
    while total > before:
        before = total
        with suppress(BlockingIOError):
            while True:
                total += sock.send(bytes(100_000))
        settle(*ends)
    return total


def test_a_client_that_does_not_read_holds_little_and_stops_nobody(stack):
    router, node = connected(stack, 2)
    router.pump.limit_clients(1 << 30)
    assert flood(node.sockets[0], router, node) < 4_000_000
    assert max(map(memory_of, router.pump.sessions.values())) < 3 * WINDOW_BYTES
    node.sockets[1].send(b"fast")
    settle(router, node)
    assert router.sockets[1].recv(10) == b"fast"
    held = sorted(map(memory_of, router.pump.sessions.values()))
    assert held[-2] >= WINDOW_BYTES * 3 // 4, "unread input of a channel counts as its session's memory"


def test_what_finds_no_room_in_a_full_tunnel_is_sent_later_and_in_order(stack):
    router, node = connected(stack, 200, buffer_bytes=4096)
    for size in (4096, 500, 1):  # the last ones leave no room even for a frame without data
        for sock in router.sockets:
            sock.send(b"x" * size)
        settle(router)
    for sock in router.sockets[:100]:
        sock.shutdown(socket.SHUT_WR)
    for sock in router.sockets[100:]:
        sock.close()
    router.open()
    settle(router)
    settle(router, node)
    assert [(sock.recv(10_000), sock.recv(1)) for sock in node.sockets[:200]] == [(b"x" * 4597, b"")] * 200
    assert len(router.sockets) == 201


def test_the_end_of_a_tunnel_ends_each_channel_after_its_data(stack):
    router, node = connected(stack, 2)
    node.sockets[0].send(b"last")
    settle(node)
    node.pump.close_all()
    settle(router)
    assert [router.sockets[0].recv(10), *(sock.recv(10) for sock in router.sockets)] == [b"last", b"", b""]
    assert router.tunnel.open(1, os.open(os.devnull, os.O_RDONLY), False) is None
    for sock in router.sockets:
        sock.close()
    settle(router)
    assert (router.pump.tunnels.count, router.reasons) == (0, ["the other side has closed it"])


def test_a_refused_channel_leaves_nothing_behind(stack):
    router, node = connected(stack, 0)
    node.accepts, before = False, len(os.listdir("/proc/self/fd"))
    router.open()
    settle(router, node)
    assert (router.sockets, router.tunnel.channel_count, node.tunnel.channel_count) == ([], 0, 0)
    assert len(os.listdir("/proc/self/fd")) <= before


def test_the_frames_are_those_of_version_1_however_they_arrive(stack):
    peer, sock = socket.socketpair()
    node = stack.enter_context(End(sock, opens=False))
    stack.enter_context(peer)
    for byte in frame(OPEN, 258, 40_000) + data(b"ask", 258) + frame(END, 258):
        peer.send(bytes([byte]))
        settle(node)
    assert (node.sockets[0].recv(10), node.sockets[0].recv(10)) == (b"ask", b"")
    node.sockets[0].send(b"answer")
    settle(node)
    assert peer.recv(100) == frame(ACCEPT, 258) + data(b"answer", 258)


def end_with_peer(stack, **options) -> tuple[End, socket.socket]:
    peer, sock = socket.socketpair()
    peer.setblocking(False)
    return stack.enter_context(End(sock, **options)), stack.enter_context(peer)


def available(sock: socket.socket) -> bytes | None:
    """None if nothing has arrived, and empty at the end."""
    with suppress(BlockingIOError):
        return sock.recv(1 << 20)
    return None


def frames_in(received: bytes) -> list[tuple[int, int]]:
    """The kind and the channel of each frame."""
    found, at = [], 0
    while at < len(received):
        kind, _, number, value = struct.unpack_from("<BBHI", received, at)
        found.append((kind, number))
        at += 8 + (value if kind == DATA else 0)
    return found


@pytest.mark.parametrize("clock_ms", [5_000, 2**31 + 100, 100])  # the late clock may lie before a wrap
@pytest.mark.parametrize("ending", ["answer", "loss"])
def test_late_input_waits_for_the_answer_and_is_dropped_without_one(stack, clock_ms, ending):
    node, peer = end_with_peer(stack, opens=False)
    late_ms = (clock_ms - 5_000) % 2**32
    peer.send(frame(CLOCK, 0, clock_ms) + frame(OPEN) + data(b"early"))
    settle(node)
    assert (available(node.sockets[0]), len(available(peer))) == (b"early", 8)

    peer.send(frame(CLOCK, 0, late_ms) + data(b"kept") + frame(LEFT, 2))  # channel 2 may have ended
    settle(node)
    assert available(peer) == frame(ASK, 0, late_ms)
    assert available(node.sockets[0]) is None

    if ending == "answer":
        peer.send(frame(ANSWER, 0, late_ms) + data(b", and more"))
        settle(node)
        assert (available(node.sockets[0]), available(peer)) == (b"kept, and more", None)
    else:
        peer.close()
        settle(node)
        assert available(node.sockets[0]) == b""


def test_an_answer_that_another_cut_has_caught_is_asked_for_again(stack):
    node, peer = end_with_peer(stack, opens=False)
    peer.send(frame(CLOCK, 0, 5_000) + frame(OPEN) + frame(CLOCK) + data(b"late"))
    settle(node)
    assert available(peer) == frame(ACCEPT) + frame(ASK)

    time.sleep(0.6)  # the second cut
    node.pump.tick()
    peer.send(frame(ANSWER, 0, 5_000))
    settle(node)
    assert (available(peer), available(node.sockets[0])) == (frame(ASK), None)

    peer.send(frame(ANSWER, 0, 5_600))
    settle(node)
    assert (available(peer), available(node.sockets[0])) == (None, b"late")


def test_input_that_has_only_waited_for_the_node_is_not_late(stack):
    node, peer = end_with_peer(stack, opens=False)
    peer.send(frame(CLOCK) + frame(OPEN))
    settle(node)
    peer.send(data(b"waited"))
    time.sleep(0.4)  # the node's pause
    node.pump.tick()
    settle(node)
    assert (available(node.sockets[0]), available(peer)) == (b"waited", frame(ACCEPT))


def tcp_pair() -> tuple[socket.socket, socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return socket.create_connection(listener.getsockname()), listener.accept()[0]


@pytest.mark.parametrize("is_cut", [False, True])
def test_the_router_names_only_the_closed_clients_that_have_sent_since_a_cut(stack, is_cut):
    router, peer = end_with_peer(stack, opens=True)
    router.make_pair = tcp_pair
    for _ in range(6):
        router.open()
    peer.send(b"".join(frame(ACCEPT, number) for number in range(6)))
    settle(router)
    waits, closes, half_closes, is_early, is_handed_over, is_late = router.sockets
    is_early.send(b"in time")
    settle(router)
    available(peer)

    time.sleep(0.03)  # so that the next frame gets a new stamp
    for sock in (waits, closes, half_closes, is_handed_over):
        sock.send(b"caught")
    closes.close()
    for sock in (half_closes, is_early):
        sock.shutdown(socket.SHUT_WR)
    settle(router)
    router.pump.end_input(router.clients[4])
    stamp = available(peer)[:8]
    if is_cut:
        router.tunnel.note_cut()

    time.sleep(0.6)  # the cut is over, but the node's question waits for a retransmission
    is_late.send(b"held")
    is_late.close()
    settle(router)
    available(peer)

    peer.send(bytes([ASK]) + stamp[1:])
    settle(router)
    answer = [each for each in frames_in(available(peer)) if each[0] != CLOCK]
    assert answer == [(LEFT, 1), (LEFT, 2), (LEFT, 5)] * is_cut + [(ANSWER, 0)]


def test_a_node_of_version_1_gets_no_frame_of_version_2(stack):
    router, peer = end_with_peer(stack, opens=True, version=1)
    router.open()
    peer.send(frame(ACCEPT))
    settle(router)
    router.sockets[0].send(b"ask")
    settle(router)
    assert available(peer) == frame(OPEN, 0, 1) + data(b"ask")


@pytest.mark.parametrize(
    ("opens", "frames"),
    [
        (False, b"PING\r\nPING\r\n"),
        (False, data(b"x")),
        (False, frame(OPEN, value=65_536)),
        (False, frame(OPEN) * 2),
        (False, frame(OPEN) + frame(ACCEPT)),
        (False, frame(OPEN) + frame(11)),
        (False, frame(OPEN) + frame(LEFT)),
        (False, frame(ANSWER)),
        (False, frame(ASK)),
        (True, frame(CLOCK)),
        (True, frame(LEFT)),
        (True, frame(ANSWER)),
        (False, frame(OPEN) + frame(DATA)),
        (False, frame(OPEN) + frame(DATA, value=65_537)),
        (False, frame(OPEN) + frame(DATA, value=0xFFFFFFFF)),
        (False, frame(OPEN) + frame(CREDIT, value=1)),
        (False, frame(OPEN) + frame(CREDIT, value=0xFFFFFFFF)),
        (False, frame(OPEN) + frame(END) + data(b"x")),
        (False, frame(OPEN) + frame(CLOSE) * 2),
        (False, frame(OPEN) + data(bytes(65_536)) * 40),
        (True, frame(OPEN, 1)),
        (True, data(b"x")),
        (True, frame(ACCEPT) * 2),
    ],
    ids=lambda value: repr(value)[:60],
)
def test_an_invalid_frame_closes_the_tunnel(stack, opens, frames):
    peer, sock = socket.socketpair()
    end = stack.enter_context(End(sock, opens=opens))
    stack.enter_context(peer)
    if opens:
        end.open()
    while frames and not end.reasons:
        frames = frames[peer.send(frames[:50_000]) :]
        settle(end)
    assert end.reasons == ["the other side has sent an invalid frame"]
