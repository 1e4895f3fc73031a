"""The audit log of the manager: the calls that change something, by the API or the console."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from manage.wire.model import Values
from node.recorders.audit_log import REFUSED, AuditLog, command_text

# A webhook has its secret in its URL.
SECRETS: Final = ("AuthToken", "Passwords", "AuthenticationMode", "Token", "Endpoint", "Message")
_log: Final = AuditLog(lambda: time.time_ns() // 1000)


@contextmanager
def audited(operation: str, arguments: Values, access_key: str, client: str) -> Iterator[None]:
    """Logs the call in the block. A refused one shows only names: other values may be misplaced secrets."""
    result, shown = REFUSED, [name for name in arguments if name.endswith(("Id", "Name"))]
    try:
        yield
        result, shown = "ok", list(arguments)
    finally:
        if not operation.startswith(("Describe", "List", "Get")):
            fields = (f"{name}:{'(redacted)' if name in SECRETS else arguments[name]}" for name in shown)
            user, *words = (each.encode(errors="replace") for each in (access_key or "-", operation, *fields))
            _log.add(operation, user, client, 0, command_text(words), result)
