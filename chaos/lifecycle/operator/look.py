"""Looks at a cluster as a client would, without its launcher's files and without the tools under test."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Final

import trio

from client.call import call, call_ok
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView, observe_all
from client.login import Login, acting_as
from client.resp import ErrorReply
from client.settings import as_dict, values_at
from client.tls import close_at_once, open_stream, present_tls
from client.topology import Address
from foundation.slots import SLOT_COUNT, slot_of
from node.backups.kept import take_inventory

FIRST_PORT: Final = 7000
ROUTER_PORT: Final = 6379
PORTS: Final = (*range(FIRST_PORT, FIRST_PORT + 8), ROUTER_PORT)
OBSERVER: Final = Login("observer", "eyes")
KEY_COUNT: Final = 300
VALUE: Final = "v" * 10_000
FULL: Final = 0.9
TROUBLES: Final = ("silent", "unlinked", "unserved")


def at(port: int) -> Address:
    return Address("127.0.0.1", port)


@dataclass(frozen=True, slots=True)
class Look:
    """One look.

    Attributes:
        facts: by name. `7000 timeout` is a member's parameter. A command must say which ones it may change.
        members: by port, the processes that belong to the cluster.
        certificates: those that the members show; none without TLS. No facts, since `up` renews them.
    """

    facts: Mapping[str, object]
    members: Mapping[int, NodeView] = field(default_factory=dict)
    certificates: frozenset[bytes] = frozenset()

    def ports(self, *roles: str) -> list[int]:
        """Of the members with one of these roles; `primary` only with slots."""
        found = ((port, view) for port, view in self.members.items() if view.role in roles)
        return [port for port, view in found if view.role != "primary" or view.owned]

    @property
    def shape(self) -> tuple[int, int]:
        shards = len(self.ports("primary"))
        return shards, len(self.ports("replica")) // max(1, shards)

    def values(self, name: str) -> set[object]:
        """A parameter's values at the nodes."""
        return {self.facts.get(f"{port} {name}") for port in self.ports("primary", "replica")}

    @property
    def saves_data(self) -> bool:
        """Whether every node has a log or `save` rules, so that `down` loses no key."""
        return self.values("appendonly") == {"yes"} or all(self.values("save"))

    @property
    def _is_full(self) -> bool:
        """Whether a node is at maxmemory, or a namespace at its quota."""
        views = self.members.values()
        quotas = (usage.fullness for view in views for _, usage in node_usage(view.info))
        return any(each > FULL for each in (*(view.fullness for view in views), *quotas))

    @property
    def troubles(self) -> list[str]:
        """What a look at a cluster at rest does not show."""
        return [f"{name} is {self.facts[name]}" for name in TROUBLES if self.facts[name]]

    def differences(self, other: Look, ignored: Collection[str] = ()) -> list[str]:
        """How `other` differs, but for the facts that have one of the `ignored` words in their name."""
        if self._is_full or other._is_full:  # each write may evict, also that of a look
            ignored = [*ignored, "keys"]
        return [
            f"{name} was {value!r:.200}, and is {other.facts[name]!r:.200}"
            for name, value in self.facts.items()
            if other.facts.get(name, value) != value and set(name.split()).isdisjoint(ignored)
        ]


async def look() -> Look:
    """Raises Failed or NoAnswer if the cluster cannot be seen now."""
    seen = {where.port: view for where, view in (await observe_all(map(at, PORTS))).items()}
    views = {port: view for port, view in seen.items() if isinstance(view, NodeView)}
    leader = next((view for view in views.values() if view.owned and view.role == "primary"), None)
    if leader is None:
        raise Failed(f"no primary answers: {seen[FIRST_PORT]!s:.200}")
    listed = sorted({*(line.address.port for line in leader.lines), *(each.port for each in leader.routers)})
    members = {port: views[port] for port in listed if port in views}
    primaries = [view for view in members.values() if view.owned and view.role == "primary"]
    replicas = [view for view in members.values() if view.role == "replica"]
    nodes = {view.address: view.id for view in members.values() if view.role != "router"}
    backups = (await take_inventory(nodes)).backups
    facts: dict[str, object] = {
        "members": sorted(members),
        "silent": [port for port in listed if port not in views],
        "shape": sorted(sum(each.primary_id == view.id for each in replicas) for view in primaries),
        "unlinked": sum(not view.link_up or view.loading for view in replicas),
        "unserved": SLOT_COUNT - sum(last - first + 1 for view in primaries for first, last in view.owned),
        "logins": {view.info["grapevine_login_problem"] for view in members.values()},
        "keys": sum(view.keys for view in primaries),
        "writable": all([await _takes_writes(view) for view in primaries]),
        "settings": await _texts(leader.address, "GRAPEVINE", "CONFIG", "GET"),
        "namespaces": await call_ok(leader.address, "NAMESPACE", "LIST"),
        "backups": {name: not kept.missing for name, kept in backups.items()},
        "open": {await _is_open(view.address) for view in members.values()},
        "users": {repr(await call_ok(view.address, "ACL", "LIST")) for view in members.values()},
    }
    for port, view in members.items():
        facts |= {f"{port} {name}": value for name, value in (await _parameters(view)).items()}
    certificates = [await _certificate(view.address) for view in members.values() if present_tls()]
    return Look(facts, members, frozenset(certificates))


async def _certificate(address: Address) -> bytes:
    try:
        stream = await open_stream(address.host, address.port)
    except OSError as error:
        raise Failed(f"{address}: {error}") from None
    assert isinstance(stream, trio.SSLStream)
    shown: bytes = stream.getpeercert(binary_form=True)
    close_at_once(stream)
    return shown


async def _texts(address: Address, *words: str) -> dict[str, str]:
    reply = await call_ok(address, *words)
    return as_dict(reply if isinstance(reply, list) else ())


async def _parameters(view: NodeView) -> dict[str, str]:
    """A proxy's CONFIG GET shows a primary's, so its own come from INFO."""
    if view.info.get("grapevine_router_mode") == "proxy":
        return {"maxclients": view.info["maxclients"], "http-port": view.info["grapevine_console_port"]}
    values = await values_at(view)
    return {name: value for name, value in values.items() if name not in ("join", "replicaof", "slaveof")}


async def _takes_writes(primary: NodeView) -> bool:
    first, last = primary.owned[0]
    key = next(key for number in count() if first <= slot_of(key := b"probe:%d" % number) <= last)
    if isinstance(await call(primary.address, "SET", key, "1"), ErrorReply):
        return False
    await call(primary.address, "DEL", key)
    return True


async def _is_open(address: Address) -> bool:
    return await admits(address, "")


async def admits(address: Address, password: str) -> bool:
    """Whether a client gets in as `default` with this password, or with none."""
    with acting_as(Login(password=password)):
        try:
            return not isinstance(await call(address, "PING"), ErrorReply)
        except NoAnswer as error:
            if "WRONGPASS" not in str(error):
                raise
    return False
