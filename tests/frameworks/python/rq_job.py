"""RQ: a worker with its scheduler, dependencies, retries, unique jobs, failures in their registry."""

import os
import subprocess
import sys
import time
from datetime import timedelta

from redis import Redis
from rq import Queue, Retry

URL = f"redis://127.0.0.1:{os.environ['REDIS_PORT']}/{os.environ['REDIS_DATABASE']}"


def double(number):
    return number * 2


def second_time(name):
    if Redis.from_url(URL).incr(name) < 2:
        raise ValueError("not yet")
    return "done"


def fail():
    raise ValueError("as it should")


def result_of(job, deadline_s=60):
    end = time.monotonic() + deadline_s
    while time.monotonic() < end:
        result = job.latest_result(timeout=1)
        if result is not None and job.get_status(refresh=True).value in ("finished", "failed"):
            return result
    raise AssertionError(f"{job} has no result: {job.get_status()}")


def stop(worker):
    """redis-py can swallow the exception of RQ's signal handler. A second signal then ends the worker."""
    worker.terminate()
    try:
        worker.wait(10)
    except subprocess.TimeoutExpired:
        worker.terminate()
        worker.wait(30)


def main():
    connection = Redis.from_url(URL)
    queue = Queue("work", connection=connection)
    jobs = [queue.enqueue(double, number) for number in range(20)]
    after = queue.enqueue(double, 100, depends_on=jobs)
    retried = queue.enqueue(second_time, "tries", retry=Retry(max=3, interval=1))
    later = queue.enqueue_in(timedelta(seconds=2), double, 21)
    failed = queue.enqueue(fail)
    words = [sys.executable, "-m", "rq.cli", "worker", "work", "--url", URL, "--with-scheduler", "--quiet"]
    worker = subprocess.Popen(words, env={**os.environ, "PYTHONPATH": os.path.dirname(__file__)})
    try:
        assert [result_of(job).return_value for job in jobs] == list(range(0, 40, 2))
        assert result_of(after).return_value == 200
        assert "as it should" in result_of(failed).exc_string
        assert failed.id in queue.failed_job_registry
        assert result_of(later).return_value == 42
        while retried.get_status(refresh=True).value != "finished":
            time.sleep(0.1)
        assert retried.latest_result().return_value == "done"
        assert connection.get("tries") == b"2"
    finally:
        stop(worker)


if __name__ == "__main__":
    import rq_job

    rq_job.main()
