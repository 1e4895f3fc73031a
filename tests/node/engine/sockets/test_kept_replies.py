"""The copy of a proxy's replies. A peer that does not read stands in for a cut: its machine takes no more."""

import random
import socket
import ssl
from contextlib import ExitStack, suppress

import pytest

from client.resp import encode_command
from node.engine.requests.session import Session
from node.engine.sockets.kept_replies import (
    MEMORY_BYTES_MAX,
    SEND_BYTES_MAX,
    keep_replies,
    memory_bytes,
    replies_from,
)
from node.engine.sockets.pump import Pump
from node.engine.sockets.tls import TlsContext
from tests.support.certificates import Authority
from tests.support.oracle import Ours
from tests.support.proxy_nodes import bulk
from tests.support.seeds import seeds
from tests.support.waiting import wait_until


class Node:
    """A pump that the test turns by hand."""

    def __init__(self, stack, tls=None):
        self.stack, self.has_tls = stack, tls is not None
        self.pump = Pump(Ours().engine)
        self.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.setblocking(False)
        self.pump.listen(self.listener.fileno(), tls)
        stack.callback(self.pump.close_all)

    def turn_until(self, condition):
        def turn():
            self.pump.run(1_000, 0)
            with suppress(BlockingIOError, ssl.SSLWantReadError):
                return condition()

        wait_until(turn)


class Peer:
    """`sent` is all that the node has sent to it, and `read_bytes` how much of that it has read."""

    def __init__(self, node):
        self.node, self.sent, self.read_bytes = node, b"", 0
        before = set(node.pump.sessions)
        self.sock = node.stack.enter_context(socket.socket())
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        self.sock.connect(node.listener.getsockname())
        self.sock.setblocking(False)
        node.turn_until(lambda: node.pump.sessions.keys() - before)
        [self.session] = [each for key, each in node.pump.sessions.items() if key not in before]
        with socket.fromfd(self.session.fd, socket.AF_INET, socket.SOCK_STREAM) as theirs:
            theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)

        if node.has_tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            self.sock = context.wrap_socket(self.sock, do_handshake_on_connect=False)
            node.stack.enter_context(self.sock)
            node.turn_until(lambda: self.sock.do_handshake() is None)
        keep_replies(self.session)

    def ask_for(self, value):
        """A large stored value is sent from its own block."""
        writer = Session(self.node.pump.engine)
        writer.feed(encode_command("SET", "key", value))
        self.sock.sendall(encode_command("GET", "key"))
        self.sent += bulk(value)
        self.node.turn_until(lambda: self.session.output_bytes == len(self.sent))

    def read(self):
        """Reads once, and returns whether anything had arrived."""
        with suppress(BlockingIOError, ssl.SSLWantReadError):
            self.read_bytes += len(self.sock.recv(1 << 16))
            return True
        return False

    def read_all(self):
        while self.read_bytes < len(self.sent):
            self.node.turn_until(self.read)


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened
    assert memory_bytes() == 0


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize("seed", seeds(10))
def test_the_copy_has_all_that_the_peer_cannot_read(stack, tmp_path, seed, has_tls):
    certificate, key = Authority(tmp_path, "ca").vouch("node")
    tls = TlsContext(cert_file=certificate, key_file=key, auth_clients="no") if has_tls else None
    rng, peer = random.Random(seed), Peer(Node(stack, tls))

    for _ in range(60):
        peer.ask_for(rng.randbytes(rng.choice((1, 100, 3_000, 20_000, 40_000))))

        # Whatever the copy has dropped can be read, without any further packet.
        offset_bytes = peer.read_bytes
        while offset_bytes < len(peer.sent) and not replies_from(peer.session, offset_bytes):
            assert peer.read()
            offset_bytes = peer.read_bytes
        assert replies_from(peer.session, offset_bytes) == peer.sent[offset_bytes:]

        if len(peer.sent) - peer.read_bytes > 60_000 or rng.random() < 0.3:
            peer.read_all()


def test_a_large_send_leaves_a_gap_and_never_wrong_bytes(stack):
    peer = Peer(Node(stack))
    peer.ask_for(b"first")
    peer.ask_for(b"x" * (SEND_BYTES_MAX + 1))
    peer.read_all()
    gap_end_bytes = len(peer.sent)
    peer.ask_for(b"last")

    for offset_bytes in (-(2**63), -1, 0, gap_end_bytes - 1, len(peer.sent) + 1, 2**63 - 1):
        assert replies_from(peer.session, offset_bytes) == b""
    assert replies_from(peer.session, gap_end_bytes) == bulk(b"last")


def test_a_large_send_spares_the_replies_that_wait_ahead_of_it(stack):
    peer = Peer(Node(stack))
    peer.ask_for(b"x" * 30_000)
    waiting = peer.sent
    peer.ask_for(b"y" * (SEND_BYTES_MAX + 1))
    peer.ask_for(b"last")

    assert replies_from(peer.session, 20_000) == waiting[20_000:]


def test_what_the_peer_has_fetched_makes_room(stack):
    peer, value = Peer(Node(stack)), b"x" * 10_000
    for _ in range(20):
        offset_bytes = len(peer.sent)
        peer.ask_for(value)
        assert replies_from(peer.session, offset_bytes) == bulk(value)
    assert memory_bytes() < 10 * len(value)


def test_idle_connections_give_their_memory_to_a_busy_one(stack):
    node, value = Node(stack), b"x" * 60_000
    for _ in range(MEMORY_BYTES_MAX // len(value)):
        peer = Peer(node)
        peer.ask_for(value)
        peer.read_all()
        assert 0 < memory_bytes() <= MEMORY_BYTES_MAX

    def is_kept(peer):
        offset_bytes = len(peer.sent)
        peer.ask_for(value)
        peer.read_all()
        return replies_from(peer.session, offset_bytes) == bulk(value)

    busy = Peer(node)
    wait_until(lambda: is_kept(busy), "the busy connection has a copy")
    assert memory_bytes() <= MEMORY_BYTES_MAX
