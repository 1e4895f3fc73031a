"""Replies of Redis 8 and Valkey 9 that differ from ours on purpose. docs/reference/compatibility.md lists
them for users.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

from node.commands import find_command
from tests.support.collections_oracle import equal
from tests.support.oracle import without_idempotency
from tests.support.strategies import Command


@dataclass(frozen=True)
class Reason:
    """Patterns that the command (in lower case), our reply and the peer's must all contain.

    Attributes:
        peer: how its name begins.
        mask: the replies must also be equal after this.
        keeps_data: both servers have the same data afterwards, even if the command writes.
    """

    text: str
    command: bytes = b""
    ours: bytes = b""
    theirs: bytes = b""
    peer: str = ""
    mask: Callable[[bytes], bytes] | None = None
    keeps_data: bool = False

    def ends_sequence(self, words: Command) -> bool:
        return not self.keeps_data and "readonly" not in find_command(words).flags


def _rounded(raw: bytes) -> bytes:
    number = rb"(?:\$\d+\r\n|,)(-?\d+\.\d{5,}(?:e-\d+)?)"
    return re.sub(number, lambda found: b",%.9f" % float(found[1]), raw)


def _without_no_releases(raw: bytes) -> bytes:
    """A group in XINFO STREAM FULL has one field less."""
    group = rb"[*%]\d+(\r\n\$4\r\nname\r\n\$\d+\r\n[^\r]*\r\n\$17\r\nlast-delivered-id)"
    return re.sub(group, rb"*14\1", raw.replace(b"$12\r\nnacked-count\r\n:0\r\n", b""))


def _without_error_texts(raw: bytes) -> bytes:
    return re.sub(rb"(?m)^(?:\$\d+\r\n|-)(ERR|NOSCRIPT|WRONGTYPE) [^\r]*", rb"-\1", raw)


REASONS = (
    Reason("HELLO names the server and its modules", theirs=b"\r\nmodules\r\n", keeps_data=True),
    Reason("Valkey extrapolates TIME from the held clock", b"^time$", peer="valkey", keeps_data=True),
    Reason("MULTI or WATCH aborts a transaction", b"^multi|^watch", theirs=b"inside a trans", peer="valkey"),
    Reason("an error has another text", mask=_without_error_texts, keeps_data=True),
    Reason("another of two errors comes first", ours=b"^-", theirs=b"^-", keeps_data=True),
    Reason("coordinates have fewer digits", b"^geo", peer="redis", mask=_rounded, keeps_data=True),
    Reason(
        "XINFO STREAM always has the IDMP fields", b"^xinfo", b"^[*%]", b"idmp-", mask=without_idempotency
    ),
    Reason(
        "XINFO STREAM FULL always has nacked-count", b"^xinfo", theirs=b"nacked-", mask=_without_no_releases
    ),
    Reason("an empty or signed cursor is refused", b"scan", theirs=b"invalid cursor"),
    Reason("fewer spellings of floats", theirs=b"not a (valid )?float|converted into double|need numeric"),
    Reason("LSET cuts its index to 32 bits", rb"lset .* -?\d{10}", b"index out of range"),
    Reason("the count -2**63 is refused", b" -9223372036854775808", theirs=b"value must between"),
    Reason("a negative LIMIT offset finds members", b"z(rev)?range.* limit -", rb"^[*:]0\r", peer="valkey"),
    Reason("DBSIZE omits a key that SET stored as expired", b"dbsize", b"^:", b"^:", peer="valkey"),
    Reason("BITCOUNT needs no end", b"^bitcount", b"syntax error", peer="valkey"),
    Reason("SCAN refuses an unknown TYPE", b"^scan", theirs=b"unknown type name", peer="valkey"),
    Reason("GETEX checks the time first", b"getex", theirs=b"invalid expire|not an integer", peer="valkey"),
)


def known_reason(peer: str, words: Command, own: bytes, its: bytes) -> Reason | None:
    """The first reason that explains these two replies."""
    for reason in REASONS:
        searches = ((reason.command, b" ".join(words).lower()), (reason.ours, own), (reason.theirs, its))
        if (
            peer.startswith(reason.peer)
            and all(re.search(pattern, text, re.DOTALL) for pattern, text in searches)
            and (reason.mask is None or equal(words, reason.mask(own), reason.mask(its)))
        ):
            return reason
    return None
