"""Measures the write outages while pods stop, and the cost of a scrape."""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import urllib.request
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import redis

from client.ports import free_ports
from foundation.slots import slot_of
from tests.kubernetes.disruptions import EVENTS, Release
from tests.kubernetes.machines import machines_of
from tests.kubernetes.namespace import Namespace, any_cluster
from tests.kubernetes.writers import Outage
from tests.support.oracle import NodeServer
from tests.support.waiting import wait_until

SLOTS = 10_000
SCRAPES = 100


def scrape_ms() -> float:
    """Processor time of one scrape of a node with keys in SLOTS slots."""
    port = free_ports(1)[0]
    with NodeServer("--cluster", "--set", f"http-port={port}") as node, redis.Redis(port=node.port) as client:
        client.execute_command("CLUSTER ADDSLOTSRANGE 0 16383")
        names = {slot_of(name): name for name in (b"key%d" % number for number in range(100_000))}
        wait_until(lambda: client.execute_command("CLUSTER INFO")["cluster_state"] == "ok")
        with client.pipeline(transaction=False) as pipeline:
            for name in list(names.values())[:SLOTS]:
                pipeline.set(name, "value")
            pipeline.execute()
        began_s = cpu_s(node.pid)
        for _ in range(SCRAPES):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
                answer.read()
        return (cpu_s(node.pid) - began_s) * 1000 / SCRAPES


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench kubernetes", description=__doc__.partition("\n")[0]
    )
    parser.add_argument(
        "rounds", nargs="?", type=int, default=3, help="of about six minutes each (%(default)s)"
    )
    parser.add_argument("durability", nargs="?", choices=("async", "quorum"), default="async")
    options = parser.parse_args(words)
    print(f"a scrape takes {scrape_ms():.1f} ms of processor time", flush=True)
    times_s: list[float] = []
    outages: dict[str, list[Outage]] = {event: [] for event in EVENTS}
    with tempfile.TemporaryDirectory() as directory, any_cluster(Path(directory, "cluster")) as kubeconfig:
        if not (machines := machines_of(kubeconfig)):
            sys.exit("the figures need the cluster of local_cluster.py, whose machines they break")
        for _ in range(options.rounds):
            with closing(Namespace(kubeconfig, Path(directory, "user"))) as space:
                release = Release(space, machines, options.durability)
                times_s.append(release.first_set_s)
                print(f"first SET, load {os.getloadavg()[0]:.1f}: {times_s[-1]:.1f} s", flush=True)
                for event, found in outages.items():
                    found.append(release.measure(event))
                    print(f"{event}, load {os.getloadavg()[0]:.1f}: {found[-1]}", flush=True)
                    assert not found[-1].unread
    print(f"first SET after {statistics.median(times_s):.1f} s, at most {max(times_s):.1f}")
    for event, found in outages.items():
        gaps_ms = [max(each.gaps_ms) for each in found]
        lost, acknowledged = sum(each.lost for each in found), sum(each.acknowledged for each in found)
        print(f"{event}: {statistics.median(gaps_ms):.0f} / {max(gaps_ms)} ms, {lost} of {acknowledged} lost")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
