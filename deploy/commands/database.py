"""`grapevine database`: makes a database with keys spread or whole."""

from __future__ import annotations

import argparse
import math
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.crossslot import SPLITS
from client.inspection.discovery import members_at
from client.settings import values_at
from client.units import duration, size
from deploy.access_options import add_access
from deploy.commands.common_options import database, whole_number
from deploy.commands.target import any_member
from deploy.following.acceptance import accepting, refusal, unaccepted
from deploy.operations.database_kind import DatabaseChange
from deploy.operations.kind_check import check_change
from deploy.operations.settings import change_settings
from node.config.argument_parser import Parser
from node.engine.data.database_layout import Place

if TYPE_CHECKING:
    from deploy.commands.screen import Screen
    from deploy.operations.kind_plan import KindPlan

PROBLEMS: Final = ("memory", "traffic")
AGAIN: Final = "No key is lost, and the same command finishes the change"
SPLIT: Final = f"with {SPLITS} yes, simple ones across slots are split, and other clients may see a part"
NOT_SPLIT: Final = (
    f"those across slots get CROSSSLOT. set_many and redis-py's pipeline() need {SPLITS} yes, which"
    " --split-batches sets"
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Makes a database sharded (spread) or unsharded (whole), with its keys. Its clients wait meanwhile,"
        " and the other databases are served. See docs/use/databases.md."
    )
    actions = parser.add_subparsers(dest="action", metavar="ACTION", required=True, parser_class=Parser)

    spread = actions.add_parser(
        "spread", help="make a database sharded: it uses all shards, as a cache should"
    )
    spread.add_argument(
        "--watch", type=whole_number, default=3, metavar="S",
        help="first watch its requests with MONITOR for this many seconds (default: %(default)s)",
    )  # fmt: skip
    spread.add_argument(
        "--split-batches", action="store_true",
        help=f"first set {SPLITS} yes, which set_many and redis-py's pipeline() need in a sharded database",
    )  # fmt: skip

    whole = actions.add_parser(
        "whole", help="make a database unsharded: on one shard, any keys work together"
    )
    whole.set_defaults(watch=0, split_batches=False)

    for each in (spread, whole):
        each.add_argument("number", type=database, metavar="N", help="the database")
        each.add_argument(
            "--accept", type=_problems, action="extend", default=[], metavar="NAME,...",
            help=f"go on despite these problems: {', '.join(PROBLEMS)}",
        )  # fmt: skip
        add_access(each)


def _problems(text: str) -> list[str]:
    if not set(names := text.split(",")) <= set(PROBLEMS):
        raise argparse.ArgumentTypeError(f"{text!r} names no problems: they are {' and '.join(PROBLEMS)}")
    return names


def run(options: argparse.Namespace, screen: Screen) -> int:
    target = Place(options.number, whole=options.action == "whole")
    address = any_member(options)
    change = DatabaseChange(address, target, screen.progress)
    try:
        plan = trio.run(partial(change.plan, waits=not options.dry_run))
        if plan is None:
            screen.note(f"database {target.number} is {target.kind}")
        else:
            _check(plan, options, screen)
        if options.dry_run:
            return 0
        if plan is not None and not screen.goes_on():
            return 1

        # Before the change, so that no client meets a refusal in between.
        if options.split_batches:
            change_settings(trio.run(members_at, address), [(SPLITS, "yes")], (), screen, dry_run=False)
    except Failed as error:
        screen.failed(f"{error}. Nothing was changed")
        return 1
    return 0 if plan is None else _perform(change, target, options.accept, screen)


def _check(plan: KindPlan, options: argparse.Namespace, screen: Screen) -> None:
    """Prints the plan. Raises Failed if something forbids it."""
    is_one = plan.target.whole or len(plan.shards) == 1
    where = f"the shard of {plan.home.view.address}" if is_one else f"{len(plan.shards)} shards"
    screen.note(f"database {plan.target.number}: {plan.keys:,} keys ({size(plan.size_bytes)}) go to {where}")
    screen.note(f"pause: its clients wait for about {duration(math.ceil(plan.pause_s))}")

    splits_batches = options.split_batches or trio.run(values_at, plan.home.view).get(SPLITS) == "yes"
    if not plan.target.whole:
        screen.note(f"transactions: {SPLIT if splits_batches else NOT_SPLIT}")
    if shortage := plan.shortage():
        raise Failed(shortage)

    screen.progress("looking at the traffic")
    check = partial(check_change, plan, options.watch, splits_batches=splits_batches)
    findings = accepting(trio.run(check), options.accept)
    screen.quiet()
    names = {each.name for each in findings}
    if "memory" not in names:
        more_bytes = max(map(plan.copy_bytes, plan.shards))
        screen.note(f"memory: it fits. During the change, a node needs up to {size(more_bytes)} more")
    if names <= {"memory"}:
        screen.note("traffic: nothing was seen that forbids it")
    for each in findings:
        if not each.blocks:
            screen.warn(each.text)
    if problems := unaccepted(findings, ()):
        raise Failed(refusal(problems))


def _perform(change: DatabaseChange, target: Place, accepted: list[str], screen: Screen) -> int:
    status = 0
    try:
        trio.run(partial(change.run, may_overfill="memory" in accepted))
        screen.quiet()
        screen.note(
            f"database {target.number} is {target.kind}. Its clients waited for {change.pause_s:.1f} s"
        )
    except* Failed as errors:
        screen.failed(f"{errors.exceptions[0]}. {AGAIN}")
        status = 1
    except* KeyboardInterrupt:
        screen.failed(f"interrupted. {AGAIN}")
        status = 130
    return status
