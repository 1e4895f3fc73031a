"""Requests through the primary endpoint and the proxy, as a share of the requests at the node itself.

The processor time of the router, the node and the client explains the share. If these three have fewer than
three cores, the share cannot exceed the direct path's total time divided by the other path's.
"""

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Final

from bench.harness.load import Case, LoadFailed, run
from bench.harness.measure import cpu_ns
from bench.harness.servers import Server
from bench.proxies import carrying
from chaos.launching import ServerFailed

CASES: Final = {
    "50 connections": Case("set", 50, 1),
    "pipelines of 16": Case("set", 50, 16),
    "1 connection": Case("set", 1, 1),
    "a connection each": Case("set", 10, 1, reconnects=True),
}
PILOT_REQUESTS_PER_CONNECTION: Final = 50


@dataclass(frozen=True, slots=True)
class Run:
    """One run. The times are processor time per request."""

    requests_per_s: float
    router_us: float
    node_us: float
    client_us: float


def _children_s() -> float:
    times = os.times()
    return times.children_user + times.children_system


def _run(case: Case, port: int, router: Server, node: Server, requests: int) -> Run:
    node_ns, client_s = cpu_ns(node.pid), _children_s()
    sample = run(case, port, router.pid, requests)
    node_us, client_us = (cpu_ns(node.pid) - node_ns) / 1e3, (_children_s() - client_s) * 1e6
    return Run(sample.requests_per_s, sample.cpu_us_per_request, node_us / requests, client_us / requests)


def measure(case: Case, servers: Sequence[Server], rounds: int, seconds: float) -> dict[str, list[Run]]:
    """The runs of each path, taken in turns. `servers` come from `carrying`. Raises: LoadFailed."""
    proxy, endpoint, node = servers
    ports = {"node": node.port, "endpoint": endpoint.port, "proxy": proxy.port}
    pilot = PILOT_REQUESTS_PER_CONNECTION * case.connections * case.pipeline
    rate = min(_run(case, port, proxy, node, pilot).requests_per_s for port in ports.values())
    runs: dict[str, list[Run]] = {path: [] for path in ports}
    for turn in range(rounds):
        for path in ports if turn % 2 == 0 else reversed(ports):
            runs[path].append(_run(case, ports[path], proxy, node, max(pilot, int(rate * seconds))))
    return runs


def line(name: str, path: str, runs: Sequence[Run], direct: Sequence[Run]) -> str:
    """Medians of the rounds. The share is the median of the rounds' shares."""
    share = median(each.requests_per_s / at.requests_per_s for each, at in zip(runs, direct, strict=True))
    return (
        f"{name:19}{path:9}{median(each.requests_per_s for each in runs):11.0f}{share:7.2f}"
        f"{median(each.router_us for each in runs):11.1f}{median(each.node_us for each in runs):9.1f}"
        f"{median(each.client_us for each in runs):11.1f}"
    )


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench endpoint", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="of each path (%(default)s)")
    parser.add_argument("--seconds", type=float, default=1.5, metavar="S", help="of a run (%(default)s)")
    options = parser.parse_args(argv)
    if options.rounds < 1:
        parser.error("--rounds: choose 1 or more")
    try:
        with (
            tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory,
            carrying(Path(directory) / "cluster") as servers,
        ):
            print(f"{'SET of 64 bytes':19}{'through':9} requests/s  share  router us  node us  client us")
            for name, case in CASES.items():
                runs = measure(case, servers, options.rounds, options.seconds)
                for path in runs:
                    print(line(name, path, runs[path], runs["node"]), flush=True)
    except (LoadFailed, ServerFailed) as error:
        print(f"grapevine bench endpoint: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
