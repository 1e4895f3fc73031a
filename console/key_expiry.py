"""Tells which TTL a key has after a change. A namespace's rules apply to every write."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from client.inspection.namespace_usage import node_usage
from client.topology import parse_fields
from console.data_connection import DataConnection, as_bytes
from deploy.operations.namespaces import namespace_finder, parse_listing
from node.config.namespace_definitions import DEFAULT, Definition

_UNKNOWN: Final = (
    " If the key is in a namespace with TTL rules, those can give it a TTL or shorten it. Your user may not"
    " read them with NAMESPACE LIST."
)


@dataclass(frozen=True, slots=True)
class KeyExpiry:
    """A key's TTL, and the rules for it.

    Attributes:
        ttl_ms: -1 for none; None if the user may not read it.
        namespace: None if there are namespaces, and the user may not read their rules.
    """

    ttl_ms: int | None
    namespace: Definition | None

    def after_persist(self, named: str) -> str:
        """The description of PERSIST for the key that is `named` so."""
        if self.ttl_ms == -1:  # PERSIST then writes nothing
            return f"{named} has no TTL, and stays so."
        if self.namespace is None:
            return f"{named} loses its TTL.{_UNKNOWN}"
        if not self._default_s:
            return f"{named} no longer expires."
        return f"{named} is deleted in {self._default_s:,} seconds, because {self._gives_default}."

    def after_expire(self, named: str, seconds: int) -> str:
        """The description of EXPIRE."""
        if self.namespace is None:
            return f"{named} is deleted in {seconds:,} seconds.{_UNKNOWN}"
        if not 0 < self.namespace.max_ttl_s < seconds:
            return f"{named} is deleted in {seconds:,} seconds."
        return f"{named} is deleted in {self.namespace.max_ttl_s:,} seconds, because {self._allows_no_more}."

    def after_write(self) -> str:
        """A paragraph to follow the description of any other write; '' if the TTL stays."""
        if self.namespace is None:
            return f"\n\nWarning:{_UNKNOWN}"
        if not self._default_s:
            return ""

        then = "\n\nWarning: the key is then deleted in"
        if self.ttl_ms is None:
            return f"{then} {self._default_s:,} seconds if it has no TTL, because {self._gives_default}."
        if self.ttl_ms < 0:
            return f"{then} {self._default_s:,} seconds, because {self._gives_default}."
        if 0 < 1000 * self.namespace.max_ttl_s < self.ttl_ms:
            return f"{then} {self.namespace.max_ttl_s:,} seconds, because {self._allows_no_more}."
        return ""

    @property
    def _default_s(self) -> int:
        assert self.namespace is not None
        return self.namespace.default_ttl_s or self.namespace.max_ttl_s

    @property
    def _gives_default(self) -> str:
        assert self.namespace is not None
        return f"the namespace {self.namespace.name} gives that TTL to a key that a write leaves without one"

    @property
    def _allows_no_more(self) -> str:
        assert self.namespace is not None
        return f"the namespace {self.namespace.name} allows no longer TTL"


async def read_expiry(node: DataConnection, database: int, key: bytes) -> KeyExpiry:
    """Asks the key's node. Raises HttpRefusal."""
    ttl, info = await node.pipeline([("PTTL", key), ("INFO", "namespaces")])
    ttl_ms, outside = ttl if isinstance(ttl, int) else None, Definition(DEFAULT)
    if not any(node_usage(parse_fields(as_bytes(info)))):  # then no user needs NAMESPACE LIST
        return KeyExpiry(ttl_ms, outside)

    (listing,) = await node.pipeline([("NAMESPACE", "LIST")])
    if not isinstance(listing, list):
        return KeyExpiry(ttl_ms, None)
    definitions = parse_listing(listing)
    return KeyExpiry(ttl_ms, definitions.get(namespace_finder(definitions.values(), database)(key), outside))
