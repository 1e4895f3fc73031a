"""The port for the host's applications passes from another server to the router."""

import socket
from contextlib import ExitStack

import pytest
import trio

from client.topology import Address
from gossip.topology import MemberView
from node.config.config import Config, StartError
from router.local_port import LocalPort
from router.proxy.slot_map import address_for


@pytest.mark.parametrize("stops", [False, True])
async def test_it_is_taken_when_it_is_free_unless_the_router_stops(stops):
    served, stop = [], trio.Event()
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as other:
        settings = ["router-mode=proxy", "bind=0.0.0.0", f"router-local-port={other.getsockname()[1]}"]
        port = LocalPort(Config.load(None, settings))
        async with trio.open_nursery() as nursery:
            await nursery.start(port.open, served.append, stack, stop)
            assert dict(port.info_fields())["grapevine_local_port_taken"] == 1
            if stops:
                stop.set()
            other.close()

        assert {each.getsockname()[0] for each in served} - {"::1"} == (set() if stops else {"127.0.0.1"})
        assert dict(port.info_fields())["grapevine_local_port_taken"] == stops


def test_it_needs_a_proxy():
    with pytest.raises(StartError, match="needs router-mode proxy"):
        LocalPort(Config.load(None, ["router-local-port=6379"]))


@pytest.mark.parametrize("setting", ["router-proxy-port=6378", "router-proxy-address=cache.example:6379"])
def test_its_slot_map_keeps_clients_at_it(setting):
    config, dialled = Config.load(None, ["router-local-port=6379", setting]), Address("127.0.0.1", 6379)
    router = MemberView("a", "10.0.0.4", 6379, 16379)
    assert address_for(config, router, dialled, b"", secure=False) == dialled
