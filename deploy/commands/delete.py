"""`grapevine delete`: deletes the keys that match a pattern."""

from __future__ import annotations

import argparse
import os
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.topology import Address
from deploy.access_options import add_access
from deploy.commands.common_options import database
from deploy.commands.target import any_member
from deploy.operations.pattern_deletion import PatternDeletion, glob_of
from node.recorders.audit_log import quoted

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Counts the matching keys, shows some, asks, and then deletes them with your user's rights, also"
        " through failovers and slot moves. See docs/use/deleting-keys.md."
    )
    parser.add_argument(
        "--match", required=True, metavar="PATTERN",
        help="a pattern as for SCAN, such as 'user:*'; \\xff stands for a byte",
    )  # fmt: skip
    parser.add_argument(
        "--db", type=database, metavar="N", help="the database (default: the one in --url, or 0)"
    )
    parser.add_argument("--yes", action="store_true", help="delete without asking")
    add_access(parser)


def run(options: argparse.Namespace, screen: Screen) -> int:
    address = any_member(options)
    in_url = options.url.database if options.url else 0
    number = in_url if options.db is None else options.db
    return delete(address, options.match, number, screen, agreed=options.yes, dry_run=options.dry_run)


def delete(
    address: Address,
    pattern: str,
    database: int,
    screen: Screen,
    *,
    agreed: bool,
    dry_run: bool = False,
) -> int:
    """Counts, asks unless `agreed`, and deletes. Returns 0 if no matching key is left, 130 after Ctrl-C."""
    deletion = PatternDeletion(glob_of(os.fsencode(pattern)), database, screen.progress)
    status = 0
    try:
        trio.run(deletion.count, address)
        screen.quiet()
        found = "1 key matches" if deletion.matches == 1 else f"{deletion.matches:,} keys match"
        screen.note(f"{found} in database {database}{', such as' if deletion.samples else ''}")
        for key in deletion.samples:
            screen.note(f"  {quoted(key)}")
        if dry_run or (not agreed and not deletion.matches):
            return 0
        if not agreed and not screen.confirm("delete"):
            return 1
        trio.run(deletion.delete, address)
        screen.quiet()
        (screen.failed if deletion.refused else screen.note)(deletion.outcome())
    except* Failed as errors:
        screen.failed(f"{errors.exceptions[0]} ({deletion.outcome()})")
        status = 1
    except* KeyboardInterrupt:
        screen.failed(f"interrupted ({deletion.outcome()}). Run it again to delete the rest")
        status = 130
    return status or int(deletion.refused > 0)
