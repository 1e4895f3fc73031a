"""Adds a member's name and address to its id in log lines, so that code logs ids only.

member 3f2a...: alive -> dead    becomes    member 3f2a... (node-7001 127.0.0.1:7001): alive -> dead
"""

import logging
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from gossip.topology import MemberView

# A whole id or its first eight digits. A shard has the id of its founder, which may have left it long ago.
_MEMBER_ID: Final = re.compile(r"(?<!shard[ /])\b[0-9a-f]{8}(?:[0-9a-f]{32})?\b")


def name_and_address(member: MemberView) -> str:
    """The name is the announced host name or, on this machine, the name that the launcher uses."""
    local = f"{member.kind}-{member.port}" if member.host == "127.0.0.1" else member.kind
    return f"{member.hostname or local} {member.host}:{member.port}"


def with_names(line: str, members: Mapping[str, MemberView]) -> str:
    """Adds the name and address after each member id in `line`. JSON is left unchanged."""
    if '{"' in line:
        return line

    def named(match: re.Match[str]) -> str:
        digits = match[0]
        member = members.get(digits) or next((m for m in members.values() if m.id.startswith(digits)), None)
        label = "" if member is None else f" ({name_and_address(member)})"
        # An earlier handler may have added it.
        return digits if line.startswith(label, match.end()) else digits + label

    return _MEMBER_ID.sub(named, line)


@contextmanager
def names_in_logs(members: Callable[[], Mapping[str, MemberView]]) -> Iterator[None]:
    """Applies `with_names` to every line that this process logs. Any thread may call `members`."""

    def add_names(record: logging.LogRecord) -> bool:
        try:
            line = record.getMessage()
        except TypeError, ValueError:
            return True  # let the handler report the bad format; raising here would reach the caller
        record.msg, record.args = with_names(line, members()), None
        return True

    handlers = list(logging.getLogger().handlers)
    for handler in handlers:
        handler.addFilter(add_names)
    try:
        yield
    finally:
        for handler in handlers:
            handler.removeFilter(add_names)
