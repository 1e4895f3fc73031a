"""Parameters of data tiering."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.config.compression_parameters import compresses
from node.config.parameter_kinds import Integer, Kind, Memory, Parameter, YesNo

if TYPE_CHECKING:
    from node.config.config import Config

TIERING_BYTES_MIN: Final = 16 << 20

TIERING_PARAMETERS: Final = (
    Parameter(
        "tiering-dir", Kind(), "", runtime=False, grapevine_only=True,
        doc="Directory on a local SSD for the values that do not fit into `maxmemory`"
        " (docs/operate/tiering.md). Each node needs its own. A relative path starts at `dir`. Empty: all"
        " values stay in RAM.",
    ),
    Parameter(
        "tiering-max-bytes", Memory(0), 0, unit="bytes", grapevine_only=True,
        doc="Size limit of the file in `tiering-dir`; at least 16mb.",
    ),
    Parameter(
        "debug-tiering", YesNo(), False, grapevine_only=True, compared=False,
        doc="For tests. Moves every value to `tiering-dir` before each command.",
    ),
    Parameter(
        "debug-tiering-delay-ms", Integer(0, 3_600_000), 0, unit="ms", grapevine_only=True, compared=False,
        doc="For tests. Delays each read and write in `tiering-dir`.",
    ),
)  # fmt: skip


def check_tiering(config: Config) -> None:
    """Raises ValueError if these parameters and maxmemory do not fit together."""
    if not config.text("tiering-dir"):
        for name in ("tiering-max-bytes", "debug-tiering"):
            if config.show(name) not in ("0", "no"):
                raise ValueError(f"{name} needs tiering-dir, which is set at the start")
    elif compresses(config):
        raise ValueError("value-compression and tiering-dir exclude each other: choose one")
    elif config.integer("tiering-max-bytes") < TIERING_BYTES_MIN:
        raise ValueError(f"tiering-dir needs a tiering-max-bytes of at least {TIERING_BYTES_MIN >> 20}mb")
    elif not config.integer("maxmemory") and not config.flag("debug-tiering"):
        raise ValueError("tiering-dir needs maxmemory: values move to disk when that much RAM is used")
