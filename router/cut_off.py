"""Sends clients on to other routers, while this one has lost the cluster for longer than a hiccup.

Many clients try their next address only if a connection is refused. So the ports for applications stop
listening. The first port stays open for operators: if it is a proxy, an application is closed there at its
first PING or request for data.

Ports that a launcher keeps open are their clients' only address. They go on listening, and do the same.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from node.engine.proxy.forwarding import Client, uses_proxy
from node.engine.requests.reply import POLL_NAME
from node.network.kept_listeners import KEPT
from node.network.overflow import begin_trial, end_trial, is_for_operators

if TYPE_CHECKING:
    from node.engine.proxy.pump import ProxyPump
    from node.engine.requests.registry import Command
    from node.engine.requests.session import Session
    from node.network.client_ports import ClientPorts
    from router.endpoints import Endpoints

log = logging.getLogger("grapevine.router")

REASON: Final = "this router reaches no majority of the voters"


class CutOff:
    """Closes and reopens the ports of one router."""

    def __init__(
        self, pump: ProxyPump, ports: ClientPorts, endpoints: Endpoints, redirecting: object
    ) -> None:
        """`redirecting`: the protocol of the ports for cluster clients and members, which stay open."""
        self._redirecting = redirecting
        self._pump = pump
        self._ports = ports
        self._endpoints = endpoints
        self._is_cut_off = False

    def review(self, *, is_cut_off: bool, backlog: int) -> None:
        """Call it a few times a second. `backlog` is that of the listeners."""
        if is_cut_off == self._is_cut_off:
            return
        self._is_cut_off = is_cut_off
        if is_cut_off:
            log.warning("closing the clients and turning new ones away: %s", REASON)
            if KEPT.held():
                self._endpoints.close_relayed()
            else:
                self._pump.suspend_listeners(spared=(self._ports.protocol, self._redirecting))
                self._endpoints.suspend()
            self._close_clients()
        else:
            log.info("serving clients again")
            self._pump.resume_listeners(backlog)
            self._endpoints.resume(backlog)

    def on_client(self, client: Client) -> None:
        """Call it for each new client of the proxy."""
        if self._is_cut_off:
            begin_trial(client, self._refusal)

    def _close_clients(self) -> None:
        for client in [each for each in self._pump.sessions.values() if uses_proxy(each)]:
            if client.name != POLL_NAME:  # as `top` and the console call themselves
                self._pump.dismiss(client, REASON)

    def _refusal(self, session: Session, command: Command, words: list[bytes]) -> bytes | None:
        if not self._is_cut_off:
            end_trial(session)
            return None
        if is_for_operators(session, command, words):
            return None
        session.close_after_reply(REASON)
        return b""  # no error, because libraries would not reconnect (proxy/outages.py)
