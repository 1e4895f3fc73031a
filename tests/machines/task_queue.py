"""Celery with its defaults: a worker, and a producer that sends a task every 100 ms.

    task_queue.py URL

After each line of input it waits until the worker has got a new task and all acknowledged ones. Then it
prints the producer's longest pause since the last report, and the tasks that the server has `lost`.

A task is `dropped` if the worker has got it, and its connection closed before it could note that in `unacked`
or take it out again. That happens with any server.
"""

import json
import sys
import threading
import time
from contextlib import suppress

from celery import Celery
from celery.contrib.testing.worker import start_worker
from kombu.exceptions import OperationalError
from kombu.transport.redis import QoS

PACE_S = 0.1
WAIT_S = 60

app = Celery(broker=sys.argv[1])
changed = threading.Condition()
sent, received, done, pauses_s = set(), set(), set(), [0]
note_unacked = QoS.append


def receive(qos, message, tag):
    with changed:
        received.add(message.headers.get("id"))
        changed.notify_all()
    note_unacked(qos, message, tag)


QoS.append = receive


@app.task(bind=True)
def work(task):
    with changed:
        done.add(task.request.id)
        changed.notify_all()


def produce():
    last_s = time.monotonic()
    while True:
        with suppress(OperationalError):
            task = work.delay()
            with changed:
                sent.add(task.id)
                pauses_s.append(time.monotonic() - last_s)
                changed.notify_all()
            last_s = time.monotonic()
        time.sleep(PACE_S)


def report():
    with changed:
        count = len(sent)
        assert changed.wait_for(lambda: len(sent) > count, WAIT_S)
        due = set(sent)
        changed.wait_for(lambda: due <= received, WAIT_S)
        changed.wait_for(lambda: not done.isdisjoint(sent - due), WAIT_S)  # it takes them in order
        longest_s = max(pauses_s)
        pauses_s[:] = [0]
        counts = {"tasks": len(due), "lost": len(due - received), "dropped": len(due & received - done)}
        return {"pauses_s": {"producer": round(longest_s, 2)}, **counts}


if __name__ == "__main__":
    with start_worker(app, perform_ping_check=False, loglevel="CRITICAL"):
        threading.Thread(target=produce, daemon=True).start()
        for _ in sys.stdin:
            print(json.dumps(report()), file=sys.__stdout__, flush=True)
