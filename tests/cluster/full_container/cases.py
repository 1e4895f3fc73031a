"""Draws a case from a seed, plays it at one server, and holds the promises."""

import random
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path

import redis

from bench.harness.cgroups import kill_count
from node.memory.cgroup import CgroupLimit
from tests.cluster.full_container.data import MB, SHAPES, draw_data
from tests.cluster.full_container.events import EVENTS, OUTAGES, RARE_SAVES, is_writing
from tests.cluster.full_container.loads import CROWDS, JOBS, REPEATED, overwrite, pipeline
from tests.cluster.full_container.servers import PATIENCE_S, connect
from tests.support.container import real_container
from tests.support.waiting import wait_until

CONTAINER_MB = 512
FILL_MB = 100
ROUNDS = 3
REPEATING_S = 10  # a job is repeated while the event lasts, but no longer than this
KEPT_MB_MAX = 50  # after a mass delete, above the empty server
WORKER_BYTES = 5000  # stay with Python's allocator after a crowd has left, for the next one


class Killed(AssertionError):
    """The kernel has killed a process at the container's limit."""


@dataclass(frozen=True)
class Case:
    seed: int
    fill_mb: int
    shape: str
    evicts: bool
    rounds: tuple[str, ...]  # each is EVENT+LOAD or EVENT+LOAD+LOAD

    def __str__(self):
        cache = "--evicts" if self.evicts else "--no-evicts"
        words = f"--seed {self.seed} --fill-mb {self.fill_mb} --shape {self.shape} {cache}"
        return f"python -m tests.cluster.full_container {words} --rounds {' '.join(self.rounds)}"

    def without(self, loads):
        rounds = ("+".join(name for name in line.split("+") if name not in loads) for line in self.rounds)
        return replace(self, rounds=tuple(rounds))

    def settings(self):
        lines = [f"save {RARE_SAVES}", "auto-aof-rewrite-percentage 0", "enable-debug-command yes"]
        if any(each.startswith("rewrite") for each in self.rounds):
            lines.append("appendonly yes")
        if self.evicts:  # the counter has no TTL, so it must stay
            lines += [f"maxmemory {self.fill_mb * 9 // 10}mb", "maxmemory-policy volatile-lru"]
        return lines


def draw_case(seed, fill_mb=FILL_MB):
    chance = random.Random(seed)
    rounds = [
        "+".join([chance.choice([*EVENTS]), *chance.sample([*JOBS, *CROWDS], chance.choice((1, 2, 2)))])
        for _ in range(ROUNDS)
    ]
    return Case(seed, fill_mb, SHAPES[seed % len(SHAPES)], chance.random() < 0.3, tuple(rounds))


class CountingClient:
    """A small client beside the loads. It counts in database 1, which they leave alone."""

    def __init__(self, port):
        self.port, self.acknowledged, self.errors = port, 0, Counter()
        self.safe = None  # after a crash: how many the replica had

    @contextmanager
    def counting(self):
        done = threading.Event()
        with connect(self.port, db=1) as client, ThreadPoolExecutor() as pool:
            client.delete("counter")
            running = pool.submit(self._count, client, done)
            try:
                yield
            finally:
                done.set()
            running.result()

    def _count(self, client, done):
        while not done.wait(0.005):
            try:
                client.incr("counter")
                self.acknowledged += 1
            except redis.OutOfMemoryError:
                self.errors["OOM"] += 1
            except redis.ConnectionError:
                self.errors["disconnected"] += 1
            except redis.ResponseError as error:
                self.errors[str(error).split()[0]] += 1

    def check(self, has_outage):
        allowed = {"OOM", "BUSY", *["disconnected"] * has_outage}
        assert set(self.errors) <= allowed, f"a small client's writes have failed: {dict(self.errors)}"
        with connect(self.port, db=1) as client:
            found = int(client.get("counter") or 0)
        least = self.acknowledged if self.safe is None else self.safe
        most = self.acknowledged + self.errors["disconnected"]
        assert least <= found <= most, f"the counter is {found}, and should be from {least} to {most}"


