"""`grapevine audit`: shows the newest audit entries of all members."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING

import trio

from client.discovery import members_at
from client.errors import Failed
from deploy.audit_entries import collect, merged

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.screen import Screen


def audit(address: Address, count: int, screen: Screen, *, as_json: bool) -> int:
    """Shows up to `count` requests, the newest first. Returns 1 if no member tells its entries."""
    try:
        members = trio.run(members_at, address)
        lines, failures = trio.run(collect, members)
        if len(failures) == len(members):
            raise Failed(f"cannot read the audit log: {failures[0]}")
    except Failed as error:
        screen.failed(str(error))
        return 1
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
