"""A job queue with retries: unfinished jobs go to another worker, and failing ones to a dead-letter stream.

A job runs twice if its worker dies between finishing and acknowledging it. Make jobs idempotent, for example
by storing the job's id with its result in one transaction.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from cache import Client, connect
from redis.exceptions import ResponseError

log = logging.getLogger(__name__)

GROUP = "workers"
BLOCK_MS = 500  # less than the client's socket_timeout

type Job = "dict[str, str]"


class Jobs:
    """One queue.

    Args:
        retry_after_s: an unfinished job is retried after this time; must exceed the longest job.
        attempts_max: after this many attempts, a job is given up and listed by `failed`.
    """

    def __init__(
        self, client: Client, name: str, *, retry_after_s: float = 60.0, attempts_max: int = 5
    ) -> None:
        self._client, self._attempts_max = client, attempts_max
        self._stream, self._failed = f"{{{name}}}:jobs", f"{{{name}}}:failed"
        self._retry_after_ms = round(retry_after_s * 1000)
        try:
            client.xgroup_create(self._stream, GROUP, id="0", mkstream=True)
        except ResponseError as error:
            if "BUSYGROUP" not in str(error):  # BUSYGROUP: the group already exists
                raise

    def put(self, **job: str | int) -> str:
        """Returns the job's id."""
        return self._client.xadd(self._stream, job).decode()

    def waiting(self) -> int:
        """Returns the number of unfinished jobs, including those in progress."""
        return int(self._client.xlen(self._stream))

    def failed(self) -> list[Job]:
        return [_text(fields) for _, fields in self._client.xrange(self._failed)]

    def work(self, worker: str, do: Callable[[str, Job], None]) -> bool:
        """Waits briefly for a job, runs it, and returns whether there was one.

        Args:
            worker: a unique name for each process.
            do: called with the job's id and the job. If it raises, the error is logged and the job retried.
        """
        taken = self._take(worker)
        if taken is None:
            return False
        job_id, job = taken
        try:
            do(job_id, job)
        except Exception:
            log.exception("job %s will be tried again", job_id)
        else:
            self._finish(job_id)
        return True

    def _take(self, worker: str) -> tuple[str, Job] | None:
        """Claims an abandoned job if there is one, otherwise a new one."""
        left = self._client.xautoclaim(self._stream, GROUP, worker, self._retry_after_ms, count=1)[1]
        for job_id, fields in left:
            # It is not pending if its first worker has finished it meanwhile.
            for pending in self._client.xpending_range(self._stream, GROUP, job_id, job_id, 1):
                if pending["times_delivered"] <= self._attempts_max:
                    return job_id.decode(), _text(fields)
                self._finish(job_id.decode(), failed=fields)
        found = self._client.xreadgroup(GROUP, worker, {self._stream: ">"}, count=1, block=BLOCK_MS)
        if not found:
            return None
        ((_, ((job_id, fields),)),) = found
        return job_id.decode(), _text(fields)

    def _finish(self, job_id: str, failed: dict[bytes, bytes] | None = None) -> None:
        with self._client.pipeline(transaction=True) as pipe:
            if failed is not None:
                pipe.xadd(self._failed, failed)
            pipe.xack(self._stream, GROUP, job_id)
            pipe.xdel(self._stream, job_id)
            pipe.execute()


def _text(fields: dict[bytes, bytes]) -> Job:
    return {name.decode(): value.decode() for name, value in fields.items()}


def main() -> None:
    jobs = Jobs(connect(), "demo", retry_after_s=1)
    for number in range(5):
        jobs.put(number=number)
    while jobs.work("worker 1", lambda job_id, job: print(f"{job_id}: {job}")):
        pass


if __name__ == "__main__":
    main()
