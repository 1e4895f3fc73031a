"""Which subscriptions get keyspace events."""

from __future__ import annotations

import re
from typing import Final

from node.commands.pubsub import CHANNELS, PATTERNS

_BEGINNINGS: Final = (b"__key", b"__subkey")
_EVENT_CHANNEL: Final = re.compile(rb"__(?:sub)?key[a-z]+@\d+__:")


def gets_events(kind: int, name: bytes) -> bool:
    """Whether this subscription may get keyspace events. The pattern `*` does."""
    if kind != PATTERNS:
        return kind == CHANNELS and _EVENT_CHANNEL.match(name) is not None
    literal = re.split(rb"[*?[\\]", name, maxsplit=1)[0]
    return any(literal.startswith(each) or each.startswith(literal) for each in _BEGINNINGS)
