"""Dramatiq: workers, results, retries, delays, groups with barriers, rate limits."""

import os
import time

import dramatiq
import redis
from dramatiq import Worker, group
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import BucketRateLimiter, ConcurrentRateLimiter, WindowRateLimiter
from dramatiq.rate_limits.backends import RedisBackend as LimitsBackend
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

URL = f"redis://127.0.0.1:{os.environ['REDIS_PORT']}/{os.environ['REDIS_DATABASE']}"

broker = RedisBroker(url=URL, namespace="dramatiq")
broker.add_middleware(Results(backend=RedisBackend(url=URL, namespace="results")))
broker.add_middleware(dramatiq.middleware.GroupCallbacks(LimitsBackend(url=URL)))
dramatiq.set_broker(broker)
limits = LimitsBackend(url=URL)
client = redis.Redis.from_url(URL)


@dramatiq.actor(store_results=True)
def add(one, other):
    return one + other


@dramatiq.actor(store_results=True, max_retries=3, min_backoff=10, max_backoff=50)
def third_time(name):
    if client.incr(name) < 3:
        raise ValueError("not yet")
    return "done"


@dramatiq.actor
def finish(name):
    client.set(name, "all")


def main():
    worker = Worker(broker, worker_threads=4)
    worker.start()
    try:
        messages = [add.send(number, 1) for number in range(100)]
        assert [message.get_result(block=True, timeout=30_000) for message in messages] == list(range(1, 101))
        assert third_time.send("tries").get_result(block=True, timeout=30_000) == "done"
        assert add.send_with_options(args=(1, 2), delay=500).get_result(block=True, timeout=30_000) == 3
        parts = group([add.message(number, number) for number in range(10)])
        parts.add_completion_callback(finish.message("finished"))
        assert sorted(parts.run().get_results(block=True, timeout=30_000)) == list(range(0, 20, 2))
        pipe = add.message(1, 2) | add.message(3)
        assert pipe.run().get_result(block=True, timeout=30_000) == 6
        end = time.monotonic() + 30
        while client.get("finished") != b"all":
            assert time.monotonic() < end, "the group's callback did not run"
            time.sleep(0.01)
        broker.join(add.queue_name, timeout=30_000)
    finally:
        worker.stop()
    one = ConcurrentRateLimiter(limits, "one", limit=1)
    with one.acquire() as first, one.acquire(raise_on_failure=False) as second:
        assert (first, second) == (True, False)

    # The limiters count by the wall clock, so a short period could end between two attempts.
    for limiter in (
        BucketRateLimiter(limits, "b", limit=3, bucket=10**12),
        WindowRateLimiter(limits, "w", limit=3, window=30),
    ):
        taken = []
        for _ in range(5):
            with limiter.acquire(raise_on_failure=False) as acquired:
                taken.append(acquired)
        assert taken == [True, True, True, False, False]


if __name__ == "__main__":
    main()
