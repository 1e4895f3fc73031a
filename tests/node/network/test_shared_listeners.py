"""A listener that leaves a shared port resets nobody, whether the kernel grants its filter or not."""

import socket
from contextlib import ExitStack

import pytest
import trio
import trio.testing

from node.network import shared_listeners

CLIENTS = 30


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
@pytest.mark.parametrize("has_filter", [True, False])
async def test_clients_of_the_last_moment_are_served(host, has_filter, monkeypatch):
    if not has_filter:
        monkeypatch.setattr(shared_listeners, "_SO_ATTACH_FILTER", -1)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET

    with ExitStack() as stack:

        def listen(port):
            return stack.enter_context(socket.create_server((host, port), family=family, reuse_port=True))

        def dial(ttl=64):
            client = stack.enter_context(socket.socket(family))
            set_ttl(client, ttl)
            client.setblocking(False)
            client.connect_ex(leaving.getsockname())
            client.settimeout(10)
            return client

        def accept(listener):
            listener.settimeout(10)
            accepted = stack.enter_context(listener.accept()[0])
            accepted.settimeout(10)
            return accepted

        try:
            leaving = listen(0)
        except OSError:
            pytest.skip(f"this machine lacks {host}")
        shared = shared_listeners.SharedListeners()
        shared.add(leaving)
        clients = [dial()]

        async with trio.open_nursery() as nursery:
            nursery.start_soon(shared.leave)
            await trio.testing.wait_all_tasks_blocked()
            if not has_filter:  # like a handshake that has begun, it inherits the listener's options
                clients.append(dial(ttl=255))
                set_ttl(clients[-1], 64)
            served = [accept(leaving) for _ in clients]
            staying = listen(leaving.getsockname()[1])
            clients += [dial() for _ in range(CLIENTS)]

        served += [accept(staying) for _ in range(CLIENTS)]
        leaving.listen()  # as the next router does
        staying.close()
        clients.append(dial())
        served.append(accept(leaving))

        for client in clients:
            client.sendall(b"!")
        assert {each.recv(1) for each in served} == {b"!"}


def set_ttl(client, ttl):
    if client.family == socket.AF_INET:
        client.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, ttl)
    else:
        client.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, ttl)
