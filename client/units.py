"""Amounts as the tools and the console write them for people."""

from typing import Final

KB_MAX: Final = 10_000  # a larger multiple of 1024 is an accident, as with `2g`


def size(count_bytes: float) -> str:
    """`3.2 MB`, in the units of `maxmemory`: 1 MB is `1mb`, or 1024 KB."""
    for unit in ("B", "KB", "MB", "GB"):
        if count_bytes < 1000:
            return (
                f"{count_bytes:.0f} {unit}"
                if unit == "B" or count_bytes >= 100
                else f"{count_bytes:.1f} {unit}"
            )
        count_bytes /= 1024
    return f"{count_bytes:.1f} TB"


def limit_size(count_bytes: int) -> str:
    """A limit as people set it: `16mb`. One that is not round in such a unit is written like any size."""
    for unit, unit_bytes in (("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)):
        count, rest = divmod(count_bytes, unit_bytes)
        if count and not rest and (unit != "kb" or count < KB_MAX):
            return f"{count}{unit}"
    return size(count_bytes)


def duration(seconds: float) -> str:
    """`90 s`, `3 min`, `5 h`, `2 days`."""
    for unit, unit_s in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds / unit_s:.0f} {unit}"
    return f"{round(seconds, 2 if seconds < 1 else 0):g} s"


def percent(part: float) -> str:
    """`78%`. Near 0 and 1, where a point matters most, it has a decimal: `99.6%`. It never rounds to them."""
    if 0 < part < 0.001:
        return "<0.1%"
    if 0.999 < part < 1:
        return ">99.9%"
    return f"{round(100 * part, 0 if 0.01 <= part <= 0.9 else 1):g}%"
