"""Other users of the application's server, with other habits, logins and routers.

Their connections make no retries, and their timeouts excuse nothing that happens to the application.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from random import Random
from typing import Any, Final

import redis
from redis.exceptions import NoScriptError

from chaos.lifecycle.application.journal import Journal
from chaos.lifecycle.application.parts import WAIT_S, Part, Step
from chaos.lifecycle.application.terms import Harm

type Words = tuple[bytes | str | int, ...]
PATIENT_S: Final = 30


def ask(connection: Any, *commands: Words) -> Any:
    """Sends a pipeline, and returns its last reply. An error ends the connection, and is raised."""
    with _ending_at_error(connection):
        connection.send_packed_command(connection.pack_commands(commands))
        return [connection.read_response() for _ in commands][-1]


@contextmanager
def _ending_at_error(connection: Any) -> Iterator[None]:
    try:
        yield
    except redis.RedisError:
        connection.disconnect()
        raise


class Neighbour(Part):
    def _connections(self) -> list[Any]:
        """One in each database, with a login and a router of its own if there are several."""
        databases = (self._cache_database, self._queue_database)
        ports = self._rng.sample((self._journal.server.ports * 2)[:2], 2)
        return [
            self._journal.connection(database, PATIENT_S, port, self._rng.choice(self._journal.server.logins))
            for database, port in zip(databases, ports, strict=True)
        ]


class Impatient(Neighbour):
    """Gives up behind a slow command, and writes again. Its old write does not land on the new one.

    It also gives up on a large value. It has the queue's login and database, and so its node connection.
    """

    name, rest_s = "impatient", 0.1
    EVERY_S: Final = 3  # a rest this long would delay the end of each event
    SLOW_MS: Final = 400
    TIMEOUT_S: Final = 0.3
    SLOW: Final = """
        local function now_ms() local time = redis.call('TIME') return time[1] * 1000 + time[2] / 1000 end
        local end_ms = now_ms() + ARGV[1]
        for _ = 1, 1e6 do if now_ms() > end_ms then break end end
    """
    LARGE: Final = bytes(1_000_000)

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        login = rng.choice(journal.server.logins)
        self._slow = journal.connection(self._queue_database, PATIENT_S, journal.server.ports[-1], login)
        self._large, self._small, self._next = (
            journal.connection(self._queue_database, PATIENT_S) for _ in range(3)
        )
        self._due_s = 0.0
        self._numbers = count()
        self._rewritten: list[str] = []

    def steps(self) -> list[Step]:
        return [self._give_up]

    def _give_up(self) -> None:
        if time.monotonic() < self._due_s:
            return
        self._due_s = time.monotonic() + self.EVERY_S
        name = f"{self._key}:{next(self._numbers)}"
        write: list[Words] = [("GET", name), ("MULTI",), ("SET", name, "old"), ("EXEC",)]
        with _ending_at_error(self._slow), _ending_at_error(self._small):
            for connection in (self._large, self._small, self._next):
                connection.connect()
            self._slow.send_command("EVAL", self.SLOW, 1, self._key, self.SLOW_MS)
            self._small.send_packed_command(self._small.pack_commands(write))
            self._large.send_command("SET", self._key, self.LARGE, "XX")  # stores nothing, to spare the disk
            time.sleep(self.TIMEOUT_S)
            self._large.disconnect()
            self._small.disconnect()
            ask(self._next, ("SET", name, "new"))
            self._rewritten.append(name)
            self._slow.read_response()

    def judge(self) -> None:
        for name in self._rewritten:
            if (found := ask(self._next, ("GET", name))) != "new":
                self.fault(f"{name} went back from new to {found}")


class Senders(Neighbour):
    """Send one write, and close without reading the reply. It runs once, unless something has failed."""

    name, rest_s = "senders", 0.15
    ARRIVAL_S: Final = 3

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        self._sent_s: dict[Any, dict[str, float]] = {each: {} for each in self._connections()}
        self._numbers = count()

    def steps(self) -> list[Step]:
        return [partial(self._send, each) for each in self._sent_s]

    def _send(self, connection: Any) -> None:
        event = str(next(self._numbers))
        connection.send_command("HINCRBY", self._key, event, 1)
        sent_s = time.monotonic()
        connection.disconnect()
        # Connections are accepted in order. So if a server takes this one, the write has been received.
        ask(connection, ("PING",))
        self._sent_s[connection][event] = sent_s

    def judge(self) -> None:
        for connection, sent_s in self._sent_s.items():
            due = {event for event, at_s in sent_s.items() if not self._may_be_lost(connection.db, at_s)}
            deadline_s = time.monotonic() + self.ARRIVAL_S
            while lost := due.difference(ask(connection, ("HKEYS", self._key))):
                if time.monotonic() > deadline_s:
                    self.fault(
                        f"{len(lost)} of {len(sent_s)} writes to database {connection.db} have not run"
                    )
                    break
                time.sleep(WAIT_S)
            if set(ask(connection, ("HVALS", self._key))) - {"1"}:
                self.fault("a write has run twice")

    def _may_be_lost(self, database: int, sent_s: float) -> bool:
        journal = self._journal
        if Harm.STALL in journal.harm:
            return False
        may_fail = bool(journal.harm & Harm.FAILURE) or journal.is_in_stall(sent_s)
        return may_fail or journal.may_lose_keys(database)


class ConfirmedLocks(Neighbour):
    """A lock that WAIT has confirmed on all replicas outlives its primary. Each shard must have just one."""

    name, rest_s = "confirmed locks", 0.2

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        self._confirmed: dict[Any, list[str]] = {each: [] for each in self._connections()}
        self._numbers = count()

    def steps(self) -> list[Step]:
        return [partial(self._acquire, each) for each in self._confirmed]

    def _acquire(self, connection: Any) -> None:
        name = f"{self._key}:{next(self._numbers)}"
        if ask(connection, ("SET", name, "held", "NX"), ("WAIT", 1, int(WAIT_S * 1000))):
            self._confirmed[connection].append(name)

    def judge(self) -> None:
        for connection, names in self._confirmed.items():
            lost = len(names) - ask(connection, ("EXISTS", self._key, *names))
            if lost and not self._journal.may_lose_keys(connection.db):
                self.fault(f"{lost} of {len(names)} are gone")


class LoadedScripts(Neighbour):
    """Loads a script at the first router when it connects, and runs it at any for as long as it stays."""

    name, rest_s = "scripts", 0.1

    def steps(self) -> list[Step]:
        return [partial(self._run, each, []) for each in self._connections()]

    def _run(self, connection: Any, digests: list[str]) -> None:
        digest = digests.pop() if digests else self._load(connection)
        try:
            ask(connection, ("EVALSHA", digest, 1, f"{self._key}:{self._rng.randrange(100)}"))
        except NoScriptError:
            self.fault(f"an open connection to port {connection.port} has lost its script")
        else:
            digests.append(digest)

    def _load(self, connection: Any) -> Any:
        ask(connection, ("PING",))
        loader = self._journal.connection(connection.db, PATIENT_S)
        digest = ask(loader, ("SCRIPT", "LOAD", f"return '{self._key} {connection.db}'"))
        loader.disconnect()
        return digest


class Announcements(Neighbour):
    """A publisher pipelines a write and its message. The subscriber then reads that write."""

    name, rest_s = "announcements", 0.1

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        self._subscriber = journal.client(self._cache_database).pubsub(ignore_subscribe_messages=True)
        self._readers = {each.db: each for each in self._connections()}
        self._numbers = count()
        self._announced: set[str] = set()
        self._missed: set[str] = set()

    def prepare(self) -> None:
        self._subscriber.subscribe(self._key)

    def steps(self) -> list[Step]:
        return [self._listen, *(partial(self._announce, each) for each in self._connections())]

    def _announce(self, connection: Any) -> None:
        name = f"{self._key}:{next(self._numbers)}:{connection.db}"
        ask(connection, ("SET", name, 1), ("PUBLISH", self._key, name))
        self._announced.add(name)

    def _listen(self) -> None:
        until_s = time.monotonic() + WAIT_S
        while (left_s := until_s - time.monotonic()) > 0:  # on a busy machine, the messages never end
            if (message := self._subscriber.get_message(timeout=left_s)) is None:
                return

            name = message["data"]
            database = int(name.rpartition(":")[2])
            is_written = ask(self._readers[database], ("EXISTS", name))
            if not is_written and not self._journal.may_lose_keys(database):
                self._missed.add(name)

    def judge(self) -> None:
        if early := self._missed & self._announced:
            self.fault(f"{len(early)} of {len(self._announced)} messages came before their writes")


NEIGHBOURS: Final[tuple[type[Part], ...]] = (Impatient, Senders, ConfirmedLocks, LoadedScripts, Announcements)
