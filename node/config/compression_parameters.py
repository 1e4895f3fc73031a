"""Parameters of value compression."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from node.config.parameter_kinds import Parameter, YesNo

if TYPE_CHECKING:
    from node.config.config import Config

PLAIN_MARGIN: Final = 1.05
COMPRESSION_FACTOR_MAX: Final = 4  # EXPANSION_MAX of the engine: files hold this many times maxmemory

COMPRESSION_PARAMETERS: Final = (
    Parameter(
        "value-compression", YesNo(), False, grapevine_only=True,
        doc="At `maxmemory`, compress strings, hashes and JSON documents before keys are evicted or writes"
        " refused (docs/operate/compression.md). It needs libzstd, and excludes `tiering-dir`.",
    ),
    Parameter(
        "debug-compression", YesNo(), False, grapevine_only=True, compared=False,
        doc="For tests. Compresses every string, hash and JSON document before each command.",
    ),
)  # fmt: skip
COMPRESSION_NAMES: Final = tuple(each.name for each in COMPRESSION_PARAMETERS)


def compresses(config: Config) -> bool:
    """Whether either parameter turns compression on."""
    return any(map(config.flag, COMPRESSION_NAMES))


def maxmemory_for(plain_bytes: int) -> str:
    """A setting that holds this much plain data, with a margin: a full node's plain size varies a little."""
    return f"{math.ceil(PLAIN_MARGIN * plain_bytes / (1 << 20))}mb"
