"""Events through a stream: publishers are decoupled from readers, and each reader applies every event once.

A reader commits its stream position to its own database together with the event's effects. It can therefore
be killed at any time: it skips committed events and rereads the others.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

from cache import Client, connect
from database import Database, chosen

EVENTS_KEPT = 100_000  # history for new and returning readers
EVENTS_AT_ONCE = 500

type Event = "dict[bytes, bytes]"


def publish(client: Client, stream: str, **event: str | int) -> str:
    """Appends an event and returns its id."""
    return client.xadd(stream, event, maxlen=EVENTS_KEPT, approximate=True).decode()


class Reader:
    """A stream consumer that stores its position in a database.

    Args:
        database: the database that `apply` writes to; the table of positions is created in it.
        name: this reader's key in that table.
    """

    def __init__(self, client: Client, stream: str, database: Database, name: str) -> None:
        self._client, self._stream, self._database, self._name = client, stream, database, name
        with database.transaction():
            database.execute("CREATE TABLE IF NOT EXISTS position (reader TEXT PRIMARY KEY, event TEXT)")
            database.execute("INSERT INTO position VALUES (?, '0-0') ON CONFLICT DO NOTHING", (name,))

    @property
    def position(self) -> str:
        """The id of the last applied event."""
        chosen = "SELECT event FROM position WHERE reader = ?"
        return str(self._database.execute(chosen, (self._name,)).fetchone()[0])

    def read(self, apply: Callable[[Database, list[Event]], None]) -> int:
        """Passes the next batch of events to `apply` in one transaction, and returns their number."""
        position = self.position
        found = self._client.xrange(self._stream, min=f"({position}", count=EVENTS_AT_ONCE)
        if not found:
            return 0
        with self._database.transaction():
            moved = self._database.execute(
                "UPDATE position SET event = ? WHERE reader = ? AND event = ?",
                (found[-1][0].decode(), self._name, position),
            )
            if not moved.rowcount:  # another process with this name has applied the batch
                return 0
            apply(self._database, [event for _, event in found])
        return len(found)


def main() -> None:
    client = connect()
    for number in range(3):
        publish(client, "orders", number=number, cents=1_000 * (number + 1))

    def book(database: Database, events: list[Event]) -> None:
        database.executemany("INSERT INTO sale VALUES (?)", [(int(event[b"cents"]),) for event in events])

    with closing(Database(chosen("books.sqlite"))) as books:
        books.execute("CREATE TABLE IF NOT EXISTS sale (cents INTEGER)")
        count = Reader(client, "orders", books, "books").read(book)
        print(
            f"{count} new orders; sold for {books.execute('SELECT sum(cents) FROM sale').fetchone()[0]} cents"
        )


if __name__ == "__main__":
    main()
