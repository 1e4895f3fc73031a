"""Defaults that differ from Redis's in a way that can cost data or access. A node names them at its start.

A command line in redis-server's form gets Redis's defaults instead.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.config.config import Config


@dataclass(frozen=True, slots=True)
class Difference:
    """One default.

    Attributes:
        in_redis: the value that behaves as Redis does.
        effect: what our default does instead.
        matters: whether that has an effect with the other parameters.
    """

    name: str
    in_redis: str
    effect: str
    matters: Callable[[Config], bool]


DIFFERENCES: Final = (
    Difference(
        "maxmemory-policy", "noeviction", "the node evicts keys with a TTL at maxmemory",
        lambda config: config.file is not None or config.integer("maxmemory") > 0,
    ),
    Difference(
        "bind", "* -::*", "only clients of this machine can connect", lambda config: config.file is not None
    ),
)  # fmt: skip

# The values of `--engine memcached`: a node evicts any item, and saves none.
MEMCACHED_DEFAULTS: Final[Mapping[str, str]] = {"maxmemory-policy": "allkeys-s3fifo", "save": ""}
_OF_REDIS: Final = {each.name: each.in_redis for each in DIFFERENCES}
# The values that `--defaults` sets. The images of Redis and Valkey turn protected mode off.
DEFAULTS: Final[Mapping[str, Mapping[str, str]]] = {
    "grapevine": {},
    "redis": _OF_REDIS,
    "redis-image": _OF_REDIS | {"protected-mode": "no"},
}


def differing_defaults(config: Config, preset: Container[str] = ()) -> Iterator[str]:
    """A line for each default that is in effect, differs from Redis's and matters.

    Args:
        preset: the parameters that get Redis's default anyway.
    """
    for each in DIFFERENCES:
        is_set = each.name in config.given or config.held(each.name).source == "cluster"
        if not is_set and each.name not in preset and each.matters(config):
            line = f"{each.name} {each.in_redis}"
            yield f"{each.name} is not set: {each.effect}. For Redis's default write: {line}"
