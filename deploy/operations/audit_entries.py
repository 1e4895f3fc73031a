"""The newest audit entries of a whole cluster, for `grapevine audit` and the console."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from client.call import connect
from client.connection import NoAnswer
from client.inspection.node_view import NodeView, Views, ask_each
from client.resp import ErrorReply, Reply
from node.engine.requests.reply import POLL_NAME
from node.recorders.audit_log import REFUSED, Entry

ROWS_MAX: Final = 200
ENTRIES_MAX: Final = 10_000  # of all members together
SAME_MS: Final = 2_000  # lines of different processes within this time may be about one request

type Line = tuple[str, bool, Entry]
"""The process, whether clients pass through it (a router or a console), and its entry."""


async def collect(members: Views) -> tuple[list[Line], list[str]]:
    """The lines of all members, and the reason for each member that gives none."""
    lines: list[Line] = []
    failures = [each for each in members.values() if isinstance(each, str)]

    async def ask(view: NodeView) -> None:
        try:
            async with connect(view.address) as member:
                await member.request("HELLO", 2, "SETNAME", POLL_NAME)  # a proxy then lists only its own
                reply = await member.request("AUDITLOG", "GET", ENTRIES_MAX // len(members))
        except NoAnswer as error:
            failures.append(str(error))
            return
        if isinstance(reply, ErrorReply):
            failures.append(f"{view.address}: {reply.text}")
        for entry in filter(None, map(_read_entry, reply if isinstance(reply, list) else ())):
            lines.append((str(view.address), view.role == "router", entry))

    await ask_each(members, ask)
    return lines, sorted(failures)


def _read_entry(reply: Reply) -> Entry | None:
    match reply:
        case [int(time_ms), bytes(user), bytes(client), int(db), bytes(result), bytes(command), *_]:
            return Entry(time_ms, _text(user), _text(client), db, _text(result), _text(command))
    return None


def _text(word: bytes) -> str:
    return word.decode("ascii", "replace")


def merged(lines: Iterable[Line]) -> list[dict[str, Any]]:
    """One row for each request, newest first. A request leaves a line on each process that it passes."""
    groups: list[list[Line]] = []
    latest: dict[tuple[str, int, str, bool], list[Line]] = {}
    for line in sorted(lines, key=lambda each: (-each[2].time_ms, not each[1])):
        process, is_entrance, entry = line
        group = latest.get((entry.user, entry.db, entry.command, entry.result == REFUSED))
        if (
            group is None
            or group[0][2].time_ms - entry.time_ms > SAME_MS
            or any(process == other or (is_entrance and is_too) for other, is_too, _ in group)
        ):
            if len(groups) == ROWS_MAX:
                break
            groups.append(group := [])
            latest[entry.user, entry.db, entry.command, entry.result == REFUSED] = group
        group.insert(0 if is_entrance else len(group), line)
    return [
        group[0][2]._asdict() | {"lines": [[process, entry.client] for process, _, entry in group]}
        for group in groups
    ]
