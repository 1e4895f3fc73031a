"""router/relay_sockets.py: connections come about or fail cleanly, and no descriptor is left open."""

import errno
import os
import socket
from contextlib import ExitStack

import pytest
import trio
import trio.testing

from router.relay_sockets import TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX, accept_clients, dial
from tests.support.waiting import until


def descriptors() -> int:
    return len(os.listdir("/proc/self/fd"))


def options_of(sock: socket.socket) -> tuple[bool, int, int, int]:
    return (
        sock.getblocking(),
        sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY),
        sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE),
        sock.getsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT),
    )


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener


@pytest.fixture
def full_listener(listener):
    """Its queue is full, so a connect has to wait, as it does for another machine."""
    listener.listen(0)
    with socket.create_connection(listener.getsockname()):
        yield listener


@pytest.mark.parametrize(("bound", "host"), [("127.0.0.1",) * 2, ("127.0.0.1", "localhost"), ("::1",) * 2])
async def test_dials_addresses_and_names_until_nobody_listens(bound, host):
    try:
        listener = socket.create_server(
            (bound, 0), family=socket.AF_INET6 if ":" in bound else socket.AF_INET
        )
    except OSError:
        pytest.skip(f"this machine lacks {bound}")
    port = listener.getsockname()[1]
    with listener, await dial(host, port, 10) as server:
        assert server.getpeername()[:2] == (bound, port)
        assert options_of(server) == (False, 1, 1, UNSENT_BYTES_MAX)
    before = descriptors()
    with trio.testing.assert_checkpoints():
        assert await dial(host, port, 10) is None
    assert descriptors() == before


async def test_a_connect_that_waits_ends_with_its_timeout_or_its_caller(full_listener):
    before = descriptors()
    assert await dial(*full_listener.getsockname(), 0.02) is None
    with trio.move_on_after(0.02) as scope:
        await dial(*full_listener.getsockname(), 10)
    assert (scope.cancelled_caught, descriptors()) == (True, before)


@pytest.mark.parametrize("listens", [True, False])
async def test_a_connect_that_waits_reports_its_outcome(full_listener, nursery, listens):
    async def answer():
        await trio.testing.wait_all_tasks_blocked()
        (full_listener.accept()[0] if listens else full_listener).close()

    address = full_listener.getsockname()
    nursery.start_soon(answer)
    with trio.fail_after(20):  # the kernel tries again after a second
        server = await dial(*address, 60)
    assert (server is not None) == listens
    if listens:
        with server:
            assert server.getpeername() == address


async def test_clients_are_welcomed_in_order_and_closed_afterwards(listener, nursery):
    async def welcome(client):
        seen.append((client.getpeername(), options_of(client)))

    seen = []
    with ExitStack() as stack:
        clients = [
            stack.enter_context(socket.create_connection(listener.getsockname(), 5)) for _ in range(20)
        ]
        nursery.start_soon(accept_clients, listener, welcome)
        await until(lambda: len(seen) == len(clients))
        assert seen == [(each.getsockname(), (False, 1, 0, UNSENT_BYTES_MAX)) for each in clients]
        assert {each.recv(1) for each in clients} == {b""}


@pytest.mark.parametrize(("number", "lines"), [(errno.EMFILE, 1), (errno.ECONNABORTED, 0), (errno.EAGAIN, 0)])
async def test_a_failed_accept_does_not_end_the_listener(
    listener, nursery, monkeypatch, caplog, number, lines
):
    def fail_once(_):
        monkeypatch.undo()
        raise OSError(number, os.strerror(number))

    async def welcome(_):
        welcomed.set()

    welcomed = trio.Event()
    monkeypatch.setattr(socket.socket, "accept", fail_once)
    nursery.start_soon(accept_clients, listener, welcome)
    with socket.create_connection(listener.getsockname()), trio.fail_after(10):
        await welcomed.wait()
    assert caplog.text.count("cannot accept a client") == lines
