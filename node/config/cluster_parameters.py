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

# A rename of these would also block `grapevine config reset`.
_NEEDED_TO_RESET: Final = frozenset({"config", "grapevine", "auth", "hello", "info", "cluster"})


def why_not_shared(parameter: Parameter) -> str:
    """Why a cluster cannot set this parameter for all members; '' if it can."""
    if not parameter.runtime:
        return "a process reads it only at its start. Change the configuration, then run grapevine restart"
    if parameter.secret and not parameter.not_shared:
        return "the cluster stores no secrets. Put it into each process's configuration"
    return parameter.not_shared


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


def _is_compared(parameter: Parameter) -> bool:
    return not why_not_shared(parameter) if parameter.compared is None else parameter.compared


COMPARED: Final = tuple(filter(_is_compared, EFFECTIVE_PARAMETERS))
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
            hides = each.confidential or len(value) > _SHOWN_CHARACTERS_MAX
            fields.append(f"{each.name}={f'#{zlib.crc32(data):08x}' if hides else quote(data, safe='')}")
    return ",".join(fields)
