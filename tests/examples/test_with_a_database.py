"""Examples that stand between an application and its database: both always tell the same in the end."""

from __future__ import annotations

import random
import signal
import subprocess
import sys
import threading
from contextlib import closing
from pathlib import Path

import cache
import page_cache
import pytest
from cache import Cache, Client
from cache_aside import Products
from database import Database
from events import Event, Reader, publish
from write_behind import Writer, load, save
from write_through import Profiles

from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

EXAMPLES = Path(cache.__file__).parent


def test_cache_aside_never_shows_an_older_price(client: Client, place: str) -> None:
    products = Products(place, Cache(client))
    assert products.get(1) is None
    done, failures = threading.Event(), []
    committed = 0
    products.save(1, "kettle", committed)

    def read() -> None:
        while not done.is_set():
            least = committed
            seen = products.get(1)["cents"]
            if seen < least:
                failures.append((seen, least))

    readers = [threading.Thread(target=read) for _ in range(4)]
    for reader in readers:
        reader.start()
    for cents in range(1, 200):
        products.save(1, "kettle", cents)
        committed = cents
    done.set()
    for reader in readers:
        reader.join()
    assert failures == []
    queries = products.queries
    assert products.get(1) == products.get(1) == {"name": "kettle", "cents": 199}
    assert products.queries <= queries + 1


def test_write_through_keeps_the_newest_version(client: Client, place: str) -> None:
    profiles = Profiles(place, client)
    assert profiles.get("ada") is None

    def write(writer: int) -> None:
        for number in range(25):
            profiles.save("ada", f"{writer} {number}")

    writers = [threading.Thread(target=write, args=(writer,)) for writer in range(4)]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    queries, kept = profiles.queries, profiles.get("ada")
    assert profiles.queries == queries
    client.flushall()
    assert profiles.get("ada") == kept
    assert (kept["version"], profiles.queries) == (100, queries + 1)


def test_write_behind_survives_a_writer_that_is_killed(client: Client, url: str, place: str) -> None:
    """Again and again, in the middle of its work."""
    rng = random.Random(1)
    users = [f"user {number}" for number in range(20)]
    last: dict[str, dict[str, int]] = {}
    with closing(Database(place)) as database:
        own = Writer(client, database)
        for _ in range(4):
            words = [sys.executable, str(EXAMPLES / "write_behind.py"), place]
            with subprocess.Popen(words, stderr=subprocess.PIPE) as writer:
                before = own._reader.position
                for number in range(300):
                    user = rng.choice(users)
                    last[user] = {"apples": number}
                    save(client, user, last[user])
                wait_until(lambda before=before: own._reader.position != before, "the writer writes")
                for number in range(rng.randrange(100)):
                    save(client, users[0], last.setdefault(users[0], {}) | {"pears": number})
                    last[users[0]] = last[users[0]] | {"pears": number}
                writer.send_signal(signal.SIGKILL)
        own = Writer(client, database)  # the next one
        while own.write():
            pass
        assert {user: load(client, database, user) for user in users} == last
        assert all(client.ttl(f"{{carts}}:user:{user}") > 0 for user in users)  # all may go now
        client.flushall()
        assert {user: load(client, database, user) for user in users} == last


def test_no_user_name_overwrites_the_queue_of_changes(client: Client, place: str) -> None:
    for user in ("ada", "changes"):
        save(client, user, {"apples": 1})
    with closing(Database(place)) as database:
        assert Writer(client, database).write() == 2


def test_each_reader_sees_every_event_once(client: Client, place: str) -> None:
    for number in range(1_200):
        publish(client, "orders", number=number)

    def note(database: Database, events: list[Event]) -> None:
        database.executemany("INSERT INTO seen VALUES (?)", [(int(event[b"number"]),) for event in events])

    def break_off(database: Database, events: list[Event]) -> None:
        note(database, events)
        raise InterruptedError

    with closing(Database(place)) as database:
        database.execute("CREATE TABLE seen (number INTEGER)")
        reader, twin = (Reader(client, "orders", database, "books") for _ in range(2))
        with pytest.raises(InterruptedError):
            reader.read(break_off)
        while reader.read(note) + twin.read(note):
            pass
        assert [row[0] for row in database.execute("SELECT number FROM seen")] == list(range(1_200))
        assert Reader(client, "orders", database, "mail").read(lambda *_: None) == 500


def test_a_page_cache_saves_queries(client: Client, place: str, capsys: pytest.CaptureFixture[str]) -> None:
    shop = page_cache.Shop(place)
    page = Cache(client, compress_from_bytes=20).computed("test", fresh_s=600)(shop.page)
    seen = {city: page(city) for city in page_cache.CITIES}
    assert page_cache.visit(page, clients=4, seconds=0.1) >= 4
    assert {city: page(city) for city in page_cache.CITIES} == seen
    assert shop.queries == 15
    page_cache.main(["--clients", "2", "--seconds", "0.1"])
    assert "queries saved" in capsys.readouterr().out
