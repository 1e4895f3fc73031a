"""Huey: a consumer process, results, retries, tasks for later, locks, periodic tasks, priorities."""

import os
import subprocess
import sys
import time

from huey import PriorityRedisExpireHuey, RedisHuey, crontab

PORT, DATABASE = int(os.environ["REDIS_PORT"]), int(os.environ["REDIS_DATABASE"])
KIND = PriorityRedisExpireHuey if os.environ.get("HUEY_KIND") == "priority" else RedisHuey

# By default, a quick reader takes the error of a first attempt for the result.
huey = KIND("grapevine", host="127.0.0.1", port=PORT, db=DATABASE, store_intermediate_errors=False)


@huey.task()
def add(one, other):
    return one + other


@huey.task(retries=2, retry_delay=0)
def second_time(name):
    if huey.storage.conn.incr(name) < 2:
        raise ValueError("not yet")
    return "done"


@huey.task()
@huey.lock_task("one at a time")
def alone(number):
    time.sleep(0.05)
    return number


@huey.periodic_task(crontab(minute="*"))
def every_minute():
    return None


def main():
    words = [sys.executable, "-m", "huey.bin.huey_consumer", "huey_job.huey", "-w", "2", "-q"]
    worker = subprocess.Popen(words, env={**os.environ, "PYTHONPATH": os.path.dirname(__file__)})
    try:
        results = [add(number, 1) for number in range(50)]
        assert [result.get(blocking=True, timeout=30) for result in results] == list(range(1, 51))
        name = f"tries:{KIND.__name__}"
        assert second_time(name).get(blocking=True, timeout=30, preserve=True) == "done"
        later = add.schedule((20, 22), delay=1)
        assert later.get(blocking=True, timeout=30) == 42
        revoked = add.schedule((1, 1), delay=1)
        revoked.revoke()
        assert revoked.is_revoked()
        assert alone(7).get(blocking=True, timeout=30) == 7
        pipeline = add.s(1, 2).then(add, 3).then(add, 4)
        assert huey.enqueue(pipeline).get(blocking=True, timeout=30) == [3, 6, 10]
    finally:
        worker.terminate()
        worker.wait(30)


if __name__ == "__main__":
    import huey_job

    huey_job.main()
    if KIND is RedisHuey:
        subprocess.run([sys.executable, __file__], env={**os.environ, "HUEY_KIND": "priority"}, check=True)
