"""Explains how to write a size, for values such as `1.5gb` and `2Gi` that Redis's syntax lacks."""

import re
from typing import Final

_SIZE: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kmgt])(i?b?)")
_RULE: Final = "a size is a whole number with kb, mb or gb"


def size_advice(text: str) -> str:
    """A clause for an error message. It has the same size in legal form, if the text is clearly one."""
    legal = legal_size(text)
    return f"{_RULE}: write {legal}" if legal else f"{_RULE}, such as 1536mb or 2gb"


def legal_size(text: str) -> str:
    """A size such as `1.5gb` or `2Gi` in Redis's syntax; '' if the text is not clearly a size."""
    found = _SIZE.fullmatch(text.strip().lower())
    if found is None:
        return ""
    size_bytes = int(float(found[1]) * (1024 if found[3] else 1000) ** ("kmgt".index(found[2]) + 1))
    units = (("gb", 1 << 30), ("mb", 1 << 20), ("g", 1000**3), ("m", 1000**2), ("kb", 1 << 10), ("", 1))
    unit, factor = next((unit, factor) for unit, factor in units if size_bytes % factor == 0)
    if not unit and size_bytes >= 100 << 20:
        unit, factor = "mb", 1 << 20
    return f"{size_bytes // factor}{unit}"
