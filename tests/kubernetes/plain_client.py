"""Applications without cluster support, at a Service. This runs in the client's pod.

    plain_client HOST PORT

It says `connected`, works until its input closes, and prints an Experience as JSON.
"""

from __future__ import annotations

import json
import select
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field

import redis

CLIENTS = 8  # so that each router has some
PAUSE_S = 0.5
CONNECT_S = 0.9  # less than the kernel waits before it tries again


@dataclass
class Experience:
    """Attributes:
    attempts: of new connections, two a second.
    failed: the Unix times at which those began that got no PONG.
    longest_s: the longest write of a redis-py without options.
    errors: those that this library has raised.
    """

    attempts: int = 0
    failed: list[float] = field(default_factory=list)
    longest_s: float = 0
    errors: list[str] = field(default_factory=list)


def goes_on() -> bool:
    return not select.select([sys.stdin], [], [], PAUSE_S)[0]


def connect_once(address: tuple[str, int], seen: Experience) -> None:
    began = time.time()
    try:
        with socket.create_connection(address, CONNECT_S) as connection:
            connection.settimeout(5)
            connection.sendall(b"PING\r\n")
            if connection.recv(100) == b"+PONG\r\n":
                return
    except OSError as error:
        print(f"{began:.1f}: {error}", file=sys.stderr)
    seen.failed.append(began)


def keep_writing(client: redis.Redis, key: str, seen: Experience) -> None:
    while goes_on():
        began_s = time.monotonic()
        try:
            client.set(key, "value")
        except redis.RedisError as error:
            seen.errors.append(f"{type(error).__name__}: {error}")
        seen.longest_s = max(seen.longest_s, round(time.monotonic() - began_s, 1))


def main(host: str, port: str) -> None:
    seen, clients = Experience(), [redis.Redis(host, int(port)) for _ in range(CLIENTS)]
    for client in clients:
        client.ping()
    print("connected", flush=True)

    with ThreadPoolExecutor(4 * CLIENTS) as threads:
        work = [threads.submit(keep_writing, each, f"key:{at}", seen) for at, each in enumerate(clients)]
        while goes_on():
            seen.attempts += 1
            work.append(threads.submit(connect_once, (host, int(port)), seen))

    for each in work:
        each.result()
    print(json.dumps(asdict(seen)))


if __name__ == "__main__":
    main(*sys.argv[1:])
