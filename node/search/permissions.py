"""ACL for indexes: a user needs access to every key that the index's prefixes can cover."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from node.engine.requests.databases import hides, layout_for
from node.engine.requests.reply import CommandError
from node.engine.structures.whole_databases import may_begin_stored_name
from node.search.words import quoted, unescape

if TYPE_CHECKING:
    from node.engine.requests.acl import Selector
    from node.engine.requests.session import Session
    from node.search.schema import Schema

READ: Final = 1
READ_WRITE: Final = 3
_DENIED_KEY: Final = 2
_PREFIX_PATTERN: Final = re.compile(rb"((?:[^*?[\\]|\\.)*+)\*+", re.DOTALL)


def permits(session: Session, args: list[bytes], schema: Schema, access: int = READ) -> bool:
    """Whether one selector of the user allows both this command and this access to all prefixes."""
    if any(hides(session, prefix) for prefix in schema.prefixes):
        return False
    if not session.user.limited:
        return True
    command = session.engine.registry.get(args[0].lower().decode())
    assert command is not None
    return any(
        _has_command(selector, command.number, schema.name)
        and all(_has_prefix(session, selector, prefix, access) for prefix in schema.prefixes)
        for selector in session.user.selectors
    )


def require(session: Session, args: list[bytes], schema: Schema, access: int = READ) -> None:
    """Unless `permits`, adds an entry to ACL LOG and raises CommandError."""
    if permits(session, args, schema, access):
        return
    if (log := session.engine.acl_log) is not None:
        patterns = b" ".join(prefix + b"*" for prefix in schema.prefixes)
        log.denied(session, _DENIED_KEY, "toplevel" if session.may_block else "multi", patterns)
    verb = "read" if access == READ else "read and write"
    raise CommandError(
        f"NOPERM No permissions to {verb} all keys with the prefixes of index {quoted(schema.name)}"
    )


def _has_command(selector: Selector, number: int, index: bytes) -> bool:
    return (
        selector.all_commands
        or bool(int.from_bytes(selector.commands, "little") >> number & 1)
        or index.lower() in selector.first_words.get(number, ())
    )


def _has_prefix(session: Session, selector: Selector, prefix: bytes, access: int) -> bool:
    """Key patterns apply to stored names. Where databases are isolated, they also apply to the client's."""
    stored = session.prefix + prefix
    if not selector.reaches(session.database_number, stored):
        return False
    if _covers(selector, stored, access):
        return True
    return (
        layout_for(session).isolated
        and not may_begin_stored_name(prefix)
        and _covers(selector, prefix, access)
    )


def _covers(selector: Selector, prefix: bytes, access: int) -> bool:
    return selector.all_keys or any(
        allowed & access == access
        and (literal := _PREFIX_PATTERN.fullmatch(pattern))
        and prefix.startswith(unescape(literal[1]))
        for pattern, allowed in selector.keys
    )
