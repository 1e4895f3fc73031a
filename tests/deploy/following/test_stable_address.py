"""The way back must not depend on a host that may be switched off."""

from dataclasses import replace
from types import SimpleNamespace

from client.topology import Address, EndpointPorts
from deploy.following.way_back import _stable_address
from tests.support.views import node_views

OF_APP, VOTER = Address("10.0.0.9", 6379), Address("10.0.0.1", 6379)


async def test_it_is_not_on_an_applications_host():
    async def observe(addresses):
        return dict.fromkeys(addresses, SimpleNamespace(endpoints=EndpointPorts(primary=6400)))

    primary, *_ = node_views([Address(f"10.0.0.{host}", 7000) for host in range(1, 5)])
    primary = replace(primary, routers=(OF_APP, VOTER), info={"grapevine_app_routers": str(OF_APP)})
    cluster = SimpleNamespace(primaries=[primary], side=SimpleNamespace(observe=observe))
    assert await _stable_address(cluster) == Address(VOTER.host, 6400)
