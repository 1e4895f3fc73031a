"""`grapevine down`: stops a local cluster through its launcher, or the cluster of a file over ssh."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from deploy.commands.common_options import BadOptions, add_directory
from deploy.commands.target import local_directory
from deploy.operations.shutdown import down
lazy from deploy.apply.removal import remove
lazy from deploy.apply.stop import stop

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    add_directory(parser)
    parser.add_argument(
        "--force", action="store_true",
        help="also stop a primary that cannot save its data. With --file, also leave out hosts that ssh"
        " cannot reach",
    )  # fmt: skip
    parser.add_argument(
        "--delete", action="store_true",
        help="with --file: delete the cluster from its hosts, with its data and secrets. It asks first",
    )  # fmt: skip


def run(options: argparse.Namespace, screen: Screen) -> int:
    if not options.is_address_from_file:
        if options.delete:
            raise BadOptions("--delete is for a cluster of grapevine apply: give --file, and no address", 2)
        return down(local_directory(options), screen, force=options.force, dry_run=options.dry_run)

    # A script that tidies up after a local cluster must not stop the machines.
    if options.is_file_implied:
        raise BadOptions(f"no local cluster is here. For the one on machines, add -f {options.cluster_file}")
    end = remove if options.delete else stop
    try:
        status = end(options.cluster_file, screen, force=options.force, dry_run=options.dry_run)
    except* KeyboardInterrupt:
        screen.note("interrupted: run the same command to go on")
        status = 130
    return status
