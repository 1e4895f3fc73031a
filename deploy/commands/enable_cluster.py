"""`grapevine enable-cluster`: turns a replication group into a one-shard cluster without downtime."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from deploy.commands.common_options import add_directory
from deploy.commands.target import local_directory
from deploy.operations.cluster_mode import (
    enable_cluster,
)

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    add_directory(parser)
    parser.add_argument("--yes", action="store_true", help="apply the change (default: only describe it)")
    parser.add_argument(
        "--force",
        action="store_true",
        help="also restart a primary without a replica or files, and lose its data",
    )


def run(options: argparse.Namespace, screen: Screen) -> int:
    agreed = options.yes and not options.dry_run
    return enable_cluster(local_directory(options), screen, agreed=agreed, force=options.force)
