"""The stages in which a database with keys becomes spread or whole. No I/O.

    --begin--> holding --freeze--> copying --commit--> committed --end-->
                  |                   |
                abort               abort -----------> aborted ----end-->

    holding     proxies hold the database's new requests, and finish the others
    copying     nodes refuse its writes. Its keys are copied to their other place, which no client sees
    committed   clients use the copy, and the primaries delete the original
    aborted     clients use the original, and the primaries delete the copy

Each step is a vote on one row of the cluster's settings, and `commit` sets `spread-databases` in the same
vote. So one place always has all keys, and the layout names it.

A tool leads the first two stages (deploy/operations/database_kind.py), and renews the row meanwhile. Members
abort a change that is not renewed, and do the last stage by themselves (clearing.py).
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from gossip.register import ChangeRefused
from gossip.settings_register import KIND_ROW, Settings
from node.engine.data.database_layout import Place
from node.engine.requests.phrases import Cause


class Stage(StrEnum):
    HOLDING = "holding"
    COPYING = "copying"
    COMMITTED = "committed"
    ABORTED = "aborted"


class Step(StrEnum):
    BEGIN = "begin"
    RENEW = "renew"
    FREEZE = "freeze"
    COMMIT = "commit"
    ABORT = "abort"
    END = "end"


_NEXT: Final = {
    (Stage.HOLDING, Step.RENEW): Stage.HOLDING,
    (Stage.HOLDING, Step.FREEZE): Stage.COPYING,
    (Stage.HOLDING, Step.ABORT): None,  # the other place is not known to be ours yet, so nothing is deleted
    (Stage.COPYING, Step.RENEW): Stage.COPYING,
    (Stage.COPYING, Step.COMMIT): Stage.COMMITTED,
    (Stage.COPYING, Step.ABORT): Stage.ABORTED,
    (Stage.COMMITTED, Step.END): None,
    (Stage.ABORTED, Step.END): None,
}


@dataclass(frozen=True, slots=True)
class KindChange:
    """One attempt to change a database.

    Attributes:
        name: one word that no other attempt has.
        target: the database, and the kind that it gets.
        extra_bytes: by how much a node may exceed `maxmemory` while the keys exist twice.
    """

    name: str
    target: Place
    extra_bytes: int = 0
    stage: Stage = Stage.HOLDING

    @classmethod
    def parse(cls, text: str) -> KindChange:
        """The inverse of `text`. Raises ValueError."""
        name, number, kind, extra, stage = text.split()
        if kind not in ("spread", "whole") or not 0 <= int(number) < 1024 or not 0 <= int(extra) < 1 << 60:
            raise ValueError(f"{text!r} is no change of a database")
        return cls(name, Place(int(number), kind == "whole"), int(extra), Stage(stage))

    @property
    def text(self) -> str:
        """As the value of KIND_ROW."""
        return f"{self.name} {self.target.number} {self.target.kind} {self.extra_bytes} {self.stage}"

    @property
    def source(self) -> Place:
        return Place(self.target.number, not self.target.whole)

    @property
    def surplus(self) -> Place | None:
        """The place whose keys must be deleted; None while the change is undecided."""
        return {Stage.COMMITTED: self.source, Stage.ABORTED: self.target}.get(self.stage)

    def after(self, step: Step, present: KindChange | None) -> KindChange | None:
        """The row after a step of this attempt. Raises ChangeRefused if the present row forbids the step."""
        if step is Step.BEGIN:
            if present is not None:
                raise ChangeRefused(Cause.KIND_CHANGING.told())
            return replace(self, stage=Stage.HOLDING)
        if present is None or present.name != self.name:
            raise ChangeRefused("the change has ended")
        if (present.stage, step) not in _NEXT:
            raise ChangeRefused(f"the change is {present.stage}")
        stage = _NEXT[present.stage, step]
        return None if stage is None else replace(present, stage=stage)


def change_in(settings: Settings) -> KindChange | None:
    """The change that is under way by these settings."""
    row = settings.by_name.get(KIND_ROW)
    return None if row is None or row.value is None else KindChange.parse(row.value)
