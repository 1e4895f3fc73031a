"""Write-behind: the cache acknowledges each change, and a separate process writes it to the database.

One cache transaction stores the value and appends the change to a stream. The database stores the writer's
stream position (events.py), so the writer can be killed at any time. With `write-durability quorum`, a
machine failure loses no acknowledged change (docs/operate/durability.md).

A value has no TTL until it is in the database, so `maxmemory-policy volatile-lru` cannot evict it.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterable
from typing import Any

from cache import Client, connect
from database import Database
from events import Event, Reader

# A transaction's keys must be in one slot, so they share a hash tag. Use several to spread the load.
TAG = "{carts}"
CHANGES = f"{TAG}:changes"
LIFE_S = 3_600
PAUSE_S = 0.05

# KEYS: a value. ARGV: the value in the database, and a TTL (s). A newer value gets no TTL.
MAY_GO = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('EXPIRE', KEYS[1], ARGV[2]) or 0"


def save(client: Client, user: str, cart: dict[str, int]) -> None:
    """Stores a user's cart and queues it for the database."""
    data = json.dumps(cart)
    with client.pipeline(transaction=True) as pipe:
        pipe.set(f"{TAG}:user:{user}", data)
        pipe.xadd(CHANGES, {"user": user, "cart": data})
        pipe.execute()


def load(client: Client, database: Database, user: str) -> dict[str, int]:
    """Returns the most recently saved cart."""
    data: Any = client.get(f"{TAG}:user:{user}")
    if data is None:
        row = database.execute('SELECT cart FROM cart WHERE "user" = ?', (user,)).fetchone()
        data = row[0] if row else "{}"
    return dict(json.loads(data))


def _last_carts(events: Iterable[Event]) -> dict[str, str]:
    return {event[b"user"].decode(): event[b"cart"].decode() for event in events}


def _apply(database: Database, events: list[Event]) -> None:
    database.executemany(
        'INSERT INTO cart VALUES (?, ?) ON CONFLICT ("user") DO UPDATE SET cart = excluded.cart',
        _last_carts(events).items(),
    )


class Writer:
    """Writes carts to the database, once per batch however often they changed."""

    def __init__(self, client: Client, database: Database) -> None:
        self._client = client
        self._may_go = client.register_script(MAY_GO)
        with database.transaction():
            database.execute('CREATE TABLE IF NOT EXISTS cart ("user" TEXT PRIMARY KEY, cart TEXT)')
        self._reader = Reader(client, CHANGES, database, "carts")
        self._let_go()

    def write(self) -> int:
        """Writes one batch and returns the number of changes in it."""
        count = self._reader.read(_apply)
        if count:
            self._let_go()
        return count

    def _let_go(self) -> None:
        """Sets a TTL on written carts. It rereads the stream, because a killed writer may have left some."""
        position = self._reader.position
        written = _last_carts(event for _, event in self._client.xrange(CHANGES, max=position))
        for user, cart in written.items():
            self._may_go([f"{TAG}:user:{user}"], [cart, LIFE_S])
        self._client.xtrim(CHANGES, minid=position, approximate=True)

    def run(self) -> None:
        """Writes batches until the process ends."""
        while True:
            if not self.write():
                time.sleep(PAUSE_S)


def main() -> None:
    """`write_behind.py DATABASE` runs the writer. Without an argument, it saves sample changes."""
    client = connect()
    if len(sys.argv) > 1:
        Writer(client, Database(sys.argv[1])).run()
    for count in range(1_000):
        save(client, "ada", {"apples": count})
    print(f"1,000 changes are cached. To write them to the database, run: {sys.argv[0]} carts.sqlite")


if __name__ == "__main__":
    main()
