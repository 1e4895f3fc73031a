"""A SQLite file with per-minute metrics (kept for 15 days) and daily usage (kept permanently)."""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

import msgspec

PERIOD_S: Final = 60
KEPT_S: Final = 15 * 86_400
_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS samples(
    node TEXT, minute INTEGER, figures BLOB, PRIMARY KEY(node, minute)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS used(
    day TEXT, kind TEXT, what TEXT, owner TEXT, amount REAL, PRIMARY KEY(day, kind, what, owner)) WITHOUT
    ROWID;
"""


class MetricsStore:
    """One connection, used by one task at a time. Raises sqlite3.Error if the file cannot be used."""

    def __init__(self, file: Path | None) -> None:
        """`file`: None: in memory."""
        self._db = sqlite3.connect(file or ":memory:", check_same_thread=False)
        # A start that fails never reaches `close`.
        self._close = weakref.finalize(self, self._db.close)
        self._db.execute("PRAGMA journal_mode=WAL")
        self._db.execute("PRAGMA synchronous=NORMAL")  # a loss of power may cost the last minutes
        self._db.executescript(_SCHEMA)

    def close(self) -> None:
        self._close()

    def add(self, minute: int, measured: Mapping[str, Mapping[str, float]]) -> None:
        """Keeps what each node measured in a minute (Unix time / 60), and drops what is too old."""
        rows = [(node, minute, msgspec.msgpack.encode(metrics)) for node, metrics in measured.items()]
        with self._db:
            self._db.executemany("INSERT OR REPLACE INTO samples VALUES(?, ?, ?)", rows)
            oldest = minute - KEPT_S // PERIOD_S
            self._db.execute("DELETE FROM samples WHERE minute < ?", (oldest,))

    def read(
        self, cluster: str, name: str, start_s: float, end_s: float, node: str = ""
    ) -> Iterator[tuple[int, float]]:
        """A metric from `start_s` on and before `end_s`: beginning of the minute, value.

        Args:
            node: `0002` of a cluster with several; '': of all of them.
        """
        first, last = (f"{cluster}/{node}",) * 2 if node else (f"{cluster}/", f"{cluster}/:")
        single = cluster if node in ("", "0001") else first  # the only node of a cluster has its name
        rows = self._db.execute(
            "SELECT minute, figures FROM samples WHERE (node = ? OR node BETWEEN ? AND ?)"
            " AND minute >= ? AND minute < ? ORDER BY minute",
            (single, first, last, -(-start_s // PERIOD_S), -(-end_s // PERIOD_S)),
        )
        for minute, blob in rows:
            value = msgspec.msgpack.decode(blob, type=dict[str, float]).get(name)
            if value is not None:
                yield minute * PERIOD_S, value

    def names(self) -> Iterator[tuple[str, str]]:
        """The node and metric names in each node's latest sample."""
        rows = self._db.execute("SELECT node, figures, MAX(minute) FROM samples GROUP BY node")
        for node, blob, _ in rows:
            for name in msgspec.msgpack.decode(blob, type=dict[str, float]):
                yield node, name

    # --- what costs something ------------------------------------------------------------------------

    def use(self, day: str, amounts: Iterable[tuple[str, str, str, float]]) -> None:
        """Adds usage to a day: kind (`node`, `backup`, `traffic`), type, owner, amount."""
        with self._db:
            self._db.executemany(
                "INSERT INTO used VALUES(?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET amount = amount +"
                " excluded.amount",
                [(day, *each) for each in amounts],
            )

    def used(self, first: str, end: str) -> list[tuple[str, str, str, str, float]]:
        """From a day on, and before another: day, kind, what, owner, amount."""
        return self._db.execute(
            "SELECT day, kind, what, owner, amount FROM used WHERE day >= ? AND day < ? ORDER BY day",
            (first, end),
        ).fetchall()
