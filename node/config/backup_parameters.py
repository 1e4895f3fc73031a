"""Parameters about automatic backups; retention and window have ElastiCache's names."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from node.config.parameter_kinds import BadValue, Integer, Kind, Parameter, Value
from node.config.s3_url import S3Url

KEEP_MAX: Final = 35
DAY_S: Final = 86_400
WINDOW_MINUTES_MIN: Final = 60
_WINDOW: Final = re.compile(r"([01]\d|2[0-3]):([0-5]\d)-([01]\d|2[0-3]):([0-5]\d)\Z")


@dataclass(frozen=True, slots=True)
class Window:
    """A part of each day, in UTC; it may go past midnight."""

    first_minute: int
    minutes: int

    def begun_s(self, now_s: int) -> int | None:
        """The Unix time at which the current window began; None outside the window."""
        since_s = (now_s - self.first_minute * 60) % DAY_S
        return now_s - since_s if since_s < self.minutes * 60 else None


def parse_window(text: str) -> Window:
    """Parses a window such as `05:00-09:00`.

    Raises:
        ValueError: the text is malformed, or the window is shorter than an hour.
    """
    found = _WINDOW.match(text)
    if found is None:
        raise ValueError("write it as hh:mm-hh:mm, in UTC")
    first, first_minute, last, last_minute = map(int, found.groups())
    begin = first * 60 + first_minute
    minutes = (last * 60 + last_minute - begin) % (DAY_S // 60)
    if minutes < WINDOW_MINUTES_MIN:
        raise ValueError(f"a window takes at least {WINDOW_MINUTES_MIN} minutes")
    return Window(begin, minutes)


@dataclass(frozen=True, slots=True)
class DailyWindow(Kind):
    """`hh:mm-hh:mm`, in UTC."""

    def parse(self, text: str, _before: Value, /) -> Value:
        try:
            parse_window(text)
        except ValueError as error:
            raise BadValue(str(error)) from None
        return text


@dataclass(frozen=True, slots=True)
class S3Prefix(Kind):
    """`s3://BUCKET/PREFIX`, or nothing."""

    def parse(self, text: str, _before: Value, /) -> Value:
        try:
            return text and str(S3Url.parse(text))
        except ValueError as error:
            raise BadValue(str(error)) from None


BACKUP_PARAMETERS: Final = (
    Parameter(
        "snapshot-retention-limit", Integer(0, KEEP_MAX), 0, unit="days", grapevine_only=True,
        doc="How many of the daily automatic backups are kept. Use the same value on all nodes, because each"
        " deletes its own old files. 0: no automatic backups.",
    ),
    Parameter(
        "snapshot-window", DailyWindow(), "03:00-04:00", grapevine_only=True,
        doc="Daily window for the automatic backup, in UTC, at least one hour long. The backup starts when"
        " the window opens; a failed one is retried until it closes.",
    ),
    Parameter(
        "snapshot-target", S3Prefix(), "", grapevine_only=True, confidential=True,
        doc="Write automatic backups below `s3://BUCKET/PREFIX` instead of to the nodes' disks. Use the same"
        " value on all nodes. Needs the extra `s3`, and credentials (docs/operate/backup.md).",
    ),
)  # fmt: skip
