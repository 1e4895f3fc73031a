"""`grapevine drain`: moves the primaries off a machine, and checks that the cluster can do without it."""

from __future__ import annotations

import argparse
from functools import partial
from typing import TYPE_CHECKING

import trio

from client.slot_moves import Interrupted
from deploy.access_options import add_access
from deploy.commands.target import any_member
from deploy.local.interrupts import until_interrupted
from deploy.machines.draining import drain

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Prepares a machine for maintenance. Waits until the other machines are healthy, and lets their"
        " replicas take over from its primaries. No write is lost. See docs/operate/several-machines.md."
    )
    parser.add_argument("machine", metavar="MACHINE", help="its IP address or name")
    add_access(parser)


def run(options: argparse.Namespace, screen: Screen) -> int:
    steps = partial(drain, any_member(options), options.machine, screen, dry_run=options.dry_run)
    try:
        return trio.run(until_interrupted, steps)
    except Interrupted:
        screen.note("interrupted: the machine may still have primaries. Run the same command to resume")
        return 130
