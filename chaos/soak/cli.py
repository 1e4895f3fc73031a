"""Runs a throw-away cluster with passwords, TLS and AOF under a steady load, and reports what grows.

Exit status:
    0  nothing grows
    1  something grows, a process died, or more than 1 % of the rounds of one kind of client had errors
    2  the test could not start
    3  it was interrupted
"""

from __future__ import annotations

import argparse
import json
import math
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from chaos.launching import ServerFailed, launched
from chaos.signals import cancel_in_turn, handled_by
from chaos.soak.load import SoakLoad
from chaos.soak.plot import plot
from chaos.soak.sampler import Sampler
from chaos.soak.verdict import SAMPLES_MIN, find_trends
from chaos.workloads.history import Outcomes
from client.connection import NoAnswer
from client.errors import Failed
from client.ports import LOCAL_HOST, free_ports
from client.topology import Address
from deploy.local.access.own_login import enter_own
from deploy.local.record import read_record

SHARDS: Final = 2
NODES: Final = 2 * SHARDS
SAMPLE_S: Final = 10.0
ERROR_SHARE_MAX: Final = 0.01
SETTINGS: Final = (
    "appendonly=yes",
    "auto-aof-rewrite-min-size=8mb",
    "maxmemory=16mb",
    "maxmemory-policy=allkeys-lru",
)


def _positive(text: str) -> float:
    number = float(text)
    if not 0 < number < math.inf:
        raise argparse.ArgumentTypeError("must be above 0")
    return number


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="grapevine chaos soak", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=_positive, default=60.0, help="duration (%(default)s)")
    parser.add_argument("--rate", type=_positive, default=500.0, help="commands per second (%(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the load (%(default)s)")
    parser.add_argument(
        "--dir", type=Path, default=Path("soak"), help="new directory for the results (%(default)s)"
    )
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", help="set a parameter for all processes"
    )
    return parser


def main(argv: Sequence[str]) -> int:
    """Runs `grapevine chaos soak` with the words after `soak`; returns the exit status."""
    options = build_parser().parse_args(argv)
    directory = options.dir.absolute() / "cluster"
    created = [each for each in (directory, *directory.parents) if not each.exists()]
    try:
        directory.mkdir(parents=True)
    except OSError as error:
        return _refuse(f"cannot create {directory}: {error.strerror}. Choose another --dir")
    ports = free_ports(2 * (NODES + 1))
    words = ["--auth", "--tls", "--no-restart"]
    words += ["--shards", str(SHARDS), "--replicas", "1", "--port", str(ports[0])]
    words += ["--router-port", str(ports[NODES]), "--router-mode", "proxy"]
    for setting in (*SETTINGS, f"http-port={ports[NODES + 1]}", *options.set):
        words += ["--set", setting]

    # A start or a stop that was broken off would leave the detached cluster running.
    status, signals = None, list[int]()
    try:
        with handled_by(lambda number, _: signals.append(number)), launched(directory, words, force=True):
            addresses = [Address(LOCAL_HOST, port) for port in ports]
            status = 3 if signals else trio.run(_soak, directory, addresses, options)
    except ServerFailed as error:
        if status is None and signals:
            return 3
        if status is None and not any(directory.glob("*/node.log")):  # the error names such logs
            shutil.rmtree(directory)
            for parent in created[1:]:
                parent.rmdir()
        if status is None:
            return _refuse(f"the cluster does not start: {error}")
        _say(str(error))  # the verdict stands
    return status


async def _soak(directory: Path, addresses: list[Address], options: argparse.Namespace) -> int:
    record = read_record(directory)
    assert record is not None
    enter_own(record.plan(directory))
    duration_s = options.minutes * 60
    members, scraped = addresses[: NODES + 1], addresses[NODES + 1 :]
    load = SoakLoad(
        members[-1], members, scraped, rate=options.rate, duration_s=duration_s, seed=options.seed
    )
    sampler = Sampler(directory, record)
    _say(f"running for {options.minutes:g} minutes; the plot is {directory.parent / 'soak.svg'}")
    failures: list[str] = []
    finished = False
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(cancel_in_turn, [nursery.cancel_scope])
            nursery.start_soon(load.run)
            await _measure(sampler, duration_s, directory.parent)
            finished = True
            nursery.cancel_scope.cancel("the time is up")
    except* (Failed, NoAnswer, OSError) as group:
        failures += map(str, group.exceptions)
    trends = find_trends(sampler.series)
    for trend in trends:
        _say(str(trend))
    _say("rounds: " + ", ".join(f"{each.acknowledged} {kind}" for kind, each in load.outcomes.items()))
    failures += report_errors(load.outcomes | {"samples": sampler.outcomes})
    if finished:
        failures += [f"{each.measure.name} of {each.process} grows" for each in trends if each.grows]
    _say(f"verdict: {'; '.join(failures) or ('nothing grows' if finished else 'none, it was interrupted')}")
    return 1 if failures else 0 if finished else 3


def report_errors(outcomes: dict[str, Outcomes]) -> list[str]:
    """Prints the errors. Returns a failure per kind with too many: in a sum, a busy kind hides the others."""
    failures = []
    for kind, each in outcomes.items():
        for reason, count in each.reasons.most_common():
            _say(f"error: {kind}: {reason} ({count} times)")
        if each.reasons.total() > ERROR_SHARE_MAX * each.acknowledged:
            failures.append(f"{each.reasons.total()} errors in {kind}")
    return failures


async def _measure(sampler: Sampler, duration_s: float, results: Path) -> None:
    """Samples until the time is up, and keeps the plot and the figures current."""
    began_s = trio.current_time()
    count = max(SAMPLES_MIN, round(duration_s / SAMPLE_S))
    for number in range(1, count + 1):
        await trio.sleep_until(began_s + duration_s * number / count)
        await sampler.sample()
        minutes = (trio.current_time() - began_s) / 60
        if number == count or number % max(1, count // 60) == 0:
            await trio.Path(results / "soak.svg").write_text(plot(sampler.series, minutes))
            await trio.Path(results / "soak.json").write_text(json.dumps(sampler.series))


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def _refuse(text: str) -> int:
    sys.stderr.write(f"grapevine chaos soak: {text}\n")
    return 2
