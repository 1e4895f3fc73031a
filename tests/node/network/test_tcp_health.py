"""What the kernel's TCP state tells about lost packets."""

import socket
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from node.network.tcp_health import delivered_ago_ms, socket_retransmissions


@pytest.fixture
def pair():
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listener:
        sender = stack.enter_context(socket.create_connection(listener.getsockname()))
        yield sender, stack.enter_context(listener.accept()[0])


def test_a_short_answer_of_an_emulator_tells_nothing(pair, monkeypatch):
    """qemu-user returns four bytes for every socket option."""
    sender, _ = pair
    whole = socket.socket.getsockopt
    monkeypatch.setattr(socket.socket, "getsockopt", lambda *arguments: whole(*arguments)[:4])

    assert socket_retransmissions(sender.fileno()) == 0
    assert delivered_ago_ms(SimpleNamespace(closing=False, fd=sender.fileno())) is None
