"""The types of JSON values in the rows of FT.AGGREGATE.

A shard loads each value as text, and a string without its quotes. For a pipeline, it puts MARK before a
number, a boolean or null, and before a string that begins with MARK.
"""

from __future__ import annotations

from typing import Final

MARK: Final = b"\xff"  # never part of UTF-8


class JsonScalar(bytes):
    """A number or a boolean. It computes, compares and sorts by its value.

    Replies and groups use its text, because a float would round a long id.
    """

    __slots__ = ()

    @property
    def number(self) -> float:
        """1 for true, and 0 for false. An integer is exact."""
        if self in (b"true", b"false"):
            return float(self == b"true")
        return int(self) if _is_integer(self) else float(self)

    def __bool__(self) -> bool:
        return bool(self.number)


def _is_integer(text: bytes) -> bool:
    return text.removeprefix(b"-").isdigit()


def typed(text: bytes) -> bytes | None:
    """The value of a loaded text: None for null, a JsonScalar, or a string."""
    if not text.startswith(MARK):
        return text
    unmarked = text.removeprefix(MARK)
    if unmarked.startswith(MARK):
        return unmarked
    if unmarked == b"null":
        return None
    if unmarked in (b"true", b"false") or _is_integer(unmarked):
        return JsonScalar(unmarked)

    number = float(unmarked)
    # One spelling for each number, so that 5 and 5.0 are one group.
    is_whole = number.is_integer() and abs(number) < 2**63
    return JsonScalar(b"%d" % number if is_whole else repr(number).encode())
