"""What a Sentinel port knows of the other routers: it asks them for their offers (sentinel_choice.py)."""

from __future__ import annotations

import logging
import random
import socket
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.topology import BadView, parse_info
from node.engine.reports.kept import keep_until_changed
from node.network.endpoints import member_address
from router.sentinel_choice import Chooser, Offer, is_drop_in

if TYPE_CHECKING:
    from gossip.topology import MemberView
    from node.cluster.member import ClusterMember
    from node.config.config import Config

log = logging.getLogger("grapevine.router")

PROBE_TIMEOUT_MS: Final = 1_000  # a frozen router must not delay the list of Sentinels
PAUSE_S_MIN: Final = 0.5
PAUSE_S_MAX: Final = 60.0


class SentinelPeers:
    """The other routers' Sentinel ports and, in a drop-in, the router that they all name."""

    def __init__(self, cluster: ClusterMember, config: Config) -> None:
        self._cluster = cluster
        self._config = config
        self._chooser = Chooser(self._refuses)
        self._refused: tuple[str, int] | None = (
            None  # the id and incarnation of a router whose port is closed
        )
        self._offers: dict[str, Offer] = {}
        self._has_asked = False

    @property
    def own_offer(self) -> Offer:
        return Offer.of(self._config, self._chooser.choice)

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        keep_until_changed(self._config, self._chooser)
        return self.own_offer.info_fields()

    def sentinel_ports(self) -> dict[str, int]:
        """The Sentinel ports of the other live routers, by id."""
        ports = {each.id: self._offers.get(each.id, Offer()).sentinel_port for each in self._others()}
        return {name: port for name, port in ports.items() if port}

    def choose_router(self) -> MemberView | None:
        """Reviews the choice. Returns the named router with its ports for applications, if they are known."""
        members = self._cluster.topology.members
        offers = self._offers | {self._cluster.id: self.own_offer}
        if not self._cluster.health.reaches_majority:
            self._chooser.note_cut_off()
        elif self._has_asked:
            patience_ms = self._config.integer("failover-patience-ms")
            self._chooser.review(members, offers, self._cluster.service.now_ms(), patience_ms)

        named = self._chooser.choice.router
        return offers[named].for_clients(members[named]) if named in offers and named in members else None

    async def run(self) -> None:
        """Asks when routers change, and then ever less often. A new router opens its port after it joins."""
        pause_s = PAUSE_S_MIN
        while True:
            runs = self._runs()
            await self._ask_all()

            with trio.move_on_after(pause_s * random.uniform(1, 1.1)):
                while self._runs() == runs:
                    await self._cluster.service.wait_changed(self._cluster.topology.version)
            pause_s = min(2 * pause_s, PAUSE_S_MAX) if self._runs() == runs else PAUSE_S_MIN

    def _others(self) -> list[MemberView]:
        """In a drop-in, a router without a vote may be on an application's host, and serve only that."""
        members = self._cluster.topology.members.values()
        routers = (each for each in members if each.kind == "router" and each.id != self._cluster.id)
        return [each for each in routers if each.usable and (each.may_vote or not is_drop_in(self._config))]

    def _runs(self) -> set[tuple[str, int, int]]:
        """Our own incarnation grows when we return from a pause, in which the others may have chosen anew."""
        own = self._cluster.topology.members.get(self._cluster.id)
        return {(each.id, each.started_ms, each.incarnation) for each in (own, *self._others()) if each}

    async def _ask_all(self) -> None:
        members = self._cluster.topology.members
        named = members.get(self._chooser.choice.router)
        self._offers = {name: offer for name, offer in self._offers.items() if name in members}
        async with trio.open_nursery() as nursery:
            for router in self._others():
                nursery.start_soon(self._ask, router)
            if named is not None and named.status == "dead":
                nursery.start_soon(self._knock, named)
        self._has_asked = True

    async def _knock(self, router: MemberView) -> None:
        """A refusal may come from a firewall, so it starts no election. But it suffices for a switch."""
        family = socket.AF_INET6 if ":" in router.host else socket.AF_INET
        try:
            with trio.socket.socket(family) as sock, trio.move_on_after(PROBE_TIMEOUT_MS / 1000):
                await sock.connect((router.host, router.bus_port))
        except ConnectionRefusedError:
            self._refused = router.id, router.incarnation
        except OSError as error:
            log.debug("cannot tell whether the router on %s has ended: %s", router.host, error)

    def _refuses(self, router: MemberView) -> bool:
        return self._refused == (router.id, router.incarnation)

    async def _ask(self, router: MemberView) -> None:
        address = member_address(router)
        try:
            reply = await call(address, "INFO", "cluster", timeout_ms=PROBE_TIMEOUT_MS)
            self._offers[router.id] = Offer.from_info(parse_info(reply, address))
        except (NoAnswer, BadView, ValueError) as error:  # its last offer stands until gossip gives it up
            log.debug("cannot ask the router at %s for its Sentinel port: %s", address, error)
