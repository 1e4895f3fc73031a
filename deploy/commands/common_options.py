"""The options that commands share: the ways to name a cluster, --dry-run and --yes."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Final

from deploy.access_options import add_access
from deploy.commands.table import CHANGING, TALKING
from node.config.argument_parser import Parser, command_parsers

DIRECTORY: Final = Path(".cluster")
CLUSTER_FILE: Final = Path("cluster.toml")


class BadOptions(Exception):
    """The options cannot be used. The text says why, and `status` is the exit status."""

    def __init__(self, text: str, status: int = 1) -> None:
        super().__init__(text)
        self.status = status


def whole_number(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number")
    return int(text)


def database(text: str) -> int:
    if not text.isdecimal() or int(text) >= 1 << 31:
        raise argparse.ArgumentTypeError(f"{text!r} is not the number of a database")
    return int(text)


def add_directory(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, metavar="DIR", dest="cluster_directory",
        help=f"the cluster's directory (default: {DIRECTORY})",
    )  # fmt: skip


def add_common_options(parser: Parser) -> None:
    """Gives each command the common options that it lacks."""
    parser.set_defaults(
        dry_run=False, yes=False, password=None, cluster_directory=None, cluster_file=None,
        skips_cluster_here=False, is_address_from_file=False, is_file_implied=False,
    )  # fmt: skip

    for name, each in command_parsers(parser):
        each.set_defaults(changes=name in CHANGING)
        if name.partition(" ")[0] in TALKING:
            if not each.has_option("--url"):
                add_access(each, optional=True)
            if not each.has_option("--dir"):
                each.add_argument(
                    "--dir", type=Path, metavar="DIR", dest="cluster_directory",
                    help="take the address, the login and TLS from this directory of grapevine up"
                    f" (default: {DIRECTORY}, if it holds a cluster and no address is given)",
                )  # fmt: skip
            each.add_argument(
                "-f", "--file", type=Path, metavar="FILE", dest="cluster_file",
                help="take the address, the login and TLS from this file of grapevine apply (default:"
                f" {CLUSTER_FILE}, if it has been applied and no other cluster is here or named)",
            )  # fmt: skip
            each.add_argument("--no-auth-warning", action="store_true", help="do not warn about -a")

        if name in CHANGING:
            if not each.has_option("--dry-run"):
                each.add_argument(
                    "--dry-run", action="store_true", help="say what would happen, and change nothing"
                )
            if not each.has_option("--yes"):
                each.add_argument("--yes", action="store_true", help="do not ask")
