"""The processor time of a stand-alone node in the place of one Redis: one client's GET, and a Celery job.

Both servers run at once, with a password and without snapshots, and take turns. The loads are those that
`bench cores` and `bench exchanges` send through the proxy.
"""

import argparse
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Final

from bench import cores, exchanges
from bench.harness.client import CommandRefused
from bench.harness.job_queues import JOB_QUEUES
from bench.harness.load import LoadFailed
from bench.harness.paired import OURS, Ratio, ratio_of
from bench.harness.servers import grapevine_kind
from chaos.launching import ServerFailed

ROWS: Final = {
    "get-1": cores.ROWS["get-1"],
    "celery": cores.Row(
        JOB_QUEUES["celery"].title, partial(exchanges.load_of, "celery"), exchanges.JOBS_PER_TURN
    ),
}


def measure(names: Sequence[str], directory: Path, rounds: int) -> dict[str, Ratio]:
    """Measures and prints these rows of ROWS.

    Args:
        rounds: the most turns of a server in one row, from 1.
    Raises:
        CommandRefused, LoadFailed, ServerFailed: Redis is missing, or a server or a load has failed.
    """
    peer = exchanges.newest_redis()
    ratios = {}
    with (
        exchanges.lone_server(grapevine_kind(), directory / OURS) as node,
        exchanges.lone_server(peer, directory / "redis") as redis,
    ):
        print(f"{'':32}{f'divided by Redis {peer.version}':26}{'node, us':10}Redis, us")
        for name in names:
            row = ROWS[name]
            if name in JOB_QUEUES and not JOB_QUEUES[name].is_installed():
                print(f"{row.title:32}not measured: {JOB_QUEUES[name].remedy}")
                continue

            turns = exchanges.take_turns(row.load_at, row.count, {OURS: node, "redis": redis}, rounds)
            ours_us, redis_us = ([turn.front_us for turn in turns[server]] for server in (OURS, "redis"))
            ratios[name] = ratio_of(ours_us, redis_us) or Ratio(0)
            print(
                f"{row.title:32}{ratios[name]!s:26}{fmean(ours_us):<10.1f}{fmean(redis_us):.1f}", flush=True
            )
    return ratios


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench stand_alone", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("rows", nargs="*", choices=ROWS, metavar="ROW", help=f"default: {', '.join(ROWS)}")
    parser.add_argument(
        "--rounds", type=int, default=exchanges.ROUNDS, help="at most this many (default: %(default)s)"
    )
    options = parser.parse_args(words)
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")

    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            measure(options.rows or list(ROWS), Path(directory), options.rounds)
    except (CommandRefused, LoadFailed, ServerFailed, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
