"""A light application that repeats no request. On each shard it has a cache user, a producer and a worker."""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import trio

from chaos.checkers.gaps import longest_gap
from chaos.hiccups.ledger import Course, Failure
from chaos.hiccups.producers import failure_of, read_lists
from chaos.hiccups.table import Harm
from chaos.scenarios.watch import NotWhole, Timeouts, Way, read_back
from chaos.workloads.history import History
from chaos.workloads.writer_core import WriterCore
from chaos.workloads.writers import keep_writing
from client.connection import TIMEOUT_MS, ClusterClient, WriteOutcome, WriteResult

EVERY_MS: Final = 50
BLOCK_S: Final = "0.5"
VALUE: Final = b"v" * 200


def _clock_ms() -> float:
    return trio.current_time() * 1000


class Application:
    """The clients of one kind, during one trouble.

    Args:
        prefixes: of the keys, one for each shard. Each has a hash tag, and was never used before.
        timeout_ms: for one request; above BLOCK_S.
    """

    def __init__(self, way: Way, prefixes: Sequence[bytes], timeout_ms: int) -> None:
        self._way, self._prefixes, self._timeout_ms = way, prefixes, timeout_ms
        self.served: list[list[float]] = [[] for _ in prefixes]
        self._writes = History()
        self._pushed: set[bytes] = set()
        self._delivered: Counter[bytes] = Counter()
        self._failures: list[WriteResult] = []
        self._began_ms = self._ended_ms = _clock_ms()
        self._is_stopped = False

    async def run(self) -> None:
        """Returns after `stop`, once every request has ended."""
        async with trio.open_nursery() as nursery:
            for shard, prefix in enumerate(self._prefixes):
                cache = WriterCore(self._writes, EVERY_MS, entry=partial(_entry, prefix), group=shard)
                nursery.start_soon(self._repeat, self._fill_cache, prefix, cache)
                nursery.start_soon(self._repeat, self._push, prefix, WriterCore(every_ms=EVERY_MS))
                nursery.start_soon(self._repeat, self._pop, prefix, WriterCore())

    def stop(self) -> None:
        """No further request begins."""
        self._is_stopped = True
        self._ended_ms = _clock_ms()

    async def harm(self, course: Course) -> Harm:
        """What the trouble has cost. Raises NotWhole if the data cannot be read back."""
        writes = list(self._writes.since(0))
        losses, _, unread = await read_back(self._way, writes, Timeouts(), TIMEOUT_MS)
        if unread:
            raise NotWhole("the writes cannot be read back", [unread])
        lost_at_ms = [loss.write.ended_ms for loss in losses]
        ended_ms = max(self._ended_ms, *(write.ended_ms for write in writes))
        failures = Counter(map(failure_of, self._failures))
        gaps = [longest_gap(writes, shard, self._began_ms, ended_ms) for shard in range(len(self._prefixes))]

        copies = self._delivered.copy()
        for jobs in await read_lists(self._way, [_queue(prefix) for prefix in self._prefixes]):
            copies.update(jobs)
        healthy = tuple(self._prefixes[shard] for shard in course.healthy)
        return Harm(
            acknowledged=sum(write.outcome is WriteOutcome.ACKNOWLEDGED for write in writes),
            errors=failures[Failure.ERROR],
            closed=failures[Failure.CLOSED],
            timeouts=failures[Failure.TIMEOUT],
            lost_writes=len(losses),
            lost_span_s=(max(lost_at_ms) - min(lost_at_ms)) / 1000 if losses else 0,
            lost_jobs=len(self._pushed - copies.keys()),
            lost_on_healthy=sum(loss.write.group in course.healthy for loss in losses),
            lost_without_failover=sum(loss.write.group not in course.replaced_s for loss in losses),
            doubled=copies.total() - len(copies),
            doubled_on_healthy=sum(count - 1 for job, count in copies.items() if job.startswith(healthy)),
            wait_s=max(gap.length_ms for gap in gaps) / 1000,
            after_heal_s=course.after_heal_s(self.served),
            new_primary_s=course.new_primary_s(self.served),
            reasons=dict(Counter(each.detail for each in self._failures).most_common(3)),
        )

    async def _repeat(
        self,
        step: Callable[[ClusterClient, bytes, int], Awaitable[WriteResult]],
        prefix: bytes,
        core: WriterCore,
    ) -> None:
        async with self._way.connect(self._timeout_ms) as client:
            await keep_writing(
                core, partial(step, client, prefix), _clock_ms, stopped=lambda: self._is_stopped
            )

    async def _send(self, client: ClusterClient, command: str, key: bytes, *more: bytes | str) -> WriteResult:
        result = await client.write(command, key, *more, key=key)
        if result.outcome is not WriteOutcome.ACKNOWLEDGED:
            self._failures.append(result)
        return result

    async def _fill_cache(self, client: ClusterClient, prefix: bytes, number: int) -> WriteResult:
        key, value = _entry(prefix, number)
        # The read comes first, so that the record has the time at which the write was acknowledged.
        read = await self._send(client, "GET", key)
        if read.outcome is not WriteOutcome.ACKNOWLEDGED:
            return read
        return await self._send(client, "SET", key, value)

    async def _push(self, client: ClusterClient, prefix: bytes, number: int) -> WriteResult:
        job = b"%b%d" % (prefix, number)
        result = await self._send(client, "LPUSH", _queue(prefix), job)
        if result.outcome is WriteOutcome.ACKNOWLEDGED:
            self._pushed.add(job)
            self.served[self._prefixes.index(prefix)].append(trio.current_time())
        return result

    async def _pop(self, client: ClusterClient, prefix: bytes, _number: int) -> WriteResult:
        result = await self._send(client, "BRPOP", _queue(prefix), BLOCK_S)
        match result.reply:
            case [_, bytes(job)]:
                self._delivered[job] += 1
        return result


def _entry(prefix: bytes, number: int) -> tuple[bytes, bytes]:
    return b"%b%d" % (prefix, number), VALUE


def _queue(prefix: bytes) -> bytes:
    return prefix + b"jobs"
