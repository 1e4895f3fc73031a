"""Bytes as the page shows them and as the user types them. Pure.

`\\xff` is a byte, and all other text stands for itself. So JSON, paths and class names keep their look.
"""

from __future__ import annotations

import re
from typing import Final

from client.text import escape
from deploy.operations.pattern_deletion import glob_of

CELL_BYTES_MAX: Final = 16_384  # of a name or value that the page can address or edit
PREVIEW_BYTES: Final = 200  # of a longer one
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


def literal_pattern(data: bytes) -> str:
    """The typed pattern that matches only these bytes."""
    return re.sub(rf"[*?\[]|\\(?!{_HEX})", r"\\\g<0>", text_of(data))


def typed_glob(pattern: str) -> bytes:
    """A typed pattern as SCAN takes it. A backslash that escapes nothing is part of the name, as shown."""
    doubled = re.sub(rf"(\\(?:{_HEX}|[][*?^\\-]))|\\", lambda found: found[1] or "\\\\", pattern)
    return glob_of(doubled.encode("utf-8", "replace"))
