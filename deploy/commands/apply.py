"""`grapevine apply`: makes machines match one file."""

from __future__ import annotations

import argparse
import os
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.apply.cluster_file import directory_of, read_cluster_file
from deploy.apply.conversion import convert, is_of_setup
from deploy.apply.run import Apply, ApplyOptions
from deploy.commands.common_options import CLUSTER_FILE, BadOptions
from deploy.commands.follow import PASSWORD_VARIABLE
from deploy.commands.status import status
from deploy.commands.target import enter_file

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Compares the file with the hosts, prints the steps between them, asks, and takes them over your ssh."
        " It creates, changes and upgrades a cluster while clients keep working. You can interrupt and repeat"
        " it. See docs/operate/several-machines.md."
    )
    parser.add_argument(
        "cluster_file", type=Path, nargs="?", default=CLUSTER_FILE, metavar="FILE",
        help="the TOML file; the directory of the same name gets the secrets (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument("--switch", action="store_true", help="also move the writes from the file's source")
    parser.add_argument("--renew", action="store_true", help="renew the generated certificates and their CA")


def run(options: argparse.Namespace, screen: Screen) -> int:
    path = options.cluster_file
    if not path.exists():
        return _convert(path, screen, dry_run=options.dry_run)

    wanted = ApplyOptions(
        options.dry_run, options.switch, options.renew, os.environ.get(PASSWORD_VARIABLE, "")
    )
    failure = Apply(read_cluster_file(path), wanted, screen).run()
    if failure or options.dry_run:
        return failure

    status(enter_file(path), screen, as_json=False)  # a file may ask for a cluster that status finds frail
    return 0


def _convert(path: Path, screen: Screen, *, dry_run: bool) -> int:
    directory = directory_of(path)
    if not is_of_setup(directory):
        raise BadOptions(f"{path} does not exist: docs/operate/several-machines.md has one to start from")
    if dry_run:
        screen.note(f"would write {path} from the options that grapevine setup has kept in {directory}")
        return 0

    convert(path)
    screen.note(f"wrote {path} from {directory}, and changed no host. Check its wheel, and run this again")
    return 0
