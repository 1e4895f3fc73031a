"""Runs the parts of the application in threads, for the length of one event."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Collection
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from random import Random
from typing import Final, Self

import redis

from chaos.lifecycle.application.journal import Journal, Mishap, is_fenced, is_temporary, is_unanswered
from chaos.lifecycle.application.neighbours import NEIGHBOURS
from chaos.lifecycle.application.parts import PARTS, Part, Step, delete_pattern
from chaos.lifecycle.application.terms import PREFIX, Harm, Server
from chaos.lifecycle.model import Failure

PATIENCE_S: Final = 120  # only a failing run waits that long
POLL_S: Final = 0.02


class Application:
    """Within `with`: call `start`, cause an event, and call `finish`. Each call blocks.

    Args:
        harm: what the event may cost.
        seed: chooses keys and requests, but not their timing.
        without: the names of the parts to leave out.
        pace: the share of the usual request rate, above 0.
        has_neighbours: the clients of neighbours.py run too. They cannot `move`.

    Attributes:
        counts: what happened within the promises. `errors` are those that outlasted redis-py's retries.
        longest_wait_s: the longest that a client needed to get one step done.
    """

    def __init__(
        self,
        server: Server,
        harm: Harm,
        seed: int = 0,
        without: Collection[str] = (),
        pace: float = 1,
        *,
        has_neighbours: bool = False,
    ) -> None:
        self._journal, self._rng = Journal(server, harm), Random(seed)
        self.counts, self.longest_wait_s = self._journal.counts, 0.0
        self._pace = pace
        kinds = PARTS + NEIGHBOURS if has_neighbours else PARTS
        self._parts = [each(self._journal, self._rng) for each in kinds if each.name not in without]
        self._steps = {step: part for part in self._parts for step in part.steps()}
        self._successes = Counter[Step]()
        self._refusals: dict[Part, list[Mishap]] = {part: [] for part in self._parts}
        self._ending = threading.Event()
        self._threads = ThreadPoolExecutor(len(self._steps))
        self._loops: list[Future[None]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._ending.set()
        self._threads.shutdown()
        self._journal.close()

    def start(self) -> None:
        """Returns when every client is at work. Raises Failure if the server does not serve them."""
        self._insist([part.prepare for part in self._parts])
        self._work()

    def stop(self) -> None:
        """Lets each client end its step, as before a deployment."""
        self._ending.set()
        for loop in self._loops:
            loop.result()

    def move(self, server: Server) -> None:
        """Restarts the clients at a server that has taken over the data. Raises Failure as `start` does."""
        self.stop()
        self._journal.point_at(server)
        for part in self._parts:
            part.restart()
        self._work()

    def _work(self) -> None:
        self._ending.clear()
        self._loops = [self._threads.submit(self._repeat, step, part) for step, part in self._steps.items()]
        self.progress()

    def progress(self) -> None:
        """Waits until every client has been served once more. Raises Failure if one is not."""
        before, deadline_s = self._successes.copy(), time.monotonic() + PATIENCE_S
        while stuck := {
            part.name
            for step, part in self._steps.items()
            if self._successes[step] == before[step] and part.name not in self._journal.faults
        }:
            for loop in filter(Future.done, self._loops):
                loop.result()  # raises what has ended it
            if time.monotonic() > deadline_s:
                raise Failure(f"the application's {', '.join(sorted(stuck))}: not served for {PATIENCE_S} s")
            time.sleep(POLL_S)

    def finish(self) -> str:
        """Stops the clients, judges, and deletes the application's keys. Returns a line of counts.

        Raises:
            Failure: with the first broken promise of each part.
        """
        journal = self._journal
        self.progress()
        self.stop()
        self._insist([part.judge for part in self._parts])
        for part, refusals in self._refusals.items():
            for refusal in set(refusals).difference(journal.excused(refusals, Harm.REFUSALS)):
                part.fault(f"a planned operation caused the error {_text(refusal.error)}")
        journal.counts["timeouts"] = len(journal.timeouts_s())
        if journal.faults:
            lines = (f"the application's {name}: {text}" for name, text in journal.faults.items())
            raise Failure("\n  ".join(lines))
        databases = (journal.server.cache_database, journal.server.queue_database)
        self._insist([partial(delete_pattern, journal.client(each), f"{PREFIX}*") for each in databases])
        return ", ".join(f"{number} {what}" for what, number in journal.counts.items() if number)

    def _repeat(self, step: Step, part: Part) -> None:
        waiting_since_s = None
        while not self._ending.is_set():
            waiting_since_s = waiting_since_s or time.monotonic()
            try:
                step()
                self._successes[step] += 1
                self.longest_wait_s = max(time.monotonic() - waiting_since_s, self.longest_wait_s)
                waiting_since_s = None
            except redis.RedisError as error:
                self.counts["errors"] += 1
                if Harm.FENCE in self._journal.harm and is_fenced(error):
                    self._journal.counts["fenced"] += 1
                elif not is_temporary(error):
                    part.fault(f"no event explains the error {_text(error)}")
                elif not is_unanswered(error):  # the only router may take longer to start than the retries
                    self._refusals[part].append(Mishap(time.monotonic(), error))
            self._ending.wait(part.rest_s * self._rng.uniform(0.5, 1.5) / self._pace)

    def _insist(self, steps: list[Step]) -> None:
        """Runs the steps side by side, each until it succeeds."""
        for future in [self._threads.submit(_until_served, step) for step in steps]:
            future.result()


def _until_served(step: Step) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            return step()
        except redis.RedisError as error:
            if not is_temporary(error) or time.monotonic() > deadline_s:
                raise Failure(f"the application is not served: {_text(error)}") from error
        time.sleep(POLL_S)


def _text(error: redis.RedisError) -> str:
    return f"{type(error).__name__}: {error}"
