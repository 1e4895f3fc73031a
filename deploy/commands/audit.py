"""`grapevine audit`: shows the newest audit entries of all members."""

from __future__ import annotations

import argparse
import json
import time
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.discovery import members_at
from deploy.access_options import add_access
from deploy.commands.common_options import whole_number
from deploy.commands.target import any_member
from deploy.operations.audit_entries import collect, merged

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Shows the newest audit entries of all members, one row for each request. Older ones are in the"
        " members' logs. See docs/operate/audit-log.md."
    )
    add_access(parser)
    parser.add_argument(
        "--count",
        type=whole_number,
        default=50,
        metavar="N",
        help="rows to show, up to 200 (default: %(default)s)",
    )
    parser.add_argument("--json", action="store_true", help="print JSON")


def run(options: argparse.Namespace, screen: Screen) -> int:
    return audit(any_member(options), options.count, screen, as_json=options.json)


def audit(address: Address, count: int, screen: Screen, *, as_json: bool) -> int:
    """Shows up to `count` requests, the newest first. Returns 1 if no member tells its entries."""
    members = trio.run(members_at, address)
    lines, failures = trio.run(collect, members)
    if len(failures) == len(members):
        raise Failed(f"cannot read the audit log: {failures[0]}")
    entries = merged(lines)[:count]
    if as_json:
        print(json.dumps({"entries": entries, "failures": failures}, indent=1))
        return 0
    rows = [
        (
            time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(each["time_ms"] / 1000)),
            *(str(each[name]) for name in ("user", "client", "db", "result", "command")),
        )
        for each in entries
    ]
    if rows:
        screen.rows(("when", "user", "client", "db", "result", "command"), rows)
    else:
        screen.note("no entries since the members started")
    for reason in failures:
        screen.warn(f"no entries from {reason}")
    return 0
