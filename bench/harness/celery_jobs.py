"""A Celery worker and its producer. For each number it reads, it runs that many jobs and prints `done`."""

import os
import sys

from celery import Celery
from celery.contrib.testing.worker import start_worker

AT_ONCE = 8
RESULT_S = 60


def echo(text: str) -> str:
    return text


def main() -> None:
    url = os.environ["REDIS_URL"]
    app = Celery("bench", broker=url, backend=url)
    task = app.task(echo, name="echo")
    payload = "v" * 200
    with start_worker(app, perform_ping_check=False):
        for line in sys.stdin:
            for left in range(int(line), 0, -AT_ONCE):
                for result in [task.delay(payload) for _ in range(min(left, AT_ONCE))]:
                    if result.get(RESULT_S, disable_sync_subtasks=False) != payload:
                        raise SystemExit("a job returned a wrong result")
            print("done", file=sys.__stdout__, flush=True)  # the worker redirects sys.stdout to its log


if __name__ == "__main__":
    main()
