"""The parts of the application. Each states one promise, and checks it against its own records."""

from __future__ import annotations

import threading
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from random import Random
from typing import Any, ClassVar, Final

import redis
from redis.client import PubSub
from redis.exceptions import LockNotOwnedError

from chaos.lifecycle.application.journal import Client, Journal, Mishap
from chaos.lifecycle.application.terms import PAGES, PREFIX, Harm

type Step = Callable[[], None]
WAIT_S: Final = 0.2  # of a worker or subscriber; well below the socket's timeout


class Part(ABC):
    """Every method may raise redis-py's errors, and is then called again.

    Attributes:
        rest_s: the mean pause of a thread between two steps.
    """

    name: ClassVar[str]
    rest_s: ClassVar[float]

    def __init__(self, journal: Journal, rng: Random) -> None:
        self._journal, self._rng = journal, rng
        self._cache_database = journal.server.cache_database
        self._queue_database = journal.server.queue_database
        self._key = f"{PREFIX}{self.name}:{rng.getrandbits(32):x}"  # a restore may bring back earlier keys

    def prepare(self) -> None:  # noqa: B027
        """Writes the data that the part begins with."""

    @abstractmethod
    def steps(self) -> list[Step]:
        """Each is repeated in a thread of its own."""

    def judge(self) -> None:  # noqa: B027
        """Compares the server with the records, after the threads have ended."""

    def restart(self) -> None:  # noqa: B027
        """Forgets what holds only at the server that the application leaves."""

    def fault(self, text: str) -> None:
        """Reports that the promise is broken."""
        self._journal.faults.setdefault(self.name, text)


def delete_pattern(client: Client, pattern: str) -> None:
    """Deletes the keys that match."""
    if names := set(client.scan_iter(pattern, count=1_000)):
        client.delete(*names)


class Cache(Part):
    """A page may be missing, but is never outdated, and never lacks its TTL. The requests are Django's."""

    name, rest_s = "cache", 0.05
    COUNT: Final = 500
    PAGE_BYTES: Final = 300

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        self._client = journal.client(self._cache_database)
        self._versions = count(1)
        self._names = [f"{PAGES}{at}" for at in range(self.COUNT)]
        self._oldest = dict.fromkeys(self._names, 0)  # the lowest version that a read may return

    def prepare(self) -> None:
        if self._client.config_get("router-split-batches"):  # `set_many` needs it in a spread database
            self._client.config_set("router-split-batches", "yes")

        pipeline = self._client.pipeline(transaction=False)
        for name in self._names:
            pipeline.set(name, self._page(name, 0), ex=60)
        pipeline.execute()

    def steps(self) -> list[Step]:
        return [self._serve]

    def judge(self) -> None:
        self._get_many(self._names)

    def _page(self, name: str, version: int) -> str:
        return f"{name} {version}".ljust(self.PAGE_BYTES)

    def _serve(self) -> None:
        names, version = self._rng.sample(self._names, 3), next(self._versions)
        self._get_many(names)
        if self._rng.random() < 0.03:
            ending = str(self._rng.randrange(10, 100))
            names = [name for name in self._names if name.endswith(ending)]
            delete_pattern(self._client, f"{PAGES}*{ending}")
        else:
            self._set_many(names, version)
        self._oldest.update(dict.fromkeys(names, version))

    def _set_many(self, names: list[str], version: int) -> None:
        transaction = self._client.pipeline()
        transaction.mset({name: self._page(name, version) for name in names})
        for name in names:
            transaction.expire(name, self._rng.choice((1, 60, 60)))
        transaction.execute()

    def _get_many(self, names: list[str]) -> None:
        pipeline = self._client.pipeline(transaction=False)
        pipeline.mget(names)
        for name in names:
            pipeline.ttl(name)
        pages, *ttls_s = pipeline.execute()
        for name, page, ttl_s in zip(names, pages, ttls_s, strict=True):
            if ttl_s == -1:
                self.fault(f"{name} has no TTL")
            if page is not None:
                owner, version = page.split()
                if owner != name or int(version) < self._oldest[name]:
                    self.fault(f"{name} holds {page.strip()!r} after version {self._oldest[name]}")


