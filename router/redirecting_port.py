"""The port for cluster clients. node/engine/proxy/redirecting.pyx says what it serves."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.commands import all_commands
from node.engine.proxy.backends import Pool
from node.engine.proxy.redirecting import RedirectedClient
from router.commands import stays
from router.proxy.command_routing import rule_of

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.engine.proxy.pump import ProxyPump
    from node.engine.requests.engine import Engine
    from router.proxy.proxy import Proxy


def _is_proxied(parent: CommandSpec, spec: CommandSpec) -> bool:
    """Whether the proxy serves this row, because the router's own table would refuse it."""
    rule = rule_of(spec)
    is_redirected = rule == "search" or (parent.name == "namespace" and spec.fan_out == "any_primary")
    if rule in (None, "as_one_server") or is_redirected:
        return False
    return rule == "script" or not stays(parent)


PROXIED: Final = frozenset(
    spec.name
    for parent in all_commands()
    for spec in (parent, *parent.subcommands)
    if _is_proxied(parent, spec)
)


class RedirectingPort:
    """The port's `protocol` for Pump.listen."""

    speaks_resp = True  # so an administrator can get in at maxclients

    def __init__(self, pump: ProxyPump, proxy: Proxy) -> None:
        self._pump = pump
        self._proxy = proxy
        self._unconnected = Pool(pump.engine, b"")

    def __call__(self, engine: Engine, *, address: str, local_address: str) -> RedirectedClient:
        client = RedirectedClient(engine, address=address, local_address=local_address)
        client.proxied = PROXIED
        client.prepare = self._proxy.prepare
        client.join(self._pump, self._unconnected)
        return client

    @staticmethod
    def refusal(text: bytes) -> bytes:
        """Formats an error for this port's clients."""
        return text
