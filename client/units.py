"""Amounts as the tools and the console write them for people."""


def size(count_bytes: float) -> str:
    """`3.2 MB`."""
    for unit in ("B", "KB", "MB", "GB"):
        if count_bytes < 1000:
            return (
                f"{count_bytes:.0f} {unit}"
                if unit == "B" or count_bytes >= 100
                else f"{count_bytes:.1f} {unit}"
            )
        count_bytes /= 1000
    return f"{count_bytes:.1f} TB"


def duration(seconds: float) -> str:
    """`90 s`, `3 min`, `5 h`, `2 days`."""
    for unit, unit_s in (("days", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds / unit_s:.0f} {unit}"
    return f"{round(seconds, 2 if seconds < 1 else 0):g} s"


def percent(part: float) -> str:
    """`78%`. Near 0 and 1, where a point matters most, it has a decimal: `99.6%`."""
    return f"{round(100 * part, 0 if 0.01 <= part <= 0.9 else 1):g}%"
