"""The register that holds a cluster's settings: parameters that all members share (node/cluster/settings.py).

Like the shape register, it looks like a shard without a primary, so older members store and spread it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from gossip.votes import MessageError, Plain

SETTINGS_REGISTER: Final = "shard/settings"
NAMESPACES_ROW: Final = "namespaces-1"  # no parameter: what NAMESPACE SET and DEL have changed, in format 1
CHANGING_ROW: Final = "changing-databases-1"  # no parameter: the databases whose kind is being changed
KIND_ROW: Final = "changing-kind-1"  # no parameter: the same for a database with keys (node/kinds/change.py)
NO_PARAMETERS: Final = frozenset({NAMESPACES_ROW, CHANGING_ROW, KIND_ROW})


@dataclass(frozen=True, slots=True)
class Setting:
    """The last decision about one parameter.

    Attributes:
        value: None if it was reset. That stays on record, because a reset ends the members' local values.
        revision: that of the register at this decision. Parameters of one command share it.
    """

    value: str | None
    revision: int


@dataclass(frozen=True, slots=True)
class Settings:
    """The value of the register. `revision` counts the changes; 0 means that it was never written.

    `shard_numbers`: by shard id (node/cluster/shard_numbers.py).
    """

    revision: int = 0
    by_name: Mapping[str, Setting] = field(default_factory=dict)
    shard_numbers: Mapping[str, int] = field(default_factory=dict)

    def values(self) -> dict[str, str]:
        """The parameters that are set."""
        rows = self.by_name.items()
        return {
            name: each.value for name, each in rows if each.value is not None and name not in NO_PARAMETERS
        }

    @property
    def namespaces(self) -> str | None:
        """The text of NAMESPACES_ROW; None if the cluster has never decided on a namespace."""
        row = self.by_name.get(NAMESPACES_ROW)
        return None if row is None else row.value

    def changed(self, values: Mapping[str, str | None]) -> Settings:
        """The next revision, with these values. None resets a parameter."""
        revision = self.revision + 1
        rows = {name: Setting(value, revision) for name, value in values.items()}
        return Settings(revision, {**self.by_name, **rows}, self.shard_numbers)

    def to_data(self) -> Plain:
        # Values are bytes, because a client's need not be UTF-8.
        rows = tuple(
            (name, None if each.value is None else each.value.encode(errors="surrogateescape"), each.revision)
            for name, each in sorted(self.by_name.items())
        )

        # The first three fields make it look like a shard without a primary.
        data: dict[str, Plain] = {"primary": "", "in_sync": (), "epoch": 0, "revision": self.revision}
        if self.shard_numbers:
            data["shard-numbers"] = tuple(sorted(self.shard_numbers.items()))
        return {**data, "settings": rows}

    @classmethod
    def from_data(cls, data: Plain) -> Settings:
        """The inverse of `to_data`; None gives the default. Raises MessageError for anything else."""
        match data:
            case None:
                return NO_SETTINGS
            case {"revision": int(revision), "settings": [*rows], "shard-numbers": [*numbers]}:
                return cls(revision, dict(map(_setting, rows)), dict(map(_shard_number, numbers)))
            case {"revision": int(revision), "settings": [*rows]}:
                return cls(revision, dict(map(_setting, rows)))
            case {"primary": _, **rest} if rest.keys().isdisjoint(("revision", "settings")):
                return NO_SETTINGS  # a recovery by 0.6.0 has rewritten it as the shard that it looks like
        raise MessageError(f"register '{SETTINGS_REGISTER}' holds no revision and settings")


def _setting(row: Plain) -> tuple[str, Setting]:
    match row:
        case [str(name), None, int(revision)]:
            return name, Setting(None, revision)
        case [str(name), bytes(value), int(revision)]:
            return name, Setting(value.decode(errors="surrogateescape"), revision)
    raise MessageError(f"register '{SETTINGS_REGISTER}' holds something else than [name, value, revision]")


def _shard_number(row: Plain) -> tuple[str, int]:
    match row:
        case [str(shard_id), int(number)] if number > 0:
            return shard_id, number
    raise MessageError(f"register '{SETTINGS_REGISTER}' holds something else than [shard id, number]")


NO_SETTINGS: Final = Settings()
