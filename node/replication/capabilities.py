"""A replica's capabilities: the snapshot versions that it reads, and so the features that it supports.

The RDB formats of Redis and Valkey have diverged since version 11 (node/engine/data/rdb.pyx), so a primary
must identify each replica. It uses the commands that the replica sends before PSYNC:

    REPLCONF grapevine ...            Grapevine
    REPLCONF version 9.1.2            Valkey since 8
    REPLCONF capa rdb-channel-repl    Redis since 8 (8.6 sends the same handshake as 8.0)
    only a listening port             an older server: see `ReplicationSettings.assumed_rdb_version`
    not even a port                   a tool that saves the file (redis-cli --rdb); the file names its version
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from node.replication.source import Replica

# RDB versions as in node/engine/data/rdb.pyx, which a core may not import.
VERSION_ANY: Final = 0
VERSION_SHARED: Final = 11  # the last one that Redis and Valkey have in common
VERSION_FIELDS: Final = 12
VERSION_IDEMPOTENCY: Final = 13
VERSION_VALKEY: Final = 80
REDIS_8_CAPABILITY: Final = "rdb-channel-repl"


@dataclass(frozen=True, slots=True)
class Feature:
    """Data that only some replicas can hold.

    Attributes:
        versions: a replica supports the feature if its newest RDB version is one of these.
        key_type, name, remedy: for messages.
    """

    versions: tuple[int, ...]
    key_type: str
    name: str
    remedy: str


FIELD_EXPIRY: Final = Feature(
    (VERSION_FIELDS, VERSION_IDEMPOTENCY, VERSION_VALKEY),
    "hash",
    "fields that expire",
    "follow with Redis 8, Valkey 9 or Grapevine, or take the expiry away (HPERSIST)",
)
IDEMPOTENCY: Final = Feature(
    (VERSION_IDEMPOTENCY,),
    "stream",
    "idempotency data",
    "follow with Grapevine or with Redis 8.6 (set repl-assumed-version to 8.6), or delete the stream",
)


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The snapshot formats that one replica can load.

    Attributes:
        name: the kind of replica, for messages.
        newest_version: the newest RDB version that it loads.
    """

    name: str
    newest_version: int

    def supports(self, feature: Feature) -> bool:
        return self.newest_version in (VERSION_ANY, *feature.versions)

    def refusal(self, feature: Feature, key: tuple[int, bytes] | None) -> str:
        """The error text for this replica. `key`: (database, name) of a key with the feature, if known."""
        kind = feature.key_type
        where = f"a {kind}" if key is None else f"{kind} {key[1][:100]!r} in database {key[0]}"
        return f"{where} has {feature.name}, which {self.name} is not known to understand: {feature.remedy}"


GRAPEVINE = Capabilities("Grapevine", VERSION_IDEMPOTENCY)
VALKEY_9 = Capabilities("Valkey 9", VERSION_VALKEY)
FILE = Capabilities("a file", VERSION_ANY)


def capabilities_of(replica: Replica, announced_version: str, assumed_rdb_version: int) -> Capabilities:
    """The capabilities of a replica, from its REPLCONF.

    Args:
        announced_version: the argument of REPLCONF version; empty if the replica sent none.
        assumed_rdb_version: the RDB version that every Redis replica is assumed to load.
    """
    if replica.member_id:
        return GRAPEVINE
    if announced_version:
        major = announced_version.split(".", 1)[0]
        if major.isdecimal() and len(major) < 10 and int(major) >= 9:
            return VALKEY_9
        return Capabilities(f"Valkey {announced_version[:20]}", VERSION_SHARED)
    if REDIS_8_CAPABILITY in replica.capabilities:
        return Capabilities("Redis 8", max(VERSION_FIELDS, assumed_rdb_version))
    if replica.port == 0:
        return FILE
    return Capabilities("Redis before 8", assumed_rdb_version)
