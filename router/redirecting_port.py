"""The port for cluster clients. node/engine/proxy/redirecting.pyx says what it serves.

It stands for the cluster, as the proxy's port does: a command without keys that has a rule for the proxy gets
the proxy's answer. Only our tools, and the clients of a router's own port, mean this one process.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from node.commands import all_commands
from node.engine.proxy.backends import Pool
from node.engine.proxy.redirecting import RedirectedClient
from node.monitoring.info import LOCAL, choose
from router.commands import has_keys, refuse, stays
from router.proxy.command_routing import rule_of
from router.proxy.info import SUMMED_SECTIONS
from router.proxy.monitoring import INFO_SECTIONS_MAX
from router.replica_role import OWN_SECTIONS, speaks_to_router

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.engine.proxy.pump import ProxyPump
    from node.engine.requests.engine import Engine
    from node.engine.requests.reply import Reply
    from node.engine.requests.session import Session
    from router.proxy.proxy import Proxy

# The router's own engine keeps the state of a connection. That of a transaction or a memcached client too.
_RULES_OF_THE_ROUTER: Final = (None, "as_one_server", "select", "exec", "memcached")
_RULES_OF_A_CONNECTION: Final = ("connection", "caching")


def _has_proxys_answer(parent: CommandSpec, spec: CommandSpec) -> bool:
    rule = rule_of(spec)
    is_redirected = rule == "search" or (parent.name == "namespace" and spec.fan_out == "any_primary")
    return rule == "script" or not (rule in _RULES_OF_THE_ROUTER or is_redirected or has_keys(spec))


_ROWS: Final = [
    (parent, spec)
    for parent in all_commands()
    for spec in parent.subcommands or (parent,)
    if _has_proxys_answer(parent, spec)
]
# The router's own table could answer these too, but only about the router.
TWOFOLD: Final = frozenset(spec.name for parent, spec in _ROWS if stays(parent) and rule_of(spec) != "script")
PROXIED: Final = frozenset(spec.name for _, spec in _ROWS) - TWOFOLD
_OF_A_CONNECTION: Final = TWOFOLD & {
    spec.name for _, spec in _ROWS if rule_of(spec) in _RULES_OF_A_CONNECTION
}


def means_cluster(client: RedirectedClient, name: str, words: list[bytes]) -> bool:
    """Whether the proxy answers this command of TWOFOLD."""
    if speaks_to_router(client):
        return False

    if name == "info":
        names = choose(words[1 : 1 + INFO_SECTIONS_MAX]).names
        return LOCAL not in names and not names.isdisjoint(SUMMED_SECTIONS - OWN_SECTIONS)

    # No key is read at this port, so only tracking with BCAST needs the nodes.
    if name in _OF_A_CONNECTION:
        begins_broadcast = name == "client|tracking" and b"bcast" in map(bytes.lower, words)
        return begins_broadcast or client.pool.tracks
    return True


def unless_meant_for_cluster(spec: CommandSpec) -> CommandSpec:
    """A router's row. Where the proxy cannot serve, the router must not answer in the cluster's place."""
    handler = spec.handler
    spec = replace(spec, subcommands=tuple(map(unless_meant_for_cluster, spec.subcommands)))
    if handler is None or spec.name not in TWOFOLD or spec.name == "info":  # monitoring must go on
        return spec

    def answer(session: Session, args: list[bytes]) -> Reply:
        if isinstance(session, RedirectedClient) and means_cluster(session, spec.name, args):
            return refuse(session, args)
        return handler(session, args)

    return replace(spec, handler=answer)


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
        client.twofold = TWOFOLD
        client.means_cluster = means_cluster
        client.prepare = self._proxy.prepare
        client.join(self._pump, self._unconnected)
        return client

    @staticmethod
    def refusal(text: bytes) -> bytes:
        """Formats an error for this port's clients."""
        return text
