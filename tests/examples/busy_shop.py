"""examples/django_celery.py under a steady load, with django-redis beside Django's own cache.

As a program, it serves one visit after the other. As Celery's application, it does the jobs.
Both note what they have done in the folder SHOP_NOTES.
"""

import os
import time
from itertools import count
from pathlib import Path

import redis
from django.core.cache import cache
from django_redis.cache import RedisCache
from kombu.exceptions import OperationalError

from examples.django_celery import REDIS, app

REST_S = 0.02
pages = RedisCache(f"{REDIS}/1", {"OPTIONS": {"SOCKET_TIMEOUT": 1}})


def note(name: str, number: int) -> None:
    with Path(os.environ["SHOP_NOTES"], name).open("a") as file:
        file.write(f"{number}\n")


@app.task(name="pack", ignore_result=True)
def pack(number: int) -> None:
    note("packed", number)


def visit(number: int) -> None:
    products = {f"product:{number}:{at}": number for at in range(8)}
    reviews = {f"review:{number}:{at}": number for at in range(8)}
    cache.set_many(products, 600)
    pages.set_many(reviews, 600)
    assert pages.get_many([*products, *reviews]) == products | reviews
    assert pages.ttl(f"product:{number}:0") > 0
    pages.delete_pattern(f"product:{number}:*")
    assert cache.get_many([*products, *reviews]) == reviews
    cache.delete_many(reviews)
    pack.delay(number)


def main() -> None:
    for number in count():
        time.sleep(REST_S)
        try:
            visit(number)
        except redis.TimeoutError:
            note("slow", number)
        except redis.ConnectionError, OperationalError:  # Django does not retry
            note("disconnected", number)
        else:
            note("ordered", number)


if __name__ == "__main__":
    main()
