"""The room for data that the manifests give a node."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from fractions import Fraction
from typing import Any, Final

from deploy.advice.room import NodeSize
from deploy.kubernetes.memory_limit import OWN_BYTES
from node.config.config import Config, ConfigError

_UNITS: Final[Mapping[str, Fraction]] = {
    **{unit.strip(): Fraction(1000) ** power for power, unit in enumerate("num kMGTPE", -3)},
    **{f"{unit}i": Fraction(1024) ** power for power, unit in enumerate("KMGTPE", 1)},
}


def bytes_of(quantity: str) -> int:
    """An amount of memory or storage, such as `1Gi`, `1.5G`, `12e6` or `1288490188800m`, rounded up."""
    number = quantity.rstrip("numkKMGTPEi")
    return math.ceil(Fraction(number) * _UNITS[quantity[len(number) :]])


def node_size(maxmemory: str, limit_bytes: int, tiering_bytes: int) -> NodeSize:
    """`maxmemory` is as in redis.conf, and `limit_bytes` the container's or 0. Raises ConfigError."""
    limits = (_parameter("maxmemory", maxmemory), limit_bytes - OWN_BYTES)
    return NodeSize(min((each for each in limits if each > 0), default=0), tiering_bytes)


def size_of(
    container: Mapping[str, Any], settings: Mapping[str, str], file_bytes: int | None = None
) -> NodeSize | None:
    """That of a node's container with the ConfigMap's `settings`; None if its arguments do not tell.

    Args:
        file_bytes: the maxmemory of its configuration files, which overrides a share of the limit.
    """
    arguments = " ".join(container.get("args", ()))
    arguments = re.sub(r"\$\((\w+)\)", lambda found: settings.get(found[1], found[0]), arguments)
    given = dict(re.findall(r"--(?:set[= ])?([\w-]+)[= ](\S+)", arguments))
    try:
        limit_bytes = bytes_of(str(container.get("resources", {}).get("limits", {}).get("memory", 0)))
        share_bytes = limit_bytes * int(given.get("memory-percent", 0)) // 100
        tiering_bytes = _parameter("tiering-max-bytes", given.get("tiering-max-bytes", "0"))
        maxmemory = given.get("maxmemory", str(share_bytes if file_bytes is None else file_bytes))
        return node_size(maxmemory, limit_bytes, tiering_bytes)
    except ConfigError, ValueError:
        return None


def is_smaller(new: NodeSize, old: NodeSize) -> bool:
    """Whether memory or tiering shrinks."""
    return 0 < new.memory_bytes < (old.memory_bytes or math.inf) or new.tiering_bytes < old.tiering_bytes


def _parameter(name: str, text: str) -> int:
    return Config.load(None, [f"{name}={text}"]).integer(name)
