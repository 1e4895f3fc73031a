"""Which subscriptions get keyspace events, and their names for a client that has never selected a database.

With `router-database`, such a client takes its database for 0, and subscribes to the events of 0.
"""

from __future__ import annotations

import re
from typing import Final, cast

from client.resp import ReplyParser, encode_command
from node.commands.pubsub import CHANNELS, PATTERNS

_BEGINNINGS: Final = (b"__key", b"__subkey")
_EVENT_CHANNEL: Final = re.compile(rb"__(?:sub)?key[a-z]+@\d+__:")
_OF_DATABASE_ZERO: Final = re.compile(rb"(__[a-z*]+@)0(?=__:)")
_OF_ANY_DATABASE: Final = re.compile(rb"@\d+(?=__:)")


def gets_events(kind: int, name: bytes) -> bool:
    """Whether this subscription may get keyspace events. The pattern `*` does."""
    if kind != PATTERNS:
        return kind == CHANNELS and _EVENT_CHANNEL.match(name) is not None
    literal = re.split(rb"[*?[\\]", name, maxsplit=1)[0]
    return any(literal.startswith(each) or each.startswith(literal) for each in _BEGINNINGS)


def name_at_nodes(kind: int, name: bytes, unnamed_database: int) -> bytes:
    """The channel or pattern with this database in place of 0."""
    if unnamed_database and _OF_DATABASE_ZERO.match(name) and gets_events(kind, name):
        return _OF_DATABASE_ZERO.sub(rb"\g<1>%d" % unnamed_database, name, count=1)
    return name


def as_of_zero(message: bytes) -> bytes:
    """The message with database 0 in its channel and its pattern."""
    kind, *names, payload = cast("list[bytes]", ReplyParser().feed(b"*" + message[1:])[0])
    renamed = (_OF_ANY_DATABASE.sub(b"@0", name, count=1) for name in names)
    return encode_command(kind, *renamed, payload)
