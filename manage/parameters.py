"""Parameters as ElastiCache shows them, generated from those of a node.

default.redis7               as a node has them, but with the eviction policy of AWS
default.redis7.cluster.on    the same with cluster-enabled yes, which makes a group a cluster
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from deploy.spec.plan import MEMCACHED
from manage.aws_parameters import MEMCACHED_PARAMETERS, OUTPUT_LIMIT_PARAMETERS
from manage.catalogue import CATALOGUE
from manage.state import ParameterGroup
from manage.wire.faults import bad_value
from node.commands import all_commands
from node.config.namespace_definitions import check_typed_lines
from node.config.parameter_kinds import BadValue, Choice, Integer, Kind, Only, Parameter, YesNo
from node.config.redis_conf import BY_ANY_NAME, EVERY_PARAMETER

CLUSTER: Final = "cluster-enabled"
RESERVED: Final = "reserved-memory-percent"
# The policy is stated, because a group's processes may be of a release with another default.
AWS_DEFAULTS: Final = {"maxmemory-policy": "volatile-lru"}
# The manager sets these for each process, or equally for all groups.
_OWN: Final = frozenset({
    "zone", "machine",
    "port", "bind", "member-bind", "dir",
    "logfile", "daemonize", "pidfile", "supervised", "maxmemory", "dbfilename",
    "appenddirname", "appendfilename", "aclfile", "requirepass", "masteruser", "masterauth", "replicaof",
    "accept-unneeded-auth", "rename-command", "replication-group", "protected-mode", "http-port",
    "gossip-key-file", "iam-key-file", "encryption-key-file", "lease-ms", "locale-collate", "cluster-port",
    "cluster-config-file", "always-show-logo",
})  # fmt: skip
_OWN_KINDS: Final = (
    "sentinel-", "router-", "tls-", "probe-", "cluster-announce-", "cluster-preferred-", "snapshot-",
    "enable-", "tiering-", "debug-halts", "debug-tiering", "syslog-", "set-proc-", "proc-", "oom-",
    "unixsocket", "bind-", "socket-", "replica-announce", "memcached-", "spread-databases",
    "debug-compression",
)  # fmt: skip

_ENABLED: Final = Parameter(
    CLUSTER, YesNo(), False, runtime=False,
    doc="Whether replication groups with this parameter group are clusters, with any number of shards.",
)  # fmt: skip
_RESERVED: Final = Parameter(
    RESERVED, Integer(0, 100), 0, unit="%",
    doc="Percentage of the node type's memory that keys and values may not use.",
)  # fmt: skip


def _is_own(name: str) -> bool:
    return name == CLUSTER or name in _OWN or name.startswith(_OWN_KINDS)


OFFERED: Final[Mapping[str, Parameter]] = {
    each.name: each
    for each in sorted(
        (
            _ENABLED,
            _RESERVED,
            *OUTPUT_LIMIT_PARAMETERS,
            *(
                replace(each, default=AWS_DEFAULTS.get(each.name, each.default))
                for each in EVERY_PARAMETER
                if not _is_own(each.name)
            ),
        ),
        key=lambda each: each.name,
    )
}


_OF_MEMCACHED: Final = {each.name: each for each in MEMCACHED_PARAMETERS}


def offered(family: str) -> Mapping[str, Parameter]:
    """What the parameter groups of a family list."""
    return _OF_MEMCACHED if family.startswith(MEMCACHED) else OFFERED


def default_groups() -> Iterator[ParameterGroup]:
    """The built-in parameter groups."""
    for family in families():
        yield ParameterGroup(f"default.{family}", family, f"Default parameter group for {family}")
        if any(each.cluster_mode for each in CATALOGUE.engines if each.family == family):
            yield ParameterGroup(
                f"default.{family}.cluster.on",
                family,
                f"Customized default parameter group for {family} with cluster mode on",
                {CLUSTER: "yes"},
            )


def families() -> list[str]:
    return list(dict.fromkeys(each.family for each in CATALOGUE.engines))


def find(name: str, family: str) -> Parameter:
    """A parameter that may stand in a group, by any of its names. memcached takes a node's names too.

    Raises:
        Fault: there is none, or it is not to be changed.
    """
    known = BY_ANY_NAME.get(name)
    parameter = offered(family).get(name) or OFFERED.get(known.name if known else name)
    if parameter is None:
        why = "the manager sets it for each node" if known else "there is no such parameter"
        raise bad_value(f"{name}: {why}")
    return parameter


def checked(name: str, value: str, family: str, *, is_new: bool = False) -> tuple[str, str]:
    """Name and value as a node shows them. Raises a Fault if it cannot have this value.

    Args:
        is_new: a request gives it. An earlier release may have stored values that are refused today.
    """
    parameter = find(name, family)
    try:
        if parameter.name == "rename-commands":
            _check_renames(value.lower().split())
        if parameter.name == "namespace" and is_new:
            check_typed_lines(value)
        return parameter.name, parameter.kind.show(parameter.kind.parse(value, parameter.default))
    except BadValue as reason:
        raise bad_value(f"{name} cannot be {value!r}: {reason}") from None


def _check_renames(words: list[str]) -> None:
    """Rejects renames that a node would refuse, which would leave its group `modifying` forever."""
    commands = {each.name for each in all_commands()}
    old, new = words[::2], [word for word in words[1::2] if word != "blocked"]
    if unknown := set(old) - (commands - {"auth", "hello"}):  # the manager has to log in
        raise BadValue(f"{min(unknown)} is not a command that can be renamed")
    if commands & set(new) or len({*old, *new}) != len(old) + len(new):
        raise BadValue("list each command once, and give it an unused name")


def describe(parameter: Parameter, value: str | None) -> dict[str, Any]:
    """As the model's shape `Parameter`. `value`: of a group that sets it."""
    kind = parameter.kind
    return {
        "ParameterName": parameter.name,
        "ParameterValue": parameter.kind.show(parameter.default) if value is None else value,
        "Description": parameter.doc,
        "Source": "system" if value is None else "user",
        "DataType": "integer" if isinstance(kind, Integer) else "string",
        "AllowedValues": _allowed(kind),
        "IsModifiable": not isinstance(kind, Only),
        "MinimumEngineVersion": "6.2",
        "ChangeType": "immediate" if parameter.runtime else "requires-reboot",
    }


def _allowed(kind: Kind) -> str:
    match kind:
        case Integer():
            return f"{kind.low}-{kind.high}"
        case YesNo():
            return "yes,no"
        case Choice():
            return ",".join(kind.words)
        case Only():
            return kind.word
    return ""


def memory_by_type() -> dict[str, Any]:
    """`maxmemory`, which follows from the node type: as the shape `CacheNodeTypeSpecificParameter`."""
    return {
        "ParameterName": "maxmemory",
        "Description": "Bytes that keys and values may take, less reserved-memory-percent.",
        "Source": "system",
        "DataType": "integer",
        "AllowedValues": "0-",
        "IsModifiable": False,
        "MinimumEngineVersion": "6.2",
        "ChangeType": "immediate",
        "CacheNodeTypeSpecificValues": [
            {"CacheNodeType": name, "Value": str(CATALOGUE.memory_bytes(name))}
            for name in CATALOGUE.node_types
        ],
    }
