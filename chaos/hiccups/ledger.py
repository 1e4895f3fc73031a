"""What became of a client's requests, and the figures that follow from it. No I/O.

Shards are numbered from 0. All times are on one clock.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from enum import Enum
from itertools import pairwise
from typing import NamedTuple

from chaos.hiccups.table import Harm

type Served = Sequence[Sequence[float]]  # for each shard, the times at which it acknowledged a write


class Job(NamedTuple):
    """A number that a client pushes to its list on that shard."""

    shard: int
    number: int


class Failure(Enum):
    ERROR = "error"
    CLOSED = "closed"
    TIMEOUT = "timeout"


@dataclass(frozen=True, slots=True)
class Course:
    """How one trouble went for one cluster.

    Attributes:
        healthy: the shards whose primary, and the client's way to it, the trouble has spared.
        replaced_s: when each shard that had a failover got its new primary.
        is_outage: the heal only tidies up, so a client that needed it has never found the new primary.
    """

    began_s: float
    healed_s: float
    healthy: Set[int]
    replaced_s: Mapping[int, float]
    is_outage: bool = False

    def after_heal_s(self, served: Served) -> float:
        """From the heal until every shard has acknowledged a write; infinite if one has not."""
        return served_again_s(served, dict.fromkeys(range(len(served)), self.healed_s)) - self.healed_s

    def new_primary_s(self, served: Served) -> float | None:
        """From the start until every new primary has acknowledged a write; None without a failover."""
        if not self.replaced_s:
            return None
        reached_s = served_again_s(served, self.replaced_s)
        return math.inf if self.is_outage and reached_s > self.healed_s else reached_s - self.began_s


def served_again_s(served: Served, since_s: Mapping[int, float]) -> float:
    """When each of these shards had acknowledged a write after its time; infinite if one has not."""
    firsts_s = (
        min((at_s for at_s in served[shard] if at_s >= from_s), default=math.inf)
        for shard, from_s in since_s.items()
    )
    return max(firsts_s, default=-math.inf)


class Ledger:
    """The jobs of one client, as its caller sees them: a repeated request is still one job."""

    def __init__(self, shards: int) -> None:
        self.served: list[list[float]] = [[] for _ in range(shards)]
        # Both hold when a job began: on a shared connection, its reply may come long after it has run.
        self._open: dict[Job, float] = {}
        self._done: dict[Job, float] = {}
        self._failures: list[tuple[Failure, str]] = []

    def begin(self, job: Job, now_s: float) -> None:
        self._open[job] = now_s

    def succeed(self, job: Job, now_s: float) -> None:
        self._done[job] = self._open.pop(job)
        self.served[job.shard].append(now_s)

    def fail(self, job: Job, failure: Failure, text: str) -> None:
        del self._open[job]
        self._failures.append((failure, text))

    def harm(self, stored: Sequence[Job], course: Course, stopped_s: float) -> Harm:
        """Compares the jobs with what the lists hold. A job that is still open counts as a timeout."""
        failures = self._failures + [(Failure.TIMEOUT, "no reply until the end")] * len(self._open)
        kinds = Counter(kind for kind, _ in failures)

        copies = Counter(stored)
        lost = {job: at_s for job, at_s in self._done.items() if job not in copies}
        waits_s = (
            later_s - earlier_s
            for times_s in self.served
            for earlier_s, later_s in pairwise([*(times_s or [course.began_s]), stopped_s])
        )
        return Harm(
            acknowledged=len(self._done),
            errors=kinds[Failure.ERROR],
            closed=kinds[Failure.CLOSED],
            timeouts=kinds[Failure.TIMEOUT],
            lost_writes=len(lost),
            lost_span_s=max(lost.values()) - min(lost.values()) if lost else 0,
            lost_on_healthy=sum(job.shard in course.healthy for job in lost),
            lost_without_failover=sum(job.shard not in course.replaced_s for job in lost),
            doubled=len(stored) - len(copies),
            doubled_on_healthy=sum(count - 1 for job, count in copies.items() if job.shard in course.healthy),
            wait_s=max(waits_s),
            after_heal_s=course.after_heal_s(self.served),
            new_primary_s=course.new_primary_s(self.served),
            reasons=dict(Counter(text for _, text in failures).most_common(3)),
        )
