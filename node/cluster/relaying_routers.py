"""Lets the routers empty their primary endpoints before a planned failover (router/endpoints.py).

An endpoint relays bytes, so it cannot send a held request to the successor. A router that is gone or
silent is left out: the failover matters more.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.cluster.time_limits import ROUTERS_MS
from node.network.member_requests import dial_member

if TYPE_CHECKING:
    from node.network.background_jobs import PeerConnection
    from node.network.member_requests import Caller

log = logging.getLogger("grapevine.cluster")

PING: Final = encode_command(b"PING")
NOTICE: Final = encode_command(b"HELLO", b"HANDOVER")  # every user may send HELLO


class RelayingRouters:
    """The primary's connections to the routers, for one attempt."""

    def __init__(self, node: Caller) -> None:
        self._node = node
        self._lines: dict[str, PeerConnection] = {}
        self._awake: list[str] = []

    async def connect(self) -> None:
        """Finds the routers that answer, so that no held client waits for one that does not."""
        topology = self._node.topology
        jobs = self._node.background_jobs
        routers = [each.id for each in topology.members.values() if each.kind == "router" and each.usable]
        has_endpoints = len({shard_id for _, _, shard_id in topology.ranges()}) == 1
        if routers and has_endpoints:
            await jobs.within(ROUTERS_MS, jobs.together(map(self._connect, routers)))

    async def drain(self) -> None:
        """Returns when they hold new connections, and we have answered and closed the relayed ones."""
        jobs = self._node.background_jobs
        if self._awake and not await jobs.within(ROUTERS_MS, jobs.together(map(self._drain, self._awake))):
            log.warning("handing over although a router still relays clients after %d ms", ROUTERS_MS)

    def close(self) -> None:
        for line in self._lines.values():
            line.abandon()

    async def _connect(self, router_id: str) -> None:
        try:
            line = self._lines[router_id] = await dial_member(self._node, router_id)
            await line.ask(PING, b"\r\n")
        except OSError as error:
            log.info("handing over without router %s: %s", router_id, error)
        else:
            self._awake.append(router_id)

    async def _drain(self, router_id: str) -> None:
        try:
            answer = await self._lines[router_id].ask(NOTICE, b"\r\n")
            if not answer.startswith(b"+"):
                raise OSError(answer[1:].strip().decode("utf-8", "replace"))
        except OSError as error:
            log.info("handing over without router %s: %s", router_id, error)
