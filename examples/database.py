"""The examples' database: SQLite or PostgreSQL, with SQL that both accept.

For PostgreSQL, install psycopg and set DATABASE_URL to postgresql://user@host/name. Otherwise each example
uses its own SQLite file. Each transaction opens a connection; a real application would use a pool.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from threading import BoundedSemaphore
from typing import Any

lazy import psycopg  # an optional dependency

CONNECTIONS_MAX = 20  # like a pool's size: more connections do not make a database faster

_connection_limit = BoundedSemaphore(CONNECTIONS_MAX)


def chosen(file: str) -> str:
    """Returns DATABASE_URL if it is set, otherwise `file`."""
    return os.environ.get("DATABASE_URL", file)


class Database:
    """A connection for one thread.

    Args:
        place: the path of an SQLite file, or a URL of PostgreSQL.
    """

    def __init__(self, place: str) -> None:
        self._is_file = "://" not in place
        self._connection: Any
        if self._is_file:
            self._connection = sqlite3.connect(place, timeout=30)
        else:
            self._connection = psycopg.connect(place, autocommit=True)

    def execute(self, query: str, values: Sequence[Any] = ()) -> Any:
        """Runs a query with `?` placeholders and returns the cursor."""
        return self._connection.execute(self._written(query), values)

    def executemany(self, query: str, rows: Iterable[Sequence[Any]]) -> None:
        self._connection.cursor().executemany(self._written(query), rows)

    def transaction(self) -> AbstractContextManager[Any]:
        """Committed at the end of the block, rolled back after an error."""
        if self._is_file:
            return self._connection
        return self._connection.transaction()

    def close(self) -> None:
        self._connection.close()

    def _written(self, query: str) -> str:
        return query if self._is_file else query.replace("?", "%s")


@contextmanager
def transaction(place: str) -> Iterator[Database]:
    """One transaction, with a connection of its own."""
    with _connection_limit, closing(Database(place)) as opened, opened.transaction():
        yield opened
