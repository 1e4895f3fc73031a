"""Runs Grapevine and a Valkey Cluster on three hosts in private namespaces, takes both through the same
pauses, network partitions and packet loss, and prints what their clients saw.

Exit status: 1 if Grapevine did worse than the peer or served again too late, 2 if the comparison could not
start, 3 if it ended early.
"""

import argparse
import json
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Final

from chaos.hiccups.clients import CLIENTS, Client
from chaos.hiccups.run import Plan, Result
from chaos.hiccups.troubles import GROUPS
from chaos.lifecycle import machine
from chaos.lifecycle.cli import check_settings, program_argument
from deploy.local.spawn import grapevine_argv

type Titles = Mapping[str, str]  # by name

CLIENT_TITLES: Final = {client.name: client.title for client in CLIENTS}
GROUP_TITLES: Final = {
    group: {kind: each.title for kind, each in troubles.items()} for group, troubles in GROUPS.items()
}


def _names(known: Sequence[str], text: str) -> list[str]:
    names = [each.strip() for each in text.split(",")]
    for name in names:
        if name not in known:
            raise argparse.ArgumentTypeError(f"{name!r} is none of {', '.join(known)}")
    return names


def _all_kinds(groups: Mapping[str, Titles]) -> list[str]:
    return [kind for kinds in groups.values() for kind in kinds]


def _kinds(groups: Mapping[str, Titles], text: str) -> list[str]:
    names = _names([*groups, *_all_kinds(groups)], text)
    return [kind for name in names for kind in groups.get(name, [name])]


def _epilog(clients: Titles, groups: Mapping[str, Titles]) -> str:
    lines = []
    for group, kinds in groups.items():
        lines += [f"kinds in the group {group}:"]
        lines += [f"  {kind:18}{title}" for kind, title in kinds.items()]
    return "\n".join([*lines, "clients:", *(f"  {name:18}{title}" for name, title in clients.items())])


def build_parser(
    clients: Titles = CLIENT_TITLES, groups: Mapping[str, Titles] = GROUP_TITLES
) -> argparse.ArgumentParser:
    """The options of a comparison with these clients, and these groups of kinds."""
    names = list(clients)
    parser = argparse.ArgumentParser(
        prog="grapevine chaos hiccups",
        description=__doc__,
        epilog=_epilog(clients, groups),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add(
        "--kinds",
        type=partial(_kinds, groups),
        default=_all_kinds(groups),
        metavar="A,B,...",
        help="run these kinds or groups (default: all)",
    )
    add(
        "--clients",
        type=partial(_names, names),
        default=names,
        metavar="A,B,...",
        help="run these clients (default: all)",
    )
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
    parser = build_parser()
    options = parser.parse_args(argv)
    check_settings(parser, options)
    return compare(options, [client for client in CLIENTS if client.name in options.clients])


def compare(options: argparse.Namespace, clients: list[Client]) -> int:
    """Runs one or more clients with the options of `build_parser`; returns the exit status."""
    plan = Plan(options.kinds, options.program or grapevine_argv([]), options.peer[0], options.set, clients)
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
