"""The console's own audit lines, which have the browser's address, and the list for the whole cluster."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import Final

from client.inspection.node_view import Views
from console.authentication import HttpRefusal, Json, browser_address
from console.sessions import LoginSession
from deploy.operations.audit_entries import collect, merged
from node.config.redis_conf import BY_ANY_NAME
from node.recorders.audit_log import AuditLog, command_text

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


async def list_audit(own: AuditLog, members: Views, _arguments: Json) -> Json:
    """The latest entries of all members and of this console. Raises HttpRefusal if all members refuse."""
    lines, failures = await collect(members)
    if len(failures) == len(members):
        raise min(map(HttpRefusal.of_member, failures), key=lambda each: each.status)
    listed = {entry for _, is_router, entry in lines if is_router}  # a router shares its log with its console
    lines += [("console", True, entry) for entry in own.newest() if entry not in listed]
    return {"entries": merged(lines), "failures": failures}
