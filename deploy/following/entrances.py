"""Finds the addresses that a side offers to clients. Unlike a node's, they survive a failover."""

from __future__ import annotations

from typing import NamedTuple

from client.inspection.app_hosts import app_routers
from client.inspection.node_view import NodeView
from client.topology import Address
from deploy.following.side import Layout


class Entrances(NamedTuple):
    """For clients without and with cluster support; None if the side does not serve that kind."""

    plain: Address | None
    cluster: Address | None = None

    def announcement(self, *, is_for_plain: bool) -> str:
        """Tells the user where the clients must go. `is_for_plain`: they come from a single server."""
        first = (self.plain or self.cluster) if is_for_plain else (self.cluster or self.plain)
        text = f"{first} takes writes: point the clients at it"
        if self.plain not in (None, first):
            return f"{text} (those without cluster support at {self.plain})"
        return text if self.plain else f"{text} (they need cluster support)"


async def entrances(side: Layout) -> Entrances:
    """Asks the routers. The address that the user gave comes first, because it may be a load balancer's."""
    primary, seed = side.primaries[0], side.side.seeds[0]
    if side.is_single:
        return Entrances(primary.address)
    of_apps = app_routers({primary.address: primary})  # they serve their own hosts, and may be off
    addresses = [seed, *(each for each in primary.routers if each not in of_apps)]
    views = (await side.side.observe(dict.fromkeys(addresses))).values()
    routers = [each for each in views if isinstance(each, NodeView) and each.role == "router"]
    plain = next((Address(each.address.host, port) for each in routers if (port := _plain_port(each))), None)
    if plain is not None and plain.port == seed.port and seed not in (node.address for node in side.nodes):
        plain = seed
    if not side.has_slots:
        return Entrances(plain or primary.address)
    return Entrances(plain, routers[0].address._replace(port=routers[0].client_port) if routers else seed)


def _plain_port(router: NodeView) -> int:
    own_port = router.client_port if router.info.get("grapevine_router_mode") == "proxy" else 0
    return router.endpoints.primary or router.number("grapevine_proxy_port") or own_port
