"""Runs the application in a pod beside a release, on top of enough data to fill the shards.

    python tenant.zip fill SERVER KEYS
    python tenant.zip work SERVER KEYS HARM

SERVER is a `Server` as JSON, and HARM the value of a `Harm`. `work` says `working`,
goes on until its input closes, and prints an `Experience` as JSON.
"""

from __future__ import annotations

import json
import sys
from dataclasses import asdict, dataclass
from hashlib import shake_128

from chaos.lifecycle.application.journal import Client
from chaos.lifecycle.application.run import Application
from chaos.lifecycle.application.terms import Harm, Server
from chaos.lifecycle.model import Failure

VALUE_BYTES = 1_000
PACE = 0.3  # one machine runs all of Kubernetes too
BATCH = 200


@dataclass(frozen=True)
class Experience:
    """What an operation meant for the application.

    Attributes:
        counts, longest_wait_s: as `Application` has them.
        lost_keys: those of `fill` that are missing or wrong.
        faults: the broken promises.
    """

    counts: dict[str, int]
    longest_wait_s: float
    lost_keys: int
    faults: str


def batches(keys: int) -> list[dict[str, str]]:
    names = [f"stock:{number}" for number in range(keys)]
    return [
        {name: shake_128(name.encode()).hexdigest(VALUE_BYTES // 2) for name in names[at : at + BATCH]}
        for at in range(0, keys, BATCH)
    ]


def fill(server: Server, keys: int) -> None:
    with Client(server, server.cache_database) as client:
        for batch in batches(keys):
            client.mset(batch)


def count_lost(server: Server, keys: int) -> int:
    with Client(server, server.cache_database) as client:
        return sum(
            found != value
            for batch in batches(keys)
            for found, value in zip(client.mget(list(batch)), batch.values(), strict=True)
        )


def work(server: Server, keys: int, harm: Harm) -> Experience:
    faults = ""
    with Application(server, harm, pace=PACE) as application:
        application.start()
        print("working", flush=True)
        sys.stdin.read()
        try:
            application.finish()
        except Failure as failure:
            faults = str(failure)
    return Experience(dict(application.counts), application.longest_wait_s, count_lost(server, keys), faults)


def main(action: str, address: str, keys: str, harm: str = "0") -> None:
    server = Server(**json.loads(address))
    if action == "fill":
        fill(server, int(keys))
    else:
        print(json.dumps(asdict(work(server, int(keys), Harm(int(harm))))))


if __name__ == "__main__":
    main(*sys.argv[1:])
