"""Remembers the members that are no longer listed, because their machines may boot again at any time.

    removed   its record is the leave claim of removal.py. State exchanges carry it, so that a member that
              joins years later still turns it away.
    departed  it has left by itself, and may return. Its leave claim is kept and carried in the same way, so
              that the old state file of another member cannot bring it back.
    lost      it was dead for so long that it was buried. It may return, or an operator may remove it.

All kinds are in the state file, and are limited by their number, not by a time.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from gossip.messages import MemberRecord

LEAP: Final = 1 << 32
"""What a removal adds: more than any incarnation of normal operation. 2 ** 30 fit below INCARNATION_MAX."""
REMOVED: Final = "left"
LOST: Final = "dead"
DEPARTED: Final = "departed"  # its record has the status REMOVED, without the leap
KEPT_MAX: Final = {REMOVED: 256, DEPARTED: 64, LOST: 64}
"""By kind. A record takes 100 to 200 bytes in each write of the state file."""


def _kind(record: MemberRecord) -> str:
    return DEPARTED if record.status == REMOVED and record.incarnation < LEAP else record.status


def _order(record: MemberRecord) -> tuple[int, bool]:
    """Of two records of one member, the greater is newer. At equal incarnations, left is newer than lost."""
    return record.incarnation, record.status == REMOVED


class FormerMembers:
    """The last record of each. `dead_ms` is a record's age, so that all members drop the same ones first.

    Attributes:
        revision: counts the changes.
    """

    def __init__(self) -> None:
        self._records: dict[str, MemberRecord] = {}
        self._since_ms: dict[str, int] = {}
        self.revision = 0

    def get(self, member: str) -> MemberRecord | None:
        return self._records.get(member)

    def removal_of(self, member: str) -> int:
        """The incarnation that the member must exceed to be listed again; -1 unless removed or departed."""
        record = self._records.get(member)
        return record.incarnation if record is not None and record.status == REMOVED else -1

    def with_status(self, status: str) -> list[MemberRecord]:
        """Those that are REMOVED, with the departed ones, or those that are LOST."""
        return [each for each in self._records.values() if each.status == status]

    def aged(self, now_ms: int, *statuses: str) -> tuple[MemberRecord, ...]:
        """The records with these statuses, for a state exchange or the state file."""
        return tuple(
            replace(each, dead_ms=max(0, now_ms - self._since_ms[each.member]))
            for status in statuses
            for each in self.with_status(status)
        )

    def add(self, record: MemberRecord, now_ms: int) -> None:
        """Keeps the record of an unlisted member, unless it is outdated."""
        known = self._records.get(record.member)
        if record.status not in KEPT_MAX or (known is not None and _order(known) >= _order(record)):
            return

        self._records[record.member] = replace(record, offset=-1)  # it would outlive the data
        self._since_ms[record.member] = now_ms - record.dead_ms
        self.revision += 1

        kind = _kind(record)
        alike = [each.member for each in self._records.values() if _kind(each) == kind]
        if len(alike) > KEPT_MAX[kind]:
            self.discard(min(alike, key=self._since_ms.__getitem__))

    def discard(self, member: str) -> None:
        self._records.pop(member, None)
        self._since_ms.pop(member, None)

    def clear(self) -> None:
        self._records.clear()
        self._since_ms.clear()
