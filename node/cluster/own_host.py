"""The host that a member of a local cluster announces.

The processes of `grapevine up` call each other at the loopback address, whatever `bind` adds. So they do not
notice when the machine's address changes. Only while the cluster has a member from elsewhere do they announce
an address that it can reach.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from client.ports import BUS_OFFSET, can_bind
from client.topology import split_address
from node.cluster.announcement import is_address, is_loopback, reachable
from node.config.siblings import Siblings
from node.engine.requests.dialled_host import DIALLED, LOOPBACK
from node.engine.sockets.channels import is_channel_fd
from node.network.listeners import addresses_for_members, addresses_to_bind

if TYPE_CHECKING:
    from gossip.service import Service
    from gossip.topology import MemberView
    from node.config.config import Config
    from node.engine.requests.session import Session

log = logging.getLogger("grapevine.node")


def has_outsider(members: Iterable[MemberView], siblings: Siblings) -> bool:
    """Whether one of these members needs more than the loopback address of the others."""
    for member in members:
        if member.status == "left" or is_loopback(member.host):
            continue

        # The first of several routers has its name from the shared port, as its bus port has.
        ports = (member.port, member.bus_port - BUS_OFFSET)
        is_sibling = any(siblings.has(member.kind, port) for port in ports) and _is_ours(member.host)
        if not is_sibling:
            return True
    return False


def _is_ours(host: str) -> bool:
    return can_bind(0, socket.SOCK_DGRAM, host)


def _outward(bound: Iterable[str]) -> str:
    """It is an IPv4 address, because the cluster bus listens in one family."""
    return reachable([LOOPBACK, *(each for each in bound if ":" not in each and _is_ours(each))])


class OwnHost:
    """Chooses the announced host. Create it before the service runs. It leaves other members alone."""

    def __init__(self, config: Config, service: Service) -> None:
        self._config = config
        self._service = service
        self._meeting_count = 0

        self._for_clients = addresses_to_bind(config)
        self._for_members = addresses_for_members(config)
        self._is_hidden = self._for_members == [LOOPBACK]

        # There is a choice only if we listen on the loopback address and on another one.
        bound = {*self._for_clients, *self._for_members}
        has_both = "0.0.0.0" in bound or (LOOPBACK in bound and len(bound) > 1)
        self._siblings = Siblings.of(config) if has_both and all(map(is_address, bound)) else None
        if self._siblings is not None:
            DIALLED.find = self._host_for

        if host := self.chosen():
            service.core.update_meta(replace(service.core.meta, host=host), service.now_ms())

    def chosen(self) -> str:
        """The host to announce now; '' if the configuration decides."""
        if self._siblings is None:
            return ""
        if self._is_hidden:
            return LOOPBACK
        if self._config.text("cluster-announce-ip"):
            return ""

        others = (each for each in self._service.topology.members.values() if each.id != self._service.id)
        is_called = self._meeting_count or has_outsider(others, self._siblings)
        return _outward(self._for_members) if is_called else LOOPBACK

    async def run(self) -> None:
        """Follows the members that come and go, until cancelled."""
        while self._siblings is not None:
            self._announce()
            await self._service.wait_changed(self._service.topology.version)

    @contextmanager
    def meeting(self, host: str) -> Iterator[None]:
        """For a CLUSTER MEET: the member at `host` calls back before it is listed."""
        is_outside = not is_loopback(host)
        self._meeting_count += is_outside
        try:
            self._announce()
            yield
        finally:
            self._meeting_count -= is_outside
            self._announce()

    def _announce(self) -> None:
        try:
            host = self.chosen()
        except OSError as error:
            log.warning("cannot look up this machine's address, so the announced one stays: %s", error)
            return
        self._service.update_self(host=host or None)

    def _host_for(self, session: Session | None) -> str:
        is_direct = session is not None and not is_channel_fd(session.fd)
        if self._is_hidden and session is not None and is_direct and self._may_call_members(session):
            return LOOPBACK  # only there do the members listen

        if announced := self._config.text("cluster-announce-ip"):
            return announced if self._is_hidden else LOOPBACK

        if session is None or not is_direct:  # only the router knows what that client dialled
            try:
                return _outward(self._for_clients)
            except OSError as error:
                log.warning("cannot look up this machine's address for a client: %s", error)
                return LOOPBACK

        host, _ = split_address(session.local_address)
        return host if is_address(host) and not is_loopback(host) else LOOPBACK

    def _may_call_members(self, session: Session) -> bool:
        """Whether it is on this machine. The Sentinel port names only the proxy, and may have a relay."""
        own_host, port = split_address(session.local_address)
        peer_host, _ = split_address(session.address)
        return peer_host == own_host and port != str(self._config.integer("sentinel-port"))
