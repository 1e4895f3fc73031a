"""Both sides of the ports that outlive a router, in one process. See tests/cluster/test_one_server.py."""

import os
import socket
from contextlib import ExitStack, asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from client.ports import free_port, free_ports
from deploy.local.kept_ports import KeptPorts
from node.config.config import Config
from node.network import listeners
from node.network.kept_listeners import KeptListeners, check_same_user


@pytest.fixture
def router(tmp_path, monkeypatch):
    @asynccontextmanager
    async def run(*settings):
        kept = KeptListeners()
        monkeypatch.setattr(listeners, "KEPT", kept)
        await trio.to_thread.run_sync(kept.inherit, tmp_path, "router")
        with listeners.listening(Config.load(None, settings)) as opened:
            kept.discard()
            kept.deposit()
            yield kept, opened[0]
        if kept.held():
            kept._link.close()  # as its exit would
        await wait_all_tasks_blocked(0.01)

    return run


@asynccontextmanager
async def launcher(directory):
    ports = KeptPorts()
    async with trio.open_nursery() as nursery:
        await nursery.start(ports.run, directory, "router", pytest.fail)
        yield
        ports.stop()


def listens(port, host="127.0.0.1"):
    with socket.socket() as client:
        return client.connect_ex((host, port)) == 0


async def test_a_client_waits_for_the_next_router_until_the_launcher_stops(tmp_path, router):
    port = free_port()
    async with launcher(tmp_path):
        async with router(f"port={port}") as (kept, listener):
            assert kept.held() == [listener]
        with socket.create_connection(("127.0.0.1", port)) as client:
            async with router(f"port={port}") as (_, listener):
                with listener.accept()[0] as accepted:
                    assert accepted.getpeername() == client.getsockname()
    assert not listens(port)


async def test_a_former_address_or_port_is_closed(tmp_path, router):
    port, other = free_ports(2)
    async with launcher(tmp_path):
        async with router(f"port={port}", "bind=127.0.0.1 127.0.0.2"):
            assert listens(port, "127.0.0.2")
        async with router(f"port={port}"):
            assert (listens(port), listens(port, "127.0.0.2")) == (True, False)
        async with router(f"port={other}"):
            assert (listens(port), listens(other)) == (False, True)


async def test_each_new_launcher_gets_the_ports(tmp_path, router):
    async with router(f"port={free_port()}") as (kept, listener):
        for _ in range(2):
            assert not kept.held()
            async with launcher(tmp_path):
                kept.deposit()
                assert kept.held() == [listener]


def test_another_user_gets_no_listener(monkeypatch):
    with ExitStack() as stack:
        link, _ = map(stack.enter_context, socket.socketpair())
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        with pytest.raises(PermissionError):
            check_same_user(link)
