"""A producer, a blocked worker and a subscriber without timeouts. Each begins again after an error.

    application.py URL

After each line of input it waits until all three have handled a new job. Then it prints the longest pause of
each since the last report, and the number of acknowledged writes that are gone.
"""

import itertools
import json
import secrets
import sys
import threading
import time
from contextlib import suppress

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

PACE_S = 0.05
WAIT_S = 60
OWN = secrets.token_hex(4)


class Application:
    def __init__(self, url):
        self._cache = redis.Redis.from_url(url, socket_timeout=None, retry=Retry(NoBackoff(), 0))
        self._numbers = itertools.count()
        self._acknowledged = []
        self._changed = threading.Condition()
        self._last = {}  # each role's job, and its time
        self._pauses_s = {}
        for role in (self._produce, self._work, self._subscribe):
            threading.Thread(target=self._repeat, args=(role,), daemon=True).start()

    def report(self):
        newest = next(self._numbers)
        with self._changed:
            works = self._changed.wait_for(
                lambda: sum(job > newest for job, _ in self._last.values()) == 3, WAIT_S
            )
            assert works, f"no job after {newest}: {self._last}"
            pauses_s, self._pauses_s = self._pauses_s, {}

        lost = set(self._acknowledged) - set(map(int, self._cache.smembers(f"made:{OWN}")))
        return {"pauses_s": pauses_s, "lost": len(lost)}

    def _repeat(self, role):
        while True:
            with suppress(redis.RedisError):
                role()
            time.sleep(PACE_S)

    def _note(self, role, job):
        with self._changed:
            now_s = time.monotonic()
            _, before_s = self._last.get(role, (0, now_s))
            self._pauses_s[role] = max(self._pauses_s.get(role, 0), round(now_s - before_s, 2))
            self._last[role] = int(job), now_s
            self._changed.notify()

    def _produce(self):
        job = next(self._numbers)
        self._cache.sadd(f"made:{OWN}", job)
        self._acknowledged.append(job)
        self._cache.lpush(f"jobs:{OWN}", job)
        self._cache.publish(f"news:{OWN}", job)
        self._note("producer", job)

    def _work(self):
        while True:
            self._note("worker", self._cache.brpop(f"jobs:{OWN}")[1])

    def _subscribe(self):
        with self._cache.pubsub(ignore_subscribe_messages=True) as channel:
            channel.subscribe(f"news:{OWN}")
            for message in channel.listen():
                self._note("subscriber", message["data"])


if __name__ == "__main__":
    application = Application(sys.argv[1])
    for _ in sys.stdin:
        print(json.dumps(application.report()), flush=True)