class Records(Part):
    """No value goes back in time. A record is left alone after its last version, so a late write shows."""

    name, rest_s = "records", 0.25
    WRITERS: Final = 10
    VERSIONS: Final = 2

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        databases = [self._cache_database, self._queue_database] * (self.WRITERS // 2)
        self._writers = [(journal.client(database), database, dict[str, int]()) for database in databases]
        self._numbers = count()
        self._late_writes: set[tuple[str, int]] = set()  # name and version
        self._overwritten: set[str] = set()

    def steps(self) -> list[Step]:
        return [partial(self._write, *writer) for writer in self._writers]

    def judge(self) -> None:
        for writer in self._writers:
            self._read(*writer)
        self._journal.counts["overwritten by a late write"] = len(self._overwritten)

    def _write(self, client: Client, database: int, acknowledged: dict[str, int]) -> None:
        name = f"{self._key}:{next(self._numbers)}"
        for version in range(1, self.VERSIONS + 1):
            earlier = len(client.doubts)
            client.set(name, version)
            if self._may_run_late(client.doubts[earlier:]):
                self._late_writes.add((name, version))
            acknowledged[name] = version

        self._read(client, database, {name: self.VERSIONS})

    def _may_run_late(self, attempts: Iterable[Mishap]) -> bool:
        """A known fault: a router orders an abandoned write only before its own later requests."""
        has_timed_out = any(isinstance(each.error, redis.TimeoutError) for each in attempts)
        return has_timed_out and self._journal.server.has_several_routers

    def _read(self, client: Client, database: int, acknowledged: dict[str, int]) -> None:
        found: Any = client.mget(list(acknowledged))
        for (name, version), seen in zip(acknowledged.items(), found, strict=True):
            if seen is None and self._journal.may_lose_keys(database):
                continue
            if int(seen or 0) >= version:
                continue

            if (name, int(seen or 0)) in self._late_writes:
                self._overwritten.add(name)
            else:
                self.fault(f"{name} in database {database} went back from version {version} to {seen}")


class Queue(Part):
    """Each job reaches one worker. Only a lost reply loses one (a pop's) or doubles one (a push's)."""

    name, rest_s = "queue", 0.03
    producers: ClassVar[int] = 1
    workers: ClassVar[int] = 4  # more than the jobs need, so that most of them wait

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        self._producers = [journal.client(self._queue_database) for _ in range(self.producers)]
        self._workers = [journal.client(self._queue_database) for _ in range(self.workers)]
        self._numbers = count()
        self._doubts: dict[str, list[Mishap]] = {}  # of each job's push
        self._acknowledged: set[str] = set()
        self._taken: list[str] = []

    def steps(self) -> list[Step]:
        pushes = [partial(self._push, client) for client in self._producers]
        return [*pushes, *(partial(self._work, client) for client in self._workers)]

    def _push(self, client: Client) -> None:
        jobs = [str(next(self._numbers)) for _ in range(self._rng.randint(1, 2))]
        earlier = len(client.doubts)
        try:
            client.lpush(self._key, *jobs)
            self._acknowledged.update(jobs)
        finally:
            self._doubts.update(dict.fromkeys(jobs, client.doubts[earlier:]))

    def _work(self, client: Client) -> None:
        popped: Any = client.brpop([self._key], WAIT_S)
        if popped:
            self._taken.append(popped[1])

    def judge(self) -> None:
        waiting: Any = self._producers[0].lrange(self._key, 0, -1)
        copies = Counter([*self._taken, *waiting])
        self._journal.counts["jobs"] += len(self._acknowledged)
        self._judge_lost(sorted(self._acknowledged - copies.keys(), key=int))
        self._judge_doubled(copies)

    def _judge_lost(self, lost: list[str]) -> None:
        doubts = [doubt for client in self._workers for doubt in client.doubts]
        allowed = len(self._journal.excused(doubts, Harm.LOST_REPLIES))
        if Harm.LOST_REPLIES in self._journal.harm:  # the proxy lets a pop wait on at the next primary
            allowed += self.workers
        self._journal.counts["lost"] += len(lost)
        if len(lost) > allowed:
            self.fault(
                f"{len(lost)} jobs are lost, and {allowed} may be: {lost[:5]}; pops saw {_texts(doubts)}"
            )

    def _judge_doubled(self, copies: Counter[str]) -> None:
        self._journal.counts["doubled"] += copies.total() - len(copies)
        for job, found in copies.items():
            doubts = self._doubts.get(job, [])
            if job not in self._acknowledged and not doubts:
                self.fault(f"job {job} exists, although its push was refused")
            elif found > 1 and found > 1 + len(self._journal.excused(doubts, Harm.LOST_REPLIES)):
                self.fault(f"job {job} came {found} times; its push saw {_texts(doubts)}")


class Backlog(Queue):
    """A queue whose jobs wait. In an empty one, a doubled push can make up for a lost pop, and hide both."""

    name, rest_s = "backlog", 0.05
    producers, workers = 2, 3
    LENGTH: Final = 200

    def prepare(self) -> None:
        jobs = [str(next(self._numbers)) for _ in range(self.LENGTH)]
        transaction = self._producers[0].pipeline()
        transaction.delete(self._key)  # so that it can be repeated
        transaction.lpush(self._key, *jobs)
        transaction.execute()
        self._acknowledged.update(jobs)


def _texts(mishaps: Iterable[Mishap]) -> str:
    return ", ".join(sorted({repr(str(each.error)) for each in mishaps})) or "no error"


class Lock(Part):
    """redis-py's lock has one holder at a time, who keeps it until the release."""

    name, rest_s = "lock", 0.05
    HOLD_S: Final = 0.1
    TTL_S: Final = 3_600  # outlasts every event

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        self._held = threading.Lock()
        self._numbers = count()

    def steps(self) -> list[Step]:
        return [partial(self._contend, self._journal.client(self._queue_database), who) for who in "ab"]

    def _contend(self, client: Client, who: str) -> None:
        lock = client.lock(self._key, self.TTL_S)
        token = f"{who}{next(self._numbers)}"
        is_acquired = lock.acquire(blocking=False, token=token)
        if is_acquired:
            self._hold()
        holder: Any = client.get(self._key)
        if is_acquired and holder != token:
            self.fault(f"it went from {token} to {holder} without a release")
        # After a lost reply, a contender holds the lock unawares, or has released it already.
        if holder is not None and holder.startswith(who):
            with suppress(LockNotOwnedError):
                lock.do_release(holder)

    def _hold(self) -> None:
        if self._held.locked():
            self.fault("it has two holders")
        with self._held:
            time.sleep(self.HOLD_S)


class Subscribers(Part):
    """A subscriber gets every message, or its connection ends. Then redis-py subscribes again."""

    name, rest_s = "subscribers", 0.04
    SILENCE_S: Final = 30

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        self._publisher = journal.client(self._cache_database)
        self._numbers = count()
        self._published: set[int] = set()
        # For each subscriber, the messages of each of its connections.
        self._heard: dict[PubSub, list[set[int]]] = {
            journal.client(database).pubsub(): [] for database in (self._cache_database, self._queue_database)
        }

    def prepare(self) -> None:
        by_name, by_pattern = self._heard
        by_name.subscribe(self._key)
        by_pattern.psubscribe(f"{self._key}*")

    def steps(self) -> list[Step]:
        return [self._publish, *(partial(self._listen, each) for each in self._heard)]

    def _publish(self) -> None:
        number = next(self._numbers)
        self._publisher.publish(self._key, number)
        self._published.add(number)

    def _listen(self, subscriber: PubSub) -> None:
        message = subscriber.get_message(timeout=WAIT_S)
        while message:
            if message["type"].endswith("subscribe"):
                self._heard[subscriber].append(set())
            else:
                self._heard[subscriber][-1].add(int(message["data"]))
            message = subscriber.get_message()

    def judge(self) -> None:
        for subscriber, connections in self._heard.items():
            if not self._still_hears(subscriber):
                self.fault(f"one is connected, and has heard nothing for {self.SILENCE_S} s")
            for heard in filter(None, connections):
                if missed := self._published.intersection(range(min(heard), max(heard))) - heard:
                    self.fault(f"one missed {len(missed)} messages on an unbroken connection")

    def _still_hears(self, subscriber: PubSub) -> bool:
        latest, deadline_s = next(self._numbers), time.monotonic() + self.SILENCE_S
        while time.monotonic() < deadline_s:
            self._publish()
            self._listen(subscriber)
            if any(max(heard, default=0) > latest for heard in self._heard[subscriber]):
                return True
        return False


@dataclass(slots=True)
class _Scan:
    command: str
    database: int
    page: Callable[..., Any]  # takes the cursor
    cursor: int = 0
    seen: set[str] = field(default_factory=set)


class Scans(Part):
    """A scan returns all that stayed from its first page to its last."""

    name, rest_s = "scans", 0.15
    COUNT: Final = 200
    PAGE: Final = 25

    def __init__(self, journal: Journal, rng: Random) -> None:
        super().__init__(journal, rng)
        # A collection with short members would be packed, and come in one page.
        self._names = {f"{self._key}:member:{at:050}" for at in range(self.COUNT)}
        self._cache = cache = journal.client(self._cache_database)
        self._queue = queue = journal.client(self._queue_database)
        pattern = f"{self._key}:member:*"
        self._scans = [
            _Scan("SCAN", self._cache_database, partial(cache.scan, match=pattern, count=4 * self.PAGE)),
            _Scan("SCAN", self._queue_database, partial(queue.scan, match=pattern, count=self.PAGE)),
            _Scan("HSCAN", self._cache_database, partial(cache.hscan, f"{self._key}:hash", count=self.PAGE)),
            _Scan("SSCAN", self._queue_database, partial(queue.sscan, f"{self._key}:set", count=self.PAGE)),
            _Scan("ZSCAN", self._cache_database, partial(cache.zscan, f"{self._key}:zset", count=self.PAGE)),
        ]

    def prepare(self) -> None:
        members: dict[Any, int] = dict.fromkeys(self._names, 1)
        self._cache.mset(members)
        self._queue.mset(members)
        self._cache.hset(f"{self._key}:hash", mapping=members)
        self._queue.sadd(f"{self._key}:set", *members)
        self._cache.zadd(f"{self._key}:zset", members)

    def steps(self) -> list[Step]:
        return [self._advance_all]

    def judge(self) -> None:
        for scan in self._scans:
            while scan.cursor:
                self._advance(scan)

    def restart(self) -> None:
        for scan in self._scans:
            scan.cursor, scan.seen = 0, set()

    def _advance_all(self) -> None:
        for scan in self._scans:
            self._advance(scan)

    def _advance(self, scan: _Scan) -> None:
        scan.cursor, found = scan.page(scan.cursor)
        scan.seen.update(dict(found) if scan.command == "ZSCAN" else found)
        if scan.cursor:
            return
        missed, scan.seen = self._names - scan.seen, set()
        if missed and not self._journal.may_lose_keys(scan.database):
            self.fault(f"{scan.command} in database {scan.database} missed {len(missed)} of {self.COUNT}")


PARTS: Final[tuple[type[Part], ...]] = (Cache, Records, Queue, Backlog, Lock, Subscribers, Scans)
