"""`grapevine scale`: its options, and the way to scale each kind of cluster."""

from __future__ import annotations

import argparse
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.slot_moves import Interrupted
from client.topology import Address
from deploy.access_options import add_access
from deploy.commands.common_options import BadOptions, add_directory
from deploy.commands.target import directory_or_address
from deploy.local.interrupts import until_interrupted
from deploy.local.record import existing_record
from deploy.operations.autoscaling import Bounds
from deploy.operations.scale_auto import MEGABYTE, AutoscaleOptions, autoscale
from deploy.operations.scale_local import scale, scaling_alone
from deploy.operations.scale_memcached import scale_nodes
from deploy.operations.scale_remote import want
from deploy.operations.scale_routers import scale_routers, settle_routers

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

SIZES: Final = {"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Adds or removes nodes of a cluster that grapevine up supervises, and rebalances the slots while"
        " clients keep working. Prints the plan first. Ctrl-C is safe. With --url, or the address of a"
        " cluster that runs elsewhere (Kubernetes), it reassigns the existing nodes but starts and stops"
        " none. Members without slots become a new cluster."
    )
    wanted = parser.add_mutually_exclusive_group()
    wanted.add_argument("--shards", type=int, metavar="N", help="number of shards (default: unchanged)")
    wanted.add_argument(
        "--nodes", type=int, metavar="N", dest="shards",
        help="number of nodes, for a cluster started with --engine memcached",
    )  # fmt: skip
    parser.add_argument(
        "--ending", type=_node_ports, default=(), metavar="NODE,...",
        help="replicas or memcached nodes to remove, such as node-11212 (default: the newest)",
    )  # fmt: skip
    parser.add_argument("--replicas", type=int, metavar="N", help="replicas per shard (default: unchanged)")
    parser.add_argument(
        "--routers", type=int, metavar="N",
        help="number of routers behind the same ports (default: unchanged)",
    )  # fmt: skip
    add_directory(parser)
    parser.add_argument("--dry-run", action="store_true", help="print the plan and change nothing")
    _add_auto(parser)
    add_access(parser, optional=True)


def _node_ports(text: str) -> tuple[int, ...]:
    """Parses a list such as `node-11212,node-11213` into ports."""
    return tuple(int(each.removeprefix("node-")) for each in text.split(","))


def _add_auto(scale: argparse.ArgumentParser) -> None:
    auto = scale.add_argument_group(
        "with --auto",
        "Monitors the cluster until Ctrl-C, and changes the number of shards when their mean stays"
        " outside a bound. Prints the reason for each change.",
    )
    auto.add_argument("--auto", action="store_true", help="scale automatically by memory use and load")
    auto.add_argument(
        "--min", type=int, default=1, metavar="N", help="minimum number of shards (default: %(default)s)"
    )
    auto.add_argument(
        "--max", type=int, default=12, metavar="N", help="maximum number of shards (default: %(default)s)"
    )
    auto.add_argument(
        "--memory", metavar="LOW-HIGH", help="percent of maxmemory, or sizes such as 1gb-3gb (default: 30-75)"
    )
    auto.add_argument(
        "--load", default="20-70", metavar="LOW-HIGH",
        help="CPU use of a primary's commands, in percent of one core (default: %(default)s)",
    )  # fmt: skip
    auto.add_argument(
        "--after", type=float, default=60, metavar="S",
        help="seconds above the upper bound before scaling out; scaling in waits ten times as long"
        " (default: %(default)s)",
    )  # fmt: skip
    auto.add_argument(
        "--cool-down", type=float, default=300, metavar="S",
        help="minimum seconds between two changes (default: %(default)s)",
    )  # fmt: skip


def run(options: argparse.Namespace, screen: Screen) -> int:
    shards, replicas, dry_run = options.shards, options.replicas, options.dry_run
    if options.routers is not None:
        return _scale_routers(options, screen)

    target = directory_or_address(options)
    if isinstance(target, Address):
        if options.auto:
            raise BadOptions(
                "--auto starts and stops nodes, so it needs a local cluster: pass its directory with --dir"
            )
        if options.ending:
            screen.note("warning: --ending is ignored without --dir: the members choose which replicas leave")
        return _scale_remote(target, options, screen)
    if options.auto:
        screen.asks = False
        return _autoscale(target, options, screen)
    if not existing_record(target).has_members:
        if replicas:
            screen.note("--replicas is ignored, because memcached nodes have none")
        with scaling_alone(target):
            return scale_nodes(target, shards, screen, dry_run=dry_run, ending=options.ending)
    steps = partial(scale, target, shards, replicas, screen, dry_run=dry_run, ending=options.ending)
    return trio.run(until_interrupted, steps)


def _scale_remote(address: Address, options: argparse.Namespace, screen: Screen) -> int:
    steps = partial(want, address, options.shards, options.replicas, screen, dry_run=options.dry_run)
    try:
        return trio.run(until_interrupted, steps)
    except Interrupted:
        screen.note("interrupted: the cluster is consistent. Run the same command to resume")
        return 130


def _scale_routers(options: argparse.Namespace, screen: Screen) -> int:
    if options.shards is not None or options.replicas is not None or options.ending or options.auto:
        raise BadOptions("--routers changes only the routers: scale the nodes with another command", 2)

    target = directory_or_address(options)
    if isinstance(target, Address):
        trio.run(partial(settle_routers, target, options.routers, screen, dry_run=options.dry_run))
        return 0

    with scaling_alone(target):
        trio.run(partial(scale_routers, target, options.routers, screen, dry_run=options.dry_run))
    return 0


def _autoscale(directory: Path, options: argparse.Namespace, screen: Screen) -> int:
    if options.shards is not None or options.replicas is not None:
        raise BadOptions("--auto chooses the number of shards: use --min and --max", 2)
    try:
        requested = AutoscaleOptions(
            options.min, options.max, parse_bounds(options.memory) if options.memory else None,
            parse_bounds(options.load), options.after, options.cool_down,
        )  # fmt: skip
    except ValueError as error:
        raise BadOptions(str(error), 2) from None
    return autoscale(directory, requested, screen, dry_run=options.dry_run)


def parse_bounds(text: str) -> Bounds:
    """Parses percentages (`30-75`) or sizes (`1gb-3gb`). Sizes are converted to MB.

    Raises:
        ValueError: it is neither.
    """
    found = re.fullmatch(r"(\d+)(?:([kmgt]?)b)?-(\d+)(?:([kmgt]?)b)?", text.lower().replace("%", ""))
    if found is None or (found[2] is None) != (found[4] is None):
        raise ValueError(
            f"{text!r} is neither a percent range, such as 30-75, nor a size range, such as 1gb-3gb"
        )
    low, high = int(found[1]), int(found[3])
    if found[2] is None:
        return Bounds(low, high)
    return Bounds(low * SIZES[found[2]] / MEGABYTE, high * SIZES[found[4]] / MEGABYTE, " MB")
