"""Node types and engine versions, which botocore's model does not list. Loaded from catalogue.json."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from importlib.resources import files
from typing import Final

import msgspec

from manage.wire.faults import bad_combination, bad_value

GIB: Final = 1 << 30


@dataclass(frozen=True, slots=True)
class EngineVersion:
    """An engine version. `full`: with the patch number. `family`: its parameter group family."""

    engine: str
    version: str
    full: str
    family: str
    cluster_mode: bool = False


@dataclass(frozen=True, slots=True)
class Catalogue:
    """The offered types and engines.

    Attributes:
        node_types: their memory in GiB.
        disks: the SSD in GiB of the types with data tiering.
    """

    node_types: dict[str, float]
    disks: dict[str, float]
    engines: tuple[EngineVersion, ...]

    def memory_bytes(self, node_type: str) -> int:
        """The memory limit of a node type."""
        return int(self.node_types[node_type] * GIB)

    def disk_bytes(self, node_type: str) -> int:
        """The SSD of a node type; 0 without data tiering."""
        return int(self.disks.get(node_type, 0) * GIB)

    def check_change(self, present: str, wanted: str) -> None:
        """Raises a Fault unless the nodes of a group can get the type `wanted`."""
        self.check_node_type(wanted)
        if (present in self.disks) != (wanted in self.disks):
            raise bad_combination(
                f"CacheNodeType: {present} cannot become {wanted}, because data tiering is fixed when a group"
                " is created"
            )

    def check_node_type(self, node_type: str) -> None:
        if node_type not in self.node_types:
            family = node_type.rpartition(".")[0]
            near = [each for each in self.node_types if each.startswith(f"{family}.")] or self.node_types
            raise bad_value(f"CacheNodeType is {node_type!r}: choose from {', '.join(near)}")

    def find_version(self, engine: str, version: str, family: str = "") -> EngineVersion:
        """The newest of an engine, or the one that was asked for: `7.x`, `7.0` or `7.0.7`.

        Args:
            family: without a version, the newest of this parameter group family is preferred.

        Raises:
            Fault: there is none.
        """
        offered = [each for each in self.engines if each.engine == engine]
        if not offered:
            engines = ", ".join(dict.fromkeys(each.engine for each in self.engines))
            raise bad_value(f"Engine is {engine!r}: choose from {engines}")
        if not version:
            return ([each for each in offered if each.family == family] or offered)[-1]
        wanted = version.split(".")[:2]
        of_major = [each for each in offered if [each.version.partition(".")[0], "x"] == wanted]
        if of_major and family != "redis6.x":  # 0.6 has created groups of that family for any N.x
            return of_major[-1]
        for each in offered:
            if each.version.split(".")[: len(wanted)] == wanted or (
                wanted[-1] == "x" and each.family[-3:] == "6.x"
            ):
                return replace(each, full=version) if re.fullmatch(r"\d+\.\d+\.\d+", version) else each
        versions = ", ".join(each.version for each in offered)
        raise bad_value(f"EngineVersion is {version!r}: for {engine} choose from {versions}")

    def larger_and_smaller(self, node_type: str) -> tuple[list[str], list[str]]:
        """Types with more and with less memory than this one, which a group of this type can change to."""
        memory, has_disk = self.node_types[node_type], node_type in self.disks
        alike = sorted(name for name in self.node_types if (name in self.disks) == has_disk)
        more = [name for name in alike if self.node_types[name] > memory]
        return more, [name for name in alike if self.node_types[name] < memory]


CATALOGUE: Final = msgspec.json.decode((files("manage") / "catalogue.json").read_bytes(), type=Catalogue)
