"""`grapevine rebalance`: balances the shards of a running cluster, local or remote."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from deploy.access_options import add_access
from deploy.commands.target import any_member
from deploy.operations.rebalancing import (
    rebalance,
)

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Moves slots between the shards of any running cluster until they are balanced, while clients keep"
        " working. Moves a replica if one machine or zone has all copies of a shard, and spreads"
        " the primaries over the machines by planned failovers. Prints the plan first. Ctrl-C is safe."
    )
    add_access(parser)
    parser.add_argument("--use-empty", action="store_true", help="turn unassigned nodes into new shards")
    parser.add_argument(
        "--by", choices=("slots", "keys", "memory", "ops"), default="slots",
        help="the quantity to balance; ops is CPU time and needs cluster-slot-stats-enabled (default:"
        " %(default)s)",
    )  # fmt: skip
    parser.add_argument("--dry-run", action="store_true", help="print the plan and change nothing")


def run(options: argparse.Namespace, screen: Screen) -> int:
    address = any_member(options)
    return rebalance(address, screen, by=options.by, dry_run=options.dry_run, use_empty=options.use_empty)
