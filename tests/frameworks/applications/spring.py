"""A Spring application at port 6379 of a plain `grapevine up`, while each primary in turn is killed."""

from __future__ import annotations

import os
import signal
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path
from typing import Final

import trio
from redis import Redis

from chaos.launching import grapevine
from chaos.scenarios.watch import Timeouts, wait_whole
from client.topology import Address
from tests.frameworks.keyless import Failed, Library, driving
from tests.support.waiting import wait_until

ITEMS: Final = [f"item{number}" for number in range(12)]  # on every shard
NODES: Final = [Address("127.0.0.1", port) for port in range(7000, 7006)]


def _whole() -> list[Address]:
    """Waits until the cluster is whole, and returns its primaries."""
    view = trio.run(wait_whole, NODES, Timeouts(whole_ms=30_000, restart_ms=30_000))
    return [line.address for line in view.primaries()]


def _serve(shop: Library, item: str, step: str) -> None:
    assert shop("reserve", item, step) == f"{item} {step}"
    assert shop("price", item) == f"price of {item}"
    shop("announce", step)


def _check(shop: Library, step: str) -> None:
    """No call fails. A listener may be reconnecting, so the message is repeated until it is heard."""
    shop("load")
    for item in ITEMS:
        _serve(shop, item, step)
    wait_until(lambda: shop("announce", step) and shop("heard", step) == "true", f"a message {step}")


def _misses(shop: Library) -> int:
    before = int(shop("lookups"))
    for item in ITEMS:
        shop("price", item)
    return int(shop("lookups")) - before


def _kill_under_load(shop: Library, primary: Address) -> Counter[str]:
    """Returns the errors that the application saw until the cluster was whole again."""
    with Redis(port=primary.port) as node:
        info = node.info()
        wait_until(lambda: node.info()["slave0"]["offset"] >= info["master_repl_offset"], "the replica")

    def kill() -> None:
        os.kill(info["process_id"], signal.SIGKILL)
        wait_until(lambda: primary not in _whole(), "the failover")

    errors: Counter[str] = Counter()
    with ThreadPoolExecutor(1) as pool:
        killing = pool.submit(kill)
        for item in cycle(ITEMS):
            try:
                _serve(shop, item, "during")
            except Failed as error:
                errors[str(error)] += 1
            if killing.done():
                break
        killing.result()
    return errors


def through_kills() -> None:
    with driving("java", "SpringShop") as shop:
        _check(shop, "before")
        wait_until(lambda: not _misses(shop), "a warm cache")
        lookups = shop("lookups")
        for primary in _whole():
            errors = _kill_under_load(shop, primary)
            print(f"kill of {primary}: {dict(errors) or 'no error'}", flush=True)
            # Lettuce fails the request that is in flight when a connection is reset, whatever the server.
            assert all("Connection reset" in text for text in errors)
            assert errors.total() <= 1
            _check(shop, f"after{primary.port}")
        assert shop("lookups") == lookups, "the cache has lost an entry"


def story(home: Path) -> None:
    grapevine(["up", "--detach", "--dir", str(home / "cluster")])
    through_kills()
