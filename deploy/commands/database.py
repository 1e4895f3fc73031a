"""`grapevine database`: makes a database with keys spread or whole."""

from __future__ import annotations

import argparse
import math
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.units import duration, size
from deploy.access_options import add_access
from deploy.commands.common_options import database, whole_number
from deploy.commands.target import any_member
from deploy.following.acceptance import accepting, refusal, unaccepted
from deploy.operations.database_kind import DatabaseChange
from deploy.operations.kind_check import check_change
from node.config.argument_parser import Parser
from node.engine.data.database_layout import Place

if TYPE_CHECKING:
    from deploy.commands.screen import Screen
    from deploy.operations.kind_plan import KindPlan

PROBLEMS: Final = ("memory", "traffic")
AGAIN: Final = "No key is lost, and the same command finishes the change"


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Changes the kind of a database, with its keys. Its clients wait meanwhile, and the other databases"
        " are served. See docs/use/endpoints.md."
    )
    actions = parser.add_subparsers(dest="action", metavar="ACTION", required=True, parser_class=Parser)
    spread = actions.add_parser("spread", help="let a database use all shards, as a cache should")
    spread.add_argument(
        "--watch", type=whole_number, default=3, metavar="S",
        help="first watch its requests with MONITOR for this many seconds (default: %(default)s)",
    )  # fmt: skip
    whole = actions.add_parser("whole", help="put a database on one shard, where any keys work together")
    whole.set_defaults(watch=0)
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
    change = DatabaseChange(any_member(options), target, screen.progress)
    try:
        plan = trio.run(partial(change.plan, waits=not options.dry_run))
        if plan is None:
            screen.note(f"database {target.number} is {target.kind}")
            return 0
        _check(plan, options, screen)
    except Failed as error:
        screen.failed(f"{error}. Nothing was changed")
        return 1
    if options.dry_run:
        return 0
    return _perform(change, target, options.accept, screen) if screen.goes_on() else 1


def _check(plan: KindPlan, options: argparse.Namespace, screen: Screen) -> None:
    """Prints the plan. Raises Failed if something forbids it."""
    is_one = plan.target.whole or len(plan.shards) == 1
    where = f"the shard of {plan.home.view.address}" if is_one else f"{len(plan.shards)} shards"
    screen.note(f"database {plan.target.number}: {plan.keys:,} keys ({size(plan.size_bytes)}) go to {where}")
    screen.note(f"pause: its clients wait for about {duration(math.ceil(plan.pause_s))}")
    if shortage := plan.shortage():
        raise Failed(shortage)

    screen.progress("looking at the traffic")
    findings = accepting(trio.run(check_change, plan, options.watch), options.accept)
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
