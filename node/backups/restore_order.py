"""What a restore is to do, and how the options of BACKUP RESTORE say it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class RestoreOrder:
    """
    Attributes:
        skip_types: the data types whose keys are left behind.
        replaces: the present keys are deleted. Otherwise there must be none.
        databases: those that are restored, while the others keep their keys; None for all.
    """

    skip_types: Sequence[str] = ()
    replaces: bool = False
    databases: frozenset[int] | None = None

    @property
    def needs_empty_cluster(self) -> bool:
        return not self.replaces and self.databases is None

    def covers(self, database: int) -> bool:
        return self.databases is None or database in self.databases

    def words(self) -> list[str]:
        words = ["SKIP-TYPES", ",".join(self.skip_types)] if self.skip_types else []
        for number in sorted(self.databases or ()):
            words += ["DB", str(number)]
        return [*words, "REPLACE"] if self.replaces else words


INTO_EMPTY: Final = RestoreOrder()
