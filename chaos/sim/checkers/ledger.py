"""Checks that an acknowledged write stays, and that a deleted or flushed key never returns.

The ledger lists the writes of each key. A read may return a value only if no acknowledged write lies wholly
between the write of that value and the read. A write without a reply has no end, so nothing supersedes it.

A failover whose log admits a loss counts as such a write, of whatever the new primary holds. So a restart
from an old snapshot may bring back what the snapshot has, and nothing else.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from chaos.checkers.linearizable import BEFORE, PENDING, Operation
from chaos.sim.checkers import Violation


@dataclass(frozen=True, slots=True)
class _Read:
    key: bytes
    operation: Operation
    reader: str


class Ledger:
    """Gets every write and read. Times are the moments of the histories.

    Attributes:
        count: the number of successful operations.
    """

    def __init__(self) -> None:
        self.count = 0
        self._writes: dict[bytes, list[Operation]] = {}
        self._reads: list[_Read] = []
        self._excuses: dict[bytes, set[int]] = {}
        self._doubts: dict[bytes, list[range]] = {}

    def wrote(self, key: bytes, value: bytes | None, began: int, ended: int = PENDING) -> None:
        """Records a write; `value` None for a deletion. Without `ended`, its outcome is unknown."""
        self.count += ended != PENDING
        self._writes.setdefault(key, []).append(Operation("write", value, began, ended))

    def read(self, key: bytes, value: bytes | None, began: int, ended: int, reader: str) -> None:
        self.count += 1
        self._reads.append(_Read(key, Operation("read", value, began, ended), reader))

    def excuse(self, key: bytes, moment: int) -> None:
        """Stops checking a key, because two shards may have different copies of it."""
        self._excuses.setdefault(key, set()).add(moment)

    def withdraw_excuse(self, key: bytes, moment: int) -> None:
        self._excuses[key].discard(moment)

    def doubt(self, key: bytes, since: int, moment: int) -> None:
        """The writes that began from `since` on have held until `moment`, and may be undone after it."""
        self._doubts.setdefault(key, []).append(range(since, moment))

    def check(self) -> None:
        """Raises Violation for the first read that no write explains."""
        absent = Operation("write", None, BEFORE, BEFORE)
        for each in self._reads:
            read, writes = each.operation, [absent, *self._writes.get(each.key, ())]
            if read.ended > min(self._excuses.get(each.key, ()), default=PENDING):
                continue
            for doubted in self._doubts.get(each.key, ()):
                if read.ended > doubted.stop:
                    writes = [replace(one, ended=PENDING) if one.began in doubted else one for one in writes]
            last = max((write for write in writes if write.ended < read.began), key=lambda write: write.began)
            possible = (write for write in writes if write.began < read.ended and write.ended >= last.began)
            if all(write.value != read.value for write in possible):
                name = "deleted" if last.value is None else "kept"
                raise Violation(f"{name}: key {each.key.decode()}: {each.reader}: {read}, after {last}")
