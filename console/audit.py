"""The console's own audit lines, which have the browser's address, and the list for the whole cluster."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final

import trio

from client.node_view import NodeView, Views
from client.resp import ErrorReply, Reply
from client.topology import Address
from console.authentication import HttpRefusal, Json, browser_address
from console.data_connection import as_bytes, as_int, as_list, open_member
from console.sessions import LoginSession
from node.config.redis_conf import BY_ANY_NAME
from node.engine.requests.reply import POLL_NAME
from node.monitoring.audit_log import AuditLog, Entry, command_text

ROWS_MAX: Final = 200
ENTRIES_MAX: Final = 10_000  # of all members together
SAME_MS: Final = 2_000  # lines of different processes within this time may be about one request
_NO_FIELDS: Final = ("name", "sure", "typed", "db")


def record(audit: AuditLog, session: LoginSession, words: Sequence[bytes], db: int, result: str) -> None:
    """Logs what the browser of the present request has done. `words` have no secrets."""
    user = (session.login.user or "default").encode(errors="replace")
    audit.add(command_text(words[:1]), user, browser_address.get(), db, command_text(words), result)


def action_words(name: str, arguments: Json) -> list[bytes]:
    """A button's action with its fields."""
    fields = {key: value for key, value in arguments.items() if key not in _NO_FIELDS and value != ""}
    parameter = BY_ANY_NAME.get(str(fields.get("parameter")).lower())
    if "value" in fields and parameter is not None and parameter.secret:
        fields["value"] = "(redacted)"
    return [str(word).encode(errors="replace") for word in (f"console:{name}", *chain(*fields.items()))]


def merged(lines: Iterable[tuple[str, bool, Entry]]) -> list[Json]:
    """One row for each request, newest first. A request leaves a line on each process that it passes.

    Args:
        lines: the process, whether clients pass through it (a router or a console), and its entry.
    """
    groups: list[list[tuple[str, bool, Entry]]] = []
    latest: dict[tuple[str, int, str], list[tuple[str, bool, Entry]]] = {}
    for line in sorted(lines, key=lambda each: (-each[2].time_ms, not each[1])):
        process, is_entrance, entry = line
        group = latest.get((entry.user, entry.db, entry.command))
        if (
            group is None
            or group[0][2].time_ms - entry.time_ms > SAME_MS
            or any(process == other or (is_entrance and is_too) for other, is_too, _ in group)
        ):
            if len(groups) == ROWS_MAX:
                break
            groups.append(group := [])
            latest[entry.user, entry.db, entry.command] = group
        group.insert(0 if is_entrance else len(group), line)
    return [
        group[0][2]._asdict() | {"lines": [[process, entry.client] for process, _, entry in group]}
        for group in groups
    ]


async def list_audit(own: AuditLog, members: Views, _arguments: Json) -> Json:
    """The latest entries of all members and of this console. Raises HttpRefusal if all members refuse."""
    lines: list[tuple[str, bool, Entry]] = []
    failures = {at: HttpRefusal(502, each) for at, each in members.items() if isinstance(each, str)}

    async def ask(address: Address, is_router: bool) -> None:
        try:
            async with open_member(address) as member:
                await member.ask("HELLO", 2, "SETNAME", POLL_NAME)  # a proxy then lists only its own
                (reply,) = await member.pipeline([("AUDITLOG", "GET", ENTRIES_MAX // len(members))])
            if isinstance(reply, ErrorReply) and reply.text.startswith("ERR unknown command"):
                raise HttpRefusal(409, f"{address} has no AUDITLOG: upgrade it")
            lines.extend((str(address), is_router, _read_entry(each)) for each in as_list(reply))
        except HttpRefusal as error:
            failures[address] = error

    async with trio.open_nursery() as nursery:
        for address, each in members.items():
            if isinstance(each, NodeView):
                nursery.start_soon(ask, address, each.role == "router")
    if len(failures) == len(members):
        raise min(failures.values(), key=lambda each: each.status)
    listed = {entry for _, is_router, entry in lines if is_router}  # a router shares its log with its console
    lines += [("console", True, entry) for entry in own.newest() if entry not in listed]
    return {"entries": merged(lines), "failures": sorted(set(map(str, failures.values())))}


def _read_entry(reply: Reply) -> Entry:
    time_ms, user, client, db, result, command, *_ = as_list(reply)
    return Entry(as_int(time_ms), _text(user), _text(client), as_int(db), _text(result), _text(command))


def _text(reply: Reply) -> str:
    return as_bytes(reply).decode("ascii", "replace")
