"""Translates definitions into the engine's terms, for one node's databases and memory. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, NamedTuple

from client.resp import as_bytes
from node.config.config_text import quote
from node.config.namespace_definitions import DEFAULT, Definition
from node.config.parameter_kinds import BadValue
from node.databases import layout_of
from node.engine.structures.whole_databases import prefix_of

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.namespaces.limits import Limits

type Place = tuple[int, tuple[bytes, ...]]  # one of the node's databases, and prefixes in it


class Layout(NamedTuple):
    """What a definition means on one node.

    Attributes:
        own_databases: the numbers that are the node's own databases.
        whole_databases: the numbers that are stored in its database 0, each under a prefix.
        memory_bytes: maxmemory and the tier together; 0 without maxmemory.
    """

    own_databases: Collection[int]
    whole_databases: Collection[int]
    memory_bytes: int

    @classmethod
    def of(cls, config: Config) -> Layout:
        count, ram_bytes = config.integer("databases"), config.integer("maxmemory")
        memory_bytes = ram_bytes and ram_bytes + config.integer("tiering-max-bytes")
        databases = layout_of(config)
        whole = databases.whole
        if config.flag("cluster-enabled"):
            return cls(databases.spread, whole, memory_bytes)
        has_proxy = config.text("router-mode") == "proxy" or config.integer("router-proxy-port")
        return cls(range(count), whole if config.is_member and has_proxy else (), memory_bytes)

    def places(self, definition: Definition) -> list[Place]:
        """Where its keys are. Empty if the node lacks its database."""
        number, prefixes = definition.database, tuple(map(as_bytes, definition.prefixes or ("",)))
        places = [(number, prefixes)] if number in self.own_databases else []
        if number in self.whole_databases:
            places.append((0, tuple(prefix_of(number) + each for each in prefixes)))
        return places

    def check_places(self, new: Iterable[Definition], others: Iterable[Definition] = ()) -> None:
        """Raises BadValue if a new one lacks its database, or has the prefix of another one."""
        owners = {
            (database, prefix): each.name
            for each in others
            for database, prefixes in self.places(each)
            for prefix in prefixes
        }
        for each in new:
            if not (places := self.places(each)):
                count = 1 + max((*self.own_databases, *self.whole_databases))
                raise BadValue(f"DB {each.database} is out of range: the databases are 0 to {count - 1}")
            for database, prefixes in places:
                for prefix, given in zip(prefixes, each.prefixes or ("",), strict=True):
                    if (owner := owners.setdefault((database, prefix), each.name)) != each.name:
                        what = f"the prefix {quote(given)}" if given else f"DB {each.database}"
                        raise BadValue(f"{what} already belongs to namespace '{owner}'")

    def check_quota(self, definition: Definition) -> None:
        """Raises BadValue if the node could never reach this quota."""
        if definition.quota_bytes(self.memory_bytes) > self.memory_bytes > 0:
            raise BadValue(
                f"MAXMEMORY {definition.maxmemory} of namespace '{definition.name}' exceeds the"
                f" {self.memory_bytes} bytes that this node holds (maxmemory): a quota applies to each shard"
            )

    def limits(self, definitions: Iterable[Definition], reserved: int | None = None) -> list[Limits]:
        """The argument of `set_namespaces`. Of two with the same prefix, the first one gets it.

        Args:
            reserved: see DatabaseLayout.
        """
        from node.engine.namespaces.limits import Limits  # noqa: PLC0415

        limits: list[Limits] = []
        taken: set[tuple[int, bytes]] = set()
        for each in definitions:
            quota_bytes = each.quota_bytes(self.memory_bytes)
            ttls_ms = 1000 * each.default_ttl_s, 1000 * each.max_ttl_s
            for database, prefixes in self.places(each) or [(0, ())]:
                free = tuple(prefix for prefix in prefixes if (database, prefix) not in taken)
                taken.update((database, prefix) for prefix in free)
                limits.append(Limits(each.name, database, free, quota_bytes, each.evicts, *ttls_ms))
        # A namespace of database 0 must not reach into the proxy's other databases.
        prefixed = sorted({*self.whole_databases, *(() if reserved is None else (reserved,))})
        spared = tuple(
            prefix
            for prefix in map(prefix_of, prefixed)
            if (0, prefix) not in taken and any((0, prefix[:end]) in taken for end in range(len(prefix)))
        )
        return sorted(limits) + ([Limits(DEFAULT, 0, spared)] if spared else [])
