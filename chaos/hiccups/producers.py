"""Clients with the habits of real libraries. Each pushes numbered jobs to one list on each shard."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from itertools import count
from typing import Final

import trio

from chaos.hiccups.ledger import Course, Failure, Job, Ledger, Served
from chaos.hiccups.table import Harm
from chaos.scenarios.watch import NotWhole, Way
from client.connection import TIMEOUT_MS, WriteOutcome, WriteResult
from client.inspection.cluster_view import timed_out
from client.resp import ErrorReply, encode_command
from client.topology import Address
from foundation.slots import slot_of

EVERY_S: Final = 0.1
LEAVE_EVERY_S: Final = 0.25  # so that the connections of a long pause fit into a server's listen queue
DRAIN_S: Final = 10.0
RETRY_TIMEOUT_MS: Final = 5_000
RETRY_PAUSE_S: Final = 0.1
ATTEMPTS: Final = 4
RETRIED_CODES: Final = ("MOVED", "CLUSTERDOWN", "TRYAGAIN")


def failure_of(result: WriteResult) -> Failure:
    """Why this write was not acknowledged."""
    if isinstance(result.reply, ErrorReply):
        return Failure.ERROR
    return Failure.TIMEOUT if timed_out(result.detail) else Failure.CLOSED


async def read_lists(way: Way, keys: Sequence[bytes]) -> list[list[bytes]]:
    """The items of each list. Raises NotWhole if one cannot be read."""
    lists = []
    async with way.connect(TIMEOUT_MS) as client:
        for key in keys:
            result = await client.write("LRANGE", key, 0, -1, key=key)
            if not isinstance(result.reply, list):
                raise NotWhole("a queue cannot be read back", [result.detail])
            lists.append([item for item in result.reply if isinstance(item, bytes)])
    return lists


class Producer(ABC):
    """One client during one trouble. `keys` name its lists, one for each shard, and were never used."""

    def __init__(self, way: Way, keys: Sequence[bytes]) -> None:
        self._way = way
        self._keys = keys
        self._ledger = Ledger(len(keys))
        self._running = trio.CancelScope()
        self._stopped = trio.Event()
        self._stopped_s = 0.0

    @property
    def served(self) -> Served:
        return self._ledger.served

    async def run(self) -> None:
        """Returns after `stop`, once every job has ended or DRAIN_S have passed."""
        with self._running:
            await self._produce()

    def stop(self) -> None:
        """No further job begins."""
        self._stopped.set()
        self._stopped_s = trio.current_time()
        self._running.deadline = self._stopped_s + DRAIN_S

    async def harm(self, course: Course) -> Harm:
        """What the trouble has cost. Raises NotWhole if the lists cannot be read back."""
        lists = await read_lists(self._way, self._keys)
        stored = [Job(shard, int(item)) for shard, items in enumerate(lists) for item in items]
        return self._ledger.harm(stored, course, self._stopped_s)

    @abstractmethod
    async def _produce(self) -> None:
        """Pushes jobs until it is stopped, and keeps the ledger."""

    async def _jobs(self, shard: int, every_s: float = EVERY_S) -> AsyncIterator[Job]:
        for number in count():
            if self._stopped.is_set():
                return
            job = Job(shard, number)
            self._ledger.begin(job, trio.current_time())
            yield job
            await trio.sleep(every_s)

    def _words(self, job: Job) -> tuple[str, bytes, int]:
        return "RPUSH", self._keys[job.shard], job.number


class Retrier(Producer):
    """Times out, closes, and sends the request again, as redis-py and go-redis do."""

    async def _produce(self) -> None:
        async with trio.open_nursery() as nursery:
            for shard in range(len(self._keys)):
                nursery.start_soon(self._fill, shard)

    async def _fill(self, shard: int) -> None:
        async with self._way.connect(RETRY_TIMEOUT_MS) as client:
            async for job in self._jobs(shard):
                for _ in range(ATTEMPTS):
                    result = await client.write(*self._words(job), key=self._keys[shard])
                    if _is_final(result):
                        break
                    await trio.sleep(RETRY_PAUSE_S)

                if result.outcome is WriteOutcome.ACKNOWLEDGED:
                    self._ledger.succeed(job, trio.current_time())
                else:
                    self._ledger.fail(job, failure_of(result), result.detail)


def _is_final(result: WriteResult) -> bool:
    if isinstance(result.reply, ErrorReply):
        return result.reply.code not in RETRIED_CODES
    return result.outcome is WriteOutcome.ACKNOWLEDGED


class Leaver(Producer):
    """Connects, sends one job and closes. A job counts once it is sent.

    It reads no reply, so as a cluster client it never learns of a failover.
    """

    def __init__(self, way: Way, keys: Sequence[bytes], *, asks_for_no_reply: bool) -> None:
        super().__init__(way, keys)
        self._preface = encode_command("CLIENT", "REPLY", "OFF") if asks_for_no_reply else b""

    async def harm(self, course: Course) -> Harm:
        return replace(await super().harm(course), wait_s=None, after_heal_s=None, new_primary_s=None)

    async def _produce(self) -> None:
        async with self._way.connect(TIMEOUT_MS) as client:
            await client.refresh()

        async with trio.open_nursery() as nursery:
            for shard, key in enumerate(self._keys):
                address = client.slots.owner(slot_of(key))
                if address is None:
                    raise NotWhole("a client cannot start", [f"slot {slot_of(key)} has no owner"])
                nursery.start_soon(self._fill, shard, address)

    async def _fill(self, shard: int, address: Address) -> None:
        async for job in self._jobs(shard, LEAVE_EVERY_S):
            try:
                with trio.fail_after(TIMEOUT_MS / 1000):
                    async with await trio.open_tcp_stream(*address) as stream:
                        await stream.send_all(self._preface + encode_command(*self._words(job)))
            except trio.TooSlowError:
                self._ledger.fail(job, Failure.TIMEOUT, f"{address} accepts no connection")
            except (OSError, trio.BrokenResourceError) as error:
                self._ledger.fail(job, Failure.CLOSED, str(error))
            else:
                self._ledger.succeed(job, trio.current_time())
