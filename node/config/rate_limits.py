"""The value of `user-rate-limits`."""

from __future__ import annotations

import re
from collections.abc import Container
from dataclasses import dataclass
from typing import Final

from client.login import MEMBER_USER
from node.config.config_file import split_rules
from node.config.parameter_kinds import BadValue, Kind, Value

RATE_LIMITS: Final = "user-rate-limits"
PER_S_MAX: Final = 1_000_000_000
_LIMIT: Final = re.compile(r"(.+)=([0-9]{1,10})")
_JOINED: Final = re.compile(r"=[0-9]+[,;]")


def read_limits(text: str) -> dict[str, int]:
    """The requests a second by user.

    Raises:
        BadValue: the text says how to write it.
    """
    limits: dict[str, int] = {}
    for word in split_rules(text):
        found = _LIMIT.fullmatch(word)
        if found is None or _JOINED.search(word):
            raise BadValue(
                f"{word!r} is no limit: write USER=REQUESTS with spaces between, as in 'batch=2000 web=500'"
            )
        name, per_s = found[1], int(found[2])
        if not 1 <= per_s <= PER_S_MAX:
            raise BadValue(
                f"the limit of {name!r} must be between 1 and {PER_S_MAX}. For no limit, leave the user out"
            )
        if name in limits:
            raise BadValue(f"the user {name!r} has two limits")
        if name == MEMBER_USER:
            raise BadValue(f"{MEMBER_USER} cannot have a limit: it carries the members' own traffic")
        limits[name] = per_s
    return limits


def unknown_user_warnings(text: str, users: Container[str]) -> list[str]:
    """A sentence for each limit in this legal value whose user is not among `users`."""
    return [
        f"{RATE_LIMITS}: there is no user {name!r}. Its limit applies once you create that user"
        for name in read_limits(text)
        if name not in users
    ]


@dataclass(frozen=True, slots=True)
class RateLimits(Kind):
    """USER=REQUESTS, separated by spaces."""

    def parse(self, text: str, _before: Value, /) -> Value:
        return " ".join(f"{name}={per_s}" for name, per_s in read_limits(text).items())
