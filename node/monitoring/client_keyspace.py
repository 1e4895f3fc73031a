"""Counts keys by the databases that clients select. A node stores the whole ones within its database 0."""

from __future__ import annotations

import re
from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.data.database_layout import DatabaseLayout

_DATABASE: Final = re.compile(
    rb"(prefix_)?db(\d+):keys=(\d+),expires=(\d+),avg_ttl=(\d+)(?:,subexpiry=(\d+))?"
)


@dataclass(slots=True)
class _Database:
    """The sums for one line of the section `keyspace`. `ttl_ms` is that of all its keys together."""

    keys: int = 0
    expires: int = 0
    ttl_ms: int = 0
    subexpiry: int = 0

    def add(self, sign: int, keys: bytes, expires: bytes, average_ttl_ms: bytes, subexpiry: bytes) -> None:
        self.keys += sign * int(keys)
        self.expires += sign * int(expires)
        self.ttl_ms += sign * int(expires) * int(average_ttl_ms)
        self.subexpiry += sign * int(subexpiry or 0)

    def line(self, number: int) -> bytes:
        expires = min(max(self.expires, 0), self.keys)
        average_ttl_ms = max(self.ttl_ms, 0) // self.expires if self.expires > 0 else 0
        figures = number, self.keys, expires, average_ttl_ms, self.subexpiry
        return b"db%d:keys=%d,expires=%d,avg_ttl=%d,subexpiry=%d\r\n" % figures


def client_keyspace(reports: list[bytes], layout: DatabaseLayout) -> bytes:
    """The section `keyspace`, from the sections `keyspace` and `prefixes` of some nodes."""
    sums: defaultdict[int, _Database] = defaultdict(_Database)
    for is_prefixed, digits, *figures in _DATABASE.findall(b"".join(reports)):
        number = int(digits)
        is_spread = number in layout.spread
        if is_prefixed and is_spread and number != layout.reserved:  # these are ordinary keys of database 0
            continue

        if bool(is_prefixed) != is_spread:  # a whole database has a prefix, and a spread one has none
            sums[number].add(1, *figures)
        if is_prefixed and 0 in layout.spread:  # a node counts these keys in its database 0
            sums[0].add(-1, *figures)
    return b"".join([sums[number].line(number) for number in sorted(sums) if sums[number].keys > 0])
