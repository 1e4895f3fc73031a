"""What the search jobs share: the server, and embeddings that need no model."""

import os
from string import ascii_lowercase

from redis import Redis
from redis.cluster import RedisCluster

PORT = int(os.environ["REDIS_PORT"])
URL = f"redis://127.0.0.1:{PORT}"
CLUSTER = os.environ["REDIS_MODE"] == "cluster"
ALL = 10_000  # the most results that a search returns
FRUITS = [
    ("red apple", "tree", 3),
    ("yellow banana", "palm", 1),
    ("sour cherry", "tree", 9),
    ("kiwi", "vine", 5),
]


def connect(**options):
    return (RedisCluster if CLUSTER else Redis)(host="127.0.0.1", port=PORT, **options)


def letters(text, **_options):
    return [float(text.lower().count(letter)) for letter in ascii_lowercase]
