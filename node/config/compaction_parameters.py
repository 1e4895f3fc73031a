"""Parameters of compaction, under the names of Redis's active defragmentation."""

from __future__ import annotations

from typing import Final

from node.config.parameter_kinds import INT64_MAX, Integer, Memory, Parameter, YesNo

COMPACTION_PARAMETERS: Final = (
    Parameter(
        "activedefrag", YesNo(), True,
        doc="Move values out of sparsely used memory and return that memory to the system"
        " (docs/operate/memory.md)."
        " Redis's default is `no`.",
    ),
    Parameter(
        "active-defrag-ignore-bytes", Memory(1), 2 << 20, unit="bytes", compared=False,
        doc="Compaction starts only if at least so much memory is lost to fragmentation.",
    ),
    Parameter(
        "active-defrag-threshold-lower", Integer(0, 1000), 5, unit="percent", compared=False,
        doc="Compaction starts only if fragmentation is at least this share of `used_memory`.",
    ),
    Parameter(
        "active-defrag-threshold-upper", Integer(0, 1000), 10, unit="percent", compared=False,
        doc="Fragmentation at which compaction uses `active-defrag-cycle-max`.",
    ),
    Parameter(
        "active-defrag-cycle-min", Integer(1, 99), 10, unit="percent", compared=False,
        doc="Share of the time that compaction may use at the lower threshold.",
    ),
    Parameter(
        "active-defrag-cycle-max", Integer(1, 99), 50, unit="percent", compared=False,
        doc="Share of the time that compaction may use at the upper threshold. With less than the default,"
        " clients that write at full speed can fragment memory faster than it is compacted.",
    ),
    Parameter(
        "active-defrag-max-scan-fields", Integer(1, INT64_MAX), 1000, unit="elements", compared=False,
        doc="Compaction visits about so many keys or elements without a pause; a larger collection takes"
        " several steps. Values count as at least 100 and at most 100,000.",
    ),
    Parameter(
        "debug-compaction", Integer(0, 1 << 30), 0, unit="blocks", grapevine_only=True, compared=False,
        doc="For tests. Moves about so many blocks of memory before each command and between turns, and"
        " overwrites their old places. Each block costs about 0.1 us. 0: off.",
    ),
    Parameter(
        "debug-halts", Integer(0, 1 << 30), 0, unit="ns", grapevine_only=True, compared=False,
        doc="For tests. Halts every request after about so much work, as if it were long. 1: at every"
        " checkpoint, which makes requests hundreds of times slower. 0: off.",
    ),
)  # fmt: skip
