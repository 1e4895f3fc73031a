"""Latency of existing clients while thousands of new ones connect by TLS, beside redis-server.

    grapevine bench connection_storm [--count 5000] [--rounds 3] [--rate 5000]

50 connections send requests at a rate that the server can answer with a part of a core. Then the new clients
connect, each with a handshake and a PING. The output also has handshakes a second, and the server's processor
time for one. A handshake costs a client as much as the server, so on few cores everybody waits for a core.
Compare with the quiet phase and with redis-server to see the server's share of the delay.
"""

from __future__ import annotations

import argparse
import resource
import selectors
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Final

from bench.harness.load import LoadFailed
from bench.harness.measure import cpu_ns
from bench.harness.probe import Latencies, Probe
from bench.harness.servers import Kind, Server, grapevine_kind, redis_kind, running, with_tls
from chaos.launching import ServerFailed
from client.ports import BUS_OFFSET
from deploy.local.access.certificates import make_certificates
from deploy.local.spawn import grapevine_argv

RATE_PER_S: Final = 5_000
QUIET_S: Final = 3.0
ARRIVE_S_MAX: Final = 600.0
OWN_DESCRIPTORS: Final = 64


@dataclass(frozen=True, slots=True)
class Arrival:
    """One crowd at one server. `failed`: of those who came."""

    quiet: Latencies
    crowded: Latencies
    seconds: float
    cpu_us: float
    failed: int


def measure(server: Server, probe: Probe, count: int, rate: int) -> Arrival:
    """Raises LoadFailed: who worked already got errors, or the others did not get in."""
    with probe.start(server.port, rate=rate, keys=1_000) as ask:
        time.sleep(QUIET_S / 3)
        ask.end_phase("warm")
        time.sleep(QUIET_S)
        before_ns = cpu_ns(server.pid)
        quiet = ask.end_phase("quiet")
        quiet_ns = (cpu_ns(server.pid) - before_ns) / max(1, quiet.requests)
        before_ns = cpu_ns(server.pid)
        came = subprocess.run(
            grapevine_argv(
                ["-m", "bench.connection_storm", "--come", str(server.port + BUS_OFFSET), str(count)]
            ),
            capture_output=True,
            text=True,
            check=False,
            timeout=ARRIVE_S_MAX,
        )
        used_ns = cpu_ns(server.pid) - before_ns
        crowded = ask.end_phase("crowded")
    if came.returncode:
        raise LoadFailed(f"the newcomers ended: {came.stderr.strip().splitlines()[-1:]}")
    seconds, failed = came.stdout.split()
    used_ns -= int(quiet_ns * crowded.requests)
    return Arrival(quiet.gets, crowded.gets, float(seconds), used_ns / 1000 / count, int(failed))


def come(port: int, count: int) -> tuple[float, int]:
    """Connects so many clients at once; returns how long it took until all were answered, and how many
    were not.
    """
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, count + OWN_DESCRIPTORS), hard))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    waiting = selectors.EpollSelector()
    began = time.monotonic()
    links = []
    for _ in range(count):
        plain = socket.socket()
        plain.setblocking(False)
        plain.connect_ex(("127.0.0.1", port))
        links.append(plain)
        waiting.register(plain, selectors.EVENT_WRITE)
    failed, left = 0, count
    while left and time.monotonic() - began < ARRIVE_S_MAX / 2:
        for key, _events in waiting.select(1.0):
            link = key.fileobj
            try:
                if not isinstance(link, ssl.SSLSocket):
                    assert isinstance(link, socket.socket)
                    waiting.unregister(link)
                    link = context.wrap_socket(link, do_handshake_on_connect=False)
                    links.append(link)
                    waiting.register(link, selectors.EVENT_READ)
                if key.data is None:
                    link.do_handshake()
                    link.send(b"PING\r\n")
                    waiting.modify(link, selectors.EVENT_READ, "asked")
                elif not link.recv(64).startswith(b"+PONG"):
                    raise ConnectionError("no answer")
                else:
                    waiting.unregister(link)
                    left -= 1
            except ssl.SSLWantReadError, ssl.SSLWantWriteError:
                continue
            except OSError:
                waiting.unregister(link)
                failed, left = failed + 1, left - 1
    return time.monotonic() - began, failed + left


def line(name: str, arrivals: Sequence[Arrival], count: int) -> str:
    """Medians of the rounds."""

    seconds = median(each.seconds for each in arrivals)
    return (
        f"{name:10}{median(each.quiet.percentiles_us['99.9'] for each in arrivals):16.0f}"
        f"{median(each.crowded.percentiles_us['99.9'] for each in arrivals):14.0f}"
        f"{max(each.crowded.percentiles_us['100'] for each in arrivals):12.0f}{count / seconds:14.0f}"
        f"{median(each.cpu_us for each in arrivals):18.0f}{sum(each.failed for each in arrivals):10}"
    )


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench connection_storm")
    parser.add_argument("--count", type=int, default=5_000, metavar="N", help="new connections (%(default)s)")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="for each server (%(default)s)")
    parser.add_argument(
        "--rate",
        type=int,
        default=RATE_PER_S,
        metavar="N",
        help="background requests per second (%(default)s)",
    )
    parser.add_argument("--come", type=int, nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args(argv)
    if options.come:
        print(*come(*options.come))
        return 0
    kinds: list[Kind] = [grapevine_kind(), *filter(None, [redis_kind()])]
    found: dict[str, list[Arrival]] = {kind.name: [] for kind in kinds}
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as name:
            directory = Path(name)
            make_certificates(directory, ())
            probe = Probe(directory)
            for turn in range(options.rounds):
                for kind in kinds if turn % 2 == 0 else reversed(kinds):
                    with running(with_tls(kind, directory), directory / f"{kind.name}-{turn}") as server:
                        found[kind.name].append(measure(server, probe, options.count, options.rate))
    except (LoadFailed, ServerFailed) as error:
        print(f"newcomers: {error}", file=sys.stderr)
        return 1
    print(
        f"{'server':10}{'quiet p99.9 us':>16}{'p99.9 us':>14}{'max us':>12}{'handshakes/s':>14}"
        f"{'CPU us/handshake':>18}{'failed':>10}"
    )
    for name, arrivals in found.items():
        print(line(name, arrivals, options.count))
    return 0


if __name__ == "__main__":
    sys.exit(main())
