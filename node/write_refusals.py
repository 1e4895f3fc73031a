"""Tracks the reasons for which the node currently refuses writes."""

from __future__ import annotations

from enum import IntEnum

from node.engine.reports.kept import keep_until_changed
from node.engine.requests.engine import Engine


class Reason(IntEnum):
    """A reason to refuse writes. If several apply, clients get the first."""

    FOLLOWING = 0  # the cluster follows another one, or is fenced
    DISK = 1  # writes to the disk fail
    REPLICAS = 2  # fewer up-to-date replicas than min-replicas-to-write
    COPIES = 3  # fewer copies than write-durability needs


class WriteRefusals:
    """Installs the current refusal in the engine.

    Attributes:
        fault: the first refusal that the operator did not ask for.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._texts: dict[Reason, bytes | None] = dict.fromkeys(Reason)
        self.fault: bytes | None = None

    def note(self, reason: Reason, text: bytes | None) -> None:
        """Sets the error reply for this reason; None clears it."""
        if text == self._texts[reason]:
            return

        self._texts[reason] = text
        self._engine.write_refusal = next(filter(None, self._texts.values()), None)
        faults = (each for why, each in self._texts.items() if why is not Reason.FOLLOWING)
        self.fault = next(filter(None, faults), None)

    def info_fields(self) -> list[tuple[str, object]]:
        """For the INFO of a stand-alone node. A member has this field in the section `cluster`."""
        keep_until_changed(self)
        return [("grapevine_writes_refused", self.fault.decode())] if self.fault else []
