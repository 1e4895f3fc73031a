"""`grapevine bench all`: everything we claim in figures, measured side by side, one JSON file for each kind.

The page is made from the files afterwards: `python -m bench.results_page DIR`. A section that fails is
reported and the others go on; its file stays what it was.
"""

import argparse
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench import exchanges
from bench.eviction import TRACE_HELP
from bench.harness.client import CommandRefused
from bench.harness.load import PROGRAM, LoadFailed
from bench.harness.measure import commit, machine
from bench.harness.result_files import write_figures
from bench.harness.servers import memcached_kind, newest_kinds
from bench.harness.traces import BadTrace
from bench.registry import DEFAULT_SECTIONS, SECTIONS
from bench.sections import Workspace, say
from chaos.launching import ServerFailed
from chaos.lifecycle.machine import Unavailable

WITHOUT_VALKEY: Final = ("memcached", "timing", "proxies", "routes", "outages")


def build_parser() -> argparse.ArgumentParser:
    total_s = sum(section.about_s for section in DEFAULT_SECTIONS.values())
    about = "\n".join(f"  {name:12}{each.about_s:4} s  {each.title}" for name, each in SECTIONS.items())
    parser = argparse.ArgumentParser(
        prog="grapevine bench all",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description=f"Runs all benchmarks beside the peers, in about {total_s // 60 + 1} minutes.",
        epilog=f"sections:\n{about}",
    )
    parser.add_argument(
        "sections", nargs="*", metavar="SECTION", help="only these (default: all but sentinel and large)"
    )
    parser.add_argument(
        "--out", type=Path, default=Path("bench/results/all"), metavar="DIR",
        help="where to write the results, a JSON file for each section (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "--trace", action="append", default=[], help=f"for eviction, repeatable. {TRACE_HELP}"
    )
    parser.add_argument("--quick", action="store_true", help="one short run of each, too noisy to quote")
    return parser


def main(words: Sequence[str] | None = None) -> int:
    """Runs the sections; returns the exit status: 1 if one failed."""
    parser = build_parser()
    options = parser.parse_args(words)
    unknown = [name for name in options.sections if name not in SECTIONS]
    if unknown:
        parser.exit(2, f"{parser.prog}: no section {unknown[0]} (choose from {', '.join(SECTIONS)})\n")
    if shutil.which(PROGRAM) is None:
        return _failed(f"{PROGRAM} is not installed (Debian, Ubuntu: apt-get install redis-tools)")

    ours, *peers = newest_kinds()
    if all(kind.name != "redis" for kind in peers):
        say(
            "redis-server is not installed, so nothing is compared"
            " (Debian, Ubuntu: apt-get install redis-server)"
        )

    kinds = [*peers, ours]
    facts = machine()
    versions = ", ".join(f"{kind.name} {kind.version}" for kind in kinds)
    say(
        f"{facts['cpu']}, {facts['cores']} cores, Linux {facts['kernel']}; {versions},"
        f" commit {commit() or 'unknown'}"
    )

    status = 0
    with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as name:
        place = Workspace(Path(name), kinds, options.quick, options.trace)
        for chosen in options.sections or DEFAULT_SECTIONS:
            benchmark, began = SECTIONS[chosen], time.monotonic()
            assert benchmark.section is not None
            say(f"\n{chosen}: {benchmark.title} (about {benchmark.about_s} s)")

            try:
                figures = benchmark.section(place)
                used = [kind for kind in kinds if kind.name != "valkey" or chosen not in WITHOUT_VALKEY]
                if chosen == "rate_limits":
                    used = [ours]
                if chosen in ("exchanges", "cores", "sentinel", "large"):
                    used = exchanges.compared_kinds()
                if chosen in ("peers", "memcached"):
                    used += filter(None, [memcached_kind()])
                write_figures(options.out / f"{chosen}.json", {"quick": options.quick, **figures}, used)
            except (LoadFailed, ServerFailed, CommandRefused, BadTrace, Unavailable) as error:
                status = _failed(f"{chosen}: {error}")
            except OSError as error:
                status = _failed(f"{chosen}: {error.filename or options.out}: {error.strerror}")
            except KeyboardInterrupt:
                return 130
            say(f"{chosen}: {time.monotonic() - began:.0f} s")

    say(f"\nfigures: {options.out} (the page: python -m bench.results_page {options.out})")
    return status


def _failed(text: str) -> int:
    print(f"grapevine bench all: {text}", file=sys.stderr)
    return 1


if __name__ == "__main__":
    raise SystemExit(main())
