"""Applications with redis-py's `RedisCluster` and no options. This runs in the client's pod.

    cluster_client URL busy|idle

They write to every shard, and it says `connected`. If busy, they go on until its input closes. If idle, they
send nothing meanwhile. Then they write to every shard once more, and it prints their Waits as JSON.
"""

from __future__ import annotations

import json
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field

import redis

KEYS = ("b", "c", "a")  # one in each third of the slots
CLIENTS = 5  # each asks the nodes in a random order, so one alone may be lucky
PAUSE_S = 0.05
NOTABLE_S = 0.1


@dataclass
class Waits:
    """Attributes:
    slow: the Unix time at which a round of writes ended, and its seconds.
    errors: those that the library has raised.
    """

    slow: list[tuple[float, float]] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def longest_s(self, after: float = 0) -> float:
        return max((took_s for ended, took_s in self.slow if ended > after), default=0)


def write_round(client: redis.RedisCluster, waits: Waits) -> None:
    began_s = time.monotonic()
    for key in KEYS:
        try:
            client.set(key, "value")
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            waits.errors.append(f"{type(error).__name__}: {error}")
            break

    if (took_s := time.monotonic() - began_s) >= NOTABLE_S:
        waits.slow.append((time.time(), round(took_s, 2)))


def main(url: str, habit: str) -> None:
    clients, waits = [redis.RedisCluster.from_url(url) for _ in range(CLIENTS)], Waits()
    for client in clients:
        write_round(client, waits)
    print("connected", flush=True)

    def work(client: redis.RedisCluster) -> None:
        while not select.select([sys.stdin], [], [], PAUSE_S if habit == "busy" else None)[0]:
            write_round(client, waits)
        write_round(client, waits)

    with ThreadPoolExecutor(CLIENTS) as threads:
        list(threads.map(work, clients))
    print(json.dumps(asdict(waits)))


if __name__ == "__main__":
    main(*sys.argv[1:])