class Run:
    """One case at one server."""

    def __init__(self, case, server, client):
        self.case, self.server, self.client = case, server, client
        self.data = draw_data(case.shape, case.fill_mb, random.Random(case.seed))
        self.versions, self.refusals = count(1), Counter()
        self.empty_mb, self.crowd_size = self.used_mb(), 0

    def used_mb(self):
        return CgroupLimit(CONTAINER_MB * MB, self.server.group).used_bytes() // MB

    def fill(self):
        with connect(self.server.port, db=1) as client:
            client.set("page", bytes(100_000))
        overwrite(pipeline, self)
        assert self.case.evicts or not self.refusals, "the data does not fit"

    def play(self, line):
        event, *loads = line.split("+")
        self.chance = random.Random(f"{self.case.seed} {line}")
        self.counter = CountingClient(self.server.port)
        self._prepare()
        history = self.client.info("replication")["master_replid"]

        with self.counter.counting(), ExitStack() as crowds:
            for name in filter(CROWDS.get, loads):
                crowds.enter_context(CROWDS[name](self))
            with EVENTS[event](self) as lasts:
                for name in filter(JOBS.get, loads):
                    self._do_job(name, lasts)

        self.counter.check(event in OUTAGES)
        self.refusals.update({f"{name} at the counter": times for name, times in self.counter.errors.items()})
        if event not in OUTAGES and self.server.has_failover:
            assert self.client.info("replication")["master_replid"] == history, "the primary has changed"
        self._check_data()

    def _prepare(self):
        self.refusals.clear()
        if self._is_empty():
            overwrite(pipeline, self)
        self.server.wait_for_replica()
        wait_until(lambda: not is_writing(self), "earlier saves end", within_s=PATIENCE_S)

    def _do_job(self, name, lasts):
        end_s = time.monotonic() + REPEATING_S
        JOBS[name](self)
        while name in REPEATED and lasts() and time.monotonic() < end_s:
            JOBS[name](self)

    def _is_empty(self):
        return not any(any(keys.versions) for keys in self.data)

    def check_keys(self):
        for keys in self.data:
            keys.check(self.client, self.case.evicts)

    def _check_data(self):
        self.check_keys()
        self.server.wait_for_replica()
        self.server.check_replica()
        if self._is_empty():
            wait_until(
                lambda: self.used_mb() <= self.empty_mb + KEPT_MB_MAX + self.crowd_size * WORKER_BYTES // MB,
                "memory returns after a mass delete",
                within_s=45,
                describe=lambda: f"{self.empty_mb} MB at the start, and now {self.server.memory_mb()}",
            )


@contextmanager
def _step(run, name):
    """Prints how the step went, or says in a failure how to repeat it."""
    began_s, server = time.monotonic(), run.server
    try:
        try:
            yield
        finally:
            if killed := kill_count(server.group):  # this explains any other failure
                raise Killed(f"the kernel has killed {killed} processes")
    except Exception as failure:
        failure.add_note(f"{server.name}, seed {run.case.seed}, {name}, refused: {dict(+run.refusals)}")
        failure.add_note(f"repeat it: {run.case}\n{server.last_words()}")
        raise
    took_s, refused = time.monotonic() - began_s, dict(+run.refusals) or "nothing"
    print(f"  {server.name}, {name}: {took_s:.1f} s, {run.used_mb()} MB, refused {refused}", flush=True)


def play(case, kind):
    """Plays the case at a new server of this kind, and raises at the first broken promise."""
    with (
        tempfile.TemporaryDirectory() as directory,
        real_container(CONTAINER_MB) as group,
        closing(kind(group, Path(directory), case.settings())) as server,
        connect(server.port) as client,
    ):
        server.start()
        run = Run(case, server, client)
        with _step(run, f"the fill with {', '.join(map(str, run.data))}"):
            run.fill()
        for number, line in enumerate(case.rounds, 1):
            with _step(run, f"round {number}, {line}"):
                run.play(line)
