"""Redisson's locks and WAIT at the proxy, through a planned failover, a slot move and a failure.

    python -m tests.frameworks.locks

Planned changes must go unnoticed. The failure loses a lock, which must not be confirmed.
"""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.cluster.local import LocalCluster, running_cluster
from tests.cluster.shard_events import copies_of, frozen, hand_over, move_slot
from tests.frameworks.languages import command, prepare
from tests.support.waiting import wait_until


def ask(redisson: subprocess.Popen[str], line: str) -> int:
    assert redisson.stdin is not None
    assert redisson.stdout is not None
    print(line, file=redisson.stdin, flush=True)
    return int(redisson.stdout.readline())


def change_by_plan(cluster: LocalCluster, redisson: subprocess.Popen[str], beside: str) -> int:
    """Returns how many locks of each kind were taken meanwhile."""
    count = 0
    with ThreadPoolExecutor() as pool:
        for change in (hand_over, partial(move_slot, beside=beside), hand_over):
            changing = pool.submit(change, cluster, "d")
            while not changing.done():
                count += 1
                assert ask(redisson, "lock {d}") == 1
                assert ask(redisson, f"copies {{d}}{count}") == 1
            changing.result()
    return count


def lose_a_lock(cluster: LocalCluster, redisson: subprocess.Popen[str]) -> None:
    port, replica_port = copies_of(cluster, "d")
    primary = cluster.node(port)
    for _ in range(100):  # each pooled connection gets an unconfirmed write
        ask(redisson, "count {d}count")
    with ThreadPoolExecutor() as pool:
        with frozen(cluster, replica_port):
            primary.client_kill_filter(_type="replica")
            copies = pool.submit(ask, redisson, "copies {d}lost")
            wait_until(lambda: primary.info("clients")["blocked_clients"], "WAIT")
            os.kill(cluster.pid(port), signal.SIGKILL)
        assert copies.result() == 0
    cluster.whole()
    assert not cluster.node(cluster.proxy_port).exists("{d}lost")
    assert all(ask(redisson, "lock {d}") for _ in range(100))
    # Each pooled connection that had unconfirmed writes says so once.
    assert any(ask(redisson, f"copies {{d}}later{number}") for number in range(100))


def main() -> int:
    place = prepare("java")
    if place is None:
        return 1
    with (
        tempfile.TemporaryDirectory(prefix="grapevine-locks-") as directory,
        running_cluster(Path(directory), settings=("appendonly=no",), secured=False) as cluster,
    ):
        for mode, beside in (("single", "b"), ("cluster", "c")):
            cluster.node(cluster.proxy_port).flushall()
            with subprocess.Popen(
                command("java", "RedissonLocks"),
                cwd=place,
                env={**os.environ, "REDIS_PORT": str(cluster.proxy_port), "REDIS_MODE": mode},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            ) as redisson:
                primary = cluster.node(copies_of(cluster, "d")[0])
                primary.config_resetstat()
                assert all(ask(redisson, "lock {d}") for _ in range(10))
                waits = primary.info("commandstats").get("cmdstat_wait", {}).get("calls", 0)
                assert bool(waits) == (mode == "cluster")  # for a single server, Redisson never waits
                count = change_by_plan(cluster, redisson, beside)
                lose_a_lock(cluster, redisson)
            print(f"{mode}: {count} locks were confirmed in planned changes, and the lost one was not")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
