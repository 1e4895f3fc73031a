"""Which parameters a cluster can set for all its members, and in which of them members should agree."""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Mapping
from typing import Final
from urllib.parse import quote

from node.config.config import Config, SetError
from node.config.parameter_kinds import BadValue, Limits, Parameter
from node.config.redis_conf import BY_ANY_NAME, EFFECTIVE_PARAMETERS

VALUE_BYTES_MAX: Final = 16 << 10
_SHOWN_CHARACTERS_MAX: Final = 60

_OWN_VALUE: Final = "each process has its own. Put it into that process's configuration"
_NOT_SHARED: Final = {
    **dict.fromkeys(
        (
            *("zone", "replica-priority", "replica-announced", "memory-limit", "tls-port", "rdma-port"),
            *("replica-announce-ip", "replica-announce-port", "bind-source-addr", "rdma-bind"),
            *("cluster-announce-ip", "cluster-announce-port", "cluster-announce-bus-port"),
            *("cluster-announce-tls-port", "cluster-announce-hostname", "cluster-announce-human-nodename"),
            *("cluster-announce-client-ipv4", "cluster-announce-client-ipv6"),
            *("cluster-announce-client-port", "cluster-announce-client-tls-port"),
            *("server-cpulist", "bio-cpulist", "aof-rewrite-cpulist", "bgsave-cpulist"),
        ),
        _OWN_VALUE,
    ),
    **dict.fromkeys(
        (
            *("tls-cert-file", "tls-key-file", "tls-client-cert-file", "tls-client-key-file"),
            *("tls-ca-cert-file", "tls-ca-cert-dir", "tls-dh-params-file"),
            *("gossip-key-file", "encryption-key-file", "iam-key-file"),
        ),
        "it names a file of one machine. Put it into each process's configuration",
    ),
    "requirepass": "the cluster stores no secrets. Use ACL SETUSER default '>PASSWORD'",
    "cluster-allow": "a wrong value would cut off the vote that corrects it. Put it into each process's"
    " configuration",
}
# A rename of these would also block `grapevine config reset`.
_NEEDED_TO_RESET: Final = frozenset({"config", "grapevine", "auth", "hello", "info", "cluster"})

# Members may differ in these without surprising anybody at a failover: they tune, or help to diagnose.
_HARMLESS: Final = (
    *("hz", "log", "slowlog-", "commandlog-", "latency-", "acllog-", "debug-", "active-defrag-"),
    *("look-before-sleep-us", "cluster-slot-stats-enabled", "cluster-replica-no-failover", "tls-session-"),
    *("shutdown-on-", "memcached-nodes"),
)
_ALIKE_FROM_START: Final = frozenset(
    {"databases", "cluster-databases", "spread-databases-limit", "lease-ms", "probe-interval-ms", "namespace"}
)
# INFO and the log have more readers than CONFIG GET, so they do not show these.
CONFIDENTIAL: Final = frozenset(
    {"rename-commands", "snapshot-target", "client-allow", "http-allow", "cluster-allow"}
)


def why_not_shared(parameter: Parameter) -> str:
    """Why a cluster cannot set this parameter for all members; '' if it can."""
    if not parameter.runtime:
        return "a process reads it only at its start. Change the configuration, then run grapevine restart"
    secret = "the cluster stores no secrets. Put it into each process's configuration"
    return _NOT_SHARED.get(parameter.name, secret if parameter.secret else "")


def shared_parameter(name: str) -> Parameter:
    """The parameter of this name or alias, in any case.

    Raises:
        SetError: it is unknown, or a cluster cannot set it.
    """
    parameter = BY_ANY_NAME.get(name.lower())
    if parameter is None:
        raise SetError(name, "unknown", unknown=True)
    if why := why_not_shared(parameter):
        raise SetError(name, f"it cannot be set for a whole cluster: {why}")
    return parameter


def shared_values(pairs: Iterable[tuple[str, str]], present: Mapping[str, str]) -> dict[str, str]:
    """Checks names and values, and returns them as the cluster stores them.

    Args:
        present: the cluster's settings. A value may change only a part of one.
    Raises:
        SetError: a name is unknown, repeated or not for a whole cluster, or a value is illegal.
    """
    values: dict[str, str] = {}
    for name, text in pairs:
        parameter = shared_parameter(name)
        kind, before = parameter.kind, parameter.default
        if parameter.name in values:
            raise SetError(name, "duplicate parameter")
        try:
            if isinstance(kind, Limits):  # each member keeps its own limits for the classes never named
                before = kind.parse(present.get(parameter.name, ""), {})
            values[parameter.name] = value = kind.show(kind.parse(text, before))
        except BadValue as reason:
            raise SetError(name, str(reason)) from None
        if len(value.encode(errors="surrogateescape")) > VALUE_BYTES_MAX:
            raise SetError(name, f"a cluster's setting has at most {VALUE_BYTES_MAX} bytes")
        if parameter.name == "rename-commands" and (needed := _NEEDED_TO_RESET & set(value.split()[::2])):
            raise SetError(
                name, f"nobody could reset it without {min(needed).upper()}. Rename that in the configuration"
            )
    return values


COMPARED: Final = tuple(
    each
    for each in EFFECTIVE_PARAMETERS
    if each.name in _ALIKE_FROM_START or not (why_not_shared(each) or each.name.startswith(_HARMLESS))
)
"""Members of one kind should agree in these, or clients notice a failover."""


def compared_values(config: Config) -> str:
    """For INFO: the COMPARED parameters that are not at their defaults, as `name=value,...`."""
    fields = []
    for each in COMPARED:
        value = config.show(each.name) or ""
        if value != each.kind.show(each.default):
            if each.name == "rename-commands":  # a checksum would let a reader test guesses of the new names
                value = " ".join(value.split()[::2])
            data = value.encode(errors="surrogateescape")
            hides = each.name in CONFIDENTIAL or len(value) > _SHOWN_CHARACTERS_MAX
            fields.append(f"{each.name}={f'#{zlib.crc32(data):08x}' if hides else quote(data, safe='')}")
    return ",".join(fields)
