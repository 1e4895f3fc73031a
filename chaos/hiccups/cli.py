"""Runs Grapevine and a Valkey Cluster on three hosts in private namespaces, takes both through the same
pauses, cuts and packet loss, and prints what their clients saw.

Exit status: 1 if Grapevine failed requests or lost data where the peer did not, 2 if the comparison could not
start, 3 if it ended early.
"""

import argparse
import json
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from chaos.hiccups.run import Plan, Result
from chaos.hiccups.troubles import TROUBLES
from chaos.lifecycle import machine
from chaos.lifecycle.cli import program_argument
from deploy.local.spawn import grapevine_argv


def _kinds(text: str) -> list[str]:
    kinds = [each.strip() for each in text.split(",")]
    for kind in kinds:
        if kind not in TROUBLES:
            raise argparse.ArgumentTypeError(f"{kind!r} is none of {', '.join(TROUBLES)}")
    return kinds


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="grapevine chaos hiccups",
        description=__doc__,
        epilog="kinds:\n" + "\n".join(f"  {kind:16}{each.title}" for kind, each in TROUBLES.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--kinds", type=_kinds, default=list(TROUBLES), metavar="A,B,...", help="run these (default: all)")
    add("--program", type=program_argument, help="test this grapevine (default: the running one)")
    add(
        "--peer",
        type=program_argument,
        default="valkey-server",
        metavar="PROGRAM",
        help="compare with this valkey-server or redis-server (%(default)s)",
    )
    add("--set", action="append", default=[], metavar="NAME=VALUE", help="set a parameter of Grapevine")
    add("--keep-logs", action="store_true", help="keep the servers' logs after a success too")
    return parser


def _run(plan: Plan, directory: Path) -> int:
    began_s = time.monotonic()
    (directory / "plan.json").write_text(json.dumps(asdict(plan)))
    machine.run_privately("chaos.hiccups.run", directory)
    result = Result(**json.loads((directory / "result.json").read_text()))
    if result.begun:
        took_s, worse = time.monotonic() - began_s, ",".join(result.worse)
        summary = [
            f"{took_s:.0f} s on {os.cpu_count()} cores, at load {os.getloadavg()[1]:.1f}.",
            f"Worse than the peer in {len(result.worse)} of {result.begun}: {worse or 'none'}",
            *(f"- {reason}" for reason in result.reasons),
        ]
        sys.stdout.write("\n" + "\n".join(summary) + "\n")
    if not result.failure:
        return int(bool(result.worse))
    _complain(f"at {plan.kinds[result.begun - 1] if result.begun else 'the start'}: {result.failure}")
    return 3 if result.begun else 2


def main(argv: Sequence[str]) -> int:
    """Runs the command with the words after `hiccups`; returns the exit status."""
    options = build_parser().parse_args(argv)
    plan = Plan(options.kinds, options.program or grapevine_argv([]), options.peer[0], options.set)
    directory, keeps_logs = Path(tempfile.mkdtemp(prefix="grapevine-hiccups-")), False
    try:
        machine.check_available()
        status = _run(plan, directory)
        keeps_logs = bool(status or options.keep_logs)
    except machine.Unavailable as error:
        _complain(str(error))
        status = 2
    except KeyboardInterrupt:
        status = 130
    finally:
        if keeps_logs:
            _complain(f"the logs are in {directory}")
        else:
            shutil.rmtree(directory)
    return status


def _complain(text: str) -> None:
    sys.stderr.write(f"grapevine chaos hiccups: {text}\n")
