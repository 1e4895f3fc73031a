"""The port for the host's applications passes from another server to the router."""

import os
import socket
from contextlib import ExitStack

import pytest
import trio

from client.ports import free_ports
from client.topology import Address
from deploy.local.ports import check_ports
from deploy.spec.arguments import sharing_settings
from deploy.spec.plan import ClusterPlan
from deploy.spec.settings import SharedSettings
from gossip.topology import MemberView
from node.config.config import Config, StartError
from router.local_port import LocalPort
from router.proxy.slot_map import address_for
from tests.support.certificates import Authority

DROP_IN = ["router-mode=proxy", "router-hide-cluster=yes", "bind=0.0.0.0"]


class Listeners(dict):
    """Stands in for the pump: the TLS context of each address."""

    def listen(self, fd, tls, _protocol=None):
        with socket.socket(fileno=os.dup(fd)) as listener:
            self[listener.getsockname()] = tls

    renew_tls = listen


def taken(port):
    return dict(port.info_fields())["grapevine_local_taken"]


@pytest.mark.parametrize("stops", [False, True])
async def test_it_is_taken_when_it_is_free_unless_the_router_stops(stops):
    served, stop = Listeners(), trio.Event()
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as other:
        port = LocalPort(Config.load(None, [*DROP_IN, f"router-local-port={other.getsockname()[1]}"]), served)
        async with trio.open_nursery() as nursery:
            await nursery.start(port.run, None, stack, stop)
            assert taken(port)
            if stops:
                stop.set()
            other.close()

        assert {each[0] for each in served} - {"::1"} == (set() if stops else {"127.0.0.1"})
        assert bool(taken(port)) == stops


async def test_a_socket_and_a_tls_port_pass_too_and_the_certificate_is_reloaded(
    tmp_path, nursery, autojump_clock
):
    served, path, file = Listeners(), str(tmp_path / "s"), tmp_path / "redis.conf"
    certificate, key = Authority(tmp_path, "ca").vouch("server")
    with ExitStack() as stack:
        with (
            socket.create_server(("127.0.0.1", 0)) as other,
            socket.create_server(path, family=socket.AF_UNIX),
        ):
            address = other.getsockname()
            file.write_text(
                f"port 0\nunixsocket {path}\ntls-port {address[1]}\ntls-auth-clients no\n"
                f"tls-cert-file {certificate}\ntls-key-file {key}\n"
            )
            port = LocalPort(Config.load(None, [*DROP_IN, f"router-local-config={file}"]), served)
            await nursery.start(port.run, None, stack, trio.Event())
            assert taken(port) == f"port {address[1]},{path}"

        await trio.sleep(1)
        assert {name: tls is not None for name, tls in served.items()} == {address: True, path: False}

        before = served[address]
        os.utime(certificate, (1, 1))
        await trio.sleep(20)
        assert served[address] not in (before, None)


def test_a_further_router_leaves_the_file_to_the_first():
    further = map("=".join, sharing_settings(6500, is_first=False))
    config = Config.load(None, [*DROP_IN, *further, "router-local-config=redis.conf"])
    assert list(LocalPort(config, Listeners()).info_fields()) == []


@pytest.mark.parametrize("setting", ["router-local-port=6379", "router-local-config=redis.conf"])
def test_it_needs_a_proxy(setting):
    with pytest.raises(StartError, match="needs router-mode proxy"):
        LocalPort(Config.load(None, [setting]), Listeners())


@pytest.mark.parametrize("setting", ["router-proxy-port=6378", "router-proxy-address=cache.example:6379"])
def test_its_slot_map_keeps_clients_at_it(setting):
    config, dialled = Config.load(None, ["router-local-port=6379", setting]), Address("127.0.0.1", 6379)
    router = MemberView("a", "10.0.0.4", 6379, 16379)
    assert address_for(config, router, dialled, b"", secure=False) == dialled


async def test_a_router_with_siblings_does_not_share_the_port_with_the_old_server(nursery):
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0), reuse_port=True) as other:
        for is_first in (True, False):
            siblings = map("=".join, sharing_settings(6500, is_first=is_first))
            config = Config.load(None, [*DROP_IN, *siblings, f"router-local-port={other.getsockname()[1]}"])
            served = Listeners()
            port = LocalPort(config, served)
            await nursery.start(port.run, None, stack, trio.Event())
            assert not served
            assert bool(taken(port)) == is_first
        nursery.cancel_scope.cancel()


async def test_the_launcher_starts_while_the_old_server_has_the_port(tmp_path):
    node_port, router_port = free_ports(2)
    with socket.create_server(("127.0.0.1", 0)) as other:
        settings = (*DROP_IN[:2], f"router-local-port={other.getsockname()[1]}")
        await check_ports(
            ClusterPlan(1, 0, node_port, router_port, tmp_path, settings=SharedSettings(settings))
        )
