"""The commands that clients of a managed group cannot run, whatever their access string allows.

Every administrative command of the command table is reserved unless it is listed here, so a new one starts
out reserved.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from node.acl.rules import joined_selectors
from node.cluster.messages import RELAY
from node.command_table import CommandSpec
from node.commands import all_commands
from node.commands.search_shard import SEARCH_SHARD
from node.commands.tags import INVALIDATED

# Administrative commands that show no secret, and change nothing that the manager keeps track of.
_FOR_CLIENTS: Final = frozenset(
    {
        "acl|dryrun", "acl|getuser", "acl|list", "acl|log", "acl|users", "auditlog", "client", "commandlog",
        "cluster|count-failure-reports", "cluster|failover-log", "cluster|flushslot",
        "cluster|getslotmigrations", "cluster|replicas", "cluster|slaves", "hotkeys",
        "lastsave", "latency", "module", "monitor", "pfdebug", "pfselftest", "replconf", "role", "slowlog",
        "namespace",
    }
)  # fmt: skip
# MIGRATE is not `admin`. The others are reserved as a whole, because a router does not know all subcommands.
_ALSO_RESERVED: Final = frozenset({"backup", "config", "follow", "migrate"})


def is_reserved(spec: CommandSpec) -> bool:
    """Whether only the manager and the group's own processes may run this command or subcommand."""
    names = {spec.name, spec.name.partition("|")[0]}
    return bool(names & _ALSO_RESERVED) or ("admin" in spec.flags and not names & _FOR_CLIENTS)


def _reserved_names() -> Iterator[str]:
    for spec in all_commands():
        if is_reserved(spec):
            yield spec.name
        else:
            yield from (each.name for each in spec.subcommands if is_reserved(each))


_DENIALS: Final = " ".join(f"-{name}" for name in sorted(_reserved_names()))
# A node adds these rows to its table in cluster mode.
_MEMBERS_DENIALS: Final = " ".join(f"-{each.name}" for each in (INVALIDATED, RELAY, SEARCH_SHARD))


def without_reserved(rules: str, *, cluster_mode: bool = False) -> str:
    """ACL rules with the reserved commands denied: to the user, and in each of its selectors.

    Args:
        cluster_mode: the group's nodes have the commands that only shards send each other.

    Raises:
        RuleError: a parenthesis is not closed.
    """
    words = joined_selectors(rules.split())
    denials = f"{_MEMBERS_DENIALS} {_DENIALS}" if cluster_mode else _DENIALS
    return " ".join([*(f"{each[:-1]} {denials})" if each[0] == "(" else each for each in words), denials])
