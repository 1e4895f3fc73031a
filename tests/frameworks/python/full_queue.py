"""Celery and RQ under the manual's recipe for queues: workers start on a full queue, and lose no job."""

import os
import subprocess
import sys
import time

from celery import Celery
from kombu.exceptions import OperationalError
from redis import Redis, ResponseError
from rq import Queue
from rq_job import stop

URL = f"redis://127.0.0.1:{os.environ['REDIS_PORT']}/1"
NAMESPACES = (
    "queue DB 1 EVICT no",
    "celery DB 1 PREFIX celery EVICT no MAXMEMORY 60kb",
    "results DB 1 PREFIX celery- EVICT no",
    "rq DB 1 PREFIX rq:queue: EVICT no MAXMEMORY 3kb",
)
STANDSTILL_S = 40  # without another finished job: the missing ones are lost, and not just slow
connection = Redis.from_url(URL)
app = Celery("full_queue", broker=URL, backend=URL)
app.conf.update(task_publish_retry=False, broker_connection_retry_on_startup=True)


def work(number):
    """Its result is larger than its job."""
    Redis.from_url(URL.removesuffix("/1")).sadd("done", number)
    time.sleep(0.01)
    return os.urandom(2000).hex()


@app.task(bind=True, name="work")
def celery_work(self, number):
    if number % 5 == 0 and not self.request.retries:
        raise self.retry(countdown=0.1, queue="retries")
    return work(number)


def drain(enqueue, worker_words):
    """Fills the queue, starts a worker, and keeps the queue full until it has turned over."""
    results, accepted, refusals = Redis.from_url(URL.removesuffix("/1")), set(), 0
    results.delete("done")

    def produce():
        nonlocal refusals
        try:
            while True:
                enqueue(number := len(accepted))
                accepted.add(b"%d" % number)
        except (ResponseError, OperationalError) as error:
            if "quota" not in str(error):
                raise
            refusals += 1

    produce()
    full_count, done_count, end = len(accepted), 0, time.monotonic() + STANDSTILL_S
    environment = {**os.environ, "PYTHONPATH": os.path.dirname(__file__)}
    worker = subprocess.Popen([sys.executable, "-m", *worker_words], env=environment)
    try:
        while results.smembers("done") != accepted:
            assert worker.poll() is None, "the worker has ended"
            if (count := results.scard("done")) > done_count:
                done_count, end = count, time.monotonic() + STANDSTILL_S
            assert time.monotonic() < end, f"no more than {done_count} of {len(accepted)} jobs get done"
            if len(accepted) < 2 * full_count:
                produce()
            time.sleep(0.05)
    finally:
        stop(worker)
    print(f"{worker_words[0]}: {len(accepted)} jobs accepted and done, {refusals} refused")


def main():
    for line in NAMESPACES:
        connection.execute_command("NAMESPACE", "SET", *line.split())
    try:
        drain(
            celery_work.delay,
            [
                "celery",
                "-q",
                "-A",
                "full_queue",
                "worker",
                "--pool",
                "threads",
                "-c",
                "2",
                "-Q",
                "celery,retries",
            ],
        )
        queue = Queue("work", connection=connection)
        drain(
            lambda number: queue.enqueue(work, number), ["rq.cli", "worker", "work", "--url", URL, "--quiet"]
        )
        assert queue.failed_job_registry.count == 0
        stats = connection.info("namespaces")
        assert stats["namespace_queue"]["refusals"] == stats["namespace_results"]["refusals"] == 0
    finally:
        for line in NAMESPACES:
            connection.execute_command("NAMESPACE", "DEL", line.split()[0])


if __name__ == "__main__":
    import full_queue

    full_queue.main()
