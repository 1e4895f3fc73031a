"""Bytes as the page shows them and as the user types them. Pure.

`\\xff` is a byte, and all other text stands for itself. So JSON, paths and class names keep their look.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from client.text import escape, many
from deploy.operations.pattern_deletion import glob_of

CELL_BYTES_MAX: Final = 16_384  # of a name or value that the page can address or edit
PREVIEW_BYTES: Final = 200  # of a longer one
SHOWN_CHARS: Final = 300  # of each side of an edit
CONTEXT_CHARS: Final = 60  # before and after what an edit changes in a longer value
_HEX: Final = "x[0-9a-fA-F]{2}"


def text_of(data: bytes, *, lines: bool = False) -> str:
    """Printable text that `bytes_of` turns into the same bytes. `lines`: line feeds stay."""
    return undoubled(escape(data, lines=lines))


def undoubled(escaped: str) -> str:
    """The page's form of what `client.text.escape` wrote. A backslash that would begin a byte becomes one."""
    return re.sub(rf"\\\\({_HEX})?", lambda found: f"\\x5c{found[1]}" if found[1] else "\\", escaped)


def bytes_of(text: str) -> bytes:
    """The inverse of `text_of`. Raises ValueError for a lone surrogate."""
    return re.sub(rf"\\{_HEX}".encode(), lambda found: bytes([int(found[0][2:], 16)]), text.encode())


def cell(data: bytes, *, lines: bool = False) -> dict[str, object]:
    """A name or value for a table. Unless it is `whole`, its `text` is only the beginning."""
    whole = len(data) <= CELL_BYTES_MAX
    text = text_of(data if whole else data[:PREVIEW_BYTES], lines=lines)
    return {"text": text, "bytes": len(data), "whole": whole}


def differing_parts(old: bytes, new: bytes) -> tuple[str, str]:
    """Both sides of an edit. Long ones are cut so that the first and the last difference show."""
    before = text_of(old, lines=True)
    after = text_of(new, lines=True)

    # The number of unchanged characters to leave out at each end.
    head = tail = 0
    if max(len(before), len(after)) > SHOWN_CHARS:
        same_at_start = _common_length(before, after)
        # The end is compared only behind the common start, so that the two cannot overlap.
        same_at_end = _common_length(before[same_at_start:][::-1], after[same_at_start:][::-1])
        head = max(0, same_at_start - CONTEXT_CHARS)
        tail = max(0, same_at_end - CONTEXT_CHARS)

    def shown(text: str) -> str:
        part = text[head : len(text) - tail]
        if len(part) > SHOWN_CHARS:
            half = SHOWN_CHARS // 2
            part = f"{part[:half]}{_omitted(len(part) - SHOWN_CHARS, 'more')}{part[-half:]}"
        return f"{_omitted(head, 'unchanged')}{part}{_omitted(tail, 'unchanged')}" or "(empty)"

    return shown(before), shown(after)


def _common_length(one: str, other: str) -> int:
    differences = (at for at, pair in enumerate(zip(one, other, strict=False)) if pair[0] != pair[1])
    return next(differences, min(len(one), len(other)))


def _omitted(count: int, kind: str) -> str:
    return f"[… {many(count, f'{kind} character')} …]" if count else ""


def warnings(findings: Iterable[object]) -> str:
    """A paragraph for each, to follow the text of a dialog."""
    return "".join(f"\n\nWarning: {str(each).removeprefix('warning: ').rstrip('.')}." for each in findings)


def literal_pattern(data: bytes) -> str:
    """The typed pattern that matches only these bytes."""
    return re.sub(rf"[*?\[]|\\(?!{_HEX})", r"\\\g<0>", text_of(data))


def typed_glob(pattern: str) -> bytes:
    """A typed pattern as SCAN takes it. A backslash that escapes nothing is part of the name, as shown."""
    doubled = re.sub(rf"(\\(?:{_HEX}|[][*?^\\-]))|\\", lambda found: found[1] or "\\\\", pattern)
    return glob_of(doubled.encode("utf-8", "replace"))
