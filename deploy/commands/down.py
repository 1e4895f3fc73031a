"""`grapevine down`: asks the launcher of a local cluster to stop it."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from deploy.commands.common_options import add_directory
from deploy.commands.target import local_directory
from deploy.operations.shutdown import down

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    add_directory(parser)
    parser.add_argument("--force", action="store_true", help="also stop a primary that cannot save its data")


def run(options: argparse.Namespace, screen: Screen) -> int:
    return down(local_directory(options), screen, force=options.force, dry_run=options.dry_run)
