"""`grapevine remove`: takes a machine out of a cluster for good, whether it runs or is lost."""

from __future__ import annotations

import argparse
from functools import partial
from typing import TYPE_CHECKING

import trio

from client.slot_moves import Interrupted
from deploy.access_options import add_access
from deploy.commands.target import any_member
from deploy.local.interrupts import until_interrupted
from deploy.machines.removal import remove

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Removes all nodes and routers of a machine from its cluster, while clients keep working. If the"
        " machine runs, other nodes get its data first. To replace it, start the new machine before. See"
        " docs/operate/by-hand.md."
    )
    parser.add_argument("machine", metavar="MACHINE", help="its IP address or name")
    parser.add_argument("--shards", type=int, metavar="N", help="shards afterwards (default: as many as now)")
    parser.add_argument("--replicas", type=int, metavar="N", help="replicas of each shard afterwards")
    add_access(parser)


def run(options: argparse.Namespace, screen: Screen) -> int:
    steps = partial(
        remove,
        any_member(options),
        options.machine,
        screen,
        shards=options.shards,
        replicas=options.replicas,
        dry_run=options.dry_run,
    )
    try:
        return trio.run(until_interrupted, steps)
    except Interrupted:
        screen.note("interrupted: the cluster is consistent. Run the same command to resume")
        return 130
